#!/usr/bin/env bash
# Compiles the practice pool to target/practice/practice.wasm. `host-runner/tools/setup.sh practice` installs the toolchain.
set -euo pipefail
cd "$(dirname "$0")/../../../.."

readonly TARGET=wasm32-unknown-unknown
cargo=("${CARGO:-cargo}")
build=(rustc --locked --profile wasm --target $TARGET -p practice --lib --crate-type cdylib)
# The module gets no entropy: all its randomness is seeded.
flags='--cfg getrandom_backend="unsupported"'
# A separate directory, because artifacts of different compilers are incompatible.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/wasm

if [ ! -d "$(rustc --print target-libdir --target $TARGET)" ]; then
  # Without a prebuilt standard library, Debian's Rust builds one from source.
  export RUSTC_BOOTSTRAP=1 RUSTC=/usr/bin/rustc
  cargo=(/usr/bin/cargo)
  build+=("-Zbuild-std=std,panic_abort")
  flags+=' -Clinker=wasm-ld -Clinker-flavor=wasm-ld'
fi
CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS=$flags "${cargo[@]}" "${build[@]}"

# The app is rebuilt whenever this file is touched, so leave it alone if it is current.
install -D --compare -m 644 "$CARGO_TARGET_DIR/$TARGET/wasm/practice.wasm" target/practice/practice.wasm
