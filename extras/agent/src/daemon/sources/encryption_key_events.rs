//! Events about the agent's encryption keys.

use std::net::SocketAddr;

use swim_tokio::encryption::{EncryptionMode, KeyId};

use crate::agent_event::AgentEvent;
use crate::daemon::{Agent, KeyStore};
use crate::print::member_name;

/// Fills in the member name and the local key IDs of a key-related event, which the library's
/// events do not include.
pub fn add_member_name_and_key_ids(event: &mut AgentEvent, Agent { swim, keys, .. }: &Agent) {
    let name_at = |address: &SocketAddr| {
        let members = swim.members();
        members.iter().find(|member| member.address == Some(*address)).map(member_name)
    };
    match event {
        AgentEvent::UnknownKey { from, name, local_keys, .. } => {
            *name = name_at(from);
            *local_keys = keys.key_id_strings();
        }
        AgentEvent::PacketsRejected { from, name, local_key, .. } => {
            *name = name_at(from);
            let encrypts = keys.encryption_mode() >= EncryptionMode::Send;
            *local_key = keys.key_id_strings().into_iter().next().filter(|_| encrypts);
        }
        AgentEvent::CleartextRejected { from, name } => *name = name_at(from),
        _ => {}
    }
}

/// Returns an event that lists the active keys.
pub fn active_keys_event(keys: &KeyStore) -> AgentEvent {
    AgentEvent::Keys { ids: keys.key_id_strings(), encryption: keys.encryption_mode() }
}

/// Reloads the key file. Returns events with the new keys, or with the reason why the reload
/// failed.
pub async fn reload_key_file(keys: &KeyStore) -> Vec<AgentEvent> {
    let previous = match keys.reload().await {
        Ok(previous) => previous,
        Err(reason) => return vec![AgentEvent::KeyFileError { reason }],
    };
    // While an agent sends cleartext, no other member depends on its keys.
    let skipped = describe_unsafe_key_rotation(&previous, &keys.key_ids())
        .filter(|_| keys.encryption_mode() >= EncryptionMode::Send);
    let skipped = skipped.map(|reason| AgentEvent::KeyStepSkipped { reason });
    std::iter::once(active_keys_event(keys)).chain(skipped).collect()
}

/// Checks whether switching directly between two key lists skips a rotation step, which would
/// disconnect other members. Returns a description of the skipped step, or `None` if the change is
/// safe.
fn describe_unsafe_key_rotation(previous: &[KeyId], new: &[KeyId]) -> Option<String> {
    let (old, primary) = (previous.first()?, new.first()?);
    match (previous.contains(primary), new.contains(old)) {
        (true, true) => None,
        (false, true) => Some(format!("key {primary} encrypts now and was not accepted before")),
        (true, false) => Some(format!("key {old} encrypted until now and is no longer accepted")),
        (false, false) => Some(format!("key {primary} replaces key {old} in one step")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stepwise_key_rotation_isolates_no_member() {
        let [old, new] = [KeyId(1), KeyId(2)];
        let rings = [&[old][..], &[old, new], &[new, old], &[new]];
        for steps in rings.windows(2) {
            assert_eq!(describe_unsafe_key_rotation(steps[0], steps[1]), None, "{steps:?}");
            assert_eq!(describe_unsafe_key_rotation(steps[1], steps[0]), None, "{steps:?}");
        }
        for (previous, new) in [(0, 2), (0, 3), (1, 3), (3, 0)] {
            assert!(
                describe_unsafe_key_rotation(rings[previous], rings[new]).is_some(),
                "{previous} to {new}"
            );
        }
    }
}
