#!/usr/bin/env bash
# Cross-compiles the app for Windows into target/x86_64-pc-windows-gnu/release.
#
# Needs Rust's standard library for Windows. If rustup cannot install it, Debian's Rust builds it from source (rust-web-src).
set -euo pipefail
cd "$(dirname "$0")/../../../.."

target=x86_64-pc-windows-gnu
build=(build --locked --release --target $target -p millpond --bin millpond --no-default-features --features millpond/window)
export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_LINKER=x86_64-w64-mingw32-gcc

has_library() { [ -d "$(rustc --print target-libdir --target $target 2>/dev/null)" ]; }
has_library || rustup target add $target 2>/dev/null || true
if has_library; then
  exec cargo "${build[@]}"
fi
[ -d /usr/lib/rustlib/src/rust/library ] || [ -d "$(/usr/bin/rustc --print sysroot 2>/dev/null)/lib/rustlib/src/rust/library" ] || {
  echo "rustup cannot download the standard library for $target; install rustc-web, cargo-web and rust-web-src to build it" >&2
  exit 1
}
export RUSTC_BOOTSTRAP=1 RUSTC=/usr/bin/rustc
# Use a separate target directory, because artifacts of different compilers are incompatible.
CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/windows exec /usr/bin/cargo "${build[@]}" -Zbuild-std=std,panic_abort
