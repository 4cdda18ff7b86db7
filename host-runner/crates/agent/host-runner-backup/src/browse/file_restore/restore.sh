# shellcheck shell=sh disable=SC3067
# The guest's side of a file restore; see guest.rs, which knows the exit statuses.
# The arguments are a function's name and its arguments, escaped for `printf %b`.
set -eu
export LC_ALL=C PATH="$PATH:/usr/sbin:/usr/bin:/sbin:/bin"
no_folder=10 through_link=11 name_taken=12 no_program=127

exists() {
  [ -e "$1" ] || [ -L "$1" ]
}

is_folder() {
  [ -d "$1" ] && [ ! -L "$1" ]
}

# A user of the guest could have a link lead root anywhere. Later paths are relative, so a link that appears
# afterwards has no effect.
enter() {
  cd -P "$1" 2>/dev/null || exit $no_folder
  [ "$PWD" = "$1" ] || exit $through_link
}

# Prints the lines of mountinfo for the file system with the UUID $1. Btrfs has device numbers of its own.
mounts() {
  device=$(findfs "UUID=$1") || return 0
  number=$(printf %d:%d "0x$(stat -L -c %t "$device")" "0x$(stat -L -c %T "$device")")
  grep -F -e " $number " -e " $device " /proc/self/mountinfo || true
}

# Prints the free blocks of the folder $1 and their size, and then whether each further argument is a name in it.
probe() {
  command -v tar >/dev/null || exit $no_program
  enter "$1"
  shift

  stat -f -c '%a %S' .
  for name; do
    if exists "./$name"; then echo taken; else echo free; fi
  done
}

# Unpacks standard input in a private directory of the folder $1, and stays there. The archive has only `item`.
unpack() {
  enter "$1"
  staging=$(mktemp -d .millpond-restore-XXXXXX)
  enter "${1%/}/$staging"
  [ -O . ] || exit $through_link
  trap 'rm -rf item; rmdir "../$staging"' EXIT
  trap 'exit 1' HUP PIPE

  TAR_OPTIONS=--warning=no-timestamp tar -xpf -
  # tar can finish before the end of the input, which comes only once that is verified.
  cat >/dev/null
  sync -f .
  trap '' HUP PIPE
}

# Gives the file $2 in the folder $1 the label that SELinux expects there, and makes its name durable.
settle() {
  restorecon -R "${1%/}/$2" 2>/dev/null || true
  sync -f .
}

# Creates $2 in the folder $1.
add() {
  unpack "$1"

  # Whether `mv -n` fails for a name that is taken depends on its version.
  mv -nT item "../$2" || exists "../$2"
  if exists item; then exit $name_taken; fi
  settle "$1" "$2"
}

# Replaces $2 in the folder $1. A folder cannot be renamed over, so it gets the name $3 first.
replace() {
  unpack "$1"

  if is_folder "../$2" || { is_folder item && exists "../$2"; }; then
    if exists "../$3"; then exit $name_taken; fi
    mv -T "../$2" "../$3"
    mv -T item "../$2" || { mv -T "../$3" "../$2"; exit 1; }
  else
    mv -fT item "../$2"
  fi
  settle "$1" "$2"
}

for argument; do
  shift
  # The dot protects trailing line breaks.
  argument=$(printf %b. "$argument")
  set -- "$@" "${argument%.}"
done
"$@"
