//! The loopback proxy for LDK's Electrum client, which aborts a whole sync after one failed call.

use std::{io, sync::Arc};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::spawn_blocking,
};

use crate::servers::Servers;

/// The longest call in bytes. A standard transaction has at most 800,000 hexadecimal digits.
const MAX_LINE_BYTES: u64 = 1 << 20;

pub(super) async fn serve(listener: TcpListener, servers: Arc<Servers>) -> io::Result<()> {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(session(stream, Arc::clone(&servers)))),
            // The process is probably out of file descriptors. LDK reconnects.
            Err(_) => tokio::time::sleep(std::time::Duration::from_secs(1)).await,
        }
    }
}

async fn session(stream: TcpStream, servers: Arc<Servers>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        // Forward the pipelined calls as one batch.
        let mut calls = Vec::<Value>::new();
        while calls.is_empty() || stream.buffer().contains(&b'\n') {
            let mut line = Vec::new();
            (&mut stream).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await?;
            calls.push(serde_json::from_slice(&line)?);
        }
        let servers = Arc::clone(&servers);
        let answers = spawn_blocking(move || respond(&servers, &calls)).await?;
        stream.write_all(answers.as_bytes()).await?;
    }
}

/// The lines that answer `calls`.
fn respond(servers: &Servers, calls: &[Value]) -> String {
    let method = |call: &Value| call["method"].as_str().unwrap_or_default().to_owned();
    // Answer `server.version` locally. The upstream connection has negotiated it already, and
    // servers refuse a second call.
    let (local, forwarded): (Vec<_>, Vec<_>) =
        calls.iter().partition(|it| method(it) == "server.version");
    let methods: Vec<_> = forwarded.iter().map(|it| method(it)).collect();
    let sent: Vec<_> =
        methods.iter().zip(&forwarded).map(|(name, it)| (&name[..], &it["params"])).collect();
    let answers = servers.call(&sent).unwrap_or_else(|error| {
        vec![json!({ "error": { "code": 2, "message": error.to_string() } }); sent.len()]
    });
    let version = local.into_iter().map(|call| (call, json!({ "result": ["warpline", "1.4"] })));
    let lines = version.chain(forwarded.into_iter().zip(answers)).map(|(call, mut answer)| {
        answer["id"] = call["id"].clone();
        format!("{answer}\n")
    });
    lines.collect()
}
