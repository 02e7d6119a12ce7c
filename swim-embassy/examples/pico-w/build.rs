//! Sets up the linker scripts and copies the radio chip's firmware from `cyw43-firmware`.

use std::path::Path;
use std::{env, fs};

const FIRMWARE: [&str; 3] = ["43439A0.bin", "43439A0_clm.bin", "nvram_rp2040.bin"];

fn main() {
    let out = env::var("OUT_DIR").expect("cargo sets it");
    let out = Path::new(&out);
    for file in FIRMWARE {
        let path = Path::new("cyw43-firmware").join(file);
        let bytes = fs::read(&path).unwrap_or_else(|error| {
            println!("cargo::warning={}: {error}. See README.md", path.display());
            println!("cargo::warning=The build succeeds, but the radio will not work.");
            Vec::new()
        });
        fs::write(out.join(file), bytes).expect("a directory to write to");
    }
    fs::copy("memory.x", out.join("memory.x")).expect("a directory to write to");
    println!("cargo::rerun-if-changed=memory.x");
    println!("cargo::rerun-if-changed=cyw43-firmware");
    println!("cargo::rustc-link-search={}", out.display());
    println!("cargo::rustc-link-arg-bins=--nmagic");
    println!("cargo::rustc-link-arg-bins=-Tlink.x");
    println!("cargo::rustc-link-arg-bins=-Tlink-rp.x");
}
