//! Changes made by commands survive a restart of the agent.

use std::collections::BTreeMap;
use std::io::{BufReader, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::{Value, json};
use swim_protocol::NodeId;

use crate::launch::{free_address, json_lines, lines_of, member_address, text, wait, wait_until};
use crate::machine::{Machine, next};

/// An ID that differs from every real boot ID.
const FORMER_BOOT: &str = "00000000-0000-0000-0000-000000000000";

fn id() -> NodeId {
    NodeId::from_name("a")
}

/// Stops the most recently started agent, so that it writes its files.
fn stop(machine: &mut Machine) {
    let agent = machine.agents.last_mut().unwrap();
    kill_process(Pid::from_child(agent), Signal::TERM).unwrap();
    wait(agent);
}

#[test]
fn entries_set_by_a_command_survive_a_restart_and_those_of_settings_take_precedence() {
    let mut machine = Machine::new("saved-entries");
    let directory = machine.runtime.join("data").to_str().unwrap().to_owned();
    let seed = machine.start("a", &[]);
    let options = ["--data-dir", &directory, "--join", &seed, "--state", "zone=eu"];
    machine.start("b", &options);
    let binary = machine.runtime.join("binary");
    fs::write(&binary, [0xff, 0, b'\n']).unwrap();
    let set = ["state", "set", "--agent", "b"];
    machine.output(&[&set[..], &["grpc=10.0.0.2:5000", "zone=us", "old=1", "x=1"]].concat());
    machine.output(&[&set[..], &["--until-reboot", "http=10.0.0.2:80", "x=2"]].concat());
    machine.output(&[&set[..], &["binary", "--file", binary.to_str().unwrap()]].concat());
    machine.output(&["state", "delete", "old", "missing", "--agent", "b"]);
    stop(&mut machine);

    machine.start("b", &options);
    let entries = ["state", "b", "--agent", "a"];
    let lasting = "b  binary = �\\u{0}\\n\nb  grpc = 10.0.0.2:5000\n";
    machine.wait_for_output(
        &entries,
        &format!("{lasting}b  http = 10.0.0.2:80\nb  x = 2\nb  zone = eu\n"),
    );
    stop(&mut machine);

    let file = format!("{directory}/{}.entries", NodeId::from_name("b"));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let saved = fs::read_to_string(&file).unwrap();
    assert!(saved.contains(boot_id.trim()), "{saved}");
    fs::write(&file, saved.replace(boot_id.trim(), FORMER_BOOT)).unwrap();
    machine.start("b", &options);
    machine.wait_for_output(&entries, &format!("{lasting}b  zone = eu\n"));
}

/// Returns the contents of all files in a directory.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    paths.filter(|it| it.is_file()).map(|it| (it.clone(), fs::read(it).unwrap())).collect()
}

/// Copies the data directory that commit 9fcb9391 wrote for the agent `a`.
fn stored_directory(machine: &Machine) -> PathBuf {
    let directory = machine.runtime.join("data");
    fs::create_dir(&directory).unwrap();
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/9fcb9391");
    for (path, bytes) in contents(&stored) {
        // Its peers may be agents of the developer.
        if path.extension().unwrap() != "state" {
            fs::write(directory.join(path.file_name().unwrap()), bytes).unwrap();
        }
    }
    directory
}

/// Returns the error of an agent `a` that refuses to start.
fn refusal(machine: &Machine, directory: &Path, options: &[&str]) -> String {
    let mut command = machine.command(&["agent", "--name", "a", "--data-dir"]);
    command.arg(directory).args(options);
    if !options.contains(&"--bind") {
        command.args(["--bind", "127.0.0.1:0"]);
    }
    // An agent that starts after all leaves at once, because its input is closed.
    let output = command.arg("--leave-on-stdin-close").output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{options:?}: {}", text(&output.stderr));
    text(&output.stderr)
}

#[test]
fn the_files_of_the_last_release_open_whole() {
    let mut machine = Machine::new("saved-release");
    let directory = stored_directory(&machine);
    let keys = machine.runtime.join("keys");
    let mut file = swim_cluster::private_file::create(&keys).unwrap();
    for key in ["AQEB".repeat(10) + "AQE=", "AgIC".repeat(10) + "AgI="] {
        writeln!(file, "{key}").unwrap();
    }
    // The saved checks must not reach a real service.
    let services = directory.join(format!("{}.services", NodeId::from_name("a")));
    let port = free_address().port().to_string();
    fs::write(&services, fs::read_to_string(&services).unwrap().replace("8080", &port)).unwrap();
    let files = ["--data-dir", directory.to_str().unwrap(), "--key-file", keys.to_str().unwrap()];
    let options = ["--label", "stored", "--views", "--service", "configured:8080 no-check"];
    machine.start("a", &[&files[..], &options].concat());

    assert_eq!(machine.output(&["tags"]), "city=\"München Süd\"\nrole=db\n");
    assert_eq!(machine.swim(&["state", "get", "binary"]).stdout, [0xff, 0, 1]);
    let services = json_lines(&machine.output(&["services", "--json"]));
    assert_eq!(services.len(), 6);
    for (name, reason) in [("db", "maintenance: upgrade"), ("configured", "maintenance")] {
        assert_eq!(services.iter().find(|it| it["service"] == name).unwrap()["failing"], reason);
    }
    let view = &json_lines(&text(&machine.swim(&["views", "--json"]).stdout))[0];
    assert_eq!(view["voters"].as_array().unwrap().len(), 3, "{view}");
}

#[test]
fn a_start_that_fails_changes_no_file() {
    let machine = Machine::new("saved-failed-start");
    let directory = stored_directory(&machine);
    let before = contents(&directory);
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let [udp, tcp] = [udp.local_addr(), tcp.local_addr()].map(|it| it.unwrap().to_string());
    let long_tags = ["x", "y"].map(|key| format!("--tag={key}={}", "z".repeat(245)));
    for options in [
        &["--bind", &udp][..],
        &["--consul", &tcp],
        &["--http", &tcp],
        &["--key-file", "missing"],
        &[&long_tags[0], &long_tags[1]],
    ] {
        let overriding = ["--tag", "role=web", "--state", "text=other"];
        refusal(&machine, &directory, &[options, &overriding].concat());
        assert!(contents(&directory) == before, "{options:?}");
    }
}

#[test]
fn entries_that_no_longer_fit_prevent_the_start_and_are_kept() {
    let mut machine = Machine::new("saved-too-long");
    let directory = machine.runtime.join("data");
    let options = ["--data-dir", directory.to_str().unwrap()];
    machine.start("a", &options);
    let long = machine.runtime.join("long");
    fs::write(&long, vec![b'x'; 700 << 10]).unwrap();
    machine.output(&["state", "set", "plan", "--file", long.to_str().unwrap()]);
    stop(&mut machine);

    let settings = machine.runtime.join("swim.toml").to_str().unwrap().to_owned();
    fs::write(&settings, format!("state = ['other={}']", "y".repeat(700 << 10))).unwrap();
    let error = refusal(&machine, &directory, &["--config", &settings]);
    assert!(error.contains(".entries") && error.contains("--state"), "{error}");
    assert!(error.ends_with(&refusal(
        &machine,
        &directory,
        &["--config", &settings, "--print-config"]
    )));
    machine.start("a", &options);
    assert_eq!(machine.output(&["state", "get", "plan"]).len(), 700 << 10);
}

#[test]
fn a_value_that_the_configuration_overrides_does_not_return_but_a_copy_is_kept() {
    let mut machine = Machine::new("saved-overridden");
    let directory = machine.runtime.join("data");
    let options = ["--data-dir", directory.to_str().unwrap()];
    machine.start("a", &options);
    for role in ["db", "cache"] {
        machine.output(&["tags", "--set", &format!("role={role}"), "--set", "zone=eu"]);
        machine.output(&["state", "set", "mode=saved"]);
        let overriding = ["--tag", "role=web", "--tag", "zone=eu", "--state", "mode=given"];
        machine.restart_last("a", &[&options[..], &overriding].concat());
        machine.restart_last("a", &options);
        assert_eq!(machine.output(&["tags"]), "zone=eu\n");
        assert_eq!(machine.output(&["state"]), "");
    }
    for (copy, role) in [("tags.overridden", "db"), ("tags.overridden.2", "cache")] {
        let copy = directory.join(format!("{}.{copy}", NodeId::from_name("a")));
        assert!(fs::read_to_string(copy).unwrap().contains(role));
    }
}

#[test]
fn a_start_without_a_configured_service_does_not_end_its_maintenance() {
    let mut machine = Machine::new("saved-maintenance");
    let directory = machine.runtime.join("data");
    let options = ["--data-dir", directory.to_str().unwrap(), "--service", "web no-check"];
    machine.start("a", &options);
    machine.output(&["service", "maintenance", "web"]);
    machine.restart_last("a", &options[..2]);
    machine.restart_last("a", &options);
    assert!(machine.output(&["services"]).contains("maintenance"));
}

#[test]
fn an_agent_that_is_killed_during_writes_keeps_every_confirmed_change() {
    let mut machine = Machine::new("saved-killed");
    let directory = machine.runtime.join("data");
    let options = ["--data-dir", directory.to_str().unwrap()];
    let mut rng = fastrand::Rng::with_seed(1);
    let mut confirmed = [0; 3];
    for round in 0..10 {
        machine.start("a", &options);
        let number = |text: &str| text.trim().parse().unwrap_or(0);
        let state = machine.swim(&["state", "get", "n"]);
        let services = fs::read_to_string(directory.join(format!("{}.services", id())));
        let found: [u32; 3] = [
            number(machine.output(&["tags"]).trim_start_matches("n=")),
            number(&text(&state.stdout)),
            services.map_or(0, |it| number(it.split("version-").nth(1).map_or("", |it| &it[..6]))),
        ];
        for (found, confirmed) in found.into_iter().zip(confirmed) {
            assert!((confirmed..=confirmed + 1).contains(&found), "{found} after {confirmed}");
        }
        let agent = Pid::from_child(&machine.agents[round]);
        let shared = &machine;
        let keep_changing = |kind: usize| {
            let is_confirmed = |n: &u32| {
                let (pair, service) =
                    (format!("n={n}"), format!("web no-check tag=version-{n:06}"));
                let commands = [
                    ["tags", "--set", &pair],
                    ["state", "set", &pair],
                    ["service", "add", &service],
                ];
                shared.swim(&commands[kind]).status.success()
            };
            (found[kind] + 1..).take_while(is_confirmed).last().unwrap_or(found[kind])
        };
        confirmed = thread::scope(|scope| {
            let clients = [0, 1, 2].map(|kind| scope.spawn(move || keep_changing(kind)));
            // The kill follows a write that is in progress, or that has just ended.
            let file = ["tags", "entries", "services"][round % 3];
            let file = directory.join(format!("{}.{file}", id()));
            let before = fs::read(&file).ok();
            wait_until(|| fs::read(&file).ok() != before);
            thread::sleep(Duration::from_micros(rng.u64(..100_000)));
            kill_process(agent, Signal::KILL).unwrap();
            clients.map(|client| client.join().unwrap())
        });
        machine.kill(round);
    }
    assert!(confirmed.iter().all(|&count| count > 0), "{confirmed:?}");
}

/// Starts an agent that uses the default directory below `state_home`.
fn start_with_default(machine: &mut Machine, state_home: &Path, options: &[&str]) -> String {
    let mut command = machine.command(&["agent", "--json", "--profile", "local", "--bind"]);
    command.arg(member_address().to_string()).args(options);
    command.env_remove("SWIM_NO_DATA_DIR").env("XDG_STATE_HOME", state_home);
    let mut process = command.spawn().unwrap();
    let lines = lines_of(BufReader::new(process.stdout.take().unwrap()));
    machine.agents.push(process);
    let address = next(&lines, "listening")["address"].as_str().unwrap().to_owned();
    thread::spawn(move || lines.into_iter().count());
    address
}

#[test]
fn the_default_directory_keeps_changes_and_the_lamport_time_but_no_peers() {
    let mut machine = Machine::new("saved-default");
    let home = machine.runtime.join("state");
    let seed = machine.start("seed", &[]);
    start_with_default(&mut machine, &home, &["--name", "a", "--join", &seed]);
    machine.wait_for_members("a", 2);
    machine.output(&["service", "add", "web no-check", "--agent", "a"]);
    machine.output(&["service", "maintenance", "web", "--agent", "a"]);
    let send_event = |machine: &Machine| {
        let sent = machine.output(&["event", "deploy", "--json", "--agent", "a"]);
        json_lines(&sent)[0]["ltime"].as_u64().unwrap()
    };
    let before = send_event(&machine);
    stop(&mut machine);
    let state = fs::read_to_string(home.join(format!("swim/{}.state", id()))).unwrap();
    assert!(!state.contains(&seed), "{state}");
    machine.kill(0);

    start_with_default(&mut machine, &home, &["--name", "a"]);
    assert!(machine.output(&["services", "--agent", "a"]).contains("maintenance"));
    assert!(send_event(&machine) > before);
    stop(&mut machine);
    start_with_default(&mut machine, &home, &["--name", "a", "--no-data-dir"]);
    assert!(!machine.output(&["services", "--agent", "a"]).contains("web"));
}

#[test]
fn a_join_survives_a_restart_in_its_own_cluster_only() {
    let mut machine = Machine::new("saved-join");
    let home = machine.runtime.join("state");
    let seed = machine.start("seed", &["--service", "web no-check"]);
    start_with_default(&mut machine, &home, &["--name", "a"]);
    machine.output(&["join", &seed, "--agent", "a"]);
    machine.output(&["tags", "--set", "role=db", "--agent", "a"]);
    let too_many = [&["join", "--agent", "a"][..], &[&*seed; 65]].concat();
    assert!(machine.failure(&too_many, 1).contains("at most 64"));
    stop(&mut machine);
    let before = contents(&home.join("swim"));

    start_with_default(&mut machine, &home, &["--name", "a", "--label", "other"]);
    assert_eq!(machine.output(&["tags", "--agent", "a"]).trim(), "");
    wait_until(|| machine.swim(&["services", "--agent", "a"]).status.success());
    stop(&mut machine);
    let errors = std::io::read_to_string(machine.agents[2].stderr.take().unwrap()).unwrap();
    assert!(errors.contains("a cluster with the label \"\""), "{errors}");
    assert!(contents(&home.join("swim")) == before);

    start_with_default(&mut machine, &home, &["--name", "a"]);
    assert!(machine.output(&["services", "--agent", "a"]).contains("web"));
    stop(&mut machine);

    // Another cluster with the same label and key must not be merged with the first.
    let other = machine.start("other", &[]);
    start_with_default(&mut machine, &home, &["--name", "a", "--join", &other]);
    wait_until(|| machine.swim(&["services", "--agent", "a"]).status.success());
    let members = machine.output(&["members", "--agent", "a"]);
    assert!(members.contains("other") && !members.contains("seed"), "{members}");
    stop(&mut machine);
    let errors = std::io::read_to_string(machine.agents[5].stderr.take().unwrap()).unwrap();
    assert!(errors.contains(&format!("--join overrides {seed:?}")), "{errors}");
}

#[test]
fn a_damaged_state_file_prevents_the_start() {
    let machine = Machine::new("saved-damaged-state");
    let directory = stored_directory(&machine);
    fs::write(directory.join(format!("{}.state", id())), "torn").unwrap();
    let error = refusal(&machine, &directory, &[]);
    assert!(error.contains(".state") && error.contains("move it away"), "{error}");
}

#[test]
fn without_a_writable_directory_the_agent_runs_but_refuses_changes() {
    let mut machine = Machine::new("saved-unwritable");
    // Not even root can create a directory below a file.
    let home = machine.runtime.join("state");
    fs::write(&home, "").unwrap();
    start_with_default(&mut machine, &home, &["--name", "a", "--service", "web no-check"]);
    let changes = [
        ["tags", "--set", "role=db"],
        ["state", "set", "role=db"],
        ["service", "add", "db no-check"],
        ["service", "maintenance", "web"],
    ];
    for change in changes {
        let error = machine.failure(&change, 1);
        assert!(error.contains("cannot save") && error.contains("--no-data-dir"), "{error}");
    }
    let all = ["tags", "state", "services"].map(|command| machine.output(&[command])).concat();
    assert!(!all.contains("db") && !all.contains("maintenance"), "{all}");

    fs::remove_file(&home).unwrap();
    for change in changes {
        machine.output(&change);
    }
}

#[test]
fn a_second_agent_with_the_same_name_cannot_use_the_directory() {
    let mut machine = Machine::new("saved-locked");
    let directory = machine.runtime.join("data");
    machine.start("a", &["--data-dir", directory.to_str().unwrap()]);
    let error = refusal(&machine, &directory, &["--no-control"]);
    assert!(error.contains("in use by another agent"), "{error}");
}

#[test]
fn a_saved_peer_can_be_removed_although_it_is_not_listed() {
    let mut machine = Machine::new("remove-saved");
    let data = machine.runtime.join("data");
    let options = ["--data-dir", data.to_str().unwrap()];
    let seed = machine.start("gone", &[]);
    machine.start("a", &[&options[..], &["--join", &seed]].concat());
    machine.wait_for_members("a", 2);
    machine.kill(0);
    machine.wait_until("a", "dead", 1);
    machine.restart_last("a", &options);
    machine.output(&["remove", "gone", "--agent", "a"]);
    assert!(machine.failure(&["remove", "typo", "--agent", "a"], 1).contains("no member"));
}

/// Attack: making the agent run a command as a health check.
///
/// A user that can write the data directory cannot run commands as the user of the agent.
#[test]
fn a_saved_service_runs_no_command() {
    let machine = Machine::new("saved-script");
    let directory = stored_directory(&machine);
    let (file, ran) = (directory.join(format!("{}.services", id())), directory.join("ran"));
    let mut saved: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    let script = json!({ "script": format!("touch {}", ran.display()) });
    saved["service/db/db-main"]["checks"][0]["kind"] = script;
    fs::write(&file, saved.to_string()).unwrap();
    let error = refusal(&machine, &directory, &[]);
    assert!(error.contains("does not know the value"), "{error}");
    assert!(!ran.exists());
}

/// Attack: planting files in the data directory. The agent creates the directory with mode 0700. In
/// a directory that others can write to, it accepts only its own files and those of root, but those
/// users can still delete them.
#[test]
fn a_file_that_another_user_has_put_into_the_directory_prevents_the_start() {
    let machine = Machine::new("saved-foreign");
    let directory = stored_directory(&machine);
    for kind in ["tags", "entries", "services", "pauses", "reports", "state"] {
        let (file, own) = (directory.join(format!("{}.{kind}", id())), directory.join("own"));
        let existed = fs::rename(&file, &own).is_ok();
        // An agent that blocked on opening the FIFO would hang.
        assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
        assert!(refusal(&machine, &directory, &[]).contains("not a regular file"));
        fs::remove_file(&file).unwrap();

        // Only root can change the owner. Other users can create links.
        let remedy = if geteuid().is_root() {
            fs::write(&file, "{}").unwrap();
            chown(&file, Some(65_534), None).unwrap();
            "chown"
        } else {
            symlink(&own, &file).unwrap();
            "symbolic link"
        };
        let before = contents(&directory);
        let error = refusal(&machine, &directory, &[]);
        assert!(error.contains(file.to_str().unwrap()) && error.contains(remedy), "{error}");
        assert!(contents(&directory) == before);
        fs::remove_file(&file).unwrap();
        if existed {
            fs::rename(own, file).unwrap();
        }
    }
}
