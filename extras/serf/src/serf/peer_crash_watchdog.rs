//! Fast detection of crashed processes. The watchdog reports a crash directly to all members.
//! Normal failure detection would take five seconds.
//!
//! A running member always has its TCP port open. A process is therefore considered crashed when
//! three conditions hold: it does not ack pings, its host refuses connections, and an indirect
//! probe also fails. A crashed host or a stalled process does not refuse connections, so neither is
//! reported. A firewall between the watchdog and a member does not block the indirect probe, so it
//! causes no false report.
//!
//! Gossip can miss the news of a restart, and the watchdog would then not watch the new process. It
//! therefore keeps pinging a failed member for a while, and syncs with one that acks.
//!
//! Consul and Nomad servers are not watched; see [`MemberRow::is_monitored_by_watchdog`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::member_table::MemberRow;
use super::tcp_streams::ConnectionPurpose;
use super::{Serf, Status, encode_memberlist_message};
use crate::wire::memberlist::Message;

/// The minimum interval at which the watchdog pings all members.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
/// The ping interval is at least this long per watched member, so that large clusters are pinged
/// less often.
const INTERVAL_PER_MEMBER: Duration = Duration::from_micros(2_500);
/// How long to wait for an ack before gathering further evidence of a crash.
const PING_TIMEOUT: Duration = Duration::from_millis(100);
/// How long to keep gathering evidence after a ping. Relays take 500 ms to send a nack.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum interval between two syncs with failed members that ack, so that such members cannot
/// occupy the connections that the watchdog needs.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct PeerCrashWatchdog {
    ping_at: Instant,
    /// The earliest time for the next sync with a failed member.
    sync_at: Instant,
    /// The failed members that have acked, in the order in which they get a sync. Each is listed
    /// at most once.
    restarted: VecDeque<Arc<str>>,
    /// The pings that await an ack, keyed by sequence number. There is at most one per member.
    pings: BTreeMap<u32, PendingPing>,
}

/// A watchdog ping that has not been acked yet.
#[derive(Debug)]
struct PendingPing {
    name: Arc<str>,
    pinged_at: Instant,
    last_evidence: Option<CrashEvidence>,
}

/// A piece of evidence that a member's process has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CrashEvidence {
    /// The member did not ack a ping in time.
    PingTimeout,
    /// The member's host refused a TCP connection.
    ConnectionRefused,
    /// A relay could not reach the member either.
    Nack,
}

impl PeerCrashWatchdog {
    pub(super) const fn new(now: Instant) -> Self {
        Self { ping_at: now, sync_at: now, restarted: VecDeque::new(), pings: BTreeMap::new() }
    }

    pub(super) fn deadline(&self) -> Instant {
        let open = self.pings.values().filter(|it| it.last_evidence.is_none());
        open.map(|it| it.pinged_at.saturating_add(PING_TIMEOUT)).fold(self.ping_at, Instant::min)
    }

    /// Discards all pending pings after this process has stalled, because missing acks are then not
    /// evidence of a crash.
    pub(super) fn discard_pending_pings(&mut self) {
        self.pings.clear();
    }

    /// Stops tracking a ping that can no longer lead to a report.
    pub(super) fn cancel_ping(&mut self, sequence: u32) {
        self.pings.remove(&sequence);
    }
}

impl MemberRow {
    /// Returns whether the crash watchdog monitors this member. It only monitors members that have
    /// a verified address, are live or have just failed, and are not Raft servers.
    ///
    /// Consul's leader may remove a server from the Raft peers while gossip lists that server as
    /// failed. Restarting another server could then lose quorum. The watchdog therefore leaves
    /// servers to the slower, normal failure detection, which gives them time to restart. Raft
    /// itself detects a dead server sooner than gossip does.
    fn is_monitored_by_watchdog(&self, now: Instant) -> bool {
        self.is_verified && self.is_gossip_target(now) && !self.is_raft_server()
    }
}

impl Serf {
    pub(super) fn handle_watchdog_timers(&mut self, now: Instant) {
        let Some(watchdog) = &mut self.watchdog else { return };
        watchdog
            .pings
            .retain(|_, it| now.saturating_duration_since(it.pinged_at) < EVIDENCE_TIMEOUT);
        let is_silent = |it: &PendingPing| {
            it.last_evidence.is_none() && it.pinged_at.saturating_add(PING_TIMEOUT) <= now
        };
        let silent = watchdog.pings.iter().filter(|(_, it)| is_silent(it));
        for sequence in silent.map(|(sequence, _)| *sequence).collect::<Vec<_>>() {
            self.handle_crash_evidence(sequence, CrashEvidence::PingTimeout, now);
        }
        self.ping_watched_members(now);
    }

    fn ping_watched_members(&mut self, now: Instant) {
        let Some(watchdog) = self.watchdog.as_mut().filter(|it| now >= it.ping_at) else { return };
        let watched: Vec<_> =
            self.members.remote_members().filter(|row| row.is_monitored_by_watchdog(now)).collect();
        let interval = INTERVAL_PER_MEMBER.saturating_mul(watched.len() as u32).max(MIN_INTERVAL);
        watchdog.ping_at = now.saturating_add(interval);
        let silent: BTreeSet<_> = watchdog.pings.values().map(|it| &it.name).collect();
        let rows = watched.into_iter().filter(|row| !silent.contains(&row.name));
        let targets: Vec<_> = rows.map(|row| (Arc::clone(&row.name), row.address)).collect();
        for (name, address) in targets {
            let sequence = self.random.u32(..);
            let ping = encode_memberlist_message(&Message::Ping(self.build_ping(sequence, &name)));
            self.send(address, &[ping]);
            if let Some(watchdog) = &mut self.watchdog {
                let pending = PendingPing { name, pinged_at: now, last_evidence: None };
                watchdog.pings.insert(sequence, pending);
            }
        }
    }

    /// Ends the ping that was acked, directly or through a relay. If its target is listed as
    /// failed, it has restarted, and is queued for a sync.
    pub(super) fn handle_watchdog_ack(&mut self, sequence: u32, now: Instant) {
        let Some(watchdog) = &mut self.watchdog else { return };
        let Some(ping) = watchdog.pings.remove(&sequence) else { return };
        if self.members.get(&ping.name).is_none_or(|row| row.status() != Status::Failed) {
            return;
        }
        if !watchdog.restarted.contains(&ping.name) {
            watchdog.restarted.push_back(ping.name);
        }
        // Restarted members keep acking, so the queue needs no timer.
        if now >= watchdog.sync_at {
            self.sync_with_next_restarted_member(now);
        }
    }

    fn sync_with_next_restarted_member(&mut self, now: Instant) {
        let Some(watchdog) = &mut self.watchdog else { return };
        while let Some(name) = watchdog.restarted.pop_front() {
            let Some(row) = self.members.get(&name) else { continue };
            if row.status() != Status::Failed || !row.is_monitored_by_watchdog(now) {
                continue;
            }
            watchdog.sync_at = now.saturating_add(MIN_SYNC_INTERVAL);
            // Two rows suffice: the member's own, which it refutes unless it has already done so,
            // and the watchdog's, in case the member knows no other.
            let request =
                self.encode_push_pull(false, |it| it.name == name || it.name == self.name);
            let purpose = ConnectionPurpose::PushPull { is_join: false };
            self.queue_connection(row.address, &request, purpose);
            return;
        }
    }

    /// Records evidence of a crash and starts the next check, or declares the member dead once the
    /// evidence is complete. The required sequence is a ping timeout, a refused connection, a nack,
    /// and a second refused connection. The second refusal proves that the process has not
    /// restarted in the meantime.
    pub(super) fn handle_crash_evidence(
        &mut self,
        sequence: u32,
        evidence: CrashEvidence,
        now: Instant,
    ) {
        let Some(watchdog) = &mut self.watchdog else { return };
        let Some(pending) = watchdog.pings.get_mut(&sequence) else { return };
        let name = Arc::clone(&pending.name);
        if !self.members.get(&name).is_some_and(MemberRow::is_live) {
            return watchdog.cancel_ping(sequence);
        }
        match (pending.last_evidence.replace(evidence), evidence) {
            (None, CrashEvidence::PingTimeout)
            | (Some(CrashEvidence::ConnectionRefused), CrashEvidence::Nack) => {
                self.ping_over_tcp(sequence, &name);
            }
            (Some(CrashEvidence::PingTimeout), CrashEvidence::ConnectionRefused) => {
                _ = self.send_indirect_pings(sequence, &name)
            }
            (Some(CrashEvidence::Nack), CrashEvidence::ConnectionRefused) => {
                // A member with a pending ping is not pinged again, and it may restart at once.
                watchdog.cancel_ping(sequence);
                self.declare_and_broadcast_dead(&name, now)
            }
            _ => {}
        }
    }
}
