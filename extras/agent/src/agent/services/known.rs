//! The services that an agent knows, by the keys of their entries.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swim_services::ServiceEntry;
use tokio::time::Instant;

use super::checked::Checked;
use super::definition::{Check, Definition, Kind};
use super::health::State;
use super::offered::{Finding, Offered, Pause};
use super::report::{Report, SavedReport};
use crate::agent::saved::{Change, ChangeError, SAVE_TIMEOUT, Saved};
use crate::clock::unix_ms;
use crate::print::printable;

/// Time between two writes of reports that only say the same again.
const REPORTS_INTERVAL: Duration = Duration::from_secs(5);

/// The services of an agent, and what has changed them.
pub struct Known {
    /// Those that a command has added. By the keys of their entries, as below.
    pub saved: Saved<SavedService>,
    pub pauses: Saved<Pause>,
    /// By the ids of their checks.
    pub reports: Saved<SavedReport>,
    pub reports_saved_at: Instant,
    /// A program has reported since then.
    pub has_unsaved_reports: bool,
    /// Those of the settings.
    pub given: BTreeSet<String>,
    /// All services.
    pub offered: BTreeMap<String, Offered>,
}

/// A service in `--data-dir`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum SavedService {
    /// As for `--service`. The agent only reads this form.
    Words(String),
    Fields(Definition),
}

/// The services that a request means.
#[derive(Clone, Copy)]
pub enum Selection<'s> {
    /// Each text is a name, a name with a place, or an id.
    Named(&'s [String]),
    /// Only the one with this id, which can also be the name of others.
    Id(&'s str),
}

impl SavedService {
    /// # Errors
    ///
    /// The file was changed, and describes no service that a command can add.
    pub fn definition(&self) -> Result<Definition, String> {
        match self {
            Self::Words(text) => Definition::of_command(text),
            Self::Fields(definition) => definition.clone().complete(),
        }
    }
}

impl Known {
    /// The keys of these services.
    pub fn select(&self, selection: Selection<'_>) -> Result<Vec<String>, ChangeError> {
        let names = match selection {
            Selection::Named(names) => names,
            Selection::Id(id) => {
                let service = self.with_id(id).ok_or_else(|| self.unknown_id(id))?;
                return Ok(vec![service.definition.key()]);
            }
        };
        let mut keys = Vec::new();
        for name in names {
            let before = keys.len();
            let named = self.offered.iter().filter(|(_, it)| it.definition.is_named(name));
            keys.extend(named.map(|(key, _)| key.clone()));
            if keys.len() == before {
                return Err(unknown(name));
            }
        }
        Ok(keys)
    }

    pub fn with_id(&self, id: &str) -> Option<&Offered> {
        self.offered.values().find(|service| service.definition.has_id(id))
    }

    pub fn definition(&self, id: &str) -> Option<Arc<Definition>> {
        self.with_id(id).map(|service| Arc::clone(&service.definition))
    }

    /// The check with this id, its service, and what is known of it.
    pub fn with_check(&self, id: &str) -> Option<(&Offered, &Check, &Finding)> {
        self.offered.values().find_map(|service| {
            let (check, finding) = service.check(id)?;
            Some((service, check, finding))
        })
    }

    /// The keys of the services that these ones replace although they have other keys: an id has
    /// got another name.
    pub fn replaced_by(&self, added: &[Checked]) -> Vec<String> {
        let mut keys = Vec::new();
        for Checked { definition, .. } in added {
            let former = self.with_id(&definition.id()).map(|former| former.definition.key());
            keys.extend(former.filter(|key| *key != definition.key()));
        }
        keys
    }

    /// # Errors
    ///
    /// After this change, two services or two checks would have the same id: a program could not
    /// tell the agent which one it means. Or other members would ignore an instance.
    pub fn validate(&self, removed: &[String], added: &[Checked]) -> Result<(), String> {
        let added: BTreeMap<_, _> =
            added.iter().map(|service| (service.definition.key(), &service.definition)).collect();
        let mut all: Vec<_> = added.iter().map(|(key, definition)| (key, *definition)).collect();
        for (key, service) in &self.offered {
            if !removed.contains(key) && !added.contains_key(key) {
                all.push((key, &service.definition));
            }
        }
        for (key, definition) in &added {
            let id = definition.id();
            let mut instance_count = 1;
            for (_, other) in all.iter().filter(|(other, _)| *other != key) {
                if other.has_id(&id) {
                    return Err(format!("two services have the id {id:?}"));
                }
                if let Some(check) = other.common_check(definition) {
                    let other = other.id();
                    return Err(format!(
                        "the service {other:?} has a check with the id {check:?}: choose another id"
                    ));
                }
                instance_count += usize::from(other.name.eq_ignore_ascii_case(&definition.name));
            }
            if instance_count > ServiceEntry::INSTANCES_MAX && !self.offered.contains_key(key) {
                return Err(format!(
                    "an agent can have {} instances of {:?}: remove one",
                    ServiceEntry::INSTANCES_MAX,
                    definition.name
                ));
            }
        }
        Ok(())
    }

    /// The present pauses, and those that these services keep under another name.
    pub fn pauses_after_renaming(&self, added: &[Checked]) -> BTreeMap<String, Pause> {
        let mut pauses = self.pauses.values().clone();
        for Checked { definition, .. } in added {
            let Some(former) = self.with_id(&definition.id()) else { continue };
            if let Some(pause) = self.pauses.values().get(&former.definition.key()) {
                pauses.insert(definition.key(), pause.clone());
            }
        }
        pauses
    }

    /// A failing service under another name whose address `added` is about to take. If its program
    /// has exited, its check may now pass against the new program. `own` is the agent's address.
    pub fn failing_at_address_of(&self, added: &Definition, own: IpAddr) -> Option<&Offered> {
        let address = added.address(own);
        let former = self.with_id(&added.id());
        if added.port == 0 || former.is_some_and(|it| it.definition.address(own) == address) {
            return None;
        }
        self.offered.values().find(|other| {
            other.definition.address(own) == address
                && !other.definition.name.eq_ignore_ascii_case(&added.name)
                && matches!(other.state(), State::Fails(_))
        })
    }

    /// A service that is about to be added. Programs register again and again: a check that stays
    /// the same runs on, and reports also last through a restart of the agent.
    pub fn offer(&self, service: &Checked, now: Instant) -> Offered {
        let Checked { definition, checkers, .. } = service;
        let former = self.with_id(&definition.id());
        let is_same_place = former.is_some_and(|Offered { definition: former, .. }| {
            former.key() == definition.key()
                && former.ip == definition.ip
                && former.port == definition.port
        });
        let mut findings = Vec::new();
        for checker in checkers {
            let check = checker.check();
            let before = former.and_then(|former| former.check(&check.id));
            if let Some((same, running)) = before
                && is_same_place
                && same == check
                && !checker.overrules(&running.state)
            {
                findings.push(running.clone());
                continue;
            }
            let report = self.first_report(check, before, now);
            findings.push(Finding { state: checker.state().clone(), report, task: None });
        }
        Offered::new(Arc::clone(definition), findings, now)
    }

    /// `None` without a time to live. `before` is the check with the same id until now.
    fn first_report(
        &self,
        check: &Check,
        before: Option<(&Check, &Finding)>,
        now: Instant,
    ) -> Option<Report> {
        let Kind::Ttl(first_status) = check.kind else { return None };
        let ttl = check.interval;
        let mut report = match (before, self.reports.values().get(&check.id)) {
            (Some((former, Finding { report: Some(running), .. })), _) => {
                let mut report = running.clone();
                if former.interval != ttl {
                    report.restart(ttl, now);
                }
                report
            }
            (_, Some(saved)) => Report::restored(saved, ttl, now, unix_ms()),
            (_, None) => Report::new(first_status, ttl, now),
        };
        report.update(now);
        Some(report)
    }

    /// In Consul, a service of the settings has its name as its id. Here it has its place too.
    fn unknown_id(&self, id: &str) -> ChangeError {
        match self.offered.values().find(|service| service.definition.is_named(id)) {
            Some(named) => ChangeError::Unknown(format!(
                "the agent has no service with the id {id:?}; one with this name has the id {:?}",
                named.definition.id()
            )),
            None => unknown(id),
        }
    }

    /// The value of the entry of a service.
    pub fn entry(&self, key: &str) -> Option<String> {
        Some(self.offered.get(key)?.entry(self.pauses.values().get(key)).to_string())
    }

    /// The entries that change if these are the pauses.
    pub fn changed_by(&self, pauses: &BTreeMap<String, Pause>) -> Vec<(String, Option<String>)> {
        let mut entries = Vec::new();
        for (key, service) in &self.offered {
            if pauses.get(key) != self.pauses.values().get(key) {
                entries.push((key.clone(), Some(service.entry(pauses.get(key)).to_string())));
            }
        }
        entries
    }

    /// Starts to save a service that the agent itself has changed.
    pub fn save_service(&mut self, service: Definition) {
        let set = BTreeMap::from([(service.key(), SavedService::Fields(service))]);
        self.saved.apply(Change { delete: Vec::new(), set });
        self.saved.queue_write();
    }

    /// Whether the saved reports may expire much earlier than the present ones.
    pub fn are_reports_due(&self, now: Instant) -> bool {
        self.has_unsaved_reports && now - self.reports_saved_at >= REPORTS_INTERVAL
    }

    /// Starts to write the present reports, if there are or were any.
    pub fn save_reports(&mut self) {
        let now = Instant::now();
        let now_unix_ms = unix_ms();
        let mut reports = BTreeMap::new();
        for service in self.offered.values() {
            for (check, finding) in service.definition.checks.iter().zip(&service.findings) {
                if let Some(report) = &finding.report {
                    let failure =
                        finding.state.reason().filter(|_| finding.state != State::Reserve);
                    reports.insert(check.id.clone(), report.saved(failure, now, now_unix_ms));
                }
            }
        }
        self.reports_saved_at = now;
        self.has_unsaved_reports = false;
        if self.reports.replace(reports) {
            self.reports.queue_write();
        }
    }

    /// Waits until the services and their pauses are on disk. Release the lock first.
    pub fn flush(&self) -> impl Future<Output = Result<(), ChangeError>> + use<> {
        let services = self.saved.flush(SAVE_TIMEOUT);
        let pauses = self.pauses.flush(SAVE_TIMEOUT);
        let reports = self.reports.flush(SAVE_TIMEOUT);
        async {
            // A lost report is no reason to fail: its program sends the next one soon.
            let (services, pauses, _) = tokio::join!(services, pauses, reports);
            services.and(pauses)
        }
    }
}

pub fn log_state(service: &Offered) {
    // A program has chosen the id.
    let id = printable(&service.definition.id());
    match service.state() {
        State::Fails(reason) => tracing::warn!("the service {id} does not work: {reason}"),
        _ => tracing::info!("the service {id} works"),
    }
}

fn unknown(name: &str) -> ChangeError {
    ChangeError::Unknown(format!("the agent has no service {name:?}"))
}
