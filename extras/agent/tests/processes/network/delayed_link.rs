//! Links between networks that delay packets.
//!
//! Not every kernel can delay packets (`tc netem`), so these links use the programs in Debian's
//! `vde2` package. The programs exit when their standard input is closed, so none is left behind
//! when a test is killed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::{Network, POLL_INTERVAL};
use swim_test_support::skip;

/// A link between the switches of two networks, which joins them into one network.
pub struct DelayedLink {
    programs: [Child; 3],
    /// The directory for the sockets between the programs.
    directory: PathBuf,
}

impl DelayedLink {
    /// Whether this system can delay packets. If not, the test is reported as skipped.
    pub fn is_available() -> bool {
        let needed = "command -v vde_switch && command -v wirefilter && test -c /dev/net/tun";
        let found = Command::new("sh").args(["-c", needed]).output();
        let available = found.is_ok_and(|output| output.status.success());
        if !available {
            skip("vde_switch, wirefilter and /dev/net/tun to delay packets");
        }
        available
    }

    /// Packets take `delay` longer in each direction.
    pub fn new(one: &Network, other: &Network, delay: Duration) -> Self {
        let ids = [one, other].map(|network| network.switch.holder.id());
        // A socket path is limited to 107 bytes, which is too short for the build directory.
        let directory = std::env::temp_dir().join(format!("swim-link-{}-{}", ids[0], ids[1]));
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir(&directory).expect("a temporary directory");
        let ends = [directory.join("one"), directory.join("other")];
        let first = start_end(one, &format!("link{}", ids[1]), &ends[0]);
        let second = start_end(other, &format!("link{}", ids[0]), &ends[1]);
        let mut filter = Command::new("wirefilter");
        filter.args(["--delay", &delay.as_millis().to_string()]);
        filter.args(["--vde-plug", &format!("{}:{}", ends[0].display(), ends[1].display())]);
        Self { programs: [first, second, start(&mut filter)], directory }
    }
}

impl Drop for DelayedLink {
    fn drop(&mut self) {
        for program in &mut self.programs {
            let _ = program.kill();
            let _ = program.wait();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Connects a socket to the switch of a network, through an interface.
fn start_end(network: &Network, interface: &str, socket: &Path) -> Child {
    let mut command = network.switch.command("vde_switch");
    let mut end = start(command.args(["--tap", interface, "--sock"]).arg(socket));
    // The program creates the socket first, and then the interface.
    let mut show = network.switch.command("ip");
    show.args(["link", "show", interface]);
    while !socket.join("ctl").exists() || !show.output().expect("nsenter").status.success() {
        assert_eq!(end.try_wait().expect("it is a child"), None, "vde_switch has ended");
        std::thread::sleep(POLL_INTERVAL);
    }
    network.switch.run(&format!("ip link set {interface} master switch up"));
    end
}

fn start(command: &mut Command) -> Child {
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().expect("the program starts")
}
