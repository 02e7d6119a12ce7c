//! The keys of the agent.

use std::net::SocketAddr;

use swim_tokio::{EncryptionMode, KeyId};

use crate::agent::{Agent, KeyStore};
use crate::print::name_of;
use crate::report::AgentEvent;

/// Adds names of members and the keys of this agent to an event about keys. Those of the library
/// have neither.
pub fn complete(event: &mut AgentEvent, Agent { swim, keys, .. }: &Agent) {
    let name_at = |address: &SocketAddr| {
        let members = swim.members();
        members.iter().find(|member| member.address == Some(*address)).map(name_of)
    };
    match event {
        AgentEvent::UnknownKey { from, name, own_keys, .. } => {
            *name = name_at(from);
            *own_keys = keys.id_texts();
        }
        AgentEvent::PacketsRejected { from, name, own_key, .. } => {
            *name = name_at(from);
            let encrypts = keys.encryption() >= EncryptionMode::Send;
            *own_key = keys.id_texts().into_iter().next().filter(|_| encrypts);
        }
        AgentEvent::CleartextRejected { from, name } => *name = name_at(from),
        _ => {}
    }
}

/// The event with the keys in use.
pub fn in_use(keys: &KeyStore) -> AgentEvent {
    AgentEvent::Keys { ids: keys.id_texts(), encryption: keys.encryption() }
}

/// Reads the key file again. Returns the keys, or the reason why they have not changed.
pub async fn reload(keys: &KeyStore) -> Vec<AgentEvent> {
    let former = match keys.reload().await {
        Ok(former) => former,
        Err(reason) => return vec![AgentEvent::KeyFileError { reason }],
    };
    // As long as an agent sends cleartext, no other member depends on its keys.
    let skipped =
        skipped_step(&former, &keys.ids()).filter(|_| keys.encryption() >= EncryptionMode::Send);
    let skipped = skipped.map(|reason| AgentEvent::KeyStepSkipped { reason });
    std::iter::once(in_use(keys)).chain(skipped).collect()
}

/// Why other members are cut off by a direct change from one list of keys to another. `None` if
/// they are not.
fn skipped_step(former: &[KeyId], new: &[KeyId]) -> Option<String> {
    let (old, primary) = (former.first()?, new.first()?);
    match (former.contains(primary), new.contains(old)) {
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
    fn a_key_change_in_single_steps_cuts_off_no_member() {
        let [old, new] = [KeyId(1), KeyId(2)];
        let rings = [&[old][..], &[old, new], &[new, old], &[new]];
        for steps in rings.windows(2) {
            assert_eq!(skipped_step(steps[0], steps[1]), None, "{steps:?}");
            assert_eq!(skipped_step(steps[1], steps[0]), None, "{steps:?}");
        }
        for (former, new) in [(0, 2), (0, 3), (1, 3), (3, 0)] {
            assert!(skipped_step(rings[former], rings[new]).is_some(), "{former} to {new}");
        }
    }
}
