//! Clusters of Consul: the tags that its agents read, and the members that they ignore.

use super::event::JoinError;
use super::members::Row;
use super::{Serf, Settings};
use crate::error::SettingsError;
use crate::wire::stream::{PushPull, State};
use crate::wire::tags;

/// The tags with the kind of an agent, its datacenter, and the version of its protocol.
const ROLE: &str = "role";
const DATACENTER: &str = "dc";
const VERSION: &str = "vsn";
/// The roles of Consul's servers and clients, and of Nomad's servers.
const CONSUL_SERVER: &str = "consul";
const CONSUL_CLIENT: &str = "node";
const NOMAD_SERVER: &str = "nomad";

impl Settings {
    /// Adds the tags with which Consul's servers register a member in the catalogue of this
    /// datacenter, with a health check that follows the gossip.
    ///
    /// # Errors
    ///
    /// The settings have another value for one of these tags: `role`, `dc`, `segment`, `vsn`,
    /// `vsn_min`, `vsn_max`, `build` and `id`.
    pub fn consul(mut self, datacenter: &str) -> Result<Self, SettingsError> {
        // As Consul's agents do it: they compare the names byte by byte.
        let datacenter = datacenter.to_lowercase();
        let id = uuid(&[&datacenter, &self.name]);
        let tags = [
            (ROLE, CONSUL_CLIENT),
            (DATACENTER, &datacenter),
            ("segment", ""),
            (VERSION, "2"),
            ("vsn_min", "2"),
            ("vsn_max", "3"),
            ("build", "1.0.0:"),
            ("id", &id),
        ];
        for (key, value) in tags {
            let given = self.tags.insert(key.to_owned(), value.to_owned());
            if given.is_some_and(|given| given != value) {
                return Err(SettingsError::ConsulTag(key));
            }
        }
        Ok(self)
    }
}

impl Row {
    /// Whether the member is a server of Consul or Nomad, which has a vote in Raft.
    pub(super) fn is_raft_server(&self) -> bool {
        matches!(tags::get(&self.meta, ROLE), Some(CONSUL_SERVER | NOMAD_SERVER))
    }
}

impl Serf {
    /// Consul's agents answer a member of another datacenter, and then ignore it. Returns the error
    /// if all agents in this table would do that.
    pub(super) fn find_other_datacenter(&self, table: PushPull<'_>) -> Option<JoinError> {
        let own = datacenter_of(&self.members.get(&self.name)?.meta)?;
        let mut other = None;
        for (node, state) in table.nodes().take(self.members_max) {
            let Some(datacenter) = datacenter_of(node.meta) else { continue };
            if state >= State::Dead {
                continue;
            }
            if datacenter == own {
                return None;
            }
            other.get_or_insert(datacenter);
        }
        let (datacenter, own) = (other?.to_owned(), own.to_owned());
        Some(JoinError::OtherDatacenter { datacenter, own })
    }
}

/// The datacenter of an agent of Consul. Agents of Serf may have the same tags for other purposes,
/// but not all of them.
fn datacenter_of(meta: &[u8]) -> Option<&str> {
    tags::get(meta, VERSION)?;
    match tags::get(meta, ROLE) {
        Some(CONSUL_SERVER | CONSUL_CLIENT) => tags::get(meta, DATACENTER),
        _ => None,
    }
}

/// A UUID that is the same for the same texts, so that a member keeps it when it restarts.
fn uuid(texts: &[&str]) -> String {
    let hash = |seed: u64| {
        let bytes = texts.iter().flat_map(|text| text.bytes().chain([0]));
        bytes.fold(seed, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
    };
    let (high, low) = (hash(0xcbf2_9ce4_8422_2325), hash(0x8422_2325_cbf2_9ce4));
    // Version 8, variant 1: RFC 9562, section 5.8.
    let (high, low) = (high & !0xf000 | 0x8000, low & !(3 << 62) | 1 << 63);
    let (a, b, c) = (high >> 32, high >> 16 & 0xffff, high & 0xffff);
    format!("{a:08x}-{b:04x}-{c:04x}-{:04x}-{:012x}", low >> 48, low & 0xffff_ffff_ffff)
}
