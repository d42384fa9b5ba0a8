//! `warpline profile`. `../protocols` tries it on real protocols.

mod loads;
mod projects;
mod traffic;

use std::{fs, path::Path};

use serde_json::{Value, json};

use crate::{
    dev::{BOB, Dev},
    inputs::folder,
    stderr, stdout, warpline,
};

/// Adds one to the slots 0 and 1, and stores the time in slot 2.
pub(crate) const TWO_COUNTERS: &str = "0x5f546001015f5560015460010160015542600255";
/// Adds one to the caller's slot.
const OWN_SLOT: &str = "0x33546001013355";

fn deploy(dev: &Dev, code: &str) -> Value {
    let creation = format!("0x60{0:02x}600a5f3960{0:02x}5ff3{1}", code.len() / 2 - 1, &code[2..]);
    dev.send(json!({"from": BOB, "data": creation}))["contractAddress"].clone()
}

/// A node on which each of some users has called `code` twice, one second after the other.
fn called(code: &str, users: &str) -> Dev {
    let dev = Dev::start(&["--accounts", users]);
    let accounts = dev.call("eth_accounts", json!([]));
    dev.call("anvil_setBlockTimestampInterval", json!([1]));
    let contract = deploy(&dev, code);
    for user in accounts.as_array().unwrap().iter().flat_map(|it| [it, it]) {
        dev.send(json!({"from": user, "to": contract, "data": "0x12345678", "gas": "0x20000"}));
    }
    dev
}

fn profile(dev: &Dev, folder: &Path, options: &[&str]) -> assert_cmd::assert::Assert {
    warpline()
        .current_dir(folder)
        .args(["profile", "--rpc", &format!("http://{}", dev.address)])
        .args(options)
        .assert()
}

#[test]
fn a_profile_names_all_hot_slots_and_a_check_notices_them() {
    let (hot, free, folder) = (called(TWO_COUNTERS, "32"), called(OWN_SLOT, "32"), folder(&[]));
    let found = crate::json(&profile(&hot, folder.path(), &["--json", "-"]).success());
    assert_eq!(
        [&found["transactions"], &found["users"], &found["speedup"]],
        [&json!(64), &json!(32), &json!(1.0)]
    );
    // In one block, only the first call changes the time.
    assert_eq!(found["bottlenecks"][0]["variables"].as_array().unwrap().len(), 2, "{found}");
    assert!(found["notes"][0].as_str().unwrap().contains("--abi"));
    assert_eq!(found["rules"]["name"], "ethereum", "a development node stands in for any chain");

    assert!(stderr(&profile(&free, folder.path(), &["--check"]).code(2)).contains("--save"));
    assert!(
        stdout(&profile(&free, folder.path(), &["--save"]).success())
            .contains("No conflict limits them")
    );
    profile(&free, folder.path(), &["--check"]).success();
    assert!(
        stderr(&profile(&hot, folder.path(), &["--check"]).code(1))
            .contains("slot 1 is a new hot variable")
    );
}

#[test]
fn a_profile_marks_the_conflicts_that_warpline_repairs() {
    // Adds one to slot 0. Then it takes the next number from slot 1, and stores the caller under 256 times that number.
    let numbered = "0x5f546001015f55336001546001018060015560081b55";
    let folder = folder(&[]);
    for (code, is_parallel, marks) in
        [(TWO_COUNTERS, true, json!([true, true])), (numbered, false, json!([true, null]))]
    {
        // Three users are too few for a load, so a verdict repeats their call.
        for (users, figures) in [("32", ""), ("3", "/verdicts/0")] {
            let dev = called(code, users);
            let options = ["--json", "found.json", "--sarif", "found.sarif"];
            let screen = stdout(&profile(&dev, folder.path(), &options).success());
            let [json, sarif] = ["found.json", "found.sarif"]
                .map(|name| fs::read_to_string(folder.path().join(name)).unwrap());
            let json: Value = json.parse().unwrap();
            let found = json.pointer(figures).unwrap();
            assert_eq!(found["speedup"], 1.0, "{found}");
            assert_eq!(
                found["speedup_with_repairs"].as_f64().unwrap() > 4.0,
                is_parallel,
                "{found}"
            );
            let variables = found["bottlenecks"][0]["variables"].as_array().unwrap();
            let marked = Value::from_iter(variables.iter().map(|hot| hot["repaired"].clone()));
            assert_eq!(marked, marks, "{found}");
            assert_eq!(screen.contains("x with Warpline's repairs"), is_parallel, "{screen}");
            for text in [screen, sarif] {
                assert!(text.contains("only other engines need a change"), "{text}");
            }
            let repaired =
                crate::json(&profile(&dev, folder.path(), &["--rules", "warpline", "--json", "-"]));
            assert_eq!(
                repaired.pointer(figures).unwrap()["speedup"],
                found["speedup_with_repairs"]
            );
        }
    }
}

#[test]
fn three_users_are_too_few_but_their_call_is_repeated() {
    let (dev, folder) = (called(OWN_SLOT, "3"), folder(&[]));
    assert!(stdout(&profile(&dev, folder.path(), &[]).success()).contains("Too few users"));
    let found = crate::json(&profile(&dev, folder.path(), &["--json", "-"]));
    assert_eq!(json!([found["speedup"], found["verdicts"][0]["speedup"]]), json!([null, 8.0]));
}

#[test]
fn a_profile_keeps_its_interface() {
    let (dev, folder, mut interface) =
        (called(TWO_COUNTERS, "32"), folder(&[]), warpline_testkit::Interface::default());
    profile(&dev, folder.path(), &["--save"]).success();
    let saved =
        serde_json::from_slice(&fs::read(folder.path().join("warpline-profile.json")).unwrap())
            .unwrap();
    for report in [saved, crate::json(&profile(&dev, folder.path(), &["--json", "-"]))] {
        interface.add_json(report["schema"].as_str().unwrap(), &report);
    }
    interface.check("reports/profile");
}
