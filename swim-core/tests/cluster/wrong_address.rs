//! The warning about a member whose advertised address only some of its peers reach.

use std::time::Duration;

use swim_protocol::{Event, Warning};
use swim_sim::{Failure, Name, Setup, test_rng_seeds};

use crate::support::formed;

#[test]
fn only_a_peer_that_needs_relays_and_sees_another_address_warns() -> Result<(), Failure> {
    let name = "only_a_peer_that_needs_relays_and_sees_another_address_warns";
    for seed in test_rng_seeds(0..8) {
        let [sends_from_elsewhere, is_blocked] = [seed & 1 == 1, seed & 2 == 2];
        let multi_homed = sends_from_elsewhere.then_some(Name(3));
        let mut cluster =
            formed(name, Setup { seed, members: 4, multi_homed, ..Setup::default() })?;
        if is_blocked {
            cluster.network.block_link(1, 3);
        }
        cluster.run_for(Duration::from_secs(120))?;
        let warnings = cluster.events().iter().filter_map(|it| match it.event {
            Event::Warning(Warning::WrongAddress { id, advertised, observed }) => {
                Some((it.node, id, advertised, observed != advertised))
            }
            _ => None,
        });
        let warning = (1, cluster.id(3), cluster.address(3), true);
        let expected = (sends_from_elsewhere && is_blocked).then_some(warning);
        assert_eq!(Vec::from_iter(warnings), expected.as_slice(), "seed {seed}");
    }
    Ok(())
}
