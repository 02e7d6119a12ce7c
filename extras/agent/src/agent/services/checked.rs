//! A check of a service, with what it has found.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swim_tokio::Swim;
use tokio::time::{Instant, timeout};

use super::check::{PORT_CLOSED, Problem, check_port};
use super::definition::{Check, Definition};
use super::health::{Health, State};
use super::heartbeat::Heartbeat;
use super::ports::Ports;
use crate::print::printable;

/// How long a start of the agent, or a command, waits for the first checks.
const FIRST_CHECK_MAX: Duration = Duration::from_secs(1);
/// The reason of a check that has taken longer.
const NO_ANSWER_YET: &str = "no answer yet";
/// Time between the first two checks of a service that works while nothing listens at its port.
const UNSEEN_INTERVAL: Duration = Duration::from_millis(200);
/// The longest delay before a check that the agent could not run is retried.
const INCONCLUSIVE_INTERVAL: Duration = Duration::from_secs(1);

/// A service whose checks have run once.
pub struct Checked {
    pub definition: Arc<Definition>,
    /// In the order of its checks.
    pub checkers: Vec<Checker>,
}

/// Runs one check of a service, again and again.
pub struct Checker {
    swim: Swim,
    /// As it was when the check was added. Only its key, address and this check stay the same.
    pub definition: Arc<Definition>,
    /// The position of the check there.
    number: usize,
    health: Health,
    heartbeat: Heartbeat,
    /// What has listened at the port of the service when it worked last.
    sockets: BTreeSet<u64>,
    /// What has still listened there when one of these had closed. `None` while it works.
    remaining: Option<BTreeSet<u64>>,
    /// Since when the checks succeed while no program of this machine listens at that port.
    unseen_since: Option<Instant>,
    /// Since when the program seems to be gone, for `remove-after`.
    unused_since: Option<Instant>,
    /// The agent could not run the latest check.
    is_inconclusive: bool,
}

impl Checked {
    /// Runs all checks at once.
    pub async fn all(swim: &Swim, definitions: impl IntoIterator<Item = Definition>) -> Vec<Self> {
        let mut running = Vec::new();
        for definition in definitions.into_iter().map(Arc::new) {
            let numbers = 0..definition.checks.len();
            let first_checks =
                numbers.map(|it| Checker::first(swim.clone(), definition.clone(), it));
            let tasks: Vec<_> = first_checks.map(tokio::spawn).collect();
            running.push((definition, tasks));
        }
        let mut checked = Vec::new();
        for (definition, tasks) in running {
            let mut checkers = Vec::new();
            for task in tasks {
                // An error if it has panicked.
                checkers.extend(task.await);
            }
            if checkers.len() == definition.checks.len() {
                checked.push(Self { definition, checkers });
            }
        }
        checked
    }
}

impl Checker {
    /// A failure that may be a matter of time counts if the next check fails too.
    async fn first(swim: Swim, definition: Arc<Definition>, number: usize) -> Self {
        let mut heartbeat = Heartbeat::default();
        let own = swim.advertised().ip();
        let check = &definition.checks[number];
        let two_checks = async {
            match check.probe(&definition, own, &mut heartbeat).await {
                Err(problem) if !problem.is_certain => {
                    check.probe(&definition, own, &mut heartbeat).await
                }
                first => first,
            }
        };
        let state = match timeout(FIRST_CHECK_MAX, two_checks).await {
            Ok(Ok(())) => State::Works,
            Ok(Err(problem)) if !problem.is_inconclusive => State::Fails(problem.reason),
            Ok(Err(_)) | Err(_) => State::Fails(NO_ANSWER_YET.to_owned()),
        };
        Self {
            swim,
            definition,
            number,
            health: Health::new(state),
            heartbeat,
            sockets: BTreeSet::new(),
            remaining: None,
            unseen_since: None,
            unused_since: None,
            is_inconclusive: false,
        }
    }

    /// Whether its first result is news for a service whose same check runs already, and has the
    /// `former` state. The running one knows more: a slow check has not answered yet, and a port
    /// that has closed was open before.
    pub fn overrules(&self, former: &State) -> bool {
        match (former, self.state()) {
            (State::Fails(reason), State::Works) => reason != PORT_CLOSED,
            (State::Works | State::Reserve, State::Fails(reason)) => reason != NO_ANSWER_YET,
            _ => false,
        }
    }

    pub fn check(&self) -> &Check {
        &self.definition.checks[self.number]
    }

    pub fn state(&self) -> &State {
        self.health.state()
    }

    pub fn is_inconclusive(&self) -> bool {
        self.is_inconclusive
    }

    /// Returns whether others must learn of a change.
    pub async fn check_again(&mut self, ports: &Ports) -> bool {
        let own = self.swim.advertised().ip();
        let address = self.definition.address(own);
        let check = &self.definition.checks[self.number];
        let mut result = check.probe(&self.definition, own, &mut self.heartbeat).await;
        let port = self.definition.port;
        let sockets = ports.sockets(&[port]);
        let has_closed = !self.sockets.is_subset(&sockets);
        // The program may listen on loopback only, where no connection to the address of the
        // service finds it. So a socket that is opened after the failure counts as its return.
        let has_returned = self.remaining.as_ref().is_some_and(|it| !sockets.is_subset(it));
        if result.is_ok() && has_closed && !has_returned && !check.connects_to(port) {
            // The socket can be that of another program, which has listened at another address.
            result = check_port(address, check.timeout).await;
        }
        if let Err(Problem { is_inconclusive: true, reason, .. }) = &result {
            // Sockets are visible without a new file descriptor, so a crash is still detected.
            let is_local = address.ip() == own || address.ip().is_loopback();
            if !(is_local && has_closed && sockets.is_empty()) {
                if !self.is_inconclusive {
                    let id = printable(&check.id);
                    tracing::warn!("cannot run the check {id}, so it keeps its status: {reason}");
                }
                self.is_inconclusive = true;
                return false;
            }
            result = Err(Problem::port_closed());
        }
        self.is_inconclusive = false;
        if result.is_ok() {
            self.remaining = None;
        } else if has_closed && self.remaining.is_none() {
            self.remaining = Some(sockets.clone());
        }
        let now = Instant::now();
        let is_unseen = result.is_ok() && port != 0 && sockets.is_empty();
        if result.is_ok() {
            self.sockets = sockets;
        }
        self.unseen_since = is_unseen.then(|| self.unseen_since.unwrap_or(now));
        self.health.note(result, now)
    }

    /// Notes whether its program seems to be gone. Returns for how long.
    pub fn note_unused(&mut self, is_unused: bool, now: Instant) -> Duration {
        if !is_unused {
            self.unused_since = None;
            return Duration::ZERO;
        }
        now - *self.unused_since.get_or_insert(now)
    }

    /// Time until the next check.
    pub fn interval(&self) -> Duration {
        let interval = self.health.next_check(self.check().interval);
        if self.is_inconclusive {
            return interval.min(INCONCLUSIVE_INTERVAL);
        }
        let Some(since) = self.unseen_since else { return interval };
        // Either its program is elsewhere, such as in a container, or it has ended just after the
        // check. Then it must not count as working for longer than it has worked.
        interval.min(since.elapsed().max(UNSEEN_INTERVAL))
    }
}
