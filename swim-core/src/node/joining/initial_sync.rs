//! The initial sync, which tells `readiness` when this node has the complete member list.
//!
//! The list is complete once the node has synced its table and lists as many members as its seed
//! reported, or once several syncs have found nothing more.
//!
//! The second condition can mislead, because a sync skips a record that is too long for the
//! datagrams of either side, or for the peer's storage. Only the peer's member count shows such a
//! *shortfall*. The node keeps waiting while it lasts, and eventually reports the missing members.
//!
//! Rules in `PROTOCOL.md`: **Initial sync**, **Missing members**.

use crate::address::Address;
use crate::event::{Event, Warning};
use crate::member::NodeId;
use crate::node::Node;
use crate::node::packets::outbox::OutgoingPacket;
use crate::node::packets::receive::PacketContext;
use crate::storage::Storage;
use crate::time::{CompactDuration, Instant};
use crate::wire::{DigestComparison, Message, Receiver, TableCoverage, Welcome};

/// After this many probe intervals, updates in transit no longer explain a shortfall.
const INTERVALS_BEFORE_PERSISTENT: u32 = 2;

/// A shortfall is reported after this many probe intervals. A peer with stale rows needs time to
/// find out that those members are dead.
pub(super) const INTERVALS_BEFORE_REPORT: u32 = 30;

/// The longest wait for the next count from a peer that is itself missing, in probe intervals.
const MAX_INTERVALS_FOR_UNLISTED_PEER: u32 = 64;

/// The minimum time between two [`Warning::RecordTooLong`].
const LONG_RECORD_REPORT_INTERVAL: CompactDuration = CompactDuration::from_secs(60);

/// The progress of the first table sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum InitialSync {
    /// Nothing shows yet that there are other members to fetch.
    NotStarted,
    /// Like `NotStarted`, but the node has stopped waiting for seeds and saved peers.
    Alone,
    /// `members` is the cluster size, once a seed with a complete table has reported it.
    Pending {
        members: Option<u32>,
    },
    Complete,
}

/// The evidence that records do not get through, and the pending events about it.
pub(in crate::node) struct MissingMembers {
    shortfall: Option<Shortfall>,
    /// Whether the address filter has excluded a member, so that peers are expected to list more.
    is_filtering: bool,
    unreported_count: Option<u32>,
    unreported_long_record: Option<NodeId>,
    next_long_record_report_at: Instant,
}

/// A peer has reported more live members than this node listed.
#[derive(Clone, Copy)]
pub(super) struct Shortfall {
    peer: NodeId,
    members: u32,
    since: Instant,
    confirmed_at: Instant,
    /// Whether syncs have failed to repair it. Only the peer can end it then, because a member that
    /// joins later would make up the count.
    is_persistent: bool,
    is_reported: bool,
}

impl<A: Address, S: Storage> Node<A, S> {
    /// Returns what a welcome from this node says about its table. A new node with no seed but
    /// itself counts as a founder even while it waits, or every new cluster would start slowly.
    pub(super) fn table_coverage(&self) -> TableCoverage {
        let is_joining = match self.initial_sync {
            InitialSync::NotStarted => self.seeds.may_lead_to_peers(),
            InitialSync::Pending { .. } => true,
            InitialSync::Alone | InitialSync::Complete => false,
        };
        let may_have_missed_gossip = self.sleep.is_asleep()
            || self.sweeper.is_running()
            || self.is_isolated()
            || self.withheld_count() > 0;
        if self.has_partial_view() {
            TableCoverage::Partial
        } else if is_joining || may_have_missed_gossip {
            TableCoverage::Syncing
        } else {
            TableCoverage::Complete
        }
    }

    /// Starts waiting for the table of a seed that has admitted this node.
    pub(super) fn expect_seed_table(&mut self, welcome: Welcome, is_seed_new: bool) {
        let lacks_members = is_seed_new || welcome.members > self.reported_live_count();
        let expected = match self.initial_sync {
            InitialSync::Complete if !lacks_members => return,
            InitialSync::Pending { members } => members,
            InitialSync::NotStarted | InitialSync::Alone | InitialSync::Complete => None,
        };
        if self.has_partial_view() || welcome.members as usize > self.table.max_members() {
            self.skip_initial_sync();
            return;
        }
        let members = match welcome.table {
            TableCoverage::Complete => expected.max(Some(welcome.members)),
            TableCoverage::Partial if expected.is_none() => return self.skip_initial_sync(),
            TableCoverage::Partial | TableCoverage::Syncing => expected,
        };
        self.initial_sync = InitialSync::Pending { members };
    }

    /// Also waits for as many members as a peer lists at the end of a reconciliation. One round can
    /// skip rows, and members that joined later would make up for them in the seed's count.
    pub(in crate::node) fn raise_expected_count(&mut self, peer_members: u32) {
        if let InitialSync::Pending { members: Some(expected) } = &mut self.initial_sync {
            *expected = peer_members.max(*expected);
        }
    }

    /// Starts waiting for more members on a node that returns to its cluster without a join,
    /// through saved peers or as a restarted seed.
    pub(in crate::node) fn expect_peer_table(&mut self) {
        let has_met_peer = self.initial_sync == InitialSync::Alone && !self.is_alone();
        if self.initial_sync == InitialSync::NotStarted || has_met_peer {
            self.initial_sync = InitialSync::Pending { members: None };
        }
    }

    /// Starts over as after a restart with saved peers, because only members get gossip.
    pub(in crate::node) fn restart_initial_sync(&mut self) {
        if !self.has_partial_view() {
            self.initial_sync = InitialSync::NotStarted;
        }
        self.sync.sessions.reset_failures();
        self.sync_soon();
        if self.has_awake_peer() || (self.is_alone() && self.has_lost_peers()) {
            self.expect_peer_table();
        }
    }

    /// Stops waiting if the members keep declining syncs, as they do if all have partial views.
    pub(in crate::node) fn record_sync_declined(&mut self) {
        let is_size_unknown = self.initial_sync == InitialSync::Pending { members: None };
        if is_size_unknown && self.sync.sessions.has_given_up() && self.shortfall().is_none() {
            self.skip_initial_sync();
        }
    }

    /// Stops waiting, because a partial view never becomes complete.
    pub(in crate::node) fn skip_initial_sync(&mut self) {
        self.initial_sync = InitialSync::Complete;
    }

    /// Records that the local table has every member that one peer lists.
    pub(in crate::node) fn record_table_synced(&mut self) {
        if self.sync.sessions.is_running() || self.seeds.has_deferred_sync() {
            return;
        }
        // The peer may be new itself, so compare with the size that a seed has reported. If there
        // is none, or members have left since, wait until several syncs have found nothing more.
        let has_expected_size = matches!(
            self.initial_sync,
            InitialSync::Pending { members: Some(members) } if self.reported_live_count() >= members
        );
        if self.lacks_members(has_expected_size) {
            return;
        }
        if has_expected_size || self.sync.sessions.is_converged() {
            self.initial_sync = InitialSync::Complete;
        }
    }

    /// Compares the member count in a packet, if it has one, with the local table.
    pub(in crate::node) fn compare_member_count(&mut self, context: &PacketContext<'_, A>) {
        let Some(message) = &context.packet.message else { return };
        // A welcome can start the initial sync again.
        if self.is_synchronized() && !matches!(message, Message::Welcome(_)) {
            self.missing.shortfall = None;
            return;
        }
        let listed = self.reported_live_count();
        let Some(members) = member_count(message, listed) else { return };
        let peer = context.packet.header.sender;
        let mut shortfall = self.shortfall().unwrap_or(Shortfall {
            peer,
            members,
            since: self.now,
            confirmed_at: self.now,
            is_persistent: false,
            is_reported: false,
        });
        // Other peers may lack the same members.
        if shortfall.peer != peer {
            return;
        }
        if members <= listed {
            self.missing.shortfall = None;
            return;
        }
        shortfall.members = members;
        shortfall.confirmed_at = self.now;
        if self.sync.sessions.is_converged() || self.is_alone() {
            shortfall.is_persistent =
                self.is_older_than(shortfall.since, INTERVALS_BEFORE_PERSISTENT);
            if !shortfall.is_reported
                && self.is_older_than(shortfall.since, INTERVALS_BEFORE_REPORT)
            {
                shortfall.is_reported = true;
                self.missing.unreported_count = Some(members.saturating_sub(listed));
            }
        }
        self.missing.shortfall = Some(shortfall);
    }

    /// Asks for a welcome with the peer's current count, because members may have left since. In a
    /// large cluster, the next probe between the two would take long.
    pub(in crate::node) fn ask_for_member_count(&mut self) {
        if let Some(Shortfall { peer, is_reported: false, .. }) = self.shortfall()
            && self.sync.sessions.is_converged()
            && let Some(to) = self.table.address_of(peer)
        {
            let seq = self.random_seq();
            let join = self.build_join(to, seq);
            self.enqueue(OutgoingPacket { receiver: Receiver::Member(peer), ..join });
        }
    }

    /// Returns whether a peer's member count forbids completing the initial sync.
    fn lacks_members(&self, has_expected_size: bool) -> bool {
        // While a cluster grows, some peer is always ahead.
        self.shortfall().is_some_and(|shortfall| shortfall.is_persistent || !has_expected_size)
    }

    /// Returns the recorded shortfall, if it still holds.
    pub(super) fn shortfall(&self) -> Option<Shortfall> {
        let shortfall = self.missing.shortfall?;
        if self.missing.is_filtering || self.is_synchronized() {
            return None;
        }
        let can_peer_respond = match self.table.find_record(shortfall.peer) {
            Some(row) => row.is_live() && !row.is_asleep(),
            // The peer's own record may be too long. It still probes this node once per pass.
            None => {
                let two_passes = shortfall.members.saturating_mul(2);
                let intervals = two_passes.min(MAX_INTERVALS_FOR_UNLISTED_PEER);
                !self.is_older_than(shortfall.confirmed_at, intervals)
            }
        };
        let is_short = shortfall.is_persistent || self.reported_live_count() < shortfall.members;
        (can_peer_respond && is_short).then_some(shortfall)
    }

    fn is_older_than(&self, time: Instant, probe_intervals: u32) -> bool {
        self.now.compact_since(time) > self.config.probe_interval.saturating_mul(probe_intervals)
    }
}

impl MissingMembers {
    pub(in crate::node) const fn new() -> Self {
        Self {
            shortfall: None,
            is_filtering: false,
            unreported_count: None,
            unreported_long_record: None,
            next_long_record_report_at: Instant::ZERO,
        }
    }

    /// Records that the address filter has excluded a member.
    pub(in crate::node) const fn record_filtered_member(&mut self) {
        self.is_filtering = true;
    }

    /// Reports that the record of `member` fits in none of this node's datagrams.
    pub(in crate::node) fn report_long_record(&mut self, member: NodeId, now: Instant) {
        if now >= self.next_long_record_report_at {
            self.next_long_record_report_at = now.saturating_add(LONG_RECORD_REPORT_INTERVAL);
            self.unreported_long_record = Some(member);
        }
    }

    pub(in crate::node) const fn has_event(&self) -> bool {
        self.unreported_count.is_some() || self.unreported_long_record.is_some()
    }

    pub(in crate::node) fn pop_event<A>(&mut self) -> Option<Event<A>> {
        let missing = self.unreported_count.take().map(|count| Warning::MembersMissing { count });
        missing
            .or_else(|| self.unreported_long_record.take().map(Warning::RecordTooLong))
            .map(Event::Warning)
    }
}

/// Returns how many live members a node that lists `listed` can expect from a message's sender.
fn member_count<A>(message: &Message<A>, listed: u32) -> Option<u32> {
    match message {
        // A partial view serves no table.
        Message::Welcome(welcome) if welcome.table == TableCoverage::Partial => Some(0),
        Message::Welcome(welcome) => Some(welcome.members),
        Message::SyncReply(reply) => Some(reply.members),
        Message::Ping(ping) => Some(ping.digest?.members),
        Message::Ack(ack) => match ack.digest_result {
            DigestComparison::Differs { digest, .. } => Some(digest.members),
            DigestComparison::Equal => Some(listed),
            DigestComparison::NotCompared | DigestComparison::Other => None,
        },
        _ => None,
    }
}
