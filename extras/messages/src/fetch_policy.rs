//! Decides which peer to pull the missing bytes of a log from, and when.
//!
//! The fastest reader pulls new data from the log's owner, and the other readers pull the data from
//! the fastest reader. A message therefore crosses the owner's uplink only once or twice, instead
//! of once per member.

/// Number of requests without progress after which a fetch is abandoned. The next announcement of
/// the log starts a new fetch.
const MAX_ATTEMPTS: u8 = 24;
/// While a download makes no progress, every eighth request goes to the member that writes the log,
/// because the peers that have announced the data may be gone.
const ASK_OWNER_EVERY: u8 = 8;
/// Maximum number of pull requests that may be sent back to back while no new data arrives. Further
/// requests wait for the retry timer, so that two nodes cannot exchange requests and rejections in
/// a tight loop.
pub(crate) const MAX_IMMEDIATE_RETRIES: u8 = 3;

/// The event that prompts a log download to decide what to request next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchTrigger {
    /// A peer announced data that the local node does not have.
    Announced,
    /// All requested bytes have arrived, but more are still missing.
    Completed,
    /// The peer that was asked does not have the requested bytes.
    Unavailable,
    /// The timer expired, either because no response arrived or because a delayed request is due.
    TimedOut,
}

/// The inputs from which [`next_action`] decides on the next request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchPolicyInput {
    /// Whether a request is outstanding.
    pub is_awaiting_response: bool,
    /// Whether the initial state sync has reached its limit of concurrent downloads.
    pub is_busy: bool,
    /// Number of requests sent since new bytes last arrived.
    pub attempts: u8,
    /// Whether a peer other than the owner has announced the missing bytes.
    pub has_source: bool,
    /// Whether the most recent bytes came from a peer other than the owner.
    pub is_relayed: bool,
    pub is_owner_live: bool,
    /// Whether the log holds direct messages, which only the sender and the recipient store.
    pub is_direct: bool,
}

/// The peer to send the next pull request to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchTarget {
    /// A peer other than the owner that has announced the missing bytes.
    Source,
    Owner,
    /// A random member, which may have the log even though it has not announced it to this node.
    Random,
}

/// The next action of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchAction {
    Request(FetchTarget),
    /// Keep waiting until the outstanding request gets a response or times out.
    Wait,
    /// Pause for this multiple of the retry timeout, unless another peer announces the missing
    /// bytes first.
    Delay(u32),
    /// Abandon the fetch, because no member seems to have the missing bytes.
    GiveUp,
}

/// Decides whether, when and from which peer to request the missing bytes of a log.
pub(crate) fn next_action(trigger: FetchTrigger, fetch: FetchPolicyInput) -> FetchAction {
    match trigger {
        FetchTrigger::TimedOut if fetch.attempts >= MAX_ATTEMPTS => FetchAction::GiveUp,
        FetchTrigger::TimedOut => choose_target(fetch),

        // The data was relayed by a peer that has nothing newer yet. That peer is still fetching
        // from the owner and will announce its progress soon. Asking the owner as well would only
        // add load to the owner's uplink.
        FetchTrigger::Completed if fetch.is_relayed && !fetch.has_source => FetchAction::Delay(8),
        FetchTrigger::Completed => choose_target(fetch),

        // No other peer is known to have the missing bytes, but an announcement may be about to
        // arrive.
        FetchTrigger::Unavailable if !fetch.has_source => FetchAction::Delay(1),

        FetchTrigger::Announced | FetchTrigger::Unavailable => {
            // Several peers announce the same data, so requesting it after every announcement would
            // send duplicate requests.
            if fetch.is_awaiting_response
                || fetch.is_busy
                || fetch.attempts >= MAX_IMMEDIATE_RETRIES
            {
                return FetchAction::Wait;
            }
            choose_target(fetch)
        }
    }
}

fn choose_target(fetch: FetchPolicyInput) -> FetchAction {
    let is_owners_turn = fetch.attempts % ASK_OWNER_EVERY == ASK_OWNER_EVERY - 1;
    // An owner that does not respond may be behind a broken link, or may have restarted with the
    // same generation. Other members then get every second request.
    let avoids_owner =
        fetch.attempts >= ASK_OWNER_EVERY && fetch.attempts.is_multiple_of(2) && !fetch.is_direct;
    if fetch.is_owner_live && (is_owners_turn || (!fetch.has_source && !avoids_owner)) {
        return FetchAction::Request(FetchTarget::Owner);
    }
    if fetch.has_source {
        return FetchAction::Request(FetchTarget::Source);
    }
    if fetch.is_direct {
        return FetchAction::GiveUp;
    }
    FetchAction::Request(FetchTarget::Random)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FETCH: FetchPolicyInput = FetchPolicyInput {
        is_awaiting_response: false,
        is_busy: false,
        attempts: 0,
        has_source: false,
        is_relayed: false,
        is_owner_live: true,
        is_direct: false,
    };
    const TRIGGERS: [FetchTrigger; 4] = [
        FetchTrigger::Announced,
        FetchTrigger::Completed,
        FetchTrigger::Unavailable,
        FetchTrigger::TimedOut,
    ];

    #[test]
    fn each_trigger_has_one_next_action() {
        use FetchAction::{Delay, GiveUp, Request, Wait};
        use FetchTarget::{Owner, Random, Source};
        let source = FetchPolicyInput { has_source: true, ..FETCH };
        let relayed = FetchPolicyInput { is_relayed: true, ..FETCH };
        let dead = FetchPolicyInput { is_owner_live: false, ..FETCH };
        let single = FetchPolicyInput { is_direct: true, ..dead };
        let silent = FetchPolicyInput { attempts: 8, ..FETCH };
        let busy = FetchPolicyInput { is_busy: true, ..source };
        let asked = FetchPolicyInput { is_awaiting_response: true, ..source };
        let [third, seventh, last] =
            [3, 7, MAX_ATTEMPTS].map(|attempts| FetchPolicyInput { attempts, ..source });
        let table = [
            ("only the owner", FETCH, [Request(Owner), Request(Owner), Delay(1), Request(Owner)]),
            ("a source", source, [Request(Source); 4]),
            ("a faster reader", relayed, [Request(Owner), Delay(8), Delay(1), Request(Owner)]),
            ("a dead owner", dead, [Request(Random), Request(Random), Delay(1), Request(Random)]),
            ("of a dead sender", single, [GiveUp, GiveUp, Delay(1), GiveUp]),
            ("a silent owner", silent, [Wait, Request(Random), Delay(1), Request(Random)]),
            ("busy with other states", busy, [Wait, Request(Source), Wait, Request(Source)]),
            ("asked", asked, [Wait, Request(Source), Wait, Request(Source)]),
            ("3 failed attempts", third, [Wait, Request(Source), Wait, Request(Source)]),
            ("7 failed attempts", seventh, [Wait, Request(Owner), Wait, Request(Owner)]),
            ("all attempts failed", last, [Wait, Request(Source), Wait, GiveUp]),
        ];
        for (name, fetch, expected) in table {
            assert_eq!(TRIGGERS.map(|trigger| next_action(trigger, fetch)), expected, "{name}");
        }
    }

    /// In every state, a fetch that makes no progress terminates, and asks the owner if the owner
    /// is live.
    #[test]
    fn a_fetch_without_progress_terminates() {
        for bits in 0..8 {
            let [has_source, is_relayed, is_owner_live] = [1, 2, 4].map(|bit| bits & bit != 0);
            let fetch = FetchPolicyInput { has_source, is_relayed, is_owner_live, ..FETCH };
            let steps = (0..=MAX_ATTEMPTS).map(|attempts| {
                next_action(FetchTrigger::TimedOut, FetchPolicyInput { attempts, ..fetch })
            });
            let steps: Vec<_> = steps.collect();
            assert_eq!(
                steps.iter().position(|step| *step == FetchAction::GiveUp),
                Some(MAX_ATTEMPTS.into()),
                "{fetch:?}"
            );
            assert_eq!(
                steps.contains(&FetchAction::Request(FetchTarget::Owner)),
                is_owner_live,
                "{fetch:?}"
            );
        }
    }
}
