# shellcheck shell=sh
# Provides an app's paths, devices and private ports. It stays on the data disk, because the guest must boot without its
# host's help. boot.rs appends the functions each_share, each_share_path, each_device, attach_paths and route_ports.
#
# While a share is not mounted, its path is a link that leads nowhere. Docker can neither mount nor create such a path, so
# a container that needs the share does not start, and never sees an empty directory in its place.
set -eu
root=/srv/app
state=/run/millpond-paths
nowhere=$state/share-is-not-mounted
mkdir -p $state
chmod 700 $state
touch $state/attached $state/blocked

# Reads the table instead of the mount point, which may belong to a server that does not answer.
is_mounted() { grep -qF " $state/$1 " /proc/self/mounts; }

is_attached() { grep -qxF -- "$1" $state/attached; }

has_files() { [ -n "$(find "$1" -xdev ! -type d ! -lname $nowhere -print -quit 2>/dev/null)" ]; }

# The arguments of each_share's function are KEY LABEL TYPE SOURCE OPTIONS LOGIN DIRECTORY.
mount_share() {
  is_mounted "$1" && return
  mkdir -p "$state/$1"
  printf %s "$6" >"$state/$1.login"
  timeout -v -k 5 40 mount -t "$3" -o "$5" -- "$4" "$state/$1" || return 1
  [ -d "$state/$1/$7" ] || { umount "$state/$1" && echo "$2 does not exist" && return 1; }
}

answers() { is_mounted "$1" && timeout -k 1 10 stat -f "$state/$1" >/dev/null 2>&1; }

require_share() {
  mount_share "$@" && answers "$1" && return
  echo "$2"
  exit 65
}

try_share() { mount_share "$@" || is_complete=false; }

# Each server gets its time limit at once.
report_share() { { answers "$1" || echo "$2"; } & }

keep_share() { echo "$state/$1"; }

# A link cannot take the place of files, and a share would hide them.
require_free_path() {
  in_folder=./${1#"$root"/project/}
  if [ "$in_folder" = "./$1" ] || ! has_files "$in_folder"; then
    is_attached "$1" && return
    has_files "$1" || mountpoint -q "$1" || return 0
  fi
  echo "$1"
  exit 68
}

block() {
  [ ! -L "$1" ] || [ "$(readlink "$1")" != $nowhere ] || rm "$1"
  [ ! -d "$1" ] || find "$1" -xdev -depth \( -type d -empty -o -lname $nowhere \) -delete
  mkdir -p "${1%/*}/"
  ln -sT $nowhere "$1"
  grep -qxF -- "$1" $state/blocked || printf '%s\n' "$1" >>$state/blocked
}

unblock() { [ "$(readlink "$1")" != $nowhere ] || rm "$1"; }

# Succeeds if the path $1 has yet to be attached, and the shares after it are mounted. If they are not, blocks the path.
can_attach() {
  path=$1
  shift
  ! is_attached "$path" || return 1
  for key; do
    is_mounted "$key" || { block "$path" || exit 1; return 1; }
  done
}

# Mounts the directory $2 at the path $1.
attach() {
  ! is_attached "$1" || return 0
  # The directory also tells `app-compose` to refuse an older agent.
  mkdir -p $root/paths
  unblock "$1"
  mkdir -p "$1"
  # Mounts below the path must not show up on the data disk too.
  mount --bind --make-private --make-shared "$2" "$1"
  printf '%s\n' "$1" >>$state/attached
}

# Keeps the path $1 on the data disk, unless the guest has files there or the user has mounted something.
attach_disk() {
  if [ ! -d "$root/paths$1" ] && { has_files "$1" || is_users_mount "$1"; }; then return 0; fi
  mkdir -p "$root/paths$1"
  attach "$1" "$root/paths$1"
}

# Also looks at fstab, whose entries may not be mounted yet.
is_users_mount() {
  { findmnt -rno TARGET; findmnt --fstab -rno TARGET || true; } | grep -vxF -f $state/attached -e / -e $root |
    path=$1/ awk 'index(ENVIRON["path"], $0 "/") == 1 || index($0 "/", ENVIRON["path"]) == 1 { found = 1 } END { exit !found }'
}

# Succeeds once the device $1, or the link $2 that stands for it, exists.
await_device() {
  for _ in $(seq 30); do
    [ ! -e "$1" ] && [ ! -e "$2" ] || return 0
    sleep 1
  done
  return 1
}

require_device() { await_device "$@" || { echo "$1" && exit 66; }; }

try_device() { await_device "$@" || true; }

# Lets connections from the pool network reach the port $2 of 127.0.0.1, by the protocol $1. The other interfaces, which
# may be on the LAN, do not get there. The host has checked that the first interface is the pool's.
route_port() {
  interface=$(grep -H . /sys/class/net/e*/ifindex | sort -t : -k 2 -n | head -n 1 | cut -d / -f 5)
  echo 1 >"/proc/sys/net/ipv4/conf/$interface/route_localnet"
  if [ ! -e $state/routed ]; then
    iptables -w -t nat -N MILLPOND
    iptables -w -t nat -I PREROUTING -m addrtype --dst-type LOCAL -j MILLPOND
    # route_localnet would also admit packets that are addressed to 127.0.0.1 themselves.
    iptables -w -t raw -I PREROUTING ! -i lo -d 127.0.0.0/8 -j DROP
    touch $state/routed
  fi

  set -- -i "$interface" -p "$1" --dport "$2" -j DNAT --to-destination 127.0.0.1
  iptables -w -t nat -C MILLPOND "$@" 2>/dev/null || iptables -w -t nat -A MILLPOND "$@"
}

# The commands.

# Before a deployment changes anything, in a directory with the project's files.
check() {
  each_share_path require_free_path
  each_share require_share
}

check_devices() { each_device require_device; }

# Before Docker starts. It never waits for the network.
prepare() {
  attach_paths
  route_ports || echo 'the ports on 127.0.0.1 cannot be reached'
}

# After Docker has started. Starts the containers, and again whenever a share arrives.
serve() {
  each_device try_device
  started=never
  while true; do
    is_complete=true
    each_share try_share
    attach_paths

    if [ "$(cat $state/attached)" != "$started" ]; then
      started=$(cat $state/attached)
      app-compose start || true
    fi
    ! $is_complete || return 0
    sleep 10
  done
}

# Before a deployment starts the containers.
activate() {
  each_share require_share
  attach_paths
  route_ports

  each_share keep_share >$state/kept
  cut -d ' ' -f 2 /proc/self/mounts | grep "^$state/" | grep -vxF -f $state/kept | while read -r unused; do
    umount -lc "$unused"
    rm -f "$unused.login"
  done
}

# Before another project takes this one's place.
release() {
  tac $state/attached | while IFS= read -r path; do umount -lc -- "$path" || true; done
  while IFS= read -r path; do unblock "$path"; done <$state/blocked
  : >$state/attached
  : >$state/blocked
  [ ! -e $state/routed ] || iptables -w -t nat -F MILLPOND
}

list_unavailable() {
  each_share report_share
  wait
}
