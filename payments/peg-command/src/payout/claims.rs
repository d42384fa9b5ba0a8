//! Compares the list of a payout with the claims that `warpline peg audit --json` has written. Whatever the list
//! leaves out goes to `--to`, so a missing row or a wrong unit takes a user's money.

use std::{collections::HashMap, path::Path};

use alloy_primitives::{B256, keccak256};
use anyhow::{Context as _, ensure};
use bitcoin::OutPoint;
use serde::Deserialize;
use warpline_limits::FileLimit;

use super::payments::Payment;

/// The used members of `warpline.peg-audit.v1`.
#[derive(Deserialize)]
struct Report {
    treasury: Treasury,
    final_block: Option<u64>,
    balances: Option<Claims>,
}

#[derive(Deserialize)]
struct Treasury {
    output: OutPoint,
}

/// What the treasury owes.
#[derive(Deserialize)]
pub(super) struct Claims {
    block: u64,
    owed_sat: u64,
    accounts: Vec<Claim>,
}

#[derive(Deserialize)]
struct Claim {
    /// The audit of a snapshot knows no more of an address.
    address_hash: B256,
    owed_sat: u64,
}

impl Claims {
    /// Reads the audit of the output `treasury`.
    pub(super) fn read(path: &Path, treasury: OutPoint) -> anyhow::Result<Self> {
        let report: Report = serde_json::from_str(&FileLimit::LIST.read_text(path)?)
            .context("expected the file of `warpline peg audit --json FILE`")?;
        // A later sweep has paid withdrawals that this audit still lists.
        ensure!(
            report.treasury.output == treasury,
            "the audit is of the treasury {}, but the treasury is {treasury}: audit this peg again",
            report.treasury.output
        );
        let claims = report.balances.context("the audit has no balances: see its `problems`")?;
        // Without the last final block, the balances may lack payments that their receivers rely on.
        let final_block = report.final_block.context(
            "the audit names no final block: audit again without --anchor, at a node with --peg.config. If no such \
             node is left, use --unaudited",
        )?;
        ensure!(
            final_block <= claims.block,
            "the audit lacks the final payments after block {}: audit again without --anchor",
            claims.block
        );
        Ok(claims)
    }

    /// Fails unless the list pays all claims but `unclaimed_sat`, and no account more than its claim.
    pub(super) fn compare(&self, payments: &[Payment], unclaimed_sat: u64) -> anyhow::Result<()> {
        let mut open: HashMap<_, _> =
            self.accounts.iter().map(|claim| (claim.address_hash, claim.owed_sat)).collect();
        let mut listed_sat = 0_u64;
        for Payment { row, output, account } in payments {
            let sat = output.value.to_sat();
            listed_sat = listed_sat.saturating_add(sat);
            let Some(account) = account else { continue };
            let open_sat = open.entry(keccak256(account)).or_default();
            ensure!(
                sat <= *open_sat,
                "row {row} pays {sat} satoshis for {account}, whose remaining claim is {open_sat}"
            );
            *open_sat -= sat;
        }
        let owed_sat = self.owed_sat;
        let totals =
            format!("the list pays {listed_sat} satoshis, and the treasury owes {owed_sat}");
        let missing_sat = owed_sat
            .checked_sub(listed_sat)
            .with_context(|| format!("{totals}: correct the list"))?;
        ensure!(
            missing_sat == unclaimed_sat,
            "{totals}. Add the missing rows. If --to shall keep the difference for its owners, use `--unclaimed {missing_sat}`"
        );
        Ok(())
    }
}
