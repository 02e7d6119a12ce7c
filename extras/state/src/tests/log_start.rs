//! Tests a malicious member with many short entries that advances the start of its log one record
//! at a time.

use core::time::Duration;
use std::time::Instant as Clock;

use swim_messages::{HeapMemory, LayerKind, Messages, MessagesConfig};
use swim_protocol::storage::Growable;
use swim_protocol::{Config, Identity, Instant, Node, NodeId};

use crate::{EntryUpdate, Limits, State, encode_record};

type Evil = (Node<u16, Growable>, Messages<HeapMemory>);
type Honest = (Node<u16, Growable>, State);

fn identity(address: u16) -> Identity<'static, u16> {
    let capabilities = LayerKind::State.capability();
    Identity::new(NodeId::new(address.into()), address).with_capabilities(capabilities)
}

/// Advances virtual time, and returns the real time that the honest member spent.
fn pass(evil: &mut Evil, honest: &mut Honest, now: &mut Instant, millis: u64) -> Duration {
    let mut used = Duration::ZERO;
    for _ in 0..millis {
        *now = now.saturating_add(Duration::from_millis(1));
        let now = *now;
        evil.0.handle_timeout(now);
        evil.1.handle_timeout(&evil.0, now);
        while evil.1.poll_event().is_some() {}
        let start = Clock::now();
        honest.0.handle_timeout(now);
        honest.1.handle_timeout(&honest.0, now);
        used += start.elapsed();
        loop {
            let (mut buffer, mut is_idle) = ([0; 1_400], true);
            let (node, messages) = &mut *evil;
            let sent = node.poll_transmit(now, &mut buffer).or_else(|| {
                messages.poll_transmit(now, |to, fill| {
                    node.write_layer_packet(to, now, &mut buffer, fill)
                })
            });
            let (node, state) = &mut *honest;
            if let Some(sent) = sent {
                is_idle = false;
                let start = Clock::now();
                if let Ok(received) = node.handle_datagram(1, &mut buffer[..sent.len], now) {
                    state.handle_frames(node, &received, now);
                }
                while state.poll_change().is_some() {}
                used += start.elapsed();
            }
            let sent = node.poll_transmit(now, &mut buffer).or_else(|| {
                state.poll_transmit(now, |to, fill| {
                    node.write_layer_packet(to, now, &mut buffer, fill)
                })
            });
            if let Some(sent) = sent {
                is_idle = false;
                let (node, messages) = &mut *evil;
                if let Ok(received) = node.handle_datagram(2, &mut buffer[..sent.len], now) {
                    messages.handle_frames(node, &received, now);
                }
            }
            if is_idle {
                break;
            }
        }
    }
    used
}

#[test]
fn advancing_the_log_start_costs_no_more_than_the_bytes_received() {
    let mut now = Instant::from_secs(9);
    let node = Node::new(identity(1), Config::lan(), Growable::new(9, 16), 1, now).unwrap();
    let run = (node.id(), node.local().generation);
    let settings = MessagesConfig::lan().with_layer(LayerKind::State);
    let mut evil = (node, Messages::new(settings, HeapMemory::default(), run, 3, now));
    let mut node = Node::new(identity(2), Config::lan(), Growable::new(9, 16), 2, now).unwrap();
    node.join(1, now).unwrap();
    let run = (node.id(), node.local().generation);
    let mut honest = (node, State::new(Limits::default(), run, 4, now));
    pass(&mut evil, &mut honest, &mut now, 1_000);
    let ends: Vec<_> = (0..3_000).map(|_| evil.1.publish(b"", now).unwrap()).collect();
    let mut buffer = [0; 20_000];
    for group in 0..80 {
        let keys: Vec<_> = (0..1_000).map(|key| format!("{:05x}", group * 1_000 + key)).collect();
        let entries = keys.iter().map(|key| EntryUpdate { key, value: Some(b"") });
        evil.1.publish(encode_record(entries, &mut buffer).unwrap(), now).unwrap();
    }
    let loading = pass(&mut evil, &mut honest, &mut now, 5_000);
    let count = honest.1.entries(NodeId::new(1), "").count();
    for end in &ends[..2_800] {
        evil.1.compact_state(*end, now).unwrap();
    }
    let attack = pass(&mut evil, &mut honest, &mut now, 5_000);
    println!("{count} entries: {loading:?} to load, {attack:?} for the attack");
    assert!(count == 80_000 && attack < loading * 20, "{attack:?}");
}
