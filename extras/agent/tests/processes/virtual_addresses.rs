//! Agents whose seed is the virtual address of a service, as in Docker Swarm and Kubernetes. Such
//! an address routes all packets from one source port to the same member.

use std::time::Duration;

use crate::network::{Agent, Machine, Network};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Routes the packets from `machine` to the service round-robin to these hosts, advancing with each
/// new source port.
fn route_service_to(machine: &Machine, hosts: &[u8]) {
    let targets = |prefix: &str| {
        let target = |(turn, host): (usize, &u8)| format!("{turn} : {prefix}{host}");
        hosts.iter().enumerate().map(target).collect::<Vec<_>>().join(", ")
    };
    let (v4, v6) = (targets("10.0.0."), targets("fd00::"));
    let turns = hosts.len();
    machine.run(&format!(
        "ip route add 10.96.0.10 dev eth0 && ip route add fd96::10 dev eth0
         nft add table inet nat
         nft add chain inet nat to '{{ type nat hook output priority -100; }}'
         nft add rule inet nat to ip daddr 10.96.0.10 \\
             dnat ip to numgen inc mod {turns} map '{{ {v4} }}'
         nft add rule inet nat to ip6 daddr fd96::10 \\
             dnat ip6 to numgen inc mod {turns} map '{{ {v6} }}'"
    ));
}

/// Starts an agent on each host. All have the same seed and options.
fn start(network: &Network, services: &[&[u8]], options: &[&str]) -> Vec<(Machine, Agent)> {
    let start = |(number, hosts): (usize, &&[u8])| {
        let host = number + 1;
        let machine = network.machine(&format!("10.0.0.{host}/24"));
        machine.run(&format!("ip address add fd00::{host}/64 dev eth0"));
        route_service_to(&machine, hosts);
        let agent = machine.agent(&format!("m{host}"), options);
        (machine, agent)
    };
    services.iter().enumerate().map(start).collect()
}

fn wait_until_joined(agents: &[(Machine, Agent)]) {
    for (_, agent) in agents {
        for (_, other) in agents.iter().filter(|(_, other)| other.name != agent.name) {
            let met = agent.wait_for_member("member_joined", &other.name, TIMEOUT);
            assert!(met.is_some(), "{} does not know {}", agent.name, other.name);
        }
    }
}

#[test]
fn an_agent_that_reaches_itself_through_its_seed_joins_the_others() {
    let Some(network) = Network::new() else { return };
    for seed in ["10.96.0.10", "[fd96::10]"] {
        let network_of_case = Network::new().expect("as before");
        let options = ["--bind", "[::]", "--join", seed];
        let agents = start(&network_of_case, &[&[2], &[1], &[3, 1]], &options);
        wait_until_joined(&agents);
    }
    // At first, both reach only themselves.
    let agents = start(&network, &[&[1, 1, 2], &[2, 2, 1]], &["--join", "10.96.0.10"]);
    wait_until_joined(&agents);
}

#[test]
fn an_agent_that_reaches_only_itself_through_its_seed_says_so() {
    let Some(network) = Network::new() else { return };
    let agents = start(&network, &[&[1]], &["--join", "10.96.0.10"]);
    let (_, agent) = &agents[0];
    assert!(agent.wait_for(TIMEOUT, |event| event["event"] == "seed_hairpin").is_some());
}

/// The kernel still routes packets from the usual source port to a member that is gone.
#[test]
fn an_agent_that_is_routed_to_a_former_member_joins_the_others() {
    let Some(network) = Network::new() else { return };
    let agents = start(&network, &[&[2], &[1], &[99, 1]], &["--join", "10.96.0.10"]);
    wait_until_joined(&agents);
}
