//! TLS for `https://`, `wss://` and `ssl://` URLs.
//!
//! Connections trust the certificate authorities of the system. To trust another one, install it
//! there or name its file in `SSL_CERT_FILE`, as for other programs.

use std::{
    env,
    sync::{Arc, LazyLock, OnceLock},
};

use rustls::{CertificateError, ClientConfig, ClientConnection, RootCertStore, crypto::ring};
use rustls_native_certs::{CertificateResult, load_native_certs};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::Failure;

static SYSTEM: LazyLock<CertificateResult> = LazyLock::new(load_native_certs);

/// The authorities for an `https://` server whose issuer the system does not know.
static FURTHER: OnceLock<RootCerts> = OnceLock::new();

/// Whether the user has named the authorities.
fn is_chosen() -> bool {
    ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|it| env::var_os(it).is_some())
}

/// Whether Mozilla's list stands in for a system without certificates.
fn is_bundled() -> bool {
    cfg!(feature = "bundled-roots") && SYSTEM.certs.is_empty() && !is_chosen()
}

/// Lets all HTTPS requests of this process trust Mozilla's list too, unless the user has named the authorities.
#[cfg(feature = "bundled-roots")]
pub fn also_trust_mozilla() {
    if !is_chosen() && !is_bundled() {
        FURTHER.get_or_init(|| RootCerts::WebPki);
    }
}

/// Fails if no authority is trusted.
pub(crate) fn check() -> Result<(), Failure> {
    if !SYSTEM.certs.is_empty() || is_bundled() {
        return Ok(());
    }
    let reason = SYSTEM.errors.first().map(|error| format!(": {error}")).unwrap_or_default();
    Err(Failure::Tls(format!(
        "this system trusts no certificate authorities{reason}. Install the package ca-certificates, \
         or name a file of certificates in SSL_CERT_FILE"
    )))
}

pub(crate) fn for_http() -> TlsConfig {
    let system = SYSTEM.certs.iter().map(|found| Certificate::from_der(found));
    trusting(match is_bundled() {
        true => RootCerts::WebPki,
        false => RootCerts::Specific(Arc::new(system.collect())),
    })
}

/// The settings for a second handshake after `error`. ureq cannot join Mozilla's list with other certificates.
pub(crate) fn for_second_handshake(error: &ureq::Error) -> Option<TlsConfig> {
    let is_unknown = *fault(error)? == CertificateError::UnknownIssuer.into();
    FURTHER.get().filter(|_| is_unknown).cloned().map(trusting)
}

#[expect(deprecated, reason = "rustls prefers AWS-LC, which only a feature may require")]
fn trusting(roots: RootCerts) -> TlsConfig {
    TlsConfig::builder()
        .root_certs(roots)
        .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()))
        .build()
}

#[expect(deprecated, reason = "rustls prefers AWS-LC, which only a feature may require")]
pub(crate) fn for_stream(host: &str) -> Result<ClientConnection, Failure> {
    let name = host.trim_matches(['[', ']']).to_owned().try_into().map_err(|_| Failure::Url)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(SYSTEM.certs.iter().cloned());
    ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map(|config| config.with_root_certificates(roots).with_no_client_auth())
        .and_then(|config| ClientConnection::new(Arc::new(config), name))
        .map_err(|fault| Failure::Tls(fault.to_string()))
}

fn fault(error: &ureq::Error) -> Option<&rustls::Error> {
    match error {
        ureq::Error::Rustls(fault) => Some(fault),
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref(),
        _ => None,
    }
}

/// The failure of TLS within `error`, if there is one.
pub(crate) fn failure(error: &ureq::Error) -> Option<Failure> {
    let fault = fault(error)?;
    let advice = match fault {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            ": install the certificate of its authority, or name the file in SSL_CERT_FILE"
        }
        rustls::Error::InvalidCertificate(CertificateError::Other(cause))
            if cause.to_string().contains("CaUsedAsEndEntity") =>
        {
            ": the server needs a certificate with `basicConstraints=CA:FALSE`"
        }
        rustls::Error::InvalidMessage(_) => ": the server may not speak TLS on this port",
        _ => "",
    };
    Some(Failure::Tls(format!("{fault}{advice}")))
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        net::TcpListener,
        thread,
        time::Duration,
    };

    use base64::{Engine as _, prelude::BASE64_STANDARD};
    use rustls::{ServerConfig, ServerConnection, StreamOwned};

    use super::*;
    use crate::{Client, Request, Settings};

    /// A self-signed certificate for 127.0.0.1 that never expires. Its key protects nothing.
    const CERTIFICATE: &str = "MIHhMIGUoAMCAQICAQEwBQYDK2VwMA8xDTALBgNVBAMMBHRlc3QwIBcNMDAwMTAx\
        MDAwMDAwWhgPOTk5OTEyMzEyMzU5NTlaMA8xDTALBgNVBAMMBHRlc3QwKjAFBgMr\
        ZXADIQCOMSwkynQ3oK3D2Saqzk3XRKqo9pWVLrvskAbmDPvOYaMTMBEwDwYDVR0R\
        BAgwBocEfwAAATAFBgMrZXADQQABzWxflUL8xniSB7iHHKRr18bLehSTLsLqNbX7\
        jMjPeion+JMtHfPmnZDiY5BT9WWQ4w+i8K1iT3mbZ0CJcV0G";
    const KEY: &str = "MC4CAQAwBQYDK2VwBCIEIKx0ZvG/7frl+t+hivcAxIsiOjPyQjmeuuMXyNvx+bCy";

    #[test]
    #[expect(deprecated, reason = "rustls prefers AWS-LC, which only a feature may require")]
    fn a_further_authority_gets_a_second_handshake_and_one_request() {
        let [certificate, key] = [CERTIFICATE, KEY].map(|it| BASE64_STANDARD.decode(it).unwrap());
        let further = RootCerts::new_with_certs(&[Certificate::from_der(&certificate).to_owned()]);
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![certificate.into()], key.try_into().unwrap());
        let config = Arc::new(config.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let request =
            Request::post(&format!("https://{}", listener.local_addr().unwrap()), "paid\n");
        let serve = move |()| {
            let tls = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = StreamOwned::new(tls, listener.accept().unwrap().0);
            let mut lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
            lines.any(|it| it == "paid") && stream.write_all(b"HTTP/1.1 204 OK\r\n\r\n").is_ok()
        };
        let server = thread::spawn(move || [(); 3].map(serve));

        let client = Client::new(Settings::within(Duration::from_mins(2)));
        let refusal = client.send(&request).unwrap_err().to_string();
        assert!(refusal.contains("UnknownIssuer"), "{refusal}");
        FURTHER.set(further).unwrap();
        assert_eq!(client.send(&request).unwrap().status, 204);
        assert_eq!(server.join().unwrap(), [false, false, true]);
        let expired = ureq::Error::Rustls(CertificateError::Expired.into());
        assert!(for_second_handshake(&expired).is_none());
    }
}
