//! Records the corpus of the fuzz target `trace` again, for a new format of traces:
//!
//!     cargo run -p swim-fuzz -F corpus --example trace_corpus

use std::error::Error;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_protocol::storage::Growable;
use swim_protocol::{
    AddressPredicate, Config, EncryptionMode, Identity, Instant, KEY_LEN, Key, KeyRing, NodeId,
    Nonces,
};
use swim_trace::{AddressKind, Recording, Trace, Traced, beginning};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/trace");
/// Long enough for a join, probes and a leave.
const STEPS: u32 = 40;

type Node = Traced<u16, Growable>;
type Outcome = Result<(), Box<dyn Error>>;

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Vec<u8>>>);

impl Write for Memory {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no other thread panics").extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn main() -> Outcome {
    record("clear", |_, _| Ok(()))?;
    record("allowed", |node, _| {
        node.allow(AddressPredicate::function(|address| address % 2 == 0), "even");
        Ok(())
    })?;
    record("encrypted", |node, now| {
        let keys = KeyRing::new(Key::new([1; KEY_LEN]));
        let nonces = Nonces { salt: u64::from(node.address()), seconds: 0 };
        Ok(node.set_keys(keys, EncryptionMode::Require, nonces, now)?)
    })
}

/// Records two nodes that meet. One of them leaves.
fn record(name: &str, prepare: fn(&mut Node, Instant) -> Outcome) -> Outcome {
    let (memory, mut now) = (Memory::default(), Instant::ZERO);
    let trace = Trace::new(memory.clone(), AddressKind::Other, 1 << 20)?;
    let mut nodes = Vec::new();
    for (number, address) in [2u16, 4].into_iter().enumerate() {
        let identity = Identity::new(NodeId::new(address.into()), address);
        let recording = Some(Recording::new(trace.clone(), number as u32));
        let secret = address.into();
        let table = Growable::new(8, 8);
        let mut node = Traced::new(identity, Config::lan(), table, secret, now, recording)?;
        prepare(&mut node, now)?;
        nodes.push(node);
    }
    nodes[0].join(4, now)?;
    for step in 0..STEPS {
        now = now.after(Duration::from_millis(100));
        if step == STEPS / 2 {
            nodes[1].leave(now);
        }
        nodes.iter_mut().for_each(|node| node.handle_timeout(now));
        deliver(&mut nodes, now);
    }
    trace.close()?;
    let bytes = memory.0.lock().expect("no other thread panics");
    let entries = bytes.get(beginning(AddressKind::Other).len()..).unwrap_or_default();
    println!("{name}: {} bytes", entries.len());
    Ok(fs::write(Path::new(CORPUS).join(name), entries)?)
}

/// Passes packets on until there are none.
fn deliver(nodes: &mut [Node], now: Instant) {
    let mut buffer = [0; 1_400];
    while let Some((from, sent)) = nodes
        .iter_mut()
        .find_map(|node| Some((node.address(), node.poll_transmit(now, &mut buffer)?)))
    {
        if let Some(receiver) = nodes.iter_mut().find(|node| node.address() == sent.to) {
            // A rejected packet is part of the trace too.
            let _ = receiver.handle_datagram(from, &mut buffer[..sent.len], now);
        }
    }
    nodes.iter_mut().for_each(|node| while node.poll_event().is_some() {});
}
