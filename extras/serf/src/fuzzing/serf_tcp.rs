//! Fuzzes a Serf member with TCP requests and responses of up to one megabyte.

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::Instant;

use crate::{ReceiveBuffer, Serf, Settings, StreamAction};

/// The maximum length of a request or response in bytes. Members accept eight times as much, but
/// that would be too slow to fuzz.
const MAX_STREAM_LEN: usize = 1 << 20;
/// The maximum number of requests and responses per input, because long streams are slow.
const MAX_STREAMS: usize = 8;

/// Each stream in the input is one byte for its kind, followed by steps up to a zero byte. A step
/// from 1 to 127 appends that many literal bytes. A higher step, minus 128, is the number of times
/// to double the stream's content, starting at the position given by the next byte.
///
/// # Panics
///
/// Panics if a member panics.
pub fn serf_tcp(input: &[u8]) {
    let address = |last| SocketAddr::from(([127, 0, 0, last], 7_946));
    let mut now = Instant::from_secs(1);
    let settings = Settings { max_members: 1_000, ..Settings::new("s0", address(9)) };
    let mut serf = Serf::new(settings, 1, now).expect("the settings are valid");
    let (mut rest, mut stream) = (input, Vec::new());
    for _ in 0..MAX_STREAMS {
        let Some((kind, steps)) = rest.split_first() else { return };
        stream.clear();
        rest = build(steps, &mut stream);
        if kind & 1 != 0 {
            stream = compressed(&stream);
        }
        now = now.saturating_add(Duration::from_secs(1));
        if kind & 2 == 0 {
            deliver(&stream, |received| serf.handle_request(received, now));
        } else {
            serf.join(address(1), now);
            while let Some(connect) = serf.poll_connect() {
                deliver(&stream, |received| serf.handle_response(connect.id, received, now));
            }
        }
        serf.handle_timeout(now);
        while serf.poll_transmit(&mut [0; crate::MAX_PACKET_LEN]).is_some() {}
        while serf.poll_event().is_some() {}
    }
}

/// Builds a stream by executing steps, and returns the remaining input.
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
                    if stream.len() * 2 - start <= MAX_STREAM_LEN {
                        stream.extend_from_within(start..);
                    }
                }
                steps = rest;
            }
        }
    }
}

/// Passes the stream to the member incrementally, for as long as the member asks for more bytes.
fn deliver(stream: &[u8], mut handle: impl FnMut(&mut ReceiveBuffer) -> StreamAction) {
    let (mut received, mut len) = (ReceiveBuffer::default(), 1);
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

/// Wraps a stream in the LZW format without compressing it: each byte becomes a 9-bit code.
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
    // Emit `CLEAR` regularly, because codes would otherwise grow wider than 9 bits.
    for bytes in stream.chunks(200) {
        write(CLEAR);
        bytes.iter().for_each(|byte| write(u32::from(*byte)));
    }
    write(END);
    write(0);
    let len = (codes.len() as u32).to_be_bytes();
    [&b"\x09\x82\xa4Algo\x00\xa3Buf\xc6"[..], &len, &codes].concat()
}
