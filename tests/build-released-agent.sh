#!/usr/bin/env bash
# Builds the agent of the previous release into DIR/COMMIT/host-runner, for the tests that mix it with the current one.
# Fast if it is already there.
#
#   tests/build-released-agent.sh DIR
set -euo pipefail
readonly RELEASE=d0e17f2a
mkdir -p "$1"
dir=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
[ ! -x "$dir/$RELEASE/host-runner" ] || exit 0
git cat-file -e $RELEASE 2>/dev/null || { echo "commit $RELEASE is missing; run: git fetch --unshallow" >&2; exit 1; }

rm -rf "$dir/source"
mkdir -p "$dir/source" "$dir/$RELEASE"
git archive $RELEASE | tar -x -C "$dir/source"
CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 "${CARGO:-cargo}" build --locked --manifest-path "$dir/source/Cargo.toml" \
  --target-dir "$dir/target" -p host-runner --bin host-runner --no-default-features
mv "$dir/target/debug/host-runner" "$dir/$RELEASE/host-runner"
rm -rf "$dir/source" "$dir/target"
