//! One operator against a node that invents credits, goes back or lies. Each test scripts one kind of fault.

mod stage;

use std::fs;

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::{B256, Bloom};
use alloy_sol_types::{SolCall as _, SolValue as _};
use warpline_chain::Credits;
use warpline_peg::{Anchor, Refusal, Sweep, Terms};

use self::stage::{MAKER, Stage, USER, public};
use super::ledger::{Block, CHAIN_ID};
use crate::{
    Acceptance, ChainFault, Description, PegConfig, WriteOff,
    chain::contract::{
        Request, State, acceptedCall, digestCall, digestInputsCall, requestsFromCall,
    },
    error::OperatorFailure,
    verifier::{
        HOLD_BLOCKS,
        trail::{BATCH, MAX_WALK},
    },
};

const BOTH_VERSIONS: [fn(PegConfig) -> Description; 2] = [Description::from, Description::new];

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

/// What release 420feae does after a start without the peg's options, and another with them.
fn credit_again(stage: &mut Stage) {
    stage.make(&[], |it| *it = Credits::default(), |_| {});
    stage.grow(1);
}

fn write_off(stage: &Stage) -> WriteOff {
    let message = stage.check().unwrap_err().to_string();
    message.split_once("--write-off ").unwrap().1.trim_end_matches('`').parse().unwrap()
}

#[test]
fn wrong_credits_stop_a_signer_until_its_node_leaves_them() {
    let cheats: [fn(&mut Stage); 4] = [
        credit_again,
        |stage| stage.make(&[], invent(1), |_| {}),
        |stage| stage.make(&[], invent(1_000_000), |_| {}),
        |stage| stage.make(&[], invent(u64::MAX), |_| {}),
    ];
    for mut stage in BOTH_VERSIONS.map(Stage::new) {
        stage.withdraw(50_000);
        let sweep = stage.plan();
        let (acceptance, honest) = (stage.request(50_000), stage.head());
        for cheat in cheats {
            cheat(&mut stage);
            let sweep = Sweep { anchor: stage.operator.newest().unwrap(), ..sweep.clone() };
            for operator in [&stage.operator, &stage.wiped()] {
                assert_fault!(operator.try_accept(&acceptance), WrongCredits { .. });
                assert_fault!(operator.try_sign(&sweep), WrongCredits { .. });
            }
            stage.fork(&honest);
            stage.check().unwrap();
        }
    }
}

#[test]
fn a_changed_or_hidden_credit_is_noticed() {
    let mut stage = Stage::new(Description::new);
    let before = stage.head().parent.clone().unwrap();
    let cheats: [fn(&mut Credits); 4] = [
        |it| it.withdrawals.clear(),
        |it| it.withdrawals[0].address[0] += 1,
        |it| it.withdrawals[0].index = u64::MAX,
        |it| it.withdrawals.push(it.withdrawals[0]),
    ];
    for cheat in cheats {
        stage.show(&before);
        stage.make(&[], cheat, |_| {});
        assert_fault!(stage.check(), WrongCredits { block: 2, .. });
    }
    stage.node.lock().hides_credits = true;
    assert_fault!(stage.wiped().cover(), Broken(2));
}

#[test]
fn a_chain_with_repeated_credits_continues_after_a_write_off_and_a_top_up() {
    let mut stage = Stage::new(Description::from);
    let credit = stage.head().withdrawals[0].amount / 10;
    (0..3).for_each(|_| credit_again(&mut stage));
    let loss = write_off(&stage);
    assert_eq!(loss.amount.to_sat(), 3 * credit);
    for less in
        [WriteOff { block: loss.block - 1, ..loss }, WriteOff { amount: loss.amount / 2, ..loss }]
    {
        assert_fault!(
            stage.wiped().with_write_off(less).follow_chain(|| false),
            WrongCredits { .. }
        );
    }
    stage.operator = stage.wiped().with_write_off(loss);
    let acceptance = stage.request(1_900_000);
    assert_fault!(stage.operator.try_accept(&acceptance), Uncovered { .. });
    stage.deposit(Terms::RESERVE, 600_000);
    stage.settle();
    assert!(stage.submit(&acceptance, stage.operator.try_accept(&acceptance).unwrap()));
    stage.settle();
    assert_eq!(stage.operator.cover().unwrap().paid.to_sat(), 1_900_000);

    // Neither the anchor nor the write-off excuses more than the operators have decided.
    assert_fault!(stage.wiped().follow_chain(|| false), WrongCredits { .. });
    stage.make(&[], invent(10), |_| {});
    assert_fault!(stage.check(), WrongCredits { .. });
}

#[test]
fn a_wiped_signer_and_old_messages_pay_nothing_twice() {
    for mut stage in BOTH_VERSIONS.map(Stage::new) {
        let backup = stage.head();
        let signature = stage.withdraw(400_000);
        let (sweep, honest) = (stage.sweep().unwrap(), stage.head());
        stage.fork(&backup);
        let acceptance = stage.request(400_000);
        assert_eq!(stage.submit(&acceptance, signature), stage.description.version() == 1);
        // The sweep is in the mempool first, and then in a block.
        for _ in 0..2 {
            let wiped = stage.wiped();
            let (anchor, treasury) = (wiped.newest().unwrap(), wiped.bitcoin.treasury());
            assert_fault!(wiped.try_accept(&acceptance), MissingAnchor(_));
            assert_fault!(
                wiped.try_sign(&Sweep { anchor, treasury, ..sweep.clone() }),
                MissingAnchor(_)
            );
            stage.bitcoin.lock().mine();
        }
        stage.show(&honest);
        let wiped = stage.wiped();
        assert!(matches!(wiped.try_accept(&acceptance), Err(OperatorFailure::Position { .. })));
        assert!(matches!(
            wiped.try_sign(&sweep),
            Err(OperatorFailure::Refusal(Refusal::Treasury { .. }))
        ));
        let again = wiped.try_sign(&Sweep { treasury: wiped.bitcoin.treasury(), ..sweep });
        assert!(matches!(again, Err(OperatorFailure::Refusal(Refusal::UnknownPegOut { .. }))));
    }
}

#[test]
fn a_node_cannot_splice_the_anchor_into_another_branch() {
    let mut stage = Stage::new(Description::new);
    let backup = stage.head();
    stage.withdraw(400_000);
    let anchored = stage.head();
    stage.fork(&backup);
    let (other, deceived) = (stage.head(), stage.wiped());
    deceived.cover().unwrap();
    stage.show(&anchored);
    stage.settle();
    stage.show(&other);
    stage.node.lock().blocks[4] = anchored;
    assert_fault!(deceived.cover(), MissingAnchor(_));
    assert_fault!(stage.operator.cover(), Broken(5));
    assert_fault!(stage.wiped().cover(), Broken(4));
}

#[test]
fn anchors_never_go_back() {
    let mut stage = Stage::new(Description::new);
    stage.deposit(USER.into(), 100_000);
    let anchor = Anchor { block: 0, hash: stage.head().at(0).unwrap().hash.0 };
    let signed = stage.operator.try_sign(&Sweep { anchor, ..stage.plan() });
    assert!(matches!(signed, Err(OperatorFailure::Refusal(Refusal::Anchor { .. }))), "{signed:?}");
}

#[test]
fn an_acceptance_is_final_and_later_blocks_are_not() {
    let mut stage = Stage::new(Description::new);
    stage.withdraw(400_000);
    let accepted = stage.head();
    stage.make(&[], |_| {}, |it| it.header.logs_bloom = Bloom::repeat_byte(0xff));
    stage.check().unwrap();
    stage.fork(&accepted);
    stage.check().unwrap();
    stage.fork(accepted.parent.as_ref().unwrap());
    (0..HOLD_BLOCKS).for_each(|_| stage.bitcoin.lock().mine());
    stage.restart();
    assert_fault!(stage.check(), LeftFinalBlock(_));
    // Both ways out that the message names.
    stage.wiped().follow_chain(|| false).unwrap();
    stage.show(&accepted);
    stage.settle();
}

#[test]
fn an_unused_signature_holds_a_signer_for_a_few_bitcoin_blocks() {
    let mut stage = Stage::new(Description::new);
    let (backup, acceptance) = (stage.head(), stage.request(400_000));
    stage.operator.try_accept(&acceptance).unwrap();
    stage.fork(&backup);
    stage.restart();
    for _ in 0..HOLD_BLOCKS {
        assert_fault!(stage.check(), LeftSignedBlock { .. });
        stage.bitcoin.lock().mine();
    }
    stage.withdraw(300_000);
    stage.settle();
}

#[test]
fn a_signer_ignores_the_digest_of_its_node() {
    for mut stage in BOTH_VERSIONS.map(Stage::new) {
        stage.node.lock().lie = Some((digestCall::SELECTOR, vec![7; 32]));
        let acceptance = stage.request(400_000);
        assert!(stage.submit(&acceptance, stage.operator.try_accept(&acceptance).unwrap()));
    }
}

#[test]
fn lies_about_the_contract_give_no_usable_signature() {
    let mut stage = Stage::new(Description::new);
    let acceptance = stage.request(400_000);
    let script = stage.head().state.requests[0].script.clone();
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
        stage.node.lock().lie = Some((selector, answer));
        stage.operator.try_accept(&acceptance)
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
    assert!(!stage.submit(&acceptance, for_less));
}

#[test]
fn an_empty_or_repeating_list_is_refused() {
    let mut stage = Stage::new(Description::from);
    stage.request(50_000);
    for ids in [vec![], vec![0, 0]] {
        assert_fault!(stage.operator.try_accept(&Acceptance { position: 0, ids }), RequestList);
    }
}

#[test]
fn a_signer_crosses_the_upgrade_and_then_wants_signed_blocks() {
    let mut stage = Stage::new(Description::from);
    let (stale, genesis) = (stage.wiped(), stage.head().at(0).unwrap().hash);
    let upgraded = stage.description.clone().with_upgrade(6, genesis).unwrap();
    stage.description = upgraded.with_makers(6, vec![public(MAKER)]).unwrap();
    stage.restart();
    stale.cover().unwrap();
    for _ in 0..3 {
        stage.withdraw(50_000);
    }
    stage.settle();
    assert_eq!(stage.operator.cover().unwrap().paid.to_sat(), 150_000);
    assert_fault!(stale.cover(), Description(_));

    let signed = stage.head();
    stage.make(&[], |_| {}, |it| it.withdrawals.clear());
    assert_fault!(stage.check(), Unsigned(_));
    stage.show(&signed);
    stage.make(&[], |_| {}, |it| it.header.timestamp += 1);
    assert_fault!(stage.check(), Description(_));
}

#[test]
fn a_node_of_another_peg_is_refused() {
    let stage = Stage::new(Description::new);
    let config = stage.description.config().clone();
    let other_operators = PegConfig { operators: config.emergency.clone(), ..config.clone() };
    for other in [Description::from(config), Description::new(other_operators)] {
        stage.show(&Block::genesis(&other.genesis(CHAIN_ID)));
        assert_fault!(stage.check(), Description(_));
    }
}

/// The number of blocks that the node serves during `work`.
fn served(stage: &Stage, work: impl FnOnce()) -> u64 {
    stage.node.lock().served_blocks = 0;
    work();
    stage.node.lock().served_blocks as u64
}

#[test]
fn a_wiped_signer_starts_at_the_last_anchor() {
    let mut stage = Stage::new(Description::new);
    stage.grow(BATCH);
    stage.deposit(USER.into(), 100_000);
    stage.settle();
    let expected = stage.operator.cover().unwrap();
    assert!(served(&stage, || assert_eq!(stage.wiped().cover().unwrap(), expected)) < 10);
    // Bitcoin takes back the sweep whose anchor the signer has started from.
    stage.withdraw(50_000);
    stage.sweep().unwrap();
    stage.bitcoin.lock().mine();
    stage.operator = stage.wiped();
    stage.check().unwrap();
    stage.bitcoin.lock().disconnect(1);
    (0..2).for_each(|_| stage.bitcoin.lock().mine_only(Vec::new()));
    assert!(
        served(&stage, || assert_eq!(stage.operator.cover().unwrap().owed, expected.owed)) < 20
    );
}

#[test]
fn anchors_before_the_upgrade_hide_no_credits() {
    let mut stage = Stage::new(Description::from);
    credit_again(&mut stage);
    let (loss, genesis) = (write_off(&stage), stage.head().at(0).unwrap().hash);
    stage.description = stage.description.clone().with_upgrade(5, genesis).unwrap();
    stage.operator = stage.wiped().with_write_off(loss);
    for blocks in [1, 2 * BATCH] {
        stage.grow(blocks);
        stage.withdraw(50_000);
        stage.settle();
    }
    stage.operator = stage.wiped();
    assert!(served(&stage, || assert_eq!(write_off(&stage), loss)) < BATCH + 10);
}

#[test]
fn a_long_walk_resumes_after_a_restart() {
    let mut stage = Stage::new(Description::from);
    stage.grow(MAX_WALK + 100);
    assert_fault!(stage.operator.cover(), Verifying { .. });
    stage.restart();
    // A node with an empty disk must not cost the progress.
    let head = stage.head();
    stage.show(head.at(0).unwrap());
    assert_fault!(stage.check(), MissingAnchor(_));
    stage.show(&head);
    assert!(served(&stage, || stage.check().unwrap()) < 120);
}

#[test]
fn no_signature_leaves_before_its_record_is_on_disk() {
    let mut stage = Stage::new(Description::new);
    let folder = tempfile::tempdir().unwrap();
    let (path, obstacle) =
        (folder.path().join("signer.json"), folder.path().join("signer.json.new"));
    let (backup, acceptance) = (stage.head(), stage.request(400_000));
    stage.operator = stage.wiped().with_record(&path).unwrap();
    stage.check().unwrap();
    fs::create_dir(&obstacle).unwrap();
    for _ in 0..2 {
        assert_fault!(stage.operator.try_accept(&acceptance), Record { .. });
    }
    fs::remove_dir(&obstacle).unwrap();
    stage.operator.try_accept(&acceptance).unwrap();
    stage.fork(&backup);
    assert_fault!(stage.wiped().with_record(&path).unwrap().cover(), LeftSignedBlock { .. });

    let text = fs::read_to_string(&path).unwrap();
    let foreign =
        text.replace(&stage.description.custody_id().to_string(), &B256::ZERO.to_string());
    for (text, message) in
        [(&text[..40], "is damaged"), (&foreign, "another peg"), (r#"{"version":2}"#, "newer")]
    {
        fs::write(&path, text).unwrap();
        let error = stage.wiped().with_record(&path).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}
