//! What the tools guest does in the microVM benchmarks.

/// Size of the benchmark disks: large enough that random I/O rarely hits the same block.
pub const DISK_MIB: u64 = 256;

/// Init script. Prints `DISK` or `NET` and two results on one line, then idles until the VMM is killed.
pub const INIT: &str = r#"#!/bin/busybox sh
b=/bin/busybox
$b mount -t devtmpfs dev /dev
$b mount -t proc proc /proc
for module in $($b cat /etc/modules); do $b insmod /lib/modules/$module; done
$b mkdir -p /tools
# The two VMMs may enumerate the disks in different orders.
until $b mount -t ext4 -o ro /dev/vda /tools || $b mount -t ext4 -o ro /dev/vdb /tools; do $b sleep 0.1; done 2> /dev/null
disk=/dev/vda
$b grep -q '^/dev/vda' /proc/mounts && disk=/dev/vdb
$b mount --bind /dev /tools/dev
$b mount --bind /proc /tools/proc
$b mount -t tmpfs tmp /tools/tmp
for word in $($b cat /proc/cmdline); do case $word in task=*) task=${word#task=} ;; esac; done
disk() {
  $b chroot /tools /usr/bin/fio --name=bench --filename=$disk --rw=$1 --bs=4k --direct=1 --ioengine=libaio --iodepth=16 \
    --ramp_time=2 --runtime=6 --time_based --fdatasync=$2 --output-format=terse --terse-version=3 | $b awk -F';' -v field=$3 '{print $field}'
}
net() {
  $b chroot /tools /usr/bin/iperf3 --client 10.97.0.1 --time 5 --omit 1 --format k $1 | $b awk '/receiver/ {print $7}'
}
case $task in
  disk) echo "DISK $(disk randread 0 8) $(disk randwrite 64 49) END" > /dev/ttyS0 ;;
  net)
    $b ip address add 10.97.0.2/24 dev eth0
    $b ip link set eth0 up
    until $b ping -c 1 -W 1 10.97.0.1 > /dev/null; do :; done
    echo "NET $(net) $(net --reverse) END" > /dev/ttyS0 ;;
esac
while true; do $b sleep 1000; done
"#;
