//! The tasks of one process, and the invariants of its handle.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, ready};
use std::time::Duration;

use swim_protocol::unstable::MemberExt;
use swim_tokio::swim_protocol::unstable::HealthFilter;
use swim_tokio::unstable::SwimExt;
use swim_tokio::{
    Event, Events, Incarnation, Lifecycle, MemberInfo, MemberWatch, NodeId, Runner, Update,
    WaitingFor,
};
use tokio::task::{AbortHandle, JoinSet, spawn_local};
use tokio::time::{Instant, sleep_until};

use super::application::{Application, is_selected};
use super::calls::{Caller, time_limit};
use super::event_log::{EventLog, live_rows};
use super::schedule::Call;
use super::{millis, poll_once};

/// A runner that is polled more often than this is in a busy loop.
const MAX_POLLS_PER_SECOND: u32 = 800;
/// The application's tasks must notice a change within this time, or within this many checks.
const MAX_LAG: Duration = millis(900);
const MAX_LAGGING_CHECKS: u32 = 3;

pub struct Process {
    pub app: Rc<Application>,
    pub runner: AbortHandle,
    pub paused_until: Rc<Cell<Instant>>,
    pub log: EventLog,
    pub has_met_peer: bool,
    /// The incarnation at which each member was last listed, even if its row has expired.
    pub incarnations: BTreeMap<NodeId, Incarnation>,
    tasks: JoinSet<()>,
    calls: Vec<PendingCall>,
    events: Events,
    selected: MemberWatch,
    with_suspected: MemberWatch,
    rejoins_seen: u32,
    /// The protocol and socket counters at the previous check.
    counters: Vec<(&'static str, u64)>,
    /// Since when, and for how many checks, each rule of `require_soon` has not held.
    lagging: BTreeMap<&'static str, (Instant, u32)>,
}

struct PendingCall {
    call: Call,
    started_at: Instant,
    limit: Duration,
    task: AbortHandle,
}

impl Process {
    pub fn spawn(app: Application, runner: Runner) -> Self {
        let app = Rc::new(app);
        let paused_until = Rc::new(Cell::new(Instant::now()));
        let mut tasks = JoinSet::new();
        tasks.spawn_local(Rc::clone(&app).follow_changes());
        tasks.spawn_local(Rc::clone(&app).step_down_when_unsure());
        tasks.spawn_local(Rc::clone(&app).save_snapshots());
        Self {
            runner: spawn_local(run_unless_paused(runner, Rc::clone(&paused_until))).abort_handle(),
            paused_until,
            log: EventLog::default(),
            has_met_peer: false,
            incarnations: BTreeMap::new(),
            tasks,
            calls: Vec::new(),
            events: app.swim.events(),
            selected: app.swim.watch(is_selected),
            with_suspected: app.swim.watch(|_| true).with_suspected(),
            rejoins_seen: 0,
            counters: Vec::new(),
            lagging: BTreeMap::new(),
            app,
        }
    }

    pub fn call(&mut self, call: &Call) {
        let mut future = Box::pin(Caller::new(&self.app).run(call.clone()));
        // Poll at once, so that calls reach the runner in the order of the schedule.
        if poll_once(&mut future).is_pending() {
            let task = self.tasks.spawn_local(future);
            let limit = time_limit(call, &self.app.config, self.app.is_joining());
            let (call, started_at) = (call.clone(), Instant::now());
            self.calls.push(PendingCall { call, started_at, limit, task });
        }
    }

    /// The first poll queues the command, so the oracle expects it to take effect in full.
    pub fn call_and_cancel(&self, call: &Call) {
        let _ = poll_once(Caller::new(&self.app).run(call.clone()));
    }

    pub fn pending_calls(&self) -> impl Iterator<Item = &Call> {
        self.calls.iter().map(|pending| &pending.call)
    }

    pub fn is_pending(&self, call: &Call) -> bool {
        self.pending_calls().any(|pending| pending == call)
    }

    pub fn has_exited(&self) -> bool {
        self.app.swim.is_closed() && self.tasks.is_empty()
    }

    pub fn check_invariants(&mut self) {
        let members = self.app.swim.members();
        self.incarnations.extend(members.iter().map(|member| (member.id, member.incarnation)));
        self.read_events();
        self.check_members(&members);
        self.check_watches(members);
        self.check_readiness();
        self.check_counters();
        self.check_calls();
    }

    fn read_events(&mut self) {
        let app = &self.app;
        while let Poll::Ready(Some(update)) = poll_once(self.events.next()) {
            app.environment.log(format_args!("h{}: {update}", app.host));
            if let Update::Event { event, .. } = &update
                && matches!(event, Event::MemberSuspected(_) | Event::MemberDead { .. })
            {
                app.require(app.environment.has_faults.get(), "only faults cause suspicion", event);
            }
            self.log.record(update, &app.swim);
            self.has_met_peer |= !self.log.live_peers.is_empty();
        }
    }

    fn check_members(&self, members: &[MemberInfo]) {
        let Self { app, log, .. } = self;
        app.require(members.is_sorted_by_key(|member| member.id), "members are sorted", &members);
        let mut peers = live_rows(members);
        peers.remove(&app.swim.id());
        app.require(log.live_peers == peers, "events add up", &[&log.live_peers, &peers]);
        let count = app.swim.live_count();
        app.require(count == peers.len() + 1, "live_count counts the live members", &count);
        let is_isolated = app.swim.is_isolated();
        app.require(log.is_isolated == is_isolated, "events report isolation", &is_isolated);
        let holder = app.swim.id_holder();
        let has_lost_id = app.swim.lifecycle() == Lifecycle::IdLost;
        app.require(holder.is_some() == has_lost_id, "only a lost ID has a holder", &holder);
    }

    fn check_watches(&mut self, mut members: Vec<MemberInfo>) {
        let listed = live_rows(&self.with_suspected.list());
        let (mut live, local) = (live_rows(&members), self.app.swim.id());
        // Only an overdue member suspects itself. It drops itself after a second tolerance.
        let is_overdue =
            members.iter().any(|it| it.id == local && it.status == swim_tokio::Status::Suspect);
        if is_overdue && !listed.contains_key(&local) {
            live.remove(&local);
        }
        self.app.require(listed == live, "a watch can list suspects", &listed);

        members.retain(is_selected);
        let filter = HealthFilter::new(members.iter().map(|member| (member.id, member.health())));
        members.retain(|member| filter.includes(member.id, member.health()));
        let listed = live_rows(&self.selected.list());
        self.app.require(listed == live_rows(&members), "a watch lists healthy members", &listed);
        let adds_up = *self.app.rows_from_changes.borrow() == listed;
        self.require_soon(adds_up, "the changes of a watch add up");
    }

    fn check_readiness(&mut self) {
        let Self { app, log, .. } = self;
        let lifecycle = app.swim.lifecycle();
        let is_ready = app.swim.is_synchronized();
        let is_gone =
            app.swim.is_closed() || matches!(lifecycle, Lifecycle::Left | Lifecycle::IdLost);
        let reason = app.swim.waiting_for();
        let is_true =
            reason.is_none() == is_ready && (reason == Some(WaitingFor::Rejoin)) == is_gone;
        app.require(is_true, "the result of waiting_for is true", &(reason, lifecycle));
        if is_gone {
            let owns_keys = self.with_suspected.list().iter().any(|it| it.id == app.swim.id());
            let is_active = owns_keys || is_ready || app.swim.is_syncing();
            app.require(!is_active, "a member that is gone owns nothing", &lifecycle);
            log.was_ready = false;
        }
        // A leave and a rejoin can both happen between two checks.
        let rejoins = app.requested.borrow().rejoins_after_leave;
        log.was_ready &= rejoins == self.rejoins_seen;
        self.rejoins_seen = rejoins;
        let is_paused = self.paused_until.get() >= Instant::now();
        let is_overdue = reason == Some(WaitingFor::Runner);
        app.require(is_paused || !is_overdue, "only a paused runner is overdue", &lifecycle);
        let stays_ready = is_ready || is_overdue || !log.was_ready;
        app.require(stays_ready, "a ready member stays ready", &lifecycle);
        if is_overdue {
            let is_listed = self.selected.list().iter().any(|it| it.id == app.swim.id());
            app.require(!is_listed, "an overdue member owns nothing", &lifecycle);
        }
        // A paused runner may have a rejoin in its queue.
        log.was_ready |= is_ready && !log.live_peers.is_empty() && !is_paused;
        log.has_warned &= !is_ready;

        let may_write = is_ready && !app.swim.is_isolated();
        self.require_soon(
            may_write == self.app.accepts_writes.get(),
            "the guide's loop steps down",
        );
    }

    fn check_counters(&mut self) {
        let swim = &self.app.swim;
        let counters: Vec<_> = swim.stats().into_iter().chain(swim.socket_stats()).collect();
        let decreased = self.counters.iter().zip(&counters).find(|(old, new)| new.1 < old.1);
        self.app.require(decreased.is_none(), "counters never decrease", &decreased);
        self.counters = counters;
    }

    fn check_calls(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        self.calls.retain(|pending| !pending.task.is_finished());
        for PendingCall { call, started_at, limit, .. } in &self.calls {
            let elapsed = self.paused_until.get().max(*started_at).elapsed();
            self.app.require(elapsed <= *limit, "a call ends in time", call);
        }
        let swim = &self.app.swim;
        let has_result = swim.is_synchronized() || swim.lifecycle() == Lifecycle::Left;
        let is_stuck = has_result && self.is_pending(&Call::WaitSynchronized);
        self.require_soon(!swim.is_closed() || self.has_exited(), "a stop ends all waits");
        self.require_soon(!is_stuck, "wait_synchronized returns");
    }

    /// Checks a rule that holds only once another task has run.
    fn require_soon(&mut self, holds: bool, rule: &'static str) {
        if holds {
            self.lagging.remove(rule);
            return;
        }
        let (since, checks) = self.lagging.entry(rule).or_insert((Instant::now(), 0));
        *checks += 1;
        let lag = since.elapsed();
        self.app.require(*checks <= MAX_LAGGING_CHECKS || lag < MAX_LAG, rule, &lag);
    }
}

async fn run_unless_paused(runner: Runner, paused_until: Rc<Cell<Instant>>) {
    let mut running = pin!(runner.run());
    let mut pause = pin!(sleep_until(Instant::now()));
    let mut counted_since = Instant::now();
    let mut polls = 0;
    poll_fn(|context| {
        if Instant::now() < paused_until.get() {
            pause.as_mut().reset(paused_until.get());
            ready!(pause.as_mut().poll(context));
        }
        if counted_since.elapsed() >= Duration::from_secs(1) {
            counted_since = Instant::now();
            polls = 0;
        }
        polls += 1;
        // Only a panic ends a busy loop, during which virtual time does not advance.
        assert!(polls < MAX_POLLS_PER_SECOND, "the runner is in a busy loop");
        running.as_mut().poll(context).map(Result::unwrap)
    })
    .await;
}
