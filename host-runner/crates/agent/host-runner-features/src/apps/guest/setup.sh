# Installs and configures what the guest's system needs for an app.

mount_data_disk() {
  if ! blkid -L millpond-app; then
    # Only a disk without a file system or partition table is ever formatted.
    for disk in /dev/vd? /dev/sd? none; do
      if [ -b "$disk" ]; then blkid -p "$disk" >/dev/null || [ $? != 2 ] || break; fi
    done
    [ "$disk" != none ] || { echo 'the instance has no empty disk for the data; add one' && exit 1; }
    mkfs.ext4 -q -L millpond-app "$disk"
  fi
  grep -q " $root " /etc/fstab || echo "LABEL=millpond-app $root ext4 discard,nofail,x-systemd.growfs 0 2" >>/etc/fstab
  mkdir -p $root
  mountpoint -q $root || mount $root
  chmod 710 $root
}

# Prints `app-compose`. It refuses the jobs of an agent that takes every project for `app`, and so would start a
# project of another name with empty volumes, or without its paths.
compose_wrapper() {
  cat <<END
#!/bin/sh
if [ -z "\$MILLPOND_READS_NAME" ] && { [ -s $root/name ] || [ -d $root/paths ]; }; then
  case \$PWD in $jobs/*) echo "this host's agent is too old for this app; upgrade it" >&2 && exit 1 ;; esac
fi
cd $root/project && exec sh ../applied/compose "\$@"
END
}

# A shell that is running the old one keeps reading it.
install_wrapper() {
  compose_wrapper >/usr/local/bin/.app-compose
  chmod 755 /usr/local/bin/.app-compose
  mv /usr/local/bin/.app-compose /usr/local/bin/app-compose
}

configure_system() {
  cd /etc/systemd
  mkdir -p system/docker.service.d resolved.conf.d
  # The pool network's MTU is below Docker's default. Flags leave daemon.json to the user.
  mtu=$(cat /sys/class/net/e*/mtu | sort -n | head -n 1)
  cat >system/docker.service.d/millpond.conf <<END
[Unit]
RequiresMountsFor=$root
[Service]
Environment="DOCKER_OPTS=--data-root $root/docker --log-driver local --mtu $mtu --default-network-opt bridge=com.docker.network.driver.mtu=$mtu"
END
  cat >system/millpond-app.service <<END
[Unit]
Description=Start the app's containers, also those without a restart policy
Requires=docker.service
After=docker.service
ConditionPathExists=$root/applied/compose
[Service]
ExecStart=/usr/local/bin/app-compose start
[Install]
WantedBy=multi-user.target
END
  install_wrapper
  # Frees port 53 for DNS servers.
  printf '[Resolve]\nDNSStubListener=no\n' >resolved.conf.d/millpond.conf
  # Many Compose files mount this file, which Debian no longer has.
  [ -e /etc/timezone ] || readlink /etc/localtime | sed 's|.*zoneinfo/||' >/etc/timezone
  systemctl -q enable millpond-app
  systemctl try-restart systemd-resolved 2>/dev/null || true
}

# The use_ functions take the pool's settings for one job. They collect in the job's directory, which is in memory.
use_proxy() {
  export http_proxy="$1" https_proxy="$1" no_proxy="$2"
  printf 'HTTP_PROXY=%s\nHTTPS_PROXY=%s\nNO_PROXY=%s\n' "$1" "$1" "$2" >proxy
}

# Docker refuses to start if an option is also in daemon.json, which is the user's.
use_option() {
  grep -qs "\"$1\"" $etc/docker/daemon.json || printf ' %s' "$2" >>options
}

use_mirror() { use_option registry-mirrors "--registry-mirror $1"; }

use_plain_http() { use_option insecure-registries "--insecure-registry $1"; }

use_authority() {
  mkdir -p "authorities/$1"
  printf '%s\n' "$2" >"authorities/$1/millpond.crt"
}

use_login() {
  mkdir -p "logins/$1"
  printf %s "$2" >"logins/$1/user"
  printf %s "$3" >"logins/$1/password"
}

# Applies what the use_ functions have collected. Docker restarts only if its proxy or its options have changed.
configure_sources() {
  rm -f $etc/docker/certs.d/*/millpond.crt
  [ ! -d authorities ] || { mkdir -p $etc/docker/certs.d && cp -r authorities/. $etc/docker/certs.d; }

  unit=$etc/systemd/system/docker.service.d
  cat proxy >sources.env 2>/dev/null || true
  # A file takes precedence over the unit's own value, and so repeats it.
  [ ! -e options ] || sed -n "s|^Environment=\"\(DOCKER_OPTS=.*\)\"\$|\1$(cat options)|p" $unit/millpond.conf >>sources.env
  if [ "$(cat sources.env)" != "$(cat $etc/docker/millpond.env 2>/dev/null)" ]; then
    mkdir -p $etc/docker
    printf '[Service]\nEnvironmentFile=-%s\n' $etc/docker/millpond.env >$unit/millpond-sources.conf
    install -m 600 sources.env $etc/docker/millpond.env
    systemctl daemon-reload
    systemctl restart docker || { rm $etc/docker/millpond.env && systemctl restart docker && false; }
    [ ! -e $root/applied ] || app-compose start || true
  fi

  # The pool's logins never reach the disk, and yield to those that the user has made in the guest.
  [ -d logins ] || return 0
  cp -r "$HOME/.docker" docker-config 2>/dev/null || mkdir -p docker-config
  export DOCKER_CONFIG="$PWD/docker-config"
  for login in logins/*; do
    grep -qsF "${login#*/}" "$HOME/.docker/config.json" ||
      docker login --username "$(cat "$login/user")" --password-stdin "${login#*/}" <"$login/password" 2>&1 | grep -i error || true
  done
}

run_apt() {
  DEBIAN_FRONTEND=noninteractive apt-get -qy -o DPkg::Lock::Timeout=600 --no-install-recommends "$@"
}

install_packages() {
  DEBIAN_FRONTEND=noninteractive dpkg --configure -a || true
  run_apt update
  run_apt install "$@"
}

# Installs the package $2, unless the guest has its program $1.
install_program() {
  command -v "$1" >/dev/null || install_packages "$2"
}

install_docker_packages() {
  install_packages apparmor ca-certificates docker.io docker-buildx docker-cli docker-compose git
}

install_docker() {
  [ ! -e /var/lib/millpond-app-installed ] || return 0
  # The user-data may set up a proxy or a registry's certificate.
  cloud-init status --wait >/dev/null || true
  mount_data_disk
  configure_system
  if ! { command -v dockerd && docker compose version; } >/dev/null 2>&1; then
    install_docker_packages
  fi
  systemctl daemon-reload
  systemctl restart docker
  [ "$(docker info -f '{{.DockerRootDir}}')" = $root/docker ] || { echo "Docker ignores DOCKER_OPTS; use Debian's package" && exit 1; }
  sync
  touch /var/lib/millpond-app-installed
}

# Turns a throwaway instance into the base of other apps. $1 is the user that its first boot has created.
prepare_image() {
  cloud-init status --wait >/dev/null || true
  install_docker_packages
  run_apt -o Dpkg::Options::=--force-confold --with-new-pkgs upgrade
  run_apt --purge autoremove
  run_apt clean
  docker compose version

  # Each app gets its own identity, and no login of this instance.
  systemctl stop docker.socket docker containerd
  userdel --remove --force "$1"
  cloud-init clean --logs
  rm -rf /var/lib/docker /var/lib/containerd /var/lib/dbus/machine-id /var/lib/systemd/random-seed /var/log/journal/* \
    /etc/ssh/ssh_host_* /etc/sudoers.d/90-cloud-init-users /etc/shadow-
  : >/etc/machine-id
  sync
  fstrim -a || true
}

# Installs the firmware package $1 for a GPU. Without it, the GPU may still work in part, so a failure ends nothing.
install_firmware() {
  [ ! -e "/usr/share/doc/$1" ] || return 0
  sources=$etc/apt/sources.list.d
  if [ -e $sources/debian.sources ] && ! grep -q non-free-firmware $sources/debian.sources; then
    sed 's/^Components:.*/Components: non-free-firmware/' $sources/debian.sources >$sources/millpond-firmware.sources
  fi
  install_packages "$1" || true
}

# Replaces the cloud kernel, which has no drivers for USB and GPUs, and reboots. The host then starts the job again.
install_drivers() {
  # guest_plan.rs relies on this name.
  cat >$etc/udev/rules.d/70-millpond.rules <<'END'
SUBSYSTEM=="tty", ENV{ID_BUS}=="usb", ENV{ID_USB_INTERFACE_NUM}=="00", SYMLINK+="millpond/tty-$env{ID_VENDOR_ID}-$env{ID_MODEL_ID}"
END
  udevadm control --reload
  udevadm trigger --settle --subsystem-match tty

  case $(uname -r) in *-cloud-*) ;; *) return 0 ;; esac
  [ -e "/boot/vmlinuz-$(uname -r)" ] || [ ! -e /var/lib/millpond-app-rebooted ] ||
    { echo 'the guest keeps booting the cloud kernel, which has no drivers for its devices' && exit 1; }

  install_packages "linux-image-$(dpkg --print-architecture)"
  # GRUB would prefer it.
  run_apt purge '?and(?installed,?name(^linux-image-.*cloud-))'
  update-grub
  touch /var/lib/millpond-app-rebooted
  sync -f /boot /var/lib

  systemctl reboot
  sleep 1h
}

# Has systemd run the project's `boot`, if there is one, before Docker and after it.
configure_boot() {
  units=$etc/systemd/system
  boot=$root/applied/boot
  mkdir -p $units/docker.service.d $units/millpond-app.service.d

  cat >$units/docker.service.d/millpond-boot.conf <<END
[Service]
ExecStartPre=/bin/sh -c '[ ! -e $boot ] || exec sh $boot prepare'
END
  cat >$units/millpond-app.service.d/millpond-boot.conf <<END
[Service]
ExecStart=
ExecStart=/bin/sh -c '[ ! -e $boot ] || exec sh $boot serve; exec /usr/local/bin/app-compose start'
END
  install_wrapper
  systemctl daemon-reload
  sync -f $units
}
