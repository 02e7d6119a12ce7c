#!/usr/bin/env bash
# Runs swim-embassy/firmware/thumb.sh for this firmware: `./thumb.sh VERB TARGET [cargo arguments]`.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
exec "$here/../../../swim-embassy/firmware/thumb.sh" "${1:-build}" "${2:-thumbv7m-none-eabi}" \
    --manifest-path "$here/Cargo.toml" "${@:3}"
