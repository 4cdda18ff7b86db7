# Customizes a new Debian system: installs cloud-init and the packages of the Kubernetes stack. Runs in the system's root directory.
mount -t proc proc proc
rm -f etc/resolv.conf
cp /etc/hosts /etc/resolv.conf etc/
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin usr/sbin/policy-rc.d
chroot . apt-get -q update
DEBIAN_FRONTEND=noninteractive chroot . apt-get -qy --no-install-recommends install cloud-init e2fsprogs netplan.io procps \
  ca-certificates containerd containernetworking-plugins curl etcd-client etcd-server iptables nftables openssl
rm usr/sbin/policy-rc.d
chroot . systemctl -q disable etcd e2scrub_reap.service
umount proc

# Without sources, apt needs no network and has nothing to do.
: > etc/apt/sources.list
ln -sf ../run/systemd/resolve/stub-resolv.conf etc/resolv.conf
# Resolve the hostname to 127.0.1.1, as Debian's images do. Skip locale generation and extra SSH host key types, which
# cost an emulated guest half a minute.
printf 'manage_etc_hosts: true\nlocale: C.UTF-8\nssh_genkeytypes: [ed25519]\ngrub_dpkg: {enabled: false}\n' > etc/cloud/cloud.cfg.d/90-image.cfg
chroot . systemctl -q enable systemd-networkd
: > etc/machine-id
rm -f etc/ssh/ssh_host_* etc/hostname
