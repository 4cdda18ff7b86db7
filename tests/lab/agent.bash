# Helpers for running an agent and driving its instances and their consoles. The sourcing script must set `host_runner`.
# Console output goes to $OUT/$console_file and the agent's log to $OUT/agent.log.
state=/run/state runtime=/run/agent
console_file=console.txt
# Limits on waiting: the number of polls, and the seconds without console output.
max_polls=400 console_timeout_s=30
# A poll takes the lab's only CPU from the guests, so scripts that wait for long boots poll less often.
poll_interval_s=0.25

api() { curl --silent --show-error --fail-with-body --max-time 40 --unix-socket "$runtime/api.sock" -H 'content-type: application/json' "$@"; }
# Selects the instance that the following commands act on.
select_instance() { id=$1 instance=http://agent/v1/instances/$1; }
# Waits until the instance's JSON contains $1, and prints it.
wait_for_instance() {
  local response
  for _ in $(seq "$max_polls"); do
    response=$(api "$instance")
    [[ $response != *"$1"* ]] || { printf '%s\n' "$response"; return 0; }
    [[ $response != *'"state":"failed"'* ]] || break
    sleep "$poll_interval_s"
  done
  echo "$0: timed out or failed waiting for $1: $response" >&2
  dump_threads "$(cat "$state/instances/$id/guest.lock" 2> /dev/null)" >&2
  return 1
}
# Waits until a command succeeds.
wait_until() {
  for _ in $(seq "$max_polls"); do ! "$@" || return 0; sleep "$poll_interval_s"; done
  echo "$0: timed out waiting for: $*; the instance: $(api "$instance")" >&2
  return 1
}
# Prints the state and kernel stack of each thread of process $1, to help diagnose a hang.
dump_threads() {
  local task
  [ -n "$1" ] || return 0
  for task in "/proc/$1/task"/*; do
    echo "$(cat "$task/comm") $(cut -d')' -f2- "$task/stat" | cut -c2) $(cat "$task/schedstat" "$task/syscall" | tr '\n' ' ')"
    cat "$task/stack"
  done
}
# Prints the first JSON member of the instance that is named $1.
field() { api "$instance" | grep -o "\"$1\":\(\"[^\"]*\"\|[^,}]*\)" | head -n 1 | cut -d: -f2-; }
# Waits until the guest has a start time other than $1 and is ready.
wait_for_restart() {
  for _ in $(seq "$max_polls"); do [[ $(field started_at) == "$1" || $(field started_at) == null ]] || break; sleep "$poll_interval_s"; done
  wait_for_instance '"progress":"ready"' > /dev/null
}
# Creates the guest user and gives the agent the images of the state directory $1. The originals stay unchanged, because
# writes go to the lab's in-memory overlay.
mount_images() {
  id millpond-guest > /dev/null 2>&1 || useradd --system --no-create-home --shell /usr/sbin/nologin millpond-guest
  mkdir -p "$state/images"
  mount --bind "$1/images" "$state/images"
}
# Lets modprobe find the modules of the lab's kernel, which is unpacked in the cache $1.
provide_modules() {
  local modules
  modules=lib/modules/$(uname -r)
  mkdir -p "/$modules"
  mount --bind "$1/linux-image-$(uname -r)/root/$modules" "/$modules"
}
start_agent() {
  "$host_runner" --state-dir "$state" --runtime-dir "$runtime" serve >> "$OUT/agent.log" 2>&1 &
  agent=$!
  for _ in $(seq 200); do ! curl --silent --unix-socket "$runtime/api.sock" http://agent/v1/host > /dev/null || return 0; sleep 0.1; done
  echo "$0: the agent did not start" >&2
  return 1
}
# Reads the console until it prints $1. Reads one byte at a time, so that later output remains for the next call, and
# keeps only a short tail, because the lab is slow and boot logs are long.
expect_console() {
  local byte end='' log_fd
  exec {log_fd}>> "$OUT/$console_file"
  while IFS= read -r -t "$console_timeout_s" -n 1 -d '' byte <&"${console[0]}"; do
    printf '%s' "$byte" >&"$log_fd"
    ((${#end} < 200)) || end=${end: -100}
    end+=$byte
    [[ $end != *"$1" ]] || { exec {log_fd}>&-; return 0; }
  done
  exec {log_fd}>&-
  echo "$0: expected $1 on the console, got: $(tail -c 4000 "$OUT/$console_file")" >&2
  return 1
}
# Attaches to the console, which first replays its history.
attach_console() {
  coproc console { "$host_runner" --state-dir "$state" --runtime-dir "$runtime" connect; }
  printf 'GET /v1/instances/%s/console HTTP/1.1\r\nHost: agent\r\nConnection: Upgrade\r\nUpgrade: millpond-console\r\n\r\n' "$id" >&"${console[1]}"
}
send_line() { printf '%s\n' "$1" >&"${console[1]}"; }
# Waits for the login prompt and logs in as root, with the password $1 if given.
log_in() {
  expect_console 'login:'
  send_line root
  [ $# -eq 0 ] || { expect_console 'Password:'; send_line "$1"; }
  expect_console '#'
}
open_console() { attach_console; log_in "$@"; }
# Detaches from the console. The guest does not notice.
close_console() {
  local pid=$console_PID
  exec {console[1]}>&-
  kill "$pid" 2> /dev/null || true
  wait "$pid" 2> /dev/null || true
}
# Reads the console until the guest exits.
drain_console() {
  local pid=$console_PID
  timeout "$((console_timeout_s * 2))" cat <&"${console[0]}" >> "$OUT/$console_file" || { echo "$0: the guest did not exit" >&2; return 1; }
  wait "$pid" || true
}
# Runs a command that terminates the guest, and reads the remaining console output.
run_until_exit() {
  send_line "$1"
  drain_console
}
