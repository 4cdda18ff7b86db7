#!/bin/sh
# Installs and starts the agent on this host. Idempotent; continues if the SSH connection drops.
#
#   install.sh METHOD FILE SHA256 VERSION LOGIN MEMORY PACKAGE…
#
#   METHOD   package: install the Debian package FILE · folder: unpack the archive FILE into /opt/millpond
#            home: unpack it for this user only · start: start the installed agent
#   LOGIN    the user who is granted access to the agent
#   MEMORY   allocatable memory for instances, in MiB; 0 selects the agent's default, - keeps the setting, and
#            witness makes the host one that runs no instances
#   PACKAGE  system packages needed to run guests
#
# Reports progress on lines that start with "millpond".
set -u
# The sudo password may still be on stdin.
exec </dev/null
trap '' HUP PIPE
way=$1 file=$2 digest=$3 version=$4 login=$5 offer=$6
shift 6
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH
LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
export PATH LC_ALL DEBIAN_FRONTEND NEEDRESTART_SUSPEND
folder=$(dirname "$file")
log=$folder/log

tell() { printf 'millpond %s\n' "$*" 2>/dev/null || :; }
has() { command -v "$1" >/dev/null 2>&1; }
end() {
  rm -rf "$folder"
  exit "$1"
}
fail() {
  ! grep -q 'No space left' "$log" || set -- disk_full
  tail -n 12 "$log" | sed 's/^/millpond said /'
  tell "failed $1"
  end 1
}
try() { "$@" >>"$log" 2>&1; }

: >"$log" || { tell 'failed disk_full'; exit 1; }
if [ "$way" != start ]; then
  found=$(sha256sum "$file")
  [ "${found%% *}" = "$digest" ] || fail digest
fi

# Runs apt-get and reports its progress. Waits for the dpkg lock, and never removes a package to resolve a conflict.
apt() {
  {
    apt-get -q -y --no-install-recommends --no-remove -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold \
      -o APT::Status-Fd=3 "$@" 3>&1 >>"$log" 2>&1
    echo "end:$?"
  } | {
    status=1
    while IFS=: read -r kind name percent _; do
      case $kind in
        end) status=$name ;;
        dlstatus | pmstatus) tell "percent ${percent%%.*}" ;;
      esac
    done
    exit "$status"
  }
}

# Updates the package lists. Waits if an automatic update holds the lock, as it may just after boot.
refresh_lists() {
  tries=0
  until apt update; do
    tail -n 3 "$log" | grep -q 'Could not get lock' && [ "$tries" -lt 30 ] || return 1
    tries=$((tries + 1))
    sleep 5
  done
}

# Installs packages one at a time, so that an unavailable or conflicting one does not block the rest.
install_packages() {
  for package in "$@"; do apt install "$package" || lacking="$lacking $package"; done
}

dnf_install() { try dnf -y --setopt=install_weak_deps=False install "$@"; }

if [ $# -gt 0 ]; then
  tell 'step packages'
  lacking=
  if ! { has apt-get && has dpkg; }; then
    # RHEL and its derivatives lack some of the packages, and one unknown name fails the whole command.
    dnf_install "$@" || for package in "$@"; do dnf_install "$package" || lacking="$lacking $package"; done
  elif ! apt install "$@"; then
    # The package lists may be missing or stale.
    refresh_lists
    apt install "$@" || install_packages "$@"
  fi
  # The agent reports anything still missing, with the remedy.
  [ -z "$lacking" ] || tell "lacks$lacking"
fi

# The agent's files, their base directory, and the directory of the instance database.
if [ "$way" = home ]; then
  base=$HOME
  programs='.local/share/host-runner/current .local/bin/host-runner .config/systemd/user/host-runner.service'
  state=${XDG_STATE_HOME:-$HOME/.local/state}/millpond
else
  base=/
  programs='usr/bin/host-runner usr/bin/microvm usr/bin/millpond-init usr/bin/millpond-web usr/lib/systemd/system/host-runner.service usr/lib/systemd/system/host-runner-guests.service
    etc/systemd/system/host-runner.service etc/systemd/system/host-runner-guests.service opt/millpond/current'
  state=/var/lib/millpond
fi

# Backs up the installed agent for a rollback.
keep() {
  : >"$folder/began"
  present=
  for program in $programs; do
    if [ -e "$base/$program" ]; then present="$present $program"; fi
  done
  # shellcheck disable=SC2086 # a list of files
  [ -z "$present" ] || try tar -cf "$folder/before.tar" -C "$base" $present || fail write
}

# put DIR: unpacks the archive and makes it the current version. A version directory is either complete or absent.
put() {
  place=$1
  try mkdir -p "$place" && try rm -rf "$place/.new" && try mkdir "$place/.new" && try tar -xzof "$file" -C "$place/.new" || fail write
  try rm -rf "${place:?}/$version" && try mv "$place/.new" "$place/$version" || fail write
  try ln -sfn "$version" "$place/current" || fail write
}

# Lists this user's agent processes, which must be stopped explicitly without systemd. Skips agents in containers, which are also visible.
own_agents() {
  for process in /proc/[0-9]*; do
    program=$(readlink "$process/exe") || continue
    case ${program% (deleted)} in
      */host-runner) [ ! -O "$process" ] || [ "$(readlink "$process/ns/mnt")" != "$(readlink /proc/self/ns/mnt)" ] || echo "${process#/proc/}" ;;
    esac
  done
}

# Succeeds if an agent responds.
answers() {
  printf 'GET /v1/host HTTP/1.0\r\nHost: host\r\n\r\n' | host-runner connect 2>/dev/null | head -n 1 | grep -q ' 200 '
}

# Starts the agent without systemd, replacing any running agent. Guests keep running.
start_alone() {
  for process in $(own_agents); do
    try kill "$process"
    tries=0
    while [ -d "/proc/$process" ] && [ "$tries" -lt 200 ]; do
      tries=$((tries + 1))
      sleep 0.1
    done
  done
  setsid host-runner serve >>"$1" 2>&1 &
}

start_agent() {
  if [ "$way" != home ]; then
    if [ -d /run/systemd/system ]; then
      try systemctl daemon-reload
      try systemctl enable host-runner.service
      try systemctl restart host-runner.service
    else
      start_alone /var/log/host-runner.log
    fi
    return
  fi
  PATH=$HOME/.local/bin:$PATH
  XDG_RUNTIME_DIR=${XDG_RUNTIME_DIR:-/run/user/$(id -u)}
  export XDG_RUNTIME_DIR
  # Keep guests running after logout.
  ! has loginctl || try loginctl enable-linger
  if [ -d "$XDG_RUNTIME_DIR" ] && has systemctl && systemctl --user show-environment >/dev/null 2>&1; then
    try systemctl --user daemon-reload
    try systemctl --user enable host-runner.service
    try systemctl --user restart host-runner.service
  else
    [ -d "$XDG_RUNTIME_DIR" ] || unset XDG_RUNTIME_DIR
    start_alone "$HOME/.local/share/host-runner/agent.log"
  fi
}

# Ten seconds is enough even for an agent with a large instance database.
wait_for_answer() {
  tries=0
  until answers; do
    tries=$((tries + 1))
    [ "$tries" -le 50 ] || return 1
    sleep 0.2
  done
}

# Restores the previous agent and its instance database. This is safe because the new agent never responded, so it accepted no change.
go_back() {
  ! has journalctl || journalctl -q -u host-runner.service -n 12 -o cat >>"$log" 2>/dev/null
  [ -e "$folder/before.tar" ] || fail start
  [ "$way" = home ] || [ ! -d /run/systemd/system ] || try systemctl stop host-runner.service
  ledger=$state/ledger.sqlite
  copy=$(find "$state" -maxdepth 1 -name 'ledger.sqlite.schema-*' -newer "$folder/began" | sort | tail -n 1)
  if [ -n "$copy" ] && try cp -p "$copy" "$ledger.back"; then
    try rm -f "$ledger-wal" "$ledger-shm"
    try mv "$ledger.back" "$ledger"
  fi
  try tar -xf "$folder/before.tar" -C "$base" --unlink-first
  start_agent
  wait_for_answer || fail start
  fail went_back
}

tell 'step agent'
[ "$way" = start ] || keep
others=/etc/systemd/system/host-runner.service.d/offer.conf
if [ "$offer" = witness ]; then
  try mkdir -p -m 700 "$state" && try touch "$state/witness" || fail write
elif [ "$way" = home ] || [ "$offer" = - ]; then
  :
elif [ "$offer" -eq 0 ]; then
  rm -f "$others"
else
  mkdir -p "$(dirname "$others")" &&
    printf '# Excludes the memory of other VMs on this host.\n[Service]\nEnvironment=HOST_RUNNER_OFFER_MEMORY_MIB=%s\n' "$offer" \
      >"$others" || fail write
fi
case $way in
  package) apt install --reinstall --allow-downgrades "$file" || try dpkg -i "$file" || fail package ;;
  folder)
    put /opt/millpond
    ! has restorecon || try restorecon -R /opt/millpond
    getent group millpond >/dev/null || try groupadd --system millpond || fail group
    getent passwd millpond-guest >/dev/null ||
      try useradd --system --no-create-home --home-dir /nonexistent --shell /sbin/nologin millpond-guest || fail group
    [ -e /usr/local/bin/host-runner ] || try ln -s /opt/millpond/current/bin/host-runner /usr/local/bin/host-runner
    [ -e /usr/local/bin/millpondctl ] || try ln -s /opt/millpond/current/bin/host-runner /usr/local/bin/millpondctl
    [ ! -d /run/systemd/system ] ||
      try cp /opt/millpond/current/host-runner.service /opt/millpond/current/host-runner-guests.service /etc/systemd/system/ || fail write
    ;;
  home)
    put "$HOME/.local/share/host-runner"
    try mkdir -p "$HOME/.local/bin" "$HOME/.config/systemd/user" || fail write
    try ln -sfn "$HOME/.local/share/host-runner/current/bin/host-runner" "$HOME/.local/bin/host-runner" || fail write
    try ln -sfn host-runner "$HOME/.local/bin/millpondctl" || fail write
    printf '%s\n' '[Unit]' 'Description=Millpond agent of this user' '[Service]' 'ExecStart=%h/.local/bin/host-runner serve' 'Restart=always' \
      'RestartSec=1' 'KillMode=process' '[Install]' 'WantedBy=default.target' >"$HOME/.config/systemd/user/host-runner.service" || fail write
    ;;
esac

tell 'step start'
[ "$way" = home ] || [ "$login" = root ] || try gpasswd -a "$login" millpond || try usermod -aG millpond "$login" || fail group
start_agent
tell 'step check'
wait_for_answer || go_back
tell done
end 0
