#!/usr/bin/env bash
# Fuzzes each target for SECONDS, starting from the checked-in corpus, which is not modified. Prints
# the new inputs, covered edges (cov), features (ft) and findings of each target. Fails if there is
# a finding, or if a target tried no new input, because loading its corpus used up the time.
#
#     fuzz/run.sh SECONDS [TARGET...]
#
# FUZZ_KEEP=DIR  where to keep new inputs (DIR/corpus) and findings (DIR/findings), which the next
#                run reuses. Default: fuzz/found.
# FUZZ_JOBS=N    how many targets to fuzz in parallel. Default: 1.
# FUZZ_COMPARES=1
#                traces comparisons, which is slower but helps with parsers. Default: off.
#
# Requires cargo-fuzz.
set -euo pipefail
cd "$(dirname "$0")"
. ./cargo_fuzz.sh

readonly FUZZ_KEEP=${FUZZ_KEEP:-$PWD/found} FUZZ_JOBS=${FUZZ_JOBS:-1}
readonly MAX_INPUT_SECONDS=10 MAX_RSS_MB=2048

main() {
    local seconds=${1:?"usage: fuzz/run.sh SECONDS [TARGET...]"} failed=0 target
    shift
    local targets=("$@")
    [ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(cargo fuzz list)
    [ ${#targets[@]} -gt 0 ] || { echo "there are no targets" >&2 && exit 1; }
    for target in "${targets[@]}"; do cargo_fuzz build "$target"; done
    local running=() job
    for target in "${targets[@]}"; do
        fuzz "$target" "$seconds" &
        running+=($!)
        if [ ${#running[@]} -ge "$FUZZ_JOBS" ]; then
            wait "${running[0]}" || failed=1
            running=("${running[@]:1}")
        fi
    done
    for job in "${running[@]}"; do
        wait "$job" || failed=1
    done
    exit "$failed"
}

fuzz() {
    local target=$1 seconds=$2 corpus=$FUZZ_KEEP/corpus/$1 found=$FUZZ_KEEP/findings/$1 status=0
    local options=("-max_total_time=$seconds" "-timeout=$MAX_INPUT_SECONDS" -verbosity=1
        "-rss_limit_mb=$MAX_RSS_MB" "-artifact_prefix=$found/" -max_len=1024 -len_control=20
        -print_final_stats=1)
    mkdir -p "$corpus" "$found"
    [ ! -f "dict/$target" ] || options+=("-dict=dict/$target")
    cargo_fuzz run "$target" "$corpus" "corpus/$target/saved" -- "${options[@]}" \
        >"$FUZZ_KEEP/$target.log" 2>&1 || status=$?
    summary "$target" "$found" "$status"
}

# Prints a one-line summary, and fails if it shows a problem.
summary() {
    local target=$1 found=$2 status=$3 count
    count=$(find "$found" -type f | wc -l)
    awk -v target="$target" -v count="$count" -v found="$found" -v status="$status" '
        { for (i = 1; i < NF; i++) {
            if ($i == "cov:" && $(i + 1) > cov) cov = $(i + 1)
            if ($i == "ft:" && $(i + 1) > ft) ft = $(i + 1) } }
        $2 == "INITED" { loaded = substr($1, 2) }
        $1 == "stat::number_of_executed_units:" && loaded { runs = $2 - loaded }
        END { printf "%-9s %9d new inputs  cov %6d  ft %7d", target, runs, cov, ft
              printf "  findings %d", count
              if (count) printf ", kept in %s", found
              if (status) printf ", exited with status %d", status
              print ""
              exit (count || status || runs <= 0 || !cov) }' "$FUZZ_KEEP/$target.log"
}

main "$@"
