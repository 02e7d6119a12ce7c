//! Runs saved inputs through a fuzz target without the fuzzer, for debugging or to measure
//! coverage: `cargo run -p swim-fuzz-harness -F replay --example replay -- TARGET FILE...`

use std::error::Error;
use std::{env, fs};

use swim_fuzz_harness::TARGETS;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let name = arguments.next().ok_or("usage: replay TARGET FILE...")?;
    let target = TARGETS.iter().find(|target| target.name == name);
    let target = target.ok_or("unknown fuzz target; run `cargo fuzz list` for valid names")?;
    for path in arguments {
        let input = fs::read(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
        (target.run)(&input);
    }
    Ok(())
}
