//! `lost-instance`: lists and gives up the instances that the pool has lost.

use std::process::ExitCode;

use api::{LostInstance, Presence, Timestamp};

use super::client::{AgentClient, RequestError};
use super::formatting::{SHORT_ID_CHARS, pluralize};
use super::lookup::find_by_name_or_id;
use super::output::{confirm, print_json};
use super::table::{Align, Table};
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, ConfirmArgs, LostInstanceCommand};
use crate::state::validation::check_name;

/// Runs a `lost-instance` subcommand.
pub async fn run(common: &CommonArgs, command: LostInstanceCommand) -> Result<ExitCode, CommandError> {
    match command {
        LostInstanceCommand::List { target, output } => {
            let lost = list(&AgentClient::connect(common, &target).await?).await?;
            if output.json {
                print_json(&lost)?;
            } else {
                print(&format_table(&lost))?;
            }
        }
        LostInstanceCommand::GiveUp {
            instance,
            confirmation,
        } => {
            let agent = AgentClient::connect(common, &instance.target).await?;
            give_up(&agent, &instance.name, confirmation).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Points out lost instances, which a list of the hosts' instances lacks.
pub(super) async fn warn_if_any(agent: &AgentClient) {
    // The list itself has succeeded, so a failure here only costs the hint.
    let registered = agent
        .client
        .registered_instances(&agent.context)
        .await
        .unwrap_or_default();

    let count = registered
        .iter()
        .filter(|entry| entry.presence == Presence::Lost)
        .count();
    if count > 0 {
        let instances = pluralize(count, "instance");
        print_notice(&format!(
            "the pool has lost {instances}; see `millpondctl lost-instance list`"
        ));
    }
}

async fn list(agent: &AgentClient) -> Result<Vec<LostInstance>, RequestError> {
    let lost = agent.client.lost_instances(&agent.context).await;
    lost.map_err(|err| agent.wrap_error(err))
}

async fn give_up(agent: &AgentClient, query: &str, confirmation: ConfirmArgs) -> Result<(), RequestError> {
    let lost = list(agent).await?;
    let candidates = lost
        .iter()
        .map(|instance| (instance.id, instance.name.as_str(), instance));
    let LostInstance { id, name, .. } =
        find_by_name_or_id("instance", "among the lost ones", candidates, query)?;

    confirm(
        confirmation,
        &format!("give up {name}, and let all but its newest backup expire"),
    )?;
    let given_up = agent.client.give_up_instance(&agent.context, *id).await;
    given_up.map_err(|err| agent.wrap_error(err))?;

    print_notice(&format!("gave up {name}"));
    Ok(())
}

fn format_table(lost: &[LostInstance]) -> String {
    if lost.is_empty() {
        return "no instance is lost".to_owned();
    }

    let time = |at: Option<Timestamp>| at.map_or_else(|| "none".to_owned(), |at| format!("{:.0}", at.0));
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["NAME", "LAST HOST", "LAST BACKUP", "REPLICA", "TO RECOVER"]);
    for instance in lost {
        table.row([
            instance.name.clone(),
            instance.host.name.clone(),
            time(instance.last_backup.as_ref().map(|point| point.info.taken_at)),
            time(instance.replica.as_ref().map(|replica| replica.taken_at)),
            recovery_command(instance).unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    table.to_string()
}

/// Returns the command that recovers the newest data.
fn recovery_command(instance: &LostInstance) -> Option<String> {
    let backup = instance.last_backup.as_ref().map(|point| &point.info);
    let replicated_at = instance.replica.as_ref().map(|replica| replica.taken_at);
    if replicated_at > backup.map(|backup| backup.taken_at) {
        return Some(format!(
            "millpondctl replica promote {}",
            command_argument(instance)
        ));
    }

    let id: String = backup?.backup.chars().take(SHORT_ID_CHARS).collect();
    Some(format!("millpondctl backup restore {id} --replace"))
}

/// Names an instance in a command that the user pastes into a shell. Any member can write a name to the register.
fn command_argument(instance: &LostInstance) -> String {
    match check_name(&instance.name) {
        Ok(()) => instance.name.clone(),
        Err(_) => instance.id.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use api::{NamedHost, SurvivingReplica};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn hostile_name_reaches_neither_the_terminal_nor_the_offered_command() {
        let host = NamedHost {
            id: Uuid::nil(),
            name: "atlas".to_owned(),
        };
        let lost = |name: &str| LostInstance {
            id: Uuid::max(),
            name: name.to_owned(),
            host: host.clone(),
            last_backup: None,
            replica: Some(SurvivingReplica {
                host: host.clone(),
                taken_at: Timestamp::default(),
            }),
        };

        assert!(format_table(&[lost("db")]).trim_end().ends_with("promote db"));

        let table = format_table(&[lost("db\u{1b}[2J; reboot")]);
        assert!(!table.contains('\u{1b}'), "{table}");
        assert!(
            table.trim_end().ends_with(&format!("promote {}", Uuid::max())),
            "{table}"
        );
    }
}
