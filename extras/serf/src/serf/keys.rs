//! What Serf itself asks: to vote on a name, and to change the keys of the cluster.

use super::Serf;
use super::event::Event;
use crate::wire::key::Key;
use crate::wire::memberlist::VERSIONS;
use crate::wire::msgpack::{ReadError, Reader, Writer};

const CONFLICT_RESPONSE: u8 = 6;
const KEY_RESPONSE: u8 = 8;
/// Maximum number of keys in use. Beyond it, none can be added.
const KEYS_MAX: usize = 16;
/// Maximum number of keys that an answer names: with more, it would be too long.
const LISTED_MAX: usize = 16;

impl Serf {
    /// The answer to a query whose name begins with `_serf_`.
    pub(super) fn answer_internal(&mut self, name: &str, payload: &[u8]) -> Option<Vec<u8>> {
        match name {
            "_serf_conflict" => self.vote(payload),
            "_serf_install-key" | "_serf_use-key" | "_serf_remove-key" | "_serf_list-keys"
                if !self.keys.is_empty() =>
            {
                Some(self.change_keys(name, payload))
            }
            _ => None,
        }
    }

    /// Which member this one knows under a name that two members claim.
    fn vote(&self, name: &[u8]) -> Option<Vec<u8>> {
        let row = self.members.get(std::str::from_utf8(name).ok()?)?;
        if row.is_local {
            return None;
        }
        let mut answer = Vec::new();
        let mut writer = Writer(&mut answer);
        writer.byte(CONFLICT_RESPONSE).map(11).address("Addr", row.address, "Port");
        writer.text("Name").text(&row.name).text("Status").number(1u64).text("Tags").map(0);
        let names = ["ProtocolMin", "ProtocolMax", "ProtocolCur"];
        let serf = ["DelegateMin", "DelegateMax", "DelegateCur"];
        for (name, version) in names.into_iter().chain(serf).zip(VERSIONS) {
            writer.text(name).number(version);
        }
        Some(answer)
    }

    fn change_keys(&mut self, name: &str, payload: &[u8]) -> Vec<u8> {
        let changed = self.try_change_keys(name, payload);
        if changed == Ok(true) {
            self.events.push_back(Event::KeysChanged);
        }
        let listed = if name == "_serf_list-keys" { LISTED_MAX } else { 0 };
        let mut answer = Vec::new();
        let mut writer = Writer(&mut answer);
        writer.byte(KEY_RESPONSE).map(4);
        writer.text("Keys").array(self.keys.len().min(listed));
        let keys = self.keys.iter().map(Key::to_base64);
        keys.clone().take(listed).for_each(|key| {
            writer.text(&key);
        });
        writer.text("Message").text(changed.err().unwrap_or_default());
        let primary = keys.take(listed.min(1)).next().unwrap_or_default();
        writer.text("PrimaryKey").text(&primary).text("Result").flag(changed.is_ok());
        answer
    }

    /// Returns whether the keys have changed.
    fn try_change_keys(&mut self, name: &str, payload: &[u8]) -> Result<bool, &'static str> {
        if name == "_serf_list-keys" {
            return Ok(false);
        }
        let key = read_key(payload).map_err(|_| "the request has no valid key")?;
        let position = self.keys.iter().position(|known| *known == key);
        match (name, position) {
            ("_serf_install-key", Some(_)) | ("_serf_use-key", Some(0)) => return Ok(false),
            ("_serf_install-key", None) if self.keys.len() >= KEYS_MAX => {
                return Err("there are too many keys");
            }
            ("_serf_install-key", None) => self.keys.push(key),
            ("_serf_use-key", Some(position)) => self.keys.swap(0, position),
            ("_serf_use-key", None) => return Err("the key is not installed"),
            (_, Some(0)) => return Err("the key is in use"),
            // It may be there twice: the keys come from a file.
            (_, Some(_)) => self.keys.retain(|known| *known != key),
            (_, None) => return Ok(false),
        }
        Ok(true)
    }
}

/// The key in a request.
fn read_key(payload: &[u8]) -> Result<Key, ReadError> {
    let map = payload.get(1..).unwrap_or_default();
    let key = Reader(map).value()?.map()?.get("Key").bytes()?;
    Key::new(key).map_err(|_| ReadError::Invalid)
}
