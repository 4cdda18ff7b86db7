//! Which of the recovery report's gaps raise the alert that HA is unavailable, and how soon.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{HaObstacle, HostInfo};
use pool_ops::recovery::{InstanceRecovery, RecoveryGap, RecoveryOutcome};
use uuid::Uuid;

use crate::state::db::InstanceRecord;

/// How long another host's outage may keep HA from working before an alert. Longer than its reboot.
const OUTAGE_GRACE: Duration = Duration::from_secs(10 * 60);

/// All that this host's gaps depend on. Time only changes how much data a failure would cost.
#[derive(Debug)]
pub struct ForecastInputs {
    pub host: Arc<HostInfo>,
    pub records: Vec<InstanceRecord>,
    pub refused_replicas: BTreeSet<Uuid>,
}

/// The forecast for this host's instances, which holds until its inputs change.
#[derive(Debug, Default)]
pub struct LastForecast {
    pub inputs: Option<ForecastInputs>,
    pub recoveries: Vec<InstanceRecovery>,
}

/// Why HA would not restart an instance that should run, by the recovery report.
#[derive(Debug, Clone)]
pub struct HaGap {
    gap: RecoveryGap,
    /// Since when it has had this gap or another.
    since: Instant,
}

impl HaGap {
    pub fn after(previous: Option<&Self>, recovery: &InstanceRecovery, now: Instant) -> Option<Self> {
        let is_exposed = !recovery.fails_over() && recovery.outcome != RecoveryOutcome::Stopped;
        Some(Self {
            gap: recovery.gap.clone().filter(|_| is_exposed)?,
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
