#cloud-boothook
#!/bin/sh
# Updates authorized_keys if the configured keys changed since the last boot. Keys added by other means are kept.
# Runs before sshd listens. On first boot the user does not exist yet, and cloud-init installs the keys.
before=/var/lib/cloud/millpond-keys now=/run/millpond-keys
cat > $now << 'END'
@KEYS@END
home=$(awk -F : '$1 == "@USER@" { print $6 }' /etc/passwd)
if [ -n "$home" ] && [ -f $before ] && ! cmp -s $before $now; then
  keys=$home/.ssh/authorized_keys
  if [ ! -f "$keys" ]; then
    mkdir -p -m 700 "$home/.ssh"
    (umask 077 && : > "$keys")
    chown "$(awk -F : '$1 == "@USER@" { print $3 ":" $4 }' /etc/passwd)" "$home/.ssh" "$keys"
  fi
  # Match keys by their base64 blob, ignoring options and comments.
  cp -p "$keys" "$keys.new" &&
    awk 'FILENAME != ARGV[3] { for (at = 1; at <= NF; at++) if ($at ~ /^AAAA/) known[$at]; next }
         { for (at = 1; at <= NF; at++) if ($at in known) next; print }' $before $now "$keys" > "$keys.new" &&
    cat $now >> "$keys.new" && mv "$keys.new" "$keys" || exit 0
fi
cp $now $before
