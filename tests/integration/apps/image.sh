# Runs in the root directory of a new cloud image. Gives it a local apt repository with what an app installs
# itself, and writes the layer of a container image with PostgreSQL to ../postgres.tar.
rm etc/resolv.conf
cp /etc/hosts /etc/resolv.conf etc/
mount -t proc proc proc
apt() { DEBIAN_FRONTEND=noninteractive chroot . apt-get -qy --no-install-recommends "$@"; }
apt install e2fsprogs netplan.io grub2-common

# What an app with a device needs to change its kernel.
cp -r usr/lib/grub/i386-pc boot/grub/
printf 'GRUB_TIMEOUT=0\nGRUB_TERMINAL=serial\nGRUB_CMDLINE_LINUX="console=ttyS0 quiet"\n' > etc/default/grub
echo MODULES=dep > etc/initramfs-tools/conf.d/small

mkdir -p etc/postgresql-common/createcluster.d
echo 'create_main_cluster = false' > etc/postgresql-common/createcluster.d/image.conf
apt install postgresql
chroot . sh -ec '
  programs=$(echo /usr/lib/postgresql/*/bin)
  set -- /bin/busybox $programs/postgres $programs/initdb $programs/psql
  mkdir /tmp/layer && cd /tmp/layer
  cp -rL --parents "$@" $(ldd "$@" | grep -o "/[^ ]* " | sort -u) /usr/share/postgresql /etc/passwd /etc/group \
    ${programs%bin}lib/plpgsql.so ${programs%bin}lib/dict_snowball.so /usr/share/zoneinfo/UTC .
  for name in $(busybox --list); do [ -e bin/$name ] || ln -s busybox bin/$name; done
  ln -s $programs/postgres $programs/initdb $programs/psql bin
  install -d -o postgres -m 700 data var/run/postgresql
'
tar -C tmp/layer -cf ../postgres.tar .
rm -r tmp/layer
apt purge --autoremove 'postgresql*'

apt clean
apt install --download-only apparmor ca-certificates docker.io docker-buildx docker-cli docker-compose git cifs-utils linux-image-amd64
mkdir srv/packages
# Decompressing them would take an emulated guest minutes.
for package in var/cache/apt/archives/*.deb; do
  dpkg-deb -R "$package" tmp/package && dpkg-deb -Znone -b tmp/package srv/packages && rm -r tmp/package
done
(cd srv/packages && dpkg-scanpackages . > Packages)
echo 'deb [trusted=yes] file:/srv/packages ./' > etc/apt/sources.list
umount proc
echo '127.0.0.1 localhost' > etc/hosts
ln -sf ../run/systemd/resolve/stub-resolv.conf etc/resolv.conf
