//! What the ledger holds of an instance, written down once more beside its disk.
//!
//! A deleted instance is brought back with it. And after a power cut that took the ledger, the instances are: who has the disks has them all.

use std::collections::BTreeMap;
use std::path::Path;

use api::{CreateInstance, InstanceSpec, Lineage, RunState, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::files::FileError;
use crate::ledger::{CopyOrder, HeldSnapshot, Intent, Launch, Live, Login, Record, Status, now};
use crate::mac_address::MacAddress;
use crate::spec_rules;
use crate::state_file::{OnCorruption, StateFile};

/// The file's name, in the instance's folder.
const FILE: &str = "instance.json";

/// An instance, as it is described beside its disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Description {
    /// The instance's id.
    pub id: Uuid,
    /// Its spec's generation.
    pub generation: u32,
    /// What it is meant to be.
    pub spec: InstanceSpec,
    /// When it was created.
    pub created_at: Timestamp,
    /// Who created it.
    pub made_by: Option<Login>,
    /// The addresses of its network cards.
    pub macs: Vec<MacAddress>,
    /// Its virtual hardware, as [`Record::hardware`].
    pub hardware: BTreeMap<String, Value>,
    /// The moments that its disks can go back to.
    #[serde(default)]
    pub snapshots: Vec<HeldSnapshot>,
    /// What it is meant to do.
    #[serde(default)]
    intent: Option<Intent>,
    /// Its last power-on.
    #[serde(default)]
    launch: Option<Launch>,
    /// What was last seen of it.
    #[serde(default)]
    status: Option<Status>,
    /// When it was deleted; absent for one that was not.
    #[serde(default)]
    pub deleted_at: Option<Timestamp>,
}

impl Description {
    /// What is to be remembered of an instance.
    pub fn of(record: &Record) -> Self {
        Self {
            id: record.id,
            generation: record.generation,
            spec: record.spec.clone(),
            created_at: record.created_at,
            made_by: record.made_by.clone(),
            macs: record.macs.clone(),
            hardware: record.hardware.clone(),
            snapshots: record.snapshots.clone(),
            intent: Some(record.intent.clone()),
            launch: record.launch.clone(),
            status: Some(record.status.clone()),
            deleted_at: None,
        }
    }

    /// What is to be remembered of an instance that is deleted now.
    pub fn of_deleted(record: &Record) -> Self {
        Self {
            deleted_at: Some(now()),
            ..Self::of(record)
        }
    }

    /// How often the instance had changed its machine.
    pub fn moves(&self) -> u32 {
        self.intent.as_ref().map_or(0, |intent| intent.moves)
    }

    /// Where the instance's data comes from.
    pub fn lineage(&self) -> Lineage {
        self.intent
            .as_ref()
            .map(|intent| intent.lineage.clone())
            .unwrap_or_default()
    }

    /// Whether the instance was meant to run when it was deleted.
    pub fn ran(&self) -> bool {
        self.intent.as_ref().is_some_and(|intent| intent.ran)
    }

    /// The instance as it was when it was deleted to have `anew` in its place; `None` where it was deleted otherwise.
    pub fn reset_to(self, anew: Uuid) -> Option<Record> {
        let before = Self {
            deleted_at: None,
            ..self
        }
        .into_record();
        before.filter(|before| before.intent.reset_to == Some(anew))
    }

    /// How many power-ons were asked for.
    pub fn run(&self) -> u32 {
        self.intent.as_ref().map_or(0, |intent| intent.run)
    }

    /// The second copy that was kept of it, to be made anew.
    pub fn copy(&self) -> Option<CopyOrder> {
        let kept = self.intent.as_ref()?.copy.as_ref()?;
        Some(CopyOrder::new(kept.keep))
    }

    /// Its last power-on, as one that is over: its next one gets the same ports where they are free. Somebody else may have its address by now,
    /// and its ports at the pool's.
    pub fn last_launch(&self) -> Option<Launch> {
        self.launch.clone().map(|launch| Launch {
            ports: (launch.ports.iter())
                .map(|port| api::PublishedPort { pool: None, ..*port })
                .collect(),
            address: None,
            ipv6: None,
            ended: true,
            power_cut_after_ms: None,
            ..launch
        })
    }

    /// The instance as it was. `None` for one that was deleted, and where it breaks a rule that requests are held to: then somebody else has
    /// written it.
    pub fn into_record(self) -> Option<Record> {
        let body = CreateInstance {
            generation: self.generation,
            spec: self.spec,
            start: false,
        };
        if self.deleted_at.is_some() || spec_rules::check_create(&body).is_err() {
            return None;
        }
        Some(Record {
            id: self.id,
            generation: body.generation,
            spec: body.spec,
            intent: self.intent.unwrap_or_else(Intent::at_rest),
            launch: self.launch,
            status: self.status.unwrap_or(Status {
                state: RunState::Stopped,
                failure: None,
            }),
            created_at: self.created_at,
            made_by: self.made_by,
            macs: self.macs,
            hardware: self.hardware,
            snapshots: self.snapshots,
            live: Live::default(),
        })
    }

    /// Writes it into the instance's folder, in place of the one before.
    pub fn write(&self, dir: &Path) -> Result<(), FileError> {
        Self::file(dir).save(self)
    }

    /// The one in an instance's folder; `None` where there is none, or none that can be read.
    pub fn read(dir: &Path) -> Option<Self> {
        Self::file(dir).load().unwrap_or_else(|error| {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot read an instance's description");
            None
        })
    }

    fn file(dir: &Path) -> StateFile<Self> {
        let remedy = "the disks in that folder are left untouched";
        StateFile::new(dir.join(FILE), 1, OnCorruption::Fail { remedy })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::tests::{launch, record};

    #[test]
    fn an_instance_is_read_again_as_it_was_and_a_deleted_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Description::read(dir.path()), None);
        let mut written = record(512, 1_000);
        written.intent.power_on();
        written.launch = Some(launch(1, false));
        Description::of(&written).write(dir.path()).unwrap();
        let read = Description::read(dir.path()).unwrap();
        assert_eq!(read.into_record(), Some(written.clone()));
        Description::of_deleted(&written).write(dir.path()).unwrap();
        assert_eq!(Description::read(dir.path()).unwrap().into_record(), None);
    }

    #[test]
    fn what_breaks_a_rule_or_is_no_description_is_no_instance() {
        let dir = tempfile::tempdir().unwrap();
        let mut broken = Description::of(&record(512, 0));
        "../../etc".clone_into(&mut broken.spec.image);
        assert_eq!(broken.into_record(), None);
        for text in ["", "{}", "[1, 2", "\0\0\0\0"] {
            std::fs::write(dir.path().join(FILE), text).unwrap();
            assert_eq!(Description::read(dir.path()), None, "{text:?}");
        }
    }
}
