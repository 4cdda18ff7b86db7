//! The reconciler: for each instance one task that makes reality what the ledger says is meant.
//!
//! Level-triggered: a wake-up says "look", never what has changed. The decisions are in [`decide`]; the tasks only see and act.

mod apart;
mod creation;
mod decide;
mod failure;
mod knocking;
mod launching;
mod left_ports;
mod network_fallback;
mod owner;
mod port_forwards;
mod ports;
mod resets;
mod snapshots;
mod stopping;
mod travel;
mod turns;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::net::UnixStream;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::left_ports::LeftPorts;
pub use decide::{
    Decision, GuestSeen, KILL_GRACE, LastLaunch, PRESS_AGAIN, QUIT_GRACE, Seen, Step, StopSoFar, decide,
};

use self::owner::Owner;
pub use self::port_forwards::check_port_change;
pub use self::resets::ResetStreak;
pub use self::stopping::{Stopped, stop};
pub use self::turns::Turns;
use crate::console::ConsoleHub;
use crate::deleted::DeletedInstances;
use crate::downloads::Downloads;
use crate::engines::cgroups::Limits;
use crate::engines::{EngineError, Engines};
use crate::images::ImageStore;
use crate::instance_files::InstanceFiles;
use crate::leases::Permits;
use crate::ledger::Record;
use crate::network::PoolNetwork;
use crate::registry::Registry;
use crate::starts::Starts;

/// How many disks are copied at a time.
pub const COPIES_MAX: usize = 2;

/// How many engines are started at a time. After a reboot all instances want to start at once, and an engine that has to answer in time shares
/// the disk and the processors with the others.
pub const LAUNCHES_MAX: usize = 8;

/// What the tasks act on.
#[derive(Debug)]
pub struct World {
    /// What is meant, and what was seen.
    pub registry: Arc<Registry>,
    /// What says whether an instance may start.
    pub starts: Arc<Starts>,
    /// What runs guests.
    pub engines: Arc<Engines>,
    /// What guests boot from.
    pub images: Arc<ImageStore>,
    /// What fetches images that are not there.
    pub downloads: Arc<Downloads>,
    /// Where instances' files are.
    pub files: InstanceFiles,
    /// Where instances go that are deleted.
    pub deleted: Arc<DeletedInstances>,
    /// The ports that those had.
    pub left_ports: LeftPorts,
    /// Where instances have addresses of the pool's.
    pub network: Arc<PoolNetwork>,
    /// What may run here, where the pool has a say in that.
    pub permits: Arc<Permits>,
    /// What limits guests.
    pub limits: Limits,
    /// This boot of the host.
    pub boot_id: String,
    /// Whether the agent before this one was told to end.
    pub follows_one_that_was_told_to_end: bool,
    /// Whose turn it is to start after a reboot of the machine.
    pub turns: Turns,
    /// A turn for each disk that is copied at a time: more at once would only be slower together.
    pub copies: Semaphore,
    /// The same for instances with disks on other storages.
    pub copies_elsewhere: Semaphore,
    /// A turn for each engine that is started at a time.
    pub launches: Semaphore,
}

/// All instances' tasks.
#[derive(Debug)]
pub struct Reconciler {
    world: Arc<World>,
    tasks: TaskTracker,
    cancel: CancellationToken,
    wake_ups: Mutex<HashMap<Uuid, Arc<Notify>>>,
    consoles: Arc<Consoles>,
}

impl Reconciler {
    /// A reconciler without tasks. They end when `cancel` does, after the pass that they are in; guests stay as they are.
    pub fn new(world: World, cancel: CancellationToken) -> Self {
        Self {
            world: Arc::new(world),
            tasks: TaskTracker::new(),
            cancel,
            wake_ups: Mutex::new(HashMap::new()),
            consoles: Arc::new(Consoles::default()),
        }
    }

    fn wake_ups(&self) -> MutexGuard<'_, HashMap<Uuid, Arc<Notify>>> {
        // The map is whole between any two statements that could panic, so a poisoned lock is still good.
        self.wake_ups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Says that the instance is worth a look, and gives it a task where it has none.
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
            .spawn(async move { Box::pin(this.own(id, wake_up)).await });
    }

    /// Owns the instance until it is gone. Its wake-up may have come between the last look and the end: by somebody who made an
    /// instance with the same id, and who would wait for ever for a task that takes no more looks.
    async fn own(&self, id: Uuid, wake_up: Arc<Notify>) {
        loop {
            let (world, consoles) = (Arc::clone(&self.world), Arc::clone(&self.consoles));
            let owner = Owner::new(id, world, Arc::clone(&wake_up), consoles, self.cancel.clone());
            Box::pin(owner.run()).await;
            self.consoles.remove(id);
            let mut wake_ups = self.wake_ups();
            if self.cancel.is_cancelled() || !was_rung(&wake_up) {
                wake_ups.remove(&id);
                return;
            }
        }
    }

    /// The consoles of live guests.
    pub fn consoles(&self) -> &Consoles {
        &self.consoles
    }

    /// A new connection to the screen of an instance's guest; `None` where there is none.
    pub async fn screen(&self, record: &Record) -> Result<Option<UnixStream>, EngineError> {
        match record.launch.as_ref().filter(|launch| !launch.ended) {
            Some(launch) => self.world.engines.of(launch.engine.kind).screen(record.id).await,
            None => Ok(None),
        }
    }

    /// Returns when every task has ended; `cancel` must have been called.
    pub async fn ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Whether a wake-up came and nobody has heard it yet; hears it.
fn was_rung(wake_up: &Notify) -> bool {
    std::pin::pin!(wake_up.notified()).enable()
}

/// The consoles of live guests, by instance.
#[derive(Debug)]
pub struct Consoles {
    hubs: watch::Sender<HashMap<Uuid, Arc<ConsoleHub>>>,
}

impl Default for Consoles {
    fn default() -> Self {
        Self {
            hubs: watch::Sender::new(HashMap::new()),
        }
    }
}

impl Consoles {
    /// The console of an instance's guest, as soon as there is one. Has no deadline of its own.
    pub async fn wait_for(&self, id: Uuid) -> Option<Arc<ConsoleHub>> {
        let mut hubs = self.hubs.subscribe();
        let found = hubs.wait_for(|hubs| hubs.contains_key(&id)).await.ok()?;
        found.get(&id).cloned()
    }

    fn put(&self, id: Uuid, hub: Arc<ConsoleHub>) {
        self.hubs.send_modify(|hubs| {
            hubs.insert(id, hub);
        });
    }

    fn remove(&self, id: Uuid) {
        self.hubs.send_if_modified(|hubs| hubs.remove(&id).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wake_up_that_rang_while_nobody_listened_is_heard_once() {
        let wake_up = Notify::new();
        assert!(!was_rung(&wake_up));
        wake_up.notify_one();
        assert!(was_rung(&wake_up));
        assert!(!was_rung(&wake_up));
    }
}
