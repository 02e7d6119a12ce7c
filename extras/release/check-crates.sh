#!/usr/bin/env bash
# Builds each published crate from its own archive, in publishing order. Then compiles the example
# in each README in a project outside the workspace that depends only on these archives.
#
# Arguments are passed to cargo. Pass `--allow-dirty` to check uncommitted changes.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Not swim-embassy, whose example needs a network driver.
readonly LIBRARIES=(swim-protocol swim-messages swim-state swim-trace swim-views swim-tokio
    swim-services)
target=$(realpath "${CARGO_TARGET_DIR:-target}")/published
readonly target archives=$target/package
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT

main() {
    # Cargo reuses the sources and build of a version, even if its archive has changed.
    rm -rf "$archives" "$target"/debug/.fingerprint/swim-* \
        "${CARGO_HOME:-$HOME/.cargo}"/registry/src/-*
    cargo publish --workspace --dry-run --target-dir "$target" "$@"
    mkdir -p "$project/src/bin"
    write_manifest >"$project/Cargo.toml"
    for library in "${LIBRARIES[@]}"; do
        [ "$library" != swim-views ] || continue # its README has no example
        example=$project/src/bin/$library.rs
        first_example "$(echo "$archives/$library"-[0-9]*/README.md)" >"$example"
        [ -s "$example" ] || { echo "$library: no example in README.md"; exit 1; }
    done
    cargo check --manifest-path "$project/Cargo.toml" --target-dir "$target/outside"
    check_versions
}

# Compares the API with the latest release, if there is one.
check_versions() {
    if [ -z "$(git tag --list 'v*')" ]; then
        echo "There is no release yet to compare the API with."
        return
    fi
    cargo semver-checks --version || cargo install cargo-semver-checks --locked
    cargo semver-checks "${LIBRARIES[@]/#/--package=}" --package=swim-embassy
}

# Patches crates.io with the local archives.
write_manifest() {
    echo '[package]' $'\n''name = "outside"' $'\n''edition = "2024"'
    echo '[workspace]'
    echo '[dependencies]'
    echo 'tokio = { version = "1", features = ["macros", "rt-multi-thread"] }'
    printf '%s.version = "*"\n' "${LIBRARIES[@]}"
    echo 'swim-state.features = ["alloc"]'
    echo '[patch.crates-io]'
    for library in "${LIBRARIES[@]}"; do
        echo "$library = { path = \"$(echo "$archives/$library"-[0-9]*/)\" }"
    done
}

first_example() {
    awk '/^```rust/ { inside = 1; next } /^```/ && inside { exit } inside' "$1"
}

main "$@"
