//! Collects the members' responses to a key request, and checks whether a key change would lock out
//! any member.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swim_cluster::messages::Query;
use swim_tokio::MemberInfo;

use crate::daemon::{DepartedMember, KEYS_RESERVED_ERROR};
use crate::print::{fallback_name, member_name, quote_if_needed};

/// The maximum number of members named in an error message. Any further members are only counted.
const MAX_NAMED_MEMBERS: usize = 5;

/// The combined responses of all members to a key request, including this agent's.
#[derive(Default, Serialize, Deserialize)]
pub struct ClusterKeyReport {
    /// The number of members that handled the key request successfully.
    pub members: usize,
    /// The usage of each key, by key ID.
    pub keys: BTreeMap<String, KeyUsageCounts>,
    /// The live members on which the key request failed, each with the reason.
    pub failures: BTreeMap<String, String>,
    /// The members that have died or left but may return. They need the new key file before they
    /// can rejoin.
    pub absent: BTreeMap<String, String>,
    /// The key IDs of each member that responded, with its primary key first.
    #[serde(skip)]
    keys_by_member: BTreeMap<String, Vec<String>>,
}

/// The number of members that accept a key, and that encrypt with it.
#[derive(Default, Serialize, Deserialize)]
pub struct KeyUsageCounts {
    /// The number of members that accept packets encrypted with this key.
    pub accepted_by: usize,
    /// The number of members that use this key as their primary (encryption) key.
    pub used_by: usize,
}

impl ClusterKeyReport {
    /// Records the key IDs of the member `name`, which lists its primary key first.
    pub fn record_member_keys(&mut self, name: &str, keys: Vec<String>) {
        self.members += 1;
        for (position, id) in keys.iter().enumerate() {
            let uses = self.keys.entry(id.clone()).or_default();
            uses.accepted_by += 1;
            uses.used_by += usize::from(position == 0);
        }
        self.keys_by_member.insert(name.to_owned(), keys);
    }

    pub fn record_failure(&mut self, member: &MemberInfo, reason: &str) {
        self.failures.insert(member_name(member), reason.to_owned());
    }

    /// Records the members that have died or left. Duplicates are merged, because several members
    /// can report the same absent member, and some may know only its ID.
    pub fn record_absent_members(&mut self, mut absent: Vec<DepartedMember>) {
        absent.sort_by_key(|it| it.name != fallback_name(it.id));
        let by_id: BTreeMap<_, _> = absent.into_iter().map(|it| (it.id, it)).collect();
        for member in by_id.into_values() {
            let reason = if member.has_left { "has left" } else { "is dead" };
            self.absent.insert(member.name, reason.to_owned());
        }
    }

    /// Records a failure for a live member that did not report its keys.
    pub fn record_no_response(&mut self, member: &MemberInfo, query: &Query) {
        let is_in = |members: Vec<MemberInfo>| members.iter().any(|other| other.id == member.id);
        let reason = if is_in(query.members_without_messaging()) {
            "it does not support messages; change its keys manually"
        } else if is_in(query.missing()) {
            "no response; try again, or stop the member"
        } else {
            "it has just started or stopped; try again"
        };
        self.record_failure(member, reason);
    }

    /// Checks that no member would be locked out if all members switched to the key `id` (when
    /// `is_use` is set) or removed it.
    pub fn check_no_lockout(&self, id: &str, is_use: bool, force: bool) -> Result<(), String> {
        if let Some((name, _)) =
            self.failures.iter().find(|(_, reason)| *reason == KEYS_RESERVED_ERROR)
        {
            return Err(format!("{name}: {KEYS_RESERVED_ERROR}"));
        }
        if !self.keys.contains_key(id) {
            return Err(format!("no member has the key {id}"));
        }
        let locked_out = self.lockout_reasons(id, is_use);
        if locked_out.is_empty() || force {
            return Ok(());
        }
        let more = match locked_out.len().saturating_sub(MAX_NAMED_MEMBERS) {
            0 => String::new(),
            more => format!("; and {more} more"),
        };
        let named: Vec<_> = locked_out.into_iter().take(MAX_NAMED_MEMBERS).collect();
        Err(format!(
            "this step could lock out members: {}{more}. To proceed without them, add --force",
            named.join("; ")
        ))
    }

    /// Returns a message for each member that the key change might lock out of the cluster, saying
    /// why and how to fix it.
    fn lockout_reasons(&self, id: &str, is_use: bool) -> Vec<String> {
        let absent = self.absent.iter().map(|(name, status)| {
            let name = quote_if_needed(name);
            format!(
                "{name} {status} and may return: start it, or if it is gone for good, run: \
                 swim remove {name}"
            )
        });
        let unresponsive = self.failures.iter().map(|(name, reason)| {
            format!("the keys of {} are unknown: {reason}", quote_if_needed(name))
        });
        let unready = self.keys_by_member.iter().filter_map(|(name, keys)| {
            let name = quote_if_needed(name);
            match is_use {
                true if !keys.iter().any(|key| key == id) => Some(format!(
                    "{name} does not have the key {id}; install it again: grep {id} KEY_FILE | \
                         swim keys --install -"
                )),
                false if keys.first().is_some_and(|key| key == id) => {
                    Some(format!("{name} encrypts with the key {id}; --use another key first"))
                }
                _ => None,
            }
        });
        absent.chain(unresponsive).chain(unready).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_would_lock_out_a_member_is_rejected() {
        let rings = |rings: &[&[&str]]| {
            let mut report = ClusterKeyReport::default();
            for (name, ring) in ["a", "b"].iter().zip(rings) {
                report.record_member_keys(name, ring.iter().map(|&id| id.to_owned()).collect());
            }
            report
        };
        let allows = |report: &ClusterKeyReport| {
            let steps = [("old", false), ("new", true)];
            steps.map(|(id, is_use)| report.check_no_lockout(id, is_use, false).is_ok())
        };
        assert_eq!(allows(&rings(&[&["old"], &["old"]])), [false, false]);
        assert_eq!(allows(&rings(&[&["old", "new"], &["old"]])), [false, false]);
        assert_eq!(allows(&rings(&[&["old", "new"], &["old", "new"]])), [false, true]);
        assert_eq!(allows(&rings(&[&["new", "old"], &["old", "new"]])), [false, true]);
        let mut ready = rings(&[&["new", "old"], &["new"]]);
        assert_eq!(allows(&ready), [true, true]);
        ready.failures.insert("c".to_owned(), "no response".to_owned());
        assert_eq!(allows(&ready), [false, false]);
        assert_eq!(ready.check_no_lockout("old", false, true), Ok(()), "it is forced");
        ready.failures.clear();
        ready.absent.insert("d".to_owned(), "has left".to_owned());
        let error = ready.check_no_lockout("new", true, false).unwrap_err();
        assert!(error.contains("swim remove d"), "{error}");
    }
}
