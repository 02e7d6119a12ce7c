//! Runs a test in Linux namespaces of its own.

use std::process::Command;
use std::{env, thread};

use crate::skip;

/// Returns the value of `variable` inside the namespaces. Outside, runs the current test again
/// behind `unshare ARGUMENTS`, with `variable` set to `value`, or reports a [`skip`] if this user
/// may create no namespaces.
///
/// # Panics
///
/// If the test fails inside.
#[track_caller]
pub fn enter_namespaces(arguments: &[&str], variable: &str, value: &str) -> Option<String> {
    if let Ok(value) = env::var(variable) {
        return Some(value);
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg("--map-root-user");
        command
    };
    if !unshare().args(["--net", "true"]).output().is_ok_and(|it| it.status.success()) {
        skip("user namespaces and `unshare`");
        return None;
    }
    let output = unshare()
        .args(arguments)
        .arg(env::current_exe().expect("the path of the test"))
        .args(["--ignored", "--exact", thread::current().name().expect("the name of the test")])
        .env(variable, value)
        .output()
        .expect("`unshare` has just run");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(stdout.contains("ok. 1 passed"), "{stdout}{stderr}");
    None
}
