//! The vote about an id that two live nodes have: with which of them do the other members work?
//!
//! Each of the two nodes asks some members, and tells the other one its result, its standing. Both
//! compare the same two numbers, so exactly one of them gives up the id.

use crate::time::{Duration, Instant};

/// Maximum number of members that are asked. In larger clusters they are a sample.
pub(crate) const VOTERS_MAX: usize = 32;

/// How often a member is asked that does not answer.
const ROUNDS_MAX: u8 = 8;

/// For this time a node keeps its result, so that both nodes compare the same two.
const RESULT_TIME: Duration = Duration::from_secs(10);

/// The standing of a node whose vote has no result yet.
const UNKNOWN: u16 = 0;

/// The standing of a node that gives up its id in any case.
pub(crate) const STANDING_MIN: u16 = 1;

/// The greatest standing of a node that no other member works with.
const ALONE_MAX: u16 = 255;

/// The rows of the members that are asked. Not those that join the table meanwhile: they come from
/// the rival's side, if two clusters meet.
pub(crate) type Voters = heapless::Vec<u32, VOTERS_MAX>;

/// The question to some members, and their answers. A bit for each of them.
#[derive(Clone, Debug)]
pub(crate) struct Vote<A> {
    rival: (u16, A),
    /// The number of the question to the first voter. The others follow.
    number: u32,
    /// Other members that this node knows.
    others: usize,
    voters: Voters,
    for_local: u32,
    for_rival: u32,
    /// How often the voters were asked.
    rounds: u8,
    /// When the next step is due.
    at: Instant,
    /// The standing of this node, and the time of the result.
    result: Option<(u16, Instant)>,
}

/// A step of a vote that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteStep<A> {
    /// These voters have not answered yet. The number is that of the question to the first voter.
    Ask { number: u32, unanswered: u32 },
    /// The rival has to learn the result.
    Tell((u16, A)),
}

impl<A: Copy> Vote<A> {
    /// A vote of some of the `others` about this node and its rival.
    pub(crate) fn new(
        rival: (u16, A),
        number: u32,
        (others, voters): (usize, Voters),
        now: Instant,
    ) -> Self {
        Self {
            rival,
            number: number & !(VOTERS_MAX as u32).saturating_sub(1),
            others,
            voters,
            for_local: 0,
            for_rival: 0,
            rounds: 0,
            at: now,
            result: None,
        }
    }

    /// A member has answered the question with this number. Ignored if there is no such question.
    pub(crate) fn note_answer(&mut self, number: u32, is_for_local: bool, now: Instant) {
        let voter = number.wrapping_sub(self.number);
        let bit = 1u32.checked_shl(voter).unwrap_or(0) & self.unanswered();
        match is_for_local {
            true => self.for_local |= bit,
            false => self.for_rival |= bit,
        }
        if self.unanswered() == 0 && self.result.is_none() {
            self.at = now;
        }
    }

    /// The step that is due at `now`. Rounds are `interval` apart. `age` is that of this node, in
    /// seconds.
    pub(crate) fn step(
        &mut self,
        interval: Duration,
        age: u32,
        now: Instant,
    ) -> Option<VoteStep<A>> {
        if self.deadline() > now {
            return None;
        }
        let unanswered = self.unanswered();
        if unanswered == 0 || self.rounds >= ROUNDS_MAX {
            self.result = Some((standing(self.supporters(), age), now));
            return Some(VoteStep::Tell(self.rival));
        }
        self.rounds = self.rounds.saturating_add(1);
        self.at = now.after(interval);
        Some(VoteStep::Ask { number: self.number, unanswered })
    }

    /// When the next step is due; [`Instant::MAX`] after the result.
    pub(crate) fn deadline(&self) -> Instant {
        if self.result.is_none() { self.at } else { Instant::MAX }
    }

    /// The standing of this node: [`UNKNOWN`] while the vote is running. `None` if the result is
    /// too old.
    pub(crate) fn standing(&self, now: Instant) -> Option<u16> {
        let (standing, at) = self.result.unwrap_or((UNKNOWN, now));
        (now.elapsed(at) < RESULT_TIME).then_some(standing)
    }

    fn unanswered(&self) -> u32 {
        let absent = VOTERS_MAX.saturating_sub(self.voters.len()) as u32;
        let voters = u32::MAX.checked_shr(absent).unwrap_or(0);
        voters & !(self.for_local | self.for_rival)
    }

    pub(crate) fn voters(&self) -> &Voters {
        &self.voters
    }

    /// The number of members that work with this node, as far as the sample tells.
    fn supporters(&self) -> usize {
        let count = |answers: u32| answers.count_ones() as usize;
        let answers = count(self.for_local | self.for_rival).max(1);
        self.others.saturating_mul(count(self.for_local)).div_ceil(answers)
    }
}

/// One of two nodes with an id. The greater one keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Contender<A> {
    pub standing: u16,
    /// Generation and address.
    pub identity: (u16, A),
}

impl<A: Ord> Contender<A> {
    /// Whether this one keeps the id; `None` while a vote may still change that. The result of the
    /// rival is the opposite.
    pub(crate) fn wins(&self, rival: &Self) -> Option<bool> {
        match (self.standing, rival.standing) {
            (UNKNOWN, 1..=ALONE_MAX) => Some(true),
            (1..=ALONE_MAX, UNKNOWN) => Some(false),
            (UNKNOWN, _) | (_, UNKNOWN) => None,
            _ => Some(self > rival),
        }
    }
}

/// The number of members that work with a node, in the upper byte. If as many work with its rival,
/// the younger one keeps the id, because it was started when the other one was missing. If none
/// work with either, the younger one was started by mistake.
pub(crate) fn standing(supporters: usize, age: u32) -> u16 {
    let (supporters, age) = (rank(supporters as u32), rank(age).saturating_add(1));
    supporters << 8 | if supporters > 0 { ALONE_MAX.saturating_sub(age) } else { age }
}

/// Grows with `number`, above 15 by steps of an eighth. Less than 240.
fn rank(number: u32) -> u16 {
    let shift = 28u32.saturating_sub(number.leading_zeros());
    (shift << 3).saturating_add(number >> shift) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(1);
    const RIVAL: (u16, u16) = (9, 2);

    fn vote(number: u32, others: usize, now: Instant) -> Vote<u16> {
        let voters = (1..=others as u32).take(VOTERS_MAX).collect();
        Vote::new(RIVAL, number, (others, voters), now)
    }

    #[test]
    fn both_nodes_reach_the_same_result() {
        let standings = [0, 1, 9, 255, 256, standing(1, 3), standing(3, 9), standing(3, 90)];
        for (one, other) in standings.iter().flat_map(|one| standings.map(|other| (*one, other))) {
            let one = Contender { standing: one, identity: (7u16, 1u16) };
            let other = Contender { standing: other, identity: (9, 2) };
            assert_eq!(one.wins(&other), other.wins(&one).map(|won| !won), "{one:?} {other:?}");
        }
    }

    #[test]
    fn more_supporters_win_then_the_replacement_then_the_older_of_two_without_any() {
        assert!(standing(3, 5) > standing(2, 500) && standing(3, 500) > standing(2, 5));
        assert!(standing(3, 20) > standing(3, 40) && standing(0, 40) > standing(0, 20));
        assert!(standing(0, u32::MAX) <= ALONE_MAX && standing(1, u32::MAX) > ALONE_MAX);
        assert!((0..1_000).all(|number| rank(number) <= rank(number + 1)));
        assert_eq!((rank(0), rank(15), rank(16), rank(u32::MAX)), (0, 15, 16, 239));
    }

    #[test]
    fn a_vote_ends_with_the_last_answer_and_its_result_stays() {
        let at = Instant::from_secs;
        let mut vote = vote(0xff, 3, at(5));
        let ask = |unanswered| Some(VoteStep::Ask { number: 0xe0, unanswered });
        assert_eq!(vote.step(INTERVAL, 0, at(5)), ask(0b111));
        for (number, is_for_local) in [(0xe1, true), (0xe1, false), (0xe3, true), (0xdf, true)] {
            vote.note_answer(number, is_for_local, at(5));
        }
        assert_eq!(
            (vote.step(INTERVAL, 0, at(5)), vote.step(INTERVAL, 0, at(6))),
            (None, ask(0b101))
        );
        vote.note_answer(0xe0, false, at(6));
        vote.note_answer(0xe2, true, at(6));
        assert_eq!((vote.standing(at(6)), vote.deadline()), (Some(UNKNOWN), at(6)));
        assert_eq!(vote.step(INTERVAL, 0, at(6)), Some(VoteStep::Tell(RIVAL)));
        assert_eq!((vote.step(INTERVAL, 0, at(7)), vote.deadline()), (None, Instant::MAX), "once");
        let result = Some(standing(2, 0));
        assert_eq!([6, 15, 16].map(|now| vote.standing(at(now))), [result, result, None]);
    }

    #[test]
    fn members_that_do_not_answer_are_asked_again_and_then_left_out() {
        let mut vote = vote(0, 100, Instant::ZERO);
        for round in 0..u64::from(ROUNDS_MAX) {
            let step = vote.step(INTERVAL, 0, Instant::from_secs(round));
            assert!(matches!(step, Some(VoteStep::Ask { .. })), "{round}");
        }
        (0..4).for_each(|number| vote.note_answer(number, number < 3, Instant::ZERO));
        let end = Instant::from_secs(ROUNDS_MAX.into());
        assert_eq!(vote.step(INTERVAL, 0, end), Some(VoteStep::Tell(RIVAL)));
        assert_eq!(vote.standing(end), Some(standing(75, 0)));
    }
}
