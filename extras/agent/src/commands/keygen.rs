//! `swim keygen`: generates an encryption key.

use std::io::{self, Write};
use std::path::PathBuf;

use crate::cli_error::CliError;
use crate::key_file_editing;

/// Generate a shared encryption key for a cluster, in the format of `swim agent --key-file`.
///
/// The key is 32 random bytes, encoded as Base64. It is followed by a comment with the key's ID,
/// which identifies it in logs. Keep the file secret: anyone who has the key can read all packets
/// and forge messages.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim keygen --out swim.keys
  swim agent --key-file swim.keys --join db-1:7946
  swim keygen >> swim.keys                     append a second key, for key rotation")]
pub struct Args {
    /// Write the key to a new file that only its owner can read, and print the key's ID. An
    /// existing file is never overwritten. [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// # Errors
///
/// Returns an error if the system's random number generator fails, the file already exists or
/// cannot be written, or standard output is closed.
pub fn run(args: Args) -> Result<(), CliError> {
    let (id, line) =
        key_file_editing::generate_key().map_err(|error| CliError::Runtime(error.to_string()))?;
    let printed = match &args.out {
        Some(path) => {
            key_file_editing::create_key_file(path, &line).map_err(|error| {
                CliError::Runtime(format!("cannot create {}: {error}", path.display()))
            })?;
            writeln!(io::stdout(), "{id}")
        }
        None => io::stdout().write_all(line.as_bytes()),
    };
    printed.map_err(|error| CliError::Runtime(format!("cannot write to standard output: {error}")))
}
