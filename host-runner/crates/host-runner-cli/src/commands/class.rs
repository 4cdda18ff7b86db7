//! `class add`: gives each student on a roster a user and an instance.

use std::collections::HashSet;
use std::path::Path;
use std::process::ExitCode;

use api::{CreateInstance, ErrorCode, HostSnapshot, InstanceSpec, User};
use planner::placement::{Policy, PolicyName};
use pool_ops::classes::{self, ClassSettings, Roster, RosterFile, RosterProblem, Student};
use serde::Serialize;
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::wire_name;
use super::instance::{candidate_hosts, create_on, place_together, read_template};
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, error_chain, print, print_notice, refusal, text_file};
use crate::args::{ClassCommand, CommonArgs};

const ROSTER_BYTES_MAX: u64 = 128 << 10;

#[derive(Serialize)]
struct Enrolled {
    #[serde(flatten)]
    student: Student,
    /// Only if this command has created the user.
    secret: Option<String>,
    error: Option<String>,
}

/// What the pool's instances already use.
#[derive(Default)]
struct ExistingInstances {
    names: Vec<String>,
    groups: HashSet<String>,
}

/// Runs a `class` subcommand.
pub async fn run(
    common: &CommonArgs,
    ClassCommand::Add(args): ClassCommand,
) -> Result<ExitCode, CommandError> {
    let roster = read_roster(&args.roster)?;
    let agent = AgentClient::connect(common, &args.target).await?;
    let hosts = candidate_hosts(&agent, true, &[]).await?;
    let mut template = match &args.template {
        Some(path) => read_template(path, &hosts)?,
        None if args.no_instances => InstanceSpec::new("", "", 0, api::Mib::ZERO),
        None => {
            agent
                .find_instance(&args.like.unwrap_or_default())
                .await?
                .instance
                .spec
        }
    };
    if args.share_pages {
        template.hardware_mut().share_pages = Some(true);
    }
    let class = ClassSettings {
        name: args.name,
        template,
        keep_user_data: args.keep_user_data,
        ends_at: args.until.and_then(|end| end.0),
    };
    let (spec, withheld) = classes::student_spec(&class, None);
    for setting in withheld {
        print_notice(&format!(
            "the students' instances do not get the {}",
            wire_name(setting).replace('_', " ")
        ));
    }
    let users: Vec<User> = agent
        .users()
        .await?
        .into_iter()
        .map(|status| status.user)
        .collect();
    let existing = Box::pin(list_existing(&agent, &hosts)).await?;
    let has_instance = |user: &User| existing.groups.contains(&user.group);
    let mut students = classes::list_students(
        &class.name,
        &roster,
        &users,
        existing.names,
        has_instance,
        Uuid::now_v7,
    );
    if args.no_instances {
        for student in &mut students {
            student.instance = None;
        }
    }
    place(&hosts, &spec, &mut students)?;

    let (mut rows, mut failure) = (Vec::new(), None);
    for student in students {
        let mut row = Enrolled {
            student,
            secret: None,
            error: None,
        };
        // The other students' secrets must still be printed.
        if !args.dry_run
            && let Err(error) = Box::pin(enroll(&agent, &hosts, &users, &class, &spec, &mut row)).await
        {
            row.error = Some(error_chain(&error));
            failure = Some(error);
        }
        rows.push(row);
    }
    if args.output.json {
        print_json(&rows)?;
    } else {
        print(&format_table(&agent, &rows))?;
    }
    failure.map_or(Ok(ExitCode::SUCCESS), |error| Err(error.into()))
}

/// The pool's register speaks for the hosts that are not among `hosts`, such as those that are off.
async fn list_existing(
    agent: &AgentClient,
    hosts: &[(AgentClient, HostSnapshot)],
) -> Result<ExistingInstances, RequestError> {
    let mut existing = ExistingInstances::default();

    let is_listed = |id| hosts.iter().any(|(host, _)| host.host_id() == id);
    let mut registered = agent.existing_instances().await?;
    registered.retain(|entry| !is_listed(entry.host) && !agent.has_left(entry.host));
    for entry in registered {
        existing.names.push(entry.name);
        existing.groups.extend(entry.group);
    }

    for instance in hosts.iter().flat_map(|(_, snapshot)| &snapshot.instances) {
        existing.names.push(instance.spec.name.clone());
        if instance.left_of.is_none() {
            existing.groups.extend(instance.spec.placement.group.clone());
        }
    }
    Ok(existing)
}

fn read_roster(path: &Path) -> Result<Roster, RequestError> {
    let invalid = |reason: &str| {
        refusal(
            ErrorCode::MalformedRequest,
            format!("{}: {reason}", path.display()),
        )
    };
    let bytes = text_file::read_bytes(path, ROSTER_BYTES_MAX)?;
    let language = std::env::var("LANG").unwrap_or_default();
    let (text, guessed_encoding) = match classes::decode_roster(&bytes, &language) {
        RosterFile::Text {
            text,
            guessed_encoding,
        } => (text, guessed_encoding),
        RosterFile::NotText => return Err(invalid("not a text file; save the roster as CSV")),
        RosterFile::UnmarkedUtf16 => {
            return Err(invalid(
                "the file looks like UTF-16 without a byte order mark; save it as UTF-8",
            ));
        }
    };
    if let Some(encoding) = guessed_encoding {
        print_notice(&format!(
            "read the roster as {encoding}; if the names are wrong, save it as UTF-8"
        ));
    }
    let roster = classes::parse_roster(&text).map_err(|problem| match problem {
        RosterProblem::NoNames => invalid("the roster has no names"),
        RosterProblem::AmbiguousColumns => {
            invalid("cannot tell which column has the names; give it the header Name")
        }
        RosterProblem::NameTooLong { start } => {
            invalid(&format!("the name that starts with {start} is too long"))
        }
        RosterProblem::TooManyStudents { max } => {
            invalid(&format!("more than {max} students; split the roster"))
        }
    })?;
    for line in &roster.skipped {
        print_notice(&format!("skipped: {line}"));
    }
    Ok(roster)
}

fn place(
    hosts: &[(AgentClient, HostSnapshot)],
    spec: &InstanceSpec,
    students: &mut [Student],
) -> Result<(), RequestError> {
    let planned: Vec<_> = students
        .iter_mut()
        .filter_map(|student| student.instance.as_mut())
        .collect();
    let request = |name: &str| CreateInstance {
        generation: 1,
        start: true,
        spec: InstanceSpec {
            name: name.to_owned(),
            ..spec.clone()
        },
    };
    let requests: Vec<_> = planned
        .iter()
        .map(|instance| (instance.id, request(&instance.name)))
        .collect();
    if !requests.is_empty() {
        let chosen = place_together(hosts, &requests, &Policy::from(PolicyName::Spread))
            .map_err(RequestError::Failed)?;
        planned
            .into_iter()
            .zip(chosen)
            .for_each(|(instance, host)| instance.host = Some(host));
    }
    Ok(())
}

async fn enroll(
    agent: &AgentClient,
    hosts: &[(AgentClient, HostSnapshot)],
    users: &[User],
    class: &ClassSettings,
    spec: &InstanceSpec,
    Enrolled { student, secret, .. }: &mut Enrolled,
) -> Result<(), RequestError> {
    let mut owner = classes::find_member(users, &class.name, &student.display_name).cloned();
    if owner.is_none()
        && let Some(saved) = agent
            .save_user(classes::user_spec(class, student, spec), false)
            .await?
            .pop()
    {
        (owner, *secret) = (Some(saved.user), saved.secret);
    }
    if let Some((owner, instance)) = owner.zip(student.instance.as_ref())
        && let Some((host, snapshot)) = hosts
            .iter()
            .find(|(host, _)| Some(host.host_id()) == instance.host)
    {
        let request = CreateInstance {
            generation: 1,
            start: true,
            spec: classes::instance_spec(spec, &instance.name, &owner),
        };
        create_on(host, snapshot, instance.id, &request)
            .await
            .map_err(|err| host.wrap_error(err))?;
    }
    Ok(())
}

fn format_table(agent: &AgentClient, rows: &[Enrolled]) -> String {
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["STUDENT", "USER", "NEW INSTANCE", "SECRET", ""]);
    for Enrolled {
        student,
        secret,
        error,
    } in rows
    {
        let instance = student
            .instance
            .as_ref()
            .and_then(|instance| Some(format!("{} on {}", instance.name, agent.name_of(instance.host?))));
        let [instance, secret] = [&instance, secret].map(|cell| cell.as_deref().unwrap_or("-"));
        table.row([
            &student.display_name,
            &student.user_name,
            instance,
            secret,
            error.as_deref().unwrap_or_default(),
        ]);
    }
    table.to_string()
}
