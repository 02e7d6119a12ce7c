//! Settings as people type them, and as shells and environment files pass them on.

use std::fs;
use std::process::Output;

use crate::launch::text;
use crate::machine::{Machine, next};

/// Where a test puts a setting.
#[derive(Clone, Copy, Debug)]
enum Typed<'a> {
    Args(&'a [&'a str]),
    Variable(&'a str, &'a str),
    File(&'a str),
}

use Typed::{Args, File, Variable};

impl Typed<'_> {
    fn print_config(self, machine: &Machine) -> Output {
        let mut command = machine.command(&["agent", "--print-config"]);
        command.envs([("SWIM_BIND", "127.0.0.1"), ("SWIM_NO_DATA_DIR", "true")]);
        let path = machine.runtime.join("swim.toml");
        match self {
            Args(args) => command.args(args),
            Variable(name, value) => command.env(name, value),
            File(lines) => {
                fs::write(&path, lines).unwrap();
                command.arg("--config").arg(path)
            }
        };
        command.output().unwrap()
    }

    fn error(self, machine: &Machine) -> String {
        let output = self.print_config(machine);
        assert_eq!(output.status.code(), Some(2), "{self:?}: {}", text(&output.stdout));
        text(&output.stderr)
    }
}

#[test]
fn a_value_with_one_meaning_has_that_meaning() {
    let machine = Machine::new("typed");
    let seeds = r#"join = ["db-1", "db-2"]"#;
    for (typed, expected) in [
        (Variable("SWIM_JOIN", "db-1, db-2"), seeds),
        (Variable("SWIM_JOIN", "db-1,\u{a0}db-2,\r"), seeds),
        (Variable("SWIM_JOIN", "\"db-1,db-2\" "), seeds),
        (Variable("SWIM_JOIN", "'db-1', 'db-2'"), seeds),
        (Variable("SWIM_JOIN", "[::1]:1,[::2]"), r#"join = ["[::1]:1", "[::2]"]"#),
        (Variable("SWIM_TAG", "a='b c=d', e = f"), r#"tag = ["a='b c=d'", "e = f"]"#),
        (Variable("SWIM_LABEL", "“prod”\r"), r#"label = "prod""#),
        (Variable("SWIM_LABEL", "\"a # b\""), r#"label = "a # b""#),
        (Variable("SWIM_PROBE_INTERVAL", "\r"), r#"probe-interval = "1s""#),
        (Variable("SWIM_COORDINATES", "True"), "coordinates = true"),
        (Variable("SWIM_COORDINATES", "'YES'\r"), "coordinates = true"),
        (Variable("SWIM_COORDINATES", "Off"), "coordinates = false"),
        (
            Variable("SWIM_SERVICE_ALLOW", r"db=db-*,backup-1, web=a\,b"),
            r#"service-allow = ["db=db-*,backup-1", "web=a,b"]"#,
        ),
        (File("[tag]\ncanary = true\nv = 1.10"), r#"tag = ["canary=true", "v=1.10"]"#),
        (File("[tag]\nsince = 2026-01-02"), r#"tag = ["since=2026-01-02"]"#),
        (File("[tag]\nservice = 'web'\nstate = 'up'"), r#"tag = ["service=web", "state=up"]"#),
        (File("[tag]\n'label' = 'a'"), r#"tag = ["label=a"]"#),
        (
            File("handlers-without-key = true\n[on]\nstate = 'echo --out=x'"),
            r#"on = ["state=echo --out=x"]"#,
        ),
        (File("tag = { label = 'a' }"), r#"tag = ["label=a"]"#),
    ] {
        let output = typed.print_config(&machine);
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(printed.contains(&format!("\n{expected}  # ")), "{typed:?}: {printed}");
    }
}

#[test]
fn a_handler_in_a_variable_keeps_its_event_types_and_the_quotes_of_its_command() {
    let machine = Machine::new("typed-handlers");
    for (typed, expected) in [
        ("member-join, user:a=true,true", r#"["member-join,user:a=true", "true"]"#),
        ("\"user=true # why\"", r#"["user=true # why"]"#),
        ("'true'", r#"["'true'"]"#),
    ] {
        let args = ["agent", "--bind", "127.0.0.1", "--handlers-without-key", "--print-config"];
        let output = machine.command(&args).env("SWIM_ON", typed).output().unwrap();
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(printed.contains(&format!("\non = {expected}  # ")), "{typed}: {printed}");
    }
}

#[test]
fn an_ambiguous_value_is_refused_with_the_cause() {
    let machine = Machine::new("ambiguous");
    for (typed, cause) in [
        (File("[tag]\nrole = 'db'\nkey-file = 'k'"), "3: key-file is below [tag]"),
        (File("[state]\nkey_file = 'k'"), "2: key_file is below [state]"),
        (File("[tag]\nKeyFile = 'k'"), "KeyFile is below [tag]"),
        (File(r#"data-dir = "C:\temp""#), "single quotes"),
        (Variable("SWIM_JOIN", r#"["db-1", "db-2"]"#), "without brackets"),
        (Variable("SWIM_JOIN", "[db-1, db-2]"), "without brackets"),
        (Variable("SWIM_JOIN", "\"db-1,db-2"), "quote"),
        (Variable("SWIM_TAG", "role=db zone=eu"), "with commas"),
        (Args(&["–join", "db-1"]), "typographic dash"),
        (File("[tag]\nlabel = 'prod'"), "label is below [tag]"),
        (File("[tag]\ncoordinates = true"), "coordinates is below [tag]"),
        (File("[tag]\njoin = ['db-1']"), "join is below [tag]"),
        (File("[tag]\napp.version = '1'"), "put a key with a dot in quotes"),
        (File("label = “prod”"), "typographic quote"),
        (File("label\u{a0}= 'prod'"), "no-break space"),
        (File(r#"data-dir = "C:\swim""#), "single quotes"),
        (File("data-dir = '~swim/data'"), "only ~/ is expanded"),
        (File("data-dir = '$HOME/data'"), "variables are not expanded"),
        (Variable("SWIM_LABEL", "prod # the cluster"), "comment"),
        (Variable("SWIM_LABEL", "\"prod"), "quote"),
        (Variable("SWIM_TAG", "\"role=db,zone=eu"), "quote"),
        (Variable("SWIM_TAG", r#"["role=db"]"#), "quote"),
        (Args(&["--tag", "role=a\nb"]), r#"--tag "role": control characters"#),
        (Args(&["--label", "“prod”"]), "typographic quote"),
        (Args(&["--label", "prod\r"]), "Windows line ends"),
        (Args(&["--label", "prod\u{a0}--json"]), "no-break space"),
        (Args(&["--isolation-timeout", "1M"]), "m for minutes"),
        (Args(&["--tombstone-timeout", "0.5M"]), "m for minutes"),
    ] {
        let error = typed.error(&machine);
        assert!(error.contains(cause), "{typed:?}: {error}");
    }
}

#[test]
fn tags_and_keys_lose_their_padding_and_quotes() {
    let mut machine = Machine::new("padded");
    machine.start("a", &["--tag", "role = db", "--tag", "zone=\"eu\"", "--state", "k = \"v\""]);
    let tags = machine.output(&["tags", "--set", " rack\u{a0}= “1”\r", "--json"]);
    assert_eq!(tags.trim(), r#"{"rack":"1","role":"db","zone":"eu"}"#);
    machine.output(&["state", "set", "raw= \"v\" "]);
    let state = machine.output(&["state", "--json"]);
    assert!(state.contains(r#""key":"k","value":"\"v\"""#), "{state}");
    assert!(state.contains(r#""key":"raw","value":" \"v\" ""#), "{state}");
    let error = machine.failure(&["tags", "--set", "a=1", "--set", "note=x\ny"], 1);
    assert!(error.contains(r#"the tag "note": control characters"#), "{error}");
}

#[test]
fn a_tilde_is_the_home_directory() {
    let machine = Machine::new("tilde");
    let mut keygen = machine.command(&["keygen", "--out=~/swim.keys"]);
    assert!(keygen.env("HOME", &machine.runtime).status().unwrap().success());
    let config = "key-file = '~/swim.keys'\ndata-dir = '~/data'\nbind = '127.0.0.1:0'";
    fs::write(machine.runtime.join("swim.toml"), config).unwrap();
    let mut agent = machine.command(&["agent", "--leave-on-stdin-close"]);
    agent.env("HOME", &machine.runtime).env("SWIM_CONFIG", "\"~/swim.toml\"");
    let output = agent.current_dir(&machine.runtime).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert!(machine.runtime.join("data").is_dir() && !machine.runtime.join("~").exists());
}

#[test]
fn an_error_names_the_option_without_a_value_that_may_be_a_credential() {
    let mut machine = Machine::new("credentials");
    let typo = "api:80 http=/ header=Authorization=Bearer%20SECRET intervall=1s";
    let key = "SECRETAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
    for (typed, named) in [
        (Args(&["--service", typo]), "api:80: intervall="),
        (Args(&["--service", "api:80", "header=A=SECRET"]), "in quotes"),
        (Args(&["--service", "api:80 http=/ header=A=Bearer SECRET=="]), "after header="),
        (Args(&["--service", "api:80 http=/ header=A:SECRET=="]), "header name"),
        (Args(&["--service", "api:80 http=http://me:SECRET@db/"]), "http="),
        (Args(&["--service", "api:80 tcp=redis://:SECRET@db"]), "tcp="),
        (Args(&["--service", "api:80 script=probe check=SECRET"]), "check="),
        (Args(&["--service", "postgres://me:SECRET@db"]), "NAME:PORT"),
        (Args(&["--state", "SECRET"]), "--state"),
        (Args(&["--on", "usr=curl https://hooks.example/SECRET"]), "--on"),
        (Variable("SWIM_SERVICE", "api:80 http=/ header=A=a,SECRET"), "SWIM_SERVICE: item 2"),
        (Variable("SWIM_KEY_FILE", key), "not the key itself"),
        (Args(&["--encryption", key]), "--encryption"),
        (Args(&["--encrypt", key]), "--key-file"),
        (File("encrypt = 'SECRET'"), "key-file"),
        (File("service = ['api:80 header=A=SECRET]"), "swim.toml:1"),
    ] {
        let error = typed.error(&machine);
        assert!(error.contains(named) && !error.contains("SECRET"), "{typed:?}: {error}");
    }

    let path = machine.runtime.join("swim.toml");
    fs::write(&path, "").unwrap();
    let (_, events) = machine.start_and_read("a", &["--config", path.to_str().unwrap()]);
    fs::write(&path, format!("service = ['{typo}']")).unwrap();
    machine.signal(0, "HUP");
    let event = next(&events, "reload_error").to_string();
    assert!(event.contains("intervall=") && !event.contains("SECRET"), "{event}");
}
