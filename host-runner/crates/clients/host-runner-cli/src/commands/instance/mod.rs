//! `instance`: dispatches its subcommands, and implements the small ones.

mod batch;
pub(super) mod clone;
mod console;
pub(super) mod container;
mod container_start;
mod create;
mod exec;
mod file;
mod history;
mod lifecycle;
mod migrate;
mod placement;
mod ports;
mod selection;
mod settings;
mod show;
mod ssh;
mod state;

use std::process::ExitCode;

use api::{BootProgress, ConsoleLogin, ErrorCode, Instance, RunState};
use uuid::Uuid;

pub(super) use self::create::{USER_DATA_BYTES_MAX, read_template};
pub(super) use self::exec::attach;
use self::lifecycle::Action;
pub(super) use self::placement::{candidate_hosts, create_one, survey};
use super::client::{AgentClient, RequestError};
use super::formatting::sanitize;
use super::instances::{Located, locate, locate_strict};
use super::output::{OnHost, confirm, print_json};
use super::table::{Align, Table};
use super::wait::Waiter;
use super::{CommandError, print, print_notice, refusal};
use crate::args::{AwaitedState, CommonArgs, ConfirmArgs, InstanceCommand, InstanceListArgs};

/// Runs an `instance` subcommand.
pub async fn run(common: &CommonArgs, command: InstanceCommand) -> Result<ExitCode, CommandError> {
    match command {
        InstanceCommand::Export(args) => return Box::pin(super::export::run(common, args)).await,
        InstanceCommand::Exec(args) => return Box::pin(exec::run(common, args)).await,
        InstanceCommand::File { command } => Box::pin(file::run(common, command)).await?,
        InstanceCommand::List(args) => Box::pin(list(common, args)).await?,
        InstanceCommand::Show { instance, output } => {
            let located = locate(common, &instance).await?;
            if output.json {
                print_json(&OnHost::new(&located.agent, &located.instance))?;
            } else {
                print(&show::format_details(&located))?;
            }
        }
        InstanceCommand::History { instance, output } => {
            Box::pin(history::run(&locate(common, &instance).await?, output.json)).await?;
        }
        InstanceCommand::Create(args) if args.count.is_some() || args.names.len() > 1 => {
            Box::pin(batch::run(common, *args)).await?;
        }
        InstanceCommand::Create(args) => Box::pin(create::run(common, *args)).await?,
        InstanceCommand::Start { instances, limit } => {
            Box::pin(lifecycle::run(
                common,
                &instances,
                Action::Start,
                Some(Waiter::new(limit.timeout)),
            ))
            .await?;
        }
        InstanceCommand::Stop(args) => lifecycle::stop(common, &args, Action::Stop).await?,
        InstanceCommand::Restart(args) => lifecycle::stop(common, &args, Action::Restart).await?,
        InstanceCommand::Wait {
            instance,
            until,
            limit,
        } => {
            let located = locate(common, &instance).await?;
            Box::pin(wait(&located, until, &Waiter::new(limit.timeout))).await?;
        }
        InstanceCommand::Console(args) => Box::pin(console::run(common, args)).await?,
        InstanceCommand::ConsoleLogin { instance, output } => {
            Box::pin(print_login(&locate(common, &instance).await?, output.json)).await?;
        }
        InstanceCommand::Ssh(args) => Box::pin(ssh::run(common, args)).await?,
        InstanceCommand::Scp(args) => Box::pin(ssh::copy(common, args)).await?,
        InstanceCommand::Edit(args) => Box::pin(settings::edit(common, *args)).await?,
        InstanceCommand::Rename(args) => Box::pin(settings::rename(common, args)).await?,
        InstanceCommand::Port { command } => Box::pin(ports::run(common, command)).await?,
        InstanceCommand::Migrate(args) => Box::pin(migrate::start(common, args)).await?,
        InstanceCommand::CancelMigration(args) => Box::pin(migrate::cancel(common, &args)).await?,
        InstanceCommand::Clone(args) => Box::pin(clone::run(common, args)).await?,
        InstanceCommand::Connect(args) => Box::pin(clone::connect(common, &args)).await?,
        InstanceCommand::Reinstall {
            instance,
            confirmation,
            limit,
        } => {
            let located = locate_strict(common, &instance.target, &instance.name).await?;
            Box::pin(reinstall(located, confirmation, &Waiter::new(limit.timeout))).await?;
        }
        InstanceCommand::Delete {
            instances,
            confirmation,
            wait,
        } => {
            Box::pin(lifecycle::run(
                common,
                &instances,
                Action::Delete(confirmation),
                Waiter::if_requested(wait),
            ))
            .await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(common: &CommonArgs, args: InstanceListArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let instances = if args.all_hosts {
        agent.listed_instances().await?
    } else {
        selection::own_instances(&agent).await?
    };
    let has_any = !instances.is_empty();
    let mut instances = selection::filter(&agent, instances, &args.filter).await?;
    if let Some(text) = &args.search {
        instances.retain(|found| selection::contains_text(&found.instance.spec, text));
    }
    let has_peers = !args.all_hosts && !agent.is_pinned() && agent.hosts().len() > 1;
    if has_peers {
        let host = agent.host_name();
        print_notice(&format!(
            "showing only {host}; --all-hosts or `millpondctl ls` lists the whole pool"
        ));
    }
    Box::pin(super::lost_instance::warn_if_any(&agent)).await;
    if args.json {
        let items = (instances.iter()).map(|found| OnHost::new(&found.agent, &found.instance));
        return print_json(&items.collect::<Vec<_>>());
    }
    if instances.is_empty() && has_any {
        return Ok(print("no instance matches")?);
    }
    if instances.is_empty() {
        return Ok(print(
            "no instances; create one with `millpondctl instance create`",
        )?);
    }
    let mut columns = [Align::Left; 8];
    columns[3..5].fill(Align::Right);
    let mut table = Table::new(0, &columns);
    let tags = if instances.iter().any(|found| found.instance.spec.tags.is_some()) {
        "TAGS"
    } else {
        ""
    };
    table.row([
        "NAME",
        "STATE",
        "IMAGE",
        "VCPUS",
        "MEMORY",
        "HOST",
        "ADDRESSES",
        tags,
    ]);
    for Located { agent, instance } in &instances {
        let spec = &instance.spec;
        let [image, vcpus, memory] = match instance.state {
            RunState::Unreachable => ["-"; 3].map(str::to_owned),
            _ => [
                spec.image.clone(),
                spec.vcpus.to_string(),
                spec.memory_mib.to_string(),
            ],
        };

        table.row([
            spec.name.clone(),
            show::format_state(instance),
            image,
            vcpus,
            memory,
            agent.host_name().to_owned(),
            show::format_listed_addresses(instance),
            spec.tags().join(","),
        ]);
    }
    Ok(print(&table.to_string())?)
}

async fn wait(located: &Located, until: AwaitedState, waiter: &Waiter) -> Result<Instance, RequestError> {
    match until {
        AwaitedState::Ready => {
            let is_ready = |current: &Instance| {
                current.state == RunState::Running && current.progress == Some(BootProgress::Ready)
            };
            located.wait_until_started(waiter, "boot", is_ready).await
        }
        AwaitedState::Running => {
            let is_running = |current: &Instance| current.state == RunState::Running;
            let current = located.wait_until_started(waiter, "start", is_running).await?;
            state::report_running(&current);
            Ok(current)
        }
        AwaitedState::Stopped => located.wait_until_stopped(waiter).await,
    }
}

async fn print_login(Located { agent, instance }: &Located, is_json: bool) -> Result<(), CommandError> {
    let login = agent.client.console_login(&agent.context, instance.id).await;
    let Some(login) = login.map_err(|err| agent.wrap_error(err))? else {
        let name = &instance.spec.name;
        let message =
            format!("{name} has no console password: its image has its own users, or it has not started yet");
        return Err(refusal(ErrorCode::WrongState, message).into());
    };
    if is_json {
        return print_json(&login);
    }
    Ok(print(&format_login(&login))?)
}

fn format_login(login: &ConsoleLogin) -> String {
    sanitize(&format!("user: {}\npassword: {}", login.user, login.password))
}

async fn reinstall(
    mut located: Located,
    confirmation: ConfirmArgs,
    waiter: &Waiter,
) -> Result<(), RequestError> {
    confirm(
        confirmation,
        &format!("replace {} with a fresh instance", located.name()),
    )?;
    let agent = &located.agent;
    let replaced = (agent.client).reinstall(&agent.context, located.instance.id, Uuid::now_v7());
    let replacement = replaced.await.map_err(|err| agent.wrap_error(err))?;
    // Until the old instance is gone, its name is ambiguous.
    located.wait_until_gone(waiter).await?;
    located.instance = replacement;
    located.wait_until_running(waiter).await.map(drop)
}
