//! The one answer to "how safe is this instance?", for the agents and all clients. Pure, except for
//! [`ObservedHost::query_copies`].
//!
//! [`PoolModel`] holds what protects each instance, and [previews](PoolModel::preview) a planned change.
//! [`forecast`] plays each host's failure through it: which instances would come back, how soon, with how much of their
//! data, whether anyone would be told, and which change would close each gap.

mod backup_proof;
mod capacity;
mod cluster_health;
mod model;
mod observe;
mod observed_host;
mod prediction;
mod report;

pub use model::{ModelInstance, PoolModel};
pub use observed_host::ObservedHost;
pub use prediction::forecast;
pub use report::{
    BackupGap, BackupObstacle, BackupProof, DataLoss, HostRecovery, InstanceRecovery, RecoveryFix,
    RecoveryGap, RecoveryOutcome,
};
