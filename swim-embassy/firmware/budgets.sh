#!/usr/bin/env bash
# Builds examples/member.rs for each line of budgets.txt, and fails if an image exceeds its flash or
# RAM budget. It also fails if flash usage is more than 2 % below the budget, so that savings are
# locked in. With a compiler other than the one in budgets.txt, the budgets are 3 % higher and have
# no lower bound. The last line of output is the directory with the member-FEATURES.elf images.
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
    min_flash=$((max_flash * 98 / 100))
    if ! grep -qF "$(sed -n 's/^compiler //p' budgets.txt)." <(readelf -p .comment "$image"); then
        min_flash=0 max_flash=$((max_flash * 103 / 100)) max_ram=$((max_ram * 103 / 100))
    fi
    echo "features $features: flash $flash of $max_flash, static RAM $ram of $max_ram"
    if ((flash > max_flash || ram > max_ram)); then
        echo "Over budget. Save the bytes elsewhere, or exclude the change from embedded builds."
        status=1
    elif ((flash < min_flash)); then
        echo "Over 2 % below the budget. Lower it in budgets.txt and docs/microcontrollers.md."
        status=1
    fi
done < <(grep -v '^#\|^compiler\|^$' budgets.txt)
echo "$directory/examples"
exit "$status"
