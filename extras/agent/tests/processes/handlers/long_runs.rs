//! Handlers of user events that run for a long time, such as deployments.

use std::fs;
use std::io::Read;

use super::lists::{LOG, WAIT};
use crate::launch::{wait, wait_until};
use crate::machine::{Machine, next};

/// A command that logs all events, and blocks in user events until the file `go` exists.
fn deploy_or_log() -> String {
    format!(
        "case $SERF_EVENT in user) echo start >>log; {WAIT}; echo end >>log ;; \
         state) echo $SWIM_STATE_KEY >>log ;; *) {LOG} ;; esac"
    )
}

#[test]
fn a_handler_waits_for_its_own_user_event_and_the_others_do_not() {
    let mut machine = Machine::new("behind-deploy");
    let other = r#"cut -f1 | sed "s/^/$SERF_EVENT /" >>other"#;
    let handlers = [("member-join,user", &*deploy_or_log()), ("member-join,member-leave", other)];
    let seed = machine.start_with("a", &["--handler-timeout", "1h"], &handlers);
    machine.wait_for_file("log", "member-join a\n");
    machine.output(&["event", "deploy"]);
    machine.wait_for_file("log", "member-join a\nstart\n");
    let mut expected = "member-join a\n".to_owned();
    for name in ["b", "gone"] {
        machine.start(name, &["--join", &seed]);
        expected += &format!("member-join {name}\n");
        machine.wait_for_file("other", &expected);
    }
    // The late handler must not add a member that the other one has removed.
    machine.output(&["leave", "--agent", "gone"]);
    machine.wait_for_file("other", &(expected + "member-leave gone\n"));
    machine.wait_for_file("log", "member-join a\nstart\n");
    fs::write(machine.runtime.join("go"), "").unwrap();
    machine.output(&["event", "deploy", "--agent", "a"]);
    machine.wait_for_file("log", "member-join a\nstart\nend\nmember-join b\nstart\nend\n");
}

#[test]
fn a_deferred_command_ends_before_the_next_member_event_of_another_handler() {
    let mut machine = Machine::new("deferred-order");
    let add = format!(
        "case $SERF_EVENT in user) echo start >>log; {WAIT} ;; *) name=$(cut -f1); \
         echo adding $name >>log; [ $name = a ] || sleep 2; echo added $name >>log ;; esac"
    );
    let handlers =
        [("member-join,user", &*add), ("member-join", "cut -f1 >>seen"), ("member-leave", LOG)];
    let seed = machine.start_with("a", &[], &handlers);
    machine.wait_for_file("seen", "a\n");
    machine.output(&["event", "deploy"]);
    let before = "adding a\nadded a\nstart\n";
    machine.wait_for_file("log", before);
    machine.start("gone", &["--join", &seed]);
    machine.wait_for_file("seen", "a\ngone\n");
    fs::write(machine.runtime.join("go"), "").unwrap();
    let log = || fs::read_to_string(machine.runtime.join("log")).unwrap();
    wait_until(|| log().contains("adding gone"));
    machine.output(&["leave", "--agent", "gone"]);
    machine.wait_for_file("log", &format!("{before}adding gone\nadded gone\nmember-leave gone\n"));
}

#[test]
fn a_user_event_or_an_entry_does_not_overtake_an_earlier_member_event_of_its_handler() {
    for (command, line) in [(&["event", "deploy"][..], "start"), (&["state", "set", "k=1"], "k")] {
        let mut machine = Machine::new("behind-join");
        let slow = format!("if grep -q ^b; then touch blocked; {WAIT}; fi");
        let handlers = [("member-join", &*slow), ("member-join,state:k,user", &*deploy_or_log())];
        let seed = machine.start_with("a", &["--handler-timeout", "1h"], &handlers);
        machine.wait_for_file("log", "member-join a\n");
        machine.start("b", &["--join", &seed]);
        wait_until(|| machine.runtime.join("blocked").exists());
        machine.output(&[command, &["--agent", "a"]].concat());
        // This gives a command that does not wait the time to run.
        std::thread::sleep(std::time::Duration::from_millis(500));
        fs::write(machine.runtime.join("go"), "").unwrap();
        let log = || fs::read_to_string(machine.runtime.join("log")).unwrap();
        wait_until(|| log().lines().count() >= 3);
        assert!(log().starts_with(&format!("member-join a\nmember-join b\n{line}\n")), "{}", log());
    }
}

#[test]
fn a_handler_runs_for_one_member_or_state_change_at_a_time() {
    let mut machine = Machine::new("one-change");
    let command = "echo $SERF_EVENT >>log; sleep 0.2; echo end >>log";
    machine.start_with("a", &["--state", "k=1"], &[("member-join,state:k,complete", command)]);
    machine.wait_for_file("log", "member-join\nend\nstate\nend\ncomplete\nend\n");
}

#[test]
fn a_reload_neither_kills_a_deployment_nor_starts_the_next_one_early() {
    let mut machine = Machine::new("reload-deploy");
    let command = deploy_or_log();
    machine.write_settings("user:deploy", &command, "1h");
    let (_, events) = machine.start_and_read("a", &["--config", &machine.settings()]);
    machine.output(&["event", "deploy"]);
    machine.wait_for_file("log", "start\n");
    machine.write_settings("user:other", "true", "1h");
    machine.reload(&events);
    machine.write_settings("user,state:k", &command, "1h");
    machine.reload(&events);
    machine.output(&["state", "set", "k=1"]);
    // This gives a command that does not wait the time to run.
    std::thread::sleep(std::time::Duration::from_millis(500));
    machine.output(&["event", "deploy"]);
    fs::write(machine.runtime.join("go"), "").unwrap();
    machine.wait_for_file("log", "start\nend\nk\nstart\nend\n");
}

#[test]
fn an_exiting_agent_handles_its_leave_and_names_the_deployment_that_it_kills() {
    let mut machine = Machine::new("exit-deploy");
    machine.start_with("a", &[], &[("member-leave", LOG), ("user", &deploy_or_log())]);
    machine.output(&["event", "deploy"]);
    machine.wait_for_file("log", "start\n");
    machine.output(&["leave"]);
    assert!(wait(&mut machine.agents[0]).success());
    machine.wait_for_file("log", "start\nmember-leave a\n");
    let mut errors = String::new();
    machine.agents[0].stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    assert!(
        errors.contains("handler \"cd (user)\": killed because the agent is exiting"),
        "{errors}"
    );
}

#[test]
#[ignore = "slow"]
fn by_default_a_long_user_event_is_reported_and_a_long_member_event_is_killed() {
    let mut machine = Machine::new("long-deploy");
    let handlers = [("member-join", "exec sleep 600"), ("user", &deploy_or_log())];
    let on = machine.on(&handlers);
    let on: Vec<_> = on.iter().map(String::as_str).collect();
    let (_, events) = machine.start_and_read("a", &on);
    std::thread::sleep(std::time::Duration::from_secs(2));
    machine.output(&["event", "deploy"]);
    let failed = next(&events, "handler_failed");
    assert_eq!(failed["handler"], "cd (member-join)");
    assert_eq!(failed["reason"], "killed after 30s");
    let running = next(&events, "handler_still_running");
    assert_eq!(running["handler"], "cd (user)");
    assert_eq!(running["event_type"], "user");
    assert_eq!(running["seconds"], 30);
    fs::write(machine.runtime.join("go"), "").unwrap();
    machine.wait_for_file("log", "start\nend\n");
}
