#!/usr/bin/env bash
# Installs the missing dependencies of a Makefile target, announcing each installation first. Fast when nothing is missing.
#
#   tests/setup.sh run|practice|package|package-windows|demo|test|test-long|bench
#
#   run      dependencies of the app and of local guests
#   practice only what builds the practice pool: Node.js, and Rust for WebAssembly
#   package  also the packaging tools; package-windows adds the tools for the Windows installer
#   demo     as for run, plus a headless display and a temporary SSH server
#   test     also the test dependencies; test-long adds Ceph and libguestfs and an S3 server
#   bench    also the programs that benchmark guests run
#
# On Debian and Ubuntu, installs packages with apt-get (through sudo unless root). On other systems, lists the missing packages and exits.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH=$PATH:/usr/sbin:/sbin:$HOME/.cargo/bin

readonly RUST_MIN=90 NODE_MIN=18
goal=${1:-run}
case $goal in run | practice | package | package-windows | demo | test | test-long | bench) ;; *) sed -n '2,14p' "$0" >&2; exit 2 ;; esac

say() { printf 'setup: %s\n' "$*"; }
stop() { printf 'setup: %s\n' "$@" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }
is_debian() { has apt-get && has dpkg-query; }

# --- Packages ---------------------------------------------------------------------------------------------------------------
# Check for the program or file instead of the package, so that installations from other sources are kept.

node_is_recent() {
  has node && has npm && [ "$(node -p 'process.versions.node.split(".")[0]' 2>/dev/null || echo 0)" -ge "$NODE_MIN" ]
}

# Checks for libclang, which parses C headers for Rust, and for the compiler's built-in headers. libclang-cpp is a different library.
has_libclang() {
  [ -z "${LIBCLANG_PATH:-}" ] || return 0
  { compgen -G '/usr/lib*/llvm-*/lib/libclang[.-][s0-9]*' || compgen -G '/usr/lib*/*/libclang[.-][s0-9]*'; } >/dev/null &&
    compgen -G '/usr/lib*/llvm-*/lib/clang/*/include/stddef.h' >/dev/null
}

# Prints the Debian names of the missing packages, one per line.
missing_packages() {
  has cc && has c++ && has make || echo build-essential
  has curl || has cargo || printf '%s\n' curl ca-certificates
  if ! node_is_recent; then
    # NodeSource's packages include npm.
    has node || echo nodejs
    has npm || echo npm
  fi
  [ "$goal" = practice ] && return
  has pkg-config || echo pkg-config
  pkg-config --exists webkit2gtk-4.1 2>/dev/null || echo libwebkit2gtk-4.1-dev
  has qemu-system-x86_64 || echo qemu-system-x86
  # Networking for microVM guests.
  has passt || echo passt
  # Image conversion, and firmware for UEFI-only images.
  has qemu-img || echo qemu-utils
  compgen -G '/usr/share/qemu/firmware/*edk2*.json' >/dev/null || echo ovmf
  has swtpm || echo swtpm
  # Validation of exported libvirt domains.
  has virt-xml-validate || echo libvirt-clients
  has xmllint || echo libxml2-utils
  [ -x /bin/busybox ] || echo busybox-static
  has xz || echo xz-utils
  has zstd || echo zstd
  [ "$goal" = run ] && return
  if [ "$goal" != demo ]; then
    # The optimal solver, HiGHS, is built from C++ sources.
    has cmake || echo cmake
    has_libclang || echo libclang-dev
  fi
  if [[ $goal = package* ]]; then
    has strip || echo binutils
    has aarch64-linux-gnu-strip || echo binutils-aarch64-linux-gnu
    python3 -c 'import ensurepip, venv' 2>/dev/null || echo python3-venv
    [ "$goal" = package ] && return
    has x86_64-w64-mingw32-gcc || echo gcc-mingw-w64-x86-64
    has makensis || echo nsis
    return
  fi
  has WebKitWebDriver || echo webkit2gtk-driver
  has Xvfb || echo xvfb
  has xauth || echo xauth
  has sshd || echo openssh-server
  has ssh-keygen || echo openssh-client
  has ip || echo iproute2
  [ -d /usr/share/fonts/opentype/noto ] || fc-list 2>/dev/null | grep -qi cjk || echo fonts-noto-cjk
  [ "$goal" = demo ] && return
  has xdotool || echo xdotool
  has chromium || has chromium-browser || has google-chrome || echo chromium
  has cpio || echo cpio
  has bzip2 || echo bzip2
  has lzop || echo lzop
  # Builds the Debian disk image that lab guests boot.
  has debootstrap || echo debootstrap
  has depmod || echo kmod
  # DHCP and DNS for the pool network, and backups.
  has dnsmasq || echo dnsmasq-base
  has restic || echo restic
  # The cluster store.
  has etcd || echo etcd-server
  # Fault injection: a slow disk for etcd, and clock jumps.
  has strace || echo strace
  compgen -G '/usr/lib*/*/faketime/libfaketimeMT.so.1' >/dev/null || echo libfaketime
  # Load balancing for services.
  has haproxy || echo haproxy
  has keepalived || echo keepalived
  # Python parses stack templates and downloads Spark; psql queries the PostgreSQL stack.
  python3 -c 'import ensurepip, tomllib, venv' 2>/dev/null || echo python3-venv
  has psql || echo postgresql-client
  # The cluster network on kernels without WireGuard, and the firewall tools.
  has wireguard-go || echo wireguard-go
  has nft || echo nftables
  has iptables || echo iptables
  # A bootable ISO image that shows a menu.
  [ -e /usr/lib/grub-rescue/grub-rescue-cdrom.iso ] || echo grub-rescue-pc
  # What builds an installer for it.
  [ -d /usr/lib/grub/i386-pc ] || echo grub-pc-bin
  has xorriso || echo xorriso
  # A real source for VM imports, without its system service, and the EFI partition of its guest.
  has libvirtd || printf '%s\n' libvirt-daemon libvirt-daemon-driver-qemu
  has virsh || echo libvirt-clients
  has mformat || echo mtools
  has mkfs.ext4 || echo e2fsprogs
  has strip || echo binutils
  # The real counterpart of guest sessions.
  has qemu-ga || echo qemu-guest-agent
  # The database that a guest runs while its host fails.
  has sqlite3 || echo sqlite3
  # A registry for container images, and the tools whose results those of the agent must equal.
  for program in docker-registry skopeo umoci; do has $program || echo $program; done
  [ "$goal" = test ] && return
  # A throwaway Ceph cluster, and QEMU's driver for it.
  has rbd || echo ceph-common
  for daemon in ceph-mon ceph-mgr ceph-osd; do has $daemon || echo $daemon; done
  compgen -G '/usr/lib*/*/qemu/block-rbd.so' >/dev/null || compgen -G '/usr/lib*/qemu*/block-rbd.so' >/dev/null || echo qemu-block-extra
  # Real file servers and their clients, for the lab.
  has exportfs || echo nfs-kernel-server
  has smbd || echo samba
  has mount.cifs || echo cifs-utils
  # Browsing backups. libguestfs builds its VM from an installed kernel, and formats the tests' disks.
  has guestfish || echo guestfish
  compgen -G '/usr/lib*/*/guestfs/supermin.d/packages-xfs' >/dev/null || echo libguestfs-xfs
  compgen -G '/boot/vmlinuz-*' >/dev/null || { grep -q '^ID=ubuntu' /etc/os-release && echo linux-image-generic || echo linux-image-amd64; }
  # Finds use of freed memory in QEMU.
  has valgrind || echo valgrind
  # A NUT server with a simulated UPS.
  [ -x /lib/nut/dummy-ups ] || echo nut-server
  # An ACME certificate authority.
  has pebble || echo pebble
  # Emulated ARM hosts and guests, and what builds their disks.
  has qemu-system-aarch64 || echo qemu-system-arm
  [ -d /usr/share/AAVMF ] || echo qemu-efi-aarch64
  [ -e /usr/lib/binfmt.d/qemu-aarch64.conf ] || echo qemu-user-static
  has sfdisk || echo fdisk
  # The real clients of the integrations.
  has prometheus || echo prometheus
  has ansible-playbook || echo ansible-core
  [ "$goal" = test-long ] && return
  has fio || echo fio
  has iperf3 || echo iperf3
}

as_root() {
  if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

readonly LISTS=/var/lib/apt/lists LISTS_DAYS_MAX=7

# A fresh container has no package lists, and stale lists name packages that the mirrors no longer have.
refresh_lists_if_old() {
  if compgen -G "$LISTS/*Packages*" >/dev/null && [ -n "$(find $LISTS -maxdepth 0 -mtime -$LISTS_DAYS_MAX)" ]; then
    return
  fi
  say "apt's package lists are missing or older than $LISTS_DAYS_MAX days: apt-get update"
  as_root apt-get -q update || say 'apt-get update failed; continuing with the existing lists'
}

install_packages() {
  local packages=("$@")
  [ "$(id -u)" -eq 0 ] || has sudo || stop "missing packages: ${packages[*]}" \
    "run as root: apt-get install --no-install-recommends ${packages[*]}"
  say "installing with apt-get: ${packages[*]}"
  case " ${packages[*]} " in *' openssh-server '*)
    say 'note: the package openssh-server also starts an SSH server on port 22; only the sshd binary is needed.' \
      'To disable the server: sudo systemctl disable --now ssh' ;;
  esac
  case " ${packages[*]} " in *' etcd-server '*)
    say 'note: the package etcd-server also starts a system-wide etcd; to disable it: sudo systemctl disable --now etcd' ;;
  esac
  case " ${packages[*]} " in *' prometheus '*)
    say 'note: the package prometheus also starts a server on port 9090; to disable it: sudo systemctl disable --now prometheus' ;;
  esac
  case " ${packages[*]} " in *' nfs-kernel-server '* | *' samba '*)
    say 'note: the packages nfs-kernel-server and samba also start file servers; to disable them: sudo systemctl disable --now nfs-server smbd nmbd' ;;
  esac
  case " ${packages[*]} " in *' docker-registry '*)
    say 'note: the package docker-registry also starts a server on port 5000; to disable it: sudo systemctl disable --now docker-registry' ;;
  esac
  case " ${packages[*]} " in *' qemu-guest-agent '*)
    say 'note: in a VM, the package qemu-guest-agent also takes commands from the hypervisor; to prevent that: sudo systemctl mask --now qemu-guest-agent' ;;
  esac
  refresh_lists_if_old
  local install=(env DEBIAN_FRONTEND=noninteractive apt-get -q install -y --no-install-recommends "${packages[@]}")
  as_root "${install[@]}" </dev/null && return
  say 'apt-get failed; retrying with fresh package lists'
  as_root apt-get -q update
  as_root "${install[@]}" </dev/null
}

# Asked for QEMU together with the packages that need qemu-utils, apt gives up instead of removing a qemu-utils from backports.
case $goal in test-long | bench) tests/setup.sh run ;; esac
# Run twice, because apt may remove an installed package: a distribution's QEMU displaces a newer qemu-utils from backports, for example.
for round in first second; do
  packages=$(missing_packages)
  [ -n "$packages" ] || break
  mapfile -t packages <<<"$packages"
  is_debian || stop "this system is not Debian or Ubuntu, and these packages (Debian names) are missing: ${packages[*]}" \
    'install them with your package manager and try again'
  if [[ " ${packages[*]} " == *' chromium '* ]] && grep -q '^ID=ubuntu' /etc/os-release; then
    stop "Ubuntu's chromium is a snap, which this script does not install: sudo snap install chromium"
  fi
  [ "$round" = first ] || say 'the installation removed a required package; installing it again'
  install_packages "${packages[@]}"
done
node_is_recent || stop "Node.js $NODE_MIN or newer with npm is required; found $(node --version 2>/dev/null || echo none)" \
  'download it from https://nodejs.org/en/download'

# --- Rust -------------------------------------------------------------------------------------------------------------------

rust_is_recent() {
  local version
  version=$(cargo --version 2>/dev/null) || return 1
  [[ $version =~ ^cargo\ ([0-9]+)\.([0-9]+) ]] && ((BASH_REMATCH[1] > 1 || BASH_REMATCH[2] >= RUST_MIN))
}

install_rust() {
  local installer
  if has rustup; then
    say "installing Rust's stable toolchain with rustup"
    rustup toolchain install stable --profile minimal --component rustfmt --component clippy
    rustup default stable
    return
  fi
  say "installing Rust into ~/.cargo and ~/.rustup with the installer of https://rustup.rs (the distribution's is older than 1.$RUST_MIN)"
  installer=$(mktemp)
  curl --proto '=https' --tlsv1.2 -sSf -o "$installer" https://sh.rustup.rs ||
    stop 'cannot download the installer; check the Internet connection' \
      "or install Rust 1.$RUST_MIN or newer by other means: https://www.rust-lang.org/tools/install"
  sh "$installer" -y --no-modify-path --profile minimal --component rustfmt --component clippy
  rm -f "$installer"
}

rust_is_recent || install_rust
rust_is_recent || stop "Rust 1.$RUST_MIN or newer is required; found $(cargo --version 2>/dev/null || echo none)"

if [[ $goal = test* ]]; then
  cargo clippy --version >/dev/null 2>&1 && cargo fmt --version >/dev/null 2>&1 || {
    say 'installing rustfmt and clippy with rustup'
    rustup component add rustfmt clippy
  }
  has cargo-nextest || {
    # nextest mostly waits for tests, so a debug build works as well and compiles in half the time.
    say 'installing the test runner: cargo install cargo-nextest --locked --debug (some minutes, once)'
    cargo install cargo-nextest --locked --debug
  }
fi

# Prefer the prebuilt standard library for WebAssembly. Where rustup cannot download it, Debian's Rust builds it from source.
has_wasm_library() { [ -d "$(rustc --print target-libdir --target wasm32-unknown-unknown 2>/dev/null)" ]; }
has_rust_sources() { [ -d "$(/usr/bin/rustc --print sysroot 2>/dev/null)/lib/rustlib/src/rust/library" ] && has wasm-ld; }
if [ "$goal" = practice ] && ! has_wasm_library && ! has_rust_sources; then
  say "installing Rust's WebAssembly target: rustup target add wasm32-unknown-unknown"
  if ! timeout 300 rustup target add wasm32-unknown-unknown; then
    is_debian || stop "cannot install Rust's standard library for wasm32-unknown-unknown" \
      'install it with rustup or with your package manager and try again'
    install_packages rustc-web cargo-web rust-web-src lld
  fi
fi

# Zig's C compiler bundles the headers of every glibc version, so it can link for older hosts.
readonly ZIG=${CARGO_TARGET_DIR:-target}/zig ZIG_PACKAGES='cargo-zigbuild==0.24.1 ziglang==0.17.1'
if [[ $goal = package* ]] && [ "$(cat "$ZIG/made-of" 2>/dev/null)" != "$ZIG_PACKAGES" ]; then
  say "installing into $ZIG with pip: $ZIG_PACKAGES"
  rm -rf "$ZIG"
  python3 -m venv "$ZIG"
  # shellcheck disable=SC2086 # two words
  "$ZIG/bin/pip" install --quiet --disable-pip-version-check $ZIG_PACKAGES
  echo "$ZIG_PACKAGES" >"$ZIG/made-of"
fi

# A standard library works only with its own compiler, so conda-forge supplies both where rustup cannot download the target.
readonly ARM=aarch64-unknown-linux-gnu RUST_ARM=${CARGO_TARGET_DIR:-target}/tools/rust-arm
if [[ $goal = package* ]] && [ ! -d "$RUST_ARM/lib/rustlib/$ARM" ] && [ ! -d "$(rustc --print target-libdir --target $ARM)" ]; then
  say "installing Rust's ARM target: rustup target add $ARM"
  if ! timeout 300 rustup target add $ARM; then
    has micromamba || stop "cannot install Rust's standard library for $ARM" 'install it with rustup, or install micromamba, and try again'
    say "installing Rust from conda-forge into $RUST_ARM with micromamba"
    mkdir -p "$(dirname "$RUST_ARM")"
    micromamba create --yes --quiet --no-deps --prefix "$(realpath -m "$RUST_ARM")" --channel conda-forge \
      rust{,-std-$ARM,-std-x86_64-unknown-linux-gnu}=1.94.0
  fi
fi

# The S3 server of the backup tests. `rclone serve s3` needs rclone 1.65, which is newer than that of Debian 12.
readonly RCLONE=${CARGO_TARGET_DIR:-target}/tools/rclone
if [ "$goal" = test-long ] && [ -z "${MILLPOND_TEST_RCLONE:-}" ] && [ ! -x "$RCLONE/bin/rclone" ]; then
  if has micromamba; then
    say "installing rclone from conda-forge into $RCLONE with micromamba"
    mkdir -p "$(dirname "$RCLONE")"
    micromamba create --yes --quiet --prefix "$(realpath -m "$RCLONE")" --channel conda-forge 'rclone>=1.65'
  else
    say 'warning: the tests of S3 backup targets will fail, because they need rclone 1.65 or newer and micromamba is missing.' \
      'Install micromamba and run this again, or set MILLPOND_TEST_RCLONE to the path of such an rclone.'
  fi
fi

# The programs that the test of the Kubernetes stack serves to its guests, in the version that the template installs.
readonly KUBERNETES_VERSION=1.34.3
readonly KUBERNETES=${CARGO_TARGET_DIR:-target}/tools/kubernetes-v$KUBERNETES_VERSION
if [ "$goal" = test-long ] && [ -z "${MILLPOND_TEST_KUBERNETES:-}" ] && [ ! -x "$KUBERNETES/bin/kubeadm" ]; then
  if has micromamba; then
    say "installing Kubernetes from conda-forge into $KUBERNETES with micromamba"
    mkdir -p "$(dirname "$KUBERNETES")"
    micromamba create --yes --quiet --prefix "$(realpath -m "$KUBERNETES")" --channel conda-forge \
      kubernetes-{server,node,client}=$KUBERNETES_VERSION
  else
    say "warning: the test of the Kubernetes stack will fail, because it needs Kubernetes $KUBERNETES_VERSION and micromamba is missing." \
      'Install micromamba and run this again, or set MILLPOND_TEST_KUBERNETES to a directory with the Kubernetes programs.'
  fi
fi

# Runs the OpenTofu provider in its tests.
readonly OPENTOFU=${CARGO_TARGET_DIR:-target}/tools/opentofu
if [ "$goal" = test-long ] && [ -z "${MILLPOND_TEST_TOFU:-}" ] && [ ! -x "$OPENTOFU/bin/tofu" ]; then
  if has micromamba; then
    say "installing OpenTofu from conda-forge into $OPENTOFU with micromamba"
    mkdir -p "$(dirname "$OPENTOFU")"
    micromamba create --yes --quiet --prefix "$(realpath -m "$OPENTOFU")" --channel conda-forge opentofu
  else
    say 'warning: the tests of the OpenTofu provider will fail, because they need OpenTofu and micromamba is missing.' \
      'Install micromamba and run this again, or set MILLPOND_TEST_TOFU to the path of tofu.'
  fi
fi

# --- npm --------------------------------------------------------------------------------------------------------------------

install_modules() {
  local folder=$1
  [ -f "$folder/package-lock.json" ] || return 0
  [ "$folder/node_modules/.package-lock.json" -nt "$folder/package-lock.json" ] && return
  say "installing the npm packages of $folder"
  # Playwright uses the installed Chromium, so skip its browser download.
  (cd "$folder" && PLAYWRIGHT_SKIP_BROWSER_DOWNLOAD=1 npm ci --no-audit --no-fund)
  touch "$folder/node_modules/.package-lock.json"
}

install_modules ui
[ "$goal" != practice ] || exit 0
case $goal in test* | bench) install_modules tests/e2e ;; esac

# The agent builds Tiny Linux from a package that must be in apt's lists.
if [[ $goal != run && $goal != package* ]]; then
  state=${CARGO_TARGET_DIR:-target}/tests/tiny-image
elif [ "$(id -u)" -eq 0 ]; then
  state=${HOST_RUNNER_STATE_DIR:-/var/lib/millpond}
else
  state=${HOST_RUNNER_STATE_DIR:-${XDG_STATE_HOME:-$HOME/.local/state}/millpond}
fi
if is_debian && [ ! -e "$state/images/manifests/tiny-linux.json" ]; then
  refresh_lists_if_old
fi
