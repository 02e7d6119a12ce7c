#!/usr/bin/env bash
# Merges new inputs (from fuzz/found, or FUZZ_KEEP) into the corpus of every target, or of the named
# targets, and minimizes it while preserving coverage. Inputs that have a name instead of a hash are
# kept, and so is an input for every rule of the model that the target `node` reaches.
set -euo pipefail
cd "$(dirname "$0")"
. ./cargo_fuzz.sh

readonly FUZZ_KEEP=${FUZZ_KEEP:-$PWD/found}
readonly MAX_FILES=290 MAX_BYTES=150000

main() {
    [ $# -gt 0 ] || set -- corpus/*/
    for target in "$@"; do
        minimize "$(basename "$target")"
    done
}

# Ignores hit counts, which would keep thousands of files. If the result exceeds the limits, the
# largest inputs are preferred, because they cover the most.
minimize() {
    local target=$1 saved=corpus/$1/saved all minimal for_rules="" files bytes
    all=$(mktemp -d) minimal=$(mktemp -d)
    cp -r "corpus/$target/." "$all/"
    [ ! -d "$FUZZ_KEEP/corpus/$target" ] || cp -r "$FUZZ_KEEP/corpus/$target/." "$all/"
    cargo_fuzz run "$target" "$minimal" "$all" -- -merge=1 -set_cover_merge=1 -use_counters=0
    [ "$target" != node ] || for_rules=$(inputs_for_rules "$minimal" "$all")
    find "$saved" -type f -regextype egrep -regex '.*/[0-9a-f]{40}' -delete
    [ -z "$for_rules" ] || xargs -d '\n' cp --target-directory "$saved" <<<"$for_rules"
    files=$(find "$saved" -type f | wc -l)
    bytes=$(find "$saved" -type f -exec cat {} + | wc -c)
    while read -r size path; do
        [ $((files + 1)) -le "$MAX_FILES" ] || break
        [ $((bytes + size)) -le "$MAX_BYTES" ] || continue
        [ ! -e "$saved/${path##*/}" ] || continue
        cp "$path" "$saved/"
        files=$((files + 1)) bytes=$((bytes + size))
    done < <(largest_first "$minimal")
    rm -r "$all" "$minimal"
    echo "$target: $files files"
}

# Usage: inputs_for_rules DIRECTORY... Prints the first input that reaches each rule of the model.
# Many rules share their code, so the fuzzer's coverage does not tell them apart.
inputs_for_rules() {
    local directory inputs=()
    for directory in "$@"; do
        mapfile -t -O ${#inputs[@]} inputs < <(largest_first "$directory" | cut -d ' ' -f 2-)
    done
    SWIM_PRINT_RULES=1 cargo_fuzz run node "${inputs[@]}" 2>&1 | awk '
        sub(/^Running: /, "") { input = $0 }
        /^Rule: / && !reached[$0]++ && !printed[input]++ { print input }' ||
        { echo "an input of the target node fails: run fuzz/run.sh 1 node" >&2 && return 1; }
}

# Prints the size and the path of each file in a directory.
largest_first() {
    find "$1" -type f -printf '%s %p\n' | sort -rn
}

main "$@"
