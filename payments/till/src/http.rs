//! HTTP clients for untrusted URLs, such as those of webhooks and Lightning addresses. They guard
//! against SSRF.

use std::time::Duration;

use warpline_http::{Client, Reach, Settings};

/// The time for one request. A slow server must not delay the others for long.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Settings without redirects and retries. If `is_private_allowed` is false, a client connects only
/// to addresses on the public internet.
pub const fn settings(is_private_allowed: bool) -> Settings {
    let reach = if is_private_allowed { Reach::Named } else { Reach::Public };
    Settings { reach, retries: 0, ..Settings::within(TIMEOUT) }
}

pub(crate) fn untrusted_url_client(is_private_allowed: bool) -> Client {
    Client::new(settings(is_private_allowed))
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, net::TcpListener, thread};

    use warpline_http::Request;

    use super::*;

    #[test]
    fn https_starts_with_a_tls_handshake() {
        warpline_harness::set_deadline();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request = Request::get(&format!("https://{}/", listener.local_addr().unwrap()));
        let request = thread::spawn(move || untrusted_url_client(true).send(&request).is_err());
        let mut first = [0];
        listener.accept().unwrap().0.read_exact(&mut first).unwrap();
        assert_eq!(first, [22], "the type of a handshake record (RFC 8446)");
        assert!(request.join().unwrap());
    }

    #[test]
    fn names_of_private_servers_are_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://localhost:{}/", listener.local_addr().unwrap().port());
        let error = untrusted_url_client(false).send(&Request::get(&url)).unwrap_err().to_string();
        assert!(error.contains("private address"), "{error}");
    }
}
