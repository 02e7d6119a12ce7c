//! The Consul-compatible API. `extras/agent/tests/consul_clients.py` tests it with real Consul
//! clients.

use std::collections::BTreeSet;
use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Instant;

use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::{Value, json};

use crate::launch::{TIMEOUT, free_address, json_lines, lines_of, member_address, text, wait};
use crate::machine::Machine;

/// The address of an agent's Consul API.
#[derive(Clone, Copy)]
pub struct Api(pub SocketAddr);

pub struct HttpResponse {
    pub status: u16,
    pub index: u64,
    pub body: String,
}

impl Api {
    /// Starts an agent. Returns its API and its gossip address.
    fn start(machine: &mut Machine, name: &str, args: &[&str]) -> (Self, String) {
        let api = free_address();
        (Self(api), machine.start(name, &[&["--consul", &api.to_string()], args].concat()))
    }

    /// Sends a request. `request` is a method and a path below `/v1/`, and `more` holds extra
    /// header lines.
    pub fn send(self, request: &str, more: &str, body: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.0).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        let request = request.replacen(' ', " /v1/", 1);
        let head = format!("{request} HTTP/1.1\r\n{more}content-length: {}\r\n", body.len());
        client.write_all(format!("{head}\r\n{body}").as_bytes()).unwrap();
        client
    }

    pub fn call(self, request: &str, body: &str) -> HttpResponse {
        HttpResponse::read_from(self.send(request, "", body))
    }

    fn put(self, path: &str, body: &Value) {
        let response = self.call(&format!("PUT agent/{path}"), &body.to_string());
        assert_eq!(response.status, 200, "{path}: {}", response.body);
    }

    /// Follows a list with blocking queries until `shown` maps it to `expected`. Returns its index.
    fn wait_for(self, path: &str, shown: impl Fn(&Value) -> Value, expected: &Value) -> u64 {
        let deadline = Instant::now() + TIMEOUT;
        let mut index = 0;
        loop {
            let response = self.call(&format!("GET {path}?index={index}&wait=10m"), "");
            if response.status == 200 {
                assert!(response.index > index, "{} after {index}", response.index);
                index = response.index;
                if shown(&response.json()) == *expected {
                    return index;
                }
            }
            assert!(Instant::now() < deadline, "{path}: {}", response.body);
        }
    }

    /// Waits until the instances of `web` have these checks, with these statuses.
    fn wait_for_checks(self, expected: &[&str]) -> u64 {
        self.wait_for("health/service/web", statuses, &json!(expected))
    }
}

impl HttpResponse {
    pub fn read_from(mut client: TcpStream) -> Self {
        let mut response = String::new();
        client.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let index = head.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
        let index = index.map_or(0, |index| index.parse().unwrap());
        Self { status: head[9..12].parse().unwrap(), index, body: body.to_owned() }
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("{}", self.body))
    }
}

/// Lists the checks of all instances as `ID STATUS`. Node checks are only included if they fail.
fn statuses(instances: &Value) -> Value {
    let checks =
        instances.as_array().unwrap().iter().flat_map(|it| it["Checks"].as_array().unwrap());
    let lines = checks.map(|it| [&it["CheckID"], &it["Status"]].map(|it| it.as_str().unwrap()));
    lines.filter(|line| *line != ["serfHealth", "passing"]).map(|line| line.join(" ")).collect()
}

#[test]
fn a_registered_service_has_its_checks_at_all_agents_and_in_all_lists() {
    let mut machine = Machine::new("consul-register");
    let (one, seed) = Api::start(&mut machine, "one", &[]);
    let (two, _) = Api::start(&mut machine, "two", &["--join", &seed]);
    let program = TcpListener::bind(member_address()).unwrap();
    let address = program.local_addr().unwrap();
    let web = json!({
        "ID": "w 1", "Name": "web", "Port": address.port(), "Tags": ["a b"], "Meta": { "k": "v" },
        "Check": { "CheckID": "port", "TCP": address, "Interval": "1s" },
    });
    one.put("service/register", &web);
    one.put("check/register", &json!({ "Name": "job", "ServiceID": "w 1", "TTL": "1h" }));
    two.wait_for_checks(&["job critical", "port passing"]);
    one.put("check/warn/job?note=slow+disk", &Value::Null);
    // Applications re-register repeatedly. Doing so must not drop a check or its result.
    one.put("service/register", &web);
    assert_eq!(one.call("GET agent/checks", "").json()["job"]["Output"], "slow disk");
    two.wait_for_checks(&["job warning", "port passing"]);
    assert_eq!(two.call("GET health/service/web?passing", "").json(), json!([]));
    assert_eq!(two.call("GET catalog/services", "").json(), json!({ "web": ["a b"] }));
    assert_eq!(two.call("GET catalog/service/web?tag=a+b", "").json()[0]["ServiceID"], "w 1");
    assert_eq!(two.call("GET catalog/service/web?tag=a", "").json(), json!([]));
    let listed = &json_lines(&machine.output(&["services", "--json", "--agent", "two"]))[0];
    assert_eq!((&listed["id"], &listed["meta"]), (&web["ID"], &web["Meta"]));
    assert_eq!(
        (&listed["failing"], &listed["checks"][1]["output"]),
        (&json!(null), &json!("slow disk"))
    );

    one.put("check/update/job", &json!({ "Status": "passing" }));
    one.put("service/maintenance/w%201?enable=true&reason=x", &Value::Null);
    two.wait_for_checks(&["_service_maintenance:w 1 critical", "job passing", "port passing"]);
    machine.output(&["service", "resume", "w 1", "--agent", "one"]);
    one.put("check/deregister/job", &Value::Null);
    two.wait_for_checks(&["port passing"]);
    drop(program);
    two.wait_for_checks(&["port critical"]);

    // An ID identifies one instance, even if it equals the name of other instances or is registered
    // under a new name.
    one.put("service/register", &json!({ "Name": "web" }));
    one.put("service/deregister/web", &Value::Null);
    assert_eq!(one.call("GET catalog/service/web", "").json()[0]["ServiceID"], "w 1");
    one.put("service/register", &json!({ "ID": "w 1", "Name": "Other_1" }));
    two.wait_for("catalog/services", Value::clone, &json!({ "Other_1": [] }));
}

#[test]
fn concurrently_added_checks_are_all_registered() {
    let mut machine = Machine::new("consul-checks");
    let (api, _) = Api::start(&mut machine, "one", &[]);
    api.put("service/register", &json!({ "Name": "web" }));
    let checks =
        (0..10).map(|it| json!({ "Name": it.to_string(), "ServiceID": "web", "TTL": "1h" }));
    let requests = checks.map(|it| api.send("PUT agent/check/register", "", &it.to_string()));
    for request in requests.collect::<Vec<_>>() {
        assert_eq!(HttpResponse::read_from(request).status, 200);
    }
    assert_eq!(api.call("GET agent/checks", "").json().as_object().unwrap().len(), 10);
}

#[test]
fn services_of_a_dead_agent_stay_as_critical_and_return_with_their_reports() {
    let mut machine = Machine::new("consul-restart");
    let (one, seed) = Api::start(&mut machine, "one", &[]);
    let data = machine.runtime.join("data");
    let args = ["--join", &seed, "--data-dir", data.to_str().unwrap()];
    let (two, _) = Api::start(&mut machine, "two", &args);
    two.put("service/register", &json!({ "Name": "web", "Check": { "TTL": "1h" } }));
    two.put("check/pass/service:web", &Value::Null);
    one.wait_for_checks(&["service:web passing"]);
    let before = two.wait_for_checks(&["service:web passing"]);

    machine.kill(1);
    one.wait_for_checks(&["serfHealth critical", "service:web passing"]);
    assert_eq!(one.call("GET health/service/web?passing", "").json(), json!([]));
    let (two, _) = Api::start(&mut machine, "two", &args);
    one.wait_for_checks(&["service:web passing"]);
    let index = two.wait_for_checks(&["service:web passing"]);
    assert!(index > before);

    // A load balancer must not get a list from an agent that has left, because that list lacks the
    // agent's services.
    let waiting = two.send(&format!("GET health/service/web?index={index}"), "", "");
    two.call("GET agent/self", "");
    kill_process(Pid::from_child(&machine.agents[2]), Signal::TERM).unwrap();
    let response = HttpResponse::read_from(waiting);
    assert!(response.status == 500 || response.body.contains("service:web"), "{}", response.body);
    wait(&mut machine.agents[2]);
    one.wait_for("catalog/services", Value::clone, &json!({}));
}

#[test]
fn blocking_clients_get_the_final_state_and_can_move_to_another_agent() {
    let mut machine = Machine::new("consul-wait");
    let (one, seed) = Api::start(&mut machine, "one", &[]);
    let (two, _) = Api::start(&mut machine, "two", &["--join", &seed]);
    let port = |list: &Value| list[0]["ServicePort"].clone();
    let last = json!(30);
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| two.wait_for("catalog/service/web", port, &last));
        }
        for port in 1..=30 {
            one.put("service/register", &json!({ "Name": "web", "Port": port }));
        }
    });
    let mut index = two.wait_for("catalog/service/web", port, &last);
    // Behind a load balancer, the client soon has an index that both agents accept as current.
    let mut indexes = BTreeSet::new();
    for api in [one, two, one, two, one] {
        let moved = api.call(&format!("GET catalog/service/web?index={index}&wait=50ms"), "");
        assert!(moved.index >= index && port(&moved.json()) == last);
        index = moved.index;
        indexes.insert(index);
    }
    assert_eq!(indexes.len(), 1);
    // Registering another service does not change this one.
    one.put("service/register", &json!({ "Name": "db" }));
    let same = one.call(&format!("GET catalog/service/web?index={index}&wait=50ms"), "");
    assert_eq!(same.index, index);
}

#[test]
fn an_instance_of_a_suspected_agent_is_avoided_unless_it_is_the_last_one() {
    let mut machine = Machine::new("consul-suspect");
    let patient = ["--pause-tolerance", "10m"];
    let own = ["--service", "web:1 id=near no-check"];
    let (one, seed) = Api::start(&mut machine, "one", &[&own[..], &patient].concat());
    let far = ["--service", "web:2 id=far no-check", "--join", &seed];
    machine.start("two", &[&far[..], &patient].concat());
    one.wait_for("catalog/service/web", |list| json!(list[1]["ServiceID"]), &json!("far"));
    kill_process(Pid::from_child(&machine.agents[1]), Signal::STOP).unwrap();
    one.wait_for_checks(&["_service_suspected:far critical"]);
    one.put("service/maintenance/near?enable=true", &Value::Null);
    one.wait_for_checks(&["_service_maintenance:near critical"]);
}

#[test]
fn unknown_and_unsupported_requests_fail_with_a_reason() {
    let mut machine = Machine::new("consul-errors");
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let (api, _) = Api::start(&mut machine, "late", &["--join", &seed, "--service", "db:1"]);
    api.put("service/register", &json!({ "Name": "a", "Check": { "CheckID": "c", "TTL": "1h" } }));
    let same_check = r#"{"Name": "b", "Check": {"CheckID": "c", "TTL": "1h"}}"#;
    for (request, body, status, reason) in [
        ("GET catalog/services", "", 500, "has not received the services of other members"),
        ("GET health/service/a?index=1", "", 500, "has not received the services of other members"),
        ("GET status/leader", "", 200, "\"\""),
        ("PUT txn", "[]", 501, "no transactions"),
        ("PUT session/create", "", 501, "no sessions"),
        ("GET acl/tokens", "", 501, "no ACLs"),
        ("GET health/connect/a", "", 501, "no service mesh"),
        ("GET query/a/execute", "", 501, "no prepared queries"),
        ("GET new", "", 501, "does not support this part"),
        ("GET agent/services?filter=Port==1", "", 400, "no parameter \"filter\""),
        ("GET catalog/services?tags=a", "", 400, "no parameter \"tags\""),
        ("GET catalog/services?dc=dc2", "", 500, "No path to datacenter"),
        ("GET catalog/nodes?near=other", "", 400, "near=_agent"),
        ("GET catalog/nodes?index=x", "", 400, "Invalid index"),
        ("GET catalog/service/", "", 400, "Missing name"),
        ("GET agent/service/deregister/a", "", 405, "use PUT"),
        ("PUT agent/service/register", "{", 400, "Request decode failed"),
        ("PUT agent/service/register", same_check, 400, "choose another id"),
        ("PUT agent/service/deregister/db:1", "", 400, "in the agent's configuration"),
        ("PUT agent/service/deregister/b", "", 404, "no service \"b\""),
        ("PUT agent/check/pass/service:db:1", "", 400, "has no TTL"),
    ] {
        let response = api.call(request, body);
        assert!(response.body.contains(reason), "{request}: {}", response.body);
        assert_eq!(response.status, status, "{request}");
    }
    let public = ["agent", "--consul", "0.0.0.0:0"];
    assert!(machine.failure(&public, 2).contains("needs --http-token-file"));
}

/// Attack: registering a service, to take over another service's clients. A change requires the
/// token, or a client socket of root or the agent's user.
#[test]
fn web_pages_get_nothing_and_other_users_register_nothing() {
    let mut machine = Machine::new("consul-access");
    let (api, _) = Api::start(&mut machine, "one", &[]);
    for header in ["origin: null", "host: attacker.example:8500", "sec-fetch-site: cross-site"] {
        for request in ["GET agent/services", "PUT agent/service/register"] {
            let response = HttpResponse::read_from(api.send(
                request,
                &format!("{header}\r\n"),
                r#"{"Name":"x"}"#,
            ));
            assert_eq!(response.status, 403, "{request} {header}");
        }
    }
    // Only root can start a process as another user.
    if geteuid().is_root() {
        let as_nobody = |request: &str, then: &str| {
            let script = format!(
                "exec 3<>/dev/tcp/{}; printf '{request} HTTP/1.1\\r\\n\
                 content-length: 12\\r\\n\\r\\n{{\"Name\":\"x\"}}' >&3; {then}",
                api.0.to_string().replace(':', "/")
            );
            let output = Command::new("bash").args(["-c", &script]).uid(65_534).output().unwrap();
            text(&[output.stdout, output.stderr].concat())
        };
        let register = "PUT /v1/agent/service/register";
        for (request, status) in [("GET /v1/agent/services", " 200 "), (register, " 403 ")] {
            let response = as_nobody(request, "cat <&3");
            assert!(response.contains(status), "{request}: {response}");
        }
        // The socket is already closed when the agent looks it up, and Linux then reports root as
        // its owner.
        kill_process(Pid::from_child(&machine.agents[0]), Signal::STOP).unwrap();
        as_nobody(register, "");
        kill_process(Pid::from_child(&machine.agents[0]), Signal::CONT).unwrap();
    } else {
        swim_test_support::skip("root to send requests as another user");
    }
    // List requests block for two seconds after startup, so the agent has read that request by
    // then.
    api.wait_for("catalog/services", Value::clone, &json!({}));
    api.put("service/register", &json!({ "Name": "own" }));
    api.wait_for("catalog/services", Value::clone, &json!({ "own": [] }));
}

#[test]
fn every_kv_request_names_the_alternatives_whether_or_not_the_agent_is_ready() {
    let mut machine = Machine::new("consul-kv");
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let (api, _) = Api::start(&mut machine, "one", &["--join", &seed]);
    assert_kv_is_unsupported(&machine, api);
    machine.output(&["bootstrap"]);
    assert_kv_is_unsupported(&machine, api);
}

fn assert_kv_is_unsupported(machine: &Machine, api: Api) {
    for method in ["GET", "PUT", "POST", "DELETE", "PATCH"] {
        for path in ["kv", "kv/", "kv/?recurse", "kv//a/b?consistent", "kv/a?cas=0"] {
            let consul = api.call(&format!("{method} {path}"), "");
            assert_eq!(consul.status, 501, "{method} {path}");
            let control = machine.request("one", &format!("{method} /v1/{path} HTTP/1.0\r\n\r\n"));
            assert!(control.contains(" 501 "), "{method} {path}: {control}");
            for alternative in ["`swim state`", "Consul", "etcd", "raft-kv"] {
                assert!(consul.body.contains(alternative), "{}", consul.body);
                assert!(control.contains(alternative), "{control}");
            }
        }
    }
}

#[test]
fn an_index_changes_only_with_the_response() {
    let mut machine = Machine::new("consul-index");
    let (one, _) = Api::start(&mut machine, "one", &[]);
    one.wait_for("catalog/services", Value::clone, &json!({}));
    one.put("service/register", &json!({ "Name": "web", "Check": { "TTL": "1h" } }));
    let indexes = |paths: &[&str]| {
        Vec::from_iter(paths.iter().map(|path| one.call(&format!("GET {path}"), "").index))
    };
    let of_names = ["catalog/services", "catalog/service/web", "catalog/node/one"];
    let before = indexes(&of_names);
    let health = indexes(&["health/service/web"]);
    one.put("check/pass/service:web", &Value::Null);
    assert_eq!(indexes(&of_names), before);
    assert!(indexes(&["health/service/web"]) > health);
    one.put("service/register", &json!({ "Name": "web", "Port": 1 }));
    let after = indexes(&of_names);
    assert_eq!(after[0], before[0], "the list of names has no ports");
    assert!(after[1] > before[1] && after[2] > before[2]);
}

#[test]
fn repeated_slashes_in_a_path_are_merged() {
    let mut machine = Machine::new("consul-slashes");
    let (api, _) = Api::start(&mut machine, "one", &[]);
    api.wait_for("catalog/services", Value::clone, &json!({}));
    api.put("/service//register", &json!({ "Name": "web", "ID": "a//b" }));
    assert_eq!(api.call("GET agent/service/a//b", "").json()["ID"], "a//b");
    assert_eq!(api.call("GET catalog/service//web", "").json()[0]["ServiceID"], "a//b");
    assert_eq!(api.call("GET /catalog//nodes", "").json()[0]["Node"], "one");
    assert!(api.call("GET /kv//a", "").body.contains("no key-value store"));
}

#[test]
fn agents_whose_api_is_not_on_loopback_are_the_service_consul() {
    let mut machine = Machine::new("consul-service");
    let (local, seed) = Api::start(&mut machine, "local", &[]);
    let token = machine.runtime.join("token");
    let mut file = swim_cluster::private_file::create(&token).unwrap();
    file.write_all(b"0123456789abcdef").unwrap();
    let args = ["--consul", "0.0.0.0:0", "--http-token-file", token.to_str().unwrap()];
    machine.start("public", &[&args[..], &["--join", &seed]].concat());
    let nodes = |list: &Value| {
        list.as_array().unwrap().iter().map(|it| it["Node"]["Node"].clone()).collect()
    };
    local.wait_for("health/service/consul", nodes, &json!(["public"]));
    assert_ne!(local.call("GET health/service/consul?passing", "").json()[0]["Service"]["Port"], 0);
}

/// Attack: starving health checks or DNS with reads or connections. The listeners of the Consul API
/// and the control interface together use at most three quarters of the file descriptor limit.
#[test]
fn clients_cannot_exhaust_the_file_descriptors_of_the_agent() {
    const FILES: usize = 128;
    let mut machine = Machine::new("consul-files");
    let (api, http) = (Api(free_address()), free_address());
    let mut command = Command::new("prlimit");
    command.envs(crate::launch::NO_DATA_DIR);
    command.args([&format!("--nofile={FILES}"), env!("CARGO_BIN_EXE_swim"), "agent"]);
    command.args(["--bind", "127.0.0.1:0", "--consul", &api.0.to_string()]);
    command.args(["--http", &http.to_string()]).env("XDG_RUNTIME_DIR", &machine.runtime);
    let mut agent = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let lines = lines_of(BufReader::new(agent.stdout.take().unwrap()));
    let files = format!("/proc/{}/fd", agent.id());
    machine.agents.push(agent);
    lines.recv_timeout(TIMEOUT).unwrap();

    let index = api.wait_for("catalog/services", Value::clone, &json!({}));
    let mut clients = Vec::new();
    for _ in 0..FILES {
        clients.push(api.send(&format!("GET catalog/services?index={index}"), "", ""));
        clients.push(TcpStream::connect(http).unwrap());
    }
    // Connections are accepted in order, so the agent has seen all others after these requests.
    assert_eq!(Api(http).call("GET members", "").status, 200);
    assert_eq!(api.call("PUT agent/check/pass/unknown", "").status, 404);
    assert!(std::fs::read_dir(files).unwrap().count() < FILES * 7 / 8);
}

/// Returns a registration with a TTL check that passes for an hour.
fn reported(id: &str, name: &str, port: u16) -> Value {
    json!({ "ID": id, "Name": name, "Port": port, "Check": { "TTL": "1h", "Status": "passing" } })
}

#[test]
fn reregistering_neither_hides_a_closed_port_nor_clears_maintenance() {
    let mut machine = Machine::new("consul-again");
    let data = machine.runtime.join("data");
    let args = ["--data-dir", data.to_str().unwrap()];
    let (api, _) = Api::start(&mut machine, "one", &args);
    let program = TcpListener::bind(member_address()).unwrap();
    let web = reported("w", "web", program.local_addr().unwrap().port());
    api.put("service/register", &web);
    api.wait_for_checks(&["service:w passing"]);
    drop(program);
    api.wait_for_checks(&["service:w critical"]);
    api.put("service/register", &web);
    assert_eq!(api.call("GET agent/health/service/id/w", "").status, 503);

    api.put("service/maintenance/w?enable=true", &Value::Null);
    api.put("service/register", &json!({ "ID": "w", "Name": "Web" }));
    assert!(api.call("GET agent/checks", "").body.contains("_service_maintenance:w"));
    api.put("service/deregister/w", &Value::Null);

    // Restarting the agent does not hide a closed port either.
    let program = TcpListener::bind(member_address()).unwrap();
    api.put("service/register", &reported("w", "web", program.local_addr().unwrap().port()));
    api.wait_for_checks(&["service:w passing"]);
    drop(program);
    api.wait_for_checks(&["service:w critical"]);
    // A registration only returns once all earlier changes are on disk.
    api.put("service/register", &json!({ "Name": "other" }));
    machine.kill(0);
    let (api, _) = Api::start(&mut machine, "one", &args);
    assert_eq!(api.call("GET agent/health/service/id/w", "").status, 503);
}

#[test]
fn tagged_addresses_are_returned_by_all_agents() {
    let mut machine = Machine::new("consul-tagged");
    let (one, seed) = Api::start(&mut machine, "one", &[]);
    let (two, _) = Api::start(&mut machine, "two", &["--join", &seed]);
    let tagged = json!({ "grpc": { "Address": "grpc://10.0.0.7:9000?a=b,c", "Port": 9000 } });
    one.put("service/register", &json!({ "Name": "web", "TaggedAddresses": tagged }));
    assert_eq!(one.call("GET agent/service/web", "").json()["TaggedAddresses"], tagged);
    two.wait_for("health/service/web", |all| all[0]["Service"]["TaggedAddresses"].clone(), &tagged);
    two.wait_for("catalog/service/web", |all| all[0]["ServiceTaggedAddresses"].clone(), &tagged);
}

#[test]
fn an_application_that_listens_elsewhere_is_healthy_again_after_its_restart() {
    let mut machine = Machine::new("consul-elsewhere");
    let address = free_address();
    let program = TcpListener::bind(address).unwrap();
    let web = format!("web:{} id=w check=a tcp={address} check=b script=true", address.port());
    let (api, _) = Api::start(&mut machine, "one", &["--service", &web]);
    api.wait_for_checks(&["a passing", "b passing"]);
    drop(program);
    api.wait_for_checks(&["a critical", "b critical"]);
    let _program = TcpListener::bind(address).unwrap();
    api.wait_for_checks(&["a passing", "b passing"]);
}
