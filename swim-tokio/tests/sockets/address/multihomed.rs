//! Hosts with two links. Each host is a thread with a network namespace of its own, and the test's
//! namespace has the bridges between them.

use std::future::pending;
use std::net::UdpSocket;
use std::process::{self, Command};
use std::thread;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use swim_tokio::encryption::{Key, KeyRing};
use swim_tokio::{Builder, Swim};
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::host::enter_namespace;
use crate::common::{DEADLINE, completes, eventually};

/// The links, by the index that their interface has on every host.
const LAN: u32 = 20;
const OTHER: u32 = 21;
/// Long enough for several checks of the routes.
const WAIT: Duration = Duration::from_secs(3);

/// The seed advertises its address on the other link, as it does if its first peer came from there.
#[tokio::test]
#[ignore = "slow"]
async fn a_member_keeps_the_address_from_which_it_reaches_its_seed() {
    let Some(_) = enter_namespace() else { return };
    let seed = Host::new("seed", &[(LAN, "10.1.0.1/24"), (OTHER, "10.2.0.1/24")]).await;
    let host = Host::new("host", &[(LAN, "10.1.0.2/24"), (OTHER, "10.2.0.2/24")]).await;
    seed.start(member("seed", "0.0.0.0:7946").advertise("10.2.0.1:0".parse().unwrap())).await;
    let swim = host.start(member("b", "0.0.0.0:7946").seed("10.1.0.1")).await;
    completes("the join", swim.wait_synchronized()).await.unwrap();
    sleep(WAIT).await;
    assert_eq!(swim.address().to_string(), "10.1.0.2:7946");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_key_hint_that_is_forwarded_over_another_link_moves_no_starting_member() {
    let Some(_) = enter_namespace() else { return };
    let peer = Host::new("peer", &[(LAN, "10.1.0.1/24")]).await;
    let host = Host::new("host", &[(LAN, "10.1.0.2/24"), (OTHER, "10.2.0.2/24")]).await;
    let outsider = Host::new("out", &[(LAN, "10.1.0.3/24"), (OTHER, "10.2.0.3/24")]).await;
    peer.start(member("peer", "10.1.0.1:7946")).await;
    let swim = host.start(member("b", "0.0.0.0:7946").seed("10.1.0.9")).await;

    let socket = outsider.run(|| UdpSocket::bind("0.0.0.0:0").unwrap()).await;
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    // The version, the flag for encryption and the default label, followed by an unknown key ID.
    let mut packet = [9; 128];
    packet[..6].copy_from_slice(&[1, 1, 0, 0, 0, 0]);
    socket.send_to(&packet, "10.1.0.1:7946").unwrap();
    let hint_len = socket.recv(&mut packet).unwrap();
    socket.send_to(&packet[..hint_len], "10.2.0.2:7946").unwrap();

    eventually("the hint is accepted", || swim.stats().packets_received > 0).await;
    // The reply comes after the runner has finished with the hint.
    swim.snapshot().await.unwrap();
    assert_eq!(swim.address().to_string(), "10.1.0.2:7946");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_first_peer_chooses_the_link_local_interface_and_an_outsider_does_not() {
    let Some(_) = enter_namespace() else { return };
    let peer = Host::new("peer", &[(LAN, "fe80::1/64")]).await;
    let host = Host::new("host", &[(OTHER, "fe80::3/64"), (LAN, "fe80::2/64")]).await;
    let outsider = Host::new("out", &[(OTHER, "fe80::4/64")]).await;
    let founder = host.start(member("founder", "[::]:7946")).await;

    let socket = outsider.run(|| UdpSocket::bind("[::]:0").unwrap()).await;
    socket.send_to(b"x", format!("[fe80::3%{OTHER}]:7946")).unwrap();
    eventually("the byte arrives", || {
        let stats = founder.stats();
        stats.rejected_version + stats.rejected_malformed > 0
    })
    .await;

    let joiner = peer.start(member("b", "[::]:7946").seed(format!("[fe80::2%{LAN}]"))).await;
    eventually("both are probed", || {
        founder.stats().probes_acked > 1 && joiner.stats().probes_acked > 1
    })
    .await;
    assert_eq!(founder.address().to_string(), "[fe80::2]:7946");
}

fn member(name: &str, bind: &str) -> Builder {
    Swim::builder(name).bind(bind).keys(KeyRing::new(Key::new([7; 32])))
}

/// The runtime of a thread that has its own network namespace.
struct Host(Handle);

impl Host {
    /// Creates a host with one address on each of `links`.
    async fn new(name: &str, links: &[(u32, &str)]) -> Self {
        let (sender, handle) = oneshot::channel();
        thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
            sender.send(runtime.handle().clone()).unwrap();
            runtime.block_on(pending::<()>());
        });
        let host = Self(handle.await.unwrap());
        host.run(|| shell("ip link set lo up")).await;
        for &(link, address) in links {
            host.connect(&format!("{name}{link}"), link, address).await;
        }
        host
    }

    /// Adds an interface whose other end is `port` on the bridge of `link`.
    async fn connect(&self, port: &str, link: u32, address: &str) {
        let test = process::id();
        // An IPv6 address would be unusable until duplicate address detection has ended.
        let flags = if address.contains(':') { "nodad" } else { "" };
        let script = format!(
            "ip link add eth{link} index {link} type veth peer name {port} netns {test}
            ip link set eth{link} addrgenmode none up
            ip address add {address} dev eth{link} {flags}"
        );
        self.run(move || shell(&script)).await;
        shell(&format!(
            "ip link | grep -q bridge{link}: || ip link add bridge{link} up type bridge
            ip link set {port} master bridge{link} up
            until ip -d link show {port} | grep -q 'state forwarding'; do sleep 0.1; done"
        ));
        let wait = format!("until ip link show eth{link} | grep -q 'state UP'; do sleep 0.1; done");
        self.run(move || shell(&wait)).await;
    }

    async fn start(&self, builder: Builder) -> Swim {
        self.0.spawn(builder.start()).await.unwrap().unwrap()
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.0.spawn(async { work() }).await.unwrap()
    }
}

/// Runs `script` in the network namespace of the current thread.
fn shell(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
}
