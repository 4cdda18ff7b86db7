//! Metrics of what protects the instances' data: replication, HA and backups.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{BackupStatus, HostInfo, InstanceReplication, SyncState, Timestamp};
use pool_ops::recovery::{InstanceRecovery, ObservedHost, PoolModel};

use super::exposition::{Exposition, object_labels};
use super::{ScrapeInputs, instances};

pub fn collect(out: &mut Exposition, inputs: &ScrapeInputs) {
    collect_replication(out, inputs);
    collect_ha(out, inputs);
    collect_backups(out, &inputs.backups);
}

fn collect_replication(out: &mut Exposition, inputs: &ScrapeInputs) {
    let mut group = out.for_each(inputs.instances.iter().filter_map(|instance| {
        let replication = instance.copy.as_deref()?;
        Some((instances::labels(instance), replication))
    }));
    group.gauge(
        "replication_interval_seconds",
        "Time between replications; 0 if they are synchronous.",
        |replication| Duration::from_secs(u64::from(replication.every_minutes) * 60),
    );
    group.gauge(
        "replication_lag_seconds",
        "Age of the newest complete replica; 0 while a synchronous one is in sync.",
        |replication| lag(replication, inputs.now),
    );
    group.state_set(
        "replication_sync_state",
        "State of a running instance's synchronous replica.",
        |replication| replication.sync,
    );
    group.gauge(
        "replication_failing",
        "Whether the last replication failed.",
        |replication| replication.problem.is_some(),
    );
}

fn collect_ha(out: &mut Exposition, inputs: &ScrapeInputs) {
    let info = HostInfo::clone(&inputs.host);
    let hosts = [ObservedHost::own(
        info,
        inputs.instances.clone(),
        inputs.refused_replicas.clone(),
    )];
    let recoveries = PoolModel::observe(&hosts).forecast_instances(inputs.now);
    let failing_over = recoveries.filter(InstanceRecovery::fails_over);
    let protected: BTreeSet<_> = failing_over.map(|recovery| recovery.instance).collect();

    let instances = inputs.instances.iter();
    let with_ha = instances.filter(|instance| instance.copy.as_ref().is_some_and(|copy| copy.failover));
    let mut group = out.for_each(with_ha.map(|instance| (instances::labels(instance), instance)));
    group.gauge(
        "instance_ha_protected",
        "Whether HA would restart an instance that has it enabled.",
        |instance| protected.contains(&instance.id),
    );
}

/// Returns `None` until the first replica is complete.
fn lag(replication: &InstanceReplication, now: Timestamp) -> Option<Duration> {
    if replication.sync == Some(SyncState::InSync) {
        return Some(Duration::ZERO);
    }
    let age_ms = now.unix_ms() - replication.complete_replica()?.taken_at.unix_ms();
    // The age is negative after the clock was set back.
    Some(Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)))
}

fn collect_backups(out: &mut Exposition, status: &BackupStatus) {
    let included = status.instances.iter().filter(|backup| !backup.is_left_out);
    let mut group =
        out.for_each(included.map(|backup| (object_labels(backup.instance, &backup.name), backup)));
    group.gauge(
        "backup_last_success_timestamp_seconds",
        "Point in time of the instance's newest backup.",
        |backup| backup.taken_at,
    );
    group.gauge(
        "backup_size_bytes",
        "Size of the instance's newest backup.",
        |backup| backup.taken_at.map(|_| backup.size_mib),
    );
    group.gauge(
        "backup_overdue",
        "Whether a scheduled backup of the instance is overdue.",
        |backup| backup.is_late,
    );
    group.gauge(
        "backup_failing",
        "Whether the last backup of the instance failed or was postponed.",
        |backup| backup.problem.is_some(),
    );
    group.gauge(
        "restore_test_last_success_timestamp_seconds",
        "When the instance's last successful restore test started.",
        |backup| {
            let test = backup.restore_test.as_ref()?.last_passed.as_ref()?;
            Some(test.started_at)
        },
    );
    out.for_one(status.check.as_ref()).gauge(
        "backup_repository_damaged",
        "Whether a check has found damage in the backup repository.",
        |check| check.damage.is_some(),
    );
}
