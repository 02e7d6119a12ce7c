//! Tests `swim-serf` as started by `swim serf`: rejected options, escaping of remote input, and the
//! gateway alongside swim agents.

#![cfg(unix)]

mod machine;

use std::fs;
use std::io::{BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use swim_cluster::{NodeId, Swim};

use machine::{
    Machine, TIMEOUT, addresses_in_dns, free_address, lines_of, next, swim_program, text, wait,
};

const KEYRING: &str = r#"["HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8="]"#;

fn write(machine: &Machine, name: &str, text: &str, mode: u32) -> String {
    let path = machine.runtime.join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_keyring_file_that_others_can_read_is_rejected() {
    let machine = Machine::new("keyring");
    let bind = free_address().to_string();
    for mode in [0o644, 0o640, 0o604, 0o620] {
        let file = write(&machine, "keyring", KEYRING, mode);
        let agent = ["serf", "agent", "--bind", &bind, "--join", &bind, "--keyring-file", &file];
        let failure = machine.failure(&agent, 1);
        assert!(failure.contains("chmod 600"), "{mode:o}: {failure}");
    }
}

#[test]
fn a_gateway_between_an_open_and_an_encrypted_cluster_needs_consent() {
    let machine = Machine::new("gateway");
    let keyring = write(&machine, "keyring", KEYRING, 0o600);
    let keys = machine.runtime.join("keys").to_str().unwrap().to_owned();
    machine.output(&["keygen", "--out", &keys]);
    let [serf, swim] = [free_address(), free_address()].map(|address| address.to_string());
    let gateway = ["serf", "gateway", "--name", "g", "--bind", &serf, "--swim-bind", &swim];
    let gateway = [&gateway[..], &["--join", "127.0.0.1:1", "--swim-join", "127.0.0.1:1"]].concat();
    let (keyring, keys) = (["--keyring-file", &keyring], ["--swim-key-file", &keys]);
    for key in [keyring, keys] {
        let args = [&gateway[..], &key].concat();
        let refusal = machine.failure(&args, 2);
        assert!(refusal.contains("--gateway-without-key"), "{refusal}");
        runs([&args[..], &["--gateway-without-key"]].concat());
    }
    runs([&gateway[..], &keyring, &keys].concat());
    runs(gateway);
}

/// Asserts that the command starts and keeps running.
fn runs(args: Vec<&str>) {
    let mut process = start(&args);
    let lines = lines_of(BufReader::new(process.stdout.take().unwrap()));
    let line = lines.recv_timeout(TIMEOUT).expect("it starts");
    assert!(line.contains("join-failed"), "{line}");
    process.kill().unwrap();
    wait(&mut process);
}

fn start(args: &[&str]) -> Child {
    let mut command = Command::new(swim_program());
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn remote_names_tags_and_events_cannot_control_the_terminal() {
    const EVIL: &str = "x\u{1b}[2J\u{9b}31m\u{202e}\r\u{8}y";
    let [first, second] = [free_address(), free_address()].map(|address| address.to_string());
    let agent =
        |name, bind, join| ["serf", "agent", "--name", name, "--bind", bind, "--join", join];
    let mut reader = start(&agent("reader", &first, "127.0.0.1:1"));
    let lines = lines_of(BufReader::new(reader.stdout.take().unwrap()));
    let tag = format!("{EVIL}={EVIL}\n2026-01-01T00:00:00.000Z  member-failed");
    let mut other = start(&[&agent(EVIL, &second, &first)[..], &["--tag", &tag]].concat());
    let mut is_joined = false;
    while let Ok(line) = lines.recv_timeout(TIMEOUT) {
        let hidden = |letter: char| letter.is_control() || letter == '\u{202e}';
        assert!(!line.contains(hidden), "{line:?}");
        assert!(!line.starts_with("2026-01-01"), "a forged line");
        if line.contains("  user  ") {
            break;
        }
        if line.contains("  member-join  ") && line.contains("[2J") {
            is_joined = true;
            writeln!(other.stdin.as_mut().unwrap(), "event {EVIL} {EVIL}").unwrap();
        }
    }
    assert!(is_joined);
    for process in [&mut reader, &mut other] {
        process.kill().unwrap();
        wait(process);
    }
}

fn signal(process: &Child, signal: Signal) {
    let pid = Pid::from_raw(process.id().try_into().unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

/// A process that is killed when the test finishes.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a Serf member, and returns it with its address.
fn serf_agent(name: &str, join: &str, more: &[&str]) -> (Running, String) {
    let bind = free_address().to_string();
    let agent = ["serf", "agent", "--name", name, "--bind", &bind, "--join", join];
    (Running(start(&[&agent, more].concat())), bind)
}

#[test]
fn a_gateway_takes_part_in_queries_and_key_changes() {
    let mut machine = Machine::new("gateway-keys");
    let [own, other] = ["a.keys", "gateway.keys"].map(|name| machine.runtime.join(name));
    let [own, other] = [&own, &other].map(|path| path.to_str().unwrap().to_owned());
    let old = machine.output(&["keygen", "--out", &own]).trim().to_owned();
    fs::copy(&own, &other).unwrap();
    let seed = machine.start("a", &["--key-file", &own]);
    let (_first, serf) = serf_agent("s1", "127.0.0.1:1", &[]);
    let [bind, swim_bind] = [free_address(), free_address()].map(|it| it.to_string());
    let gateway = ["serf", "gateway", "--name", "gateway", "--bind", &bind, "--join", &serf];
    let swim = ["--swim-bind", &swim_bind, "--swim-join", &seed, "--swim-key-file", &other];
    let gateway = Running(start(&[&gateway[..], &swim, &["--gateway-without-key"]].concat()));
    machine.wait_for_members("a", 3);

    assert!(machine.output(&["query", "uptime"]).starts_with("gateway  "));
    assert!(machine.output(&["ping"]).starts_with("gateway  "));
    assert!(machine.failure(&["query", "load"], 1).contains("no member handles"));
    assert!(machine.failure(&["ping", "serf-s1"], 1).contains("not supported by serf-s1"));

    let new = machine.output(&["keys", "--install"]);
    let new = new.split(' ').next().unwrap();
    machine.output(&["keys", "--use", new]);
    machine.output(&["keys", "--remove", &old]);
    let (second, _) = serf_agent("s2", &serf, &[]);
    machine.wait_for_members("a", 4);
    assert_eq!(fs::read_to_string(&other).unwrap(), fs::read_to_string(&own).unwrap());

    // The dead member of the Serf cluster has no keys to change.
    drop(second);
    machine.wait_until("a", "dead", 1);
    let line = text(&machine.swim(&["keygen"]).stdout);
    let id = line.trim().rsplit(' ').next().unwrap();
    for file in [&own, &other] {
        fs::write(file, fs::read_to_string(file).unwrap() + &line).unwrap();
    }
    for process in [&gateway.0, &machine.agents[0]] {
        signal(process, Signal::HUP);
    }
    let listed = format!("{id}  accepted by 2 of 2 members\n");
    let deadline = Instant::now() + TIMEOUT;
    while !machine.output(&["keys"]).contains(&listed) {
        assert!(Instant::now() < deadline, "{}", machine.output(&["keys"]));
    }
    machine.output(&["keys", "--use", id]);
    machine.wait_for_members("a", 3);
}

#[test]
fn a_member_whose_seed_has_no_address_yet_waits_for_it() {
    for command in ["agent", "watchdog"] {
        let args = ["serf", command, "--name", "a", "--join", "seed.invalid"];
        let mut process = Command::new(swim_program())
            .args(args)
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = lines_of(BufReader::new(process.stderr.take().unwrap()));
        let line = lines.recv_timeout(TIMEOUT).unwrap();
        assert!(line.contains("--join seed.invalid") && line.contains("trying again"), "{line}");
        assert_eq!(process.try_wait().unwrap(), None, "the process has exited");
        signal(&process, Signal::TERM);
        assert_eq!(wait(&mut process).code(), Some(0));
    }
}

#[test]
fn too_many_tags_are_reported_as_such() {
    let machine = Machine::new("serf-tags");
    let (bind, long) = (free_address().to_string(), "x".repeat(600));
    let tag = format!("a={long}");
    let agent = ["serf", "agent", "--bind", &bind, "--join", &bind, "--tag", &tag];
    let failure = machine.failure(&agent, 2);
    assert!(failure.contains("the encoded tags exceed 512 bytes"), "{failure}");
}

#[test]
fn a_gateway_warns_once_about_each_member_that_it_cannot_mirror() {
    let mut machine = Machine::new("gateway-omissions");
    let seed = machine.start("a", &[]);
    let long = "n".repeat(125);
    let (_first, serf) = serf_agent(&long, "127.0.0.1:1", &[]);
    let (_second, _) = serf_agent("s2", &serf, &[]);
    let [bind, swim_bind] = [free_address(), free_address()].map(|it| it.to_string());
    let gateway = ["serf", "gateway", "--name", "gateway", "--bind", &bind, "--join", &serf];
    let mut gateway = machine.command(&gateway);
    gateway.args(["--swim-bind", &swim_bind, "--swim-join", &seed]);
    let mut gateway = Running(gateway.spawn().unwrap());
    let lines = lines_of(BufReader::new(gateway.0.stderr.take().unwrap()));
    machine.wait_for_members("a", 3);
    // Give the gateway time to reconcile the members several times.
    thread::sleep(Duration::from_secs(1));
    let said: Vec<_> = lines.try_iter().collect();
    assert_eq!(said.len(), 1, "{said:?}");
    assert!(said[0].contains(&format!("cannot mirror serf-{long}: the name is too long")));
}

#[test]
fn a_gateway_stops_mirroring_a_member_that_no_longer_qualifies() {
    let mut machine = Machine::new("gateway-gone");
    let seed = machine.start("a", &[]);
    let (mut reader, serf) = serf_agent("s1", "127.0.0.1:1", &["--json"]);
    let events = lines_of(BufReader::new(reader.0.stdout.take().unwrap()));
    let [bind, swim_bind] = [free_address(), free_address()].map(|it| it.to_string());
    let gateway = ["serf", "gateway", "--name", "gateway", "--bind", &bind, "--join", &serf];
    let swim = ["--swim-bind", &swim_bind, "--swim-join", &seed];
    let _gateway = Running(start(&[&gateway[..], &swim].concat()));
    let change = |event| while next(&events, event)["name"] != "swim-a" {};
    change("member-join");
    // This tag marks members of another cluster.
    machine.output(&["tags", "--set", "gateway=other"]);
    change("member-failed");
}

#[test]
fn a_gateway_does_not_mirror_a_member_whose_name_is_taken() {
    let mut machine = Machine::new("gateway-names");
    let seed = machine.start("serf-db", &[]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let liar = Swim::builder("serf-db").bind(machine::member_address()).join(&*seed);
    let liar = liar.id(NodeId::new(5));
    let _liar = runtime.block_on(liar.start()).unwrap();
    let (mut reader, serf) = serf_agent("web", "127.0.0.1:1", &["--json"]);
    let events = lines_of(BufReader::new(reader.0.stdout.take().unwrap()));
    let [bind, swim_bind] = [free_address(), free_address()].map(|it| it.to_string());
    let gateway = ["serf", "gateway", "--name", "gateway", "--bind", &bind, "--join", &serf];
    let mut gateway = machine.command(&gateway);
    gateway.args(["--swim-bind", &swim_bind, "--swim-join", &seed]);
    let mut gateway = Running(gateway.spawn().unwrap());
    let said = lines_of(BufReader::new(gateway.0.stderr.take().unwrap()));
    let mut missing = vec!["swim-serf-db", "swim-serf-db@5"];
    while !missing.is_empty() {
        let joined = next(&events, "member-join");
        missing.retain(|name| joined["name"] != *name);
    }
    machine.wait_for_members("serf-db", 4);

    let mut others = Vec::new();
    for name in ["WEB", "DB"] {
        others.push(serf_agent(name, &serf, &[]));
        let line = said.recv_timeout(TIMEOUT).unwrap();
        assert!(line.contains(&format!("cannot mirror serf-{name}: a live member")), "{line}");
    }
    // The name becomes available once its member has died.
    drop(reader);
    let deadline = Instant::now() + TIMEOUT;
    let members = ["members", "--status", "alive", "--name", "serf-WEB", "--json"];
    while machine.output(&members).is_empty() {
        assert!(Instant::now() < deadline, "{}", machine.output(&["members"]));
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_mirrored_member_has_its_real_address_in_dns() {
    let mut machine = Machine::new("gateway-dns");
    let server = free_address();
    let seed = machine.start("a", &["--dns", &server.to_string()]);
    let serf = SocketAddr::from(([127, 0, 0, 2], free_address().port())).to_string();
    let first = ["serf", "agent", "--name", "s1", "--bind", &serf, "--join", "127.0.0.1:1"];
    let _first = Running(start(&first));
    let [bind, swim_bind] = [free_address(), free_address()];
    let (own_ip, bind, swim_bind) = (swim_bind.ip(), bind.to_string(), swim_bind.to_string());
    let gateway = ["serf", "gateway", "--name", "gateway", "--bind", &bind, "--join", &serf];
    let swim = ["--swim-bind", &swim_bind, "--swim-join", &seed];
    let _gateway = Running(start(&[&gateway[..], &swim].concat()));
    machine.wait_for_members("a", 3);
    for (name, ip) in [("serf-s1", [127, 0, 0, 2].into()), ("gateway", own_ip)] {
        let found = addresses_in_dns(server, &format!("{name}.node.swim.internal"));
        assert_eq!(found, [ip], "{name}");
    }
}

#[test]
fn a_tag_reserved_by_consul_is_rejected() {
    let machine = Machine::new("consul-tags");
    let bind = free_address().to_string();
    let agent = ["serf", "agent", "--bind", &bind, "--join", &bind, "--consul-datacenter", "dc1"];
    let failure = machine.failure(&[&agent[..], &["--tag", "role=billing"]].concat(), 2);
    assert!(failure.contains("the tag role is reserved by Consul"), "{failure}");
}

#[test]
fn a_member_ignores_other_signals_and_leaves_after_sigterm() {
    let (mut reader, seed) = serf_agent("reader", "127.0.0.1:1", &["--json"]);
    let events = lines_of(BufReader::new(reader.0.stdout.take().unwrap()));
    next(&events, "join-failed");
    let (mut other, _) = serf_agent("other", &seed, &[]);
    while next(&events, "member-join")["name"] != "other" {}
    for number in [Signal::HUP, Signal::USR1, Signal::TERM] {
        signal(&other.0, number);
    }
    assert_eq!(next(&events, "member-leave")["name"], "other");
    assert_eq!(wait(&mut other.0).code(), Some(0));
}
