//! `swim keygen`: a key for encrypted packets.

use std::io::{self, Write};
use std::path::PathBuf;

use swim_answers::key_editing;

use crate::failure::Failure;

/// Generate a key that all members of a cluster share, as a line for `swim agent --key-file`.
///
/// The key is 32 random bytes in Base64. The line ends with a comment, which contains the id of the
/// key in log lines. Keep the file secret: any key holder can read all packets and forge messages.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim keygen --out swim.keys
  swim agent --key-file swim.keys --join db-1:7946
  swim keygen >> swim.keys                     a second key, to change the key")]
pub struct Args {
    /// Write the key to a new file that only its owner can read, and print the id of the key. An
    /// existing file is not changed. [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// # Errors
///
/// The system has no random numbers, the file exists or cannot be written, or standard output is
/// closed.
pub fn run(args: Args) -> Result<(), Failure> {
    let (id, line) =
        key_editing::generate().map_err(|error| Failure::Runtime(error.to_string()))?;
    let printed = match &args.out {
        Some(path) => {
            key_editing::create(path, &line).map_err(|error| {
                Failure::Runtime(format!("cannot create {}: {error}", path.display()))
            })?;
            writeln!(io::stdout(), "{id}")
        }
        None => io::stdout().write_all(line.as_bytes()),
    };
    printed.map_err(|error| Failure::Runtime(format!("cannot write to standard output: {error}")))
}
