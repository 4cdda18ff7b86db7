//! `storage evacuate`.

use api::{EvacuationAction, EvacuationPlan, Task, TaskKind};

use super::client::AgentClient;
use super::table::{Align, Table};
use super::wait::{KnownTasks, Waiter};
use super::{CommandError, print, print_notice, storage_names};
use crate::args::{ConfirmArgs, WaitArgs};

/// Shows the plan, and starts it unless `confirm` is absent.
pub(super) async fn run(
    agent: &AgentClient,
    name: &str,
    confirm: Option<ConfirmArgs>,
    wait: WaitArgs,
) -> Result<(), CommandError> {
    let plan = agent.client.preview_evacuation(&agent.context, name).await;
    let plan = plan.map_err(|err| agent.wrap_error(err))?;
    print(&format_plan(agent, &plan))?;
    if plan.images_mib > api::Mib::ZERO {
        print(&format!("{} of images move to another storage", plan.images_mib))?;
    }
    if !plan.deleted.is_empty() {
        print(&format!(
            "in the recycle bin, and cannot be moved: {}; restore or purge them first",
            plan.deleted.join(", ")
        ))?;
    }

    let Some(confirm) = confirm else { return Ok(()) };
    let storages = plan.storages.join(", ");
    super::output::confirm(confirm, &format!("evacuate {storages}"))?;

    let before = KnownTasks::fetch(agent).await?;
    let started = agent.client.evacuate_storage(&agent.context, name).await;
    started.map_err(|err| agent.wrap_error(err))?;

    let Some(waiter) = Waiter::if_requested(wait) else {
        print_notice(&format!(
            "evacuating {storages}; `millpondctl task list` shows the progress"
        ));
        return Ok(());
    };
    let is_evacuation = |task: &Task| task.kind == TaskKind::StorageEvacuation;
    Box::pin(waiter.new_task(agent, &before, is_evacuation)).await?;
    print_notice(&format!(
        "evacuated {storages}; `millpondctl storage remove` takes it off the host"
    ));
    Ok(())
}

fn format_plan(agent: &AgentClient, plan: &EvacuationPlan) -> String {
    if plan.steps.is_empty() {
        return format!(
            "no instance or replica has a disk on {}",
            plan.storages.join(", ")
        );
    }

    let mut table = Table::new(0, &[Align::Left, Align::Right, Align::Left]);
    table.row(["INSTANCE", "SIZE", "ACTION"]);
    for step in &plan.steps {
        let action = match &step.action {
            EvacuationAction::MoveDisks { storages } => format!("move to {}", storage_names::list(storages)),
            EvacuationAction::Migrate { host } => format!("migrate to {}", agent.name_of(*host)),
            EvacuationAction::MoveReplica { storages } => {
                format!("move its replica to {}", storage_names::list(storages))
            }
            EvacuationAction::MoveDeleted { storages } => {
                format!("move to {}, in the recycle bin", storage_names::list(storages))
            }
            EvacuationAction::Stranded { reason } => format!("stays: {reason}"),
            EvacuationAction::Unknown => "unknown".to_owned(),
        };
        table.row([step.name.clone(), step.size_mib.to_string(), action]);
    }
    table.to_string()
}
