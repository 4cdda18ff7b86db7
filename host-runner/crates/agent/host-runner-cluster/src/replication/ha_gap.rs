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
struct ForecastInputs {
    host: Arc<HostInfo>,
    records: Vec<InstanceRecord>,
    refused_replicas: BTreeSet<Uuid>,
}

/// The forecast for this host's instances, which holds until its inputs change.
#[derive(Debug, Default)]
pub struct LastForecast {
    inputs: Option<ForecastInputs>,
    pub recoveries: Vec<InstanceRecovery>,
}

impl LastForecast {
    /// Stores the present inputs. Returns whether they have changed, so that the forecast must be made anew.
    pub fn update_inputs(
        &mut self,
        host: Arc<HostInfo>,
        records: &[InstanceRecord],
        refused_replicas: BTreeSet<Uuid>,
    ) -> bool {
        let is_current = self.inputs.as_ref().is_some_and(|inputs| {
            inputs.host == host && inputs.records == records && inputs.refused_replicas == refused_replicas
        });
        if is_current {
            return false;
        }

        self.inputs = Some(ForecastInputs {
            host,
            records: records.to_vec(),
            refused_replicas,
        });
        true
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::{facts, record};

    #[test]
    fn forecast_is_made_once_after_each_change_of_an_input() {
        let mut forecast = LastForecast::default();
        let mut expect_one_forecast = |host: &HostInfo,
                                       records: &[InstanceRecord],
                                       refused: &BTreeSet<Uuid>| {
            for is_due in [true, false] {
                let has_changed = forecast.update_inputs(Arc::new(host.clone()), records, refused.clone());
                assert_eq!(has_changed, is_due);
            }
        };

        let mut host = facts();
        let mut records = [record(512, 64)];
        let mut refused = BTreeSet::new();
        expect_one_forecast(&host, &records, &refused);

        host.draining = Some(true);
        expect_one_forecast(&host, &records, &refused);

        records[0].intent.power_on();
        expect_one_forecast(&host, &records, &refused);

        refused.insert(records[0].id);
        expect_one_forecast(&host, &records, &refused);

        expect_one_forecast(&host, &[], &refused);
    }
}
