//! `till key`.

use warpline_regtest::Regtest;

use crate::{Serving, init, printed, till};

#[tokio::test(flavor = "multi_thread")]
async fn a_merchant_lists_and_revokes_keys_while_the_shop_runs_or_not() {
    let (folder, bitcoin) = (tempfile::tempdir().unwrap(), Regtest::simulate().await.unwrap());
    let folder = folder.path();
    let refusal = |args: &[&str]| {
        let output = till(folder, args);
        assert!(!output.status.success(), "{args:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    init(folder, &bitcoin, &[]);
    let secret = printed(folder, &["key", "refunds", "--allow", "pay", "--max-per-day", "500"]);
    let shop = Serving::start(folder);
    printed(folder, &["key", "web"]);
    let warning = String::from_utf8(till(folder, &["key", "web"]).stderr).unwrap();
    assert!(refusal(&["key", "web", "--revoke"]).contains("several keys have this name"));
    let (_, older) = warning.split_once("till key --revoke ").unwrap();
    printed(folder, &["key", "--revoke", older.trim()]);
    let list = printed(folder, &["key", "--list"]);
    let (id, rest) = list.lines().next().unwrap().split_once("  ").unwrap();
    assert_eq!(rest, "\"refunds\"  pay  at most 500 sat a day");
    assert!(!list.contains(secret.trim()));
    printed(folder, &["key", "--revoke", id]);
    assert!(refusal(&["key", "till commands", "--revoke"]).contains("need this key"));
    shop.stop();
    printed(folder, &["key", "web", "--revoke"]);
    assert!(refusal(&["key", "web", "--revoke"]).contains("no key has this name"));
    assert_eq!(printed(folder, &["key", "--list"]).lines().count(), 1);
}
