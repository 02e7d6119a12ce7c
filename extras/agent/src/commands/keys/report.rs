//! What the members answer about their keys, and whether a change cuts one off.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swim_tokio::{MemberInfo, Query};

use crate::agent::{Absent, RESERVED};
use crate::print::{name_of, quoted, unnamed};

/// Members that the reason of a refusal names. Of the others it has the number.
const NAMED_MAX: usize = 5;

/// What the members have answered, this agent included.
#[derive(Default, Serialize, Deserialize)]
pub struct KeyReport {
    /// Members that took the step.
    pub members: usize,
    /// All keys by their id.
    pub keys: BTreeMap<String, KeyUse>,
    /// Living members that did not take the step, and the reasons.
    pub failures: BTreeMap<String, String>,
    /// Members that are dead or have left, and may return. They need the new key file before.
    pub absent: BTreeMap<String, String>,
    /// The keys of each member that has answered. The first one encrypts.
    #[serde(skip)]
    held: BTreeMap<String, Vec<String>>,
}

/// How many members use a key.
#[derive(Default, Serialize, Deserialize)]
pub struct KeyUse {
    /// They accept packets under this key.
    pub accepted_by: usize,
    /// They also encrypt with it.
    pub used_by: usize,
}

impl KeyReport {
    /// A member has these keys. It encrypts with the first one.
    pub fn note(&mut self, name: &str, keys: Vec<String>) {
        self.members += 1;
        for (position, id) in keys.iter().enumerate() {
            let uses = self.keys.entry(id.clone()).or_default();
            uses.accepted_by += 1;
            uses.used_by += usize::from(position == 0);
        }
        self.held.insert(name.to_owned(), keys);
    }

    pub fn fail(&mut self, member: &MemberInfo, reason: &str) {
        self.failures.insert(name_of(member), reason.to_owned());
    }

    /// Each member can be reported by several others, of which some know only its id.
    pub fn note_absent(&mut self, mut absent: Vec<Absent>) {
        absent.sort_by_key(|it| it.name != unnamed(it.id));
        let by_id: BTreeMap<_, _> = absent.into_iter().map(|it| (it.id, it)).collect();
        for member in by_id.into_values() {
            let reason = if member.has_left { "has left" } else { "is dead" };
            self.absent.insert(member.name, reason.to_owned());
        }
    }

    /// The keys of a living member are not known.
    pub fn note_silent(&mut self, member: &MemberInfo, query: &Query) {
        let is_in = |members: Vec<MemberInfo>| members.iter().any(|other| other.id == member.id);
        let reason = if is_in(query.unsupported()) {
            "it takes no messages; change its keys by hand"
        } else if is_in(query.missing()) {
            "no answer; try again, or stop it"
        } else {
            "it has just been started; try again"
        };
        self.fail(member, reason);
    }

    /// Whether no member is cut off if all use a key, or remove it.
    pub fn allows(&self, id: &str, is_use: bool, force: bool) -> Result<(), String> {
        if let Some((name, _)) = self.failures.iter().find(|(_, reason)| *reason == RESERVED) {
            return Err(format!("{name}: {RESERVED}"));
        }
        if !self.keys.contains_key(id) {
            return Err(format!("no member has the key {id}"));
        }
        let cut_off = self.cut_off_by(id, is_use);
        if cut_off.is_empty() || force {
            return Ok(());
        }
        let more = match cut_off.len().saturating_sub(NAMED_MAX) {
            0 => String::new(),
            more => format!("; and {more} more"),
        };
        let named: Vec<_> = cut_off.into_iter().take(NAMED_MAX).collect();
        Err(format!(
            "that could cut off members: {}{more}. To go on without all of them, add --force",
            named.join("; ")
        ))
    }

    /// The members that are not known to be ready for the step, with the reason and the way out.
    fn cut_off_by(&self, id: &str, is_use: bool) -> Vec<String> {
        let absent = self.absent.iter().map(|(name, status)| {
            let name = quoted(name);
            format!(
                "{name} {status} and may return: start it, or declare that it does not return: \
                 swim remove {name}"
            )
        });
        let silent = self
            .failures
            .iter()
            .map(|(name, reason)| format!("the keys of {} are not known: {reason}", quoted(name)));
        let unready = self.held.iter().filter_map(|(name, keys)| {
            let name = quoted(name);
            match is_use {
                true if !keys.iter().any(|key| key == id) => Some(format!(
                    "{name} does not have the key {id}; install it again: grep {id} KEY_FILE | \
                         swim keys --install -"
                )),
                false if keys.first().is_some_and(|key| key == id) => {
                    Some(format!("{name} encrypts with the key {id}: use another one first"))
                }
                _ => None,
            }
        });
        absent.chain(silent).chain(unready).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_would_cut_off_a_member_is_refused() {
        let rings = |rings: &[&[&str]]| {
            let mut report = KeyReport::default();
            for (name, ring) in ["a", "b"].iter().zip(rings) {
                report.note(name, ring.iter().map(|&id| id.to_owned()).collect());
            }
            report
        };
        let allows = |report: &KeyReport| {
            let steps = [("old", false), ("new", true)];
            steps.map(|(id, is_use)| report.allows(id, is_use, false).is_ok())
        };
        assert_eq!(allows(&rings(&[&["old"], &["old"]])), [false, false]);
        assert_eq!(allows(&rings(&[&["old", "new"], &["old"]])), [false, false]);
        assert_eq!(allows(&rings(&[&["old", "new"], &["old", "new"]])), [false, true]);
        assert_eq!(allows(&rings(&[&["new", "old"], &["old", "new"]])), [false, true]);
        let mut ready = rings(&[&["new", "old"], &["new"]]);
        assert_eq!(allows(&ready), [true, true]);
        ready.failures.insert("c".to_owned(), "no answer".to_owned());
        assert_eq!(allows(&ready), [false, false]);
        assert_eq!(ready.allows("old", false, true), Ok(()), "it is forced");
        ready.failures.clear();
        ready.absent.insert("d".to_owned(), "has left".to_owned());
        let refusal = ready.allows("new", true, false).unwrap_err();
        assert!(refusal.contains("swim remove d"), "{refusal}");
    }
}
