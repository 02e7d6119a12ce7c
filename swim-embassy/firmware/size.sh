#!/usr/bin/env bash
# Prints how much flash and static RAM swim takes on a Cortex-M3, in bytes. Requires the tools
# listed in README.md, and `size` and `addr2line` (binutils).
set -euo pipefail
[ -z "${CARGO_TARGET_DIR:-}" ] || export CARGO_TARGET_DIR=$(realpath -m "$CARGO_TARGET_DIR")
cd "$(dirname "$0")"
exec </dev/null

build() {
    ./thumb.sh build thumbv7m-none-eabi --quiet --no-default-features "$@"
}

build_example() {
    build --example "$@" --config "profile.release.opt-level='z'"
}

print_size() {
    size -B "$2" | awk -v name="$1" 'NR == 2 { printf "%-40s %8d %8d\n", name, $1 + $2, $2 + $3 }'
}

# Splits the code of the core into parts. LTO inlines across modules, so this uses the line info
# instead of the symbols: every two bytes count toward the innermost source file that is in a part.
print_parts() {
    size -A "$1" |
        awk '$1 == ".text" { for (at = $3; at < $3 + $2; at += 2) printf "%x\n", at }' |
        addr2line --addresses --inlines --exe "$1" |
        awk '
            function count(part) { bytes[part] += 2; bytes["other"] -= 2; counted = 1 }
            /^0x/ { counted = in_core = 0 }
            counted || !sub(/.*swim-core\/src\//, "") { next }
            !in_core { in_core = 1; bytes["other"] += 2 }
            /^(table|merge|node\/(gossip|records|partial_view))/ { count("member table, gossip") }
            /^node\/detection/ { count("failure detection") }
            /^node\/joining/ { count("joining") }
            /^node\/anti_entropy/ { count("anti-entropy") }
            /^node\/packets/ { count("packet handling") }
            /^wire/ { count("wire format") }
            END { for (part in bytes) printf "%8d  %s\n", bytes[part], part }' |
        sort -rn
}

printf '%-40s %8s %8s\n' "" flash RAM
directory=$(build_example echo)
print_size "examples/echo.rs, without swim" "$directory/examples/echo"
for features in "" crypto; do
    directory=$(build --bin core_only --features "$features")
    print_size "the core alone${features:+, encrypted}" "$directory/core_only"
    directory=$(build_example member --features "$features")
    print_size "examples/member.rs${features:+, encrypted}" "$directory/examples/member"
    [ -n "$features" ] || parts=$(print_parts "$directory/examples/member")
done

echo
echo "Approximate flash of the parts of the core in examples/member.rs, without encryption"
echo "$parts"

echo
echo "RAM of a node, and of all of a member with buffers for 1400-byte and 127-byte datagrams"
directory=$(build --bin sizes)
timeout -s KILL 30 qemu-system-arm -M mps2-an385 -display none -monitor none -serial none \
    -semihosting-config enable=on,target=native -kernel "$directory/sizes"
