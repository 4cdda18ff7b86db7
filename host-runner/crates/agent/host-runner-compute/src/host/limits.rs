//! The `doctor` check for cgroup resource limits on guests.

use api::{Capability, CapabilityName, CapabilityState};

use super::capability::capability;
use super::kernel_features::KernelGaps;
use crate::hypervisor::cgroups::{CgroupController, CgroupManager, DiskSharing};

/// Controllers that every guest should be limited by. The I/O controller is optional, because guests share
/// the disks among themselves with or without it.
const REQUIRED_CONTROLLERS: [CgroupController; 3] = [
    CgroupController::Cpu,
    CgroupController::Memory,
    CgroupController::Pids,
];

/// Reports which resources of a guest's processes are limited. `disks` describes the I/O scheduler.
pub(super) fn check_limits(limits: &CgroupManager, disks: DiskSharing, privileged: bool) -> Capability {
    let available = limits.controllers();
    let (limited, missing): (Vec<_>, Vec<_>) = REQUIRED_CONTROLLERS
        .into_iter()
        .partition(|controller| available.contains(controller));
    if limited.is_empty() {
        return capability(
            CapabilityName::Limits,
            CapabilityState::Limited,
            "guest processes are not limited: the agent cannot create a suitable cgroup, so a guest that \
             escapes its hypervisor can use all CPU and memory",
            Some(remedy(privileged)),
        );
    }
    let io_note = if disks == DiskSharing::Equal && available.contains(&CgroupController::Io) {
        ", with equal shares of disk I/O"
    } else {
        ""
    };
    let limited = format!(
        "each guest's processes are limited in {}{io_note}",
        format_list(&limited)
    );
    if missing.is_empty() {
        return capability(CapabilityName::Limits, CapabilityState::Ok, limited, None);
    }
    let finding = format!("{limited}, but not in {}", format_list(&missing));
    capability(
        CapabilityName::Limits,
        CapabilityState::Limited,
        finding,
        Some(remedy(privileged)),
    )
}

/// Adds what the kernel lacks to the result of [`check_limits`]. Guests run regardless, so the state stays.
pub(super) fn with_kernel_gaps(mut limits: Capability, gaps: KernelGaps) -> Capability {
    let mut findings = vec![limits.finding];
    let mut options = Vec::new();

    if gaps.disables_memory_controller {
        findings.push("the kernel's command line turns the memory controller off".to_owned());
        options.push("cgroup_enable=memory");
    }
    // Any other remedy is more urgent.
    let may_advise = gaps.disables_memory_controller || limits.remedy.is_none();
    if gaps.lacks_pressure_figures && may_advise {
        findings.push("the kernel does not report memory pressure".to_owned());
        options.push("psi=1");
    }
    if let Some(size) = gaps.large_page_kib {
        findings.push(format!(
            "with pages of {size} KiB, a guest with a memory guarantee may return less than it is asked to"
        ));
    }

    limits.finding = findings.join("; ");
    if !options.is_empty() {
        limits.remedy = Some(format!(
            "add `{}` to the kernel's command line (/boot/firmware/cmdline.txt on a Raspberry Pi), and reboot",
            options.join(" ")
        ));
    }
    limits
}

fn remedy(privileged: bool) -> &'static str {
    if privileged {
        "give the agent the cpu, memory and pids controllers: mount cgroup2 on /sys/fs/cgroup, and run the agent outside a container"
    } else {
        "delegate the controllers: set `Delegate=cpu memory pids io` for user@.service (`sudo systemctl edit \
         user@.service`), and start the agent with `systemd-run --user host-runner serve`"
    }
}

/// Formats a list as `a`, `a and b` or `a, b and c`.
fn format_list(controllers: &[CgroupController]) -> String {
    let names: Vec<String> = controllers.iter().map(ToString::to_string).collect();
    match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::hypervisor::cgroups::{CgroupParent, CgroupVersion};

    fn limits_with(version: CgroupVersion, controllers: &[CgroupController]) -> CgroupManager {
        CgroupManager::from(vec![CgroupParent {
            version,
            dir: PathBuf::from("/sys/fs/cgroup"),
            controllers: controllers.to_vec(),
        }])
    }

    #[test]
    fn active_controllers_are_listed() {
        let result = check_limits(
            &limits_with(CgroupVersion::V2, &CgroupController::ALL),
            DiskSharing::Equal,
            true,
        );
        assert_eq!((result.state, result.remedy), (CapabilityState::Ok, None));
        assert_eq!(
            result.finding,
            "each guest's processes are limited in CPU, memory and processes, with equal shares of disk I/O"
        );
        let unshared = check_limits(
            &limits_with(CgroupVersion::V2, &CgroupController::ALL),
            DiskSharing::Unmanaged,
            true,
        )
        .finding;
        assert!(!unshared.contains("disk I/O"), "{unshared}");
    }

    #[test]
    fn missing_controller_is_reported_with_remedy() {
        let result = check_limits(
            &limits_with(
                CgroupVersion::V1,
                &[CgroupController::Memory, CgroupController::Pids],
            ),
            DiskSharing::Unmanaged,
            false,
        );
        assert_eq!(result.state, CapabilityState::Limited);
        assert!(
            result
                .finding
                .ends_with("limited in memory and processes, but not in CPU"),
            "{result:?}"
        );
        assert!(result.remedy.unwrap().contains("Delegate="));
    }

    #[test]
    fn missing_cgroups_are_reported_with_remedy() {
        let result = check_limits(&CgroupManager::default(), DiskSharing::Unmanaged, true);
        assert_eq!(result.state, CapabilityState::Limited);
        assert!(result.finding.contains("not limited") && result.remedy.unwrap().contains("cgroup2"));
    }

    #[test]
    fn raspberry_pi_is_told_its_kernel_options() {
        let controllers = [CgroupController::Cpu, CgroupController::Pids];
        let limits = check_limits(
            &limits_with(CgroupVersion::V2, &controllers),
            DiskSharing::Unmanaged,
            true,
        );
        let gaps = KernelGaps {
            disables_memory_controller: true,
            lacks_pressure_figures: true,
            large_page_kib: Some(16),
        };

        let result = with_kernel_gaps(limits.clone(), gaps);
        assert!(result.finding.contains("pages of 16 KiB"), "{result:?}");
        assert!(
            result
                .remedy
                .unwrap()
                .starts_with("add `cgroup_enable=memory psi=1` to")
        );

        let in_container = KernelGaps {
            lacks_pressure_figures: true,
            ..KernelGaps::default()
        };
        assert_eq!(with_kernel_gaps(limits.clone(), in_container), limits);
    }
}
