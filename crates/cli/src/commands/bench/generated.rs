//! The generated blocks of `warpline bench`, with our own stablecoin or with USDC's code.

use std::path::Path;

use anyhow::{Context as _, ensure};
use warpline_chain::ChainSpec;
use warpline_replay::{Input, Inputs};
use warpline_workloads::{GeneratedBlock, Size, Usdc, Workload, generate_on, generate_with_usdc};

use super::BenchArgs;

/// Gas of a generated block without `--txs`, unless its workload has a usual size.
const GAS: u64 = 1_000_000_000;
/// Fixed, so that every run measures the same blocks.
const SEED: u64 = 1;

/// The workloads of a run, and how to generate their blocks.
pub(super) struct Generator {
    pub(super) workloads: Vec<Workload>,
    /// The rules under which the blocks are measured.
    pub(super) chain: ChainSpec,
    size: Option<Size>,
    usdc: Option<Usdc>,
}

impl Generator {
    pub(super) fn new(args: &BenchArgs) -> anyhow::Result<Self> {
        let usdc = args.usdc.as_ref().map(|_| "--usdc");
        let only_payments = usdc.or(args.save.as_ref().map(|_| "--save"));
        let workloads = match only_payments {
            _ if !args.workloads.is_empty() => &args.workloads[..],
            Some(_) => &Workload::PAYMENTS,
            None if args.blocks.is_empty() => &Workload::SHAPES,
            None => &[],
        };
        if let Some(option) = only_payments {
            for workload in workloads {
                ensure!(
                    Workload::PAYMENTS.contains(workload),
                    "{option} takes only the workloads `payments-…`: leave out {workload}"
                );
            }
        }
        Ok(Self {
            workloads: workloads.to_vec(),
            chain: if args.amsterdam {
                warpline_workloads::amsterdam()
            } else {
                warpline_workloads::chain()
            },
            size: args.txs.map(|txs| Size::Transactions(txs as usize)),
            usdc: args.usdc.as_deref().map(usdc_in).transpose().context("--usdc")?,
        })
    }

    pub(super) fn block(&self, workload: Workload) -> GeneratedBlock {
        self.block_on(self.chain.clone(), workload)
    }

    pub(super) fn block_on(&self, chain: ChainSpec, workload: Workload) -> GeneratedBlock {
        let size = self.size.or(workload.usual_size()).unwrap_or(Size::Gas(GAS));
        match (workload, &self.usdc) {
            (Workload::Payments(payments), Some(usdc)) => {
                generate_with_usdc(chain, payments, size, SEED, usdc)
            }
            _ => generate_on(chain, workload, size, SEED),
        }
    }
}

/// USDC's code, from the first block in `path` that has all of it.
fn usdc_in(path: &Path) -> anyhow::Result<Usdc> {
    let mut cause = "it has no block with its state".to_owned();
    for input in Inputs::of_chain([path], None) {
        if let Input::Block(input) = input? {
            match Usdc::read(&input.parent) {
                Ok(usdc) => return Ok(usdc),
                Err(missing) => cause = missing.to_string(),
            }
        }
    }
    anyhow::bail!(
        "{}: {cause}. Name a mainnet block in which USDC checks a signature, such as 24647140",
        path.display()
    )
}
