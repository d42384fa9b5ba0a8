//! Addresses for servers that cannot choose a port themselves.

use std::{
    io,
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
};

/// A free TCP port on the loopback address, for a server that starts soon.
///
/// For a minute, Linux skips this port when a socket binds to port 0. The server needs `SO_REUSEADDR`, which
/// Bitcoin Core and Rust's listeners set.
///
/// # Errors
/// Fails if the system has no free port or file descriptor.
pub fn reserve_address() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let _client = TcpStream::connect(address)?;
    // The side that closes first keeps its port in the state TIME_WAIT.
    listener.accept()?.0.shutdown(Shutdown::Both)?;
    Ok(address)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_names_a_reserved_port_gets_it() {
        let reserved: Vec<_> = (0..100).map(|_| reserve_address().unwrap()).collect();
        for _ in 0..2_000 {
            let any = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            assert!(!reserved.contains(&any.local_addr().unwrap()));
        }
        for address in reserved {
            TcpListener::bind(address).unwrap();
        }
    }
}
