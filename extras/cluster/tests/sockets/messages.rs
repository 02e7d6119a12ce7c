//! Messages between members.

#[path = "../../examples/job_queue.rs"]
#[allow(dead_code, reason = "the tests do not call its `main`")]
mod job_queue;

use std::net::SocketAddr;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use swim_cluster::config::MessageOptions;
use swim_cluster::error::StartError;
use swim_cluster::messages::{MIN_DATAGRAM_LEN, Message, Messages, Query, SendError};
use swim_cluster::{Builder, Cluster};
use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::swim_protocol::encryption::KEY_LEN;
use swim_tokio::testing::TestNetwork;
use swim_tokio::{Config, MemberInfo, NodeId, Status};
use tokio::runtime;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time;

use crate::common::{
    Peer, builder, cluster, completes, eventually, fast, member, member_address, with_layers,
};

const LONG: usize = 1 << 20;
/// A timeout that no test ever reaches.
const NEVER: Duration = Duration::from_secs(3_600);

fn with_timeout(timeout: Duration, builder: Builder) -> Builder {
    builder.message_options(Some(MessageOptions::default().with_timeout(timeout)))
}

async fn next(messages: &mut Messages) -> Message {
    completes("a message", messages.next()).await.expect("the member runs")
}

/// The next message, which has to be bytes.
async fn bytes(messages: &mut Messages) -> (Option<String>, Vec<u8>) {
    match next(messages).await {
        Message::Bytes { from, bytes, .. } => (from.name().map(str::to_owned), bytes.to_vec()),
        other => panic!("{other:?}"),
    }
}

fn ids(members: &[MemberInfo]) -> Vec<NodeId> {
    members.iter().map(|member| member.id).collect()
}

/// Starts a member, and lets it join `seed`.
async fn join(seed: &Peer, builder: Builder) -> Peer {
    let peer = Peer::start(builder).await;
    peer.join(seed).await;
    peer
}

/// Waits until all members know each other.
async fn all_know_all(peers: &[&Peer]) {
    let all_know_all = || peers.iter().all(|peer| peer.swim.live_count() == peers.len());
    eventually("all know all", all_know_all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_members_get_all_messages_in_order() {
    let peers = cluster(10).await;
    let sender = &peers[3];
    let mut inboxes: Vec<_> = peers.iter().map(|peer| peer.swim.messages()).collect();
    let mut own = inboxes.remove(3);
    let long: Vec<u8> = (0..LONG).map(|index| (index % 251) as u8).collect();
    let sent = [b"first".to_vec(), long, b"third".to_vec(), Vec::new(), b"last".to_vec()];
    for message in &sent {
        sender.swim.broadcast(message.clone()).await.expect("capacity");
    }
    for inbox in &mut inboxes {
        for message in &sent {
            assert!(bytes(inbox).await.1 == *message, "{} bytes", message.len());
        }
    }
    peers[0].swim.broadcast_event("deploy", "v2").await.expect("capacity");
    let Message::Event { from, name, payload, .. } = next(&mut own).await else {
        panic!("an event")
    };
    assert_eq!((from.id, &*name, &*payload), (peers[0].id(), "deploy", &b"v2"[..]));
}

#[tokio::test(start_paused = true)]
async fn a_new_member_that_waits_for_the_time_supersedes_earlier_events() {
    let network = TestNetwork::new(1);
    let a = Cluster::builder(network.builder("a")).start().await.expect("it starts");
    a.wait_synchronized().await.expect("it runs");
    assert_eq!(time::timeout(Duration::from_millis(1), a.wait_lamport_time()).await, Ok(Ok(())));
    let first = a.broadcast_event("deploy", "v1").await.expect("capacity");
    let mut messages = a.messages();
    time::sleep(Duration::from_secs(1)).await;

    let b = Cluster::builder(network.builder("b").seed("a")).start().await.expect("it starts");
    assert_eq!(completes("the time", b.wait_lamport_time()).await, Ok(()));
    let second = b.broadcast_event("deploy", "v2").await.expect("capacity");
    assert_eq!([first.counter, second.counter], [1, 2]);
    assert!(matches!(next(&mut messages).await, Message::Event { time, .. } if time == second));
    b.leave().await.expect("it leaves");
    assert_eq!(b.wait_lamport_time().await, Err(SendError::Leaving));
}

/// Members forward messages while they receive others.
#[tokio::test(start_paused = true)]
async fn messages_of_all_members_at_once_reach_all() {
    let network = TestNetwork::new(1);
    let mut peers = Vec::new();
    for number in 0..40 {
        let member = network.builder(&format!("n{number}")).seed("n0");
        peers.push(Peer::start(Cluster::builder(member)).await);
    }
    all_know_all(&peers.iter().collect::<Vec<_>>()).await;
    network.set_loss(0.02);
    let inboxes: Vec<_> = peers.iter().map(|peer| peer.swim.messages()).collect();
    for peer in &peers {
        peer.swim.broadcast(vec![1; 10_000]).await.expect("capacity");
    }
    for mut inbox in inboxes {
        for _ in 1..peers.len() {
            assert_eq!(bytes(&mut inbox).await.1.len(), 10_000);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_encrypted_like_all_packets() {
    let keys = || KeyRing::new(Key::new([3; KEY_LEN]));
    let first = Peer::start(with_layers(member("first").keys(keys()))).await;
    let second = join(&first, with_layers(member("second").keys(keys()))).await;
    let mut messages = second.swim.messages();
    first.swim.broadcast("secret").await.expect("capacity");
    assert_eq!(bytes(&mut messages).await.1, b"secret");
    first.swim.broadcast(vec![7; LONG]).await.expect("capacity");
    assert_eq!(bytes(&mut messages).await.1.len(), LONG);
}

#[tokio::test]
async fn a_message_to_one_member_is_confirmed_or_rejected() {
    let first = Peer::start(with_timeout(NEVER, builder("first"))).await;
    let second = join(&first, builder("second")).await;
    let off = join(&first, builder("off").message_options(None)).await;
    let mut messages = second.swim.messages();
    for number in 0..3 {
        completes("a send", first.swim.send(second.id(), "count", [number]))
            .await
            .expect("it arrives");
    }
    for number in 0..3 {
        let message = next(&mut messages).await;
        let Message::Direct { name, payload, .. } = message else { panic!("{message:?}") };
        assert_eq!((&*name, &*payload), ("count", &[number][..]));
    }
    let send =
        async |id, message: Vec<u8>| completes("a send", first.swim.send(id, "", message)).await;
    assert_eq!(send(NodeId::new(4711), vec![]).await, Err(SendError::NoSuchMember));
    assert_eq!(send(first.id(), vec![]).await, Err(SendError::NoSuchMember));
    assert_eq!(send(off.id(), vec![]).await, Err(SendError::NotSupported));
    let too_long = send(second.id(), vec![0; 5 << 20]).await;
    assert!(matches!(too_long, Err(SendError::TooLong { .. })), "{too_long:?}");
    second.swim.shutdown().await;
    eventually("its death is known", || first.sees(second.id(), Status::Dead)).await;
    assert_eq!(send(second.id(), vec![]).await, Err(SendError::NoSuchMember));
    first.swim.shutdown().await;
    assert_eq!(send(second.id(), vec![]).await, Err(SendError::Closed));
}

#[tokio::test]
async fn a_message_to_a_silent_member_times_out() {
    let options_of_first = with_timeout(Duration::from_millis(100), builder("first"));
    let first = Peer::start(options_of_first).await;
    let second = join(&first, builder("second")).await;
    second.task.abort();
    let sent = completes("a send", first.swim.send(second.id(), "hello", "")).await;
    assert_eq!(sent, Err(SendError::TimedOut));
}

#[tokio::test]
async fn a_request_returns_the_response_of_one_member() {
    let asker = Peer::start(with_timeout(Duration::from_secs(2), builder("asker"))).await;
    let other = join(&asker, builder("other")).await;
    let mute = join(&asker, builder("mute")).await;
    all_know_all(&[&asker, &other, &mute]).await;
    respond_with_name(&other, "other");
    let _unread = mute.swim.messages();
    for _ in 0..100 {
        let request = asker.swim.request(other.id(), "who", "?");
        assert_eq!(&*completes("a request", request).await.expect("an answer"), b"other");
    }
    let request = async |id| completes("a request", asker.swim.request(id, "who", "?")).await;
    assert_eq!(request(mute.id()).await, Err(SendError::TimedOut));
    assert_eq!(request(NodeId::new(4711)).await, Err(SendError::NoSuchMember));
    let pending = asker.swim.request(mute.id(), "who", "?");
    let (outcome, ()) = tokio::join!(completes("a request", pending), mute.swim.shutdown());
    assert_eq!(outcome, Err(SendError::TimedOut));
}

#[tokio::test]
async fn a_request_can_wait_longer_or_shorter_than_others() {
    let asker = Peer::start(with_timeout(Duration::from_millis(200), builder("asker"))).await;
    let worker = join(&asker, builder("worker")).await;
    let mut queries = worker.swim.messages();
    tokio::spawn(async move {
        while let Some(Message::Query(incoming)) = queries.next().await {
            time::sleep(Duration::from_millis(600)).await;
            // The reply fails if the request was cancelled.
            let _ = incoming.reply("done").await;
        }
    });
    let request = async |timeout| {
        let request = asker.swim.request_within(worker.id(), "job", "", timeout);
        completes("a request", request).await
    };
    assert_eq!(request(Duration::from_millis(200)).await, Err(SendError::TimedOut));
    assert_eq!(&*request(NEVER).await.expect("an answer"), b"done");
}

/// Two of three workers stop in the middle of a job.
#[tokio::test]
async fn no_job_is_lost_when_workers_die() {
    let queue = Peer::named("queue").await;
    let worker = async |name| {
        let builder = swim_tokio::Swim::builder(name).bind(member_address()).tag("role", "worker");
        Cluster::builder(builder.config(crate::common::fast()).seed(queue.addr()))
            .start()
            .await
            .expect("it starts")
    };
    let workers = [worker("one").await, worker("two").await, worker("three").await];
    eventually("all are known", || queue.swim.live_count() == 4).await;
    let done = std::sync::Arc::new(std::sync::Mutex::new(std::collections::BTreeSet::new()));
    for (number, swim) in workers.into_iter().enumerate() {
        let (mut messages, done) = (swim.messages(), std::sync::Arc::clone(&done));
        tokio::spawn(async move {
            for count in 0.. {
                let Some(Message::Query(job)) = messages.next().await else { return };
                assert!(job.is_direct);
                if number > 0 && count == 5 {
                    return swim.shutdown().await;
                }
                done.lock().unwrap().insert(job.payload.to_vec());
                job.reply("done").await.expect("the queue lives");
            }
        });
    }
    let jobs = (0..30).map(|number: usize| {
        tokio::spawn(job_queue::dispatch_job(queue.swim.clone(), number, number.to_string()))
    });
    for job in jobs.collect::<Vec<_>>() {
        completes("a job", job).await.expect("no panic");
    }
    assert_eq!(done.lock().unwrap().len(), 30);
}

/// Responds to every query with the member's name.
fn respond_with_name(peer: &Peer, name: &'static str) {
    let mut messages = peer.swim.messages();
    tokio::spawn(async move {
        while let Some(message) = messages.next().await {
            let Message::Query(incoming) = message else { panic!("{message:?}") };
            assert_eq!((&*incoming.name, &*incoming.payload), ("who", &b"?"[..]));
            incoming.reply(name).await.expect("it arrives");
        }
    });
}

async fn responses(query: &mut Query) -> Vec<(NodeId, Vec<u8>)> {
    let mut responses = Vec::new();
    while let Some(response) = completes("an answer", query.next()).await {
        responses.push((response.from.id, response.payload.to_vec()));
    }
    responses
}

#[tokio::test]
async fn a_query_completes_when_the_last_member_has_responded_or_died() {
    let asker = Peer::start(with_timeout(NEVER, builder("asker"))).await;
    let other = join(&asker, builder("other")).await;
    let mortal = join(&asker, builder("mortal")).await;
    all_know_all(&[&asker, &other, &mortal]).await;
    respond_with_name(&other, "other");
    let mut query = asker.swim.query("", "who", "?").await.expect("capacity");
    let first = completes("an answer", query.next()).await.expect("one answers");
    assert_eq!((first.from.id, &*first.payload), (other.id(), &b"other"[..]));
    assert_eq!(ids(&query.missing()), [mortal.id()]);
    mortal.swim.shutdown().await;
    assert_eq!(responses(&mut query).await, []);
    assert_eq!(
        (ids(&query.missing()), ids(&query.departed_recipients())),
        (vec![], vec![mortal.id()])
    );
}

#[tokio::test]
async fn a_query_names_the_members_that_have_not_responded() {
    let asker = Peer::start(with_timeout(Duration::from_secs(2), builder("asker"))).await;
    let cache = |name| {
        let builder = swim_tokio::Swim::builder(name).bind(member_address()).tag("role", "cache");
        Cluster::builder(builder.config(crate::common::fast()).seed(asker.addr()))
    };
    let other = cache("other").start().await.expect("it starts");
    let mute = cache("mute").start().await.expect("it starts");
    let off = cache("off").message_options(None).start().await;
    let off = off.expect("it starts");
    let _untagged = join(&asker, builder("untagged")).await;
    eventually("all are known", || asker.swim.live_count() == 5).await;
    let _unread = mute.messages();
    respond_with_name(&Peer { swim: other.clone(), task: tokio::spawn(async {}) }, "other");
    let mut query = asker.swim.query("role=cache", "who", "?").await.expect("capacity");
    assert_eq!(ids(&query.members_without_messaging()), [off.id()]);
    assert_eq!(responses(&mut query).await, [(other.id(), b"other".to_vec())]);
    assert_eq!(query.missing()[0].name(), Some("mute"));
    assert_eq!(
        (ids(&query.missing()), ids(&query.departed_recipients())),
        (vec![mute.id()], vec![])
    );
    let mut unmatched = asker.swim.query("role=db", "who", "?").await.expect("capacity");
    assert_eq!(
        responses(&mut unmatched).await,
        [],
        "without a member to wait for, it ends at once"
    );
}

#[tokio::test]
async fn a_slow_subscriber_learns_how_many_messages_it_has_missed() {
    let reader = Peer::start(
        builder("reader").message_options(Some(MessageOptions::new().with_subscriber_capacity(4))),
    )
    .await;
    let sender = join(&reader, builder("sender")).await;
    let (mut slow, mut fast) = (reader.swim.messages(), reader.swim.messages());
    for number in 0..10 {
        sender.swim.broadcast([number]).await.expect("capacity");
        assert_eq!(bytes(&mut fast).await.1, [number], "a slow one does not delay others");
    }
    assert!(matches!(next(&mut slow).await, Message::Lagged { missed: 6 }));
    for number in 6..10 {
        assert_eq!(bytes(&mut slow).await.1, [number]);
    }
    reader.swim.shutdown().await;
    assert!(completes("the messages", slow.next()).await.is_none());
}

#[tokio::test]
async fn a_member_learns_that_it_has_missed_a_message_too_long_for_its_memory() {
    let sender = Peer::named("sender").await;
    let messages = Some(MessageOptions::default().with_max_local_len(10_000));
    let reader = join(&sender, builder("reader").message_options(messages)).await;
    let mut messages = reader.swim.messages();
    for len in [5_000, 20_000, 6_000] {
        sender.swim.broadcast(vec![0; len]).await.expect("capacity");
    }
    assert_eq!(bytes(&mut messages).await.1.len(), 5_000);
    let missed = next(&mut messages).await;
    let Message::Missed { from, bytes: Some(len) } = missed else { panic!("{missed:?}") };
    assert!(from.id == sender.id() && (20_000..20_008).contains(&len), "{len}");
    assert_eq!(bytes(&mut messages).await.1.len(), 6_000);
}

/// This runs in virtual time, because a packet that waits for the CPU makes a message look newer.
#[tokio::test(start_paused = true)]
async fn a_new_member_gets_nothing_from_before() {
    // Timestamps are rounded to 10 ms, so each seed broadcasts at another offset.
    for seed in 0..10 {
        for delay in [0, 100].map(Duration::from_millis) {
            join_after_broadcast(seed, delay).await;
        }
    }
}

async fn join_after_broadcast(seed: u64, delay: Duration) {
    let network = TestNetwork::new(seed);
    network.set_delay(delay..=delay);
    let sender = Cluster::builder(network.builder("sender")).start().await.expect("it starts");
    let first =
        Cluster::builder(network.builder("first").seed("sender")).start().await.expect("it starts");
    let second = Cluster::builder(network.builder("second").seed("sender"))
        .start()
        .await
        .expect("it starts");
    let mut messages = [first.messages(), second.messages()];
    for swim in [&sender, &first, &second] {
        eventually("all join", || swim.live_count() == 3).await;
    }
    time::sleep(Duration::from_millis(seed)).await;
    sender.broadcast("before").await.expect("capacity");
    // The documented limit for three hops, the longest path to the new member.
    time::sleep(Duration::from_millis(30) + 3 * (Duration::from_millis(10) + delay)).await;
    let late =
        Cluster::builder(network.builder("late").seed("second")).start().await.expect("it starts");
    let mut late_messages = late.messages();
    time::sleep(Duration::from_secs(5)).await;
    sender.broadcast("after").await.expect("capacity");
    for messages in &mut messages {
        assert_eq!(bytes(messages).await.1, b"before");
    }
    assert_eq!(bytes(&mut late_messages).await.1, b"after", "seed {seed}, delay {delay:?}");
    for swim in [sender, first, second, late] {
        swim.shutdown().await;
    }
}

#[tokio::test]
async fn what_a_member_has_sent_before_it_leaves_arrives() {
    let peers = cluster(3).await;
    let mut inboxes: Vec<_> = peers[1..].iter().map(|peer| peer.swim.messages()).collect();
    peers[0].swim.broadcast(vec![7; 100_000]).await.expect("capacity");
    completes("a leave", peers[0].swim.leave()).await.expect("it leaves");
    for inbox in &mut inboxes {
        assert_eq!(bytes(inbox).await.1.len(), 100_000);
    }
    // A leave that is waiting for messages can be followed by a rejoin.
    peers[1].swim.broadcast("again").await.expect("capacity");
    let leave = tokio::spawn({
        let swim = peers[1].swim.clone();
        async move { swim.leave().await }
    });
    peers[1].swim.rejoin().await.expect("it runs");
    completes("a leave", leave).await.expect("no panic").expect("it leaves");
}

/// Runs a member in its own runtime, which stalls until `resume` receives a value. Returns the
/// number of queries that arrive within a second after that.
fn run_stalled_member(
    seed: SocketAddr,
    ready: oneshot::Sender<NodeId>,
    resume: &Receiver<()>,
) -> usize {
    let runtime = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (_peer, mut messages) = runtime.block_on(async {
        let peer = Peer::start(patient("still")).await;
        peer.swim.add_seeds(&[seed]).await.unwrap();
        eventually("it knows all", || peer.swim.live_count() == 3).await;
        ready.send(peer.id()).expect("the test runs");
        let messages = peer.swim.messages();
        (peer, messages)
    });
    resume.recv().expect("the test runs");
    runtime.block_on(async {
        let mut queries = 0;
        while let Ok(Some(_)) = time::timeout(Duration::from_secs(1), messages.next()).await {
            queries += 1;
        }
        queries
    })
}

/// Returns a builder for a member for which a stall of several seconds is not mistaken for a crash.
fn patient(name: &str) -> Builder {
    with_layers(member(name).config(fast().with_pause_tolerance(Duration::from_secs(20))))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_requests_free_their_capacity_and_do_not_arrive() {
    let asking = Peer::start(patient("asking")).await;
    let working = join(&asking, patient("working")).await;
    let mut queries = working.swim.messages();
    tokio::spawn(async move {
        while let Some(Message::Query(incoming)) = queries.next().await {
            let _ = incoming.reply("done").await;
        }
    });
    let (ready, still) = oneshot::channel();
    let (resume, resumed) = std::sync::mpsc::channel();
    let seed = asking.addr();
    // The cluster label is derived from the thread name.
    let name = std::thread::current().name().unwrap_or_default().to_owned();
    let thread = std::thread::Builder::new().name(name);
    let paused = thread.spawn(move || run_stalled_member(seed, ready, &resumed)).expect("a thread");
    let still = still.await.expect("it has started");
    for _ in 0..40 {
        let mut requests = JoinSet::new();
        for _ in 0..50 {
            let swim = asking.swim.clone();
            requests.spawn(async move {
                let request = swim.request(still, "job", [7; 1_000]);
                let given_up = time::timeout(Duration::from_millis(20), request).await;
                assert!(given_up.is_err(), "{given_up:?}");
            });
        }
        while let Some(request) = requests.join_next().await {
            request.expect("capacity");
        }
    }
    let response = completes("the answer", asking.swim.request(working.id(), "job", "")).await;
    assert_eq!(response.as_deref(), Ok(&b"done"[..]));
    resume.send(()).expect("it waits");
    let arrived = tokio::task::spawn_blocking(|| paused.join()).await.expect("it ends");
    assert!(arrived.expect("no panic") < 50);
}

#[tokio::test(start_paused = true)]
async fn a_member_with_messages_does_not_start_on_datagrams_that_are_too_short_for_them() {
    let network = TestNetwork::new(1);
    let start = |max_datagram_len| {
        let mut config = Config::radio();
        config.max_datagram_len = max_datagram_len;
        Cluster::builder(network.builder("a").config(config)).start()
    };
    let error = start(MIN_DATAGRAM_LEN - 1).await.unwrap_err();
    assert!(matches!(error, StartError::DatagramTooShort), "{error}");
    start(MIN_DATAGRAM_LEN).await.unwrap();
}
