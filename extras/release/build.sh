#!/usr/bin/env bash
# Builds the release artifacts in target/archives. The argument `agent` or `c` selects one part.
#
#   agent  Archives with a static `swim` binary for x86-64 and aarch64 Linux, and a Debian package
#          for x86-64. Then installs, starts, upgrades and removes the package on a clean Debian
#          system. That test requires root and debootstrap, and is skipped without them.
#   c      The headers, the examples, and libswim.a for servers and microcontrollers. Then links an
#          example.
#
# Each run replaces the contents of that directory, and writes their checksums to SHA256SUMS.
#
# Requires rustup, binutils and a C compiler, and for the agent clang and musl-tools. Installs
# missing targets and cargo-deb.
set -euo pipefail
cd "$(dirname "$0")/../.."
# These would replace the flags in .cargo/config.toml, which select the faster cipher code.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS

readonly TARGET=x86_64-unknown-linux-musl ARM_TARGET=aarch64-unknown-linux-musl PROFILE=dist
readonly MAX_SIZE=12000000 # bytes
readonly SERVICE=extras/agent/service
# The subdirectories of `lib` in the C archive, and their targets. The Linux libraries also work
# with musl.
readonly -A C_TARGETS=(
    [x86_64-linux]=x86_64-unknown-linux-gnu
    [aarch64-linux]=aarch64-unknown-linux-gnu
    [thumbv6m]=thumbv6m-none-eabi
    [thumbv7m]=thumbv7m-none-eabi
    [thumbv7em-eabihf]=thumbv7em-none-eabihf
)
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
readonly target build=$target/$TARGET/$PROFILE archives=$target/archives
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

main() {
    [ $# -gt 0 ] || set -- agent c
    for part in "$@"; do
        [[ $part =~ ^(agent|c)$ ]] || fail "usage: extras/release/build.sh [agent] [c]"
    done
    rm -rf "$archives"
    mkdir -p "$archives"
    for part in "$@"; do
        "make_$part"
    done
    (cd "$archives" && sha256sum -- * | tee "$scratch/sums" && mv "$scratch/sums" SHA256SUMS)
}

make_agent() {
    install_tools
    # The portable ChaCha20 code is only faster in a profile that optimizes for size. Cargo adds
    # this flag to those in .cargo/config.toml.
    cargo build --manifest-path extras/agent/Cargo.toml --target-dir "$target" --locked \
        --profile "$PROFILE" --target "$TARGET" \
        --config "target.$TARGET.rustflags = ['--cfg', 'chacha20_backend=\"soft\"']"
    check_binary "$build/swim"
    rm -rf "$build/share"
    mkdir -p "$build/share/man"
    "$build/swim" man "$build/share/man"
    "$build/swim" completions bash >"$build/share/swim.bash"
    "$build/swim" completions fish >"$build/share/swim.fish"
    "$build/swim" completions zsh >"$build/share/_swim"
    make_archive x86_64 "$build/swim"
    make_arm_archive
    make_package 1 "$archives"
    try_package
}

make_c() {
    local name root directory triple library
    name=libswim-$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
    root=$scratch/$name
    for directory in "${!C_TARGETS[@]}"; do
        triple=${C_TARGETS[$directory]}
        add_target "$triple"
        library=$(extras/c/build.sh "$triple")
        install -D -m 644 "$library" "$root/lib/$directory/libswim.a"
    done
    cp -r LICENSE-* extras/c/{include,examples} "$root"
    # Make links point to files in the archive. Links to other documents become plain text.
    sed -E 's/\[([^]]+)\]\([^)]*(\.md|tests\/)[^)]*\)/\1/g; s|\.\./c/||g' extras/docs/c.md \
        >"$root/README.md"
    tar --create --gzip --owner 0 --group 0 --directory "$scratch" --file "$archives/$name.tar.gz" \
        "$name"
    cc -I"$root/include" "$root/examples/member.c" "$root/lib/$(uname -m)-linux/libswim.a" \
        -o "$scratch/member"
}

# Runs first, so that a missing tool is noticed before the build, which takes minutes.
install_tools() {
    command -v readelf >/dev/null || fail "readelf is missing: apt-get install binutils"
    # They compile the C code of aws-lc, for TLS.
    command -v musl-gcc >/dev/null || fail "musl-gcc is missing: apt-get install musl-tools"
    command -v clang >/dev/null || fail "clang is missing: apt-get install clang"
    add_target "$TARGET"
    add_target "$ARM_TARGET"
    cargo deb --version >/dev/null 2>&1 || cargo install cargo-deb --locked
}

add_target() {
    [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1"
}

check_binary() {
    local size
    size=$(stat -c %s "$1")
    echo "$1: $size bytes"
    [ "$size" -le "$MAX_SIZE" ] || fail "$1 is larger than $MAX_SIZE bytes"
    ! readelf --program-headers "$1" | grep INTERP || fail "$1 is not static"
}

# Uses clang and rust-lld, so that no cross toolchain is required.
make_arm_archive() {
    local binary=$target/$ARM_TARGET/$PROFILE/swim
    CARGO_TARGET_AARCH64_UNKNOWN_LINUX_MUSL_LINKER=rust-lld CC_aarch64_unknown_linux_musl=clang \
        cargo build --manifest-path extras/agent/Cargo.toml --target-dir "$target" --locked \
        --profile "$PROFILE" --target "$ARM_TARGET"
    check_binary "$binary"
    make_archive aarch64 "$binary"
}

# Usage: make_archive ARCHITECTURE BINARY
make_archive() {
    local name
    name=$("$build/swim" --version | tr ' ' -)-$1-linux
    mkdir "$scratch/$name"
    cp -r LICENSE-* "$2" "$build/share" "$SERVICE"/swim.{service,toml} "$scratch/$name"
    tar --create --gzip --owner 0 --group 0 --directory "$scratch" --file "$archives/$name.tar.gz" \
        "$name"
}

# Usage: make_package REVISION DIRECTORY
make_package() {
    CARGO_TARGET_DIR=$target cargo deb --no-build --manifest-path extras/agent/Cargo.toml \
        --profile "$PROFILE" --target "$TARGET" --deb-revision "$1" --output "$2/"
}

try_package() {
    if [ "$(id -u)" != 0 ] || ! command -v debootstrap >/dev/null; then
        echo "SKIPPED: testing the Debian package requires root and debootstrap"
        return
    fi
    local root=$scratch/debian
    debootstrap --variant=minbase --include=procps stable "$root" >"$scratch/log" ||
        fail "$(tail "$scratch/log")"
    mkdir "$root/try"
    make_package 2 "$root/try"
    cp "$archives"/*.deb extras/release/try-debian-package.sh "$root/try"
    # Separate namespaces ensure that the port is free and that no process outlives the test.
    unshare --mount --net --pid --fork --kill-child sh -euc '
        ip link set lo up
        mount -t proc proc "$1/proc"
        exec chroot "$1" /try/try-debian-package.sh' sh "$root"
}

fail() {
    echo "$*" >&2
    exit 1
}

main "$@"
