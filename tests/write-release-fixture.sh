#!/usr/bin/env bash
# Has the programs of a release build a small pool, and saves what they have stored as test inputs. Needs root.
#
#   tests/write-release-fixture.sh [DIR]
#
# DIR has the release's `host-runner` and `millpond-dev-server`; the default is target/debug. The script writes:
#
#   host-runner/tests/inputs/release-VERSION.tar.xz
#     atlas/, boreas/   The state directories of the two hosts
#     srv/              Their /srv: a storage, a shared folder, and the backups with `pool.age`
#     reported/         What the agents answered just before they stopped
#     secrets/          The recovery key, and the secrets and certificates that the pool was given
#   src-tauri/tests/inputs/release-VERSION.sqlite
#
# The modules `release_fixtures` of the agent's and the desktop's tests expect what is put in here. When a release
# stores something new, add it under `is_at_least`. All keys are made for this run, and protect nothing.
set -euo pipefail

readonly -A ADDRESSES=([atlas]=192.168.77.1 [boreas]=192.168.77.2)
readonly TIMEOUT_S=90
# The pool lives in the past, so that its schedules and expiry dates are overdue in every run of the tests, and not only
# from some day on.
readonly CLOCK_OFFSET=-730d

fail() { echo "$*" >&2 && exit 1; }
is_at_least() { printf '%s\n' "$1" "$version" | sort --version-sort --check=quiet; }

# Repeats a command until it succeeds.
await() {
  local deadline=$((SECONDS + TIMEOUT_S))
  until "$@" > /dev/null 2>&1; do
    ((SECONDS < deadline)) || fail "timed out waiting for: $*"
    sleep 0.5
  done
}

# --- Hosts

declare -A holders agents

on() { nsenter --target "${holders[$1]}" --mount --net --uts --wd="$work" "${@:2}"; }
ctl_on() { echo "$1: ${*:2}" >&2 && on "$1" host-runner "${@:2}"; }
ctl() { ctl_on atlas "$@"; }
get() { on "$1" curl -fsS --unix-socket /run/host-runner/api.sock -H 'Millpond-Api: 2' "http://host/v1/$2"; }
reports() { get "$1" "$2" | jq --exit-status --raw-output "$3"; }

# Hides this computer's files, so that none of its paths, keys or settings gets into the fixture.
isolate() {
  mount -t tmpfs -o mode=755 tmpfs /usr/local/bin
  cp "$programs/host-runner" "$programs/millpond-dev-server" /usr/local/bin
  mkdir -p "$work"/{atlas,boreas,desktop,reported,secrets} "$work"/srv/{backups,backups-boreas,offsite,storage,media}
  mount --bind "$work/srv" /srv
  mount -t tmpfs -o mode=700 tmpfs /root
  # This computer's mail server must not get the pool's notifications.
  [ ! -e /usr/sbin/sendmail ] || mount --bind /bin/true /usr/sbin/sendmail
  # Without KVM, the instances get a CPU model that every computer can run.
  [ ! -e /dev/kvm ] || mount --bind /dev/null /dev/kvm

  # libfaketime does not reach Go programs, so restic is told the time. `restic init` chooses a key derivation that takes
  # half a second at its current speed. Slowing it down spares the tests that time in every command.
  cat > /usr/local/bin/restic <<'END'
#!/bin/sh
case $1 in
  backup) shift; set -- backup --time "$(date '+%F %T')" "$@" ;;
  init) while kill -STOP $$; do sleep .2; kill -CONT $$; sleep .02; done > /dev/null 2>&1 & ;;
esac
exec /usr/bin/restic "$@"
END
  chmod +x /usr/local/bin/restic

  mkdir /root/.ssh
  ssh-keygen -q -t ed25519 -N '' -C root@atlas -f /root/.ssh/id_ed25519
  ssh-keygen -q -t ed25519 -N '' -C boreas -f "$work/ssh_host_key"
  cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
  echo "${ADDRESSES[boreas]} $(cat "$work/ssh_host_key.pub")" > /root/.ssh/known_hosts
}

create_host() {
  local host=$1
  unshare --mount --net --uts sh -c ": > $work/$host.ready; exec sleep infinity" &
  holders[$host]=$!
  await test -e "$work/$host.ready"

  # With a boot ID of its own, the host has been rebooted for every test, also for one on this computer.
  cat /proc/sys/kernel/random/uuid > "$work/$host.boot-id"
  on "$host" sh -ec "
    hostname $host
    mount -t sysfs sysfs /sys
    mount --bind $work/$host.boot-id /proc/sys/kernel/random/boot_id
    mount -t tmpfs -o mode=755 tmpfs /run
    mount -t tmpfs -o mode=755 tmpfs /var/lib
    mkdir /run/sshd /var/lib/millpond
    mount --bind $work/$host /var/lib/millpond
    ip link set lo up"
}

start_hosts() {
  create_host atlas
  create_host boreas
  ip link add eth0 netns "${holders[atlas]}" type veth peer name eth0 netns "${holders[boreas]}"
  on boreas /usr/sbin/sshd -f /dev/null -h "$work/ssh_host_key" -o 'Subsystem sftp internal-sftp'

  LD_PRELOAD=$(compgen -G '/usr/lib*/*/faketime/libfaketimeMT.so.1') || fail 'libfaketime is missing; run: make setup'
  export LD_PRELOAD FAKETIME=$CLOCK_OFFSET FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1

  local host
  for host in atlas boreas; do
    on "$host" ip address add "${ADDRESSES[$host]}/24" dev eth0
    on "$host" ip link set eth0 up
    nsenter --target "${holders[$host]}" --mount --net --uts host-runner serve > "$work/$host.log" 2>&1 &
    agents[$host]=$!
    await get "$host" host
  done

  ctl pool network join
  ctl host add "root@${ADDRESSES[boreas]}" --wait
  ctl host set boreas --site cellar
}

# --- What the pool stores

# Makes a certificate for the DNS name $2, and saves it with its key as secrets/$1.pem.
make_certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj "/CN=$2" \
    -addext "subjectAltName=DNS:$2" -addext basicConstraints=CA:FALSE -keyout key.pem -out certificate.pem 2> /dev/null
  cat certificate.pem key.pem > "secrets/$1.pem"
}

instance_id() { reports atlas instances ".[] | select(.spec.name == \"$1\") | .id"; }

# Stands in for a guest: fills 64 KiB of the disk $1 of a stopped instance with the byte $3, from the offset $2.
write_disk() { qemu-io -f qcow2 -c "write -q -P $3 $2 64k" "$1"; }

add_access() {
  ctl user add ada --role admin --display-name '艾达 Lovelace' > secrets/user-ada.txt
  ctl user add bob --role owner --class 7b --until 2099-06-30 --instances 3 --vcpus 4 --memory 2GiB --disk 10GiB \
    --snapshots 5 > secrets/user-bob.txt
  ctl token create ci --permissions read,power --group shop --days 0 > secrets/token-ci.txt
  ctl token create monitor --permissions read --days 0 > secrets/token-monitor.txt
}

add_instances() {
  # 1 MiB of the byte 0x11, whose boot sector halts the CPU.
  head -c 1M /dev/zero | tr '\0' '\021' > base.raw
  printf '\xfa\xf4\xeb\xfd' | dd of=base.raw conv=notrunc status=none
  printf '\x55\xaa' | dd of=base.raw bs=1 seek=510 conv=notrunc status=none
  ctl image import --name base --title 'Base disk' --disk base.raw --format raw --memory-min-mib 64
  ctl_on boreas image import --name mailer --disk base.raw --format raw --memory-min-mib 64
  ctl storage add folder /srv/storage --name bulk
  ctl folder add media /srv/media

  local bobs_group
  bobs_group=$(reports atlas users '.[].user | select(.spec.name == "bob") | .group')

  # The first start fixes an instance's virtual hardware.
  local size=(--memory 64MiB --disk 2MiB --hypervisor qemu)
  ctl instance create web --image base "${size[@]}" --vcpus 2 --group shop --port 8080:80 --port 5353:53/udp --open
  ctl instance create db --image base "${size[@]}" --group shop --port 15432:5432
  ctl instance stop web db --force
  ctl instance create bob-1 --image base "${size[@]}" --stopped --group "$bobs_group"
  ctl instance create scrap --image base "${size[@]}" --stopped
  ctl instance delete scrap --wait
  ctl_on boreas instance create mail --image mailer "${size[@]}" --stopped

  ctl instance edit web --add-disk 1MiB --storage bulk
  ctl instance edit web --note '前台 shop front' --start-priority 70 --start-delay 5
  ctl hardware set db disks.0.bus=sata
  if is_at_least 0.3.0; then
    ctl instance edit web --tag prod --tag eu --description 'Serves the shop.'
  fi

  ctl firewall add web in accept --protocol tcp --ports 80,8000-8100 --cidr 192.168.77.0/24 --comment 'from the LAN'
  ctl firewall add web out reject --protocol udp --disabled
  ctl firewall policy web --inbound drop
  ctl firewall add bob-1 out drop --protocol tcp --ports 25
  ctl firewall add group:shop in accept --protocol tcp --ports 5432 --peer-group shop

  local web db
  web=$(instance_id web)
  db=$(instance_id db)
  write_disk "atlas/instances/$web/disk.qcow2" 128k 0x21
  ctl snapshot create web before-update
  write_disk "atlas/instances/$web/disk.qcow2" 160k 0x22
  write_disk "$(compgen -G "srv/storage/millpond/instances/$web-*")/disk-2.qcow2" 0 0x23

  write_disk "atlas/instances/$db/disk.qcow2" 1M 0x31
  ctl snapshot-schedule set db --at 03:30 --time-zone Europe/Berlin --days mon,thu --keep 3
  await reports atlas "instances/$db" '.snapshots != []'
  write_disk "atlas/instances/$db/disk.qcow2" 1056k 0x32
  ctl replication enable db --to boreas --every-minutes 60 --wait
}

add_service() {
  make_certificate service shop.example.com
  ctl service create shop --like db --port 8443 --member-port 80 --check-path /health --sticky --min 0 --max 2 \
    --requests-per-s 50 --idle-s 600
  ctl service tls shop --certificate secrets/service.pem
}

add_settings() {
  # Each host has a default target of its own.
  echo 'https://hooks.example.com/atlas' | ctl pool notifications set --on atlas --webhook-file -
  ctl pool notifications set --on boreas --email cellar@example.com
  ctl prometheus enable --port 9777
  ctl pool set --auto-rebalance on
  ctl update trust --yes

  if is_at_least 0.3.0; then
    # The console gets a self-signed certificate, which stays stored beside the uploaded one.
    ctl web-console enable --port 4443 --domain pool.example.com --session-hours 8
    make_certificate console pool.example.com
    ctl certificate set web-console --file secrets/console.pem
    echo 'registry-password' | ctl registry set registry.example.com --user puller --password-file -
    ctl capacity thin bulk --ratio 150 --reserve 1GiB
  fi

  if is_at_least 0.4.0; then
    ctl pool notifications add --email pager@example.com --min-severity critical
    echo 'mail-password' | ctl pool notifications mail-server smtp.example.com --sender pool@example.com \
      --encryption starttls --user pool --password-file -
    echo 'proxy-password' | ctl proxy set http://proxy.example.com:3128 --user pool --password-file -
    ctl capacity memory-limit 1GiB
  fi
}

add_backups() {
  local key=(--key-file secrets/recovery-key.txt)
  ctl backup job set nightly --to /srv/backups --instance db --instance bob-1 --daily 5 --weekly 3 --monthly 2 \
    --at 01:15 --time-zone Asia/Shanghai "${key[@]}"
  ctl backup test schedule nightly --at 05:00 --time-zone UTC --days sun

  # A host's own settings. Those of boreas have another target than the job.
  ctl backup enable --to /srv/backups --instance web --every-hours 12 --daily 9 --weekly 2 --monthly 1 "${key[@]}"
  ctl_on boreas backup enable --to /srv/backups-boreas --instance mail --every-hours 48 --daily 4 --weekly 0 --monthly 0 \
    "${key[@]}"

  local fingerprint target
  fingerprint=$(ssh-keygen -l -f ssh_host_key.pub | cut -d ' ' -f 2)
  target=$(ctl backup target set-sftp vault --server "${ADDRESSES[boreas]}" --user root --path /srv/offsite \
    --fingerprint "$fingerprint" 2>&1)
  grep -oE '(ssh|ecdsa)-[^ ]+ AAAA[^ ]+' <<< "$target" >> /root/.ssh/authorized_keys
  ctl backup offsite set nightly --to vault --daily 2

  ctl backup job run nightly --wait
  await reports atlas backups '[.instances[] | select(.taken_at)] | length == 3'
  await reports boreas backups '[.instances[] | select(.taken_at)] | length == 1'
  if is_at_least 0.3.0; then
    ctl backup pin db
  fi
}

# --- The desktop app

desktop() {
  local request
  request=$(jq --null-input --arg name "$1" --argjson args "$2" --arg id "$(cat /proc/sys/kernel/random/uuid)" \
    '{request_id: $id, command: {name: $name, args: $args}}')
  echo "desktop: $1" >&2
  on atlas curl -sS --fail-with-body -H "Authorization: Bearer $desktop_token" --json "$request" \
    http://127.0.0.1:4170/api/call
}

use_desktop() {
  nsenter --target "${holders[atlas]}" --mount --net --uts \
    millpond-dev-server --data-dir "$work/desktop" > desktop.log 2>&1 &
  local server=$!
  await grep token= desktop.log
  desktop_token=$(sed -n 's/.*token=//p' desktop.log)

  local add_host=machine_add
  if is_at_least 0.3.0; then add_host=host_add; fi
  desktop "$add_host" '{"request": {
    "address": {"kind": "ssh", "host": "'"${ADDRESSES[boreas]}"'", "user": "root", "port": 22, "identity_file": null},
    "name": "boreas", "answers": {"accepted_fingerprints": [], "secrets": {}}}}' | jq --exit-status '.outcome == "added"'

  desktop template_save '{"title": "网站 server", "request": {"name_prefix": "site", "spec": {
    "name": "", "image": "base", "vcpus": 2, "memory_mib": 512, "disks": [{"size_mib": 64}],
    "ports": [{"guest": 443}]}}}' > /dev/null
  desktop settings_set '{"settings": {"theme": "dark", "language": "zh-CN", "placement": "pack", "view": "list",
    "console_text_px": 16, "screen_reader": false, "shelf_folded": true, "panel_folded": false, "zoom_percent": 125,
    "ssh_names": false, "source": null}}' > /dev/null

  # The app saves what it knows of the hosts in the background.
  await desktop_has 'SELECT count(*) = 2 FROM last_seen'
  await desktop_has 'SELECT count(*) >= 4 FROM whereabouts'
  kill "$server"
  wait "$server" || true
  sqlite3 desktop/millpond.sqlite 'PRAGMA wal_checkpoint(TRUNCATE)' > /dev/null
}

desktop_has() { [ "$(sqlite3 desktop/millpond.sqlite "$1")" = 1 ]; }

# --- Saving

# Saves each agent's answers, with which the tests compare those of today's agent.
record_answers() {
  local routes=(instances deleted-instances images storages pool users tokens services firewall-groups notifications
    metrics-listener backups backup-jobs backup-targets restore-test-schedules copies tasks)
  if is_at_least 0.3.0; then routes+=(web-console certificates records registries restore-points); fi
  if is_at_least 0.4.0; then routes+=(notifications/settings proxy instance-register); fi

  local host route
  for host in atlas boreas; do
    for route in "${routes[@]}"; do
      mkdir -p "$(dirname "reported/$host/$route")"
      get "$host" "$route" | jq . > "reported/$host/$route.json"
    done
  done
}

is_idle() { reports "$1" tasks 'all(.state != "running" and .state != "queued")'; }

write_pool() {
  cd "$work"
  isolate
  start_hosts

  add_access
  add_instances
  add_service
  add_settings
  use_desktop
  add_backups

  # Leave time for a round of gossip, and for `pool.age` to follow the last change.
  sleep 20
  await is_idle atlas
  await is_idle boreas
  record_answers

  kill "${agents[@]}"
  wait "${agents[@]}"
}

# This script runs itself in namespaces that have no network, and whose processes all end with it.
if [ "${1:-}" = --isolated ]; then
  programs=$2 work=$3 version=$4
  write_pool
  exit
fi

root=$(realpath "$(dirname "$0")/..")
programs=$(realpath "${1:-$root/target/debug}")
version=$("$programs/host-runner" --version | cut -d ' ' -f 2)
archive=$root/host-runner/tests/inputs/release-$version.tar.xz
[ ! -e "$archive" ] || fail "$archive exists; a release's fixture is written once"

work=$(mktemp -d /tmp/mp-XXXXXX)
env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root USER=root LANG=C.UTF-8 TZ=UTC \
  unshare --mount --net --pid --fork --kill-child --mount-proc bash "$0" --isolated "$programs" "$work" "$version" ||
  fail "cannot write the fixture; the logs are in $work"

# The POSIX format keeps the fractions of file times, from which an image has its date.
tar --create --xz --format=posix --sparse --sort=name --numeric-owner --exclude="*.sock" --file "$archive" \
  -C "$work" atlas boreas srv reported secrets
install -m 644 "$work/desktop/millpond.sqlite" "$root/src-tauri/tests/inputs/release-$version.sqlite"
rm -rf "$work"
du -h "$archive" "$root/src-tauri/tests/inputs/release-$version.sqlite"
