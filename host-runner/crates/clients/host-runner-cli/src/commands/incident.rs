//! `incident`: lists the pool's host failures, and prints the timeline of one.

use std::process::ExitCode;

use api::{ErrorCode, Incident};

use super::client::AgentClient;
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, print, refusal};
use crate::args::{CommonArgs, IncidentCommand, TargetArgs};
use crate::notifications::incident_text::{describe_event, headline, summary_lines};

/// Runs an `incident` subcommand.
pub async fn run(common: &CommonArgs, command: IncidentCommand) -> Result<ExitCode, CommandError> {
    match command {
        IncidentCommand::List { target, open, output } => {
            let incidents = fetch(common, &target, open).await?;
            if output.json {
                print_json(&incidents)?;
            } else if incidents.is_empty() {
                print(if open { "no open incidents" } else { "no incidents" })?;
            } else {
                print(&format_table(&incidents))?;
            }
        }
        IncidentCommand::Show {
            target,
            incident: name,
            output,
        } => {
            let incidents = fetch(common, &target, false).await?;
            let is_named = |incident: &&Incident| {
                (name.as_ref())
                    .is_none_or(|name| [incident.number.to_string(), incident.id.to_string()].contains(name))
            };
            let missing = || {
                refusal(
                    ErrorCode::TaskNotFound,
                    "no such incident; see `millpondctl incident list`",
                )
            };
            let incident = incidents.iter().find(is_named).ok_or_else(missing)?;
            if output.json {
                print_json(incident)?;
            } else {
                print(&format_details(incident))?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks one host only: each has all incidents, and asking all would wait for the failed one.
async fn fetch(
    common: &CommonArgs,
    target: &TargetArgs,
    only_open: bool,
) -> Result<Vec<Incident>, CommandError> {
    let agent = AgentClient::connect(common, target).await?;
    let incidents = agent.client.incidents(&agent.context, only_open).await;
    Ok(incidents.map_err(|err| agent.wrap_error(err))?)
}

fn format_table(incidents: &[Incident]) -> String {
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["NUMBER", "FAILED", "STATE", "SUMMARY"]);
    for incident in incidents {
        table.row([
            incident.number.to_string(),
            format!("{:.0}", incident.failed_at.0),
            if incident.is_open() { "open" } else { "resolved" }.to_owned(),
            headline(incident),
        ]);
    }
    table.to_string()
}

fn format_details(incident: &Incident) -> String {
    let mut timeline = Table::new(0, &[Align::Left; 2]);
    for event in &incident.timeline {
        timeline.row([format!("{:.0}", event.at.0), describe_event(incident, event)]);
    }
    let summary = summary_lines(incident, usize::MAX).join("\n");
    format!("{}\n{summary}\n\n{timeline}", headline(incident))
}
