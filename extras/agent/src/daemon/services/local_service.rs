//! A service registered on this agent, the state of its checks, and the entry that it publishes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swim_cluster::services::{CheckResult, CheckStatus, ServiceEntry};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::check_error::sanitize_reason;
use super::definition::{Check, ServiceDefinition};
use super::health_tracker::{Failure, HealthState};
use super::ttl_report::TtlReport;
use crate::daemon::Access;
use crate::daemon::state_space::MAINTENANCE_REASON_PREFIX;

/// Marks a service as in maintenance. Other members see the service as unhealthy, regardless of its
/// checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    pub reason: String,
}

/// A service registered on this agent.
pub struct LocalService {
    pub definition: Arc<ServiceDefinition>,
    pub added_at: Instant,
    /// The state of each check, in the same order as in the definition.
    pub check_states: Vec<CheckState>,
    /// The task that resolves the service's host name periodically, if the service has one.
    pub resolver: Option<AbortOnDrop>,
}

/// The current state of one health check.
#[derive(Clone)]
pub struct CheckState {
    /// The health that the agent observed by running the check itself. For a TTL check, this only
    /// reflects whether the service's port has closed.
    pub state: HealthState,
    /// The latest report of a TTL check, or `None` for other check types.
    pub report: Option<TtlReport>,
    /// The task that runs the check, or `None` until the check is started.
    pub task: Option<Arc<AbortOnDrop>>,
}

/// Who reads the results of a service's checks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    Cluster,
    /// A client of this agent. It gets the latest output of TTL checks.
    Local(Access),
}

/// A handle that aborts a check or resolver task when dropped.
pub struct AbortOnDrop(pub AbortHandle);

impl LocalService {
    pub fn new(
        definition: Arc<ServiceDefinition>,
        check_states: Vec<CheckState>,
        now: Instant,
    ) -> Self {
        Self { definition, added_at: now, check_states, resolver: None }
    }

    pub fn set_check_state(&mut self, check_id: &str, check_state: CheckState) {
        if let Some(index) = self.definition.checks.iter().position(|it| it.id == check_id) {
            self.check_states[index] = check_state;
        }
    }

    /// Returns the check with this ID and its current state.
    pub fn find_check(&self, id: &str) -> Option<(&Check, &CheckState)> {
        self.definition.checks.iter().zip(&self.check_states).find(|(check, _)| check.id == id)
    }

    pub fn ttl_check_ids(&self) -> impl Iterator<Item = &str> {
        let checks = self.definition.check_ids().zip(&self.check_states);
        checks.filter(|(_, check_state)| check_state.report.is_some()).map(|(id, _)| id)
    }

    /// Returns the overall health of the service. It is unhealthy if any check fails, and otherwise
    /// on probation if any check is on probation.
    pub fn overall_health(&self) -> HealthState {
        let mut state = HealthState::Healthy;
        for (check, check_state) in self.definition.checks.iter().zip(&self.check_states) {
            if let (CheckStatus::Critical, output) =
                self.status_and_output(check_state, Reader::Cluster)
            {
                let describe = |reason: &str| match self.check_states.len() {
                    1 => reason.to_owned(),
                    _ => sanitize_reason(&format!("{}: {reason}", check.id)),
                };
                let reason =
                    describe(if output.is_empty() { "no passing TTL report" } else { output });
                let detail = match &check_state.state {
                    HealthState::Unhealthy(failure) => failure.detail.as_deref().map(describe),
                    _ => None,
                };
                return HealthState::Unhealthy(Failure { reason, detail });
            }
            if check_state.state == HealthState::Probation {
                state = HealthState::Probation;
            }
        }
        state
    }

    /// Returns the entry that is published to other members.
    pub fn published_entry(&self, maintenance: Option<&Maintenance>) -> ServiceEntry {
        let mut entry = self.definition.healthy_entry();
        if !entry.checks.is_empty() {
            entry.checks = self.check_results(Reader::Cluster);
        }
        match maintenance {
            Some(Maintenance { reason }) => {
                entry.in_maintenance = true;
                let separator = if reason.is_empty() { "" } else { ": " };
                entry.failing = Some(format!("{MAINTENANCE_REASON_PREFIX}{separator}{reason}"));
            }
            None => {
                let state = self.overall_health();
                entry.failing = state.unhealthy_reason().map(str::to_owned);
                entry.on_probation = state == HealthState::Probation;
            }
        }
        entry
    }

    /// Returns the entry for a client of this agent, with the latest results of all checks.
    pub fn local_entry(&self, maintenance: Option<&Maintenance>, access: Access) -> ServiceEntry {
        let mut entry = self.published_entry(maintenance);
        entry.checks = self.check_results(Reader::Local(access));
        if let HealthState::Unhealthy(failure) = self.overall_health()
            && maintenance.is_none()
            && access == Access::Full
        {
            entry.failing = Some(failure.detailed_reason().to_owned());
        }
        entry
    }

    fn check_results(&self, reader: Reader) -> Vec<CheckResult> {
        let mut results = Vec::new();
        for (check, check_state) in self.definition.checks.iter().zip(&self.check_states) {
            let (status, output) = self.status_and_output(check_state, reader);
            let mut result = check.passing_result();
            result.status = status;
            result.output = output.to_owned();
            results.push(result);
        }
        results
    }

    fn status_and_output<'c>(
        &self,
        check: &'c CheckState,
        reader: Reader,
    ) -> (CheckStatus, &'c str) {
        let shows_output = self.definition.shares_output || reader == Reader::Local(Access::Full);
        match (&check.state, &check.report) {
            (HealthState::Unhealthy(failure), _) if shows_output => {
                (CheckStatus::Critical, failure.detailed_reason())
            }
            (HealthState::Unhealthy(failure), _) => (CheckStatus::Critical, &failure.reason),
            (_, Some(report)) if reader == Reader::Cluster => {
                (report.status(), report.published_output())
            }
            (_, Some(report)) => (report.status(), report.output()),
            (_, None) => (CheckStatus::Passing, ""),
        }
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local_service(text: &str, states: &[HealthState], now: Instant) -> LocalService {
        let check_states = states.iter().map(|state| CheckState {
            state: state.clone(),
            report: None,
            task: None,
        });
        LocalService::new(Arc::new(text.parse().unwrap()), check_states.collect(), now)
    }

    #[test]
    fn the_entry_has_the_worst_result_and_each_named_one() {
        let fails = HealthState::Unhealthy(Failure::new("no way"));
        let two = "web:80 check=a check=b";
        for (text, states, entry) in [
            ("web:80", vec![fails.clone()], "80 failing=no way"),
            ("web:80", vec![HealthState::Probation], "80 probation failing=recovered"),
            (
                two,
                vec![HealthState::Healthy, HealthState::Probation],
                "80 check=passing,a check=passing,b probation",
            ),
            (
                two,
                vec![HealthState::Probation, fails],
                "80 check=passing,a check=critical,b,,no%20way failing=b: no way",
            ),
        ] {
            let written =
                local_service(text, &states, Instant::now()).published_entry(None).to_string();
            assert!(written.starts_with(entry), "{written}");
        }
        let maintenance = Maintenance { reason: "deploy".to_owned() };
        let entry = local_service("web:80", &[HealthState::Probation], Instant::now())
            .published_entry(Some(&maintenance));
        assert_eq!(entry.to_string(), "80 maintenance failing=maintenance: deploy");
    }
}
