//! Packet loss in bursts.

use core::time::Duration;

use swim_protocol::Instant;
use swim_protocol::internals::Rng;

/// The shortest state of a route, so that the number of states is limited.
const STATE_MIN: Duration = Duration::from_micros(100);

/// Loss in bursts: the Gilbert-Elliott model in continuous time, with one chain for each direction
/// of a route. All packets of a route are in the same burst. The lengths of bursts, and of the
/// times between them, have an exponential distribution.
///
/// A route connects two nodes, or in a [wide area network](crate::Wan) two regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burst {
    /// How many of 1 000 datagrams are lost in the long run, in addition to the loss of the link.
    pub mean_loss_permille: u16,
    /// How many of 1 000 datagrams in a burst are lost. At least the mean loss.
    pub loss_permille: u16,
    /// The mean length of a burst.
    pub length: Duration,
}

impl Burst {
    /// Four of five datagrams are lost for half a second, with this loss in the long run.
    pub const fn losing(mean_loss_permille: u16) -> Self {
        let length = Duration::from_millis(500);
        Self { mean_loss_permille, loss_permille: 800, length }
    }

    /// The mean time between two bursts.
    fn gap(&self) -> Duration {
        let outside = self.loss_permille.saturating_sub(self.mean_loss_permille);
        self.length * u32::from(outside) / u32::from(self.mean_loss_permille.max(1))
    }
}

/// The state of one direction of a route.
#[derive(Clone, Copy, Debug)]
pub(super) struct RouteState {
    is_burst: bool,
    until: Instant,
}

impl RouteState {
    /// A route that has existed for a long time.
    pub fn new(burst: &Burst, now: Instant, rng: &mut Rng) -> Self {
        let is_burst = rng.below(burst.loss_permille.into()) < burst.mean_loss_permille.into();
        Self { is_burst, until: now }.prolonged(burst, rng)
    }

    /// Whether the route is in a burst. The time of the calls must not decrease.
    pub fn is_burst(&mut self, burst: &Burst, now: Instant, rng: &mut Rng) -> bool {
        while self.until <= now {
            let is_burst = !self.is_burst;
            *self = Self { is_burst, ..*self }.prolonged(burst, rng);
        }
        self.is_burst
    }

    fn prolonged(self, burst: &Burst, rng: &mut Rng) -> Self {
        let mean = if self.is_burst { burst.length } else { burst.gap() };
        Self { until: self.until.after(exponential(mean, rng).max(STATE_MIN)), ..self }
    }
}

/// A duration with an exponential distribution. The method of von Neumann only compares random
/// numbers, so all machines draw the same.
pub(super) fn exponential(mean: Duration, rng: &mut Rng) -> Duration {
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
    fn exponential_durations_have_their_mean_and_their_median() {
        let mut rng = Rng::new(1);
        let mut drawn: Vec<_> = (0..100_000).map(|_| exponential(SECOND, &mut rng)).collect();
        drawn.sort_unstable();
        let mean = drawn.iter().sum::<Duration>().as_secs_f64() / drawn.len() as f64;
        assert!((0.99..1.01).contains(&mean), "{mean}");
        let median = drawn[drawn.len() / 2].as_secs_f64();
        assert!((0.68..0.71).contains(&median), "{median}, expected: ln 2");
    }

    #[test]
    fn bursts_have_their_share_of_the_time_and_their_length() {
        let burst = Burst { mean_loss_permille: 100, loss_permille: 500, length: SECOND };
        let mut rng = Rng::new(1);
        let mut route = RouteState::new(&burst, Instant::ZERO, &mut rng);
        let (mut inside, mut begun, mut was_burst) = (0, 0, false);
        for step in 1..=1_000_000 {
            let now = Instant::ZERO.after(SECOND / 20 * step);
            let is_burst = route.is_burst(&burst, now, &mut rng);
            inside += u32::from(is_burst);
            begun += u32::from(is_burst && !was_burst);
            was_burst = is_burst;
        }
        assert!((190_000..210_000).contains(&inside), "a fifth of the time: {inside}");
        let length = f64::from(inside) / f64::from(begun) / 20.0;
        assert!((0.95..1.1).contains(&length), "{length}");
    }
}
