//! Regenerates the corpus of the `trace` fuzz target. Run this after the trace format changes:
//!
//!     cargo run -p swim-fuzz -F corpus --example trace_corpus

use std::error::Error;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_protocol::driver::AddressPredicate;
use swim_protocol::encryption::{EncryptionMode, KEY_LEN, Key, KeyRing, NonceParams};
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, NodeId};
use swim_trace::{AddressKind, NodeRecorder, Trace, Traced, encode_header};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/trace");
/// The number of 100 ms steps to record, which is enough for a join, a few probes and a leave.
const STEPS: u32 = 40;

type Node = Traced<u16, Growable>;
type Outcome = Result<(), Box<dyn Error>>;

#[derive(Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no other thread panics").extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn main() -> Outcome {
    record_trace("clear", |_, _| Ok(()))?;
    record_trace("allowed", |node, _| {
        node.set_address_filter(AddressPredicate::from_fn(|address| address % 2 == 0), "even");
        Ok(())
    })?;
    record_trace("encrypted", |node, now| {
        let keys = KeyRing::new(Key::new([1; KEY_LEN]));
        let nonces = NonceParams { salt: u64::from(node.address()), seconds: 0 };
        Ok(node.set_keys(keys, EncryptionMode::Require, nonces, now)?)
    })
}

/// Records a trace in which two nodes form a cluster and one of them later leaves.
fn record_trace(name: &str, prepare: fn(&mut Node, Instant) -> Outcome) -> Outcome {
    let (memory, mut now) = (SharedBuffer::default(), Instant::ZERO);
    let trace = Trace::new(memory.clone(), AddressKind::Other, 1 << 20)?;
    let mut nodes = Vec::new();
    for (number, address) in [2u16, 4].into_iter().enumerate() {
        let identity = Identity::new(NodeId::new(address.into()), address);
        let recording = Some(NodeRecorder::new(trace.clone(), number as u32));
        let secret = address.into();
        let table = Growable::new(8, 8);
        let mut node = Traced::new(identity, Config::lan(), table, secret, now, recording)?;
        prepare(&mut node, now)?;
        nodes.push(node);
    }
    nodes[0].join(4, now)?;
    for step in 0..STEPS {
        now = now.saturating_add(Duration::from_millis(100));
        if step == STEPS / 2 {
            nodes[1].leave(now);
        }
        nodes.iter_mut().for_each(|node| node.handle_timeout(now));
        deliver_packets(&mut nodes, now);
    }
    trace.close()?;
    let bytes = memory.0.lock().expect("no other thread panics");
    let entries = bytes.get(encode_header(AddressKind::Other).len()..).unwrap_or_default();
    println!("{name}: {} bytes", entries.len());
    Ok(fs::write(Path::new(CORPUS).join(name), entries)?)
}

/// Delivers packets between the nodes until no node has anything left to send.
fn deliver_packets(nodes: &mut [Node], now: Instant) {
    let mut buffer = [0; 1_400];
    while let Some((from, sent)) = nodes
        .iter_mut()
        .find_map(|node| Some((node.address(), node.poll_transmit(now, &mut buffer)?)))
    {
        if let Some(receiver) = nodes.iter_mut().find(|node| node.address() == sent.to) {
            // Ignore the error, because rejected packets belong in the trace too.
            let _ = receiver.handle_datagram(from, &mut buffer[..sent.len], now);
        }
    }
    nodes.iter_mut().for_each(|node| while node.poll_event().is_some() {});
}
