//! The services that an agent offers, and which of them other members may use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_tokio::{CheckResult, CheckStatus, ServiceEntry};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::check::short;
use super::definition::{Check, Definition};
use super::health::State;
use super::ports::Ports;
use super::report::Report;

/// The reason of a paused service begins with this word.
pub const PAUSED: &str = "paused";
/// Services that are added within this time before their program has started belong to the same
/// program. A program that has returned for so long is the former one.
const START_TIME: Duration = Duration::from_secs(10);

/// Other members see a paused service as failing, whatever its checks say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub reason: String,
    /// The key of the service that has taken over the port. The pause ends with that service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<String>,
}

/// A service of this agent.
pub struct Offered {
    pub definition: Arc<Definition>,
    pub added_at: Instant,
    /// A command has added it before the agent has started. Its program may have ended since.
    pub is_of_last_run: bool,
    /// In the order of its checks.
    pub findings: Vec<Finding>,
    /// When it has worked for the first time.
    first_worked_at: Option<Instant>,
    /// When it has begun to work without a failure since.
    works_since: Option<Instant>,
    /// Its entry had no room after a change, and was removed.
    pub is_withdrawn: bool,
}

/// What is known of one check.
#[derive(Clone)]
pub struct Finding {
    /// What the agent has found. For a check with a time to live, only whether the port has closed.
    pub state: State,
    /// `None` without a time to live.
    pub report: Option<Report>,
    /// `None` until it runs.
    pub task: Option<Arc<Task>>,
}

/// The task that runs a check. It ends when no service has that check any more.
pub struct Task(pub AbortHandle);

impl Offered {
    pub fn new(definition: Arc<Definition>, findings: Vec<Finding>, now: Instant) -> Self {
        let mut offered = Self {
            definition,
            added_at: now,
            is_of_last_run: false,
            findings,
            first_worked_at: None,
            works_since: None,
            is_withdrawn: false,
        };
        offered.note_findings(now);
        offered
    }

    pub fn set_finding(&mut self, check_id: &str, finding: Finding, now: Instant) {
        if let Some(number) = self.definition.checks.iter().position(|it| it.id == check_id) {
            self.findings[number] = finding;
        }
        self.note_findings(now);
    }

    fn note_findings(&mut self, now: Instant) {
        if let State::Fails(_) = self.state() {
            self.works_since = None;
        } else {
            self.works_since.get_or_insert(now);
            self.first_worked_at.get_or_insert(now);
        }
    }

    /// The check with this id, and what is known of it.
    pub fn check(&self, id: &str) -> Option<(&Check, &Finding)> {
        self.definition.checks.iter().zip(&self.findings).find(|(check, _)| check.id == id)
    }

    /// That of its first check that fails, or else of one that is on probation.
    pub fn state(&self) -> State {
        let mut state = State::Works;
        for (check, finding) in self.definition.checks.iter().zip(&self.findings) {
            if let (CheckStatus::Critical, output) = finding.result(Report::published_output) {
                let reason =
                    if output.is_empty() { "no report says that it works" } else { output };
                return State::Fails(match self.findings.len() {
                    1 => reason.to_owned(),
                    _ => short(&format!("{}: {reason}", check.id)),
                });
            }
            if finding.state == State::Reserve {
                state = State::Reserve;
            }
        }
        state
    }

    /// What other members learn.
    pub fn entry(&self, pause: Option<&Pause>) -> ServiceEntry {
        let mut entry = self.definition.entry();
        if !entry.checks.is_empty() {
            entry.checks = self.results(Report::published_output);
        }
        match pause {
            Some(Pause { reason, .. }) => {
                entry.is_paused = true;
                let separator = if reason.is_empty() { "" } else { ": " };
                entry.failing = Some(format!("{PAUSED}{separator}{reason}"));
            }
            None => {
                let state = self.state();
                entry.failing = state.reason().map(str::to_owned);
                entry.is_reserve = state == State::Reserve;
            }
        }
        entry
    }

    /// The results of all its checks, with this output of each report.
    pub fn results(&self, output_of: fn(&Report) -> &str) -> Vec<CheckResult> {
        let mut results = Vec::new();
        for (check, finding) in self.definition.checks.iter().zip(&self.findings) {
            let (status, output) = finding.result(output_of);
            let mut result = check.success();
            result.status = status;
            result.output = output.to_owned();
            results.push(result);
        }
        results
    }

    /// Whether this service stays at its port if another one is added there.
    ///
    /// A port can have several services of one program. But if the program of this service has
    /// ended, the next one that opens the port may be any other.
    fn keeps_port(&self, ports: Option<&Ports>, now: Instant) -> bool {
        if self.definition.checks.is_empty() {
            return true;
        }
        let port = self.definition.port;
        let opened_at = ports.and_then(|ports| ports.opened_at(port));
        let is_open = ports.is_some_and(|ports| !ports.sockets(&[port]).is_empty());
        // The socket at which it has worked is still there, whatever its checks have said since.
        let has_same_socket = self.first_worked_at.is_some() && opened_at <= self.first_worked_at;
        if is_open && has_same_socket && !self.is_of_last_run {
            return true;
        }
        let Some(works_since) = self.works_since else {
            // The command that starts a program adds several services before it works.
            let is_new = !self.is_of_last_run && self.first_worked_at.is_none();
            return is_new && now - self.added_at < START_TIME;
        };
        let returned_at = opened_at.map_or(works_since, |at| at.max(works_since));
        let has_returned = self.is_of_last_run || self.first_worked_at < Some(returned_at);
        !has_returned || now - returned_at >= START_TIME
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Finding {
    fn result(&self, output_of: fn(&Report) -> &str) -> (CheckStatus, &str) {
        match (&self.state, &self.report) {
            (State::Fails(reason), _) => (CheckStatus::Critical, reason),
            (_, Some(report)) => (report.status(), output_of(report)),
            (_, None) => (CheckStatus::Passing, ""),
        }
    }
}

/// Removes the pauses that end with a change of the services, and pauses services whose port
/// belongs to an added one. `own` is the IP address of the agent.
pub fn change_pauses(
    pauses: &mut BTreeMap<String, Pause>,
    offered: &BTreeMap<String, Offered>,
    removed: &[String],
    added: &[&Definition],
    ports: Option<&Ports>,
    own: IpAddr,
) {
    let removed: BTreeSet<_> = removed.iter().collect();
    pauses.retain(|key, pause| {
        let ends = pause.successor.as_ref().is_some_and(|successor| removed.contains(successor));
        !removed.contains(key) && !ends
    });
    for definition in added {
        let key = definition.key();
        let has_lost_port = pauses.get(&key).is_some_and(|pause| pause.successor.is_some());
        // One with an id keeps its key at another port.
        let former_address = offered.get(&key).map(|former| former.definition.address(own));
        if has_lost_port {
            pauses.remove(&key);
        } else if former_address == Some(definition.address(own)) {
            // Such as by the command that starts its program. It has the port already.
            continue;
        }
        for (other, service) in offered {
            let is_same_port =
                definition.port != 0 && service.definition.address(own) == definition.address(own);
            // `orders:80` and `orders:10.0.0.1:80` can be one service.
            let is_same_name = service.definition.name.eq_ignore_ascii_case(&definition.name);
            if !is_same_port || is_same_name || pauses.contains_key(other) {
                continue;
            }
            // Its entry changes with this command anyway.
            let is_changed = removed.contains(other) || added.iter().any(|it| it.key() == *other);
            if is_changed || service.keeps_port(ports, Instant::now()) {
                continue;
            }
            let former = &service.definition.name;
            let reason = format!(
                "{} has its port now; if both share it: swim service resume {former}",
                definition.name
            );
            pauses.insert(
                other.clone(),
                Pause { reason: short(&reason), successor: Some(key.clone()) },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(text: &str, states: &[State], now: Instant) -> Offered {
        let findings =
            states.iter().map(|state| Finding { state: state.clone(), report: None, task: None });
        Offered::new(Arc::new(text.parse().unwrap()), findings.collect(), now)
    }

    fn set_state(service: &mut Offered, state: &State, now: Instant) {
        service.findings[0].state = state.clone();
        service.note_findings(now);
    }

    #[test]
    fn the_entry_has_the_worst_result_and_each_named_one() {
        let fails = State::Fails("no way".to_owned());
        let two = "web:80 check=a check=b";
        for (text, states, entry) in [
            ("web:80", vec![fails.clone()], "80 failing=no way"),
            ("web:80", vec![State::Reserve], "80 reserve failing=works again"),
            (two, vec![State::Works, State::Reserve], "80 check=passing,a check=passing,b reserve"),
            (
                two,
                vec![State::Reserve, fails],
                "80 check=passing,a check=critical,b,,no%20way failing=b: no way",
            ),
        ] {
            let written = offered(text, &states, Instant::now()).entry(None).to_string();
            assert!(written.starts_with(entry), "{written}");
        }
        let pause = Pause { reason: "deploy".to_owned(), successor: None };
        let paused = offered("web:80", &[State::Reserve], Instant::now()).entry(Some(&pause));
        assert_eq!(paused.to_string(), "80 paused failing=paused: deploy");
    }

    #[test]
    fn a_service_keeps_its_port_while_its_program_is_the_one_that_it_was_added_for() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let failing = State::Fails("x".to_owned());
        // The states after the start at 0 s, and whether it keeps the port at 100 s.
        for (states, keeps_port) in [
            (vec![(0, State::Works)], true),
            (vec![(0, failing.clone()), (99, State::Works)], true),
            (vec![(0, State::Works), (50, failing.clone())], false),
            (vec![(0, State::Works), (50, failing.clone()), (99, State::Works)], false),
            (vec![(0, State::Works), (50, failing.clone()), (60, State::Reserve)], true),
            (vec![(0, failing.clone())], false),
            (vec![(95, failing.clone())], true),
        ] {
            let mut service = offered("web:80", &[states[0].1.clone()], at(states[0].0));
            for (second, state) in &states[1..] {
                set_state(&mut service, state, at(*second));
            }
            assert_eq!(service.keeps_port(None, at(100)), keeps_port, "{states:?}");
        }
    }

    #[test]
    fn the_program_of_a_service_of_the_last_run_may_have_ended() {
        let start = Instant::now();
        let failing = State::Fails("x".to_owned());
        for (state, seconds, keeps_port) in
            [(State::Works, 1, false), (State::Works, 10, true), (failing, 1, false)]
        {
            let mut service = offered("web:80", &[state], start);
            let now = start + Duration::from_secs(seconds);
            assert!(service.keeps_port(None, now));
            service.is_of_last_run = true;
            assert_eq!(service.keeps_port(None, now), keeps_port, "{seconds}");
        }
    }

    #[test]
    fn only_another_service_at_the_same_address_takes_a_port() {
        let own = IpAddr::from([10, 0, 0, 1]);
        let parsed = |text: &str| text.parse::<Definition>().unwrap();
        let failing = State::Fails("x".to_owned());
        for (other, takes_port) in [
            ("billing:80", true),
            ("billing:10.0.0.1:80 unchecked", true),
            ("billing:81", false),
            ("billing:10.0.0.2:80", false),
            ("orders:10.0.0.1:80", false),
        ] {
            let mut service = offered("orders:80", &[State::Works], Instant::now());
            let key = service.definition.key();
            set_state(&mut service, &failing, Instant::now());
            let offered = BTreeMap::from([(key.clone(), service)]);
            let (other, mut pauses) = (parsed(other), BTreeMap::new());
            change_pauses(&mut pauses, &offered, &[], &[&other], None, own);
            assert_eq!(pauses.contains_key(&key), takes_port, "{other:?}");
            change_pauses(&mut pauses, &offered, &[other.key()], &[], None, own);
            assert!(pauses.is_empty());
        }
    }
}
