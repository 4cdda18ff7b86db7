//! `instance migrate` and `instance cancel-migration`.

use api::{Instance, MigrationRequest, PoolChange, RunState, Task, TaskKind};
use pool_ops::drain::fetch_backup_target_hosts;

use crate::args::{CommonArgs, InstanceArgs, InstanceMigrateArgs};
use crate::commands::client::AgentClient;
use crate::commands::instances::{Located, locate};
use crate::commands::protection::Announcement;
use crate::commands::wait::{KnownTasks, Waiter};
use crate::commands::{CommandError, error_chain, print_notice};

pub(super) async fn start(common: &CommonArgs, args: InstanceMigrateArgs) -> Result<(), CommandError> {
    let Located { agent, instance } = locate(common, &args.instance).await?;
    let destination = agent.find_host(&args.to)?;
    let (name, host) = (instance.spec.name.clone(), destination.host_name().to_owned());
    if destination.host_id() == agent.host_id() {
        print_notice(&format!("instance {name} is already on {host}"));
        return Ok(());
    }

    Box::pin(announce_lost_backups(&instance, &destination)).await;

    let before = KnownTasks::fetch(&agent).await?;
    let request = MigrationRequest {
        machine: destination.host_id(),
        storages: args
            .disk_storages
            .by_index(instance.spec.disks.len(), args.storage.as_deref()),
        allow_restart: args.allow_restart,
    };
    let started = (agent.client).migrate_instance_with_options(&agent.context, instance.id, &request);
    started.await.map_err(|err| agent.wrap_error(err))?;
    let Some(waiter) = Waiter::if_requested(args.wait) else {
        print_notice(&format!(
            "migrating {name} to {host}; `millpondctl task list` shows the progress"
        ));
        return Ok(());
    };
    let is_migration =
        |task: &Task| task.kind == TaskKind::Migration && task.target.instance == Some(instance.id);
    waiter.new_task(&agent, &before, is_migration).await?;
    // The next command must find the instance on its new host only.
    let departed = Located { agent, instance };
    departed.wait_until_gone(&waiter).await?;
    let (agent, instance) = (destination, departed.instance);
    let is_settled = |current: &Instance| !current.wanted_running || current.state == RunState::Running;
    let arrived = Located { agent, instance };
    arrived.wait_until(&waiter, "start", is_settled).await?;
    print_notice(&format!("migrated {name} to {host}"));
    Ok(())
}

/// Warns of what an instance loses on a host that stores a job's backups, because the job leaves it out there.
async fn announce_lost_backups(instance: &Instance, destination: &AgentClient) {
    let entry = destination.entry_host();
    let targets = fetch_backup_target_hosts(&entry.client, &entry.context).await;
    if !targets.contains(&destination.host_id()) {
        return;
    }

    let change = PoolChange {
        destinations: [(instance.id, destination.host_id())].into(),
        ..PoolChange::default()
    };
    if let Err(error) = Announcement::print(&entry, &change).await {
        print_notice(&format!(
            "warning: cannot tell what the migration costs: {}",
            error_chain(&error)
        ));
    }
}

pub(super) async fn cancel(common: &CommonArgs, args: &InstanceArgs) -> Result<(), CommandError> {
    let Located { agent, instance } = locate(common, args).await?;
    let cancelled = agent.client.cancel_migration(&agent.context, instance.id).await;
    cancelled.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!(
        "instance {} stays on {}",
        instance.spec.name,
        agent.host_name()
    ));
    Ok(())
}
