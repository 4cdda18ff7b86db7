//! Gives each student on a roster a user and an instance.

use api::client::RequestContext;
use api::{BatchAction, BatchStep, BatchStepStatus, InstanceSpec, StartBatch, User};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use planner::placement::BatchFailure;
use pool_ops::classes;
use pool_ops::create::PlanError;
use uuid::Uuid;

use super::directory::Directory;
use super::owned_instances;
use crate::app::App;
use crate::cluster::power;
use crate::cluster::scheduling::placement_policy;
use crate::contract::{
    ClassPlan, ClassPreview, ClassSettings, Enrollment, RosterFile, Student, StudentInstance,
};
use crate::error::AppError;
use crate::instances::create::survey;
use crate::ssh::default_login::local_time_zone;

/// Decodes a file that the UI has read. `language` is the UI's language tag.
pub(crate) fn decode_upload(base64: &str, language: &str) -> Result<RosterFile, AppError> {
    let bytes = STANDARD.decode(base64).map_err(|_| AppError::InvalidText {
        field: "base64",
        rule: "must be padded base64",
    })?;
    Ok(classes::decode_roster(&bytes, language))
}

/// Reads a roster and places the instances that its students lack. Changes nothing.
pub(crate) async fn preview(
    app: &App,
    context: &RequestContext,
    class: &ClassSettings,
    roster: &str,
) -> Result<ClassPreview, AppError> {
    let roster = match classes::parse_roster(roster) {
        Ok(roster) => roster,
        Err(problem) => return Ok(ClassPreview::Unreadable { problem }),
    };
    let directory = Directory::open(app, context).await?;
    let instance_names = app
        .pool()
        .read(|view| view.instance_names().map(str::to_owned).collect());
    let has_instance = |user: &User| !owned_instances(app, user).is_empty();
    let students = classes::list_students(
        &class.name,
        &roster,
        &directory.users,
        instance_names,
        has_instance,
        Uuid::now_v7,
    );
    let (spec, withheld) = classes::student_spec(class, local_time_zone());
    let (students, refusal) = place(app, spec, students).await?;
    Ok(ClassPreview::Read(ClassPlan {
        students,
        skipped: roster.skipped,
        withheld,
        refusal,
    }))
}

/// Chooses a host for each instance to create, or returns why they do not all fit.
async fn place(
    app: &App,
    spec: InstanceSpec,
    mut students: Vec<Student>,
) -> Result<(Vec<Student>, Option<BatchFailure>), AppError> {
    let (survey, policy) = (survey(app), placement_policy(app).await?);
    let search = move || {
        (
            classes::place_students(&survey, policy, &spec, &mut students),
            students,
        )
    };

    match tokio::task::spawn_blocking(search).await? {
        (Ok(()), mut students) => {
            for host in planned_hosts(&mut students) {
                *host = app.host_of_agent(*host)?;
            }
            Ok((students, None))
        }
        (Err(PlanError::NoRoomForAll(failure)), students) => Ok((students, Some(*failure))),
        (Err(error), _) => Err(error.into()),
    }
}

/// The UI knows the hosts by this app's IDs, and a batch by those of their agents.
fn planned_hosts(students: &mut [Student]) -> impl Iterator<Item = &mut Uuid> {
    students
        .iter_mut()
        .filter_map(|student| student.instance.as_mut()?.host.as_mut())
}

/// Creates the users and the instances that the students of a preview still lack.
pub(crate) async fn enroll(
    app: &App,
    context: &RequestContext,
    batch: Uuid,
    class: &ClassSettings,
    mut students: Vec<Student>,
) -> Result<Vec<Enrollment>, AppError> {
    let running = app.batches().begin(batch)?;
    let (spec, _) = classes::student_spec(class, local_time_zone());

    let is_unplaced = |instance: &StudentInstance| instance.host.is_none();
    if students
        .iter()
        .any(|student| student.instance.as_ref().is_some_and(is_unplaced))
    {
        return Err(AppError::InvalidText {
            field: "students",
            rule: "must have the hosts that the preview has chosen",
        });
    }
    for host in planned_hosts(&mut students) {
        power::ensure_awake(app, *host).await?;
        *host = app.agent_of_host(*host)?;
    }

    let directory = Directory::open(app, context).await?;
    let users = classes::create_users(
        &directory.client,
        context,
        class,
        &spec,
        &students,
        &directory.users,
    )
    .await;
    let users = users.map_err(|err| app.agent_error(directory.host, err))?;
    directory.propagate(app, context).await;

    // A retry sends the students of the same preview, some of whom have their instances by now.
    let mut steps = classes::create_steps(&spec, &students, &users);
    for (step, saved) in steps.iter_mut().zip(&users) {
        step.take_if(|_| !owned_instances(app, &saved.user).is_empty());
    }

    // No failure of the batch fails the command, which would lose the secrets.
    let creates = StartBatch::of(steps.iter().flatten().cloned());
    let ended = running.submit(app, context, batch, &creates).await;
    let mut ended = ended.as_ref().map(|ended| ended.iter());

    let enrollments = users.into_iter().zip(steps).map(|(saved, step)| {
        let error = step.and_then(|_| match &mut ended {
            Ok(statuses) => statuses.next()?.to_result().err(),
            Err(error) => Some(error.to_api()),
        });
        Enrollment { saved, error }
    });
    Ok(enrollments.collect())
}

/// Has `host` reset the labs of several students, as one batch.
pub(crate) async fn reset_labs(
    app: &App,
    context: &RequestContext,
    batch: Uuid,
    host: Uuid,
    students: &[Uuid],
) -> Result<Vec<BatchStepStatus>, AppError> {
    let running = app.batches().begin(batch)?;
    let machine = app.agent_of_host(host)?;
    let users = Directory::open(app, context).await?.users;

    let step = |id: &Uuid| {
        let user = users.iter().find(|user| user.id == *id);
        BatchStep {
            machine,
            name: user.map(|user| user.spec.name.clone()).unwrap_or_default(),
            action: BatchAction::ResetLab { user: *id },
        }
    };
    running
        .submit(app, context, batch, &StartBatch::of(students.iter().map(step)))
        .await
}
