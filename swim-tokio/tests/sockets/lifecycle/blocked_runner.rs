//! A member whose runner is blocked steps down, and no other delay makes it do so for long.

use std::pin::{Pin, pin};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use swim_tokio::swim_protocol::layer::{Context as LayerContext, Layer};
use swim_tokio::swim_protocol::{Address, storage::Storage};
use swim_tokio::testing::TestNetwork;
use swim_tokio::unstable::SwimExt;
use swim_tokio::{Builder, Config, Event, Status, Swim, Update, WaitingFor, Warning};
use tokio::runtime::{self, Runtime};
use tokio::sync::watch;
use tokio::time::{self, Instant, sleep, timeout};

use crate::common::{DEADLINE, builder, completes, event, eventually, virtual_cluster};

const SECOND: Duration = Duration::from_secs(1);
const TOLERANCE: Duration = Config::lan().pause_tolerance;
const BLOCKED: Event<std::net::SocketAddr> =
    Event::Warning(Warning::NotSynchronized(WaitingFor::Runner));

/// Starts a member whose runner is not polled while the returned flag is set.
async fn start_blockable(builder: Builder) -> (Swim, watch::Sender<bool>) {
    let (swim, runner) = builder.build().await.unwrap();
    let (blocker, mut is_blocked) = watch::channel(false);
    tokio::spawn(async move {
        let mut running = pin!(runner.run());
        while is_blocked.wait_for(|is_blocked| !is_blocked).await.is_ok() {
            tokio::select! {
                biased;
                _ = is_blocked.changed() => {}
                _ = &mut running => return,
            }
        }
    });
    completes("the start", swim.wait_synchronized()).await.unwrap();
    (swim, blocker)
}

async fn join_blockable(config: Config) -> (Swim, watch::Sender<bool>) {
    join_blockable_with_peers(config).await.0
}

async fn join_blockable_with_peers(config: Config) -> ((Swim, watch::Sender<bool>), Vec<Swim>) {
    let network = TestNetwork::new(1);
    let peers = virtual_cluster(&network, 3).await;
    let member = start_blockable(network.builder("blocked").config(config).seed("m0")).await;
    sleep(10 * SECOND).await;
    (member, peers)
}

/// Stops the peers first, because simulating them for hours would be slow.
async fn sleep_without(peers: &[Swim], duration: Duration) {
    for peer in peers {
        peer.shutdown().await;
    }
    sleep(duration).await;
}

fn owns_keys(swim: &Swim) -> bool {
    let watch = swim.watch(|_| true);
    (0..100_u8).any(|key| watch.owner([key]).is_some_and(|owner| owner.id == swim.id()))
}

#[tokio::test(start_paused = true)]
async fn handles_and_watches_step_down_until_the_runner_resumes() {
    let (swim, blocker) = join_blockable(Config::lan()).await;
    let healthy = swim.watch(|_| true);
    let live = healthy.clone().with_suspected();
    for _ in 0..2 {
        blocker.send_replace(true);
        sleep(TOLERANCE).await;
        assert!(swim.is_synchronized() && owns_keys(&swim));
        assert_eq!(healthy.len(), 4);

        sleep(SECOND + SECOND / 10).await;
        assert_eq!(swim.waiting_for(), Some(WaitingFor::Runner));
        assert!(!swim.is_synchronized() && !owns_keys(&swim));
        assert_eq!((healthy.len(), live.len()), (3, 4));
        assert_eq!(swim.member(swim.id()).unwrap().status, Status::Suspect);
        assert_eq!(swim.members().iter().filter(|it| it.status == Status::Suspect).count(), 1);

        // By now the others have declared it dead.
        let without_it = live.wait_for(|members| members.len() == 3);
        timeout(TOLERANCE, without_it).await.expect("a suspect does not stay").unwrap();

        let mut synchronized = pin!(swim.wait_synchronized());
        timeout(60 * SECOND, &mut synchronized).await.unwrap_err();
        blocker.send_replace(false);
        let resumed_at = Instant::now();
        completes("the wait", synchronized).await.unwrap();
        assert_eq!(resumed_at.elapsed(), Duration::ZERO);
        assert!(healthy.list().iter().any(|member| member.id == swim.id()));
        assert!(live.list().iter().any(|member| member.id == swim.id()));
        sleep(300 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_futures_wake_when_the_runner_is_overdue_and_when_it_resumes() {
    let (swim, blocker) = join_blockable(Config::lan()).await;
    let (mut events, mut changes) = (swim.events(), swim.watch(|it| it.name() == Some("blocked")));
    let list = changes.clone();
    changes.take_changes();
    for _ in 0..2 {
        blocker.send_replace(true);
        let blocked_at = Instant::now();
        // Separate tasks, so that no future is polled because of another one's timer.
        let waiter = list.clone();
        let emptied = tokio::spawn(async move { waiter.wait_for(<[_]>::is_empty).await });
        let warned = tokio::spawn(async move { (event(&mut events, BLOCKED).await, events).1 });
        assert_eq!(completes("a removal", changes.changed()).await.unwrap().removed.len(), 1);
        completes("an empty list", emptied).await.unwrap().unwrap();
        events = warned.await.unwrap();
        assert!(blocked_at.elapsed() < TOLERANCE + SECOND + SECOND / 10);

        timeout(60 * SECOND, events.next()).await.expect_err("one warning is enough");
        blocker.send_replace(false);
        assert_eq!(completes("the return", changes.changed()).await.unwrap().added.len(), 1);
        sleep(300 * SECOND).await;
        changes.take_changes();
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_runner_does_not_step_down() {
    let (swim, blocker) = join_blockable(Config::lan()).await;
    for _ in 0..20 {
        blocker.send_replace(true);
        sleep(TOLERANCE - SECOND / 10).await;
        assert!(swim.is_synchronized());
        blocker.send_replace(false);
        sleep(Duration::from_millis(1)).await;
    }
}

/// That is also how a stopped process sees the time, and a suspended one on some systems.
#[tokio::test(start_paused = true)]
async fn a_jump_of_the_clock_causes_no_warning() {
    let (swim, _blocker) = join_blockable(Config::lan()).await;
    let mut events = swim.events();
    let warned = tokio::spawn(async move {
        while events.next().await != Some(Update::Event { event: BLOCKED, member: None }) {}
    });
    for _ in 0..10 {
        time::advance(3_600 * SECOND).await;
        sleep(Duration::from_millis(1)).await;
        assert!(swim.is_synchronized());
        sleep(SECOND).await;
    }
    assert!(!warned.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_sleeping_member_is_not_overdue_before_it_has_to_wake() {
    let (swim, blocker) = join_blockable(Config::lan()).await;
    swim.sleep(600 * SECOND).await.unwrap();
    sleep(60 * SECOND).await;
    blocker.send_replace(true);
    sleep(500 * SECOND).await;
    assert!(swim.is_synchronized());
    sleep(60 * SECOND).await;
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Runner));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_left_or_stopped_keeps_saying_so() {
    let ((swim, blocker), peers) = join_blockable_with_peers(Config::lan()).await;
    swim.leave().await.unwrap();
    blocker.send_replace(true);
    sleep_without(&peers, 7_200 * SECOND).await;
    assert_eq!(swim.waiting_for(), Some(WaitingFor::Rejoin));
    assert_eq!(swim.member(swim.id()).unwrap().status, Status::Left);
    completes("the wait", swim.wait_synchronized()).await.unwrap_err();

    let mut events = swim.events();
    drop(blocker);
    swim.closed().await;
    assert_eq!(events.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn the_shortest_and_the_longest_tolerance_work() {
    for tolerance in [Duration::from_millis(1), 3_600 * SECOND] {
        let config = Config::lan().with_pause_tolerance(tolerance);
        let ((swim, blocker), peers) = join_blockable_with_peers(config).await;
        // An ordinary timer can be this late.
        for _ in 0..200 {
            blocker.send_replace(true);
            sleep(Duration::from_millis(20)).await;
            assert!(swim.is_synchronized());
            blocker.send_replace(false);
            sleep(Duration::from_millis(1)).await;
        }
        blocker.send_replace(true);
        sleep_without(&peers, tolerance + 2 * SECOND).await;
        assert!(!swim.is_synchronized());
    }
}

fn paused_runtime() -> Runtime {
    runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

#[test]
fn only_the_clock_of_the_members_runtime_counts() {
    let own = paused_runtime();
    let (swim, blocker) = own.block_on(join_blockable(Config::lan()));
    paused_runtime().block_on(async {
        sleep(3_600 * SECOND).await;
        assert!(swim.is_synchronized());
    });
    blocker.send_replace(true);
    own.block_on(async { sleep(2 * TOLERANCE).await });
    assert!(!swim.is_synchronized());
}

struct Signal(mpsc::Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}

#[test]
fn a_subscriber_outside_of_any_runtime_is_woken() {
    let own = paused_runtime();
    let (swim, blocker) = own.block_on(join_blockable(Config::lan()));
    blocker.send_replace(true);
    let (sender, woken) = mpsc::channel();
    let waker = Waker::from(Arc::new(Signal(sender)));
    let mut events = swim.events();
    let mut next = Box::pin(events.next());
    let update = loop {
        if let Poll::Ready(update) = Pin::new(&mut next).poll(&mut Context::from_waker(&waker)) {
            break update;
        }
        own.block_on(async { sleep(2 * TOLERANCE).await });
        woken.try_recv().expect("a timer has fired");
    };
    assert_eq!(update, Some(Update::Event { event: BLOCKED, member: None }));
}

/// Blocks its thread at the first timer after a member has changed, until the sender is dropped.
struct BlockingLayer {
    has_seen_change: bool,
    release: mpsc::Receiver<()>,
}

impl<A: Address, S: Storage> Layer<A, S> for BlockingLayer {
    fn handle_event(&mut self, _: &mut LayerContext<'_, A, S>, event: &Event<A>) {
        self.has_seen_change |= matches!(event, Event::MemberUpdated(_));
    }

    fn handle_timeout(&mut self, _: &mut LayerContext<'_, A, S>) {
        if self.has_seen_change {
            let _ = self.release.recv();
        }
    }
}

/// The runner has just woken the subscriber, which tokio then wants to run on the same thread.
#[test]
fn a_blocked_layer_does_not_keep_a_subscriber_on_the_same_runtime_from_waking() {
    let runtime = runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.unwrap();
    let (_unblock, release) = mpsc::channel();
    let (builder_a, _) = builder("a").add_layer(BlockingLayer { has_seen_change: false, release });
    let swim = runtime.block_on(builder_a.start()).unwrap();
    let (sender, warned) = mpsc::channel();
    let mut events = swim.events();
    runtime.spawn(async move {
        event(&mut events, BLOCKED).await;
        sender.send(())
    });

    let peer = builder("b").seed(swim.address());
    let peer_runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
    peer_runtime.block_on(async {
        let peer = peer.start().await.unwrap();
        completes("the join", peer.wait_synchronized()).await.unwrap();
        eventually("it has the list", || swim.live_count() == 2 && !swim.is_syncing()).await;
        completes("its own wait", swim.wait_synchronized()).await.unwrap();
        peer.set_tag("load", "1").await.unwrap();
        eventually("it is blocked", || swim.waiting_for() == Some(WaitingFor::Runner)).await;
    });
    warned.recv_timeout(DEADLINE).expect("the subscriber wakes");
    assert!(!owns_keys(&swim));
}

/// The next timer of a sleeping member is far away.
#[test]
fn an_idle_runner_that_blocks_in_a_call_is_overdue() {
    let runtime = runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.unwrap().block_on(async {
        let (builder, layer) = builder("a").add_layer(());
        let swim = builder.start().await.unwrap();
        completes("the start", swim.wait_synchronized()).await.unwrap();
        swim.sleep(3_600 * SECOND).await.unwrap();
        let mut events = swim.events();
        let (unblock, release) = mpsc::channel::<()>();
        tokio::spawn(async move { layer.call(move |(), _| _ = release.recv()).await });
        event(&mut events, BLOCKED).await;
        drop(unblock);
        completes("the return", swim.wait_synchronized()).await.unwrap();
    });
}

#[test]
fn a_blocked_layer_does_not_block_the_thread_that_waits_for_its_output() {
    let runtime = runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.unwrap().block_on(async {
        let (builder, layer) = builder("a").add_layer(());
        let _swim = builder.start().await.unwrap();
        let ((unblock, release), (blocks, is_blocked)) = (mpsc::channel::<()>(), mpsc::channel());
        let caller = layer.clone();
        let block = move |(): &mut (), _: &mut LayerContext<'_, _, _>| {
            blocks.send(()).unwrap();
            _ = release.recv_timeout(DEADLINE);
        };
        tokio::spawn(async move { caller.call(block).await });
        is_blocked.recv_timeout(DEADLINE).unwrap();
        let mut output = Box::pin(layer.wait_for(|()| Some(())));
        assert!(output.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(unblock);
        completes("the output", output).await.unwrap();
    });
}
