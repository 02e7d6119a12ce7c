//! Builds the firmware, and checks that the tools to build and emulate it are installed.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub const QEMU: &str = "qemu-system-arm";
/// The name of the cluster in every firmware.
pub const LABEL: &str = "boards";
const TARGET: &str = "thumbv7m-none-eabi";
/// The network backend for Unix sockets, which was added in QEMU 7.2.
const NETDEV: &str = "dgram";

/// Returns the image of a firmware with a console: the file named by `SWIM_FIRMWARE`, or else a
/// fresh build of `binary`.
///
/// Panics if a tool is missing. The test runs only on request, so it must not pass without boards.
pub fn image(binary: &str) -> PathBuf {
    if let Some(missing) = missing() {
        panic!("cannot run emulated boards: {missing}");
    }
    match env::var_os("SWIM_FIRMWARE") {
        Some(image) => image.into(),
        None => build(&["--bin", binary]).join(binary),
    }
}

/// Builds an example for the smallest size, and returns its image. Panics if a tool is missing.
pub fn smallest_image(example: &str, features: &str) -> PathBuf {
    if let Some(missing) = missing_qemu().or_else(missing_compiler) {
        panic!("cannot run emulated boards: {missing}");
    }
    let level = "--config=profile.release.opt-level='z'";
    let arguments = ["--example", example, "--no-default-features", "--features", features, level];
    build(&arguments).join("examples").join(example)
}

/// Returns which tool is missing, and how to install it.
pub fn missing() -> Option<String> {
    missing_qemu().or_else(|| match env::var_os("SWIM_FIRMWARE") {
        Some(_) => None,
        None => missing_compiler(),
    })
}

fn missing_qemu() -> Option<String> {
    match output(Command::new(QEMU).args(["-M", "mps2-an385", "-netdev", "help"])) {
        None => Some(format!("{QEMU} is missing (on Debian, run `sudo apt install {QEMU}`)")),
        Some(devices) if devices.lines().any(|line| line == NETDEV) => None,
        Some(_) => Some(format!("{QEMU} is older than 7.2: it has no -netdev {NETDEV}")),
    }
}

fn missing_compiler() -> Option<String> {
    let mut rustc = Command::new("rustc");
    rustc.args(["--print", "target-libdir", "--target", TARGET]).env_remove("RUSTUP_TOOLCHAIN");
    let is_installed = output(&mut rustc).is_some_and(|path| Path::new(path.trim()).is_dir());
    (!is_installed)
        .then(|| format!("the Cortex-M3 target is missing; run `rustup target add {TARGET}`"))
}

fn output(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a build in the `firmware` directory of the tested crate, and returns the output directory.
fn build(arguments: &[&str]) -> PathBuf {
    let program = env::current_exe().expect("a path");
    // Cargo locks the directory of each profile, which is inside the target directory.
    let profile = program.ancestors().find(|directory| directory.join(".cargo-lock").exists());
    let target = profile.and_then(Path::parent).expect("a program that cargo has built");
    let built = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("firmware/thumb.sh"))
        .args(["build", TARGET])
        .args(arguments)
        .env("CARGO_TARGET_DIR", target)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .expect("a shell");
    assert!(built.status.success(), "the firmware does not build: {}", built.status);
    String::from_utf8(built.stdout).expect("text").trim_end().into()
}
