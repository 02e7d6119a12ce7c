//! `swim replay`: replays a trace, and prints the timeline of one member.

mod directory;
mod pass;
mod summary;
mod timeline;

use std::fs::File;
use std::io::BufReader;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};

use swim_protocol::storage::Growable;
use swim_tokio::{Key, swim_protocol, trace};
use swim_trace::{AddressKind, Reader, ReplayOptions};

use crate::agent::key_store::read;
use crate::commands::print;
use crate::failure::Failure;
use pass::{Place, Recorded};

/// Replay a trace, and show why a member was suspected or declared dead.
///
/// Repeats all inputs of the recorded nodes, and checks that all packets and events are identical.
/// Without --member, lists the members that were suspected, died, left or restarted. With --member,
/// prints a timeline of this member: what each node in the trace decided about it, and why, in the
/// words of `swim why`. Times are seconds of the trace.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim agent --name db-1 --trace db-1.trace
  swim replay db-1.trace                          replay, and list suspected members
  swim replay db-1.trace --member db-2            why was db-2 declared dead?
  swim-sim crash --nodes 16 --seeds 1 --trace crash.trace
  swim replay crash.trace --member '#3' --node 0

Exit status: 0 identical, 1 different or the trace cannot be read, 2 wrong usage.")]
pub struct Args {
    /// A trace of `swim agent --trace` or `swim-sim --trace`, written by this release.
    file: PathBuf,

    /// Print the timeline of this member: its name, its id in hexadecimal, one of its addresses, or
    /// the number of its node in the trace, such as #3.
    #[arg(long, value_name = "MEMBER")]
    member: Option<String>,

    /// Print only what this node of the trace learned.
    #[arg(long, value_name = "N", requires = "member")]
    node: Option<u32>,

    /// The key file for a trace with encrypted packets. A trace does not contain keys. Repeatable.
    #[arg(long, value_name = "FILE")]
    key_file: Vec<PathBuf>,

    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Replays a file, and prints the result.
///
/// # Errors
///
/// A packet or an event differs, a key is missing, or the file is not a trace.
pub fn run(args: Args) -> Result<(), Failure> {
    let keys = keys(&args.key_file)?;
    match open(&args.file)?.addresses() {
        AddressKind::Socket => replay::<SocketAddr>(&args, || trace::terms(keys.clone())),
        AddressKind::SocketV4 => replay::<SocketAddrV4>(&args, || ReplayOptions {
            storage: Growable::new,
            keys: keys.clone(),
            allow: |_| None,
        }),
        _ => Err(Failure::Runtime(
            "the trace has custom addresses: only the program that wrote it can replay it".into(),
        )),
    }
}

fn replay<A: Place>(
    args: &Args,
    options: impl Fn() -> ReplayOptions<A, Growable>,
) -> Result<(), Failure> {
    let recorded = Recorded::of(open(&args.file)?, options())?;
    print(&recorded.text(args.json))?;
    let Some(member) = &args.member else {
        return summary::lines(&recorded, args.json).iter().try_for_each(|line| print(line));
    };
    let member = recorded.directory.find(member).map_err(Failure::Runtime)?;
    let directory = &recorded.directory;
    timeline::timeline(open(&args.file)?, options(), member, directory, |line| {
        match args.node.is_none_or(|node| node == line.node) {
            true => print(&line.text(args.json, directory)),
            false => Ok(()),
        }
    })
}

fn open(path: &Path) -> Result<Reader<BufReader<File>>, Failure> {
    let cannot = |reason: &dyn std::fmt::Display| {
        Failure::Runtime(format!("cannot replay {}: {reason}", path.display()))
    };
    let file = File::open(path).map_err(|error| cannot(&error))?;
    Reader::new(BufReader::new(file)).map_err(|error| cannot(&error))
}

fn keys(files: &[PathBuf]) -> Result<Vec<Key>, Failure> {
    let mut keys = Vec::new();
    for path in files {
        let ring = read(path).map_err(Failure::Runtime)?;
        keys.extend(ring.keys().cloned());
    }
    Ok(keys)
}
