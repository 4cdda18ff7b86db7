//! The forecast in the terms of the planner's N+1 check.

use api::Timestamp;
use planner::placement::{RecoveryStatus, StrandedInstance, UnrecoverableHost};

use super::model::PoolModel;
use super::report::{HostRecovery, InstanceRecovery, RecoveryGap};

const OTHER_HOSTS_MAX: usize = 20;

impl PoolModel<'_> {
    /// Returns whether the hosts of the replicas could start them, whichever host failed.
    pub fn failover_capacity(&self, now: Timestamp) -> RecoveryStatus {
        let report = self.forecast(now).into_iter();
        let mut failures = report.filter_map(|failure| self.stranded_by(failure));
        let Some((first, stranded)) = failures.next() else {
            return RecoveryStatus::Recoverable;
        };

        let others: Vec<UnrecoverableHost> = failures.map(|(host, _)| host).collect();
        RecoveryStatus::Stranding {
            failure: first.machine,
            name: first.name,
            stranded,
            failures: u32::try_from(others.len() + 1).unwrap_or(u32::MAX),
            also: others.into_iter().take(OTHER_HOSTS_MAX).collect(),
        }
    }

    fn stranded_by(&self, failure: HostRecovery) -> Option<(UnrecoverableHost, Vec<StrandedInstance>)> {
        let if_refused = |recovery: InstanceRecovery| match recovery.gap? {
            RecoveryGap::ReplicaCannotStart { host, refusal } => Some(StrandedInstance {
                instance: recovery.instance,
                name: self.instances.get(&recovery.instance)?.name.clone(),
                nearest: refusal.is_some().then_some(host),
                refusals: refusal.into_iter().collect(),
            }),
            _ => None,
        };
        let stranded: Vec<_> = failure.instances.into_iter().filter_map(if_refused).collect();

        let failed = self.hosts.iter().find(|host| host.id == failure.host)?;
        let host = UnrecoverableHost {
            machine: failed.id,
            name: failed.info.hostname.clone(),
            stranded: u32::try_from(stranded.len()).unwrap_or(u32::MAX),
        };
        (!stranded.is_empty()).then_some((host, stranded))
    }
}
