//! Parses the `--bind` option.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use swim_tokio::net::DEFAULT_PORT;

/// Parses the value of `--bind`: a local IP address with an optional port and an optional IPv6
/// scope (interface name).
///
/// # Errors
///
/// Returns a message with the expected format for any other input, including host names.
pub fn parse_bind_address(text: &str) -> Result<SocketAddr, &'static str> {
    const EXPECTED: &str = "expected IP or IP:PORT, such as 0.0.0.0:7946 or [::]:7946";
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let in_brackets = text.strip_prefix('[').and_then(|text| text.split_once(']'));
    let (ip, port) = match in_brackets {
        Some((ip, port)) if !port.is_empty() => (ip, port.strip_prefix(':').ok_or(EXPECTED)?),
        Some((ip, _)) => (ip, ""),
        None => (text, ""),
    };
    let port = if port.is_empty() { Ok(DEFAULT_PORT) } else { port.parse() };
    let port = port.map_err(|_| EXPECTED)?;
    if let Ok(ip) = ip.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, port));
    }
    // Only the OS can resolve an interface name. This lookup does not use DNS.
    let mut scoped = (ip, port).to_socket_addrs().ok().filter(|_| ip.contains('%'));
    scoped.as_mut().and_then(Iterator::next).ok_or(EXPECTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_address_without_a_port_gets_the_default_port() {
        for (text, address) in [
            ("127.0.0.1:0", "127.0.0.1:0"),
            ("10.0.0.1", "10.0.0.1:7946"),
            ("[::]:7", "[::]:7"),
            ("[::1]", "[::1]:7946"),
            ("::", "[::]:7946"),
            ("[fe80::1%1]:7", "[fe80::1%1]:7"),
            ("[fe80::1%1]", "[fe80::1%1]:7946"),
        ] {
            assert_eq!(parse_bind_address(text), Ok(address.parse().unwrap()), "{text}");
        }
        for text in ["localhost", "localhost:0", ":7946", "", "[fe80::1%no-such]:7", "[::1]:x"] {
            assert!(parse_bind_address(text).is_err(), "{text}");
        }
    }
}
