#!/bin/sh
# Keeps the stick's initramfs from writing to any disk while live-boot looks for the stick. Even a read-only mount would
# replay a journal, and assembling a mirror would update its metadata.
set -eu
[ "${1:-}" != prereqs ] || exit 0
# shellcheck source=/dev/null
. /usr/share/initramfs-tools/hook-functions

rules=$DESTDIR/usr/lib/udev/rules.d
rm -f "$rules"/*-md-*.rules
copy_exec /usr/sbin/blockdev /usr/lib/millpond/blockdev
echo 'ACTION=="add", SUBSYSTEM=="block", KERNEL!="loop*", RUN+="/usr/lib/millpond/blockdev --setro /dev/%k"' \
  >"$rules/01-read-only.rules"

# Another live system on a disk is not this stick.
echo "$MEDIUM_ID" >"$DESTDIR/conf/uuid.conf"
