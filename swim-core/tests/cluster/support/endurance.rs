//! A model for long sequences of operations on a small encrypted cluster of devices.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use proptest::prelude::*;
use swim_protocol::Status;
use swim_protocol::storage::EmbeddedLimits;
use swim_sim::{Cluster, Failure, Scenario, SimAddress, address, one_key, storage};

const SECOND: Duration = Duration::from_secs(1);
pub const MEMBERS: usize = 4;

#[derive(Clone, Copy, Debug)]
pub enum Operation {
    SetMetadata,
    ChangeAddress,
    Sleep,
    LeaveAndRejoin,
    Restart,
    CrashAndRemove,
    ProbeIndirectly,
    RotateKey,
    ToggleSeed,
}

pub const OPERATIONS: [Operation; 9] = [
    Operation::SetMetadata,
    Operation::ChangeAddress,
    Operation::Sleep,
    Operation::LeaveAndRejoin,
    Operation::Restart,
    Operation::CrashAndRemove,
    Operation::ProbeIndirectly,
    Operation::RotateKey,
    Operation::ToggleSeed,
];

/// Picks only a few kinds of operation, so that each one occurs often (swarm testing, Groce et al.,
/// ISSTA 2012).
pub fn steps<T: Clone + Debug + 'static>(
    all: Vec<T>,
) -> impl Strategy<Value = Vec<(T, usize, u8)>> {
    prop::sample::subsequence(all, 1..4).prop_flat_map(|kinds| {
        prop::collection::vec((prop::sample::select(kinds), 1..MEMBERS, any::<u8>()), 1..80)
    })
}

/// A member's generation, address and metadata.
type VisibleRow = (u16, Option<SimAddress>, Vec<u8>);

pub struct Model {
    pub cluster: Cluster,
    /// The seeds of node 0, which is never the subject of an operation.
    seeds: BTreeSet<u32>,
}

impl Model {
    /// Forms the cluster. `install_layer` is called while it is empty.
    pub fn new(seed: u64, install_layer: fn(&mut Cluster)) -> Result<Self, Failure> {
        let mut cluster = Cluster::new(Scenario {
            keys: Some(one_key),
            ..Scenario::new("endurance", seed, storage::embedded(8, 8))
        });
        install_layer(&mut cluster);
        cluster.add_nodes(MEMBERS);
        cluster.join_all(0);
        cluster.run_until_formed()?;
        Ok(Self { cluster, seeds: BTreeSet::new() })
    }

    /// Runs an operation on `node`, and checks that all members learn its result through an event.
    pub fn step(
        &mut self,
        node: usize,
        operation: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let before = self.visible_rows(node);
        self.cluster.take_events();
        operation(self)?;
        self.cluster.run_for(SECOND)?;
        self.cluster.expect_within(5 * SECOND, "all see the result", Cluster::all_see_the_truth)?;
        let subject = Some(self.cluster.id(node));
        for (viewer, row) in self.visible_rows(node).into_iter().enumerate() {
            let mut events = self.cluster.events().iter();
            let is_told = events.any(|it| it.node == viewer && it.event.member() == subject);
            let is_reported = viewer == node || is_told || row == before[viewer];
            self.cluster.expect("a change has an event", is_reported)?;
        }
        Ok(())
    }

    /// Returns the row of `node` in each table.
    fn visible_rows(&self, node: usize) -> Vec<Option<VisibleRow>> {
        let row = |viewer| {
            let member = self.cluster.node(viewer)?.member(self.cluster.id(node))?;
            Some((member.generation, member.address, member.metadata.to_vec()))
        };
        (0..MEMBERS).map(row).collect()
    }

    pub fn apply(&mut self, operation: Operation, node: usize, value: u8) -> Result<(), Failure> {
        let cluster = &mut self.cluster;
        let id = cluster.id(node);
        match operation {
            Operation::SetMetadata => assert!(cluster.set_metadata(node, &[value])),
            Operation::ChangeAddress => cluster.change_address(node),
            Operation::Sleep => {
                assert!(cluster.sleep(node, 10 * SECOND));
                self.expect_no_suspicion(10 * SECOND)?;
            }
            Operation::LeaveAndRejoin => {
                cluster.leave(node);
                self.expect_status(node, Status::Left)?;
                self.cluster.rejoin(node);
            }
            Operation::Restart => self.restart(node),
            Operation::CrashAndRemove => {
                cluster.crash_host(node);
                self.expect_status(node, Status::Dead)?;
                self.cluster.with_node(0, |it, now| it.force_leave(id, now).unwrap());
                self.expect_status(node, Status::Left)?;
                self.restart(node);
            }
            Operation::ProbeIndirectly => {
                cluster.network.block_link(0, node);
                self.expect_no_suspicion(5 * SECOND)?;
                self.cluster.network.heal_partitions();
            }
            Operation::RotateKey => self.rotate_key()?,
            Operation::ToggleSeed => self.toggle_seed(1_000 + u32::from(value % 8)),
        }
        Ok(())
    }

    fn restart(&mut self, node: usize) {
        self.cluster.restart(node);
        assert!(self.cluster.join(node, 0));
    }

    /// Lets each member add a new key, use it, and remove the old one.
    fn rotate_key(&mut self) -> Result<(), Failure> {
        let before = self.cluster.sum_stat(|it| it.suspected);
        for _ in 0..3 * MEMBERS {
            self.cluster.apply(&swim_sim::Operation::RotateKeys { steps: 1 })?;
            self.cluster.run_for(SECOND / 2)?;
        }
        let is_unnoticed = self.cluster.sum_stat(|it| it.suspected) == before;
        self.cluster.expect("a key rotation makes no member a suspect", is_unnoticed)
    }

    fn toggle_seed(&mut self, seed: u32) {
        let was_seed = self.seeds.remove(&seed);
        let fits = !was_seed && self.seeds.len() < EmbeddedLimits::MAX_SEEDS;
        self.seeds.extend(fits.then_some(seed));
        self.cluster.with_node(0, |node, now| {
            assert_eq!(node.remove_seed(address(seed)).is_ok(), was_seed);
            assert!(was_seed || node.add_seed(address(seed), now).is_ok() == fits);
        });
    }

    fn expect_status(&mut self, node: usize, status: Status) -> Result<(), Failure> {
        self.cluster.expect_within(20 * SECOND, "all learn of the departure", |cluster| {
            (0..MEMBERS).all(|it| it == node || cluster.status_seen_by(it, node) == Some(status))
        })
    }

    fn expect_no_suspicion(&mut self, duration: Duration) -> Result<(), Failure> {
        let before = self.cluster.sum_stat(|it| it.suspected);
        self.cluster.run_for(duration)?;
        self.cluster
            .expect("no member is suspected", self.cluster.sum_stat(|it| it.suspected) == before)
    }
}
