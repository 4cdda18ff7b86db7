//! The pool records of labs. Every host has them, so any host can serve any student.

use std::sync::Arc;

use api::{ApiError, LabAssignment, LabResult, PoolRecord, Quota, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::cluster::mesh::ClusterNetwork;
use crate::sys::steady_clock::trusted_now;

const FILES_PREFIX: &str = "labs/files/";
const CLASSES_PREFIX: &str = "labs/classes/";
const UPDATES_PREFIX: &str = "labs/updates/";
/// An older update is not resumed, like an older batch: by then its class has gone on without it.
const UPDATE_LIFETIME_MS: i64 = 60 * 60 * 1000;

/// What the hosts remember of a student's copy. Its instances are found by their specs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyRecord {
    pub lab: String,
    /// The class that gave the lab, which the student may have left since.
    pub class: Option<String>,
    /// See [`CopyBlueprint::seed`](super::node_spec::CopyBlueprint::seed).
    pub seed: Uuid,
    /// The nodes that have been created, by which the instances of a host that is off are recognized.
    pub nodes: Vec<String>,
    pub added_networks: Vec<String>,
    pub grant: Option<QuotaGrant>,
    /// When the lab was last checked before this copy was made. That result says nothing about this copy.
    pub earlier_check: Option<Timestamp>,
}

/// A request to bring the copies of a class in line with its lab, which no host has completed yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PendingUpdate {
    pub id: Uuid,
    pub class: String,
    /// The host that has received the request.
    pub host: Uuid,
    pub requested_at: Timestamp,
}

impl PendingUpdate {
    fn key(&self) -> String {
        format!("{UPDATES_PREFIX}{}", self.id)
    }

    pub fn age_ms(&self) -> i64 {
        trusted_now().unix_ms() - self.requested_at.unix_ms()
    }
}

/// A student's quota without and with the lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaGrant {
    pub base: Quota,
    pub raised: Quota,
}

/// A cable that a check has pulled, and has yet to plug in again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PulledCable {
    pub instance: Uuid,
    /// Position of the interface, from 0.
    pub interface: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct ClassRecord {
    class: String,
    #[serde(flatten)]
    assignment: LabAssignment,
}

/// Returns a fixed-length stand-in for a class's name, which may contain any character.
pub fn class_id(class: &str) -> Uuid {
    let digest = Sha256::digest(class);
    Uuid::from_u128((digest.iter().take(16)).fold(0, |id, byte| (id << 8) | u128::from(*byte)))
}

fn class_key(class: &str) -> String {
    format!("{CLASSES_PREFIX}{}", class_id(class))
}

fn student_key(student: Uuid, rest: &str) -> String {
    format!("labs/students/{student}/{rest}")
}

#[derive(Debug)]
pub struct LabStore(pub Arc<ClusterNetwork>);

impl LabStore {
    pub fn files(&self) -> Vec<String> {
        self.list(FILES_PREFIX)
    }

    pub fn file(&self, lab: &str) -> Option<String> {
        self.0.records.get(&format!("{FILES_PREFIX}{lab}"))
    }

    pub async fn set_file(&self, lab: &str, text: Option<&str>) -> Result<(), ApiError> {
        let file = self.0.records.edit(&format!("{FILES_PREFIX}{lab}"), json!(text));
        self.0.publish(vec![file]).await
    }

    /// Returns each class that has a lab.
    pub fn assignments(&self) -> Vec<(String, LabAssignment)> {
        let records: Vec<ClassRecord> = self.list(CLASSES_PREFIX);
        records
            .into_iter()
            .map(|record| (record.class, record.assignment))
            .collect()
    }

    pub fn assignment(&self, class: &str) -> Option<LabAssignment> {
        let record: ClassRecord = self.0.records.get(&class_key(class))?;
        Some(record.assignment)
    }

    /// Stores the lab of a class in one write with the request to update its copies, so that no failure separates them.
    pub async fn set_assignment(
        &self,
        update: &PendingUpdate,
        assignment: Option<LabAssignment>,
    ) -> Result<(), ApiError> {
        let class = assignment.map(|assignment| ClassRecord {
            class: update.class.clone(),
            assignment,
        });
        let class = self.0.records.edit(&class_key(&update.class), json!(class));

        let request = PoolRecord {
            expires_at: Timestamp::from_unix_ms(update.requested_at.unix_ms() + UPDATE_LIFETIME_MS),
            ..self.0.records.note(&update.key(), json!(update))
        };
        self.0.publish(vec![class, request]).await
    }

    pub async fn remove_class(&self, class: &str) -> Result<(), ApiError> {
        self.set(&class_key(class), Value::Null).await
    }

    /// Returns the pending updates of all classes, oldest first.
    pub fn pending_updates(&self) -> Vec<PendingUpdate> {
        let mut updates: Vec<PendingUpdate> = self.list(UPDATES_PREFIX);
        updates.retain(|update| update.age_ms() < UPDATE_LIFETIME_MS);
        updates
    }

    pub async fn complete_updates(&self, updates: &[PendingUpdate]) -> Result<(), ApiError> {
        let deletions = updates.iter().map(|update| (update.key(), Value::Null));
        self.set_all(deletions.collect()).await
    }

    pub fn copy(&self, student: Uuid) -> Option<CopyRecord> {
        self.0.records.get(&student_key(student, "copy"))
    }

    pub async fn set_copy(&self, student: Uuid, copy: &CopyRecord) -> Result<(), ApiError> {
        self.set(&student_key(student, "copy"), json!(copy)).await
    }

    pub async fn set_copies(&self, copies: &[(Uuid, Option<CopyRecord>)]) -> Result<(), ApiError> {
        self.set_for_students("copy", copies).await
    }

    pub fn pulled_cables(&self, student: Uuid) -> Vec<PulledCable> {
        self.0
            .records
            .get(&student_key(student, "pulled-cables"))
            .unwrap_or_default()
    }

    pub async fn set_pulled_cables(&self, student: Uuid, cables: &[PulledCable]) -> Result<(), ApiError> {
        let cables = Some(cables).filter(|cables| !cables.is_empty());
        self.set(&student_key(student, "pulled-cables"), json!(cables))
            .await
    }

    pub fn problem(&self, student: Uuid) -> Option<ApiError> {
        self.0.records.get(&student_key(student, "problem"))
    }

    pub async fn set_problems(&self, problems: &[(Uuid, Option<ApiError>)]) -> Result<(), ApiError> {
        self.set_for_students("problem", problems).await
    }

    pub fn results(&self, student: Uuid) -> Vec<LabResult> {
        self.list(&student_key(student, "results/"))
    }

    pub fn result(&self, student: Uuid, lab: &str) -> Option<LabResult> {
        self.0
            .records
            .get(&student_key(student, &format!("results/{lab}")))
    }

    pub async fn set_result(&self, student: Uuid, result: &LabResult) -> Result<(), ApiError> {
        self.set(
            &student_key(student, &format!("results/{}", result.lab)),
            json!(result),
        )
        .await
    }

    pub async fn remove_student(&self, student: Uuid) -> Result<(), ApiError> {
        self.0
            .publish(self.0.records.deletions(&student_key(student, "")))
            .await
    }

    fn list<T: DeserializeOwned>(&self, prefix: &str) -> Vec<T> {
        self.0
            .records
            .list(prefix)
            .iter()
            .filter_map(PoolRecord::parse)
            .collect()
    }

    async fn set(&self, key: &str, value: Value) -> Result<(), ApiError> {
        self.set_all(vec![(key.to_owned(), value)]).await
    }

    async fn set_for_students<T: Serialize + Sync>(
        &self,
        name: &str,
        values: &[(Uuid, T)],
    ) -> Result<(), ApiError> {
        let entry = |(student, value): &(Uuid, T)| (student_key(*student, name), json!(value));
        self.set_all(values.iter().map(entry).collect()).await
    }

    /// Stores values in one write, and deletes the records of those that are `null`. An unchanged value is not sent to
    /// the other hosts again.
    async fn set_all(&self, mut values: Vec<(String, Value)>) -> Result<(), ApiError> {
        let records = &self.0.records;
        values.retain(|(key, value)| records.get::<Value>(key).unwrap_or_default() != *value);

        let notes = values.into_iter().map(|(key, value)| records.note(&key, value));
        self.0.publish(notes.collect()).await
    }
}
