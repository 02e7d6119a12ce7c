//! Random settings of a node.

use core::time::Duration;

use swim_protocol::{Config, EncryptionMode};

use super::Bytes;

/// Half of the nodes have no keys.
pub fn encryption_mode(bytes: &mut Bytes<'_>) -> Option<EncryptionMode> {
    bytes.choose(&[
        None,
        Some(EncryptionMode::Require),
        None,
        Some(EncryptionMode::Send),
        None,
        Some(EncryptionMode::Accept),
    ])
}

/// The allow list of all nodes.
pub fn is_allowed(address: &u16) -> bool {
    address % 32 != 11
}

/// Random valid settings.
pub fn config(bytes: &mut Bytes<'_>) -> Config {
    let presets = [Config::lan(), Config::lan_fast(), Config::local(), Config::radio()];
    let preset = bytes.choose(&presets);
    let [short, medium, long] = [50, 1_000, 30_000].map(Duration::from_millis);
    let usual = preset.pause_tolerance;
    let pause_tolerance = bytes.choose(&[usual, usual, short, medium, long]);
    let switches = bytes.byte();
    let is_set = |bit: u8| switches >> bit & 1 == 1;
    let pick = |bit: u8, left: Duration, right: Duration| if is_set(bit) { right } else { left };
    Config {
        pause_tolerance,
        distrust_icmp: is_set(1) && is_set(2),
        hints_to_unknown_nodes: true,
        reconnect_interval: pick(3, preset.reconnect_interval, Duration::ZERO),
        gossip_interval: pick(4, preset.gossip_interval, Duration::ZERO),
        tombstone_time: pick(5, preset.tombstone_time, Duration::from_secs(1)),
        datagram_len_max: if is_set(6) { 127 } else { preset.datagram_len_max },
        ..preset
    }
    .tuned(|tuning| {
        tuning.anti_entropy = !is_set(0);
        if is_set(7) {
            tuning.pages_per_second_max = 1;
        }
    })
}
