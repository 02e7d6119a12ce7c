//! Builds the firmware, and checks that the tools to build and emulate it are installed.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub const QEMU: &str = "qemu-system-arm";
/// If rustup has this target installed, Debian's compiler is not needed.
const TARGET: &str = "thumbv7m-none-eabi";
/// The fallback toolchain: each required file, and the Debian package that provides it.
const TOOLS: [(&str, &str); 4] = [
    ("/usr/bin/cargo", "cargo-web"),
    ("/usr/bin/rustc", "rustc-web"),
    ("/usr/lib/rustlib/src/rust/library/core/Cargo.toml", "rust-web-src"),
    ("/usr/bin/ld.lld", "lld"),
];
/// The minor version of the oldest Rust release that builds the firmware, as declared by its
/// workspace.
const MIN_RUSTC_MINOR: u32 = 91;
/// The network backend for Unix sockets, which was added in QEMU 7.2.
const NETDEV: &str = "dgram";

/// Returns the firmware image: the file named by `SWIM_FIRMWARE`, or else a fresh build.
///
/// Panics if a tool is missing. The test runs only on request, so it must not pass without boards.
pub fn image() -> PathBuf {
    if let Some(missing) = missing() {
        panic!("cannot run emulated boards: {missing}");
    }
    env::var_os("SWIM_FIRMWARE").map_or_else(build, PathBuf::from)
}

/// Builds the images in `budgets.txt`, checks their flash and static RAM, and returns their
/// directory.
pub fn budget_images() -> PathBuf {
    if let Some(missing) = missing_qemu().or_else(missing_compiler) {
        panic!("cannot run emulated boards: {missing}");
    }
    run_script("budgets.sh", &[])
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
    let mut rustup = Command::new("rustup");
    rustup.args(["target", "list", "--installed"]).env_remove("RUSTUP_TOOLCHAIN");
    if output(&mut rustup).is_some_and(|targets| targets.lines().any(|line| line == TARGET)) {
        return None;
    }
    let absent = TOOLS.iter().filter(|(file, _)| !Path::new(file).exists());
    let packages: Vec<_> = absent.map(|(_, package)| *package).collect();
    if packages.is_empty() {
        return old_compiler();
    }
    let packages = packages.join(" ");
    Some(format!(
        "the Cortex-M3 target is missing; run `rustup target add {TARGET}`, or on Debian \
         `sudo apt install {packages}`"
    ))
}

/// Checks the compiler's version, because Debian has shipped older ones under the same name.
fn old_compiler() -> Option<String> {
    let version = output(Command::new("/usr/bin/rustc").arg("--version"))?;
    let minor = version.split('.').nth(1)?.parse::<u32>().ok()?;
    (minor < MIN_RUSTC_MINOR).then(|| format!("/usr/bin/rustc is too old: {}", version.trim()))
}

fn output(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn build() -> PathBuf {
    run_script("thumb.sh", &["build", TARGET, "--bin", "board"]).join("board")
}

/// Runs a script that builds firmware next to the tests, and returns the directory that it prints.
fn run_script(name: &str, arguments: &[&str]) -> PathBuf {
    let program = env::current_exe().expect("a path");
    // The program is in TARGET/PROFILE/deps or TARGET/PROFILE/examples.
    let target = program.ancestors().nth(3).expect("a program that cargo has built");
    let built = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("firmware").join(name))
        .args(arguments)
        .env("CARGO_TARGET_DIR", target)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .expect("a shell");
    let output = String::from_utf8(built.stdout).expect("text");
    output.lines().take(output.lines().count().saturating_sub(1)).for_each(|it| println!("{it}"));
    assert!(built.status.success(), "{name} has failed: {}", built.status);
    output.lines().last().expect("a directory").into()
}
