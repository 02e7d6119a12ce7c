//! The services of this agent. It publishes them as entries of its state, and checks them. An entry
//! changes only when its service fails or works again.

mod check;
mod checked;
pub mod definition;
mod health;
mod heartbeat;
mod known;
mod offered;
mod ports;
#[cfg(target_os = "linux")]
mod sock_diag;
#[cfg(target_os = "linux")]
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use swim_tokio::{EntryError, OfferedBy, ServiceEntry, Swim};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::saved::{Change, ChangeError, Saved};
use crate::failure::Failure;
use crate::log::{self, Level};
use check::short;
pub use checked::Checked;
use definition::{Check, Definition};
use health::State;
use known::{Known, entry, log_state};
use offered::{Offered, Pause, change_pauses};
use ports::Ports;

/// The beginning of the keys of services. Only this part changes them.
pub const SERVICES: &str = ServiceEntry::PREFIX;

/// The last instance of a service counts as working for this time after its end. In a rolling
/// restart, the former one has just returned, and others must learn that first.
const HANDOVER_TIME: Duration = Duration::from_millis(75);

/// The option for services.
#[derive(clap::Args)]
pub struct ServiceArgs {
    /// Offer a service of this machine to all members: `web:8080`, or `db:10.0.0.7:5432` if it has
    /// another address than the agent. Repeatable. The agent checks that the port accepts
    /// connections: every 5 s, and when the port closes. Further words change that: `every=TIME`,
    /// `http=/PATH`, `http=URL`, `tcp=HOST:PORT`, `touched=FILE`, `unchecked`. `tag=TAG`
    /// distinguishes instances, and `script=COMMAND` takes the rest of the text.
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
    /// Two services have the same key, or one shall end by itself.
    pub fn check(&self) -> Result<(), Failure> {
        if let Some(service) = self.service.iter().find(|it| it.remove_after.is_some()) {
            return Err(Failure::Usage(format!(
                "--service: {:?} has remove-after=, which is for `swim service add`: a service of \
                 the settings stays until they change",
                service.text
            )));
        }
        let mut keys: Vec<_> = self.service.iter().map(Definition::key).collect();
        keys.sort_unstable();
        match keys.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(Failure::Usage(format!("--service: {} is there twice", pair[0]))),
            None => Ok(()),
        }
    }
}

/// The services of an agent. Clones share them.
#[derive(Clone)]
pub struct Services(Arc<Shared>);

struct Shared {
    swim: Swim,
    known: Mutex<Known>,
    ports: OnceLock<Ports>,
}

impl Services {
    /// Those of the settings, and those that commands have added in the last run. All are checked
    /// before they are published, so that a restart of the agent leaves no gap. Publish their
    /// [`entries`](Self::entries), and then [`run`](Self::run) them.
    pub async fn read(
        swim: &Swim,
        data_dir: Option<&Path>,
        given: &[Definition],
    ) -> (Self, Vec<Checked>) {
        let given: BTreeMap<_, _> = given.iter().map(|it| (it.key(), it.clone())).collect();
        let mut all = given.clone();
        let mut saved = Saved::<String>::read("services", data_dir, swim.id());
        let is_changed = saved.check(|key, text| match given.get(key) {
            Some(given) if given.text != *text => Err(format!("--service has {:?}", given.text)),
            _ => {
                all.insert(key.to_owned(), Definition::of_command(text)?);
                Ok(())
            }
        });
        // Otherwise they would return when the settings no longer have them.
        if is_changed {
            saved.write_or_report().await;
        }
        let mut pauses = Saved::<Pause>::read("pauses", data_dir, swim.id());
        let mut present = pauses.values().clone();
        present.retain(|key, pause| {
            let successor = pause.successor.as_ref().unwrap_or(key);
            all.contains_key(key) && all.contains_key(successor)
        });
        if pauses.replace(present) {
            pauses.write_or_report().await;
        }
        let checked = Checked::all(swim, all.into_values()).await;
        let given = given.into_keys().collect();
        let known = Mutex::new(Known { saved, pauses, given, offered: BTreeMap::new() });
        (Self(Arc::new(Shared { swim: swim.clone(), known, ports: OnceLock::new() })), checked)
    }

    /// The keys and values of the entries of these services.
    pub async fn entries(&self, checked: &[Checked]) -> Vec<(String, String)> {
        let known = self.0.known.lock().await;
        let entry = |service: &Checked| {
            let key = service.definition.key();
            let value = entry(&service.definition, service.state(), known.pauses.values());
            (key, value)
        };
        checked.iter().map(entry).collect()
    }

    /// Begins to check these services, until the agent ends.
    pub async fn run(&self, checked: Vec<Checked>) {
        let mut known = self.0.known.lock().await;
        for service in checked {
            let key = service.definition.key();
            self.start(service, &mut known);
            let is_saved = known.saved.values().contains_key(&key) && !known.given.contains(&key);
            if let Some(offered) = known.offered.get_mut(&key) {
                offered.is_of_last_run = is_saved;
            }
        }
    }

    /// Removes services by `NAME` or `NAME:PORT`, and adds others.
    ///
    /// # Errors
    ///
    /// The agent has no service with this name, it is in the settings, or the state is too long.
    pub async fn change(
        &self,
        remove: Vec<String>,
        add: Vec<Definition>,
    ) -> Result<(), ChangeError> {
        let set = add.iter().map(|it| (it.key(), it.text.clone())).collect();
        let checked = Checked::all(&self.0.swim, add).await;
        let mut known = self.0.known.lock().await;
        let delete = known.named(&remove)?;
        let added = checked.iter().map(|service| service.definition.key());
        if let Some(key) = delete.iter().cloned().chain(added).find(|it| known.given.contains(it)) {
            let reason = format!("{key} is in the settings of the agent: change --service there");
            return Err(ChangeError::Refused(reason));
        }
        self.apply(&delete, checked, &mut known).await?;
        known.saved.apply(Change { delete, set });
        known.saved.save().await
    }

    /// Lets others see services as failing, also those of the settings, until they are resumed.
    ///
    /// # Errors
    ///
    /// The agent has no service with this name, or the state is too long.
    pub async fn pause(&self, names: &[String], reason: &str) -> Result<(), ChangeError> {
        let mut known = self.0.known.lock().await;
        let mut pauses = known.pauses.values().clone();
        let pause = Pause { reason: short(reason), successor: None };
        pauses.extend(known.named(names)?.into_iter().map(|key| (key, pause.clone())));
        self.replace_pauses(pauses, &mut known).await
    }

    /// Ends [`pause`](Self::pause).
    ///
    /// # Errors
    ///
    /// As `pause`.
    pub async fn resume(&self, names: &[String]) -> Result<(), ChangeError> {
        let mut known = self.0.known.lock().await;
        let mut pauses = known.pauses.values().clone();
        for key in known.named(names)? {
            pauses.remove(&key);
        }
        self.replace_pauses(pauses, &mut known).await
    }

    async fn replace_pauses(
        &self,
        pauses: BTreeMap<String, Pause>,
        known: &mut Known,
    ) -> Result<(), ChangeError> {
        self.0.swim.entries().update(known.changed_by(&pauses)).await?;
        known.pauses.replace(pauses);
        known.pauses.save().await
    }

    /// Takes over what has changed in the settings. Services that a command has added stay, unless
    /// the settings have them now too.
    ///
    /// # Errors
    ///
    /// The state is too long, or the agent has ended. Nothing has changed.
    pub async fn follow(
        &self,
        before: &[Definition],
        now: &[Definition],
    ) -> Result<(), EntryError> {
        let new = now.iter().filter(|it| !before.contains(it)).cloned();
        let checked = Checked::all(&self.0.swim, new).await;
        let given: BTreeSet<_> = now.iter().map(Definition::key).collect();
        let mut known = self.0.known.lock().await;
        let removed: Vec<_> = known.given.difference(&given).cloned().collect();
        self.apply(&removed, checked, &mut known).await?;
        let replaced = Change { delete: given.iter().cloned().collect(), ..Change::default() };
        known.given = given;
        if known.saved.apply(replaced) {
            known.saved.write_or_report().await;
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
        let ports = self.0.ports.get();
        if let Some(ports) = ports {
            // A program may have opened its port just before it was added.
            ports.refresh();
        }
        let mut pauses = known.pauses.values().clone();
        let definitions: Vec<_> = added.iter().map(|service| &service.definition).collect();
        let own = self.0.swim.advertised().ip();
        change_pauses(&mut pauses, &known.offered, removed, &definitions, ports, own);
        let mut entries = BTreeMap::from_iter(known.changed_by(&pauses));
        entries.extend(removed.iter().map(|key| (key.clone(), None)));
        for service in &added {
            let value = entry(&service.definition, service.state(), &pauses);
            entries.insert(service.definition.key(), Some(value));
        }
        self.0.swim.entries().update(entries).await?;
        if known.pauses.replace(pauses) {
            known.pauses.write_or_report().await;
        }
        for key in removed {
            let task = known.offered.remove(key).and_then(|service| service.task);
            if let Some(task) = task {
                task.abort();
            }
        }
        added.into_iter().for_each(|service| self.start(service, known));
        Ok(())
    }

    fn start(&self, service: Checked, known: &mut Known) {
        let definition = service.definition.clone();
        let key = definition.key();
        let is_checked = definition.check != Check::None;
        if is_checked {
            // A port that was opened before this does not count as one with a new program.
            self.0.ports.get_or_init(Ports::watch).refresh();
        }
        let added_at = Instant::now();
        let mut offered = Offered::new(definition, service.state().clone(), added_at);
        log_state(&offered);
        self.warn_if_ignored(&offered.definition);
        if is_checked {
            offered.task = Some(tokio::spawn(self.clone().check(service, added_at)).abort_handle());
        }
        let former = known.offered.insert(key, offered).and_then(|former| former.task);
        if let Some(task) = former {
            task.abort();
        }
    }

    fn warn_if_ignored(&self, definition: &Definition) {
        let swim = &self.0.swim;
        let key = definition.key();
        let instances = swim.service(&definition.name).with_failing().list();
        if !instances.iter().any(|it| it.member.id == swim.id() && *it.key == key) {
            let warning = format!(
                "the service {} is ignored: --offered-by does not name this agent for it, or the \
                 agent has more than {} instances of it",
                definition.title(),
                ServiceEntry::INSTANCES_MAX
            );
            log::write(Level::Warn, &warning);
        }
    }

    async fn check(self, mut service: Checked, added_at: Instant) {
        let ports = self.0.ports.get_or_init(Ports::watch).clone();
        let watched = service.definition.ports();
        loop {
            let sockets = ports.sockets(&watched);
            if service.check_again(&ports).await {
                if matches!(service.state(), State::Fails(_)) && self.is_last(&service.definition) {
                    sleep(HANDOVER_TIME).await;
                }
                self.publish(&service, &ports).await;
            }
            if let Some(time_max) = service.definition.remove_after {
                let is_unused = self.is_unused(&service).await;
                if service.note_unused(is_unused, Instant::now()) >= time_max {
                    // Not in this task, which ends with its service.
                    tokio::spawn(self.remove(service.definition, added_at));
                    return;
                }
            }
            tokio::select! {
                () = sleep(service.interval()) => {}
                () = ports.changed(&watched, &sockets) => {}
            }
        }
    }

    /// Whether clients would find no other instance, of the service or of one of its tags.
    fn is_last(&self, definition: &Definition) -> bool {
        let swim = &self.0.swim;
        let address = definition.address(swim.advertised().ip());
        let instances = swim.service(&definition.name).list();
        let (own, others): (Vec<_>, Vec<_>) =
            instances.iter().partition(|it| it.member.id == swim.id() && it.address == address);
        let tags: BTreeSet<_> = others.iter().flat_map(|it| &it.tags).map(|tag| &**tag).collect();
        let has_lonely_tag = definition.tags.iter().any(|tag| !tags.contains(tag.as_str()));
        !own.is_empty() && (others.is_empty() || has_lonely_tag)
    }

    async fn publish(&self, service: &Checked, ports: &Ports) {
        // A change of the services has this lock when it ends this task. So an entry that was
        // removed does not return.
        let mut known = self.0.known.lock().await;
        let key = service.definition.key();
        let Some(offered) = known.offered.get_mut(&key) else { return };
        ports.refresh();
        offered.set_state(service.state().clone(), Instant::now());
        log_state(offered);
        let value = entry(&service.definition, service.state(), known.pauses.values());
        if let Err(error) = self.0.swim.entries().set(&key, value).await {
            log::write(Level::Warn, &format!("{key} cannot be published: {error}"));
        }
    }

    /// Whether the program of a service seems to be gone.
    async fn is_unused(&self, service: &Checked) -> bool {
        let known = self.0.known.lock().await;
        match known.pauses.values().get(&service.definition.key()) {
            // An operator who pauses a service wants to resume it.
            Some(pause) => pause.successor.is_some(),
            None => matches!(service.state(), State::Fails(_)),
        }
    }

    async fn remove(self, definition: Definition, added_at: Instant) {
        let mut known = self.0.known.lock().await;
        let key = definition.key();
        // A command may have added it again.
        if known.offered.get(&key).is_none_or(|service| service.added_at != added_at) {
            return;
        }
        let title = definition.title();
        log::write(Level::Warn, &format!("the service {title} is removed after its remove-after="));
        let removed = [key];
        if let Err(error) = self.apply(&removed, Vec::new(), &mut known).await {
            log::write(Level::Warn, &format!("{title} cannot be removed: {error}"));
            return;
        }
        known.saved.apply(Change { delete: removed.into(), ..Change::default() });
        known.saved.write_or_report().await;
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
        let (services, checked) = Services::read(&swim, None, &given).await;
        let entries = services.entries(&checked).await;
        let entries = entries.into_iter().map(|(key, value)| (key, Some(value)));
        swim.entries().update(entries).await.unwrap();
        assert_eq!(given.each_ref().map(|it| services.is_last(it)), [true, false, false, true]);
        swim.entries().set("service/db/4", "4 failing=x").await.unwrap();
        assert!(!services.is_last(&given[3]));
    }
}
