#!/usr/bin/env bash
# Runs in the new Debian: installs the agent, removes everything that must differ between hosts, and collects the stick's
# boot files in /tmp/tree.
set -euo pipefail
image=/tmp/image tree=/tmp/tree
kernel=$(basename /usr/lib/modules/*)
medium_id=$(cat /proc/sys/kernel/random/uuid)

install_packages() { apt-get --quiet --quiet --option Dpkg::Use-Pty=0 install --no-install-recommends "$@"; }

set_up_host() {
  cp -r --no-preserve=mode "$image/system/." /
  install_packages /tmp/agent.deb
  rm /tmp/agent.deb
  host-runner image build-tiny --state-dir /var/lib/millpond

  # The agent runs the first four itself, and NFS starts what a mount needs.
  systemctl disable etcd haproxy keepalived smartmontools rpcbind.service rpcbind.socket nfs-blkmap
  systemctl enable systemd-networkd

  # An update of GRUB must reach the files that the installer has written, and leave the firmware's entries alone.
  debconf-set-selections <<END
grub-efi-amd64 grub2/force_efi_extra_removable boolean true
grub-efi-amd64 grub2/update_nvram boolean false
END

  # The package has looked at the computer that builds the image.
  printf 'HOMEHOST <system>\nMAILADDR root\n' >/etc/mdadm/mdadm.conf
}

collect_live_system() {
  mkdir -p "$tree/live" "$tree/.disk"
  echo 'Millpond' >"$tree/.disk/info"
  echo "$medium_id" >"$tree/.disk/live-uuid"
  touch "$tree/.disk/$medium_id"
  cp "/boot/vmlinuz-$kernel" "$tree/live/vmlinuz"

  # Only the stick's initramfs has live-boot.
  (cd /tmp && apt-get --quiet --quiet download live-boot live-boot-initramfs-tools)
  dpkg --unpack --no-triggers /tmp/live-boot*.deb
  cp -r /etc/initramfs-tools /tmp/live-initramfs
  install "$image/live-initramfs-hook.sh" /tmp/live-initramfs/hooks/millpond
  MEDIUM_ID=$medium_id mkinitramfs -d /tmp/live-initramfs -o "$tree/live/initrd.img" "$kernel"
  dpkg --purge --no-triggers live-boot live-boot-initramfs-tools
  dpkg --triggers-only --pending
  rm -r /tmp/live-boot*.deb /tmp/live-initramfs
}

collect_boot_loaders() {
  local grub=$tree/boot/grub
  mkdir -p "$grub" "$tree"/EFI/{BOOT,debian}
  sed "s/@MEDIUM_ID@/$medium_id/" "$image/grub.cfg" >"$grub/grub.cfg"

  cp -r /usr/lib/grub/i386-pc "$grub"
  grub-mkimage --format=i386-pc-eltorito --prefix=/boot/grub --output="$grub/bios.img" biosdisk iso9660

  # Also outside the EFI system partition, for the writers that copy the image's files to FAT.
  cp /usr/lib/shim/shimx64.efi.signed "$tree/EFI/BOOT/BOOTX64.EFI"
  cp /usr/lib/shim/mmx64.efi.signed "$tree/EFI/BOOT/mmx64.efi"

  # Debian's GRUB for removable media cannot read a mirror, so it would not find every installed host. This one looks for its
  # menu at a fixed path, and is sent on to that of this very stick, whatever other one is plugged in.
  cp /usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed "$tree/EFI/BOOT/grubx64.efi"
  cat >"$tree/EFI/debian/grub.cfg" <<END
search --no-floppy --file --set=root /.disk/$medium_id
configfile /boot/grub/grub.cfg
END
}

set_up_host
collect_live_system
collect_boot_loaders

# Until here, build-system.sh has kept each package from building the host's initramfs.
mv /etc/initramfs-tools/update-initramfs.conf{.dpkg-dist,}
update-initramfs -c -k "$kernel"

# Last, because it replaces the resolver through which apt has reached the mirror.
install_packages systemd-resolved
ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf

# The caches are current, so no boot needs to rebuild them.
/usr/lib/systemd/systemd-update-done

echo LANG=C.UTF-8 >/etc/locale.conf
echo millpond >/etc/hostname
rm -f /etc/ssh/ssh_host_* /var/lib/dbus/machine-id /var/lib/systemd/random-seed
: >/etc/machine-id
