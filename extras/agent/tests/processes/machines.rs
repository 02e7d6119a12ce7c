//! Agents on several machines, each of which is a network namespace: the addresses that they
//! advertise, and what they report when an address is unreachable.

#![cfg(target_os = "linux")]

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::network::{Agent, Machine, Network};

/// Far longer than a join or the detection of a failure takes, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time until one of two agents with the same name gives it up.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to observe agents that should report no events.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// Maximum number of events about one member in this time.
const MAX_EVENTS: usize = 2;

/// A test case with its own network. The duration is the time for which agents are observed.
type Case = fn(&Network, Duration);

macro_rules! cases {
    ($($case:ident,)*) => { [$((stringify!($case), $case as Case)),*] };
}

const CASES: [(&str, Case); 18] = cases![
    machines_without_a_default_route_advertise_a_reachable_address,
    machines_with_ipv6_only_advertise_a_reachable_address,
    members_reach_each_other_at_link_local_addresses,
    a_machine_with_several_interfaces_advertises_the_one_towards_the_cluster,
    two_agents_on_one_machine_are_reachable_from_another_machine,
    an_agent_on_the_same_machine_does_not_replace_the_route_to_the_seed,
    a_machine_with_a_new_address_advertises_it,
    an_agent_with_a_wrong_advertised_address_is_rejected_with_the_reason,
    containers_with_the_same_inner_address_are_reachable_through_their_hosts,
    a_container_that_only_its_seed_can_reach_stays_out_and_reports_the_reason,
    an_isolated_agent_reports_that_it_cannot_detect_failures,
    an_agent_behind_a_rejecting_firewall_is_isolated_and_reports_no_exit,
    machines_that_may_bind_any_address_know_which_ones_they_have,
    an_agent_with_ipv6_only_joins_members_that_advertise_ipv4,
    an_agent_with_ipv4_only_joins_members_that_advertise_ipv6,
    agents_without_a_common_ip_version_stay_alive_through_relays_with_both,
    a_replacement_keeps_its_name_when_the_isolated_agent_returns,
    a_machine_and_its_clone_report_that_they_have_the_same_address,
];

#[test]
#[ignore = "slow"]
fn agents_on_several_machines_reach_each_other_or_report_the_reason() {
    run_in_parallel(QUIET_TIME);
}

#[test]
#[ignore = "takes more than a minute"]
fn nightly_agents_on_several_machines_report_few_events_in_a_minute() {
    run_in_parallel(Duration::from_secs(60));
}

/// Runs all cases in parallel, because most of the time they wait.
fn run_in_parallel(quiet: Duration) {
    if Network::new().is_none() {
        return;
    }
    thread::scope(|scope| {
        for (name, case) in CASES {
            let run = move || case(&Network::new().expect("as before"), quiet);
            thread::Builder::new().name(name.into()).spawn_scoped(scope, run).expect("a thread");
        }
    });
}

/// Waits until all agents see each other alive.
fn wait_until_joined(agents: &[&Agent]) {
    for agent in agents {
        for other in agents.iter().filter(|other| other.name != agent.name) {
            let met = agent.wait_for_member("member_joined", &other.name, TIMEOUT);
            assert!(met.is_some(), "{} does not know {}", agent.name, other.name);
        }
    }
}

/// Powers off a machine, and waits until the others have declared its agent dead.
fn power_off(machine: &Machine, gone: &str, others: &[&Agent]) {
    others.iter().for_each(|other| other.clear_events());
    machine.power_off();
    for other in others {
        let noticed = other.wait_for_member("member_dead", gone, TIMEOUT);
        assert!(noticed.is_some(), "{} does not declare {gone} dead", other.name);
    }
}

/// Observes agents for a while, and checks that they report few events about each other.
fn check_quiet(agents: &[&Agent], quiet: Duration) {
    let start = Instant::now();
    thread::sleep(quiet);
    for agent in agents {
        let events = agent.events_since(start);
        for other in agents {
            let about = |event: &&Value| event["name"] == *other.name;
            let count = events.iter().filter(about).count();
            assert!(
                count <= MAX_EVENTS,
                "{} reports {count} events about {}",
                agent.name,
                other.name
            );
        }
    }
}

/// Returns the address that `agent` last reported for a member.
fn address_of(member: &str, agent: &Agent) -> String {
    let events = agent.events();
    let last = events.iter().rfind(|event| event["name"] == member && event["address"].is_string());
    last.map(|event| event["address"].as_str().unwrap_or_default().to_owned()).unwrap_or_default()
}

fn machines_without_a_default_route_advertise_a_reachable_address(network: &Network, _: Duration) {
    let [a, b, c] = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let first = a.agent("a", &[]);
    let second = b.agent("b", &["--join", "10.0.0.1"]);
    let third = c.agent("c", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second, &third]);
    assert_eq!(address_of("a", &third), "10.0.0.1:7946");
    assert_eq!(address_of("b", &third), "10.0.0.2:7946");
    power_off(&c, "c", &[&first, &second]);
}

fn machines_with_ipv6_only_advertise_a_reachable_address(network: &Network, _: Duration) {
    let [a, b, c] = [1, 2, 3].map(|host| network.machine(&format!("fd00::{host}/64")));
    let first = a.agent("a", &["--bind", "[::]"]);
    let second = b.agent("b", &["--bind", "[::]", "--join", "[fd00::1]"]);
    let third = c.agent("c", &["--bind", "[::]", "--join", "[fd00::1]"]);
    wait_until_joined(&[&first, &second, &third]);
    assert_eq!(address_of("a", &third), "[fd00::1]:7946");
    power_off(&c, "c", &[&first, &second]);
}

/// Link-local addresses need a scope, and each machine has its own name for it.
fn members_reach_each_other_at_link_local_addresses(network: &Network, _: Duration) {
    let [a, c] = [1, 3].map(|host| network.machine(&format!("fe80::{host}/64")));
    let b = network.machine("fe80::9/64");
    // The index of this interface differs from those of the other machines.
    network.connect(&b, "eth1", "fe80::2/64");
    b.run("ip link set eth0 down");
    let first = a.agent("a", &["--bind", "[fe80::1%eth0]:7946"]);
    let second = b.agent("b", &["--bind", "[fe80::2%eth1]", "--join", "[fe80::1%eth1]:7946"]);
    let third = c.agent("c", &["--bind", "[::]", "--join", "[fe80::1%eth0]"]);
    wait_until_joined(&[&first, &second, &third]);
    power_off(&c, "c", &[&first, &second]);
}

/// The default route does not lead to the cluster.
fn a_machine_with_several_interfaces_advertises_the_one_towards_the_cluster(
    network: &Network,
    _: Duration,
) {
    let [a, b, c] = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let elsewhere = Network::new().expect("as before");
    for (machine, host) in [(&a, 1), (&b, 2), (&c, 3)] {
        elsewhere.connect(machine, "eth1", &format!("192.168.7.{host}/32"));
        machine.run("ip route add 192.168.7.254 dev eth1");
        machine.run("ip route add default via 192.168.7.254");
    }
    a.run("ip link set eth1 down");
    let first = a.agent("a", &[]);
    let second = b.agent("b", &["--join", "10.0.0.1"]);
    let third = c.agent("c", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second, &third]);
    assert_eq!(address_of("c", &first), "10.0.0.3:7946");
    power_off(&c, "c", &[&first, &second]);
}

/// The two agents know each other by loopback addresses, which the third one cannot use.
fn two_agents_on_one_machine_are_reachable_from_another_machine(network: &Network, _: Duration) {
    let [a, b] = [1, 2].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let first = a.agent("a", &[]);
    let neighbor = a.agent("n", &["--bind", "0.0.0.0:7947", "--join", "127.0.0.1"]);
    wait_until_joined(&[&first, &neighbor]);
    let other = b.agent("b", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &neighbor, &other]);
    assert_eq!(address_of("n", &other), "10.0.0.1:7947");
    let loopback = |event: &Value| event.to_string().contains("127.0.0.1");
    assert!(
        other.wait_for(Duration::ZERO, loopback).is_none(),
        "it must not learn a loopback address"
    );
    power_off(&b, "b", &[&first, &neighbor]);
}

fn an_agent_on_the_same_machine_does_not_replace_the_route_to_the_seed(
    network: &Network,
    _: Duration,
) {
    let [a, b] = [1, 2].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let elsewhere = Network::new().expect("as before");
    elsewhere.connect(&b, "eth1", "192.168.7.2/24");
    b.run("ip route add default dev eth1");
    let first = b.agent("b", &["--join", "10.0.0.1"]);
    let neighbor = b.agent("n", &["--bind", "0.0.0.0:7947", "--join", "127.0.0.1"]);
    wait_until_joined(&[&first, &neighbor]);
    assert!(neighbor.wait_for(TIMEOUT, |event| event["address"] == "10.0.0.2:7946").is_some());
    // The first record can have that address, if the neighbor joins before the seed is looked up.
    let moved = neighbor.wait_for(QUIET_TIME, |event| {
        event["address"] == "192.168.7.2:7946" && event["incarnation"] != 0
    });
    assert_eq!(moved, None);
    wait_until_joined(&[&a.agent("a", &[]), &first, &neighbor]);
}

fn a_machine_with_a_new_address_advertises_it(network: &Network, quiet: Duration) {
    let [a, b, c] = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let first = a.agent("a", &[]);
    let second = b.agent("b", &["--join", "10.0.0.1"]);
    let third = c.agent("c", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second, &third]);
    c.run("ip address del 10.0.0.3/24 dev eth0 && ip address add 10.0.0.33/24 dev eth0");
    for other in [&first, &second] {
        let moved = |event: &Value| event["name"] == "c" && event["address"] == "10.0.0.33:7946";
        assert!(other.wait_for(TIMEOUT, moved).is_some(), "{} does not know it", other.name);
    }
    check_quiet(&[&first, &second, &third], quiet);
    power_off(&c, "c", &[&first, &second]);
}

/// The agent reports the reason once. The members report nothing.
fn an_agent_with_a_wrong_advertised_address_is_rejected_with_the_reason(
    network: &Network,
    quiet: Duration,
) {
    let [a, b, c, d] = [1, 2, 3, 4].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let first = a.agent("a", &[]);
    let second = b.agent("b", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second]);
    let start = Instant::now();
    // No agent listens at the first address. Another member listens at the second one.
    let wrong = [(&c, "10.0.0.99:7946", "10.0.0.3:7946"), (&d, "10.0.0.2:7946", "10.0.0.4:7946")];
    let refused = wrong.map(|(machine, advertised, observed)| {
        let agent = machine.agent(observed, &["--join", "10.0.0.1", "--advertise", advertised]);
        let told = agent.wait_for(TIMEOUT, |event| event["event"] == "address_unreachable");
        let told = told.expect("it reports the reason");
        assert_eq!(
            (&told["advertised"], &told["observed"]),
            (&advertised.into(), &observed.into())
        );
        agent
    });
    thread::sleep(quiet);
    assert_eq!(first.events_since(start).len(), 0);
    assert_eq!(second.events_since(start).len(), 0);
    for agent in refused {
        assert_eq!(agent.events().len(), 3, "that it listens, why it is rejected, and its wait");
    }
}

/// At first, both advertise the same address.
fn containers_with_the_same_inner_address_are_reachable_through_their_hosts(
    network: &Network,
    quiet: Duration,
) {
    let [a, b, c] = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let [x, y] = [&a, &b].map(|host| host.container("172.17.0.2", "172.17.0.1", &[7946]));
    let first = x.agent("x", &[]);
    let second = y.agent("y", &["--join", "10.0.0.1"]);
    let third = c.agent("c", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second, &third]);
    // The seed sends no join request, so it learns its address only once it has been suspected.
    for other in [&second, &third] {
        let moved = |event: &Value| event["name"] == "x" && event["address"] == "10.0.0.1:7946";
        assert!(other.wait_for(TIMEOUT, moved).is_some(), "{} does not know it", other.name);
    }
    assert_eq!(address_of("y", &third), "10.0.0.2:7946");
    check_quiet(&[&first, &second, &third], quiet);
    power_off(&b, "y", &[&first, &third]);
}

/// The host's published port still forwards to the address of the previous container.
fn a_container_that_only_its_seed_can_reach_stays_out_and_reports_the_reason(
    network: &Network,
    quiet: Duration,
) {
    let [a, b, host] = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let container = host.container("172.17.0.2", "172.17.0.1", &[7946]);
    let first = a.agent("a", &[]);
    let second = b.agent("b", &["--join", "10.0.0.1"]);
    let former = container.agent("x", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second, &former]);
    assert_eq!(address_of("x", &second), "10.0.0.3:7946");
    drop(former);
    container.run("ip address flush dev eth0 && ip address add 172.17.0.3/24 dev eth0");
    container.run("ip route add default via 172.17.0.1");

    let advertise = ["--join", "10.0.0.1", "--advertise", "10.0.0.3"];
    let unreachable = |event: &Value| event["event"] == "address_unreachable";
    let refused = container.agent("x", &advertise);
    assert!(refused.wait_for(TIMEOUT, unreachable).is_some(), "it does not report the reason");
    drop(refused);

    // The source port of its packets belongs to the NAT flow to the seed.
    let start = Instant::now();
    let replacement = container.agent("x", &["--join", "10.0.0.1"]);
    assert!(replacement.wait_for(TIMEOUT, unreachable).is_some(), "it does not report the reason");
    thread::sleep(quiet);
    for other in [&first, &second] {
        for event in other.events_since(start) {
            let is_admitted =
                event["event"] == "member_joined" || event["event"] == "member_restarted";
            assert!(!is_admitted, "{}: {event}", other.name);
        }
    }
}

fn an_agent_with_ipv6_only_joins_members_that_advertise_ipv4(network: &Network, quiet: Duration) {
    join_with_one_version(network, quiet, ["10.0.0.1", "fd00::9/64", "[::]", "[fd00::1]"]);
}

fn an_agent_with_ipv4_only_joins_members_that_advertise_ipv6(network: &Network, quiet: Duration) {
    join_with_one_version(network, quiet, ["[fd00::1]", "10.0.0.9/24", "0.0.0.0", "10.0.0.1"]);
}

/// Four members have both IP versions, and one member has only one.
fn join_with_one_version(
    network: &Network,
    quiet: Duration,
    [seed, lone_address, lone_bind, lone_seed]: [&str; 4],
) {
    let machines = [1, 2, 3, 4].map(|host| {
        let machine = network.machine(&format!("10.0.0.{host}/24"));
        machine.run(&format!("ip address add fd00::{host}/64 dev eth0"));
        machine
    });
    let lone = network.machine(lone_address);
    let [a, b, c, d] = &machines;
    let join = ["--bind", "[::]", "--join", seed];
    let first = a.agent("a", &join[..2]);
    let [second, crashing] = [b.agent("b", &join), c.agent("c", &join)];
    wait_until_joined(&[&first, &second, &crashing]);
    let mut one = lone.agent("one", &["--bind", lone_bind, "--join", lone_seed]);
    let late = d.agent("d", &join);
    wait_until_joined(&[&first, &second, &crashing, &one, &late]);
    let other_version = if lone_bind == "[::]" { "10.0.0.2:7946" } else { "[fd00::2]:7946" };
    assert_eq!(address_of("b", &one), other_version);
    check_quiet(&[&first, &second, &crashing, &one, &late], quiet);
    let is_error =
        |event: &Value| event["event"] == "all_probes_failing" || !event["observed"].is_null();
    assert_eq!(one.wait_for(Duration::ZERO, is_error), None);

    drop(crashing);
    assert!(
        one.wait_for_member("member_dead", "c", TIMEOUT).is_some(),
        "it does not detect a crash"
    );
    power_off(d, "d", &[&first, &second, &one]);
    one.signal("-TERM");
    assert!(one.wait_for_exit(TIMEOUT).is_some_and(|status| status.success()));
    for other in [&first, &second] {
        let left = other.wait_for_member("member_left", "one", TIMEOUT);
        assert!(left.is_some(), "{} does not report that it left", other.name);
    }
}

fn agents_without_a_common_ip_version_stay_alive_through_relays_with_both(
    network: &Network,
    quiet: Duration,
) {
    let [a, b] = [1, 2].map(|host| {
        let machine = network.machine(&format!("10.0.0.{host}/24"));
        machine.run(&format!("ip address add fd00::{host}/64 dev eth0"));
        machine
    });
    let (v4, v6) = (network.machine("10.0.0.4/24"), network.machine("fd00::6/64"));
    let first = a.agent("a", &["--bind", "[::]"]);
    let second = b.agent("b", &["--bind", "[::]", "--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second]);
    let four = v4.agent("four", &["--join", "10.0.0.1"]);
    let six = v6.agent("six", &["--bind", "[::]", "--join", "[fd00::1]"]);
    wait_until_joined(&[&first, &second, &four, &six]);
    check_quiet(&[&first, &second, &four, &six], quiet);
    power_off(&v4, "four", &[&first, &second, &six]);
}

fn an_isolated_agent_reports_that_it_cannot_detect_failures(network: &Network, _: Duration) {
    let [a, b, c] = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let first = a.agent("a", &[]);
    let second = b.agent("b", &["--join", "10.0.0.1"]);
    let third = c.agent("c", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second, &third]);
    third.clear_events();
    network.disconnect(&c);
    assert!(third.wait_for(TIMEOUT, |event| event["event"] == "all_probes_failing").is_some());
    assert_eq!(third.events().len(), 1, "it suspects no member");
}

fn an_agent_behind_a_rejecting_firewall_is_isolated_and_reports_no_exit(
    network: &Network,
    _: Duration,
) {
    let [a, b, c] = [1, 2, 3].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let first = a.agent("a", &[]);
    let second = b.agent("b", &["--join", "10.0.0.1"]);
    let third = c.agent("c", &["--join", "10.0.0.1"]);
    wait_until_joined(&[&first, &second, &third]);
    let chains = ["input", "output"].map(|hook| {
        let chain = format!("type filter hook {hook} priority 0; udp dport 7946 reject;");
        format!("add chain ip f {hook} {{ {chain} }}")
    });
    c.run(&format!("nft 'add table ip f; {}'", chains.join("; ")));
    let is_outcome = |event: &Value| event["event"] == "isolated" || event["cause"] == "exit";
    assert_eq!(third.wait_for(TIMEOUT, is_outcome).expect("an outcome")["event"], "isolated");
}

fn a_machine_and_its_clone_report_that_they_have_the_same_address(network: &Network, _: Duration) {
    let hosts = [1, 2, 9, 9].map(|host| network.machine(&format!("10.0.0.{host}/24")));
    let [a, b, original, clone] = &hosts;
    for machine in [original, clone] {
        machine.run("ip link set eth0 address 02:00:00:00:00:09");
    }
    let join = ["--join", "10.0.0.1"];
    let (first, second) = (a.agent("a", &[]), b.agent("b", &join));
    let original = original.agent("vm", &join);
    wait_until_joined(&[&first, &second, &original]);
    let clone = clone.agent("vm", &join);
    let conflicts = [&original, &clone].map(|agent| {
        agent.wait_for(2 * TIMEOUT, |event| event["event"] == "conflict").expect("a conflict")
    });
    assert_ne!(conflicts[0]["won"], conflicts[1]["won"]);
    assert!(conflicts.iter().all(|it| it["same_address"] == true), "{conflicts:?}");
}

/// Hosts for keepalived or HAProxy often have this setting.
fn machines_that_may_bind_any_address_know_which_ones_they_have(network: &Network, _: Duration) {
    let [a, b] = [1, 2].map(|host| network.machine(&format!("fd00::{host}/64")));
    for machine in [&a, &b] {
        machine.run("echo 1 >/proc/sys/net/ipv6/ip_nonlocal_bind");
    }
    let args = ["--bind", "[::]", "--join", "[fd00::1]", "--join", "[fd00::2]"];
    let first = a.agent("a", &args);
    let second = b.agent("b", &args);
    wait_until_joined(&[&first, &second]);
    b.run("ip address del fd00::2/64 dev eth0 && ip address add fd00::22/64 dev eth0 nodad");
    let moved = |event: &Value| event["name"] == "b" && event["address"] == "[fd00::22]:7946";
    assert!(first.wait_for(TIMEOUT, moved).is_some(), "the new address is not advertised");
}

fn a_replacement_keeps_its_name_when_the_isolated_agent_returns(network: &Network, _: Duration) {
    replace_isolated(network, Duration::from_secs(1));
}

#[test]
#[ignore = "takes minutes, and checks times"]
fn nightly_fifty_replacements_keep_their_names_after_partitions_of_any_length() {
    let run = |delay| Network::new().map_or(Duration::ZERO, |it| replace_isolated(&it, delay));
    for delay in [0, 1, 4, 8, 20].map(Duration::from_secs) {
        let taken = thread::scope(|scope| {
            let runs = [(); 10].map(|()| scope.spawn(move || run(delay)));
            runs.map(|run| run.join().unwrap())
        });
        println!("isolated for {delay:?} after the replacement: {taken:?}");
        assert!(taken.iter().all(|taken| *taken <= CONFLICT_TIMEOUT), "{delay:?}: {taken:?}");
    }
}

/// Isolates an agent, starts another one with the same name, and reconnects the first one after
/// `delay`. Returns the time from then until the first one lost its name.
fn replace_isolated(network: &Network, delay: Duration) -> Duration {
    let [a, b, c, d, e] = [1, 2, 3, 4, 5].map(|it| network.machine(&format!("10.0.0.{it}/24")));
    let seed = ["--join", "10.0.0.1"];
    let others = [a.agent("a", &[]), b.agent("b", &seed), c.agent("c", &seed)];
    let replaced = d.agent("x", &seed);
    wait_until_joined(&[&others[0], &others[1], &others[2], &replaced]);
    network.disconnect(&d);
    let replacement = e.agent("x", &seed);
    for other in &others {
        let moved = |event: &Value| event["name"] == "x" && event["address"] == "10.0.0.5:7946";
        assert!(other.wait_for(TIMEOUT, moved).is_some(), "{} does not know it", other.name);
    }
    thread::sleep(delay);
    let start = Instant::now();
    network.reconnect(&d);
    let has_lost = |event: &Value| event["event"] == "conflict" && event["won"] == false;
    assert!(replaced.wait_for(TIMEOUT, has_lost).is_some(), "it keeps its name");
    let taken = start.elapsed();
    assert_eq!(replacement.wait_for(Duration::ZERO, has_lost), None);
    for other in &others {
        assert_eq!(address_of("x", other), "10.0.0.5:7946");
        let events = other.events_since(start);
        assert!(events.is_empty(), "{events:?}");
    }
    taken
}
