//! The services of this agent. It publishes them as entries of its state, and checks them. An entry
//! changes with the status of a check, with a pause, and at a limited rate with an output.

mod check;
mod checked;
mod connect;
pub mod definition;
mod edit;
mod health;
mod heartbeat;
mod host;
mod http;
mod known;
mod offered;
mod ports;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use swim_services::{Catalog, CheckStatus, OfferedBy, ServiceEntry};
use swim_tokio::{EntryError, Swim};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::saved::{Change, ChangeError, Saved};
use crate::diagnostics;
use crate::failure::Failure;
use crate::print::printable;
use check::short;
pub use checked::Checked;
use checked::Checker;
use definition::{Check, Definition};
pub use edit::Edit;
use health::State;
pub use known::Selection;
use known::{Known, SavedService, log_state};
pub use offered::PAUSED;
use offered::{Finding, Pause, Task};
use ports::Ports;
use report::Report;

/// The beginning of the keys of services. Only this part changes them.
pub const SERVICES: &str = ServiceEntry::PREFIX;

/// The last instance of a service counts as working for this time after its end. In a rolling
/// restart, the former one has just returned, and others must learn that first.
const HANDOVER_TIME: Duration = Duration::from_millis(75);

/// How often a change begins anew because another one has changed its service meanwhile. One of
/// them succeeds each time, so this many programs can add checks to one service at once.
const ATTEMPTS_MAX: usize = 2 * ServiceEntry::CHECKS_MAX;

/// How long a TTL report with a new status waits for the disk. It succeeds in any case, because a
/// program whose reports hang would miss its next one.
const REPORT_SAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// The option for services.
#[derive(clap::Args)]
pub struct ServiceArgs {
    /// Offer a service of this machine to all members: `web:8080`, or `db:10.0.0.7:5432` if it has
    /// another address than the agent. Repeatable. The agent checks that the port accepts
    /// connections: every 5 s, and when the port closes. Further words change that: `every=TIME`,
    /// `http=/PATH`, `http=URL`, `tcp=HOST:PORT`, `touched=FILE`, `unchecked`. `check=ID` begins
    /// a further check. `tag=TAG`, `meta=KEY=VALUE` and `id=ID` describe the instance; in them, %20
    /// stands for a space. HTTP checks also take `method=METHOD`, `header=NAME=VALUE`, `body=TEXT`
    /// and `no-redirects`. `script=COMMAND` takes the rest of the text, up to the next `check=`.
    #[arg(long, value_name = "NAME[:PORT] [WORDS]", value_parser = str::parse::<Definition>)]
    pub service: Vec<Definition>,

    /// Accept a service only from the members with these names, where * stands for any characters:
    /// `db=db-*,backup-1`. Repeatable. Instances of other members are left out of DNS, lists and
    /// handlers of this agent, so give it to all agents. [default: from all members]
    #[arg(long, value_name = "SERVICE=MEMBERS", value_parser = str::parse::<OfferedBy>)]
    pub offered_by: Vec<OfferedBy>,
}

impl ServiceArgs {
    /// # Errors
    ///
    /// Two services or checks have the same id, or one shall end by itself.
    pub fn check(&self) -> Result<(), Failure> {
        let mut ids = BTreeSet::new();
        let mut check_ids = BTreeSet::new();
        for service in &self.service {
            let id = service.id();
            if service.checks.iter().any(|check| check.remove_after.is_some()) {
                return Err(Failure::Usage(format!(
                    "--service: {id:?} has remove-after=, which is for `swim service add`: a \
                     service of the settings stays until they change"
                )));
            }
            if !ids.insert(id.clone()) {
                return Err(Failure::Usage(format!("--service: {} is there twice", service.key())));
            }
            for Check { id, .. } in &service.checks {
                if !check_ids.insert(id) {
                    return Err(Failure::Usage(format!("--service: check={id} is there twice")));
                }
            }
        }
        Ok(())
    }
}

/// The services of an agent. Clones share them.
#[derive(Clone)]
pub struct Services(Arc<Shared>);

struct Shared {
    swim: Swim,
    catalog: Catalog,
    /// Every check needs this lock to publish its result, so never wait for the disk under it.
    known: Mutex<Known>,
    ports: OnceLock<Ports>,
}

impl Services {
    /// Those of the settings, and those that commands have added in the last run. All are checked
    /// before they are published, so that a restart of the agent leaves no gap. Publish their
    /// [`entries`](Self::entries), and then [`run`](Self::run) them.
    pub async fn read(
        catalog: &Catalog,
        data_dir: Option<&Path>,
        given: &[Definition],
    ) -> (Self, Vec<Checked>) {
        let swim = catalog.swim();
        let mut all: BTreeMap<_, _> = given.iter().map(|it| (it.key(), it.clone())).collect();
        let mut saved = Saved::<SavedService>::read("services", data_dir, swim.id());
        let is_changed = saved.check(|key, service| {
            let definition = service.definition()?;
            if key != definition.key() {
                return Err(format!("it describes {}", definition.key()));
            }
            let id = definition.id();
            for given in given.iter().filter(|given| **given != definition) {
                if given.has_id(&id) || given.common_check(&definition).is_some() {
                    return Err("--service has another one with its id or that of a check".into());
                }
            }
            all.insert(key.to_owned(), definition);
            Ok(())
        });
        // Otherwise they would return when the settings no longer have them.
        if is_changed {
            // The writer logs a failure.
            let _ = saved.save().await;
        }
        let mut pauses = Saved::<Pause>::read("pauses", data_dir, swim.id());
        let mut present = pauses.values().clone();
        present.retain(|key, _| all.contains_key(key));
        if pauses.replace(present) {
            pauses.queue_write();
        }
        let checked = Checked::all(swim, all.into_values()).await;
        let now = Instant::now();
        let mut known = Known {
            saved,
            pauses,
            reports: Saved::read("reports", data_dir, swim.id()),
            reports_saved_at: now,
            has_unsaved_reports: false,
            given: given.iter().map(Definition::key).collect(),
            offered: BTreeMap::new(),
        };
        for service in &checked {
            let key = service.definition.key();
            let offered = known.offer(service, now);
            known.offered.insert(key, offered);
        }
        let known = Mutex::new(known);
        let (swim, catalog) = (swim.clone(), catalog.clone());
        (Self(Arc::new(Shared { swim, catalog, known, ports: OnceLock::new() })), checked)
    }

    /// The keys and values of the entries of all services.
    pub async fn entries(&self) -> Vec<(String, String)> {
        let known = self.0.known.lock().await;
        known.offered.keys().filter_map(|key| Some((key.clone(), known.entry(key)?))).collect()
    }

    /// Begins to check these services, until the agent ends.
    pub async fn run(&self, checked: Vec<Checked>) {
        let mut known = self.0.known.lock().await;
        for service in checked {
            self.start(service, &mut known);
        }
    }

    /// The name and the entry of each service, with the last results of all its checks. Other
    /// members can have less.
    pub async fn list(&self) -> Vec<(String, ServiceEntry)> {
        let known = self.0.known.lock().await;
        let mut list = Vec::new();
        for (key, service) in &known.offered {
            let mut entry = service.entry(known.pauses.values().get(key));
            entry.checks = service.results(Report::output);
            // Only the list of all instances says whether a reserve is needed.
            if entry.is_reserve {
                let working = self.0.catalog.service(&service.definition.name).list();
                if working.iter().any(|it| it.member.id == self.0.swim.id() && *it.key == **key) {
                    entry.failing = None;
                }
            }
            list.push((service.definition.name.clone(), entry));
        }
        list
    }

    /// The id of the service that has this check.
    pub async fn id_with_check(&self, check_id: &str) -> Option<String> {
        let known = self.0.known.lock().await;
        known.with_check(check_id).map(|(service, ..)| service.definition.id())
    }

    /// Removes services, and adds others. An added one replaces that with its id.
    ///
    /// # Errors
    ///
    /// The agent has no such service, it is in the settings, another one has a check with the same
    /// id, or the state is too long.
    pub async fn change(
        &self,
        remove: Selection<'_>,
        add: Vec<Definition>,
    ) -> Result<(), ChangeError> {
        let checked = Checked::all(&self.0.swim, add).await;
        let known = self.0.known.lock().await;
        let removed = known.select(remove)?;
        self.change_and_save(removed, checked, known).await
    }

    /// Adds or replaces the service with this id. The edit is made again if that service changes
    /// while the first checks run.
    ///
    /// # Errors
    ///
    /// The edit does not fit the present service, and as [`change`](Self::change).
    pub async fn edit(&self, id: &str, edit: &Edit) -> Result<(), ChangeError> {
        for _ in 0..ATTEMPTS_MAX {
            let former = self.0.known.lock().await.definition(id);
            let edited = edit.apply(id, former.as_deref()).map_err(ChangeError::Refused)?;
            let checked = Checked::all(&self.0.swim, [edited]).await;
            let known = self.0.known.lock().await;
            if known.definition(id) == former {
                return self.change_and_save(Vec::new(), checked, known).await;
            }
        }
        Err(ChangeError::Busy(format!("other requests change {id:?} all the time; try again")))
    }

    async fn change_and_save(
        &self,
        mut delete: Vec<String>,
        added: Vec<Checked>,
        mut known: MutexGuard<'_, Known>,
    ) -> Result<(), ChangeError> {
        delete.extend(known.replaced_by(&added));
        let mut set = BTreeMap::new();
        for Checked { definition, .. } in &added {
            set.insert(definition.key(), SavedService::Fields(Definition::clone(definition)));
        }
        if let Some(key) = delete.iter().chain(set.keys()).find(|it| known.given.contains(*it)) {
            let reason = format!("{key} is in the settings of the agent: change --service there");
            return Err(ChangeError::Refused(reason));
        }
        known.validate(&delete, &added).map_err(ChangeError::Refused)?;
        self.apply(&delete, added, &mut known).await?;
        known.saved.apply(Change { delete, set });
        known.saved.queue_write();
        let flushed = known.flush();
        drop(known);
        flushed.await
    }

    /// Takes over what a program reports for a check with a time to live.
    ///
    /// # Errors
    ///
    /// The agent has no such check, or it is of another kind.
    pub async fn report(
        &self,
        check_id: &str,
        status: CheckStatus,
        output: &str,
    ) -> Result<(), ChangeError> {
        let mut known = self.0.known.lock().await;
        let Some((service, check, finding)) = known.with_check(check_id) else {
            return Err(ChangeError::Unknown(format!("the agent has no check {check_id:?}")));
        };
        let mut finding = finding.clone();
        let Some(report) = &mut finding.report else {
            let reason = format!("the check {check_id:?} has no TTL: the agent runs it itself");
            return Err(ChangeError::Refused(reason));
        };
        let now = Instant::now();
        let is_changed = report.note(status, output, check.interval, now);
        let key = service.definition.key();
        self.publish(&key, check_id, finding, &mut known).await;
        known.has_unsaved_reports = true;
        if is_changed || known.are_reports_due(now) {
            known.save_reports();
        }
        if is_changed {
            let flushed = known.reports.flush(REPORT_SAVE_TIMEOUT);
            drop(known);
            let _ = flushed.await;
        }
        Ok(())
    }

    /// Saves what is not saved yet, at the end of the agent.
    pub async fn close(&self) {
        let mut known = self.0.known.lock().await;
        known.save_reports();
        let flushed = known.flush();
        drop(known);
        if let Err(ChangeError::NotSaved(reason)) = flushed.await {
            diagnostics::say(&reason);
        }
    }

    /// Lets others see services as failing, also those of the settings, until they are resumed.
    ///
    /// # Errors
    ///
    /// The agent has no service with this name, or the state is too long.
    pub async fn pause(&self, services: Selection<'_>, reason: &str) -> Result<(), ChangeError> {
        let known = self.0.known.lock().await;
        let mut pauses = known.pauses.values().clone();
        let pause = Pause { reason: short(reason) };
        pauses.extend(known.select(services)?.into_iter().map(|key| (key, pause.clone())));
        self.replace_pauses(pauses, known).await
    }

    /// Ends [`pause`](Self::pause).
    ///
    /// # Errors
    ///
    /// As `pause`.
    pub async fn resume(&self, services: Selection<'_>) -> Result<(), ChangeError> {
        let known = self.0.known.lock().await;
        let mut pauses = known.pauses.values().clone();
        for key in known.select(services)? {
            pauses.remove(&key);
        }
        self.replace_pauses(pauses, known).await
    }

    async fn replace_pauses(
        &self,
        pauses: BTreeMap<String, Pause>,
        mut known: MutexGuard<'_, Known>,
    ) -> Result<(), ChangeError> {
        self.0.swim.entries().update(known.changed_by(&pauses)).await?;
        known.pauses.replace(pauses);
        let saving = known.pauses.save();
        drop(known);
        saving.await
    }

    /// Takes over what has changed in the settings. Services that a command has added stay, unless
    /// the settings have them now too.
    ///
    /// # Errors
    ///
    /// An added service has a check with the same id as a new one, the state is too long, or the
    /// agent has ended. Nothing has changed.
    pub async fn follow(&self, before: &[Definition], now: &[Definition]) -> Result<(), String> {
        let new = now.iter().filter(|it| !before.contains(it)).cloned();
        let checked = Checked::all(&self.0.swim, new).await;
        let given: BTreeSet<_> = now.iter().map(Definition::key).collect();
        let mut known = self.0.known.lock().await;
        let mut removed: Vec<_> = known.given.difference(&given).cloned().collect();
        removed.extend(known.replaced_by(&checked));
        known.validate(&removed, &checked)?;
        self.apply(&removed, checked, &mut known).await.map_err(|error| error.to_string())?;
        removed.extend(given.iter().cloned());
        let replaced = Change { delete: removed, set: BTreeMap::new() };
        known.given = given;
        if known.saved.apply(replaced) {
            known.saved.queue_write();
        }
        Ok(())
    }

    /// The other members see all of these changes together.
    async fn apply(
        &self,
        removed: &[String],
        added: Vec<Checked>,
        known: &mut Known,
    ) -> Result<(), EntryError> {
        let mut pauses = known.pauses_after_renaming(&added);
        pauses.retain(|key, _| !removed.contains(key));
        let mut entries = BTreeMap::from_iter(known.changed_by(&pauses));
        entries.extend(removed.iter().map(|key| (key.clone(), None)));
        let mut offered = BTreeMap::new();
        for service in &added {
            let key = service.definition.key();
            let service = known.offer(service, Instant::now());
            entries.insert(key.clone(), Some(service.entry(pauses.get(&key)).to_string()));
            offered.insert(key, service);
        }
        self.0.swim.entries().update(entries).await?;
        for key in removed {
            known.offered.remove(key);
        }
        for service in &added {
            self.warn_if_port_is_reused(&service.definition, known);
        }
        known.offered.extend(offered);
        added.into_iter().for_each(|service| self.start(service, known));
        if known.pauses.replace(pauses) {
            known.pauses.queue_write();
        }
        known.save_reports();
        Ok(())
    }

    fn start(&self, service: Checked, known: &mut Known) {
        let Some(offered) = known.offered.get_mut(&service.definition.key()) else { return };
        // One request can add a service twice. The last one counts.
        if !Arc::ptr_eq(&offered.definition, &service.definition) {
            return;
        }
        if !service.checkers.is_empty() {
            // The program may have opened its port just before the service was added.
            self.0.ports.get_or_init(Ports::watch).refresh();
        }
        offered.added_at = Instant::now();
        log_state(offered);
        self.warn_if_ignored(&offered.definition);
        if service.definition.host.is_some() {
            let task = tokio::spawn(self.clone().follow_host(service.definition));
            offered.resolver = Some(Task(task.abort_handle()));
        }
        for (checker, finding) in service.checkers.into_iter().zip(&mut offered.findings) {
            if finding.task.is_none() {
                let task = tokio::spawn(self.clone().check(checker));
                finding.task = Some(Arc::new(Task(task.abort_handle())));
            }
        }
    }

    fn warn_if_port_is_reused(&self, added: &Definition, known: &Known) {
        let own = self.0.swim.advertised().ip();
        let Some(failing) = known.failing_at_address_of(added, own) else { return };
        let [new, old] = [added, &*failing.definition].map(|it| printable(&it.id()));
        tracing::warn!(
            "the service {new} uses the port of the failing service {old}, whose check may now \
             pass against the wrong program; remove {old} if its program is gone"
        );
    }

    fn warn_if_ignored(&self, definition: &Definition) {
        let swim = &self.0.swim;
        let key = definition.key();
        let instances = self.0.catalog.service(&definition.name).with_failing().list();
        if !instances.iter().any(|it| it.member.id == swim.id() && *it.key == key) {
            let warning = format!(
                "the service {} is ignored: --offered-by does not name this agent for it, the \
                 agent has more than {} instances of it, or the catalog is full",
                printable(&definition.id()),
                ServiceEntry::INSTANCES_MAX
            );
            tracing::warn!("{warning}");
        }
    }

    /// Runs one check until no service has it any more.
    async fn check(self, mut checker: Checker) {
        let ports = self.0.ports.get_or_init(Ports::watch).clone();
        let key = checker.definition.key();
        let check = checker.check().clone();
        let watched = check.ports(checker.definition.port);
        loop {
            // 1. Look at the service.
            let sockets = ports.sockets(&watched);
            let is_changed = checker.check_again(&ports).await;
            let mut fails = matches!(checker.state(), State::Fails(_));
            if is_changed {
                // Its tags may have changed since this task began.
                let present = self.0.known.lock().await.definition(&checker.definition.id());
                if fails && present.is_some_and(|definition| self.is_last(&definition)) {
                    sleep(HANDOVER_TIME).await;
                }
                ports.refresh();
            }

            // 2. Tell the others. A change of the services has this lock when it ends this task, so
            // an entry that was removed does not return.
            let mut known = self.0.known.lock().await;
            let Some(service) = known.offered.get(&key) else { return };
            let Some((_, finding)) = service.check(&check.id) else { return };
            let added_at = service.added_at;
            let mut finding = Finding { state: checker.state().clone(), ..finding.clone() };
            let now = Instant::now();
            let mut delay = checker.interval();
            if let Some(report) = &mut finding.report {
                report.update(now);
                delay = delay.min(report.next_update(check.interval, now));
                fails |= report.has_kept_failing(now);
            }
            let has_report = finding.report.is_some();
            self.publish(&key, &check.id, finding, &mut known).await;
            if has_report && (is_changed || known.are_reports_due(now)) {
                known.save_reports();
            }

            // 3. Remove the service if its program seems to be gone.
            // An operator who pauses a service wants to resume it.
            let is_paused = known.pauses.values().contains_key(&key);
            let is_unused = fails && !is_paused && !checker.is_inconclusive();
            drop(known);
            // A program that has added its service again may be about to start.
            let unused_time = checker.note_unused(is_unused, now).min(now - added_at);
            if check.remove_after.is_some_and(|time_max| unused_time >= time_max) {
                // Not in this task, which ends with its service.
                tokio::spawn(self.clone().remove(key.clone(), added_at));
            }
            tokio::select! {
                () = sleep(delay) => {}
                () = ports.changed(&watched, &sockets) => {}
            }
        }
    }

    /// Whether clients would find no other instance, of the service or of one of its tags.
    fn is_last(&self, definition: &Definition) -> bool {
        let swim = &self.0.swim;
        let address = definition.address(swim.advertised().ip());
        let instances = self.0.catalog.service(&definition.name).list();
        let (own, others): (Vec<_>, Vec<_>) =
            instances.iter().partition(|it| it.member.id == swim.id() && it.address == address);
        let tags: BTreeSet<_> = others.iter().flat_map(|it| &it.tags).map(|tag| &**tag).collect();
        let has_lonely_tag = definition.tags.iter().any(|tag| !tags.contains(tag.as_str()));
        !own.is_empty() && (others.is_empty() || has_lonely_tag)
    }

    /// Takes over what is known of a check, and tells the other members if that changes the entry.
    async fn publish(&self, key: &str, check_id: &str, finding: Finding, known: &mut Known) {
        let pause = known.pauses.values().get(key);
        let Some(offered) = known.offered.get_mut(key) else { return };
        let former_state = offered.state();
        let former_entry = offered.entry(pause);
        offered.set_finding(check_id, finding);
        if offered.state() != former_state {
            log_state(offered);
        }
        let entry = offered.entry(pause);
        if entry == former_entry && !offered.is_withdrawn {
            return;
        }
        let entries = self.0.swim.entries();
        let published = entries.set(key, entry.to_string()).await;
        // A reason makes the entry longer. If the state is full, the former entry would go on to
        // say that the service works. The next check tries again.
        if let Err(error) = &published {
            if !offered.is_withdrawn {
                tracing::warn!("{key} is left out of all lists: {error}");
            }
            // An error if the agent has ended.
            let _ = entries.remove(key).await;
        }
        offered.is_withdrawn = published.is_err();
    }

    async fn remove(self, key: String, added_at: Instant) {
        let mut known = self.0.known.lock().await;
        let Some(service) = known.offered.get(&key) else { return };
        // A command may have added it again.
        if service.added_at != added_at {
            return;
        }
        let definition = &service.definition;
        let id = printable(&definition.id());
        tracing::warn!("the service {id} is removed after its remove-after=");
        let removed = [key];
        if let Err(error) = self.apply(&removed, Vec::new(), &mut known).await {
            tracing::warn!("{id} cannot be removed: {error}");
            return;
        }
        known.saved.apply(Change { delete: removed.into(), set: BTreeMap::new() });
        known.saved.queue_write();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_instance_is_the_last_one_if_clients_would_find_no_other() {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let texts = ["web:1 tag=blue", "web:2", "web:3", "db:4"];
        let given = texts.map(|text| format!("{text} unchecked").parse::<Definition>().unwrap());
        let (services, _) = Services::read(&Catalog::new(&swim), None, &given).await;
        let entries = services.entries().await;
        let entries = entries.into_iter().map(|(key, value)| (key, Some(value)));
        swim.entries().update(entries).await.unwrap();
        assert_eq!(given.each_ref().map(|it| services.is_last(it)), [true, false, false, true]);
        swim.entries().set("service/db/4", "4 failing=x").await.unwrap();
        assert!(!services.is_last(&given[3]));
    }

    /// An agent with the service `job`, which has this check.
    async fn with_job(check: Check) -> (Swim, Services) {
        let swim = Swim::builder("a").bind("127.0.0.1:0").start().await.unwrap();
        let (services, _) = Services::read(&Catalog::new(&swim), None, &[]).await;
        let job = Definition { name: "job".into(), checks: vec![check], ..Definition::default() };
        let added = services.change(Selection::Named(&[]), vec![job.complete().unwrap()]).await;
        assert!(added.is_ok());
        (swim, services)
    }

    fn reported() -> Check {
        let kind = definition::Kind::Ttl(CheckStatus::Passing);
        Check { id: "c".into(), kind, interval: Duration::from_secs(3_600), ..Check::default() }
    }

    #[tokio::test]
    async fn a_failure_that_has_no_room_takes_the_service_out_until_there_is_room() {
        let (swim, services) = with_job(reported()).await;
        for (number, len) in (0..20).rev().map(|power| 1 << power).enumerate() {
            let _ = swim.entries().set(&number.to_string(), vec![0; len]).await;
        }
        let reason = "x".repeat(100);
        assert!(services.report("c", CheckStatus::Critical, &reason).await.is_ok());
        assert!(Catalog::new(&swim).service("job").with_failing().is_empty());
        swim.entries().remove("0").await.unwrap();
        assert!(services.report("c", CheckStatus::Critical, &reason).await.is_ok());
        assert_eq!(
            Catalog::new(&swim).service("job").with_failing().list()[0].failing,
            Some(reason)
        );
    }

    #[tokio::test]
    async fn no_two_checks_have_one_id_and_no_instance_displaces_another() {
        let (_swim, services) = with_job(reported()).await;
        let given = ["db:1 check=c".parse().unwrap()];
        assert!(services.follow(&[], &given).await.unwrap_err().contains("choose another id"));
        assert_eq!(services.list().await[0].0, "job");

        let ports = 1..=ServiceEntry::INSTANCES_MAX + 1;
        let mut all: Vec<_> =
            ports.map(|it| format!("w:{it} unchecked").parse().unwrap()).collect();
        let further = all.split_off(ServiceEntry::INSTANCES_MAX);
        assert!(services.change(Selection::Named(&[]), all).await.is_ok());
        assert!(services.change(Selection::Named(&[]), further).await.is_err());
    }

    #[tokio::test]
    async fn a_service_whose_program_stops_to_report_fails_and_is_then_removed() {
        let interval = Duration::from_millis(200);
        let remove_after = Some(Duration::from_millis(300));
        let (swim, _services) = with_job(Check { interval, remove_after, ..reported() }).await;
        let jobs = Catalog::new(&swim).service("job").with_failing();
        let expired = jobs.wait_for(|jobs| jobs.iter().all(|it| it.failing.is_some())).await;
        // On a busy machine, it can be gone already.
        assert!(expired.unwrap().iter().all(|it| it.failing.as_deref() == Some("TTL expired")));
        let removed = jobs.wait_for(|jobs| jobs.is_empty());
        assert!(tokio::time::timeout(Duration::from_secs(60), removed).await.is_ok());
    }

    #[tokio::test]
    async fn a_disk_that_hangs_delays_neither_checks_nor_reports() {
        let (swim, services) = with_job(reported()).await;
        let program = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let web = format!("web:{} every=50ms", program.local_addr().unwrap().port());
        {
            let mut known = services.0.known.lock().await;
            known.saved.stall();
            known.pauses.stall();
            known.reports.stall();
        }
        let adding = services.change(Selection::Named(&[]), vec![web.parse().unwrap()]);
        let pausing = services.pause(Selection::Id("job:0"), "");
        let meanwhile = async {
            let web = Catalog::new(&swim).service("web");
            web.wait_for(|all| all.len() == 1).await.unwrap();
            assert!(services.report("c", CheckStatus::Critical, "").await.is_ok());
            drop(program);
            web.wait_for(|all| all.is_empty()).await.unwrap();
            assert_eq!(services.list().await.len(), 2);
        };
        tokio::select! {
            _ = adding => panic!("the registration has not waited for the disk"),
            _ = pausing => panic!("the pause has not waited for the disk"),
            () = meanwhile => {}
        }
    }
}
