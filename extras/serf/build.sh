#!/usr/bin/env bash
# Builds `swim` and `swim-serf` into one folder, so that `swim serf` finds the other program.
# Arguments go to cargo: `extras/serf/build.sh --release` makes both in target/release of the
# repository, and without arguments they are in target/debug.
set -euo pipefail
folder=$(dirname "$0")
target=${CARGO_TARGET_DIR:-$folder/../../target}

cargo build --manifest-path "$folder/../../Cargo.toml" --target-dir "$target" \
    --package swim-agent "$@"
cargo build --manifest-path "$folder/Cargo.toml" --target-dir "$target" \
    --package swim-serf-agent "$@"
