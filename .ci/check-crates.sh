#!/usr/bin/env bash
# Builds each published crate from its own archive, in publishing order. Then compiles the example
# in each README in a project outside the repository that depends only on these archives.
#
#     .ci/check-crates.sh WORKSPACE...
#
# A workspace may depend on the archives of an earlier one.
set -euo pipefail
cd "$(dirname "$0")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/published
readonly target archives=$target/package
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT

main() {
    local workspace library example
    # Cargo reuses the sources and build of a version, even if its archive has changed.
    rm -rf "$archives" "$target"/debug/{.fingerprint,build}/swim-* \
        "${CARGO_HOME:-$HOME/.cargo}"/registry/src/-*
    for workspace in "${@:-.}"; do
        build_archives "$workspace"
    done
    mkdir -p "$project/src/bin" "$project/tests"
    write_manifest >"$project/Cargo.toml"
    for library in $(libraries); do
        example=$(first_example "$archives/$library"-[0-9]*/README.md)
        [ -z "$example" ] || echo "$example" >"$project/src/bin/$library.rs"
    done
    ls "$project"/src/bin/swim-{protocol,tokio}.rs
    first_example "$archives"/swim-sim-[0-9]*/README.md >"$project/tests/simulator.rs"
    cargo check --manifest-path "$project/Cargo.toml" --target-dir "$target/outside" --bins --tests
    check_internals_stay_in_tests
    check_versions "${@:-.}"
}

# Cargo records the patches in the workspace's lock file, which would fail later `--locked` builds.
build_archives() {
    local status=0
    write_patches >"$project/patches.toml"
    cp "$1/Cargo.lock" "$project/saved.lock"
    cargo publish --manifest-path "$1/Cargo.toml" --workspace --dry-run --allow-dirty \
        --target-dir "$target" --config "$project/patches.toml" || status=$?
    cp "$project/saved.lock" "$1/Cargo.lock"
    return "$status"
}

# The simulator needs the core's `internals`, which must not reach the program that it tests.
check_internals_stay_in_tests() {
    [[ $(core_features normal,dev) = *internals* && $(core_features normal) != *internals* ]] || {
        echo "internals must be enabled in the tests of a program, and only there" >&2
        exit 1
    }
}

# Usage: core_features EDGES. Prints the features of the core in a build with these dependencies.
core_features() {
    cargo tree --manifest-path "$project/Cargo.toml" --edges "features,$1" --invert swim-protocol
}

# Compares the API with the latest release, if there is one.
check_versions() {
    local workspace
    if [ -z "$(git tag --list 'v*')" ]; then
        echo "There is no release yet to compare the API with."
        return
    fi
    cargo semver-checks --version || cargo install cargo-semver-checks --locked
    # The feature `unstable` is skipped by name, but `internals` would enable it again.
    cargo semver-checks -p swim-protocol --only-explicit-features --features std,crypto,defmt
    for workspace in "$@"; do
        cargo semver-checks --manifest-path "$workspace/Cargo.toml" --workspace \
            --exclude swim-protocol
    done
}

write_manifest() {
    local library features
    echo '[package]' $'\n''name = "outside"' $'\n''edition = "2024"'
    echo '[workspace]'
    echo '[dependencies]'
    echo 'tokio = { version = "1", features = ["macros", "rt-multi-thread"] }'
    echo 'tracing-subscriber = "0.3"'
    for library in $(libraries); do
        features=$(sed -n 's/^alloc = .*/"alloc"/p' "$archives/$library"-[0-9]*/Cargo.toml)
        echo "$library = { version = \"*\", features = [$features] }"
    done
    echo '[dev-dependencies]' $'\n''proptest = "1"' $'\n''swim-sim = "*"'
    write_patches
}

# Patches crates.io with the archives that have been built so far.
write_patches() {
    local library
    echo '[patch.crates-io]'
    for library in $(packages); do
        echo "$library = { path = \"$(echo "$archives/$library"-[0-9]*/)\" }"
    done
}

# Prints the packages, except the simulator and those for embassy, whose examples need a network
# driver.
libraries() {
    packages | grep -v -e embassy -e '^swim-sim$'
}

packages() {
    [ ! -d "$archives" ] || find "$archives" -maxdepth 1 -type d -name 'swim-*' -printf '%f\n' |
        sed 's/-[0-9].*//'
}

first_example() {
    awk '/^```rust/ { inside = 1; next } /^```/ && inside { exit } inside' "$1"
}

main "$@"
