#!/usr/bin/env bash
# Prints the corpus's line coverage of the protocol, and fails below 95%. Writes the annotated
# source to target/coverage/lines.txt. Requires `rustup component add llvm-tools`.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly MIN_PERCENT=95
readonly SOURCES=(swim-core/src/node)
readonly WORK=target/coverage REPLAY=target/coverage/examples/replay
llvm=$(rustc --print target-libdir)/../bin
[ -x "$llvm/llvm-cov" ] ||
    { echo "llvm-cov is missing: rustup component add llvm-tools" >&2 && exit 1; }

export LLVM_PROFILE_FILE=$PWD/$WORK/profiles/%p.profraw
RUSTFLAGS=-Cinstrument-coverage cargo build --target-dir target --profile coverage \
    --package swim-fuzz-harness --features replay --example replay
# Discard the profiles that build scripts have written.
rm -rf "$WORK/profiles"
for corpus in fuzz/corpus/*/; do
    "$REPLAY" "$(basename "$corpus")" "$corpus"saved/*
done
"$llvm/llvm-profdata" merge -sparse -o "$WORK/corpus.profdata" "$WORK"/profiles/*.profraw

readonly INPUTS=("--instr-profile=$WORK/corpus.profdata" "$REPLAY" "${SOURCES[@]}")
"$llvm/llvm-cov" show --show-instantiations=false "${INPUTS[@]}" >"$WORK/lines.txt"
# A line counts as covered if any instantiation of its generic function reaches it.
"$llvm/llvm-cov" export --format=lcov --skip-functions "${INPUTS[@]}" |
    awk -F '[:,]' -v min_percent="$MIN_PERCENT" '
        function report(name, reached, lines) {
            printf "%-10s %5d of %5d lines  %5.1f %%\n", name, reached, lines, 100 * reached / lines
        }
        $1 == "SF" { sub(".*/swim-core/src/", "", $2); sub("/.*", "/", $2); dir = $2 }
        $1 == "DA" { lines[dir]++; all_lines++; if ($3 > 0) { reached[dir]++; all_reached++ } }
        END { for (dir in lines) report(dir, reached[dir], lines[dir])
              report("all", all_reached, all_lines)
              exit 100 * all_reached < min_percent * all_lines }'
