//! A shop with more open pages than connections.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use warpline_regtest::Regtest;

use crate::{Serving, init, printed};

#[tokio::test(flavor = "multi_thread")]
async fn open_pages_leave_room_for_the_next_payer() {
    warpline_format::resources::raise_file_limit();
    let folder = tempfile::tempdir().unwrap();
    let bitcoin = Regtest::simulate().await.unwrap();
    init(folder.path(), &bitcoin, &[]);
    let _shop = Serving::start(folder.path());
    let line = printed(folder.path(), &["invoice", "50000", "sat"]);
    let link = line.split_whitespace().find_map(|word| word.strip_prefix("http://")).unwrap();
    let (server, path) = link.split_at(link.find('/').unwrap());
    let get = |path: &str| {
        let mut connection = TcpStream::connect(server).unwrap();
        connection.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
        connection
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: {server}\r\n\r\n").as_bytes())
            .unwrap();
        let mut status = [0; 12];
        connection.read_exact(&mut status).unwrap();
        (status.ends_with(b"200"), connection)
    };
    let page =
        ureq::get(format!("http://{link}")).call().unwrap().body_mut().read_to_string().unwrap();
    let changes = page.split_once("data-changes=\"").unwrap().1.split('"').next().unwrap();
    let streams =
        Vec::from_iter(std::iter::repeat_with(|| get(changes)).take_while(|stream| stream.0));
    assert!(streams.len() >= 375, "{}", streams.len());
    assert!(get(path).0);
}
