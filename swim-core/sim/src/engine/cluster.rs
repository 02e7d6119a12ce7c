//! The simulated cluster: its state, and the loop that advances its virtual time.

use core::time::Duration;
use std::collections::BTreeSet;

use swim_protocol::internals::Rng;
use swim_protocol::{Instant, Stats};

use super::adversaries::Adversaries;
use super::application::{Application, LayerFactory};
use super::cluster_key_cipher::ClusterKeyCipher;
use super::event_queue::EventQueue;
use super::failure::Failure;
use super::hosts::Hosts;
use super::run_report::RunRecorder;
use super::seed_names::{LoadBalancer, NameServer};
use crate::checks::Checks;
use crate::checks::exemption::Exemption;
use crate::checks::lists::LIST_CHECKS_PER_INTERVAL;
use crate::checks::time_limits::TimeLimits;
use crate::checks::view::ClusterView;
use crate::network::Network;
use crate::network::icmp_limits::IcmpLimits;
use crate::network::link::Link;
use crate::process::Process;
use crate::process::traffic::NodeTraffic;
use crate::scenario::{Scenario, SimNode};
use crate::violation::Violation;

/// How often [`Cluster::run_until`] checks its condition, in simulation time.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often cluster-wide conditions are checked.
pub(crate) const POLLS_PER_INTERVAL: u32 = 10;

/// Like [`Cluster::view`], but borrows only the fields of the view, so that the checks can update
/// their own state meanwhile.
macro_rules! view {
    ($cluster:ident) => {
        $crate::checks::view::ClusterView {
            now: $cluster.now,
            processes: &$cluster.processes,
            network: &$cluster.network,
            scenario: &$cluster.scenario,
            limits: &$cluster.limits,
            pause_tolerances: &$cluster.pause_tolerances,
            id_count: $cluster.checks.oracle.id_count(),
            revoked: $cluster.revoked,
        }
    };
}
pub(crate) use view;

/// A simulated cluster that runs in virtual time. Nodes are identified by index, in the order in
/// which they were added.
///
/// Commands take effect immediately, and the resulting packets are sent immediately. Time advances
/// only in [`run_for`](Self::run_for) and [`run_until`](Self::run_until). An invariant violation
/// aborts the run, and every later call to these methods returns the same failure.
///
/// # Panics
///
/// Methods that take a node index panic if the index is out of range.
pub struct Cluster {
    /// The network between the nodes.
    pub network: Network,
    /// Resolves the seeds that are [names](Self::join_name).
    #[doc(hidden)]
    pub dns: NameServer,
    /// Whether hosts limit their ICMP errors as Linux does by default. Default: `false`.
    pub limits_icmp: bool,
    /// The pairs of sender and receiver between which the receiver's firewall rejects packets. The
    /// checks of the guarantees do not count these as faults.
    #[doc(hidden)]
    pub rejected_links: BTreeSet<(usize, usize)>,
    pub(crate) icmp_limits: IcmpLimits,
    pub(crate) load_balancer: LoadBalancer,
    pub(crate) scenario: Scenario,
    /// The nodes take turns in using these. See [`Self::set_pause_tolerances`].
    pub(crate) pause_tolerances: Vec<Duration>,
    pub(crate) limits: TimeLimits,
    /// The link to which the network returns when all faults end.
    pub(crate) healthy_link: Link,
    pub(crate) now: Instant,
    pub(crate) queue: EventQueue,
    pub(crate) processes: Vec<Process>,
    pub(crate) hosts: Hosts,
    pub(crate) checks: Checks,
    /// The guarantee or rule that a failed [expectation](Self::expect) would break.
    pub(crate) checked_rule: Option<&'static str>,
    /// How long the tables took to settle after the last fault, if the run has measured that.
    pub(crate) settling_time: Option<Duration>,
    pub(crate) revoked: Option<Exemption>,
    /// The command that replays a failure, if the scenario's seed is not enough.
    pub(crate) replay_command: Option<String>,
    pub(crate) application: Box<dyn Application>,
    pub(crate) recorder: RunRecorder,
    pub(crate) key_holder: ClusterKeyCipher,
    pub(crate) adversaries: Adversaries,
    /// The combined traffic of all outside attackers.
    pub(crate) outsider_load: NodeTraffic,
    pub(crate) buffer: Vec<u8>,
    /// A scratch copy of the packet being delivered, which the receiving node decrypts in place.
    pub(crate) incoming: Vec<u8>,
    /// The delays to apply to the next packet. See [`Self::delay_next_packet`].
    pub(crate) packet_delays: Option<&'static [u16]>,
    /// Whether a node has rejected a seed for lack of capacity.
    pub(crate) was_seed_list_full: bool,
    /// The counters of processes that have exited.
    pub(crate) exited_stats: Vec<Stats>,
    failure: Option<Failure>,
    pub(crate) rng: Rng,
}

impl Cluster {
    /// Creates an empty cluster at time zero.
    pub fn new(scenario: Scenario) -> Self {
        let mut rng = Rng::new(scenario.seed);
        let network = Network::new(scenario.link, rng.next_u64());
        Self {
            network: network.with_wan(scenario.wan, scenario.seed),
            dns: NameServer::default(),
            limits_icmp: false,
            rejected_links: BTreeSet::new(),
            icmp_limits: IcmpLimits::default(),
            load_balancer: LoadBalancer::default(),
            healthy_link: Link::lan(),
            pause_tolerances: vec![scenario.config.pause_tolerance],
            limits: TimeLimits::new(&scenario.config),
            now: Instant::ZERO,
            queue: EventQueue::default(),
            processes: Vec::new(),
            hosts: Hosts::default(),
            checks: Checks::new(scenario.false_deaths_forbidden),
            checked_rule: None,
            settling_time: None,
            revoked: None,
            replay_command: None,
            application: Box::new(LayerFactory(|_: &SimNode, _| ())),
            recorder: RunRecorder::default(),
            key_holder: ClusterKeyCipher::new(),
            adversaries: Adversaries::new(scenario.seed),
            outsider_load: NodeTraffic::default(),
            incoming: Vec::new(),
            buffer: vec![0; scenario.max_datagram_len(0).max(scenario.max_datagram_len(1)).into()],
            packet_delays: None,
            was_seed_list_full: false,
            exited_stats: Vec::new(),
            failure: None,
            rng,
            scenario,
        }
    }

    /// Runs the simulation for `duration` of virtual time.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if an invariant is violated, which indicates a bug in the core. The
    /// run cannot continue.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.now.saturating_add(duration);
        if !self.network.is_fault_free() {
            self.checks.oracle.allow_false_deaths();
        }
        let checks_lists = self.scenario.checks_lists;
        while (checks_lists || self.checks.observers.is_some()) && self.now < end {
            let until =
                end.min(self.now.saturating_add(self.limits.interval / LIST_CHECKS_PER_INTERVAL));
            if checks_lists {
                self.checks.record_faults_until(&view!(self), until);
            }
            if self.checks.observers.is_some()
                && let Err((node, violation)) = self.checks.placement.check_waits(&view!(self))
            {
                self.record_first_violation(node, Err(violation));
            }
            while self.step(until)?.is_some() {}
            if let Err((node, violation)) = self.run_periodic_checks() {
                self.record_first_violation(node, Err(violation));
            }
        }
        while self.step(end)?.is_some() {}
        Ok(())
    }

    /// Handles the next scheduled event, such as a packet arrival, and returns the index of the
    /// affected node. If no event is due by `end`, advances the clock to `end` and returns `None`.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if an invariant is violated, which indicates a bug in the core. The
    /// run cannot continue.
    #[doc(hidden)]
    pub fn step(&mut self, end: Instant) -> Result<Option<usize>, Failure> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let Some((at, event)) = self.queue.pop(end) else {
            self.now = end;
            return Ok(None);
        };
        self.now = at;
        let (node, outcome) = self.handle_scheduled_event(event);
        self.record_first_violation(node, outcome);
        Ok(Some(node))
    }

    /// Runs the simulation until `reached` returns `true`, checking every 10 ms. Returns the
    /// elapsed time, or `None` if `limit` expires first.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if an invariant is violated, which indicates a bug in the core. The
    /// run cannot continue.
    pub fn run_until(
        &mut self,
        limit: Duration,
        mut reached: impl FnMut(&Self) -> bool,
    ) -> Result<Option<Duration>, Failure> {
        let start = self.now;
        let end = start.saturating_add(limit);
        while !reached(self) {
            if self.now >= end {
                return Ok(None);
            }
            self.run_for(end.saturating_duration_since(self.now).min(POLL_INTERVAL))?;
        }
        Ok(Some(self.now.saturating_duration_since(start)))
    }

    /// Asserts a test condition, described by `expectation`. A failed assertion is reported like an
    /// invariant violation, including the command to replay the run.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if `holds` is `false`. The run can still continue.
    pub fn expect(&self, expectation: &'static str, holds: bool) -> Result<(), Failure> {
        match self.checked_rule {
            Some(rule) => self.expect_rule(rule, expectation, holds),
            None if holds => Ok(()),
            None => Err(self.build_failure(Violation::ExpectationFailed(expectation), None)),
        }
    }

    /// Runs until `condition` holds. `expectation` describes the condition in the failure message.
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if `limit` expires first or an invariant is violated.
    pub fn expect_within(
        &mut self,
        limit: Duration,
        expectation: &'static str,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), Failure> {
        let start = self.now;
        while !condition(self) {
            self.expect(expectation, self.now.saturating_duration_since(start) < limit)?;
            self.run_for(self.limits.interval / POLLS_PER_INTERVAL)?;
        }
        Ok(())
    }

    /// Makes the oracles check the guarantees without this exemption.
    #[doc(hidden)]
    pub fn revoke(&mut self, exemption: Exemption) {
        self.revoked = Some(exemption);
    }

    /// Returns what the checks can see.
    pub(crate) fn view(&self) -> ClusterView<'_> {
        view!(self)
    }

    /// Like [`expect`](Self::expect), for a condition that `rule` promises.
    pub(crate) fn expect_rule(
        &self,
        rule: &'static str,
        expected: &'static str,
        holds: bool,
    ) -> Result<(), Failure> {
        if holds {
            return Ok(());
        }
        Err(self.build_failure(Violation::Broken { rule, expected }, None))
    }

    fn run_periodic_checks(&mut self) -> Result<(), (usize, Violation)> {
        let cluster = view!(self);
        if self.scenario.checks_lists {
            self.checks.check_lists(&cluster)?;
        }
        let Some(observers) = &mut self.checks.observers else { return Ok(()) };
        observers.check_nodes(&cluster, |node| {
            unread_bytes(&self.processes, &self.queue, &self.hosts, node)
        })
    }

    pub(crate) fn record_first_violation(&mut self, node: usize, outcome: Result<(), Violation>) {
        let Err(violation) = outcome else { return };
        if self.failure.is_none() {
            self.failure = Some(self.build_failure(violation, Some(node)));
        }
    }
}

/// Returns the total size, in bytes, of the packets to or from a node that wait to be read.
fn unread_bytes(processes: &[Process], queue: &EventQueue, hosts: &Hosts, node: usize) -> u64 {
    let unread = processes.iter().enumerate().flat_map(|(receiver, process)| {
        let packets = process.inbox().map(|id| queue.packet(id));
        packets.filter(move |it| receiver == node || hosts.owner(it.from) == Some(node))
    });
    unread.map(|packet| packet.bytes.len() as u64).sum()
}
