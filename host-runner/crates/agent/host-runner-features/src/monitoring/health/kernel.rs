//! Reads health indicators from `/proc` and `/sys`: degraded RAID arrays and ZFS pools, ext4 errors and
//! memory pressure.

use std::fs;
use std::path::Path;

use api::Problem;

use super::{clock, reboot};
use crate::host::read_text;

/// Time that a freshly booted host is given to synchronize its clock.
const CLOCK_SYNC_GRACE_S: i64 = 60 * 60;

/// Health indicators reported by the kernel.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct KernelHealth {
    /// RAID arrays and ZFS pools with missing disks.
    pub(super) degraded: Vec<Problem>,
    /// Devices whose file system has recorded errors.
    pub(super) damaged: Vec<String>,
    /// Percentage of the last five minutes in which at least one task was stalled on memory.
    pub(super) stalled_percent: f64,
    pub(super) clock_unsynchronized: bool,
    pub(super) reboot_required: bool,
}

/// Collects the indicators from the file system tree at `root`.
pub(super) fn collect(root: &Path) -> KernelHealth {
    let text = |path: &str| read_text(&root.join(path)).unwrap_or_default();
    let now = jiff::Timestamp::now().as_second();
    let booted_at = now.saturating_sub(uptime_s(&text("proc/uptime")));
    let mut degraded = degraded_arrays(&text("proc/mdstat"));
    degraded.extend(degraded_pools(&root.join("proc/spl/kstat/zfs")));
    KernelHealth {
        degraded,
        damaged: damaged_devices(&root.join("sys/fs/ext4")),
        stalled_percent: stalled_percent(&text("proc/pressure/memory")),
        // In a VM, the hypervisor is responsible for the clock.
        clock_unsynchronized: now - booted_at > CLOCK_SYNC_GRACE_S
            && !text("proc/cpuinfo").contains(" hypervisor")
            && clock::is_unsynchronized(),
        reboot_required: reboot::is_required(root, booted_at),
    }
}

fn uptime_s(uptime: &str) -> i64 {
    let seconds = uptime.split(['.', ' ']).next().unwrap_or_default();
    seconds.parse().unwrap_or(0)
}

/// Returns the software RAID arrays that have fewer active disks than configured, such as `[2/1]`. Source:
/// md(4).
fn degraded_arrays(mdstat: &str) -> Vec<Problem> {
    let mut degraded: Vec<Problem> = Vec::new();
    let mut name = "";
    for line in mdstat.lines() {
        if let Some((array, _)) = line.split_once(" : active") {
            name = array.trim();
        }
        let counts = line.split(['[', ']']).find_map(|part| {
            let (configured, active) = part.split_once('/')?;
            Some((configured.parse::<u32>().ok()?, active.parse::<u32>().ok()?))
        });
        if let Some((configured, active)) = counts.filter(|(configured, active)| active < configured) {
            degraded.push(Problem::ArrayDegraded {
                array: name.to_owned(),
                missing: configured - active,
                rebuilding: false,
            });
        }
        // The recovery line follows the array that it refers to.
        if line.contains("recovery =")
            && let Some(Problem::ArrayDegraded {
                array, rebuilding, ..
            }) = degraded.last_mut()
            && array == name
        {
            *rebuilding = true;
        }
    }
    degraded
}

/// Returns the ZFS pools that are not healthy. Each pool has a directory with a `state` file.
fn degraded_pools(dir: &Path) -> Vec<Problem> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut pools: Vec<(String, u32)> = entries
        .filter_map(|entry| {
            let state = read_text(&entry.path().join("state")).unwrap_or_default();
            let missing = match state.trim() {
                "DEGRADED" => 1,
                // More disks have failed than the pool can tolerate.
                "FAULTED" | "SUSPENDED" | "UNAVAIL" => 2,
                _ => return None,
            };
            Some((entry.file_name().to_string_lossy().into_owned(), missing))
        })
        .collect();
    pools.sort();
    let degraded = pools.into_iter().map(|(array, missing)| Problem::ArrayDegraded {
        array,
        missing,
        rebuilding: false,
    });
    degraded.collect()
}

/// Returns the devices whose ext4 file system has recorded errors. The count persists until fsck is run.
fn damaged_devices(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut devices: Vec<String> = entries
        .filter(|entry| {
            let errors = read_text(&entry.path().join("errors_count")).unwrap_or_default();
            errors.trim().parse::<u64>().is_ok_and(|errors| errors > 0)
        })
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    devices.sort();
    devices
}

/// Parses `avg300` from the `some` line; 0 if the kernel lacks pressure stall information. Source:
/// Documentation/accounting/psi.rst.
fn stalled_percent(pressure: &str) -> f64 {
    let some = pressure.lines().find(|line| line.starts_with("some "));
    let average = some.and_then(|line| line.split(' ').find_map(|word| word.strip_prefix("avg300=")));
    average.and_then(|average| average.parse().ok()).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_active_degraded_arrays_are_reported() {
        let mdstat = "Personalities : [raid1] [raid6]\n\
            md0 : active raid1 sdb1[1] sda1[0]\n      976630464 blocks super 1.2 [2/2] [UU]\n      bitmap: 2/8 pages [8KB], 65536KB chunk\n\n\
            md1 : active raid1 sda2[0](F) sdb2[1]\n      976630464 blocks super 1.2 [2/1] [_U]\n      [==>....]  recovery = 12.6% (37043392/292945152)\n\n\
            md2 : active (auto-read-only) raid5 sdc1[0] sdd1[1]\n      1953260928 blocks level 5, 512k chunk, algorithm 2 [3/2] [UU_]\n\n\
            md127 : inactive sdd[0](S)\n      3028 blocks super external:imsm\nunused devices: <none>\n";
        let array = |array: &str, rebuilding| Problem::ArrayDegraded {
            array: array.to_owned(),
            missing: 1,
            rebuilding,
        };
        assert_eq!(degraded_arrays(mdstat), [array("md1", true), array("md2", false)]);
        assert!(degraded_arrays("").is_empty());
    }

    #[test]
    fn memory_pressure_uses_five_minute_average() {
        let text = "some avg10=40.00 avg60=31.05 avg300=12.50 total=12\nfull avg10=0.00 avg60=0.00 avg300=9.99 total=1\n";
        assert!((stalled_percent(text) - 12.5).abs() < 1e-9);
        assert!(stalled_percent("") < 1e-9);
    }

    #[test]
    fn detects_degraded_zfs_pools_and_ext4_errors() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("proc/spl/kstat/zfs/tank/state", "DEGRADED\n"),
            ("proc/spl/kstat/zfs/good/state", "ONLINE\n"),
            ("sys/fs/ext4/sda1/errors_count", "3\n"),
            ("sys/fs/ext4/sdb1/errors_count", "0\n"),
            ("sys/fs/ext4/features/lazy_itable_init", "supported\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let health = collect(root.path());
        assert_eq!(health.damaged, ["sda1"]);
        let tank = Problem::ArrayDegraded {
            array: "tank".to_owned(),
            missing: 1,
            rebuilding: false,
        };
        assert_eq!(health.degraded, [tank]);
        assert!(!health.clock_unsynchronized && !health.reboot_required);
    }
}
