#!/usr/bin/env bash
# Builds libswim.a and prints its path: `build.sh [TARGET [CARGO_ARGUMENTS...]]`. The default target
# is the host. Other targets require `rustup target add TARGET`, but no linker.
set -euo pipefail
directory=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}")/c
cd "$(dirname "$0")"

target=${1:-$(rustc --print host-tuple)}
cargo build --release --locked --target "$target" --target-dir "$directory" "${@:2}" >&2
echo "$directory/$target/release/libswim.a"
