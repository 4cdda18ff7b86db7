#!/usr/bin/env bash
# Builds the agent's package of release 0.2.0 as DIR/millpond-agent.deb, from which `make test-real-hosts` updates. Fast if it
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

built=$(realpath -m "${CARGO_TARGET_DIR:-target}")
mkdir -p "$dir/source"
git archive $RELEASE | tar -x -C "$dir/source"
cd "$dir/source"
# The current release profile lets the build reuse the dependencies of `make package`. The rest is optimized only a little.
export CARGO_TARGET_DIR=$built CARGO_PROFILE_RELEASE_LTO=false CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1
for package in api catalogue host-runner microvm planner vm-formats; do
  printf '[profile.release.package.%s]\nopt-level = 1\nstrip = true\n' $package
done >>Cargo.toml
"${CARGO:-cargo}" zigbuild --locked --release --target x86_64-unknown-linux-gnu.2.28 -p host-runner -p microvm --bins --no-default-features
"${CARGO:-cargo}" run --locked -p packages -- --agent "$built/x86_64-unknown-linux-gnu/release" --out .
mv millpond-agent_*.deb "$dir/millpond-agent.deb"
rm -rf "$dir/source"
echo $RELEASE >"$dir/commit"
