# shellcheck shell=sh disable=SC2154
# The guest's side of a streamed command; see relay.rs. It leads a process group of its own.
# The host defines $dir, $lease_s, $command, $user, $terminal and set_environment, and then calls main.

# If /dev/shm is full, the host learns of the end from its next write to `control`.
report() {
  echo "$1" >&7 || echo close >&3
}

# Passes the stream $1 through, and leaves its digest in $digest. The reader sees no end until the caller exits.
measure() {
  sha256sum <"$1.copy" >"$1.sha256" &
  tee "$1.copy" && wait $! && read -r digest _ <"$1.sha256"
}

relay_output() {
  measure "$1" <"$1.pipe" | send_chunks "$@"
}

send_chunks() {
  while dd bs=65536 count=1 of="$1"; do
    if [ ! -s "$1" ]; then
      read -r digest _ <"$1.sha256" || break
      report "end $1 $digest"
      return
    fi
    report "$1"
    read -r _ <&"$2"
  done
  report full
}

receive_chunks() {
  while read -r size <&4 && [ "$size" != 0 ]; do
    # If `head` uses splice(2), as that of uutils does, the pipe refers to the file's pages until they are read.
    # Emptying the file detaches them, so that the next chunk cannot overwrite this one.
    head -c "$size" stdin && true >stdin && report stdin
  done
}

verify_input() {
  measure stdin && read -r expected <stdin.expected && [ "$digest" = "$expected" ] && return
  report damaged
  # The command must get the hangup before it could take its input for complete.
  while :; do sleep "$lease_s"; done
}

# After a migration or a crash of the host, nobody else would end the session.
expire_lease() {
  while ! sleep "$lease_s" || rm renewed; do :; done
  echo close >&3
}

obey_host() {
  while read -r message first second <&3; do
    case $message in
    stdin) echo "$first" >&4 ;;
    end) echo "$first" >stdin.expected; echo 0 >&4 ;;
    stdout) echo >&5 ;;
    stderr) echo >&6 ;;
    resize) echo "rows $first cols $second" >size && stty -F "$(cat tty)" rows "$first" cols "$second" ;;
    renew) true >renewed ;;
    close) break ;;
    esac
  done
  # `script` blocks SIGHUP. Its death hangs up the terminal.
  [ -n "$terminal" ] && signal=KILL || signal=HUP
  read -r group <pid && kill "-$signal" "-$group"
  rm -rf "$dir"
  kill -KILL 0
}

run_command() {
  umask 022
  export HOME=/root USER=root LOGNAME=root SHELL=/bin/sh MILLPOND_COMMAND="$command" MILLPOND_USER="$user"
  # shellcheck disable=SC2016
  if [ -z "$user" ]; then
    line='exec /bin/sh -c "$MILLPOND_COMMAND"'
  elif runuser=$(command -v runuser); then
    line="exec $runuser"' -u "$MILLPOND_USER" -- /bin/sh -c "$MILLPOND_COMMAND"'
  else
    line='exec /bin/su -s /bin/sh -c "$MILLPOND_COMMAND" -- "$MILLPOND_USER"'
  fi
  if [ -z "$terminal" ]; then
    set -- /bin/sh -c "$line"
  elif script=$(command -v script); then
    # A resize can arrive before the terminal exists.
    set -- "$script" -qefc "stty $terminal; tty >tty; [ ! -s size ] || stty \$(cat size); $line" /dev/null
  else
    echo 'a terminal needs the program script, from util-linux; install it, or run the command without a terminal' >&2
    exit 127
  fi
  # In a group of its own, the command's `kill 0` spares the relay.
  set -- "$(command -v setsid)" "$@"
  set_environment
  exec /bin/sh -c 'echo $$ >pid && exec "$@"' sh "$@"
}

main() {
  for program in dd head sha256sum tee; do
    command -v $program >/dev/null || { echo "$program is missing; install coreutils" >&2 && exit 127; }
  done

  umask 077
  mkdir "$dir" && cd "$dir" || exit
  mkfifo control stdin.next stdout.pipe stdout.next stderr.pipe stderr.next || exit
  mkfifo stdin.copy stdout.copy stderr.copy || exit
  touch stdin stdout stderr || exit
  # The host waits for `events`, so that comes last.
  exec 3<>control 4<>stdin.next 5<>stdout.next 6<>stderr.next 7>>events </dev/null >/dev/null 2>&1
  relay_output stdout 5 &
  relay_output stderr 6 &
  expire_lease &
  obey_host &
  # In the background, the command would ignore Ctrl-C. With a FIFO as its input, it could block on opening /dev/stdin.
  receive_chunks | verify_input | {
    (exec >stdout.pipe 2>stderr.pipe 3>&- 4>&- 5>&- 6>&- 7>&- && run_command)
    report "exit $?"
  }
}
