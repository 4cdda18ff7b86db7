//! The one answer to "how safe is this instance?", for the agents and all clients. Pure, except for
//! [`ObservedHost::query_copies`].
//!
//! Every question goes to a [`PoolModel`], which holds what protects each instance. It [previews](PoolModel::preview) a
//! planned change, and [forecasts](PoolModel::forecast) the failure of each host and storage: which instances would come
//! back, how soon, with how much of their data, whether anyone would be told, and which change would close each gap.
//!
//! An agent's alerts and metrics must not wait for other hosts, so they model [their own](ObservedHost::own) alone.

mod backup_proof;
mod capacity;
mod cluster_health;
mod failover_capacity;
mod model;
mod observe;
mod observed_host;
mod prediction;
mod report;

pub use model::{ModelInstance, PoolModel};
pub use observed_host::ObservedHost;
pub use report::{
    BackupGap, BackupObstacle, BackupProof, DataLoss, Fallback, HostRecovery, InstanceRecovery, KeyGap,
    RecoveryFix, RecoveryGap, RecoveryOutcome, StorageLoss,
};
