//! Liveness and accuracy: after any schedule of faults, a cluster must behave like a new one.
//!
//! The oracle checks that nothing bad happens. These checks demand that something good happens in
//! time. Their limits follow from the configuration, and `docs/invariants.md` states them.

use core::time::Duration;

use swim_protocol::{
    Config, Event, Lifecycle, Node, STABLE_AFTER_PROBES, Stats, Status, TRANSMITS_MAX,
};

use super::cluster::Cluster;
use super::convergence::CONVERGENCE_TIME_MAX;
use super::report::{Failure, NodeEvent};

/// A member needs a peer, and a third member for indirect probes.
const MEMBERS_MIN: usize = 3;
/// The highest local health score, and so the number of successful probes that reset it.
const HEALTH_SCORE_MAX: u32 = 8;
/// Round-trip estimates below this leave all timeouts at their minimum.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(50);
/// The duration of an observation, in probe intervals.
const OBSERVED_PERIODS: u32 = 10;
/// A ping and an ack, and one more for seeds that no longer exist.
const IDLE_PACKETS_PER_PERIOD_MAX: u64 = 3;

impl Cluster {
    /// Ends all faults, restarts all members that are down, and checks that the cluster keeps the
    /// guarantees of a new one: convergence, bounded message load, dissemination, accuracy,
    /// time-bounded detection, recovery from a partition, and graceful leave.
    ///
    /// The scenario must have tables that hold all members and 3 bytes of metadata, and gossip.
    ///
    /// # Errors
    ///
    /// A guarantee or an invariant was violated: a bug in the core. Or the cluster has fewer than
    /// three different ids.
    pub fn check_guarantees(&mut self) -> Result<(), Failure> {
        self.run_until_converged()?;
        let members = self.restart_members()?;
        self.expect("the cluster has three members", members.len() >= MEMBERS_MIN)?;
        let config = self.scenario.config;
        let mut checks = Guarantees { cluster: self, members, config };
        checks.detector_recovers()?;
        checks.idle_load_is_bounded()?;
        checks.an_update_spreads()?;
        checks.a_broken_link_causes_no_suspicion()?;
        checks.a_short_outage_causes_no_death()?;
        checks.a_crash_is_detected_in_time()?;
        checks.a_kill_is_detected_at_once()?;
        checks.a_short_pause_causes_no_death()?;
        checks.a_partition_heals()?;
        checks.a_leave_is_remembered()
    }

    /// Makes one process of each id a member, and stops the others. Returns the members.
    fn restart_members(&mut self) -> Result<Vec<usize>, Failure> {
        let mut members: Vec<usize> = Vec::new();
        let running_first: Vec<usize> = self.live_nodes().chain(0..self.len()).collect();
        for node in running_first {
            match members.iter().find(|&&member| self.id(member) == self.id(node)) {
                None => members.push(node),
                Some(&member) if member != node => self.crash(node),
                Some(_) => {}
            }
        }
        for &member in &members {
            match self.node(member).map(Node::lifecycle) {
                None => self.restart(member),
                Some(Lifecycle::Leaving | Lifecycle::Left) => self.rejoin(member),
                Some(_) => {}
            }
        }
        // A node that has lost its id takes it back by itself once the winner is gone.
        self.expect_within(CONVERGENCE_TIME_MAX, "an unused id is taken back", |cluster| {
            members.iter().all(|&member| cluster.is_member(member))
        })?;
        self.run_until_converged()?;
        Ok(members)
    }
}

/// The checks, on a converged cluster. Each one leaves the cluster converged.
struct Guarantees<'c> {
    cluster: &'c mut Cluster,
    members: Vec<usize>,
    config: Config,
}

impl Guarantees<'_> {
    /// Lifeguard, section IV-A: local health and timeouts return to normal.
    fn detector_recovers(&mut self) -> Result<(), Failure> {
        let members = &self.members;
        let limit = self.periods(2 * HEALTH_SCORE_MAX);
        self.cluster.expect_within(limit, "local health returns to zero", |cluster| {
            let mut nodes = members.iter().filter_map(|&member| cluster.node(member));
            nodes.all(|node| node.health_score() == 0)
        })?;
        self.cluster.expect_within(
            CONVERGENCE_TIME_MAX,
            "round-trip estimates recover",
            |cluster| {
                members.iter().filter_map(|&member| cluster.node(member)).all(|node| {
                    node.members().all(|other| node.round_trip(other.id) < Some(ROUND_TRIP_MAX))
                })
            },
        )?;
        // Rule R15. Probes that were running when the faults ended can still be bad.
        let limit = self.periods(u32::from(STABLE_AFTER_PROBES) + OBSERVED_PERIODS);
        self.cluster.expect_within(limit, "unstable members recover", |cluster| {
            let mut nodes = members.iter().filter_map(|&member| cluster.node(member));
            nodes.all(|node| !node.local().is_unstable())
        })?;
        // Anti-entropy verifies the repair for a while, at growing intervals.
        self.cluster.run_for(self.config.tuning_values().sync_delay_max)?;
        self.settle()
    }

    /// SWIM, section 3.1: at rest, a member sends one ping and one ack in each period.
    fn idle_load_is_bounded(&mut self) -> Result<(), Failure> {
        let before = self.totals();
        self.cluster.run_for(self.periods(OBSERVED_PERIODS))?;
        let after = self.totals();
        let members = self.members.len() as u64;
        let periods = members * u64::from(OBSERVED_PERIODS);
        let probes = after.probes_acked - before.probes_acked;
        let packets = after.packets_sent - before.packets_sent;
        let is_bounded = packets <= periods * IDLE_PACKETS_PER_PERIOD_MAX;
        self.cluster.expect("bounded message load: an idle member only probes", is_bounded)?;
        let is_regular = probes.abs_diff(periods) <= members;
        self.cluster.expect("each member completes one probe in each period", is_regular)?;
        let is_idle = after.repairs == before.repairs && self.cluster.events().is_empty();
        self.cluster.expect("an idle cluster repairs nothing and has no events", is_idle)
    }

    /// SWIM, section 4.1: each member passes an update on O(log n) times, and all receive it.
    fn an_update_spreads(&mut self) -> Result<(), Failure> {
        let [owner] = self.choose();
        let before = self.totals();
        self.cluster.set_metadata(owner, b"new");
        let limit = self.gossip_time();
        self.cluster.expect_within(limit, "dissemination: an update reaches all", is_current)?;
        self.cluster.run_for(limit)?;
        let updated = Event::MemberUpdated(self.cluster.id(owner));
        let is_reported = self.cluster.events().iter().all(|it| it.event == updated)
            && self.cluster.events().len() == self.members.len() - 1;
        self.cluster.expect("each other member reports the update once", is_reported)?;
        let members = self.members.len() as u64;
        let transmits = (self.totals().updates_sent - before.updates_sent) / members;
        let is_logarithmic = (members.ilog2().into()..=TRANSMITS_MAX.into()).contains(&transmits);
        self.cluster.expect("an update is retransmitted, but not for ever", is_logarithmic)?;
        self.settle()
    }

    /// SWIM, section 3.1: indirect probes succeed where the direct path is broken.
    fn a_broken_link_causes_no_suspicion(&mut self) -> Result<(), Failure> {
        let [one, other] = self.choose();
        let before = self.totals();
        self.cluster.network.block(one, other);
        self.cluster.expect_within(CONVERGENCE_TIME_MAX, "the link is probed", |cluster| {
            cluster.total(|stats| stats.probes_indirect) > before.probes_indirect
        })?;
        self.cluster.run_for(self.periods(OBSERVED_PERIODS))?;
        self.cluster.network.heal();
        let after = self.totals();
        let is_hidden =
            after.probes_failed == before.probes_failed && self.cluster.events().is_empty();
        self.cluster.expect("accuracy: a broken link fails no probe", is_hidden)?;
        self.settle()
    }

    /// SWIM, section 4.2: a suspect refutes in time. Lifeguard, section IV: a member with a local
    /// problem does not accuse healthy members.
    fn a_short_outage_causes_no_death(&mut self) -> Result<(), Failure> {
        let [member] = self.choose();
        self.cluster.network.partition(&[&[member]]);
        self.cluster.run_for(self.config.pause_tolerance)?;
        self.cluster.network.heal();
        self.expect_refutation(member)
    }

    fn a_short_pause_causes_no_death(&mut self) -> Result<(), Failure> {
        let [member] = self.choose();
        self.cluster.freeze(member, self.config.pause_tolerance);
        self.cluster.run_for(self.config.pause_tolerance)?;
        self.expect_refutation(member)
    }

    /// A member has been silent for the tolerated pause, and is back.
    fn expect_refutation(&mut self, member: usize) -> Result<(), Failure> {
        self.cluster.run_for(self.suspicion_time_max())?;
        let id = self.cluster.id(member);
        let is_accurate = self.cluster.events().iter().all(|it| match it.event {
            Event::MemberDead(_) => false,
            Event::MemberSuspected(suspect) => suspect == id,
            _ => true,
        });
        self.cluster.expect("accuracy: no death, and no other suspect", is_accurate)?;
        self.cluster.expect("a suspect refutes the suspicion", is_current(self.cluster))?;
        self.settle()
    }

    /// SWIM, section 4.3: strong completeness, with a bound on the time in both directions.
    fn a_crash_is_detected_in_time(&mut self) -> Result<(), Failure> {
        let [member] = self.choose();
        // After a long stall, a member asks the others to wait longer for it (rule R12).
        let grace_period = self.cluster.node(member).map(Node::grace_period).unwrap_or_default();
        let crashed_at = self.cluster.now();
        self.cluster.crash(member);
        self.expect_first_report("time-bounded detection: a crashed member is suspected")?;
        let limit =
            self.config.pause_tolerance.max(grace_period) + self.periods(1) + self.gossip_time();
        self.expect_status(member, Status::Dead, limit, "time-bounded detection: it is dead")?;
        let earliest = crashed_at.after(self.config.pause_tolerance);
        let is_early = self.deaths().any(|death| death.at < earliest);
        self.cluster.expect("accuracy: no death within the tolerated pause", !is_early)?;
        self.restart(member)
    }

    /// Rule R11: "port unreachable" makes the suspicion unnecessary.
    fn a_kill_is_detected_at_once(&mut self) -> Result<(), Failure> {
        let [member] = self.choose();
        self.cluster.kill(member);
        self.expect_first_report("a killed process is reported")?;
        let limit = self.gossip_time();
        self.expect_status(member, Status::Dead, limit, "a killed process is dead at once")?;
        self.restart(member)
    }

    /// Runs until a member reports that another one has failed.
    fn expect_first_report(&mut self, expectation: &'static str) -> Result<(), Failure> {
        // A member is usually probed in every period (rule R1), and at least every 2n - 1 periods
        // (SWIM, section 4.3). The probe then has to fail.
        let limit = self.periods(2 * self.members.len() as u32) + 2 * self.config.pause_tolerance;
        self.cluster.expect_within(limit, expectation, |cluster| !cluster.events().is_empty())
    }

    /// Restarts a member at incarnation 0, so that it has to supersede its own death.
    fn restart(&mut self, member: usize) -> Result<(), Failure> {
        let seed = self.members.iter().copied().find(|&seed| seed != member).unwrap_or(member);
        self.cluster.restart(member);
        self.cluster.join(member, seed);
        let limit = self.periods(1) + self.gossip_time();
        self.cluster.expect_within(limit, "a restarted member is back", is_current)?;
        // For a few seconds, reports about the death of its former process are doubted (rule R9).
        self.cluster.run_for(self.periods(OBSERVED_PERIODS))?;
        self.settle()
    }

    /// The sides of a partition declare each other dead, and merge again without a join.
    fn a_partition_heals(&mut self) -> Result<(), Failure> {
        let side: [usize; 2] = self.choose();
        let other_side: Vec<usize> =
            self.members.iter().copied().filter(|member| !side.contains(member)).collect();
        self.cluster.network.partition(&[&side]);
        let expectation = "strong completeness: the other side of a partition is dead";
        self.cluster.expect_within(CONVERGENCE_TIME_MAX, expectation, |cluster| {
            let is_dead = |viewer, member| cluster.status(viewer, member) == Some(Status::Dead);
            side.iter().all(|&viewer| other_side.iter().all(|&member| is_dead(viewer, member)))
        })?;
        // Gossip to members that have died recently must not be what heals the partition.
        self.cluster.run_for(2 * self.config.tuning_values().gossip_to_dead_time)?;
        self.cluster.network.heal();
        let limit = 3 * self.config.reconnect_interval + self.suspicion_time_max();
        self.cluster.expect_within(limit, "a partition heals by itself", is_current)?;
        self.cluster.run_for(self.periods(OBSERVED_PERIODS))?;
        self.settle()
    }

    /// A member that leaves is not reported as dead, also after its process has exited.
    fn a_leave_is_remembered(&mut self) -> Result<(), Failure> {
        let [member] = self.choose();
        self.cluster.leave(member);
        self.cluster.expect_within(self.gossip_time(), "a leave completes", |cluster| {
            cluster.node(member).is_some_and(|node| node.lifecycle() == Lifecycle::Left)
        })?;
        self.cluster.crash(member);
        self.expect_status(member, Status::Left, self.gossip_time(), "all know of a leave")?;
        self.cluster.run_for(self.suspicion_time_max())?;
        self.expect_status(member, Status::Left, Duration::ZERO, "a leave is remembered")?;
        let is_accurate = self.deaths().next().is_none();
        self.cluster.expect("accuracy: a member that has left is not dead", is_accurate)
    }

    /// Runs until all other members list `member` with this status.
    fn expect_status(
        &mut self,
        member: usize,
        status: Status,
        limit: Duration,
        expectation: &'static str,
    ) -> Result<(), Failure> {
        self.cluster.expect_within(limit, expectation, |cluster| {
            cluster.statuses(member).all(|(_, listed)| listed == Some(status))
        })
    }

    /// Prepares the next check: all members are alive everywhere, and any death is a violation.
    fn settle(&mut self) -> Result<(), Failure> {
        self.cluster.expect_within(self.gossip_time(), "all members are alive", is_current)?;
        self.cluster.take_events();
        for &member in &self.members {
            let process = &self.cluster.processes[member];
            let Some(node) = &process.node else { continue };
            self.cluster.oracle.forbid_death(process.place, node.incarnation());
        }
        Ok(())
    }

    /// Different members, at random.
    fn choose<const COUNT: usize>(&mut self) -> [usize; COUNT] {
        let mut members = self.members.clone();
        core::array::from_fn(|_| members.swap_remove(self.cluster.rng.below(members.len())))
    }

    /// The longest suspicion, with a single accuser (Lifeguard, section IV-B).
    fn suspicion_time_max(&self) -> Duration {
        4 * self.config.pause_tolerance
    }

    /// Maximum time in which gossip reaches all members of a small cluster.
    fn gossip_time(&self) -> Duration {
        10 * self.config.gossip_interval
    }

    fn periods(&self, count: u32) -> Duration {
        count * self.config.probe_interval
    }

    fn deaths(&self) -> impl Iterator<Item = &NodeEvent> {
        self.cluster.events().iter().filter(|it| matches!(it.event, Event::MemberDead(_)))
    }

    fn totals(&self) -> Totals {
        let total = |counter: fn(&Stats) -> u64| self.cluster.total(counter);
        Totals {
            packets_sent: total(|stats| stats.packets_sent),
            updates_sent: total(|stats| stats.updates_sent),
            probes_acked: total(|stats| stats.probes_acked),
            probes_indirect: total(|stats| stats.probes_indirect),
            probes_failed: total(|stats| stats.probes_failed),
            repairs: total(|stats| {
                stats.probes_indirect + stats.refutations + stats.digests_unequal + stats.syncs
            }),
        }
    }
}

/// Counters, summed over all members.
struct Totals {
    packets_sent: u64,
    updates_sent: u64,
    probes_acked: u64,
    probes_indirect: u64,
    probes_failed: u64,
    /// Indirect probes, refutations and anti-entropy: what only a fault makes necessary.
    repairs: u64,
}

/// Whether each member lists each other member as alive, exactly as that member lists itself.
fn is_current(cluster: &Cluster) -> bool {
    let mut views = cluster.live_nodes().flat_map(|node| cluster.living_in_view_of(node));
    cluster.views_agree() && views.all(|member| member.status == Status::Alive)
}
