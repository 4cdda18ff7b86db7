//! Gives a lab to a class, and takes it away.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{ApiError, AssignLab, ErrorCode, LAB_EXTRAS_MAX, LabAssignment, LabCapacity, SkippedStudent};
use uuid::Uuid;

use super::copies::{CopyChanges, ExistingInstances, has_unfit_image};
use super::error::LabError;
use super::node_spec::CopyBlueprint;
use super::placement::{CopyPlacer, without_instances};
use super::survey::{Survey, can_run_labs};
use super::{LabManager, Participant};
use crate::images::tiny;
use crate::sys::steady_clock::trusted_now;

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

        self.request_update(&request.class, Some(assignment_of(lab, request)?))
            .await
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

        self.request_update(class, None).await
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
