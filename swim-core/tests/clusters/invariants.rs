//! Properties that hold for any fault schedule. The simulator's oracle also checks its own
//! invariants after every step.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use swim_protocol::storage::MAX_LOST_PEERS;
use swim_protocol::wire::{Header, PacketWriter, Update};
use swim_protocol::{
    Accuser, Accusers, Config, Event, Identity, Incarnation, Instant, Label, Member, MemberState,
    Node, NodeId, NodeInfo, Status,
};
use swim_sim::{
    CheckLevel, Cluster, ClusterAction, EventImpliedState, Failure, Link, NodeEvent, Scenario,
    SimAddress, SimStorage, address, storage,
};
use swim_test_support::random_cases;

use crate::support::plan::{Plan, large_plan, one_key, outage, plan, plan_with, to_test_result};

const SECOND: Duration = Duration::from_secs(1);

fn any_config() -> impl Strategy<Value = Config> {
    let presets = [Config::lan(), Config::lan_fast(), Config::local()];
    // A short tombstone timeout lets schedules outlast it cheaply.
    let tombstone_timeout = Config::local().tombstone_timeout;
    prop::sample::select(
        presets.map(|preset| preset.with_tombstone_timeout(tombstone_timeout)).to_vec(),
    )
}

impl Plan {
    /// Runs the schedule and waits for convergence. Calls `check` at least once per second of the
    /// schedule.
    fn run(
        &self,
        storage: SimStorage,
        mut check: impl FnMut(&Cluster) -> Result<(), Failure>,
    ) -> Result<Cluster, Failure> {
        let mut cluster = self.cluster(self.scenario(storage));
        self.actions.iter().try_for_each(|action| apply(&mut cluster, *action, &mut check))?;
        cluster.heal_and_converge()?;
        check(&cluster)?;
        Ok(cluster)
    }

    /// Runs the schedule with encryption and the given preset, and waits for convergence.
    fn run_encrypted(&self, preset: Config, storage: SimStorage) -> Result<(), Failure> {
        let config = preset.with_tombstone_timeout(Config::local().tombstone_timeout);
        let mut cluster =
            self.cluster(Scenario { config, keys: Some(one_key), ..self.scenario(storage) });
        self.actions.iter().try_for_each(|action| cluster.apply_action(*action))?;
        cluster.heal_and_converge().map(drop)
    }
}

/// Applies one action and calls `check` afterwards. During a wait, calls `check` once per second.
fn apply(
    cluster: &mut Cluster,
    action: ClusterAction,
    check: &mut impl FnMut(&Cluster) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let ClusterAction::Wait(millis) = action else {
        cluster.apply_action(action)?;
        return check(cluster);
    };
    let mut left = Duration::from_millis(millis.into());
    while !left.is_zero() {
        let step = left.min(SECOND);
        cluster.run_for(step)?;
        check(cluster)?;
        left -= step;
    }
    Ok(())
}

const LARGE_STORAGE: SimStorage = storage::server(64, 16);

const SMALL_STORAGE: SimStorage = storage::embedded(8, 8);

/// The number of rows in a table that is too small for the cluster.
const UNDERSIZED_ROWS: usize = 4;

const UNDERSIZED_EMBEDDED: SimStorage = storage::embedded(UNDERSIZED_ROWS, 8);

const UNDERSIZED_SERVER: SimStorage = storage::server(UNDERSIZED_ROWS, 8);

const FAILURES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../proptest-regressions/invariants.txt");

proptest! {
    #![proptest_config(random_cases(50, FAILURES))]

    #[test]
    fn member_tables_converge_after_any_schedule(plan in plan()) {
        to_test_result(plan.run(SMALL_STORAGE, |_| Ok(())))?;
    }

    /// Checks liveness and accuracy; see `swim-core/sim/src/liveness_checks.rs`.
    #[test]
    fn a_cluster_behaves_like_a_new_one_after_any_schedule(
        plan in plan(),
        config in any_config(),
        storage in prop::sample::select(vec![LARGE_STORAGE, SMALL_STORAGE]),
        is_encrypted: bool,
    ) {
        let keys = is_encrypted.then_some(one_key as fn(usize) -> _);
        let mut cluster = plan.cluster(Scenario { config, keys, ..plan.scenario(storage) });
        to_test_result(plan.actions.iter().try_for_each(|action| cluster.apply_action(*action)))?;
        to_test_result(cluster.heal_and_check_guarantees())?;
    }

    /// Members that are down stay down, so nothing but time can clean up after them.
    #[test]
    fn a_cluster_comes_to_rest_after_any_schedule(
        plan in plan(),
        storage in prop::sample::select(vec![LARGE_STORAGE, storage::embedded(32, 8)]),
    ) {
        to_test_result(plan.run(storage, |_| Ok(())).and_then(check_quiescence))?;
    }

    #[test]
    fn each_repair_mechanism_suffices_alone(
        plan in plan_with(3..8, Just(Vec::new())),
        storage in prop::sample::select(vec![LARGE_STORAGE, SMALL_STORAGE]),
        repair in prop::sample::select(&Repair::ALL[..]),
    ) {
        to_test_result(check_repair(plan.scenario(storage), plan.count, repair))?;
    }

    /// The first node is a server and all others are embedded devices.
    #[test]
    fn a_server_and_devices_converge_after_any_schedule(plan in plan(), is_encrypted: bool) {
        let keys = is_encrypted.then_some(one_key as fn(usize) -> _);
        let scenario = plan.scenario(storage::embedded(16, 16));
        let mut cluster = Cluster::new(Scenario { keys, ..scenario });
        cluster.add_node_with_storage(NodeId::new(1_000), LARGE_STORAGE);
        cluster.add_nodes(plan.count - 1);
        cluster.join_all(0);
        to_test_result(plan.actions.iter().try_for_each(|action| cluster.apply_action(*action)))?;
        to_test_result(cluster.heal_and_converge())?;
    }

    /// The checks are in `swim-core/sim/src/list_oracle.rs`.
    #[test]
    fn member_lists_are_right_during_outages_and_recovery(
        plan in plan_with(3..25, prop::collection::vec(outage(), 1..4).prop_map(|it| it.concat())),
        config in any_config(),
        storage in prop::sample::select(vec![LARGE_STORAGE, storage::embedded(32, 8)]),
        is_encrypted: bool,
    ) {
        let keys = is_encrypted.then_some(one_key as fn(usize) -> _);
        let mut cluster = plan.cluster(Scenario { config, keys, ..plan.scenario(storage) });
        to_test_result(plan.actions.iter().try_for_each(|action| cluster.apply_action(*action)))?;
        to_test_result(cluster.heal_and_converge())?;
    }

    /// The list checks apply to the members that each node lists.
    #[test]
    fn partial_views_stay_right_and_reconnect_after_any_schedule(
        plan in large_plan(),
        is_encrypted: bool,
    ) {
        to_test_result(plan.run_with_partial_views(is_encrypted, |_| {}))?;
    }

    /// Regular probes alone would need about one probe interval per crashed member.
    #[test]
    fn a_few_survivors_soon_list_only_each_other(
        seed: u64,
        members in 10..64usize,
        survivors in 2..5usize,
        storage in prop::sample::select(vec![LARGE_STORAGE, storage::embedded(256, 0)]),
    ) {
        let scenario = Scenario::new("invariants", seed, storage);
        let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
        cluster.add_nodes(members);
        cluster.fill_tables();
        to_test_result(cluster.run_for(5 * SECOND))?;
        (survivors..members).for_each(|node| cluster.crash_host(node));
        to_test_result(cluster.expect_within(20 * SECOND, "only survivors are listed", |cluster| {
            let mut nodes = (0..survivors).filter_map(|node| cluster.node(node));
            nodes.all(|node| node.healthy_members(|_| true).count() == survivors)
        }))?;
    }

    #[test]
    fn a_member_that_moves_stays_live_at_any_distance(
        seed: u64,
        members in 3..8usize,
        config in prop::sample::select(vec![Config::lan(), Config::wan()]),
        rtt_percent in 1..98u32,
    ) {
        let scenario = Scenario::new("invariants", seed, LARGE_STORAGE);
        let mut cluster = Cluster::new(Scenario { config, checks_lists: true, ..scenario });
        cluster.add_nodes(members);
        cluster.network.set_distant_node(1, config.probe_timeout * rtt_percent / 100);
        cluster.join_all(0);
        to_test_result(cluster.run_until_formed())?;
        cluster.change_address(1);
        to_test_result(cluster.run_for(30 * SECOND))?;
        let is_death = |event| matches!(event, Event::MemberDead { .. });
        prop_assert!(!cluster.events().iter().any(|it| is_death(it.event)));
    }

    /// Each new node joins through the previous one, which does not have the list yet.
    #[test]
    fn a_synchronized_node_lists_all_members(
        seed: u64,
        members in 1..250usize,
        storage in prop::sample::select(vec![storage::server(256, 0), storage::embedded(256, 0)]),
        loss_permille in prop_oneof![Just(0), 0..200u16],
    ) {
        let link = Link::lan().with_loss(loss_permille);
        let scenario = Scenario::new("invariants", seed, storage);
        let mut cluster = Cluster::new(Scenario { link, checks: CheckLevel::Light, ..scenario });
        cluster.add_nodes(members);
        cluster.fill_tables();
        to_test_result(join_in_a_chain(&mut cluster, 3))?;
    }

    /// Only `MemberUpdated` may repeat a member's previous state.
    #[test]
    fn events_about_a_member_are_consistent(plan in plan()) {
        let mut cluster = plan.cluster(plan.scenario(LARGE_STORAGE));
        let mut states = ReportedStates::default();
        states.record(cluster.take_events())?;
        for &action in &plan.actions {
            // No event is emitted for rows that this action removes.
            if matches!(action, ClusterAction::Forget(..)) {
                continue;
            }
            states.reset_stopped_nodes(action, cluster.len());
            to_test_result(cluster.apply_action(action))?;
            states.record(cluster.take_events())?;
        }
        to_test_result(cluster.heal_and_converge())?;
        states.record(cluster.take_events())?;
        states.check_against(&cluster)?;
    }

    #[test]
    fn flap_damping_removes_at_most_a_third_of_any_list(plan in plan(), loss in 400..600u16) {
        let scenario = Scenario { false_deaths_forbidden: false, ..plan.scenario(LARGE_STORAGE) };
        let mut cluster = plan.cluster(scenario);
        to_test_result(cluster.run_for(5 * SECOND))?;
        cluster.network.link = Link::lan().with_loss(loss);
        let actions = [ClusterAction::Wait(60_000)].into_iter().chain(plan.actions);
        for action in actions {
            to_test_result(apply(&mut cluster, action, &mut check_flap_damping_cap))?;
        }
    }

    /// Unlike most schedules, heavy loss makes members unstable.
    #[test]
    fn a_cluster_comes_to_rest_after_heavy_loss(
        plan in plan_with(3..8, Just(Vec::new())),
        loss in 400..600u16,
    ) {
        let scenario = Scenario { false_deaths_forbidden: false, ..plan.scenario(LARGE_STORAGE) };
        let mut cluster = plan.cluster(scenario);
        cluster.network.link = Link::lan().with_loss(loss);
        to_test_result(cluster.run_for(30 * SECOND))?;
        to_test_result(cluster.heal_and_converge().and_then(|_| check_quiescence(cluster)))?;
    }

    /// The time limit of `check_crash_detection` in `liveness_checks.rs` also holds when another
    /// member is slow.
    #[test]
    fn an_unstable_member_does_not_delay_the_detection_of_another_crash(plan in plan()) {
        let plan = Plan { count: plan.count + 1, ..plan };
        let mut cluster =
            plan.cluster(Scenario { config: Config::lan(), ..plan.scenario(LARGE_STORAGE) });
        to_test_result(cluster.run_for(5 * SECOND))?;
        cluster.delay_reads(0, SECOND / 2..SECOND * 5 / 2);
        to_test_result(cluster.run_for(30 * SECOND))?;
        cluster.crash_host(1);
        let limit = (2 * plan.count as u32 + 5) * SECOND + SECOND * 11 / 2;
        let is_known = |cluster: &Cluster| {
            (2..plan.count).all(|viewer| cluster.status_seen_by(viewer, 1) == Some(Status::Dead))
        };
        prop_assert!(to_test_result(cluster.run_until(limit, is_known))?.is_some());
    }

    #[test]
    fn light_loss_makes_no_member_unstable(plan in plan(), loss in 0..=50u16) {
        let mut cluster = plan.cluster(plan.scenario(LARGE_STORAGE));
        cluster.network.link = Link::lan().with_loss(loss);
        to_test_result(apply(&mut cluster, ClusterAction::Wait(60_000), &mut |cluster| {
            let mut nodes = cluster.live_nodes().filter_map(|node| cluster.node(node));
            cluster.expect("all are stable", nodes.all(|node| !node.local().is_unstable()))
        }))?;
    }

    #[test]
    fn the_same_schedule_gives_the_same_bytes(plan in plan()) {
        let trace = || plan.run(LARGE_STORAGE, |_| Ok(())).map(|cluster| cluster.trace_hash());
        prop_assert_eq!(to_test_result(trace())?, to_test_result(trace())?);
    }

    #[test]
    fn the_send_rate_of_a_node_is_bounded(plan in plan()) {
        let mut before = Vec::new();
        let mut since = Instant::ZERO;
        to_test_result(plan.run(LARGE_STORAGE, |cluster| {
            let elapsed = cluster.now().saturating_duration_since(since);
            let seconds = elapsed.as_millis().div_ceil(1_000).max(1) as u64;
            since = cluster.now();
            before.resize(cluster.len(), (0, 0));
            for (node, (sent_before, backlog)) in before.iter_mut().enumerate() {
                let sent = cluster.node_traffic(node).bytes_out;
                // A frozen node that resumes responds at once to all requests in its backlog.
                let budget = MAX_BYTES_PER_SECOND * seconds + *backlog;
                cluster.expect("the budget is kept", sent - *sent_before <= budget)?;
                *sent_before = sent;
                *backlog = cluster.unread_bytes(node);
            }
            Ok(())
        }))?;
    }

    #[test]
    fn memory_is_bounded_for_any_schedule(plan in plan()) {
        to_test_result(plan.run(SMALL_STORAGE, |cluster| check_memory_bounds(cluster, 8)))?;
    }

    /// The tables cannot converge in this case, so only memory is checked.
    #[test]
    fn memory_is_bounded_with_more_members_than_rows(plan in plan()) {
        let plan = Plan { count: plan.count + UNDERSIZED_ROWS, starts_formed: false, ..plan };
        to_test_result(plan.overfill(UNDERSIZED_EMBEDDED))?;
        to_test_result(plan.overfill(UNDERSIZED_SERVER))?;
    }
}

impl Plan {
    fn overfill(&self, storage: SimStorage) -> Result<(), Failure> {
        // Not every member learns of a new address.
        let scenario = Scenario {
            false_deaths_forbidden: false,
            checks_lists: false,
            ..self.scenario(storage)
        };
        let mut cluster = self.cluster(scenario);
        cluster.run_for(5 * SECOND)?;
        let check = &mut |cluster: &Cluster| check_memory_bounds(cluster, UNDERSIZED_ROWS);
        self.actions.iter().try_for_each(|action| apply(&mut cluster, *action, check))
    }
}

/// Checks that flap damping excludes at most a third of the responsive members at each node, both
/// from the full list and from a filtered one.
fn check_flap_damping_cap(cluster: &Cluster) -> Result<(), Failure> {
    for node in (0..cluster.len()).filter_map(|node| cluster.node(node)) {
        for skipped in [None, Some(cluster.id(0))] {
            let filter = |member: &Member<'_, SimAddress>| Some(member.id) != skipped;
            let members = node.members().filter(filter);
            let responsive = members.filter(|member| node.health(member).is_responsive()).count();
            let removed = responsive - node.healthy_members(filter).count();
            cluster.expect("at most a third is removed", removed <= responsive / 3)?;
        }
    }
    Ok(())
}

/// Adds `count` nodes, and checks after every step that those that claim to be synchronized list
/// all original members.
fn join_in_a_chain(cluster: &mut Cluster, count: usize) -> Result<(), Failure> {
    let members = cluster.len();
    let end = cluster.now().saturating_add(60 * SECOND);
    let mut waiting = Vec::from_iter(members..members + count);
    while !waiting.is_empty() {
        let last = cluster.len() - 1;
        let is_admitted = last < members || cluster.node(last).unwrap().seed_count().joined > 0;
        // Without loss, the seed is admitted long before its joiner stops waiting for more members.
        let may_join = is_admitted || cluster.network.link.loss_permille == 0;
        if may_join && cluster.len() < members + count {
            cluster.add_nodes(1);
            cluster.join(last + 1, last);
        }
        let Some(node) = cluster.step(end)? else { return cluster.expect("all sync", false) };
        if waiting.contains(&node) && cluster.node(node).unwrap().is_synchronized() {
            let lists_all = (0..members).all(|it| cluster.status_seen_by(node, it).is_some());
            cluster.expect("a synchronized node lists all members", lists_all)?;
            waiting.retain(|&it| it != node);
        }
    }
    Ok(())
}

fn check_memory_bounds(cluster: &Cluster, max_rows: usize) -> Result<(), Failure> {
    for node in (0..cluster.len()).filter_map(|node| cluster.node(node)) {
        cluster.expect("no more rows than fit", node.members().count() <= max_rows)?;
        let kept = node.snapshot().count();
        cluster.expect("no more are looked for", kept <= max_rows + MAX_LOST_PEERS)?;
        cluster.expect("nothing is dropped", node.stats().widened().outbox_full == 0)?;
    }
    Ok(())
}

/// The maximum number of bytes that one of seven nodes may send per second. The worst of 4 000
/// schedules reached 23 205.
const MAX_BYTES_PER_SECOND: u64 = 50_000;

/// The state of each member according to the events of each node.
#[derive(Default)]
struct ReportedStates(BTreeMap<(usize, NodeId), EventImpliedState>);

impl ReportedStates {
    /// Records the events, and checks that each is consistent with the earlier ones.
    fn record(&mut self, heard: Vec<NodeEvent>) -> Result<(), TestCaseError> {
        for NodeEvent { at, node, event } in heard {
            let Some(id) = event.member() else { continue };
            let state = self.0.entry((node, id)).or_default();
            let next = state.state_after(&event);
            prop_assert!(next.is_some(), "{at:?}: node {node} heard {event:?} after {state:?}");
            *state = next.unwrap_or_default();
        }
        Ok(())
    }

    /// Clears the states of the nodes that `action` stops, because a restarted application starts
    /// from scratch.
    fn reset_stopped_nodes(&mut self, action: ClusterAction, count: usize) {
        let stopped = match action {
            ClusterAction::Crash(node)
            | ClusterAction::Kill(node)
            | ClusterAction::Restart(node, _)
            | ClusterAction::RestartAtAnotherAddress(node, _)
            | ClusterAction::RestartOnAnotherPort(node, _)
            | ClusterAction::RestartFromSnapshot(node) => [node, node],
            ClusterAction::ReuseAddress(node, former, _) => [node, former],
            _ => return,
        };
        let stopped = stopped.map(|node| usize::from(node) % count);
        self.0.retain(|(node, _), _| !stopped.contains(node));
    }

    /// Checks that the states derived from events match each node's member table.
    fn check_against(&self, cluster: &Cluster) -> Result<(), TestCaseError> {
        for ((node, id), state) in &self.0 {
            let Some(viewer) = cluster.node(*node) else { continue };
            let status = viewer.member(*id).map(|member| member.status);
            let matches = state.matches_status(status);
            prop_assert!(matches, "node {node} of {id}: {state:?}, it is {status:?}");
        }
        Ok(())
    }
}

/// The number of members in the compared tables.
const MEMBERS: u64 = 5;

/// An update about a member, in plain values that proptest can generate.
#[derive(Clone, Debug)]
struct TestUpdate {
    id: u64,
    incarnation: u16,
    status: Status,
    generation: u16,
    address: u32,
    metadata: Vec<u8>,
    accuser: u64,
}

fn any_update() -> impl Strategy<Value = TestUpdate> {
    use Status::{Alive, Dead, Left, Suspect};
    let status = prop::sample::select(vec![Alive, Suspect, Dead, Left]);
    let record = (0..3u16, 10..12u32, prop::collection::vec(0..2u8, 0..2));
    (2..2 + MEMBERS, 0..4u16, status, record, 50..56u64).prop_map(
        |(id, incarnation, status, (generation, address, metadata), accuser)| TestUpdate {
            id,
            incarnation,
            status,
            generation,
            address,
            metadata,
            accuser,
        },
    )
}

impl TestUpdate {
    /// Returns the alive update that every table receives before the test.
    fn first(id: u64) -> Self {
        let (status, address) = (Status::Alive, id as u32);
        Self { id, incarnation: 0, status, generation: 0, address, metadata: vec![], accuser: 0 }
    }

    fn update(&self, epoch: u32) -> Update<'_, SimAddress> {
        let id = NodeId::new(self.id);
        let incarnation = Incarnation::new(epoch, self.generation, self.incarnation);
        let metadata = &self.metadata;
        let address = address(self.address);
        let info = NodeInfo { metadata, ..NodeInfo::new(incarnation, address) };
        match self.status {
            Status::Alive => Update::alive(id, info),
            Status::Suspect => {
                let accusers = Accusers::single(Accuser::from(NodeId::new(self.accuser)));
                Update::from_state(
                    id,
                    MemberState { accusers, ..MemberState::new(incarnation, Status::Suspect) },
                )
            }
            status => Update::from_state(id, MemberState::new(incarnation, status)),
        }
    }
}

/// Returns a node that knows all members and has then received all `updates` at the same instant.
fn node_after_updates(
    seed: u64,
    epoch: u32,
    updates: &[TestUpdate],
) -> Node<SimAddress, SimStorage> {
    let (identity, now) = (Identity::new(NodeId::new(1), address(1)), Instant::ZERO);
    let node = Node::new(identity, Config::lan(), storage::server(64, 16), seed.into(), now);
    let mut node = node.expect("settings are valid");
    let all: Vec<_> = (2..2 + MEMBERS).map(TestUpdate::first).collect();
    for update in all.iter().chain(updates) {
        let (label, sender) = (Label::default(), NodeId::new(99));
        let header = Header { label, sender, incarnation: Incarnation::new(0, 0, 0), period: 0 };
        let mut buffer = [0; 256];
        let mut writer = PacketWriter::new(&mut buffer, &header).expect("the header fits");
        assert!(writer.write_update(&update.update(epoch)));
        let len = writer.finish();
        node.handle_datagram(address(99), &mut buffer[..len], now).expect("it is a packet");
    }
    node
}

/// Returns the rows of all other members as the node would gossip them, sorted by ID.
fn table(node: &Node<SimAddress, SimStorage>) -> Vec<Member<'_, SimAddress>> {
    let mut rows: Vec<_> = node.members().skip(1).collect();
    for row in &mut rows {
        row.status = node.gossiped_status(row.id).expect("not presumed dead");
    }
    rows.sort_unstable_by_key(|row| row.id);
    rows
}

proptest! {
    #![proptest_config(random_cases(100, FAILURES))]

    /// A member table is a product of semilattices, so only the set of received updates matters.
    /// Deaths are the exception: the death of a member that was not already suspected is downgraded
    /// to a suspicion.
    #[test]
    fn reordered_and_repeated_updates_give_equal_tables(
        updates in prop::collection::vec(any_update(), 0..24),
        order in prop::collection::vec(any::<prop::sample::Index>(), 0..48),
    ) {
        let repeated = order.iter().filter(|_| !updates.is_empty()).map(|i| i.get(&updates));
        let shuffled: Vec<_> = repeated.chain(updates.iter().rev()).cloned().collect();
        let heard = |seed, updates: &[TestUpdate]| {
            let updates = updates.iter().filter(|update| update.status != Status::Dead);
            node_after_updates(seed, 0, &updates.cloned().collect::<Vec<_>>())
        };
        let (one, other) = (heard(1, &updates), heard(2, &shuffled));
        prop_assert_eq!(table(&one), table(&other));
        let again = heard(3, &[updates.as_slice(), &updates].concat());
        prop_assert_eq!(table(&one), table(&again));
    }

    /// SWIM, section 4.2: the highest incarnation wins, and at equal incarnations the worst status
    /// wins.
    #[test]
    fn the_latest_update_about_a_member_wins(
        updates in prop::collection::vec(any_update(), 0..24),
        epoch in prop::sample::select(vec![0, 1 << 31, u32::MAX]),
    ) {
        let updates: Vec<_> = updates.into_iter().filter(|it| it.status != Status::Dead).collect();
        let node = node_after_updates(1, epoch, &updates);
        for id in 2..2 + MEMBERS {
            let about = updates.iter().filter(|update| update.id == id);
            let latest = about.map(|it| it.update(epoch).state);
            let latest = latest.map(|state| (state.incarnation, state.status)).max();
            let member = node.member(NodeId::new(id)).expect("a known member");
            let status = node.gossiped_status(member.id).expect("not presumed dead");
            let first = (Incarnation::new(epoch, 0, 0), Status::Alive);
            prop_assert_eq!((member.incarnation, status), latest.unwrap_or(first));
        }
    }

    /// Three members stay healthy and connected, regardless of what happens to the others.
    #[test]
    fn a_responsive_member_is_never_dead_at_all_nodes(
        plan in plan(),
        loss_permille in 0..200u16,
    ) {
        let actions = plan.actions.iter();
        let actions = actions.filter_map(|it| retarget_at_faulty(*it, plan.count)).collect();
        let plan = Plan { count: HEALTHY + plan.count, actions, ..plan };
        let mut cluster = plan.cluster(plan.scenario(LARGE_STORAGE));
        let met = to_test_result(cluster.run_until(60 * SECOND, Cluster::all_tables_complete))?;
        prop_assert!(met.is_some());
        cluster.network.link = Link::lan().with_loss(loss_permille);
        let check = &mut |cluster: &Cluster| {
            let any_dead = (0..HEALTHY).any(|node| is_dead_at_all_healthy_members(cluster, node));
            cluster.expect("each member is listed as live by another one", !any_dead)
        };
        for action in plan.actions.iter().flat_map(|action| [*action, ClusterAction::Wait(1_000)]) {
            to_test_result(apply(&mut cluster, action, check))?;
        }
    }
}

/// The number of members without faults.
const HEALTHY: usize = 3;

/// Retargets `action` at one of the members that may fail. Returns `None` for the kinds of action
/// that could affect the healthy members.
fn retarget_at_faulty(action: ClusterAction, count: usize) -> Option<ClusterAction> {
    let other = |node: u8| (HEALTHY + usize::from(node) % count) as u8;
    Some(match action {
        ClusterAction::Crash(node) => ClusterAction::Crash(other(node)),
        ClusterAction::Kill(node) => ClusterAction::Kill(other(node)),
        ClusterAction::Restart(node, seed) => ClusterAction::Restart(other(node), seed),
        ClusterAction::Freeze(node, millis) => ClusterAction::Freeze(other(node), millis),
        ClusterAction::Leave(node) => ClusterAction::Leave(other(node)),
        ClusterAction::Rejoin(node) => ClusterAction::Rejoin(other(node)),
        ClusterAction::SetMetadata(node, byte) => ClusterAction::SetMetadata(node, byte),
        ClusterAction::Wait(millis) => ClusterAction::Wait(millis),
        _ => return None,
    })
}

/// Returns `true` if no other healthy member lists `node` as live.
fn is_dead_at_all_healthy_members(cluster: &Cluster, node: usize) -> bool {
    (0..HEALTHY)
        .filter(|&other| other != node)
        .all(|other| cluster.status_seen_by(other, node).is_none_or(|status| !status.is_live()))
}

/// Checks that all temporary state expires, and that only probes and searches for lost peers go on.
fn check_quiescence(mut cluster: Cluster) -> Result<(), Failure> {
    // A node that reclaims its ID may have no working seed left.
    cluster.run_for(60 * SECOND)?;
    cluster.heal_and_converge()?;
    cluster.run_for(2 * Config::local().tombstone_timeout + 120 * SECOND)?;
    cluster.expect("all agree on every field", cluster.all_see_the_truth())?;
    let count = cluster.live_nodes().count();
    // A sole survivor cannot tell that the others are gone.
    for node in cluster.live_nodes().filter_map(|it| cluster.node(it)).filter(|_| count > 1) {
        cluster.expect("tombstones expire", node.members().count() == count)?;
        cluster.expect("all are healthy", node.healthy_members(|_| true).count() == count)?;
        cluster.expect("local health recovers", node.health_score() == 0 && !node.is_isolated())?;
        cluster
            .expect("the list is complete", node.is_synchronized() && !node.has_partial_view())?;
    }
    let work =
        |it: &Cluster| it.sum_stat(|it| it.updates_applied + it.refutations + it.digest_mismatches);
    let before = work(&cluster);
    cluster.take_events();
    cluster.run_for(30 * SECOND)?;
    cluster.expect("nothing changes", work(&cluster) == before)?;
    cluster.expect(
        "nothing is reported",
        !cluster.events().iter().any(|it| it.event.member().is_some()),
    )
}

/// Mechanisms that normally cover for each other, and so would hide each other's bugs.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Repair {
    Gossip,
    AntiEntropy,
    Seeds,
    LostPeers,
}

impl Repair {
    const ALL: [Self; 4] = [Self::Gossip, Self::AntiEntropy, Self::Seeds, Self::LostPeers];
}

fn check_repair(mut scenario: Scenario, count: usize, repair: Repair) -> Result<(), Failure> {
    scenario.checks_lists = false;
    scenario.config = scenario.config.with_tuning(|it| it.anti_entropy = repair != Repair::Gossip);
    if repair != Repair::LostPeers {
        scenario.config.reconnect_interval = Duration::ZERO;
    }
    let mut cluster = Cluster::new(scenario);
    cluster.add_nodes(count);
    cluster.fill_tables();
    if repair == Repair::Seeds {
        cluster.join_all(0);
    }
    cluster.run_for(10 * SECOND)?;
    let limit = match repair {
        Repair::Gossip => {
            assert!(cluster.set_metadata(1, b"new"));
            // Probes would need one interval for each member.
            scenario.config.probe_interval / 2
        }
        Repair::AntiEntropy => {
            assert!(cluster.forget_member(1, 2) && cluster.forget_member(2, 1));
            30 * SECOND
        }
        Repair::Seeds | Repair::LostPeers => {
            cluster.network.partition(&[&[1, 2]]);
            cluster.run_for(scenario.config.tombstone_timeout + 60 * SECOND)?;
            cluster.network.heal_partitions();
            100 * SECOND
        }
    };
    cluster.expect_within(limit, "one mechanism repairs the tables", Cluster::all_see_the_truth)
}

#[test]
fn relays_probe_an_unlisted_target_for_a_multi_homed_member() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 7000181214971876599,
        count: 7,
        starts_formed: true,
        distant: Some(0),
        multi_homed: Some(0),
        actions: vec![
            Heal,
            Kill(109),
            Partition(14),
            Wait(23987),
            Crash(242),
            Wait(4210),
            OutlastTombstones,
            Heal,
            Crash(138),
            Mute(48),
            SaveSnapshot(134),
            Wait(4448),
            Block(102, 160),
            Wait(4848),
            Freeze(230, 23821),
        ],
    };
    plan.run(SMALL_STORAGE, |_| Ok(())).map(drop)
}

#[test]
fn a_restarted_node_does_not_trust_the_accusation_of_its_previous_process() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 642347232046664110,
        count: 5,
        starts_formed: true,
        distant: None,
        multi_homed: None,
        actions: vec![
            AddDuplicateId(95, 106),
            Mute(216),
            Wait(1496),
            RestartOnAnotherPort(77, 65),
            Wait(2238),
            CrashAllBut(52, 1),
            Restart(31, 0),
            RestartOnAnotherPort(215, 17),
            JumpClock(28, -6561),
            Crash(2),
        ],
    };
    plan.run(SMALL_STORAGE, |_| Ok(())).map(drop)
}

#[test]
fn a_closed_port_of_the_previous_process_does_not_prove_a_death() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 16158377352038633357,
        count: 6,
        starts_formed: true,
        distant: None,
        multi_homed: Some(1),
        actions: vec![
            AddDuplicateId(35, 41),
            Mute(108),
            CrashAllBut(82, 1),
            Restart(218, 25),
            Restart(192, 0),
            Wait(5639),
            RestartOnAnotherPort(213, 152),
            Mute(54),
            Wait(12839),
            Restart(88, 89),
            Wait(38541),
            Wait(42875),
            OutlastTombstones,
            RestartOnAnotherPort(81, 213),
        ],
    };
    plan.run_encrypted(Config::lan_fast(), SMALL_STORAGE)
}

#[test]
fn a_relay_that_sent_its_nack_too_early_confirms_the_suspicion() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 15288612503734718094,
        count: 18,
        starts_formed: true,
        distant: Some(1),
        multi_homed: Some(0),
        actions: vec![Partition(5), LeaveAndExit(79), Wait(1954), Heal, Wait(500)],
    };
    plan.run_encrypted(Config::lan(), LARGE_STORAGE)
}

#[test]
fn a_crash_is_reported_after_an_isolation_that_ends_just_before_its_timeout() -> Result<(), Failure>
{
    use ClusterAction::*;
    let plan = Plan {
        seed: 10502512906353822111,
        count: 3,
        starts_formed: true,
        distant: Some(1),
        multi_homed: None,
        actions: vec![
            Crash(50),
            RestartAtAnotherAddress(82, 43),
            Wait(8626),
            Wait(10014),
            Wait(7298),
            Wait(9835),
        ],
    };
    plan.run(LARGE_STORAGE, |_| Ok(())).map(drop)
}

#[test]
fn an_isolated_node_does_not_look_for_a_member_that_has_left() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 6623284428459333402,
        count: 7,
        starts_formed: true,
        distant: Some(1),
        multi_homed: None,
        actions: vec![
            Wait(14641),
            AddDuplicateId(50, 240),
            Wait(37518),
            OutlastTombstones,
            Wait(4545),
            CrashAllBut(205, 152),
            Leave(240),
        ],
    };
    plan.run(storage::embedded(32, 8), |_| Ok(())).and_then(check_quiescence)
}

#[test]
fn a_member_that_restarts_while_its_seed_is_mute_is_admitted() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 3090375018130247328,
        count: 3,
        starts_formed: true,
        distant: Some(0),
        multi_homed: Some(1),
        actions: vec![Restart(235, 203), Mute(227), Leave(120), Wait(13241)],
    };
    plan.run(SMALL_STORAGE, |_| Ok(())).map(drop)
}

#[test]
fn the_loser_of_an_id_conflict_does_not_bring_back_forgotten_members() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 16246061299555388537,
        count: 3,
        starts_formed: false,
        distant: None,
        multi_homed: None,
        actions: vec![AddDuplicateId(184, 68), Wait(36281), Leave(96)],
    };
    plan.run(LARGE_STORAGE, |_| Ok(())).and_then(check_quiescence)
}

#[test]
fn the_loser_of_an_id_conflict_notices_that_the_winner_has_restarted() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 8079641905448303079,
        count: 3,
        starts_formed: false,
        distant: None,
        multi_homed: None,
        actions: vec![
            Rejoin(121),
            ReuseAddress(254, 117, 203),
            AddDuplicateId(101, 244),
            Wait(11058),
            Wait(8819),
            Restart(195, 152),
            Wait(12881),
            Wait(21397),
        ],
    };
    plan.run(storage::embedded(32, 8), |_| Ok(())).and_then(check_quiescence)
}

#[test]
fn a_cluster_with_two_copies_comes_to_rest() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 18442825457605706918,
        count: 6,
        starts_formed: false,
        distant: None,
        multi_homed: None,
        actions: vec![
            AddDuplicateId(236, 217),
            Wait(43005),
            AddDuplicateId(4, 223),
            OutlastTombstones,
            OutlastTombstones,
            OutlastTombstones,
            Wait(37619),
        ],
    };
    plan.run(LARGE_STORAGE, |_| Ok(())).and_then(check_quiescence)
}

#[test]
fn nacks_from_a_reused_address_do_not_delay_an_isolation() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 4863849369687725132,
        count: 6,
        starts_formed: true,
        distant: None,
        multi_homed: Some(0),
        actions: vec![
            RestartFromSnapshot(148),
            Wait(9406),
            AddDuplicateId(235, 92),
            Mute(96),
            Leave(151),
            Freeze(255, 26635),
            Wait(8571),
            Wait(16972),
            Wait(12575),
            CrashAllBut(158, 197),
            ReuseAddress(161, 163, 226),
            OutlastTombstones,
        ],
    };
    plan.run(SMALL_STORAGE, |_| Ok(())).map(drop)
}

#[test]
fn a_restarted_member_refutes_a_late_sleep_of_its_previous_process() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 1538993919254132430,
        count: 5,
        starts_formed: true,
        distant: None,
        multi_homed: None,
        actions: vec![
            Mute(239),
            Wait(10539),
            Wait(19841),
            Leave(7),
            Freeze(101, 27893),
            Restart(179, 60),
            Sleep(85, 132),
            Restart(60, 146),
            Crash(128),
        ],
    };
    plan.run(SMALL_STORAGE, |_| Ok(())).map(drop)
}

#[test]
fn a_device_does_not_replace_a_live_process_with_an_earlier_one() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 5551388896605740239,
        count: 4,
        starts_formed: true,
        distant: Some(1),
        multi_homed: None,
        actions: vec![
            OutlastTombstones,
            Block(91, 4),
            DelayReads(186, 128),
            Forget(11, 102),
            Wait(5246),
            ChangeAddress(54),
            Freeze(211, 27651),
            Wait(11270),
            Wait(6167),
            RestartOnAnotherPort(101, 109),
            AddDuplicateId(56, 72),
            RestartAtAnotherAddress(22, 164),
            Restart(249, 230),
        ],
    };
    plan.run_encrypted(Config::lan(), SMALL_STORAGE)
}

/// The second restart has no seed, so only pings to the lost peer can reconnect the two members.
#[test]
fn a_member_that_restarts_without_a_seed_is_found_after_a_one_way_outage() -> Result<(), Failure> {
    use ClusterAction::*;
    let plan = Plan {
        seed: 6912052776074859795,
        count: 3,
        starts_formed: false,
        distant: None,
        multi_homed: None,
        actions: vec![
            Wait(500),
            ReuseAddress(1, 1, 0),
            Mute(0),
            LeaveAndExit(2),
            Wait(5025),
            Restart(1, 1),
        ],
    };
    plan.run(LARGE_STORAGE, |_| Ok(())).map(drop)
}
