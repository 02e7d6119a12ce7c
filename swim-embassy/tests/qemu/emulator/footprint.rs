//! Measures the flash, static RAM and stack of a firmware like `firmware/examples/member.rs`.
//!
//! Such a firmware has no console, so its memory is read through the QEMU monitor.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use swim_embassy::swim_protocol::NodeId;
use swim_tokio::Swim;
use tokio::runtime::Runtime;

use super::firmware::QEMU;
use super::lan::{Lan, Port};
use super::server::Server;

/// The name and addresses in the firmware.
pub const NAME: &str = "pump-1";
const BOARD_HOST: u8 = 11;
const SEED_HOST: u8 = 101;
const PORT: u16 = 7_946;

const SERVERS: u8 = 3;
/// The pattern that `cortex-m-rt` paints the stack with.
const STACK_PAINT: [u8; 4] = [0xcc; 4];
const DEADLINE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The memory usage of a firmware, in bytes.
#[derive(Debug)]
pub struct Footprint {
    pub flash: usize,
    pub static_ram: usize,
    pub stack: usize,
}

/// Boots `image` in the network 127.0.`subnet`.0, with servers from `start_member`. The board
/// joins, goes through `exercise`, refutes its death and detects a crash.
pub fn measure(
    image: &Path,
    subnet: u8,
    mut start_member: impl FnMut(&Runtime, &str, SocketAddrV4) -> Swim,
    exercise: impl FnOnce(&Runtime),
) -> Footprint {
    let at = |host| SocketAddrV4::new(Ipv4Addr::new(127, 0, subnet, host), PORT);
    let addresses: Vec<_> = (0..SERVERS).map(|number| at(SEED_HOST + number)).collect();
    let directory = env::temp_dir().join(format!("swim-footprint-{}", process::id()));
    let lan = Lan::start(&directory, &[at(BOARD_HOST)], &addresses, 1).expect("a free network");

    let runtime = Runtime::new().expect("threads");
    let mut servers = Vec::new();
    for &address in &addresses {
        let name = format!("server-{}", servers.len());
        let swim = start_member(&runtime, &name, address);
        servers.push(Server::join(&runtime, &name, address, swim, &addresses[..1]));
    }
    let mut board = Emulator::start(image, &lan.ports()[0], directory);
    wait_until("joined", || is_listed_as(&servers, "alive") && board.live_members() == 4);
    exercise(&runtime);

    addresses.iter().for_each(|server| lan.partition(*server.ip(), *at(BOARD_HOST).ip()));
    wait_until("dead", || is_listed_as(&servers, "dead"));
    lan.heal();
    wait_until("refuted", || is_listed_as(&servers, "alive") && board.live_members() == 4);

    let killed = servers.pop().expect("there are some");
    lan.unplug(*killed.address.ip());
    killed.kill(&runtime);
    wait_until("the board has detected the crash", || board.live_members() == 3);

    let [text, data, bss] = section_sizes(image);
    Footprint { flash: text + data, static_ram: data + bss, stack: board.used_stack() }
}

/// Waits until `condition` holds, and panics if that takes too long.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "never: {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

fn is_listed_as(servers: &[Server], status: &str) -> bool {
    let id = NodeId::from_name(NAME);
    servers.iter().all(|server| server.view().get(&id).is_some_and(|it| it == status))
}

/// Returns the bytes of code and constants, of initialized statics, and of zeroed statics.
fn section_sizes(image: &Path) -> [usize; 3] {
    let output = Command::new("size").arg("-B").arg(image).output();
    let table = String::from_utf8(output.expect("binutils are installed").stdout).expect("text");
    let row: Vec<_> = table.lines().nth(1).expect("a row").split_whitespace().collect();
    [0, 1, 2].map(|column| row[column].parse().expect("a number"))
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

    fn used_stack(&mut self) -> usize {
        let end = self.symbol("_stack_end");
        let stack = self.read(end, self.symbol("_stack_start") - end);
        let untouched = stack.chunks(4).take_while(|word| *word == STACK_PAINT).count() * 4;
        assert!(untouched < stack.len(), "this is not the stack");
        stack.len() - untouched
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
