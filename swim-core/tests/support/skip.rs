//! Reports tests that cannot run on this machine.

use std::io::Write;
use std::net::{Ipv6Addr, UdpSocket};

/// Reports that the current test, or a part of it, did not run because the machine lacks `needs`.
///
/// The test harness has no result for this and counts the test as passed, so `.ci/run` counts the
/// notices in its totals.
///
/// # Panics
///
/// On Linux with `CI=true`, where everything that a test needs must be installed.
#[track_caller]
pub fn skip(needs: &str) {
    let is_ci = std::env::var("CI").is_ok_and(|value| value == "true");
    assert!(!(is_ci && cfg!(target_os = "linux")), "CI may skip no test; this one needs {needs}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // The harness hides what a passing test prints with `eprintln`.
    let _ = std::io::stderr().write_all(format!("SKIPPED: {test} needs {needs}\n").as_bytes());
}

/// Returns `true`, and reports a [`skip`], if the loopback interface has no IPv6.
#[track_caller]
pub fn lacks_ipv6() -> bool {
    let lacks = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err();
    if lacks {
        skip("IPv6 on the loopback interface");
    }
    lacks
}
