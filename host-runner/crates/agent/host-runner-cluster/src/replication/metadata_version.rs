//! Detects changes outside an instance's disks that its replica must get ahead of the schedule.
//!
//! Disks on Ceph and synchronous replicas are always current. A failover would otherwise pair them with an older TPM
//! state, which may lack the key that they are now encrypted with.

use std::time::SystemTime;

use uuid::Uuid;

use crate::hypervisor::firmware_state;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceRecord;

/// What must match the instance's current disks, apart from the spec. It is the default if nothing must.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetadataVersion {
    /// `None` without a disk on Ceph.
    snapshots: Option<Vec<Uuid>>,
    /// When the UEFI variables and the TPM state last changed.
    firmware: [Option<SystemTime>; 2],
}

impl MetadataVersion {
    pub fn from_record(files: &InstanceFiles, record: &InstanceRecord) -> Self {
        let first_on_ceph =
            (files.rbd_volumes(record.id, &record.spec.disks).first()).map(|(index, _)| *index);
        let snapshots = (record.snapshots.iter()).filter(|snapshot| snapshot.is_user_snapshot());

        let is_synchronous =
            (record.intent.replication.as_ref()).is_some_and(|job| job.settings.is_synchronous());
        let firmware = if is_synchronous || first_on_ceph == Some(0) {
            firmware_state::modification_times(&files.state_dir(record.id))
        } else {
            [None; 2]
        };

        Self {
            snapshots: first_on_ceph.map(|_| snapshots.map(|snapshot| snapshot.info.id).collect()),
            firmware,
        }
    }
}

#[cfg(test)]
mod tests {
    use api::ReplicationConfig;

    use super::*;
    use crate::hypervisor::firmware_state::FirmwareState;
    use crate::state::db::ReplicationJob;
    use crate::state::testing::record;

    #[test]
    fn new_tpm_state_is_sent_at_once_only_to_a_synchronous_replica() {
        for (every_minutes, is_sent) in [(0, true), (15, false)] {
            let dir = tempfile::tempdir().unwrap();
            let files = InstanceFiles::open(&dir.path().join("state"), &dir.path().join("run")).unwrap();
            let mut record = record(512, 64);
            record.intent.replication = Some(ReplicationJob::new(ReplicationConfig {
                machine: Uuid::now_v7(),
                every_minutes,
                failover: true,
            }));
            let sent = MetadataVersion::from_record(&files, &record);
            assert_eq!(
                sent,
                MetadataVersion::default(),
                "a restarted agent has nothing to send"
            );

            let state = FirmwareState {
                uefi_variables: None,
                tpm: Some(vec![1]),
            };
            std::fs::create_dir(files.state_dir(record.id)).unwrap();
            state.write(&files.state_dir(record.id)).unwrap();

            assert_eq!(MetadataVersion::from_record(&files, &record) != sent, is_sent);
        }
    }
}
