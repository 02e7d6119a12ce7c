//! The effects of a single forged packet on an unencrypted cluster.

use std::time::Duration;

use swim_protocol::wire::{Header, Join, Message, PacketWriter, Update};
use swim_protocol::{Config, Incarnation, NodeInfo};

use crate::harness::{World, id};

const MEMBERS: u16 = 30;
const VICTIM: u16 = 77;

/// Returns a forged join request that advertises another machine's address.
fn forged_join() -> Vec<u8> {
    let (sender, incarnation) = (id(VICTIM), Incarnation::new(0));
    let header = Header { label: Config::lan().label, sender, incarnation, period: 0 };
    let mut packet = [0; 200];
    let mut writer = PacketWriter::new(&mut packet, &header).unwrap();
    assert!(writer.write_message(&Message::<u16>::Join(Join { seq: 1 })));
    assert!(writer.write_update(&Update::alive(sender, NodeInfo::new(incarnation, 1, VICTIM))));
    let len = writer.finish();
    packet[..len].to_vec()
}

/// Runs for ten minutes. Returns the number of packets and bytes sent to `address`, and the time of
/// the last packet.
fn measure_traffic_to(world: &mut World, address: u16) -> (usize, usize, Duration) {
    let start = world.now;
    world.run(600);
    let sent: Vec<_> = world.recorded.iter().filter(|sent| sent.to == address).collect();
    let last = sent.last().map_or(Duration::ZERO, |sent| sent.at.saturating_duration_since(start));
    (sent.len(), sent.iter().map(|sent| sent.bytes.len()).sum(), last)
}

/// The members take the forged address for a member's, and probe it until they declare that member
/// dead.
#[test]
#[ignore = "slow"]
fn one_forged_cleartext_packet_redirects_the_traffic_for_a_crashed_member() {
    let mut world = World::new();
    (1..=MEMBERS).for_each(|member| world.start_unencrypted(member));
    world.join_all();
    world.clear_traffic();
    let forged = forged_join();
    world.inject(1, VICTIM, &forged).unwrap();
    let (packets, bytes, last) = measure_traffic_to(&mut world, VICTIM);
    println!("{packets} packets, {bytes} bytes for {}, the last after {last:?}", forged.len());
    world.clear_traffic();
    world.nodes.remove(&2);
    let crashed = measure_traffic_to(&mut world, 2);
    println!("a crashed member: {crashed:?}");
    assert!(packets <= 2 * crashed.0 && bytes <= 2 * crashed.1, "{packets} packets, {bytes} bytes");
}
