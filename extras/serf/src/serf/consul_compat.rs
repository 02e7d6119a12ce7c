//! Consul compatibility: the tags that Consul agents expect, and detection of a datacenter
//! mismatch.

use super::event::JoinError;
use super::member_table::MemberRow;
use super::{Serf, Settings};
use crate::settings_error::SettingsError;
use crate::wire::stream::{NodeState, PushPull};
use crate::wire::tags;

/// The tag keys for an agent's role, datacenter and protocol version.
const ROLE_TAG: &str = "role";
const DATACENTER_TAG: &str = "dc";
const VERSION_TAG: &str = "vsn";
/// The `role` tag values of Consul servers, Consul clients and Nomad servers.
const CONSUL_SERVER: &str = "consul";
const CONSUL_CLIENT: &str = "node";
const NOMAD_SERVER: &str = "nomad";

impl Settings {
    /// Adds the tags that make Consul's servers register this member in the catalog of
    /// `datacenter`, with a health check that reflects its gossip status.
    ///
    /// # Errors
    ///
    /// Returns [`SettingsError::ReservedConsulTag`] if one of these tags is already set to a
    /// different value: `role`, `dc`, `segment`, `vsn`, `vsn_min`, `vsn_max`, `build` or `id`.
    pub fn with_consul_datacenter(mut self, datacenter: &str) -> Result<Self, SettingsError> {
        // Consul agents convert datacenter names to lowercase and then compare them byte by byte.
        let datacenter = datacenter.to_lowercase();
        let id = derive_node_uuid(&[&datacenter, &self.name]);
        let tags = [
            (ROLE_TAG, CONSUL_CLIENT),
            (DATACENTER_TAG, &datacenter),
            ("segment", ""),
            (VERSION_TAG, "2"),
            ("vsn_min", "2"),
            ("vsn_max", "3"),
            ("build", "1.0.0:"),
            ("id", &id),
        ];
        for (key, value) in tags {
            let given = self.tags.insert(key.to_owned(), value.to_owned());
            if given.is_some_and(|given| given != value) {
                return Err(SettingsError::ReservedConsulTag(key));
            }
        }
        Ok(self)
    }
}

impl MemberRow {
    /// Returns whether the member is a Consul or Nomad server, and therefore a Raft voter.
    pub(super) fn is_raft_server(&self) -> bool {
        matches!(tags::get(&self.meta, ROLE_TAG), Some(CONSUL_SERVER | NOMAD_SERVER))
    }
}

impl Serf {
    /// Returns an error if all live Consul agents in `table` belong to a different datacenter. Such
    /// agents would respond to the join request, but then ignore this member.
    pub(super) fn find_datacenter_mismatch(&self, table: PushPull<'_>) -> Option<JoinError> {
        let local = consul_datacenter(&self.members.get(&self.name)?.meta)?;
        let mut other = None;
        for (node, state) in table.nodes().take(self.max_members) {
            let Some(datacenter) = consul_datacenter(node.meta) else { continue };
            if state >= NodeState::Dead {
                continue;
            }
            if datacenter == local {
                return None;
            }
            other.get_or_insert(datacenter);
        }
        let (datacenter, local) = (other?.to_owned(), local.to_owned());
        Some(JoinError::DatacenterMismatch { datacenter, local })
    }
}

/// Returns the datacenter from a member's tags if the member is a Consul agent. Plain Serf agents
/// may use some of the same tags for other purposes, so the version and role tags are also checked.
fn consul_datacenter(meta: &[u8]) -> Option<&str> {
    tags::get(meta, VERSION_TAG)?;
    match tags::get(meta, ROLE_TAG) {
        Some(CONSUL_SERVER | CONSUL_CLIENT) => tags::get(meta, DATACENTER_TAG),
        _ => None,
    }
}

/// Derives a UUID from the given strings, so that a member keeps its node ID across restarts.
fn derive_node_uuid(parts: &[&str]) -> String {
    let hash = |seed: u64| {
        let bytes = parts.iter().flat_map(|part| part.bytes().chain([0]));
        bytes.fold(seed, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
    };
    let (high, low) = (hash(0xcbf2_9ce4_8422_2325), hash(0x8422_2325_cbf2_9ce4));
    // Set the UUID version to 8 and the variant bits to `10` (RFC 9562, section 5.8).
    let (high, low) = (high & !0xf000 | 0x8000, low & !(3 << 62) | 1 << 63);
    let (a, b, c) = (high >> 32, high >> 16 & 0xffff, high & 0xffff);
    format!("{a:08x}-{b:04x}-{c:04x}-{:04x}-{:012x}", low >> 48, low & 0xffff_ffff_ffff)
}
