//! The recipes of `docs/operations.md` for networks that are not a full mesh. The tests print their
//! times with `--nocapture`.

use std::ops::Range;
use std::time::Duration;

use swim_protocol::driver::AddressPredicate;
use swim_protocol::{Event, Status};
use swim_sim::{
    CheckLevel, Cluster, Failure, IcmpReaders, Scenario, SimStorage, storage, test_rng_seeds,
};

const MINUTE: Duration = Duration::from_secs(60);
const DEVICES: usize = 100;

/// Servers that reach all members, and segments of devices that reach only each other besides.
#[derive(Clone, Copy)]
struct Layout {
    servers: usize,
    segment_len: usize,
    device: SimStorage,
    has_allow_lists: bool,
}

#[test]
fn segments_with_allow_lists_report_crashes() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..1) {
        let layout = Layout::segments(2, storage::embedded(16, 0));
        let mut cluster = layout.form("segments_with_allow_lists_report_crashes", seed)?;
        expect_report(&mut cluster, "a device in a segment", 2..3, MINUTE)?;
        expect_report(&mut cluster, "a segment of boards", 3..12, 3 * MINUTE)?;
        expect_report(&mut cluster, "a server of segments", 0..1, MINUTE)?;
    }
    Ok(())
}

/// Among boards, a server also sweeps, because they cannot reconcile. These devices can, so only a
/// repeated probe finds the crash.
#[test]
#[ignore = "slow"]
fn the_crash_of_a_whole_segment_needs_no_witness() -> Result<(), Failure> {
    let name = "the_crash_of_a_whole_segment_needs_no_witness";
    for seed in test_rng_seeds(0..1) {
        let mut cluster = Layout::segments(2, storage::server(16, 0)).form(name, seed)?;
        expect_report(&mut cluster, "a segment of hosts", 2..12, 10 * MINUTE)?;

        let layout = Layout { segment_len: 1, ..Layout::segments(1, storage::server(16, 0)) };
        let mut cluster = layout.form(name, seed)?;
        expect_report(&mut cluster, "the only device of a segment", 1..2, 4 * MINUTE)?;
    }
    Ok(())
}

#[test]
fn a_star_with_small_tables_reports_crashes() -> Result<(), Failure> {
    for seed in test_rng_seeds(0..1) {
        for servers in [1, 3] {
            let device = storage::embedded(servers + 1, 0);
            let layout = Layout { servers, segment_len: 1, device, has_allow_lists: false };
            let mut cluster = layout.form("a_star_with_small_tables_reports_crashes", seed)?;
            // Two probes of one member are up to two passes apart.
            expect_report(&mut cluster, "a device in a star", servers..servers + 1, 4 * MINUTE)?;
            expect_report(&mut cluster, "a server of a star", 0..1, MINUTE)?;
        }
    }
    Ok(())
}

/// Crashes the `members`, and runs until no other member lists any of them.
fn expect_report(
    cluster: &mut Cluster,
    what: &'static str,
    members: Range<usize>,
    limit: Duration,
) -> Result<(), Failure> {
    let crashed_at = cluster.now();
    members.clone().for_each(|member| cluster.crash_host(member));
    cluster
        .expect_within(limit, what, |it| !members.clone().any(|member| is_listed(it, member)))?;
    println!("{what}: {:.0?}", cluster.now() - crashed_at);
    Ok(())
}

fn is_listed(cluster: &Cluster, member: usize) -> bool {
    cluster.statuses_seen_by_peers(member).any(|(_, status)| status.is_some_and(Status::is_live))
}

impl Layout {
    fn segments(servers: usize, device: SimStorage) -> Self {
        Self { servers, segment_len: 10, device, has_allow_lists: true }
    }

    fn form(self, name: &'static str, seed: u64) -> Result<Cluster, Failure> {
        let scenario = Scenario::new(name, seed, storage::server(128, 0));
        let mut cluster = Cluster::new(Scenario {
            icmp: IcmpReaders::None,
            checks: CheckLevel::Light,
            ..scenario
        });
        for _ in 0..self.servers {
            // A prober prefers relays outside its own subnet.
            if self.has_allow_lists {
                cluster.network.start_subnet();
            }
            cluster.add_nodes(1);
        }
        for device in 0..DEVICES {
            if self.has_allow_lists && device % self.segment_len == 0 {
                cluster.network.start_subnet();
            }
            let id = cluster.random_id();
            cluster.add_node_with_storage(id, self.device);
        }
        for device in self.servers..cluster.len() {
            self.confine(&mut cluster, device);
        }
        (0..self.servers).for_each(|server| cluster.join_all(server));
        cluster.run_for(2 * MINUTE)?;
        cluster.take_events();
        cluster.run_for(MINUTE)?;
        let suspects =
            cluster.events().iter().any(|it| matches!(it.event, Event::MemberSuspected(_)));
        let healthy = cluster.node(0).unwrap().healthy_members(|_| true).count();
        cluster.expect("all members stay healthy", !suspects && healthy == cluster.len())?;
        let are_ready = cluster.live_nodes().all(|it| cluster.node(it).unwrap().is_synchronized());
        cluster.expect("all members are ready", are_ready)?;
        Ok(cluster)
    }

    fn confine(self, cluster: &mut Cluster, device: usize) {
        let mut allowed = Vec::new();
        for peer in 0..cluster.len() {
            if peer < self.servers || self.segment(peer) == self.segment(device) {
                allowed.push(cluster.address(peer));
            } else {
                cluster.network.block_link(device, peer);
            }
        }
        if self.has_allow_lists {
            let filter = AddressPredicate::from_closure(move |address| allowed.contains(address));
            cluster.with_node(device, |node, _| node.set_address_filter(filter));
        }
    }

    fn segment(self, device: usize) -> usize {
        (device - self.servers) / self.segment_len
    }
}
