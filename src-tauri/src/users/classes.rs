//! Gives each student on a roster a user and an instance.
//!
//! A class is the set of users who name it, and a student is recognized by their display name. Each step first
//! looks at what exists, so a roster can be submitted again, from any desktop, without creating duplicates.

use std::collections::HashSet;

use api::client::RequestContext;
use api::{InstanceSpec, Quota, SavedUser, User, UserRole, UserSpec};
use input::words::normalize;
use planner::placement::BatchFailure;
use uuid::Uuid;

use super::directory::Directory;
use super::roster::{self, RosterEntry};
use super::{create_in, owned_instances, student_spec};
use crate::app::App;
use crate::contract::{
    BatchPreview, ClassPlan, ClassPreview, ClassSettings, Enrollment, InstanceBatch, InstanceRequest,
    Student, StudentInstance,
};
use crate::error::AppError;
use crate::instances::{self, batch};

/// Maximum length of a user name before its number, and of the class's part of an instance name. Together they
/// stay within the limits of both names.
const LABEL_CHARS_MAX: usize = 24;

/// Snapshots take disk space that the disk quota does not count.
const STUDENT_SNAPSHOTS_MAX: u32 = 5;

/// Reads a roster and places the instances that its students lack. Changes nothing.
pub(crate) async fn preview(
    app: &App,
    context: &RequestContext,
    class: &ClassSettings,
    roster: &str,
) -> Result<ClassPreview, AppError> {
    let roster = match roster::parse(roster) {
        Ok(roster) => roster,
        Err(problem) => return Ok(ClassPreview::Unreadable { problem }),
    };
    let directory = Directory::open(app, context).await?;
    let mut names = Names {
        users: directory
            .users
            .iter()
            .map(|user| user.spec.name.clone())
            .collect(),
        instances: app
            .pool()
            .read(|view| view.instance_names().map(str::to_owned).collect()),
    };
    let members: Vec<&str> = directory
        .members(&class.name)
        .map(|user| user.spec.display_name.as_str())
        .collect();
    let to_student = |entry: &RosterEntry| {
        let display_name = roster
            .recognize(entry, &members)
            .unwrap_or(&entry.display_name)
            .to_owned();
        let member = find_member(&directory, &class.name, &display_name);
        let user_name = member.map_or_else(|| names.claim_user(&entry.name), |user| user.spec.name.clone());
        let needs_instance = member.is_none_or(|user| owned_instances(app, user).is_empty());
        Student {
            instance: needs_instance.then(|| StudentInstance {
                id: Uuid::now_v7(),
                name: names.claim_instance(&user_name, &class.name),
                host: None,
            }),
            is_namesake: entry.is_namesake,
            is_member: member.is_some(),
            user_name,
            display_name,
        }
    };
    let mut students: Vec<Student> = roster.students.iter().map(to_student).collect();
    let (spec, withheld) = student_spec::derive(class);
    let refusal = place(app, spec, &mut students).await?;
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
    students: &mut [Student],
) -> Result<Option<BatchFailure>, AppError> {
    let planned: Vec<&mut StudentInstance> = students
        .iter_mut()
        .filter_map(|student| student.instance.as_mut())
        .collect();
    if planned.is_empty() {
        return Ok(None);
    }
    let request = InstanceBatch {
        ids: planned.iter().map(|instance| instance.id).collect(),
        names: planned.iter().map(|instance| instance.name.clone()).collect(),
        notes: Vec::new(),
        request: named_request(spec),
        anti_affinity: false,
    };
    match batch::preview(app, &request).await? {
        BatchPreview::Refused { failure } => Ok(Some(failure)),
        BatchPreview::Placed { hosts } => {
            for (instance, host) in planned.into_iter().zip(hosts) {
                instance.host = Some(host);
            }
            Ok(None)
        }
    }
}

/// Creates a student's user and instance, unless they exist. A member keeps their end date and quota, which may
/// have been extended.
pub(crate) async fn enroll(
    app: &App,
    context: &RequestContext,
    class: &ClassSettings,
    student: &Student,
) -> Result<Enrollment, AppError> {
    let (mut spec, _) = student_spec::derive(class);
    let directory = Directory::open(app, context).await?;
    let member = find_member(&directory, &class.name, &student.display_name).cloned();
    let saved = match member {
        Some(user) => SavedUser { user, secret: None },
        None => create_in(app, context, &directory, user_spec(class, student, &spec)).await?,
    };
    let missing = student
        .instance
        .as_ref()
        .filter(|_| owned_instances(app, &saved.user).is_empty());
    let Some(instance) = missing else {
        return Ok(Enrollment { saved, error: None });
    };
    spec.name.clone_from(&instance.name);
    spec.note = Some(student.display_name.clone());
    spec.placement.group = Some(saved.user.group.clone());
    let created = instances::create(app, context, instance.id, instance.host, &named_request(spec)).await;
    Ok(Enrollment {
        saved,
        error: created.err().map(|error| error.to_api()),
    })
}

fn find_member<'a>(directory: &'a Directory, class: &'a str, display_name: &str) -> Option<&'a User> {
    let key = normalize(display_name);
    directory
        .members(class)
        .find(|user| normalize(&user.spec.display_name) == key)
}

/// Returns an owner whose quota covers exactly one instance with `spec`.
fn user_spec(class: &ClassSettings, student: &Student, spec: &InstanceSpec) -> UserSpec {
    UserSpec {
        display_name: student.display_name.clone(),
        quota: Quota {
            instances: Some(1),
            vcpus: Some(spec.vcpus),
            memory_mib: Some(spec.memory_mib),
            disk_mib: Some(spec.disk_mib()),
            snapshots: Some(STUDENT_SNAPSHOTS_MAX),
        },
        class: Some(class.name.clone()),
        ends_at: class.ends_at,
        ..UserSpec::new(&student.user_name, UserRole::Owner)
    }
}

/// Returns a request for instances that bring their own names.
fn named_request(spec: InstanceSpec) -> InstanceRequest {
    InstanceRequest {
        name_prefix: "student".to_owned(),
        spec,
    }
}

/// The names in use, including those chosen for earlier students.
#[derive(Default)]
struct Names {
    users: HashSet<String>,
    instances: HashSet<String>,
}

impl Names {
    fn claim_user(&mut self, person: &str) -> String {
        let without_domain = person.split('@').next().unwrap_or_default();
        claim(&mut self.users, &label(without_domain, "student"), "")
    }

    /// An owner's instances are named `USER-*`.
    fn claim_instance(&mut self, user: &str, class: &str) -> String {
        claim(
            &mut self.instances,
            &format!("{user}-{}", label(class, "lab")),
            "-",
        )
    }
}

/// Returns `name`, numbered from 2 if necessary, and adds it to `taken`.
fn claim(taken: &mut HashSet<String>, name: &str, separator: &str) -> String {
    let mut candidate = name.to_owned();
    let mut number = 1;
    while !taken.insert(candidate.clone()) {
        number += 1;
        candidate = format!("{name}{separator}{number}");
    }
    candidate
}

/// Transliterates text to lower-case letters and digits, Chinese to pinyin.
fn label(text: &str, fallback: &str) -> String {
    let ascii = deunicode::deunicode_with_tofu(text, "").to_ascii_lowercase();
    let label: String = ascii
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(LABEL_CHARS_MAX)
        .collect();
    if label.is_empty() {
        fallback.to_owned()
    } else {
        label
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_transliterated_and_numbered() {
        let mut names = Names::default();
        let people = [
            "张伟",
            "章炜",
            "Renée O'Neil",
            "ada@example.org",
            "\u{e000}",
            "Иван",
        ];
        let users = people.map(|person| names.claim_user(person));
        assert_eq!(
            users,
            ["zhangwei", "zhangwei2", "reneeoneil", "ada", "student", "ivan"]
        );
        assert_eq!(names.claim_instance("ada", "计科 1 班"), "ada-jike1ban");
        assert_eq!(names.claim_instance("ada", "计科1班"), "ada-jike1ban-2");
    }

    #[test]
    fn longest_names_are_valid() {
        let mut names = Names::default();
        let long = "双".repeat(60);
        for _ in 0..100 {
            let user = names.claim_user(&long);
            assert!(UserSpec::new(&user, UserRole::Owner).validate().is_ok());
            assert!(names.claim_instance(&user, &long).len() <= 63);
        }
    }
}
