//! Members that are not shown in the other cluster.

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnostics;

/// The members that are not shown, with the reasons. Each reason is reported once.
#[derive(Default)]
pub struct Omissions(BTreeMap<String, String>);

impl Omissions {
    pub fn report(&mut self, member: &str, reason: &str) {
        if self.is_new(member, reason) {
            diagnostics::say(&format!("{member} is not shown: {reason}"));
        }
    }

    /// Forgets all other members.
    pub fn retain(&mut self, live: &BTreeSet<String>) {
        self.0.retain(|member, _| live.contains(member));
    }

    fn is_new(&mut self, member: &str, reason: &str) -> bool {
        let known = self.0.insert(member.to_owned(), reason.to_owned());
        known.is_none_or(|known| known != reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_reported_once_for_each_time_that_a_member_is_there() {
        let mut omissions = Omissions::default();
        let reasons = ["full", "full", "no key", "full"].map(|it| omissions.is_new("a", it));
        assert_eq!(reasons, [true, false, true, true]);
        assert!(omissions.is_new("b", "full"));
        omissions.retain(&BTreeSet::from(["b".to_owned()]));
        assert_eq!(["a", "b"].map(|member| omissions.is_new(member, "full")), [true, false]);
    }
}
