# Turns a minimal arm64 Debian into a cloud image. Runs in the new root, and leaves the EFI system partition beside it.
echo MODULES=list >etc/initramfs-tools/conf.d/modules
printf '%s\n' virtio_pci virtio_blk ext4 crc32c >>etc/initramfs-tools/modules
chroot . apt-get -qq update
DEBIAN_FRONTEND=noninteractive chroot . apt-get -qq --no-install-recommends install linux-image-cloud-arm64 cloud-init qemu-guest-agent systemd-boot-efi
printf 'locale: C.UTF-8\nssh_genkeytypes: []\ngrub_dpkg: {enabled: false}\n' >etc/cloud/cloud.cfg.d/90-image.cfg
echo 'LABEL=debian / ext4 defaults 0 1' >etc/fstab
chroot . systemctl -q enable systemd-networkd
echo 'DefaultDeviceTimeoutSec=1h' >>etc/systemd/system.conf
: >etc/machine-id
rm etc/hostname
mkdir -p ../esp/EFI/BOOT ../esp/loader/entries
cp usr/lib/systemd/boot/efi/systemd-bootaa64.efi ../esp/EFI/BOOT/BOOTAA64.EFI
cp boot/vmlinuz-* ../esp/vmlinuz
cp boot/initrd.img-* ../esp/initrd
printf 'linux /vmlinuz\ninitrd /initrd\noptions root=LABEL=debian ro quiet\n' >../esp/loader/entries/debian.conf
mformat -C -T 131072 -i ../esp.fat
mcopy -s -i ../esp.fat ../esp/* ::
rm -r ../esp
