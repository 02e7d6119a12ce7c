//! Runs one health check of a service repeatedly, and tracks its results.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swim_cluster::Cluster;
use tokio::time::{Instant, timeout};

use super::check_error::{CheckError, PORT_CLOSED};
use super::definition::{Check, ServiceDefinition};
use super::health_tracker::{Failure, HealthState, HealthTracker};
use super::heartbeat_file::HeartbeatFileTracker;
use super::port_watcher::PortWatcher;
use super::run_check::check_port_open;
use crate::print::escape_unprintable;

/// How long agent startup or a service registration waits for the initial checks.
const INITIAL_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The failure reason for an initial check that has not finished in time.
const NO_RESPONSE_YET: &str = "no response yet";
/// The initial delay between checks of a service that passes although no local socket listens on
/// its port. The delay grows to the normal interval over time.
const NO_LISTENER_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum delay before retrying a check that the agent could not run.
const INCONCLUSIVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A service whose checks have each run once.
pub struct ServiceWithInitialChecks {
    pub definition: Arc<ServiceDefinition>,
    /// One checker per check, in the same order as in the definition.
    pub checkers: Vec<PeriodicChecker>,
}

/// Runs one health check of a service periodically.
pub struct PeriodicChecker {
    swim: Cluster,
    /// The service definition at the time the check was added. The service may have been edited
    /// since, so rely only on its state key, its address and this check.
    pub definition: Arc<ServiceDefinition>,
    /// The index of this check in `definition.checks`.
    check_index: usize,
    health: HealthTracker,
    heartbeat: HeartbeatFileTracker,
    /// The inodes of the sockets that listened on the service's port when the check last passed.
    sockets: BTreeSet<u64>,
    /// The sockets that were still listening on the port after one of `sockets` closed, or `None`
    /// while the check passes.
    remaining_sockets: Option<BTreeSet<u64>>,
    /// When the check started passing although no local process listens on the service's port.
    no_listener_since: Option<Instant>,
    /// When the application started to appear gone. Used for `remove-after`.
    gone_since: Option<Instant>,
    /// Whether the agent was unable to run the latest check.
    is_inconclusive: bool,
}

impl ServiceWithInitialChecks {
    /// Runs the initial checks of all given services concurrently.
    pub async fn run_initial_checks(
        swim: &Cluster,
        definitions: impl IntoIterator<Item = ServiceDefinition>,
    ) -> Vec<Self> {
        let mut running = Vec::new();
        for definition in definitions.into_iter().map(Arc::new) {
            let indexes = 0..definition.checks.len();
            let first_checks = indexes.map(|it| {
                PeriodicChecker::with_initial_check(swim.clone(), definition.clone(), it)
            });
            let tasks: Vec<_> = first_checks.map(tokio::spawn).collect();
            running.push((definition, tasks));
        }
        let mut checked = Vec::new();
        for (definition, tasks) in running {
            let mut checkers = Vec::new();
            for task in tasks {
                // Joining fails if the task panicked, in which case the service is skipped.
                checkers.extend(task.await);
            }
            if checkers.len() == definition.checks.len() {
                checked.push(Self { definition, checkers });
            }
        }
        checked
    }
}

impl PeriodicChecker {
    /// Creates a checker and runs its initial check. A failure that may be transient counts only if
    /// an immediate retry fails too.
    async fn with_initial_check(
        swim: Cluster,
        definition: Arc<ServiceDefinition>,
        check_index: usize,
    ) -> Self {
        let mut heartbeat = HeartbeatFileTracker::default();
        let agent_ip = swim.address().ip();
        let check = &definition.checks[check_index];
        let two_checks = async {
            match check.run(&definition, agent_ip, &mut heartbeat).await {
                Err(error) if !error.is_definitive => {
                    check.run(&definition, agent_ip, &mut heartbeat).await
                }
                first => first,
            }
        };
        let state = match timeout(INITIAL_CHECK_TIMEOUT, two_checks).await {
            Ok(Ok(())) => HealthState::Healthy,
            Ok(Err(error)) if !error.is_inconclusive => HealthState::Unhealthy(error.into()),
            Ok(Err(_)) | Err(_) => HealthState::Unhealthy(Failure::new(NO_RESPONSE_YET)),
        };
        Self {
            swim,
            definition,
            check_index,
            health: HealthTracker::new(state),
            heartbeat,
            sockets: BTreeSet::new(),
            remaining_sockets: None,
            no_listener_since: None,
            gone_since: None,
            is_inconclusive: false,
        }
    }

    /// Returns `true` if this checker's initial result should replace the `previous` state of an
    /// identical check that is already running. The previous state is kept in two cases: when the
    /// new check is merely slow to respond, and when the running check has seen the service's port
    /// close.
    pub fn should_replace_previous_state(&self, previous: &HealthState) -> bool {
        match (previous, self.state()) {
            (HealthState::Unhealthy(it), HealthState::Healthy) => it.reason != PORT_CLOSED,
            (HealthState::Healthy | HealthState::Probation, HealthState::Unhealthy(it)) => {
                it.reason != NO_RESPONSE_YET
            }
            _ => false,
        }
    }

    pub fn check(&self) -> &Check {
        &self.definition.checks[self.check_index]
    }

    pub fn state(&self) -> &HealthState {
        self.health.state()
    }

    pub fn is_inconclusive(&self) -> bool {
        self.is_inconclusive
    }

    /// Runs the check again. Returns `true` if the state has changed and must be published.
    pub async fn run_check(&mut self, ports: &PortWatcher) -> bool {
        let agent_ip = self.swim.address().ip();
        let address = self.definition.address(agent_ip);
        let check = &self.definition.checks[self.check_index];
        let mut result = check.run(&self.definition, agent_ip, &mut self.heartbeat).await;
        let port = self.definition.port;
        let sockets = ports.listening_inodes(&[port]);
        let has_closed = !self.sockets.is_subset(&sockets);
        // The application may listen on loopback only, in which case connecting to the service's
        // address fails. So any socket that opens after the failure is taken as a sign that the
        // application has restarted.
        let has_restarted =
            self.remaining_sockets.as_ref().is_some_and(|it| !sockets.is_subset(it));
        if result.is_ok() && has_closed && !has_restarted && !check.connects_to_service_port(port) {
            // Confirm by connecting, because the closed socket may have belonged to another process
            // that used the same port on a different address.
            result = check_port_open(address, check.timeout).await;
        }
        if let Err(CheckError { is_inconclusive: true, reason, .. }) = &result {
            // Listing sockets needs no new file descriptor, so a crash is detected even when the
            // check cannot run.
            let is_local = address.ip() == agent_ip || address.ip().is_loopback();
            if !(is_local && has_closed && sockets.is_empty()) {
                if !self.is_inconclusive {
                    let id = escape_unprintable(&check.id);
                    tracing::warn!("cannot run the check {id}, so it keeps its status: {reason}");
                }
                self.is_inconclusive = true;
                return false;
            }
            result = Err(CheckError::port_closed());
        }
        self.is_inconclusive = false;
        if result.is_ok() {
            self.remaining_sockets = None;
        } else if has_closed && self.remaining_sockets.is_none() {
            self.remaining_sockets = Some(sockets.clone());
        }
        let now = Instant::now();
        let has_no_listener = result.is_ok() && port != 0 && sockets.is_empty();
        if result.is_ok() {
            self.sockets = sockets;
        }
        self.no_listener_since = has_no_listener.then(|| self.no_listener_since.unwrap_or(now));
        self.health.record_result(result, now)
    }

    /// Records whether the checked application appears to have stopped, and returns how long that
    /// has been the case, for `remove-after`.
    pub fn track_downtime(&mut self, is_gone: bool, now: Instant) -> Duration {
        if !is_gone {
            self.gone_since = None;
            return Duration::ZERO;
        }
        now - *self.gone_since.get_or_insert(now)
    }

    /// Returns the time until the next check.
    pub fn next_check_delay(&self) -> Duration {
        let interval = self.health.next_check_delay(self.check().interval);
        if self.is_inconclusive {
            return interval.min(INCONCLUSIVE_RETRY_INTERVAL);
        }
        let Some(since) = self.no_listener_since else { return interval };
        // No local process listens on the port. Either the application runs elsewhere, such as in a
        // container, or it exited just after the check. Start with a short interval and increase it
        // gradually, so that an exited application is not reported as healthy for longer than it
        // actually ran.
        interval.min(since.elapsed().max(NO_LISTENER_INTERVAL))
    }
}
