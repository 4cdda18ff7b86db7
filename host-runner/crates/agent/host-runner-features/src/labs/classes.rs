//! Gives a lab to a class, and takes it away.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, AssignLab, ErrorCode, LAB_EXTRAS_MAX, LabActivity, LabAssignment, LabCapacity, SkippedStudent,
    User,
};
use uuid::Uuid;

use super::activity::Claim;
use super::copies::{CopyChanges, ExistingInstances, has_unfit_image};
use super::error::LabError;
use super::node_spec::CopyBlueprint;
use super::placement::{CopyPlacer, without_instances};
use super::store::{CopyRecord, class_id};
use super::survey::{Survey, can_run_labs};
use super::{LabManager, Participant, is_student_of, wait_for};
use crate::images::tiny;
use crate::sys::steady_clock::trusted_now;

/// Outlasts a run of the checks, and a pass through a large class.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1800);

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn assignment_of(lab: &str, request: &AssignLab) -> Result<LabAssignment, ApiError> {
    if request.extra_instances.max(request.extra_networks) > LAB_EXTRAS_MAX {
        let message =
            format!("a student can add at most {LAB_EXTRAS_MAX} instances and {LAB_EXTRAS_MAX} networks");
        return Err(ApiError::new(ErrorCode::OutOfRange, message).with("max", LAB_EXTRAS_MAX));
    }

    Ok(LabAssignment {
        lab: lab.to_owned(),
        extra_instances: request.extra_instances,
        extra_networks: request.extra_networks,
    })
}

impl LabManager {
    pub async fn capacity(&self, lab: &str, request: &AssignLab) -> Result<LabCapacity, ApiError> {
        let assignment = assignment_of(lab, request)?;
        let lab = self.definition(lab)?;

        let mut students = self.students(&request.class);
        students.retain(|student| !student.has_expired(trusted_now()));
        if students.is_empty() {
            return Err(LabError::NoSuchClass(request.class.clone()).into());
        }

        let survey = self.survey().await;
        let participants = students.into_iter().map(|student| Participant {
            student,
            lab: lab.clone(),
            assignment: assignment.clone(),
        });

        // A student whose copy cannot be planned, as on a host that is off, must not hold up the others.
        let mut plans = Vec::new();
        let mut skipped_students = Vec::new();
        for participant in participants {
            match self.plan_copy(&survey, &participant, ExistingInstances::Keep) {
                Ok(changes) => plans.push((participant, changes)),
                Err(cause) => skipped_students.push(SkippedStudent {
                    user_name: participant.student.spec.name,
                    cause: cause.into(),
                }),
            }
        }

        Ok(LabCapacity {
            skipped_students,
            ..measure_capacity(&survey, &plans)
        })
    }

    pub async fn assign(self: &Arc<Self>, lab: &str, request: &AssignLab) -> Result<(), ApiError> {
        if let Some(refusal) = self.capacity(lab, request).await?.refusal {
            return Err(refusal);
        }

        self.store
            .set_assignment(&request.class, Some(assignment_of(lab, request)?))
            .await?;
        self.start_update(&request.class);
        Ok(())
    }

    pub async fn withdraw(self: &Arc<Self>, lab: &str, class: &str) -> Result<(), ApiError> {
        // The caller has not seen that another teacher has moved on.
        if let Some(current) = self.store.assignment(class).filter(|current| current.lab != lab) {
            return Err(LabError::InUse {
                lab: current.lab,
                class: class.to_owned(),
            }
            .into());
        }
        if self.students(class).is_empty() {
            return Err(LabError::NoSuchClass(class.to_owned()).into());
        }

        self.store.set_assignment(class, None).await?;
        self.start_update(class);
        Ok(())
    }

    /// Brings the copies of a class in line with its lab, in the background.
    fn start_update(self: &Arc<Self>, class: &str) {
        // Claimed before the response if possible, so that the caller's next look at the class shows the work.
        let claim = self.activities.claim(class_id(class), LabActivity::Building).ok();

        let labs = Arc::clone(self);
        let class = class.to_owned();
        tokio::spawn(async move {
            let claim = match claim {
                Some(claim) => Ok(claim),
                None => labs.wait_for_claim(class_id(&class)).await,
            };
            match claim {
                Ok(claim) => claim.run(labs.update_class(&class)).await,
                Err(error) => tracing::warn!(class, %error, "cannot update a class's labs"),
            }
        });
    }

    /// Takes the students in turn, so that each placement sees the earlier ones, and guests do not all boot at once.
    async fn update_class(&self, class: &str) {
        for student in self
            .former_students(class)
            .into_iter()
            .chain(self.students(class))
        {
            let work = self.record_outcome(student.id, self.update_student(student.id));

            match self.wait_for_claim(student.id).await {
                Ok(claim) => claim.run(work).await,
                Err(error) => tracing::warn!(%student.id, %error, "cannot update a student's lab"),
            }
        }
    }

    /// Returns the users who have left the class with a copy of a lab that the class no longer has.
    fn former_students(&self, class: &str) -> Vec<User> {
        let current = self.store.assignment(class).map(|assignment| assignment.lab);
        let has_ended = |copy: CopyRecord| copy.class.as_deref() == Some(class) && Some(copy.lab) != current;

        let mut users = self.users.registry.filter(|user| !is_student_of(user, class));
        users.retain(|user| self.store.copy(user.id).is_some_and(has_ended));
        users
    }

    /// The class's lab is read for each student, so a teacher who changes their mind need not wait for the rest.
    async fn update_student(&self, student: Uuid) -> Result<(), ApiError> {
        match self.participant(student)? {
            Some(participant) if participant.student.has_expired(trusted_now()) => Ok(()),
            Some(participant) => Box::pin(self.build_copy(&participant, ExistingInstances::Keep)).await,
            None => Box::pin(self.remove_copy(&self.user(student)?)).await,
        }
    }

    async fn wait_for_claim(&self, subject: Uuid) -> Result<Claim, ApiError> {
        let claim = || async move { Ok(self.activities.claim(subject, LabActivity::Building).ok()) };
        wait_for("earlier work on the lab", CLAIM_TIMEOUT, claim).await
    }
}

fn measure_capacity(survey: &Survey, plans: &[(Participant, CopyChanges<'_>)]) -> LabCapacity {
    let deleted: Vec<Uuid> = plans
        .iter()
        .flat_map(|(_, changes)| changes.deleted_ids())
        .collect();
    let needed = || {
        plans
            .iter()
            .map(|(_, changes)| changes)
            .filter(|changes| !changes.created.is_empty())
    };
    let unfit = survey.snapshots.iter().filter(|snapshot| !can_run_labs(snapshot));

    let mut capacity = LabCapacity {
        copies_needed: count(needed().count()),
        copies_that_fit: 0,
        hosts: 0,
        has_room_for_extras: false,
        refusal: None,
        unfit_hosts: unfit.map(|snapshot| survey.host_name(snapshot.host.id)).collect(),
        skipped_students: Vec::new(),
        replaced_instances: count(deleted.len()),
    };

    let remaining = without_instances(&survey.snapshots, &deleted);
    let mut hosts = BTreeSet::new();
    let placed = CopyPlacer::new(&remaining).and_then(|mut placer| {
        for changes in needed() {
            hosts.extend(place_copy(&mut placer, survey, changes)?);
            capacity.copies_that_fit += 1;
        }
        Ok(plans
            .iter()
            .all(|(participant, _)| place_extras(&mut placer, survey, participant)))
    });

    capacity.hosts = count(hosts.len());
    match placed {
        Ok(has_room_for_extras) => capacity.has_room_for_extras = has_room_for_extras,
        Err(refusal) => capacity.refusal = Some(refusal),
    }
    capacity
}

fn place_copy(
    placer: &mut CopyPlacer<'_>,
    survey: &Survey,
    changes: &CopyChanges<'_>,
) -> Result<Vec<Uuid>, ApiError> {
    let hosts = placer.place(&changes.created, changes.home)?;

    for (host, spec) in hosts.iter().zip(&changes.created) {
        if spec.image != tiny::NAME && has_unfit_image(survey, *host, &spec.image) {
            return Err(LabError::UnfitImage(spec.image.clone()).into());
        }
    }
    Ok(hosts)
}

/// Places the instances that a student may still add, and returns whether they fit.
fn place_extras(placer: &mut CopyPlacer<'_>, survey: &Survey, participant: &Participant) -> bool {
    let Participant {
        student,
        lab,
        assignment,
    } = participant;
    let Some(largest) = lab.largest_node() else {
        return true;
    };

    let added = survey
        .copy(student, lab.name())
        .len()
        .saturating_sub(lab.nodes.len());
    let spec = CopyBlueprint {
        lab,
        student,
        seed: Uuid::nil(),
    }
    .spec(largest);
    let specs = vec![spec; (assignment.extra_instances as usize).saturating_sub(added)];
    placer.place(&specs, None).is_ok()
}
