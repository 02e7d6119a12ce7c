//! `swim serf` runs another program, which these tests replace with scripts.

use std::fs;
use std::io::BufReader;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use crate::launch::{TIMEOUT, lines_of, text, wait};

/// A directory that contains `swim`, and another one that serves as the `PATH`.
struct Directories {
    own: PathBuf,
    path: PathBuf,
}

impl Directories {
    /// The build directory may contain a real `swim-serf`, so `swim` gets a directory of its own.
    fn new(test: &str) -> Self {
        let name = format!("{test}-{}", std::process::id());
        let own = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let path = own.join("path");
        fs::create_dir_all(&path).unwrap();
        fs::hard_link(env!("CARGO_BIN_EXE_swim"), own.join("swim")).unwrap();
        Self { own, path }
    }

    fn swim(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.own.join("swim"));
        command.args(args).env("PATH", &self.path);
        command
    }
}

impl Drop for Directories {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.own);
    }
}

/// Another process writes the file. If this one did, a child of another test could inherit the open
/// file, and the system refuses to run a file that is open for writing.
fn install(directory: &Path, script: &str) {
    let write = r#"printf '#!/bin/sh\n%s\n' "$0" >swim-serf && chmod +x swim-serf"#;
    let status = Command::new("sh").args(["-c", write, script]).current_dir(directory).status();
    assert!(status.unwrap().success());
}

#[test]
fn the_program_beside_swim_comes_before_that_on_the_path_and_a_missing_one_is_explained() {
    let directories = Directories::new("serf-search");
    let missing = directories.swim(&["serf", "agent"]).output().unwrap();
    assert_eq!(missing.status.code(), Some(1));
    assert!(text(&missing.stderr).contains("cargo install --path extras/serf/agent"));
    for (directory, word) in [(&directories.path, "path"), (&directories.own, "beside")] {
        install(directory, &format!("echo {word}"));
        assert_eq!(text(&directories.swim(&["serf"]).output().unwrap().stdout).trim(), word);
    }
}

#[test]
fn all_arguments_and_the_exit_status_are_passed_on() {
    let directories = Directories::new("serf-arguments");
    install(&directories.own, r#"printf '[%s]' "$@"; exit 7"#);
    for (args, passed) in [
        (&["serf", "--help"][..], "[--help]"),
        (&["serf", "-h"], "[-h]"),
        (&["serf", "--version"], "[--version]"),
        (&["serf", "help", "agent"], "[help][agent]"),
        (&["serf", "-v", "--", "a b", ""], "[-v][--][a b][]"),
        (&["-v", "serf", "agent", "--name", "serf", "--help"], "[-v][agent][--name][serf][--help]"),
    ] {
        let output = directories.swim(args).output().unwrap();
        assert_eq!((output.status.code(), &*text(&output.stdout)), (Some(7), passed));
    }
}

#[tokio::test]
async fn signals_reach_the_program() {
    // Under `nohup`, the program would inherit an ignored SIGHUP. A handler is not inherited.
    let _hangups = signal(SignalKind::hangup()).unwrap();
    let directories = Directories::new("serf-signals");
    install(&directories.own, "echo $$; read line");
    // `swim` blocks SIGHUP while it starts, and a new program would inherit that.
    for signal in [Signal::TERM, Signal::HUP] {
        let mut command = directories.swim(&["serf", "agent"]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = lines_of(BufReader::new(process.stdout.take().unwrap()));
        assert_eq!(lines.recv_timeout(TIMEOUT).unwrap(), process.id().to_string());
        kill_process(Pid::from_child(&process), signal).unwrap();
        assert_eq!(wait(&mut process).signal(), Some(signal.as_raw()));
    }
}
