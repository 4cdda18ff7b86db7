#!/usr/bin/env bash
# Builds the agent of the latest release into DIR/host-runner, for the tests that mix it with the current one. Fast if it is already there.
#
#   tests/build-released-agent.sh DIR
set -euo pipefail
readonly RELEASE=23fcec83
mkdir -p "$1"
dir=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
[ "$(cat "$dir/commit" 2>/dev/null)" != $RELEASE ] || exit 0
git cat-file -e $RELEASE 2>/dev/null || { echo "commit $RELEASE is missing; run: git fetch --unshallow" >&2; exit 1; }

source_dir=$(mktemp -d)
trap 'rm -rf "$source_dir"' EXIT
git archive $RELEASE | tar -x -C "$source_dir"
CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 "${CARGO:-cargo}" build --locked --manifest-path "$source_dir/Cargo.toml" \
  --target-dir "$dir/target" -p host-runner --bin host-runner --no-default-features
mv "$dir/target/debug/host-runner" "$dir/host-runner"
rm -rf "$dir/target"
echo $RELEASE >"$dir/commit"
