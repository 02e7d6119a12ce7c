//! Service discovery: health checks, DNS, and the web UI.

mod availability;
mod conformance;
mod outages;
mod unsynchronized;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, QCLASS, Question, RCODE, TYPE};

use crate::consul::Api;
use crate::launch::{TIMEOUT, free_address, json_lines, member_address, wait_until};
use crate::machine::{Machine, receive};

/// Queries a DNS server, and returns the response code and the ports or addresses in the answer.
pub fn query_dns(server: SocketAddr, name: &str, kind: TYPE) -> (RCODE, Vec<String>) {
    let mut request = Packet::new_query(7);
    let question = Name::new(name).unwrap();
    request.questions.push(Question::new(question, kind.into(), QCLASS::CLASS(CLASS::IN), false));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.send_to(&request.build_bytes_vec().unwrap(), server).unwrap();
    let mut answer = [0; 2_048];
    let len = receive(|| socket.recv(&mut answer));
    let answer = Packet::parse(&answer[..len]).unwrap();
    let records = answer.answers.iter().map(|record| match &record.rdata {
        RData::SRV(service) => service.port.to_string(),
        RData::A(address) => std::net::Ipv4Addr::from(address.address).to_string(),
        other => format!("{other:?}"),
    });
    (answer.rcode(), records.collect())
}

/// A new client replaces the oldest idle one.
#[test]
fn idle_clients_over_tcp_do_not_keep_others_waiting() {
    let mut machine = Machine::new("crowd");
    let server = free_address();
    machine.start("a", &["--dns", &server.to_string()]);
    let idle: Vec<_> = (0..200).map(|_| TcpStream::connect(server).unwrap()).collect();
    let start = Instant::now();
    let mut client = TcpStream::connect(server).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = Packet::new_query(7).build_bytes_vec().unwrap();
    client.write_all(&[&(request.len() as u16).to_be_bytes(), &request[..]].concat()).unwrap();
    client.read_exact(&mut [0; 14]).unwrap();
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
    drop(idle);
}

/// A load balancer would mistake a partial list for the complete one.
#[test]
fn an_agent_that_lacks_the_entries_of_others_responds_with_an_error() {
    let mut machine = Machine::new("incomplete");
    let (server, silent) = (free_address(), UdpSocket::bind("127.0.0.1:0").unwrap());
    let seed = silent.local_addr().unwrap().to_string();
    let web = ["--service", "web:1 no-check"];
    let dns = ["--dns", &server.to_string()];
    machine.start("late", &[&web[..], &dns[..], &["--join", &seed]].concat());
    for name in ["web.service", "x.service", "late.node", "x.node", "10-0-0-7.addr"] {
        let answer = query_dns(server, &format!("{name}.swim.internal"), TYPE::A);
        assert_eq!(answer, (RCODE::ServerFailure, Vec::new()), "{name}");
    }
    let error = machine.failure(&["services", "--agent", "late"], 1);
    assert!(
        error.contains("has not received the services of other members") && error.contains(&seed)
    );
    assert_eq!(query_dns(server, "127-0-0-1.addr.swim.internal", TYPE::A).1, ["127.0.0.1"]);
    assert_eq!(query_dns(server, "x.swim.internal", TYPE::A).0, RCODE::NameError);

    // The first member of a cluster has no entries to wait for.
    let server = free_address();
    machine.start("first", &[&web[..], &["--dns", &server.to_string()]].concat());
    assert_eq!(query_dns(server, "web.service.swim.internal", TYPE::SRV).1, ["1"]);
    assert_eq!(services(&machine, "first").len(), 1);
}

/// Attack: giving an arbitrary web server a name in the internal domain, so that browsers treat its
/// pages as internal.
#[test]
fn only_addresses_of_members_and_services_have_names() {
    let mut machine = Machine::new("addresses");
    let server = free_address();
    let services = ["--service", "db:10.0.0.7:5432 no-check", "--service", "x:10.0.0.8:1 tcp=:1"];
    machine.start("a", &[&["--dns", &server.to_string()], &services[..]].concat());
    for (ip, is_known) in
        [("127.0.0.1", true), ("10.0.0.7", true), ("10.0.0.8", true), ("203.0.113.7", false)]
    {
        let name = format!("{}.addr.swim.internal", ip.replace('.', "-"));
        let (code, addresses) = query_dns(server, &name, TYPE::A);
        assert_eq!(code, if is_known { RCODE::NoError } else { RCODE::NameError }, "{ip}");
        assert_eq!(addresses, if is_known { vec![ip] } else { vec![] });
    }
}

#[test]
fn names_exist_in_each_domain_and_answers_can_be_limited() {
    let mut machine = Machine::new("domains");
    let server = free_address();
    let services = ["127.0.0.1", "127.0.0.2"].map(|ip| format!("web:{ip}:80 no-check tag=http"));
    let domains = ["--dns-domain", "consul", "--dns-domain", "dc1.consul"];
    let options = ["--dns", &server.to_string(), "--dns-max-addresses", "1"];
    let services = ["--service", &services[0], "--service", &services[1]];
    machine.start("a", &[&options[..], &domains[..], &services[..]].concat());
    for domain in ["consul", "dc1.consul"] {
        for name in ["web", "_web._tcp", "_web._http", "http.web"] {
            let name = format!("{name}.service.{domain}");
            assert_eq!(query_dns(server, &name, TYPE::SRV).1.len(), 2, "{name}");
            assert_eq!(query_dns(server, &name, TYPE::A).1.len(), 1, "{name}");
        }
        let unknown = format!("_web._grpc.service.{domain}");
        assert_eq!(query_dns(server, &unknown, TYPE::SRV).0, RCODE::NameError);
    }
    assert_eq!(query_dns(server, "web.service.swim.internal", TYPE::A).0, RCODE::Refused);
}

fn services(machine: &Machine, agent: &str) -> Vec<Value> {
    json_lines(&machine.output(&["services", "--json", "--agent", agent]))
}

#[test]
fn a_service_is_found_by_name_while_it_is_healthy() {
    let mut machine = Machine::new("services");
    let server = free_address();
    let a = machine.start("a", &["--dns", &server.to_string()]);
    let listener = TcpListener::bind(member_address()).unwrap();
    let address = listener.local_addr().unwrap();
    let port = address.port().to_string();
    let offer = format!("web:{port} tag=blue interval=1h");
    machine.start("b", &["--join", &a, "--service", &offer]);

    let found = (RCODE::NoError, vec![port.clone()]);
    wait_until(|| query_dns(server, "web.service.swim.internal", TYPE::SRV) == found);
    for name in ["_web._tcp.service.swim.internal", "BLUE.web.service.swim.internal"] {
        assert_eq!(query_dns(server, name, TYPE::SRV), found, "{name}");
    }
    let loopback = (RCODE::NoError, vec!["127.0.0.1".to_owned()]);
    assert_eq!(query_dns(server, "web.service.swim.internal", TYPE::A), loopback);
    assert_eq!(query_dns(server, "b.node.swim.internal", TYPE::A), loopback);
    let unknown = (RCODE::NameError, Vec::new());
    for name in ["green.web.service.swim.internal", "x.node.swim.internal"] {
        // The query fails until the agent has the entries of all other members.
        let mut answer = query_dns(server, name, TYPE::A);
        while answer.0 == RCODE::ServerFailure {
            answer = query_dns(server, name, TYPE::A);
        }
        assert_eq!(answer, unknown, "{name}");
    }

    // The next check is an hour away.
    drop(listener);
    let none = (RCODE::NoError, Vec::new());
    wait_until(|| query_dns(server, "web.service.swim.internal", TYPE::A) == none);
    assert_eq!(services(&machine, "a")[0]["failing"], "connection refused");
    assert!(machine.output(&["why", "web", "--agent", "a"]).contains("on b: connection refused"));
    let _listener = TcpListener::bind(address).unwrap();
    wait_until(|| query_dns(server, "web.service.swim.internal", TYPE::SRV) == found);
    assert_eq!(services(&machine, "a")[0]["failing"], Value::Null);
}

#[test]
fn services_change_while_the_agent_runs_and_a_restart_keeps_them() {
    let mut machine = Machine::new("service-add");
    let data: PathBuf = machine.runtime.join("data");
    fs::create_dir_all(&data).unwrap();
    let data = data.to_str().unwrap().to_owned();
    let listener = TcpListener::bind(member_address()).unwrap();
    let port = listener.local_addr().unwrap().port();
    machine.start("a", &["--data-dir", &data]);
    machine.output(&["service", "add", &format!("db:{port}"), "tag=primary"]);
    machine.output(&["service", "add", "batch no-check"]);
    machine.output(&["service", "add", "web:1", "no-check"]);
    let added = services(&machine, "a");
    let names = |of: &[Value]| -> Vec<String> {
        of.iter().map(|it| it["service"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(&added), ["batch", "db", "web"]);
    assert_eq!((&added[1]["tags"][0], &added[1]["failing"]), (&"primary".into(), &Value::Null));
    machine.output(&["service", "remove", "web:1"]);
    machine.output(&["service", "remove", "batch"]);

    let script = ["service", "add", "x:1 script=touch x"];
    assert!(machine.failure(&script, 1).contains("only allowed in the agent's configuration"));
    assert!(machine.failure(&["service", "add", "A_b:1"], 1).contains("not a valid DNS label"));
    assert!(machine.failure(&["service", "remove", "web"], 1).contains("no service"));

    let state = ["state", "set", &format!("service/db/{port}=1")];
    assert!(machine.failure(&state, 1).contains("use `swim service`"));

    machine.restart_last("a", &["--data-dir", &data]);
    assert_eq!(names(&services(&machine, "a")), ["db"]);
    // The configuration takes precedence, now and later.
    machine.restart_last("a", &["--data-dir", &data, "--service", &format!("db:{port} tag=new")]);
    assert_eq!(services(&machine, "a")[0]["tags"][0], "new");
    assert!(machine.failure(&["service", "remove", "db"], 1).contains("change --service instead"));
    machine.restart_last("a", &["--data-dir", &data]);
    assert!(services(&machine, "a").is_empty());
}

#[test]
fn a_reload_replaces_a_service_that_a_command_has_added() {
    let mut machine = Machine::new("service-reload");
    let file = machine.runtime.join("settings.toml");
    fs::write(&file, "service = []\n").unwrap();
    machine.start("a", &["--config", file.to_str().unwrap()]);
    machine.output(&["service", "add", "web:1", "no-check", "tag=added"]);
    let tags = |machine: &Machine| -> Vec<Value> {
        services(machine, "a").iter().map(|it| it["tags"].clone()).collect()
    };
    for settings in ["web:1 no-check tag=new", "web:1 no-check tag=newer"] {
        fs::write(&file, format!("service = [{settings:?}]\n")).unwrap();
        kill_process(Pid::from_child(&machine.agents[0]), Signal::HUP).unwrap();
        let tag = settings.rsplit('=').next().unwrap();
        wait_until(|| tags(&machine) == [Value::from(vec![tag])]);
    }
    fs::write(&file, "service = []\n").unwrap();
    kill_process(Pid::from_child(&machine.agents[0]), Signal::HUP).unwrap();
    wait_until(|| tags(&machine).is_empty());
}

#[test]
fn dns_is_served_while_a_reload_waits_for_the_settings_file() {
    let mut machine = Machine::new("slow-reload");
    let server = free_address();
    let file = machine.runtime.join("settings.toml");
    fs::write(&file, "service = ['web:1 no-check']").unwrap();
    machine.start("a", &["--config", file.to_str().unwrap(), "--dns", &server.to_string()]);
    let ports = || query_dns(server, "web.service.swim.internal", TYPE::SRV).1;
    wait_until(|| ports() == ["1"]);
    // Reading a FIFO blocks like a hung disk.
    fs::remove_file(&file).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(&file).status().unwrap().success());
    kill_process(Pid::from_child(&machine.agents[0]), Signal::HUP).unwrap();
    let mut fifo = fs::File::options().write(true).open(&file).unwrap();
    assert_eq!(ports(), ["1"]);
    fifo.write_all(b"service = ['web:2 no-check']").unwrap();
    drop(fifo);
    wait_until(|| ports() == ["2"]);
}

#[test]
fn the_web_ui_only_shows_what_its_user_may_see() {
    let mut machine = Machine::new("page");
    machine.start("a", &["--http", "127.0.0.1:0"]);
    let url = machine.output(&["ui"]);
    let address = url.trim().strip_prefix("http://").unwrap().trim_end_matches('/');
    let get = |path, headers: &[&str]| crate::http::fetch(address, path, headers);
    let page = get("/", &["host: localhost"]);
    assert!(page.starts_with("HTTP/1.1 200") && page.contains("default-src 'none'"), "{page}");
    assert!(!page.contains("unsafe-inline"), "{page}");
    let own = ["host: localhost", "sec-fetch-site: same-origin"];
    // Browsers send an `Origin` header when they request a module.
    let script = get("/ui/app.js", &[&own[..], &["origin: http://localhost"]].concat());
    assert!(script.starts_with("HTTP/1.1 200") && script.contains("text/javascript"), "{script}");
    assert!(get("/ui/other.js", &own).starts_with("HTTP/1.1 404"));
    assert!(get("/ui/..%2Fmod.rs", &own).starts_with("HTTP/1.1 404"));
    assert!(get("/v1/services", &own).starts_with("HTTP/1.1 200"));
    let other = ["host: localhost", "sec-fetch-site: cross-site"];
    assert!(get("/v1/services", &other).starts_with("HTTP/1.1 403"));
    let add = ["service", "add", "x:1 no-check", "--control", url.trim()];
    assert!(machine.failure(&add, 1).contains("this path needs a token"));
    let rebound = ["host: attacker.example", "sec-fetch-site: same-origin"];
    assert!(get("/v1/services", &rebound).starts_with("HTTP/1.1 403"));
}

#[test]
fn a_lookup_measures_the_rtt_to_the_instances() {
    let mut machine = Machine::new("lookup-rtt");
    let (dns, api) = (free_address(), free_address());
    let listeners = ["--dns", &dns.to_string(), "--consul", &api.to_string()];
    let seed = machine.start("a", &[&listeners[..], &["--probe-interval", "1h"]].concat());
    for name in ["web", "db"] {
        machine.start(name, &["--join", &seed, "--service", &format!("{name}:1 no-check")]);
    }
    wait_until(|| {
        query_dns(dns, "web.service.swim.internal", TYPE::A);
        has_rtt(&machine, "web")
    });
    wait_until(|| {
        Api(api).call("GET health/service/db", "");
        has_rtt(&machine, "db")
    });
}

fn has_rtt(machine: &Machine, name: &str) -> bool {
    let members = json_lines(&machine.output(&["members", "--json", "--agent", "a"]));
    members.iter().any(|member| member["name"] == name && member["rtt_us"].is_number())
}
