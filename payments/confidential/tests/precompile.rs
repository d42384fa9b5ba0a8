//! The precompile against inputs from the npm build of its proof library. Never change a stored line: it is a rule of running chains.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use alloy_primitives::hex;
use warpline_confidential::{Holding, Party, ViewKey, precompile::run};

const STORED: &str = include_str!("inputs.txt");

/// A name, an input, and its output unless the precompile refuses it.
type Case<'a> = (&'a str, Vec<u8>, Option<Vec<u8>>);

fn cases(text: &str) -> Vec<Case<'_>> {
    let all = Vec::from_iter(
        text.lines()
            .map(|it| Vec::from_iter(it.split(' ')))
            .map(|it| (it[0], hex::decode(it[1]).unwrap(), hex::decode(it[2]).ok())),
    );
    assert_eq!(all.len(), 14);
    all
}

fn check(text: &str) {
    for (name, input, output) in cases(text) {
        assert_eq!(run(&input), output, "{name}");
        assert_eq!(
            [run(&input[..input.len() - 1]), run(&[&input[..], &[0]].concat())],
            [None, None],
            "{name}"
        );
        let Some(amount) = name.strip_prefix("pay-") else { continue };
        for (secret, party) in (1..).zip([Party::Sender, Party::Receiver, Party::Auditor]) {
            assert_eq!(
                ViewKey::new(&[secret; 64]).amount(&input[225..481], party),
                amount.parse().ok()
            );
        }
    }
}

#[test]
fn stored_inputs_keep_their_results() {
    check(STORED);
}

#[test]
#[ignore = "needs a client for confidential payments"]
fn new_proofs_of_the_npm_build_verify() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/tools/confidential.test.mjs");
    let output = std::process::Command::new("node").arg(script).output().unwrap();
    assert!(output.status.success(), "{}", output.stderr.escape_ascii());
    check(str::from_utf8(&output.stdout).unwrap());
}

#[test]
fn a_changed_bit_in_any_byte_is_refused() {
    for wanted in ["pay-66786", "withdraw"] {
        let (_, input, _) = cases(STORED).into_iter().find(|it| it.0 == wanted).unwrap();
        for at in 0..input.len() {
            let mut changed = input.clone();
            changed[at] ^= 1 << (at % 8);
            assert_eq!(run(&changed), None, "{wanted}: byte {at}");
        }
    }
}

/// Both balances have the opening 0, which a stranger's chosen credit can cause.
#[test]
fn neither_many_credits_nor_a_chosen_one_lock_a_balance() {
    let key = ViewKey::new(&[1; 64]);
    let one = run(&[&[4][..], &[0; 128], &65_535_u64.to_be_bytes()].concat()).unwrap();
    for doublings in [0, 18] {
        let balance =
            (0..doublings).fold(one.clone(), |it, _| run(&[&[3][..], &it, &it].concat()).unwrap());
        let (holding, units) = (
            Holding::read(&[&key.public()[..], &balance, &[0; 192]].concat()).unwrap(),
            65_535_u64 << doublings,
        );
        let proof = key.withdraw(&holding, units).unwrap().proof;
        assert!(
            run(&[&[2][..], &key.public(), &balance, &units.to_be_bytes(), &proof].concat())
                .is_some()
        );
    }
}
