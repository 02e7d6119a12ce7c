//! A gateway that balances requests over the healthy backends with `tower::balance`.
//!
//! ```text
//! cargo run -p swim-tokio --example balancer -- gateway g 127.0.0.1:7000
//! cargo run -p swim-tokio --example balancer -- backend a 127.0.0.1:7001 127.0.0.1:7000
//! cargo run -p swim-tokio --example balancer -- backend b 127.0.0.1:7002 127.0.0.1:7000
//! ```
//!
//! A backend responds with its name, on the TCP port that has the number of its UDP port. Stop one
//! with Ctrl-C and start it again: no request fails.
//!
//! A copy needs `futures-util`, and `tower` with the features `balance` and `util`.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use swim_tokio::{MemberWatch, NodeId, Swim};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tower::balance::p2c::Balance;
use tower::discover::Change;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::{BoxError, Service, ServiceExt, service_fn};

/// How long a backend keeps serving after its leave, which one member has acked, until the news has
/// reached every gateway.
const DRAIN_TIME: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [role, name, bind, seeds @ ..] = &arguments[..] else {
        return Err("usage: balancer gateway|backend NAME IP:PORT [SEED]...".into());
    };
    let builder = Swim::builder(name).label("balancer").bind(bind).tag("role", role).seeds(seeds);
    if role == "backend" {
        // Listen first, because requests arrive as soon as the member has joined.
        tokio::spawn(serve(TcpListener::bind(bind).await?, name.clone()));
        let swim = builder.start().await?;
        tokio::signal::ctrl_c().await?;
        return drain(&swim).await;
    }
    let swim = builder.start().await?;
    let mut backends = balance(&swim, |address| service_fn(move |()| request(address)));
    loop {
        // This waits while there is no backend.
        let response = backends.ready().await?.call(());
        println!("{:?}", timeout(Duration::from_secs(1), response).await);
        sleep(Duration::from_millis(200)).await;
    }
}

/// Returns a service that sends each request to the less loaded of two healthy backends.
fn balance<S, R, C>(
    swim: &Swim,
    connect: C,
) -> impl Service<R, Response = S::Response, Error = BoxError> + use<S, R, C>
where
    S: Service<R, Error: Into<BoxError>>,
    C: Fn(SocketAddr) -> S,
{
    let backends = discover(swim.watch(|member| member.tag("role") == Some("backend")), connect);
    Balance::new(PendingRequestsDiscover::new(backends, CompleteOnResponse::default()))
}

/// Turns a watch into tower's `Discover`. A backend keeps its connections if only a tag changes.
fn discover<S>(
    watch: MemberWatch,
    connect: impl Fn(SocketAddr) -> S,
) -> impl Stream<Item = Result<Change<NodeId, S>, Infallible>> + Unpin {
    watch.into_stream().flat_map(move |changes| {
        let replaced = changes.changed.iter().zip(&changes.previous).filter_map(|(new, old)| {
            ((new.address, new.generation) != (old.address, old.generation)).then_some(new)
        });
        let inserted = changes.added.iter().chain(replaced);
        let inserted = inserted.filter_map(|it| Some(Change::Insert(it.id, connect(it.address?))));
        let removed = changes.removed.iter().map(|member| Change::Remove(member.id));
        stream::iter(Vec::from_iter(removed.chain(inserted).map(Ok)))
    })
}

async fn drain(swim: &Swim) -> Result<(), BoxError> {
    swim.leave().await?;
    sleep(DRAIN_TIME).await;
    Ok(())
}

async fn serve(listener: TcpListener, name: String) {
    loop {
        if let Ok((mut connection, _)) = listener.accept().await {
            // The gateway reports a failure.
            let _ = connection.write_all(name.as_bytes()).await;
        }
    }
}

async fn request(backend: SocketAddr) -> std::io::Result<String> {
    let mut response = String::new();
    TcpStream::connect(backend).await?.read_to_string(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::{Arc, Mutex};

    use swim_tokio::testing::TestNetwork;

    use super::*;

    /// Replaces three backends one by one under 100 requests a second, and returns the number of
    /// failed requests and the processes that have responded.
    async fn roll_out(seed: u64, drains: bool) -> (usize, BTreeSet<String>) {
        let network = TestNetwork::new(seed);
        network.set_loss(0.02);
        let gateway = network.builder("gateway").start().await.unwrap();
        let listening = Arc::new(Mutex::new(BTreeMap::new()));
        let start = async |name: &str| {
            let builder = network.builder(name).tag("role", "backend").seed("gateway");
            listening.lock().unwrap().insert(network.address(name), name.to_owned());
            builder.start().await.unwrap()
        };
        let connect = |address| {
            let listening = Arc::clone(&listening);
            service_fn(move |()| {
                let response = listening.lock().unwrap().get(&address).cloned();
                std::future::ready(response.ok_or("connection refused"))
            })
        };
        let old = [start("old-1").await, start("old-2").await, start("old-3").await];
        let rollout = async {
            for (backend, successor) in old.iter().zip(["new-1", "new-2", "new-3"]) {
                sleep(Duration::from_secs(5)).await;
                if drains {
                    drain(backend).await.unwrap();
                }
                backend.shutdown().await;
                listening.lock().unwrap().remove(&backend.address());
                start(successor).await;
            }
            sleep(Duration::from_secs(5)).await;
        };
        let (mut backends, mut failures, mut responders) =
            (balance(&gateway, connect), 0, BTreeSet::new());
        let requests = async {
            loop {
                match backends.ready().await.unwrap().call(()).await {
                    Ok(name) => _ = responders.insert(name),
                    Err(_) => failures += 1,
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            () = rollout => {}
            () = requests => {}
        }
        (failures, responders)
    }

    #[tokio::test(start_paused = true)]
    async fn a_rollout_loses_no_request() {
        for seed in 0..10 {
            let (failures, responders) = roll_out(seed, true).await;
            assert_eq!((failures, responders.len()), (0, 6), "seed {seed}: {responders:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rollout_of_crashes_loses_requests() {
        assert!(roll_out(0, false).await.0 > 0);
    }
}
