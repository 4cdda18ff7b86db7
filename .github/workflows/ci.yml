name: CI

on:
  push:
    branches: [main]
    tags: ['v*']
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_HOME: /root/.cargo
  RUSTUP_HOME: /root/.rustup

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # Debian 12 with a Node.js that the UI's linter accepts.
      image: node:22-bookworm
      # The tests create namespaces, mounts and cgroups, and need a PID 1 that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make setup && echo "$CARGO_HOME/bin" >>"$GITHUB_PATH"
        env:
          HOME: /root
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run

  release:
    if: startsWith(github.ref, 'refs/tags/')
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The app links against this distribution's libraries, so it must be the oldest that the app supports.
    container: node:22-bookworm
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - run: make package
        env:
          HOME: /root
      - run: |
          mkdir release
          cp target/packages/*.deb target/practice/millpond-practice.html release
          cd release
          sha256sum -- *.deb *.html >SHA256SUMS
      - uses: softprops/action-gh-release@v2
        with:
          draft: true
          fail_on_unmatched_files: true
          files: release/*
