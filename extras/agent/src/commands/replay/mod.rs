//! `swim replay`: replays a trace and prints the timeline of one member.

mod member_index;
mod summary;
mod timeline;
mod verify;

use std::fs::File;
use std::io::BufReader;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};

use swim_cluster::encryption::Key;
use swim_cluster::swim_protocol;
use swim_protocol::storage::Growable;
use swim_trace::{AddressKind, Reader, ReplayOptions};

use crate::cli_error::CliError;
use crate::commands::print;
use crate::daemon::key_store::read_key_file;
use verify::{PrintableAddress, VerifiedTrace};

/// Replay a trace to show why a member was suspected or declared dead.
///
/// Feeds all recorded inputs to the nodes again, and checks that they produce identical packets and
/// events. Without --member, lists the members that were suspected, died, left or restarted. With
/// --member, prints that member's timeline: what each node in the trace decided about it and why,
/// worded as in `swim why`. Times are in seconds since the start of the trace.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim agent --name db-1 --trace db-1.trace
  swim replay db-1.trace                       replay the trace and list suspected members
  swim replay db-1.trace --member db-2         show why db-2 was declared dead
  swim-sim crash --nodes 16 --seeds 1 --trace crash.trace
  swim replay crash.trace --member '#3' --node 0

Exit status: 0 if the replay matches, 1 if it differs or cannot be read, 2 on a usage error.")]
pub struct Args {
    /// A trace recorded with `swim agent --trace` or `swim-sim --trace` by this release.
    file: PathBuf,

    /// Print the timeline of this member, identified by its name, its hexadecimal ID, one of its
    /// addresses, or its node number in the trace, such as #3.
    #[arg(long, value_name = "MEMBER")]
    member: Option<String>,

    /// Only print what the node with this number observed.
    #[arg(long, value_name = "N", requires = "member")]
    node: Option<u32>,

    /// A key file for decrypting the packets in the trace, which itself contains no keys.
    /// Repeatable.
    #[arg(long, value_name = "FILE")]
    key_file: Vec<PathBuf>,

    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Replays a trace file and prints the result.
///
/// # Errors
///
/// Returns an error if a packet or event differs from the recording, a key is missing, or the file
/// is not a trace.
pub fn run(args: Args) -> Result<(), CliError> {
    let keys = load_keys(&args.key_file)?;
    match open_trace(&args.file)?.address_kind() {
        AddressKind::SocketV4 => replay_and_print::<SocketAddrV4>(&args, || ReplayOptions {
            storage: Growable::new,
            keys: keys.clone(),
            address_filter: |_| None,
        }),
        _ => Err(CliError::Runtime(
            "the trace has custom addresses: only the program that wrote it can replay it".into(),
        )),
    }
}

fn replay_and_print<A: PrintableAddress>(
    args: &Args,
    options: impl Fn() -> ReplayOptions<A, Growable>,
) -> Result<(), CliError> {
    let recorded = VerifiedTrace::from_reader(open_trace(&args.file)?, options())?;
    print(&recorded.format_totals(args.json))?;
    let Some(member) = &args.member else {
        return summary::format_member_summaries(&recorded, args.json)
            .iter()
            .try_for_each(|line| print(line));
    };
    let member = recorded.directory.find(member).map_err(CliError::Runtime)?;
    let directory = &recorded.directory;
    timeline::replay_timeline(open_trace(&args.file)?, options(), member, directory, |line| {
        match args.node.is_none_or(|node| node == line.node) {
            true => print(&line.format(args.json, directory)),
            false => Ok(()),
        }
    })
}

fn open_trace(path: &Path) -> Result<Reader<BufReader<File>>, CliError> {
    let cannot = |reason: &dyn std::fmt::Display| {
        CliError::Runtime(format!("cannot replay {}: {reason}", path.display()))
    };
    let file = File::open(path).map_err(|error| cannot(&error))?;
    Reader::new(BufReader::new(file)).map_err(|error| cannot(&error))
}

fn load_keys(files: &[PathBuf]) -> Result<Vec<Key>, CliError> {
    let mut keys = Vec::new();
    for path in files {
        let ring = read_key_file(path).map_err(CliError::Runtime)?;
        keys.extend(ring.keys().cloned());
    }
    Ok(keys)
}
