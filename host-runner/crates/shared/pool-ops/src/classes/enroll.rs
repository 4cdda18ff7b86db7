//! Enrolls students: one request creates all of their users, and one batch their instances.

use api::client::{Client, ClientError, RequestContext};
use api::{BatchStep, InstanceSpec, SavedUser, SetUsers, User};
use planner::placement::Policy;

use super::{ClassSettings, Student, StudentInstance, find_member, instance_spec, user_spec};
use crate::create::{NewInstances, PlanError, PlannedInstance, Survey, plan};

/// Gives each instance that the students lack the agent ID of a host, such that all fit together.
pub fn place_students(
    survey: &Survey,
    policy: Policy,
    spec: &InstanceSpec,
    students: &mut [Student],
) -> Result<(), PlanError> {
    let instances: Vec<&mut StudentInstance> = students
        .iter_mut()
        .filter_map(|student| student.instance.as_mut())
        .collect();
    if instances.is_empty() {
        return Ok(());
    }

    let names = instances
        .iter()
        .map(|instance| (instance.id, instance.name.clone()));
    let request = NewInstances {
        policy,
        ..NewInstances::named(spec.clone(), names)
    };
    for (instance, planned) in instances.into_iter().zip(plan(survey, &request)?) {
        instance.host = Some(planned.host);
    }
    Ok(())
}

/// Creates the users that are not among the `existing` ones, all or none, and returns the user of each student.
///
/// A member keeps their end date and quota, which may have been extended, and gets no new secret.
pub async fn create_users(
    client: &Client,
    context: &RequestContext,
    class: &ClassSettings,
    spec: &InstanceSpec,
    students: &[Student],
    existing: &[User],
) -> Result<Vec<SavedUser>, ClientError> {
    let member = |student: &Student| find_member(existing, &class.name, &student.display_name).cloned();

    let newcomers = students.iter().filter(|student| member(student).is_none());
    let request = SetUsers {
        users: newcomers.map(|student| user_spec(class, student, spec)).collect(),
        update_existing: false,
    };
    let created = if request.users.is_empty() {
        Vec::new()
    } else {
        client.set_users(context, &request).await?
    };

    let user_of = |student: &Student| match member(student) {
        Some(user) => Some(SavedUser { user, secret: None }),
        None => (created.iter())
            .find(|saved| saved.user.spec.name == student.user_name)
            .cloned(),
    };
    let users: Option<Vec<SavedUser>> = students.iter().map(user_of).collect();
    users.ok_or_else(|| ClientError::BadAnswer {
        operation: "save users",
        reason: "the response lacks one of them".to_owned(),
    })
}

/// Returns for each student the step that creates their instance, if they are to get one and it has been placed.
pub fn create_steps(
    spec: &InstanceSpec,
    students: &[Student],
    users: &[SavedUser],
) -> Vec<Option<BatchStep>> {
    let step = |(student, saved): (&Student, &SavedUser)| {
        let instance = student.instance.as_ref()?;
        let planned = PlannedInstance {
            id: instance.id,
            host: instance.host?,
            spec: instance_spec(spec, &instance.name, &saved.user),
        };
        Some(planned.into_step(true))
    };

    students.iter().zip(users).map(step).collect()
}
