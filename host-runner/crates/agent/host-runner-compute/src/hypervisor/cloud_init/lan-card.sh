#cloud-boothook
#!/bin/sh
# Enables DHCP on a LAN interface added after the first boot, because cloud-init configures interfaces only on first boot.
# NetworkManager does this automatically. The guest's own configuration for the interface takes precedence.
for card in /sys/class/net/*; do
  [ "$(cat "$card/address")" = @MAC@ ] && [ "$(cat "$card/operstate")" = down ] || continue
  if systemctl -q is-active systemd-networkd 2> /dev/null; then
    mkdir -p /run/systemd/network
    printf '[Match]\nMACAddress=@MAC@\n[Link]\nRequiredForOnline=no\n[Network]\nDHCP=ipv4\n[DHCPv4]\nClientIdentifier=mac\n' > /run/systemd/network/99-millpond-lan.network
    # D-Bus is not running yet, so a reload cannot be requested.
    systemctl --no-block restart systemd-networkd
  fi
done
