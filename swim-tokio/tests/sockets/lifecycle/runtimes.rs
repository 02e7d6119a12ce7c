//! A runner on another runtime than the one that has built it.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::common::{Peer, builder, completes};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn a_runner_outlives_the_runtime_that_has_built_it() {
    let (swim, runner) = runtime().block_on(builder("a").build()).unwrap();
    runtime().block_on(async {
        let task = tokio::spawn(runner.run());
        let peer = Peer::named("b").await;
        assert_eq!(completes("the join", peer.swim.join([swim.local_addr()])).await, Ok(swim.id()));
        assert_eq!(swim.socket_stats().receive_errors, 0);
        swim.shutdown().await;
        task.await.unwrap().unwrap();
    });
}

#[test]
fn a_socket_whose_runtime_is_gone_stops_the_member_with_an_error() {
    let (swim, run) = runtime().block_on(async {
        let (swim, runner) = builder("a").build().await.unwrap();
        let mut run = Box::pin(runner.run());
        timeout(Duration::from_millis(10), &mut run).await.unwrap_err();
        (swim, run)
    });
    runtime().block_on(completes("the runner", run)).unwrap_err();
    assert!(swim.is_closed());
}
