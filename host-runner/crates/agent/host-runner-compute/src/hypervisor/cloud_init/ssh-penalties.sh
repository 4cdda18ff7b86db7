#cloud-boothook
#!/bin/sh
# Since OpenSSH 9.8, sshd refuses an address after a few failed logins. All clients of the virtual IP, of a load balancer
# and of an ingress gateway share one address, so one of them could lock out the rest. Runs at each boot, before sshd.
PATH=$PATH:/usr/sbin:/sbin
setting='PerSourcePenaltyExemptList @SOURCES@'
file=/etc/ssh/sshd_config.d/90-millpond-shared-addresses.conf
[ -d "${file%/*}" ] || exit 0

# The guest's own list takes precedence.
has_own_list() {
  for config in /etc/ssh/sshd_config "${file%/*}"/*.conf; do
    [ "$config" = "$file" ] || ! grep -qis '^[[:space:]]*PerSourcePenaltyExemptList' "$config" || return 0
  done
  return 1
}

# An older sshd would not start with the setting. Unlike -t, -G needs no host keys, which the first boot has yet to create.
if has_own_list || ! sshd -G -f /dev/null -o "$setting" > /dev/null 2>&1; then
  rm -f "$file"
elif ! grep -qsxF "$setting" "$file"; then
  # After a power cut, sshd must not find half a line.
  printf '# Written by Millpond at each boot, unless another file has this setting.\n%s\n' "$setting" > "$file.new" &&
    sync "$file.new" && mv "$file.new" "$file"
fi
exit 0
