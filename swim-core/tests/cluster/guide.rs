//! The example of `docs/testing.md`, which must find its planted bug. The guide omits the lines
//! that are marked `// test only`.

use std::collections::BTreeSet;

use proptest::prelude::*;
use swim_protocol::{Event, NodeId, layer::Layer};
use swim_sim::{SimAddress, SimContext, SimStorage, schedules};
use swim_test_support::random_cases; // test only

/// The application: the peers to which a process sends requests.
#[derive(Default)]
struct Peers(BTreeSet<NodeId>);

impl Layer<SimAddress, SimStorage> for Peers {
    fn handle_event(&mut self, _: &mut SimContext<'_>, event: &Event<SimAddress>) {
        match *event {
            Event::MemberJoined(id) => _ = self.0.insert(id),
            Event::MemberDead { id, .. } | Event::MemberForgotten(id) => _ = self.0.remove(&id),
            _ => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { // test only
        failure_persistence: None, ..random_cases(100, "") // test only
    })] // test only
    #[should_panic(expected = "expected: the peers are the running members")] // test only
    #[test]
    fn peers_are_the_running_members(schedule in schedules(3..=5)) {
        let cluster =
            schedule.run_with(|cluster| cluster.set_layer_factory(|_, _| Peers::default()))?;
        for node in cluster.live_nodes() {
            let others = cluster.live_nodes().filter(|&other| other != node);
            let running: BTreeSet<_> = others.map(|other| cluster.id(other)).collect();
            let peers = cluster.layer::<Peers>(node).unwrap();
            cluster.expect("the peers are the running members", peers.0 == running)?;
        }
    }
}
