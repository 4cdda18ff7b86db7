# Turns a minimal Debian into a host as its owner would have it before installing Millpond. Runs in the new root.
#
# The hosts cannot reach a mirror, so apt's only source is the folder /srv/apt. It has what the agent installs or
# downloads by itself, and an update of the package site-notes. The agent's recommended packages are installed
# here, because dpkg is ten times slower on an emulated CPU.
for folder in dev proc; do mount --rbind "/$folder" "$folder"; done
printf '#!/bin/sh\nexit 101\n' >usr/sbin/policy-rc.d
chmod +x usr/sbin/policy-rc.d
echo MODULES=list >etc/initramfs-tools/conf.d/modules
printf '%s\n' virtio_pci virtio_blk ext4 crc32c >>etc/initramfs-tools/modules
DEBIAN_FRONTEND=noninteractive chroot . sh -eu <<'IN_ROOT'
apt-get -qq update
cloud_kernel=$(dpkg-query -Wf '${Package} ' 'linux-image-*cloud-amd64')
apt-get -qq purge $cloud_kernel
apt-get -qq install --no-install-recommends linux-image-amd64 apparmor libpam-systemd openssh-server \
  qemu-system-x86 qemu-utils ovmf swtpm passt nftables dnsmasq-base iproute2 restic busybox-static xz-utils zstd
apt-get clean
apt-get -qq install --no-install-recommends --download-only etcd-server haproxy keepalived linux-image-cloud-amd64
mkdir -p /srv/apt /tmp/site-notes/DEBIAN
mv /var/cache/apt/archives/*.deb /srv/apt
cd /srv/apt
for version in 1 2; do
  printf '%s\n' 'Package: site-notes' "Version: $version" 'Architecture: all' 'Maintainer: root' 'Description: empty' \
    >/tmp/site-notes/DEBIAN/control
  dpkg-deb --build /tmp/site-notes .
done
dpkg -i site-notes_1_all.deb
for package in *.deb; do
  dpkg-deb --field "$package"
  printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$package" "$(stat -c %s "$package")" "$(sha256sum <"$package")"
done >Packages
echo 'deb [trusted=yes] file:/srv/apt ./' >/etc/apt/sources.list
systemctl -q enable systemd-networkd
systemctl -q disable systemd-networkd-wait-online e2scrub_reap.service
IN_ROOT
umount --lazy dev proc
mkdir -p -m 700 root/.ssh
# These take minutes of an emulated boot: the profiles of programs that are not installed, and drivers that nothing uses.
find etc/apparmor.d -maxdepth 1 -type f ! -name 'usr.*' ! -name unix-chkpwd -delete
printf 'install %s /bin/false\n' aesni_intel ata_generic ata_piix cfg80211 drm floppy i2c_piix4 intel_rapl_msr pcspkr psmouse \
  vmw_vsock_vmci_transport >etc/modprobe.d/unused.conf
rm -f usr/lib/systemd/system-generators/systemd-ssh-generator
# Each host gets its own.
rm -f etc/hostname etc/resolv.conf etc/machine-id var/lib/dbus/machine-id usr/sbin/policy-rc.d
touch etc/.updated var/.updated
