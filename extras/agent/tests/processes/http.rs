//! The control interface over TCP: with a token, on loopback without one, and as a substitute for
//! Unix sockets.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;

use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::launch::{TIMEOUT, json_lines, wait};
use crate::machine::{Machine, next};

const TOKEN: &str = "0123456789abcdef";

/// Returns the TCP address of an agent's control interface.
fn http_address(machine: &Machine) -> String {
    let info = &json_lines(&machine.output(&["info", "--json"]))[0];
    info["http"].as_str().unwrap().to_owned()
}

/// Returns the response status for a request with these headers.
fn status(address: &str, path: &str, headers: &[&str]) -> String {
    fetch(address, path, headers).split(' ').nth(1).unwrap_or_default().to_owned()
}

/// Returns the full response to a request with these headers.
pub fn fetch(address: &str, path: &str, headers: &[&str]) -> String {
    let mut client = TcpStream::connect(address).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    client.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n").as_bytes()).unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).unwrap();
    response
}

fn token_file(machine: &Machine, mode: u32) -> PathBuf {
    let path = machine.runtime.join("token");
    fs::write(&path, format!("{TOKEN}\n")).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    path
}

/// Attack: reaching the agent from a web page in a local browser. An agent without a token rejects
/// requests that have an `Origin` header, or whose `Host` is a domain name (DNS rebinding).
#[test]
fn without_a_token_programs_can_only_read() {
    let mut machine = Machine::new("http");
    machine.start("a", &["--http", "127.0.0.1:0"]);
    let address = http_address(&machine);
    let url = format!("http://{address}");
    assert_eq!(json_lines(&machine.output(&["members", "--json", "--control", &url])).len(), 1);
    machine.output(&["members", "--control", &address]);
    let members = |headers: &[&str]| status(&address, "/v1/members", headers);
    assert_eq!(members(&["host: localhost:7380"]), "200");
    assert_eq!(members(&["host: attacker.example:7380"]), "403");
    assert_eq!(members(&["host: 127.0.0.1", "origin: http://attacker.example"]), "403");

    // The first agent of a cluster waits for others.
    while status(&address, "/readyz", &["host: 127.0.0.1"]) != "200" {}
    for path in ["/metrics", "/healthz", "/readyz"] {
        assert_eq!(status(&address, path, &["host: 127.0.0.1"]), "200", "{path}");
        assert_eq!(status(&address, path, &["host: attacker.example"]), "403", "{path}");
    }
    for path in ["/v1", "/v1/info", "/v1/events", "/v1/keys", "/v1/why/a"] {
        assert_eq!(status(&address, path, &["host: 127.0.0.1"]), "403", "{path}");
    }
    for command in [&["event", "x"][..], &["query", "x"], &["keys"], &["leave"], &["info"]] {
        let command = [command, &["--control", &url]].concat();
        assert!(machine.failure(&command, 1).contains("this path needs a token"), "{command:?}");
    }

    let wrong = ["info", "--control", "http://127.0.0.1"];
    assert!(machine.failure(&wrong, 2).contains("expected http://HOST:PORT"));
    let used = ["agent", "--name", "b", "--bind", "127.0.0.1:0", "--http", &address];
    assert!(machine.failure(&used, 1).contains(&format!("cannot listen on {address}: ")));
}

/// Attack: sending commands over TCP.
#[test]
fn other_machines_need_a_token() {
    let mut machine = Machine::new("token");
    let open = ["agent", "--bind", "127.0.0.1:0", "--http", "0.0.0.0:0"];
    assert!(machine.failure(&open, 2).contains("needs --http-token-file"));
    let path = token_file(&machine, 0o644);
    let path = path.to_str().unwrap();
    let exposed = [&open[..], &["--http-token-file", path]].concat();
    assert!(machine.failure(&exposed, 1).contains("other users can read or write it"));

    token_file(&machine, 0o600);
    machine.start("a", &["--http", "0.0.0.0:0", "--http-token-file", path]);
    let address = http_address(&machine).replace("0.0.0.0", "127.0.0.1");
    let url = format!("http://{address}");
    let info = ["info", "--control", &url];
    assert!(machine.failure(&info, 1).contains("a token is needed: use --token-file"));
    machine.output(&[&info[..], &["--token-file", path]].concat());
    // Only root can change the owner. Commands run by root can use the token file of another user's
    // agent.
    if geteuid().is_root() {
        chown(path, Some(65_534), None).unwrap();
        machine.output(&[&info[..], &["--token-file", path]].concat());
        chown(path, Some(0), None).unwrap();
    }
    let other = machine.runtime.join("other-token");
    fs::write(&other, "another-token-0123456789").unwrap();
    fs::set_permissions(&other, fs::Permissions::from_mode(0o600)).unwrap();
    let other = [&info[..], &["--token-file", other.to_str().unwrap()]].concat();
    assert!(machine.failure(&other, 1).contains("the token is wrong"));
    let with_variables = machine.command(&["info"]).env("SWIM_CONTROL", &url).output();
    assert_eq!(with_variables.unwrap().status.code(), Some(1));
    let mut with_variables = machine.command(&["info"]);
    with_variables.env("SWIM_CONTROL", &url).env("SWIM_TOKEN_FILE", path);
    assert_eq!(with_variables.output().unwrap().status.code(), Some(0));

    let authorization = format!("authorization: Bearer {TOKEN}");
    // A host name is allowed instead of an address.
    assert_eq!(status(&address, "/v1/info", &["host: db-1", &authorization]), "200");
    assert_eq!(status(&address, "/v1/info", &["host: db-1", "authorization: Bearer x"]), "401");
    assert_ne!(status(&address, "/healthz", &["host: db-1"]), "401", "probes have no token");
}

#[test]
fn sighup_replaces_the_token() {
    let mut machine = Machine::new("new-token");
    let path = token_file(&machine, 0o600);
    let http = ["--http", "127.0.0.1:0", "--http-token-file", path.to_str().unwrap()];
    let (_, events) = machine.start_and_read("a", &http);
    let address = http_address(&machine);
    let info =
        |token: &str| status(&address, "/v1/info", &[&format!("authorization: Bearer {token}")]);
    let reload = |machine: &Machine, event: &str| {
        kill_process(Pid::from_child(&machine.agents[0]), Signal::HUP).unwrap();
        next(&events, event);
    };
    fs::write(&path, "another-token-0123456789\r\n").unwrap();
    reload(&machine, "reloaded");
    assert_eq!((info(TOKEN), info("another-token-0123456789")), ("401".into(), "200".into()));
    fs::write(&path, "short").unwrap();
    reload(&machine, "reload_error");
    assert_eq!(info("another-token-0123456789"), "200");
}

#[test]
fn commands_find_agents_without_unix_sockets() {
    let mut machine = Machine::new("loopback");
    let file = machine.socket("a");
    let option = ["--control-over-loopback"];
    machine.start("a", &option);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(json_lines(&machine.output(&["info", "--json"]))[0]["name"], "a");
    machine.output(&["info", "--control", file.to_str().unwrap()]);
    let second = ["agent", "--name", "a", "--bind", "127.0.0.1:0", option[0]];
    assert!(machine.failure(&second, 1).starts_with("swim: the agent a (process "));

    // The file of a crashed agent is replaced.
    machine.kill(0);
    assert!(machine.failure(&["info"], 1).contains("start one with `swim agent`"));
    machine.start("a", &option);
    machine.output(&["leave", "--agent", "a"]);
    assert_eq!(wait(&mut machine.agents[1]).code(), Some(0));
    assert!(!file.exists());
}
