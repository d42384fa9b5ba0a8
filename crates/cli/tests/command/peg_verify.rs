//! Keys with a checksum, `peg verify`, and the warnings of `peg init`.

use std::fs;

use assert_cmd::assert::Assert;
use bitcoin::XOnlyPublicKey;
use tempfile::TempDir;

use crate::{peg::world::after, stderr, stdout, warpline};

struct Folder(TempDir);

impl Folder {
    fn peg(&self, line: &str) -> Assert {
        warpline().current_dir(self.0.path()).arg("peg").args(line.split(' ')).assert()
    }

    /// Writes a key file, and returns the plain and the checked form of its public key.
    fn key(&self, name: &str, secret: u8) -> (String, String) {
        fs::write(self.0.path().join(name), format!("{secret:064x}")).unwrap();
        let (both, checked) =
            (self.peg(&format!("key {name}")), self.peg(&format!("key {name} --checked")));
        let checked = stdout(&checked.success()).trim_end().to_owned();
        assert!(stderr(&both).contains(&checked) && stdout(&both).lines().count() == 2);
        (after(&stdout(&both), "public key:"), checked)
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
fn the_holder_finds_each_wrong_plain_key() {
    let folder = Folder(TempDir::new().unwrap());
    // The number 2 is also a valid public key.
    let ((plain, _), secret, (other, _)) =
        (folder.key("b", 2), format!("{:064x}", 2), folder.key("c", 3));
    let mut typos = (0..16).map(|digit| format!("{}{digit:x}", &plain[..63]));
    let typo = typos.find(|it| *it != plain && it.parse::<XOnlyPublicKey>().is_ok()).unwrap();
    for (file, emergency, cause) in [
        ("typo.toml", typo.clone(), "mistyped"),
        ("both.toml", format!("{plain},{typo}"), "mistyped"),
        ("secret.toml", secret.clone(), "SECRET"),
        ("other.toml", other, "lacks this key"),
    ] {
        assert!(
            stderr(&folder.init(file, &emergency, 7_001).success()).contains("without a checksum")
        );
        let refused = folder.peg(&format!("verify {file} --key a --key b")).code(2).stdout("");
        assert!(stderr(&refused).contains(cause) && !stderr(&refused).contains(&secret), "{file}");
    }
}

#[test]
fn the_id_of_a_known_chain_gets_a_warning() {
    let folder = Folder(TempDir::new().unwrap());
    let created = folder.init("peg.toml", &folder.key("b", 2).1, 1);
    for run in [created, folder.peg("genesis peg.toml"), folder.peg("verify peg.toml --key a")] {
        assert!(stderr(&run.success()).contains("the chain id 1 belongs to Ethereum"));
    }
}
