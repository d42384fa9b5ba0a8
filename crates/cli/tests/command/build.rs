//! How the program is built: its version and its profiles.

use std::{fs, path::Path};

use toml::Table;

use crate::{stdout, warpline};

#[test]
fn the_version_names_the_commit_and_the_features() {
    let text = stdout(&warpline().arg("--version").assert().success());
    let rest = text.strip_prefix(concat!("warpline ", env!("CARGO_PKG_VERSION"), " (commit "));
    let (commit, features) = rest.and_then(|rest| rest.split_once("; features: ")).expect(&text);
    assert!(commit.len() >= 7, "{text}");
    assert_eq!(features.contains("payments"), cfg!(feature = "payments"), "{text}");
    assert_eq!(features.contains("asm-keccak"), cfg!(feature = "asm-keccak"), "{text}");
}

#[test]
fn all_payment_crates_check_overflows_in_release_builds() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let manifest = |folder: &Path| -> Table {
        fs::read_to_string(folder.join("Cargo.toml")).unwrap().parse().unwrap()
    };
    let profiles = &manifest(&root)["profile"]["release"]["package"];
    let entries = fs::read_dir(root.join("payments")).unwrap().map(|entry| entry.unwrap().path());
    for folder in entries.filter(|path| path.is_dir()) {
        let name = &manifest(&folder)["package"]["name"];
        let checks = profiles.get(name.as_str().unwrap()).and_then(|it| it.get("overflow-checks"));
        assert_eq!(checks, Some(&true.into()), "{name}");
    }
}

#[cfg(feature = "payments")]
#[test]
fn a_new_shop_names_a_command_that_this_program_has() {
    let (folder, mut command) = (tempfile::tempdir().unwrap(), warpline());
    command.args(["till", "init", "--network", "regtest", "--lightning-listen", "127.0.0.1:9735"]);
    command.args(["--esplora", "http://127.0.0.1:1"]).current_dir(&folder);
    let said = stdout(&command.assert().success());
    assert!(said.contains("with: warpline till serve till\n"), "{said}");
}
