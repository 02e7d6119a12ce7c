//! Serf's internal queries, which resolve name conflicts and manage the cluster's keyring.

use super::Serf;
use super::event::Event;
use crate::wire::encryption_key::Key;
use crate::wire::memberlist::PROTOCOL_VERSIONS;
use crate::wire::msgpack::{ReadError, Reader, Writer};

const CONFLICT_RESPONSE: u8 = 6;
const KEY_RESPONSE: u8 = 8;
/// The maximum number of keys in the keyring. Requests to install more keys fail.
const MAX_KEYS: usize = 16;
/// The maximum number of keys listed in a response, which keeps the response from getting too long.
const MAX_LISTED_KEYS: usize = 16;

impl Serf {
    /// Handles a query whose name starts with `_serf_`, and returns the response payload, if any.
    pub(super) fn handle_internal_query(&mut self, name: &str, payload: &[u8]) -> Option<Vec<u8>> {
        match name {
            "_serf_conflict" => self.handle_conflict_query(payload),
            "_serf_install-key" | "_serf_use-key" | "_serf_remove-key" | "_serf_list-keys"
                if !self.keys.is_empty() =>
            {
                Some(self.handle_keyring_query(name, payload))
            }
            _ => None,
        }
    }

    /// Votes in a name conflict by responding with the member that the local table lists under the
    /// contested name.
    fn handle_conflict_query(&self, name: &[u8]) -> Option<Vec<u8>> {
        let row = self.members.get(std::str::from_utf8(name).ok()?)?;
        if row.is_local {
            return None;
        }
        let mut response = Vec::new();
        let mut writer = Writer(&mut response);
        writer.byte(CONFLICT_RESPONSE).map(11).address_entries("Addr", row.address, "Port");
        writer.string("Name").string(&row.name).string("Status").number(1u64).string("Tags").map(0);
        let names = ["ProtocolMin", "ProtocolMax", "ProtocolCur"];
        let serf = ["DelegateMin", "DelegateMax", "DelegateCur"];
        for (name, version) in names.into_iter().chain(serf).zip(PROTOCOL_VERSIONS) {
            writer.string(name).number(version);
        }
        Some(response)
    }

    fn handle_keyring_query(&mut self, name: &str, payload: &[u8]) -> Vec<u8> {
        let changed = self.execute_keyring_query(name, payload);
        if changed == Ok(true) {
            self.events.push_back(Event::KeysChanged);
        }
        let listed = if name == "_serf_list-keys" { MAX_LISTED_KEYS } else { 0 };
        let mut response = Vec::new();
        let mut writer = Writer(&mut response);
        writer.byte(KEY_RESPONSE).map(4);
        writer.string("Keys").array(self.keys.len().min(listed));
        let keys = self.keys.iter().map(Key::to_base64);
        keys.clone().take(listed).for_each(|key| {
            writer.string(&key);
        });
        writer.string("Message").string(changed.err().unwrap_or_default());
        let primary = keys.take(listed.min(1)).next().unwrap_or_default();
        writer.string("PrimaryKey").string(&primary).string("Result").boolean(changed.is_ok());
        response
    }

    /// Executes a keyring query, and returns whether the keyring has changed.
    fn execute_keyring_query(&mut self, name: &str, payload: &[u8]) -> Result<bool, &'static str> {
        if name == "_serf_list-keys" {
            return Ok(false);
        }
        let key = decode_key_request(payload).map_err(|_| "the request has no valid key")?;
        let position = self.keys.iter().position(|known| *known == key);
        match (name, position) {
            ("_serf_install-key", Some(_)) | ("_serf_use-key", Some(0)) => return Ok(false),
            ("_serf_install-key", None) if self.keys.len() >= MAX_KEYS => {
                return Err("there are too many keys");
            }
            ("_serf_install-key", None) => self.keys.push(key),
            ("_serf_use-key", Some(position)) => self.keys.swap(0, position),
            ("_serf_use-key", None) => return Err("the key is not installed"),
            (_, Some(0)) => return Err("the key is in use"),
            // Remove every copy of the key, because the keyring file may contain duplicates.
            (_, Some(_)) => self.keys.retain(|known| *known != key),
            (_, None) => return Ok(false),
        }
        Ok(true)
    }
}

/// Decodes the key from the payload of a keyring query.
fn decode_key_request(payload: &[u8]) -> Result<Key, ReadError> {
    let map = payload.get(1..).unwrap_or_default();
    let key = Reader(map).read_value()?.as_map()?.get("Key").as_bytes()?;
    Key::new(key).map_err(|_| ReadError::Invalid)
}
