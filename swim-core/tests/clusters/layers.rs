//! An application's own layer in the simulator.

use std::time::Duration;

use swim_protocol::layer::{Layer, WritePacket};
use swim_protocol::storage::Storage;
use swim_protocol::{Address, Event, Instant, Node, Transmit};
use swim_sim::{Cluster, Failure, Scenario, storage};

#[derive(Default)]
struct EventCounter {
    events: usize,
    events_at_last_poll: usize,
}

impl<A: Address, S: Storage> Layer<A, S> for EventCounter {
    fn handle_event(&mut self, _: &Node<A, S>, _: &Event<A>) {
        self.events += 1;
    }

    fn poll_transmit(&mut self, _: Instant, _: &mut WritePacket<'_, A>) -> Option<Transmit<A>> {
        self.events_at_last_poll = self.events;
        None
    }
}

#[test]
fn a_layer_can_send_at_once_in_response_to_an_event() -> Result<(), Failure> {
    let name = "a_layer_can_send_at_once_in_response_to_an_event";
    let mut cluster = Cluster::new(Scenario::new(name, 1, storage::server(4, 0)));
    cluster.set_layer_factory(|_, _| EventCounter::default());
    cluster.add_nodes(3);
    cluster.join_all(0);
    for _ in 0..2_000 {
        cluster.run_for(Duration::from_millis(1))?;
        let layer = cluster.layer::<EventCounter>(0).unwrap();
        assert_eq!(layer.events_at_last_poll, layer.events);
    }
    assert!(cluster.layer::<EventCounter>(0).unwrap().events >= 2);
    Ok(())
}
