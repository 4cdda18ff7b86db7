//! `remote`: saves the addresses of pools.

use std::process::ExitCode;

use api::ErrorCode;

use super::client::{AgentClient, RequestError};
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, print, print_notice, refusal};
use crate::args::RemoteCommand;
use crate::remotes::Remotes;
use crate::state::validation::check_name;

const LOCAL: &str = "local";

/// Runs a `remote` subcommand.
pub async fn run(command: RemoteCommand) -> Result<ExitCode, CommandError> {
    let mut saved = Remotes::load()?;
    let done = match command {
        RemoteCommand::List(output) => {
            if output.json {
                print_json(&saved)?;
            } else {
                print(&format_table(&saved))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        RemoteCommand::Add { name, address } => {
            check_name(&name).map_err(|error| RequestError::Failed(error.to_api()))?;
            if name == LOCAL || saved.remotes.contains_key(&name) {
                return Err(refusal(ErrorCode::NameTaken, format!("the name {name} is in use")).into());
            }
            AgentClient::over_ssh(&address).await?;
            saved.remotes.insert(name.clone(), address.to_string());
            format!(
                "added remote {name}; use it with --host {name}, or run `millpondctl remote switch {name}`"
            )
        }
        RemoteCommand::Switch { name } => {
            saved.default = Some(name.clone()).filter(|name| name != LOCAL);
            if saved.default.is_some() && !saved.remotes.contains_key(&name) {
                return Err(CommandError::NoSuchRemote { name });
            }
            format!("commands now go to {name}")
        }
        RemoteCommand::Remove { name } => {
            if saved.remotes.remove(&name).is_none() {
                return Err(CommandError::NoSuchRemote { name });
            }
            match saved.default.take_if(|default| *default == name) {
                Some(_) => format!("removed remote {name}; commands now go to the local agent"),
                None => format!("removed remote {name}"),
            }
        }
    };
    saved.save()?;
    print_notice(&done);
    Ok(ExitCode::SUCCESS)
}

fn format_table(saved: &Remotes) -> String {
    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row(["NAME", "ADDRESS", "DEFAULT"]);
    let default = saved.default.as_deref().unwrap_or(LOCAL);
    let remotes = saved
        .remotes
        .iter()
        .map(|(name, address)| (name.as_str(), address.as_str()));
    for (name, address) in [(LOCAL, "-")].into_iter().chain(remotes) {
        table.row([name, address, if name == default { "yes" } else { "" }]);
    }
    table.to_string()
}
