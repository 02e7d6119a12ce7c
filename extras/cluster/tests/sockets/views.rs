//! Views and leases, on the in-memory network with a paused clock.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use swim_cluster::error::StartError;
use swim_cluster::views::{
    BootstrapError, BootstrapFailure, BootstrapMode, Candidate, DiskStatus, Lease, RestoreOutcome,
    ViewsConfig, ViewsDisabled, Voting,
};
use swim_cluster::{Builder, Cluster};
use swim_tokio::NodeId;
use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::error::{CallError, Closed, LeaveError};
use swim_tokio::testing::TestNetwork;
use tokio::time::{Instant, sleep, timeout};

const LEASE_DURATION: Duration = Duration::from_secs(8);
/// Long enough for a view change, but shorter than what a healthy lease has left.
const HANDOVER_TIME: Duration = Duration::from_secs(2);

struct Fixture {
    network: TestNetwork,
    directory: PathBuf,
}

impl Fixture {
    fn new(test: &str) -> Self {
        let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("views-{test}"));
        let _ = fs::remove_dir_all(&directory);
        Self { network: TestNetwork::new(1), directory }
    }

    fn member(&self, name: &str) -> swim_tokio::Builder {
        self.network.builder(name).keys(KeyRing::new(Key::new([7; 32])))
    }

    fn voter(&self, name: &str) -> Builder {
        self.voter_from(self.member(name))
    }

    fn voter_from(&self, member: swim_tokio::Builder) -> Builder {
        Cluster::builder(member.seed("a")).data_dir(&self.directory).views(Voting::Voter)
    }

    async fn three_voters(&self) -> [Cluster; 3] {
        let start = async |name| self.voter(name).start().await.unwrap();
        let members = [start("a").await, start("b").await, start("c").await];
        let views = members[0].views().unwrap();
        views.bootstrap(BootstrapMode::First).await.unwrap();
        let mut watch = views.watch();
        while soon(watch.changed()).await.unwrap().voters().count() < 3 {}
        members
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{}.{extension}", NodeId::from_name(name)))
    }
}

/// Awaits `future`, and fails instead of waiting forever.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(120), future).await.expect("it takes less than two minutes")
}

/// A leader with its lease, and a successor that only needs the leader to go.
async fn leader_and_successor(
    leader: &Cluster,
    successor: &Cluster,
) -> (Candidate, Lease, Candidate) {
    let first = leader.views().unwrap().campaign("job").unwrap();
    let lease = soon(first.lead()).await.unwrap();
    let second = successor.views().unwrap().campaign("job").unwrap();
    assert!(timeout(LEASE_DURATION * 5, second.lead()).await.is_err());
    assert!(lease.is_valid());
    (first, lease, second)
}

#[tokio::test(start_paused = true)]
async fn a_member_does_not_start_without_what_views_need() {
    let cluster = Fixture::new("refusals");
    let error = Cluster::builder(cluster.network.builder("a"))
        .views(Voting::NonVoter)
        .start()
        .await
        .unwrap_err();
    assert!(
        matches!(error, StartError::Views(swim_cluster::views::StartError::EncryptionRequired)),
        "{error}"
    );
    let error =
        Cluster::builder(cluster.member("a")).views(Voting::Voter).start().await.unwrap_err();
    assert!(matches!(error, StartError::VoterWithoutDataDir), "{error}");
    assert_eq!(
        Cluster::builder(cluster.member("a")).start().await.unwrap().views().err(),
        Some(ViewsDisabled)
    );

    let running = cluster.voter("b").start().await.unwrap();
    let error = cluster.voter("b").start().await.unwrap_err();
    assert!(matches!(error, StartError::DataDirLocked { .. }), "{error}");
    running.shutdown().await;
    cluster.voter("b").start().await.unwrap();

    fs::create_dir(cluster.file("c", "views")).unwrap();
    let error = cluster.voter("c").start().await.unwrap_err();
    assert!(matches!(error, StartError::SavedFile { .. }), "{error}");
}

#[tokio::test]
async fn votes_that_cannot_be_used_are_not_lost() {
    let cluster = Fixture::new("unusable");
    cluster.voter("a").start().await.unwrap().shutdown().await;
    fs::write(cluster.file("a", "views"), "swim-views 3\nvotes").unwrap();
    let error = cluster.voter("a").start().await.unwrap_err();
    assert!(format!("{error:?}").contains("format version 3"), "{error:?}");
    assert_eq!(fs::read(cluster.file("a", "views")).unwrap(), b"swim-views 3\nvotes");

    let copies = [("views.damaged", "first"), ("views.damaged.2", "second")];
    for (_, content) in copies {
        fs::write(cluster.file("a", "views"), content).unwrap();
        cluster.voter("a").start().await.unwrap().shutdown().await;
    }
    for (copy, content) in copies {
        assert_eq!(fs::read_to_string(cluster.file("a", copy)).unwrap(), content);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bootstrap_waits_for_all_seeds() {
    let cluster = Fixture::new("seeds");
    let start = async |name| {
        cluster.voter_from(cluster.member(name).seeds(["b", "c"])).start().await.unwrap()
    };
    let views = start("a").await.views().unwrap();
    start("b").await;
    let refusal = BootstrapFailure::Rejected(BootstrapError::PeersUnknown);
    assert_eq!(views.bootstrap(BootstrapMode::First).await, Err(refusal));
    start("c").await;
    sleep(Duration::from_secs(60)).await;
    views.bootstrap(BootstrapMode::First).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_leader_loses_its_lease_for_good_before_the_next_one_begins() {
    let cluster = Fixture::new("partition");
    let [a, b, _c] = cluster.three_voters().await;
    let (first, old, second) = leader_and_successor(&a, &b).await;
    cluster.network.partition(["a"]);
    let new = tokio::select! {
        biased;
        _ = second.lead() => panic!("two leaders"),
        () = soon(old.lost()) => soon(second.lead()).await.unwrap(),
    };
    assert!(new.token() > old.token());
    assert!(!a.views().unwrap().has_quorum());
    let voters = a.views().unwrap().probe().await.voters;
    let responding: Vec<_> =
        voters.iter().filter_map(|(&id, responds)| responds.then_some(id)).collect();
    assert_eq!((voters.len(), responding), (3, vec![a.id()]));

    cluster.network.heal();
    let token = new.token();
    drop((new, second));
    assert!(soon(first.lead()).await.unwrap().token() > token);
    assert!(!old.is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_lease_expires_while_the_runner_is_stalled_and_is_not_revived() {
    let cluster = Fixture::new("stall");
    let (swim, runner) = cluster.voter("a").build().await.unwrap();
    let mut runner = Box::pin(async { runner.run().await.unwrap() });
    let views = swim.views().unwrap();
    let candidate = views.campaign("job").unwrap();
    let elect = async {
        views.bootstrap(BootstrapMode::First).await.unwrap();
        (soon(candidate.lead()).await.unwrap(), candidate.try_own("key").unwrap())
    };
    let (watched, unwatched) = tokio::select! {
        () = &mut runner => panic!("the runner has ended"),
        leases = elect => leases,
    };
    soon(watched.lost()).await;

    tokio::spawn(runner);
    let regained = soon(candidate.lead()).await.unwrap();
    assert!(!unwatched.is_valid());
    swim.shutdown().await;
    assert!(!regained.is_valid());
    assert_eq!(candidate.lead().await.err(), Some(Closed));
}

#[tokio::test(start_paused = true)]
async fn two_tasks_cannot_both_hold_a_lease_of_one_candidate() {
    let [a, ..] = &Fixture::new("two-tasks").three_voters().await;
    let candidate = a.views().unwrap().campaign("job").unwrap();
    let first = soon(candidate.own("key")).await.unwrap();
    assert!(candidate.try_own("key").is_none() && candidate.try_own("other").is_some());
    drop(first);
    assert!(candidate.try_own("key").is_some());
}

#[tokio::test(start_paused = true)]
async fn try_lead_returns_a_lease_only_if_no_other_one_is_valid() {
    let cluster = Fixture::new("try-lead");
    let [a, b, _c] = cluster.three_voters().await;
    let (first, lease, second) = leader_and_successor(&a, &b).await;
    assert!(first.try_lead().is_none() && second.try_lead().is_none());
    drop(lease);
    assert!(second.try_lead().is_none(), "the first candidate is still the leader");
    let lease = first.try_lead().expect("the leader has no other lease");
    assert!(lease.is_valid());
    let token = lease.token();
    drop((first, lease));
    sleep(HANDOVER_TIME).await;
    assert!(second.try_lead().is_some_and(|lease| lease.is_valid() && lease.token() > token));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_candidate_leads_until_its_lease_is_dropped() {
    let cluster = Fixture::new("drop");
    let [a, b, _c] = cluster.three_voters().await;
    let (first, lease, second) = leader_and_successor(&a, &b).await;
    drop(first);
    assert!(timeout(LEASE_DURATION * 3, second.lead()).await.is_err());
    assert!(lease.is_valid());
    drop(lease);
    assert!(timeout(HANDOVER_TIME, second.lead()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_resignation_waits_until_a_kept_lease_has_expired() {
    let cluster = Fixture::new("resign");
    let [a, b, _c] = cluster.three_voters().await;
    let (first, lease, second) = leader_and_successor(&a, &b).await;
    first.resign();
    assert!(!lease.is_valid());
    let _next = soon(second.lead()).await.unwrap();
    assert!(a.views().unwrap().now() >= lease.expires_at());
}

#[tokio::test(start_paused = true)]
async fn a_leave_waits_until_a_kept_lease_has_expired_but_not_for_a_dropped_one() {
    let cluster = Fixture::new("leave");
    let [a, b, c] = cluster.three_voters().await;
    let (_first, kept, second) = leader_and_successor(&a, &b).await;
    let succeed = async {
        let lease = soon(second.lead()).await.unwrap();
        assert!(a.views().unwrap().now() >= kept.expires_at());
        lease
    };
    let (left, lease) = tokio::join!(soon(a.leave()), succeed);
    left.unwrap();

    let third = c.views().unwrap().campaign("job").unwrap();
    sleep(LEASE_DURATION * 3).await;
    let began = Instant::now();
    let hand_over = async {
        soon(lease.lost()).await;
        drop(lease);
        let _next = soon(third.lead()).await.unwrap();
        assert!(began.elapsed() < HANDOVER_TIME);
    };
    tokio::join!(soon(b.leave()), hand_over).0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_stops_for_a_restart_keeps_its_vote() {
    let cluster = Fixture::new("stop");
    let [a, _b, c] = cluster.three_voters().await;
    let mut watch = a.views().unwrap().watch();
    let voters: Vec<_> = soon(watch.changed()).await.unwrap().voters().collect();
    assert_eq!(voters.len(), 3);
    soon(c.stop_for(Duration::from_secs(60))).await.unwrap();
    assert!(timeout(HANDOVER_TIME, watch.changed()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_member_leads_again_after_a_rejoin() {
    let cluster = Fixture::new("rejoin");
    let [a, b, _c] = cluster.three_voters().await;
    let (first, lease, _) = leader_and_successor(&a, &b).await;
    let cancel = async {
        lease.lost().await;
        a.rejoin().await
    };
    let (left, rejoined) = soon(async { tokio::join!(a.leave(), cancel) }).await;
    assert_eq!((left, rejoined), (Err(CallError::Failed(LeaveError::Canceled)), Ok(())));
    drop(soon(first.lead()).await.unwrap());

    soon(a.leave()).await.unwrap();
    a.rejoin().await.unwrap();
    assert!(soon(first.lead()).await.unwrap().token() > lease.token());
}

#[tokio::test(start_paused = true)]
async fn only_the_keys_that_move_to_a_new_candidate_lose_their_leases() {
    let cluster = Fixture::new("keys");
    let [a, _b, _c] = cluster.three_voters().await;
    let first = a.views().unwrap().campaign("shards").unwrap();
    let mut leases = Vec::new();
    for key in 0..16u8 {
        leases.push(soon(first.own([key])).await.unwrap());
    }
    let d = Cluster::builder(cluster.member("d").seed("a"))
        .views(Voting::NonVoter)
        .start()
        .await
        .unwrap();
    let second = d.views().unwrap().campaign("shards").unwrap();
    sleep(LEASE_DURATION * 5).await;

    let view = a.views().unwrap().current().unwrap();
    for (key, lease) in (0..).zip(&leases) {
        let has_moved = view.owner("shards", &[key]) == Some(d.id());
        assert_eq!((lease.is_valid(), second.try_own([key]).is_some()), (!has_moved, has_moved));
    }
    assert!((1..16).contains(&leases.iter().filter(|lease| lease.is_valid()).count()));
}

#[tokio::test(start_paused = true)]
async fn a_voter_keeps_its_view_across_a_restart_and_rejects_a_second_bootstrap() {
    let cluster = Fixture::new("restart");
    let swim = cluster.voter("a").start().await.unwrap();
    let number = swim.views().unwrap().bootstrap(BootstrapMode::First).await.unwrap();
    swim.shutdown().await;

    let views = cluster.voter("a").start().await.unwrap().views().unwrap();
    assert_eq!((views.restore_outcome(), views.is_voter()), (RestoreOutcome::Intact, true));
    let refusal = BootstrapFailure::Rejected(BootstrapError::ViewExists { number });
    assert_eq!(views.bootstrap(BootstrapMode::First).await, Err(refusal));
}

#[tokio::test(start_paused = true)]
async fn no_view_is_chosen_while_the_only_voter_cannot_save() {
    let cluster = Fixture::new("disk");
    let views = cluster.voter("a").start().await.unwrap().views().unwrap();
    let number = views.bootstrap(BootstrapMode::First).await.unwrap();
    let obstacle = cluster.file("a", "views.new");
    fs::create_dir(&obstacle).unwrap();
    let candidate = views.campaign("job").unwrap();
    sleep(LEASE_DURATION * 5).await;
    assert_eq!(views.current().unwrap().number(), number);
    assert_eq!(views.disk_status(), DiskStatus::Failed);
    assert!(views.disk_error().is_some());

    fs::remove_dir(&obstacle).unwrap();
    assert!(soon(candidate.lead()).await.unwrap().token() > number);
    assert_eq!((views.disk_status(), views.disk_error()), (DiskStatus::Healthy, None));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_key_keeps_the_votes_and_a_start_with_both_keys_replaces_it() {
    let cluster = Fixture::new("wrong-key");
    let members = cluster.three_voters().await;
    for member in &members {
        member.shutdown().await;
    }
    let new = KeyRing::new(Key::new([8; 32]));
    let error =
        cluster.voter_from(cluster.member("a").keys(new.clone())).start().await.unwrap_err();
    assert!(
        matches!(&error, StartError::ForeignVotes { path } if *path == cluster.file("a", "views")),
        "{error}"
    );

    let mut both = new.clone();
    both.add(Key::new([7; 32])).unwrap();
    for keys in [both, new] {
        let swim = cluster.voter_from(cluster.member("a").keys(keys)).start().await.unwrap();
        sleep(HANDOVER_TIME).await;
        assert!(swim.views().unwrap().is_voter());
        assert_eq!(swim.views().unwrap().display_name(members[1].id()), "b");
        swim.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_forced_bootstrap_shortens_the_lease_after_waiting_for_the_old_one() {
    let cluster = Fixture::new("shorter-lease");
    let [a, b, c] = cluster.three_voters().await;
    let _candidates = leader_and_successor(&a, &b).await;
    c.shutdown().await;
    let lease_duration = Duration::from_secs(1);
    let config = ViewsConfig::default().with_lease_duration(lease_duration);
    let c = cluster.voter("c").views_config(config).start().await.unwrap();
    sleep(LEASE_DURATION).await;
    c.views().unwrap().bootstrap(BootstrapMode::Force).await.unwrap();

    let views = b.views().unwrap();
    for is_first in [true, false] {
        let began = Instant::now();
        drop(soon(views.campaign("other").unwrap().lead()).await.unwrap());
        assert_eq!(began.elapsed() > LEASE_DURATION, is_first);
    }
    assert_eq!(views.current().unwrap().lease_duration(), lease_duration);
}
