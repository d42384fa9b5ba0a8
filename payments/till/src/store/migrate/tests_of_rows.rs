//! Migrates the rows that releases have written to version 10.

use std::{env, fmt::Write as _, process::Command};

use alloy_primitives::{B256, hex};
use bitcoin::Txid;
use redb::{Builder, Key};
use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_harness::sample;
use warpline_money::{Msat, Proof, Rail, TransferState};

use super::{rows::Table, transfers::TRANSFERS, *};
use crate::{
    InvoiceId, Problem, RefundKey, Transfer, TransferId, TransferKind,
    ledger::{self, TransferOptions},
    store::{Store, decode, get, put},
};

const LOG: TableDefinition<'_, u64, ([u8; 32], &[u8])> = TableDefinition::new("audit log");
const CHANNELS: Table<[u8; 32]> = Table::new("channels");

const ADDRESS: &str = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";
const ACCOUNT: &str = "0x00000000000000000000000000000000000000aa";
const WALLET: &str = "ana@example.org";
/// A hash that differs from its reverse, because Bitcoin reverses the identifiers of transactions.
const HASH: &str = "01020304050607080910111213141516171819202122232425262728293031ff";

/// Opens a database of version 8 with the rows that `fill` writes.
fn migrated(fill: impl FnOnce(&WriteTransaction)) -> (TempDir, Store) {
    let (folder, path) = old_database(8, fill);
    let store = Store::open(&path).unwrap();
    (folder, store)
}

fn insert<K>(transaction: &WriteTransaction, table: Table<K>, key: K, row: &Value)
where
    K: for<'k> Key<SelfType<'k> = K> + 'static,
{
    put(&mut transaction.open_table(table).unwrap(), "rows", key, row).unwrap();
}

fn row<K>(store: &Store, table: Table<K>, key: K) -> Option<Value>
where
    K: for<'k> Key<SelfType<'k> = K> + 'static,
{
    get(&store.read().unwrap().open_table(table).unwrap(), "rows", key).unwrap()
}

fn old_transfer(id: u128, purpose: &Value, state: &Value) -> Value {
    json!({
        "id": TransferId(id), "amount": 5_000, "max_fee": 10, "created_at": 1, "state": state, "purpose": purpose,
        "ordered_by": "web",
    })
}

fn old_sent(to: &str, preimage: Option<&str>) -> Value {
    json!({ "sent": { "to": to, "at": 2, "fee": 3, "preimage": preimage } })
}

fn old_sending(to: &str) -> Value {
    json!({ "sending": { "to": to, "order": HASH, "request": "the request", "since": 2 } })
}

/// Migrates one transfer. The audit log names the `logged` receivers for it.
fn transfer(kind: TransferKind, state: &Value, logged: &[&str]) -> Transfer {
    let key = RefundKey(1);
    let purpose = match kind {
        TransferKind::Refund { invoice, share, .. } => {
            json!({ "refund": { "invoice": invoice, "share": share, "key": key } })
        }
        TransferKind::PullPayment { .. } => {
            json!({ "refund": { "invoice": InvoiceId(0), "share": 5_000, "key": key } })
        }
        TransferKind::Remittance { invoice, share } => {
            let is_bank = logged.contains(&"bank");
            json!({ "remittance": { "invoice": invoice, "share": share, "is_bank": is_bank } })
        }
        TransferKind::Payment => json!("payment"),
        TransferKind::Sweep | TransferKind::PegOut => json!("withdrawal"),
    };
    let mut old = old_transfer(7, &purpose, state);
    if kind == TransferKind::PegOut {
        old["ordered_by"] = json!("till withdraw (coins)");
    }
    let (_folder, store) = migrated(|transaction| {
        insert(transaction, TRANSFERS, 7, &old);
        transaction.open_table(TRANSFERS).unwrap().insert(8, &b"damaged"[..]).unwrap();
        for (number, to) in (1..).zip(logged) {
            let entry = json!({ "transfer": TransferId(7), "to": to }).to_string();
            transaction
                .open_table(LOG)
                .unwrap()
                .insert(number, ([0; 32], entry.as_bytes()))
                .unwrap();
        }
    });
    let new = ledger::transfers::get(&store.read().unwrap(), TransferId(7)).unwrap().unwrap();
    assert_eq!((new.kind, new.amount, new.max_fee), (kind, Msat::new(5_000), Msat::new(10)));
    new
}

const REFUND: TransferKind =
    TransferKind::Refund { invoice: InvoiceId(9), share: Msat::new(4_000), key: RefundKey(1) };
const PULL: TransferKind = TransferKind::PullPayment { key: RefundKey(1) };
const REMITTANCE: TransferKind =
    TransferKind::Remittance { invoice: InvoiceId(9), share: Msat::new(6_000) };

#[test]
fn a_sent_transfer_gets_its_kind_rail_and_proof() {
    use TransferKind::{Payment, PegOut, Sweep};
    let bytes = HASH.parse::<B256>().unwrap().0;
    let preimage = Some(Proof::Preimage(bytes));
    let on_chain = Some(Proof::Sidechain(bytes));
    let on_bitcoin = Some(Proof::Bitcoin(HASH.parse::<Txid>().unwrap()));
    // The kind, the old state and the log, and then the receiver, the rail and the proof.
    let cases: [(_, _, &[_], _, _, _); 12] = [
        (REFUND, old_sent(WALLET, Some(HASH)), &[], Some(WALLET), Rail::Lightning, preimage),
        (REFUND, old_sent(WALLET, None), &[], Some(WALLET), Rail::Lightning, None),
        (REFUND, old_sent(ADDRESS, None), &[], Some(ADDRESS), Rail::Bitcoin, None),
        (REFUND, old_sent(HASH, Some(HASH)), &[ADDRESS], None, Rail::Lightning, preimage),
        (PULL, old_sent(ACCOUNT, None), &[], Some(ACCOUNT), Rail::Sidechain, None),
        (Payment, old_sent(ACCOUNT, Some(HASH)), &[], Some(ACCOUNT), Rail::Sidechain, on_chain),
        (Payment, old_sent(WALLET, Some(HASH)), &[], Some(WALLET), Rail::Lightning, preimage),
        (REMITTANCE, old_sent(WALLET, Some(HASH)), &[], Some(WALLET), Rail::Lightning, preimage),
        (REMITTANCE, old_sent("Ana, 1", None), &["bank"], Some("Ana, 1"), Rail::Bank, None),
        (PegOut, old_sent(ADDRESS, Some(HASH)), &[], Some(ADDRESS), Rail::Bitcoin, on_bitcoin),
        (Sweep, old_sent(HASH, None), &[ADDRESS, HASH], Some(ADDRESS), Rail::Bitcoin, on_bitcoin),
        (Sweep, old_sent(HASH, None), &[HASH], None, Rail::Bitcoin, on_bitcoin),
    ];
    for (kind, old, logged, to, rail, proof) in cases {
        let new = transfer(kind, &old, logged);
        let sent =
            TransferState::Sent { to: to.map(str::to_owned), at: 2, fee: Msat::new(3), proof };
        assert_eq!((new.state, new.rail), (sent, Some(rail)), "{kind:?} {old}");
    }
}

#[test]
fn an_unsent_transfer_keeps_its_state_and_its_attempt() {
    use TransferKind::{Payment, PegOut, Sweep};
    let open = json!({ "open": { "problem": null, "failed": null } });
    let failed = json!({ "failed": { "problem": "no", "failed": HASH } });
    let cases: [(_, _, &[_], _); 10] = [
        (PULL, open.clone(), &[], None),
        (REFUND, open, &[WALLET, ADDRESS, "unreadable"], Some(Rail::Bitcoin)),
        (REFUND, json!({ "by_hand": { "to": ADDRESS } }), &[], Some(Rail::Bitcoin)),
        (REFUND, old_sending(WALLET), &[], Some(Rail::Lightning)),
        (Payment, old_sending(ACCOUNT), &[], Some(Rail::Sidechain)),
        (Payment, failed, &[ACCOUNT], Some(Rail::Sidechain)),
        (Payment, json!("cancelled"), &[ACCOUNT], Some(Rail::Sidechain)),
        (REMITTANCE, json!({ "by_hand": { "to": "Ana, 1" } }), &["bank"], Some(Rail::Bank)),
        (PegOut, old_sending(ADDRESS), &[], Some(Rail::Bitcoin)),
        (Sweep, json!({ "allowed": { "to": ADDRESS } }), &[], Some(Rail::Bitcoin)),
    ];
    for (kind, old, logged, rail) in cases {
        let new = transfer(kind, &old, logged);
        assert_eq!((json!(new.state), new.rail), (old, rail), "{kind:?}");
    }
}

#[test]
fn a_known_sentence_gets_its_code() {
    let sentences = problems::CODES.iter().map(|(_, sentence)| *sentence);
    let sentences: Vec<_> = sentences.chain(["the receiver is unreadable", "Other."]).collect();
    let (_folder, store) = migrated(|transaction| {
        for (id, sentence) in (0..).zip(&sentences) {
            let failed = json!({ "failed": { "problem": sentence } });
            insert(transaction, TRANSFERS, id, &old_transfer(id, &json!("payment"), &failed));
        }
    });
    let read = store.read().unwrap();
    let code =
        |index: usize| TransferOptions::read(&read, TransferId(index as u128)).unwrap().problem;
    for (index, (name, _)) in problems::CODES.iter().enumerate() {
        assert_eq!(json!(code(index)), *name);
    }
    assert_eq!(code(sentences.len() - 2), Some(Problem::UnreadableReceiver));
    assert_eq!(code(sentences.len() - 1), None);
}

#[test]
fn the_outbox_gets_the_cancellation_of_a_pending_peg_out() {
    const OUTGOING: Table<[u8; 32]> = Table::new("outgoing coins");
    const INTENTS: Table<([u8; 20], [u8; 32])> = Table::new("intents");
    // The example of EIP-155, and the account of its key.
    let encoded = "0xf86c098504a817c800825208943535353535353535353535353535353535353535880de0b6b3a76400008025a028ef61340bd9\
                   39bc2195fe537567866003e1a15d3c71ff63e1590620aa636276a067cbe9d8997f761aecb703304b3800ccf555c9f3dc64214b29\
                   7fb1966a3b6d83";
    let sender = hex!("9d8a62f656a8d1615c1294fd71e9cfb3e4855a4f");
    let cancel = json!({ "encoded": encoded, "hash": B256::repeat_byte(2), "nonce": 9 });
    let order = HASH.parse::<B256>().unwrap();
    let signed = json!({ "encoded": "0x", "hash": order, "nonce": 8 });
    for (state, is_pending) in [(old_sending(ADDRESS), true), (json!("cancelled"), false)] {
        let (_folder, store) = migrated(|transaction| {
            transaction.open_table(INTENTS).unwrap();
            insert(transaction, TRANSFERS, 7, &old_transfer(7, &json!("withdrawal"), &state));
            insert(transaction, OUTGOING, order.0, &json!({ "signed": signed, "cancel": cancel }));
        });
        let intent = json!({ "intent": { "signed": cancel }, "document": TransferId(7) });
        assert_eq!(row(&store, INTENTS, (sender, [2; 32])), is_pending.then_some(intent));
        assert_eq!(row(&store, OUTGOING, order.0), Some(json!({ "signed": signed })));
    }
}

#[test]
fn rows_get_the_members_that_they_lack_and_keep_the_others() {
    const DEPOSITS: Table<[u8; 36]> = Table::new("deposits");
    const PAYOUTS: Table<u128> = Table::new("bank payouts");
    let (_folder, store) = migrated(|transaction| {
        insert(transaction, DEPOSITS, [0; 36], &json!({}));
        insert(transaction, DEPOSITS, [1; 36], &json!({ "seen_at": 5, "has_heir": true }));
        let payout = json!({ "movements": ["10 R 2026-01-05 -8.50"], "sightings": ["later"] });
        insert(transaction, PAYOUTS, 1, &payout);
    });
    for (key, seen_at, has_replacement) in [(0, 0, false), (1, 5, true)] {
        let expected =
            json!({ "inputs": [], "seen_at": seen_at, "has_replacement": has_replacement });
        assert_eq!(row(&store, DEPOSITS, [key; 36]), Some(expected));
    }
    let payout = row(&store, PAYOUTS, 1).unwrap();
    assert_eq!(payout["sightings"][0]["reference"], "10 R");
    assert_eq!((&payout["sightings"][1], &payout["movements"]), (&json!("later"), &Value::Null));
}

#[test]
fn a_channel_changes_from_json_to_postcard() {
    let [a, b, c, d, e] = ["a1", "b2", "c3", "d4", "e5"].map(|byte| byte.repeat(20));
    let salt = "f6".repeat(32);
    let signature = "17".repeat(65);
    let json = format!(
        r#"{{"config":{{"payer":"0x{a}","payerAuthorizer":"0x{b}","receiver":"0x{c}","receiverAuthorizer":"0x{d}",
        "token":"0x{e}","withdrawDelay":"0x384","salt":"0x{salt}"}},"charged":7,"signed":300,"signature":"0x{signature}",
        "on_chain":{{"balance":340282366920938463463374607431768211455,"claimed":1,"leaving":2,"leaving_since":3,"refunds":4}},
        "seen_at":5,"owed_since":6}}"#
    );
    let compact = format!(
        "14{a}14{b}14{c}14{d}14{e}05000000038420{salt}07ac0241{signature}{}03010203040506",
        "ff".repeat(18)
    );
    let compact = hex::decode(compact).unwrap();
    let (_folder, store) = migrated(|transaction| {
        let mut table = transaction.open_table(CHANNELS).unwrap();
        table.insert([0; 32], json.as_bytes()).unwrap();
        table.insert([1; 32], compact.as_slice()).unwrap();
    });
    let table = store.read().unwrap().open_table(CHANNELS).unwrap();
    for key in [0, 1] {
        assert_eq!(table.get([key; 32]).unwrap().unwrap().value(), compact);
    }
}

fn dump<K: Key + 'static, V: redb::Value + 'static>(
    path: &Path,
    table: TableDefinition<'_, K, V>,
) -> String {
    let view = inspect(&Builder::new(), path).unwrap();
    let mut text = String::new();
    for entry in view.begin_read().unwrap().open_table(table).unwrap().iter().unwrap() {
        let (key, value) = entry.unwrap();
        writeln!(text, "{:?} {:?}", key.value(), value.value()).unwrap();
    }
    text
}

#[test]
fn the_transfers_of_each_sample_get_their_types_and_its_audit_log_stays() {
    let later = ["44ca2118", "4da4289e", "4bf447b9", "6428e37b"];
    let later = later
        .iter()
        .flat_map(|commit| [format!("{commit}/shop"), format!("{commit}/migrated-shop")]);
    for name in later.chain(["420feae/shop".to_owned()]) {
        let folder = sample(&name);
        let path = folder.path().join("till/till.redb");
        let log = dump(&path, LOG);
        let database = open(&path, STEPS, &DamageSignal::default()).unwrap();
        let mut found = Vec::new();
        for entry in database.begin_read().unwrap().open_table(TRANSFERS).unwrap().iter().unwrap() {
            let transfer: Transfer = decode(entry.unwrap().1.value(), "transfers").unwrap();
            let is_pull = matches!(transfer.kind, TransferKind::PullPayment { .. });
            assert!(is_pull || matches!(transfer.kind, TransferKind::Refund { .. }), "{name}");
            let proof = transfer.state.proof().map(Proof::rail);
            found.push((transfer.amount.sat_ceil(), is_pull, transfer.rail, proof));
        }
        found.sort_by_key(|transfer| transfer.0);
        let lightning = Some(Rail::Lightning);
        let expected = [
            (400, true, None, None),
            (2_000, false, lightning, lightning),
            (3_000, false, None, None),
        ];
        // The first release has no pull payments.
        assert_eq!(found, expected[usize::from(name == "420feae/shop")..], "{name}");
        drop(database);
        assert!(dump(&path, LOG) == log, "{name}");
    }
}

#[cfg(unix)]
#[test]
fn a_kill_after_any_part_of_the_step_to_version_10_loses_nothing() {
    use std::os::unix::process::ExitStatusExt as _;

    /// For a child process: the database, and the number of parts after which the process gets SIGKILL.
    const FILE: &str = "WARPLINE_TEST_FILE";
    const PARTS: &str = "WARPLINE_TEST_PARTS";
    let version_9 = &STEPS[..8];
    if let Some(path) = env::var_os(FILE) {
        let killed: Step<StoreError> = |transaction| {
            let parts = env::var(PARTS).unwrap().parse().unwrap();
            TO_VERSION_10[..parts].iter().try_for_each(|part| part(transaction))?;
            Command::new("sh").args(["-c", "kill -9 $PPID"]).status().unwrap();
            unreachable!("the process is killed")
        };
        open(path.as_ref(), &[version_9, &[killed]].concat(), &DamageSignal::default()).unwrap();
    }
    warpline_harness::set_deadline();
    let contents = |path: &Path| [dump(path, TRANSFERS), dump(path, CHANNELS), dump(path, LOG)];
    let whole = sample("44ca2118/shop");
    let whole = whole.path().join("till/till.redb");
    let before = contents(&whole);
    open(&whole, STEPS, &DamageSignal::default()).unwrap();
    let after = contents(&whole);
    assert!(before[0] != after[0] && before[1] != after[1]);

    let folder = sample("44ca2118/shop");
    let path = folder.path().join("till/till.redb");
    for parts in 0..=TO_VERSION_10.len() {
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--exact", thread::current().name().unwrap()]);
        child.env(FILE, &path).env(PARTS, parts.to_string());
        assert_eq!(child.output().unwrap().status.signal(), Some(9));
        assert_eq!(read(&inspect(&Builder::new(), &path).unwrap()).unwrap(), Some(9));
        assert!(contents(&path) == before, "after {parts} parts");
    }
    open(&path, STEPS, &DamageSignal::default()).unwrap();
    assert!(contents(&path) == after);
}
