//! Migration, replication and manual failover commands for instances.

use api::client::RequestContext;
use api::{
    BatchAction, BatchStepStatus, Instance, MigrationRequest, PromoteReplica, ReplicationConfig,
    ReplicationRequest,
};
use uuid::Uuid;

use crate::app::App;
use crate::contract::{MigrationAction, PoolHost, ReplicationTarget};
use crate::error::AppError;

/// Starts or cancels a migration, or enables or disables replication. `storages` is the user's choice for each disk.
pub(crate) async fn perform(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
    action: MigrationAction,
    storages: Option<Vec<Option<String>>>,
) -> Result<Instance, AppError> {
    let client = app.hosts().client(host)?;
    app.recorder().track_request(instance, context.request_id());
    let result = match action {
        MigrationAction::Migrate {
            to: destination,
            allow_restart,
        } => {
            let request = MigrationRequest {
                machine: app.agent_of_host(destination)?,
                storages: storages.unwrap_or_default(),
                allow_restart,
            };
            client
                .migrate_instance_with_options(context, instance, &request)
                .await
        }
        MigrationAction::CancelMigration => client.cancel_migration(context, instance).await,
        MigrationAction::EnableReplication {
            to: destination,
            every_minutes,
            failover,
        } => {
            let request = ReplicationRequest {
                storages,
                machine: app.agent_of_host(destination)?,
                every_minutes,
                failover,
            };
            client
                .enable_replication_with_options(context, instance, &request)
                .await
        }
        MigrationAction::DisableReplication => client.disable_replication(context, instance).await,
    };
    result.map_err(|err| app.agent_error(host, err))
}

/// Enables the replication of several instances as one batch.
pub(crate) async fn replicate_all(
    app: &App,
    context: &RequestContext,
    batch: Uuid,
    targets: &[ReplicationTarget],
) -> Result<Vec<BatchStepStatus>, AppError> {
    let running = app.batches().begin(batch)?;

    let step = |target: &ReplicationTarget| {
        let instance = target.instance;
        let request = ReplicationConfig {
            machine: app.agent_of_host(target.to)?,
            every_minutes: target.every_minutes,
            failover: target.failover,
        };
        super::step_for(
            app,
            context,
            instance,
            BatchAction::Replicate { instance, request },
        )
    };
    let steps = targets.iter().map(step).collect();
    running.submit_each(app, context, steps).await
}

/// Starts an instance of a failed host from its replica.
pub(crate) async fn promote_replica(
    app: &App,
    context: &RequestContext,
    instance: Uuid,
) -> Result<(), AppError> {
    let replica_host = app.pool().read(|view| {
        let replica = view
            .instance(instance)?
            .instance
            .copy
            .as_ref()?
            .complete_replica()?;
        let holds_replica =
            |host: &&PoolHost| host.info.as_ref().is_some_and(|info| info.id == replica.machine);
        Some(view.hosts().find(holds_replica)?.id)
    });
    let replica_host = replica_host.ok_or(AppError::NoReplica)?;
    let client = app.hosts().client(replica_host)?;
    app.recorder().track_request(instance, context.request_id());
    let request = PromoteReplica::for_failover(true);
    let started = client.promote_replica(context, instance, request).await;
    let started = started.map_err(|err| app.agent_error(replica_host, err))?;
    app.add_created_instance(replica_host, &started).await;
    Ok(())
}
