#!/bin/sh
# Gives the interface at position $1, counted from 1, the address $2 and optionally the gateway $3.
configure() {
	# shellcheck disable=SC2012 # The kernel's names are plain.
	path=$(ls -d /sys/bus/pci/devices/*/net/* /sys/bus/pci/devices/*/virtio*/net/* 2>/dev/null | sort | sed -n "$1p")
	name=${path##*/}

	# systemd-networkd removes the addresses that it does not know whenever a cable is pulled.
	if systemctl -q is-active systemd-networkd 2>/dev/null; then
		mkdir -p /run/systemd/network
		printf '[Match]\nName=%s\n[Network]\nAddress=%s\n%s\n' "$name" "$2" "${3:+Gateway=$3}" \
			>"/run/systemd/network/05-lab-$name.network"
		networkctl reload
		return
	fi

	nmcli device set "$name" managed no 2>/dev/null
	ip link set "$name" up
	ip address add "$2" dev "$name"
	[ -z "$3" ] || ip route add default via "$3"
}
