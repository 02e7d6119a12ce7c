//! Prints the packets in a hex dump, which has the payload of one UDP datagram on each line:
//!
//! ```text
//! cargo run -p swim-protocol --features crypto,unstable --example decode [KEY_FILE] < dump.txt
//! ```
//!
//! `KEY_FILE` has the cluster's keys in Base64, one per line. Without it, only the header of an
//! encrypted packet is shown. Spaces and colons in the dump are ignored. If a line has
//! tab-separated fields, the last one is decoded, and the others are echoed. To decode live
//! traffic:
//!
//! ```text
//! tshark -l -i any -f 'udp port 7946' -T fields \
//!     -e frame.time_relative -e ip.src -e ip.dst -e udp.payload |
//!     cargo run -p swim-protocol --features crypto,unstable --example decode swim.key
//! ```

use std::error::Error;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::ExitCode;

use swim_protocol::encryption::KeyRing;
use swim_protocol::unstable::inspect;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    match print_packets() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn print_packets() -> Result<()> {
    let keys = match std::env::args().nth(1) {
        Some(path) => {
            Some(read_keys(&path).map_err(|error| format!("cannot read {path}: {error}"))?)
        }
        None => None,
    };
    for (line, number) in io::stdin().lines().zip(1..) {
        let line = line?;
        if line.trim().is_empty() {
            continue;
        }
        let (fields, payload) = line.split_at(line.rfind('\t').map_or(0, |tab| tab + 1));
        let text =
            describe(payload, keys.as_ref()).unwrap_or_else(|error| format!("error: {error}"));
        writeln!(io::stdout(), "{number}: {fields}{text}")?;
    }
    Ok(())
}

fn read_keys(path: &str) -> Result<KeyRing> {
    Ok(KeyRing::from_text(&std::fs::read_to_string(path)?)?)
}

fn describe(line: &str, keys: Option<&KeyRing>) -> Result<String> {
    let mut datagram = parse_hex(line).ok_or("expected pairs of hexadecimal digits")?;
    let packet = match keys {
        Some(keys) => inspect::decode_with_keys::<SocketAddr>(&mut datagram, keys)?,
        None => inspect::decode(&datagram)?,
    };
    Ok(packet.to_string())
}

fn parse_hex(line: &str) -> Option<Vec<u8>> {
    let digits = line.chars().filter(|&digit| !digit.is_whitespace() && digit != ':');
    let digits: Vec<u32> = digits.map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let (pairs, []) = digits.as_chunks() else { return None };
    Some(pairs.iter().map(|[high, low]| (high << 4 | low) as u8).collect())
}
