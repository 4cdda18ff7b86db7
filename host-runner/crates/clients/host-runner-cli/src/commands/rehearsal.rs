//! `rehearsal`: starts, lists, extends and discards sealed copies of instances.

use std::process::ExitCode;

use api::{
    BatchAction, BatchStepStatus, ExtendRehearsal, Instance, RehearsalCopy, RestorePoint, StartBatch,
    Timestamp,
};
use pool_ops::rehearsal::{NewRehearsal, Originals};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::formatting::{pluralize, suggest_names, wire_name};
use super::instances::Located;
use super::lookup::LookupError;
use super::output::{OnHost, confirm, print_json};
use super::table::{Align, Table};
use super::{CommandError, error_chain, print, print_notice};
use crate::args::{CommonArgs, JsonArgs, RehearsalArgs, RehearsalCommand};

/// A copy, and its part in its rehearsal.
type Member = (Located, RehearsalCopy);

/// Runs a `rehearsal` subcommand.
pub async fn run(common: &CommonArgs, command: RehearsalCommand) -> Result<ExitCode, CommandError> {
    match command {
        RehearsalCommand::Start {
            instances,
            as_of,
            lifetime,
            target,
            output,
        } => {
            let agent = AgentClient::connect(common, &target).await?;
            let rehearsal = NewRehearsal {
                id: Uuid::now_v7(),
                lifetime_s: lifetime.seconds(),
                entry_host: agent.host_id(),
            };
            Box::pin(start(&agent, rehearsal, &instances, as_of, output)).await?;
        }
        RehearsalCommand::List { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            print_members(&members(agent.all_instances().await?), output)?;
        }
        RehearsalCommand::Extend { rehearsal, lifetime } => {
            let request = ExtendRehearsal {
                lifetime_s: lifetime.seconds(),
            };
            let (entry, id, copies) = Box::pin(locate(common, &rehearsal)).await?;

            // A host that fails must not cost the others their copies.
            let mut outcome = Ok(());
            for Located { agent, .. } in &copies {
                let extended = agent.client.extend_rehearsal(&agent.context, id, &request).await;
                outcome = outcome.and(extended.map_err(|err| agent.wrap_error(err)));
            }
            outcome?;

            print_members(&members_of(&entry, id).await?, JsonArgs { json: false })?;
        }
        RehearsalCommand::Discard {
            rehearsal,
            confirmation,
        } => {
            let (agent, id, copies) = Box::pin(locate(common, &rehearsal)).await?;
            let what = format!(
                "{} with {}",
                api::rehearsal_name(id),
                pluralize(copies.len(), "instance")
            );
            confirm(confirmation, &format!("permanently discard {what}"))?;

            let batch = StartBatch::of(copies.iter().map(|copy| {
                let instance = copy.instance.id;
                copy.agent.step(copy.name(), BatchAction::Delete { instance })
            }));
            let ended = agent.run_batch("discarding", &batch).await?;
            check_steps(&agent, &batch, &ended)?;
            print_notice(&format!("discarded {what}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn start(
    agent: &AgentClient,
    rehearsal: NewRehearsal,
    names: &[String],
    as_of: Option<Timestamp>,
    output: JsonArgs,
) -> Result<(), CommandError> {
    let with_host = |found: Located| (found.agent.host_id(), found.instance);
    let instances: Vec<_> = agent.all_instances().await?.into_iter().map(with_host).collect();
    let points = agent.client.restore_points(&agent.context).await;
    let originals = Originals {
        instances: &instances,
        restore_points: &points.map_err(|err| agent.wrap_error(err))?.points,
    };

    let ids = names.iter().map(|name| find_original(originals, name));
    let ids: Vec<Uuid> = ids.collect::<Result<_, _>>().map_err(RequestError::from)?;
    let copies = originals.plan(&ids, as_of).map_err(RequestError::Failed)?;
    let batch = rehearsal.batch(agent, &agent.context, &copies).await;
    let batch = batch.map_err(|err| agent.wrap_error(err))?;
    let ended = agent.run_batch("copying", &batch).await?;

    // Also after a failure, because the other copies run until they are discarded.
    let started = members_of(agent, rehearsal.id).await?;
    if !started.is_empty() {
        print_members(&started, output)?;
    }
    Ok(check_steps(agent, &batch, &ended)?)
}

/// Finds an instance by its name or ID. Of several deleted ones, the name means the last that was backed up.
fn find_original(originals: Originals<'_>, query: &str) -> Result<Uuid, LookupError> {
    let existing = |(_, instance): &(Uuid, Instance)| (instance.id, instance.spec.name.clone());
    let backed_up = |point: &RestorePoint| (point.info.instance, point.info.name.clone());

    let mut known: Vec<_> = originals.instances.iter().map(existing).collect();
    known.extend(originals.restore_points.iter().map(backed_up));

    let found = known
        .iter()
        .find(|(id, name)| name == query || id.to_string() == query);
    found.map(|(id, _)| *id).ok_or_else(|| LookupError::NotFound {
        kind: "instance",
        name: query.to_owned(),
        scope: "in this pool",
        suggestions: suggest_names(known.iter().map(|(_, name)| name.as_str()), query),
    })
}

/// Reports every step that has failed, the last one as the error.
fn check_steps(
    agent: &AgentClient,
    batch: &StartBatch,
    ended: &[BatchStepStatus],
) -> Result<(), RequestError> {
    let steps = batch.steps.iter().zip(ended);
    let mut failures: Vec<_> = steps
        .filter_map(|(step, status)| Some(agent.step_error(step, status.to_result().err()?)))
        .collect();

    let last = failures.pop();
    for failure in &failures {
        print_notice(&error_chain(failure));
    }
    last.map_or(Ok(()), Err)
}

fn members(instances: Vec<Located>) -> Vec<Member> {
    let existing = instances
        .into_iter()
        .filter(|found| found.instance.state != api::RunState::Deleting);
    let mut members: Vec<Member> = existing
        .filter_map(|found| {
            let copy = *found.instance.rehearsal.clone()?;
            Some((found, copy))
        })
        .collect();

    members.sort_by_key(|(_, copy)| copy.rehearsal);
    members
}

async fn members_of(agent: &AgentClient, rehearsal: Uuid) -> Result<Vec<Member>, RequestError> {
    let mut members = members(agent.all_instances().await?);
    members.retain(|(_, copy)| copy.rehearsal == rehearsal);
    Ok(members)
}

/// Returns the connection, the ID of a rehearsal, and its copies.
async fn locate(
    common: &CommonArgs,
    args: &RehearsalArgs,
) -> Result<(AgentClient, Uuid, Vec<Located>), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let members = members(agent.all_instances().await?);

    let is_meant = |(found, copy): &&Member| {
        found.name() == args.name || api::rehearsal_name(copy.rehearsal) == args.name
    };
    let Some(id) = members.iter().find(is_meant).map(|(_, copy)| copy.rehearsal) else {
        let unknown = LookupError::NotFound {
            kind: "rehearsal",
            name: args.name.clone(),
            scope: "in this pool",
            suggestions: suggest_names(members.iter().map(|(found, _)| found.name()), &args.name),
        };
        return Err(RequestError::from(unknown).into());
    };

    let own = members.into_iter().filter(|(_, copy)| copy.rehearsal == id);
    Ok((agent, id, own.map(|(found, _)| found).collect()))
}

fn print_members(members: &[Member], output: JsonArgs) -> Result<(), CommandError> {
    if output.json {
        let rows = members
            .iter()
            .map(|(found, _)| OnHost::new(&found.agent, &found.instance));
        return print_json(&rows.collect::<Vec<_>>());
    }
    if members.is_empty() {
        return Ok(print("no rehearsal is under way")?);
    }

    let mut table = Table::new(0, &[Align::Left; 7]);
    table.row([
        "REHEARSAL",
        "COPY",
        "HOST",
        "STATE",
        "ADDRESS",
        "DATA FROM",
        "EXPIRES",
    ]);
    for (found, copy) in members {
        let address = copy.address.or(copy.lan_address);
        table.row([
            api::rehearsal_name(copy.rehearsal),
            found.name().to_owned(),
            found.agent.host_name().to_owned(),
            wire_name(found.instance.state),
            address.map_or_else(|| "-".to_owned(), |address| address.to_string()),
            format!("{:.0}", copy.data_at.0),
            format!("{:.0}", copy.expires_at.0),
        ]);
    }
    Ok(print(&table.to_string())?)
}
