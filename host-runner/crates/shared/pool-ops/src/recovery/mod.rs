//! The recovery report: for each host, which instances would come back if it failed now, how soon, how much
//! data they would lose, and which change would close each gap.

mod backup_proof;
mod capacity;
mod cluster_health;
mod observed_host;
mod prediction;
mod report;

pub use observed_host::ObservedHost;
pub use prediction::forecast;
pub use report::{
    BackupGap, BackupProof, DataLoss, HostRecovery, InstanceRecovery, RecoveryFix, RecoveryGap,
    RecoveryOutcome,
};
