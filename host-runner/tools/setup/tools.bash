# shellcheck shell=bash
# The tools that the distribution lacks, or has in too old a version. Sourced by host-runner/tools/setup.sh.

RUST_MIN=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
readonly RUST_MIN
# The UI's linter and formatter need the first version. The second still builds and tests the UI.
readonly NODE_MIN=20.19 NODE_MIN_TO_BUILD=18 NODE_PROVIDED=22
readonly NEXTEST_MIN=0.9.100 NEXTEST_PROVIDED=0.9.143
readonly WASM=wasm32-unknown-unknown ARM=aarch64-unknown-linux-gnu
readonly ZIG_PACKAGES='cargo-zigbuild==0.24.1 ziglang==0.17.1'
# The version that the Kubernetes stack installs.
readonly KUBERNETES_VERSION=1.34.3

# Returns whether the first version number that a command prints is at least $1.
reports_version() {
  local output
  output=$("${@:2}" 2>/dev/null) || return 1
  [[ $output =~ [0-9]+(\.[0-9]+)+ ]] && printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --check=quiet --version-sort
}

install_from_conda_forge() {
  mkdir -p "$TOOLS"
  micromamba create --yes --quiet --prefix "$TOOLS/$1" --channel conda-forge "${@:2}"
}

# --- Node.js ----------------------------------------------------------------------------------------------------------

has_node() { has npm && reports_version "$1" node --version; }

download_node() (
  local release=${NODEJS_ORG_MIRROR:-https://nodejs.org/dist}/latest-v$NODE_PROVIDED.x
  local architecture checksum
  architecture=$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')

  # The folder gets its name last, so an interrupted download is not taken for an installation.
  rm -rf "$TOOLS/node" "$TOOLS/node.part"
  mkdir -p "$TOOLS/node.part" && cd "$TOOLS/node.part" &&
    checksum=$(curl -fsSL --connect-timeout 20 "$release/SHASUMS256.txt" | grep -- "-linux-$architecture.tar.gz\$") &&
    curl -fsSL --connect-timeout 20 -O "$release/${checksum##* }" &&
    sha256sum --check --quiet <<<"$checksum" &&
    tar -xzf "${checksum##* }" --strip-components=1 --no-same-owner &&
    rm "${checksum##* }" &&
    mv "$TOOLS/node.part" "$TOOLS/node"
)

install_node() {
  if has micromamba; then
    install_from_conda_forge node "nodejs=$NODE_PROVIDED" || true
  else
    download_node || true
  fi
  hash -r
  has_node $NODE_MIN && return

  say "cannot download Node.js $NODE_PROVIDED; trying the system's"
  mkdir -p "$TOOLS"
  touch "$TOOLS/node-unavailable"
  if is_debian && ! has npm; then
    install_packages nodejs npm
  fi
  has_node "$(oldest_usable_node)" ||
    stop "Node.js $(oldest_usable_node) or newer with npm is required; found $(node --version 2>/dev/null || echo none)" \
      'download it from https://nodejs.org/en/download'
}

oldest_usable_node() {
  if needs linters || needs manual; then echo $NODE_MIN; else echo $NODE_MIN_TO_BUILD; fi
}

plan_node() {
  has_node $NODE_MIN && return
  # After a failed download, an older version that suffices must not lead to the question at every build.
  [ -e "$TOOLS/node-unavailable" ] && has_node "$(oldest_usable_node)" && return

  plan "Node.js $NODE_PROVIDED, for this checkout only, in $BUILT/tools (or else the distribution's nodejs and npm)" install_node
}

# --- Rust -------------------------------------------------------------------------------------------------------------

has_rust() { reports_version "$RUST_MIN" cargo --version; }

# A numbered toolchain, because `stable` may be the user's default, which this would update.
install_toolchain() {
  rustup toolchain install "$RUST_MIN" --no-self-update --profile minimal --component rustfmt --component clippy
  rustup override set "$RUST_MIN"
  has_rust || stop "Rust $RUST_MIN or newer is required; found $(cargo --version 2>/dev/null || echo none)"
}

install_rustup() {
  local installer
  has curl || install_packages curl ca-certificates
  installer=$(curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs) ||
    stop 'cannot download the installer of Rust; check the Internet connection' \
      "or install Rust $RUST_MIN or newer by other means: https://www.rust-lang.org/tools/install"

  # A distribution's older Rust stays the default, because the user's PATH is not changed.
  RUSTUP_INIT_SKIP_PATH_CHECK=yes sh -s -- -y --no-modify-path --profile minimal --component rustfmt --component clippy <<<"$installer"
  hash -r
  say "make finds this Rust by itself; to call cargo yourself, first run: . ${CARGO_HOME:-$HOME/.cargo}/env"
}

install_linters() {
  { cargo clippy --version && cargo fmt --version; } >/dev/null 2>&1 || rustup component add rustfmt clippy
}

# nextest mostly waits for tests, so a debug build works as well and compiles in half the time.
install_nextest() {
  CARGO_PROFILE_DEV_DEBUG=false cargo install "cargo-nextest@$NEXTEST_PROVIDED" --locked --debug --force
}

has_target() { [ -d "$(rustc --print target-libdir --target "$1" 2>/dev/null)" ]; }
has_rust_sources() { [ -d "$(/usr/bin/rustc --print sysroot 2>/dev/null)/lib/rustlib/src/rust/library" ] && has wasm-ld; }

# Where rustup cannot download the standard library for WebAssembly, Debian's Rust builds it from source.
install_wasm_target() {
  timeout 300 rustup target add $WASM && return
  is_debian || stop "cannot install Rust's standard library for $WASM" \
    'install it with rustup or with your package manager and try again'
  install_packages rustc-web cargo-web rust-web-src lld
}

# A standard library works only with its own compiler, so conda-forge supplies both where rustup cannot download it.
install_arm_target() {
  timeout 300 rustup target add $ARM && return
  has micromamba || stop "cannot install Rust's standard library for $ARM" 'install it with rustup, or install micromamba, and try again'
  install_from_conda_forge rust-arm --no-deps rust{,-std-$ARM,-std-x86_64-unknown-linux-gnu}=1.94.0
}

# Zig's C compiler bundles the headers of every glibc version, so it can link for older hosts.
install_zig() {
  rm -rf "$BUILT/zig"
  python3 -m venv "$BUILT/zig"
  # shellcheck disable=SC2086 # two words
  "$BUILT/zig/bin/pip" install --quiet --disable-pip-version-check $ZIG_PACKAGES
  echo "$ZIG_PACKAGES" >"$BUILT/zig/made-of"
}

plan_toolchain() {
  needs compiler && ! has_rust || return 0

  if has rustup; then
    plan "Rust $RUST_MIN with rustup, selected for this checkout only" install_toolchain
  else
    plan 'Rust in ~/.cargo and ~/.rustup, with the installer of https://rustup.rs' install_rustup
  fi
}

plan_rust_tools() {
  if needs linters && ! { cargo clippy --version && cargo fmt --version; } >/dev/null 2>&1; then
    plan 'rustfmt and clippy, with rustup' install_linters
  fi
  if needs crate_tests && ! reports_version $NEXTEST_MIN cargo-nextest --version; then
    plan 'the test runner cargo-nextest, with cargo install (some minutes)' install_nextest
  fi
  if needs wasm && ! has_target $WASM && ! has_rust_sources; then
    plan "Rust's WebAssembly target, with rustup (or else Debian's rustc-web)" install_wasm_target
  fi

  needs cross || return 0
  if [ "$(cat "$BUILT/zig/made-of" 2>/dev/null)" != "$ZIG_PACKAGES" ]; then
    plan "$ZIG_PACKAGES in $BUILT/zig, with pip" install_zig
  fi
  if [ ! -d "$TOOLS/rust-arm/lib/rustlib/$ARM" ] && ! has_target $ARM; then
    plan "Rust's ARM target, with rustup" install_arm_target
  fi
}

# --- Programs of the long tests ---------------------------------------------------------------------------------------

# plan_test_program VARIABLE FOLDER PROGRAM PACKAGE...: the variable names a copy that the user has installed.
plan_test_program() {
  local variable=$1 folder=$2 program=$3
  [ -z "${!variable:-}" ] && [ ! -x "$TOOLS/$folder/bin/$program" ] || return 0

  if has micromamba; then
    plan "${*:4} from conda-forge, in $BUILT/tools" install_from_conda_forge "$folder" "${@:4}"
  else
    say "warning: the tests that need ${*:4} will fail; install micromamba and run this again, or set $variable"
  fi
}

plan_tools() {
  plan_node
  if needs compiler; then
    plan_rust_tools
  fi

  needs long_tests || return 0
  # The S3 server of the backup tests. `rclone serve s3` is newer than the rclone of Debian 12.
  plan_test_program MILLPOND_TEST_RCLONE rclone rclone 'rclone>=1.65'
  # The S3 server of the tests of locked backups, because rclone has no Object Lock.
  plan_test_program MILLPOND_TEST_SEAWEEDFS seaweedfs weed 'seaweedfs>=4.18'
  plan_test_program MILLPOND_TEST_KUBERNETES kubernetes-v$KUBERNETES_VERSION kubeadm kubernetes-{server,node,client}=$KUBERNETES_VERSION
  plan_test_program MILLPOND_TEST_TOFU opentofu tofu opentofu
}
