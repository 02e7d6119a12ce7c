//! The suspicion timeout, which shrinks as other members confirm the suspicion (Lifeguard, section
//! IV-B).

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::failure_detector::PROBE_INTERVAL;

/// The minimum suspicion timeout, in probe intervals, for clusters of up to ten members
/// (memberlist's `SuspicionMult`).
const SUSPICION_MULT: f64 = 4.0;
/// The maximum suspicion timeout, as a multiple of the minimum. The maximum applies until another
/// member confirms the suspicion.
const MAX_TIMEOUT_MULT: f64 = 6.0;
/// The number of confirmations that reduces the timeout to its minimum.
const EXPECTED_CONFIRMATIONS: usize = 2;

/// The timer for a suspected member.
#[derive(Debug)]
pub(super) struct SuspicionTimer {
    started_at: Instant,
    /// The minimum timeout in seconds.
    min_timeout: f64,
    max_confirmations: usize,
    /// The members that have reported the suspicion.
    accusers: Vec<Arc<str>>,
}

impl SuspicionTimer {
    pub(super) fn new(accuser: &str, members: usize, now: Instant) -> Self {
        let factor = (members as f64).log10().max(1.0);
        // In a smaller cluster, there are not enough other members to confirm a suspicion.
        let can_confirm = members >= EXPECTED_CONFIRMATIONS.saturating_add(2);
        Self {
            started_at: now,
            min_timeout: SUSPICION_MULT * factor * PROBE_INTERVAL.as_secs_f64(),
            max_confirmations: if can_confirm { EXPECTED_CONFIRMATIONS } else { 0 },
            accusers: vec![accuser.into()],
        }
    }

    /// Records a confirmation from `accuser`. Returns whether it is new and shortens the timeout.
    pub(super) fn confirm(&mut self, accuser: &str) -> bool {
        let is_new = self.accusers.len() <= self.max_confirmations
            && self.accusers.iter().all(|known| &**known != accuser);
        if is_new {
            self.accusers.push(accuser.into());
        }
        is_new
    }

    pub(super) fn deadline(&self) -> Instant {
        let range = self.min_timeout * (MAX_TIMEOUT_MULT - 1.0);
        let confirmations = self.accusers.len() as f64;
        let shortened = match self.max_confirmations {
            0 => 1.0,
            max => confirmations.ln() / (max as f64 + 1.0).ln(),
        };
        let seconds = self.min_timeout + range * (1.0 - shortened).max(0.0);
        self.started_at.saturating_add(Duration::from_millis((seconds * 1_000.0) as u64))
    }

    /// Extends the timeout by the time for which this process was stalled and could not read a
    /// refutation.
    pub(super) fn extend_timeout(&mut self, pause: Duration) {
        self.started_at = self.started_at.saturating_add(pause);
    }
}
