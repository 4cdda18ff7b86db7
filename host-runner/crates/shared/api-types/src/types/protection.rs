//! What protects each instance, and what a change to the pool would take away.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use super::backup_job::BackupDestination;

/// A change to the pool. Body of `POST /v1/protection/preview`; an empty one previews the pool as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct PoolChange {
    /// The new host of each instance that migrates or fails over, by instance ID.
    #[ts(as = "Option<BTreeMap<Uuid, Uuid>>", optional)]
    pub destinations: BTreeMap<Uuid, Uuid>,
    /// ID of a host that leaves the pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub removed_host: Option<Uuid>,
    /// ID of the host that takes over its replicas and backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub successor: Option<Uuid>,
    /// The new targets of backup jobs, by job ID.
    #[ts(as = "Option<BTreeMap<Uuid, BackupDestination>>", optional)]
    pub job_targets: BTreeMap<Uuid, BackupDestination>,
    /// ID of a host that is switched off afterwards, and stays in the pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub offline_host: Option<Uuid>,
    /// Whether a drain first moves that host's replicas to the other hosts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub moves_replicas: bool,
}

/// Something that an instance can lose, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum Safeguard {
    /// It is on a host of the pool.
    Host,
    /// It has backups that the pool can reach.
    RestorePoints,
    /// A job, or its host's own settings, back it up.
    ScheduledBackups,
    /// Those backups are copied to a second target.
    OffsiteCopy,
    /// It replicates to a host of the pool that responds.
    Replica,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What protects an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceProtection {
    /// Instance ID.
    pub id: Uuid,
    /// Instance name.
    pub name: String,
    /// Whether only its backups are left.
    pub is_deleted: bool,
    /// What it has.
    pub safeguards: Vec<Safeguard>,
    /// Number of its restore points.
    pub restore_points: u32,
    /// Time of the newest one.
    pub last_backup_at: Option<Timestamp>,
}

/// Something that a change takes from an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ProtectionLoss {
    /// Instance ID.
    pub id: Uuid,
    /// Instance name.
    pub name: String,
    /// What it loses. Of its restore points, it may lose only some.
    pub safeguard: Safeguard,
    /// Number of restore points that it loses.
    pub restore_points: u32,
    /// Time of the newest backup that remains.
    pub last_backup_at: Option<Timestamp>,
}

/// Response of `POST /v1/protection/preview`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ProtectionPreview {
    /// The protection of each instance after the change, except those without data of their own.
    pub instances: Vec<InstanceProtection>,
    /// What the change takes away, the gravest first.
    pub losses: Vec<ProtectionLoss>,
    /// What the instances on other hosts also lack for as long as the `offline_host` is off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ProtectionLoss>>", optional)]
    #[schema(required = false)]
    pub during_outage: Vec<ProtectionLoss>,
    /// The images that only the removed host has, and that cannot be downloaded again. They block its removal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub last_images: Vec<String>,
}

impl ProtectionPreview {
    /// Compares the protection before a change with that after it.
    pub fn new(before: &[InstanceProtection], after: Vec<InstanceProtection>) -> Self {
        Self {
            losses: compare(before, &after),
            instances: after,
            during_outage: Vec::new(),
            last_images: Vec::new(),
        }
    }

    /// Returns the losses that this preview did not announce, given the `actual` protection after the change.
    pub fn unannounced_losses(&self, actual: &[InstanceProtection]) -> Vec<ProtectionLoss> {
        let mut losses = compare(&self.instances, actual);
        // Pruning goes on during a change, but never takes an instance's last backup.
        losses.retain(|loss| loss.safeguard != Safeguard::RestorePoints || loss.last_backup_at.is_none());
        losses
    }
}

/// An instance that only one side has was created or deleted in the meantime, and has lost nothing.
fn compare(before: &[InstanceProtection], after: &[InstanceProtection]) -> Vec<ProtectionLoss> {
    let before: BTreeMap<Uuid, &InstanceProtection> = before.iter().map(|old| (old.id, old)).collect();
    let mut losses = Vec::new();

    for new in after {
        let Some(old) = before.get(&new.id) else { continue };
        let restore_points = old.restore_points.saturating_sub(new.restore_points);
        let has_host = new.safeguards.contains(&Safeguard::Host);

        let is_lost = |safeguard: &Safeguard| match safeguard {
            Safeguard::Host => !has_host && !new.is_deleted,
            Safeguard::RestorePoints => restore_points > 0,
            // The rest goes without saying for an instance that is lost itself.
            _ => has_host && !new.safeguards.contains(safeguard),
        };
        losses.extend(
            old.safeguards
                .iter()
                .copied()
                .filter(is_lost)
                .map(|safeguard| ProtectionLoss {
                    id: new.id,
                    name: new.name.clone(),
                    safeguard,
                    restore_points,
                    last_backup_at: new.last_backup_at,
                }),
        );
    }

    losses.sort_by(|left, right| (left.safeguard, &left.name).cmp(&(right.safeguard, &right.name)));
    losses
}

impl fmt::Display for ProtectionLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name, restore_points, ..
        } = self;
        let remaining = match self.last_backup_at {
            Some(at) => format!("its last backup in the pool is from {:.0}", at.0),
            None => "the pool has no backup of it then".to_owned(),
        };

        match self.safeguard {
            Safeguard::Host => write!(f, "{name} is lost with the host; {remaining}"),
            Safeguard::RestorePoints => write!(
                f,
                "{name} loses {restore_points} of its backups, which only that host has; {remaining}"
            ),
            Safeguard::ScheduledBackups => write!(f, "{name} is no longer backed up"),
            Safeguard::OffsiteCopy => write!(f, "{name} loses the off-site copy of its backups"),
            Safeguard::Replica => write!(f, "{name} loses its replica"),
            Safeguard::Unknown => write!(f, "{name} loses some of its protection"),
        }
    }
}
