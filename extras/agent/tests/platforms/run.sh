#!/usr/bin/env bash
# Runs the code on other platforms, in emulators: `run.sh [windows] [arm]`.
#
# Each runs an agent under Wine or for ARMv7 with native agents: see mixed.py.
#
# Requires root, and the Debian packages that the step `platforms` of extras/.ci/run installs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-../target}")

try_windows() {
    local build=$target/x86_64-pc-windows-gnu/debug
    build_agents x86_64-pc-windows-gnu
    x86_64-w64-mingw32-gcc -shared -o "$build/bcryptprimitives.dll" "$here/prng.c" -ladvapi32
    WINEPREFIX=$target/wine try_mixed wine "$build/swim.exe"
}

try_arm() {
    local triple=armv7-unknown-linux-gnueabihf
    CARGO_TARGET_ARMV7_UNKNOWN_LINUX_GNUEABIHF_LINKER=arm-linux-gnueabihf-gcc build_agents "$triple"
    try_mixed qemu-arm -L /usr/arm-linux-gnueabihf "$target/$triple/debug/swim"
}

# Builds the native agent and the agent for the given target.
build_agents() {
    rustup target add "$1"
    cargo build --profile test --target-dir "$target" --package swim-agent
    cargo build --profile test --target-dir "$target" --package swim-agent --target "$1"
}

# Uses separate namespaces, so that the ports are free and no Wine process outlives the test.
try_mixed() {
    unshare --net --pid --mount-proc --fork --kill-child sh -ec 'ip link set lo up; "$@"' sh \
        "$here/mixed.py" "$target/debug/swim" "$@"
}

[ $# -gt 0 ] || set -- windows arm
for platform in "$@"; do
    "try_$platform"
done
