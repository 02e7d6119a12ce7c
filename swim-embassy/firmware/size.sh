#!/usr/bin/env bash
# Prints how much flash and static RAM swim takes on a Cortex-M3, in bytes. Requires the tools
# listed in README.md, and `size` (binutils).
set -euo pipefail
[ -z "${CARGO_TARGET_DIR:-}" ] || export CARGO_TARGET_DIR=$(realpath -m "$CARGO_TARGET_DIR")
cd "$(dirname "$0")"
exec </dev/null

build() {
    ./thumb.sh build thumbv7m-none-eabi --quiet --no-default-features "$@"
}

print_size() {
    size -B "$2" | awk -v name="$1" 'NR == 2 { printf "%-40s %8d %8d\n", name, $1 + $2, $2 + $3 }'
}

printf '%-40s %8s %8s\n' "" flash RAM
for features in "" crypto; do
    directory=$(build --bin core_only --features "$features")
    print_size "the core alone${features:+, encrypted}" "$directory/core_only"
    directory=$(build --example member --features "$features" \
        --config "profile.release.opt-level='z'")
    print_size "examples/member.rs${features:+, encrypted}" "$directory/examples/member"
done

echo
echo "RAM of a node, and of all of a member with buffers for 1400-byte and 127-byte datagrams"
directory=$(build --bin sizes)
timeout -s KILL 30 qemu-system-arm -M mps2-an385 -display none -monitor none -serial none \
    -semihosting-config enable=on,target=native -kernel "$directory/sizes"
