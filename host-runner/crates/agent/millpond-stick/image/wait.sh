#!/bin/sh
# Runs the stick's program, on the stick and then on the installed host. Once that is in a pool, leaves nothing of it.
set -eu
home=$(dirname "$0") medium=/run/live/medium ssh_key=/etc/ssh/ssh_host_ed25519_key

if mountpoint --quiet $medium; then
  # The initramfs has made every disk read-only. From here on, only the installer would write to one.
  lsblk --noheadings --list --paths --exclude 7,11 --output NAME | xargs --no-run-if-empty --max-args=1 blockdev --setrw || true
  [ -e $ssh_key ] || ssh-keygen -q -t ed25519 -N '' -C '' -f $ssh_key
  exec "$home/millpond-stick" --home "$home" --medium $medium
fi

"$home/millpond-stick" --home "$home"

# Whoever has typed the words was root here, and may have no other way to allow a rolling update. The first host has nobody to trust.
millpondctl update trust --yes >/dev/null 2>&1 || true

systemctl --quiet disable --no-reload millpond-stick.service
rm -r "$home"
sync
systemctl start --no-block getty@tty1.service
