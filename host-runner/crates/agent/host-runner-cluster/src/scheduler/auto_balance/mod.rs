//! Automatic rebalancing and power saving: migrates instances to balance the load, and suspends hosts that
//! are not needed.
//!
//! Both are opt-in and run on the cluster leader, the first host whose agent responds; the desktop app does
//! not need to be open. The leader records a [load history](LoadHistory), asks the planner for a better
//! placement, and passes the plan to the [executor](crate::scheduler::executor). Users can then see each migration with
//! its reason, and undo it.

pub mod address_conflict;
mod memory_relief;
mod power_saving;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::plan_execution::execution_request;
use api::{
    ApiError, ClusterConfig, ErrorCode, ExecutePlan, HostSnapshot, Instance, MergedByField as _,
    PlanExecutionState, PoolAutomation, SetPoolAutomation,
};
use planner::automation::{
    self, EVALUATION_INTERVAL, HostLoad, InstanceLoad, LoadHistory, PowerSavingAction, is_cooling_down,
};
use planner::inventory::{Inventory, Mobility};
use planner::plans::Plan;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::cluster::view::{PoolView, inventory};
use crate::cluster::wake_on_lan;
use crate::host::{HostError, HostInfoCache};
use crate::scheduler::executor::PlanExecutor;
use crate::sys::clock::now;
use crate::sys::periodic::{BackgroundTask, Periodic};

/// Runs automatic rebalancing and power saving, and manages their settings.
#[derive(Debug)]
pub struct AutoBalancer {
    view: Arc<PoolView>,
    executor: Arc<PlanExecutor>,
    host_info: Arc<HostInfoCache>,
}

impl AutoBalancer {
    /// Creates the balancer. It is inactive until [`Self::run`] is called.
    pub fn new(view: &Arc<PoolView>, executor: &Arc<PlanExecutor>, host_info: &Arc<HostInfoCache>) -> Self {
        Self {
            view: Arc::clone(view),
            executor: Arc::clone(executor),
            host_info: Arc::clone(host_info),
        }
    }

    /// Updates the pool's automation settings; omitted fields are unchanged. The change reaches the other
    /// hosts by gossip.
    ///
    /// # Errors
    /// Fails if the virtual IP is invalid or in use, or the settings cannot be persisted.
    pub async fn update_settings(&self, request: &SetPoolAutomation) -> Result<ClusterConfig, ApiError> {
        let internal_error = |error: HostError| ApiError::new(ErrorCode::Internal, error.to_string());
        let address = match request.address.as_deref().map(str::trim) {
            None => None,
            Some("") => Some(None),
            Some(text) => Some(Some(
                address_conflict::validate_virtual_ip(
                    text,
                    &self.host_info.cluster_config().map_err(internal_error)?,
                )
                .await?,
            )),
        };
        let updated = self.host_info.update_cluster_config(|config| {
            let previous = config.upkeep.clone().unwrap_or_default();
            let mut settings = PoolAutomation {
                balance: request.balance.unwrap_or(previous.balance),
                save_power: request.save_power.unwrap_or(previous.save_power),
                address: address.unwrap_or(previous.address),
                fast_failover: request.fast_failover.unwrap_or(previous.fast_failover),
                ..previous.clone()
            };
            if settings == previous {
                return config.clone();
            }

            settings.raise_version();
            settings.record_edit(&previous, self.host_info.person());
            ClusterConfig {
                upkeep: Some(settings),
                ..config.clone()
            }
        });
        updated.map_err(internal_error)
    }

    /// Evaluates the pool periodically until `cancel` is triggered.
    pub fn run(self: Arc<Self>, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut state = AutoBalanceState::default();
            let mut schedule = Periodic::fixed_delay(EVALUATION_INTERVAL, &cancel).delay_first_pass();
            while schedule.next_pass().await {
                cancel.run_until_cancelled(self.evaluate(&mut state)).await;
            }
        })
    }

    async fn evaluate(&self, state: &mut AutoBalanceState) {
        wake_on_lan::reconcile(&self.host_info).await;
        let Ok(pool) = self.host_info.cluster_config() else {
            return;
        };
        let enabled = pool
            .upkeep
            .clone()
            .filter(|settings| settings.balance || settings.save_power)
            .unwrap_or_default();
        if enabled == PoolAutomation::default() || !self.view.is_leader().await {
            *state = AutoBalanceState::default();
            return;
        }
        let (snapshots, now_s) = (self.view.snapshots().await, now().unix_ms().div_euclid(1000));
        state.history.record(&host_loads(&snapshots), now_s);
        if enabled.save_power && self.save_power(&pool, state, &snapshots, now_s).await {
            return;
        }
        if !enabled.balance || has_recent_activity(&snapshots, &self.executor.list(), now_s) {
            return;
        }
        // Planning on the async runtime is acceptable: it takes milliseconds for a small pool.
        if let Some(request) = memory_relief::plan(&automation_inventory(&snapshots), &snapshots, now_s) {
            self.start_plan(request, "relieving a shortage of memory");
        } else if let Some(request) = plan_rebalancing(&snapshots, &state.history, now_s) {
            self.start_plan(request, "rebalancing the load");
        }
    }

    /// Suspends hosts that are not needed, or wakes hosts that are. Returns whether it took action.
    async fn save_power(
        &self,
        pool: &ClusterConfig,
        state: &mut AutoBalanceState,
        snapshots: &[HostSnapshot],
        now_s: i64,
    ) -> bool {
        for snapshot in snapshots {
            state.last_snapshots.insert(snapshot.host.id, snapshot.clone());
        }
        state.last_snapshots.retain(|id, _| pool.member(*id).is_some());
        let is_reachable = |id: Uuid| snapshots.iter().any(|snapshot| snapshot.host.id == id);
        let suspended_members = pool.active_members().filter(|member| member.asleep.is_some());
        let mut suspended = Vec::new();
        for member in suspended_members.filter(|member| !is_reachable(member.machine)) {
            match state.last_snapshots.get(&member.machine) {
                Some(snapshot) => suspended.push(HostSnapshot {
                    instances: Vec::new(),
                    ..snapshot.clone()
                }),
                // The host's capacity is unknown, so wake it once to get a snapshot.
                None => drop(wake_on_lan::wake_host(&self.host_info, member.machine).await),
            }
        }
        match power_saving::next_action(snapshots, &suspended, &state.history, now_s) {
            Some(PowerSavingAction::Wake(hosts)) => {
                for host in hosts {
                    wake_on_lan::wake_host(&self.host_info, host).await;
                }
                true
            }
            Some(PowerSavingAction::Suspend(plan))
                if !has_recent_activity(snapshots, &self.executor.list(), now_s) =>
            {
                let Some(request) = automatic_request(&plan) else {
                    return false;
                };
                self.start_plan(request, "draining and suspending hosts that are not needed");
                true
            }
            _ => false,
        }
    }

    fn start_plan(&self, request: ExecutePlan, description: &str) {
        let migrations = request.steps.iter().map(|step| step.moves.len()).sum::<usize>();
        tracing::info!(migrations, "{description}");
        if let Err(error) = self.executor.execute(Uuid::now_v7(), request) {
            tracing::warn!(%error, "cannot start the automatic plan");
        }
    }
}

/// State retained between evaluations.
#[derive(Debug, Default)]
struct AutoBalanceState {
    history: LoadHistory,
    /// The latest snapshot of each host, by host ID.
    last_snapshots: BTreeMap<Uuid, HostSnapshot>,
}

/// Returns whether any host has an active or recent plan, or any instance is migrating.
fn has_recent_activity(snapshots: &[HostSnapshot], local_plans: &[api::PlanExecution], now_s: i64) -> bool {
    let reported_plans = snapshots.iter().flat_map(|snapshot| &snapshot.plans);
    let mut plans = reported_plans.chain(local_plans);
    let is_migrating = |snapshot: &HostSnapshot| {
        snapshot
            .instances
            .iter()
            .any(|instance| instance.moving.is_some())
    };
    let is_recent = |plan: &api::PlanExecution| {
        // A plan that began while a clock was ahead must not hold back the next one until that date.
        let begun_s = plan.begun_at.unix_ms().div_euclid(1000);
        is_cooling_down(begun_s.min(now_s), begun_s.max(now_s))
    };
    let is_active = |plan: &api::PlanExecution| {
        matches!(
            plan.progress,
            PlanExecutionState::Running | PlanExecutionState::Paused
        )
    };
    plans.any(|plan| is_active(plan) || is_recent(plan)) || snapshots.iter().any(is_migrating)
}

/// Extracts the CPU load from host snapshots.
fn host_loads(snapshots: &[HostSnapshot]) -> Vec<HostLoad> {
    let instance_load = |instance: &Instance| InstanceLoad {
        id: instance.id,
        cpu_threads: instance.usage.as_ref().map(|usage| usage.cpu_percent / 100.0),
    };
    let host_load = |snapshot: &HostSnapshot| HostLoad {
        id: snapshot.host.id,
        cpu_threads: snapshot.usage.cpu_percent / 100.0 * f64::from(snapshot.host.threads),
        instances: snapshot.instances.iter().map(instance_load).collect(),
    };
    snapshots.iter().map(host_load).collect()
}

/// Builds the inventory for automatic plans. A laptop retains the instances that users put on it, but receives
/// no more.
fn automation_inventory(snapshots: &[HostSnapshot]) -> Inventory {
    let mut inventory = inventory(snapshots, |snapshot| !snapshot.host.portable);
    memory_relief::reserve_loans(&mut inventory, snapshots);
    // An instance on the default route's LAN cannot migrate live to another LAN, which only its own host can tell.
    let is_on_default_lan = |instance: &&Instance| instance.spec.lans().any(|lan| lan.network.is_none());
    let instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
    let on_lan: BTreeSet<Uuid> = instances
        .filter(is_on_default_lan)
        .map(|instance| instance.id)
        .collect();
    for instance in &mut inventory.instances {
        if on_lan.contains(&instance.id) {
            instance.needs.mobility = Mobility::Fixed;
        }
    }
    inventory
}

/// Builds the request that executes a plan, marked as automatic.
fn automatic_request(plan: &Plan) -> Option<ExecutePlan> {
    Some(ExecutePlan {
        by_itself: true,
        ..execution_request(plan, Some)?
    })
}

/// Plans live migrations that balance the load. Returns `None` if none is worthwhile.
fn plan_rebalancing(snapshots: &[HostSnapshot], history: &LoadHistory, now_s: i64) -> Option<ExecutePlan> {
    let search = automation::RebalancingSearch::Thorough;
    let plan = automation::plan_rebalancing(automation_inventory(snapshots), history, search, now_s)
        .inspect_err(|error| tracing::warn!(%error, "cannot plan the rebalancing"))
        .ok()??;
    automatic_request(&plan)
}

#[cfg(test)]
pub(crate) mod tests {
    use api::MigrationReason;
    use serde_json::json;

    use super::*;

    /// Builds a running QEMU instance with one vCPU.
    pub fn running_instance(id: u128, cpu_percent: f64) -> Instance {
        let instance = json!({
            "id": Uuid::from_u128(id), "generation": 1, "state": "running", "wanted_running": true,
            "created_at": "2026-01-01T00:00:00Z",
            "engine": {"kind": "qemu", "accelerated": true, "reason": ""}, "ports": [],
            "spec": {"name": format!("web-{id}"), "image": "tiny-linux", "vcpus": 1, "memory_mib": 512},
            "usage": {"cpu_percent": cpu_percent, "memory_mib": 512},
        });
        serde_json::from_value(instance).expect("valid instance JSON")
    }

    /// Builds the snapshot of a host with four CPU threads.
    pub fn host_snapshot(id: u128, cpu_percent: f64, instances: &[Instance]) -> HostSnapshot {
        let snapshot = json!({
            "host": {
                "id": Uuid::from_u128(id), "hostname": format!("machine-{id}"), "os": "Debian", "kernel": "6.1", "arch": "x86_64",
                "cpu_model": "one", "threads": 4, "memory_total_mib": 16384, "memory_offered_mib": 14000,
                "hardware_virtualization": {"available": true, "reason": ""}, "engines": ["qemu"], "network": "pool", "privileged": true,
                "capabilities": [], "agent_version": "0.1.0", "api_version": "1.0",
                "api_revision": api::ApiRevision::CURRENT,
            },
            "usage": {
                "sampled_at": "2026-01-01T00:00:00Z", "cpu_percent": cpu_percent, "memory_used_mib": 1000, "memory_promised_mib": 0,
                "memory_free_mib": 10000, "disk_total_mib": 100_000, "disk_promised_mib": 0, "disk_free_mib": 90_000, "uptime_s": 1000,
            },
            "images": [], "makes": ["tiny-linux"], "instances": instances, "cursor": "0-0",
        });
        serde_json::from_value(snapshot).unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn instance_with_a_lan_nic_is_not_migrated_automatically() {
        let mut instances = [10, 11].map(|id| running_instance(id, 95.0));
        instances[1].spec.networks = serde_json::from_value(json!([{}, {"lan": {}}])).unwrap();
        let planned = automation_inventory(&[host_snapshot(1, 96.0, &instances)]).instances;
        let mobility: Vec<_> = planned.iter().map(|instance| instance.needs.mobility).collect();
        assert_eq!(mobility, [Mobility::Live, Mobility::Fixed]);
    }

    #[test]
    fn instance_that_is_short_of_memory_goes_where_no_loan_is_in_the_way() {
        let host = |id, wanted_mib, is_short| {
            let mut instance = running_instance(10 + id, 5.0);
            instance.spec.memory_mib = api::Mib(12_000);
            instance.spec.hardware_mut().guaranteed_memory_mib = Some(api::Mib(512));
            let wanted_mib = api::Mib(wanted_mib);
            instance.usage.as_mut().unwrap().loan = Some(api::MemoryLoan {
                granted_mib: api::Mib(512),
                wanted_mib,
                is_short,
                lacks_balloon: false,
            });
            let mut snapshot = host_snapshot(id, 5.0, &[instance]);
            (snapshot.host.hardware, snapshot.host.overcommit) =
                (Some(Box::default()), Some(api::Overcommit::default()));
            snapshot
        };
        let destination = |hosts: &[HostSnapshot]| {
            Some(
                memory_relief::plan(&automation_inventory(hosts), hosts, 0)?.steps[0].moves[0]
                    .to
                    .as_u128(),
            )
        };
        let hosts = [host(1, 6000, true), host(2, 9000, false), host(3, 1000, false)];
        assert_eq!(
            [&hosts[..], &hosts[..2], &hosts[1..]].map(destination),
            [Some(3), None, None]
        );
    }

    #[test]
    fn sustained_overload_migrates_instances_to_non_portable_host() {
        let instances: Vec<Instance> = (10..14).map(|id| running_instance(id, 95.0)).collect();
        let mut laptop = host_snapshot(2, 1.0, &[]);
        laptop.host.portable = true;
        let snapshots = [
            host_snapshot(1, 96.0, &instances),
            laptop,
            host_snapshot(3, 2.0, &[]),
        ];
        let mut history = LoadHistory::default();
        for minute in 0..10 {
            history.record(&host_loads(&snapshots), 1_000_000 + minute * 60);
        }
        assert_eq!(
            plan_rebalancing(&snapshots, &history, 1_000_600),
            None,
            "ten minutes of load are not enough"
        );
        for minute in 10..30 {
            history.record(&host_loads(&snapshots), 1_000_000 + minute * 60);
        }
        let request = plan_rebalancing(&snapshots, &history, 1_001_800).expect("a plan");
        assert!(request.by_itself);
        let migrations: Vec<_> = request.steps.iter().flat_map(|step| &step.moves).collect();
        assert!(!migrations.is_empty() && migrations.len() <= 3, "{migrations:#?}");
        for migration in migrations {
            assert_eq!(
                (migration.from, migration.to),
                (Uuid::from_u128(1), Uuid::from_u128(3))
            );
            assert!(matches!(
                migration.why,
                Some(MigrationReason::Even | MigrationReason::Overload)
            ));
        }
    }
}
