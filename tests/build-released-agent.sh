#!/usr/bin/env bash
# Builds the agent of each release with a cluster network into DIR/COMMIT/host-runner, for the tests that mix it with the
# current one. Fast if they are already there.
#
#   tests/build-released-agent.sh DIR
set -euo pipefail
readonly RELEASES=(23fcec83 f8c491d9 e3a0e90c)
mkdir -p "$1"
dir=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."

for release in "${RELEASES[@]}"; do
  [ ! -x "$dir/$release/host-runner" ] || continue
  git cat-file -e "$release" 2>/dev/null || { echo "commit $release is missing; run: git fetch --unshallow" >&2; exit 1; }

  # The releases share their dependencies. Current file times keep Cargo from reusing another release's own crates.
  rm -rf "$dir/source"
  mkdir -p "$dir/source" "$dir/$release"
  git archive "$release" | tar -x --touch -C "$dir/source"
  CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 "${CARGO:-cargo}" build --locked --manifest-path "$dir/source/Cargo.toml" \
    --target-dir "$dir/target" -p host-runner --bin host-runner --no-default-features
  mv "$dir/target/debug/host-runner" "$dir/$release/host-runner"
done
rm -rf "$dir/source" "$dir/target"
