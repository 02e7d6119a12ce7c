//! Key rotation, as an operator performs it: each node in turn adds a new key, then each uses it,
//! and then each removes the old one. A node that is down finds the result in its key file.

use swim_protocol::encryption::NonceParams;

use crate::engine::cluster::Cluster;
use crate::engine::failure::Failure;
use crate::engine::keys::{STEPS_PER_ROTATION, new_key, take_key_step};

/// How many probe intervals the operator lets pass before the old key is removed, so that the
/// packets in flight and the responses to them can still be read.
const DRAIN_INTERVALS: u32 = 2;

impl Cluster {
    /// Takes the next `steps` of an endless series of rotations, each on one node. Stops early at a
    /// frozen node, which takes no command.
    pub(crate) fn rotate_keys(&mut self, steps: u8) -> Result<(), Failure> {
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

    fn prepare_key_step(&mut self, step: u32) -> Result<(), Failure> {
        match step % STEPS_PER_ROTATION {
            0 => self.key_holder.add_next_key(new_key(step)),
            1 => {}
            _ => {
                // Packets in the socket of a blocked loop are still in flight.
                let blocked = self.processes.iter().map(|it| it.blocked_time()).max();
                let drain_time = DRAIN_INTERVALS * self.scenario.config.probe_interval;
                // So are those that wait for a connection.
                let rtts = 2 * self.network.second_channel.handshake_rtts();
                let drain_time = drain_time + rtts * self.limits.max_rtt;
                self.run_for(drain_time + blocked.unwrap_or_default())?;
            }
        }
        Ok(())
    }
}
