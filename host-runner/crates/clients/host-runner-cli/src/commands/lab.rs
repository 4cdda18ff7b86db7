//! `lab`: saves labs, gives them to classes, and shows the students' results.

use std::process::ExitCode;

use api::{
    AssignLab, CaptureLab, ClassLab, ErrorCode, LAB_FILE_BYTES_MAX, Lab, LabAction, LabCapacity,
    LabCheckOutcome, LabCopyState, LabFile, LabStudent, StudentLab, WithdrawLab,
};

use super::client::{AgentClient, RequestError};
use super::formatting::{format_list, pluralize, sanitize, sanitize_line, wire_name};
use super::output::{confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print, print_notice, refusal, text_file};
use crate::args::{CommonArgs, ConfirmArgs, LabAssignArgs, LabCommand, TargetArgs, WaitArgs};

const NAMES_SHOWN_MAX: usize = 10;

fn target(command: &LabCommand) -> &TargetArgs {
    match command {
        LabCommand::List(args) => &args.target,
        LabCommand::Template(lab)
        | LabCommand::Delete(lab)
        | LabCommand::Capture { lab, .. }
        | LabCommand::Assign(LabAssignArgs { lab, .. }) => &lab.target,
        LabCommand::Save { target, .. }
        | LabCommand::Withdraw { target, .. }
        | LabCommand::Results { target, .. }
        | LabCommand::Check { target, .. }
        | LabCommand::Reset { target, .. } => target,
    }
}

pub async fn run(common: &CommonArgs, command: LabCommand) -> Result<ExitCode, CommandError> {
    let agent = &AgentClient::connect(common, target(&command)).await?;
    let AgentClient { client, context, .. } = agent;
    let wrap = |err| agent.wrap_error(err);

    match command {
        LabCommand::List(args) => {
            let labs = client.labs(context).await.map_err(wrap)?;
            if args.output.json {
                print_json(&labs)?;
            } else {
                print(&format_labs(&labs))?;
            }
        }
        LabCommand::Template(lab) => print(&client.lab_file(context, &lab.name).await.map_err(wrap)?.text)?,
        LabCommand::Save { file, .. } => {
            let text = text_file::read(&file, LAB_FILE_BYTES_MAX as u64).map_err(RequestError::from)?;
            print_saved(&client.save_lab(context, &LabFile { text }).await.map_err(wrap)?);
        }
        LabCommand::Capture { lab, group, title } => {
            let request = CaptureLab {
                group,
                title: title.unwrap_or_default(),
            };
            print_saved(
                &client
                    .capture_lab(context, &lab.name, &request)
                    .await
                    .map_err(wrap)?,
            );
            print_notice("every student can read everything on the instances' disks");
        }
        LabCommand::Delete(lab) => {
            // The API accepts any name, which would hide a typing mistake.
            client.lab_file(context, &lab.name).await.map_err(wrap)?;
            client.delete_lab(context, &lab.name).await.map_err(wrap)?;
            print_notice(&format!("deleted lab {}", lab.name));
        }
        LabCommand::Assign(args) => assign(agent, args).await?,
        LabCommand::Withdraw {
            class, confirm, wait, ..
        } => withdraw(agent, class, confirm, wait).await?,
        LabCommand::Results { class, output, .. } => {
            let class = find_class(agent, &class).await?;
            if output.json {
                print_json(&class)?;
            } else {
                print(&format_results(
                    &class,
                    &client.labs(context).await.map_err(wrap)?,
                ))?;
            }
        }
        LabCommand::Check { user, output, .. } => {
            let copy = act(agent, &user, LabAction::Check).await?;
            if output.json {
                print_json(&copy.result)?;
            } else {
                print(&format_checks(&copy))?;
            }

            let mut checks = copy.result.iter().flat_map(|result| &result.checks);
            if checks.any(|check| check.outcome != LabCheckOutcome::Passed) {
                return Ok(ExitCode::FAILURE);
            }
        }
        LabCommand::Reset {
            user, confirm: args, ..
        } => {
            confirm(
                args,
                &format!("move the lab instances of {user} to the recycle bin, and create new ones"),
            )?;
            act(agent, &user, LabAction::Reset).await?;
            print_notice(&format!("reset the lab of {user}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_saved(lab: &Lab) {
    let instances = pluralize(lab.nodes.len(), "instance");
    let checks = pluralize(lab.checks.len(), "check");
    print_notice(&format!("saved lab {}, with {instances} and {checks}", lab.name));
}

async fn find_class(agent: &AgentClient, name: &str) -> Result<ClassLab, RequestError> {
    let classes = agent.client.class_labs(&agent.context).await;
    let mut classes = classes.map_err(|err| agent.wrap_error(err))?.into_iter();

    classes.find(|class| class.class == name).ok_or_else(|| {
        let message =
            format!("the pool has no class named {name}; `millpondctl user list` shows the classes");
        refusal(ErrorCode::LabNotFound, message)
    })
}

async fn assign(agent: &AgentClient, args: LabAssignArgs) -> Result<(), RequestError> {
    let AgentClient { client, context, .. } = agent;
    let lab = &args.lab.name;

    let earlier = find_class(agent, &args.class).await?.assignment;
    let earlier = earlier.map_or((1, 1), |earlier| {
        (earlier.extra_instances, earlier.extra_networks)
    });
    let request = AssignLab {
        class: args.class,
        extra_instances: args.extra_instances.unwrap_or(earlier.0),
        extra_networks: args.extra_networks.unwrap_or(earlier.1),
    };

    let capacity = client.lab_capacity(context, lab, &request).await;
    let capacity = capacity.map_err(|err| agent.wrap_error(err))?;
    print_capacity(&capacity);
    if let Some(error) = capacity.refusal {
        return Err(RequestError::Failed(error));
    }
    if args.dry_run {
        return Ok(());
    }

    if capacity.replaced_instances > 0 {
        let instances = pluralize(capacity.replaced_instances as usize, "instance");
        confirm(
            args.confirm,
            &format!("move {instances} of the earlier lab to the recycle bin"),
        )?;
    }

    client
        .assign_lab(context, lab, &request)
        .await
        .map_err(|err| agent.wrap_error(err))?;

    print_notice(&format!(
        "creating the copies of lab {lab}; `millpondctl lab results` shows them"
    ));

    let Some(waiter) = Waiter::if_requested(args.wait) else {
        return Ok(());
    };
    let students = wait_for_class(agent, &request.class, waiter).await?;

    // A student whose access has ended gets no copy.
    let users = agent.users().await?;
    let now = crate::sys::clock::now();
    let has_ended = |id| (users.iter()).any(|status| status.user.id == id && status.user.has_expired(now));
    check_copies(&students, |student| {
        matches!(student.state, LabCopyState::Missing | LabCopyState::Incomplete) && !has_ended(student.user)
    })
}

fn print_capacity(capacity: &LabCapacity) {
    if !capacity.unfit_hosts.is_empty() {
        let hosts = format_list(&capacity.unfit_hosts, NAMES_SHOWN_MAX);
        print_notice(&format!("not using {hosts}: labs need pool networking"));
    }

    for student in &capacity.skipped_students {
        print_notice(&format!(
            "skipping {}: {}",
            student.user_name, student.cause.message
        ));
    }

    print_notice(&format!(
        "copies to create: {}; {} of them fit, on {}",
        capacity.copies_needed,
        capacity.copies_that_fit,
        pluralize(capacity.hosts as usize, "host")
    ));
    if capacity.refusal.is_none() && !capacity.has_room_for_extras {
        print_notice("there is no room for all the instances that the students may add");
    }
}

async fn withdraw(
    agent: &AgentClient,
    class: String,
    args: ConfirmArgs,
    wait: WaitArgs,
) -> Result<(), RequestError> {
    let found = find_class(agent, &class).await?;

    // Copies can be left from an earlier attempt, such as on a host that was off.
    let left = found.students.iter().find_map(|student| student.lab.clone());
    let Some(lab) = found.assignment.map(|assignment| assignment.lab).or(left) else {
        print_notice(&format!("class {class} has no lab"));
        return Ok(());
    };
    confirm(
        args,
        &format!("move all copies of lab {lab} in class {class} to the recycle bin"),
    )?;

    let request = WithdrawLab { class };
    let withdrawn = agent.client.withdraw_lab(&agent.context, &lab, &request).await;
    withdrawn.map_err(|err| agent.wrap_error(err))?;

    print_notice(&format!("ended lab {lab}; deleting its copies"));
    let out_of_reach = found
        .students
        .into_iter()
        .filter(|student| student.state == LabCopyState::HostOff);
    let out_of_reach: Vec<String> = out_of_reach.map(|student| student.user_name).collect();
    if !out_of_reach.is_empty() {
        print_notice(&format!(
            "the copies of {} stay on hosts that are off; repeat the command once those are on",
            format_list(&out_of_reach, NAMES_SHOWN_MAX)
        ));
    }

    let Some(waiter) = Waiter::if_requested(wait) else {
        return Ok(());
    };
    let students = wait_for_class(agent, &request.class, waiter).await?;
    check_copies(&students, |student| student.lab.is_some())
}

/// Waits until no host works on a class's copies, and returns its students.
async fn wait_for_class(
    agent: &AgentClient,
    class: &str,
    waiter: Waiter,
) -> Result<Vec<LabStudent>, RequestError> {
    let poll = async || Ok(Some(find_class(agent, class).await?).filter(|class| !class.is_updating));
    let waiter = waiter.for_pool_survey();
    Ok(waiter.until("the students' copies", poll).await?.students)
}

/// Fails if the work has failed for any student, or has left one `unfinished`.
///
/// The end of the work proves nothing: an update that is too old to resume leaves no trace.
fn check_copies(
    students: &[LabStudent],
    unfinished: impl Fn(&LabStudent) -> bool,
) -> Result<(), RequestError> {
    let mut failure = None;
    for student in students {
        if let Some(problem) = &student.problem {
            print_notice(&format!("{}: {}", student.user_name, problem.message));
            failure = Some(problem.code);
        } else if unfinished(student) {
            print_notice(&format!(
                "{}: the work on this copy has not been finished",
                student.user_name
            ));
            failure = failure.or(Some(ErrorCode::WrongState));
        }
    }
    failure.map_or(Ok(()), |code| {
        Err(refusal(
            code,
            "not all copies are done; remove the cause, and repeat the command",
        ))
    })
}

/// Performs an action on a student's copy, and returns the copy once it has ended.
async fn act(agent: &AgentClient, user: &str, action: LabAction) -> Result<StudentLab, RequestError> {
    let AgentClient { client, context, .. } = agent;
    let user = agent.find_user(user).await?.id;
    client
        .act_on_student_lab(context, user, &action)
        .await
        .map_err(|err| agent.wrap_error(err))?;

    let poll = async || {
        let copy = client
            .student_lab(context, user)
            .await
            .map_err(|err| agent.wrap_error(err))?;
        let copy = copy.ok_or_else(|| refusal(ErrorCode::WrongState, "the class's lab has been ended"))?;
        Ok(Some(copy).filter(|copy| copy.activity.is_none()))
    };
    let mut copy = Waiter::new(None).until("the student's lab", poll).await?;
    copy.problem
        .take()
        .map_or(Ok(copy), |problem| Err(RequestError::Failed(problem)))
}

fn format_labs(labs: &[Lab]) -> String {
    let mut table = Table::new(
        0,
        &[Align::Left, Align::Right, Align::Right, Align::Left, Align::Left],
    );
    table.row(["NAME", "INSTANCES", "CHECKS", "SOURCE", "TITLE"]);

    for lab in labs {
        table.row([
            lab.name.clone(),
            lab.nodes.len().to_string(),
            lab.checks.len().to_string(),
            (if lab.is_built_in { "built in" } else { "saved" }).to_owned(),
            sanitize_line(&lab.title.text),
        ]);
    }
    table.to_string()
}

fn format_results(class: &ClassLab, labs: &[Lab]) -> String {
    let assigned = class.assignment.as_ref().map(|assignment| &assignment.lab);
    let Some(lab) = labs.iter().find(|lab| Some(&lab.name) == assigned) else {
        return "The class has no lab. With --json, this lists the results of earlier ones.\n".to_owned();
    };

    let mut table = Table::new(0, &vec![Align::Left; lab.checks.len() + 5]);
    let checks = lab.checks.iter().map(|check| check.name.to_uppercase());
    let header = ["USER", "COPY", "HOSTS"]
        .map(str::to_owned)
        .into_iter()
        .chain(checks);
    table.row(header.chain(["COMPLETED", "PROBLEM"].map(str::to_owned)));

    for student in &class.students {
        table.row(result_row(student, lab));
    }
    format!("Lab {}\n{table}", lab.name)
}

fn result_row(student: &LabStudent, lab: &Lab) -> Vec<String> {
    let result = student.results.iter().find(|result| result.lab == lab.name);
    let outcome = |name: &str| {
        let check = result?.checks.iter().find(|check| check.name == name)?;
        Some(wire_name(check.outcome))
    };

    let state = student
        .activity
        .map_or_else(|| wire_name(student.state), wire_name);
    let hosts = Some(student.hosts.join(",")).filter(|hosts| !hosts.is_empty());
    let completed = result
        .and_then(|result| result.completed_at)
        .map(|_| "yes".to_owned());
    let problem = student.problem.as_ref().map(|problem| problem.message.clone());

    let mut cells = vec![Some(student.user_name.clone()), Some(state), hosts];
    cells.extend(lab.checks.iter().map(|check| outcome(&check.name)));
    cells.extend([completed, problem]);
    cells
        .iter()
        .map(|cell| sanitize_line(cell.as_deref().unwrap_or("-")))
        .collect()
}

fn format_checks(copy: &StudentLab) -> String {
    let results = copy.result.iter().flat_map(|result| &result.checks);

    let mut lines = Vec::new();
    for (check, result) in copy.lab.checks.iter().zip(results) {
        lines.push(format!(
            "{:<16}{}\n",
            wire_name(result.outcome),
            sanitize_line(&check.title.text)
        ));
        lines.extend(
            result
                .output
                .lines()
                .map(|line| format!("{:<18}{}\n", "", sanitize(line))),
        );
    }
    lines.concat()
}
