//! Behaviour of all commands: help, colours, pipes and invalid arguments.

use std::{
    fs::File,
    io::Read as _,
    process::{Command, Output, Stdio},
};

use tempfile::TempDir;
use warpline_testkit::harness::Process;

use crate::{sample::Sample, stderr, stdout, warpline};

const ESCAPE: char = '\x1b';

#[test]
fn every_help_has_an_example() {
    let commands = [
        &[][..],
        &["replay"],
        &["audit"],
        &["fetch"],
        &["convert"],
        &["conformance"],
        &["bench"],
        &["report"],
        &["analyze"],
        &["analyze", "contract"],
        &["completions"],
    ];
    for command in commands {
        let text = stdout(&warpline().args(command).arg("--help").assert().code(0));
        assert!(text.contains("Example"), "warpline {command:?}:\n{text}");
        assert!(text.contains("\n  warpline "), "warpline {command:?}:\n{text}");
    }
}

#[test]
fn invalid_arguments_are_named_and_end_with_status_2() {
    let table: [(&[&str], &str); 9] = [
        (&["replay", "--no-such-flag"], "--no-such-flag"),
        (&["replay", "--mode", "guess"], "guess"),
        (&["replay", "--repeat", "0"], "--repeat"),
        (&["replay", "--threads", "many"], "many"),
        (&["conformance", "--shuffle", "well", "tests"], "--shuffle"),
        (&["conformance"], "no fixtures given"),
        (&["bench", "--txs", "0"], "--txs"),
        (&["completions", "clamshell"], "clamshell"),
        (&["no-such-command"], "no-such-command"),
    ];
    for (args, complaint) in table {
        let message = stderr(&warpline().args(args).assert().code(2));
        assert!(message.contains(complaint), "{args:?}: {message}");
    }
}

#[test]
fn an_unwritable_report_is_refused_before_any_work() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("no-such-folder").join("report.json");
    let assert = warpline().args(["replay", "--json"]).arg(&file).assert().code(2);
    assert_eq!(stdout(&assert), "");
    assert!(stderr(&assert).contains("report.json"), "{}", stderr(&assert));
}

#[test]
fn colours_are_for_terminals_or_on_request() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("witness.json");
    let spoiled = Sample::of_mainnet().with_header(|header| header.gas_used += 1);
    std::fs::write(&file, spoiled.witness().to_string()).unwrap();
    let missing = folder.path().join("missing.json");

    let table: [(&[(&str, &str)], bool); 4] = [
        (&[], false),
        (&[("CLICOLOR_FORCE", "1")], true),
        (&[("NO_COLOR", "1")], false),
        (&[("NO_COLOR", "1"), ("CLICOLOR_FORCE", "1")], false),
    ];
    for (environment, coloured) in table {
        let mut command = warpline();
        command.envs(environment.iter().copied()).arg("replay").arg(&file).arg(&missing);
        let assert = command.assert().code(1);
        assert_eq!(stdout(&assert).contains(ESCAPE), coloured, "{environment:?}");
        assert!(!stderr(&assert).contains(ESCAPE), "{environment:?}: {}", stderr(&assert));
    }
}

#[test]
fn standard_output_contains_only_json() {
    let assert = warpline()
        .env("CLICOLOR_FORCE", "1")
        .args(["replay", "--json", "-", "no-such-file.json"])
        .assert()
        .code(2);
    let report = crate::json(&assert);
    assert_eq!(report["blocks"], serde_json::json!([]));
    assert_eq!(report["unusable"].as_array().unwrap().len(), 1);
}

#[test]
fn completions_name_the_commands() {
    for (shell, name) in [("bash", "_warpline()"), ("zsh", "#compdef warpline"), ("fish", "replay")]
    {
        let text = stdout(&warpline().args(["completions", shell]).assert().code(0));
        assert!(text.contains(name) && text.contains("bench"), "{shell}: {text}");
    }
}

const PRINTING: [&[&str]; 4] = [
    &["replay", "--repeat", "1"],
    &["replay", "--repeat", "1", "--json", "-"],
    &["bench", "transfers-hot", "--txs", "10", "--repeat", "1"],
    &["--help"],
];

/// `warpline ... | head -c 1`.
#[test]
fn a_pipe_that_closes_early_is_no_error() {
    for args in PRINTING {
        let mut child = Process::spawn(
            Command::new(crate::program()).args(args).stdout(Stdio::piped()).stderr(Stdio::piped()),
        );
        let mut output = child.stdout.take().unwrap();
        output.read_exact(&mut [0]).unwrap();
        drop(output);
        assert_quiet_success(args, &child.wait_with_output().unwrap());
    }
}

#[test]
fn a_closed_pipe_is_no_error() {
    for args in PRINTING {
        assert_unread(args);
    }
}

#[test]
fn completions_to_a_closed_pipe_are_no_error() {
    assert_unread(&["completions", "bash"]);
}

/// Runs the command with a closed pipe as standard output.
pub(crate) fn assert_unread(args: &[&str]) {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(crate::program());
    let output = command.args(args).stdout(writer).stderr(Stdio::piped()).output().unwrap();
    assert_quiet_success(args, &output);
}

fn assert_quiet_success(args: &[&str], output: &Output) {
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {message}");
    assert_eq!(message, "", "{args:?}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_full_disk_is_an_error() {
    let full = || File::options().write(true).open("/dev/full").unwrap();
    let status = Command::new(crate::program())
        .arg("replay")
        .stdout(full())
        .stderr(Stdio::null())
        .status()
        .unwrap();
    assert_eq!(status.code(), Some(2));
}
