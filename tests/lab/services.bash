# Inside the lab: an agent with the pool's network, and its services. To be sourced behind agent.bash.
export HOST_RUNNER_NETWORK=pool

# Waits until a command succeeds. Seldom asked: each look takes from the one processor that the guests have, too.
until_it_holds() {
  for _ in $(seq "$tries"); do
    ! "$@" || return 0
    sleep 2
  done
  echo "$0: still not: $*" >&2
  return 1
}
# A file of Tiny Linux: its kernel or its initrd.
tiny_file() {
  echo "$state/images/blobs/sha256-$(tr -d ' \n' < "$state/images/manifests/tiny-linux.json" | grep -o "\"$1\":{\"sha256\":\"[0-9a-f]*" | cut -d'"' -f6)"
}
tiny_command_line() { grep -o 'console=[^"]*' "$state/images/manifests/tiny-linux.json"; }
# Makes an image of Tiny Linux's kernel: NAME INITRD COMMAND_LINE
import() {
  "$host_runner" image import --state-dir "$state" --name "$1" --memory-min-mib 128 --kernel "$(tiny_file kernel)" --initrd "$2" --command-line "$3" >> "$OUT/import.log" 2>&1
}
# Makes or changes the service at a port: PORT GENERATION NAME IMAGE SCALE
set_service() {
  local member="{\"name\":\"$3\",\"image\":\"$4\",\"vcpus\":1,\"memory_mib\":128,\"disk_mib\":${disk_mib:-0}}"
  ask -X PUT "http://agent/v1/services/0197a6b4-0000-7000-8000-00000000$1" \
    -d "{\"generation\":$2,\"spec\":{\"name\":\"$3\",\"port\":$1,\"member_port\":80,\"scale\":$5,\"member\":$member}}" > /dev/null
}
end_service() { ask -X DELETE "http://agent/v1/services/0197a6b4-0000-7000-8000-00000000$1" > /dev/null; }
# Whether so many members answer, of all services together.
members_answer() { (($(ask -H 'Millpond-Api: 2' http://agent/v1/host | grep -o '"answers":true' | wc -l) == $1)); }
no_guest_is_left() { ! pgrep -x microvm > /dev/null; }
