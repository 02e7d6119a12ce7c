//! Boots three emulated boards and a server as one cluster, and powers one board off.
//!
//! `cargo run -p swim-embassy --example demo` needs Linux, QEMU and the Rust target
//! `thumbv7m-none-eabi`, but not root.
//!
//! All members have the default timing. The server sends no host pings, because on loopback the
//! kernel would respond to them for a board that has no power.

#[cfg(target_os = "linux")]
#[path = "../tests/qemu/emulator/mod.rs"]
#[expect(dead_code, reason = "only the tests inject other faults")]
mod emulator;

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("the emulated network needs Linux; firmware/README.md shows how to run single boards")
}

#[cfg(target_os = "linux")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    use std::collections::BTreeSet;
    use std::time::{Duration, Instant};

    use emulator::{cluster::Cluster, firmware};

    const DEADLINE: Duration = Duration::from_secs(60);

    if let Some(missing) = firmware::missing() {
        eprintln!("{missing}");
        std::process::exit(1);
    }
    let image = firmware::image("board");
    let mut cluster = Cluster::start(&image, &["gateway"], &["kitchen", "garage", "cellar"]);
    cluster.wait_until_agreed();
    println!("the server gateway and the boards kitchen, garage and cellar know each other");

    let cellar = cluster.boards.pop().ok_or("no board")?;
    let id = cellar.id();
    cellar.kill();
    let killed_at = Instant::now();
    println!("cellar loses power");

    let mut informed = BTreeSet::new();
    while informed.len() < cluster.ids().len() {
        if killed_at.elapsed() > DEADLINE {
            return Err("the crash was not detected".into());
        }
        std::thread::sleep(Duration::from_millis(10));
        let boards = cluster.boards.iter_mut().map(|board| (board.dead(), &board.name));
        for (dead, name) in
            cluster.servers.iter().map(|server| (server.dead(), &server.name)).chain(boards)
        {
            if dead.contains(&id) && informed.insert(name.clone()) {
                println!(
                    "{name:8} reports cellar dead after {:.2} s",
                    killed_at.elapsed().as_secs_f64()
                );
            }
        }
    }
    Ok(())
}
