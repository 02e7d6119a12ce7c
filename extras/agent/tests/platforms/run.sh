#!/usr/bin/env bash
# Runs the code on other platforms, in emulators: `run.sh [windows] [arm] [powerpc]`.
#
#   windows, arm  an agent under Wine, or for ARMv7, in a cluster with native agents: mixed.py
#   powerpc       the vectors of the wire format on a 32-bit big-endian processor
#
# Needs root, and the Debian packages that the step `platforms` of .ci/run installs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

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

try_powerpc() {
    rustup target add powerpc-unknown-linux-gnu
    CARGO_TARGET_POWERPC_UNKNOWN_LINUX_GNU_LINKER=powerpc-linux-gnu-gcc \
        CARGO_TARGET_POWERPC_UNKNOWN_LINUX_GNU_RUNNER="qemu-ppc -L /usr/powerpc-linux-gnu" \
        cargo test --package swim-core-tests --test wire --target powerpc-unknown-linux-gnu
}

# The native agent, and one for this target.
build_agents() {
    rustup target add "$1"
    cargo build --package swim-agent
    cargo build --package swim-agent --target "$1"
}

# In namespaces of its own, so that its ports are free and no process of Wine outlives it.
try_mixed() {
    unshare --net --pid --mount-proc --fork --kill-child sh -ec 'ip link set lo up; "$@"' sh \
        "$here/mixed.py" "$target/debug/swim" "$@"
}

[ $# -gt 0 ] || set -- windows arm powerpc
for platform in "$@"; do
    "try_$platform"
done
