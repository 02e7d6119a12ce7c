//! Shutdown stops every task and leaves nothing open.

use std::net::SocketAddr;

use swim_tokio::error::{CallError, Closed};
use swim_tokio::testing::TestNetwork;
use tokio::runtime::Handle;

use crate::common::{Peer, builder, cluster, completes, eventually};

fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

#[tokio::test]
async fn shutdown_stops_every_task_and_frees_the_port() {
    let tasks_before = tasks();
    let peer = Peer::named("alone").await;
    assert!(tasks() > tasks_before, "a runner");

    completes("shutdown", peer.swim.shutdown()).await;
    completes("the runner", peer.task).await.expect("it did not panic");
    assert_eq!(tasks(), tasks_before);
    Peer::start(builder("next").bind(peer.swim.local_addr())).await;
}

#[tokio::test]
async fn commands_after_shutdown_return_an_error() {
    let peer = Peer::named("alone").await;
    completes("shutdown", peer.swim.shutdown()).await;
    assert_eq!(peer.swim.leave().await, Err(CallError::Closed));
    assert_eq!(peer.swim.snapshot().await, Err(Closed));
    assert_eq!(peer.swim.set_metadata(Vec::new()).await, Err(CallError::Closed));
    completes("shutdown again", peer.swim.shutdown()).await;
    assert_eq!(peer.swim.members().len(), 1, "the last view stays");
}

#[tokio::test]
async fn a_dropped_runner_stops_the_member() {
    let peer = Peer::named("alone").await;
    peer.task.abort();
    assert!(completes("the runner", peer.task).await.expect_err("aborted").is_cancelled());
    assert_eq!(peer.swim.leave().await, Err(CallError::Closed));
    completes("shutdown", peer.swim.shutdown()).await;
    let bind: SocketAddr = peer.swim.local_addr();
    let is_free = async {
        while builder("next").bind(bind).build().await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    completes("the port", is_free).await;
}

#[tokio::test]
async fn a_departed_member_stops_with_its_last_handle() {
    let peer = Peer::named("alone").await;
    completes("leave", peer.swim.leave()).await.expect("it runs");
    let clone = peer.swim.clone();
    drop(peer.swim);
    assert!(clone.snapshot().await.is_ok(), "a handle is left");
    drop(clone);
    completes("the runner", peer.task).await.expect("it did not panic");
}

#[tokio::test]
async fn a_member_without_handles_keeps_running() {
    let mut peers = cluster(2).await;
    let silent = peers.pop().expect("two");
    let id = silent.id();
    drop(silent.swim);
    let seed = &peers[0];
    let newcomer = Peer::named("newcomer").await;
    newcomer.join(seed).await;
    eventually("it answers still", || {
        newcomer.swim.member(id).is_some_and(|member| member.status.is_live())
    })
    .await;
    assert!(!silent.task.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_stopped_member_is_not_synchronized_and_owns_no_key() {
    for cause in ["shutdown", "abort", "panic"] {
        let builder = TestNetwork::new(1).builder("a");
        let (builder, layer) = builder.add_layer(());
        let Peer { swim, task } = Peer::start(builder).await;
        swim.wait_synchronized().await.unwrap();
        let members = swim.watch(|_| true).with_suspected();
        assert!(members.owner("key").is_some());
        assert!(!swim.is_closed());
        match cause {
            "shutdown" => swim.shutdown().await,
            "abort" => task.abort(),
            _ => assert_eq!(layer.call::<()>(|_, _| panic!("on purpose")).await, Err(Closed)),
        }
        completes(cause, swim.closed()).await;
        assert!(swim.is_closed(), "{cause}");
        assert!(!swim.is_synchronized(), "{cause}");
        assert_eq!(swim.wait_synchronized().await, Err(CallError::Closed), "{cause}");
        assert_eq!(members.owner("key"), None, "{cause}");
        assert_eq!(layer.wait_for(|()| Some(())).await, Err(Closed), "{cause}");
    }
}
