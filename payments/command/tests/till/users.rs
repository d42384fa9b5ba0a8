//! `till user`, and what the back office learns from the other commands.

use std::fs;

use warpline_regtest::Regtest;

use super::{Serving, init, printed, till};

#[tokio::test(flavor = "multi_thread")]
async fn a_printed_link_makes_the_owner_who_sees_whether_there_is_a_backup() {
    let (directory, bitcoin) = (tempfile::tempdir().unwrap(), Regtest::start().await.unwrap());
    let directory = directory.path();
    init(directory, &bitcoin, &[]);
    let settings = directory.join("till/till.toml");
    let rates = "[[rates]]\nurl = \"http://127.0.0.1:1\"\npath = \"price\"\n";
    fs::write(&settings, fs::read_to_string(&settings).unwrap() + rates).unwrap();
    let invited = printed(directory, &["user", "Ana"]);
    let link = invited.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let _shop = Serving::start(directory);

    let client: ureq::Agent = ureq::Agent::config_builder().max_redirects(0).build().into();
    let form = [("new-password", "tea for two"), ("password-again", "tea for two")];
    let joined = client.post(link).send_form(form).unwrap();
    let cookie = joined.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();
    let overview = || {
        let request = client.get(link.split_once("join/").unwrap().0).header("cookie", cookie);
        request.call().unwrap().body_mut().read_to_string().unwrap()
    };
    assert!(overview().contains("The shop has no backup"));
    printed(directory, &["backup", "shop.zip"]);
    assert!(overview().contains("Nothing needs your attention"), "{}", overview());

    assert_eq!(printed(directory, &["user", "--list"]), "owner  Ana\n");
    assert!(printed(directory, &["user", "ben", "--role", "staff"]).contains("ben (staff)"));
    for (arguments, expected) in [
        (&["user", "anna"][..], "`--role` adds a user"),
        (&["user", "ana", "--remove"], "only owner"),
    ] {
        let error = String::from_utf8(till(directory, arguments).stderr).unwrap();
        assert!(error.contains(expected), "{error}");
    }
}
