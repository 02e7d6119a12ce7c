//! Passes the same linker options as `swim-firmware`, which provides the memory map.

fn main() {
    for argument in ["--nmagic", "--icf=all", "-Tlink.x"] {
        println!("cargo::rustc-link-arg={argument}");
    }
}
