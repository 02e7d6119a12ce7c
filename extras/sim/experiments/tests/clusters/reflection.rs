//! Reflection attacks on an unencrypted cluster that uses messages and state.

use swim_extras_sim::{Layers, Messaging, Replication};
use swim_sim::Failure;
use swim_state::EntryUpdate;

use crate::support::reflection::{AttackTarget, EMBEDDED, SERVER};

type Outcome = Result<(), Failure>;

const TARGET: AttackTarget = AttackTarget {
    install_layer: |cluster| Layers::default().with_lan_messaging().with_state().install(cluster),
    use_layer: |cluster| {
        cluster.broadcast(0, b"message").expect("the message fits");
        let entry = EntryUpdate { key: "key", value: Some(b"value") };
        cluster.update_state(1, &[entry]).expect("the entry fits");
    },
};

#[test]
fn fake_members_reflect_few_bytes_to_a_third_party() -> Outcome {
    TARGET.run_histories("fake_members_reflect_few_bytes_to_a_third_party", 0..20, SERVER)
}

#[test]
#[ignore = "takes minutes"]
fn nightly_fake_members_reflect_few_bytes_in_a_thousand_histories() -> Outcome {
    let name = "nightly_fake_members_reflect_few_bytes_in_a_thousand_histories";
    TARGET.run_histories(name, 0..1_000, SERVER)
}

/// With `--nocapture`, this prints the measurements.
#[test]
#[ignore = "slow"]
fn forty_fake_members_reflect_few_bytes_in_large_clusters() -> Outcome {
    TARGET.add_forty_fake_members("forty_fake_members_reflect_few_bytes_in_large_clusters")
}

/// With `--nocapture`, this prints the measurements.
#[test]
fn forged_joins_reflect_few_bytes_to_a_third_party() -> Outcome {
    TARGET.forge_joins("forged_joins_reflect_few_bytes_to_a_third_party")
}

#[test]
fn embedded_members_reflect_few_bytes_to_a_third_party() -> Outcome {
    TARGET.run_histories("embedded_members_reflect_few_bytes_to_a_third_party", 0..12, EMBEDDED)
}
