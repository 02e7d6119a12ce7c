#!/usr/bin/env bash
# Builds each published package from its own archive, in the order of publishing. Then a project
# outside of the workspace, which has only these archives, compiles the programs of their READMEs.
#
# Arguments go to cargo: `extras/release/check-crates.sh --allow-dirty` before a commit.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly LIBRARIES=(swim-protocol swim-messages swim-state swim-trace swim-views swim-tokio
    swim-services)
readonly WITH_PROGRAMS=("${LIBRARIES[@]}" swim-serf)
target=$(realpath "${CARGO_TARGET_DIR:-target}")/published
readonly target archives=$target/package
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT

main() {
    # Cargo keeps what it has unpacked and compiled of a version, although the archive has changed.
    rm -rf "$archives" "$target"/debug/.fingerprint/swim-* \
        "${CARGO_HOME:-$HOME/.cargo}"/registry/src/-*
    cargo publish --workspace --dry-run --target-dir "$target" "$@"
    package_serf "$@"
    mkdir -p "$project/src/bin"
    write_manifest >"$project/Cargo.toml"
    for library in "${WITH_PROGRAMS[@]}"; do
        first_program "$(echo "$archives/$library"-[0-9]*/README.md)" >"$project/src/bin/$library.rs"
        [ -s "$project/src/bin/$library.rs" ] || { echo "$library: no program in README.md"; exit 1; }
    done
    cargo check --manifest-path "$project/Cargo.toml" --target-dir "$target/outside"
    check_versions
}

# The other workspace needs packages of this one, which the registry may not have yet.
package_serf() {
    local name patches=()
    for name in swim-{answers,messages,protocol,state,tokio,trace}; do
        patches+=(--config "patch.crates-io.$name.path='$(echo "$archives/$name"-*/)'")
    done
    cargo package --manifest-path extras/Cargo.toml --target-dir "$target" \
        --package swim-serf --package swim-serf-agent "${patches[@]}" "$@"
}

# Compares the API with that of the latest release, as soon as there is one.
check_versions() {
    if [ -z "$(git tag --list 'v*')" ]; then
        echo "There is no release yet to compare the API with."
        return
    fi
    cargo semver-checks --version || cargo install cargo-semver-checks --locked
    cargo semver-checks "${LIBRARIES[@]/#/--package=}"
    cargo semver-checks --manifest-path extras/Cargo.toml --package swim-serf
}

# The archives replace what is in the registry.
write_manifest() {
    echo '[package]' $'\n''name = "outside"' $'\n''edition = "2024"'
    echo '[workspace]'
    echo '[dependencies]'
    echo 'tokio = { version = "1", features = ["macros", "rt-multi-thread"] }'
    printf '%s.version = "*"\n' "${WITH_PROGRAMS[@]}"
    echo 'swim-serf.features = ["tokio"]'
    echo 'swim-state.features = ["alloc"]'
    echo '[patch.crates-io]'
    for library in "${WITH_PROGRAMS[@]}"; do
        echo "$library = { path = \"$(echo "$archives/$library"-[0-9]*/)\" }"
    done
}

first_program() {
    awk '/^```rust/ { inside = 1; next } /^```/ && inside { exit } inside' "$1"
}

main "$@"
