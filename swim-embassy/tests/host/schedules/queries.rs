//! What the queries and events must show throughout a run.

use std::collections::{BTreeMap, BTreeSet};

use embassy_futures::poll_once;
use embassy_time::{Duration, Instant};
use swim_embassy::swim_protocol::AnnouncementOutcome::NoPeers;
use swim_embassy::swim_protocol::driver::WaitingFor;
use swim_embassy::swim_protocol::{Event, Lifecycle, NodeId, Status, Warning};
use swim_embassy::unstable::SwimExt;
use swim_protocol::unstable::NodeExt;

use super::board::{Board, Model, log};
use super::futures::POLLING_DELAY;

/// Covers the detection of isolation and `isolation_timeout`, in each preset that is drawn.
const MAX_TIME_TO_LOSE_PEERS: Duration = Duration::from_secs(130);

impl Board {
    /// Call this only while all tasks are waiting.
    pub fn check(&self, may_die: &dyn Fn(NodeId) -> bool) {
        let model = &mut *self.model.borrow_mut();
        self.read_events(model, may_die);
        self.check_members();
        self.check_local_node(model);
        self.check_runner();
        // A runner that is halted or waits for its link neither fires timers nor publishes events.
        if self.is_halted() || self.port.may_block() || self.is_runner_dropped.get() {
            model.unplugged_since = None;
            model.waiting_alone_since = None;
            return;
        }
        self.require(model.peers == self.live_peers(), "events add up to the member list");
        self.check_deadlines();
        self.check_timeouts(model);
    }

    fn check_runner(&self) {
        let swim = self.swim;
        let is_dropped = self.is_runner_dropped.get();
        self.require(swim.is_closed() == is_dropped, "a handle notices that its runner is gone");
        let is_overdue = swim.waiting_for() == Some(WaitingFor::Runner);
        let tolerance = swim.with_node(|node| node.config().pause_tolerance);
        let send_time = self.port.sending_since.get().map(|since| since.elapsed().into());
        let is_asleep = swim.local().asleep
            && swim.with_node(|node| node.departure_result(node.latest_departure()).is_some());
        if is_dropped {
            self.require(poll_once(swim.closed()).is_ready(), "the wait for the stop ends");
            let calls = self.calls.borrow();
            let have_ended = self.is_halted() || calls.iter().all(|call| call.cannot_fail());
            self.require(have_ended, "waits fail without a runner");
        } else if send_time > Some(tolerance) && !is_asleep {
            let is_out = swim.waiting_for() == Some(WaitingFor::Rejoin);
            self.require(is_overdue || is_out, "a send that hangs makes the runner overdue");
        } else if !self.is_halted() && !self.port.may_block() {
            self.require(!is_overdue, "a runner that waits for input is not overdue");
        }
        if is_dropped || is_overdue {
            let is_listed = swim.healthy_members(|_| true).any(|it| it.id == swim.id());
            self.require(!swim.is_synchronized() && !is_listed, "it steps down without a runner");
        }
    }

    fn read_events(&self, model: &mut Model, may_die: &dyn Fn(NodeId) -> bool) {
        let mut has_lagged = false;
        while let Some(next) = self.events.borrow_mut().try_next().transpose() {
            has_lagged |= next.is_err();
            let Ok(event) = next else { continue };
            log(self.port.board, format_args!("{event}"));
            match event {
                Event::MemberJoined(id) | Event::MemberRecovered(id) => {
                    model.peers.insert(id, Status::Alive);
                }
                Event::MemberSuspected(id) => _ = model.peers.insert(id, Status::Suspect),
                Event::MemberLeft(id) | Event::MemberForgotten(id) => _ = model.peers.remove(&id),
                Event::MemberDead { id, .. } => {
                    self.require(may_die(id), "no member dies without a fault");
                    model.peers.remove(&id);
                }
                Event::LeftCluster(NoPeers) | Event::Asleep(NoPeers) => {
                    self.has_uninformed_peers.set(true);
                    let sleepers = self.swim.members().filter(|it| it.asleep).map(|it| it.id);
                    self.unwitnessed_sleepers.borrow_mut().extend(sleepers);
                }
                Event::Warning(Warning::NotSynchronized(_)) => model.has_warned = true,
                _ => {}
            }
        }
        if has_lagged {
            model.peers = self.live_peers();
            // The warning may be among the missed events.
            model.has_warned = true;
        }
        model.has_warned &= !self.swim.is_synchronized();
    }

    fn live_peers(&self) -> BTreeMap<NodeId, Status> {
        let peers = self.swim.members().filter(|it| it.status.is_live() && it.id != self.swim.id());
        peers.map(|it| (it.id, it.status)).collect()
    }

    fn check_members(&self) {
        let swim = self.swim;
        let mut live_count = 0;
        for member in swim.members() {
            live_count += usize::from(member.status.is_live() || member.id == swim.id());
            self.require(member.rtt.is_none() || member.rtt == swim.rtt(member.id), "RTTs agree");
            self.require(!member.truncated, "metadata that fits is whole, whatever is needed");
            self.require(swim.member(member.id) == Some(member), "a listed member is found");
        }
        self.require(swim.live_count() == live_count, "live_count matches the list");
        self.require(!swim.has_partial_view(), "a small cluster fits into the table");
        let healthy = swim.healthy_members(|it| it.id != swim.id()).map(|it| it.id);
        let matches_node = swim.with_node(|node| {
            let expected = node.healthy_members(|it| it.id != node.id()).map(|it| it.id);
            BTreeSet::from_iter(healthy) == BTreeSet::from_iter(expected)
        });
        self.require(matches_node, "the healthy members are those of the node");
    }

    fn check_local_node(&self, model: &mut Model) {
        let Self { swim, port, .. } = self;
        self.require(swim.local().metadata[..] == model.metadata, "the metadata is as set");
        self.require(Vec::from_iter(swim.key_ids()) == model.key_ids, "the keys are as set");
        self.require(swim.epoch() >= model.epoch, "the epoch never falls");
        model.epoch = swim.epoch();
        let has_lost_id = swim.lifecycle() == Lifecycle::IdLost;
        self.require(
            swim.with_node(NodeExt::id_holder).is_some() == has_lost_id,
            "only a lost ID has a holder",
        );
        self.require(swim.stats().packets_sent == port.unicasts.get(), "packets are counted");
        let gauges = swim.gauges();
        let count = |status, asleep| {
            swim.members().filter(|it| (it.status, it.asleep) == (status, asleep)).count()
        };
        self.require(
            (gauges.alive_members, gauges.suspect_members, gauges.synchronized)
                == (
                    count(Status::Alive, false),
                    count(Status::Suspect, false),
                    swim.is_synchronized(),
                ),
            "the gauges agree with the list",
        );
        let others = gauges.asleep_members + gauges.dead_members + gauges.left_members;
        let total = gauges.alive_members + gauges.suspect_members + others;
        self.require(total == swim.members().count(), "each member is in one gauge");
        let link_errors = swim.socket_stats().link_errors;
        self.require(link_errors == port.failed_sends.get(), "failed sends are counted");
        let has_broadcast = port.broadcasts.get() > model.broadcasts_at_stop;
        self.require(model.discovers || !has_broadcast, "only discovery broadcasts");
    }

    fn check_timeouts(&self, model: &mut Model) {
        let swim = self.swim;
        // A sleeper neither probes nor is probed.
        let is_probing = self.is_alive() && !swim.members().any(|it| it.asleep);
        let is_unplugged = is_probing && self.port.is_down.get();
        if duration_of(is_unplugged, &mut model.unplugged_since) > MAX_TIME_TO_LOSE_PEERS {
            self.require(swim.live_count() == 1, "an unplugged board loses its peers");
        }
        let has_reason = swim.waiting_for().is_some();
        self.require(has_reason != swim.is_synchronized(), "only a wait has a reason");
        let Some(timeout) = model.start_alone_after else { return };
        let is_alone = swim.live_count() == 1 || swim.is_isolated();
        let is_waiting = is_probing && is_alone && !self.swim.is_synchronized();
        let waited = duration_of(is_waiting, &mut model.waiting_alone_since);
        self.require(waited <= timeout + POLLING_DELAY, "a board starts alone in time");
    }
}

/// Returns for how long a condition has held at every check.
fn duration_of(holds: bool, since: &mut Option<Instant>) -> Duration {
    *since = holds.then(|| since.unwrap_or(Instant::now()));
    since.map_or(Duration::MIN, |since| since.elapsed())
}
