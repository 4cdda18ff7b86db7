//! `snapshot-schedule`: lists, sets and disables the snapshot schedules of instances.

use std::process::ExitCode;

use api::SnapshotPolicy;

use super::client::AgentClient;
use super::instances::Located;
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::{CommandError, print_notice};
use crate::args::{CommonArgs, SnapshotScheduleCommand};
use crate::schedule::describe;

const DEFAULT_KEEP: u32 = 7;

/// Runs a `snapshot-schedule` subcommand.
pub async fn run(common: &CommonArgs, command: SnapshotScheduleCommand) -> Result<ExitCode, CommandError> {
    match command {
        SnapshotScheduleCommand::List(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            let mut instances = agent.all_instances().await?;
            instances.retain(|found| found.instance.snapshot_schedule.is_some());
            if args.output.json {
                let rows = instances
                    .iter()
                    .map(|found| OnHost::new(&found.agent, &found.instance));
                print_json(&rows.collect::<Vec<_>>())?;
            } else {
                super::print(&format_table(&instances))?;
            }
        }
        SnapshotScheduleCommand::Set(args) => {
            let agent = AgentClient::connect(common, &args.instances.target).await?;
            for Located { agent, instance } in agent.find_instances(&args.instances.names).await? {
                let stored = instance.snapshot_schedule.as_ref().map(|status| &status.policy);
                let keep = args.keep.or(stored.map(|policy| policy.keep));
                let policy = SnapshotPolicy {
                    schedule: args.schedule.apply_to(stored.map(|policy| &policy.schedule)),
                    keep: keep.unwrap_or(DEFAULT_KEEP),
                };

                let context = agent.editing("", stored);
                let request = agent.client.set_snapshot_schedule(&context, instance.id, &policy);
                request.await.map_err(|err| agent.wrap_error(err))?;
                let (name, schedule) = (instance.spec.name, describe(&policy.schedule));
                print_notice(&format!(
                    "scheduled snapshots of {name}: {schedule}; keeps {}",
                    policy.keep
                ));
            }
        }
        SnapshotScheduleCommand::Disable(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            for Located { agent, instance } in agent.find_instances(&args.names).await? {
                let request = agent
                    .client
                    .disable_snapshot_schedule(&agent.context, instance.id);
                request.await.map_err(|err| agent.wrap_error(err))?;
                print_notice(&format!(
                    "disabled the snapshot schedule of {}",
                    instance.spec.name
                ));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn format_table(instances: &[Located]) -> String {
    if instances.is_empty() {
        return "no snapshot schedules; create one with `millpondctl snapshot-schedule set`".to_owned();
    }
    let mut table = Table::new(
        0,
        &[Align::Left, Align::Left, Align::Right, Align::Left, Align::Left],
    );
    table.row(["INSTANCE", "SCHEDULE", "KEEP", "NEXT RUN", "ERROR"]);
    for Located { instance, .. } in instances {
        let Some(status) = &instance.snapshot_schedule else {
            continue;
        };
        let next_run = status.policy.schedule.local_time(status.next_run_at);
        table.row([
            instance.spec.name.clone(),
            describe(&status.policy.schedule),
            status.policy.keep.to_string(),
            next_run.map_or_else(
                || "-".to_owned(),
                |time| time.strftime("%Y-%m-%d %H:%M").to_string(),
            ),
            (status.error.as_ref()).map_or_else(|| "-".to_owned(), |error| error.message.clone()),
        ]);
    }
    table.to_string()
}
