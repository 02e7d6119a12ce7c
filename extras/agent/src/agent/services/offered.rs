//! The services that an agent offers, and which of them other members may use.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swim_services::{CheckResult, CheckStatus, ServiceEntry};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::check::short;
use super::definition::{Check, Definition};
use super::health::State;
use super::report::Report;

/// The reason of a paused service begins with this word.
pub const PAUSED: &str = "paused";

/// Other members see a paused service as failing, whatever its checks say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub reason: String,
}

/// A service of this agent.
pub struct Offered {
    pub definition: Arc<Definition>,
    pub added_at: Instant,
    /// In the order of its checks.
    pub findings: Vec<Finding>,
    /// Keeps the address of a service with a host name up to date.
    pub resolver: Option<Task>,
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

/// The task of a check or a resolver. It is aborted when no service needs it any more.
pub struct Task(pub AbortHandle);

impl Offered {
    pub fn new(definition: Arc<Definition>, findings: Vec<Finding>, now: Instant) -> Self {
        Self { definition, added_at: now, findings, resolver: None, is_withdrawn: false }
    }

    pub fn set_finding(&mut self, check_id: &str, finding: Finding) {
        if let Some(number) = self.definition.checks.iter().position(|it| it.id == check_id) {
            self.findings[number] = finding;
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
            Some(Pause { reason }) => {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(text: &str, states: &[State], now: Instant) -> Offered {
        let findings =
            states.iter().map(|state| Finding { state: state.clone(), report: None, task: None });
        Offered::new(Arc::new(text.parse().unwrap()), findings.collect(), now)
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
        let pause = Pause { reason: "deploy".to_owned() };
        let paused = offered("web:80", &[State::Reserve], Instant::now()).entry(Some(&pause));
        assert_eq!(paused.to_string(), "80 paused failing=paused: deploy");
    }
}
