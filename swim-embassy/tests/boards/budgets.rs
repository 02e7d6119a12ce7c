//! Checks that the firmware images in `firmware/budgets.txt` fit their size budgets and run
//! correctly.
//!
//! The images have no console, so the test reads their memory through the QEMU monitor. The
//! encrypted image is linked for 128 KB of flash and 20 KB of RAM.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use swim_embassy::swim_protocol::encryption::Key;
use swim_embassy::swim_protocol::{Config, NodeId};
use tokio::runtime::Runtime;

use crate::emulator::firmware::{self, QEMU};
use crate::emulator::lan::{Lan, Port};
use crate::emulator::server::Server;

/// The name, key and addresses in `firmware/examples/member.rs`.
const NAME: &str = "pump-1";
const KEY: [u8; 32] = [7; 32];
const BOARD_HOST: u8 = 11;
const SEED_HOST: u8 = 101;
const PORT: u16 = 7_946;

const SERVERS: u8 = 3;
const RAM_START: usize = 0x2000_0000;
/// The pattern that `cortex-m-rt` paints the stack with.
const STACK_PAINT: [u8; 4] = [0xcc; 4];
/// Bytes of RAM that must be left for an application.
const MIN_UNTOUCHED: usize = 1_024;
const DEADLINE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[test]
#[ignore = "builds and runs three firmwares: .ci/run boards"]
fn firmwares_fit_their_budgets() {
    let directory = firmware::budget_images();
    let lines = include_str!("../../firmware/budgets.txt").lines();
    thread::scope(|scope| {
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let [features, _, _, max_stack] = line.split_whitespace().collect::<Vec<_>>()[..]
            else {
                panic!("{line:?} does not have four columns");
            };
            let image = directory.join(format!("member-{features}.elf"));
            scope.spawn(move || {
                let (stack, untouched) = measure_stack(&image, features);
                println!(
                    "features {features}: stack {stack} of {max_stack}, {untouched} untouched"
                );
                assert!(stack <= max_stack.parse().unwrap(), "the stack of {features} is too deep");
                assert!(untouched >= MIN_UNTOUCHED, "{features} leaves too little RAM");
            });
        }
    });
}

/// Lets the board join, refute a suspicion and detect a crash. Returns the used and unused bytes of
/// its stack.
fn measure_stack(image: &Path, features: &str) -> (usize, usize) {
    let has = |feature| u8::from(features.contains(feature));
    let subnet = 200 + (has("crypto") | has("messages") << 1);
    let at = |host| SocketAddrV4::new(Ipv4Addr::new(127, 0, subnet, host), PORT);
    let addresses: Vec<_> = (0..SERVERS).map(|number| at(SEED_HOST + number)).collect();
    let directory = env::temp_dir().join(format!("swim-budgets-{}-{subnet}", process::id()));
    let lan = Lan::start(&directory, &[at(BOARD_HOST)], &addresses, 1).expect("a free network");

    let runtime = Runtime::new().expect("threads");
    let start_server = |address: &SocketAddrV4| {
        let key = features.contains("crypto").then(|| Key::new(KEY));
        let name = format!("server-{}", address.ip().octets()[3]);
        Server::start(&runtime, &name, *address, (Config::lan(), key), &addresses[..1])
    };
    let mut servers: Vec<_> = addresses.iter().map(start_server).collect();
    let mut board = Emulator::start(image, &lan.ports()[0], directory.clone());
    let is_listed_as = |servers: &[Server], status: &str| {
        let id = NodeId::from_name(NAME);
        servers.iter().all(|server| server.view().get(&id).is_some_and(|it| it == status))
    };
    wait_until("joined", || is_listed_as(&servers, "alive") && board.live_members() == 4);

    if features.contains("messages") {
        servers[0].send_event(&runtime, "deploy");
        servers[0].send_bytes(&runtime, b"hello");
        let echo = (NodeId::from_name(NAME), "heard".to_owned());
        wait_until("echoed", || servers[1].messages().contains(&echo));
    }

    addresses.iter().for_each(|server| lan.partition(*server.ip(), *at(BOARD_HOST).ip()));
    wait_until("dead", || is_listed_as(&servers, "dead"));
    lan.heal();
    wait_until("refuted", || is_listed_as(&servers, "alive") && board.live_members() == 4);

    let killed = servers.pop().expect("there are some");
    lan.unplug(*killed.address.ip());
    killed.kill(&runtime);
    wait_until("the board has detected the crash", || board.live_members() == 3);

    let (end, start) = (board.symbol("_stack_end"), board.symbol("_stack_start"));
    let stack = board.read(end, start - end);
    let untouched = stack.chunks(4).take_while(|word| *word == STACK_PAINT).count() * 4;
    assert!(end >= RAM_START && untouched < stack.len());
    (stack.len() - untouched, untouched)
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "never: {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// A QEMU process with its monitor on standard input. Dropping it removes `directory`.
struct Emulator {
    process: Child,
    /// The output of `nm`.
    symbols: String,
    directory: PathBuf,
}

impl Emulator {
    fn start(image: &Path, port: &Port, directory: PathBuf) -> Self {
        let symbols = Command::new("nm").arg(image).output().expect("binutils are installed");
        let process = Command::new(QEMU)
            .args(["-M", "mps2-an385", "-display", "none", "-serial", "none", "-monitor", "stdio"])
            .arg("-kernel")
            .arg(image)
            .args(["-netdev", &port.netdev("lan")])
            .args(["-net", &format!("nic,netdev=lan,macaddr={}", port.mac)])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("QEMU starts");
        Self { process, symbols: String::from_utf8(symbols.stdout).expect("text"), directory }
    }

    fn live_members(&mut self) -> u32 {
        let bytes = self.read(self.symbol("LIVE_MEMBERS"), 4);
        u32::from_le_bytes(bytes.try_into().expect("four bytes"))
    }

    fn symbol(&self, name: &str) -> usize {
        let line = self.symbols.lines().find(|line| line.ends_with(&format!(" {name}")));
        let address = line.and_then(|line| line.split(' ').next()).expect("a known symbol");
        usize::from_str_radix(address, 16).expect("an address")
    }

    fn read(&mut self, address: usize, len: usize) -> Vec<u8> {
        let file = self.directory.join("memory");
        let _ = fs::remove_file(&file);
        let monitor = self.process.stdin.as_mut().expect("piped");
        writeln!(monitor, "pmemsave {address} {len} \"{}\"", file.display()).expect("QEMU runs");
        wait_until("saved", || fs::metadata(&file).is_ok_and(|it| it.len() == len as u64));
        fs::read(file).expect("just written")
    }
}

impl Drop for Emulator {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}
