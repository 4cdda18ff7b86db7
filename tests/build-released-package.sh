#!/usr/bin/env bash
# Builds the agent's package of the latest release as DIR/millpond-agent.deb, from which `make test-real-hosts` updates. Fast if it
# is already there. Needs cargo-zigbuild on the PATH, as `make package` has it.
#
#   tests/build-released-package.sh DIR
set -euo pipefail
readonly RELEASE=f8c491d9
mkdir -p "$1"
dir=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
[ "$(cat "$dir/commit" 2>/dev/null)" != $RELEASE ] || exit 0
git cat-file -e $RELEASE 2>/dev/null || { echo "commit $RELEASE is missing; run: git fetch --unshallow" >&2; exit 1; }

mkdir -p "$dir/source"
git archive $RELEASE | tar -x -C "$dir/source"
cd "$dir/source"
# As that commit's `make package`, but with less optimization, which takes a third of the time.
export CARGO_TARGET_DIR=$dir/target CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_STRIP=true
"${CARGO:-cargo}" zigbuild --locked --release --target x86_64-unknown-linux-gnu.2.28 -p host-runner -p microvm -p packages --bins --no-default-features
programs=$dir/target/x86_64-unknown-linux-gnu/release
"$programs/make-packages" --agent "$programs" --out "$dir/source"
mv millpond-agent_*.deb "$dir/millpond-agent.deb"
rm -rf "$dir/source" "$dir/target"
echo $RELEASE >"$dir/commit"
