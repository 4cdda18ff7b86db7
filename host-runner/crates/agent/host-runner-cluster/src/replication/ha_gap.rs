//! Which of the recovery report's gaps raise the alert that HA is unavailable, and how soon.

use std::time::{Duration, Instant};

use api::HaObstacle;
use pool_ops::recovery::{InstanceRecovery, RecoveryGap, RecoveryOutcome};

/// How long another host's outage may keep HA from working before an alert. Longer than its reboot.
const OUTAGE_GRACE: Duration = Duration::from_secs(10 * 60);

/// Why HA would not restart an instance that should run, by the recovery report.
#[derive(Debug, Clone)]
pub struct HaGap {
    gap: RecoveryGap,
    /// Since when it has had this gap or another.
    since: Instant,
}

impl HaGap {
    pub fn after(previous: Option<&Self>, recovery: InstanceRecovery, now: Instant) -> Option<Self> {
        let is_exposed = !recovery.fails_over() && recovery.outcome != RecoveryOutcome::Stopped;
        Some(Self {
            gap: recovery.gap.filter(|_| is_exposed)?,
            since: previous.map_or(now, |previous| previous.since),
        })
    }

    /// The other gaps close by themselves, or raise an alert about the replication.
    pub fn obstacle(&self, now: Instant) -> Option<HaObstacle> {
        let has_lasted = now.duration_since(self.since) >= OUTAGE_GRACE;
        match self.gap {
            RecoveryGap::ReplicaCannotStart { .. } => Some(HaObstacle::ReplicaCannotStart),
            RecoveryGap::ReplicaHostDown if has_lasted => Some(HaObstacle::ReplicaHostDown),
            RecoveryGap::NoQuorum if has_lasted => Some(HaObstacle::QuorumAtRisk),
            _ => None,
        }
    }
}
