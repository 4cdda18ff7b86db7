//! `class add`: gives each student on a roster a user and an instance.

use std::collections::HashSet;
use std::path::Path;
use std::process::ExitCode;

use api::{BatchStep, ErrorCode, HostSnapshot, InstanceSpec, StartBatch, User};
use planner::placement::Policy;
use pool_ops::classes::{self, ClassSettings, Roster, RosterFile, RosterProblem, Student};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::wire_name;
use super::instance::{candidate_hosts, read_template, survey};
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, error_chain, print, print_notice, refusal, text_file};
use crate::args::{ClassCommand, CommonArgs};

const ROSTER_BYTES_MAX: u64 = 128 << 10;
/// What a shell reports for a command that Ctrl+C has ended.
const INTERRUPTED_STATUS: u8 = 130;

#[derive(Serialize)]
struct Enrolled {
    #[serde(flatten)]
    student: Student,
    /// Only if this command has created the user.
    secret: Option<String>,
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
    let hosts = candidate_hosts(&agent, true).await?;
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
    classes::place_students(&survey(&agent, &hosts), Policy::default(), &spec, &mut students)
        .map_err(|error| RequestError::Failed(error.to_api()))?;

    let mut rows: Vec<Enrolled> = students
        .iter()
        .cloned()
        .map(|student| Enrolled {
            student,
            secret: None,
        })
        .collect();
    if args.dry_run {
        print_rows(&agent, &rows, args.output.json)?;
        return Ok(ExitCode::SUCCESS);
    }

    // The secrets exist only in the response. So Ctrl+C waits for it, and they are printed before anything else is done.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let saved = classes::create_users(&agent.client, &agent.context, &class, &spec, &students, &users).await;
    let saved = saved.map_err(|err| agent.wrap_error(err))?;
    for (row, saved) in rows.iter_mut().zip(&saved) {
        row.secret.clone_from(&saved.secret);
    }
    print_rows(&agent, &rows, args.output.json)?;

    let steps: Vec<BatchStep> = classes::create_steps(&spec, &students, &saved)
        .into_iter()
        .flatten()
        .collect();
    tokio::select! {
        biased;
        _ = interrupt.recv() => {
            print_notice("interrupted; the users exist, and repeating the command creates any missing instances");
            Ok(ExitCode::from(INTERRUPTED_STATUS))
        }
        created = Box::pin(create_instances(&agent, &steps)) => Ok(created.map(|()| ExitCode::SUCCESS)?),
    }
}

fn print_rows(agent: &AgentClient, rows: &[Enrolled], is_json: bool) -> Result<(), CommandError> {
    if is_json {
        print_json(&rows)?;
    } else {
        print(&format_table(agent, rows))?;
    }

    if rows.iter().any(|row| row.student.is_member) {
        print_notice(
            "students who were in the class already keep their secrets; `millpondctl user secret NAME` replaces a lost one",
        );
    }
    Ok(())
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

/// Runs the steps, and reports each that fails. Fails with the last of them.
async fn create_instances(agent: &AgentClient, steps: &[BatchStep]) -> Result<(), RequestError> {
    let batch = StartBatch::of(steps.iter().cloned());
    let ended = agent.run_batch("creating instances", &batch).await?;

    let mut result = Ok(());
    for (step, status) in steps.iter().zip(ended) {
        if let Err(error) = status.to_result() {
            let error = agent.step_error(step, error);
            print_notice(&format!("{}: {}", step.name, error_chain(&error)));
            result = Err(error);
        }
    }
    result
}

fn format_table(agent: &AgentClient, rows: &[Enrolled]) -> String {
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["STUDENT", "USER", "NEW INSTANCE", "SECRET"]);
    for Enrolled { student, secret } in rows {
        let instance = student
            .instance
            .as_ref()
            .and_then(|instance| Some(format!("{} on {}", instance.name, agent.name_of(instance.host?))));
        let [instance, secret] = [&instance, secret].map(|cell| cell.as_deref().unwrap_or("-"));
        table.row([&student.display_name, &student.user_name, instance, secret]);
    }
    table.to_string()
}
