//! A compact round-trip time (RTT) estimate.

use core::num::NonZeroU32;

use crate::time::Duration;

/// The typical RTT to a member or a subnet, capped at 71 minutes. It is stored as the number of
/// microseconds plus one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rtt(NonZeroU32);

impl Rtt {
    pub(crate) fn from_duration(sample: Duration) -> Self {
        let micros = u32::try_from(sample.as_micros()).unwrap_or(u32::MAX);
        Self(NonZeroU32::MIN.saturating_add(micros))
    }

    pub(crate) fn duration(self) -> Duration {
        Duration::from_micros(self.0.get().saturating_sub(1).into())
    }

    /// Returns the estimate after a new RTT sample. A shorter sample replaces the estimate, while a
    /// longer sample moves it halfway. A single late ack therefore has a limited effect, but a path
    /// that has become slower is learned after a few samples.
    #[must_use]
    pub(crate) fn update_estimate(known: Option<Self>, sample: Duration) -> Self {
        let sample = Self::from_duration(sample);
        let Some(known) = known.filter(|&known| known < sample) else { return sample };
        let half = sample.0.get().saturating_sub(known.0.get()) / 2;
        Self(known.0.saturating_add(half))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_sample_replaces_the_estimate_and_a_longer_one_moves_it_halfway() {
        let after = |known: &[u64]| {
            let update_estimate =
                |known, &sample| Some(Rtt::update_estimate(known, Duration::from_millis(sample)));
            known.iter().fold(None, update_estimate).unwrap().duration().as_millis()
        };
        assert_eq!(after(&[100]), 100);
        assert_eq!(after(&[100, 10]), 10);
        assert_eq!(after(&[100, 300]), 200);
        assert_eq!(after(&[100, 300, 300, 300, 300]), 287);
    }

    #[test]
    fn extreme_rtts_saturate() {
        let ends =
            [Duration::ZERO, Duration::MAX].map(|sample| Rtt::from_duration(sample).duration());
        assert_eq!(ends, [0, u64::from(u32::MAX) - 1].map(Duration::from_micros));
    }
}
