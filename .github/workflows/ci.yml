name: CI

on:
  push:
    branches: [main]
    tags: ['v*']
  pull_request:
  # Runs the release gate without a tag.
  workflow_dispatch:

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
      - run: host-runner/tools/setup.sh test-system check && echo "$CARGO_HOME/bin" >>"$GITHUB_PATH"
        env:
          HOME: /root
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container: node:22-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: host-runner/tools/setup.sh practice && echo "$CARGO_HOME/bin" >>"$GITHUB_PATH"
        env:
          HOME: /root
      - run: cargo install cargo-audit --locked --debug
      - run: cargo audit && cargo audit --file host-runner/integrations/opentofu/Cargo.lock
      - run: npm --prefix ui audit --omit=dev && npm --prefix ui/manual audit --omit=dev

  due-stages:
    if: startsWith(github.ref, 'refs/tags/') || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      # The job `test` is the stage `ci`.
      - id: list
        run: echo "stages=$(tests/release-check --list | grep -vx ci | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  stage:
    needs: due-stages
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.due-stages.outputs.stages) }}
    runs-on: ubuntu-24.04
    # The stage's own deadline comes first, and leaves time to upload its results.
    timeout-minutes: 110
    container:
      image: node:22-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" && tests/release-check ${{ matrix.stage }}
        env:
          HOME: /root
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: stage-${{ matrix.stage }}
          path: target/release-check

  release:
    if: startsWith(github.ref, 'refs/tags/')
    needs: [test, advisories, stage]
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
          cp target/packages/*.deb target/packages/*.tar target/practice/millpond-practice.html release
          cd release
          sha256sum -- *.deb *.tar *.html >SHA256SUMS
      - uses: softprops/action-gh-release@v2
        with:
          draft: true
          fail_on_unmatched_files: true
          files: release/*
