//! Generates node configurations from the fuzzer's input.

use core::time::Duration;

use swim_protocol::Config;
use swim_protocol::encryption::EncryptionMode;

use crate::FuzzInput;

/// Picks an encryption mode. Half of all inputs select no encryption.
pub fn random_encryption_mode(bytes: &mut FuzzInput<'_>) -> Option<EncryptionMode> {
    bytes.choose(&[
        None,
        Some(EncryptionMode::Require),
        None,
        Some(EncryptionMode::Send),
        None,
        Some(EncryptionMode::Accept),
    ])
}

/// Returns whether `address` is on the allow list that all fuzzed nodes use.
pub fn is_address_allowed(address: &u16) -> bool {
    address % 32 != 11
}

/// Generates a valid random configuration.
pub fn random_config(bytes: &mut FuzzInput<'_>) -> Config {
    let presets = [Config::lan(), Config::lan_fast(), Config::local(), Config::radio()];
    let preset = bytes.choose(&presets);
    let [short, medium, long] = [50, 1_000, 30_000].map(Duration::from_millis);
    let usual = preset.pause_tolerance;
    let pause_tolerance = bytes.choose(&[usual, usual, short, medium, long]);
    let switches = bytes.read_u8();
    let is_set = |bit: u8| switches >> bit & 1 == 1;
    let pick = |bit: u8, left: Duration, right: Duration| if is_set(bit) { right } else { left };
    preset
        .with_pause_tolerance(pause_tolerance)
        .with_distrust_icmp(is_set(1) && is_set(2))
        .with_isolation_timeout(pick(
            1,
            pick(2, preset.isolation_timeout, Duration::MAX),
            Duration::ZERO,
        ))
        .with_key_hints_to_unknown_nodes(true)
        .with_reconnect_interval(pick(3, preset.reconnect_interval, Duration::ZERO))
        .with_gossip_interval(pick(4, preset.gossip_interval, Duration::ZERO))
        .with_tombstone_timeout(pick(5, preset.tombstone_timeout, Duration::from_secs(1)))
        .with_max_datagram_len(if is_set(6) { 127 } else { preset.max_datagram_len })
        .with_tuning(|tuning| {
            tuning.anti_entropy = !is_set(0);
            if is_set(7) {
                tuning.max_pages_per_second = 1;
            }
        })
}
