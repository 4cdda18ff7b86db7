# shellcheck shell=sh
# Replaces the file $1 with standard input, once all of it has arrived intact. A new file gets the permissions $2.
# When the input ends, the file $3 has the digest of what the host has sent.
set -eu
case $1 in /*) ;; *) echo "$1 is not an absolute path" >&2 && exit 1 ;; esac
mkdir -p "${1%/*}/"
path=$(readlink -f "$1")
if [ -e "$path" ] && [ ! -f "$path" ]; then
  echo "$1 is not a regular file; to copy into a directory, end the path with a slash" >&2
  exit 1
fi
partial=$(mktemp "${path%/*}/.millpond-XXXXXX")
trap 'rm -f "$partial"' EXIT
trap 'exit 1' HUP PIPE

cat >"$partial"
read -r expected <"$3"
written=$(sha256sum <"$partial")
if [ "${written%% *}" != "$expected" ]; then
  echo "the copy was damaged as it was written, so $1 is unchanged; copy it over SSH" >&2
  exit 1
fi

if [ -e "$path" ]; then
  chown "$(stat -c %u:%g "$path")" "$partial"
  chmod "$(stat -c %a "$path")" "$partial"
else
  chmod "$2" "$partial"
fi
sync "$partial"
mv -f "$partial" "$path"
sync "${path%/*}/"
