//! `swim-sim`: runs experiments on simulated clusters.

#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::process::ExitCode;

use swim_experiments::{Error, run_command};

fn main() -> ExitCode {
    match run_command(std::env::args_os().skip(1)) {
        Ok(text) => match io::stdout().lock().write_all(text.as_bytes()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                eprintln!("swim-sim: cannot write to standard output: {error}");
                ExitCode::FAILURE
            }
            _ => ExitCode::SUCCESS,
        },
        Err(Error::Usage(error)) => error.exit(),
        Err(Error::Failed(reason)) => {
            eprintln!("swim-sim: {reason}");
            ExitCode::FAILURE
        }
    }
}
