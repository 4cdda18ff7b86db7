//! Power saving: translates host snapshots into the input of the planner's decision. Performs no I/O.

use std::collections::BTreeSet;

use api::HostSnapshot;
use api::plan_execution::must_stay_awake;
use planner::automation::{LoadHistory, PowerSavingAction, plan_power_saving};
use planner::inventory::HostState;
use uuid::Uuid;

use super::automation_inventory;

/// Decides the next action, if any. `suspended` holds the last snapshots of the suspended hosts.
pub fn next_action(
    snapshots: &[HostSnapshot],
    suspended: &[HostSnapshot],
    history: &LoadHistory,
    now_s: i64,
) -> Option<PowerSavingAction> {
    let all: Vec<HostSnapshot> = snapshots.iter().chain(suspended).cloned().collect();
    let mut inventory = automation_inventory(&all);
    let is_suspended = |host: &Uuid| suspended.iter().any(|snapshot| snapshot.host.id == *host);
    for host in inventory
        .machines
        .iter_mut()
        .filter(|host| is_suspended(&host.id))
    {
        host.state = HostState::Asleep;
    }
    plan_power_saving(inventory, history, &hosts_required_awake(snapshots), now_s)
        .inspect_err(|error| tracing::warn!(%error, "cannot plan which hosts to suspend"))
        .ok()?
}

/// Returns the hosts that must stay awake regardless of their load.
fn hosts_required_awake(snapshots: &[HostSnapshot]) -> BTreeSet<Uuid> {
    let replica_hosts = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
    let replica_hosts: BTreeSet<Uuid> = replica_hosts
        .filter_map(|instance| instance.copy.as_deref())
        .flat_map(|replication| {
            replication
                .previous
                .map(|previous| previous.machine)
                .into_iter()
                .chain([replication.machine])
        })
        .collect();
    let is_required = |snapshot: &HostSnapshot| {
        must_stay_awake(&snapshot.host) || replica_hosts.contains(&snapshot.host.id)
    };
    let awake = snapshots.iter().filter(|snapshot| is_required(snapshot));
    awake.map(|snapshot| snapshot.host.id).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::{host_snapshot, running_instance};
    use super::super::{automatic_request, host_loads};
    use super::*;

    /// Builds a host that supports Wake-on-LAN.
    fn wakeable_host(id: u128, cpu_percent: f64, instances: &[api::Instance]) -> HostSnapshot {
        let mut snapshot = host_snapshot(id, cpu_percent, instances);
        snapshot.host.wakes_on = vec!["52:54:00:12:34:56".to_owned()];
        snapshot
    }

    fn steady_history(all: &[HostSnapshot]) -> LoadHistory {
        let mut history = LoadHistory::default();
        for minute in 0..30 {
            history.record(&host_loads(all), 1_000_000 + minute * 60);
        }
        history
    }

    const NOW_S: i64 = 1_001_800;

    #[test]
    fn idle_host_is_suspended_and_woken_under_load() {
        let idle = [
            wakeable_host(1, 5.0, &[running_instance(10, 10.0)]),
            wakeable_host(2, 5.0, &[running_instance(11, 10.0)]),
        ];
        let Some(PowerSavingAction::Suspend(plan)) = next_action(&idle, &[], &steady_history(&idle), NOW_S)
        else {
            panic!("expected a plan that suspends one host");
        };
        let request = automatic_request(&plan).expect("an executable plan");
        assert!(request.by_itself);
        assert_eq!(request.sleep.len(), 1);
        assert_eq!(request.steps[0].moves[0].from, request.sleep[0]);

        let instances: Vec<_> = (10..14).map(|id| running_instance(id, 98.0)).collect();
        let busy = [wakeable_host(1, 99.0, &instances)];
        let suspended = [wakeable_host(2, 0.0, &[])];
        let woken = next_action(&busy, &suspended, &steady_history(&busy), NOW_S);
        assert_eq!(woken, Some(PowerSavingAction::Wake(vec![Uuid::from_u128(2)])));
    }

    #[test]
    fn replica_host_stays_awake() {
        let mut first = wakeable_host(1, 5.0, &[running_instance(10, 10.0)]);
        let second = host_snapshot(2, 5.0, &[running_instance(11, 10.0)]);
        // The second host cannot be woken, and the first stores the replica.
        first.instances[0].copy = Some(Box::new(api::InstanceReplication {
            storages: Vec::new(),
            machine: Uuid::from_u128(1),
            every_minutes: 15,
            sync: None,
            failover: false,
            is_guarded: false,
            taken_at: None,
            percent: None,
            previous: None,
            problem: None,
        }));
        let all = [first, second];
        assert_eq!(next_action(&all, &[], &steady_history(&all), NOW_S), None);
    }
}
