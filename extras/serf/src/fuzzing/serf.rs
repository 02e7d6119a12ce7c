//! Fuzzes Serf members with packets, requests and responses.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use crate::{Event, MAX_PACKET_LEN, Serf, Settings};

/// Each packet in the input is preceded by one byte for its kind and two bytes for its length.
///
/// # Panics
///
/// Panics if a member panics.
pub fn serf(input: &[u8]) {
    let address = |last| SocketAddr::from(([127, 0, 0, last], 7_946));
    let mut now = Instant::from_secs(1);
    let settings = Settings { is_watchdog: true, ..Settings::new("s0", address(9)) };
    let mut serf = Serf::new(settings, 1, now).expect("the settings are valid");
    serf.join(address(1), now);
    let (mut rest, mut buffer) = (input, [0; MAX_PACKET_LEN]);
    while let [kind, high, low, more @ ..] = rest {
        let len = usize::from(u16::from_be_bytes([*high, *low])).min(more.len());
        let (bytes, more) = more.split_at(len);
        rest = more;
        now = now.saturating_add(Duration::from_millis(100));
        match kind % 3 {
            0 => _ = serf.handle_datagram(address(1), &mut bytes.to_vec(), now),
            1 => drop(serf.handle_request(&mut bytes.to_vec().into(), now)),
            _ => {
                if let Some(connect) = serf.poll_connect() {
                    serf.handle_response(connect.id, &mut bytes.to_vec().into(), now);
                }
            }
        }
        serf.handle_timeout(now);
        while serf.poll_transmit(&mut buffer).is_some() {}
        while let Some(event) = serf.poll_event() {
            if let Event::Query(query) = event {
                let _ = serf.respond(query.id, b"yes", now);
            }
        }
    }
}
