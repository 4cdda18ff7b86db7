//! The cores on which an ARM host runs its guests.
//!
//! Many boards mix fast and slow cores. KVM shows a guest the registers of the core that it happens to run on, and QEMU
//! fails if they change, so guests get the cores of one type only.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use rustix::thread::{CpuSet, sched_getaffinity};

/// The implementer and the part number in a core's main ID register, `MIDR_EL1`.
const CORE_TYPE_MASK: u64 = 0xff00_fff0;
/// Source: Linux, `arch/arm64/include/asm/cputype.h`.
const CORE_NAMES: [(u64, &str); 7] = [
    (0x4100_d030, "Cortex-A53"),
    (0x4100_d050, "Cortex-A55"),
    (0x4100_d080, "Cortex-A72"),
    (0x4100_d090, "Cortex-A73"),
    (0x4100_d0b0, "Cortex-A76"),
    (0x4100_d0c0, "Neoverse N1"),
    (0x4100_d410, "Cortex-A78"),
];

/// The cores of the type that has the most capacity in total.
#[derive(Debug, PartialEq, Eq)]
pub struct GuestCores {
    /// Differs between hosts that a running guest cannot move between.
    pub model: String,
    pub cpus: Vec<usize>,
}

impl GuestCores {
    /// Returns `None` on other architectures.
    pub fn detect() -> Option<Self> {
        let allowed = sched_getaffinity(None)
            .ok()
            .filter(|_| cfg!(target_arch = "aarch64"))?;
        Self::read(
            Path::new("/sys/devices/system/cpu"),
            &fs::read_to_string("/proc/interrupts").unwrap_or_default(),
            (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)),
        )
    }

    /// `interrupts` is the content of `/proc/interrupts`.
    fn read(sysfs: &Path, interrupts: &str, cpus: impl Iterator<Item = usize>) -> Option<Self> {
        let mut types: BTreeMap<u64, (u64, Vec<usize>)> = BTreeMap::new();
        for cpu in cpus {
            let number = |file: &str, radix| {
                let text = fs::read_to_string(sysfs.join(format!("cpu{cpu}/{file}"))).ok()?;
                u64::from_str_radix(text.trim().trim_start_matches("0x"), radix).ok()
            };
            let (capacity, cpus) = types
                .entry(number("regs/identification/midr_el1", 16)? & CORE_TYPE_MASK)
                .or_default();
            *capacity += number("cpu_capacity", 10).unwrap_or(1);
            cpus.push(cpu);
        }
        let (id, (_, cpus)) = types.into_iter().max_by_key(|(_, (capacity, _))| *capacity)?;
        let name = CORE_NAMES.iter().find(|(known, _)| *known == id);
        // A guest gets the host's type of interrupt controller, and its state does not load into another. Cortex cores
        // come with GICv2, as on a Raspberry Pi, or with GICv3. Naming only the latter keeps the model of all other hosts
        // the same as under an older agent.
        let has_gic_v3 = interrupts.split_whitespace().any(|word| word == "GICv3");
        let model = match name {
            Some((_, name)) if has_gic_v3 && name.starts_with("Cortex") => format!("ARM {name} with GICv3"),
            Some((_, name)) => format!("ARM {name}"),
            None => format!("ARM core {id:08x}"),
        };
        Some(Self { model, cpus })
    }

    pub fn cpu_set(&self) -> CpuSet {
        let mut set = CpuSet::new();
        self.cpus.iter().for_each(|cpu| set.set(*cpu));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_of_an_rk3588_get_its_fast_cores() {
        let sysfs = tempfile::tempdir().unwrap();
        for cpu in 0..8 {
            let (id, capacity) = if cpu < 4 {
                ("412fd050", "414\n")
            } else {
                ("414fd0b0", "1024\n")
            };
            let dir = sysfs.path().join(format!("cpu{cpu}"));
            fs::create_dir_all(dir.join("regs/identification")).unwrap();
            fs::write(
                dir.join("regs/identification/midr_el1"),
                format!("0x00000000{id}\n"),
            )
            .unwrap();
            fs::write(dir.join("cpu_capacity"), capacity).unwrap();
        }
        let read = |controller: &str, cpus| {
            let interrupts = format!(" 13:   4711   815   {controller}  26 Level     arch_timer\n");
            GuestCores::read(sysfs.path(), &interrupts, cpus).unwrap()
        };

        let cores = read("GICv3", 0..8);
        assert_eq!(cores.cpus, [4, 5, 6, 7]);
        assert_eq!(cores.model, "ARM Cortex-A76 with GICv3");
        // A Raspberry Pi 5 has the same cores.
        assert_eq!(read("GICv2", 4..8).model, "ARM Cortex-A76");
        // The administrator has left the agent only one fast core.
        assert_eq!(read("GICv3", 0..5).cpus, [0, 1, 2, 3]);
    }
}
