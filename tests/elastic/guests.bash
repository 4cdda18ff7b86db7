# Runs containers as the guests of a test, because they boot in seconds and take commands.
host_runner=$1 prepared=$2
# shellcheck source=tests/agent.bash
source "$(dirname "$0")/../agent.bash"
mkdir "$state" && cp -r "$prepared/images" "$state"

# create NAME HARDWARE_SETTING...
create() {
  ctl instance create "$1" --image localhost/plain:1 --hypervisor qemu --memory 128MiB --disk 16MiB --stopped
  ctl hardware set "$@"
  power_on "$1"
  await mounted guest "$1" 'mount -o remount,size=9g /dev/shm && echo mounted'
}
guest() { ctl instance exec "$1" -- sh -c "$2" < /dev/null; }
status() { api "instances?name=$1"; }

# Unlike `instance start`, this does not wait for the container.
power_on() {
  api "instances/$(status "$1" | grep -o '"id":"[^"]*' | sed -n '1s/.*"//p')/start" -X POST > /dev/null
  await '"state":"running","progress"' status "$1"
}

# Prints `yes` if the guest's memory in MiB meets the condition $2, such as '> 300'.
has_memory() { guest "$1" "awk '/^MemTotal/ { print (\$2 / 1024 $2) ? \"yes\" : \$0 }' /proc/meminfo"; }

# Has the guest occupy $2 MiB with data that it cannot drop, as fast as it is given the memory.
claim() {
  guest "$1" "while [ \$(du -sm /dev/shm | cut -f1) -lt $2 ]; do
      if [ \$(awk '/^MemAvailable/ { print \$2 }' /proc/meminfo) -gt 32000 ]; then dd if=/dev/zero bs=1M count=8 >> /dev/shm/data; else sleep 1; fi
    done > /dev/null 2>&1 &"
}
