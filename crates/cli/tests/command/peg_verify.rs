//! Keys with a checksum, `peg verify`, and the weak pegs that `peg init` refuses.

use std::{fs, ops::Range};

use assert_cmd::assert::Assert;
use bitcoin::XOnlyPublicKey;
use tempfile::TempDir;
use warpline_federation::Description;
use warpline_testkit::free_port;

use crate::{peg::world::after, stderr, stdout, warpline};

struct Folder(TempDir);

impl Folder {
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    /// The public keys of these secrets, as the value of an option.
    fn keys(&self, secrets: Range<u8>) -> String {
        let keys: Vec<_> = secrets.map(|secret| self.key(&secret.to_string(), secret).1).collect();
        keys.join(",")
    }

    /// The command for a sound peg on mainnet, without its file.
    fn mainnet_line(&self) -> String {
        format!(
            "init --network bitcoin --chain-id 7001 --threshold 3 --operators {} --emergency {} --makers {}",
            self.keys(1..5),
            self.keys(5..8),
            self.keys(8..9)
        )
    }

    fn peg(&self, line: &str) -> Assert {
        warpline().current_dir(self.0.path()).arg("peg").args(line.split(' ')).assert()
    }

    /// Writes a key file, and returns the plain and the checked form of its public key.
    fn key(&self, name: &str, secret: u8) -> (String, String) {
        fs::write(self.0.path().join(name), format!("{secret:064x}")).unwrap();
        let (both, checked) =
            (self.peg(&format!("key {name}")), self.peg(&format!("key {name} --checked")));
        let checked = stdout(&checked.success()).trim_end().to_owned();
        assert_eq!(after(&stdout(&both), "public key:"), checked);
        (after(&stderr(&both), "this public key as"), checked)
    }

    /// Describes a peg with the operator `a`, who is also the sequencer.
    fn init(&self, file: &str, emergency: &str, chain_id: u64) -> Assert {
        let (_, a) = self.key("a", 1);
        self.peg(&format!(
            "init {file} --network regtest --threshold 1 --operators {a} --makers {a} --emergency {emergency} \
             --chain-id {chain_id}"
        ))
    }
}

#[test]
fn a_checked_key_survives_no_typing_error() {
    let folder = Folder(TempDir::new().unwrap());
    let (plain, checked) = folder.key("b", 2);
    let typo = checked.replacen(&checked[20..22], "qq", 1);
    assert!(stderr(&folder.init("typo.toml", &typo, 7_001).code(2)).contains("checksum is wrong"));
    assert!(!folder.0.path().join("typo.toml").exists());

    let created = folder.init("peg.toml", &checked, 7_001).success();
    assert!(
        !stderr(&created).contains("warning") && stderr(&created).contains("peg verify peg.toml")
    );
    assert!(fs::read_to_string(folder.0.path().join("peg.toml")).unwrap().contains(&plain));
    let shown = stdout(&folder.peg("verify peg.toml --key b").success());
    assert!(
        shown.contains(&format!("emergency keys, of which 1 must sign:\n  {checked}  yours: b\n"))
    );
    assert!(shown.contains("limits: 100000000 satoshis for a deposit, and 1000000000 in all"));
    assert_eq!(shown.matches("yours").count(), 1);
    assert_eq!(after(&shown, "treasury:"), after(&stdout(&created), "treasury:"));
}

#[test]
fn the_holder_finds_each_wrong_key_in_a_stored_description() {
    let folder = Folder(TempDir::new().unwrap());
    // The number 2 is also a valid public key.
    let ((plain, _), secret, (other, _)) =
        (folder.key("b", 2), format!("{:064x}", 2), folder.key("c", 3));
    let mut typos = (0..16).map(|digit| format!("{}{digit:x}", &plain[..63]));
    let typo = typos.find(|it| *it != plain && it.parse::<XOnlyPublicKey>().is_ok()).unwrap();
    folder.init("right.toml", &folder.key("b", 2).1, 7_001).success();
    for (file, emergency, cause) in [
        ("typo.toml", typo.clone(), "mistyped"),
        ("both.toml", format!("{plain}\", \"{typo}"), "mistyped"),
        ("secret.toml", secret.clone(), "SECRET"),
        ("other.toml", other, "lacks this key"),
    ] {
        folder.write(file, &folder.read("right.toml").replace(&plain, &emergency));
        let refused = folder.peg(&format!("verify {file} --key a --key b")).code(2).stdout("");
        assert!(stderr(&refused).contains(cause) && !stderr(&refused).contains(&secret), "{file}");
    }
}

#[test]
fn no_command_publishes_or_repeats_a_secret_key() {
    let folder = Folder(TempDir::new().unwrap());
    let init = folder.mainnet_line();
    folder.peg(&format!("{init} peg.toml")).success();
    let before = folder.read("peg.toml");
    let node = format!("http://127.0.0.1:{}", free_port());
    // The number 2 is also a valid public key, and 5 is none.
    for secret in [2, 5].map(|number| format!("{number:064x}")) {
        for line in [
            format!("{init} new.toml --operators"),
            format!("{init} new.toml --emergency"),
            format!("{init} new.toml --makers"),
            format!("replace peg.toml --key 1 --operator {node} --threshold 1 --operators"),
            format!("makers peg.toml --rpc {node} --block 9 --makers"),
            format!("upgrade peg.toml --rpc {node} --makers"),
        ] {
            let error = stderr(&folder.peg(&format!("{line} {secret}")).code(2).stdout(""));
            assert!(error.contains("pegkey1") && !error.contains(&secret), "{line}: {error}");
        }
    }
    assert!(!folder.0.path().join("new.toml").exists());
    assert_eq!(folder.read("peg.toml"), before);
}

#[test]
fn a_new_peg_has_the_newest_version_and_a_majority_of_emergency_keys() {
    let folder = Folder(TempDir::new().unwrap());
    let init = folder.mainnet_line();
    let more_keys = format!("--emergency {}", folder.keys(9..10));
    for (file, more, threshold) in
        [("three.toml", "--confirmations 6", 2), ("four.toml", &more_keys, 3)]
    {
        let created = folder.peg(&format!("{init} {file} {more}")).success();
        assert!(!stderr(&created).contains("warning"), "{}", stderr(&created));
        let peg = Description::read(&folder.0.path().join(file)).unwrap();
        assert_eq!((u32::from(peg.version()), peg.emergency.threshold()), (3, threshold));
    }
    let refused = folder.peg(&format!("{} old.toml", init.replace("init", "create"))).code(2);
    assert!(stderr(&refused).contains("unrecognized subcommand"));
}

#[test]
fn a_weak_peg_on_mainnet_needs_the_name_of_each_risk_and_shows_it() {
    let folder = Folder(TempDir::new().unwrap());
    let init = folder.mainnet_line();
    for (line, risk, harm) in [
        (format!("{init} --emergency-threshold 1"), "emergency-minority", "1 of 3 emergency keys"),
        (init.replace("--threshold 3", "--threshold 1"), "operator-minority", "1 of 4 operators"),
        (format!("{init} --confirmations 1"), "few-confirmations", "a short reorganisation"),
        (init.replace("id 7001", "id 1"), "known-chain-id", "belongs to Ethereum"),
        (init.replace("id 7001", "id 31337"), "known-chain-id", "development chains"),
    ] {
        let error = stderr(&folder.peg(&format!("{line} peg.toml")).code(2).stdout(""));
        assert!(
            error.contains(harm) && error.contains(&format!("--accept-risk {risk}")),
            "{error}"
        );
        folder.peg(&format!("{line} peg.toml --accept-risk single-operator")).code(2);
        folder.peg(&format!("{line} peg.toml --accept-risk {risk}")).success();
        let verified = folder.peg("verify peg.toml --key 5").success();
        assert!(stdout(&verified).contains(&format!("accepted risk: {risk}\n")));
        assert!(stderr(&verified).contains(harm));
        fs::remove_file(folder.0.path().join("peg.toml")).unwrap();
    }
}

#[test]
fn neither_an_edit_nor_a_handover_makes_a_peg_on_mainnet_weak_silently() {
    let folder = Folder(TempDir::new().unwrap());
    folder.peg(&format!("{} peg.toml", folder.mainnet_line())).success();
    let node = format!("http://127.0.0.1:{}", free_port());
    let vote =
        format!("replace peg.toml --key 1 --operator {node} --operators {}", folder.keys(1..5));
    let error = stderr(&folder.peg(&format!("{vote} --threshold 2")).code(2));
    assert!(error.contains("--accept-risk operator-minority"), "{error}");

    folder.write("peg.toml", &folder.read("peg.toml").replace("threshold = 2", "threshold = 1"));
    let start = format!("start peg.toml {:064}:0 --bitcoin {node} --bitcoin-cookie login", 1);
    let error = stderr(&folder.peg(&start).code(2));
    assert!(error.contains("--accept-risk emergency-minority"), "{error}");
    // A weak description still opens, because its peg may be running.
    assert!(stderr(&folder.peg("verify peg.toml --key 1").success()).contains("1 of 3 emergency"));
    folder.peg("genesis peg.toml").success();
}

#[test]
fn a_test_peg_cannot_take_the_id_of_a_chain_with_real_money() {
    let folder = Folder(TempDir::new().unwrap());
    let (_, emergency) = folder.key("b", 2);
    let error = stderr(&folder.init("peg.toml", &emergency, 1).code(2));
    assert!(error.contains("the chain id 1 belongs to Ethereum"), "{error}");
    folder.init("peg.toml", &emergency, 31_337).success();
}
