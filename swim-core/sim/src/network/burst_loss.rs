//! Bursty packet loss, following the Gilbert-Elliott model.

use core::time::Duration;

use swim_protocol::Instant;
use swim_protocol::internals::Rng;

/// Minimum time that a route stays in one state, which bounds the number of state changes.
const MIN_STATE_DURATION: Duration = Duration::from_micros(100);

/// Parameters for bursty packet loss: a continuous-time Gilbert-Elliott model with one Markov chain
/// per route and direction. A burst affects all packets on its route. Both the bursts and the gaps
/// between them have exponentially distributed lengths.
///
/// A route connects two nodes or, in a [wide area network](crate::Wan), two regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BurstLoss {
    /// The long-run average loss rate in permille, in addition to the link's own loss.
    pub mean_loss_permille: u16,
    /// The loss rate during a burst, in permille. Must be at least `mean_loss_permille`.
    pub loss_permille: u16,
    /// The mean duration of a burst.
    pub length: Duration,
}

impl BurstLoss {
    /// Creates a model with the given long-run loss rate, in which bursts last 500 ms on average
    /// and drop 80% of datagrams.
    pub const fn with_mean_loss(mean_loss_permille: u16) -> Self {
        let length = Duration::from_millis(500);
        Self { mean_loss_permille, loss_permille: 800, length }
    }

    /// Returns the mean time between two bursts.
    fn mean_time_between_bursts(&self) -> Duration {
        let outside = self.loss_permille.saturating_sub(self.mean_loss_permille);
        self.length * u32::from(outside) / u32::from(self.mean_loss_permille.max(1))
    }
}

/// Whether one direction of a route is currently in a loss burst, and until when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BurstState {
    is_in_burst: bool,
    until: Instant,
}

impl BurstState {
    /// Creates a route whose state is drawn from the steady-state distribution.
    pub fn new(burst: &BurstLoss, now: Instant, rng: &mut Rng) -> Self {
        let is_in_burst = rng.below(burst.loss_permille.into()) < burst.mean_loss_permille.into();
        Self { is_in_burst, until: now }.extend_by_random_duration(burst, rng)
    }

    /// Returns whether the route is in a loss burst at `now`. `now` must not decrease between
    /// calls.
    pub fn is_in_burst(&mut self, burst: &BurstLoss, now: Instant, rng: &mut Rng) -> bool {
        while self.until <= now {
            let is_in_burst = !self.is_in_burst;
            *self = Self { is_in_burst, ..*self }.extend_by_random_duration(burst, rng);
        }
        self.is_in_burst
    }

    fn extend_by_random_duration(self, burst: &BurstLoss, rng: &mut Rng) -> Self {
        let mean = if self.is_in_burst { burst.length } else { burst.mean_time_between_bursts() };
        Self {
            until: self.until.saturating_add(sample_exponential(mean, rng).max(MIN_STATE_DURATION)),
            ..self
        }
    }
}

/// Samples an exponentially distributed duration. Uses von Neumann's method, which needs only
/// comparisons of random numbers and therefore produces identical samples on every platform.
pub(crate) fn sample_exponential(mean: Duration, rng: &mut Rng) -> Duration {
    let mut whole = 0;
    loop {
        let first = rng.next_u32();
        let (mut last, mut falling) = (first, 1);
        loop {
            let next = rng.next_u32();
            if next >= last {
                break;
            }
            (last, falling) = (next, falling + 1);
        }
        if falling % 2 == 1 {
            return mean * whole + mean.mul_f64(f64::from(first) / f64::from(u32::MAX));
        }
        whole += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn exponential_samples_have_the_expected_mean_and_median() {
        let mut rng = Rng::new(1);
        let mut drawn: Vec<_> =
            (0..100_000).map(|_| sample_exponential(SECOND, &mut rng)).collect();
        drawn.sort_unstable();
        let mean = drawn.iter().sum::<Duration>().as_secs_f64() / drawn.len() as f64;
        assert!((0.99..1.01).contains(&mean), "{mean}");
        let median = drawn[drawn.len() / 2].as_secs_f64();
        assert!((0.68..0.71).contains(&median), "{median}, expected: ln 2");
    }

    #[test]
    fn bursts_have_the_configured_time_share_and_length() {
        let burst = BurstLoss { mean_loss_permille: 100, loss_permille: 500, length: SECOND };
        let mut rng = Rng::new(1);
        let mut route = BurstState::new(&burst, Instant::ZERO, &mut rng);
        let (mut inside, mut begun, mut was_burst) = (0, 0, false);
        for step in 1..=1_000_000 {
            let now = Instant::ZERO.saturating_add(SECOND / 20 * step);
            let is_in_burst = route.is_in_burst(&burst, now, &mut rng);
            inside += u32::from(is_in_burst);
            begun += u32::from(is_in_burst && !was_burst);
            was_burst = is_in_burst;
        }
        assert!((190_000..210_000).contains(&inside), "a fifth of the time: {inside}");
        let length = f64::from(inside) / f64::from(begun) / 20.0;
        assert!((0.95..1.1).contains(&length), "{length}");
    }
}
