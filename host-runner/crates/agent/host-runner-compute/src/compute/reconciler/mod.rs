//! The instance reconciler: one worker task per instance drives its observed state towards the desired state
//! in the instance database.
//!
//! Reconciliation is level-triggered: a wake-up only requests another pass and does not say what changed. All
//! decisions are made by the pure [`decide`] function; the workers observe and act.

mod boot_order;
mod compaction;
mod container;
mod container_run;
mod creation;
mod decide;
mod decision;
mod disk_move;
mod disk_steps;
mod elastic;
mod failure;
mod guest_network;
mod hardware;
mod image_download;
mod io_readings;
mod launch;
mod migration;
mod migration_blocker;
mod orphan;
mod passthrough;
mod port_forwards;
mod ports;
mod power_cut;
mod rbd_access;
mod readiness_probe;
mod released_ports;
mod reset_backoff;
mod restore;
mod stop;
mod worker;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{HypervisorChoice, InstanceUsage, Mib};
use tokio::net::UnixStream;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::released_ports::ReleasedPorts;
pub use decide::{
    KILL_TIMEOUT, LastLaunch, ObservedState, OverduePolicy, POWER_BUTTON_INTERVAL, QUIT_TIMEOUT,
    StopProgress, decide,
};

pub use self::boot_order::BootOrder;
pub use self::container::LAST_LOG_FILE;
pub use self::io_readings::{IoReading, IoReadings};
pub use self::port_forwards::check_port_change;
pub use self::power_cut::write_marker as write_power_cut_marker;
pub use self::reset_backoff::ResetStreak;
pub use self::stop::{StopOutcome, stop_guest};
use self::worker::InstanceWorker;
use crate::compute::fencing::LeaseManager;
use crate::compute::lending::{Enforcement, HostMemory, MemoryLender};
use crate::compute::recycle_bin::RecycleBin;
use crate::compute::start_checks::AdmissionController;
use crate::hypervisor::cgroups::{CgroupLimits, CgroupManager};
use crate::hypervisor::console::ConsoleHub;
use crate::hypervisor::guest_agent::GuestAgent;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::hypervisor::{HypervisorError, Hypervisors, describe};
use crate::images::ImageStore;
use crate::images::downloads::DownloadManager;
use crate::network::PoolNetwork;
use crate::state::db::InstanceRecord;
use crate::state::registry::{InstanceRecords, InstanceRegistry};
use crate::state::tasks::TaskLog;
pub use decision::{ObservedGuest, ReconcileDecision, ReconcileStep};

/// Maximum number of disks that are copied concurrently.
pub const MAX_CONCURRENT_DISK_COPIES: usize = 2;

/// Maximum number of hypervisors that start concurrently. After a host reboot all instances start together,
/// and each hypervisor must respond in time while competing for disk and CPU.
pub const MAX_CONCURRENT_LAUNCHES: usize = 8;

/// Dependencies shared by all instance workers.
#[derive(Debug)]
pub struct ReconcilerContext {
    /// Desired and last observed state of all instances.
    pub registry: Arc<InstanceRegistry>,
    /// Admission checks for starting an instance.
    pub start_checks: Arc<AdmissionController>,
    pub hypervisors: Arc<Hypervisors>,
    pub images: Arc<ImageStore>,
    /// Fetches missing images.
    pub downloads: Arc<DownloadManager>,
    /// The instances' state and runtime directories.
    pub files: InstanceFiles,
    pub recycle_bin: Arc<RecycleBin>,
    pub task_log: Arc<TaskLog>,
    /// Port forwards of recently deleted instances.
    pub released_ports: ReleasedPorts,
    /// The guests' I/O counters, for the metrics history.
    pub io_readings: IoReadings,
    pub lender: MemoryLender,
    pub network: Arc<PoolNetwork>,
    /// Permission from the cluster to run HA-protected instances on this host.
    pub permits: Arc<LeaseManager>,
    /// The cgroup limits applied to guests.
    pub limits: CgroupManager,
    /// Identifies the current boot of the host.
    pub boot_id: String,
    /// Whether the previous agent was asked to terminate, as opposed to crashing or being killed.
    pub previous_exit_was_requested: bool,
    /// Start order after a host reboot.
    pub boot_order: BootOrder,
    /// Limits concurrent disk copies; more in parallel would lower the total throughput.
    pub local_copy_slots: Semaphore,
    /// The same limit, counted separately for disks in storage pools.
    pub storage_copy_slots: Semaphore,
    /// Limits concurrent hypervisor launches.
    pub launch_slots: Semaphore,
}

impl ReconcilerContext {
    /// Returns the cgroup limits for the instance's guest with this much memory.
    fn guest_limits(
        &self,
        record: &InstanceRecord,
        hypervisor: Option<&HypervisorChoice>,
        memory: Mib,
    ) -> CgroupLimits {
        let overhead = hypervisor.map_or(Mib::ZERO, |choice| {
            (describe(choice.kind).memory_overhead)(choice.accelerated)
        });
        // Any disk can move to Ceph while the guest runs.
        let ceph_disks = record.spec.disks.len() * usize::from(self.files.storages().has_ceph());
        CgroupLimits::new(record.spec.vcpus, memory, overhead).with_ceph_disks(ceph_disks)
    }

    fn running_limits(&self, record: &InstanceRecord, memory: Mib) -> CgroupLimits {
        self.guest_limits(
            record,
            record.launch.as_ref().map(|launch| &launch.hypervisor),
            memory,
        )
    }

    /// Confines a borrower. Its worker cannot do that, because a throttled hypervisor may keep it waiting.
    fn enforce(&self, record: &InstanceRecord, measures: Enforcement) {
        let Some(pid) = record.runtime.pid else { return };
        self.limits
            .find(record.id, Some(pid))
            .throttle_above(self.running_limits(record, measures.ceiling));
        let score = if measures.exceeds_guarantee { "1000" } else { "0" };
        let _may_have_exited = std::fs::write(format!("/proc/{pid}/oom_score_adj"), score);
    }
}

/// Spawns and tracks the instance workers.
#[derive(Debug)]
pub struct Reconciler {
    context: Arc<ReconcilerContext>,
    tasks: TaskTracker,
    cancel: CancellationToken,
    wake_ups: Mutex<HashMap<Uuid, Arc<Notify>>>,
    consoles: Arc<Consoles>,
}

impl Reconciler {
    /// Creates a reconciler with no workers. When `cancel` fires, each worker finishes its current pass and
    /// exits; guests keep running.
    pub fn new(context: ReconcilerContext, cancel: CancellationToken) -> Self {
        Self {
            context: Arc::new(context),
            tasks: TaskTracker::new(),
            cancel,
            wake_ups: Mutex::new(HashMap::new()),
            consoles: Arc::new(Consoles::default()),
        }
    }

    fn wake_ups(&self) -> MutexGuard<'_, HashMap<Uuid, Arc<Notify>>> {
        // A panic cannot leave the map inconsistent, so a poisoned lock is safe to use.
        self.wake_ups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn boot_order(&self) -> &BootOrder {
        &self.context.boot_order
    }

    /// Requests a pass for the instance, spawning its worker if necessary.
    pub fn wake(self: &Arc<Self>, id: Uuid) {
        let mut wake_ups = self.wake_ups();
        if let Some(wake_up) = wake_ups.get(&id) {
            wake_up.notify_one();
            return;
        }
        if self.cancel.is_cancelled() {
            return;
        }
        let wake_up = Arc::new(Notify::new());
        wake_ups.insert(id, Arc::clone(&wake_up));
        let this = Arc::clone(self);
        self.tasks
            .spawn(async move { Box::pin(this.supervise(id, wake_up)).await });
    }

    /// Runs the instance's worker until the instance is removed.
    ///
    /// An instance with the same id may be created between the worker's last pass and its exit. To avoid
    /// missing that wake-up, the worker is restarted if one is pending.
    async fn supervise(&self, id: Uuid, wake_up: Arc<Notify>) {
        loop {
            let (context, consoles) = (Arc::clone(&self.context), Arc::clone(&self.consoles));
            let worker =
                InstanceWorker::new(id, context, Arc::clone(&wake_up), consoles, self.cancel.clone());
            Box::pin(worker.run()).await;
            self.consoles.remove(id);
            let mut wake_ups = self.wake_ups();
            if self.cancel.is_cancelled() || !take_pending_wake_up(&wake_up) {
                wake_ups.remove(&id);
                return;
            }
        }
    }

    /// Divides the spare memory anew, and adds the result to the guests' usage samples.
    pub(super) async fn lend_memory(self: &Arc<Self>, samples: &mut [(Uuid, InstanceUsage)]) {
        let context = Arc::clone(&self.context);
        let host = HostMemory::measure(&context.start_checks.facts.current());
        let lend = |records: &InstanceRecords| -> Vec<_> {
            let decided = context
                .lender
                .lend(records, samples, host, std::time::Instant::now());
            decided
                .into_iter()
                .filter_map(|measures| Some((records.get(&measures.id)?.clone(), measures)))
                .collect()
        };
        let (borrowers, this) = (context.registry.read(lend).await, Arc::clone(self));
        let enforced = tokio::task::spawn_blocking(move || {
            for (record, measures) in borrowers {
                context.enforce(&record, measures);
                this.wake(record.id);
            }
        });
        if let Err(error) = enforced.await {
            tracing::warn!(%error, "cannot enforce the memory grants");
        }
    }

    /// Returns the serial consoles of the running guests.
    pub fn consoles(&self) -> &Consoles {
        &self.consoles
    }

    /// Returns the latest I/O counters of an instance's guest, if it is running.
    pub fn io_reading(&self, id: Uuid) -> Option<IoReading> {
        self.context.io_readings.get(id)
    }

    /// Opens a connection to the guest's display, or returns `None` if it has none.
    pub async fn screen(&self, record: &InstanceRecord) -> Result<Option<UnixStream>, HypervisorError> {
        match record.launch.as_ref().filter(|launch| !launch.ended) {
            Some(launch) => {
                self.context
                    .hypervisors
                    .get(launch.hypervisor.kind)
                    .connect_vnc(record.id)
                    .await
            }
            None => Ok(None),
        }
    }

    /// Returns the client for the agent in a running guest, or `None` if the guest has no channel for one.
    pub fn guest_agent(&self, record: &InstanceRecord) -> Option<GuestAgent> {
        let launch = record.launch.as_ref().filter(|launch| !launch.ended)?;
        let hypervisor = self.context.hypervisors.get(launch.hypervisor.kind);
        if record.spec.is_container() {
            hypervisor.container_init(record.id)
        } else {
            hypervisor.guest_agent(record.id)
        }
    }

    /// Waits for all workers to exit. The cancellation token must have fired.
    pub async fn join(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Consumes a pending wake-up and returns whether there was one.
fn take_pending_wake_up(wake_up: &Notify) -> bool {
    std::pin::pin!(wake_up.notified()).enable()
}

/// Serial consoles of the running guests, by instance id.
#[derive(Debug)]
pub struct Consoles {
    by_instance: watch::Sender<HashMap<Uuid, Arc<ConsoleHub>>>,
}

impl Default for Consoles {
    fn default() -> Self {
        Self {
            by_instance: watch::Sender::new(HashMap::new()),
        }
    }
}

impl Consoles {
    /// Waits until the instance has a console. The caller must apply its own timeout.
    pub async fn wait_for(&self, id: Uuid) -> Option<Arc<ConsoleHub>> {
        let mut by_instance = self.by_instance.subscribe();
        let current = by_instance
            .wait_for(|by_instance| by_instance.contains_key(&id))
            .await
            .ok()?;
        current.get(&id).cloned()
    }

    fn insert(&self, id: Uuid, hub: Arc<ConsoleHub>) {
        self.by_instance.send_modify(|by_instance| {
            by_instance.insert(id, hub);
        });
    }

    fn remove(&self, id: Uuid) {
        self.by_instance
            .send_if_modified(|by_instance| by_instance.remove(&id).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_wake_up_is_consumed_once() {
        let wake_up = Notify::new();
        assert!(!take_pending_wake_up(&wake_up));
        wake_up.notify_one();
        assert!(take_pending_wake_up(&wake_up));
        assert!(!take_pending_wake_up(&wake_up));
    }
}
