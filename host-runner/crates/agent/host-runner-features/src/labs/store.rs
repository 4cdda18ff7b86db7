//! The pool records of labs. Every host has them, so any host can serve any student.

use std::sync::Arc;

use api::{ApiError, LabAssignment, LabResult, PoolRecord, Quota};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::cluster::mesh::ClusterNetwork;

const FILES_PREFIX: &str = "labs/files/";
const CLASSES_PREFIX: &str = "labs/classes/";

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
        self.set(&format!("{FILES_PREFIX}{lab}"), json!(text)).await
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
        let record: ClassRecord = self
            .0
            .records
            .get(&format!("{CLASSES_PREFIX}{}", class_id(class)))?;
        Some(record.assignment)
    }

    pub async fn set_assignment(
        &self,
        class: &str,
        assignment: Option<LabAssignment>,
    ) -> Result<(), ApiError> {
        let record = assignment.map(|assignment| ClassRecord {
            class: class.to_owned(),
            assignment,
        });
        self.set(&format!("{CLASSES_PREFIX}{}", class_id(class)), json!(record))
            .await
    }

    pub fn copy(&self, student: Uuid) -> Option<CopyRecord> {
        self.0.records.get(&student_key(student, "copy"))
    }

    pub async fn set_copy(&self, student: Uuid, copy: Option<&CopyRecord>) -> Result<(), ApiError> {
        self.set(&student_key(student, "copy"), json!(copy)).await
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

    pub async fn set_problem(&self, student: Uuid, problem: Option<&ApiError>) -> Result<(), ApiError> {
        self.set(&student_key(student, "problem"), json!(problem)).await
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

    /// Stores a value, or deletes the record if it is `null`. An unchanged value is not sent to the other hosts again.
    async fn set(&self, key: &str, value: Value) -> Result<(), ApiError> {
        if self.0.records.get::<Value>(key).unwrap_or_default() == value {
            return Ok(());
        }
        self.0.publish(vec![self.0.records.edit(key, value)]).await
    }
}
