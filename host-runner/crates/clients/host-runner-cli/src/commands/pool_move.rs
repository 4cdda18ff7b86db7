//! `pool-move`: moves an instance to another pool.

use std::process::ExitCode;

use ssh_client::{SshOptions, SshTarget};

use super::client::{AgentClient, RequestError, ssh_hint};
use super::instances::Located;
use super::output::{confirm, print_json};
use super::wait::Waiter;
use super::{CommandError, print, print_notice};
use crate::args::{CommonArgs, PoolMoveAbandonArgs, PoolMoveCommand, PoolMoveStartArgs};

pub async fn run(common: &CommonArgs, command: PoolMoveCommand) -> Result<ExitCode, CommandError> {
    match command {
        PoolMoveCommand::Start(args) => Box::pin(start(common, args)).await?,
        PoolMoveCommand::Abandon(args) => Box::pin(abandon(common, args)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn start(common: &CommonArgs, args: PoolMoveStartArgs) -> Result<(), CommandError> {
    let pool = AgentClient::connect(common, &args.target).await?;
    let Located { agent, instance } = pool.find_instance_strict(&args.instance).await?;
    let target = SshTarget {
        host: args.to.host.clone(),
        user: args.to.user.clone(),
        port: args.to.port,
        identity_file: None,
    };
    let destination = Box::pin(ssh_client::connect(&target, &SshOptions::from_environment())).await;
    let destination = destination.map_err(|error| {
        let err = Box::new(api::client::ClientError::from(error));
        RequestError::Agent {
            host: args.to.to_string(),
            hint: ssh_hint(&err),
            err,
        }
    })?;
    let started = ssh_client::move_to_pool(
        &agent.client,
        &agent.context,
        &instance,
        &destination,
        args.via.as_deref(),
    );
    let mut task = Box::pin(started).await.map_err(RequestError::Failed)?;
    destination.close().await;
    let name = &instance.spec.name;
    let message = match Waiter::if_requested(args.wait) {
        Some(waiter) => {
            task = waiter.task(&agent, task.id).await?;
            format!(
                "{name} has moved to {}; its former disks are in the recycle bin",
                args.to
            )
        }
        None => format!("{name} is moving to {} as task {}", args.to, task.id),
    };
    if args.output.json {
        return print_json(&task);
    }
    Ok(print(&message)?)
}

async fn abandon(common: &CommonArgs, args: PoolMoveAbandonArgs) -> Result<(), CommandError> {
    let pool = AgentClient::connect(common, &args.target).await?;
    let Located { agent, instance } = pool.find_instance_strict(&args.instance).await?;
    let name = &instance.spec.name;
    confirm(args.confirm, &format!("abandon the move of {name}"))?;
    let abandoned = agent.client.abandon_pool_move(&agent.context, instance.id).await;
    abandoned.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!(
        "{name} stays stopped; start it only if the other pool does not have it"
    ));
    Ok(())
}
