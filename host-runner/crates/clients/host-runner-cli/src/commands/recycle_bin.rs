//! `recycle-bin`: lists, restores and purges deleted instances.

use std::cmp::Reverse;
use std::process::ExitCode;

use api::{DeletedInstance, RestoreInstance};
use uuid::Uuid;

use super::client::{AgentClient, RequestError};
use super::lookup::find_by_name_or_id;
use super::output::{OnHost, confirm, print_json};
use super::table::{Align, Table};
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, InstanceArgs, RecycleBinCommand};

/// Runs a `recycle-bin` subcommand.
pub async fn run(common: &CommonArgs, command: RecycleBinCommand) -> Result<ExitCode, CommandError> {
    match command {
        RecycleBinCommand::List { target, output } => {
            let deleted = list(&AgentClient::connect(common, &target).await?).await?;
            if output.json {
                let rows = deleted.iter().map(|(host, instance)| OnHost::new(host, instance));
                print_json(&rows.collect::<Vec<_>>())?;
            } else {
                print(&format_table(&deleted))?;
            }
        }
        RecycleBinCommand::Restore {
            instance,
            new_name,
            output,
        } => {
            let (host, deleted) = Box::pin(locate(common, &instance)).await?;

            let request = RestoreInstance { name: new_name };
            let restored = host.client.restore(&host.context, deleted.id, &request).await;
            let restored = restored.map_err(|err| host.wrap_error(err))?;
            print_notice(&format!("restored instance {} (stopped)", restored.spec.name));
            if output.json {
                print_json(&OnHost::new(&host, restored))?;
            }
        }
        RecycleBinCommand::Purge {
            instance,
            confirmation,
        } => {
            let (host, deleted) = Box::pin(locate(common, &instance)).await?;
            if instance.name.parse::<Uuid>().ok() != Some(deleted.id) && instance.target.on.is_none() {
                Box::pin(require_all_hosts(&host, &deleted)).await?;
            }
            let what = format!("the disks of {} on {}", deleted.spec.name, host.host_name());
            confirm(confirmation, &format!("permanently remove {what}"))?;
            let removed = host.client.remove_deleted(&host.context, deleted.id).await;
            removed.map_err(|err| host.wrap_error(err))?;
            print_notice(&format!("removed {what}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Refuses to go by a name while a host does not respond: the user may mean an instance on that host.
async fn require_all_hosts(host: &AgentClient, deleted: &DeletedInstance) -> Result<(), RequestError> {
    let remedy = format!(
        "it may also have a deleted instance named {}, so add --on {}, or use the ID {}",
        deleted.spec.name,
        host.host_name(),
        deleted.id
    );
    let ping = async |host: &AgentClient| host.client.host(&host.context).await.map(drop);
    host.on_all_hosts(ping, &remedy).await.map(drop)
}

async fn list(agent: &AgentClient) -> Result<Vec<(AgentClient, DeletedInstance)>, RequestError> {
    let mut deleted = agent
        .list_on_each_host(async |host| host.client.deleted_instances(&host.context).await)
        .await?;
    deleted.sort_by_key(|(_, instance)| Reverse(instance.deleted_at));
    Ok(deleted)
}

async fn locate(
    common: &CommonArgs,
    args: &InstanceArgs,
) -> Result<(AgentClient, DeletedInstance), CommandError> {
    let deleted = list(&AgentClient::connect(common, &args.target).await?).await?;
    let candidates = (deleted.iter()).map(|entry| (entry.1.id, entry.1.spec.name.as_str(), entry));
    let found = find_by_name_or_id("instance", "in the recycle bin", candidates, &args.name);
    Ok(found.map_err(RequestError::from)?.clone())
}

fn format_table(deleted: &[(AgentClient, DeletedInstance)]) -> String {
    if deleted.is_empty() {
        return "the recycle bin is empty".to_owned();
    }
    // The ID is shown because a name that was deleted twice is common.
    let mut table = Table::new(0, &[Align::Left; 6]);
    table.row(["NAME", "HOST", "DELETED", "KEPT UNTIL", "SIZE", "ID"]);
    for (host, instance) in deleted {
        table.row([
            instance.spec.name.clone(),
            host.host_name().to_owned(),
            format!("{:.0}", instance.deleted_at.0),
            format!("{:.0}", instance.kept_until.0),
            instance.occupied_mib.to_string(),
            instance.id.to_string(),
        ]);
    }
    table.to_string()
}
