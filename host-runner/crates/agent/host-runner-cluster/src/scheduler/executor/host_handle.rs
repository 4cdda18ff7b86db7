//! One interface to the local host and to remote hosts, for the operations that plan execution needs.

use std::sync::Arc;

use api::client::{Client, ClientError, RequestContext};
use api::{
    ApiError, ErrorCode, Instance, InstanceMigration, MigrateInstance, MigrationRequest, PlannedMigration,
};
use uuid::Uuid;

use crate::replication::ReplicationManager;

/// State of an instance on one host.
pub enum InstanceOnHost {
    /// The host does not have the instance.
    Absent,
    /// The host has the instance and is not migrating it.
    Resident,
    /// The host has the instance and a migration is running or has failed. `None` stands for a cancelled
    /// migration.
    Migrating(Option<InstanceMigration>),
}

impl InstanceOnHost {
    fn from_instance(instance: &Instance) -> Self {
        match &instance.moving {
            None => Self::Resident,
            Some(migration) => Self::Migrating(Some(InstanceMigration::clone(migration))),
        }
    }
}

/// A host that takes part in a plan.
pub enum HostHandle {
    Local(Arc<ReplicationManager>),
    /// Reached over the cluster network.
    Remote(Client),
    /// This host has no cluster network connection to the host, or none yet.
    Unreachable(ApiError),
}

impl HostHandle {
    pub fn new(id: Uuid, replication: &Arc<ReplicationManager>) -> Self {
        if id == replication.host_id() {
            return Self::Local(Arc::clone(replication));
        }
        match replication.client(id) {
            Ok(client) => Self::Remote(client),
            Err(error) => Self::Unreachable(error.to_api()),
        }
    }

    /// Starts a migration from this host.
    pub async fn start_migration(&self, migration: &PlannedMigration) -> Result<(), ApiError> {
        let (instance, plain) = (
            migration.instance,
            MigrateInstance {
                machine: migration.to,
            },
        );
        let request = MigrationRequest {
            allow_restart: migration.allow_restart,
            ..plain.into()
        };
        match self {
            Self::Local(replication) => replication
                .start_migration(instance, request)
                .await
                .map(drop)
                .map_err(|error| error.to_api()),
            Self::Remote(client) => {
                let context = RequestContext::generate();
                let result = match client
                    .migrate_instance_with_options(&context, instance, &request)
                    .await
                {
                    // A rolling update drains agents of 0.4.0, which lack the option and always allow a restart.
                    Err(ClientError::Refused { error, .. })
                        if request.allow_restart && error.code == ErrorCode::MalformedRequest =>
                    {
                        client.migrate_instance(&context, instance, &plain).await
                    }
                    result => result,
                };
                result.map(drop).map_err(Into::into)
            }
            Self::Unreachable(error) => Err(error.clone()),
        }
    }

    pub async fn cancel_migration(&self, instance: Uuid) -> Result<(), ApiError> {
        match self {
            Self::Local(replication) => replication
                .cancel_migration(instance)
                .await
                .map(drop)
                .map_err(|error| error.to_api()),
            Self::Remote(client) => {
                let result = client
                    .cancel_migration(&RequestContext::generate(), instance)
                    .await;
                result.map(drop).map_err(Into::into)
            }
            Self::Unreachable(error) => Err(error.clone()),
        }
    }

    pub async fn locate_instance(&self, instance: Uuid) -> Result<InstanceOnHost, ApiError> {
        match self {
            Self::Local(replication) => {
                let found = replication.instance(instance).await;
                Ok(found
                    .as_ref()
                    .map_or(InstanceOnHost::Absent, InstanceOnHost::from_instance))
            }
            Self::Remote(client) => match client.instance(&RequestContext::generate(), instance).await {
                Ok(found) => Ok(InstanceOnHost::from_instance(&found)),
                Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::InstanceNotFound => {
                    Ok(InstanceOnHost::Absent)
                }
                Err(error) => Err(error.into()),
            },
            Self::Unreachable(error) => Err(error.clone()),
        }
    }

    /// Returns the MAC addresses on which the host accepts Wake-on-LAN.
    pub async fn wake_on_lan_addresses(&self) -> Result<Vec<String>, ApiError> {
        match self {
            Self::Local(replication) => Ok(replication.host_info().current().wakes_on.clone()),
            Self::Remote(client) => {
                let snapshot = client.snapshot(&RequestContext::generate()).await;
                snapshot
                    .map(|snapshot| snapshot.host.wakes_on)
                    .map_err(Into::into)
            }
            Self::Unreachable(error) => Err(error.clone()),
        }
    }

    /// Suspends the host unless an instance is supposed to run on it.
    pub async fn suspend_if_idle(&self) -> Result<(), ApiError> {
        match self {
            Self::Local(replication) => replication.suspend_if_idle().await,
            Self::Remote(client) => {
                let result = client.sleep_if_unused(&RequestContext::generate()).await;
                result.map_err(Into::into)
            }
            Self::Unreachable(error) => Err(error.clone()),
        }
    }
}
