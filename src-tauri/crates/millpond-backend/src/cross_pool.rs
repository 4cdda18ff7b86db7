//! The commands that read or change more than one pool: capacity, placement and moving an instance.

use api::client::RequestContext;
use api::{Placement, Task};
use uuid::Uuid;

use crate::app::App;
use crate::contract::{
    ConnectionState, HostAddress, InstanceRequest, PoolMoveTarget, PoolPlacement, PoolPlacementHost,
    PoolSummary,
};
use crate::error::AppError;
use crate::instances;

/// Lists all pools with their capacity.
pub(crate) fn list(app: &App) -> Vec<PoolSummary> {
    app.pools().all().iter().map(|pool| summarize(pool)).collect()
}

fn summarize(app: &App) -> PoolSummary {
    let mut summary = PoolSummary {
        id: app.pool_id(),
        name: app.pools().name(app.pool_id()),
        ..PoolSummary::default()
    };
    app.pool().read(|view| {
        summary.instances = u32::try_from(view.instance_count()).unwrap_or(u32::MAX);
        for host in view.hosts() {
            summary.hosts += 1;
            if !matches!(host.connection, ConnectionState::Connected { .. }) {
                continue;
            }
            summary.connected_hosts += 1;
            // An ingress gateway runs no instances.
            let info = host.info.as_ref().filter(|info| info.door.is_none());
            let Some((info, usage)) = info.zip(host.usage.as_ref()) else {
                continue;
            };
            summary.threads = summary.threads.saturating_add(info.threads);
            for (sum, amount) in [
                (&mut summary.memory_allocated_mib, usage.memory_promised_mib),
                (&mut summary.memory_free_mib, usage.memory_free_mib),
                (&mut summary.disk_allocated_mib, usage.disk_promised_mib),
                (&mut summary.disk_free_mib, usage.disk_free_mib),
            ] {
                *sum = sum.saturating_add(amount);
            }
        }
    });
    summary
}

/// Evaluates the hosts of every other pool for an instance, as it would arrive there: without its placement rules,
/// and with its disks on the default storage. A moving instance brings its image.
pub(crate) async fn place(
    app: &App,
    mut request: InstanceRequest,
    is_move: bool,
) -> Result<Vec<PoolPlacement>, AppError> {
    request.spec.placement = Placement::default();
    for disk in &mut request.spec.disks {
        disk.storage = None;
    }
    let mut placements = Vec::new();
    for other in app
        .pools()
        .all()
        .iter()
        .filter(|other| other.pool_id() != app.pool_id())
    {
        let preview = instances::preview(other, &request, is_move.then_some(app)).await?;
        let hosts = other.pool().read(|view| {
            let hosts = view.hosts().map(|host| PoolPlacementHost {
                id: host.id,
                name: host.name.clone(),
                has_ssh: host.address != HostAddress::Local,
            });
            hosts.collect()
        });
        placements.push(PoolPlacement {
            pool: other.pool_id(),
            name: app.pools().name(other.pool_id()),
            preview,
            hosts,
        });
    }
    Ok(placements)
}

/// Starts moving an instance to another pool. The two agents finish the move without the app.
pub(crate) async fn start_move(
    app: &App,
    context: &RequestContext,
    (host, instance): (Uuid, Uuid),
    target: &PoolMoveTarget,
) -> Result<Task, AppError> {
    let destination = match app.pools().get(target.pool)?.hosts().ssh_access(target.host) {
        Err(AppError::CannotRemoveLocalHost) => return Err(AppError::MoveToThisComputer),
        access => access?.ssh,
    };
    let client = app.hosts().client(host)?;
    let current = client.instance(context, instance).await;
    let current = current.map_err(|err| app.agent_error(host, err))?;
    app.recorder().track_request(instance, context.request_id());
    let started = ssh_client::move_to_pool(
        &client,
        context,
        &current,
        &destination,
        target.address.as_deref(),
    );
    Box::pin(started).await.map_err(AppError::PoolMove)
}
