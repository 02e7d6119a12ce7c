//! Per-node state and the key-value store. Start at [`Swim::entries`](crate::Swim::entries) and
//! [`Swim::kv`](crate::Swim::kv).

mod driver;
mod entries;
pub(crate) mod entry_watch;
pub(crate) mod kv;
mod kv_persistence;
mod kv_snapshot;
mod replica;

pub use entries::Entries;
pub use entry_watch::{ChangedMembers, Entry, EntryWatch};
pub use kv::{KvStore, KvWatch, Tombstone, Value};
pub use replica::{EntryError, KvError};
pub use swim_state::{CorruptSnapshot, KvStats, KvUpdateError, UpdateError};

pub(crate) use driver::StateDriver;
pub(crate) use kv_persistence::{KvPersistence, KvSaveJob};
pub(crate) use replica::Replica;
