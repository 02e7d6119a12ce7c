//! Measures how long boards go without sending.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

/// The longest time between two datagrams from each board to a live peer.
#[derive(Clone, Default)]
pub struct Gaps {
    live: BTreeSet<Ipv4Addr>,
    last: BTreeMap<Ipv4Addr, Instant>,
    longest: BTreeMap<Ipv4Addr, Duration>,
    pause: Duration,
}

impl Gaps {
    /// Starts measuring. `live` lists the addresses of the live members.
    pub fn begin(live: &[Ipv4Addr]) -> Self {
        let now = Instant::now();
        Self {
            live: live.iter().copied().collect(),
            last: live.iter().map(|&ip| (ip, now)).collect(),
            ..Self::default()
        }
    }

    pub fn sent(&mut self, from: Ipv4Addr, to: Ipv4Addr) {
        if !self.live.contains(&to) {
            return;
        }
        if let Some(last) = self.last.get_mut(&from) {
            let gap = last.elapsed();
            *last = Instant::now();
            let longest = self.longest.entry(from).or_default();
            *longest = gap.max(*longest);
        }
    }

    /// Records that this process, and possibly the boards too, was stalled for `pause`.
    pub fn paused(&mut self, pause: Duration) {
        self.pause = pause.max(self.pause);
    }

    /// Returns a board's longest gap, including one that is still ongoing.
    pub fn longest_gap(&self, board: Ipv4Addr) -> Duration {
        let ended = self.longest.get(&board).copied().unwrap_or_default();
        self.last.get(&board).map_or(ended, |last| last.elapsed().max(ended))
    }

    /// Returns the longest stall of this process.
    pub fn pause(&self) -> Duration {
        self.pause
    }
}
