#cloud-boothook
#!/bin/sh
# Removes an unused placeholder account that has the login's name, such as `operator` on Fedora, whose home is /root.
# cloud-init would leave it unchanged, without a shell.
if awk -F : '$1 == "@USER@" && $3 < 1000 && $7 ~ /nologin$/ { found = 1 } END { exit !found }' /etc/passwd; then
  userdel @USER@ 2> /dev/null || deluser @USER@
fi
exit 0
