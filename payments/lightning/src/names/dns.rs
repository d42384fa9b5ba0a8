//! Looks a name up in DNS (BIP 353).
//!
//! The library checks the DNSSEC proof up to the root, so the shop need not trust its resolver.

use std::{
    env, fs,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bitcoin::Network;
use bitcoin_payment_instructions::{
    dns_resolver::DNSHrnResolver,
    hrn_resolution::{HrnResolution, HrnResolver as _, HumanReadableName},
};

/// The environment variable with the address of a resolver.
const RESOLVER_ENV_VAR: &str = "WARPLINE_DNS";
const PORT: u16 = 53;
/// The timeout for all queries of one DNSSEC proof.
const TIMEOUT: Duration = Duration::from_secs(5);
/// These top-level domains have no proof, and their names must not leave the machine (RFC 6761,
/// RFC 6762, RFC 7686).
const SPECIAL_USE_TLDS: [&str; 6] = ["localhost", "local", "test", "invalid", "example", "onion"];

/// The resolver in [`RESOLVER_ENV_VAR`], or else that of the system. A local test network has no default.
fn resolver(network: Network) -> Option<SocketAddr> {
    let Ok(text) = env::var(RESOLVER_ENV_VAR) else {
        let system = || parse_resolv_conf(&fs::read_to_string("/etc/resolv.conf").ok()?);
        return (network != Network::Regtest).then(system).flatten();
    };
    let address = address(&text);
    if address.is_none() && !text.is_empty() {
        tracing::error!("names are not looked up in DNS: {RESOLVER_ENV_VAR} must be an IP address");
    }
    address
}

/// The first usable resolver in the text of `/etc/resolv.conf`.
fn parse_resolv_conf(text: &str) -> Option<SocketAddr> {
    let servers = text.lines().filter_map(|line| line.trim().strip_prefix("nameserver"));
    servers.filter_map(|rest| rest.split_whitespace().next()).find_map(address)
}

fn address(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| Some((text.parse::<IpAddr>().ok()?, PORT).into()))
}

/// The payment instructions of a name. `None` if it has none with a valid proof.
pub(super) async fn look_up(name: &HumanReadableName, network: Network) -> Option<HrnResolution> {
    resolve(resolver(network)?, name).await
}

async fn resolve(resolver: SocketAddr, name: &HumanReadableName) -> Option<HrnResolution> {
    let tld = name.domain().rsplit('.').next()?.to_ascii_lowercase();
    if SPECIAL_USE_TLDS.contains(&&*tld) || name.domain().parse::<IpAddr>().is_ok() {
        return None;
    }
    let found = tokio::time::timeout(TIMEOUT, DNSHrnResolver(resolver).resolve_hrn(name)).await;
    let found = found.unwrap_or(Err("the resolver does not answer"));
    found.inspect_err(|reason| tracing::info!(reason, "an address is not in DNS")).ok()
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::TcpListener,
        thread,
    };

    use super::*;

    fn name(text: &str) -> HumanReadableName {
        HumanReadableName::from_encoded(text).unwrap()
    }

    /// Answers one question with an unsigned record that claims to be authentic. Returns the question.
    fn serve_unsigned_record(listener: &TcpListener) -> Vec<u8> {
        let (mut stream, mut length) = (listener.accept().unwrap().0, [0; 2]);
        stream.read_exact(&mut length).unwrap();
        let mut query = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut query).unwrap();
        // The name ends with a zero. Its type and its class follow.
        let question = &query[12..][..query[12..].iter().position(|it| *it == 0).unwrap() + 5];
        let flags = [0x81, 0xa0, 0, 1, 0, 1, 0, 0, 0, 0];
        let record = b"\0\0\0\x1e\0\x15\x14bitcoin:?lno=lno1pqq";
        let answer = [&query[..2], &flags, question, question, record].concat();
        stream.write_all(&u16::try_from(answer.len()).unwrap().to_be_bytes()).unwrap();
        stream.write_all(&answer).unwrap();
        question.to_vec()
    }

    #[tokio::test]
    async fn a_record_without_a_proof_is_not_paid() {
        warpline_harness::set_deadline();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let resolver = listener.local_addr().unwrap();
        let query = thread::spawn(move || serve_unsigned_record(&listener));
        // If the shop asked about one of these, the resolver would get it as its only question.
        for local in ["ana@localhost", "ana@shop.test", "ana@shop.onion", "ana@127.0.0.1"] {
            assert!(resolve(resolver, &name(local)).await.is_none());
        }
        assert!(resolve(resolver, &name("ana@example.org")).await.is_none());
        let expected = b"\x03ana\x04user\x10_bitcoin-payment\x07example\x03org\0\0\x10\0\x01";
        assert_eq!(query.join().unwrap(), expected);
    }

    #[test]
    fn the_first_usable_resolver_of_the_system_is_asked() {
        let text = "#nameserver 127.0.0.2\nnameserver fe80::1%eth0\n nameserver\t::1 # own\n";
        assert_eq!(parse_resolv_conf(text), "[::1]:53".parse().ok());
        assert_eq!(parse_resolv_conf("search example.org"), None);
    }
}
