//! Reflection attacks on an unencrypted cluster, using forged records with a third party's
//! addresses.

use std::ops::Range;
use std::time::Duration;

use swim_protocol::internals::Rng;
use swim_sim::{
    CheckLevel, Cluster, Failure, ForgedMemberStatus, Outsider, OutsiderAttack, ReflectionAttack,
    Scenario, SimStorage, SourceAddressChoice, TargetAddressSpread, storage, test_rng_seeds,
};

type Outcome = Result<(), Failure>;

pub const SERVER: SimStorage = storage::server(1_024, 0);
pub const EMBEDDED: SimStorage = storage::embedded(1_024, 0);

const SECOND: Duration = Duration::from_secs(1);
const WATCH_TIME: Duration = Duration::from_secs(600);
const SPREADS: [TargetAddressSpread; 3] =
    [TargetAddressSpread::OneAddress, TargetAddressSpread::Ports, TargetAddressSpread::Hosts];
const CLAIMS: [ForgedMemberStatus; 5] = [
    ForgedMemberStatus::Alive,
    ForgedMemberStatus::Asleep,
    ForgedMemberStatus::Suspect,
    ForgedMemberStatus::Dead,
    ForgedMemberStatus::Moved,
];
const FORTY_FAKE_MEMBERS: ReflectionAttack = ReflectionAttack {
    members: 40,
    spread: TargetAddressSpread::Ports,
    claim: ForgedMemberStatus::Alive,
};

/// The maximum amplification factor: bytes sent to the third party per forged byte.
const MAX_AMPLIFICATION: u64 = 4;
/// A packet that spoofs both the ID and the address of a member adds one fake member. Each real
/// member sends at most this many bytes to the fake member in ten minutes.
const MAX_BYTES_PER_MEMBER: u64 = 4_000;

/// What the attacked cluster runs.
#[derive(Clone, Copy)]
pub struct AttackTarget {
    /// Is called with the empty cluster.
    pub install_layer: fn(&mut Cluster),
    /// Is called after the attack, to make the layer send packets.
    pub use_layer: fn(&mut Cluster),
}

impl AttackTarget {
    /// Runs a random attack for each seed.
    pub fn run_histories(
        self,
        name: &'static str,
        default: Range<u64>,
        storage: SimStorage,
    ) -> Outcome {
        for seed in test_rng_seeds(default) {
            let mut rng = Rng::new(seed);
            let mut cluster = self.settled(name, storage, seed, 2 + rng.below(9))?;
            let reflection = ReflectionAttack {
                members: 1 + rng.below(48) as u8,
                spread: SPREADS[rng.below(SPREADS.len())],
                claim: CLAIMS[rng.below(CLAIMS.len())],
            };
            let source = [SourceAddressChoice::Own, SourceAddressChoice::Original][rng.below(2)];
            let packets = [1, 1, 3, 20][rng.below(4)];
            self.attack(&mut cluster, reflection, source, packets)?;
        }
        Ok(())
    }

    /// Attacks clusters of up to 100 members with one packet.
    pub fn add_forty_fake_members(self, name: &'static str) -> Outcome {
        for source in [SourceAddressChoice::Own, SourceAddressChoice::Original] {
            for size in [5, 30, 100] {
                let mut cluster = self.settled(name, SERVER, 1, size)?;
                self.attack(&mut cluster, FORTY_FAKE_MEMBERS, source, 1)?;
                let (sent, reflected) =
                    (cluster.outsider_traffic().bytes_out, cluster.reflected_bytes());
                println!("{source:?}, {size} members: {sent} bytes bring {reflected}");
            }
        }
        Ok(())
    }

    /// Attacks small clusters with fake members that announce themselves.
    pub fn forge_joins(self, name: &'static str) -> Outcome {
        for seed in test_rng_seeds(0..12) {
            let mut rng = Rng::new(seed);
            let mut cluster = self.settled(name, SERVER, seed, 2 + rng.below(9))?;
            let spread = SPREADS[rng.below(SPREADS.len())];
            let intrusion = OutsiderAttack::SelfAnnouncements { spread, is_join: seed % 2 == 0 };
            cluster.add_outsider(Outsider::new(intrusion, SourceAddressChoice::Original, 40));
            cluster.run_for(SECOND)?;
            // All packets go to one member, which admits one fake member without pinging it first.
            self.check_reflected_traffic(&mut cluster, intrusion, 1)?;
        }
        Ok(())
    }

    /// Creates a converged cluster.
    fn settled(
        self,
        name: &'static str,
        storage: SimStorage,
        seed: u64,
        size: usize,
    ) -> Result<Cluster, Failure> {
        let scenario = Scenario::new(name, seed, storage);
        let mut cluster = Cluster::new(Scenario { checks: CheckLevel::Light, ..scenario });
        (self.install_layer)(&mut cluster);
        cluster.add_nodes(size);
        cluster.fill_tables();
        cluster.run_for(SECOND * 5)?;
        Ok(cluster)
    }

    /// Sends one forged packet per second, then checks the next ten minutes.
    fn attack(
        self,
        cluster: &mut Cluster,
        reflection: ReflectionAttack,
        source: SourceAddressChoice,
        packets: u32,
    ) -> Outcome {
        let intrusion = OutsiderAttack::Reflection(reflection);
        cluster.add_outsider(Outsider::new(intrusion, source, 1));
        cluster.run_for(SECOND * packets - SECOND / 2)?;
        let forged = cluster.outsider_traffic();
        let unverified_members =
            if source == SourceAddressChoice::Original { forged.packets_out } else { 0 };
        self.check_reflected_traffic(cluster, intrusion, unverified_members)
    }

    /// Stops an attack that may have added `unverified_members` fake members, then checks the next
    /// ten minutes.
    fn check_reflected_traffic(
        self,
        cluster: &mut Cluster,
        intrusion: OutsiderAttack,
        unverified_members: u64,
    ) -> Outcome {
        cluster.stop_adversaries();
        (self.use_layer)(cluster);
        cluster.run_for(WATCH_TIME)?;

        let forged = cluster.outsider_traffic();
        let max_bytes = forged.bytes_out * MAX_AMPLIFICATION
            + unverified_members * cluster.len() as u64 * MAX_BYTES_PER_MEMBER;
        let reflected = cluster.reflected_bytes();
        println!("{intrusion:?}, {forged:?}, {} members: {reflected}", cluster.len());
        cluster.expect("the third party gets few bytes", reflected <= max_bytes)?;
        cluster
            .expect("no live member was declared dead", cluster.run_summary().false_deaths == 0)?;
        cluster.expect("the tables have the real members only", cluster.all_tables_agree())
    }
}
