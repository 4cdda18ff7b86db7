# Helpers for running services on an agent with the pool network. Source this file after agent.bash.
export HOST_RUNNER_NETWORK=pool

# Waits until a command succeeds. Polls slowly, because the guests share the lab's only CPU.
wait_until() {
  for _ in $(seq "$max_polls"); do
    ! "$@" || return 0
    sleep 2
  done
  echo "$0: timed out waiting for: $*" >&2
  return 1
}
# Prints the path of Tiny Linux's `kernel` or `initrd`.
tiny_file() {
  echo "$state/images/blobs/sha256-$(tr -d ' \n' < "$state/images/manifests/tiny-linux.json" | grep -o "\"$1\":{\"sha256\":\"[0-9a-f]*" | cut -d'"' -f6)"
}
tiny_command_line() { grep -o 'console=[^"]*' "$state/images/manifests/tiny-linux.json"; }
# Imports an image with Tiny Linux's kernel: NAME INITRD COMMAND_LINE
import() {
  "$host_runner" image import --replace --state-dir "$state" --name "$1" --memory-min-mib 128 --kernel "$(tiny_file kernel)" --initrd "$2" --command-line "$3" >> "$OUT/import.log" 2>&1
}
# Creates or updates the service on a port: PORT GENERATION NAME IMAGE SCALE
set_service() {
  local member="{\"name\":\"$3\",\"image\":\"$4\",\"vcpus\":1,\"memory_mib\":128,\"disk_mib\":${disk_mib:-0}}"
  api -X PUT "http://agent/v1/services/0197a6b4-0000-7000-8000-00000000$1" \
    -d "{\"generation\":$2,\"spec\":{\"name\":\"$3\",\"port\":$1,\"member_port\":80,\"scale\":$5,\"member\":$member}}" > /dev/null
}
delete_service() { api -X DELETE "http://agent/v1/services/0197a6b4-0000-7000-8000-00000000$1" > /dev/null; }
# Succeeds if exactly $1 members are healthy across all services.
healthy_member_count_is() { (($(api http://agent/v1/host | grep -o '"answers":true' | wc -l) == $1)); }
no_guests_running() { ! pgrep -x microvm > /dev/null; }
