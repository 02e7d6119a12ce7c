//! The KV store: the `swim kv` command, and agents that are killed or partitioned.

#[cfg(target_os = "linux")]
mod partitions;

use std::fs;
use std::io::BufReader;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::launch::{TIMEOUT, json_lines, lines_of, text};
use crate::machine::{Machine, next};

impl Machine {
    /// Returns the first response from an agent that has synced the KV store, as `a=1 b=2`.
    fn values(&self, agent: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = self.swim(&["kv", "--json", "--agent", agent]);
            if output.status.success() {
                let values = json_lines(&text(&output.stdout));
                let words = values.iter().map(|it| format!("{}={}", it["key"], it["value"]));
                return words.collect::<Vec<_>>().join(" ").replace('"', "");
            }
            assert!(Instant::now() < deadline, "{agent}: {}", text(&output.stderr));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn wait_for_values(&self, agent: &str, expected: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while self.values(agent) != expected {
            assert!(Instant::now() < deadline, "{agent}: {}, not {expected}", self.values(agent));
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// A line of `swim kv` without its time.
fn without_time(line: &str) -> &str {
    let (time, rest) = line.split_once("  ").unwrap();
    assert!(humantime::parse_rfc3339(time).is_ok(), "{line}");
    rest
}

#[test]
fn values_are_set_read_and_watched_at_any_agent() {
    let machine = Machine::pair("values");
    for agent in ["a", "b"] {
        assert_eq!(machine.values(agent), "");
    }
    let set = machine.output(&["kv", "set", "flags/beta=on", "other=a\nb", "--agent", "a"]);
    let lines: Vec<_> = set.lines().map(without_time).collect();
    assert_eq!(lines, ["a  flags/beta = on", "a  other = a\\nb"]);
    machine.wait_for_output(&["kv", "--agent", "b"], &set);
    assert_eq!(machine.output(&["kv", "flags/", "--agent", "b"]).lines().count(), 1);
    assert_eq!(machine.output(&["kv", "get", "other", "--agent", "b"]), "a\nb");
    assert_eq!(machine.output(&["state", "a", "--agent", "b"]), "", "carriers are hidden");

    let watch = ["kv", "watch", "flags/", "--json", "--agent", "a"];
    let mut watch = machine.command(&watch).spawn().unwrap();
    let lines = lines_of(BufReader::new(watch.stdout.take().unwrap()));
    let changes = [None, None, Some(["kv", "delete", "flags/beta", "--agent", "b"])];
    let [first, complete, removal]: [Value; 3] = changes.map(|change| {
        change.map(|change| machine.output(&change));
        json_lines(&lines.recv_timeout(TIMEOUT).unwrap()).remove(0)
    });
    watch.kill().unwrap();
    watch.wait().unwrap();
    let [set_at, removed_at] = [&first, &removal].map(|it| it["unix_ms"].as_u64().unwrap());
    assert!(set_at < removed_at);
    let key = "flags/beta";
    assert_eq!(first, json!({ "key": key, "value": "on", "unix_ms": set_at, "writer": "a" }));
    assert_eq!(complete, json!({ "complete": true }));
    assert_eq!(removal, json!({ "key": key, "value": null, "unix_ms": removed_at, "writer": "b" }));
    let missing = machine.failure(&["kv", "get", key, "--agent", "a"], 1);
    assert!(missing.contains("\"flags/beta\" does not exist: b deleted it at 2"), "{missing}");

    let plan: Vec<u8> = (0..600_000u32).map(|number| (number >> 3) as u8).collect();
    let file = machine.runtime.join("plan");
    fs::write(&file, &plan).unwrap();
    let from_file = ["kv", "set", "--agent", "a", "--file", file.to_str().unwrap()];
    let deadline = Instant::now() + TIMEOUT;
    let output = loop {
        let output = machine.swim(&[&from_file[..], &["plan"]].concat());
        // On a busy machine, the acknowledgment of a large write can time out.
        let has_timed_out = text(&output.stderr).contains("no other member has acknowledged");
        if !has_timed_out || Instant::now() > deadline {
            break output;
        }
    };
    assert_eq!(text(&output.stdout), "plan: 600000 bytes\n", "{}", text(&output.stderr));
    assert!(machine.swim(&["kv", "get", "plan", "--agent", "a"]).stdout == plan);
    let full = machine.failure(&[&from_file[..], &["copy"]].concat(), 1);
    assert!(full.contains("the maximum is 1048576"), "{full}");
    let long = format!("{}=1", "k".repeat(255));
    assert!(machine.failure(&["kv", "set", &long, "--agent", "a"], 1).contains("1 to 254"));
    let carrier = ["state", "set", "=plan", "--agent", "a", "--file", "-"];
    assert!(machine.failure(&carrier, 1).contains("cannot begin with '='"));
    let metrics =
        machine.request("a", "GET /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    for line in
        ["keys 2", "bytes 600140", "tombstones 1", "updates_rejected_total 0", "dropped_total 0"]
    {
        assert!(metrics.contains(&format!("\nswim_kv_{line}\n")), "{line}: {metrics}");
    }
}

#[test]
#[ignore = "slow"]
fn each_new_member_has_the_values_while_all_writers_are_killed() {
    let mut machine = Machine::new("values-killed");
    let mut addresses = Vec::new();
    let mut expected = Vec::new();
    for index in 0..12usize {
        // The six most recently started agents, including the one that is about to be killed.
        let seeds = addresses.iter().skip(index.saturating_sub(6));
        let seeds: Vec<_> = seeds.flat_map(|seed: &String| ["--join", seed]).collect();
        if index >= 6 {
            machine.kill(index - 6);
        }
        let name = format!("m{index}");
        let address = machine.start(&name, &seeds);
        addresses.push(address);
        assert_eq!(machine.values(&name), expected.join(" "), "{name}");
        if index < 6 {
            expected.push(format!("of-{name}=1"));
            machine.output(&["kv", "set", &expected[index], "--agent", &name]);
            for other in 0..index {
                machine.wait_for_values(&format!("m{other}"), &expected.join(" "));
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn values_survive_the_kill_of_all_agents_also_if_an_old_file_returns_first() {
    let mut machine = Machine::new("values-saved");
    let directories = ["a", "b"].map(|name| machine.runtime.join(name));
    let [saving_a, saving_b] = directories
        .each_ref()
        .map(|directory| ["--data-dir", directory.to_str().unwrap(), "--data-interval", "10ms"]);
    let seed = machine.start("a", &saving_a);
    machine.start("b", &[&saving_b[..], &["--join", &seed]].concat());
    for agent in ["a", "b"] {
        machine.wait_for_values(agent, "");
    }
    machine.output(&["kv", "set", "changed=first", "gone=1", "--agent", "a"]);
    directories.iter().for_each(|directory| wait_for_files(directory, "first", 1));
    machine.kill(0);
    machine.output(&["kv", "set", "changed=second", "--delete", "gone", "--agent", "b"]);
    wait_for_files(&directories[1], "second", 1);
    machine.kill(1);

    let seed = machine.start("a", &saving_a);
    assert_eq!(machine.values("a"), "changed=first gone=1");
    machine.start("b", &[&saving_b[..], &["--join", &seed]].concat());
    assert_eq!(machine.values("b"), "changed=second");
    machine.wait_for_values("a", "changed=second");
    machine.start("c", &["--join", &seed]);
    assert_eq!(machine.values("c"), "changed=second");
}

/// Waits until `count` KV snapshot files contain `text`.
fn wait_for_files(directory: &std::path::Path, text: &str, count: usize) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let paths = paths.filter(|path| path.extension().is_some_and(|it| it == "values"));
        let files = paths.map(|path| fs::read(path).unwrap());
        if files.filter(|file| String::from_utf8_lossy(file).contains(text)).count() == count {
            return;
        }
        assert!(Instant::now() < deadline, "{text} is not saved");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn an_export_and_a_saved_file_restore_deleted_values() {
    let mut machine = Machine::new("backup");
    let data = machine.runtime.join("data");
    machine.start("a", &["--data-dir", data.to_str().unwrap()]);
    assert_eq!(machine.values("a"), "");
    machine.output(&["kv", "set", "db=db-7", "flag=on"]);
    let (export, saved) = (machine.runtime.join("export.json"), machine.runtime.join("saved"));
    fs::write(&export, machine.output(&["kv", "export"])).unwrap();
    let mut files = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|path| path.extension().is_some_and(|end| end == "values")).unwrap();
    fs::copy(file, &saved).unwrap();
    for backup in [export, saved] {
        machine.output(&["kv", "delete", "db", "flag"]);
        let imported = machine.output(&["kv", "import", backup.to_str().unwrap()]);
        assert_eq!(imported, "imported 2 values\n");
        assert_eq!(machine.values("a"), "db=db-7 flag=on");
    }
}

#[test]
fn an_agent_without_its_seeds_has_no_values_until_it_is_bootstrapped() {
    let mut machine = Machine::new("bootstrap");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let (_, lines) =
        machine.start_and_read("a", &["--join", &silent.local_addr().unwrap().to_string()]);
    let reports_ready = || {
        let get = |path| machine.request("a", &format!("GET {path} HTTP/1.0\r\n\r\n"));
        [
            get("/readyz").contains("200 OK"),
            get("/metrics").contains("\nswim_ready 1\n"),
            machine
                .output(&["info"])
                .lines()
                .any(|line| line.split_whitespace().eq(["ready", "yes"])),
        ]
    };
    assert_eq!(reports_ready(), [false; 3]);
    assert!(next(&lines, "not_ready")["reason"].as_str().unwrap().contains("`swim bootstrap`"));
    for command in [&["kv", "get", "db"][..], &["kv", "set", "db=default"]] {
        let error = machine.failure(command, 1);
        assert!(error.contains("run `swim bootstrap`"), "{error}");
    }
    assert_eq!(machine.output(&["bootstrap"]), "bootstrapped; live members: 1, values: 0\n");
    assert_eq!(reports_ready(), [true; 3]);
    next(&lines, "ready");
    machine.output(&["kv", "set", "db=default"]);
}
