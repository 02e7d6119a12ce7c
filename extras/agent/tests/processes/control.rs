//! Commands that query a running agent, and misbehaving clients of its control interface.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::launch::{TIMEOUT, json_lines, lines_of, text, wait};
use crate::machine::{Machine, next};

const GET_MEMBERS: &str = "GET /v1/members HTTP/1.1\r\nhost: swim\r\n\r\n";

#[test]
fn members_are_listed_with_their_state_and_selected_by_status_and_tag() {
    let machine = Machine::pair("members");
    let members = json_lines(&machine.output(&["members", "--json", "--agent", "a"]));
    let [a, b] = &members[..] else { panic!("{members:?}") };
    assert_eq!((&a["name"], &a["tags"]["zone"]), (&"a".into(), &"eu".into()));
    assert_eq!((&b["name"], &b["status"]), (&"b".into(), &"alive".into()));
    assert!(b["since_unix_ms"].as_u64() >= a["since_unix_ms"].as_u64(), "{members:?}");

    let table = machine.output(&["members", "--agent", "a", "--tag", "role=db"]);
    let lines: Vec<_> = table.lines().collect();
    assert!(lines[0].contains("name") && lines[0].contains("rtt"), "{table}");
    assert!(lines[1].contains(" alive ") && lines[1].ends_with("role=db"), "{table}");
    assert_eq!(lines.len(), 2, "{table}");
    let dead = ["members", "--agent", "a", "--status", "dead", "--json"];
    assert_eq!(machine.output(&dead), "");

    let names = |args: &[&str]| {
        let command = [&["members", "--agent", "a", "--json"], args].concat();
        let members = json_lines(&machine.output(&command));
        members.iter().map(|member| member["name"].as_str().unwrap().to_owned()).collect::<String>()
    };
    assert_eq!(names(&["--tag", "role=d."]), "b");
    assert_eq!(names(&["--tag", "role=d"]), "", "a pattern matches whole values");
    assert_eq!((names(&["--name", "a|b"]), names(&["--name", "[^b]"])), ("ab".into(), "a".into()));
    assert_eq!(names(&["--sort", "since"]), "ba", "the agent was there first");
    assert!(machine.failure(&["members", "--name", "("], 2).contains("open group"));
}

#[test]
fn info_shows_the_agent_and_several_agents_have_to_be_named() {
    let machine = Machine::pair("info");
    let info = &json_lines(&machine.output(&["info", "--json", "--agent", "b"]))[0];
    assert_eq!((&info["name"], &info["live_members"]), (&"b".into(), &2.into()));
    assert_eq!(info["pid"], machine.agents[1].id());
    assert!(info["counters"]["packets_sent"].as_u64() > Some(0), "{info}");
    assert!(machine.output(&["info", "--agent", "b"]).contains("2 alive, 2 known"));

    assert!(machine.failure(&["info"], 2).contains("choose one with --agent: a, b"));
    assert!(machine.failure(&["info", "--agent", "c"], 1).contains("no agent named \"c\""));
    let missing = ["info", "--control", "/no/such.sock"];
    assert!(machine.failure(&missing, 1).contains("/no/such.sock failed: no agent is running"));
}

#[test]
fn an_event_reaches_the_monitor_of_another_agent() {
    let machine = Machine::pair("event");
    let mut monitor = machine.command(&["monitor", "--json", "--agent", "b"]).spawn().unwrap();
    let lines = lines_of(BufReader::new(monitor.stdout.take().unwrap()));
    // The monitor has subscribed as soon as it prints an event.
    let deadline = Instant::now() + TIMEOUT;
    let event = loop {
        assert_eq!(
            machine.output(&["event", "deploy", "v2", "--agent", "a"]),
            "sent to 1 members\n"
        );
        if let Ok(line) = lines.recv_timeout(Duration::from_millis(200)) {
            let event = serde_json::from_str::<Value>(&line).unwrap();
            // The agent may still be starting, and report that it is ready.
            if event["event"] != "ready" {
                break event;
            }
        }
        assert!(Instant::now() < deadline);
    };
    assert_eq!((&event["event"], &event["name"]), (&"user_event".into(), &"deploy".into()));
    assert!(event["ltime"].as_u64() > Some(0) && event["order"].is_string(), "{event}");
    assert_eq!((&event["payload"], &event["from"]), (&"v2".into(), &"a".into()));

    machine.output(&["leave", "--agent", "b"]);
    next(&lines, "left");
    assert_eq!(wait(&mut monitor).code(), Some(0), "the monitor ends with its agent");
}

#[test]
fn a_command_that_prints_events_exits_with_its_reader() {
    let mut machine = Machine::new("unread");
    machine.start("a", &["--state", "load=1"]);
    let end = |command: &[&str], lines: usize| {
        let mut command = machine.command(command).spawn().unwrap();
        let output = BufReader::new(command.stdout.take().unwrap());
        output.lines().take(lines).for_each(|line| drop(line.unwrap()));
        assert_eq!(wait(&mut command).code(), Some(1));
        let mut errors = String::new();
        command.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
        errors
    };
    assert_eq!(end(&["state", "watch", "load"], 1), "");
    assert!(end(&["monitor"], 0).lines().count() <= 1, "only where it is connected");
}

#[test]
fn unknown_parameters_are_rejected_with_a_list_of_valid_ones() {
    let mut machine = Machine::new("parameters");
    machine.start("a", &[]);
    for (path, known) in [
        ("/v1/state-changes?prefx=x", "only prefix"),
        ("/v1/state/a?prefix=x&prefix=y", "only prefix"),
        ("/v1/members?status=alive", "no parameters"),
    ] {
        let request = format!("GET {path} HTTP/1.1\r\nhost: swim\r\n\r\n");
        let response = machine.request("a", &request);
        assert!(response.starts_with("HTTP/1.1 400 ") && response.contains(known), "{response}");
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(serde_json::from_str::<Value>(body).unwrap()["error"].is_string(), "{body}");
    }
}

#[test]
fn queries_print_the_responses_and_name_the_members_that_sent_none() {
    let machine = Machine::pair("query");
    let version = format!("a  {0}\nb  {0}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(machine.output(&["query", "version", "--agent", "a"]), version);
    assert!(machine.output(&["ping", "b", "--agent", "a"]).starts_with("b  "));
    let replies =
        machine.output(&["query", "uptime", "--tag", "role=db", "--json", "--agent", "a"]);
    let replies = json_lines(&replies);
    assert_eq!((&replies[0]["event"], &replies[0]["name"]), (&"response".into(), &"b".into()));
    assert_eq!((&replies[1]["event"], &replies[1]["responses"]), (&"finished".into(), &1.into()));

    let misspelt = machine.swim(&["query", "uptme", "--agent", "a"]);
    assert_eq!((misspelt.status.code(), text(&misspelt.stdout)), (Some(1), String::new()));
    let reason = text(&misspelt.stderr);
    assert!(reason.starts_with("swim: no member handles the query uptme"), "{reason}");
    assert!(machine.failure(&["ping", "c", "--agent", "a"], 1).contains("no member was queried"));
    let too_long = ["query", "load", "--timeout", "11s", "--agent", "a"];
    assert!(machine.failure(&too_long, 2).contains("from 1ms to 10s"));
}

#[test]
fn agents_join_and_leave_on_command() {
    let mut machine = Machine::new("join");
    let seed = machine.start("a", &[]);
    machine.start("b", &[]);
    assert!(machine.output(&["join", &seed, "--agent", "b"]).contains("joined, admitted by "));
    machine.wait_for_members("a", 2);
    let own = ["join", &seed, "--agent", "a"];
    assert!(machine.failure(&own, 1).contains("the join did not complete"));

    assert_eq!(machine.output(&["leave", "--agent", "b"]), "the agent has left the cluster\n");
    assert_eq!(wait(&mut machine.agents[1]).code(), Some(0));
    assert!(!machine.socket("b").exists());
    // With only one agent running, `--agent` is not needed.
    let left = json_lines(&machine.output(&["members", "--status", "left", "--json"]));
    assert_eq!(left[0]["name"], "b");
}

#[test]
fn a_socket_left_by_a_crash_is_replaced_and_one_in_use_is_an_error() {
    let mut machine = Machine::new("crash");
    machine.start("a", &[]);
    machine.kill(0);
    assert!(machine.socket("a").exists());
    assert!(machine.failure(&["info"], 1).contains("start one with `swim agent`"));

    machine.start("a", &[]);
    let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(machine.socket("a")), 0o600);
    assert_eq!(mode(machine.runtime.join("swim")), 0o700);

    let second = ["agent", "--name", "a", "--bind", "127.0.0.1:0"];
    let failure = machine.failure(&second, 1);
    let other = format!("swim: the agent a (process {}) uses ", machine.agents[1].id());
    assert!(failure.starts_with(&other) && failure.contains("--no-control"), "{failure}");
    assert_eq!(json_lines(&machine.output(&["info", "--json"]))[0]["pid"], machine.agents[1].id());
}

#[test]
fn only_one_concurrently_started_agent_takes_over_a_stale_socket() {
    let mut machine = Machine::new("at-once");
    machine.start("a", &[]);
    machine.kill(0);
    let agent = ["agent", "--name", "a", "--bind", "127.0.0.1:0"];
    machine.agents = (0..6).map(|_| machine.command(&agent).spawn().unwrap()).collect();
    let deadline = Instant::now() + TIMEOUT;
    let is_running = |agent: &mut Child| agent.try_wait().unwrap().is_none();
    while machine.agents.iter_mut().map(is_running).filter(|running| *running).count() > 1 {
        assert!(Instant::now() < deadline, "several agents have the same socket");
        std::thread::sleep(Duration::from_millis(20));
    }
    let running = machine.agents.iter_mut().find_map(|agent| is_running(agent).then(|| agent.id()));
    assert_eq!(json_lines(&machine.output(&["info", "--json"]))[0]["pid"], running.unwrap());
}

#[test]
fn a_file_at_the_path_of_the_socket_is_not_removed() {
    let mut machine = Machine::new("path");
    let path = machine.runtime.join("other");
    let control = ["--control", path.to_str().unwrap()];
    fs::write(&path, "precious").unwrap();
    let agent = ["agent", "--bind", "127.0.0.1:0", control[0], control[1]];
    assert!(machine.failure(&agent, 1).contains("the file is not a socket"));
    assert_eq!(fs::read_to_string(&path).unwrap(), "precious");

    fs::remove_file(&path).unwrap();
    machine.start("a", &control);
    assert!(machine.output(&["info", control[0], control[1]]).contains("a\n"));
    machine.start("b", &["--no-control"]);
    assert!(machine.failure(&["info"], 1).contains("no running agent found"));
}

#[test]
fn clients_that_hang_up_and_malformed_requests_do_no_harm() {
    let mut machine = Machine::new("hang-up");
    machine.start("a", &[]);
    for request in ["", "GET", GET_MEMBERS, "GET /v1/events HTTP/1.1\r\nhost: swim\r\n\r\n"] {
        for _ in 0..100 {
            machine.connect("a").write_all(request.as_bytes()).unwrap();
        }
    }
    let post = |path: &str, len: usize, body: &str| {
        let head = format!("POST {path} HTTP/1.1\r\nhost: swim\r\ncontent-length: {len}\r\n");
        machine.request("a", &format!("{head}content-type: application/json\r\n\r\n{body}"))
    };
    for (response, status) in [
        (machine.request("a", "nonsense\r\n\r\n"), "400"),
        (machine.request("a", "GET /v2 HTTP/1.1\r\nhost: swim\r\n\r\n"), "404"),
        (post("/v1/members", 0, ""), "405"),
        (post("/v1/event", 2, "{}"), "422"),
        (post("/v1/tags", 11, r#"{"sett":{}}"#), "422"),
        (post("/v1/remove", 21, r#"{"name":"b","all":{}}"#), "422"),
        (post("/v1/keys", 32, r#"{"use":"1f0c2a9b","localonly":1}"#), "422"),
        (post("/v1/keys", 36, r#"{"use":"1f0c2a9b","local_only":true}"#), "409"),
        (post("/v1/event", 2 << 20, ""), "413"),
    ] {
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{status}: {response}");
    }
    assert_eq!(machine.output(&["members", "--json"]).lines().count(), 1);
}

#[test]
fn hundreds_of_clients_are_served_at_once() {
    let machine = Machine::pair("clients");
    let mut clients: Vec<_> = (0..200).map(|_| machine.connect("a")).collect();
    for client in &mut clients {
        client.write_all(GET_MEMBERS.as_bytes()).unwrap();
    }
    // More clients than are allowed to wait.
    clients.extend((0..400).map(|_| {
        let mut client = machine.connect("a");
        client.write_all(GET_MEMBERS.as_bytes()).unwrap();
        client
    }));
    for client in clients {
        let status = BufReader::new(client).lines().next().unwrap().unwrap();
        assert_eq!(status, "HTTP/1.1 200 OK");
    }
    let suspected =
        ["members", "--status", "suspect", "--status", "dead", "--agent", "b", "--json"];
    assert_eq!(machine.output(&suspected), "", "the protocol was not delayed");
}

/// Returns whether the agent has neither responded to the client nor closed its connection.
fn is_waiting(client: &mut UnixStream) -> bool {
    client.set_nonblocking(true).unwrap();
    client.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

#[test]
fn idle_clients_do_not_starve_others_of_connection_slots() {
    let mut machine = Machine::new("silent");
    machine.start("a", &[]);
    // After this time (see the help for --http), an idle client is closed without an eviction.
    let head_timeout = Duration::from_secs(2);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let started = Instant::now();
        let mut silent: Vec<_> = (0..600).map(|_| machine.connect("a")).collect();
        assert_eq!(machine.output(&["members", "--json"]).lines().count(), 1);
        // Only the oldest clients are evicted.
        let is_spared = is_waiting(&mut silent[400]);
        // An attempt that a busy machine has delayed proves nothing.
        if started.elapsed() < head_timeout {
            return assert!(is_spared);
        }
        assert!(Instant::now() < deadline, "only timeouts free a slot");
    }
}

#[test]
fn slow_requests_do_not_delay_fast_ones() {
    let mut machine = Machine::new("lasting");
    machine.start("a", &[]);
    // The agent waits for the body.
    let request = "POST /v1/query HTTP/1.1\r\nhost: swim\r\ncontent-type: application/json\r\n\
                   content-length: 9\r\n\r\n";
    let mut lasting: Vec<_> = (0..128).map(|_| machine.connect("a")).collect();
    lasting.iter_mut().for_each(|client| client.write_all(request.as_bytes()).unwrap());
    // This comes first, so that the next request cannot overtake the 128.
    assert_eq!(machine.output(&["members", "--json"]).lines().count(), 1);
    let refused = machine.request("a", request);
    assert!(refused.starts_with("HTTP/1.1 429 "), "{refused}");
    assert!(lasting.iter_mut().all(is_waiting), "the answer came before a timeout");
    drop(lasting);
    let deadline = Instant::now() + TIMEOUT;
    while machine.swim(&["event", "x"]).status.code() != Some(0) {
        assert!(Instant::now() < deadline, "clients that have hung up keep their places");
    }
}

/// Attack: sending commands to the control socket. The socket has mode 0600 before the agent
/// accepts clients. The agent does not use a directory that other users can write to, unless
/// `--control` names it. Commands refuse another user's agent, unless the agent or the command runs
/// as root.
///
/// Another user may have write access to the directory of `--control`, and plant a socket there.
#[test]
fn a_command_does_not_connect_to_the_agent_of_another_user() {
    const OWNER: u32 = 60_001;
    const OTHER: u32 = 60_002;
    if !rustix::process::geteuid().is_root() {
        return swim_test_support::skip("root to run programs as other users");
    }
    let mut machine = Machine::new("owner");
    fs::set_permissions(&machine.runtime, fs::Permissions::from_mode(0o777)).unwrap();
    let path = machine.runtime.join("a.sock");
    let control = ["--control", path.to_str().unwrap()];
    let command = |machine: &Machine, user: u32, args: &[&str]| {
        machine.command(&[args, &control].concat()).uid(user).spawn()
    };
    let agent = command(&machine, OWNER, &["agent", "--bind", "127.0.0.1:0"]);
    machine.agents.push(agent.expect("all users can run the program"));
    let deadline = Instant::now() + TIMEOUT;
    while !machine.swim(&[&["members"], &control[..]].concat()).status.success() {
        assert!(Instant::now() < deadline, "root may ask the agents of all users");
    }
    fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
    let ask = |user| command(&machine, user, &["members"]).unwrap().wait_with_output().unwrap();
    assert!(ask(OWNER).status.success());
    let refused = ask(OTHER);
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).contains("belongs to another user"));
}
