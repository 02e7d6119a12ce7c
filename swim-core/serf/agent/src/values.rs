//! Values of options, in the forms that `swim agent` takes.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// The port of Serf's agents.
const DEFAULT_PORT: u16 = 7_946;

/// Parses the value of `--bind`: an address of this machine, maybe with an interface.
pub fn parse_bind(text: &str) -> Result<SocketAddr, &'static str> {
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
    // Only the system can resolve the name of an interface. This needs no name server.
    let mut scoped = (ip, port).to_socket_addrs().ok().filter(|_| ip.contains('%'));
    scoped.as_mut().and_then(Iterator::next).ok_or(EXPECTED)
}

/// Parses the value of `--tag`.
pub fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_address_without_a_port_gets_the_port_of_serf() {
        for (text, address) in
            [("10.0.0.1", "10.0.0.1:7946"), ("[::1]", "[::1]:7946"), ("[::]:7", "[::]:7")]
        {
            assert_eq!(parse_bind(text), Ok(address.parse().unwrap()), "{text}");
        }
        assert!(parse_bind("localhost").is_err());
    }
}
