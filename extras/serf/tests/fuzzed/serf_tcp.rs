//! Requests and answers over TCP for a member of a Serf cluster, of up to a megabyte.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;
use swim_serf::{Received, Serf, Settings, StreamAction};

/// Length of a request or an answer, in bytes, at most. Members accept eight times as much, which
/// takes too long for many inputs.
const STREAM_LEN_MAX: usize = 1 << 20;
/// Requests and answers of one input, at most: long ones take time.
const STREAMS_MAX: usize = 8;

/// Each stream has a byte for its kind, then steps until a zero. A step from 1 to 127 is the number
/// of bytes that follow. A higher one, less 128, is how often to double what is there, from the
/// position in the next byte on.
///
/// # Panics
///
/// A member panics.
pub fn serf_tcp(input: &[u8]) {
    let address = |last| SocketAddr::from(([127, 0, 0, last], 7_946));
    let mut now = Instant::from_secs(1);
    let settings = Settings { members_max: 1_000, ..Settings::new("s0", address(9)) };
    let mut serf = Serf::new(settings, 1, now).expect("the settings are valid");
    let (mut rest, mut stream) = (input, Vec::new());
    for _ in 0..STREAMS_MAX {
        let Some((kind, steps)) = rest.split_first() else { return };
        stream.clear();
        rest = build(steps, &mut stream);
        if kind & 1 != 0 {
            stream = compressed(&stream);
        }
        now = now.after(Duration::from_secs(1));
        if kind & 2 == 0 {
            deliver(&stream, |received| serf.handle_request(received, now));
        } else {
            serf.join(address(1), now);
            while let Some(connect) = serf.poll_connect() {
                deliver(&stream, |received| serf.handle_response(connect.id, received, now));
            }
        }
        serf.handle_timeout(now);
        while serf.poll_transmit(&mut [0; swim_serf::PACKET_LEN_MAX]).is_some() {}
        while serf.poll_event().is_some() {}
    }
}

/// Carries out steps. Returns what follows them.
fn build<'a>(mut steps: &'a [u8], stream: &mut Vec<u8>) -> &'a [u8] {
    loop {
        match steps {
            [] => return steps,
            [0, rest @ ..] => return rest,
            [len @ 1..128, rest @ ..] => {
                let (bytes, rest) = rest.split_at(usize::from(*len).min(rest.len()));
                stream.extend(bytes);
                steps = rest;
            }
            [doublings, rest @ ..] => {
                let (start, rest) = rest.split_first().unwrap_or((&0, &[]));
                for _ in 128..*doublings {
                    let start = usize::from(*start).min(stream.len());
                    if stream.len() * 2 - start <= STREAM_LEN_MAX {
                        stream.extend_from_within(start..);
                    }
                }
                steps = rest;
            }
        }
    }
}

/// Hands over what has arrived, as often as the member wants more.
fn deliver(stream: &[u8], mut handle: impl FnMut(&mut Received) -> StreamAction) {
    let (mut received, mut len) = (Received::default(), 1);
    while let Some(more) = stream.get(received.bytes.len()..len) {
        received.bytes.extend(more);
        match handle(&mut received) {
            StreamAction::Read(more) => {
                assert!(more > len, "it must want more than it has");
                len = more;
            }
            StreamAction::Write(_) | StreamAction::Close => return,
        }
    }
}

/// A stream that is compressed in form only: each byte is a code of nine bits.
fn compressed(stream: &[u8]) -> Vec<u8> {
    const CLEAR: u32 = 256;
    const END: u32 = 257;
    let (mut codes, mut bits, mut bits_len) = (Vec::new(), 0u32, 0u32);
    let mut write = |code| {
        bits |= code << bits_len;
        bits_len += 9;
        while bits_len >= 8 {
            codes.push(bits as u8);
            (bits, bits_len) = (bits >> 8, bits_len - 8);
        }
    };
    // Codes become longer if there are more of them after `CLEAR`.
    for bytes in stream.chunks(200) {
        write(CLEAR);
        bytes.iter().for_each(|byte| write(u32::from(*byte)));
    }
    write(END);
    write(0);
    let len = (codes.len() as u32).to_be_bytes();
    [&b"\x09\x82\xa4Algo\x00\xa3Buf\xc6"[..], &len, &codes].concat()
}
