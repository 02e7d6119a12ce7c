//! Times every interface at a small, a usual and a ten times larger size, and prints the CPU time
//! of each operation and how it grows.
//!
//! `extras/bench/README.md` describes how to run it, and how to read its output.
//!
//! The benchmark builds the agent and the C library, and uses only loopback addresses. Set
//! `SWIM_AGENT=PATH` to time another build of the agent.
//!
//! A cost is the median of ten samples. For the agent, it is the CPU time of the agent's process
//! plus that of the command, but not of an HTTP or DNS client. For the layers and the transports,
//! it includes all members that take part. In large clusters, most members are simulated, and only
//! respond to probes. An operation whose growth exceeds its limit is measured up to three times,
//! and the lowest costs count. If it still exceeds the limit, its growth is bold.
//!
//! A table of 10,000 members outgrows the CPU's caches, which can put a row just above its limit
//! although it runs about as many instructions per member. To count those for one call, run the
//! benchmark's binary with `--test` and a regular expression that selects one operation and size,
//! under `valgrind --tool=callgrind --collect-atstart=no --toggle-collect='*iter_custom*'`.

mod agent;
mod c_library;
mod crowd;
mod device;
mod layers;
mod node;
mod process;
mod server;
mod suite;
mod transports;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

fn main() {
    // Each simulated peer of an agent has a socket.
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE).expect("the limit is readable");
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit).expect("the limit can be raised");

    let mut suite = suite::Suite::new();
    node::run(&mut suite);
    server::run(&mut suite);
    device::run(&mut suite);
    c_library::run(&mut suite);
    layers::run(&mut suite);
    transports::run(&mut suite);
    agent::run(&mut suite);
    suite.report();
}
