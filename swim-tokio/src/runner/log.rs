//! The log at `INFO` and above. A line about an event has the fields `event`, for its kind, and
//! `member`, `name` and `address`, as far as it concerns a member.

use swim_protocol::{AnnouncementOutcome, Event, RejectReason};
use tracing::field::display;

use super::Runner;
use crate::events::Update;
use crate::member::MemberInfo;

impl Runner {
    /// Logs the settings that warnings tell an operator to compare between members.
    pub(crate) fn log_settings(&self) {
        tracing::info!(
            "{} listens on {} and advertises {}; its label is hash:{:08x}; encryption is {}",
            swim_protocol::DisplayName::new(self.node.id(), self.node.local().metadata),
            self.shared.local.local_addr,
            self.node.address(),
            self.node.config().label.0,
            self.describe_encryption(),
        );
    }

    fn describe_encryption(&self) -> String {
        #[cfg(feature = "crypto")]
        if let Some((keys, mode)) = self.node.keys() {
            use swim_protocol::encryption::EncryptionMode;
            let mode = match mode {
                EncryptionMode::Require => "required",
                EncryptionMode::Send => "on, but cleartext is accepted",
                _ => "accepted, but cleartext is sent",
            };
            let ids: Vec<_> = keys.ids().map(|id| id.to_string()).collect();
            return format!("{mode}; key IDs, primary first: {}", ids.join(", "));
        }
        "off".to_owned()
    }
}

/// Logs when the local member starts or stops flapping, for which the node has no event.
pub(super) fn log_flapping(before: &MemberInfo, after: &MemberInfo) {
    // A member that leaves loses the flag without having recovered.
    if before.flapping == after.flapping || !after.status.is_live() {
        return;
    }
    if after.flapping {
        tracing::warn!(
            event = "flapping_started",
            "this member is flapping, so healthy lists may exclude it: it was suspected repeatedly \
             while its own probes were late or lost; check for overload, pauses and packet loss"
        );
    } else {
        tracing::info!(
            event = "flapping_ended",
            "this member is no longer flapping, so healthy lists include it again"
        );
    }
}

pub(super) fn log_update(update: &Update) {
    let (event, id, member) = match update {
        Update::Event { event, member } => (event.kind(), event.member(), member.as_ref()),
        Update::FallbackStarted { member } => ("fallback_started", Some(member.id), Some(member)),
        Update::FallbackEnded { member } => ("fallback_ended", Some(member.id), Some(member)),
        Update::SeedUnresponsive { .. } => ("seed_unresponsive", None, None),
        Update::SeedUnreachable { .. } => ("seed_unreachable", None, None),
        Update::SeedAddressSkipped { .. } => ("seed_address_skipped", None, None),
        Update::PublicPacketDropped { .. } => ("public_packet_dropped", None, None),
        Update::StateNotSaved { .. } => ("state_not_saved", None, None),
        Update::Lagged { .. } => ("lagged", None, None),
    };
    let name = member.and_then(MemberInfo::name);
    let address = member.and_then(|member| member.address).map(display);
    let member = id.map(display);
    if needs_operator(update) {
        tracing::warn!(event, member, name, address, "{update}");
    } else {
        tracing::info!(event, member, name, address, "{update}");
    }
}

fn needs_operator(update: &Update) -> bool {
    let Update::Event { event, .. } = update else {
        return !matches!(update, Update::FallbackEnded { .. });
    };
    match event {
        // A seed is expected to be leaving during its planned restart.
        Event::JoinRejected { reason, .. } => *reason != RejectReason::Leaving,
        Event::IdLost { .. }
        | Event::IdDefended { .. }
        | Event::IdRegained { .. }
        | Event::DeclaredDead { .. }
        | Event::Isolated
        | Event::Asleep(AnnouncementOutcome::Unacknowledged)
        | Event::LeftCluster(AnnouncementOutcome::Unacknowledged)
        | Event::Warning(_) => true,
        _ => false,
    }
}
