//! Which member to ask for the missing bytes of a log, and when.
//!
//! The fastest reader gets them from the owner, and others from readers before them. So a message
//! leaves a slow uplink once or twice, and not once for each member.

/// Every eighth request in vain goes to the owner, although others have announced the log.
const OWNER_EVERY: u8 = 8;
/// Requests in vain that may follow each other at once. Later ones wait for their time, so that no
/// two members exchange requests and refusals without a delay.
pub(crate) const IMMEDIATE_MAX: u8 = 3;

/// What has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A member has more than is here.
    Announced,
    /// The requested bytes are here, and others are missing.
    Answered,
    /// The member that was asked does not have the bytes.
    Unavailable,
    /// There was no answer in time, or it is the turn of this log.
    Due,
}

/// What is known of a log of which bytes are missing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts {
    /// Whether an answer is expected, or this log has to wait for its turn.
    pub is_asked: bool,
    /// Requests without progress.
    pub attempts: u8,
    /// After so many, the search ends.
    pub attempts_max: u8,
    /// Whether a member other than the owner has announced the bytes.
    pub has_source: bool,
    /// Whether the latest bytes came from such a member.
    pub is_relayed: bool,
    pub is_owner_live: bool,
    /// Whether the question is one that only the owner can answer.
    pub is_doubtful: bool,
    /// Whether the log is for this member alone, so that others do not have it.
    pub is_single: bool,
}

/// The member that gets a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receiver {
    /// One that has announced the bytes.
    Source,
    Owner,
    Random,
}

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Ask(Receiver),
    /// Go on as before: the answer or the time decides.
    Stay,
    /// Wait for announcements, as long as so many answers take.
    Wait(u32),
    /// No member has the bytes.
    End,
}

/// What to do then.
pub(crate) fn next(cause: Cause, facts: Facts) -> Next {
    match cause {
        Cause::Due if facts.attempts >= facts.attempts_max => Next::End,
        Cause::Due => ask(facts),
        // Another member gets the log from the owner, and announces its progress soon.
        Cause::Answered if facts.is_relayed && !facts.has_source => Next::Wait(8),
        Cause::Answered => ask(facts),
        Cause::Unavailable if !facts.has_source => Next::Wait(1),
        _ if facts.is_asked || facts.attempts >= IMMEDIATE_MAX => Next::Stay,
        _ => ask(facts),
    }
}

fn ask(facts: Facts) -> Next {
    let is_owners_turn = facts.is_doubtful || facts.attempts % OWNER_EVERY == OWNER_EVERY - 1;
    match (facts.has_source, facts.is_owner_live) {
        (true, true) if is_owners_turn => Next::Ask(Receiver::Owner),
        (true, _) => Next::Ask(Receiver::Source),
        (false, true) => Next::Ask(Receiver::Owner),
        (false, false) if facts.is_single => Next::End,
        (false, false) => Next::Ask(Receiver::Random),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FACTS: Facts = Facts {
        is_asked: false,
        attempts: 0,
        attempts_max: 10,
        has_source: false,
        is_relayed: false,
        is_owner_live: true,
        is_doubtful: false,
        is_single: false,
    };
    const CAUSES: [Cause; 4] = [Cause::Announced, Cause::Answered, Cause::Unavailable, Cause::Due];

    #[test]
    fn each_cause_has_one_next_step() {
        use Next::{Ask, End, Stay, Wait};
        use Receiver::{Owner, Random, Source};
        let source = Facts { has_source: true, ..FACTS };
        let relayed = Facts { is_relayed: true, ..FACTS };
        let dead = Facts { is_owner_live: false, ..FACTS };
        let table = [
            ("only the owner", FACTS, [Ask(Owner), Ask(Owner), Wait(1), Ask(Owner)]),
            ("a source", source, [Ask(Source); 4]),
            ("a faster reader", relayed, [Ask(Owner), Wait(8), Wait(1), Ask(Owner)]),
            ("a dead owner", dead, [Ask(Random), Ask(Random), Wait(1), Ask(Random)]),
            ("of a dead sender", Facts { is_single: true, ..dead }, [End, End, Wait(1), End]),
            ("a doubt", Facts { is_doubtful: true, ..source }, [Ask(Owner); 4]),
            ("asked", Facts { is_asked: true, ..source }, [Stay, Ask(Source), Stay, Ask(Source)]),
            ("3 in vain", Facts { attempts: 3, ..source }, [Stay, Ask(Source), Stay, Ask(Source)]),
            ("7 in vain", Facts { attempts: 7, ..source }, [Stay, Ask(Owner), Stay, Ask(Owner)]),
            ("10 in vain", Facts { attempts: 10, ..source }, [Stay, Ask(Source), Stay, End]),
        ];
        for (name, facts, expected) in table {
            assert_eq!(CAUSES.map(|cause| next(cause, facts)), expected, "{name}");
        }
    }

    /// Whatever is known, a search without progress ends, and has asked a living owner.
    #[test]
    fn a_search_in_vain_ends() {
        for bits in 0..16 {
            let [has_source, is_relayed, is_owner_live, is_doubtful] =
                [1, 2, 4, 8].map(|bit| bits & bit != 0);
            let facts = Facts { has_source, is_relayed, is_owner_live, is_doubtful, ..FACTS };
            let steps = (0..=10).map(|attempts| next(Cause::Due, Facts { attempts, ..facts }));
            let steps: Vec<_> = steps.collect();
            assert_eq!(steps.iter().position(|step| *step == Next::End), Some(10), "{facts:?}");
            assert_eq!(steps.contains(&Next::Ask(Receiver::Owner)), is_owner_live, "{facts:?}");
        }
    }
}
