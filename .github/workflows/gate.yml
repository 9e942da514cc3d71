# Runs the gate. It needs no secret, so it also runs in a fork. The first build takes about 20 GB of disk space.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      # The gate installs Debian 12's packages. The compiler is pinned, because each release has new lints.
      image: rust:1.100-bookworm
      # Docker's seccomp profile forbids io_uring, and the tests create namespaces and loop devices.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - name: Run the gate
        run: .ci/run
      - name: Keep the logs
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs
          path: ~/.cache/ashlar/logs
          include-hidden-files: true
