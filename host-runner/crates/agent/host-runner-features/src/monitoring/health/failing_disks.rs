//! Reports physical disks that are failing, and guests whose disk requests fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::storage_choice::display_name;
use api::{Instance, MirrorMemberState, PhysicalDisk, PhysicalDiskState, Problem};
use pool_ops::recovery::{DataLoss, InstanceRecovery, StorageLoss};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::backup::BackupManager;
use crate::compute::manager::InstanceManager;
use crate::protection::assess_own_instances;
use crate::replication::ReplicationManager;
use crate::storage::physical::HealthReadings;
use crate::sys::periodic::Periodic;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// As in smartd. On some disks, each query restarts the timer after which they sleep.
const HEALTH_AGE_MAX: Duration = Duration::from_secs(30 * 60);

/// Background task that watches the disks.
pub struct DiskMonitor {
    pub instances: Arc<InstanceManager>,
    pub backups: Arc<BackupManager>,
    pub replication: Arc<ReplicationManager>,
    pub readings: Arc<HealthReadings>,
}

impl DiskMonitor {
    pub async fn run(self, problems: watch::Sender<Vec<Problem>>, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_delay(CHECK_INTERVAL, &cancel);
        while schedule.next_pass().await {
            if let Some(found) = cancel.run_until_cancelled(Box::pin(self.check())).await {
                problems.send_if_modified(|current| std::mem::replace(current, found) != *current);
            }
        }
    }

    async fn check(&self) -> Vec<Problem> {
        let io_errors = self.instances.storages_with_io_errors().await;

        // A host without lsblk, as in a container, still has its guests' errors to report.
        let disks = self
            .instances
            .physical_disks(&self.readings, HEALTH_AGE_MAX)
            .await;
        let disks = disks.unwrap_or_default();
        if io_errors.is_empty()
            && disks
                .iter()
                .all(|disk| disk.health.state != PhysicalDiskState::Failing)
        {
            return Vec::new();
        }

        let (instances, _) = self.instances.registry.snapshot().await;
        let assessed = assess_own_instances(&self.replication, &self.backups).await;
        evaluate(&disks, &instances, &io_errors, &assessed)
    }
}

fn evaluate(
    disks: &[PhysicalDisk],
    instances: &[Instance],
    io_errors: &BTreeMap<Uuid, BTreeSet<String>>,
    assessed: &[(String, InstanceRecovery)],
) -> Vec<Problem> {
    let is_failing = |disk: &&PhysicalDisk| disk.health.state == PhysicalDiskState::Failing;
    let failing = disks.iter().filter(is_failing);
    let mut problems: Vec<_> = failing
        .map(|disk| failing_disk(disk, disks, instances, assessed))
        .collect();

    for instance in instances {
        if let Some(storages) = io_errors.get(&instance.id) {
            problems.push(Problem::InstanceIoErrors {
                id: instance.id,
                name: instance.spec.name.clone(),
                storages: storages.iter().cloned().collect(),
            });
        }
    }
    problems
}

fn failing_disk(
    disk: &PhysicalDisk,
    disks: &[PhysicalDisk],
    instances: &[Instance],
    assessed: &[(String, InstanceRecovery)],
) -> Problem {
    let is_on_disk = |instance: &&Instance| {
        let mut storages = instance
            .spec
            .disks
            .iter()
            .map(|disk| display_name(disk.storage.as_deref()));
        storages.any(|storage| disk.storages.iter().any(|name| name == storage))
    };
    let affected = instances.iter().filter(is_on_disk);

    let is_good_other_half = |other: &PhysicalDisk| {
        let halves = disk.mirror.as_ref().zip(other.mirror.as_ref());
        let is_complete = halves.is_some_and(|(own, other)| {
            own.storage == other.storage && other.state == MirrorMemberState::InSync
        });
        is_complete && other.health.state != PhysicalDiskState::Failing
    };
    let is_mirrored = disks.iter().any(is_good_other_half);
    let is_total = |loss: &StorageLoss| {
        let has_no_copy = matches!(loss.data_loss, DataLoss::Everything | DataLoss::Unknown);
        has_no_copy && !is_mirrored && disk.storages.contains(&loss.storage)
    };
    let unprotected = assessed
        .iter()
        .filter(|(_, recovery)| recovery.storage_losses.iter().any(is_total));

    Problem::DiskFailing {
        disk: disk.id.clone(),
        label: match &disk.model {
            Some(model) => format!("{} ({model})", disk.device),
            None => disk.device.clone(),
        },
        findings: disk
            .health
            .findings
            .iter()
            .copied()
            .filter(|finding| finding.is_failure())
            .collect(),
        storages: disk.storages.clone(),
        instances: affected.map(|instance| instance.spec.name.clone()).collect(),
        unprotected: unprotected.map(|(name, _)| name.clone()).collect(),
    }
}
