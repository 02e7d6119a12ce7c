//! Joining: requests to seeds, repeated with growing delays until a seed admits this node.

use crate::event::Event;
use crate::member::NodeId;
use crate::rng::Rng;
use crate::storage::{Board, Bounds, List, SEEDS_MAX};
use crate::time::{Duration, Instant};
use crate::wire::RejectReason;

/// Attempts after the first at the shortest delay. If a thousand nodes join at once and a third of
/// all packets is lost, one of them needs as many, and until then no member table is complete.
const EAGER_ATTEMPTS: u8 = 8;

/// After this time without an answer, one delay is longer by [`FLOW_TIME`].
const FLOW_INTERVAL: Duration = Duration::from_secs(300);

/// A NAT or firewall may lead packets to a former process, or to none, for as long as they keep
/// coming. Linux forgets a flow of UDP packets after 120 s, older versions after 180 s.
pub(crate) const FLOW_TIME: Duration = Duration::from_secs(200);

/// The seeds of a node.
pub(crate) struct Seeds<A, B: Bounds> {
    seeds: B::List<Seed<A>, { Board::SEEDS_MAX }, SEEDS_MAX>,
    /// The application will add seeds when it knows their addresses.
    pub are_expected: bool,
}

#[derive(Debug)]
pub(crate) struct Seed<A> {
    address: A,
    /// The number of the requests, which answers repeat.
    number: u32,
    /// When the next request is due; `None` after the seed has admitted this node.
    next_at: Option<Instant>,
    delay: Duration,
    /// Attempts left at the shortest delay.
    eager: u8,
    /// The end of the last quiet time, or the first request.
    flow_since: Instant,
    /// Whether an answer is awaited.
    is_pending: bool,
    /// The seed has admitted this node before: it receives one request only.
    is_revisited: bool,
    answer: Option<Answer>,
    /// The seed has admitted this node, but the tables were not compared yet.
    is_unread: bool,
    /// The application has not received the answer.
    unreported: bool,
}

/// The answer of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Admitted { by: NodeId },
    Rejected(RejectReason),
}

/// The range of the delays between two requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub min: Duration,
    pub max: Duration,
}

impl<A: Copy + PartialEq, B: Bounds> Seeds<A, B> {
    pub(crate) fn new(bounds: &B) -> Self {
        Self { seeds: bounds.list(), are_expected: false }
    }

    /// Whether there are seeds, or will be.
    pub(crate) fn are_expected(&self) -> bool {
        self.are_expected || !self.seeds.is_empty()
    }

    /// Starts to send requests to `address`, or starts again. If the list is full, replaces a seed
    /// that has admitted this node; false if there is none.
    pub(crate) fn add(&mut self, address: A, number: u32, retry: Backoff, now: Instant) -> bool {
        let seed = Seed {
            address,
            number,
            next_at: Some(now),
            delay: retry.min,
            eager: EAGER_ATTEMPTS,
            flow_since: now,
            is_pending: false,
            is_revisited: false,
            answer: None,
            is_unread: false,
            unreported: false,
        };
        let place =
            self.seeds.as_slice().iter().position(|known| known.address == address).or_else(|| {
                let full = self.seeds.is_full();
                self.seeds.as_slice().iter().position(|known| full && known.next_at.is_none())
            });
        match place.and_then(|place| self.seeds.as_mut_slice().get_mut(place)) {
            Some(known) => {
                *known = seed;
                true
            }
            None => self.seeds.push(seed).is_ok(),
        }
    }

    /// Removes `address`. False if it is no seed.
    pub(crate) fn remove(&mut self, address: A) -> bool {
        let before = self.seeds.len();
        self.seeds.retain(|seed| seed.address != address);
        self.seeds.len() < before
    }

    /// Sends requests to all seeds again, as after a start: this node has no live peers.
    pub(crate) fn restart(&mut self, retry: Backoff, now: Instant) {
        for seed in self.seeds.as_mut_slice().iter_mut() {
            if seed.next_at.is_none() {
                (seed.delay, seed.eager) = (retry.min, EAGER_ATTEMPTS);
                seed.flow_since = now;
                seed.answer = None;
            }
            seed.flow_since = seed.flow_since.min(now);
            seed.is_revisited = false;
            let soon = now.after(retry.min);
            seed.next_at = Some(seed.next_at.unwrap_or(soon).clamp(now, soon));
        }
    }

    /// Stops the requests to seeds that have answered, until the next [`restart`](Self::restart).
    pub(crate) fn suspend_answered(&mut self) {
        let answered = self.seeds.as_mut_slice().iter_mut().filter(|seed| seed.answer.is_some());
        answered.for_each(|seed| seed.next_at = None);
    }

    /// Sends one request to a seed that has admitted this node, if the member there `is_gone`.
    /// False if there is no such seed.
    pub(crate) fn revisit(&mut self, is_gone: impl Fn(NodeId) -> bool, now: Instant) -> bool {
        let lost = |seed: &Seed<A>| {
            let gone = match seed.answer {
                Some(Answer::Admitted { by }) => is_gone(by),
                // It was revisited, and has rejected this node or not answered.
                Some(Answer::Rejected(_)) | None => true,
            };
            seed.next_at.is_none() && gone
        };
        let Some(place) = self.seeds.as_slice().iter().position(lost) else { return false };
        let Some(mut seed) = self.seeds.remove(place) else { return false };
        (seed.next_at, seed.is_revisited) = (Some(now), true);
        // At the end, so that the others have their turn before it.
        self.seeds.push(seed).is_ok()
    }

    /// A seed to which a request is due, and the number of the request.
    pub(crate) fn pop_due(
        &mut self,
        retry: Backoff,
        rng: &mut Rng,
        now: Instant,
    ) -> Option<(A, u32)> {
        let due = |seed: &&mut Seed<A>| seed.next_at.is_some_and(|at| at <= now);
        let seed = self.seeds.as_mut_slice().iter_mut().find(due)?;
        seed.is_pending = true;
        let mut delay = rng.jittered(seed.delay);
        if now.elapsed(seed.flow_since) >= FLOW_INTERVAL {
            delay = delay.saturating_add(FLOW_TIME);
            seed.flow_since = now.after(delay);
        }
        seed.next_at = (!seed.is_revisited).then(|| now.after(delay));
        match seed.eager.checked_sub(1) {
            Some(left) => seed.eager = left,
            None => {
                let doubled = seed.delay.times(2);
                seed.delay = doubled.min(retry.max);
            }
        }
        Some((seed.address, seed.number))
    }

    /// Whether a request with this number awaits an answer.
    pub(crate) fn is_pending(&self, number: u32) -> bool {
        self.seeds.as_slice().iter().any(|seed| seed.number == number && seed.is_pending)
    }

    /// Whether a request to this address awaits an answer.
    pub(crate) fn is_pending_at(&self, address: A) -> bool {
        self.seeds.as_slice().iter().any(|seed| seed.address == address && seed.is_pending)
    }

    /// Whether a seed has received a request, but neither admitted nor rejected this node yet.
    pub(crate) fn awaits_answer(&self) -> bool {
        self.seeds.as_slice().iter().any(|seed| seed.is_pending && seed.answer.is_none())
    }

    /// Notes an answer. False if none was awaited.
    pub(crate) fn answered(&mut self, number: u32, answer: Answer, now: Instant) -> bool {
        let awaits = |seed: &&mut Seed<A>| seed.number == number && seed.is_pending;
        let Some(seed) = self.seeds.as_mut_slice().iter_mut().find(awaits) else { return false };
        seed.unreported |= seed.answer != Some(answer);
        seed.answer = Some(answer);
        seed.flow_since = now;
        if matches!(answer, Answer::Admitted { .. }) {
            seed.next_at = None;
            seed.is_pending = false;
        }
        true
    }

    /// Postpones the comparison of tables with the seed of this number. It must not be dropped: the
    /// seed may be the only known member of another cluster.
    pub(crate) fn defer(&mut self, number: u32) {
        let seeds = self.seeds.as_mut_slice().iter_mut();
        seeds.filter(|seed| seed.number == number).for_each(|seed| seed.is_unread = true);
    }

    /// A seed with which the comparison of tables was postponed.
    pub(crate) fn pop_unread(&mut self) -> Option<A> {
        let seed = self.seeds.as_mut_slice().iter_mut().find(|seed| seed.is_unread)?;
        seed.is_unread = false;
        Some(seed.address)
    }

    /// The next answer for the application.
    pub(crate) fn pop_event(&mut self) -> Option<Event<A>> {
        let known = self.seeds.as_mut_slice().iter_mut().find(|seed| seed.unreported)?;
        known.unreported = false;
        let seed = known.address;
        Some(match known.answer? {
            Answer::Admitted { by } => Event::Joined { seed, by },
            Answer::Rejected(reason) => Event::JoinRejected { seed, reason },
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.seeds.is_empty()
    }

    pub(crate) fn has_event(&self) -> bool {
        self.seeds.as_slice().iter().any(|seed| seed.unreported)
    }

    /// When the next request is due; [`Instant::MAX`] if there is none.
    pub(crate) fn deadline(&self) -> Instant {
        self.seeds.as_slice().iter().filter_map(|seed| seed.next_at).min().unwrap_or(Instant::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{SEEDS_MAX, Server};

    const BACKOFF: Backoff = Backoff { min: Duration::from_secs(1), max: Duration::from_secs(8) };
    const BY: Answer = Answer::Admitted { by: NodeId::new(5) };

    #[test]
    fn requests_to_a_silent_seed_never_stop_and_their_delays_grow() {
        let mut seeds = Seeds::new(&Server);
        let mut rng = Rng::new(1);
        assert!(seeds.add(3u16, 77, BACKOFF, Instant::ZERO));
        let mut now = Instant::ZERO;
        let eager = std::iter::repeat_n(1, usize::from(EAGER_ATTEMPTS));
        for delay in eager.chain([1, 2, 4, 8, 8, 8]) {
            assert_eq!(seeds.pop_due(BACKOFF, &mut rng, now), Some((3, 77)));
            assert_eq!(seeds.pop_due(BACKOFF, &mut rng, now), None);
            let next = seeds.deadline();
            let waited = next.elapsed(now).as_millis();
            assert!((delay * 500..delay * 1_500).contains(&waited), "{waited}");
            now = next;
        }
    }

    #[test]
    fn lost_seeds_are_revisited_in_turn() {
        let (mut seeds, mut rng, now) = (Seeds::new(&Server), Rng::new(1), Instant::ZERO);
        for (address, number) in [(3u16, 33), (4, 44)] {
            assert!(seeds.add(address, number, BACKOFF, now));
            seeds.pop_due(BACKOFF, &mut rng, now);
            assert!(seeds.answered(number, BY, now));
        }
        let asked: Vec<_> = (0..4)
            .map(|_| {
                assert!(seeds.revisit(|_| true, now));
                seeds.pop_due(BACKOFF, &mut rng, now).map(|(address, _)| address)
            })
            .collect();
        assert_eq!(asked, [3, 4, 3, 4].map(Some));
    }

    /// Otherwise a port mapping leads the requests to a former process for ever.
    #[test]
    fn a_silent_seed_receives_no_request_for_three_minutes_now_and_then() {
        let mut seeds = Seeds::new(&Server);
        assert!(seeds.add(3u16, 77, BACKOFF, Instant::ZERO));
        let (mut rng, mut now, mut long) = (Rng::new(1), Instant::ZERO, Vec::new());
        while now < Instant::from_secs(3_600) {
            assert!(seeds.pop_due(BACKOFF, &mut rng, now).is_some());
            let next = seeds.deadline();
            if next.elapsed(now) > Duration::from_secs(180) {
                long.push(now.as_micros() / 1_000_000);
            }
            now = next;
        }
        assert!((6..=7).contains(&long.len()) && long[0] >= 300, "{long:?}");
    }

    #[test]
    fn an_answer_is_reported_once_and_an_admission_ends_the_requests() {
        let mut seeds = Seeds::new(&Server);
        seeds.add(3u16, 77, BACKOFF, Instant::ZERO);
        let rejected = Answer::Rejected(RejectReason::OtherCluster);
        assert!(!seeds.answered(78, BY, Instant::ZERO), "no request has this number");
        assert!(!seeds.answered(77, BY, Instant::ZERO), "the request was not sent yet");
        assert_eq!(seeds.pop_due(BACKOFF, &mut Rng::new(1), Instant::ZERO), Some((3, 77)));
        assert!(
            seeds.answered(77, rejected, Instant::ZERO)
                && seeds.answered(77, rejected, Instant::ZERO)
        );
        let reason = RejectReason::OtherCluster;
        assert_eq!(seeds.pop_event(), Some(Event::JoinRejected { seed: 3, reason }));
        assert_eq!(seeds.pop_event(), None);
        assert!(seeds.deadline() < Instant::MAX);
        assert!(seeds.answered(77, BY, Instant::ZERO));
        let joined = Event::Joined { seed: 3, by: NodeId::new(5) };
        assert_eq!((seeds.pop_event(), seeds.deadline()), (Some(joined), Instant::MAX));
        assert!(!seeds.answered(77, BY, Instant::ZERO), "a late second answer");
        seeds.restart(BACKOFF, Instant::ZERO);
        assert!(seeds.deadline() < Instant::MAX);
    }

    #[test]
    fn a_seed_whose_member_is_gone_receives_another_request() {
        let mut seeds = Seeds::new(&Server);
        seeds.add(3u16, 77, BACKOFF, Instant::ZERO);
        assert!(!seeds.revisit(|_| true, Instant::ZERO), "a request is due already");
        assert!(seeds.pop_due(BACKOFF, &mut Rng::new(1), Instant::ZERO).is_some());
        assert!(seeds.answered(77, BY, Instant::ZERO));
        assert!(!seeds.revisit(|by| by != NodeId::new(5), Instant::ZERO));
        assert!(seeds.revisit(|by| by == NodeId::new(5), Instant::ZERO));
        assert_eq!(seeds.deadline(), Instant::ZERO);
        assert_eq!(seeds.pop_due(BACKOFF, &mut Rng::new(1), Instant::ZERO), Some((3, 77)));
        assert_eq!(seeds.deadline(), Instant::MAX, "once");
        assert!(seeds.answered(77, BY, Instant::ZERO));
    }

    #[test]
    fn a_seed_that_rejects_the_node_later_can_be_revisited() {
        let mut seeds = Seeds::new(&Server);
        seeds.add(3u16, 77, BACKOFF, Instant::ZERO);
        assert!(seeds.pop_due(BACKOFF, &mut Rng::new(1), Instant::ZERO).is_some());
        assert!(seeds.answered(77, BY, Instant::ZERO));
        assert!(seeds.revisit(|_| true, Instant::ZERO));
        assert!(seeds.pop_due(BACKOFF, &mut Rng::new(1), Instant::ZERO).is_some());
        assert!(seeds.answered(77, Answer::Rejected(RejectReason::Leaving), Instant::ZERO));
        assert!(seeds.deadline() < Instant::MAX || seeds.revisit(|_| true, Instant::ZERO));
    }

    #[test]
    fn seeds_that_have_answered_are_suspended_until_the_next_restart() {
        let mut seeds = Seeds::new(&Server);
        let mut rng = Rng::new(1);
        let mut due = |seeds: &mut Seeds<u16, Server>, now| {
            std::iter::from_fn(|| Some(seeds.pop_due(BACKOFF, &mut rng, now)?.0))
                .collect::<Vec<_>>()
        };
        assert!(
            [3, 4].map(|seed| seeds.add(seed, seed.into(), BACKOFF, Instant::ZERO)) == [true; 2]
        );
        assert_eq!(due(&mut seeds, Instant::ZERO), [3, 4]);
        assert!(seeds.answered(3, Answer::Rejected(RejectReason::IdInUse), Instant::ZERO));
        seeds.suspend_answered();
        let later = Instant::from_secs(20);
        assert_eq!(due(&mut seeds, later), [4]);
        seeds.restart(BACKOFF, later);
        assert_eq!(due(&mut seeds, Instant::from_secs(40)), [3, 4]);
    }

    #[test]
    fn a_postponed_comparison_is_returned_once() {
        let mut seeds = Seeds::<u16, Server>::new(&Server);
        let added = |seed: u16| seeds.add(seed, seed.into(), BACKOFF, Instant::ZERO);
        assert!([10, 20, 30].map(added).iter().all(|added| *added));
        assert_eq!(seeds.pop_unread(), None);
        seeds.defer(20);
        seeds.defer(30);
        assert_eq!([(); 3].map(|()| seeds.pop_unread()), [Some(20), Some(30), None]);
    }

    #[test]
    fn seeds_are_limited_and_can_be_removed() {
        let mut seeds = Seeds::new(&Server);
        assert!((0..SEEDS_MAX as u16).all(|seed| seeds.add(seed, 0, BACKOFF, Instant::ZERO)));
        assert!(!seeds.add(99, 0, BACKOFF, Instant::ZERO));
        assert!(seeds.add(1, 7, BACKOFF, Instant::ZERO), "known already");
        let due = || seeds.pop_due(BACKOFF, &mut Rng::new(1), Instant::ZERO);
        assert_eq!(std::iter::from_fn(due).count(), SEEDS_MAX);
        assert!(seeds.answered(7, BY, Instant::ZERO));
        assert!(seeds.add(99, 0, BACKOFF, Instant::ZERO), "replaces the one that has answered");
        assert!(!seeds.add(98, 0, BACKOFF, Instant::ZERO));
        assert!(seeds.remove(99) && !seeds.remove(99));
    }
}
