//! Decides when to compare tables, and tracks the sessions.
//!
//! Every ping and ack contains a digest of the sender's table. Gossip in transit makes tables
//! differ for a short time. A reconciliation starts if a difference persists: three digests in a
//! row differ over two seconds, or the same difference is seen again after two seconds, even if
//! other tables were equal meanwhile.
//!
//! A node that has just started or received many rows counts as diverged. It reconciles after the
//! first difference, and then again and again with other members, until several sessions in a row
//! transferred few rows.

mod lasting;
mod request;

use crate::config::SHORT_DATAGRAM_LEN;
use crate::rng::Rng;
use crate::storage::{Board, Bounds, List, SYNC_SESSIONS_MAX};
use crate::time::{Duration, Instant};

pub(crate) use lasting::Difference;
use lasting::Lasting;
pub(crate) use request::{PageStep, Session, SyncKind, SyncPeer};

/// Maximum number of steps of a reconciliation, of both sides together. The next one finds what
/// still differs.
pub const STEPS_MAX: u8 = 64;

/// Maximum number of attempts for each request of a session.
pub(crate) const TRIES_MAX: u8 = 6;

/// Attempts for each request with packets of any length. Further ones, and the rest of the session,
/// use short packets: the path may drop long ones.
const LONG_TRIES_MAX: u8 = 2;

/// Number of differing digests in a row that make a difference persistent.
pub const STREAK_MIN: u8 = 3;

/// For this multiple of the persistence time after it diverged, a node accepts two differing
/// digests in a row. It may have converged by comparing with a table that is equally outdated.
const FRESH_FACTOR: u32 = 5;
const STREAK_MIN_FRESH: u8 = 2;

/// Number of rows, received at once, that make a node diverged: more are likely to be missing.
pub(crate) const MOVED_MIN: usize = 8;

/// A node has converged when its delay has reached this multiple of the minimum. A single equal
/// table is not enough, because it may lack the same rows.
const CONVERGED_DELAY_FACTOR: u32 = 32;

/// Number of failed sessions in a row after which the next one must be triggered by a digest.
const LOST_IN_A_ROW_MAX: u8 = 30;

/// Maximum delay after failed sessions, as a multiple of the minimum delay. It is short, because a
/// failed session says nothing about the tables.
const LOST_DELAY_FACTOR: u32 = 20;

/// The running sessions, and the state that decides about the next one.
pub(crate) struct SyncSessions<A, B: Bounds> {
    sessions: B::List<Session<A>, { Board::SYNC_SESSIONS_MAX }, SYNC_SESSIONS_MAX>,
    /// This node has received few rows lately.
    pub is_converged: bool,
    /// The last time this node started or received many rows.
    diverged_at: Option<Instant>,
    streak: u8,
    streak_since: Instant,
    lasting: Lasting,
    /// Digests trigger no session before this time.
    not_before: Instant,
    /// The start of the next session that needs no digest.
    next_at: Option<Instant>,
    backoff: Duration,
    lost_in_a_row: u8,
    /// The last session was a pull that transferred few rows, so the tables have different sizes
    /// for another reason. Only a reconciliation finds it.
    pull_failed: bool,
    progress: SyncProgress,
}

/// The results of the running sessions.
#[derive(Clone, Copy, Debug, Default)]
struct SyncProgress {
    rows: usize,
    given: usize,
    lost: bool,
    pulled: bool,
}

/// What the node must do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncStep<A> {
    /// Start a reconciliation with a random member.
    Start,
    /// Repeat the request of this session.
    Repeat(Session<A>),
    /// A session failed: no answer after all attempts.
    Lost,
}

/// The result after a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Other sessions are still running.
    StillRunning,
    /// Rows were transferred.
    Useful,
    /// No rows were transferred.
    Useless,
    /// No rows were transferred, because a peer did not answer.
    Lost,
}

/// Timeouts and delays.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SyncBackoff {
    /// Time to wait for one answer.
    pub timeout: Duration,
    /// Delay after a session that transferred many rows.
    pub delay_min: Duration,
    /// Maximum delay, after many sessions without a result.
    pub delay_max: Duration,
}

impl<A: Copy + PartialEq, B: Bounds> SyncSessions<A, B> {
    /// A diverged node without sessions.
    pub(crate) fn new(now: Instant, delay: Duration, bounds: &B) -> Self {
        Self {
            sessions: bounds.list(),
            is_converged: false,
            diverged_at: Some(now),
            streak: 0,
            streak_since: now,
            lasting: Lasting::default(),
            not_before: now,
            next_at: None,
            backoff: (delay),
            lost_in_a_row: 0,
            pull_failed: false,
            progress: SyncProgress { rows: 0, given: 0, lost: false, pulled: false },
        }
    }

    /// The time of the next [`step`](Self::step); [`Instant::MAX`] if there is none.
    pub(crate) fn deadline(&self) -> Instant {
        let sessions = self.sessions.as_slice().iter().map(|session| session.deadline);
        // A planned session waits for those that run, so its time counts only without them.
        sessions.min().or(self.next_at).unwrap_or(Instant::MAX)
    }

    /// Whether to pull pages if this table is much smaller than the peer's.
    pub(crate) fn may_pull(&self) -> bool {
        !self.pull_failed
    }

    /// Another table is equal to this one. A node without planned sessions has converged by that,
    /// for example the first node of a cluster.
    pub(crate) fn note_equal(&mut self, delay_min: Duration) {
        self.streak = 0;
        self.is_converged = self.is_converged || self.deadline() == Instant::MAX;
        if self.is_converged {
            self.backoff = delay_min;
        }
    }

    /// Another table differs from this one. Returns whether the difference persists.
    pub(crate) fn note_difference(
        &mut self,
        difference: Difference,
        lasting: Duration,
        now: Instant,
    ) -> bool {
        if self.streak == 0 {
            self.streak_since = now;
        }
        self.streak = self.streak.saturating_add(1);
        // Gossip in transit hardly ever makes three digests in a row differ (decision 24).
        let fresh = lasting.times(FRESH_FACTOR);
        let is_streak = match self.diverged_at.is_some_and(|at| now.elapsed(at) < fresh) {
            true => self.streak >= STREAK_MIN_FRESH,
            false => self.streak >= STREAK_MIN && now.elapsed(self.streak_since) >= lasting,
        };
        self.lasting.note(difference, lasting, now) || is_streak
    }

    /// Whether the tables of other members are equal to this one, as far as known.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.is_converged && self.streak < STREAK_MIN
    }

    /// Whether a digest may trigger a session.
    pub(crate) fn may_start(&self, now: Instant) -> bool {
        self.sessions.is_empty() && now >= self.not_before
    }

    /// Plans a session that needs no digest, as soon as the delay is over.
    pub(crate) fn schedule(&mut self, now: Instant) {
        self.next_at = self.next_at.or(Some(now.max(self.not_before)));
    }

    /// A peer's session transferred `rows` to this node. If they are many, marks the node as
    /// diverged and plans a session.
    pub(crate) fn mark_diverged(
        &mut self,
        rows: usize,
        backoff: SyncBackoff,
        rng: &mut Rng,
        now: Instant,
    ) {
        if rows >= MOVED_MIN {
            self.is_converged = false;
            self.diverged_at = Some(now);
            self.pull_failed = false;
            self.backoff = backoff.delay_min;
            if self.next_at.is_none() {
                self.next_at = Some(now.after(rng.jittered(self.backoff)));
            }
        }
    }

    /// The action that is due at `now`, if there is one.
    pub(crate) fn step(
        &mut self,
        backoff: SyncBackoff,
        rng: &mut Rng,
        now: Instant,
    ) -> Option<SyncStep<A>> {
        let due = self.sessions.as_slice().iter().position(|session| session.deadline <= now);
        let Some(position) = due else {
            let is_idle = self.sessions.is_empty();
            return self.next_at.take_if(|at| is_idle && *at <= now).map(|_| SyncStep::Start);
        };
        let session = self.sessions.as_mut_slice().get_mut(position)?;
        if session.tries < TRIES_MAX {
            if session.tries >= LONG_TRIES_MAX {
                session.len_max = session.len_max.min(SHORT_DATAGRAM_LEN);
            }
            session.tries = session.tries.saturating_add(1);
            session.deadline = now.after(backoff.timeout);
            return Some(SyncStep::Repeat(*session));
        }
        self.sessions.swap_remove(position);
        self.progress.lost = true;
        self.end(backoff, rng, now);
        Some(SyncStep::Lost)
    }

    /// Starts a session with `(number, peer, cookie)`. `None` if all sessions are in use.
    pub(crate) fn start(
        &mut self,
        (number, peer): (u32, SyncPeer<A>),
        kind: SyncKind,
        timeout: Duration,
        now: Instant,
    ) -> Option<Session<A>> {
        let deadline = now.after(timeout);
        let len_max = u16::MAX;
        let session = Session { number, peer, len_max, kind, deadline, tries: 1 };
        self.progress.pulled |= matches!(kind, SyncKind::Pull { from, last, .. } if from != last);
        self.sessions.push(session).is_ok().then_some(session)
    }

    /// Maximum number of sessions at once.
    pub(crate) fn sessions_max(&self) -> usize {
        self.sessions.len_max()
    }

    /// Ends all sessions.
    pub(crate) fn clear(&mut self) {
        self.sessions.reset();
        self.progress = SyncProgress::default();
        self.next_at = None;
    }

    /// The session with this number.
    pub(crate) fn find(&self, number: u32) -> Option<Session<A>> {
        self.sessions.as_slice().iter().find(|session| session.number == number).copied()
    }

    fn find_mut(&mut self, number: u32) -> Option<&mut Session<A>> {
        self.sessions.as_mut_slice().iter_mut().find(|session| session.number == number)
    }

    /// Changes a session.
    pub(crate) fn change(
        &mut self,
        number: u32,
        change: impl FnOnce(&mut Session<A>),
    ) -> Option<Session<A>> {
        let session = self.find_mut(number)?;
        change(session);
        Some(*session)
    }

    /// Records an answer, and starts the timeout of the next one.
    pub(crate) fn answered(
        &mut self,
        number: u32,
        timeout: Duration,
        now: Instant,
    ) -> Option<Session<A>> {
        self.change(number, |session| {
            session.tries = 1;
            session.deadline = now.after(timeout);
        })
    }

    /// Records that the peer declined. Returns the session if it may try again.
    pub(crate) fn declined(&mut self, number: u32) -> Option<Session<A>> {
        self.change(number, |session| session.tries = session.tries.saturating_add(1))
            .filter(|session| session.tries <= TRIES_MAX)
    }

    /// Records a page that is complete up to `next`; 0 for the last page.
    pub(crate) fn page(&mut self, number: u32, next: u64) -> PageStep {
        self.find_mut(number).map_or(PageStep::Stale, |session| session.page(next))
    }

    /// Adds to the number of rows received from peers, and given to them.
    pub(crate) fn note_rows(&mut self, rows: usize, given: usize) {
        self.progress.rows = self.progress.rows.saturating_add(rows);
        self.progress.given = self.progress.given.saturating_add(given);
    }

    /// Marks the running sessions as failed, which says nothing about the tables.
    pub(crate) fn note_failure(&mut self) {
        self.progress.lost = true;
    }

    /// Removes a session that is replaced by another.
    pub(crate) fn remove(&mut self, number: u32) {
        self.sessions.remove_first(|session| session.number == number);
    }

    /// Ends a session.
    pub(crate) fn close(
        &mut self,
        number: u32,
        backoff: SyncBackoff,
        rng: &mut Rng,
        now: Instant,
    ) -> Ended {
        self.remove(number);
        self.end(backoff, rng, now)
    }

    /// Evaluates all sessions after the last one has ended, and schedules the next.
    fn end(&mut self, backoff: SyncBackoff, rng: &mut Rng, now: Instant) -> Ended {
        if !self.sessions.is_empty() {
            return Ended::StillRunning;
        }
        let SyncProgress { rows, given, lost, pulled } = core::mem::take(&mut self.progress);
        let doubled = self.backoff.times(2);
        let has_diverged = rows >= MOVED_MIN;
        // Pages have live members only. If they brought little, the next session compares ranges.
        self.pull_failed = pulled && !lost && !has_diverged;
        if has_diverged {
            self.is_converged = false;
            self.diverged_at = Some(now);
            self.backoff = backoff.delay_min;
        } else if lost {
            let delay_max = backoff.delay_min.times(LOST_DELAY_FACTOR);
            self.backoff = doubled.min(delay_max);
        } else {
            self.is_converged |= self.backoff >= backoff.delay_min.times(CONVERGED_DELAY_FACTOR);
            self.backoff = doubled.min(backoff.delay_max);
        }
        self.lost_in_a_row = if lost { self.lost_in_a_row.saturating_add(1) } else { 0 };
        self.not_before = now.after(rng.jittered(self.backoff));
        // A failed session is repeated, although the node has converged: its cause is still there.
        let goes_on = match lost {
            true => self.lost_in_a_row <= LOST_IN_A_ROW_MAX,
            false => !self.is_converged,
        };
        if goes_on || self.next_at.is_some() {
            self.next_at = Some(self.not_before);
        }
        self.streak = 0;
        // The differences that were seen so far are older than this session.
        self.lasting = Lasting::default();
        match (rows > 0 || given > 0, lost) {
            (true, _) => Ended::Useful,
            (false, true) => Ended::Lost,
            (false, false) => Ended::Useless,
        }
    }
}

#[cfg(test)]
mod tests;
