//! Commands that modify members: their tags, their keys, and the list of dead members.

use std::fs::{self, File};
use std::io::BufReader;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use swim_protocol::wire::{Header, PacketWriter};
use swim_protocol::{Config, Incarnation, Label, NodeId};
use swim_tokio::Swim;

use crate::launch::{TIMEOUT, json_lines, lines_of, member_address, wait};
use crate::machine::{Machine, next};

/// The flag of encrypted packets.
const ENCRYPTED: u8 = 1;

#[test]
fn a_dead_member_is_removed_and_a_live_one_is_not() {
    let mut machine = Machine::pair("remove");
    assert!(machine.failure(&["remove", "b", "--agent", "a"], 1).contains("\"b\" is alive"));
    assert!(machine.failure(&["remove", "c", "--agent", "a"], 1).contains("no member is named"));
    machine.kill(1);
    machine.wait_until("a", "dead", 1);
    machine.wait_until("a", "failed", 1);
    assert_eq!(machine.output(&["remove", "b", "--agent", "a"]), "b is removed\n");
    machine.wait_until("a", "left", 1);
}

#[test]
fn a_member_that_may_be_restarting_is_removed_only_by_force() {
    let mut machine = Machine::new("remove-absent");
    let seed = machine.start("a", &[]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = Config::lan().with_pause_tolerance(Duration::from_secs(300));
    let [stopped, crashed] = ["stopped", "crashed"].map(|name| {
        let builder = Swim::builder(name).config(config).bind(member_address()).seed(&*seed);
        runtime.block_on(builder.start()).unwrap()
    });
    machine.wait_for_members("a", 3);
    assert!(machine.failure(&["remove", "crashed", "--force"], 1).contains("is alive"));
    runtime.block_on(stopped.stop_for(Duration::from_secs(300))).unwrap();
    runtime.block_on(crashed.shutdown());
    machine.wait_until("a", "suspect", 1);
    for name in ["stopped", "crashed"] {
        let refused = machine.failure(&["remove", name], 1);
        assert!(refused.contains("may only be restarting"), "{refused}");
    }
    assert!(machine.failure(&["remove", "crashed", "--force"], 1).contains("still has time"));
    assert_eq!(machine.output(&["remove", "stopped", "--force"]), "stopped is removed\n");
    machine.wait_until("a", "left", 1);
}

#[test]
fn tags_change_at_run_time_and_survive_a_restart() {
    let mut machine = Machine::new("tags");
    let directory = machine.runtime.join("state");
    let state = ["--data-dir", directory.to_str().unwrap()];
    machine.start("a", &["--tag", "zone=eu", state[0], state[1]]);
    let change = ["tags", "--set", "state=drain", "--set", "zone=us", "--set", "x=1"];
    assert_eq!(machine.output(&change), "state=drain\nx=1\nzone=us\n");
    assert_eq!(machine.output(&["tags", "--delete", "x"]), "state=drain\nzone=us\n");
    let too_long = format!("long={}", "x".repeat(300));
    assert!(machine.failure(&["tags", "--set", &too_long, "--delete", "state"], 1).contains("300"));
    assert_eq!(machine.output(&["tags"]), "state=drain\nzone=us\n", "nothing has changed");

    machine.restart_last("a", &["--tag", "zone=eu", state[0], state[1]]);
    assert_eq!(machine.output(&["tags"]), "state=drain\nzone=eu\n", "--tag takes precedence");

    // A removal fails if the agent creates a file in the directory at the same moment.
    assert!((0..10).any(|_| fs::remove_dir_all(&directory).is_ok()));
    let failure = machine.failure(&["tags", "--set", "x=2"], 1);
    assert!(failure.contains("the agent reports: the tags were changed but"), "{failure}");
}

#[test]
fn entries_are_set_read_and_watched_on_all_members() {
    let mut machine = Machine::pair("entries");
    let info = json_lines(&machine.output(&["info", "--agent", "a", "--json"]));
    let seed = info[0]["address"].as_str().unwrap().to_owned();
    machine.start("c", &["--join", &seed, "--state", "grpc=10.0.0.7:5000", "--state", "load=1"]);
    machine.wait_for_members("a", 3);
    let entries = ["state", "c", "--agent", "a"];
    machine.wait_for_output(&entries, "c  grpc = 10.0.0.7:5000\nc  load = 1\n");

    let set = ["state", "set", "load=2", "--delete", "grpc", "--agent", "c"];
    assert_eq!(machine.output(&set), "c  load = 2\n");
    machine.wait_for_output(&["state", "get", "load", "--member", "c", "--agent", "b"], "2");
    let missing = ["state", "get", "grpc", "--member", "c", "--agent", "b"];
    assert!(machine.failure(&missing, 1).contains("no entry \"grpc\""));
    let long = format!("{}=1", "k".repeat(256));
    assert!(machine.failure(&["state", "set", &long, "--agent", "a"], 1).contains("1 to 255"));
    assert!(machine.failure(&["state", "x", "--agent", "a"], 1).contains("no member is named"));

    let watch = ["state", "watch", "lo", "--json", "--agent", "a"];
    let mut watch = machine.command(&watch).spawn().unwrap();
    let lines = lines_of(BufReader::new(watch.stdout.take().unwrap()));
    let next_entry = || json_lines(&lines.recv_timeout(TIMEOUT).unwrap()).remove(0);
    assert_eq!(next_entry(), json!({ "name": "c", "key": "load", "value": "2" }));
    assert_eq!(next_entry(), json!({ "complete": true }));
    machine.output(&["state", "set", "--delete", "load", "--agent", "c"]);
    assert_eq!(next_entry(), json!({ "name": "c", "key": "load", "value": null }));
    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
fn an_entry_can_have_any_bytes_and_its_members_are_found() {
    let machine = Machine::pair("any-bytes");
    let plan: Vec<u8> =
        (0..300_000u32).map(|number| (number.wrapping_mul(number) >> 7) as u8).collect();
    let file = machine.runtime.join("plan");
    fs::write(&file, &plan).unwrap();
    let set = ["state", "set", "plan/7", "--agent", "a", "--file"];
    let written = machine.output(&[&set[..], &[file.to_str().unwrap()]].concat());
    assert_eq!(written, "a  plan/7: 300000 bytes\n");
    let find = ["state", "find", "plan/7", "--agent", "b", "--json"];
    machine.wait_for_output(&find[..5], "a  plan/7: 300000 bytes\n");
    let get = ["state", "get", "plan/7", "--member", "a", "--agent", "b"];
    assert!(machine.swim(&get).stdout == plan);

    let mut from_input = machine.command(&[&set[..], &["-"]].concat());
    let input = File::open(&file).unwrap();
    assert!(from_input.stdin(input).status().unwrap().success());
    assert!(machine.swim(&["state", "get", "plan/7", "--agent", "a"]).stdout == plan);
    machine.output(&["state", "set", "plan/7=short", "--agent", "b"]);
    let names = json_lines(&machine.output(&find));
    assert_eq!(names.iter().map(|entry| &entry["name"]).collect::<Vec<_>>(), ["a", "b"]);
    let failure = machine.failure(&["state", "find", "plan", "--agent", "b"], 1);
    assert!(failure.contains("no live member has an entry \"plan\""), "{failure}");
    assert_eq!(machine.output(&["state", "set", "text=x", "--agent", "b"]), "b  text = x\n");
    let metrics =
        machine.request("b", "GET /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    for line in ["entries 3", "bytes 300022", "rejected_members 0"] {
        assert!(metrics.contains(&format!("\nswim_state_{line}\n")), "{line}: {metrics}");
    }

    fs::write(&file, vec![0; 2 << 20]).unwrap();
    let too_long = [&set[..], &[file.to_str().unwrap()]].concat();
    assert!(machine.failure(&too_long, 1).contains("longer than 1048576 bytes"));
    let two = ["state", "set", "a", "b", "--agent", "a", "--file", "-"];
    assert!(machine.failure(&two, 2).contains("exactly one KEY"));
}

#[test]
fn the_rtt_between_two_other_members_is_known() {
    let mut machine = Machine::pair("rtt");
    let seed = json_lines(&machine.output(&["info", "--agent", "a", "--json"]))[0]["address"]
        .as_str()
        .unwrap()
        .to_owned();
    machine.start("c", &["--join", &seed]);
    machine.wait_for_members("c", 3);
    let deadline = Instant::now() + TIMEOUT;
    for pair in [&["a"][..], &["a", "b"]] {
        let command = [&["rtt", "--agent", "c"], pair].concat();
        while machine.swim(&command).status.code() != Some(0) {
            assert!(Instant::now() < deadline, "{}", machine.failure(&command, 1));
        }
        assert!(machine.output(&command).ends_with(" ms\n"));
    }
    assert!(machine.failure(&["rtt", "a", "d", "--agent", "c"], 1).contains("no live member"));
}

/// Starts two agents that encrypt with the same key, each with its own key file.
fn encrypted(test: &str) -> (Machine, String, [PathBuf; 2]) {
    let mut machine = Machine::new(test);
    let line = machine.output(&["keygen"]);
    let id = line.trim().rsplit(' ').next().unwrap().to_owned();
    let files = ["a", "b"].map(|name| machine.runtime.join(format!("{name}.keys")));
    for file in &files {
        fs::write(file, &line).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    }
    let [a, b] = files.each_ref().map(|file| file.to_str().unwrap());
    let seed = machine.start("a", &["--key-file", a]);
    machine.start("b", &["--key-file", b, "--join", &seed]);
    machine.wait_for_members("a", 2);
    (machine, id, files)
}

#[test]
fn the_key_of_a_cluster_is_changed_from_one_member() {
    let (machine, old, files) = encrypted("rotate");
    let keys = |args: &[&str]| {
        let command = [&["keys", "--agent", "a", "--json"], args].concat();
        json_lines(&machine.output(&command))[0]["keys"].clone()
    };
    let uses =
        |accepted_by: u32, used_by: u32| json!({ "accepted_by": accepted_by, "used_by": used_by });
    let refused = |args: &[&str]| machine.failure(&[&["keys", "--agent", "a"], args].concat(), 1);
    let installed = keys(&["--install"]);
    let new = installed.as_object().unwrap().keys().find(|id| **id != old).unwrap().clone();
    assert_eq!((&installed[&old], &installed[&new]), (&uses(2, 2), &uses(2, 0)));
    assert!(refused(&["--remove", &old]).contains("b encrypts with the key"));
    assert!(refused(&["--use", "00000000"]).contains("no member has the key"));
    let no_key = machine.runtime.join("no.keys");
    fs::write(&no_key, "nonsense").unwrap();
    fs::set_permissions(&no_key, fs::Permissions::from_mode(0o600)).unwrap();
    let failure = refused(&["--install", no_key.to_str().unwrap()]);
    assert!(failure.contains("the new key cannot be used: line 1"), "{failure}");

    assert_eq!(keys(&["--use", &new])[&new], uses(2, 2));
    assert_eq!(keys(&["--remove", &old])[&old], Value::Null);
    // A restart finds the new key.
    for file in files {
        let text = fs::read_to_string(file).unwrap();
        assert!(text.contains(&new) && !text.contains(&old));
    }
    machine.wait_for_members("b", 2);
}

#[test]
fn a_dead_member_is_not_locked_out_until_any_member_has_removed_it() {
    let (mut machine, old, files) = encrypted("absent");
    let seed =
        json_lines(&machine.output(&["info", "--agent", "a", "--json"]))[0]["address"].clone();
    let third = machine.runtime.join("c.keys");
    fs::copy(&files[0], &third).unwrap();
    machine.start("c", &["--key-file", third.to_str().unwrap(), "--join", seed.as_str().unwrap()]);
    machine.wait_for_members("a", 3);
    let installed = machine.output(&["keys", "--install", "--agent", "a"]);
    let (new, _) = installed.split_once(' ').unwrap();
    assert_eq!(installed.lines().count(), 1, "only the new key is shown: {installed}");
    machine.kill(1);
    machine.wait_until("a", "dead", 1);
    machine.wait_until("c", "dead", 1);
    let use_new = ["keys", "--use", new, "--agent", "a"];
    assert!(machine.failure(&use_new, 1).contains("swim remove b"));
    // An agent that has never met the dead member learns of it from the others.
    let fourth = machine.runtime.join("d.keys");
    fs::copy(&files[0], &fourth).unwrap();
    machine.start("d", &["--key-file", fourth.to_str().unwrap(), "--join", seed.as_str().unwrap()]);
    machine.wait_for_members("d", 3);
    machine.wait_for_members("a", 3);
    assert!(machine.failure(&["keys", "--use", new, "--agent", "d"], 1).contains("swim remove b"));

    machine.output(&["remove", "b", "--agent", "d"]);
    let deadline = Instant::now() + TIMEOUT;
    while machine.swim(&use_new).status.code() != Some(0) {
        assert!(Instant::now() < deadline, "{}", machine.failure(&use_new, 1));
    }
    machine.output(&["keys", "--remove", &old, "--agent", "d"]);
}

#[test]
fn a_member_that_has_left_is_not_locked_out_until_it_is_removed_or_the_step_is_forced() {
    let (mut machine, old, files) = encrypted("left");
    let keys = |args: &[&str]| machine.swim(&[&["keys", "--agent", "a"], args].concat());
    machine.output(&["leave", "--agent", "b"]);
    assert!(keys(&["--install"]).status.success());
    let text = fs::read_to_string(&files[0]).unwrap();
    let new = text.trim().rsplit(' ').next().unwrap().to_owned();
    let refused = machine.failure(&["keys", "--use", &new, "--agent", "a"], 1);
    assert!(refused.contains("b has left and may return"), "{refused}");
    assert!(refused.contains("swim remove b") && refused.contains("--force"), "{refused}");
    assert!(keys(&["--use", &new, "--force"]).status.success());

    machine.output(&["remove", "b", "--agent", "a"]);
    machine.output(&["keys", "--use", &old, "--agent", "a"]);
    // Once it has returned, it counts again.
    wait(&mut machine.agents[1]);
    let seed =
        json_lines(&machine.output(&["info", "--agent", "a", "--json"]))[0]["address"].clone();
    let key_file = files[1].to_str().unwrap();
    machine.start("b", &["--key-file", key_file, "--join", seed.as_str().unwrap()]);
    machine.wait_for_members("a", 2);
    machine.output(&["leave", "--agent", "b"]);
    machine.failure(&["keys", "--use", &new, "--agent", "a"], 1);
}

#[test]
fn a_member_that_restarts_during_a_key_change_is_not_locked_out() {
    let (mut machine, old, files) = encrypted("restarts");
    let seed =
        json_lines(&machine.output(&["info", "--agent", "a", "--json"]))[0]["address"].clone();
    let rejoin = ["--key-file", files[1].to_str().unwrap(), "--join", seed.as_str().unwrap()];
    for delay in [0, 100, 300, 600] {
        machine.output(&["keys", "--install", "--agent", "a"]);
        let text = fs::read_to_string(&files[0]).unwrap();
        let new = text.trim().rsplit(' ').next().unwrap().to_owned();
        for step in [["--use", &new], ["--remove", &old], ["--use", &old], ["--remove", &new]] {
            machine.agents.last_mut().unwrap().kill().unwrap();
            let command = [&["keys", "--agent", "a"], &step[..]].concat();
            let mut change = machine.command(&command).spawn().unwrap();
            std::thread::sleep(Duration::from_millis(delay));
            machine.start("b", &rejoin);
            wait(&mut change);
            machine.wait_for_members("a", 2);
            machine.wait_for_members("b", 2);
        }
        // Both agents encrypt with the old key again. A key change that was interrupted by a
        // restart blocks other changes for up to 30 s.
        for step in [["--use", &old], ["--remove", &new]] {
            let command = [&["keys", "--agent", "a"], &step[..]].concat();
            let deadline = Instant::now() + TIMEOUT;
            loop {
                let output = machine.swim(&command);
                let error = String::from_utf8_lossy(&output.stderr);
                if output.status.success() {
                    break;
                }
                assert!(error.contains("is in progress") && Instant::now() < deadline, "{error}");
                std::thread::sleep(Duration::from_millis(200));
            }
        }
    }
}

#[test]
fn a_key_that_was_installed_while_a_member_was_offline_reaches_it_when_it_returns() {
    let (mut machine, old, files) = encrypted("away");
    let info = json_lines(&machine.output(&["info", "--agent", "a", "--json"]));
    let seed = info[0]["address"].as_str().unwrap();
    machine.output(&["leave", "--agent", "b"]);
    wait(&mut machine.agents[1]);
    machine.output(&["keys", "--install", "--agent", "a"]);
    machine.start("b", &["--key-file", files[1].to_str().unwrap(), "--join", seed]);
    let deadline = Instant::now() + TIMEOUT;
    let keys = |file: &PathBuf| fs::read_to_string(file).unwrap();
    while keys(&files[1]) != keys(&files[0]) {
        assert!(Instant::now() < deadline, "b does not have the new key");
        std::thread::sleep(Duration::from_millis(20));
    }
    let new = keys(&files[0]).trim().rsplit(' ').next().unwrap().to_owned();
    machine.output(&["keys", "--use", &new, "--agent", "a"]);
    machine.output(&["keys", "--remove", &old, "--agent", "a"]);
}

#[test]
fn a_member_whose_key_is_rejected_reports_it_and_recovers_with_a_command() {
    let (mut machine, _, files) = encrypted("cut-off");
    let seed =
        json_lines(&machine.output(&["info", "--agent", "a", "--json"]))[0]["address"].clone();
    machine.output(&["leave", "--agent", "b"]);
    wait(&mut machine.agents[1]);
    machine.output(&["keys", "--install", "--agent", "a"]);
    let text = fs::read_to_string(&files[0]).unwrap();
    let (old, new) = text.split_once('\n').unwrap();
    let id = |line: &str| line.trim().rsplit(' ').next().unwrap().to_owned();
    for step in [["--use", &id(new)], ["--remove", &id(old)]] {
        machine.output(&[&["keys", "--agent", "a", "--force"], &step[..]].concat());
    }

    let rejoin = ["--key-file", files[1].to_str().unwrap(), "--join", seed.as_str().unwrap()];
    let (_, events) = machine.start_and_read("b", &rejoin);
    assert_eq!(next(&events, "unknown_key")["key_id"], id(new));
    let probe = |machine: &Machine, path: &str| {
        machine.request("b", &format!("GET {path} HTTP/1.1\r\nhost: swim\r\n\r\n"))
    };
    // Any host can send packets with an unknown key, so such packets must not make the agent
    // unhealthy.
    assert!(probe(&machine, "/healthz").starts_with("HTTP/1.1 200 "));
    let response = probe(&machine, "/readyz");
    assert!(response.starts_with("HTTP/1.1 503 ") && response.contains(&id(new)), "{response}");

    let copied = files[0].to_str().unwrap();
    machine.output(&["keys", "--install", copied, "--local-only", "--agent", "b"]);
    let reason = next(&events, "key_rejected")["reason"].as_str().unwrap().to_owned();
    let advice = format!("--use {} --local-only", id(new));
    assert!(reason.contains(&advice), "{reason}");
    for path in ["/healthz", "/readyz"] {
        let response = probe(&machine, path);
        assert!(response.starts_with("HTTP/1.1 503 ") && response.contains(&reason), "{response}");
    }
    assert!(machine.output(&["info", "--agent", "b"]).contains(&reason));

    machine.output(&["keys", "--use", &id(new), "--local-only", "--agent", "b"]);
    next(&events, "key_accepted");
    machine.wait_for_members("a", 2);
    machine.output(&["info", "--agent", "b"]).contains("good");
}

/// Attack: impersonating a member that is down, so that an agent rotates its keys alone. Only
/// packets encrypted with one of the agent's keys count as evidence that other members reject its
/// key, and only `swim keys --local-only` changes the keys of a single agent.
///
/// Any host can send packets with a fake key ID in the name of a member that is down.
#[test]
fn packets_with_a_forged_key_id_do_not_isolate_an_agent() {
    let (mut machine, old, files) = encrypted("forged");
    let address = |name| {
        let info = json_lines(&machine.output(&["info", "--agent", name, "--json"]));
        info[0]["address"].as_str().unwrap().to_owned()
    };
    let [a, b] = ["a", "b"].map(address);
    machine.kill(1);

    let forger = UdpSocket::bind(&b).unwrap();
    let rejected = || {
        let info = json_lines(&machine.output(&["info", "--agent", "a", "--json"]));
        info[0]["counters"]["rejected_unknown_key"].as_u64().unwrap_or_default()
    };
    // Continue until the agent notices that no member responds.
    for sent in 0..10 {
        forger.send_to(&forged_packet(NodeId::from_name("b")), &a).unwrap();
        std::thread::sleep(Duration::from_secs(1));
        assert!(rejected() > sent, "the packet has arrived");
    }
    drop(forger);
    // A member that dies in the middle of a key change makes the change fail.
    machine.wait_until("a", "dead", 1);

    machine.output(&["keys", "--install", "--agent", "a"]);
    let [keys, former] = files.each_ref().map(|file| fs::read_to_string(file).unwrap());
    assert!(keys.starts_with(&former) && keys.len() > former.len(), "the old key still encrypts");
    machine.start("b", &["--key-file", files[1].to_str().unwrap(), "--join", &a]);
    machine.wait_for_members("a", 2);
    assert!(machine.output(&["keys", "--agent", "b"]).contains(&old));
}

/// Builds a packet that looks encrypted. Everything after its header is fake, including the key ID.
fn forged_packet(sender: NodeId) -> Vec<u8> {
    let (label, incarnation) = (Label::default(), Incarnation::default());
    let mut buffer = [0; 64];
    let header = Header { label, sender, incarnation, period: 0 };
    let len = PacketWriter::new(&mut buffer, &header).unwrap().finish();
    let (flags, rest) = buffer[..len].split_at(6);
    let mut packet = [flags, &[7; 20], rest, &[7; 60]].concat();
    packet[1] |= ENCRYPTED;
    packet
}

#[test]
fn a_member_that_cannot_change_its_keys_is_named_and_not_locked_out() {
    let (machine, old, files) = encrypted("obstinate");
    fs::set_permissions(&files[1], fs::Permissions::from_mode(0o644)).unwrap();
    let failure = machine.failure(&["keys", "--install", "--agent", "a"], 1);
    assert!(failure.contains("b: key file") && failure.contains("chmod 600"), "{failure}");
    let text = fs::read_to_string(&files[0]).unwrap();
    let new = text.trim().rsplit(' ').next().unwrap();
    let failure = machine.failure(&["keys", "--use", new, "--agent", "a"], 1);
    assert!(failure.contains("b does not have the key"), "{failure}");
    assert!(machine.output(&["keys", "--agent", "b"]).contains(&old));
}

#[test]
fn an_installed_key_is_not_printed_and_handlers_do_not_get_it() {
    let (mut machine, _, files) = encrypted("secret");
    let info = json_lines(&machine.output(&["info", "--agent", "a", "--json"]));
    let seed = info[0]["address"].as_str().unwrap();
    let [keys, new, handled] = ["c.keys", "new.keys", "handled"]
        .map(|name| machine.runtime.join(name).to_str().unwrap().to_owned());
    fs::copy(&files[0], &keys).unwrap();
    let handler = format!("*=(env; cat) >>{handled}");
    let args = ["--key-file", &keys, "--join", seed, "--on", &handler];
    let (_, lines) = machine.start_and_read("c", &args);
    machine.wait_for_members("a", 3);
    machine.output(&["keygen", "--out", &new]);
    machine.output(&["keys", "--install", &new, "--agent", "a"]);
    machine.output(&["event", "after", "--agent", "a"]);

    let key = fs::read_to_string(new).unwrap().split_whitespace().next().unwrap().to_owned();
    assert!(fs::read_to_string(keys).unwrap().contains(&key), "it is installed");
    let mut printed = String::new();
    while !printed.contains("user_event") {
        printed += &lines.recv_timeout(TIMEOUT).unwrap();
    }
    let deadline = Instant::now() + TIMEOUT;
    let handled = || fs::read_to_string(&handled).unwrap_or_default();
    while !handled().contains("SERF_USER_EVENT=after") {
        assert!(Instant::now() < deadline, "{}", handled());
        std::thread::sleep(Duration::from_millis(20));
    }
    for text in [printed, handled()] {
        assert!(!text.contains(&key) && !text.contains("swim:keys"), "{text}");
    }
}

#[test]
fn a_key_is_not_removed_while_another_member_lets_all_use_it() {
    let (machine, old, files) = encrypted("rivals");
    for _ in 0..10 {
        machine.output(&["keys", "--install", "--agent", "a"]);
        let text = fs::read_to_string(&files[0]).unwrap();
        let new = text.trim().rsplit(' ').next().unwrap();
        let rivals = [["--use", "a"], ["--remove", "b"]].map(|[step, agent]| {
            machine.command(&["keys", step, new, "--agent", agent]).spawn().unwrap()
        });
        for mut rival in rivals {
            wait(&mut rival);
        }
        let keys = json_lines(&machine.output(&["keys", "--agent", "a", "--json"]))[0].clone();
        let (members, keys) = (&keys["members"], keys["keys"].as_object().unwrap());
        assert_eq!(members, 2);
        assert!(keys.values().all(|uses| uses["accepted_by"] == 2), "{keys:?}");
        if keys.contains_key(new) && keys[new]["used_by"] == 2 {
            machine.output(&["keys", "--use", &old, "--agent", "a"]);
        }
        if keys.contains_key(new) {
            machine.output(&["keys", "--remove", new, "--agent", "a"]);
        }
    }
}

#[test]
fn a_cluster_without_keys_changes_none() {
    let machine = Machine::pair("cleartext");
    assert!(machine.failure(&["keys", "--agent", "a"], 1).contains("without --key-file"));
}

/// Queries all members, and kills one of them before it can respond.
fn query_with_a_death(test: &str, count: usize) {
    let mut machine = Machine::new(test);
    let seed = machine.start("0", &[]);
    for name in 1..count {
        machine.start(&name.to_string(), &["--join", &seed]);
    }
    machine.wait_for_members("0", count);
    let ask = ["query", "uptime", "--agent", "0", "--json"];
    let replies = json_lines(&machine.output(&ask));
    let (finished, responses) = replies.split_last().unwrap();
    assert_eq!((responses.len(), &finished["responses"]), (count, &count.into()));
    let slowest = responses.iter().map(|response| response["elapsed_us"].as_u64().unwrap()).max();
    println!("{count} agents: the last answer came after {} ms", slowest.unwrap() / 1_000);

    let victim = Pid::from_child(&machine.agents[1]);
    kill_process(victim, Signal::STOP).unwrap();
    let mut query = machine.command(&ask).spawn().unwrap();
    let lines = lines_of(BufReader::new(query.stdout.take().unwrap()));
    // The first response shows that the query was sent to all members.
    next(&lines, "response");
    kill_process(victim, Signal::KILL).unwrap();
    let finished = next(&lines, "finished");
    assert_eq!((&finished["responses"], &finished["missing"]), (&(count - 1).into(), &json!([])));
    assert_eq!((wait(&mut query).code(), &finished["gone"]), (Some(1), &json!(["1"])));
}

#[test]
fn a_query_names_a_member_that_dies_before_it_responds() {
    query_with_a_death("dies", 4);
}

#[test]
#[ignore = "slow"]
fn sixty_four_agents_respond_and_one_that_dies_is_named() {
    query_with_a_death("dies-64", 64);
}
