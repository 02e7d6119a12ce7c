//! How long a suspected member may take to answer: Lifeguard, section IV-B.

use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::detector::PROBE_INTERVAL;

/// The shortest suspicion, in probe periods, for up to ten members.
const PERIODS: f64 = 4.0;
/// How much longer the suspicion lasts while no other member confirms it.
const MAX_FACTOR: f64 = 6.0;
/// Confirmations after which the suspicion is shortest.
const CONFIRMATIONS: usize = 2;

/// A running suspicion.
#[derive(Debug)]
pub(super) struct Suspicion {
    begun_at: Instant,
    /// In seconds.
    timeout_min: f64,
    confirmations_max: usize,
    /// The members that suspect the target.
    accusers: Vec<Arc<str>>,
}

impl Suspicion {
    pub(super) fn new(accuser: &str, members: usize, now: Instant) -> Self {
        let factor = (members as f64).log10().max(1.0);
        // Fewer members cannot confirm it.
        let can_confirm = members >= CONFIRMATIONS.saturating_add(2);
        Self {
            begun_at: now,
            timeout_min: PERIODS * factor * PROBE_INTERVAL.as_secs_f64(),
            confirmations_max: if can_confirm { CONFIRMATIONS } else { 0 },
            accusers: vec![accuser.into()],
        }
    }

    /// Notes another accuser. Returns whether that shortens the suspicion.
    pub(super) fn confirm(&mut self, accuser: &str) -> bool {
        let is_new = self.accusers.len() <= self.confirmations_max
            && self.accusers.iter().all(|known| &**known != accuser);
        if is_new {
            self.accusers.push(accuser.into());
        }
        is_new
    }

    pub(super) fn deadline(&self) -> Instant {
        let range = self.timeout_min * (MAX_FACTOR - 1.0);
        let confirmations = self.accusers.len() as f64;
        let shortened = match self.confirmations_max {
            0 => 1.0,
            max => confirmations.ln() / (max as f64 + 1.0).ln(),
        };
        let seconds = self.timeout_min + range * (1.0 - shortened).max(0.0);
        self.begun_at.after(Duration::from_millis((seconds * 1_000.0) as u64))
    }

    /// The process stood still for this time, in which it could not read an answer.
    pub(super) fn delay(&mut self, pause: Duration) {
        self.begun_at = self.begun_at.after(pause);
    }
}
