//! Settings of an agent from options, environment variables and a file.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::launch::{json_lines, text};
#[cfg(unix)]
use crate::machine::Machine;

#[cfg(unix)]
#[test]
fn variables_select_the_agent_for_a_command() {
    let mut machine = Machine::new("variables");
    let path = machine.runtime.join("other");
    machine.start("a", &[]);
    machine.start("b", &[]);
    machine.start("c", &["--control", path.to_str().unwrap()]);
    let name = |variable: &str, value: &str, args: &[&str]| {
        let info = machine.command(&["info", "--json"]).args(args).env(variable, value).output();
        json_lines(&text(&info.unwrap().stdout))[0]["name"].clone()
    };
    assert_eq!(name("SWIM_AGENT", "b", &[]), "b");
    assert_eq!(name("SWIM_AGENT", "b", &["--agent", "a"]), "a");
    assert_eq!(name("SWIM_CONTROL", path.to_str().unwrap(), &[]), "c");
    assert_eq!(name("SWIM_CONTROL", path.to_str().unwrap(), &["--agent", "a"]), "a");
}

#[cfg(unix)]
#[test]
fn sighup_reloads_tags_entries_and_handlers_and_names_what_needs_a_restart() {
    use rustix::process::{Pid, Signal, kill_process};

    let mut machine = Machine::new("reload");
    let log = machine.runtime.join("log").to_str().unwrap().to_owned();
    let file = machine.runtime.join("swim.toml").to_str().unwrap().to_owned();
    let write = |text: String| fs::write(&file, text).unwrap();
    let common = "handlers-without-key = true\n";
    write(format!(
        "{common}on = 'true'\ntag = ['zone=eu', 'role=db', 'rack=1']\n\
                   state = ['grpc=1', 'load=1', 'old=1']"
    ));
    let (_, events) = machine.start_and_read("a", &["--config", &file]);
    machine.output(&["tags", "--set", "role=cache", "--set", "x=1"]);
    machine.output(&["state", "set", "load=2", "y=1"]);
    let entries = "a  grpc = 3\na  load = 2\na  y = 1\n";
    let reload = |event: &str| {
        kill_process(Pid::from_child(&machine.agents[0]), Signal::HUP).unwrap();
        crate::machine::next(&events, event)
    };
    write(format!(
        "{common}label = 'x'\ntag = ['zone=us', 'role=web']\n\
                   state = ['grpc=3', 'load=3']\non = ['user=cat >>{log}']"
    ));
    let event = reload("reloaded");
    assert_eq!(event["changed"], serde_json::json!(["on", "state", "tag"]));
    assert_eq!(event["needs_restart"], serde_json::json!(["label"]));
    assert_eq!(machine.output(&["tags"]), "role=cache\nx=1\nzone=us\n");
    assert_eq!(machine.output(&["state"]), entries);
    machine.output(&["event", "deploy", "v2"]);
    let deadline = std::time::Instant::now() + crate::launch::TIMEOUT;
    while fs::read_to_string(&log).unwrap_or_default() != "v2\n" {
        assert!(std::time::Instant::now() < deadline, "the handler does not run");
    }

    let too_long = format!("on = 'true'\ntag = 'zone=ap'\nstate = 'x={}'", "x".repeat(2 << 20));
    for invalid in [
        "nonsense",
        "on = ['user=/no/such/program']",
        "on = 'true'\ntag = ['zone=ap', 'x']",
        &too_long,
    ] {
        write(format!("{common}{invalid}"));
        reload("reload_error");
        assert_eq!(machine.output(&["tags"]), "role=cache\nx=1\nzone=us\n", "{invalid:.50}");
        assert_eq!(machine.output(&["state"]), entries, "{invalid:.50}");
    }
}

/// The configuration names a key, but the agent runs without one until it restarts.
#[cfg(unix)]
#[test]
fn sighup_starts_no_handler_that_nodes_without_a_key_could_run() {
    use rustix::process::{Pid, Signal, kill_process};

    let mut machine = Machine::new("reload-open");
    let key = machine.runtime.join("key").to_str().unwrap().to_owned();
    let file = machine.runtime.join("swim.toml").to_str().unwrap().to_owned();
    machine.output(&["keygen", "--out", &key]);
    fs::write(&file, "").unwrap();
    let (_, events) = machine.start_and_read("a", &["--config", &file]);
    fs::write(&file, format!("key-file = '{key}'\non = ['user=true']")).unwrap();
    kill_process(Pid::from_child(&machine.agents[0]), Signal::HUP).unwrap();
    let event = crate::machine::next(&events, "reload_error");
    assert!(event["reason"].as_str().unwrap().contains("--handlers-without-key"), "{event}");
}

/// A config file that is removed at the end of the test.
struct Settings(PathBuf);

impl Settings {
    fn new(test: &str, lines: &str) -> Self {
        let path = std::env::temp_dir().join(format!("swim-{test}-{}.toml", std::process::id()));
        fs::write(&path, lines).unwrap();
        Self(path)
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }
}

impl Drop for Settings {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn agent(args: &[&str], variables: &[(&str, &str)]) -> Command {
    let mut command = crate::launch::swim_command();
    command.arg("agent").args(args).envs(variables.iter().copied());
    command
}

/// Returns the output of `--print-config`.
fn print_config(args: &[&str], variables: &[(&str, &str)]) -> String {
    let output = agent(args, variables).arg("--print-config").output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{args:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

/// Returns the usage error that prevents the agent from starting.
fn usage_error(args: &[&str], variables: &[(&str, &str)]) -> String {
    let output = agent(args, variables).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{args:?}: {}", text(&output.stderr));
    text(&output.stderr)
}

fn assert_lines(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(text.lines().any(|found| found == *line), "no line {line:?} in:\n{text}");
    }
}

#[test]
fn options_override_variables_and_variables_override_the_file() {
    let file = "name = 'a'\njoin = ['db-1', 'db-2']\nlabel = 'file'\nprobe-interval = '2s'\n\
                no-control = true\njson = true\ndata-dir = '/tmp'";
    let file = Settings::new("order", file);
    let variables = [
        ("SWIM_CONFIG", file.path()),
        ("SWIM_LABEL", "variable"),
        ("SWIM_PROBE_INTERVAL", "3s"),
        ("SWIM_JSON", "false"),
        ("SWIM_DISTRUST_ICMP", "true"),
        ("SWIM_TAG", r"role=db,zones=eu\,us"),
        // A variable that Kubernetes sets for a service, and an empty variable.
        ("SWIM_PORT", "tcp://10.0.0.1:7946"),
        ("SWIM_BIND", ""),
    ];
    let path = file.path();
    let printed = print_config(&["--label", "option"], &variables);
    assert_lines(
        &printed,
        &[
            "label = \"option\"  # --label",
            "probe-interval = \"3s\"  # SWIM_PROBE_INTERVAL",
            "json = false  # SWIM_JSON",
            "distrust-icmp = true  # SWIM_DISTRUST_ICMP",
            "tag = [\"role=db\", \"zones=eu,us\"]  # SWIM_TAG",
            "bind = \"0.0.0.0:7946\"  # default",
            "pause-tolerance = \"5s\"  # profile lan",
            &format!("name = \"a\"  # {path}:1"),
            &format!("join = [\"db-1\", \"db-2\"]  # {path}:2"),
            &format!("no-control = true  # {path}:5"),
            &format!("data-dir = \"/tmp\"  # {path}:7"),
        ],
    );
}

#[test]
fn an_empty_variable_sets_no_label_but_an_empty_option_does() {
    let variables = [("SWIM_LABEL", ""), ("SWIM_ALSO_ACCEPT_LABEL", "\"\"")];
    assert!(!print_config(&[], &variables).contains("label = "));
    assert_lines(&print_config(&["--label", ""], &variables), &["label = \"\"  # --label"]);
}

#[test]
fn the_printed_configuration_has_no_value_of_a_header() {
    let service = "web:80 http=/ header=Authorization='Bearer secret' 'header=X-Key=secret' \
                   notes='a  b' check=c script=echo header.txt";
    let printed = print_config(&[], &[("SWIM_SERVICE", service)]);
    let expected = "web:80 http=/ header=Authorization=(hidden) header=X-Key=(hidden) notes='a  b' \
                    check=c script=echo header.txt";
    assert!(printed.contains(expected) && !printed.contains("secret"), "{printed}");
}

#[cfg(unix)]
#[test]
fn a_host_name_as_a_seed_needs_a_label() {
    // The resolver rejects this name without a query.
    let join = ["--join", "db..example"];
    let mut machine = Machine::new("needs-label");
    let error = machine.failure(&["agent", "--bind", "127.0.0.1:0", join[0], join[1]], 1);
    assert!(error.contains(r#"--label NAME, or with --label """#), "{error}");
    machine.start("a", &[join[0], join[1], "--label", ""]);
}

#[cfg(unix)]
#[test]
fn agents_in_neighboring_steps_of_a_label_change_share_a_cluster() {
    let mut machine = Machine::new("label-change");
    let seed = machine.start("a", &["--label", "", "--also-accept-label", "new"]);
    machine.start("b", &["--label", "new", "--also-accept-label", "", "--join", &seed]);
    machine.wait_for_members("a", 2);
    machine.wait_for_members("b", 2);
    let info = machine.output(&["info", "--agent", "b"]);
    assert!(info.contains(r#""new", and also accepts """#), "{info}");
}

#[test]
fn printed_settings_are_a_file_with_the_same_settings() {
    let without_sources = |printed: &str| -> Vec<String> {
        printed.lines().map(|line| line.split("  # ").next().unwrap().to_owned()).collect()
    };
    let options = [
        "--data-dir",
        "a\"\\ä",
        "--state",
        "k=a\"\\\n\u{7f}ä",
        "--tag",
        "a=b",
        "--profile",
        "wan",
        "--no-control",
    ];
    let printed = print_config(&options, &[]);
    let file = Settings::new("printed", &printed);
    let again = print_config(&["--config", file.path()], &[]);
    assert_eq!(without_sources(&again), without_sources(&printed));
}

#[test]
fn errors_in_a_file_name_the_line_and_the_nearest_key() {
    for (line, reason) in [
        ("prob-interval = '1s'", "unknown key \"prob-interval\", did you mean \"probe-interval\"?"),
        ("config = 'other.toml'", "unknown key \"config\""),
        ("no-control = 'yes'", "no-control: expected true or false"),
        ("join = [true]", "join: expected a list of strings"),
        ("label = ['a']", "label: expected a string"),
        ("probe-interval = 1", "invalid value '1' for '--probe-interval <TIME>': expected a dur"),
        ("label", "key with no value"),
    ] {
        let file = Settings::new("errors", &format!("# A comment.\n{line}\n"));
        let error = usage_error(&["--config", file.path()], &[]);
        assert!(error.starts_with(&format!("swim: {}:2: {reason}", file.path())), "{error}");
    }
    let missing = agent(&["--config", "/no/such.toml"], &[]).output().unwrap();
    assert_eq!(missing.status.code(), Some(1));
    assert!(text(&missing.stderr).contains("cannot read the config file /no/such.toml"));
}

#[test]
fn invalid_variables_and_combinations_are_errors_that_name_their_source() {
    let error = usage_error(&[], &[("SWIM_PROBE_INTERVAL", "soon")]);
    assert!(error.starts_with("swim: SWIM_PROBE_INTERVAL: invalid value 'soon'"), "{error}");
    let error = usage_error(&[], &[("SWIM_JSON", "maybe")]);
    assert!(error.starts_with("swim: SWIM_JSON: expected true or false"), "{error}");

    let error = usage_error(&["--no-control"], &[("SWIM_CONTROL", "/run/a.sock")]);
    assert!(error.contains("cannot be used with"), "{error}");
    assert!(error.contains("--control from SWIM_CONTROL"), "{error}");
    let error = usage_error(&[], &[("SWIM_ENCRYPTION", "send")]);
    assert!(error.contains("--key-file"), "{error}");
    // The key file can come from a different source than the option that requires it.
    let printed = print_config(&["--encryption", "send"], &[("SWIM_KEY_FILE", "swim.keys")]);
    assert_lines(&printed, &["key-file = \"swim.keys\"  # SWIM_KEY_FILE"]);
}

#[test]
fn a_table_names_the_members_that_may_register_a_service() {
    let file =
        Settings::new("service-allow", "[service-allow]\ndb = ['db-*', 'backup']\nweb = 'w'\n");
    let shown = print_config(&["--config", file.path()], &[]);
    assert!(shown.contains(r#"service-allow = ["db=db-*", "db=backup", "web=w"]"#), "{shown}");
    let file = Settings::new("service-allow-none", "[service-allow]\ndb = []\n");
    assert!(usage_error(&["--config", file.path()], &[]).contains("service-allow"));
}
