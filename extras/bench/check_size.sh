#!/usr/bin/env bash
# Builds examples/swim.rs as a project of its own, with Cargo's default release profile, and checks
# its stripped size and its number of dependencies. Neither depends on the machine's load.
set -euo pipefail
cd "$(dirname "$0")/../.."
readonly project=$PWD/target/footprint

# Usage: check DEFAULT_FEATURES MAX_KIB MAX_DEPENDENCIES
check() {
    local kib dependencies
    cat >"$project/Cargo.toml" <<END
[workspace]
[package]
name = "small"
edition = "2024"
[dependencies]
swim-tokio = { path = "../../swim-tokio", default-features = $1 }
tokio = { version = "1", features = ["macros", "net", "rt", "time"] }
END
    cp extras/Cargo.lock "$project"
    cargo build --manifest-path "$project/Cargo.toml" --target-dir "$project/target" --release
    strip -o "$project/stripped" "$project/target/release/small"
    kib=$(($(stat --format %s "$project/stripped") / 1024))
    dependencies=$(cargo tree --manifest-path "$project/Cargo.toml" --edges normal,build \
        --prefix none | tail -n +2 | cut -d ' ' -f 1,2 | sort -u | wc -l)
    echo "default-features = $1: $kib of $2 KiB, and $dependencies of $3 dependencies"
    [ "$kib" -le "$2" ] && [ "$dependencies" -le "$3" ]
}

mkdir -p "$project/src"
cp extras/bench/examples/swim.rs "$project/src/main.rs"
check true 2000 59
# One less than memberlist's size, and than chitchat's dependencies. See docs/performance.md.
check false 1836 42
