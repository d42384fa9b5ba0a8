//! The failures that passing tests never reach.

use std::io::{BufReader, Write as _};

use super::*;

#[test]
#[should_panic(expected = "block 7: not within")]
fn a_timeout_shows_the_last_error() {
    Wait { timeout_s: 0, interval_ms: 0 }.retry::<()>(|| Err("block 7".to_owned()));
}

#[test]
fn a_truncated_head_is_an_error() {
    let address = serve_tcp(|mut stream| {
        let body = read_request(&mut BufReader::new(&stream))?;
        stream.write_all(body.as_bytes())
    });
    let echo = |text| Request::new("POST /", text).try_send(&address.to_string());
    assert_eq!(echo("HTTP/1.1 200 OK\r\n\r\n7").unwrap().json(), 7);
    assert!(echo("HTTP/1.1 200 OK\r\n").is_err());
}

#[test]
#[cfg(unix)]
fn a_dropped_process_ends() {
    use std::process::{Command, Stdio};
    let mut cat = Process::spawn(Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()));
    let (_open_input, output) = (cat.stdin.take(), cat.take_stdout());
    drop(cat);
    assert_eq!(std::io::read_to_string(output).unwrap(), "");
}
