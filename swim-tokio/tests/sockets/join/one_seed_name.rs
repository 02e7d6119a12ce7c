//! All members have the same seed: a name with one address per member, like a headless service.

use std::time::Duration;

use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Builder, Config, Label, Swim};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const HOSTS: [&str; 4] = ["a", "b", "c", "d"];

/// Starts two pairs, each of which resolves the name only to itself for a minute.
async fn start_pairs(network: &TestNetwork, configure: fn(Builder, usize) -> Builder) -> Vec<Swim> {
    let mut members = Vec::new();
    for (number, pair) in HOSTS.chunks(2).enumerate() {
        for name in pair {
            network.set_records_for(name, "peers", pair);
            let builder = configure(network.builder(name), number);
            members.push(builder.seed("peers").start().await.unwrap());
        }
    }
    sleep(60 * SECOND).await;
    assert!(members.iter().all(|member| member.live_count() == 2));
    network.set_records("peers", HOSTS);
    members
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn groups_that_saw_different_records_at_startup_merge() {
    for max_records in [1, 4] {
        let network = TestNetwork::new(1);
        network.limit_records(max_records);
        let members = start_pairs(&network, |builder, _| builder).await;
        sleep(60 * SECOND).await;
        assert!(members.iter().all(|member| member.live_count() == 4));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn groups_with_different_labels_or_keys_stay_apart() {
    let configurations: [fn(Builder, usize) -> Builder; 2] = [
        |builder, pair| builder.config(Config::lan().with_label(Label(pair as u32))),
        |builder, pair| builder.keys(KeyRing::new(Key::new([pair as u8 + 1; 32]))),
    ];
    for configure in configurations {
        let members = start_pairs(&TestNetwork::new(1), configure).await;
        sleep(300 * SECOND).await;
        assert!(members.iter().all(|member| member.members().len() == 2));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_zone_whose_pods_were_replaced_during_a_partition_merges() {
    let network = TestNetwork::new(1);
    let start = async |name| network.builder(name).seed("peers").start().await.unwrap();
    let mut hosts = ["a", "b", "c", "d", "e", "f"];
    network.set_records("peers", hosts);
    let mut members = Vec::new();
    for name in hosts {
        members.push(start(name).await);
    }
    sleep(15 * SECOND).await;
    network.partition(["d", "e", "f"]);
    sleep(60 * SECOND).await;
    for (index, name) in ["new-a", "new-b", "new-c"].into_iter().enumerate() {
        members[index].leave().await.unwrap();
        members[index].shutdown().await;
        hosts[index] = name;
        network.set_records("peers", hosts);
        members[index] = start(name).await;
        sleep(20 * SECOND).await;
    }
    network.heal();
    sleep(60 * SECOND).await;
    assert!(members.iter().all(|member| member.live_count() == 6));
}
