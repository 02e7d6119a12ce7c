//! The services that an agent knows, by the keys of their entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::checked::Checked;
use super::definition::{Definition, Kind};
use super::health::State;
use super::offered::{Finding, Offered, Pause};
use super::report::{Report, SavedReport};
use crate::agent::saved::{ChangeError, Saved};
use crate::clock::unix_ms;
use crate::log::{self, Level};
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
                let service = self.with_id(id).ok_or_else(|| unknown(id))?;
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

    /// The service with this check, and the position of the check.
    pub fn with_check(&self, id: &str) -> Option<(&Offered, usize)> {
        self.offered.values().find_map(|service| {
            let number = service.definition.checks.iter().position(|check| check.id == id)?;
            Some((service, number))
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
    /// After this change, two services or two checks would have the same id. A program could not
    /// tell the agent which one it means.
    pub fn check_ids(&self, removed: &[String], added: &[Checked]) -> Result<(), ChangeError> {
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
            for (_, other) in all.iter().filter(|(other, _)| *other != key) {
                if other.has_id(&id) {
                    return Err(ChangeError::Refused(format!("two services have the id {id:?}")));
                }
                let mut check_ids = other.checks.iter().map(|check| &check.id);
                let same = check_ids.find(|id| definition.checks.iter().any(|it| it.id == **id));
                if let Some(same) = same {
                    let other = other.id();
                    return Err(ChangeError::Refused(format!(
                        "the service {other:?} has a check with the id {same:?}: choose another id"
                    )));
                }
            }
        }
        Ok(())
    }

    /// A service that is about to be added. What is known of its checks stays if it is there
    /// already, and after a restart of the agent.
    pub fn offer(&self, service: &mut Checked, now: Instant) -> Offered {
        let former = self.with_id(&service.definition.id());
        let mut findings = Vec::new();
        for checker in &mut service.checkers {
            let check = checker.check().clone();
            let before = former.and_then(|former| {
                let mut all = former.definition.checks.iter().zip(&former.findings);
                all.find(|(before, _)| before.id == check.id)
            });
            if let Some((before, finding)) = before
                && before.kind == check.kind
            {
                checker.continue_from(&finding.state);
            }
            let mut report = None;
            if let Kind::Ttl(first_status) = check.kind {
                let ttl = check.interval;
                let running = before.and_then(|(_, finding)| finding.report.as_ref());
                let mut first = match (running, self.reports.values().get(&check.id)) {
                    (Some(running), _) => running.limited_to(ttl, now),
                    (None, Some(saved)) => Report::restored(saved, ttl, now, unix_ms()),
                    (None, None) => Report::new(first_status, ttl, now),
                };
                first.look(now);
                report = Some(first);
            }
            findings.push(Finding { state: checker.state().clone(), report });
        }
        Offered::new(Arc::clone(&service.definition), findings, now)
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

    /// Whether the saved reports may expire much earlier than the present ones.
    pub fn are_reports_due(&self, now: Instant) -> bool {
        now - self.reports_saved_at >= REPORTS_INTERVAL
    }

    /// Writes the present reports, if there are or were any.
    pub async fn save_reports(&mut self) {
        let (now, now_unix_ms) = (Instant::now(), unix_ms());
        let mut reports = BTreeMap::new();
        for service in self.offered.values() {
            for (check, finding) in service.definition.checks.iter().zip(&service.findings) {
                if let Some(report) = &finding.report {
                    reports.insert(check.id.clone(), report.saved(now, now_unix_ms));
                }
            }
        }
        self.reports_saved_at = now;
        if self.reports.replace(reports) {
            self.reports.write_or_report().await;
        }
    }
}

pub fn log_state(service: &Offered) {
    // A program has chosen the id.
    let id = printable(&service.definition.id());
    match service.state() {
        State::Fails(reason) => {
            log::write(Level::Warn, &format!("the service {id} does not work: {reason}"));
        }
        _ => log::write(Level::Info, &format!("the service {id} works")),
    }
}

fn unknown(name: &str) -> ChangeError {
    ChangeError::Unknown(format!("the agent has no service {name:?}"))
}
