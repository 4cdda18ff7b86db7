//! Gives each student on a roster a user and an instance.
//!
//! A class is the set of users who name it, and a student is recognized by their display name. Each step first
//! looks at what exists, so a roster can be submitted again, from any client, without creating duplicates.

mod enroll;
mod roster;
mod student_spec;
mod types;

use std::collections::HashSet;

use api::{InstanceSpec, Mib, Quota, User, UserRole, UserSpec};
use input::words::normalize;
use uuid::Uuid;

pub use self::enroll::{create_steps, create_users, place_students};
use self::roster::RosterEntry;
pub use self::roster::{Roster, decode as decode_roster, parse as parse_roster};
pub use self::student_spec::derive as student_spec;
pub use self::types::{ClassSettings, RosterFile, RosterProblem, Student, StudentInstance, WithheldSetting};

/// Maximum length of a user name before its number, and of the class's part of an instance name. Together they
/// stay within the limits of both names.
const LABEL_CHARS_MAX: usize = 24;

/// Snapshots take disk space that the disk quota does not count.
const STUDENT_SNAPSHOTS_MAX: u32 = 5;

/// Matches a roster with the pool's users, and names the users and instances that its students lack.
pub fn list_students(
    class: &str,
    roster: &Roster,
    users: &[User],
    instance_names: Vec<String>,
    has_instance: impl Fn(&User) -> bool,
    new_id: impl Fn() -> Uuid,
) -> Vec<Student> {
    let mut names = Names {
        users: users.iter().map(|user| user.spec.name.clone()).collect(),
        instances: instance_names.into_iter().collect(),
    };
    let members: Vec<&str> = members(users, class)
        .map(|user| user.spec.display_name.as_str())
        .collect();
    let to_student = |entry: &RosterEntry| {
        let display_name = roster
            .recognize(entry, &members)
            .unwrap_or(&entry.display_name)
            .to_owned();
        let member = find_member(users, class, &display_name);
        let user_name = member.map_or_else(|| names.claim_user(&entry.name), |user| user.spec.name.clone());
        Student {
            instance: (!member.is_some_and(&has_instance)).then(|| StudentInstance {
                id: new_id(),
                name: names.claim_instance(&user_name, class),
                host: None,
            }),
            is_namesake: entry.is_namesake,
            is_member: member.is_some(),
            user_name,
            display_name,
        }
    };
    roster.students.iter().map(to_student).collect()
}

/// Returns the users of a class.
pub fn members<'a>(users: &'a [User], class: &'a str) -> impl Iterator<Item = &'a User> {
    users
        .iter()
        .filter(move |user| user.spec.class.as_deref() == Some(class))
}

/// Returns the user of a student.
fn find_member<'a>(users: &'a [User], class: &'a str, display_name: &str) -> Option<&'a User> {
    let key = normalize(display_name);
    members(users, class).find(|user| normalize(&user.spec.display_name) == key)
}

/// Returns the spec of the instance that `owner` gets. `spec` is the result of [`student_spec`].
fn instance_spec(spec: &InstanceSpec, name: &str, owner: &User) -> InstanceSpec {
    let mut spec = spec.clone();
    name.clone_into(&mut spec.name);
    spec.note = Some(owner.spec.display_name.clone());
    spec.placement.group = Some(owner.group.clone());
    spec
}

/// Returns an owner whose quota covers exactly one instance with `spec`, or none if the student is to get none.
fn user_spec(class: &ClassSettings, student: &Student, spec: &InstanceSpec) -> UserSpec {
    let spec = student.instance.as_ref().map(|_| spec);

    UserSpec {
        display_name: student.display_name.clone(),
        quota: Quota {
            instances: Some(spec.map_or(0, |_| 1)),
            vcpus: Some(spec.map_or(0, |spec| spec.vcpus)),
            memory_mib: Some(spec.map_or(Mib::ZERO, |spec| spec.memory_mib)),
            disk_mib: Some(spec.map_or(Mib::ZERO, InstanceSpec::disk_mib)),
            snapshots: Some(STUDENT_SNAPSHOTS_MAX),
        },
        class: Some(class.name.clone()),
        ends_at: class.ends_at,
        ..UserSpec::new(&student.user_name, UserRole::Owner)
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
