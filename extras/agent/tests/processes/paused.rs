//! Responses from a machine's kernel distinguish a paused agent from a crashed machine. The
//! machines are network namespaces.

#![cfg(target_os = "linux")]

use std::thread;
use std::time::Duration;

use crate::network::{Agent, Machine, Network};

/// Far longer than the detection of a failure takes, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than a suspicion lasts when the host does not respond.
const PAUSE: Duration = Duration::from_secs(8);

/// Three observers and the agent `x` on `host`.
fn cluster(network: &Network, host: &Machine, prepare: impl Fn(&Machine)) -> ([Agent; 3], Agent) {
    let machines = [1, 2, 3].map(|it| network.machine(&format!("10.0.0.{it}/24")));
    machines.iter().for_each(prepare);
    let [a, b, c] = &machines;
    let join = ["--join", "10.0.0.1"];
    let observers = [a.agent("a", &[]), b.agent("b", &join), c.agent("c", &join)];
    let x = host.agent("x", &join);
    for observer in &observers {
        assert!(observer.wait_for_member("member_joined", "x", TIMEOUT).is_some());
    }
    // Until then, an agent may probe `x` for the first time.
    thread::sleep(Duration::from_secs(2));
    observers.iter().for_each(Agent::clear_events);
    (observers, x)
}

/// Whether the observers know that `x` has paused, when they suspect it.
fn has_paused(observers: &[Agent]) -> bool {
    let suspected =
        |it: &Agent| it.wait_for_member("member_suspected", "x", TIMEOUT).expect("a suspicion");
    observers.iter().any(|observer| suspected(observer)["paused"] == true)
}

fn is_declared_dead(observers: &[Agent]) -> bool {
    observers.iter().all(|it| it.wait_for_member("member_dead", "x", TIMEOUT).is_some())
}

#[test]
#[ignore = "slow"]
fn an_agent_that_pauses_for_eight_seconds_stays_a_member() {
    let Some(network) = Network::new() else { return };
    for firewall in ["", "reject with icmp type admin-prohibited"] {
        let host = network.machine("10.0.0.9/24");
        if !firewall.is_empty() {
            filter(&host, firewall);
        }
        let (observers, x) = cluster(&network, &host, |_| ());
        x.signal("-STOP");
        assert!(has_paused(&observers), "firewall: {firewall}");
        thread::sleep(PAUSE);
        x.signal("-CONT");
        for observer in &observers {
            assert!(observer.wait_for_member("member_recovered", "x", TIMEOUT).is_some());
            assert_eq!(observer.time_of("member_dead", "x"), None, "firewall: {firewall}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn behind_a_firewall_that_drops_packets_a_pause_looks_like_a_crash() {
    let Some(network) = Network::new() else { return };
    let host = network.machine("10.0.0.9/24");
    filter(&host, "drop");
    let (observers, x) = cluster(&network, &host, |_| ());
    x.signal("-STOP");
    assert!(!has_paused(&observers));
    assert!(is_declared_dead(&observers));
}

/// Rejects all packets but those to swim.
fn filter(host: &Machine, verdict: &str) {
    host.run(&format!(
        "nft add table ip filter
         nft add chain ip filter input '{{ type filter hook input priority 0; }}'
         nft add rule ip filter input udp dport 7946 accept
         nft add rule ip filter input ip protocol udp {verdict}"
    ));
}

/// The router responds on behalf of a crashed machine, but from a different address.
#[test]
#[ignore = "slow"]
fn a_router_that_rejects_packets_does_not_keep_a_crashed_machine_alive() {
    let Some(network) = Network::new() else { return };
    let router = network.machine("10.0.0.254/24");
    network.connect(&router, "eth1", "10.0.1.254/24");
    router.run("echo 1 > /proc/sys/net/ipv4/ip_forward");
    let host = network.machine("10.0.1.9/24");
    host.run("ip route add default via 10.0.1.254");
    let route = |machine: &Machine| machine.run("ip route add 10.0.1.0/24 via 10.0.0.254");
    let (observers, _x) = cluster(&network, &host, route);
    router.run(
        "nft add table ip filter
         nft add chain ip filter forward '{ type filter hook forward priority 0; }'
         nft add rule ip filter forward ip daddr 10.0.1.9 reject with icmp type host-unreachable",
    );
    host.power_off();
    assert!(!has_paused(&observers));
    assert!(is_declared_dead(&observers));
}
