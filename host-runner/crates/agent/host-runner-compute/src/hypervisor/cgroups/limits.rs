//! Computes a guest's resource limits and the cgroup file values that enforce them. No I/O.

use std::fmt::Display;

use api::Mib;

use super::hierarchy::{CgroupController, CgroupVersion};

/// CPU bandwidth period; the kernel's default.
const CPU_PERIOD_US: u64 = 100_000;
/// CPUs allowed on top of the vCPUs, for device emulation and networking.
const EXTRA_CPUS: u64 = 1;
/// Tasks allowed on top of one per vCPU. QEMU may use 64 threads for disk I/O alone, and exits if it cannot
/// create one.
const EXTRA_TASKS: u64 = 512;
/// Fixed allowance for kernel memory charged to the cgroup: socket buffers, stacks and some page cache.
const KERNEL_MIB: u64 = 64;
/// Guest memory divided by this is the allowance for two sets of page tables and KVM's own tables.
const PAGE_TABLE_DIVISOR: u64 = 32;
/// Least allowance for each disk on Ceph. With a paused OSD, one disk of a 2 GiB guest took 290 MiB.
const CEPH_DISK_MIB: u64 = 512;

/// Resource limits of one guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CgroupLimits {
    vcpus: u64,
    memory_mib: u64,
}

/// A value to write to a cgroup interface file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupSetting {
    /// File name.
    pub file: &'static str,
    /// Value to write.
    pub value: String,
    /// Whether to ignore a failed write, because some kernels lack the file.
    pub optional: bool,
}

fn required(file: &'static str, value: impl Display) -> CgroupSetting {
    CgroupSetting {
        file,
        value: format!("{value}"),
        optional: false,
    }
}

fn optional(file: &'static str, value: impl Display) -> CgroupSetting {
    CgroupSetting {
        optional: true,
        ..required(file, value)
    }
}

impl CgroupLimits {
    /// Computes the limits from the guest's size and the hypervisor's known memory `overhead`.
    ///
    /// Allows twice the overhead plus the kernel's share. The limit is meant for a compromised or leaking
    /// hypervisor and must never affect a healthy one.
    pub fn new(vcpus: u32, memory: Mib, overhead: Mib) -> Self {
        let (memory, overhead) = (u64::from(memory.0), u64::from(overhead.0));
        Self {
            vcpus: u64::from(vcpus.max(1)),
            memory_mib: memory + memory / PAGE_TABLE_DIVISOR + 2 * overhead + KERNEL_MIB,
        }
    }

    /// Adds room for the writes that librbd copies while Ceph stalls. A Linux guest stops writing when about a fifth
    /// of its memory is dirty.
    #[must_use]
    pub fn with_ceph_disks(mut self, count: usize) -> Self {
        if count > 0 {
            self.memory_mib += (self.memory_mib / 4).max(CEPH_DISK_MIB * count as u64);
        }
        self
    }

    pub(super) fn memory_bytes(self) -> u64 {
        self.memory_mib << 20
    }

    /// Returns the settings for one controller.
    pub fn settings(self, controller: CgroupController, version: CgroupVersion) -> Vec<CgroupSetting> {
        let quota_us = (self.vcpus + EXTRA_CPUS) * CPU_PERIOD_US;
        let bytes = self.memory_bytes();
        match (controller, version) {
            // Under contention, CPU time is proportional to the number of vCPUs.
            (CgroupController::Cpu, CgroupVersion::V2) => vec![
                required("cpu.max", format!("{quota_us} {CPU_PERIOD_US}")),
                required("cpu.weight", (100 * self.vcpus).min(10_000)),
            ],
            (CgroupController::Cpu, CgroupVersion::V1) => vec![
                required("cpu.cfs_period_us", CPU_PERIOD_US),
                required("cpu.cfs_quota_us", quota_us),
                required("cpu.shares", (1024 * self.vcpus).min(262_144)),
            ],
            // OOM-kill the entire cgroup: the VMM and its network backend are useless without each other.
            (CgroupController::Memory, CgroupVersion::V2) => {
                vec![required("memory.max", bytes), optional("memory.oom.group", 1)]
            }
            (CgroupController::Memory, CgroupVersion::V1) => vec![required("memory.limit_in_bytes", bytes)],
            (CgroupController::Pids, _) => vec![required("pids.max", self.vcpus + EXTRA_TASKS)],
            // An absolute limit would require knowing the disks' speed. The kernel already defaults to equal
            // shares if the I/O scheduler is cgroup-aware.
            (CgroupController::Io, _) => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_settings(limits: CgroupLimits, version: CgroupVersion) -> Vec<(&'static str, String)> {
        let all = CgroupController::ALL.into_iter();
        all.flat_map(|controller| limits.settings(controller, version))
            .map(|setting| (setting.file, setting.value))
            .collect()
    }

    #[test]
    fn limits_add_headroom_to_guest_size() {
        let limits = CgroupLimits::new(2, Mib(1024), Mib(16));
        let limit = ((1024 + 32 + 32 + 64_u64) << 20).to_string();
        assert_eq!(
            all_settings(limits, CgroupVersion::V2),
            [
                ("cpu.max", "300000 100000".to_owned()),
                ("cpu.weight", "200".to_owned()),
                ("memory.max", limit.clone()),
                ("memory.oom.group", "1".to_owned()),
                ("pids.max", "514".to_owned()),
            ]
        );
        assert_eq!(
            all_settings(limits, CgroupVersion::V1),
            [
                ("cpu.cfs_period_us", "100000".to_owned()),
                ("cpu.cfs_quota_us", "300000".to_owned()),
                ("cpu.shares", "2048".to_owned()),
                ("memory.limit_in_bytes", limit),
                ("pids.max", "514".to_owned()),
            ]
        );
    }

    #[test]
    fn cpu_weight_is_clamped_for_largest_guest() {
        let limits = CgroupLimits::new(u32::MAX, Mib(u32::MAX), Mib(u32::MAX));
        let weight = all_settings(limits, CgroupVersion::V2)
            .into_iter()
            .find(|(file, _)| *file == "cpu.weight");
        assert_eq!(weight.unwrap().1, "10000");
    }

    #[test]
    fn stalled_ceph_cluster_does_not_get_a_guest_killed() {
        let added = |memory, disks| {
            let plain = CgroupLimits::new(2, Mib(memory), Mib(48));
            plain.with_ceph_disks(disks).memory_mib - plain.memory_mib
        };
        assert_eq!((added(1024, 0), added(1024, 1), added(1024, 3)), (0, 512, 1536));
        assert!(added(65_536, 1) >= 16_384);
    }
}
