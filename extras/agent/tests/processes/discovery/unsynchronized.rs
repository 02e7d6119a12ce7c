//! An agent that has not synchronized passes no list as whole. Only DNS serves what it knows.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use simple_dns::{RCODE, TYPE};

use super::query_dns;
use crate::consul::Api;
use crate::launch::{free_address, member_address, text, wait, wait_until};
use crate::machine::Machine;

#[test]
#[ignore = "slow"]
fn an_agent_that_cannot_reach_its_cluster_returns_errors_instead_of_empty_answers() {
    let mut machine = Machine::new("cut-off");
    let (server, api) = (free_address(), Api(free_address()));
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let listeners = ["--dns", &server.to_string(), "--consul", &api.0.to_string()];
    machine.start("lb", &[&listeners[..], &["--join", &seed]].concat());
    machine.output(&["service", "add", "own:1 no-check"]);
    let dns = |name: &str, kind| query_dns(server, &format!("{name}.swim.internal"), kind);
    let get = |path: &str| api.call(&format!("GET {path}"), "");

    // The agent waits 20 s for another member before it serves its own services.
    let deadline = Instant::now() + Duration::from_secs(60);
    while dns("own.service", TYPE::SRV).1 != ["1"] {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(100));
    }
    let names = [
        ("web.service", TYPE::A),
        ("_web._tcp", TYPE::SRV),
        ("blue.own.service", TYPE::A),
        ("web-1.node", TYPE::A),
        ("10-0-0-7.addr", TYPE::A),
    ];
    let paths = [
        "health/service/web",
        "health/service/own",
        "catalog/service/own",
        "catalog/nodes",
        "health/service/own?tag=blue",
        "health/checks/web",
        "health/node/web-1",
        "health/state/critical",
        "health/state/any",
        "catalog/services",
        "catalog/service/own?node-meta=a:b",
        "catalog/services?node-meta=a:b",
        "catalog/nodes?node-meta=a:b",
        "catalog/node/web-1",
        "catalog/node-services/web-1",
    ];
    for (name, kind) in names {
        assert_eq!(dns(name, kind).0, RCODE::ServerFailure, "{name}");
    }
    for path in paths {
        assert_eq!(get(path).status, 500, "{path}");
    }
    machine.output(&["state", "set", "key=1"]);
    for list in
        [&["services"][..], &["services", "own"], &["state", "find", "key"], &["state", "b"]]
    {
        assert!(machine.failure(list, 1).contains(&seed), "{list:?}");
    }
    assert_eq!(machine.output(&["state", "lb"]), "lb  key = 1\nlb  service/own/1 = 1\n");
    for path in ["agent/services", "catalog/node/lb", "agent/members"] {
        assert_eq!(get(path).status, 200, "{path}");
    }
    assert!(text(&machine.swim(&["members"]).stderr).contains("may be partial"));
    assert!(machine.failure(&["why", "web"], 1).contains(&seed));
    assert!(machine.output(&["why", "own"]).contains("There may be more instances"));
    // An error for the other address family would make nginx discard the IPv4 address too.
    assert_eq!(dns("own.service", TYPE::AAAA), (RCODE::NoError, Vec::new()));

    machine.output(&["service", "remove", "own"]);
    machine.output(&["bootstrap"]);
    for (name, kind) in names {
        assert_eq!(dns(name, kind).0, RCODE::NameError, "{name}");
    }
    for path in paths {
        assert_eq!(get(path).status, 200, "{path}");
    }
    assert_eq!(machine.output(&["services", "web", "--json"]), "");
}

#[test]
fn the_first_agent_of_a_cluster_gives_empty_answers_within_seconds() {
    let mut machine = Machine::new("first");
    let address = member_address().to_string();
    let (servers, start) = ([free_address(), free_address()], Instant::now());
    machine.start("no-seed", &["--dns", &servers[0].to_string()]);
    machine.start_on(&address, "own-seed", &["--dns", &servers[1].to_string(), "--join", &address]);
    for server in servers {
        while query_dns(server, "web.service.swim.internal", TYPE::A).0 != RCODE::NameError {
            assert!(start.elapsed() < Duration::from_secs(15), "{server}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

#[test]
fn an_agent_without_seeds_denies_nothing_while_its_saved_members_do_not_respond() {
    let mut machine = Machine::new("saved-silent");
    let (server, data) = (free_address(), machine.runtime.join("data"));
    let options = ["--dns", &server.to_string(), "--data-dir", data.to_str().unwrap()];
    let seed = machine.start("web-1", &["--service", "web:1 no-check"]);
    machine.start("lb", &[&options[..], &["--join", &seed]].concat());
    machine.wait_for_members("lb", 2);
    machine.output(&["leave", "--agent", "lb"]);
    wait(&mut machine.agents[1]);
    machine.kill(0);
    let _silent = UdpSocket::bind(&seed).unwrap();

    // The first run notes that no member was alive, so the second one is ready within seconds.
    machine.start("lb", &options);
    machine.kill(2);
    machine.start("lb", &options);
    wait_until(|| machine.request("lb", "GET /readyz HTTP/1.0\r\n\r\n").contains(" 200 "));
    let web = || query_dns(server, "web.service.swim.internal", TYPE::A).0;
    assert_eq!(web(), RCODE::ServerFailure);
    assert!(machine.failure(&["why", "web", "--agent", "lb"], 1).contains("data directory"));
    machine.output(&["bootstrap", "--agent", "lb"]);
    assert_eq!(web(), RCODE::NameError);
}
