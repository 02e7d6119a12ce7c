//! The `swim` command. The code is in the library, so that the fuzz targets can link it.

fn main() -> std::process::ExitCode {
    swim::main()
}
