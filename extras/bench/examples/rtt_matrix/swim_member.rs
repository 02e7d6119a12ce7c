//! A swim node as a [`Member`].

use std::net::SocketAddr;
use std::time::Duration;

use swim_protocol::storage::Growable;
use swim_protocol::{Config, Event, Identity, Instant, Node, NodeId};

use crate::cluster::{Input, Member, Output};
use crate::network::{SEEDS, address_of, host_of};

const MAX_DATAGRAM_LEN: usize = 1_400;

pub fn start(host: usize, epoch: u32, config: Config) -> Node<SocketAddr, Growable> {
    let identity = Identity::new(NodeId::from_name(&format!("host-{host}")), address_of(host));
    let node = Node::new(
        identity.with_epoch(epoch),
        config,
        Growable::default(),
        host as _,
        Instant::ZERO,
    );
    let mut node = node.expect("the presets are valid");
    for seed in SEEDS.into_iter().filter(|&seed| seed != host) {
        node.add_seed(address_of(seed), Instant::ZERO).expect("there are few seeds");
    }
    node
}

impl Member for Node<SocketAddr, Growable> {
    fn handle(&mut self, input: Input, now: Duration) -> Output {
        let now = Instant::ZERO + now;
        match input {
            Input::Packet { from, mut bytes } => _ = self.handle_datagram(from, &mut bytes, now),
            Input::Timeout => self.handle_timeout(now),
            Input::Change(value) => self.set_metadata(&value.to_le_bytes(), now).expect("it fits"),
        }
        let mut output = Output::default();
        while let Some(event) = self.poll_event() {
            let Some(member) = event.member().and_then(|id| self.member(id)) else { continue };
            let Some(address) = member.address else { continue };
            if let Event::MemberDead { .. } = event {
                output.deaths.push(address);
            } else if let Ok(value) = member.metadata.try_into() {
                output.changes.push((host_of(address), u64::from_le_bytes(value)));
            }
        }
        let mut buffer = [0; MAX_DATAGRAM_LEN];
        while let Some(transmit) = self.poll_transmit(now, &mut buffer) {
            output.packets.push((transmit.to, buffer[..transmit.len].to_vec()));
        }
        output.deadline = self.poll_timeout().map(|at| at - Instant::ZERO);
        output
    }
}
