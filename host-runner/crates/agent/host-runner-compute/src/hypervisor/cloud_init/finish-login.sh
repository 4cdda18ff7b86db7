#!/bin/sh
# Applies the guest-specific login settings. Runs once, after cloud-init has created the user.
user=@USER@
field() { awk -F : -v user=$user -v field=$1 '$1 == user { print $field }' /etc/passwd; }
[ -n "$(field 1)" ] || exit 0

# An image derived from Alpine has no bash, regardless of its name.
if [ "$(field 7)" = /bin/bash ] && [ ! -x /bin/bash ]; then
  sed -i "/^$user:/s|/bin/bash\$|/bin/sh|" /etc/passwd
fi

# Alpine has doas instead of sudo. The last matching rule wins.
if command -v doas > /dev/null; then
  rules=/etc/doas.conf
  [ ! -d /etc/doas.d ] || rules=/etc/doas.d/zz-millpond.conf
  grep -qsx "permit nopass $user" $rules || (umask 077 && echo "permit nopass $user" >> $rules)
fi

# If the user-data lists keys for the same user, cloud-init installs only those.
keys=$(field 6)/.ssh/authorized_keys
if [ -f "$keys" ]; then
  missing=$(awk 'function blob(at) { for (at = 1; at <= NF; at++) if ($at ~ /^AAAA/) return $at }
                 FILENAME == ARGV[1] { installed[blob()]; next }
                 !(blob() in installed)' "$keys" /run/millpond-keys)
  [ -z "$missing" ] || printf '%s\n' "$missing" >> "$keys"
fi
exit 0
