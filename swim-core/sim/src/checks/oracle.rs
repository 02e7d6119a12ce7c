//! The test oracle, which checks the safety invariants of a simulated cluster.
//!
//! The oracle compares the ground truth (existing IDs, healthy nodes, incarnations) with
//! observations (table rows, packets, deadlines). The cost of a check does not depend on the table
//! size.

use core::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use swim_protocol::storage::Storage;
use swim_protocol::wire::{KnownTargetState, Message, Packet, reencode};
use swim_protocol::{Address, Incarnation, Instant, Member, Node, NodeId, Status};

use crate::packet_summary::PacketSummary;
use crate::scenario::SimAddress;
use crate::violation::Violation;

/// A row of a member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObservedRow {
    pub id: NodeId,
    pub incarnation: Incarnation,
    pub status: Option<Status>,
}

impl ObservedRow {
    /// Returns the row as `node` would gossip it. A death that an isolated node presumes is local
    /// and can be undone, so it has no status.
    pub fn new<A: Address, S: Storage>(node: &Node<A, S>, member: &Member<'_, A>) -> Self {
        let status = node.gossiped_status(member.id);
        Self { id: member.id, incarnation: member.incarnation, status }
    }
}

/// The ground truth about one node ID.
#[derive(Clone, Copy, Debug, Default)]
struct IdGroundTruth {
    /// The highest incarnation that the ID's owner has reached.
    reached: Incarnation,
    /// The highest incarnation at which declaring the node dead is not a violation, for example
    /// because the node had crashed.
    failed_at: Option<Incarnation>,
    /// Whether a running process has this ID, or the last process with this ID left gracefully.
    is_healthy: bool,
    /// Whether two processes have had this ID at the same time.
    has_conflict: bool,
    /// Whether a process has started in an epoch that an earlier one had already reached.
    has_unordered_run: bool,
    /// The last incarnation at which the member was falsely declared dead.
    false_death: Option<Incarnation>,
}

/// The last observed state of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastObservedRow {
    pub incarnation: Incarnation,
    pub status: Option<Status>,
}

/// Holds the ground truth about all IDs, and the last observed state of every member table.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    ids: HashMap<NodeId, usize>,
    id_states: Vec<IdGroundTruth>,
    /// The last observed contents of each member table, indexed by the node that owns the table and
    /// then by member.
    views: Vec<BTreeMap<usize, LastObservedRow>>,
    /// The ID and generation of each process that a table has listed as dead or left, or has
    /// presumed dead.
    listed_as_gone: BTreeSet<(NodeId, u16)>,
    /// Whether a false death currently counts as a violation.
    strict: bool,
    /// Whether packets may contain forged updates.
    allows_forged_updates: bool,
    /// The number of false deaths, counted once per incarnation.
    pub false_deaths: u64,
    has_compared_records: bool,
    reencoded: Vec<u8>,
}

impl Oracle {
    /// Creates an oracle. False deaths are violations if `strict` is `true`, and are otherwise only
    /// counted.
    pub fn new(strict: bool) -> Self {
        Self { strict, ..Self::default() }
    }

    /// Registers a node with the given ID, and returns the index of that ID.
    pub fn register_node(&mut self, id: NodeId) -> usize {
        let next = self.id_states.len();
        let id_index = *self.ids.entry(id).or_insert(next);
        if id_index == next {
            self.id_states.push(IdGroundTruth::default());
        }
        self.views.push(BTreeMap::new());
        id_index
    }

    /// Returns the number of different IDs.
    pub fn id_count(&self) -> usize {
        self.id_states.len()
    }

    /// Returns whether every node has a different ID.
    pub fn ids_are_distinct(&self) -> bool {
        self.id_states.len() == self.views.len()
    }

    /// Updates the ground truth for an ID. If the node is not healthy, declaring it dead at any
    /// incarnation so far is legitimate.
    pub fn update_ground_truth(
        &mut self,
        id_index: usize,
        incarnation: Incarnation,
        is_healthy: bool,
    ) {
        let id_state = &mut self.id_states[id_index];
        id_state.is_healthy = is_healthy && !id_state.has_conflict;
        self.record_incarnation(id_index, incarnation);
    }

    /// Records that a process has reached `incarnation`.
    pub fn record_incarnation(&mut self, id_index: usize, incarnation: Incarnation) {
        let id_state = &mut self.id_states[id_index];
        if incarnation > id_state.reached {
            id_state.reached = incarnation;
        }
        if !id_state.is_healthy {
            id_state.failed_at = Some(id_state.reached);
        }
    }

    /// Records that a process starts in `epoch`.
    pub fn record_start(&mut self, id_index: usize, epoch: u32) {
        let id_state = &mut self.id_states[id_index];
        let has_run = id_state.reached != Incarnation::default();
        id_state.has_unordered_run |= has_run && epoch <= id_state.reached.epoch();
    }

    /// Returns whether the running process with this ID must have the latest epoch. After a
    /// conflict, the one that remains can be the earlier one.
    pub fn are_runs_ordered(&self, id_index: usize) -> bool {
        let id_state = &self.id_states[id_index];
        !id_state.has_unordered_run && !id_state.has_conflict
    }

    /// Records that two processes have the same ID.
    pub fn record_id_conflict(&mut self, id_index: usize) {
        self.id_states[id_index].has_conflict = true;
    }

    /// Stops treating false deaths as violations.
    pub fn allow_false_deaths(&mut self) {
        self.strict = false;
    }

    /// Records that all faults have been cleared. Suspicions caused by the faults may still expire
    /// and lead to a death, but a death at any later incarnation is a violation.
    pub fn forbid_new_false_deaths(&mut self) {
        self.strict = !self.allows_forged_updates;
        for id_state in &mut self.id_states {
            id_state.failed_at = Some(id_state.reached);
        }
    }

    /// Permits forged updates in tables and packets for the rest of the run.
    pub fn allow_forged_updates(&mut self) {
        (self.strict, self.allows_forged_updates) = (false, true);
    }

    /// Discards the oracle's copy of the member table of `viewer`.
    pub fn clear_observed_rows(&mut self, viewer: usize) {
        self.views[viewer].clear();
    }

    /// Discards the tombstones in that copy, because they are removed without an event.
    pub fn clear_observed_tombstones(&mut self, viewer: usize) {
        self.views[viewer].retain(|_, row| row.status.is_some_and(Status::is_live));
    }

    pub fn clear_observed_row(&mut self, viewer: usize, id: NodeId) {
        if let Some(id_index) = self.ids.get(&id) {
            self.views[viewer].remove(id_index);
        }
    }

    /// Returns whether a row has changed, so that there was an order to check.
    pub fn has_compared_records(&self) -> bool {
        self.has_compared_records
    }

    /// Checks one row in the member table of `viewer`.
    pub fn check_row(&mut self, viewer: usize, row: ObservedRow) -> Result<(), Violation> {
        let Some(id_index) = self.check_id_and_incarnation(row.id, row.incarnation)? else {
            return Ok(());
        };
        if !row.status.is_some_and(Status::is_live) {
            self.listed_as_gone.insert((row.id, row.incarnation.generation()));
        }
        let known = LastObservedRow { incarnation: row.incarnation, status: row.status };
        let before = self.views[viewer].insert(id_index, known);
        // A forged death can remove a row, which then returns with any incarnation.
        if let Some(before) = before.filter(|_| !self.allows_forged_updates) {
            check_no_regression(row.id, before, known)?;
            self.has_compared_records |= before != known;
        }
        let was_dead = before.is_some_and(|before| {
            before.status == Some(Status::Dead) && before.incarnation == row.incarnation
        });
        if row.status == Some(Status::Dead) && !was_dead {
            self.check_for_false_death(id_index, row)
        } else {
            Ok(())
        }
    }

    /// Checks that a process has a reason to report that it was declared dead.
    pub fn check_declared_dead(&self, id: NodeId, generation: u16) -> Result<(), Violation> {
        let is_founded =
            self.listed_as_gone.contains(&(id, generation)) || self.allows_forged_updates;
        if is_founded { Ok(()) } else { Err(Violation::UnfoundedDeclaredDead) }
    }

    /// Checks a packet sent by `sender`. Writes its `summary` even if it is wrong.
    pub fn check_packet(
        &mut self,
        sender: NodeId,
        bytes: &[u8],
        summary: &mut PacketSummary,
    ) -> Result<(), Violation> {
        let packet = Packet::<SimAddress>::parse(bytes).map_err(Violation::MalformedPacket)?;
        *summary = PacketSummary::new(&packet);
        if packet.header.sender != sender {
            return Err(Violation::WrongSender(packet.header.sender));
        }
        self.check_id_and_incarnation(sender, packet.header.incarnation)?;
        if let Some((target, known_state)) =
            packet.message.as_ref().and_then(probe_target_and_state)
        {
            self.check_id_and_incarnation(target, known_state.incarnation)?;
        }
        for update in packet.updates() {
            self.check_id_and_incarnation(update.id, update.state.incarnation)?;
        }
        self.reencoded.resize(bytes.len(), 0);
        let len = reencode::<SimAddress>(bytes, &mut self.reencoded)
            .map_err(|_| Violation::PacketNotCanonical)?;
        let reencoded = self.reencoded.get(..len).unwrap_or_default();
        // Compare only a prefix of the packet, because re-encoding drops layer frames and a packet
        // sent by a layer consists only of such frames.
        let is_layer_packet = packet.message.is_none() && packet.updates().next().is_none();
        let same = reencoded == bytes || (is_layer_packet && bytes.starts_with(reencoded));
        if same { Ok(()) } else { Err(Violation::PacketNotCanonical) }
    }

    /// Checks that `id` exists and has reached `incarnation`, and returns the ID's index. Returns
    /// `None` for an unknown ID if forged updates are permitted.
    fn check_id_and_incarnation(
        &self,
        id: NodeId,
        incarnation: Incarnation,
    ) -> Result<Option<usize>, Violation> {
        let Some(&id_index) = self.ids.get(&id) else {
            return if self.allows_forged_updates {
                Ok(None)
            } else {
                Err(Violation::UnknownId(id))
            };
        };
        let reached = self.id_states[id_index].reached;
        if !self.allows_forged_updates && incarnation > reached {
            return Err(Violation::ImpossibleIncarnation { id, observed: incarnation, reached });
        }
        Ok(Some(id_index))
    }

    fn check_for_false_death(
        &mut self,
        id_index: usize,
        row: ObservedRow,
    ) -> Result<(), Violation> {
        let id_state = &mut self.id_states[id_index];
        let outranks = |other: Incarnation| row.incarnation > other;
        if !id_state.is_healthy || !id_state.failed_at.is_none_or(outranks) {
            return Ok(());
        }
        if id_state.false_death.is_none_or(outranks) {
            id_state.false_death = Some(row.incarnation);
            self.false_deaths += 1;
        }
        if self.strict {
            return Err(Violation::FalseDeath { id: row.id, at: row.incarnation });
        }
        Ok(())
    }
}

/// Returns the target of a ping or ping-req, together with the sender's view of that target's
/// state.
fn probe_target_and_state(message: &Message<SimAddress>) -> Option<(NodeId, KnownTargetState)> {
    match message {
        Message::Ping(ping) => ping.known_state.map(|known_state| (ping.target, known_state)),
        Message::PingRequest(request) => {
            request.known_state.map(|known_state| (request.target, known_state))
        }
        _ => None,
    }
}

/// Checks that the incarnation and status of `id` in a table did not regress.
pub(crate) fn check_no_regression(
    id: NodeId,
    from: LastObservedRow,
    to: LastObservedRow,
) -> Result<(), Violation> {
    match to.incarnation.cmp(&from.incarnation) {
        Ordering::Greater => Ok(()),
        Ordering::Less => {
            Err(Violation::IncarnationRegressed { id, from: from.incarnation, to: to.incarnation })
        }
        Ordering::Equal => match (from.status, to.status) {
            (Some(before), Some(after)) if after.is_live() && !before.is_live() => {
                Err(Violation::Revived { id, at: to.incarnation })
            }
            (Some(from), Some(to)) if to < from => Err(Violation::StatusRegressed { id, from, to }),
            _ => Ok(()),
        },
    }
}

/// Checks that a packet does not exceed the maximum length.
pub(crate) fn check_packet_len(len: usize, max_len: usize) -> Result<(), Violation> {
    if len <= max_len { Ok(()) } else { Err(Violation::PacketTooLong { len, max_len }) }
}

/// Checks that a node's next deadline is not in the past once its output has been polled.
pub(crate) fn check_deadline_not_past(deadline: Instant, now: Instant) -> Result<(), Violation> {
    if deadline >= now {
        return Ok(());
    }
    Err(Violation::DeadlineInPast { by: now.saturating_duration_since(deadline) })
}

/// Checks that a member table is within its capacity and that its count of live members is correct.
pub(crate) fn check_table_counts(
    rows: usize,
    max_rows: usize,
    live_rows: usize,
    live_count: usize,
) -> Result<(), Violation> {
    if rows.max(live_count) > max_rows {
        return Err(Violation::TableOverflow { rows: rows.max(live_count), max_rows });
    }
    if live_rows != live_count {
        return Err(Violation::LiveCountMismatch { live_count, live_rows });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use swim_protocol::wire::{Header, PacketWriter, ParseError, Ping, Update};
    use swim_protocol::{Label, MemberState};

    const OWNER: NodeId = NodeId::new(5);
    const UNKNOWN: NodeId = NodeId::new(6);

    impl Oracle {
        fn check(&mut self, sender: NodeId, bytes: &[u8]) -> Result<(), Violation> {
            self.check_packet(sender, bytes, &mut { PacketSummary::UNKNOWN })
        }
    }

    /// Creates an oracle with one node, which has reached `incarnation`.
    fn oracle(incarnation: u16) -> Oracle {
        let mut oracle = Oracle::new(true);
        oracle.register_node(OWNER);
        oracle.update_ground_truth(0, Incarnation::new(0, 0, incarnation), true);
        oracle
    }

    fn row(incarnation: u16, status: Status) -> ObservedRow {
        ObservedRow {
            id: OWNER,
            incarnation: Incarnation::new(0, 0, incarnation),
            status: Some(status),
        }
    }

    fn header(sender: NodeId, incarnation: u16) -> Header {
        Header {
            label: Label::default(),
            sender,
            incarnation: Incarnation::new(0, 0, incarnation),
            period: 0,
        }
    }

    fn packet(header: &Header, message: Option<Message<SimAddress>>, observed: u16) -> Vec<u8> {
        let mut buffer = vec![0; 200];
        let mut writer = PacketWriter::new(&mut buffer, header).unwrap();
        assert!(message.is_none_or(|message| writer.write_message(&message)));
        let state = MemberState::new(Incarnation::new(0, 0, observed), Status::Left);
        assert!(writer.write_update(&Update::<SimAddress>::from_state(OWNER, state)));
        let len = writer.finish();
        buffer.truncate(len);
        buffer
    }

    #[test]
    fn an_unknown_id_is_detected() {
        let unknown_node = ObservedRow { id: UNKNOWN, ..row(0, Status::Alive) };
        assert_eq!(oracle(0).check_row(0, unknown_node), Err(Violation::UnknownId(UNKNOWN)));
    }

    #[test]
    fn an_impossible_incarnation_in_a_table_is_detected() {
        assert_eq!(oracle(3).check_row(0, row(3, Status::Alive)), Ok(()));
        let (observed, reached) = (Incarnation::new(0, 0, 4), Incarnation::new(0, 0, 3));
        let violation = Violation::ImpossibleIncarnation { id: OWNER, observed, reached };
        assert_eq!(oracle(3).check_row(0, row(4, Status::Alive)), Err(violation));
    }

    #[test]
    fn an_impossible_incarnation_in_a_packet_is_detected() {
        let known_state =
            KnownTargetState { incarnation: Incarnation::new(0, 0, 4), status: Status::Suspect };
        let ping = Message::Ping(Ping {
            seq: 1,
            target: OWNER,
            known_state: Some(known_state),
            digest: None,
        });
        let (observed, reached) = (Incarnation::new(0, 0, 4), Incarnation::new(0, 0, 3));
        let violation = Err(Violation::ImpossibleIncarnation { id: OWNER, observed, reached });
        assert_eq!(oracle(3).check(OWNER, &packet(&header(OWNER, 3), None, 3)), Ok(()));
        assert_eq!(oracle(3).check(OWNER, &packet(&header(OWNER, 4), None, 3)), violation);
        assert_eq!(oracle(3).check(OWNER, &packet(&header(OWNER, 3), None, 4)), violation);
        assert_eq!(oracle(3).check(OWNER, &packet(&header(OWNER, 3), Some(ping), 3)), violation);
    }

    #[test]
    fn a_table_row_that_regresses_is_detected() {
        let (back, at) = (Incarnation::new(0, 0, 1), Incarnation::new(0, 0, 2));
        let steps = [
            (
                row(2, Status::Alive),
                row(1, Status::Left),
                Violation::IncarnationRegressed { id: OWNER, from: at, to: back },
            ),
            (row(2, Status::Left), row(2, Status::Alive), Violation::Revived { id: OWNER, at }),
            (row(2, Status::Left), row(2, Status::Suspect), Violation::Revived { id: OWNER, at }),
            (
                row(2, Status::Suspect),
                row(2, Status::Alive),
                Violation::StatusRegressed { id: OWNER, from: Status::Suspect, to: Status::Alive },
            ),
        ];
        for (before, after, violation) in steps {
            let mut oracle = oracle(2);
            assert_eq!(oracle.check_row(0, before), Ok(()));
            assert_eq!(oracle.check_row(0, after), Err(violation));
            oracle.clear_observed_rows(0);
            assert_eq!(
                oracle.check_row(0, after),
                Ok(()),
                "a restarted process has an empty table"
            );
        }
    }

    /// A table is not checked after every packet, so forged incarnations may have wrapped all the
    /// way around since the last check.
    #[test]
    fn a_table_row_with_forged_incarnations_may_regress() {
        let mut oracle = oracle(2);
        oracle.allow_forged_updates();
        for status in [Status::Left, Status::Dead, Status::Suspect, Status::Alive] {
            assert_eq!(oracle.check_row(0, row(2, status)), Ok(()));
        }
    }

    #[test]
    fn the_death_of_a_healthy_node_is_detected_as_false() {
        let violation = Violation::FalseDeath { id: OWNER, at: Incarnation::new(0, 0, 2) };
        assert_eq!(oracle(2).check_row(0, row(2, Status::Dead)), Err(violation));

        let mut restarted = oracle(1);
        restarted.update_ground_truth(0, Incarnation::new(0, 0, 1), false);
        restarted.update_ground_truth(0, Incarnation::new(0, 0, 2), true);
        assert_eq!(restarted.check_row(0, row(1, Status::Dead)), Ok(()));
        assert_eq!(restarted.check_row(0, row(2, Status::Dead)), Err(violation));

        let mut gone = oracle(2);
        gone.update_ground_truth(0, Incarnation::new(0, 0, 2), false);
        assert_eq!(gone.check_row(0, row(2, Status::Dead)), Ok(()));

        let mut has_conflict = oracle(1);
        has_conflict.record_id_conflict(0);
        has_conflict.update_ground_truth(0, Incarnation::new(0, 0, 2), true);
        assert_eq!(has_conflict.check_row(0, row(2, Status::Dead)), Ok(()));
        assert_eq!(gone.false_deaths + has_conflict.false_deaths, 0);
    }

    #[test]
    fn false_deaths_are_violations_again_after_the_faults() {
        let violation =
            |at| Err(Violation::FalseDeath { id: OWNER, at: Incarnation::new(0, 0, at) });
        let mut oracle = oracle(2);
        oracle.allow_false_deaths();
        oracle.forbid_new_false_deaths();
        assert_eq!(
            oracle.check_row(0, row(2, Status::Dead)),
            Ok(()),
            "suspected during the faults"
        );
        oracle.update_ground_truth(0, Incarnation::new(0, 0, 3), true);
        assert_eq!(oracle.check_row(0, row(3, Status::Dead)), violation(3));
    }

    #[test]
    fn allowed_false_deaths_are_counted_once_per_incarnation() {
        let mut oracle = oracle(2);
        oracle.register_node(UNKNOWN);
        oracle.allow_false_deaths();
        for viewer in [0, 1, 0] {
            assert_eq!(oracle.check_row(viewer, row(1, Status::Dead)), Ok(()));
        }
        assert_eq!(oracle.false_deaths, 1);
        assert_eq!(oracle.check_row(0, row(2, Status::Dead)), Ok(()));
        assert_eq!(oracle.false_deaths, 2);
    }

    #[test]
    fn a_forged_or_damaged_packet_is_detected() {
        let good = packet(&header(OWNER, 0), None, 0);
        let mut oracle = oracle(0);
        oracle.register_node(UNKNOWN);
        assert_eq!(oracle.check(UNKNOWN, &good), Err(Violation::WrongSender(OWNER)));
        let truncated = &good[..good.len() - 1];
        let unreadable = Violation::MalformedPacket(ParseError::TruncatedFrame);
        assert_eq!(oracle.check(OWNER, truncated), Err(unreadable));
        let unknown_frame = [&good[..], &[0, 200]].concat();
        assert_eq!(oracle.check(OWNER, &unknown_frame), Err(Violation::PacketNotCanonical));
        assert_eq!(check_packet_len(127, 127), Ok(()));
        let too_long = Violation::PacketTooLong { len: 128, max_len: 127 };
        assert_eq!(check_packet_len(128, 127), Err(too_long));
    }

    #[test]
    fn a_deadline_in_the_past_is_detected() {
        let now = Instant::from_secs(2);
        assert_eq!(check_deadline_not_past(now, now), Ok(()));
        let by = Duration::from_secs(1);
        let violation = Violation::DeadlineInPast { by };
        assert_eq!(check_deadline_not_past(Instant::from_secs(1), now), Err(violation));
    }

    #[test]
    fn a_table_with_a_wrong_size_is_detected() {
        assert_eq!(check_table_counts(8, 8, 3, 3), Ok(()));
        let overflow = Violation::TableOverflow { rows: 9, max_rows: 8 };
        assert_eq!(check_table_counts(9, 8, 3, 3), Err(overflow));
        let miscounted = Violation::LiveCountMismatch { live_count: 4, live_rows: 3 };
        assert_eq!(check_table_counts(8, 8, 3, 4), Err(miscounted));
    }
}
