//! The vote that resolves an ID conflict, by asking other members which of the two conflicting
//! nodes they recognize.
//!
//! Each of the two nodes polls some members, computes a score from their votes, and sends that
//! score to the other node. Both nodes compare the same two scores, so exactly one of them gives up
//! the ID.

use crate::members::RowId;
use crate::time::{Duration, Instant};

/// Maximum number of members that are polled. Larger clusters are sampled.
pub(crate) const MAX_VOTERS: usize = 32;

/// Maximum number of times that an unresponsive member is polled.
const MAX_ROUNDS: u8 = 8;

/// How long a node keeps the result of a vote, so that both conflicting nodes compare the same two
/// scores.
const RESULT_TTL: Duration = Duration::from_secs(10);

/// The score of a node whose vote is still in progress.
const UNKNOWN_SCORE: u16 = 0;

/// The score of a node that has given up its ID. It is lower than the result of any vote.
pub(crate) const MIN_SCORE: u16 = 1;

/// The highest possible ID conflict score of a node that no member has voted for.
const MAX_UNSUPPORTED_SCORE: u16 = 255;

/// The member table rows of the voters. Members added during the vote are excluded, because they
/// may come from the conflicting node's side of two merging clusters.
pub(crate) type VoterRows = heapless::Vec<RowId, MAX_VOTERS>;

/// A poll of a sample of members, with the votes stored as one bit per voter.
#[derive(Clone, Debug)]
pub(crate) struct ConflictVote<A> {
    opponent: (u16, A),
    /// The sequence number of the ping to the first voter. The other voters get consecutive
    /// numbers.
    seq: u32,
    /// The number of other members that the local node knows.
    others: usize,
    voters: VoterRows,
    for_local: u32,
    for_opponent: u32,
    /// How many rounds of pings have been sent to the voters.
    rounds: u8,
    /// When the next step is due.
    at: Instant,
    /// The local node's score, and when the vote completed.
    result: Option<(u16, Instant)>,
}

/// An action that a vote requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteAction<A> {
    /// Ping the voters in the `pending_voters` bitmask. `seq` is the sequence number for the first
    /// voter.
    PollVoters { seq: u32, pending_voters: u32 },
    /// Send the resulting score to the conflicting node with this generation and address.
    SendScore((u16, A)),
}

impl<A: Copy> ConflictVote<A> {
    /// Creates a vote between the local node and a conflicting node. `voters` is a sample of the
    /// other members, and `others` is their total number.
    pub(crate) fn new(
        opponent: (u16, A),
        seq: u32,
        (others, voters): (usize, VoterRows),
        now: Instant,
    ) -> Self {
        Self {
            opponent,
            seq: seq & !(MAX_VOTERS as u32).saturating_sub(1),
            others,
            voters,
            for_local: 0,
            for_opponent: 0,
            rounds: 0,
            at: now,
            result: None,
        }
    }

    /// Records the vote in a member's ack to the ping with sequence number `seq`. Does nothing if
    /// no such ping is outstanding.
    pub(crate) fn record_vote(&mut self, seq: u32, is_for_local: bool, now: Instant) {
        let voter = seq.wrapping_sub(self.seq);
        let bit = 1u32.checked_shl(voter).unwrap_or(0) & self.pending_voters();
        match is_for_local {
            true => self.for_local |= bit,
            false => self.for_opponent |= bit,
        }
        if self.pending_voters() == 0 && self.result.is_none() {
            self.at = now;
        }
    }

    /// Returns the action that is due at `now`, if any. Rounds are spaced `interval` apart. `age`
    /// is the local node's uptime in seconds.
    pub(crate) fn poll_action(
        &mut self,
        interval: Duration,
        age: u32,
        now: Instant,
    ) -> Option<VoteAction<A>> {
        if self.deadline() > now {
            return None;
        }
        let pending_voters = self.pending_voters();
        if pending_voters == 0 || self.rounds >= MAX_ROUNDS {
            self.result = Some((score(self.estimated_supporters(), age), now));
            return Some(VoteAction::SendScore(self.opponent));
        }
        self.rounds = self.rounds.saturating_add(1);
        self.at = now.saturating_add(interval);
        Some(VoteAction::PollVoters { seq: self.seq, pending_voters })
    }

    /// Returns when the next action is due, or [`Instant::MAX`] once the vote is complete.
    pub(crate) fn deadline(&self) -> Instant {
        if self.result.is_none() { self.at } else { Instant::MAX }
    }

    /// Returns the local node's score, which is [`UNKNOWN_SCORE`] while the vote is in progress.
    /// Returns `None` if the result has expired.
    pub(crate) fn score(&self, now: Instant) -> Option<u16> {
        let (score, at) = self.result.unwrap_or((UNKNOWN_SCORE, now));
        (now.duration_since(at) < RESULT_TTL).then_some(score)
    }

    fn pending_voters(&self) -> u32 {
        let absent = MAX_VOTERS.saturating_sub(self.voters.len()) as u32;
        let voters = u32::MAX.checked_shr(absent).unwrap_or(0);
        voters & !(self.for_local | self.for_opponent)
    }

    pub(crate) fn voters(&self) -> &VoterRows {
        &self.voters
    }

    /// Estimates how many members recognize the local node as the owner of the ID, by extrapolating
    /// from the polled members.
    fn estimated_supporters(&self) -> usize {
        let count = |votes: u32| votes.count_ones() as usize;
        let votes = count(self.for_local | self.for_opponent).max(1);
        self.others.saturating_mul(count(self.for_local)).div_ceil(votes)
    }
}

/// One of the two nodes in an ID conflict. The contender that compares greater keeps the ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Contender<A> {
    pub score: u16,
    /// The node's generation and address.
    pub identity: (u16, A),
}

impl<A: Ord> Contender<A> {
    /// Returns whether this contender keeps the ID, or `None` while a vote could still change the
    /// outcome. The other contender always computes the opposite result.
    pub(crate) fn wins(&self, opponent: &Self) -> Option<bool> {
        match (self.score, opponent.score) {
            (UNKNOWN_SCORE, 1..=MAX_UNSUPPORTED_SCORE) => Some(true),
            (1..=MAX_UNSUPPORTED_SCORE, UNKNOWN_SCORE) => Some(false),
            (UNKNOWN_SCORE, _) | (_, UNKNOWN_SCORE) => None,
            _ => Some(self > opponent),
        }
    }
}

/// Computes a node's score in an ID conflict. The upper byte encodes the number of supporters, and
/// the lower byte breaks ties by uptime. If both nodes have equal support, the younger node wins,
/// on the assumption that it was started to replace the older node during an outage. If neither
/// node has supporters, the older node wins, on the assumption that the younger node was started by
/// mistake.
pub(crate) fn score(estimated_supporters: usize, age: u32) -> u16 {
    let (estimated_supporters, age) = (
        quantize_log_scale(estimated_supporters as u32),
        quantize_log_scale(age).saturating_add(MIN_SCORE + 1),
    );
    estimated_supporters << 8
        | if estimated_supporters > 0 { MAX_UNSUPPORTED_SCORE.saturating_sub(age) } else { age }
}

/// Maps `value` monotonically to a logarithmic scale that stays below 240. Values up to 15 are
/// exact, and larger values are grouped in steps of one eighth.
fn quantize_log_scale(value: u32) -> u16 {
    let shift = 28u32.saturating_sub(value.leading_zeros());
    (shift << 3).saturating_add(value >> shift) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);
    const OPPONENT: (u16, u16) = (9, 2);

    fn vote(seq: u32, others: usize, now: Instant) -> ConflictVote<u16> {
        let voters = (1..=others as u32).take(MAX_VOTERS).map(RowId).collect();
        ConflictVote::new(OPPONENT, seq, (others, voters), now)
    }

    #[test]
    fn both_nodes_reach_the_same_result() {
        let standings = [0, 1, 9, 255, 256, score(1, 3), score(3, 9), score(3, 90)];
        for (one, other) in standings.iter().flat_map(|one| standings.map(|other| (*one, other))) {
            let one = Contender { score: one, identity: (7u16, 1u16) };
            let other = Contender { score: other, identity: (9, 2) };
            assert_eq!(one.wins(&other), other.wins(&one).map(|won| !won), "{one:?} {other:?}");
        }
    }

    #[test]
    fn more_supporters_win_then_the_replacement_then_the_older_of_two_without_any() {
        assert!(score(3, 5) > score(2, 500) && score(3, 500) > score(2, 5));
        assert!(score(3, 20) > score(3, 40) && score(0, 40) > score(0, 20));
        assert!(
            score(0, u32::MAX) <= MAX_UNSUPPORTED_SCORE
                && score(1, u32::MAX) > MAX_UNSUPPORTED_SCORE
        );
        assert!((0..1_000).all(|seq| quantize_log_scale(seq) <= quantize_log_scale(seq + 1)));
        assert_eq!(
            (
                quantize_log_scale(0),
                quantize_log_scale(15),
                quantize_log_scale(16),
                quantize_log_scale(u32::MAX)
            ),
            (0, 15, 16, 239)
        );
    }

    #[test]
    fn a_vote_completes_with_the_last_ack_and_keeps_its_result() {
        let at = Instant::from_secs;
        let mut vote = vote(0xff, 3, at(5));
        let ask = |pending_voters| Some(VoteAction::PollVoters { seq: 0xe0, pending_voters });
        assert_eq!(vote.poll_action(INTERVAL, 0, at(5)), ask(0b111));
        for (seq, is_for_local) in [(0xe1, true), (0xe1, false), (0xe3, true), (0xdf, true)] {
            vote.record_vote(seq, is_for_local, at(5));
        }
        assert_eq!(
            (vote.poll_action(INTERVAL, 0, at(5)), vote.poll_action(INTERVAL, 0, at(6))),
            (None, ask(0b101))
        );
        vote.record_vote(0xe0, false, at(6));
        vote.record_vote(0xe2, true, at(6));
        assert_eq!((vote.score(at(6)), vote.deadline()), (Some(UNKNOWN_SCORE), at(6)));
        assert_eq!(vote.poll_action(INTERVAL, 0, at(6)), Some(VoteAction::SendScore(OPPONENT)));
        assert_eq!(
            (vote.poll_action(INTERVAL, 0, at(7)), vote.deadline()),
            (None, Instant::MAX),
            "once"
        );
        let result = Some(score(2, 0));
        assert_eq!([6, 15, 16].map(|now| vote.score(at(now))), [result, result, None]);
    }

    #[test]
    fn unresponsive_members_are_polled_again_and_then_left_out() {
        let mut vote = vote(0, 100, Instant::ZERO);
        for round in 0..u64::from(MAX_ROUNDS) {
            let action = vote.poll_action(INTERVAL, 0, Instant::from_secs(round));
            assert!(matches!(action, Some(VoteAction::PollVoters { .. })), "{round}");
        }
        (0..4).for_each(|seq| vote.record_vote(seq, seq < 3, Instant::ZERO));
        let end = Instant::from_secs(MAX_ROUNDS.into());
        assert_eq!(vote.poll_action(INTERVAL, 0, end), Some(VoteAction::SendScore(OPPONENT)));
        assert_eq!(vote.score(end), Some(score(75, 0)));
    }
}
