#!/usr/bin/env bash
# Builds examples/member.rs for each line of budgets.txt, and fails if it exceeds its flash or RAM.
# It also fails if the flash is more than 2 % below the budget, so that a gain is kept. With another
# compiler than the one in budgets.txt, the budgets are 3 % higher and have no lower bound.
# The last line of output is the directory of the images, member-FEATURES.elf.
set -euo pipefail
[ -z "${CARGO_TARGET_DIR:-}" ] || export CARGO_TARGET_DIR=$(realpath -m "$CARGO_TARGET_DIR")
cd "$(dirname "$0")"

status=0
while read -r features flash_max ram_max _; do
    directory=$(./thumb.sh build thumbv7m-none-eabi --example member --no-default-features \
        --features "${features#none}" --config 'profile.release.opt-level="z"' </dev/null)
    image=$directory/examples/member-$features.elf
    cp "$directory/examples/member" "$image"
    read -r flash ram < <(size -B "$image" | awk 'NR == 2 { print $1 + $2, $2 + $3 }')
    flash_min=$((flash_max * 98 / 100))
    if ! grep -qF "$(sed -n 's/^compiler //p' budgets.txt)." <(readelf -p .comment "$image"); then
        flash_min=0 flash_max=$((flash_max * 103 / 100)) ram_max=$((ram_max * 103 / 100))
    fi
    echo "features $features: flash $flash of $flash_max, static RAM $ram of $ram_max"
    if ((flash > flash_max || ram > ram_max)); then
        echo "This exceeds the budget. Find the bytes elsewhere, or leave the addition out on boards."
        status=1
    elif ((flash < flash_min)); then
        echo "This is more than 2 % below the budget. Lower it in budgets.txt and docs/boards.md."
        status=1
    fi
done < <(grep -v '^#\|^compiler\|^$' budgets.txt)
echo "$directory/examples"
exit "$status"
