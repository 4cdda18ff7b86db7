#!/usr/bin/env bash
# Cross-builds the agent's programs for 64-bit ARM with glibc 2.28 or newer into a directory. Needs `host-runner/tools/setup.sh package`.
set -euo pipefail
built=$(realpath "${CARGO_TARGET_DIR:-target}") target=aarch64-unknown-linux-gnu

# The first directory exists only where rustup cannot download the target.
PATH=$built/tools/rust-arm/bin:$built/zig/bin:$PATH CARGO_TARGET_DIR=$built/arm cargo zigbuild --locked --release --target $target.2.28 \
  -p host-runner -p millpond-init -p millpond --bins --no-default-features --features millpond/web-console
mkdir -p "$1"
for program in host-runner millpond-init millpond-web; do
  aarch64-linux-gnu-strip -o "$1/$program" "$built/arm/$target/release/$program"
done
