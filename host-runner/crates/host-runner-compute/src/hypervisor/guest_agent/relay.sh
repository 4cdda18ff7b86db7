# shellcheck shell=sh disable=SC2154
# The guest's side of a streamed command; see relay.rs. It leads a process group of its own.
# The host defines $dir, $lease_s, $command, $user, $terminal and set_environment, and then calls main.

# If /dev/shm is full, the host learns of the end from its next write to `control`.
report() {
  echo "$1" >&7 || echo close >&3
}

relay_output() {
  while dd bs=65536 count=1 of="$1"; do
    [ -s "$1" ] || { report end && return; }
    report "$1"
    read -r _ <&"$2"
  done <"$1.pipe"
  report full
}

relay_input() {
  while read -r size <&4 && [ "$size" != 0 ]; do
    head -c "$size" stdin && report stdin
  done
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
  umask 077
  mkdir "$dir" && cd "$dir" || exit
  mkfifo control stdin.next stdout.pipe stdout.next stderr.pipe stderr.next || exit
  touch stdin stdout stderr || exit
  # The host waits for `events`, so that comes last.
  exec 3<>control 4<>stdin.next 5<>stdout.next 6<>stderr.next 7>>events </dev/null >/dev/null 2>&1
  relay_output stdout 5 &
  relay_output stderr 6 &
  expire_lease &
  obey_host &
  # In the background, the command would ignore Ctrl-C. With a FIFO as its input, it could block on opening /dev/stdin.
  relay_input | {
    (exec >stdout.pipe 2>stderr.pipe 3>&- 4>&- 5>&- 6>&- 7>&- && run_command)
    report "exit $?"
  }
}
