//! `swim-extras-sim`: runs experiments on simulated clusters with layers.

#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    swim_extras_experiments::SWIM_EXTRAS_SIM.main()
}
