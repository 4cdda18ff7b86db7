//! Turns health observations into a list of problems, most urgent first.

use std::path::PathBuf;

use api::{Capability, CapabilityName, CapabilityState, CephHealthStatus, HypervisorKind, Mib, Problem};
use uuid::Uuid;

use super::disks::DiskForecast;
use super::kernel::KernelHealth;
use crate::storage::pools::StorageStatus;

/// A disk is almost full if its free space is below both this and 5% of its size.
const LOW_SPACE_THRESHOLD: Mib = Mib(10_240);
/// Memory stall time at which programs become noticeably slow.
const STALLED_PERCENT_MIN: f64 = 10.0;

/// The inputs of one health check.
#[derive(Debug)]
pub(super) struct HealthObservations<'a> {
    pub(super) capabilities: &'a [Capability],
    pub(super) hypervisors: &'a [HypervisorKind],
    pub(super) disks: Vec<DiskForecast>,
    pub(super) kernel: KernelHealth,
    pub(super) unavailable_pools: Vec<String>,
    pub(super) failing_disks: Vec<Problem>,
    pub(super) ceph: Vec<Problem>,
    pub(super) failed_instances: Vec<(Uuid, String)>,
    pub(super) shutdowns: Vec<Problem>,
    pub(super) apps: Vec<Problem>,
    pub(super) memory_shortages: Vec<Problem>,
    pub(super) network: Vec<Problem>,
    pub(super) backups: Vec<Problem>,
    pub(super) images: Option<Problem>,
    /// Unreachable hosts of the pool, if this host is the one responsible for reporting them.
    pub(super) unreachable_hosts: Vec<String>,
    pub(super) replication: Vec<Problem>,
    pub(super) ups: Vec<Problem>,
    pub(super) revocations: Vec<Problem>,
    pub(super) certificates: Vec<Problem>,
    pub(super) clock: Vec<Problem>,
    pub(super) notices: Vec<Problem>,
    pub(super) unreadable_instances: usize,
    /// State files that were set aside as unreadable.
    pub(super) damaged_state_files: Vec<PathBuf>,
    pub(super) agent_errors: u32,
}

/// Returns the problem of a storage pool whose Ceph cluster reports a warning or an error.
pub(super) fn ceph_problem(storage: &StorageStatus) -> Option<Problem> {
    let health = storage.backend.ceph_to_api()?.health?;
    matches!(health.status, CephHealthStatus::Warning | CephHealthStatus::Error).then(|| {
        Problem::CephUnhealthy {
            storage: storage.name.clone(),
            is_error: health.status == CephHealthStatus::Error,
            checks: health.checks.into_iter().map(|check| check.summary).collect(),
        }
    })
}

/// Returns all problems that need attention, most urgent first.
pub(super) fn evaluate(observations: &HealthObservations<'_>) -> Vec<Problem> {
    let mut problems = missing_capabilities(observations);
    problems.extend(observations.ups.iter().cloned());
    let kernel = &observations.kernel;
    let unavailable = observations.unavailable_pools.iter().cloned();
    problems.extend(unavailable.map(|storage| Problem::StorageLost { storage }));
    let unreachable = observations.unreachable_hosts.iter().cloned();
    problems.extend(unreachable.map(|host| Problem::MachineSilent { machine: host }));
    problems.extend(observations.failing_disks.iter().cloned());
    problems.extend(observations.ceph.iter().cloned());
    problems.extend(kernel.degraded.iter().cloned());
    let damaged = kernel.damaged.iter().cloned();
    problems.extend(damaged.map(|device| Problem::FilesystemDamaged { device }));
    problems.extend(observations.disks.iter().filter_map(disk_problem));
    if observations.unreadable_instances > 0 {
        problems.push(Problem::LedgerDamaged {
            instances: u32::try_from(observations.unreadable_instances).unwrap_or(u32::MAX),
        });
    }
    problems.extend(
        observations
            .damaged_state_files
            .iter()
            .map(|file| Problem::StateFileDamaged {
                file: file.display().to_string(),
            }),
    );
    let failed = observations.failed_instances.iter().cloned();
    problems.extend(failed.map(|(id, name)| Problem::InstanceFailed { id, name }));
    problems.extend(observations.apps.iter().cloned());
    problems.extend(observations.shutdowns.iter().cloned());
    problems.extend(observations.memory_shortages.iter().cloned());
    problems.extend(observations.revocations.iter().cloned());
    problems.extend(observations.network.iter().cloned());
    problems.extend(observations.replication.iter().cloned());
    problems.extend(observations.backups.iter().cloned());
    problems.extend(observations.images.clone());
    problems.extend(observations.certificates.iter().cloned());
    problems.extend(observations.notices.iter().cloned());
    if kernel.stalled_percent >= STALLED_PERCENT_MIN {
        problems.push(Problem::MemoryPressure {
            stalled_percent: round_to_tens(kernel.stalled_percent),
        });
    }
    problems.extend(observations.clock.iter().cloned());
    if kernel.clock_unsynchronized {
        problems.push(Problem::ClockUnset);
    }
    if kernel.reboot_required {
        problems.push(Problem::RestartPending);
    }
    if observations.agent_errors > 0 {
        problems.push(Problem::AgentErrors {
            errors: observations.agent_errors,
        });
    }
    problems
}

/// Returns the missing capabilities that prevent instances from running. One hypervisor is enough; if there
/// is none, QEMU is reported, because a package provides it.
fn missing_capabilities(observations: &HealthObservations<'_>) -> Vec<Problem> {
    let missing = observations
        .capabilities
        .iter()
        .filter(|capability| capability.state == CapabilityState::Missing);
    let essential = missing.filter(|capability| match capability.name {
        CapabilityName::Qemu => observations.hypervisors.is_empty(),
        CapabilityName::Microvm => false,
        _ => true,
    });
    essential
        .map(|capability| Problem::Lacks {
            capability: capability.name,
        })
        .collect()
}

fn disk_problem(forecast: &DiskForecast) -> Option<Problem> {
    let DiskForecast { dir, usage, full_on } = forecast;
    let (dir, free_gib) = (dir.clone(), usage.available.0 / 1024);
    if usage.available < LOW_SPACE_THRESHOLD.min(Mib(usage.total.0 / 20)) {
        return Some(Problem::DiskAlmostFull {
            folder: dir,
            free_gib,
        });
    }
    full_on.map(|full_on| Problem::DiskFilling {
        folder: dir,
        free_gib,
        full_on,
    })
}

/// Rounds to the nearest ten, so that the problem does not change with every check.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "clamped to 0..=100"
)]
fn round_to_tens(percent: f64) -> u32 {
    (percent.clamp(0.0, 100.0) / 10.0).round() as u32 * 10
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::FsUsage;

    fn healthy() -> HealthObservations<'static> {
        HealthObservations {
            capabilities: &[],
            hypervisors: &[HypervisorKind::Qemu],
            disks: vec![disk("/", 100_000, 50_000)],
            kernel: KernelHealth::default(),
            unavailable_pools: Vec::new(),
            ceph: Vec::new(),
            failing_disks: Vec::new(),
            failed_instances: Vec::new(),
            network: Vec::new(),
            shutdowns: Vec::new(),
            apps: Vec::new(),
            memory_shortages: Vec::new(),
            backups: Vec::new(),
            unreachable_hosts: Vec::new(),
            replication: Vec::new(),
            images: None,
            ups: Vec::new(),
            revocations: Vec::new(),
            certificates: Vec::new(),
            clock: Vec::new(),
            notices: Vec::new(),
            unreadable_instances: 0,
            damaged_state_files: Vec::new(),
            agent_errors: 0,
        }
    }

    fn disk(dir: &str, total: u32, available: u32) -> DiskForecast {
        DiskForecast {
            dir: dir.to_owned(),
            usage: FsUsage {
                total: Mib(total),
                available: Mib(available),
            },
            full_on: None,
        }
    }

    #[test]
    fn healthy_host_has_no_problems() {
        assert_eq!(evaluate(&healthy()), []);
    }

    #[test]
    fn reports_almost_full_and_filling_disks() {
        let day = api::Timestamp::from_unix_ms(1_800_000_000_000).unwrap();
        let disks = vec![
            disk("/", 100_000, 4_000),
            disk("/small", 1_000, 200),
            disk("/large", 4_000_000, 11_000),
            DiskForecast {
                full_on: Some(day),
                ..disk("/backups", 4_000_000, 900_000)
            },
        ];
        let problems = evaluate(&HealthObservations { disks, ..healthy() });
        let expected = [
            Problem::DiskAlmostFull {
                folder: "/".to_owned(),
                free_gib: 3,
            },
            Problem::DiskFilling {
                folder: "/backups".to_owned(),
                free_gib: 878,
                full_on: day,
            },
        ];
        assert_eq!(problems, expected);
    }

    #[test]
    fn missing_hypervisor_matters_only_without_another() {
        let missing = |name| Capability {
            name,
            state: CapabilityState::Missing,
            finding: String::new(),
            remedy: None,
        };
        let capabilities = [
            missing(CapabilityName::Qemu),
            missing(CapabilityName::Microvm),
            missing(CapabilityName::StateFolder),
        ];
        let count_problems = |hypervisors| {
            let problems = evaluate(&HealthObservations {
                capabilities: &capabilities,
                hypervisors,
                ..healthy()
            });
            problems.len()
        };
        assert_eq!(
            (count_problems(&[]), count_problems(&[HypervisorKind::Microvm])),
            (2, 1)
        );
    }

    fn degraded() -> Problem {
        Problem::ArrayDegraded {
            array: "md0".to_owned(),
            missing: 1,
            rebuilding: false,
        }
    }

    #[test]
    fn data_loss_risks_are_listed_first() {
        let kernel = KernelHealth {
            degraded: vec![degraded()],
            stalled_percent: 26.0,
            reboot_required: true,
            ..KernelHealth::default()
        };
        let problems = evaluate(&HealthObservations {
            kernel,
            agent_errors: 2,
            ..healthy()
        });
        let expected = [
            degraded(),
            Problem::MemoryPressure { stalled_percent: 30 },
            Problem::RestartPending,
            Problem::AgentErrors { errors: 2 },
        ];
        assert_eq!(problems, expected);
    }
}
