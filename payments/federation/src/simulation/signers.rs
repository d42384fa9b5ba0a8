//! One operator against a node that invents credits, goes back or lies. Each test scripts one kind of fault.
//!
//! A *wiped* signer has lost its disk.

mod fixture;

use std::fs;

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{B256, Bloom};
use alloy_sol_types::{SolCall as _, SolValue as _};
use warpline_chain::Credits;
use warpline_peg::{Anchor, Refusal, Sweep, Terms, Version};

use self::fixture::{Fixture, SEQUENCER, USER, public};
use super::ledger::{Block, CHAIN_ID};
use crate::{
    Acceptance, ChainFault, Description, PegConfig, WriteOff,
    chain::contract::{
        Request, State, acceptedCall, digestCall, digestInputsCall, requestsFromCall,
    },
    error::OperatorError,
    verifier::{
        PIN_BLOCKS,
        walk::{BATCH_BLOCKS, MAX_WALK_BLOCKS},
    },
};

const BOTH_VERSIONS: [Version; 2] = [Version::V1, Version::V2];

macro_rules! assert_fault {
    ($result:expr, $($fault:tt)+) => {{
        let error = $result.unwrap_err();
        assert!(matches!(error.fault(), Some(ChainFault::$($fault)+)), "{error:?}");
    }};
}

fn invent(amount_gwei: u64) -> impl FnOnce(&mut Credits) {
    let credit = Withdrawal { index: 1, validator_index: 0, address: USER, amount: amount_gwei };
    move |credits| credits.withdrawals.push(credit)
}

/// Mints all deposits a second time, as a bug of release 420feae does: one block resets the
/// referenced bitcoin block to zero, so the next one credits everything again.
fn credit_again(fixture: &mut Fixture) {
    fixture.make(&[], |it| *it = Credits::default(), |_| {});
    fixture.grow(1);
}

fn write_off(fixture: &Fixture) -> WriteOff {
    let message = fixture.check().unwrap_err().to_string();
    message.split_once("--write-off ").unwrap().1.trim_end_matches('`').parse().unwrap()
}

#[test]
fn wrong_credits_stop_a_signer_until_its_node_leaves_them() {
    let cheats: [fn(&mut Fixture); 4] = [
        credit_again,
        |fixture| fixture.make(&[], invent(1), |_| {}),
        |fixture| fixture.make(&[], invent(1_000_000), |_| {}),
        |fixture| fixture.make(&[], invent(u64::MAX), |_| {}),
    ];
    for mut fixture in BOTH_VERSIONS.map(Fixture::new) {
        fixture.withdraw(50_000);
        let sweep = fixture.plan();
        let (acceptance, honest) = (fixture.request(50_000), fixture.head());
        for cheat in cheats {
            cheat(&mut fixture);
            let sweep = Sweep { anchor: fixture.operator.newest().unwrap(), ..sweep.clone() };
            for operator in [&fixture.operator, &fixture.wiped()] {
                assert_fault!(operator.accept(&acceptance), WrongCredits { .. });
                assert_fault!(operator.sign(&sweep), WrongCredits { .. });
            }
            fixture.fork(&honest);
            fixture.check().unwrap();
        }
    }
}

#[test]
fn a_changed_or_hidden_credit_is_noticed() {
    let mut fixture = Fixture::new(Version::V2);
    let before = fixture.head().parent.clone().unwrap();
    let cheats: [fn(&mut Credits); 4] = [
        |it| it.withdrawals.clear(),
        |it| it.withdrawals[0].address[0] += 1,
        |it| it.withdrawals[0].index = u64::MAX,
        |it| it.withdrawals.push(it.withdrawals[0]),
    ];
    for cheat in cheats {
        fixture.show(&before);
        fixture.make(&[], cheat, |_| {});
        assert_fault!(fixture.check(), WrongCredits { block: 2, .. });
    }
    fixture.node.lock().hides_credits = true;
    assert_fault!(fixture.wiped().cover(), Broken(2));
}

#[test]
fn a_chain_with_repeated_credits_continues_after_a_write_off_and_a_top_up() {
    let mut fixture = Fixture::new(Version::V1);
    let credit = fixture.head().withdrawals[0].amount / 10;
    (0..3).for_each(|_| credit_again(&mut fixture));
    let loss = write_off(&fixture);
    assert_eq!(loss.amount.to_sat(), 3 * credit);
    for less in
        [WriteOff { block: loss.block - 1, ..loss }, WriteOff { amount: loss.amount / 2, ..loss }]
    {
        assert_fault!(
            fixture.wiped().with_write_off(less).follow_chain(|| false),
            WrongCredits { .. }
        );
    }
    fixture.operator = fixture.wiped().with_write_off(loss);
    let acceptance = fixture.request(1_900_000);
    assert_fault!(fixture.operator.accept(&acceptance), Uncovered { .. });
    fixture.deposit(Terms::RESERVE, 600_000);
    fixture.settle();
    assert!(fixture.submit(&acceptance, fixture.operator.accept(&acceptance).unwrap()));
    fixture.settle();
    assert_eq!(fixture.operator.cover().unwrap().paid.to_sat(), 1_900_000);

    // The wrong credits are anchored by now, but a signer without the write-off still rejects them.
    // A signer with it rejects any further one.
    assert_fault!(fixture.wiped().follow_chain(|| false), WrongCredits { .. });
    fixture.make(&[], invent(10), |_| {});
    assert_fault!(fixture.check(), WrongCredits { .. });
}

#[test]
fn a_wiped_signer_and_old_messages_pay_nothing_twice() {
    for mut fixture in BOTH_VERSIONS.map(Fixture::new) {
        let backup = fixture.head();
        let signature = fixture.withdraw(400_000);
        let (sweep, honest) = (fixture.sweep().unwrap(), fixture.head());
        fixture.fork(&backup);
        let acceptance = fixture.request(400_000);
        assert_eq!(
            fixture.submit(&acceptance, signature),
            !fixture.description.rules().binds_contract
        );
        // The sweep is in the mempool first, and then in a block.
        for _ in 0..2 {
            let wiped = fixture.wiped();
            let (anchor, treasury) = (wiped.newest().unwrap(), wiped.bitcoin.treasury());
            assert_fault!(wiped.accept(&acceptance), MissingAnchor(_));
            assert_fault!(
                wiped.sign(&Sweep { anchor, treasury, ..sweep.clone() }),
                MissingAnchor(_)
            );
            fixture.bitcoin.lock().mine();
        }
        fixture.show(&honest);
        let wiped = fixture.wiped();
        assert!(matches!(wiped.accept(&acceptance), Err(OperatorError::Position { .. })));
        assert!(matches!(
            wiped.sign(&sweep),
            Err(OperatorError::Refusal(Refusal::Treasury { .. }))
        ));
        let again = wiped.sign(&Sweep { treasury: wiped.bitcoin.treasury(), ..sweep });
        assert!(matches!(again, Err(OperatorError::Refusal(Refusal::UnknownPegOut { .. }))));
    }
}

#[test]
fn a_node_cannot_splice_the_anchor_into_another_branch() {
    let mut fixture = Fixture::new(Version::V2);
    let backup = fixture.head();
    fixture.withdraw(400_000);
    let anchored = fixture.head();
    fixture.fork(&backup);
    let (other, deceived) = (fixture.head(), fixture.wiped());
    deceived.cover().unwrap();
    fixture.show(&anchored);
    fixture.settle();
    fixture.show(&other);
    fixture.node.lock().blocks[4] = anchored;
    assert_fault!(deceived.cover(), MissingAnchor(_));
    assert_fault!(fixture.operator.cover(), Broken(5));
    assert_fault!(fixture.wiped().cover(), Broken(4));
}

#[test]
fn anchors_never_go_back() {
    let mut fixture = Fixture::new(Version::V2);
    fixture.deposit(USER.into(), 100_000);
    let anchor = Anchor { block: 0, hash: fixture.head().at(0).unwrap().hash.0 };
    let signed = fixture.operator.sign(&Sweep { anchor, ..fixture.plan() });
    assert!(matches!(signed, Err(OperatorError::Refusal(Refusal::Anchor { .. }))), "{signed:?}");
}

#[test]
fn an_acceptance_is_final_and_later_blocks_are_not() {
    let mut fixture = Fixture::new(Version::V2);
    fixture.withdraw(400_000);
    let accepted = fixture.head();
    fixture.make(&[], |_| {}, |it| it.header.logs_bloom = Bloom::repeat_byte(0xff));
    fixture.check().unwrap();
    fixture.fork(&accepted);
    fixture.check().unwrap();
    fixture.fork(accepted.parent.as_ref().unwrap());
    (0..PIN_BLOCKS).for_each(|_| fixture.bitcoin.lock().mine());
    fixture.restart();
    assert_fault!(fixture.check(), LeftFinalBlock(_));
    // Both remedies work: deleting the signer's record, or returning the node to the accepted
    // block.
    fixture.wiped().follow_chain(|| false).unwrap();
    fixture.show(&accepted);
    fixture.settle();
}

#[test]
fn an_unused_signature_holds_a_signer_for_a_few_bitcoin_blocks() {
    let mut fixture = Fixture::new(Version::V2);
    let (backup, acceptance) = (fixture.head(), fixture.request(400_000));
    fixture.operator.accept(&acceptance).unwrap();
    fixture.fork(&backup);
    fixture.restart();
    for _ in 0..PIN_BLOCKS {
        assert_fault!(fixture.check(), LeftSignedBlock { .. });
        fixture.bitcoin.lock().mine();
    }
    fixture.withdraw(300_000);
    fixture.settle();
}

#[test]
fn a_signer_ignores_the_digest_of_its_node() {
    for mut fixture in BOTH_VERSIONS.map(Fixture::new) {
        fixture.node.lock().lie = Some((digestCall::SELECTOR, vec![7; 32]));
        let acceptance = fixture.request(400_000);
        assert!(fixture.submit(&acceptance, fixture.operator.accept(&acceptance).unwrap()));
    }
}

#[test]
fn lies_about_the_contract_give_no_usable_signature() {
    let mut fixture = Fixture::new(Version::V2);
    let acceptance = fixture.request(400_000);
    let script = fixture.head().state.requests[0].script.clone();
    let requests = |amount| {
        vec![Request {
            sender: USER,
            amount,
            state: State::Open,
            maxFee: 5_000,
            script: script.clone(),
        }]
    };
    let accept = |selector, answer| {
        fixture.node.lock().lie = Some((selector, answer));
        fixture.operator.accept(&acceptance)
    };
    assert_fault!(
        accept(requestsFromCall::SELECTOR, requests(600_000).abi_encode()),
        Overdrawn { .. }
    );
    assert_fault!(
        accept(acceptedCall::SELECTOR, (0, requests(1_000)).abi_encode_params()),
        Inconsistent
    );
    assert_fault!(
        accept(acceptedCall::SELECTOR, (u64::MAX, requests(1)).abi_encode_params()),
        Overdrawn { .. }
    );
    let no_histories = (B256::ZERO, 0, Vec::<B256>::new()).abi_encode_params();
    assert_fault!(accept(digestInputsCall::SELECTOR, no_histories), Inconsistent);
    let for_less = accept(requestsFromCall::SELECTOR, requests(40_000).abi_encode()).unwrap();
    assert!(!fixture.submit(&acceptance, for_less));
}

#[test]
fn an_empty_or_repeating_list_is_refused() {
    let mut fixture = Fixture::new(Version::V1);
    fixture.request(50_000);
    for ids in [vec![], vec![0, 0]] {
        assert_fault!(fixture.operator.accept(&Acceptance { position: 0, ids }), RequestList);
    }
}

#[test]
fn a_signer_crosses_the_upgrade_and_then_wants_signed_blocks() {
    let mut fixture = Fixture::new(Version::V1);
    let (stale, genesis) = (fixture.wiped(), fixture.head().at(0).unwrap().hash);
    let upgraded = fixture.description.clone().with_upgrade(6, genesis).unwrap();
    fixture.description = upgraded.with_makers(6, vec![public(SEQUENCER)]).unwrap();
    fixture.restart();
    stale.cover().unwrap();
    for _ in 0..3 {
        fixture.withdraw(50_000);
    }
    fixture.settle();
    assert_eq!(fixture.operator.cover().unwrap().paid.to_sat(), 150_000);
    assert_fault!(stale.cover(), Description(_));

    let signed = fixture.head();
    fixture.make(&[], |_| {}, |it| it.withdrawals.clear());
    assert_fault!(fixture.check(), Unsigned(_));
    fixture.show(&signed);
    fixture.make(&[], |_| {}, |it| it.header.timestamp += 1);
    assert_fault!(fixture.check(), Description(_));
}

#[test]
fn a_node_of_another_peg_is_refused() {
    let fixture = Fixture::new(Version::V2);
    let config = PegConfig::clone(&fixture.description);
    let other_operators = PegConfig { operators: config.emergency.clone(), ..config.clone() };
    for other in
        [Description::new(config, Version::V1), Description::new(other_operators, Version::V2)]
    {
        fixture.show(&Block::genesis(&other.genesis(CHAIN_ID)));
        assert_fault!(fixture.check(), Description(_));
    }
}

/// The number of blocks that the node serves during `work`.
fn served(fixture: &Fixture, work: impl FnOnce()) -> u64 {
    fixture.node.lock().served_blocks = 0;
    work();
    fixture.node.lock().served_blocks as u64
}

#[test]
fn a_wiped_signer_starts_at_the_last_anchor() {
    let mut fixture = Fixture::new(Version::V2);
    fixture.grow(BATCH_BLOCKS);
    fixture.deposit(USER.into(), 100_000);
    fixture.settle();
    let expected = fixture.operator.cover().unwrap();
    assert!(served(&fixture, || assert_eq!(fixture.wiped().cover().unwrap(), expected)) < 10);
    // Bitcoin takes back the sweep whose anchor the signer has started from.
    fixture.withdraw(50_000);
    fixture.sweep().unwrap();
    fixture.bitcoin.lock().mine();
    fixture.operator = fixture.wiped();
    fixture.check().unwrap();
    fixture.bitcoin.lock().disconnect(1);
    (0..2).for_each(|_| fixture.bitcoin.lock().mine_only(Vec::new()));
    assert!(
        served(&fixture, || assert_eq!(fixture.operator.cover().unwrap().owed, expected.owed)) < 20
    );
}

#[test]
fn anchors_before_the_upgrade_hide_no_credits() {
    let mut fixture = Fixture::new(Version::V1);
    credit_again(&mut fixture);
    let (loss, genesis) = (write_off(&fixture), fixture.head().at(0).unwrap().hash);
    fixture.description = fixture.description.clone().with_upgrade(5, genesis).unwrap();
    fixture.operator = fixture.wiped().with_write_off(loss);
    for blocks in [1, 2 * BATCH_BLOCKS] {
        fixture.grow(blocks);
        fixture.withdraw(50_000);
        fixture.settle();
    }
    fixture.operator = fixture.wiped();
    assert!(served(&fixture, || assert_eq!(write_off(&fixture), loss)) < BATCH_BLOCKS + 10);
}

#[test]
fn a_long_walk_resumes_after_a_restart() {
    let mut fixture = Fixture::new(Version::V1);
    fixture.grow(MAX_WALK_BLOCKS + 100);
    assert_fault!(fixture.operator.cover(), Verifying { .. });
    fixture.restart();
    // A node with an empty database must not reset the verification.
    let head = fixture.head();
    fixture.show(head.at(0).unwrap());
    assert_fault!(fixture.check(), MissingAnchor(_));
    fixture.show(&head);
    assert!(served(&fixture, || fixture.check().unwrap()) < 120);
}

#[test]
fn no_signature_leaves_before_its_record_is_on_disk() {
    let mut fixture = Fixture::new(Version::V2);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("signer.json");
    let away = folder.path().with_extension("away");
    let (backup, acceptance) = (fixture.head(), fixture.request(400_000));
    fixture.operator = fixture.wiped().with_record(&path).unwrap();
    fixture.check().unwrap();
    fs::rename(&folder, &away).unwrap();
    for _ in 0..2 {
        assert_fault!(fixture.operator.accept(&acceptance), Record { .. });
    }
    fs::rename(&away, &folder).unwrap();
    fixture.operator.accept(&acceptance).unwrap();
    fixture.fork(&backup);
    assert_fault!(fixture.wiped().with_record(&path).unwrap().cover(), LeftSignedBlock { .. });

    let text = fs::read_to_string(&path).unwrap();
    let foreign =
        text.replace(&fixture.description.custody_id().to_string(), &B256::ZERO.to_string());
    for (text, message) in
        [(&text[..40], "is damaged"), (&foreign, "another peg"), (r#"{"version":2}"#, "newer")]
    {
        fs::write(&path, text).unwrap();
        let error = fixture.wiped().with_record(&path).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}
