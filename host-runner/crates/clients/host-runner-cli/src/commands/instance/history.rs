//! `instance history`: prints an instance's events and finished tasks.

use api::{InstanceHistory, Restoration, RestorationSource};

use crate::commands::formatting::wire_name;
use crate::commands::instances::Located;
use crate::commands::output::print_json;
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print};

pub(super) async fn run(Located { agent, instance }: &Located, json: bool) -> Result<(), CommandError> {
    let history = agent.client.instance_history(&agent.context, instance.id).await;
    let history = history.map_err(|err| agent.wrap_error(err))?;
    if json {
        return print_json(&history);
    }
    Ok(print(&format_tables(history))?)
}

fn describe_source(restoration: Restoration) -> String {
    let name = restoration.name.unwrap_or_default();
    let data_at = restoration.data_at.0;

    match restoration.source {
        RestorationSource::Snapshot => format!("to snapshot {name} of {data_at:.0}"),
        RestorationSource::Backup => format!("from backup {name} of {data_at:.0}"),
        RestorationSource::RecycleBin => "from the recycle bin".to_owned(),
        RestorationSource::Unknown => format!("with the data of {data_at:.0}"),
    }
}

fn format_tables(history: InstanceHistory) -> String {
    let mut events = Table::new(0, &[Align::Left; 4]);
    events.row(["TIME", "EVENT", "HOST", "DETAILS"]);
    for event in history.events {
        let details = event.restoration.map(describe_source).or(event.error);
        let at = format!("{:.0}", event.at.0);
        events.row([
            at,
            wire_name(event.kind),
            event.host.name,
            details.unwrap_or_default(),
        ]);
    }
    let mut tasks = Table::new(0, &[Align::Left; 5]);
    tasks.row(["STARTED", "TASK", "HOST", "STATE", "ERROR"]);
    for entry in history.tasks {
        let (task, host) = (entry.task, entry.host.name);
        let error = task.error.map(|error| error.message).unwrap_or_default();
        let started_at = format!("{:.0}", task.started_at.0);
        tasks.row([
            started_at,
            wire_name(task.kind),
            host,
            wire_name(task.state),
            error,
        ]);
    }
    format!("{events}\n{tasks}")
}
