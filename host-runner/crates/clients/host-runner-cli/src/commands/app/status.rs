//! `app list` and `app show`, and the progress of a deployment.

use api::{
    AppContainer, AppStatus, DeploymentReport, DetailValue, ErrorCode, Instance, NameTarget, RunState, Task,
    TaskKind,
};

use crate::args::TimeoutArgs;
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::formatting::{sanitize, wire_name};
use crate::commands::instances::Located;
use crate::commands::output::{OnHost, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::wait::{KnownTasks, Waiter};
use crate::commands::{CommandError, print, print_notice, refusal};
use crate::schedule::describe;

pub(super) fn app_of(instance: &Instance) -> Result<&AppStatus, RequestError> {
    let message = || format!("{} is not an app; see `millpondctl app list`", instance.spec.name);
    instance
        .app
        .as_deref()
        .ok_or_else(|| refusal(ErrorCode::AppFailed, message()))
}

pub(super) async fn list(agent: &AgentClient, is_json: bool) -> Result<(), CommandError> {
    let mut apps = agent.all_instances().await?;
    apps.retain(|found| found.instance.app.is_some());
    if is_json {
        return print_json(
            &apps
                .iter()
                .map(|found| OnHost::new(&found.agent, &found.instance))
                .collect::<Vec<_>>(),
        );
    }
    if apps.is_empty() {
        return Ok(print("no apps; create one with `millpondctl app apply`")?);
    }
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["NAME", "STATE", "HOST", "DEPLOYMENT", "UPDATES"]);
    for Located { agent, instance } in &apps {
        let app = app_of(instance)?;
        let updates = app
            .settings
            .schedule
            .as_ref()
            .map_or_else(|| "manual".to_owned(), describe);
        table.row([
            &instance.spec.name,
            &format_state(instance),
            agent.host_name(),
            summarize(app),
            &updates,
        ]);
    }
    Ok(print(&table.to_string())?)
}

pub(super) async fn show(located: &Located, is_json: bool) -> Result<(), CommandError> {
    let Located { agent, instance } = located;
    let (app, mut containers) = (app_of(instance)?, Vec::new());
    if !is_json {
        let (name, state, host) = (located.name(), format_state(instance), agent.host_name());
        print(&sanitize(&format!(
            "{name} is {state} on {host}; deployment: {}",
            summarize(app)
        )))?;
        if app
            .last_deployment
            .as_ref()
            .is_some_and(|report| report.used_local_images)
        {
            print("the registry could not be used, so the last deployment kept the images that the app had")?;
        }
        if let Some(error) = app
            .last_deployment
            .as_ref()
            .and_then(|report| report.error.as_ref())
        {
            print(&sanitize(&format!("{}\n{}", error.message, guest_output(app))))?;
        }
    }
    if instance.state == RunState::Running {
        let listed = agent.client.app_containers(&agent.context, instance.id).await;
        containers = listed.map_err(|err| agent.wrap_error(err))?;
    }
    if is_json {
        return print_json(&serde_json::json!({ "app": app, "containers": containers }));
    }
    let virtual_ip = agent
        .fetch_pool()
        .await?
        .upkeep
        .as_ref()
        .and_then(|settings| settings.address);
    let address = |port: &u16| {
        let forward = instance.ports.iter().find(|forward| forward.guest == *port)?;
        Some(match virtual_ip.zip(forward.pool) {
            Some((address, port)) => format!("{address}:{port}"),
            None => format!(
                "{}:{}",
                if forward.open {
                    agent.host_name()
                } else {
                    "127.0.0.1"
                },
                forward.host
            ),
        })
    };
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["SERVICE", "STATE", "HEALTH", "IMAGE", "ADDRESSES"]);
    for AppContainer {
        service,
        state,
        health,
        image,
        ports,
        ..
    } in &containers
    {
        let addresses = ports.iter().filter_map(address).collect::<Vec<_>>().join(", ");
        table.row([
            service,
            state,
            health.as_deref().unwrap_or("-"),
            image,
            &addresses,
        ]);
    }
    if !containers.is_empty() {
        print(&table.to_string())?;
    }

    show_names(located, &containers).await
}

/// Prints the app's names. Without one, warns of the ports that its own links would get wrong.
async fn show_names(
    Located { agent, instance }: &Located,
    containers: &[AppContainer],
) -> Result<(), CommandError> {
    // A viewer may not list the names.
    let names = agent
        .client
        .domain(&agent.context)
        .await
        .map(|domain| domain.names)
        .unwrap_or_default();
    let own: Vec<_> = names
        .iter()
        .filter(|name| matches!(name.target, NameTarget::Instance { id, .. } if id == instance.id))
        .collect();
    for name in &own {
        print(&sanitize(&format!("open it at {}", name.url)))?;

        if let NameTarget::Instance { port, .. } = name.target
            && !name.answers
            && containers
                .iter()
                .all(|container| !container.ports.contains(&port))
        {
            let (label, app) = (&name.name, &instance.spec.name);
            print_notice(&sanitize(&format!(
                "warning: nothing answers on its port {port}; `millpondctl name publish {label} --instance {app} --port PORT` moves it"
            )));
        }
    }

    for forward in instance
        .ports
        .iter()
        .filter(|forward| forward.open && own.is_empty())
    {
        let reached_at = forward.pool.unwrap_or(forward.host);
        if reached_at != forward.guest {
            let port = forward.guest;
            print_notice(&format!(
                "warning: port {port} was taken, so it is reached as {reached_at}; links that the app writes may be wrong"
            ));
        }
    }
    Ok(())
}

/// Waits for the deployment that has started since `known`, and shows its result.
pub(super) async fn follow_deployment(
    Located { agent, instance }: Located,
    known: &KnownTasks,
    limit: TimeoutArgs,
) -> Result<(), CommandError> {
    let is_deployment =
        |task: &Task| task.kind == TaskKind::AppDeployment && task.target.instance == Some(instance.id);
    let result = Waiter::new(limit.timeout)
        .new_task(&agent, known, is_deployment)
        .await;
    let instance = agent.client.instance(&agent.context, instance.id).await;
    let output = instance
        .iter()
        .filter_map(|instance| instance.app.as_deref())
        .map(guest_output)
        .next();
    if let Some(output) = output.filter(|output| !output.is_empty()) {
        print_notice(&format!("the guest's last output:\n{output}"));
    }
    result?;
    let instance = instance.map_err(|err| agent.wrap_error(err))?;
    show(&Located { agent, instance }, false).await
}

/// Returns the instance's state, with what is wrong in the app.
fn format_state(instance: &Instance) -> String {
    let faults = instance.app.iter().flat_map(|app| &app.faults);
    match faults.map(ToString::to_string).collect::<Vec<_>>().as_slice() {
        [] => wire_name(instance.state),
        faults => format!("degraded ({})", faults.join(", ")),
    }
}

fn guest_output(app: &AppStatus) -> &str {
    let report = app.last_deployment.as_ref().filter(|_| !app.is_deploying);
    match report.and_then(|report| report.error.as_ref()?.details.get("app_log")) {
        Some(DetailValue::Text(text)) => text,
        _ => "",
    }
}

fn summarize(app: &AppStatus) -> &'static str {
    match &app.last_deployment {
        _ if app.is_deploying => "in progress",
        Some(DeploymentReport {
            rolled_back_to: Some(_),
            ..
        }) => "rolled back",
        Some(DeploymentReport {
            error: Some(error), ..
        }) if error.code == ErrorCode::Cancelled => "cancelled",
        Some(DeploymentReport { error: Some(_), .. }) => "failed",
        Some(DeploymentReport {
            was_up_to_date: true, ..
        }) => "up to date",
        Some(_) => "succeeded",
        None => "none",
    }
}
