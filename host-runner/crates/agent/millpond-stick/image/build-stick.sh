#!/usr/bin/env bash
# Adds the installer to the files that build-system.sh has written, and writes the image.
#
#   build-stick.sh DIR PROGRAM PAGE ISO
set -euo pipefail
tree=$1 program=$2 page=$3 iso=$4
image=$(dirname "$0")
readonly BYTES_MAX=$((1 << 30))

# What lies over the system while it runs from the stick.
layer=$(mktemp -d)
trap 'rm -rf "$layer"' EXIT
umask 022
chmod 755 "$layer"

home=$layer/opt/millpond-stick units=$layer/etc/systemd/system
install -D -m 644 -t "$home" "$image"/{millpond-stick.service,wait.sh,write-iso.sh}
install -m 644 "$page" "$home/index.html"
install --strip "$program" "$home/millpond-stick"

mkdir -p "$units/multi-user.target.wants" "$layer/etc/udev/rules.d"
ln -s /opt/millpond-stick/millpond-stick.service "$units"
ln -s ../millpond-stick.service "$units/multi-user.target.wants"

# Nothing but the installer listens, looks at a disk, or sets the PC's clock.
for unit in host-runner.service ssh.service sshd-keygen.service systemd-timesyncd.service apparmor.service unattended-upgrades.service \
  apt-daily.timer apt-daily-upgrade.timer fstrim.timer e2scrub_all.timer e2scrub_reap.service mdmonitor.service; do
  ln -s /dev/null "$units/$unit"
done
ln -s /dev/null "$layer/etc/udev/rules.d/64-md-raid-assembly.rules"
mksquashfs "$layer" "$tree/live/20-stick.squashfs" -noappend -all-root -comp zstd -quiet -no-progress

# The EFI system partition.
rm -f "$tree/boot/grub/efi.img"
mformat -C -T 16384 -i "$tree/boot/grub/efi.img" ::
mcopy -s -i "$tree/boot/grub/efi.img" "$tree/EFI" ::

sh "$image/write-iso.sh" "$tree" "$iso"
bytes=$(stat -c %s "$iso")
[ "$bytes" -le $BYTES_MAX ] || { echo "$iso is larger than 1 GiB" >&2; exit 1; }
echo "$iso ($((bytes >> 20)) MiB)"
