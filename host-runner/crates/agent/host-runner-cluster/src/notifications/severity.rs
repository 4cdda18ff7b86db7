//! How urgent each problem is. `docs/monitoring.md` describes the levels.

use api::{NotificationSeverity, Problem, UnconfirmedCause};

pub(super) fn severity_of(problem: &Problem) -> NotificationSeverity {
    match problem {
        // Instances are down or about to be, or data is damaged or one failure away from it.
        Problem::Lacks { .. }
        | Problem::DiskAlmostFull { .. }
        | Problem::ArrayDegraded { .. }
        | Problem::DiskFailing { .. }
        | Problem::InstanceIoErrors { .. }
        | Problem::StorageFailover { .. }
        | Problem::FilesystemDamaged { .. }
        | Problem::StorageLost { .. }
        | Problem::CephUnhealthy { is_error: true, .. }
        | Problem::UpsOnBattery { .. }
        | Problem::UpsShutdown { .. }
        | Problem::InstanceFailed { .. }
        | Problem::AppFailing { .. }
        | Problem::InstancesLost { .. }
        | Problem::BackupsDamaged { .. }
        | Problem::BackupLockFailing {
            is_tampered: true, ..
        }
        | Problem::BackupSettingsUnreadable { .. }
        | Problem::RestoreStalled { .. }
        | Problem::RestoreTestFailed { .. }
        | Problem::LedgerDamaged { .. }
        | Problem::MachineSilent { .. }
        | Problem::HaUnavailable { .. } => NotificationSeverity::Critical,

        Problem::DiskFilling { .. }
        | Problem::CephUnhealthy { .. }
        | Problem::MemoryOvercommitted { .. }
        | Problem::MemoryPressure { .. }
        | Problem::MemoryShortage { .. }
        | Problem::RehearsalExpiring { .. }
        | Problem::ShutdownOverdue { .. }
        | Problem::PowerCut { .. }
        | Problem::ImagesNotCopied { .. }
        | Problem::WatchdogUnavailable { .. }
        | Problem::InterfaceHung { .. }
        | Problem::ClusterLinkDown { .. }
        | Problem::ClockSkew { .. }
        | Problem::ClockJumped { .. }
        | Problem::CertificateNotRenewed { .. }
        | Problem::UpsUnreachable { .. }
        | Problem::DuplicateAddress { .. }
        | Problem::AppUpdateFailed { .. }
        | Problem::NamesUnavailable { .. }
        | Problem::BackupsLate { .. }
        | Problem::InstancesNotBackedUp { .. }
        | Problem::BackupsStay { .. }
        | Problem::BackupsNeedEarlierKey { .. }
        | Problem::OffsiteCopyFailing { .. }
        | Problem::OffsiteCopyLate { .. }
        | Problem::BackupLockFailing {
            is_tampered: false, ..
        }
        | Problem::RestoreTestsOverdue { .. }
        | Problem::StateFileDamaged { .. }
        | Problem::RevocationUnconfirmed {
            cause: UnconfirmedCause::NotSaved,
            ..
        }
        | Problem::ChangesOverruled { .. }
        | Problem::DuplicateNames { .. }
        | Problem::DefaultsChanged { .. }
        | Problem::ReplicationFailing { .. }
        | Problem::ReplicationLate { .. }
        | Problem::HaVotersMissing { .. }
        | Problem::HaVoterFailing { .. }
        | Problem::WitnessUnavailable { .. }
        | Problem::Unknown => NotificationSeverity::Warning,

        // A host that should be on and is not has its own problem.
        Problem::RevocationUnconfirmed { .. }
        | Problem::ClockUnset
        | Problem::RestartPending
        | Problem::AgentErrors { .. } => NotificationSeverity::Info,
    }
}
