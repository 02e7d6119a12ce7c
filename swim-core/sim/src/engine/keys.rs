//! The nodes' key files. A process starts with the keys that all rotations so far have left there.

use swim_protocol::Instant;
use swim_protocol::encryption::{KEY_LEN, Key, KeyError, KeyRing};

use super::cluster::Cluster;
use super::cluster_key_cipher::nonce_params;
use crate::scenario::SimNode;

pub(crate) const STEPS_PER_ROTATION: u32 = 3;

impl Cluster {
    /// Installs the scenario's encryption keys on a node.
    pub(crate) fn install_keys(
        &mut self,
        mut node: SimNode,
        index: usize,
        now: Instant,
    ) -> Option<SimNode> {
        let Some(keys) = self.scenario.keys else { return Some(node) };
        let (mut ring, encryption_mode) = keys(index);
        self.key_holder.set_keys_if_missing(&ring, self.now);
        for step in 0..self.processes[index].key_steps {
            take_key_step(&mut ring, step).ok()?;
        }
        let mut nonces = nonce_params(self.rng.next_u64(), self.now);
        let lead = self.processes[index].wall_clock_lead;
        nonces.seconds = lead.map_or(0, |lead| nonces.seconds.saturating_add(lead));
        node.set_keys(ring, encryption_mode, nonces, now).ok()?;
        Some(node)
    }

    /// Returns how many steps all nodes have taken. The last node is the last to take each.
    pub(crate) fn completed_key_steps(&self) -> u32 {
        self.processes.last().map_or(0, |it| it.key_steps)
    }

    /// Returns how many keys all nodes have used.
    pub(crate) fn keys_used(&self) -> usize {
        1 + (self.completed_key_steps() / STEPS_PER_ROTATION) as usize
    }
}

/// Applies the step with this number to a ring that has been through all earlier ones.
pub(crate) fn take_key_step(ring: &mut KeyRing, step: u32) -> Result<(), KeyError> {
    let key = new_key(step);
    match step % STEPS_PER_ROTATION {
        0 => ring.add(key),
        1 => ring.use_key(key.id()),
        _ => {
            let old: Vec<_> = ring.ids().filter(|&id| id != key.id()).collect();
            old.into_iter().try_for_each(|id| ring.remove(id))
        }
    }
}

/// Returns the key that the rotation with this step introduces.
pub(crate) fn new_key(step: u32) -> Key {
    let mut bytes = [0xa5; KEY_LEN];
    bytes[..4].copy_from_slice(&(step / STEPS_PER_ROTATION).to_le_bytes());
    Key::new(bytes)
}
