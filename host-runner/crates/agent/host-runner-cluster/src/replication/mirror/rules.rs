//! When an instance's mirror may start, when it must end, and what its end changes. Pure.

use api::{HypervisorKind, MigrationPhase, RunState};

use crate::state::db::{InstanceRecord, Mirror, MirrorPhase};

/// Returns whether the instance needs a mirror, and could have one now.
pub fn can_start_mirror(record: &InstanceRecord) -> bool {
    let runs_on_qemu =
        (record.launch.as_ref()).is_some_and(|launch| launch.hypervisor.kind == HypervisorKind::Qemu);
    is_mirror_wanted(record)
        && record.intent.mirror.is_none()
        && runs_on_qemu
        && record.status.state == RunState::Running
        && record.intent.wanted_running
        && record.active_migration().is_none()
        && record.intent.incoming_migration.is_none()
}

/// Returns whether `mirror` may go on.
pub fn can_continue_mirror(record: &InstanceRecord, mirror: Mirror) -> bool {
    let job = record.intent.replication.as_ref();
    // A live migration to the replica's host uses the mirror. Any other needs a job of its own on the disks.
    let suits_migration = record.active_migration().is_none_or(|migration| {
        let is_in_sync = record.mirror_in_sync().is_some();
        is_in_sync && (migration.destination == mirror.host || migration.step == MigrationPhase::Copying)
    });
    is_mirror_wanted(record)
        && record.runtime.mirror_phase != MirrorPhase::Inactive
        && job.is_some_and(|job| job.settings.machine == mirror.host)
        && suits_migration
}

/// Removes an ended mirror from its instance's record.
pub fn end_mirror(record: &mut InstanceRecord) {
    record.intent.mirror = None;
    if let Some(job) = &mut record.intent.replication {
        // Only a checkpoint can bring the replica up to date now.
        job.is_due = true;
    }

    // A migration shows its own progress there.
    if record.active_migration().is_none() {
        record.runtime.sent_percent = None;
    }

    // An offer that names no mirror replaces the mirror's writes on the replica. A checkpoint that is still unsent is
    // older than those, so it goes in the same change as the mirror. One that is only requested, such as a migration's
    // last, has waited for this (`waits_for_mirror`), and will have them.
    for snapshot in &mut record.snapshots {
        let is_taken = snapshot.info.consistency.is_some();
        let is_for_replica = snapshot.is_internal && !snapshot.is_for_backup;
        snapshot.deleting |= is_for_replica && is_taken && !snapshot.is_replicated;
    }
}

fn is_mirror_wanted(record: &InstanceRecord) -> bool {
    record.is_synchronous()
        && record.may_be_running()
        && !record.intent.deleting
        && record.intent.superseded_by.is_none()
        && !record.needs_exclusive_disks()
}

#[cfg(test)]
mod tests {
    use api::{ReplicationConfig, SyncState, Timestamp};
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::state::db::{MigrationState, ReplicationJob, RuntimeState, SnapshotRecord};
    use crate::state::testing::record;

    const MIRROR: Mirror = Mirror {
        id: Uuid::from_u128(1),
        host: Uuid::from_u128(2),
    };
    const THIRD_HOST: Uuid = Uuid::from_u128(3);

    fn running(phase: Option<MirrorPhase>) -> InstanceRecord {
        let mut record = record(512, 1_000);
        record.intent.power_on();
        record.status.state = RunState::Running;
        let launch = json!({
            "run": 1, "boot_id": "", "ports": [], "progress": api::BootProgress::Ready, "ended": false,
            "engine": { "kind": "qemu", "accelerated": true, "reason": "" },
        });
        record.launch = Some(serde_json::from_value(launch).unwrap());
        record.intent.replication = Some(ReplicationJob::new(ReplicationConfig {
            machine: MIRROR.host,
            every_minutes: api::REPLICATION_SYNCHRONOUS,
            failover: true,
        }));
        record.intent.mirror = phase.map(|_| MIRROR);
        record.runtime.mirror_phase = phase.unwrap_or_default();
        record
    }

    fn snapshot(record: &mut InstanceRecord, with_memory: bool) {
        record.snapshots.push(SnapshotRecord {
            with_memory,
            ..SnapshotRecord::for_checkpoint(Uuid::nil(), Timestamp::default())
        });
    }

    fn migrate(record: &mut InstanceRecord, destination: Uuid) {
        record.intent.migration = Some(MigrationState {
            step: MigrationPhase::Carrying,
            ..MigrationState::new(destination, true)
        });
    }

    #[test]
    fn mirror_survives_only_disk_snapshots_and_migration_to_its_host() {
        type Change = fn(&mut InstanceRecord);
        let cases: [(&str, Change, bool); 9] = [
            ("snapshot", |record| snapshot(record, false), true),
            (
                "migration to the replica",
                |record| migrate(record, MIRROR.host),
                true,
            ),
            ("snapshot with memory", |record| snapshot(record, true), false),
            ("migration elsewhere", |record| migrate(record, THIRD_HOST), false),
            (
                "resize",
                |record| record.intent.disks_before = Some(Vec::new()),
                false,
            ),
            (
                "rollback",
                |record| record.intent.rollback_to = Some(Uuid::nil()),
                false,
            ),
            (
                "replication disabled",
                |record| record.intent.replication = None,
                false,
            ),
            (
                "guest exit",
                |record| record.launch.as_mut().unwrap().ended = true,
                false,
            ),
            (
                "takeover",
                |record| record.intent.superseded_by = Some(THIRD_HOST),
                false,
            ),
        ];
        assert!(can_start_mirror(&running(None)));
        assert!(can_continue_mirror(&running(Some(MirrorPhase::Copying)), MIRROR));
        for (name, change, survives) in cases {
            let [mut without, mut copying, mut in_sync] =
                [None, Some(MirrorPhase::Copying), Some(MirrorPhase::InSync)].map(running);
            [&mut without, &mut copying, &mut in_sync]
                .into_iter()
                .for_each(change);
            assert!(!can_start_mirror(&without), "{name}");
            assert!(!can_continue_mirror(&copying, MIRROR), "{name}");
            assert_eq!(can_continue_mirror(&in_sync, MIRROR), survives, "{name}");
        }
    }

    #[test]
    fn checkpoint_that_a_mirror_has_overtaken_is_never_sent() {
        let taken = || {
            let mut snapshot = SnapshotRecord::for_checkpoint(Uuid::nil(), Timestamp::default());
            snapshot.info.consistency = Some(api::Consistency::PowerCut);
            snapshot
        };
        let mut record = running(Some(MirrorPhase::Inactive));
        record.snapshots = vec![
            taken(),
            SnapshotRecord {
                is_replicated: true,
                ..taken()
            },
            SnapshotRecord {
                is_for_backup: true,
                ..taken()
            },
            SnapshotRecord {
                is_internal: false,
                ..taken()
            },
            SnapshotRecord::for_checkpoint(Uuid::nil(), Timestamp::default()),
        ];

        let mut migrating = record.clone();
        migrate(&mut migrating, THIRD_HOST);

        for mut record in [record, migrating] {
            end_mirror(&mut record);

            let released: Vec<bool> = record
                .snapshots
                .iter()
                .map(|snapshot| snapshot.deleting)
                .collect();
            assert_eq!(released, [true, false, false, false, false]);
            assert!(record.intent.mirror.is_none() && record.intent.replication.unwrap().is_due);
        }
    }

    #[test]
    fn mirror_of_an_earlier_agent_ends_before_any_snapshot() {
        let mut record = running(Some(MirrorPhase::InSync));
        snapshot(&mut record, false);
        let sync_state = |record: &InstanceRecord| record.to_api().copy.unwrap().sync;
        assert!(!record.waits_for_mirror());
        assert_eq!(sync_state(&record), Some(SyncState::InSync));

        record.runtime = RuntimeState::default();
        assert!(!can_continue_mirror(&record, MIRROR) && record.waits_for_mirror());
        assert_eq!(sync_state(&record), Some(SyncState::Resynchronizing));
    }
}
