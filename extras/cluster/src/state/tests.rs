//! Compares the watches of entries and of members with a computation from all entries.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use swim_protocol::unstable::{HealthFilter, MemberExt};
use swim_tokio::testing::TestNetwork;
use tokio::time::{sleep, timeout};

use super::*;
use crate::random_cluster::{RandomCluster, start_member};
use crate::shared::replica::MAX_QUEUED_CHANGES;
use crate::{Cluster, Watch};

const PREFIX: &str = "shard/";

/// Two clones of a watch, which are read at different times, and the sums of their reports.
struct Followers<T> {
    watches: [Watch<T>; 2],
    reported: [Vec<T>; 2],
    id: fn(&T) -> String,
    describe: fn(&T) -> String,
}

impl<T: Clone> Followers<T> {
    fn new(watch: Watch<T>, id: fn(&T) -> String, describe: fn(&T) -> String) -> Self {
        Self { watches: [watch.clone(), watch], reported: [Vec::new(), Vec::new()], id, describe }
    }

    fn assert_lists(&mut self, clone: usize, expected: &BTreeSet<String>) {
        let (watch, reported) = (&mut self.watches[clone], &mut self.reported[clone]);
        assert_eq!(watch.len(), expected.len());
        assert_eq!(&BTreeSet::from_iter(watch.list().iter().map(self.describe)), expected);
        let changes = watch.take_changes();
        for item in changes.removed.iter().chain(&changes.changed) {
            let position = reported.iter().position(|it| (self.id)(it) == (self.id)(item));
            reported.remove(position.expect("it was reported as added"));
        }
        reported.extend(changes.added.into_iter().chain(changes.changed));
        assert_eq!(reported.len(), expected.len());
        assert_eq!(&BTreeSet::from_iter(reported.iter().map(self.describe)), expected);
    }
}

fn describe_state(state: &MemberState) -> String {
    let member = &state.member;
    let entries = Vec::from_iter(state.entries(""));
    format!("{:?}", (member.id, member.generation, member.health(), &member.metadata, entries))
}

fn plain_states(reader: &Cluster, with_suspected: bool) -> BTreeSet<String> {
    let mut members = reader.members();
    members.retain(|member| {
        let replica = reader.shared.table.lock_replica().unwrap();
        member.status.is_live() && replica.state().is_current(member.id, member.generation)
    });
    members.retain(|member| !reader.entries().list(member.id, PREFIX).is_empty());
    let filter = HealthFilter::new(members.iter().map(|it| (it.id, it.health())));
    members.retain(|it| with_suspected || filter.includes(it.id, it.health()));
    let describe = |it: &swim_tokio::MemberInfo| {
        let entries = reader.entries().list(it.id, PREFIX);
        format!("{:?}", (it.id, it.generation, it.health(), &it.metadata, entries))
    };
    members.iter().map(describe).collect()
}

fn plain_entries(reader: &Cluster) -> BTreeSet<String> {
    let mut members = Vec::new();
    for member in reader.members() {
        let mut entries = Vec::new();
        reader.entries().for_each(member.id, PREFIX, |key, value| {
            entries.push(format!("{:?}", Entry::new(member.id, key, value)));
        });
        members.extend((!entries.is_empty()).then_some((member.id, member.health(), entries)));
    }
    let filter = HealthFilter::new(members.iter().map(|(id, health, _)| (*id, *health)));
    members.retain(|(id, health, _)| filter.includes(*id, *health));
    members.into_iter().flat_map(|(_, _, entries)| entries).collect()
}

fn random_change(rng: &mut Rng) -> (String, Option<String>) {
    let key = ["shard/0", "shard/1", "other"][rng.usize(..3)];
    (key.to_owned(), rng.bool().then(|| rng.u8(..2).to_string()))
}

#[tokio::test(start_paused = true)]
async fn watches_agree_with_the_entries_through_random_changes_and_failures() {
    let mut steps_with_flapping = 0;
    for seed in 0..2 {
        let (mut cluster, mut rng) = (RandomCluster::start(seed).await, Rng::with_seed(seed));
        let reader = cluster.reader.clone();
        let states = reader.entries().watch_members(PREFIX);
        let follow =
            |watch| Followers::new(watch, |it| format!("{}", it.member.id), describe_state);
        let (mut healthy, mut live) = (follow(states.clone()), follow(states.with_suspected()));
        let id = |it: &Entry| format!("{} {}", it.member, it.key);
        let mut entries =
            Followers::new(reader.entries().watch(PREFIX), id, |it| format!("{it:?}"));
        for _ in 0..200 {
            cluster.step_with(random_change).await;
            let clone = usize::from(rng.u8(..10) == 0);
            healthy.assert_lists(clone, &plain_states(&reader, false));
            live.assert_lists(clone, &plain_states(&reader, true));
            entries.assert_lists(clone, &plain_entries(&reader));
            steps_with_flapping += usize::from(reader.members().iter().any(|it| it.flapping));
        }
    }
    assert!(steps_with_flapping > 0);
}

#[tokio::test(start_paused = true)]
async fn the_local_member_returns_to_a_watch_when_its_runner_is_no_longer_blocked() {
    let builder = Cluster::builder(TestNetwork::new(1).builder("reader")).entry("ready", "yes");
    let (cluster, runner) = builder.build().await.unwrap();
    let mut runner = Box::pin(runner.run());
    assert!(timeout(Duration::from_secs(5), &mut runner).await.is_err());
    sleep(Duration::from_secs(60)).await;
    let mut watch = cluster.entries().watch_members("ready");
    assert!(watch.take_changes().is_empty(), "a blocked member is not healthy");

    tokio::spawn(runner);
    let changes = timeout(Duration::from_secs(5), watch.changed()).await.unwrap().unwrap();
    assert_eq!(changes.added.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn watches_that_miss_changes_start_over() {
    let network = TestNetwork::new(1);
    let (reader, writer) =
        (start_member(&network, "reader").await, start_member(&network, "a").await);
    sleep(Duration::from_secs(5)).await;
    let watch = reader.entries().watch_members(PREFIX);
    let mut states = Followers::new(watch, |it| it.member.id.to_string(), describe_state);
    states.assert_lists(0, &plain_states(&reader, false));
    // Each round overflows a queue with the reader's own changes, after one change of the writer.
    writer.set_tag("role", "db").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    for number in 0..=MAX_QUEUED_CHANGES {
        reader.set_tag("load", number.to_string()).await.unwrap();
    }
    states.assert_lists(0, &plain_states(&reader, false));
    writer.entries().set("shard/1", "primary").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    for number in 0..=MAX_QUEUED_CHANGES {
        reader.entries().set("shard/1", number.to_string()).await.unwrap();
    }
    states.assert_lists(0, &plain_states(&reader, false));
}
