//! The keys of an agent: those in use, and their file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use swim_tokio::key_file;
use swim_tokio::{EncryptionMode, KeyId, KeyRing, NodeId, Status, Swim, blocking};
use tokio::sync::{Mutex as AsyncMutex, Notify};

use super::missed_keys::InstalledKeys;
use super::reservation::Reservation;
use super::shown::is_shown;
use crate::key_editing::{self, KeyChange, KeyChangeError};
use crate::with_causes;

/// Absent members in one answer. One is enough to refuse a change.
const ABSENT_MAX: usize = 100;

/// A change of the keys of an agent. Repeating a step changes nothing.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyStep {
    /// Accept the key in this line of a key file.
    Install(String),
    /// Encrypt with the key of this id.
    Use(String),
    /// Reject the key of this id.
    Remove(String),
}

/// What a member asks all others to do with their keys.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyRequest {
    /// Nothing: only the ids are wanted.
    List,
    /// Nothing: the ids are wanted, and the keys that no member encrypts with yet.
    ListNew,
    /// Take no steps of other members, except for new keys.
    Reserve,
    /// End the reservation.
    Release,
    /// Expect no return of this member.
    Removed(NodeId),
    /// Take a step. This also ends the reservation, which only a new key does not need.
    Change(KeyStep),
}

/// A member that is dead or has left.
#[derive(Serialize, Deserialize)]
pub struct Absent {
    /// The id of the member.
    pub id: NodeId,
    /// Its name, as `swim members` prints it.
    pub name: String,
    /// False if it is dead.
    pub has_left: bool,
    /// False after `swim remove`.
    pub may_return: bool,
}

/// Clones share the keys.
#[derive(Clone)]
pub struct KeyStore(Arc<Shared>);

struct Shared {
    swim: Swim,
    file: Option<PathBuf>,
    encryption: EncryptionMode,
    /// The keys in use.
    ring: Mutex<Option<KeyRing>>,
    /// Held during a change of the file.
    change: AsyncMutex<Reservation>,
    changed: Notify,
    installed: Mutex<InstalledKeys>,
    /// Members that do not return: others that are dead or have left may. The number is the run of
    /// their process, so that a member counts again once it has returned.
    removed: Mutex<BTreeMap<NodeId, u16>>,
}

impl KeyStore {
    /// `ring` has the keys that the agent has read at its start.
    pub fn new(
        swim: Swim,
        file: Option<PathBuf>,
        encryption: EncryptionMode,
        ring: Option<KeyRing>,
    ) -> Self {
        Self(Arc::new(Shared {
            swim,
            file,
            encryption,
            ring: Mutex::new(ring),
            change: AsyncMutex::default(),
            changed: Notify::new(),
            installed: Mutex::default(),
            removed: Mutex::default(),
        }))
    }

    /// Which packets the agent encrypts.
    pub fn encryption(&self) -> EncryptionMode {
        self.0.encryption
    }

    /// Whether the agent was started with a key file.
    pub fn has_file(&self) -> bool {
        self.0.file.is_some()
    }

    /// The first key encrypts.
    pub fn ids(&self) -> Vec<KeyId> {
        lock(&self.0.ring).iter().flat_map(KeyRing::ids).collect()
    }

    /// The same as they are printed.
    pub fn id_texts(&self) -> Vec<String> {
        self.ids().iter().map(KeyId::to_string).collect()
    }

    /// The keys in use.
    pub fn ring(&self) -> Option<KeyRing> {
        lock(&self.0.ring).clone()
    }

    /// Returns after a change by [`apply`](Self::apply). Cancel safe.
    pub async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Reads the file again. Returns the former keys.
    ///
    /// # Errors
    ///
    /// Why the keys have not changed.
    pub async fn reload(&self) -> Result<Vec<KeyId>, String> {
        let file = self.file()?.to_owned();
        let _change = self.0.change.lock().await;
        let ring = blocking::run(move || Ok(read(&file))).await;
        self.put_in_use(ring.map_err(|error| error.to_string())??).await
    }

    /// Does what a member asks for, or this agent for a command.
    ///
    /// # Errors
    ///
    /// Why the keys have not changed.
    pub async fn apply(&self, request: KeyRequest, by: NodeId) -> Result<(), String> {
        let file = self.file()?.to_owned();
        if self.0.encryption != EncryptionMode::Require {
            return Err("it accepts cleartext (--encryption), so others could read keys".into());
        }
        match request {
            KeyRequest::List | KeyRequest::ListNew => {}
            KeyRequest::Reserve => self.0.change.lock().await.begin(by, Instant::now())?,
            KeyRequest::Release => self.0.change.lock().await.end(by, Instant::now())?,
            KeyRequest::Removed(id) => {
                self.note_removed(id);
                // The member that asks may not know it. An error if it is alive here.
                let _ = self.0.swim.remove(id).await;
            }
            KeyRequest::Change(step) => self.change(file, step, by).await?,
        }
        Ok(())
    }

    /// Changes the keys of this agent only.
    ///
    /// # Errors
    ///
    /// Why the keys have not changed.
    pub async fn change_own(&self, step: KeyStep, local: NodeId) -> Result<(), String> {
        let file = self.file()?.to_owned();
        if !matches!(step, KeyStep::Install(_)) {
            self.0.change.lock().await.begin(local, Instant::now())?;
        }
        self.change(file, step, local).await
    }

    /// Changes the file first, so that the agent has the same keys after a restart.
    async fn change(&self, file: PathBuf, step: KeyStep, by: NodeId) -> Result<(), String> {
        let mut reservation = self.0.change.lock().await;
        if !matches!(step, KeyStep::Install(_)) {
            reservation.end(by, Instant::now())?;
        }
        let in_use = self.ids();
        let ring = blocking::run(move || Ok(change(&file, &step, &in_use))).await;
        let ring = ring.map_err(|error| error.to_string())??;
        if !ring.ids().eq(self.ids()) {
            self.put_in_use(ring).await?;
            self.0.changed.notify_one();
        }
        Ok(())
    }

    async fn put_in_use(&self, ring: KeyRing) -> Result<Vec<KeyId>, String> {
        let changed = self.0.swim.set_keys(ring.clone(), self.0.encryption).await;
        changed.map_err(|error| error.to_string())?;
        let former = self.ids();
        *lock(&self.0.ring) = Some(ring);
        lock(&self.0.installed).note(&former, &self.ids());
        Ok(former)
    }

    /// The lines of the file with keys that were installed, and never used.
    pub(crate) async fn new_keys(&self) -> Vec<String> {
        let Ok(file) = self.file().map(Path::to_owned) else { return Vec::new() };
        let text = blocking::run(move || Ok(key_file::text_of(&file))).await;
        let Ok(Ok(text)) = text else { return Vec::new() };
        let installed = lock(&self.0.installed);
        let is_new = |line: &&str| key_editing::id(line).is_ok_and(|id| installed.is_new(id));
        text.lines().filter(is_new).map(str::to_owned).collect()
    }

    /// Whether this agent has never had the key in this line of a key file.
    pub(crate) fn lacks(&self, line: &str) -> bool {
        let is_missing = |id| !self.ids().contains(&id) && !lock(&self.0.installed).is_known(id);
        key_editing::id(line).is_ok_and(is_missing)
    }

    /// A key change need not wait for this member.
    pub fn note_removed(&self, id: NodeId) {
        let swim = &self.0.swim;
        let mut removed = lock(&self.0.removed);
        removed.retain(|id, _| swim.member(*id).is_some());
        removed.extend(swim.member(id).map(|member| (id, member.generation)));
    }

    /// Members that are dead or have left, except those that a gateway shows: it has their keys.
    pub fn absent(&self) -> Vec<Absent> {
        let (swim, removed) = (&self.0.swim, lock(&self.0.removed));
        let absent = swim.members().into_iter().filter(|member| !member.status.is_live());
        let absent = absent.filter(|member| !is_shown(swim, member));
        let absent = absent.map(|member| Absent {
            id: member.id,
            name: member.display_name().to_string(),
            has_left: member.status == Status::Left,
            may_return: removed.get(&member.id) != Some(&member.generation),
        });
        absent.take(ABSENT_MAX).collect()
    }

    fn file(&self) -> Result<&Path, &'static str> {
        self.0.file.as_deref().ok_or("this agent was started without --key-file")
    }
}

/// Reads a key file.
///
/// # Errors
///
/// Names the file and the reason.
pub fn read(path: &Path) -> Result<KeyRing, String> {
    key_file::read(path)
        .map_err(|error| format!("key file {}: {}", path.display(), with_causes(&error)))
}

/// Refuses a file that differs from the keys `in_use`: its changes would come into force with this
/// one, and may cut the agent off.
fn change(path: &Path, step: &KeyStep, in_use: &[KeyId]) -> Result<KeyRing, String> {
    if !read(path)?.ids().eq(in_use.iter().copied()) {
        let file = path.display();
        return Err(format!("key file {file} has changed; first let the agent read it (SIGHUP)"));
    }
    let change = match step {
        KeyStep::Install(line) => KeyChange::Add(line),
        KeyStep::Use(id) => KeyChange::Use(id_of(id)?),
        KeyStep::Remove(id) => KeyChange::Remove(id_of(id)?),
    };
    key_editing::change(path, change).map_err(|error| match error {
        // This is not about the file.
        KeyChangeError::NotOneKey => error.to_string(),
        error => format!("key file {}: {error}", path.display()),
    })
}

/// The id of a key, from the eight digits with which it is printed.
pub fn id_of(text: &str) -> Result<KeyId, String> {
    let is_id = text.len() == 8;
    let number = u32::from_str_radix(text, 16).ok().filter(|_| is_id);
    number.map(KeyId).ok_or_else(|| format!("{text:?} is no id of a key: 8 hexadecimal digits"))
}

/// The content of all locks here is valid after every change.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_key_is_in_use_and_no_other_change_of_the_file() {
        let file = std::env::temp_dir().join(format!("swim-keys-{}", std::process::id()));
        let [(_, old), (new, line)] = [(); 2].map(|()| key_editing::generate().unwrap());
        key_editing::create(&file, &old).unwrap();
        let ring = read(&file).unwrap();
        let builder = Swim::builder("a").bind("127.0.0.1:0").keys(ring.clone());
        let swim = builder.start().await.unwrap();
        let (path, require) = (Some(file.clone()), EncryptionMode::Require);
        let store = KeyStore::new(swim.clone(), path, require, Some(ring));
        let install = KeyRequest::Change(KeyStep::Install(line.to_string()));
        store.apply(install, swim.id()).await.unwrap();
        assert!(store.ids().contains(&new));
        assert_eq!(swim.diagnostics().key_ids().await.unwrap(), store.ids());

        // The agent has not read this change, which would cut it off.
        let (_, foreign) = key_editing::generate().unwrap();
        std::fs::write(&file, &*foreign).unwrap();
        let (_, line) = key_editing::generate().unwrap();
        let install = KeyRequest::Change(KeyStep::Install(line.to_string()));
        let refused = store.apply(install, swim.id()).await.unwrap_err();
        assert!(refused.contains("has changed"), "{refused}");
        assert_eq!(swim.diagnostics().key_ids().await.unwrap(), store.ids());
        std::fs::remove_file(file).unwrap();
    }
}
