//! Reads the code of a deployed contract from a node.

use std::time::Duration;

use alloy_primitives::{Address, Bytes};
use anyhow::{Context as _, bail};
use serde_json::json;
use warpline_replay::RpcRequest;

use crate::shared::remote::{args::Link, connect, shown};

/// The code at `address` in the latest block.
pub(super) fn code(address: Address, url: &str, headers: &[String]) -> anyhow::Result<Vec<u8>> {
    // The limits are short, because the user waits for one small answer.
    let link =
        Link { timeout: Duration::from_secs(20), max_bytes: 10 << 20, ..Link::new(headers, 2) };
    let request = RpcRequest { method: "eth_getCode", params: json!([address, "latest"]) };
    let answers = connect(url, &link)?.send(&[request]).map_err(anyhow::Error::from_boxed)?;
    let answer = || format!("answer of {}", shown(url));
    match answers.into_iter().next().context("no answer")? {
        Ok(result) => {
            let code: Bytes = serde_json::from_str(result.get())
                .context("the result is not code")
                .with_context(answer)?;
            Ok(code.into())
        }
        Err(fault) => bail!("{}: {fault}", answer()),
    }
}

#[cfg(all(test, feature = "rpc"))]
mod tests {
    use super::*;

    #[test]
    fn connection_errors_name_the_url() {
        let error = code(Address::ZERO, "ftp://example.org", &[]).expect_err("no HTTP");
        assert!(error.to_string().contains("http:// or https://"));
        let error = code(Address::ZERO, "http://127.0.0.1:1", &[]).expect_err("no server");
        assert!(error.to_string().contains("cannot reach http://127.0.0.1:1"));
    }
}
