#!/usr/bin/env bash
# Builds examples/member.rs for each line of budgets.txt, prints its flash and static RAM usage in
# bytes, and fails if either exceeds its budget. The last line of output is the directory with the
# member-FEATURES.elf images.
set -euo pipefail
[ -z "${CARGO_TARGET_DIR:-}" ] || export CARGO_TARGET_DIR=$(realpath -m "$CARGO_TARGET_DIR")
cd "$(dirname "$0")"

status=0
while read -r features max_flash max_ram _; do
    directory=$(./thumb.sh build thumbv7m-none-eabi --example member --no-default-features \
        --features "${features#none}" --config 'profile.release.opt-level="z"' </dev/null)
    image=$directory/examples/member-$features.elf
    cp "$directory/examples/member" "$image"
    read -r flash ram < <(size -B "$image" | awk 'NR == 2 { print $1 + $2, $2 + $3 }')
    echo "features $features: flash $flash of $max_flash, static RAM $ram of $max_ram"
    if ((flash > max_flash || ram > max_ram)); then
        echo "Over budget. Reduce the size of the image; size.sh shows what each component uses."
        status=1
    fi
done < <(grep -v '^#\|^$' budgets.txt)
echo "$directory/examples"
exit "$status"
