//! Lets one piece of work at a time change a student's copy or go through a class, and shows it on every host.
//!
//! Other hosts see a record that expires unless it is renewed, so a host that loses power blocks nobody for long. Two
//! hosts that begin at the same instant may both proceed; the instances' names and the quota still bound the result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{LabActivity, PoolRecord, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::error::LabError;
use crate::cluster::mesh::ClusterNetwork;
use crate::sys::steady_clock::trusted_now;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);
/// How long other hosts respect a claim that is not renewed.
pub const CLAIM_LIFETIME_MS: i64 = 45_000;

#[derive(Debug, Serialize, Deserialize)]
struct ActivityRecord {
    activity: LabActivity,
    host: Uuid,
}

/// The work under way, by the ID of its student or class.
#[derive(Debug)]
pub struct Activities {
    mesh: Arc<ClusterNetwork>,
    local: Mutex<BTreeMap<Uuid, LabActivity>>,
}

/// The right to work on some subjects. Dropping it ends the work for this host.
#[derive(Debug)]
pub struct Claim {
    activities: Arc<Activities>,
    subjects: Vec<Uuid>,
    activity: LabActivity,
}

fn key(subject: Uuid) -> String {
    format!("labs/activities/{subject}")
}

impl Activities {
    pub fn new(mesh: &Arc<ClusterNetwork>) -> Arc<Self> {
        Arc::new(Self {
            mesh: Arc::clone(mesh),
            local: Mutex::default(),
        })
    }

    pub fn current(&self, subject: Uuid) -> Option<LabActivity> {
        let local = self.local().get(&subject).copied();
        local.or_else(|| self.on_other_host(subject))
    }

    /// Claims a subject. The other hosts learn of it once the claim [runs](Claim::run).
    pub fn claim(self: &Arc<Self>, subject: Uuid, activity: LabActivity) -> Result<Claim, LabError> {
        self.claim_idle(&[subject], activity).ok_or(LabError::Busy)
    }

    /// Claims those of the subjects that nobody works on, if there are any.
    pub fn claim_idle(self: &Arc<Self>, subjects: &[Uuid], activity: LabActivity) -> Option<Claim> {
        let mut subjects = subjects.to_vec();
        subjects.retain(|subject| self.on_other_host(*subject).is_none());

        let mut local = self.local();
        subjects.retain(|subject| !local.contains_key(subject));
        local.extend(subjects.iter().map(|subject| (*subject, activity)));

        (!subjects.is_empty()).then(|| Claim {
            activities: Arc::clone(self),
            subjects,
            activity,
        })
    }

    /// A record of this host without a local entry is left from before a restart.
    fn on_other_host(&self, subject: Uuid) -> Option<LabActivity> {
        let stored = self.mesh.records.list(&key(subject)).pop()?;
        let record: ActivityRecord = stored.parse()?;

        let is_live = stored.expires_at.is_some_and(|end| trusted_now() < end);
        (is_live && record.host != self.host()).then_some(record.activity)
    }

    async fn publish(&self, subjects: &[Uuid], activity: Option<LabActivity>) {
        let value = activity.map(|activity| ActivityRecord {
            activity,
            host: self.host(),
        });
        let record = |subject: &Uuid| PoolRecord {
            expires_at: Timestamp::from_unix_ms(trusted_now().unix_ms() + CLAIM_LIFETIME_MS),
            ..self.mesh.records.note(&key(*subject), json!(value))
        };
        let records = subjects.iter().map(record).collect();

        // A full disk must not keep a teacher from deleting the copies.
        if let Err(error) = self.mesh.publish(records).await {
            tracing::warn!(%error, "cannot tell the other hosts about work on a lab");
        }
    }

    fn host(&self) -> Uuid {
        self.mesh.host_info().current().id
    }

    fn local(&self) -> MutexGuard<'_, BTreeMap<Uuid, LabActivity>> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Claim {
    pub fn subjects(&self) -> &[Uuid] {
        &self.subjects
    }

    /// Does the work, and keeps the claim alive on the other hosts meanwhile.
    pub async fn run<T>(self, work: impl Future<Output = T>) -> T {
        let activities = &self.activities;
        activities.publish(&self.subjects, Some(self.activity)).await;

        let mut work = Box::pin(work);
        let outcome = loop {
            match tokio::time::timeout(RENEWAL_INTERVAL, &mut work).await {
                Ok(outcome) => break outcome,
                Err(_) => activities.publish(&self.subjects, Some(self.activity)).await,
            }
        };

        activities.publish(&self.subjects, None).await;
        outcome
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut local = self.activities.local();
        for subject in &self.subjects {
            local.remove(subject);
        }
    }
}
