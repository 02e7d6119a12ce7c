//! Key rotation, as an operator performs it: each node in turn adds a new key, then each uses it,
//! and then each removes the old one. A node that is down finds the result in its key file.

use swim_protocol::encryption::{KEY_LEN, Key, KeyError, KeyRing, NonceParams};

use super::cluster::Cluster;
use super::failure::Failure;

const STEPS_PER_ROTATION: u32 = 3;
/// How many probe intervals the operator lets pass before the old key is removed, so that the
/// packets in flight and the responses to them can still be read.
const DRAIN_INTERVALS: u32 = 2;

impl Cluster {
    /// Takes the next `steps` of an endless series of rotations, each on one node. Stops early at a
    /// frozen node, which takes no command.
    pub(super) fn rotate_keys(&mut self, steps: u8) -> Result<(), Failure> {
        if self.scenario.keys.is_none() {
            return Ok(());
        }
        for _ in 0..steps {
            let step = self.completed_key_steps();
            let next = self.processes.iter().position(|it| it.key_steps == step);
            let Some(node) = next.filter(|&it| !self.processes[it].is_frozen()) else { break };
            if node == 0 {
                self.prepare_key_step(step)?;
            }
            self.processes[node].key_steps += 1;
            let outcome = self.with_node(node, |node, now| {
                let Some((ring, mode)) = node.keys() else { return false };
                let mut ring = ring.clone();
                let unused = NonceParams { salt: 0, seconds: 0 };
                take_key_step(&mut ring, step).is_ok()
                    && node.set_keys(ring, mode, unused, now).is_ok()
            });
            self.expect("a node accepts each step of a key rotation", outcome != Some(false))?;
        }
        Ok(())
    }

    /// Returns how many steps all nodes have taken. The last node is the last to take each.
    pub(super) fn completed_key_steps(&self) -> u32 {
        self.processes.last().map_or(0, |it| it.key_steps)
    }

    /// Returns how many keys all nodes have used.
    pub(super) fn keys_used(&self) -> usize {
        1 + (self.completed_key_steps() / STEPS_PER_ROTATION) as usize
    }

    fn prepare_key_step(&mut self, step: u32) -> Result<(), Failure> {
        match step % STEPS_PER_ROTATION {
            0 => self.key_holder.add_next_key(new_key(step)),
            1 => {}
            _ => {
                // Packets in the socket of a blocked loop are still in flight.
                let blocked = self.processes.iter().map(|it| it.blocked_time()).max();
                let drain_time = DRAIN_INTERVALS * self.scenario.config.probe_interval;
                self.run_for(drain_time + blocked.unwrap_or_default())?;
            }
        }
        Ok(())
    }
}

/// Applies the step with this number to a ring that has been through all earlier ones.
pub(super) fn take_key_step(ring: &mut KeyRing, step: u32) -> Result<(), KeyError> {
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
fn new_key(step: u32) -> Key {
    let mut bytes = [0xa5; KEY_LEN];
    bytes[..4].copy_from_slice(&(step / STEPS_PER_ROTATION).to_le_bytes());
    Key::new(bytes)
}
