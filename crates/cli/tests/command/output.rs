//! Output files: written completely or not at all, and never over an input.

use std::{fs, io::BufRead as _, path::Path, process::Stdio};

use assert_cmd::assert::Assert;
use tempfile::TempDir;

use crate::{
    chain::{HEAD, generated, initialised, run},
    inputs,
    sample::Sample,
    stderr, stdout, surface, warpline,
};

/// A directory with a database in `data` and a block in `block.json`.
fn folder() -> TempDir {
    let chain = generated();
    let folder = inputs::folder(&[("block.json", &Sample::of_mainnet().snapshot())]);
    let data = initialised(chain.path());
    run(data.path(), &["import", chain.path().join("chain.rlp").to_str().unwrap()]);
    fs::rename(data.path(), folder.path().join("data")).unwrap();
    folder
}

/// Commands that write a file. The name of the file follows as the last argument.
const WRITERS: [&[&str]; 4] = [
    &["export", "--datadir", "data"],
    &["db", "export", "--datadir", "data", "--out"],
    &["trace", "block.json", "--out"],
    &["trace", ".", "--out"],
];

fn write(folder: &TempDir, writer: &[&str], target: &str) -> Assert {
    warpline().current_dir(folder.path()).args(writer).arg(target).assert()
}

/// The sorted names of the files in a directory.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.collect();
    names.sort_unstable();
    names
}

#[test]
fn an_input_is_not_overwritten() {
    let folder = folder();
    let (database, block) = ("data/warpline.redb", "block.json");
    let mut table = Vec::new();
    for writer in WRITERS {
        let source = if writer.contains(&"data") { database } else { block };
        table.push((writer, source, source.to_owned()));
        table.push((writer, source, format!("data/../{source}")));
        #[cfg(unix)]
        {
            let link = format!("link-{}", table.len());
            std::os::unix::fs::symlink(source, folder.path().join(&link)).unwrap();
            table.push((writer, source, link));
        }
    }
    for (writer, source, target) in table {
        let length = || fs::metadata(folder.path().join(source)).unwrap().len();
        let before = length();
        let message = stderr(&write(&folder, writer, &target).code(2));
        assert!(
            message.contains("is an input, so it cannot be the output"),
            "{writer:?} {target}: {message}"
        );
        assert!(message.contains(&target), "{writer:?} {target}: {message}");
        assert_eq!(length(), before, "{writer:?} {target}");
    }
    let checked = run(&folder.path().join("data"), &["db", "check"]);
    assert!(checked.contains(&format!("no damage: {} blocks", HEAD + 1)), "{checked}");
}

#[test]
#[cfg(unix)]
fn an_output_file_is_complete_and_has_the_usual_permissions() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = folder();
    let path = |name: &str| folder.path().join(name);
    let mode = |name: &str| fs::metadata(path(name)).unwrap().permissions().mode() & 0o777;
    fs::write(path("usual"), "").unwrap();
    for (index, writer) in WRITERS.into_iter().enumerate() {
        let (new, old, link) =
            (format!("new-{index}"), format!("old-{index}"), format!("link-{index}"));
        write(&folder, writer, &new).success();
        assert_eq!(mode(&new), mode("usual"), "{writer:?}");
        // A private file stays private, and a link stays a link.
        fs::write(path(&old), "older").unwrap();
        fs::set_permissions(path(&old), fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::symlink(&old, path(&link)).unwrap();
        write(&folder, writer, &link).success();
        assert_eq!(mode(&old), 0o600, "{writer:?}");
        assert!(fs::symlink_metadata(path(&link)).unwrap().is_symlink(), "{writer:?}");
        assert!(fs::read(path(&old)).unwrap() == fs::read(path(&new)).unwrap(), "{writer:?}");
    }
    assert!(names(folder.path()).iter().all(|name| !name.starts_with('.')));
}

#[test]
#[cfg(unix)]
fn an_older_file_survives_a_full_disk() {
    let folder = folder();
    fs::write(folder.path().join("older"), "older").unwrap();
    let before = names(folder.path());
    for writer in WRITERS {
        for target in ["older", "new"] {
            let assert = limited(1, &[writer, &[target]].concat(), folder.path()).code(2);
            let message = stderr(&assert);
            assert!(message.contains("File too large"), "{writer:?}: {message}");
            assert_eq!(names(folder.path()), before, "{writer:?}");
            assert_eq!(fs::read(folder.path().join("older")).unwrap(), b"older", "{writer:?}");
        }
    }
}

/// Runs the command with a limit of `blocks` times 512 bytes for each file, which acts like a full disk.
pub(crate) fn limited(blocks: u64, arguments: &[&str], folder: &Path) -> Assert {
    let mut command = assert_cmd::Command::new("sh");
    command.args(["-c", r#"trap "" XFSZ; ulimit -f "$0"; exec "$@""#, &blocks.to_string()]);
    command.arg(crate::program()).args(arguments);
    command.current_dir(folder).assert()
}

#[test]
fn an_older_file_survives_if_nothing_is_traced() {
    let folder = inputs::folder(&[("block.json", &Sample::of_mainnet().snapshot())]);
    let older = folder.path().join("older");
    fs::write(&older, "older").unwrap();
    for (arguments, code) in [
        (&["trace", "missing.json", "-o"][..], 2),
        (&["trace", "block.json", "--tx", "9", "-o"], 2),
    ] {
        write(&folder, arguments, "older").code(code);
        assert_eq!(fs::read(&older).unwrap(), b"older", "{arguments:?}");
    }
}

#[test]
#[cfg(unix)]
fn pipes_and_devices_are_written_to_directly() {
    let folder = folder();
    let path = |name: &str| folder.path().join(name);
    for writer in WRITERS {
        write(&folder, writer, "expected").success();
        let expected = fs::read(path("expected")).unwrap();
        let printed = write(&folder, writer, "/dev/stdout").success();
        assert!(printed.get_output().stdout == expected, "{writer:?}");

        let redirected = fs::File::create(path("redirected")).unwrap();
        let mut command = std::process::Command::new(crate::program());
        command.current_dir(folder.path()).args(writer).arg("/dev/stdout").stdout(redirected);
        assert!(command.status().unwrap().success(), "{writer:?}");
        assert!(fs::read(path("redirected")).unwrap() == expected, "{writer:?}");

        let fifo = path("fifo");
        std::process::Command::new("mkfifo").arg(&fifo).status().unwrap();
        let reader = std::thread::spawn({
            let fifo = fifo.clone();
            move || fs::read(fifo).unwrap()
        });
        write(&folder, writer, "fifo").success();
        assert!(reader.join().unwrap() == expected, "{writer:?}");
        fs::remove_file(fifo).unwrap();
    }
    let said = stdout(&write(&folder, &["export", "--datadir", "data"], "new.rlp").success());
    assert!(said.contains(&format!("{HEAD} blocks exported to new.rlp")), "{said}");
}

#[test]
fn a_closed_pipe_is_no_error_for_an_export() {
    let folder = folder();
    let data = folder.path().join("data");
    let data = ["--datadir", data.to_str().unwrap()];
    let mut commands = vec![vec!["export", "-"], vec!["db", "export"]];
    if cfg!(unix) {
        commands.push(vec!["export", "/dev/stdout"]);
        commands.push(vec!["db", "export", "-o", "/dev/stdout"]);
    }
    for command in commands {
        surface::assert_unread(&[&command[..], &data].concat());
    }
    let block = folder.path().join("block.json");
    surface::assert_unread(&["trace", block.to_str().unwrap()]);
}

/// The names and contents of the files in a directory.
fn contents(folder: &Path) -> Vec<(String, Vec<u8>)> {
    let read = |name: String| (name.clone(), fs::read(folder.join(name)).unwrap());
    names(folder).into_iter().map(read).collect()
}

/// Commands that write their output file, the last argument, at the end.
const REPORTS: [&[&str]; 3] = [
    &["report", "--workload", "nft-mint", "--txs", "20", "--threads", "1", "--out"],
    &["replay", "--json"],
    &["bench", "nft-mint", "--txs", "20", "--json"],
];

#[test]
#[cfg(unix)]
fn an_interrupted_command_leaves_the_older_report() {
    use warpline_testkit::harness::Process;

    for command in REPORTS {
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("older.html"), "older").unwrap();
        fs::write(folder.path().join("older.json"), "older").unwrap();
        let before = contents(folder.path());
        let mut running = Process::spawn(
            std::process::Command::new(crate::program())
                .current_dir(folder.path())
                .args(command)
                .arg("older.html")
                // The command cannot finish this many repetitions.
                .args(["--repeat", "4000000000"])
                .stdout(Stdio::piped()),
        );
        // The command checks the output files before it prints the heading of its table.
        let mut heading = String::new();
        let mut lines = running.take_stdout();
        lines.read_line(&mut heading).unwrap();
        // Not SIGINT: a process that a script has started in the background ignores it.
        assert!(!running.stop("TERM").success(), "{command:?}");
        assert_eq!(contents(folder.path()), before, "{command:?}: {heading}");
    }
}

#[test]
fn a_report_on_no_blocks_leaves_the_older_one() {
    for command in [["report", "--out"], ["replay", "--json"], ["conformance", "--json"]] {
        let folder = TempDir::new().unwrap();
        fs::create_dir(folder.path().join("empty")).unwrap();
        let older = folder.path().join("older.html");
        fs::write(&older, "older").unwrap();
        let mut run = warpline();
        run.current_dir(folder.path()).args(command).args(["older.html", "empty"]);
        run.assert().code(2);
        assert_eq!(fs::read(&older).unwrap(), b"older", "{command:?}");
        assert_eq!(names(folder.path()), ["empty", "older.html"], "{command:?}");
    }
}

/// In `--json blocks/*`, the shell makes the first block the output.
#[test]
fn no_result_replaces_a_file_with_blocks() {
    let block = Sample::of_mainnet().snapshot();
    let folder = inputs::folder(&[("1.json", &block), ("2.json", &block)]);
    write(&folder, &["convert", "1.json", "--out"], "1.capture").success();
    let before = contents(folder.path());
    for command in [
        "replay --json 1.json",
        "replay --json 1.capture",
        "replay --json 2.json",
        "replay --report 1.html",
        "report --out 1.html",
        "convert --out 1.json",
        "audit --json 1.json",
        "conformance --json 1.json",
        "trace --out 1.json",
        "bench --ablate --json 1.json --blocks",
        "analyze predict --json 1.json",
        "analyze predict --save 1.json",
    ] {
        let words: Vec<_> = command.split(' ').collect();
        let message = stderr(&write(&folder, &words, "2.json").code(2));
        assert!(message.contains("contains blocks"), "{command}: {message}");
        assert_eq!(contents(folder.path()), before, "{command}");
    }
}

#[test]
fn a_result_replaces_an_older_result() {
    let folder = inputs::folder(&[("1.json", &Sample::of_mainnet().snapshot())]);
    for command in [
        "replay --repeat 1 --json out.json",
        "report --repeat 1 --threads 1 --out out.html",
        "convert --out out.capture",
        "trace --out out.json",
        "analyze predict --json out.json --save model",
    ] {
        let words: Vec<_> = command.split(' ').collect();
        write(&folder, &words, "1.json").success();
        write(&folder, &words, "1.json").success();
    }
}

#[test]
fn no_analysis_replaces_its_contract() {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("code.hex"), "0x600054").unwrap();
    for option in ["--json", "--dot"] {
        let refused = write(&folder, &["analyze", "contract", "code.hex", option], "./code.hex");
        assert!(stderr(&refused.code(2)).contains("is an input"), "{option}");
        assert_eq!(fs::read(folder.path().join("code.hex")).unwrap(), b"0x600054");
    }
}
