//! Brings the copies of a class in line with its lab, in the background.
//!
//! The request is a pool record until a host has been through the class, so the work outlasts the agent that began it.
//! Every step first looks at what exists, which makes resuming the same as beginning.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiError, LabActivity, LabAssignment, User};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::activity::CLAIM_LIFETIME_MS;
use super::copies::{ExistingInstances, IdSource};
use super::store::{CopyRecord, PendingUpdate, class_id};
use super::{Failures, LabManager, is_student_of, wait_for};
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::steady_clock::trusted_now;

const RESUME_INTERVAL: Duration = Duration::from_secs(2);
/// Outlasts a run of the checks.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1800);

impl LabManager {
    /// Stores the lab of a class, and starts to update its copies.
    pub(super) async fn request_update(
        self: &Arc<Self>,
        class: &str,
        assignment: Option<LabAssignment>,
    ) -> Result<(), ApiError> {
        let update = PendingUpdate {
            id: Uuid::now_v7(),
            class: class.to_owned(),
            host: self.host_id(),
            requested_at: trusted_now(),
        };
        self.store.set_assignment(&update, assignment).await?;

        self.start_update(update.class);
        Ok(())
    }

    /// Starts the updates that were interrupted, or that had to wait for an earlier one, until `cancel` fires.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut schedule = Periodic::fixed_delay(RESUME_INTERVAL, &cancel);
            while schedule.next_pass().await {
                for update in self.store.pending_updates() {
                    if self.should_resume(&update).await {
                        self.start_update(update.class);
                    }
                }
            }
        })
    }

    async fn should_resume(&self, update: &PendingUpdate) -> bool {
        // An agent that has just started would take its peers for off, and crowd all copies on its own host.
        if !self.view.has_tried_peers() || self.activities.current(class_id(&update.class)).is_some() {
            return false;
        }

        // The leader steps in for a host that has had the time to claim the class, and has let its claim lapse.
        self.is_local(update.host) || (update.age_ms() > CLAIM_LIFETIME_MS && self.view.is_leader().await)
    }

    /// Returns whether a class's copies are being updated, or are about to be.
    pub(super) fn is_updating(&self, class: &str) -> bool {
        !self.updates_of(class).is_empty() || self.activities.current(class_id(class)).is_some()
    }

    fn updates_of(&self, class: &str) -> Vec<PendingUpdate> {
        let mut updates = self.store.pending_updates();
        updates.retain(|update| update.class == class);
        updates
    }

    /// Does nothing while a host works on the class. The update then stays pending.
    fn start_update(self: &Arc<Self>, class: String) {
        let Ok(claim) = self.activities.claim(class_id(&class), LabActivity::Building) else {
            return;
        };

        let labs = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = claim.run(labs.update_class(&class)).await {
                tracing::warn!(class, %error, "cannot update a class's labs");
            }
        });
    }

    /// Takes all students together, except those whose copy is busy. They follow as soon as it is idle.
    async fn update_class(&self, class: &str) -> Result<(), ApiError> {
        let updates = self.updates_of(class);
        let Some(latest) = updates.last() else {
            return Ok(());
        };
        let ids = IdSource::resumable(latest.id, self.host_id());

        let students = self
            .former_students(class)
            .into_iter()
            .chain(self.students(class));
        let mut waiting: Vec<Uuid> = students.map(|student| student.id).collect();
        while !waiting.is_empty() {
            let claim_idle =
                || std::future::ready(Ok(self.activities.claim_idle(&waiting, LabActivity::Building)));
            let claim = wait_for("earlier work on the lab", CLAIM_TIMEOUT, claim_idle).await?;

            let claimed = claim.subjects().to_vec();
            waiting.retain(|student| !claimed.contains(student));
            claim.run(Box::pin(self.update_students(&claimed, ids))).await;
        }

        self.store.complete_updates(&updates).await
    }

    /// Returns the users who have left the class with a copy of a lab that the class no longer has.
    fn former_students(&self, class: &str) -> Vec<User> {
        let current = self.store.assignment(class).map(|assignment| assignment.lab);
        let has_ended = |copy: CopyRecord| copy.class.as_deref() == Some(class) && Some(copy.lab) != current;

        let mut users = self.users.registry.filter(|user| !is_student_of(user, class));
        users.retain(|user| self.store.copy(user.id).is_some_and(has_ended));
        users
    }

    async fn update_students(&self, students: &[Uuid], ids: IdSource) {
        let mut failures = Failures::new();

        let mut with_lab = Vec::new();
        let mut without_lab = Vec::new();
        for student in students {
            match self.participant(*student) {
                Ok(Some(participant)) if participant.student.has_expired(trusted_now()) => {}
                Ok(Some(participant)) => with_lab.push(participant),
                Ok(None) => without_lab.extend(self.user(*student).ok()),
                Err(error) => failures.extend([(*student, error)]),
            }
        }

        if !without_lab.is_empty() {
            failures.extend(Box::pin(self.remove_copies(&without_lab)).await);
        }
        if !with_lab.is_empty() {
            failures.extend(Box::pin(self.build_copies(&with_lab, ExistingInstances::Keep, ids)).await);
        }
        self.record_outcomes(students, failures).await;
    }
}
