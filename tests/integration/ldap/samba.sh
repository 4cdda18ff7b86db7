#!/bin/sh
# Provisions a domain controller that serves only LDAP in the current directory, which has tls.pem and tls.key.
set -eu

samba-tool domain provision --configfile=/dev/null --targetdir="$PWD/dc" --server-role=dc --dns-backend=NONE \
  --realm=CORP.EXAMPLE --domain=CORP --host-name=dc1 --host-ip=127.0.0.1 \
  --option='server services=ldap' --option='vfs objects=dfs_samba4 acl_xattr xattr_tdb' \
  --option="tls certfile=$PWD/tls.pem" --option="tls keyfile=$PWD/tls.key" --option='tls cafile=' \
  --option="pid directory=$PWD/dc" --option="ncalrpc dir=$PWD/dc/ncalrpc" --option="log file=$PWD/dc/log"

export SMB_CONF_PATH="$PWD/dc/etc/smb.conf"
samba-tool user add reader Reader-password-1
for name in ada omar mei; do
  samba-tool user add "$name" Directory-password-1
done

samba-tool group add it
samba-tool group add helpdesk
samba-tool group add staff
samba-tool group add news --group-type Distribution
samba-tool group addmembers it helpdesk
samba-tool group addmembers helpdesk ada
samba-tool group addmembers staff omar,mei
