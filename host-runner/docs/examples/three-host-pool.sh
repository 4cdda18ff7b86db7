#!/bin/sh
# Builds a pool of three hosts with HA, a replicated instance and nightly backups.
#
# Usage: three-host-pool.sh FIRST SECOND THIRD
#
# The arguments are the host names of three hosts that run the system-wide agent and accept your SSH key.
# FIRST runs the instance, SECOND stores its replica, and THIRD stores the backups.
# The script stops at the first error, and can be run again.
set -eu

if [ $# -ne 3 ]; then
  echo "usage: $0 FIRST SECOND THIRD" >&2
  exit 2
fi
first=$1 second=$2 third=$3

: "${SSH_USER:=root}"               # root, or a member of the group millpond
: "${INSTANCE:=web-1}"
: "${IMAGE:=debian-13}"
: "${KEY_FILE:=recovery-key.txt}"
: "${TIMEOUT:=900}"                 # seconds for each step

# Every command connects to this host, which reaches the others over the cluster network.
export MILLPOND_HOST="$SSH_USER@$first"

millpondctl host add "$SSH_USER@$second" --name "$second" --timeout "$TIMEOUT"
millpondctl host add "$SSH_USER@$third" --name "$third" --timeout "$TIMEOUT"
millpondctl ha enable --timeout "$TIMEOUT"

# Only status 4 means that the instance does not exist. An unreachable host gives another one.
status=0
millpondctl instance show "$INSTANCE" > /dev/null 2>&1 || status=$?
if [ "$status" -eq 4 ]; then
  millpondctl instance create "$INSTANCE" --image "$IMAGE" --on "$first" --timeout "$TIMEOUT"
fi
millpondctl instance wait "$INSTANCE" --timeout "$TIMEOUT"
millpondctl replication enable "$INSTANCE" --to "$second" --every-minutes 5 --failover --timeout "$TIMEOUT"

millpondctl backup job set nightly --at 02:00 --to "host:$third" --key-file "$KEY_FILE"
millpondctl backup job run nightly --timeout "$TIMEOUT"

millpondctl ha status
millpondctl replication status
millpondctl backup job list
echo "Store $KEY_FILE outside the pool: only it decrypts the backups of a failed host."
