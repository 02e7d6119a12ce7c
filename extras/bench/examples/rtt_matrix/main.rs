//! Runs swim and foca on measured internet latencies, in virtual time.
//!
//! ```sh
//! cargo run --release -p swim-bench --features rtt-matrix --example rtt_matrix -- \
//!     swim-lan ms PlanetLab/PlanetLabData_{1..4}
//! ```
//!
//! The files are [`RttMatrix`] texts, such as those of
//! <https://github.com/uofa-rzhu3/NetLatency-Data>. The same arguments give the same results.
//!
//! The benchmarks `changes` and `mass-failures` take no files, because they run on a LAN with an
//! RTT of 2 ms.

mod changes;
mod cluster;
mod detection;
mod foca_member;
mod mass_failure;
mod nearest;
mod network;
mod swim_member;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use swim_protocol::Config;
use swim_sim::RttMatrix;

use foca_member::FocaMember;
use mass_failure::Fault;
use network::Network;

const USAGE: &str = "usage: rtt_matrix swim-lan|swim-wan|foca-lan|foca-wan|nearest ms|s FILE...
       rtt_matrix changes|mass-failures";
/// Enough for the seeds, the hosts that crash, and some observers.
const MIN_HOSTS: usize = 20;
/// A Unix time, which makes a record four bytes longer than the boot counter of a device.
const SERVER_EPOCH: u32 = 1_800_000_000;

fn main() -> ExitCode {
    let args: Vec<_> = env::args().skip(1).collect();
    if let Err(error) = run(&args) {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(args: &[String]) -> Result<(), Box<dyn Error>> {
    if args == ["changes"] {
        return compare_changes();
    }
    if args == ["mass-failures"] {
        return compare_mass_failures();
    }
    let [benchmark, unit, paths @ ..] = args else { return Err(USAGE.into()) };
    let unit = match unit.as_str() {
        "ms" => Duration::from_millis(1),
        "s" => Duration::from_secs(1),
        _ => return Err(USAGE.into()),
    };
    let network = read_network(paths, unit)?;
    let size = u32::try_from(network.host_count())?.try_into()?;
    match benchmark.as_str() {
        "swim-lan" => detection::run(network, |host| swim_member::start(host, 0, Config::lan())),
        "swim-wan" => detection::run(network, |host| swim_member::start(host, 0, Config::wan())),
        "foca-lan" => {
            detection::run(network, |host| FocaMember::new(host, foca::Config::new_lan(size)))
        }
        "foca-wan" => {
            detection::run(network, |host| FocaMember::new(host, foca::Config::new_wan(size)))
        }
        "nearest" => nearest::run(network)?,
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

fn compare_changes() -> Result<(), Box<dyn Error>> {
    for hosts in [100, 1_000] {
        let lan = lan(hosts)?;
        let config = foca::Config::new_lan(u32::try_from(hosts)?.try_into()?);
        for rate in [1, 5, 50] {
            println!("swim, {hosts} members, {rate} per second");
            changes::run(rate, lan.clone(), |host| {
                swim_member::start(host, SERVER_EPOCH, Config::lan())
            });
            println!("foca, {hosts} members, {rate} per second");
            changes::run(rate, lan.clone(), |host| {
                FocaMember::new(host, config.clone()).with_known_hosts(hosts)
            });
        }
    }
    Ok(())
}

fn compare_mass_failures() -> Result<(), Box<dyn Error>> {
    let faults = [
        Fault::Crash { percent: 33 },
        Fault::Crash { percent: 90 },
        Fault::Partition { percent: 10 },
    ];
    for hosts in [100, 1_000] {
        let lan = lan(hosts)?;
        let config = foca::Config::new_lan(u32::try_from(hosts)?.try_into()?);
        for fault in faults {
            println!("swim, {hosts} members, {fault:?}");
            mass_failure::run(fault, lan.clone(), |host| {
                swim_member::start(host, SERVER_EPOCH, Config::lan())
            });
            println!("foca, {hosts} members, {fault:?}");
            mass_failure::run(fault, lan.clone(), |host| {
                FocaMember::new(host, config.clone()).with_known_hosts(hosts)
            });
        }
    }
    Ok(())
}

fn lan(hosts: usize) -> Result<Network, Box<dyn Error>> {
    let rtts = format!("{}\n", "2 ".repeat(hosts)).repeat(hosts);
    Ok(Network::new(vec![RttMatrix::parse(&rtts, Duration::from_millis(1))?]))
}

fn read_network(paths: &[String], unit: Duration) -> Result<Network, String> {
    let mut slices = Vec::new();
    for path in paths {
        let text = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
        slices.push(RttMatrix::parse(&text, unit).map_err(|error| format!("{path}: {error}"))?);
    }
    let hosts = slices.first().ok_or(USAGE)?.host_count();
    if hosts < MIN_HOSTS || slices.iter().any(|slice| slice.host_count() != hosts) {
        return Err(format!("all matrices must have the same size, of at least {MIN_HOSTS} hosts"));
    }
    Ok(Network::new(slices))
}
