//! Client libraries for BTCPay Server with our API, and one for macaroons with our gate.

use std::{ffi::OsStr, path::PathBuf};

use crate::world::World;

fn tools() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../dev/tools")
}

/// Runs a script in `dev/tools` with the address of the API and a key. `library` must be there.
async fn run(program: impl AsRef<OsStr>, script: &str, library: &str) {
    let world = World::new().await;
    run_with(program, script, library, &[&world.api, &world.key]).await;
}

async fn run_with(program: impl AsRef<OsStr>, script: &str, library: &str, arguments: &[&str]) {
    let tools = tools();
    assert!(tools.join(library).exists(), "{library} is missing: run dev/install-tools");
    let mut check = tokio::process::Command::new(program);
    let check = check.arg(tools.join(script)).args(arguments).output();
    let output = check.await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a client for BTCPay Server"]
async fn software_in_javascript_works_unchanged() {
    run("node", "btcpay.mjs", "node_modules/btcpay-greenfield-node-client").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a client for BTCPay Server"]
async fn software_in_python_works_unchanged() {
    run(tools().join("python/bin/python"), "btcpay.py", "python").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a client for L402"]
async fn another_library_reads_and_weakens_a_token() {
    let mut world = World::with_lightning().await;
    let url = format!("{}/forecast", crate::gate::start(&mut world, None).await);
    run_with(tools().join("python/bin/python"), "macaroons.py", "python", &[&url]).await;
}
