#!/usr/bin/env bash
# Merges new inputs (from fuzz/found, or FUZZ_KEEP) into the corpus of every target, or of the named
# targets, and minimizes it while preserving coverage. The test vectors for `decode` are kept.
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
    local target=$1 saved=corpus/$1/saved all minimal files bytes=0
    all=$(mktemp -d) minimal=$(mktemp -d)
    cp -r "corpus/$target/." "$all/"
    [ ! -d "$FUZZ_KEEP/corpus/$target" ] || cp -r "$FUZZ_KEEP/corpus/$target/." "$all/"
    cargo_fuzz run "$target" "$minimal" "$all" -- -merge=1 -set_cover_merge=1 -use_counters=0
    find "$saved" -type f -regextype egrep -regex '.*/[0-9a-f]{40}' -delete
    files=$(find "$saved" -type f | wc -l)
    while read -r size path; do
        [ $((files + 1)) -le "$MAX_FILES" ] || break
        [ $((bytes + size)) -le "$MAX_BYTES" ] || continue
        cp "$path" "$saved/"
        files=$((files + 1)) bytes=$((bytes + size))
    done < <(find "$minimal" -type f -printf '%s %p\n' | sort -rn)
    rm -r "$all" "$minimal"
    echo "$target: $files files"
}

main "$@"
