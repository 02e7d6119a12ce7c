#!/usr/bin/env bash
# Builds libswim.a and tests it from C: `check.sh [library] [processes] [board]`. The default is
# `library`.
#
#   library    Headers, API misuse, and in-memory clusters. Requires gcc, g++ and binutils.
#   processes  Members and agents on loopback. Requires python3 and valgrind. Builds the agent
#              unless SWIM is set to its path. STRICT=1 also enforces timing: see
#              tests/processes.py.
#   board      An emulated Cortex-M3. Requires rustup's thumbv7m-none-eabi target,
#              gcc-arm-none-eabi, libnewlib-arm-none-eabi and qemu-system-arm.
set -euo pipefail
[ -z "${CARGO_TARGET_DIR:-}" ] || export CARGO_TARGET_DIR=$(realpath -m "$CARGO_TARGET_DIR")
[ -z "${SWIM:-}" ] || SWIM=$(realpath "$SWIM")
cd "$(dirname "$0")"
exec </dev/null

readonly FLAGS=(-Wall -Wextra -Wconversion -Wshadow -pedantic -Werror -Iinclude)
readonly BOARD=thumbv7m-none-eabi
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

main() {
    for part in "${@:-library}"; do
        "check_$part"
    done
}

check_library() {
    local library test
    library=$(./build.sh)
    echo "-- swim.h declares exactly the symbols that the library exports"
    grep -oE '\bswim_node_[a-z_]+\(' include/swim.h | tr -d '(' | grep -vxE 'swim_node_start' |
        sort -u >"$scratch/declared"
    readelf --wide --symbols "$library" |
        awk '$5 == "GLOBAL" && $7 != "UND" && $8 ~ /^swim/ { print $8 }' | sort |
        diff "$scratch/declared" -

    echo "-- the library needs no malloc, threads or Rust runtime"
    # shellcheck disable=SC2046
    ld --relocatable $(sed 's/^/--undefined=/' "$scratch/declared") "$library" -o "$scratch/all.o"
    readelf --wide --symbols "$scratch/all.o" |
        awk '$7 == "UND" && $8 { print $8 }' >"$scratch/needed"
    ! grep -vxE 'abort|bcmp|mem(cmp|cpy|move|set)|strlen|getauxval|_GLOBAL_OFFSET_TABLE_' \
        "$scratch/needed" || fail "the library needs these symbols"

    echo "-- the headers compile as C99 and C++17"
    gcc "${FLAGS[@]}" -std=c99 -x c -fsyntax-only include/swim.h
    gcc "${FLAGS[@]}" -std=c99 -D_DEFAULT_SOURCE -x c -fsyntax-only include/swim_udp.h
    g++ "${FLAGS[@]}" -std=c++17 -x c++ -fsyntax-only include/swim_udp.h

    echo "-- API misuse and in-memory clusters, under AddressSanitizer"
    for test in misuse clusters; do
        gcc "${FLAGS[@]}" -g -fsanitize=address,undefined -fno-sanitize-recover=all \
            "tests/$test.c" "$library" -o "$scratch/$test"
        # The sanitizer of gcc 12 crashes sporadically if ASLR uses many bits of entropy.
        without_aslr "$scratch/$test"
    done
}

check_processes() {
    local library
    library=$(./build.sh)
    if [ -z "${SWIM:-}" ]; then
        cargo build --profile test --package swim-agent --manifest-path ../Cargo.toml
        SWIM=${CARGO_TARGET_DIR:-../../target}/debug/swim
    fi
    echo "-- members and agents on loopback"
    gcc "${FLAGS[@]}" -std=gnu99 -g examples/member.c "$library" -o "$scratch/member"
    python3 tests/processes.py "$SWIM" "$scratch/member" ${STRICT:+--strict}
    unshare --map-root-user --net python3 tests/firewall.py "$scratch/member"
}

check_board() {
    local library firmware ours core
    library=$(./build.sh "$BOARD" --no-default-features)
    firmware=$(../../swim-embassy/firmware/thumb.sh build "$BOARD" --bin core_only)
    echo "-- flash usage of a program that contains only swim"
    compile_for_board size "$library" -nostartfiles --specs=nosys.specs
    ours=$(flash "$scratch/size")
    core=$(flash "$firmware/core_only")
    echo "$ours bytes; the core alone uses $core"

    echo "-- three members on an emulated microcontroller, one of which crashes"
    compile_for_board board "$library" --specs=rdimon.specs
    timeout -s KILL 300 qemu-system-arm -M mps2-an385 -display none -monitor none -serial none \
        -semihosting-config enable=on,target=native -kernel "$scratch/board"
}

# Disables ASLR, unless the container forbids that.
without_aslr() {
    if setarch --addr-no-randomize true 2>/dev/null; then
        setarch --addr-no-randomize "$@"
    else
        "$@"
    fi
}

# Usage: compile_for_board TEST LIBRARY [LINKER_OPTION...]
compile_for_board() {
    arm-none-eabi-gcc "${FLAGS[@]}" -mcpu=cortex-m3 -mthumb -Os "tests/$1.c" "${@:2}" \
        -T "tests/$1.ld" -Wl,--gc-sections,--no-warn-execstack -o "$scratch/$1"
}

# Prints the flash usage in bytes: code, constants and initialized data.
flash() {
    arm-none-eabi-size "$1" | awk 'NR == 2 { print $1 + $2 }'
}

fail() {
    echo "$*" >&2
    exit 1
}

main "$@"
