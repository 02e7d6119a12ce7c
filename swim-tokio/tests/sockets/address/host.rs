//! Hosts with unusual addresses. Each test runs again in a network namespace of its own, which
//! needs `unshare`, `ip` and `strace`.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;
use std::{env, iter, thread};

use swim_tokio::{Builder, Swim};
use tokio::time::sleep;

use crate::common::completes;

/// In the namespace, this variable names the log of the sockets that the test has opened.
const TRACE_VARIABLE: &str = "SWIM_SOCKET_TRACE";
const SERVICE_ADDRESS: &str = "10.96.0.1";
const GLOBAL_SEED: &str = "[2606:4700:0:1::1]:7946";
const WAIT: Duration = Duration::from_secs(4);

/// A LAN with a global IPv6 prefix, an interface without carrier, and a service address on an
/// interface that is down, as with IPVS.
const HOST: &str = r#"
    ip link add lan type veth peer name switch
    ip link add unplugged type veth
    ip address add 10.0.1.1/24 dev unplugged
    ip link add ipvs type bridge
    ip address add 10.0.0.1/24 dev lan
    ip address add 2606:4700:0:1::1/64 dev lan nodad
    ip address add 10.96.0.1/32 dev ipvs
    for link in lo lan switch unplugged; do ip link set $link up; done
    ip route add default via 10.0.0.254
    until ip link show lan | grep -q "state UP"; do sleep 0.1; done
    ulimit -n 256
    exec strace -f -e trace=socket -o "$SWIM_SOCKET_TRACE" "$@"
"#;

#[tokio::test]
#[ignore = "slow"]
async fn a_service_address_is_a_seed_and_is_not_advertised() {
    let Some(_) = enter_namespace() else { return };
    let swim = Swim::builder("a").bind("0.0.0.0:7946").seed(SERVICE_ADDRESS).start().await.unwrap();
    sleep(WAIT).await;
    assert!(swim.stats().joins_sent > 0);
    assert_eq!(swim.address().to_string(), "10.0.0.1:7946");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_recognizes_itself_as_its_seed_on_an_interface_without_carrier() {
    let Some(_) = enter_namespace() else { return };
    let swim = Swim::builder("a").bind("0.0.0.0:7946").seed("10.0.1.1").start().await.unwrap();
    sleep(WAIT).await;
    assert!(swim.is_synchronized());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_without_a_free_descriptor_keeps_allowing_its_subnet() {
    let Some(_) = enter_namespace() else { return };
    let swim = start_pair(Swim::builder("b")).await;
    let _files: Vec<_> = iter::from_fn(|| File::open("/dev/null").ok()).collect();
    let acked = swim.stats().probes_acked;
    // The host's addresses are read again after a minute.
    sleep(Duration::from_secs(70)).await;
    let stats = swim.stats();
    assert!(stats.probes_acked > acked && stats.probes_failed == 0, "{stats:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn idle_members_do_not_keep_listing_the_interfaces() {
    let Some(trace) = enter_namespace() else { return };
    start_pair(Swim::builder("b").seed(format!("{SERVICE_ADDRESS}:7947"))).await;
    let before = listings(&trace);
    sleep(WAIT).await;
    assert!(before > 0, "the trace shows listings");
    assert_eq!(listings(&trace), before);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_new_prefix_is_allowed_and_a_nonlocal_bind_makes_no_seed_local() {
    let Some(_) = enter_namespace() else { return };
    let swim = start_pair(Swim::builder("b")).await;
    let script = "ip address add 2606:4700:0:2::1/64 dev lan nodad
        echo 1 | tee /proc/sys/net/ipv[46]/ip_nonlocal_bind";
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success());
    let refused = swim.add_seeds(["10.0.0.2:7947", "[2606:4700:0:2::2]:7947"]).await;
    assert_eq!(refused.unwrap(), []);
}

/// Starts two members on wildcard addresses, which talk over the global prefix. Returns the second.
async fn start_pair(second: Builder) -> Swim {
    let first = Swim::builder("a").bind("[::]:7946").advertise(GLOBAL_SEED.parse().unwrap());
    first.start().await.unwrap();
    let swim = second.bind("[::]:7947").seed(GLOBAL_SEED).start().await.unwrap();
    completes("the join", swim.wait_synchronized()).await.unwrap();
    swim
}

fn listings(trace: &str) -> usize {
    fs::read_to_string(trace).unwrap().matches("AF_NETLINK").count()
}

/// Returns the path of the trace inside the namespace. Outside, runs the current test there.
pub(super) fn enter_namespace() -> Option<String> {
    let test = thread::current().name().expect("the name of the test").to_owned();
    let trace = format!("{}/{test}.trace", env!("CARGO_TARGET_TMPDIR"));
    let arguments = ["--net", "sh", "-ec", HOST, "sh"];
    swim_test_support::enter_namespaces(&arguments, TRACE_VARIABLE, &trace)
}
