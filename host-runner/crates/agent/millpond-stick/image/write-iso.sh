#!/bin/sh
# Writes the stick's files as an image that boots from USB or DVD, by BIOS or UEFI. The installer runs this too, because
# some writers copy the files to a stick and leave no image there.
#
#   write-iso.sh DIR ISO
set -eu
mkdir -p "$(dirname "$2")"

# Only these directories: whatever else a user has put on the stick is not handed out.
exec xorriso -report_about FAILURE -as mkisofs -quiet -o "$2" -iso-level 3 -r -J -V MILLPOND \
  --grub2-mbr "$1/boot/grub/i386-pc/boot_hybrid.img" --mbr-force-bootable -partition_offset 16 \
  -append_partition 2 0xef "$1/boot/grub/efi.img" -appended_part_as_gpt \
  -c boot.catalog -b boot/grub/bios.img -no-emul-boot -boot-load-size 4 -boot-info-table --grub2-boot-info \
  -eltorito-alt-boot -e --interval:appended_partition_2:all:: -no-emul-boot \
  -graft-points ".disk=$1/.disk" "boot=$1/boot" "EFI=$1/EFI" "live=$1/live"
