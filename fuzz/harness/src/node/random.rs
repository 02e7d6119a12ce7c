//! Random cases for the property test, which has no coverage feedback to guide it.

use arbitrary::{Arbitrary, Unstructured};
use swim_protocol::internals::Rng;

use super::Case;
use super::operations::Operation;

const MAX_OPERATIONS: usize = 120;
const MAX_OTHER_KINDS: usize = 12;
const MAX_MISUSES: usize = 12;
/// The number of bytes from which a derived `Arbitrary` picks the variant of an enum.
const VARIANT_LEN: usize = 4;

impl Case {
    /// Generates a case. Each case has its own mix of operations (swarm testing), because a uniform
    /// mix would rarely leave a suspicion alone for long enough to end in a death.
    pub fn random(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        // A kind is the first bytes of an operation. They fix its variant, and perhaps also its
        // first field, such as the message or the command.
        let mut kinds = Vec::new();
        for _ in 0..rng.below(MAX_OTHER_KINDS + 1) {
            let len = VARIANT_LEN * (1 + rng.below(2));
            kinds.push(random_bytes(&mut rng)[..len].to_vec());
        }
        let wait = find_kind(&mut rng, |it| matches!(it, Operation::Wait { .. }));
        let gossip = find_kind(&mut rng, |it| matches!(it, Operation::Gossip { .. }));
        let set_peer = find_kind(&mut rng, |it| matches!(it, Operation::SetPeer { .. }));
        for (kind, max_weight) in [(wait, 6), (gossip, 4), (set_peer, 2)] {
            kinds.extend(vec![kind; 1 + rng.below(max_weight)]);
        }
        let mut operations = Vec::new();
        for _ in 0..rng.below(MAX_OPERATIONS + 1) {
            let kind = &kinds[rng.below(kinds.len())];
            operations.push(decode(&[kind.clone(), random_bytes(&mut rng)].concat()));
        }
        Self { setup: decode(&random_bytes(&mut rng)), operations }
    }

    /// Generates a case of the target `misuse`.
    pub fn random_with_misuse(seed: u64) -> Self {
        let mut case = Self::random(seed);
        let mut rng = Rng::new(!seed);
        for _ in 0..=rng.below(MAX_MISUSES) {
            let misuse = Operation::Misuse(decode(&random_bytes(&mut rng)));
            case.operations.insert(rng.below(case.operations.len() + 1), misuse);
        }
        case
    }
}

fn find_kind(rng: &mut Rng, is_wanted: fn(&Operation) -> bool) -> Vec<u8> {
    loop {
        let kind = rng.next_u32().to_le_bytes();
        if is_wanted(&decode(&kind)) {
            return kind.to_vec();
        }
    }
}

fn random_bytes(rng: &mut Rng) -> Vec<u8> {
    (0..12).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}

fn decode<T: for<'b> Arbitrary<'b>>(bytes: &[u8]) -> T {
    T::arbitrary(&mut Unstructured::new(bytes)).expect("all bytes are a value")
}
