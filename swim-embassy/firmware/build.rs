//! Selects a memory map and passes the `cortex-m-rt` linker script to the linker.

use std::path::Path;
use std::{env, fs};

fn main() {
    let out = env::var("OUT_DIR").expect("cargo sets it");
    let is_small = cfg!(all(feature = "small-chip", not(feature = "messages")));
    let map = if is_small { "memory-small.x" } else { "memory-large.x" };
    fs::copy(map, Path::new(&out).join("memory.x")).expect("a directory to write to");
    println!("cargo::rerun-if-changed={map}");
    println!("cargo::rustc-link-search={out}");
    println!("cargo::rustc-link-arg=--nmagic");
    // Identical code folding keeps one copy of functions that compile to the same instructions.
    println!("cargo::rustc-link-arg=--icf=all");
    println!("cargo::rustc-link-arg=-Tlink.x");
}
