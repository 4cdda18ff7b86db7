# Helpers for running two agents as separate hosts (network namespaces) on a cluster network that uses the kernel's
# WireGuard. The sourcing script must set `host_runner`. The agents' logs go to $OUT.
export HOST_RUNNER_NETWORK=pool

# Sends a request to a host's agent: HOST PATH [CURL_ARGUMENT...]
host_api() { curl --silent --show-error --fail-with-body --max-time 40 --unix-socket "/run/$1/api.sock" -H 'content-type: application/json' "${@:3}" "http://agent/v1/$2"; }
start_host() {
  "${@:2}" "$host_runner" --state-dir "/run/state-$1" --runtime-dir "/run/$1" serve >> "$OUT/$1.log" 2>&1 &
  for _ in $(seq 400); do ! host_api "$1" host > /dev/null 2>&1 || return 0; sleep 0.1; done
  echo "$0: $1 did not start" >&2
  return 1
}
copy_pool_config() { host_api "$2" pool -X PUT -d "{\"pool\":$(host_api "$1" pool)}" > /dev/null; }
# Starts the hosts atlas and borea, forms a pool as the desktop app would, and joins both to the cluster network.
join_hosts() {
  local pool member
  ip netns add borea
  ip link add cable type veth peer name cable netns borea
  ip address add 198.51.100.1/24 dev cable
  ip link set cable up
  ip -n borea address add 198.51.100.2/24 dev cable
  ip -n borea link set cable up
  ip -n borea link set lo up
  start_host atlas
  start_host borea ip netns exec borea
  pool=$(host_api atlas pool)
  member=$(host_api borea pool | grep -o '"members":\[.*\]' | sed 's/^"members":\[//; s/\]$//; s/"number":1/"number":2/')
  host_api borea pool -X PUT -d "{\"pool\":${pool/'"members":['/'"members":['"$member",}}" > /dev/null
  copy_pool_config borea atlas
  for host in atlas borea; do host_api "$host" link -X PUT -d '{}' > /dev/null; done
  copy_pool_config atlas borea
  copy_pool_config borea atlas
  for _ in $(seq 400); do [[ $(host_api atlas host) != *'"state":"up"'* ]] || break; sleep 0.25; done
}
