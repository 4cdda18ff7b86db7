//! `host`: lists, adds, removes, replaces, drains and powers the hosts of the pool.

mod audit;
mod drain;
mod install;
mod logs;
mod membership;
mod onboard;
mod power;
mod replace;
mod status;
mod waiting;

use std::process::ExitCode;

use api::PowerAction;

use super::CommandError;
use super::client::AgentClient;
use crate::args::{CommonArgs, HostCommand, HostNameArgs, OptionalHostArgs};

/// Runs a `host` subcommand.
pub async fn run(common: &CommonArgs, command: HostCommand) -> Result<ExitCode, CommandError> {
    match command {
        HostCommand::List { target, output } => {
            Box::pin(status::list(
                &AgentClient::connect(common, &target).await?,
                output,
            ))
            .await?;
        }
        HostCommand::Show { host, output } => {
            status::show(&connect_or_default(common, &host).await?, output).await?;
        }
        HostCommand::Waiting(args) => Box::pin(waiting::list(common, args)).await?,
        HostCommand::Check(args) => Box::pin(waiting::check(common, args)).await?,
        HostCommand::Onboard(args) => Box::pin(onboard::run(common, args)).await?,
        HostCommand::Stick(args) => Box::pin(waiting::save_stick(common, args)).await?,
        HostCommand::Install(args) => Box::pin(install::run(&args)).await?,
        HostCommand::Add(args) => Box::pin(membership::add(common, args)).await?,
        HostCommand::Remove { host, force, confirm } => {
            membership::remove(&connect(common, &host).await?, force, confirm).await?;
        }
        HostCommand::Replace(args) => Box::pin(replace::replace(common, args)).await?,
        HostCommand::Set { host, site, witness } => {
            let host = connect(common, &host).await?;
            if let Some(is_witness) = witness {
                membership::set_witness(&host, is_witness).await?;
            }
            if let Some(site) = site {
                membership::set_site(&host, &site).await?;
            }
        }
        HostCommand::AllowGuestTraffic(host) => {
            status::allow_guest_traffic(&connect_or_default(common, &host).await?).await?;
        }
        HostCommand::DismissNotice(target) => {
            Box::pin(status::dismiss_notice(
                &AgentClient::connect(common, &target).await?,
            ))
            .await?;
        }
        HostCommand::Drain(args) => {
            Box::pin(drain::drain(&connect(common, &args.host).await?, &args)).await?;
        }
        HostCommand::Undrain(host) => drain::undrain(&connect(common, &host).await?).await?,
        HostCommand::Reboot { power, wait } => Box::pin(power::reboot(common, &power, wait)).await?,
        HostCommand::Shutdown(args) => {
            power::request(
                &connect(common, &args.host).await?,
                PowerAction::Off,
                args.confirm,
            )
            .await?;
        }
        HostCommand::Suspend(args) => {
            power::request(
                &connect(common, &args.host).await?,
                PowerAction::Sleep,
                args.confirm,
            )
            .await?;
        }
        HostCommand::Wake { host, mac, wait } => {
            power::wake(&connect(common, &host).await?, &mac, wait).await?;
        }
        HostCommand::Log { host, follow, json } => {
            logs::log(&connect_or_default(common, &host).await?, follow, json).await?;
        }
        HostCommand::Audit { host, limit, output } => {
            let agent = AgentClient::connect(common, &host.target).await?;
            Box::pin(audit::run(&agent, host.name.as_deref(), limit, output)).await?;
        }
        HostCommand::Events(host) => logs::events(&connect_or_default(common, &host).await?).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn connect(common: &CommonArgs, args: &HostNameArgs) -> Result<AgentClient, CommandError> {
    Ok(AgentClient::connect(common, &args.target)
        .await?
        .find_host(&args.name)?)
}

async fn connect_or_default(
    common: &CommonArgs,
    args: &OptionalHostArgs,
) -> Result<AgentClient, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    match &args.name {
        Some(name) => Ok(agent.find_host(name)?),
        None => Ok(agent),
    }
}
