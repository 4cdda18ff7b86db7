//! Migration, replication and manual failover commands for instances.

use api::client::RequestContext;
use api::{
    BatchAction, BatchStepStatus, Instance, MigrationRequest, PromoteReplica, ReplicationConfig,
    ReplicationRequest,
};
use futures::future::join_all;
use pool_ops::failover;
use uuid::Uuid;

use crate::app::App;
use crate::contract::{MigrationAction, ReplicationTarget};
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

/// Starts an instance of a failed host from its replica, unless it was stopped.
pub(crate) async fn promote_replica(
    app: &App,
    context: &RequestContext,
    instance: Uuid,
) -> Result<(), AppError> {
    let hosts: Vec<Uuid> = app.pool().read(|view| view.hosts().map(|host| host.id).collect());
    let list = async |host| {
        let client = app.hosts().client(host).ok()?;
        let mut replicas = client.replicas(context).await.ok()?.into_iter();
        Some(((host, client), replicas.find(|replica| replica.id == instance)?))
    };
    let listed = join_all(hosts.into_iter().map(list)).await.into_iter().flatten();
    let failover = failover::plan(listed.collect())
        .pop()
        .ok_or(AppError::NoReplica)?;

    app.recorder().track_request(instance, context.request_id());
    let options = PromoteReplica::for_failover(!failover.replica.is_stopped).into();
    let promoted = failover.run(|(_, client)| client.clone(), context, options).await;
    let ((host, _), started) = promoted.map_err(|((host, _), err)| app.agent_error(*host, err))?;

    app.add_created_instance(*host, &started).await;
    Ok(())
}
