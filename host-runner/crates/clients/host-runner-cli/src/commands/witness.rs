//! `ha witness`: adds, shows and removes the witness container. `witness` is the container's own program.

use std::process::ExitCode;

use api::{InviteWitness, WitnessState, WitnessStatus};

use super::client::{AgentClient, RequestError};
use super::output::{confirm, print_json};
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, WitnessArgs, WitnessCommand};
use crate::cluster::etcd::run_witness_container;

/// Runs an `ha witness` subcommand.
pub async fn run(common: &CommonArgs, command: WitnessCommand) -> Result<(), CommandError> {
    match command {
        WitnessCommand::Add {
            target,
            address,
            confirm: confirmation,
            output,
        } => {
            let agent = AgentClient::connect(common, &target).await?;
            if agent.fetch_pool().await?.joined_witness().is_some() {
                confirm(
                    confirmation,
                    "replace the witness container, which stops voting at once",
                )?;
            }

            let invitation = agent
                .client
                .invite_witness_container(&agent.context, InviteWitness { address })
                .await;
            let invitation = invitation.map_err(|err| agent.wrap_error(err))?;
            if output.json {
                return print_json(&invitation);
            }
            print(invitation.compose.trim_end())?;
            print_notice("start this Compose file within 24 hours, then check `millpondctl ha witness show`");
        }
        WitnessCommand::Show { target, output } => {
            let agent = AgentClient::connect(common, &target).await?;
            let status = agent.client.witness_container(&agent.context).await;
            let status = status.map_err(|err| agent.wrap_error(err))?;
            if output.json {
                return print_json(&status);
            }

            let Some(status) = status else {
                return Ok(print(
                    "no witness container; add one with `millpondctl ha witness add`",
                )?);
            };
            print(&describe(&status))?;
        }
        WitnessCommand::Remove {
            target,
            confirm: confirmation,
        } => {
            let agent = AgentClient::connect(common, &target).await?;
            confirm(
                confirmation,
                "remove the witness container, so that HA loses its vote",
            )?;
            let removed = agent.client.remove_witness_container(&agent.context).await;
            removed.map_err(|err| agent.wrap_error(err))?;
            print_notice("removed the witness; delete its container and volume");
        }
    }
    Ok(())
}

/// Runs the container's program.
pub async fn serve(args: &WitnessArgs) -> Result<ExitCode, CommandError> {
    let ended = run_witness_container(&args.volume, &args.code).await;
    ended.map_err(|error| RequestError::Failed(error.to_api()))?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn describe(status: &WitnessStatus) -> String {
    let state = match status.state {
        WitnessState::Invited => "waiting for it to join",
        WitnessState::Expired => "join code expired",
        WitnessState::Standby => "standby",
        WitnessState::Voting => "voting",
        WitnessState::Unavailable => "unavailable",
        WitnessState::Unknown => "unknown",
    };
    let trouble = status.trouble.as_ref().map(|trouble| format!(" ({trouble})"));
    format!("{}: {state}{}", status.address, trouble.unwrap_or_default())
}
