//! A wide area network model: regions, availability zones, and the latency of every path.

use core::time::Duration;

use swim_protocol::internals::Rng;

/// Mean RTTs between AWS regions in 2017, in milliseconds: Virginia, Oregon, Ireland, Frankfurt,
/// Tokyo, Singapore, Sydney, São Paulo. The matrix is triangular: each region's row holds its RTTs
/// to the regions listed before it. The RTT from Frankfurt to Singapore is lower via Ireland than
/// on the direct path.
///
/// Source: <https://acomputerscientistlearnsaws.blogspot.com/2017/04/aws-regions.html>.
const AWS_RTTS_2017: &[&[u16]] = &[
    &[],
    &[88],
    &[81, 137],
    &[89, 160, 20],
    &[145, 89, 212, 237],
    &[217, 161, 239, 326, 74],
    &[230, 162, 310, 323, 104, 175],
    &[120, 183, 191, 195, 257, 328, 323],
];

/// The RTT within a zone, and the RTT between two zones of the same region.
const INTRA_ZONE_RTT: Duration = Duration::from_micros(200);
const INTER_ZONE_RTT: Duration = Duration::from_micros(900);
/// A detour increases the RTT by a random fraction in this range, in permille, plus a fixed delay.
const DETOUR_PERMILLE: (usize, usize) = (300, 1_000);
const DETOUR_DELAY: Duration = Duration::from_millis(10);
/// The range of the delay that a slow access link adds to every RTT of its node.
const MIN_ACCESS_DELAY: Duration = Duration::from_millis(2);
const MAX_ACCESS_DELAY: Duration = Duration::from_millis(15);
/// Each packet's maximum jitter is this percentage of its latency, plus a fixed delay.
const JITTER_PERCENT: u32 = 1;
const BASE_JITTER: Duration = Duration::from_micros(100);
/// Maximum extra delay of a late packet.
const MAX_LATE_PACKET_DELAY: Duration = Duration::from_millis(100);
/// The number of hosts in a subnet. The first and last addresses of the subnet are not used.
const HOSTS_PER_SUBNET: u32 = 254;
/// XORed into the seed so that access links and paths use different random streams.
const ACCESS_LINK_RNG_STREAM: u64 = 1 << 63;

/// A wide area network of distant regions. Each region has several zones, and each zone has its own
/// /24 subnet. Nodes are assigned to regions round-robin, so all regions have the same size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wan {
    /// The RTTs between regions in milliseconds, where each row holds the RTTs to the preceding
    /// regions. Default: eight regions, 20 to 328 ms apart.
    pub rtts_ms: &'static [&'static [u16]],
    /// The number of zones in each region, at least 1. Default: 3.
    pub zones: usize,
    /// The maximum random increase of the RTT for an individual pair of nodes, in permille.
    /// Default: 40.
    pub spread_permille: u16,
    /// The fraction of paths between regions that take a detour, in permille. A detour adds 30 to
    /// 100% plus 10 ms to the RTT. Default: 30.
    pub detour_permille: u16,
    /// The fraction of nodes behind a slow access link, in permille. A slow link adds 2 to 15 ms to
    /// each RTT. Default: 100.
    pub slow_permille: u16,
    /// The fraction of packets that arrive up to 100 ms late, in permille. Default: 5.
    pub late_permille: u16,
}

impl Default for Wan {
    fn default() -> Self {
        Self {
            rtts_ms: AWS_RTTS_2017,
            zones: 3,
            spread_permille: 40,
            detour_permille: 30,
            slow_permille: 100,
            late_permille: 5,
        }
    }
}

impl Wan {
    /// Returns the number of regions.
    pub const fn region_count(&self) -> usize {
        self.rtts_ms.len()
    }

    /// Returns the region of a node.
    pub const fn region(&self, node: usize) -> usize {
        node % self.region_count()
    }

    /// Returns the maximum one-way latency between any two nodes.
    pub fn max_latency(&self) -> Duration {
        let farthest = self.rtts_ms.iter().flat_map(|row| row.iter()).max();
        let farthest = Duration::from_millis(farthest.copied().unwrap_or(0).into());
        let longest = farthest + scale_permille(farthest, self.spread_permille.into());
        let detour = scale_permille(longest, DETOUR_PERMILLE.1) + DETOUR_DELAY;
        let one_way = (longest + detour + 2 * MAX_ACCESS_DELAY) / 2;
        one_way + one_way * JITTER_PERCENT / 100 + BASE_JITTER + MAX_LATE_PACKET_DELAY
    }

    /// Returns the zone of a node, as an index into the zones of all regions.
    const fn zone(&self, node: usize) -> usize {
        node % (self.region_count() * self.zones)
    }

    /// Returns the base RTT between two nodes, before any per-pair or per-node variation.
    fn base_rtt(&self, one: usize, other: usize) -> Duration {
        let regions = [one, other].map(|node| self.region(node));
        match self.rtts_ms[regions[0].max(regions[1])].get(regions[0].min(regions[1])) {
            Some(&millis) => Duration::from_millis(millis.into()),
            None if self.zone(one) == self.zone(other) => INTRA_ZONE_RTT,
            None => INTER_ZONE_RTT,
        }
    }
}

/// Computes the latencies and addresses for the nodes of a [`Wan`].
#[derive(Clone, Debug)]
pub(crate) struct WanTopology {
    pub wan: Wan,
    seed: u64,
    /// The extra RTT between each region and all other regions, indexed by region.
    extra_rtts: Vec<Duration>,
    /// The number of allocated addresses, indexed by zone.
    addresses: Vec<u32>,
    /// The number of bytes sent between different regions.
    pub bytes_between_regions: u64,
}

impl WanTopology {
    pub fn new(wan: Wan, seed: u64) -> Self {
        let extra_rtts = vec![Duration::ZERO; wan.region_count()];
        let addresses = vec![0; wan.region_count() * wan.zones];
        Self { wan, seed, extra_rtts, addresses, bytes_between_regions: 0 }
    }

    /// Sets the extra RTT between `region` and all other regions.
    pub fn set_extra_rtt(&mut self, region: usize, by: Duration) {
        self.extra_rtts[region] = by;
    }

    /// Allocates an unused address in a node's availability zone, and returns the address as an
    /// integer. A zone that is full gets an additional subnet.
    pub fn allocate_address(&mut self, node: usize) -> u32 {
        let zones = self.addresses.len() as u32;
        let zone = self.wan.zone(node);
        let used = self.addresses[zone];
        self.addresses[zone] += 1;
        ((used / HOSTS_PER_SUBNET * zones + zone as u32) << 8) + 1 + used % HOSTS_PER_SUBNET
    }

    /// Samples the one-way latency of a packet.
    pub fn sample_latency(&self, from: usize, to: usize, rng: &mut Rng) -> Duration {
        let one_way = self.rtt(from, to) / 2;
        let jitter = rng.duration_below(one_way * JITTER_PERCENT / 100 + BASE_JITTER);
        let is_late = rng.below(1_000) < self.wan.late_permille.into();
        one_way
            + jitter
            + if is_late { rng.duration_below(MAX_LATE_PACKET_DELAY) } else { Duration::ZERO }
    }

    /// Returns the RTT between two nodes, without jitter. The RTT is recomputed on each call,
    /// because a table of all pairs would be large.
    fn rtt(&self, one: usize, other: usize) -> Duration {
        let pair = ((one.min(other) as u64) << 32) | one.max(other) as u64;
        let mut rng = Rng::new(self.seed ^ pair);
        let base_rtt = self.wan.base_rtt(one, other);
        let spread = rng.below(usize::from(self.wan.spread_permille) + 1);
        let mut rtt = base_rtt + scale_permille(base_rtt, spread);
        let regions = [one, other].map(|node| self.wan.region(node));
        if regions[0] != regions[1] {
            if rng.below(1_000) < self.wan.detour_permille.into() {
                let (min, max) = DETOUR_PERMILLE;
                rtt += scale_permille(rtt, min + rng.below(max - min)) + DETOUR_DELAY;
            }
            rtt += self.extra_rtts[regions[0]] + self.extra_rtts[regions[1]];
        }
        rtt + self.access_link_delay(one) + self.access_link_delay(other)
    }

    /// Returns the delay that a node's access link adds to its RTTs.
    fn access_link_delay(&self, node: usize) -> Duration {
        let mut rng = Rng::new(self.seed ^ ACCESS_LINK_RNG_STREAM ^ node as u64);
        match rng.below(1_000) < self.wan.slow_permille.into() {
            true => MIN_ACCESS_DELAY + rng.duration_below(MAX_ACCESS_DELAY - MIN_ACCESS_DELAY),
            false => Duration::ZERO,
        }
    }
}

fn scale_permille(duration: Duration, permille: usize) -> Duration {
    duration * permille as u32 / 1_000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::address;
    use swim_protocol::Address;

    const NODES: usize = 240;

    fn pairs() -> impl Iterator<Item = (usize, usize)> {
        (0..NODES).flat_map(|one| (0..one).map(move |other| (one, other)))
    }

    #[test]
    fn rtts_are_symmetric_and_match_the_regions() {
        let paths = WanTopology::new(Wan::default(), 1);
        let mut between_regions = Vec::new();
        for (one, other) in pairs() {
            let rtt = paths.rtt(one, other);
            assert_eq!(rtt, paths.rtt(other, one));
            match paths.wan.region(one) == paths.wan.region(other) {
                true => assert!(rtt <= INTER_ZONE_RTT * 2 + 2 * MAX_ACCESS_DELAY),
                false => between_regions.push(rtt),
            }
        }
        between_regions.sort_unstable();
        let quantile = |percent: usize| between_regions[between_regions.len() * percent / 100];
        assert!(quantile(0) >= Duration::from_millis(20));
        assert!((Duration::from_millis(175)..Duration::from_millis(200)).contains(&quantile(50)));
        assert!(quantile(96) < Duration::from_millis(375), "only detours are longer");
        assert!(quantile(99) > Duration::from_millis(375));
    }

    #[test]
    fn no_packet_takes_longer_than_the_maximum() {
        let wan = Wan { detour_permille: 1_000, slow_permille: 1_000, ..Wan::default() };
        let (paths, mut rng) = (WanTopology::new(wan, 1), Rng::new(1));
        let latencies = pairs().map(|(one, other)| paths.sample_latency(one, other, &mut rng));
        let longest = latencies.max().unwrap_or_default();
        assert!(longest < wan.max_latency() && longest > wan.max_latency() * 2 / 3, "{longest:?}");
    }

    #[test]
    fn an_extra_rtt_affects_only_one_region() {
        let mut paths = WanTopology::new(Wan::default(), 1);
        let before = paths.clone();
        let by = Duration::from_millis(250);
        paths.set_extra_rtt(4, by);
        for (one, other) in pairs() {
            let regions = [one, other].map(|node| paths.wan.region(node));
            let is_longer = regions.contains(&4) && regions[0] != regions[1];
            let longer = if is_longer { by } else { Duration::ZERO };
            assert_eq!(paths.rtt(one, other), before.rtt(one, other) + longer);
        }
    }

    #[test]
    fn each_zone_has_its_own_subnets() {
        let mut paths = WanTopology::new(Wan::default(), 1);
        let mut zones: Vec<(u64, usize)> = Vec::new();
        let mut numbers = Vec::new();
        for node in 0..10_000 {
            let number = paths.allocate_address(node);
            zones.push((address(number).subnet(), paths.wan.zone(node)));
            numbers.push(number);
        }
        zones.sort_unstable();
        zones.dedup();
        assert_eq!(zones.len(), 2 * 24, "each of the 24 zones needs two subnets");
        assert!(zones.windows(2).all(|pair| pair[0].0 != pair[1].0), "a subnet in two zones");
        numbers.sort_unstable();
        assert!(numbers.windows(2).all(|pair| pair[0] != pair[1]));
    }
}
