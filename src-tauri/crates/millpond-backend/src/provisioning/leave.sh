#!/bin/sh
# Uninstalls the agent and its supporting files from this host. Running guests are not affected.
#
#   leave.sh DELETE
#
#   DELETE   yes: also delete the instances, their disks and the images
#
# Reports the result on lines that start with "millpond".
set -u
# The sudo password may still be on stdin.
exec </dev/null
trap '' HUP PIPE
delete=$1
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH
LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
export PATH LC_ALL DEBIAN_FRONTEND NEEDRESTART_SUSPEND
folder=$(dirname "$0")
log=$folder/log

tell() { printf 'millpond %s\n' "$*" 2>/dev/null || :; }
has() { command -v "$1" >/dev/null 2>&1; }
try() { "$@" >>"$log" 2>&1; }
fail() {
  tail -n 12 "$log" | sed 's/^/millpond said /'
  tell "failed $1"
  rm -rf "$folder"
  exit 1
}
: >"$log"

# Stops this user's agent processes. Skips agents in containers, which are also visible.
end_agents() {
  for process in /proc/[0-9]*; do
    program=$(readlink "$process/exe") || continue
    case ${program% (deleted)} in */host-runner) ;; *) continue ;; esac
    [ -O "$process" ] && [ "$(readlink "$process/ns/mnt")" = "$(readlink /proc/self/ns/mnt)" ] || continue
    try kill "${process#/proc/}"
    tries=0
    while [ -d "$process" ] && [ "$tries" -lt 200 ]; do
      tries=$((tries + 1))
      sleep 0.1
    done
  done
}

# Stops the agent's helper daemons, each identified by the PID in its lock file.
end_helpers() {
  for lock in "$1/services/haproxy.lock" "$1/services/keepalived.lock" "$2/store/lock"; do
    process=$(cat "$lock" 2>/dev/null) || continue
    case $(readlink "/proc/${process:-none}/exe") in */haproxy | */keepalived | */etcd) try kill "$process" ;; esac
  done
}

# Removes the pool membership. A later agent can reuse the remaining state.
clean_state() {
  try rm -rf "$1/pool.json" "$1/link.json" "$1/door.json" "$1/services.json" "$1/store" || fail write
  [ "$delete" != yes ] || try rm -rf "$1" || fail write
}

# Removes the cluster network interface. Keeps the firewall table while running instances need it.
end_links() {
  try ip link delete dev pond-link || :
  for interface in /sys/class/net/pond*; do [ ! -e "$interface" ] || return 0; done
  try nft delete table inet millpond || :
}

if [ "$(id -u)" -ne 0 ]; then
  XDG_RUNTIME_DIR=${XDG_RUNTIME_DIR:-/run/user/$(id -u)}
  export XDG_RUNTIME_DIR
  ! has systemctl || try systemctl --user disable --now host-runner.service
  end_agents
  end_helpers "$XDG_RUNTIME_DIR/host-runner" "${XDG_STATE_HOME:-$HOME/.local/state}/millpond"
  try rm -rf "$HOME/.local/share/host-runner" "$HOME/.local/bin/host-runner" "$HOME/.local/bin/millpondctl" \
    "$HOME/.config/systemd/user/host-runner.service" || fail write
  clean_state "${XDG_STATE_HOME:-$HOME/.local/state}/millpond"
  tell done
  rm -rf "$folder"
  exit 0
fi

[ ! -d /run/systemd/system ] || try systemctl disable --now host-runner.service
end_helpers /run/host-runner /var/lib/millpond
if has dpkg-query && dpkg-query -W millpond-agent >/dev/null 2>&1; then
  try apt-get -q -y -o DPkg::Lock::Timeout=600 purge millpond-agent || try dpkg --purge millpond-agent || fail package
fi
end_agents
end_links
for link in /usr/local/bin/host-runner /usr/local/bin/millpondctl; do
  case $(readlink "$link") in /opt/millpond/*) try rm -f "$link" ;; esac
done
try rm -rf /opt/millpond /etc/systemd/system/host-runner.service /etc/systemd/system/host-runner-guests.service \
  /etc/systemd/system/host-runner.service.d /usr/bin/host-runner /usr/bin/microvm /usr/bin/millpond-init /usr/bin/millpond-web \
  /var/lib/millpond-web /var/lib/private/millpond-web /var/log/host-runner.log || fail write
[ ! -d /run/systemd/system ] || try systemctl daemon-reload
# Running guests still need their sockets and their user.
if [ -z "$(ls /run/host-runner/instances 2>/dev/null)" ]; then
  [ ! -d /run/systemd/system ] || try systemctl kill host-runner-guests.service
  try rm -rf /run/host-runner
  try userdel millpond-guest
fi
try groupdel millpond
clean_state /var/lib/millpond
tell done
rm -rf "$folder"
