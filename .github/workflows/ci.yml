name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  # The checks of the libraries, which need no root.
  libraries:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        steps: [libraries, results, format lint, docs, systems msrv supply_chain, fuzz]
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: clippy, rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.steps }}
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run ${{ matrix.steps }}

  # These run in a container, because they need root to create network namespaces and to install
  # Debian packages.
  system:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        steps: [tests slow, serf ui nginx consul, thumb boards c]
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container: &privileged
      image: rust:1-bookworm
      options: --privileged --init
    steps: &run_steps
      - uses: actions/checkout@v5
      - run: rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.steps }}
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run ${{ matrix.steps }}

  nightly:
    if: github.event_name == 'schedule'
    strategy:
      fail-fast: false
      matrix:
        steps:
          - long_clusters
          - long_properties
          - long_fuzz
          - long_processes
          - long_sockets
          - long_kv
          - long_views
          - long_results
          - long_consul
          - long_lead
          - long_soak
          - long_serf serf_clusters
          - benches raft transports
          - examples sizes chips
          - platforms msrv_rest
          - packages dist
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container: *privileged
    steps: *run_steps

  test:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      # Tests compare documents and test vectors byte for byte.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
      - uses: dtolnay/rust-toolchain@stable
      - run: cargo test --workspace

  advisories:
    strategy:
      matrix:
        workspace: [., extras, swim-core/c, swim-embassy/firmware]
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          manifest-path: ${{ matrix.workspace }}/Cargo.toml
          arguments: --workspace
          command: check advisories
          command-arguments: --config deny.toml
