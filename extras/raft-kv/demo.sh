#!/bin/sh
# Starts three nodes, writes a value, kills the leader, and reads the value back.
set -eu
cd "$(dirname "$0")"
# `check` starts the `raft-kv` binary, which `cargo run` alone would not build.
cargo build --package raft-kv --locked
exec cargo run --package raft-kv --locked --quiet --bin check -- demo
