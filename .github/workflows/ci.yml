name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # `.ci/run` installs Debian's packages. In the container it is root, and needs no sudo.
    container:
      image: rust:1.100-bookworm
      # The steps `guides` and `repairs` make user namespaces and mounts, which Docker and Ubuntu's AppArmor deny otherwise.
      options: --privileged --init --shm-size 2g
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - name: Free disk space for the build
        run: rm -rf /unused/android/* /unused/dotnet/*
      - uses: actions/checkout@v5
        with:
          # The step `requests` looks up earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Install what .ci/run expects
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes --no-install-recommends python3-venv
          rustup component add clippy rustfmt
          rustup target add aarch64-unknown-linux-gnu
      - name: Keep Bitcoin Core and the compiled tools
        uses: actions/cache@v4
        with:
          path: ~/.cache/warpline
          key: tools-${{ hashFiles('.ci/run', '.ci/steps', '.ci/tools', 'dev/install-bitcoind') }}
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: target/ci/*.log
