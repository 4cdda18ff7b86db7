# shellcheck shell=bash
# The system packages of each part. Sourced by host-runner/tools/setup.sh.
#
# Each `missing_PART` prints the Debian names of what is missing; `A|B` is a package that has been renamed. It looks for
# the program or file instead of the package, so that installations from other sources are kept.

is_debian() { has apt-get && has dpkg-query; }
is_ubuntu() { grep -qs '^ID=ubuntu' /etc/os-release; }
exists() { compgen -G "$1" >/dev/null; }

missing_compiler() {
  { has cc && has c++ && has make; } || echo build-essential
  has curl || echo curl
  ! is_debian || [ -e /etc/ssl/certs/ca-certificates.crt ] || echo ca-certificates
}

missing_app() {
  has pkg-config || echo pkg-config
  pkg-config --exists webkit2gtk-4.1 2>/dev/null || echo libwebkit2gtk-4.1-dev
}

missing_guests() {
  has qemu-system-x86_64 || echo qemu-system-x86
  # Networking for microVM guests.
  has passt || echo passt
  # Image conversion, and firmware for UEFI-only images.
  has qemu-img || echo qemu-utils
  exists '/usr/share/qemu/firmware/*edk2*.json' || echo ovmf
  has swtpm || echo swtpm
  # Validation of exported libvirt domains.
  has virt-xml-validate || echo libvirt-clients
  has xmllint || echo libxml2-utils
  # Tiny Linux.
  ! is_debian || [ -x /bin/busybox ] || echo busybox-static
  has xz || echo xz-utils
  has zstd || echo zstd
}

# A display without a screen, and what drives the app's window on it.
missing_window() {
  has WebKitWebDriver || echo 'webkit2gtk-driver|webkitgtk-webdriver'
  has Xvfb || echo xvfb
  has xauth || echo xauth
}

missing_ssh() {
  has sshd || echo openssh-server
  has ssh-keygen || echo openssh-client
  has ip || echo iproute2
  [ -d /usr/share/fonts/opentype/noto ] || fc-list 2>/dev/null | grep -qi cjk || echo fonts-noto-cjk
}

# A plain `cargo build` includes the optimal solver, HiGHS, which is built from C++ sources.
missing_solver() {
  has cmake || echo cmake

  # libclang parses its headers, with the compiler's built-in ones. libclang-cpp is a different library.
  [ -z "${LIBCLANG_PATH:-}" ] || return 0
  if exists '/usr/lib*/llvm-*/lib/libclang[.-][s0-9]*' || exists '/usr/lib*/*/libclang[.-][s0-9]*'; then
    exists '/usr/lib*/llvm-*/lib/clang/*/include/stddef.h' && return
  fi
  echo libclang-dev
}

missing_linters() {
  has shellcheck || echo shellcheck
}

# None of these packages has a service.
missing_crate_tests() {
  has ssh-keygen || echo openssh-client
  has ip || echo iproute2
  has cpio || echo cpio
  has bzip2 || echo bzip2
  has lzop || echo lzop
  has restic || echo restic
  has mkfs.ext4 || echo e2fsprogs
  has python3 || echo python3
  has git || echo git
}

missing_system_tests() {
  has xdotool || echo xdotool
  has chromium || has chromium-browser || has google-chrome || echo chromium
  # Builds the Debian disk image that lab guests boot.
  has debootstrap || echo debootstrap
  has depmod || echo kmod
  # DHCP and DNS for the pool network.
  has dnsmasq || echo dnsmasq-base
  # The cluster store.
  has etcd || echo etcd-server
  # Fault injection: a slow disk for etcd, and clock jumps.
  has strace || echo strace
  exists '/usr/lib*/*/faketime/libfaketimeMT.so.1' || echo libfaketime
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
  # A bootable ISO image that shows a menu, and what builds an installer for it.
  [ -e /usr/lib/grub-rescue/grub-rescue-cdrom.iso ] || echo grub-rescue-pc
  [ -d /usr/lib/grub/i386-pc ] || echo grub-pc-bin
  has xorriso || echo xorriso
  # A real source for VM imports, without its system service, and the EFI partition of its guest.
  has libvirtd || printf '%s\n' libvirt-daemon libvirt-daemon-driver-qemu
  has virsh || echo libvirt-clients
  has mformat || echo mtools
  # The real counterpart of guest sessions.
  has qemu-ga || echo qemu-guest-agent
  # A mail server for notifications.
  exists /usr/lib/python3/dist-packages/aiosmtpd || echo python3-aiosmtpd
  # A network manager for test hosts. It leaves alone every interface that its files do not name.
  has ifup || echo ifupdown
  has brctl || echo bridge-utils
  [ -e /etc/network/if-pre-up.d/ifenslave ] || echo ifenslave
  # A directory for the web console's sign-in.
  has slapd || echo slapd
  has ldapmodify || echo ldap-utils
  # The database that a guest runs while its host fails.
  has sqlite3 || echo sqlite3
  # A registry for container images, and the tools whose results those of the agent must equal.
  has docker-registry || echo docker-registry
  has skopeo || echo skopeo
  has umoci || echo umoci
}

missing_long_tests() {
  # Build and run the witness's image.
  has mmdebstrap || echo mmdebstrap debian-archive-keyring
  has runc || echo runc
  # A throwaway Ceph cluster, and QEMU's driver for it.
  has rbd || echo ceph-common
  has ceph-mon || echo ceph-mon
  has ceph-mgr || echo ceph-mgr
  has ceph-osd || echo ceph-osd
  exists '/usr/lib*/*/qemu/block-rbd.so' || exists '/usr/lib*/qemu*/block-rbd.so' || echo qemu-block-extra
  # Real file servers and their clients, for the lab.
  has exportfs || echo nfs-kernel-server
  has smbd || echo samba
  has mdadm || echo mdadm
  has smartctl || echo smartmontools
  has udevadm || echo udev
  has mount.cifs || echo cifs-utils
  # Browsing backups. libguestfs builds its VM from an installed kernel, and formats the tests' disks.
  has guestfish || echo guestfish
  exists '/usr/lib*/*/guestfs/supermin.d/packages-xfs' || echo libguestfs-xfs
  exists '/boot/vmlinuz-*' || echo 'linux-image-amd64|linux-image-generic'
  # Finds use of freed memory in QEMU.
  has valgrind || echo valgrind
  # A NUT server with a simulated UPS.
  [ -x /lib/nut/dummy-ups ] || echo nut-server
  # An ACME certificate authority.
  has pebble || echo pebble
  # A name server that accepts dynamic updates, and a load generator for HTTPS.
  has named || echo bind9
  has nsupdate || echo bind9-dnsutils
  has wrk || echo wrk
  # Makes Chromium trust a certificate authority.
  has certutil || echo libnss3-tools
  # Samba as a domain controller. Later releases have split it off.
  has samba || echo 'samba-ad-dc|samba'
  [ -d /usr/share/samba/setup ] || echo samba-ad-provision
  exists '/usr/lib*/*/samba/ldb/samba_dsdb.so' || echo samba-dsdb-modules
  exists '/usr/lib*/*/samba/vfs/acl_xattr.so' || echo samba-vfs-modules
  # Reverse proxies for the web console.
  has nginx || echo nginx
  has caddy || echo caddy
  # Emulated ARM hosts and guests, and what builds their disks.
  has qemu-system-aarch64 || echo qemu-system-arm
  [ -d /usr/share/AAVMF ] || echo qemu-efi-aarch64
  [ -e /usr/lib/binfmt.d/qemu-aarch64.conf ] || echo qemu-user-static
  has sfdisk || echo fdisk
  # Reads the code on the screen of a PC that has booted from the stick, and makes the volumes of its former owner.
  has zbarimg || echo zbar-tools
  has mkntfs || echo ntfs-3g
  has lvm || echo lvm2
  # The real clients of the integrations.
  has prometheus || echo prometheus
  has ansible-playbook || echo ansible-core
}

missing_benchmarks() {
  has fio || echo fio
  has iperf3 || echo iperf3
  has virt-clone || echo virtinst
}

missing_cross() {
  # The witness's image.
  has mmdebstrap || echo mmdebstrap debian-archive-keyring
  has skopeo || echo skopeo
  has umoci || echo umoci
  has aarch64-linux-gnu-strip || echo binutils-aarch64-linux-gnu
  python3 -c 'import ensurepip, venv' 2>/dev/null || echo python3-venv
}

# What builds the USB stick's image.
missing_stick() {
  has mmdebstrap || echo mmdebstrap debian-archive-keyring
  has mksquashfs || echo squashfs-tools
  has xorriso || echo xorriso
  has mformat || echo mtools
  has sbverify || echo sbsigntool
}

missing_windows() {
  has x86_64-w64-mingw32-gcc || echo gcc-mingw-w64-x86-64
  has makensis || echo nsis
}

missing_packages() {
  local part
  for part in $parts; do
    [ "$(type -t "missing_$part")" != function ] || "missing_$part"
  done | sort -u
}

as_root() {
  if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

install_packages() {
  as_root host-runner/tools/setup/apt-install "$@" </dev/null ||
    stop 'the packages are not installed' "to try that step alone, run as root: $PWD/host-runner/tools/setup/apt-install ${*@Q}"
}

install_missing_packages() {
  local packages

  # Asked for QEMU together with packages that need qemu-utils, apt gives up instead of removing a qemu-utils from
  # backports. Alone it does, and the next step puts the distribution's back.
  if needs guests && ! has qemu-system-x86_64 && has qemu-img; then
    install_packages qemu-system-x86
  fi

  # Twice, because apt may remove one package to install another.
  for _ in 1 2; do
    mapfile -t packages < <(missing_packages)
    [ ${#packages[@]} -eq 0 ] || install_packages "${packages[@]}"
  done
}

# Returns whether this run will build Tiny Linux, whose kernel the agent downloads with apt.
lacks_tiny_linux() {
  local state
  if needs window; then
    state=$BUILT/tests/tiny-image
  elif [ "$(id -u)" -eq 0 ]; then
    state=${HOST_RUNNER_STATE_DIR:-/var/lib/millpond}
  else
    state=${HOST_RUNNER_STATE_DIR:-${XDG_STATE_HOME:-$HOME/.local/state}/millpond}
  fi
  needs guests && [ ! -e "$state/images/manifests/tiny-linux.json" ]
}

plan_packages() {
  local names
  names=$(missing_packages | sed 's/|.*//' | paste -sd ' ')

  if ! is_debian; then
    [ -z "$names" ] || stop "this system has no apt-get, and these packages (Debian names) are missing: $names" \
      'install them with your package manager and try again'
    lacks_tiny_linux || return 0
    ! needs window || stop 'the tests and the demo boot Tiny Linux, which is built from the packages of Debian or Ubuntu' \
      'run them in a container or VM with one of those'
    say 'Tiny Linux is built from the packages of Debian or Ubuntu, so the app will offer cloud images only'
    return
  fi

  if [[ " $names " == *' chromium '* ]] && is_ubuntu; then
    stop "the browser tests need Chromium, and Ubuntu's is a snap: sudo snap install chromium"
  fi

  if [ -n "$names" ]; then
    [ "$(id -u)" -eq 0 ] || has sudo || stop "missing packages: $names" "run as root: $PWD/host-runner/tools/setup/apt-install $names"
    plan "with apt-get, along with up to 2 GB of dependencies, and without starting or enabling their services: $names" install_missing_packages
  elif lacks_tiny_linux && ! host-runner/tools/setup/apt-install --has-fresh-lists; then
    plan "apt's current package lists, from which Tiny Linux gets its kernel" install_packages
  fi
}
