//! Changes made by commands survive a restart of the agent.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use swim_protocol::NodeId;

use crate::launch::{TIMEOUT, wait};
use crate::machine::Machine;

/// An ID that differs from every real boot ID.
const FORMER_BOOT: &str = "00000000-0000-0000-0000-000000000000";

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

#[test]
fn saved_entries_survive_a_crash_a_damaged_file_and_a_state_that_is_too_long() {
    let mut machine = Machine::new("saved-crash");
    let directory = machine.runtime.join("data").to_str().unwrap().to_owned();
    let options = ["--data-dir", &directory];
    machine.start("a", &options);
    let file = format!("{directory}/{}.entries", NodeId::from_name("a"));
    let long = machine.runtime.join("long");
    fs::write(&long, vec![b'x'; 700 << 10]).unwrap();
    machine.output(&["state", "set", "grpc=10.0.0.2:5000"]);
    let deadline = Instant::now() + TIMEOUT;
    while !fs::exists(&file).unwrap() {
        assert!(Instant::now() < deadline, "the first change is not saved at once");
        std::thread::sleep(Duration::from_millis(20));
    }
    machine.kill(0);
    machine.start("a", &options);
    assert_eq!(machine.output(&["state"]), "a  grpc = 10.0.0.2:5000\n");

    machine.output(&["state", "set", "plan", "--file", long.to_str().unwrap()]);
    stop(&mut machine);
    let settings = machine.runtime.join("swim.toml").to_str().unwrap().to_owned();
    fs::write(&settings, format!("state = ['other={}']", "y".repeat(700 << 10))).unwrap();
    machine.start("a", &["--data-dir", &directory, "--config", &settings]);
    assert_eq!(machine.output(&["state", "get", "grpc"]), "10.0.0.2:5000");
    assert!(machine.failure(&["state", "get", "plan"], 1).contains("no entry"));
    stop(&mut machine);

    fs::write(&file, "{").unwrap();
    machine.start("a", &options);
    assert_eq!(machine.output(&["state"]), "");
}

/// A user that can write the data directory cannot run commands as the user of the agent.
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

#[test]
fn a_saved_service_runs_no_command() {
    let mut machine = Machine::new("saved-script");
    let directory = machine.runtime.join("data");
    fs::create_dir(&directory).unwrap();
    let [file, ran] = [format!("{}.services", NodeId::from_name("a")), "ran".to_owned()]
        .map(|name| directory.join(name));
    let script = format!("x script=touch {}", ran.display());
    let saved = serde_json::json!({ "service/x/0": script, "service/y/0": "y no-check" });
    fs::write(&file, saved.to_string()).unwrap();
    machine.start("a", &["--data-dir", directory.to_str().unwrap()]);
    // The agent checks all services before it publishes any.
    let listed = machine.output(&["services"]);
    assert!(listed.contains("\ny ") && !listed.contains("\nx "), "{listed}");
    assert!(!ran.exists());
    assert!(!fs::read_to_string(&file).unwrap().contains("script="));
}

#[test]
fn a_file_that_another_user_has_put_into_the_directory_is_ignored() {
    let mut machine = Machine::new("saved-foreign");
    let directory = machine.runtime.join("data");
    fs::create_dir(&directory).unwrap();
    let [services, tags] = ["services", "tags"]
        .map(|kind| directory.join(format!("{}.{kind}", NodeId::from_name("a"))));
    fs::write(&services, r#"{ "service/y/0": "y no-check" }"#).unwrap();
    if geteuid().is_root() {
        chown(&services, Some(65_534), None).unwrap();
    } else {
        // Only root can change the owner. Other users can create links.
        let file = directory.join("file");
        fs::rename(&services, &file).unwrap();
        symlink(&file, &services).unwrap();
    }
    // An agent that blocked on opening the FIFO would never start.
    assert!(Command::new("mkfifo").arg(&tags).status().unwrap().success());
    machine.start("a", &["--data-dir", directory.to_str().unwrap()]);
    let listed = machine.output(&["services"]);
    assert!(!listed.contains("\ny "), "{listed}");
    assert!(services.with_extension("services.damaged").exists());
}
