#!/usr/bin/env bash
# Builds `swim` and `swim-serf` into the same directory, so that `swim serf` finds `swim-serf`.
# Arguments are passed to cargo: with `--release` the binaries are in the repository's
# target/release, and otherwise in target/debug.
set -euo pipefail
directory=$(dirname "$0")
target=${CARGO_TARGET_DIR:-$directory/../../target}

cargo build --manifest-path "$directory/../Cargo.toml" --target-dir "$target" \
    --package swim-agent --package swim-serf-agent "$@"
