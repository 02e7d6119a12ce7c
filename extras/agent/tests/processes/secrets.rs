//! Credentials in commands and in their output stay on their agent, and the read-only token can
//! only read.

mod streams;

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::sync::mpsc::Receiver;

use serde_json::Value;

use crate::launch::{TIMEOUT, free_address, json_lines, wait_for_value, wait_until};
use crate::machine::{Machine, next};

const SECRET: &str = "hunter2";
const TOKEN: &str = "full-0123456789abcdef";
const READ_TOKEN: &str = "read-0123456789abcdef";

/// An agent with both APIs.
struct Server {
    address: String,
    http: String,
    consul: String,
    events: Receiver<String>,
}

impl Server {
    fn start(machine: &mut Machine, name: &str, options: &[&str]) -> Self {
        let [http, consul] = [(); 2].map(|()| free_address().to_string());
        let data = machine.runtime.join(name);
        let apis = ["--http", &http, "--consul", &consul, "--data-dir", data.to_str().unwrap()];
        let (address, events) = machine.start_and_read(name, &[&apis, options].concat());
        next(&events, "ready");
        Self { address, http, consul, events }
    }

    fn with_tokens(machine: &mut Machine, name: &str, options: &[&str]) -> Self {
        let full = write_token(machine, "full", TOKEN);
        let read = write_token(machine, "read", READ_TOKEN);
        let tokens = ["--http-token-file", &full, "--http-read-token-file", &read];
        Self::start(machine, name, &[&tokens, options].concat())
    }
}

fn write_token(machine: &Machine, name: &str, token: &str) -> String {
    let path = machine.runtime.join(name);
    fs::write(&path, format!("{token}\n")).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Sends a request such as `GET /v1`, and returns the status and the rest of the response. An
/// empty token is not sent.
fn send(address: &str, request: &str, token: &str) -> (u16, BufReader<TcpStream>) {
    let mut client = TcpStream::connect(address).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    let header = match token {
        "" => String::new(),
        token => format!("authorization: Bearer {token}\r\n"),
    };
    client.write_all(format!("{request} HTTP/1.1\r\n{header}\r\n").as_bytes()).unwrap();
    let (mut response, mut line) = (BufReader::new(client), String::new());
    response.read_line(&mut line).unwrap();
    (line.split(' ').nth(1).unwrap().parse().unwrap(), response)
}

fn status(address: &str, request: &str, token: &str) -> u16 {
    send(address, request, token).0
}

/// Returns the body of a successful GET request.
fn get(address: &str, path: &str, token: &str) -> String {
    let ((status, mut response), mut text) =
        (send(address, &format!("GET {path}"), token), String::new());
    response.read_to_string(&mut text).unwrap();
    assert_eq!(status, 200, "{path}: {text}");
    text.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// Kills the first agent and returns its standard error.
fn log_of(machine: &mut Machine) -> String {
    machine.kill(0);
    let mut log = String::new();
    machine.agents[0].stderr.take().unwrap().read_to_string(&mut log).unwrap();
    log
}

/// Attack: reading credentials from the commands of handlers and checks. Logs and events name only
/// the program.
#[test]
fn a_failed_handler_is_named_without_its_arguments() {
    let mut machine = Machine::new("handler-name");
    let handler = format!("user=PASSWORD={SECRET} sh -c 'echo refused >&2; exit 3' {SECRET}");
    let a = Server::start(&mut machine, "a", &["-vv", "--handlers-without-key", "--on", &handler]);
    machine.output(&["event", "deploy"]);
    let failed = next(&a.events, "handler_failed");
    assert_eq!([&failed["handler"], &failed["reason"]], ["sh", "exit status: 3"]);
    let monitor = "GET /v1/events/warn HTTP/1.1\r\n\r\n";
    let mut client = machine.connect("a");
    client.write_all(monitor.as_bytes()).unwrap();
    let mut lines = BufReader::new(client).lines().map(Result::unwrap);
    let line = lines.find(|line| line.contains("refused")).unwrap();
    assert!(line.contains("handler sh: refused"), "{line}");
    let log = log_of(&mut machine);
    assert!(!log.contains(SECRET), "{log}");
}

#[test]
fn an_invalid_handler_is_named_without_its_arguments() {
    let machine = Machine::new("invalid-handler");
    for (handler, cause) in [
        (format!("user=./missing --password {SECRET}"), "--on ./missing: "),
        (format!("user=curl -u 'me:{SECRET}"), "--on curl: /bin/sh: "),
    ] {
        let agent = ["agent", "--bind", "127.0.0.1:0", "--handlers-without-key", "--on", &handler];
        let error = machine.failure(&agent, 1);
        assert!(error.contains(cause) && !error.contains(SECRET), "{error}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_command_of_a_leader_is_named_without_its_arguments() {
    let machine = Machine::new("lead-name");
    for command in [format!("psql --password {SECRET}"), format!("PASSWORD={SECRET}")] {
        let error = machine.failure(&["lead", "job", "--", &command, "x"], 1);
        assert!(error.contains("no such executable") && !error.contains(SECRET), "{error}");
    }
}

/// Attack: reading credentials from the commands of handlers and checks. A script's output goes
/// only to its agent's log and to clients with full access, unless the service has `share-output`.
#[test]
fn the_output_of_a_script_stays_on_its_agent() {
    let mut machine = Machine::new("script-output");
    let script = format!("script=echo cannot log in with {SECRET}; exit 2");
    let services =
        [format!("db {script}"), format!("two id=t check=x script=true check=y {script}")];
    let a =
        Server::start(&mut machine, "a", &["--service", &services[0], "--service", &services[1]]);
    let b = Server::start(&mut machine, "b", &["--join", &a.address]);
    let reasons = |agent: &str| -> Vec<Value> {
        let services = json_lines(&machine.output(&["services", "--json", "--agent", agent]));
        services.iter().map(|it| it["failing"].clone()).collect()
    };
    wait_for_value(|| reasons("b"), |it| *it == ["exit status: 2", "y: exit status: 2"]);
    let output = format!("cannot log in with {SECRET}");
    assert_eq!(reasons("a"), [output.clone(), format!("y: {output}")]);
    assert!(machine.output(&["why", "db", "--agent", "a"]).contains(&output));

    let mut shown = vec![machine.output(&["state", "a", "--agent", "b"])];
    for server in [&a, &b] {
        shown.push(get(&server.http, "/v1/services", ""));
        shown.push(get(&server.consul, "/v1/health/state/any", ""));
    }
    shown.push(get(&a.consul, "/v1/agent/checks", ""));
    for text in shown {
        assert!(text.contains("exit status: 2") && !text.contains(SECRET), "{text}");
    }
}

#[test]
fn a_reload_starts_and_stops_sharing_the_output_of_a_script() {
    let mut machine = Machine::new("share-output");
    let path = machine.runtime.join("swim.toml");
    let configure = |option: &str| {
        fs::write(&path, format!("service = ['db {option} script=echo lag is 9 s; false']"))
            .unwrap()
    };
    configure("share-output");
    let a = Server::start(&mut machine, "a", &["--config", path.to_str().unwrap()]);
    let b = Server::start(&mut machine, "b", &["--join", &a.address]);
    let wait_for = |reason: &str| {
        wait_for_value(|| get(&b.http, "/v1/services", ""), |text| text.contains(reason));
    };
    wait_for("lag is 9 s");
    for (option, reason) in [("", "exit status: 1"), ("share-output", "lag is 9 s")] {
        configure(option);
        machine.signal(0, "HUP");
        wait_for(reason);
    }
    let error = machine.failure(&["service", "add", "web:1", "share-output", "--agent", "a"], 1);
    assert!(error.contains("share-output needs script="), "{error}");
}

/// Attack: using the token of Prometheus or the web UI to change the cluster. The read-only token
/// runs no handler either.
#[test]
fn the_read_only_token_reads_but_changes_nothing() {
    let mut machine = Machine::new("read-token");
    let a = Server::with_tokens(&mut machine, "a", &["--state", "k=v"]);
    machine.start(
        "b",
        &["--join", &a.address, "--data-dir", &format!("{}/b", machine.runtime.display())],
    );
    machine.wait_for_members("a", 2);
    let routes: Vec<Value> = serde_json::from_str(&get(&a.http, "/v1", READ_TOKEN)).unwrap();
    for route in &routes {
        let route = route["request"].as_str().unwrap().split('?').next().unwrap();
        let is_denied = route.starts_with("POST")
            || ["GET /v1/keys", "GET /v1/events/{level}"].contains(&route);
        let request = route.replace("/ui/{name}", "/ui/app.js").replace("{name}", "b");
        let request = request.replace("{*key}", "k").replace("{level}", "warn");
        let expected = if is_denied { 403 } else { 200 };
        assert_eq!(status(&a.http, &request, READ_TOKEN), expected, "{request}");
    }
    assert_eq!(status(&a.http, "HEAD /v1/keys", READ_TOKEN), 403);
    assert_eq!(status(&a.http, "GET /v1/events/warn", TOKEN), 200);
    assert_eq!(status(&a.http, "GET /metrics", ""), 401);

    // This client runs as the agent's user, so it could write if it sent no token.
    machine.output(&["service", "add", "web:1", "--agent", "a"]);
    let deregister = "PUT /v1/agent/service/deregister/web:1";
    assert_eq!(status(&a.consul, deregister, READ_TOKEN), 403);
    assert_eq!(status(&a.consul, &format!("{deregister}?token={READ_TOKEN}"), ""), 403);
    assert!(get(&a.consul, "/v1/catalog/services", READ_TOKEN).contains("web"));
    assert_eq!(status(&a.consul, deregister, TOKEN), 200);
}

/// Attack: using the token of Prometheus or the web UI to change the cluster. The read-only token
/// reads neither the other token nor the log.
#[test]
fn the_read_only_token_reads_no_secret() {
    let mut machine = Machine::new("read-no-secret");
    let service = format!("db script=echo {SECRET}; false");
    let a = Server::with_tokens(&mut machine, "a", &["--service", &service]);
    for (address, path) in
        [(&a.http, "/v1/services"), (&a.http, "/v1/why/db"), (&a.consul, "/v1/agent/checks")]
    {
        wait_for_value(|| get(address, path, TOKEN), |text| text.contains(SECRET));
        let text = get(address, path, READ_TOKEN);
        assert!(text.contains("exit status: 1") && !text.contains(SECRET), "{text}");
    }
    for url in [get(&a.http, "/v1/ui", READ_TOKEN), machine.output(&["ui"])] {
        assert!(url.contains("#read") && !url.contains("full"), "{url}");
    }
}

#[test]
fn sighup_replaces_the_read_only_token_unless_it_equals_the_token() {
    let mut machine = Machine::new("new-read-token");
    let a = Server::with_tokens(&mut machine, "a", &[]);
    let new = "another-0123456789abcdef";
    write_token(&machine, "read", new);
    // A problem with one file must not keep the other token from being revoked.
    write_token(&machine, "full", "short");
    machine.signal(0, "HUP");
    next(&a.events, "reload_error");
    let reads = |token| status(&a.http, "GET /v1/info", token);
    assert_eq!([READ_TOKEN, new, TOKEN].map(reads), [401, 200, 200]);
    assert_eq!(status(&a.consul, "GET /v1/agent/self", READ_TOKEN), 403);

    let full = write_token(&machine, "full", new);
    machine.signal(0, "HUP");
    let error = next(&a.events, "reload_error").to_string();
    assert!(error.contains("the same token") && !error.contains(new), "{error}");
    assert_eq!(status(&a.http, "POST /v1/leave", new), 403);

    let data = machine.runtime.join("b");
    let agent = ["agent", "--name", "b", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let tokens = ["--http-token-file", &full, "--http-read-token-file", &full];
    let same = [&agent[..], &tokens, &["--data-dir", data.to_str().unwrap()]].concat();
    assert!(machine.failure(&same, 1).contains("the same token"));
}

#[test]
fn an_agent_can_have_only_the_read_only_token() {
    let mut machine = Machine::new("only-read-token");
    let read = write_token(&machine, "read", READ_TOKEN);
    let a = Server::start(&mut machine, "a", &["--http-read-token-file", &read]);
    assert_eq!([READ_TOKEN, ""].map(|it| status(&a.http, "GET /metrics", it)), [200, 401]);
    let event = ["event", "x", "--control", &a.http, "--token-file", &read];
    assert!(machine.failure(&event, 1).contains("this token is read-only"));
}

#[test]
fn a_handler_reaches_an_agent_that_has_a_control_path() {
    let mut machine = Machine::new("handler-control");
    // The path is relative, and the handler changes its directory.
    let out = machine.runtime.join("out");
    let swim = env!("CARGO_BIN_EXE_swim");
    let handler =
        format!("member-join=cd /; '{swim}' members >{0}.new 2>&1; mv {0}.new {0}", out.display());
    let agent = ["agent", "--name", "a", "--bind", "127.0.0.1:0", "--data-dir", "data"];
    let mut command = machine.command(&agent);
    command.args(["--control", "own.sock", "--handlers-without-key", "--on", &handler]);
    machine.agents.push(command.current_dir(&machine.runtime).spawn().unwrap());
    wait_until(|| out.exists());
    let members = fs::read_to_string(out).unwrap();
    assert!(members.contains("alive"), "{members}");
}

#[test]
fn a_token_in_place_of_its_file_is_not_printed() {
    let token = "2f95b9e0".repeat(8);
    let agent = ["agent", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0", "--http-token-file"];
    let error = Machine::new("token-as-path").failure(&[&agent[..], &[&token]].concat(), 1);
    assert!(error.contains("not the token itself") && !error.contains(&token), "{error}");
}
