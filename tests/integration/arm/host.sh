# Turns a minimal arm64 Debian into a host with the 16 KiB pages of a Raspberry Pi 5. Runs in the new root.
#
# Its only package source is the folder /srv/apt, with what Tiny Linux is built from. The other packages are installed
# here, because dpkg is ten times slower on an emulated host. QEMU is hidden while the host is a witness.
for folder in dev proc; do mount --rbind "/$folder" "$folder"; done
printf '#!/bin/sh\nexit 101\n' >usr/sbin/policy-rc.d
chmod +x usr/sbin/policy-rc.d
echo MODULES=list >etc/initramfs-tools/conf.d/modules
printf '%s\n' virtio_pci virtio_blk ext4 crc32c >>etc/initramfs-tools/modules
DEBIAN_FRONTEND=noninteractive chroot . sh -eu <<'IN_ROOT'
apt-get -qq update
apt-get -qq install --no-install-recommends linux-image-arm64-16k openssh-server qemu-system-arm qemu-efi-aarch64 qemu-utils \
  nftables dnsmasq-base iproute2 restic busybox-static xz-utils etcd-server haproxy
apt-get clean
apt-get -qq install --no-install-recommends --download-only linux-image-arm64
mkdir -p /srv/apt
mv /var/cache/apt/archives/*.deb /srv/apt
cd /srv/apt
for package in *.deb; do
  dpkg-deb --field "$package"
  printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$package" "$(stat -c %s "$package")" "$(sha256sum <"$package")"
done >Packages
echo 'deb [trusted=yes] file:/srv/apt ./' >/etc/apt/sources.list
systemctl -q enable systemd-networkd
systemctl -q disable systemd-networkd-wait-online e2scrub_reap.service etcd haproxy
IN_ROOT
umount --lazy dev proc
mv usr/bin/qemu-system-aarch64 root/
printf '[Match]\nName=en*\n[Network]\nAddress=198.19.7.4/24\nGateway=198.19.7.254\n' >etc/systemd/network/lan.network
printf 'UsePAM no\nKexAlgorithms curve25519-sha256\n' >etc/ssh/sshd_config.d/fast.conf
mkdir -p -m 700 root/.ssh
rm -f usr/lib/systemd/system-generators/systemd-ssh-generator etc/resolv.conf usr/sbin/policy-rc.d
touch etc/.updated var/.updated
