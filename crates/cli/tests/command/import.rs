//! Output and exit status of `import`.

use std::{fs, io::Write as _, path::Path};

use crate::{
    chain::{generated, initialised, rpc_compat, run},
    output::limited,
    replay_json, stderr, stdout, warpline,
};

/// A signal stops an import that waits for standard input, within a block or between two. Complete
/// blocks are on disk.
#[test]
#[cfg(unix)]
fn an_import_stopped_by_a_signal_keeps_complete_blocks() {
    use std::process::{Command, Stdio};

    use warpline_testkit::harness::Process;

    let generated = generated();
    let folder = generated.path();
    let chain = fs::read(folder.join("chain.rlp")).unwrap();
    // More than fits into a pipe: when the write returns, the import is running and handles
    // signals.
    let twice = [&chain[..], &chain].concat();
    for (signal, code, cut) in [("INT", 130, 1), ("TERM", 143, 0)] {
        let data = initialised(folder);
        let mut child = Process::spawn(
            Command::new(crate::program())
                .args(["import", "-", "--datadir"])
                .arg(data.path())
                .stdin(Stdio::piped())
                .stdout(Stdio::piped()),
        );
        let mut input = child.stdin.take().unwrap();
        input.write_all(&twice[..twice.len() - cut]).unwrap();
        child.signal(signal);
        let output = child.wait_with_output().unwrap();
        drop(input);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let said = String::from_utf8(output.stdout).unwrap();
        assert!(said.contains(&format!("stopped by SIG{signal}")), "{said}");
        let head = head(&said);
        let stats = run(data.path(), &["db", "stats"]);
        assert!(stats.contains(&format!("blocks 0 to {head},")), "{said}{stats}");
        assert!(run(data.path(), &["db", "check"]).contains("no damage"), "{said}");
    }
}

#[test]
#[cfg(unix)]
fn blocks_lost_to_a_full_disk_are_not_reported_as_imported() {
    let generated = generated();
    let folder = generated.path();
    let file = folder.join("chain.rlp");
    let data = initialised(folder);
    let arguments = ["import", file.to_str().unwrap(), "--datadir", "."];
    // 32 KiB, more than the genesis block takes and less than the other blocks.
    let assert = limited(64, &arguments, data.path()).code(2);
    let (said, complaint) = (stdout(&assert), stderr(&assert));
    assert!(!said.contains("imported"), "{said}");
    for part in ["chain.rlp: block ", "cannot be written: ", "warpline.db", "File too large"] {
        assert!(complaint.contains(part), "{complaint}");
    }
    let stats = run(data.path(), &["db", "stats"]);
    assert!(stats.contains(&format!("blocks 0 to {},", head(&said))), "{said}{stats}");
}

#[test]
#[ignore = "needs shared data"]
fn captures_of_imported_blocks_can_be_replayed() {
    let folder = rpc_compat();
    let file = folder.join("chain.rlp");
    let data = initialised(&folder);
    let [during, after] = ["during", "after"].map(|name| data.path().join(name));
    let import = |captures: &Path| {
        run(
            data.path(),
            &["import", file.to_str().unwrap(), "--captures", captures.to_str().unwrap()],
        )
    };
    let said = import(&during);
    assert!(said.contains("54 captures added to"), "{said}");
    let (assert, report) = replay_json(&["--mode", "sequential"], &[&during]);
    assert.code(0);
    assert_eq!(report["summary"]["verified"], 54, "{report:#}");
    let levels = report["blocks"].as_array().unwrap().iter().map(|block| &block["proof"]);
    assert_eq!(levels.filter(|level| *level != "state-root").count(), 0, "{report:#}");
    // Blocks that were imported before are captured, too. An existing capture is not repeated.
    let said = import(&after);
    assert!(said.contains("0 blocks imported") && said.contains("54 captures added"), "{said}");
    let captures = |folder: &Path| fs::read(folder.join("blocks-0001.capture")).unwrap();
    assert!(captures(&during) == captures(&after));
    assert!(import(&after).contains("0 captures added"));
}

#[test]
fn an_unknown_parent_is_explained() {
    let generated = generated();
    let folder = generated.path();
    let whole = initialised(folder);
    run(whole.path(), &["import", folder.join("chain.rlp").to_str().unwrap()]);
    let other = tempfile::tempdir().unwrap();
    let genesis = other.path().join("genesis.json");
    fs::write(&genesis, r#"{"config": {"chainId": 5}, "extraData": "0x01"}"#).unwrap();
    let mut command = warpline();
    command.arg("init").arg("--chain").arg(&genesis).arg("--datadir").arg(other.path());
    command.assert().success();
    let this = initialised(folder);
    let file = this.path().join("part.rlp");
    let file = file.to_str().unwrap();
    let import = |data: &Path| {
        let mut command = warpline();
        let assert = command.args(["import", file, "--datadir"]).arg(data).assert();
        let said = stdout(&assert.code(1));
        assert!(said.contains("unknown parent 0x"), "{said}");
        said
    };

    run(whole.path(), &["export", file]);
    let said = import(other.path());
    assert!(
        said.contains("may belong to another chain: no block up to the head, 0, is its parent"),
        "{said}"
    );
    run(whole.path(), &["export", file, "--first", "3"]);
    let said = import(this.path());
    assert!(said.contains("starts after the head, block 0, or belongs to another chain"), "{said}");
    assert!(said.contains("failed") && said.contains("block 3 at byte 0"), "{said}");
}

/// The number of the head in the output.
fn head(said: &str) -> u64 {
    let head = said.lines().find_map(|line| line.strip_prefix("head: block "));
    let number = head.and_then(|head| head.split(' ').next()).unwrap_or_else(|| panic!("{said}"));
    number.parse().unwrap()
}
