//! Five members under turmoil, with a partition and a state entry.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use swim_cluster::Cluster;
use swim_tokio::Swim;
use swim_tokio::net::{Inbox, Transport};
use tokio::time::sleep;
use turmoil::net::UdpSocket;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const PORT: u16 = 7946;

/// The state of the hosts that the test observes.
#[derive(Default)]
struct Observed {
    members: BTreeMap<&'static str, Cluster>,
    log: Vec<String>,
}

#[test]
fn equal_seeds_give_identical_event_logs() {
    let logs = Vec::from_iter((0..10).map(event_log));
    for (seed, log) in (0..).zip(&logs) {
        assert_eq!(event_log(seed), *log, "seed {seed}");
    }
    assert!(logs.windows(2).all(|pair| pair[0] != pair[1]));
}

fn event_log(seed: u64) -> Vec<String> {
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + Duration::from_secs(1_800_000_000))
        .tick_duration(Duration::from_millis(10))
        .simulation_duration(Duration::from_secs(300))
        .build();
    let observed = Rc::new(RefCell::new(Observed::default()));
    for (number, name) in (0..).zip(NAMES) {
        let observed = Rc::clone(&observed);
        sim.host(name, move || run_member(name, seed << 8 | number, Rc::clone(&observed)));
    }
    sim.client("test", partition_and_heal(Rc::clone(&observed)));
    sim.run().unwrap();
    observed.take().log
}

async fn run_member(
    name: &'static str,
    seed: u64,
    observed: Rc<RefCell<Observed>>,
) -> turmoil::Result {
    let socket = Arc::new(UdpSocket::bind(("0.0.0.0", PORT)).await?);
    let (inbox, sender) = (Inbox::new(), Arc::clone(&socket));
    let send = move |packet: &[u8], to| sender.try_send_to(packet, to).map(drop);
    let member = Swim::builder(name)
        .bind((turmoil::lookup(name), PORT))
        .transport(Transport::new(inbox.clone(), send))
        .deterministic(seed, UNIX_EPOCH + turmoil::since_epoch().unwrap())
        .seed(SocketAddr::new(turmoil::lookup(NAMES[0]), PORT));
    let swim = Cluster::builder(member).start().await?;
    let (mut events, mut buffer) = (swim.events(), [0; 1_500]);
    observed.borrow_mut().members.insert(name, swim);
    loop {
        tokio::select! {
            biased;
            Some(event) = events.next() => {
                let line = format!("{:?} {name}: {event:?}", turmoil::elapsed());
                observed.borrow_mut().log.push(line);
            }
            Ok((len, from)) = socket.recv_from(&mut buffer) => inbox.deliver(from, &buffer[..len]),
        }
    }
}

async fn partition_and_heal(observed: Rc<RefCell<Observed>>) -> turmoil::Result {
    let links = || NAMES[..3].iter().flat_map(|&left| NAMES[3..].iter().map(move |&it| (left, it)));
    sleep(Duration::from_secs(10)).await;
    let members = Vec::from_iter(observed.borrow().members.values().cloned());
    let live_counts = || Vec::from_iter(members.iter().map(|swim| swim.live_count()));

    links().for_each(|(left, right)| turmoil::partition(left, right));
    sleep(Duration::from_secs(30)).await;
    assert_eq!(live_counts(), [3, 3, 3, 2, 2]);
    members[4].entries().set("flag", "on").await?;

    links().for_each(|(left, right)| turmoil::repair(left, right));
    sleep(Duration::from_secs(40)).await;
    assert_eq!(live_counts(), [5; 5]);
    let values = members
        .iter()
        .map(|swim| format!("{:?}", swim.entries().get(members[4].id(), "flag").unwrap()));
    observed.borrow_mut().log.extend(values);
    Ok(())
}
