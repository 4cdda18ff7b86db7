//! Commands for the tasks of all hosts. The backend keeps no copy: the UI lists them once and then applies
//! the hosts' events.

use std::cmp::Reverse;

use api::client::RequestContext;
use api::{Task, TaskState};
use uuid::Uuid;

use crate::app::App;
use crate::contract::{ConnectionState, HostOutcome, PlacedTask, TaskAction, TaskList};
use crate::error::AppError;

/// Maximum number of settled tasks in a list. Running tasks and open failures are always included.
const HISTORY_MAX: usize = 5_000;

/// Lists the tasks of all connected hosts. One failing host does not hide the others.
pub(crate) async fn list(app: &App, context: &RequestContext) -> TaskList {
    let connected: Vec<Uuid> = app.pool().read(|view| {
        view.hosts()
            .filter(|host| matches!(host.connection, ConnectionState::Connected { .. }))
            .map(|host| host.id)
            .collect()
    });
    let requests = connected
        .into_iter()
        .map(|host| async move { (host, host_tasks(app, context, host).await) });
    let (mut tasks, mut hosts) = (Vec::new(), Vec::new());
    for (host, result) in futures::future::join_all(requests).await {
        let error = result.as_ref().err().map(AppError::to_api);
        hosts.push(HostOutcome { host, error });
        tasks.extend(result.into_iter().flatten().map(|task| PlacedTask { host, task }));
    }
    tasks.sort_by_key(|placed| Reverse(placed.task.started_at));
    let mut settled = 0;
    tasks.retain(|placed| {
        settled += usize::from(!placed.task.is_open());
        placed.task.is_open() || settled <= HISTORY_MAX
    });
    TaskList { tasks, hosts }
}

async fn host_tasks(app: &App, context: &RequestContext, host: Uuid) -> Result<Vec<Task>, AppError> {
    let client = app.hosts().client(host)?;
    let result = client.tasks(context).await;
    result.map_err(|err| app.agent_error(host, err))
}

/// Cancels, retries or dismisses a task.
pub(crate) async fn control(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    task: Uuid,
    action: TaskAction,
) -> Result<(), AppError> {
    let client = app.hosts().client(host)?;
    let agent_error = |err| app.agent_error(host, err);
    if action == TaskAction::Retry {
        return client.retry_task(context, task).await.map_err(agent_error);
    }
    // One request both cancels and dismisses, and the task may have changed since the user saw it.
    let state = client.task(context, task).await.map_err(agent_error)?.state;
    if (state == TaskState::Running) == (action == TaskAction::Cancel) {
        client.delete_task(context, task).await.map_err(agent_error)?;
    }
    Ok(())
}
