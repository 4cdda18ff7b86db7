# Runs an agent for a test script. The script sets `host_runner`; logs go to $OUT, if that is set.
work=$(mktemp -d /tmp/mp-XXXXXX)
chmod 755 "$work"
logs=${OUT:-$work} state=$work/state timeout_s=${TIMEOUT_S:-120}

ctl() { "$host_runner" --state-dir "$state" --runtime-dir "$work/run" "$@"; }
api() { curl -fsS -m 60 --unix-socket "$work/run/api.sock" "http://agent/v1/$1" "${@:2}"; }

# Runs a command, whose output must contain the text $1.
expect() {
  local output
  echo "[$SECONDS s] ${*:2}"
  output=$("${@:2}" 2>&1) || output+=$'\n'"status $?"
  [[ $output == *"$1"* ]] || { printf 'expected: %s\ngot: %s\n' "$1" "$output" >&2 && return 1; }
}

# Repeats a command until its output contains the text $1.
await() {
  local deadline=$((SECONDS + timeout_s))
  until expect "$@" > /dev/null 2>&1; do
    ((SECONDS < deadline)) || { expect "$@"; return; }
    sleep "${POLL_INTERVAL_S:-0.3}"
  done
}

start_agent() {
  "$host_runner" --state-dir "$state" --runtime-dir "$work/run" serve "$@" >> "$logs/agent.log" 2>&1 &
  agent=$!
  await '"threads"' api host
}

clean_up() {
  (($? == 0)) || { grep -v request "$logs/agent.log" | tail -n 15; tail -n 25 "$work"/run/instances/*/console.[0-9]*; } >&2 || true
  # shellcheck disable=SC2046
  kill -KILL $(jobs -p) 2> /dev/null || true
  wait 2> /dev/null
  for lock in "$state"/instances/*/guest.lock; do
    [ ! -s "$lock" ] || flock -n "$lock" true || { kill -KILL "$(cat "$lock")" && flock "$lock" true; }
  done
  rm -rf "$work"
}
trap clean_up EXIT
