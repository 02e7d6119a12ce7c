//! `swim-sim`: runs experiments on simulated clusters.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    swim_experiments::SWIM_SIM.main()
}
