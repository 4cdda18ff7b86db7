#!/usr/bin/env bash
# Builds the agent's package of the previous release as DIR/millpond-agent.deb, from which `make test-real-hosts` updates. Fast if it
# is already there. Needs cargo-zigbuild on the PATH, as `make package` has it.
#
#   tests/build-released-package.sh DIR
set -euo pipefail
readonly RELEASE=d0e17f2a
mkdir -p "$1"
dir=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
[ "$(cat "$dir/commit" 2>/dev/null)" != $RELEASE ] || exit 0
git cat-file -e $RELEASE 2>/dev/null || { echo "commit $RELEASE is missing; run: git fetch --unshallow" >&2; exit 1; }

built=$(realpath -m "${CARGO_TARGET_DIR:-target}")
mkdir -p "$dir/source"
git archive $RELEASE | tar -x -C "$dir/source"
cd "$dir/source"
# The build reuses the dependencies of `make package`. The release's own crates are optimized only a little.
export CARGO_TARGET_DIR=$built
sed -i 's/^opt-level = "s"$/opt-level = 1/' Cargo.toml
"${CARGO:-cargo}" zigbuild --locked --release --target x86_64-unknown-linux-gnu.2.28 -p host-runner -p microvm -p millpond-init --bins \
  --no-default-features

# The folder of the current build has programs that this package must not get.
mkdir programs
cp "$built"/x86_64-unknown-linux-gnu/release/{host-runner,microvm,millpond-init} programs
"${CARGO:-cargo}" run --locked -p packages -- --agent programs --out .
mv millpond-agent_*.deb "$dir/millpond-agent.deb"
rm -rf "$dir/source"
echo $RELEASE >"$dir/commit"
