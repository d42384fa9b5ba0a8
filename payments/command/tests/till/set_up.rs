//! `till init` reads what merchants have at hand, and explains what it cannot read.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use warpline_harness::Process;

use super::{TPUB, printed, till};

/// No server listens on this port.
const INIT: [&str; 5] = ["init", "--network", "regtest", "--esplora", "http://127.0.0.1:1"];

fn refusal(directory: &Path, args: &[&str]) -> String {
    let output = till(directory, args);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn the_wallet_can_come_from_a_file_in_utf8_or_utf16() {
    let text = format!("Café: wpkh({TPUB}/0/*)\r\nwpkh({TPUB}/1/*)\r\n");
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [text.into_bytes(), utf16] {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("wallet.txt"), content).unwrap();
        printed(directory.path(), &[&INIT[..], &["--payout", "wallet.txt"]].concat());
        let settings = fs::read_to_string(directory.path().join("till/till.toml")).unwrap();
        assert!(settings.contains(&format!("payout = \"wpkh({TPUB}/0/*)#")), "{settings}");
    }
}

#[test]
fn mistakes_are_explained_and_secret_words_are_not_printed() {
    let directory = tempfile::tempdir().unwrap();
    let words = ["abandon"; 12];
    for (more, expected) in [
        (&[words.join(" ").as_str()][..], "seed phrase"),
        (&words, "seed phrase"),
        (&["abandon.json"], "no file with this name"),
        (&[TPUB, "--public-url", "pay.example.org"], "starts with https://"),
        (&[TPUB, "--public-url", "https://example.org/?shop"], "without a query"),
        (&[TPUB, "--public-url", "https://example.org:port"], "the host or the port"),
        (&[TPUB, "--public-url", "https://example.org/a//b"], "the path can have only"),
    ] {
        let error = refusal(directory.path(), &[&INIT[..], &["--payout"], more].concat());
        assert!(error.contains(expected) && !error.contains("abandon"), "{error}");
    }
    let mainnet = ["init", "--network", "mainnet", INIT[3], INIT[4], "--payout", TPUB];
    assert!(refusal(directory.path(), &mainnet).contains("the shop uses bitcoin"));
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn a_shop_does_not_start_with_unusable_settings() {
    let directory = tempfile::tempdir().unwrap();
    printed(directory.path(), &[&INIT[..], &["--payout", TPUB, "--name", "Café"]].concat());
    let path = directory.path().join("till/till.toml");
    let text = fs::read_to_string(&path).unwrap().replace("http://localhost", "localhost");
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let windows_1252 = text.chars().map(|it| u8::try_from(it).unwrap()).collect();
    for (content, expected) in [
        (format!("\u{feff}{text}").into_bytes(), "`public_url`: expected an address"),
        (utf16, "`public_url`: expected an address"),
        (windows_1252, "line 2 is not UTF-8"),
    ] {
        fs::write(&path, content).unwrap();
        let error = refusal(directory.path(), &["serve"]);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn sources_are_read_as_other_programs_write_them() {
    let init = |source: &[&str]| {
        let directory = tempfile::tempdir().unwrap();
        let output = till(directory.path(), &[&INIT[..3], &["--payout", TPUB], source].concat());
        let settings = fs::read_to_string(directory.path().join("till/till.toml"));
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (settings.is_ok(), printed + &settings.unwrap_or_default())
    };
    for (source, is_taken, expected) in [
        (["--electrum", "127.0.0.1:1:s"], true, "ssl://127.0.0.1:1 tells"),
        (["--electrum", "127.0.0.1:1:t"], true, "tcp://127.0.0.1:1 tells"),
        (["--node", "http://127.0.0.1:1/"], true, "host = \"127.0.0.1\""),
        (["--node=127.0.0.1:1", "--node-cookie=.cookie"], true, "cookie = \"/"),
        (["--electrum", "127.0.0.1:1"], false, "starts with ssl:// or tcp://"),
        (["--electrum", "ssl://localhost"], false, "HOST:PORT"),
        (["--esplora", "tcp://127.0.0.1:1"], false, "starts with https:// or http://"),
        (["--node", "http://me:secret@127.0.0.1:1"], false, "--node-cookie"),
    ] {
        let (has_shop, text) = init(&source);
        assert!(has_shop == is_taken && text.contains(expected), "{source:?}: {text}");
    }
}

#[test]
fn a_log_in_a_pipe_has_no_colour_codes() {
    let directory = tempfile::tempdir().unwrap();
    printed(directory.path(), &[&INIT[..], &["--payout", TPUB]].concat());
    let path = directory.path().join("till/till.toml");
    let text = fs::read_to_string(&path).unwrap().replace(":9740", ":0").replace(":9741", ":0");
    fs::write(path, text + "[[rates]]\nurl = \"http://127.0.0.1:1\"\npath = \"price\"\n").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
    command
        .current_dir(&directory)
        .arg("serve")
        .env_remove("CLICOLOR_FORCE")
        .env_remove("WARPLINE_LOG");
    let mut shop = Process::spawn(command.stderr(Stdio::piped()));
    let line = BufReader::new(shop.stderr.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(line.contains(" WARN ") && !line.contains('\x1b'), "{line:?}");
}

#[test]
fn no_error_shows_a_misplaced_secret() {
    let directory = tempfile::tempdir().unwrap();
    printed(directory.path(), &[&INIT[..], &["--payout", TPUB]].concat());
    let path = directory.path().join("till/till.toml");
    let settings = fs::read_to_string(&path).unwrap();
    for (more, expected) in [
        (
            "[lightning]\nprovider = 'nostr+walletconnect://a?secret=83749123'",
            "Move it to the file",
        ),
        ("[mail]\npassword = 83749123", "mail.password"),
    ] {
        fs::write(&path, format!("{settings}\n{more}")).unwrap();
        let error = refusal(directory.path(), &["serve"]);
        assert!(error.contains(expected) && !error.contains("83749123"), "{error}");
    }
}

#[test]
fn a_shop_for_real_money_has_no_default_server_and_takes_no_secret_as_an_argument() {
    let directory = tempfile::tempdir().unwrap();
    let listen = ["--lightning-listen", "127.0.0.1:1"];
    for (more, expected) in [
        (&listen[..], "choose who tells the shop about payments"),
        (
            &[listen[0], listen[1], "--node=127.0.0.1:1", "--node-login=me:83749123"],
            "--node-cookie",
        ),
        (
            &[listen[0], listen[1], "--node=127.0.0.1:1", "--node-cookie=me:83749123"],
            "name of a file",
        ),
        (&["--lightning-wallet", "nostr+walletconnect://a?secret=83749123"], "name a file"),
    ] {
        let error = refusal(directory.path(), &[&["init", "--network", "bitcoin"], more].concat());
        assert!(error.contains(expected) && !error.contains("83749123"), "{error}");
    }
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn a_tokens_addresses_are_checked() {
    const ACCOUNT: &str = "0x3C44CdDdB6a900fa2b585dd299e03d12FA4293BC";
    let directory = tempfile::tempdir().unwrap();
    printed(directory.path(), &[&INIT[..], &["--payout", TPUB]].concat());
    let path = directory.path().join("till/till.toml");
    let settings = fs::read_to_string(&path).unwrap();
    let mistyped = ACCOUNT.replace("93BC", "98BC");
    let zero = format!("0x{:040}", 0);
    for (address, receiver, expected) in [
        (ACCOUNT, mistyped.as_str(), "checksum"),
        (&mistyped, ACCOUNT, "checksum"),
        (ACCOUNT, &zero, "nobody has the key"),
        (ACCOUNT, ACCOUNT, "nobody has the key"),
    ] {
        let chain =
            "[chain]\nnode = 'http://127.0.0.1:1'\nid = 1\n[[chain.tokens]]\ncurrency = 'EUR'";
        let token = format!("address = '{address}'\nreceiver = '{receiver}'");
        fs::write(&path, format!("{settings}\n{chain}\n{token}")).unwrap();
        let error = refusal(directory.path(), &["serve"]);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_cookie_below_the_working_directory_is_named_with_the_place_that_the_setting_means() {
    let directory = tempfile::tempdir().unwrap();
    let node = ["--payout", TPUB, "--node=127.0.0.1:1", "--node-cookie=/cookie"];
    printed(directory.path(), &[&INIT[..3], &node].concat());
    let path = directory.path().join("till/till.toml");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("/cookie", "cookie")).unwrap();
    fs::write(directory.path().join("cookie"), "user:password").unwrap();
    let error = refusal(directory.path(), &["books"]);
    let root = directory.path().canonicalize().unwrap();
    for place in ["till/cookie", "cookie"] {
        assert!(error.contains(root.join(place).to_str().unwrap()), "{error}");
    }
}
