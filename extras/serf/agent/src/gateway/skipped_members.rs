//! Warnings about members that the gateway cannot mirror into the other cluster.

use std::collections::{BTreeMap, BTreeSet};

use crate::stderr_output;

/// The members that could not be mirrored, each with the reason, so that a warning is only printed
/// once.
#[derive(Default)]
pub struct SkippedMemberWarnings(BTreeMap<String, String>);

impl SkippedMemberWarnings {
    pub fn warn_once(&mut self, member: &str, reason: &str) {
        if self.record_reason_if_new(member, reason) {
            stderr_output::print_prefixed_message(&format!("cannot mirror {member}: {reason}"));
        }
    }

    /// Forgets the members that are not in `live`.
    pub fn retain_live(&mut self, live: &BTreeSet<String>) {
        self.0.retain(|member, _| live.contains(member));
    }

    fn record_reason_if_new(&mut self, member: &str, reason: &str) -> bool {
        let known = self.0.insert(member.to_owned(), reason.to_owned());
        known.is_none_or(|known| known != reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_reported_once_until_the_member_rejoins() {
        let mut omissions = SkippedMemberWarnings::default();
        let reasons =
            ["full", "full", "no key", "full"].map(|it| omissions.record_reason_if_new("a", it));
        assert_eq!(reasons, [true, false, true, true]);
        assert!(omissions.record_reason_if_new("b", "full"));
        omissions.retain_live(&BTreeSet::from(["b".to_owned()]));
        assert_eq!(
            ["a", "b"].map(|member| omissions.record_reason_if_new(member, "full")),
            [true, false]
        );
    }
}
