//! What follows from the history of a member.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use swim_tokio::{Decision, MemberInfo, Status};

use crate::agent::{HistoryEntry, Step};
use crate::print::how_to_reach;

/// Why a member has its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Conclusion {
    NoProblem,
    /// No member answers this agent.
    Isolated,
    Suspected,
    /// Suspected, but its host answers.
    Paused,
    /// Dead: its host says that the port is closed.
    ProcessEnded,
    /// Dead, although its host answered when it was suspected.
    ProcessHangs,
    /// Dead for another reason.
    NoAnswer,
    Left,
    /// Left after it was dead.
    Removed,
    /// Alive after a failure: another process.
    Restarted,
    /// Alive after a death: the same process.
    Returned,
    /// Alive after a suspicion: the same process.
    Refuted,
    /// Alive, after its process stood still.
    Stalled,
    /// Alive, but it has announced that it is flapping.
    Unstable,
    /// It runs, but does not answer at its advertised address.
    Unreachable,
    /// Packets from its address are encrypted with another key than that of this agent.
    OtherKey,
    /// Dead, and another member has its address.
    Replaced,
    /// Not in the member table.
    NotAMember,
    /// A service that works everywhere.
    ServiceWorks,
    /// A service whose checks fail at some members.
    ServiceFails,
}

impl Conclusion {
    /// `entries` is the history of `member`, oldest entry first.
    pub fn of(member: Option<&MemberInfo>, entries: &[HistoryEntry], is_isolated: bool) -> Self {
        match member.map(|member| (member.status, member.generation)) {
            None | Some((Status::Dead | Status::Left, _)) if unreachable(entries).is_some() => {
                Self::Unreachable
            }
            Some((Status::Dead | Status::Left, _)) if has_other_key(entries) => Self::OtherKey,
            None => Self::NotAMember,
            Some((Status::Left, _)) if was_dead(entries) => Self::Removed,
            Some((Status::Left, _)) => Self::Left,
            Some((Status::Dead, _)) => match entries.iter().rev().find_map(port_unreachable) {
                Some(true) => Self::ProcessEnded,
                _ if has_paused(entries) => Self::ProcessHangs,
                _ => Self::NoAnswer,
            },
            // An isolated agent gets no answers of hosts.
            Some((Status::Suspect, _)) if member.is_some_and(|member| member.paused) => {
                Self::Paused
            }
            Some(_) if is_isolated => Self::Isolated,
            Some((Status::Suspect, _)) => Self::Suspected,
            Some(_) if member.is_some_and(|member| member.unstable) => Self::Unstable,
            Some((Status::Alive, generation)) => Self::of_living(generation, entries),
        }
    }

    fn of_living(generation: u16, entries: &[HistoryEntry]) -> Self {
        let is_problem = |step: &Step| step.trouble().is_some() || *step == Step::Restarted;
        let Some(place) = entries.iter().rposition(|entry| is_problem(&entry.step)) else {
            return Self::NoProblem;
        };
        let (last, until_then) = (&entries[place], &entries[..=place]);
        match last.step.trouble() {
            _ if matches!(last.step, Step::Decision(Decision::Stalled { .. })) => Self::Stalled,
            None => Self::Restarted,
            Some(_) if last.generation != generation => Self::Restarted,
            Some(Status::Suspect) if has_paused(until_then) => Self::Stalled,
            Some(Status::Suspect) => Self::Refuted,
            Some(_) => Self::Returned,
        }
    }

    /// An explanation, and what an operator can do.
    pub fn in_words(
        self,
        member: Option<&MemberInfo>,
        entries: &[HistoryEntry],
    ) -> (&'static str, String) {
        let address = member.and_then(|member| member.address);
        let host = address.map_or_else(|| "its host".to_owned(), |it| it.ip().to_string());
        match self {
            Self::NoProblem => {
                ("It is alive, and no problem is recorded.", "There is nothing to do.".to_owned())
            }
            Self::Isolated => (
                "No member answers this agent, so the status is out of date.",
                "Check the network, the firewall and the keys of this machine.".to_owned(),
            ),
            Self::Left => (
                "It has left the cluster: it was told to, by a signal or a command.",
                "Start it again if it is needed.".to_owned(),
            ),
            Self::Removed => (
                "It was dead, and is listed as left since: it does not return.",
                "If it runs after all, it joins again by itself.".to_owned(),
            ),
            Self::Restarted => (
                "It is alive: its process was started again.",
                "If that was not planned, look for the reason in its log.".to_owned(),
            ),
            Self::Returned => (
                "It is alive. It is the same process as before: it was stopped or cut off, or has \
                 joined again.",
                format!("Look at the load and the network of {host} at that time."),
            ),
            Self::Unstable => (
                "It is alive, but unstable: it was suspected repeatedly while its own probes were \
                 late or lost. Healthy lists and DNS exclude it, unless that would remove more \
                 than a quarter of a list.",
                format!(
                    "Check {host} for overload, pauses and packet loss. It returns by itself after \
                     60 good probes, a minute by default."
                ),
            ),
            Self::Refuted => (
                "It is alive: it has refuted that it failed.",
                format!(
                    "If that happens often, look at the load and the network of {host}, and of the \
                     members that suspected it."
                ),
            ),
            Self::Stalled => (
                "It is alive. Its process stood still: it was stopped, or had no processor time.",
                format!("Look at the load of {host} at that time."),
            ),
            Self::Unreachable => (
                "It runs, but is not admitted: it does not answer at the address that it \
                 advertises.",
                unreachable(entries).map_or_else(String::new, |(at, from)| how_to_reach(at, from)),
            ),
            Self::OtherKey => (
                "It does not answer. Packets from its address are encrypted with another key.",
                format!("If it runs, copy a member's key file to {host}. Then see: swim help keys"),
            ),
            Self::Replaced => ("Another member uses its address now.", String::new()),
            Self::NotAMember => (
                "It is not a member now.",
                "If it runs, look at its log, and let it join through a living member.".to_owned(),
            ),
            _ => self.silence_in_words(&host),
        }
    }

    /// Of a member that does not answer.
    fn silence_in_words(self, host: &str) -> (&'static str, String) {
        match self {
            Self::Suspected => (
                "It does not answer. It is declared dead if that does not change in some seconds.",
                "Ask again then.".to_owned(),
            ),
            Self::Paused => (
                "Its process has paused: its host answered when it was suspected, but the process \
                 did not. It is declared dead if that lasts for ten seconds or more.",
                format!(
                    "Look at the load of {host}, at what its process does, and whether a firewall \
                     drops its packets."
                ),
            ),
            Self::ProcessEnded => (
                "Its process has ended: its host or a router reports that its port is unreachable.",
                format!("Look for the reason on {host}, such as in its log. Then start it again."),
            ),
            Self::ProcessHangs => (
                "Its process hangs or is stopped: it did not answer, but its host did when it was \
                 suspected. Or the host has failed since.",
                format!("Look at {host}, then at the process there, and start it again."),
            ),
            _ => (
                "It does not answer. Its host is down or cut off, or its process is stopped or \
                 hangs.",
                format!("Check if {host} answers. If it does, check the process and the firewall."),
            ),
        }
    }
}

/// The advertised address at which a node did not answer since it was last a member, and the source
/// of its packets.
fn unreachable(entries: &[HistoryEntry]) -> Option<(SocketAddr, SocketAddr)> {
    since_last_alive(entries).find_map(|step| match step {
        Step::Unreachable { announced, observed } => Some((announced, observed)),
        _ => None,
    })
}

/// Whether a node has used another key since it was last a member.
fn has_other_key(entries: &[HistoryEntry]) -> bool {
    since_last_alive(entries).any(|step| matches!(step, Step::OtherKey(_)))
}

/// What happened since the node was last reported as alive, latest step first.
fn since_last_alive(entries: &[HistoryEntry]) -> impl Iterator<Item = Step> {
    let is_life = |step: &Step| match step {
        Step::Decision(Decision::StatusChanged { after, .. }) => *after == Status::Alive,
        step => matches!(step, Step::Joined | Step::Restarted),
    };
    entries.iter().rev().map(|entry| entry.step).take_while(move |step| !is_life(step))
}

/// For the entry of a death: whether the host has said that the port is closed.
fn port_unreachable(entry: &HistoryEntry) -> Option<bool> {
    match entry.step {
        Step::Decision(Decision::PortUnreachable { .. }) => Some(true),
        Step::Decision(Decision::SuspicionExpired { .. }) => Some(false),
        Step::Decision(Decision::StatusChanged { after: Status::Dead, accusers, .. }) => {
            Some(accusers.iter().any(Option::is_some))
        }
        _ => None,
    }
}

/// Whether the host of the member answered while the member was suspected.
fn has_paused(entries: &[HistoryEntry]) -> bool {
    since_last_alive(entries).any(|step| match step {
        Step::Decision(
            Decision::ProbeFailed { host_answers, .. }
            | Decision::StatusChanged { host_answers, .. },
        ) => host_answers,
        _ => false,
    })
}

/// Whether the member was dead before its last status.
fn was_dead(entries: &[HistoryEntry]) -> bool {
    let last = entries.iter().rev().find(|entry| entry.step.trouble().is_some());
    last.is_some_and(|last| match last.step {
        Step::Decision(Decision::StatusChanged { before, after: Status::Left, .. }) => {
            before == Status::Dead
        }
        step => step.trouble() == Some(Status::Dead),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swim_tokio::{Key, NodeId};

    use super::*;

    const BY: [Option<NodeId>; 4] = [Some(NodeId::from_name("b")), None, None, None];

    fn member(status: Status, generation: u16) -> MemberInfo {
        let mut member = MemberInfo::named("a", &[]).unwrap();
        member.status = status;
        member.generation = generation;
        member
    }

    fn step(decision: Decision<std::net::SocketAddr>) -> HistoryEntry {
        HistoryEntry { unix_ms: 0, generation: 1, step: Step::Decision(decision) }
    }

    #[test]
    fn the_conclusion_follows_from_the_last_entry_that_explains_the_status() {
        let a = NodeId::from_name("a");
        let refused = step(Decision::PortUnreachable { member: a, by: BY });
        let after = Duration::from_secs(2);
        let silent = step(Decision::SuspicionExpired { member: a, after, pings: 3, accusers: BY });
        let suspected = step(Decision::DeathDoubted { member: a, by: a });
        let joined = HistoryEntry { step: Step::Joined, ..refused };
        let paused = step(Decision::StatusChanged {
            member: a,
            before: Status::Alive,
            after: Status::Suspect,
            incarnation: swim_tokio::Incarnation::default(),
            accusers: BY,
            host_answers: true,
            by: a,
        });
        let restarted = HistoryEntry { step: Step::Restarted, ..refused };
        let [announced, observed] =
            [7946, 1024].map(|port| SocketAddr::from(([10, 0, 0, 4], port)));
        let elsewhere = HistoryEntry { step: Step::Unreachable { announced, observed }, ..refused };
        let other_key = HistoryEntry { step: Step::OtherKey(Key::new([1; 32]).id()), ..refused };
        for (status, generation, entries, conclusion) in [
            (Status::Alive, 1, vec![joined], Conclusion::NoProblem),
            (Status::Suspect, 1, vec![joined, suspected], Conclusion::Suspected),
            (Status::Dead, 1, vec![silent, joined, refused], Conclusion::ProcessEnded),
            (Status::Dead, 1, vec![refused, joined, silent], Conclusion::NoAnswer),
            (Status::Dead, 1, vec![], Conclusion::NoAnswer),
            (Status::Dead, 1, vec![joined, paused, silent], Conclusion::ProcessHangs),
            (Status::Dead, 1, vec![joined, paused, refused], Conclusion::ProcessEnded),
            (Status::Dead, 1, vec![paused, joined, silent], Conclusion::NoAnswer),
            (Status::Left, 1, vec![joined], Conclusion::Left),
            (Status::Left, 1, vec![joined, refused], Conclusion::Removed),
            (Status::Dead, 1, vec![joined, elsewhere, silent], Conclusion::Unreachable),
            (Status::Dead, 1, vec![elsewhere, joined, silent], Conclusion::NoAnswer),
            (Status::Dead, 1, vec![joined, other_key, silent], Conclusion::OtherKey),
            (Status::Left, 1, vec![joined, silent, other_key], Conclusion::OtherKey),
            (Status::Dead, 1, vec![other_key, joined, silent], Conclusion::NoAnswer),
            (Status::Alive, 2, vec![refused, joined], Conclusion::Restarted),
            (Status::Alive, 1, vec![suspected, restarted], Conclusion::Restarted),
            (Status::Alive, 1, vec![suspected, silent, joined], Conclusion::Returned),
            (Status::Alive, 1, vec![silent, joined, suspected], Conclusion::Refuted),
            (Status::Alive, 1, vec![joined, paused, suspected], Conclusion::Stalled),
        ] {
            let member = member(status, generation);
            assert_eq!(Conclusion::of(Some(&member), &entries, false), conclusion, "{entries:?}");
        }
        let mut pausing = member(Status::Suspect, 1);
        pausing.paused = true;
        assert_eq!(Conclusion::of(Some(&pausing), &[paused], false), Conclusion::Paused);
        let alive = member(Status::Alive, 1);
        assert_eq!(Conclusion::of(Some(&alive), &[silent], true), Conclusion::Isolated);
        assert_eq!(Conclusion::of(None, &[], false), Conclusion::NotAMember);
    }
}
