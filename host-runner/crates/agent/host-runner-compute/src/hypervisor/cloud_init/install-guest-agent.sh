#!/bin/sh
# Installs qemu-guest-agent, which freezes file systems for consistent snapshots and backups.
# A guest without a package mirror must still finish its first boot: downloads time out, and failures are ignored.
# The installation has no timeout, because killing it would damage the package database.
grep -qsx org.qemu.guest_agent.0 /sys/class/virtio-ports/*/name || exit 0

install_agent() {
  if command -v apt-get > /dev/null; then
    export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
    set -- -qy --no-install-recommends -o Acquire::Retries=0 -o Acquire::http::Timeout=10 -o DPkg::Lock::Timeout=60
    timeout 90 apt-get "$@" update
    timeout 90 apt-get "$@" --download-only install qemu-guest-agent && apt-get "$@" --no-download install qemu-guest-agent
  elif command -v dnf > /dev/null; then
    timeout 180 dnf -qy install --downloadonly qemu-guest-agent && dnf -qy install qemu-guest-agent
  elif command -v apk > /dev/null; then
    timeout 90 apk update && apk add qemu-guest-agent
  else
    return 1
  fi
}

if ! command -v qemu-ga > /dev/null && ! install_agent < /dev/null; then
  echo "qemu-guest-agent could not be installed; snapshots are crash-consistent until it is"
elif command -v rc-update > /dev/null; then
  rc-update add qemu-guest-agent default && rc-service qemu-guest-agent start
else
  systemctl --no-block start qemu-guest-agent
fi
exit 0
