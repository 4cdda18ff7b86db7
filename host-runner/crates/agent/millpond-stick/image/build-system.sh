#!/usr/bin/env bash
# Builds the Debian that the USB stick runs and installs, and what boots it, as the stick's files in DIR.
#
#   build-system.sh AGENT_PACKAGE DIR
set -euo pipefail
package=$(realpath "$1") tree=$(realpath -m "$2")
image=$(dirname "$(realpath "$0")")

packages=(
  # An ordinary server.
  systemd-sysv systemd-timesyncd libpam-systemd dbus udev kmod apparmor linux-image-amd64 initramfs-tools
  openssh-server sudo ca-certificates unattended-upgrades iputils-ping less nano procps pciutils
  # Firmware for wired NICs, CPUs, and the screen.
  firmware-realtek firmware-bnx2 firmware-bnx2x firmware-intel-misc firmware-misc-nonfree firmware-qlogic firmware-myricom
  firmware-netxen intel-microcode amd64-microcode firmware-amd-graphics firmware-intel-graphics
  # The installer's tools.
  grub-efi-amd64 grub-efi-amd64-signed shim-signed grub-pc-bin efibootmgr fdisk mdadm e2fsprogs dosfstools squashfs-tools
  xorriso util-linux-extra
  # What the agent would otherwise fetch from the Internet when it is first needed.
  etcd-server haproxy keepalived smartmontools ethtool nfs-common cifs-utils virtiofsd
)
IFS=', ' read -ra recommended <<<"$(dpkg-deb --field "$package" Recommends)"
packages+=("${recommended[@]}")

rm -rf "$tree"
mkdir -p "$tree/live"

# shellcheck disable=SC2016 # The hooks get the root as their argument.
mmdebstrap --variant=apt --architectures=amd64 --components=main,non-free-firmware --format=tar \
  --keyring=/usr/share/keyrings/debian-archive-keyring.gpg --include="${packages[*]}" \
  --essential-hook='mkdir "$1/etc/initramfs-tools" && echo update_initramfs=no >"$1/etc/initramfs-tools/update-initramfs.conf"' \
  --dpkgopt=force-confold \
  --customize-hook="upload '$package' /tmp/agent.deb" \
  --customize-hook="copy-in '$image' /tmp" \
  --customize-hook='chroot "$1" bash /tmp/image/customize.sh' \
  --customize-hook="sync-out /tmp/tree '$tree'" \
  --customize-hook='rm -r "$1/tmp/image" "$1/tmp/tree" "$1/etc/dpkg/dpkg.cfg.d/99mmdebstrap"' \
  trixie - |
  mksquashfs - "$tree/live/10-system.squashfs" -tar -root-mode 755 -comp zstd -Xcompression-level 12 -b 256K -quiet -no-progress

# Older firmware trusts only the first of Microsoft's authorities, and new firmware may trust only the second.
signatures=$(sbverify --list "$tree/EFI/BOOT/BOOTX64.EFI" 2>&1)
for year in 2011 2023; do
  grep -q "UEFI CA $year" <<<"$signatures" ||
    echo "warning: Debian's shim lacks the signature of Microsoft's UEFI CA $year, so some PCs boot the stick only without Secure Boot" >&2
done
