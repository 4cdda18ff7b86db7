//! Instance manifest (`instance.json`): a copy of the instance's database record, stored next to its disks.
//!
//! It is used to restore a deleted instance, and to rebuild the database if a power failure destroys it. The
//! instance directories alone are therefore enough to recover every instance.

use std::collections::BTreeMap;
use std::path::Path;

use api::{Architecture, CreateInstance, InstanceSpec, Lineage, RunState, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::state::db::{
    AppRecord, InstanceIntent, InstanceRecord, InstanceStatus, LaunchRecord, MigrationState, ReplicationJob,
    RuntimeState, SnapshotJob, SnapshotRecord, UnixUser,
};
use crate::state::mac_address::MacAddress;
use crate::state::validation;
use crate::sys::architecture::host_architecture;
use crate::sys::clock::now;
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "instance.json";

/// The persistent part of an [`InstanceRecord`], which documents the shared fields.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InstanceManifest {
    pub id: Uuid,
    pub generation: u32,
    pub spec: InstanceSpec,
    /// That of the host that wrote the manifest.
    #[serde(default, skip_serializing_if = "Architecture::is_default")]
    pub architecture: Architecture,
    pub created_at: Timestamp,
    #[serde(rename = "made_by")]
    pub created_by: Option<UnixUser>,
    pub macs: Vec<MacAddress>,
    pub hardware: BTreeMap<String, Value>,
    #[serde(default)]
    pub snapshots: Vec<SnapshotRecord>,
    #[serde(default)]
    intent: Option<InstanceIntent>,
    #[serde(default)]
    launch: Option<LaunchRecord>,
    #[serde(default)]
    status: Option<InstanceStatus>,
    /// When the instance was deleted, if it is in the recycle bin.
    #[serde(default)]
    pub deleted_at: Option<Timestamp>,
}

impl InstanceManifest {
    /// Creates the manifest of an instance.
    pub fn from_record(record: &InstanceRecord) -> Self {
        Self {
            id: record.id,
            generation: record.generation,
            spec: record.spec.clone(),
            architecture: host_architecture(),
            created_at: record.created_at,
            created_by: record.created_by.clone(),
            macs: record.macs.clone(),
            hardware: record.hardware.clone(),
            snapshots: record.snapshots.clone(),
            intent: Some(record.intent.clone()),
            launch: record.launch.clone(),
            status: Some(record.status.clone()),
            deleted_at: None,
        }
    }

    /// Creates the manifest of an instance that is being deleted now.
    pub fn for_deleted(record: &InstanceRecord) -> Self {
        Self {
            deleted_at: Some(now()),
            ..Self::from_record(record)
        }
    }

    /// Returns the instance's ownership epoch.
    pub fn epoch(&self) -> u32 {
        self.intent.as_ref().map_or(0, |intent| intent.epoch)
    }

    /// Returns the lineage of the instance's data.
    pub fn lineage(&self) -> Lineage {
        self.intent
            .as_ref()
            .map(|intent| intent.lineage.clone())
            .unwrap_or_default()
    }

    /// Returns whether the instance was meant to be running when it was deleted.
    pub fn was_running(&self) -> bool {
        self.intent.as_ref().is_some_and(|intent| intent.was_running)
    }

    /// Returns the instance's record from before its deletion, if it was deleted in order to be reinstalled
    /// as `new_id`.
    pub fn into_reinstalled_record(self, new_id: Uuid) -> Option<InstanceRecord> {
        let original = Self {
            deleted_at: None,
            ..self
        }
        .into_record();
        original.filter(|original| original.intent.reinstalled_as == Some(new_id))
    }

    /// Returns the number of power-ons requested so far.
    pub fn run(&self) -> u32 {
        self.intent.as_ref().map_or(0, |intent| intent.run)
    }

    /// Returns a fresh replication job with the instance's former replication settings.
    pub fn replication_job(&self) -> Option<ReplicationJob> {
        let job = self.intent.as_ref()?.replication.as_ref()?;
        Some(ReplicationJob {
            storages: job.storages.clone(),
            ..ReplicationJob::new(job.settings)
        })
    }

    /// Returns the storage pools that the user has chosen for the instance's disks on another host.
    pub fn chosen_storages(&self, host: Uuid) -> &[Option<String>] {
        let migration = self
            .migration()
            .filter(|migration| migration.is_active() && migration.destination == host);
        let for_migration = migration.map(|migration| &migration.storages);

        let job = self
            .intent
            .as_ref()
            .and_then(|intent| intent.replication.as_ref());
        let for_replica = job
            .filter(|job| job.settings.machine == host)
            .map(|job| &job.storages);

        let mut chosen = for_migration.into_iter().chain(for_replica);
        chosen
            .find(|storages| !storages.is_empty())
            .map_or(&[], Vec::as_slice)
    }

    /// Returns the instance's outgoing migration.
    pub fn migration(&self) -> Option<&MigrationState> {
        self.intent.as_ref()?.migration.as_ref()
    }

    /// Returns the ID of the restore that has yet to fill the instance's disks.
    pub fn restore(&self) -> Option<Uuid> {
        self.intent.as_ref()?.restore
    }

    /// Returns the instance's snapshot schedule.
    pub fn snapshot_job(&self) -> Option<Box<SnapshotJob>> {
        self.intent.as_ref()?.snapshot_job.clone()
    }

    /// Returns the instance's app, for a restore from the recycle bin.
    pub fn app(&self) -> Option<Box<AppRecord>> {
        let mut app = self.intent.as_ref()?.app.clone()?;
        app.forget_updates();
        Some(app)
    }

    /// Returns the last launch, marked as ended, so that the next launch reuses its host ports if they are
    /// free. Its IP addresses and its ports on the virtual IP are cleared, since another instance may have
    /// them by now.
    pub fn last_launch(&self) -> Option<LaunchRecord> {
        self.launch.clone().map(|launch| LaunchRecord {
            ports: (launch.ports.iter())
                .map(|port| api::PortForward { pool: None, ..*port })
                .collect(),
            address: None,
            ipv6: None,
            ended: true,
            power_cut_after_ms: None,
            ..launch
        })
    }

    /// Converts the manifest back to a record. Returns `None` if the instance was deleted, or if the spec
    /// fails validation, which means that the agent did not write it.
    pub fn into_record(self) -> Option<InstanceRecord> {
        let body = CreateInstance {
            generation: self.generation,
            spec: self.spec,
            start: false,
        };
        if self.deleted_at.is_some() || validation::check_stored(&body).is_err() {
            return None;
        }
        Some(InstanceRecord {
            id: self.id,
            generation: body.generation,
            spec: body.spec,
            intent: self.intent.unwrap_or_else(InstanceIntent::stopped),
            launch: self.launch,
            status: self.status.unwrap_or(InstanceStatus {
                state: RunState::Stopped,
                failure: None,
            }),
            created_at: self.created_at,
            created_by: self.created_by,
            macs: self.macs,
            hardware: self.hardware,
            snapshots: self.snapshots,
            runtime: RuntimeState::default(),
        })
    }

    /// Atomically replaces the manifest in the instance directory `dir`.
    pub fn write(&self, dir: &Path) -> Result<(), FileError> {
        Self::file(dir).save(self)
    }

    /// Reads the manifest in the instance directory `dir`. Returns `None` if it is missing or unreadable.
    pub fn read(dir: &Path) -> Option<Self> {
        Self::file(dir).load().unwrap_or_else(|error| {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot read instance manifest");
            None
        })
    }

    fn file(dir: &Path) -> StateFile<Self> {
        let remedy = "the disks in that directory are left untouched";
        StateFile::declare(
            dir.join(FILE_NAME),
            1,
            OnCorruption::Fail { remedy },
            BackupClass::InstanceData,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{launch, record};

    #[test]
    fn record_round_trips_unless_deleted() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(InstanceManifest::read(dir.path()), None);
        let mut written = record(512, 1_000);
        written.intent.power_on();
        written.launch = Some(launch(1, false));
        InstanceManifest::from_record(&written).write(dir.path()).unwrap();
        let read = InstanceManifest::read(dir.path()).unwrap();
        assert_eq!(read.into_record(), Some(written.clone()));
        InstanceManifest::for_deleted(&written).write(dir.path()).unwrap();
        assert_eq!(InstanceManifest::read(dir.path()).unwrap().into_record(), None);
    }

    #[test]
    fn invalid_or_corrupt_manifest_yields_no_record() {
        let dir = tempfile::tempdir().unwrap();
        let mut invalid = InstanceManifest::from_record(&record(512, 0));
        "../../etc".clone_into(&mut invalid.spec.image);
        assert_eq!(invalid.into_record(), None);
        for text in ["", "{}", "[1, 2", "\0\0\0\0"] {
            std::fs::write(dir.path().join(FILE_NAME), text).unwrap();
            assert_eq!(InstanceManifest::read(dir.path()), None, "{text:?}");
        }
    }
}
