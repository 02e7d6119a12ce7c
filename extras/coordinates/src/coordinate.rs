//! The arithmetic of Vivaldi. All lengths are in seconds.
//!
//! Each sample acts as a spring between two members, whose rest length is their RTT. The local
//! member yields to the spring, the more so the less accurate it is than the peer (figure 3 of the
//! paper). Two rules are added:
//!
//! - The residual (RTT minus distance) is clipped to a multiple of its recent average. Otherwise a
//!   peer that pauses for a second would scatter a LAN. A lasting change raises the average
//!   exponentially, so it is still followed. Unlike a median filter, this needs no state per peer.
//! - Gravity pulls toward the origin, because springs do not keep the cluster as a whole from
//!   drifting (Ledlie et al., NSDI 2007). It is linear here, so that it suits any scale.

use core::array;
use core::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// The number of Euclidean dimensions, which is the same as in Serf and Consul.
pub const DIMENSIONS: usize = 8;

/// The longest plausible RTT.
pub(crate) const MAX_RTT: Duration = Duration::from_secs(10);
const MAX_LENGTH: f32 = MAX_RTT.as_secs_f32();
/// Heights and residuals grow by multiplication, so they must not reach zero.
const MIN_LENGTH: f32 = 5e-6;
const MIN_ERROR: f32 = 0.01;
const MAX_ERROR: f32 = 1.5;

/// The share of a residual by which a member moves at most: c_c in the paper. Clipping makes twice
/// the paper's value safe.
const STEP_GAIN: f32 = 0.5;
/// The weight of a sample in the moving averages: c_e in the paper.
const AVERAGE_GAIN: f32 = 0.25;
/// The average residual that a new member assumes.
const INITIAL_RESIDUAL: f32 = 0.01;
/// The limit on a positive residual, as a multiple of the average.
const MAX_PUSH: f32 = 2.0;
/// The limit on a negative residual. It is wider, because queues and pauses never shorten an RTT.
const MAX_PULL: f32 = 8.0;
/// The share of its distance from the origin that a member loses with each sample.
const GRAVITY: f32 = 1.0 / 8_192.0;

/// A member's place in a space in which distances are RTTs. All of its values are finite.
///
/// Coordinates keep moving, so compare only those that were read at about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Unchecked")]
pub struct Coordinate {
    position: [f32; DIMENSIONS],
    height: f32,
    error: f32,
}

/// A coordinate as a peer has sent it.
#[derive(Deserialize)]
struct Unchecked {
    position: [f32; DIMENSIONS],
    height: f32,
    error: f32,
}

/// Derives the local member's coordinate from samples.
#[derive(Debug)]
pub(crate) struct Estimator {
    coordinate: Coordinate,
    /// The moving average of the magnitude of the residuals.
    average_residual: f32,
}

impl Coordinate {
    /// The coordinate of a member that has no samples.
    const INITIAL: Self =
        Self { position: [0.0; DIMENSIONS], height: MIN_LENGTH, error: MAX_ERROR };

    /// Estimates the RTT between two different members: their distance plus both heights.
    pub fn rtt_to(&self, other: &Self) -> Duration {
        Duration::from_secs_f32(norm(self.offset_from(other)) + (self.height + other.height))
    }

    /// Returns the Euclidean position, in seconds.
    pub const fn position(&self) -> [f32; DIMENSIONS] {
        self.position
    }

    /// Returns the delay that all paths of the member share, such as its access link, in seconds.
    pub const fn height(&self) -> f32 {
        self.height
    }

    /// Returns the average relative error of the member's recent estimates, from 0.01 to 1.5.
    pub const fn error(&self) -> f32 {
        self.error
    }

    /// Returns `None` if the member has no samples.
    pub(crate) fn if_measured(self) -> Option<Self> {
        (self.position != Self::INITIAL.position).then_some(self)
    }

    fn offset_from(&self, other: &Self) -> [f32; DIMENSIONS] {
        array::from_fn(|axis| self.position[axis] - other.position[axis])
    }
}

impl TryFrom<Unchecked> for Coordinate {
    type Error = &'static str;

    fn try_from(Unchecked { position, height, error }: Unchecked) -> Result<Self, Self::Error> {
        // NaN fails each of these comparisons.
        let is_valid = position.iter().all(|component| component.abs() <= MAX_LENGTH)
            && (MIN_LENGTH..=MAX_LENGTH).contains(&height)
            && (MIN_ERROR..=MAX_ERROR).contains(&error);
        is_valid.then_some(Self { position, height, error }).ok_or("coordinate out of range")
    }
}

impl Estimator {
    pub(crate) const fn new() -> Self {
        Self { coordinate: Coordinate::INITIAL, average_residual: INITIAL_RESIDUAL }
    }

    pub(crate) const fn coordinate(&self) -> Coordinate {
        self.coordinate
    }

    /// Applies one measurement of the RTT to a peer.
    pub(crate) fn update(&mut self, peer: &Coordinate, rtt: Duration, rng: &mut Rng) {
        let rtt = rtt.as_secs_f32().max(MIN_LENGTH);
        // The noise separates members at the same position, and lets them use all dimensions.
        let offset = self.coordinate.offset_from(peer);
        let offset = offset.map(|component| component + (rng.f32() - 0.5) * MIN_LENGTH);
        let heights = self.coordinate.height + peer.height;
        let distance = norm(offset) + heights;
        let residual = self.clip(rtt - distance);

        let Coordinate { position, height, error } = &mut self.coordinate;
        let weight = *error / (*error + peer.error);
        let sample_error = ((rtt - distance).abs() / rtt).clamp(MIN_ERROR, MAX_ERROR);
        *error += AVERAGE_GAIN * weight * (sample_error - *error);

        let step = STEP_GAIN * weight * residual / distance;
        *height = (*height + step * heights).clamp(MIN_LENGTH, MAX_LENGTH);
        for (component, offset) in position.iter_mut().zip(offset) {
            let moved = *component + step * offset - GRAVITY * *component;
            *component = moved.clamp(-MAX_LENGTH, MAX_LENGTH);
        }
    }

    /// Limits a residual, and adds it to the average.
    fn clip(&mut self, residual: f32) -> f32 {
        let average = self.average_residual;
        let magnitude = residual.abs().min(MAX_PUSH * average).max(MIN_LENGTH);
        self.average_residual += AVERAGE_GAIN * (magnitude - average);
        residual.clamp(-MAX_PULL * average, MAX_PUSH * average)
    }
}

fn norm(vector: [f32; DIMENSIONS]) -> f32 {
    libm::sqrtf(vector.iter().map(|component| component * component).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Lets two members sample each other, each with its own RTT.
    fn exchange([a, b]: &mut [Estimator; 2], rtts: [Duration; 2], rounds: u32) {
        let mut rng = Rng::with_seed(1);
        for _ in 0..rounds {
            a.update(&b.coordinate, rtts[0], &mut rng);
            b.update(&a.coordinate, rtts[1], &mut rng);
        }
    }

    #[test]
    fn an_outlier_is_ignored_but_a_lasting_change_is_followed() {
        let mut pair = [Estimator::new(), Estimator::new()];
        for rtt in [MS / 5, 300 * MS, MS] {
            exchange(&mut pair, [rtt; 2], 90);
            exchange(&mut pair, [MAX_RTT; 2], 1);
            let estimate = pair[0].coordinate.rtt_to(&pair[1].coordinate);
            assert!(estimate.abs_diff(rtt) < rtt / 10, "{estimate:?} instead of {rtt:?}");
        }
    }

    #[test]
    fn a_displaced_pair_returns_even_if_its_members_disagree_on_their_rtt() {
        let mut pair = [Estimator::new(), Estimator::new()];
        for member in &mut pair {
            member.coordinate.position = [1.0; DIMENSIONS];
        }
        exchange(&mut pair, [100 * MS, 101 * MS], 100_000);
        let distance = norm(pair[0].coordinate.position);
        assert!(distance < 0.2, "{distance} s from the origin");
    }

    #[test]
    fn extreme_samples_leave_a_coordinate_that_peers_accept() {
        let mut rng = Rng::with_seed(1);
        let mut local = Estimator::new();
        for _ in 0..500 {
            let positions = [local.coordinate.position, [MAX_LENGTH; 8], [-MAX_LENGTH; 8]];
            let peer = Coordinate {
                position: rng.choice(positions).unwrap(),
                height: rng.choice([MIN_LENGTH, MAX_LENGTH]).unwrap(),
                error: rng.choice([MIN_ERROR, MAX_ERROR]).unwrap(),
            };
            let rtt = rng.choice([Duration::ZERO, MAX_RTT]).unwrap();
            for _ in 0..rng.u8(..100) {
                local.update(&peer, rtt, &mut rng);
                let Coordinate { position, height, error } = local.coordinate;
                Coordinate::try_from(Unchecked { position, height, error }).unwrap();
            }
        }
    }
}
