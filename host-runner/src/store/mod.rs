//! The pool's store: an etcd on some of its linked machines. What all of them have to agree on lies there.
//!
//! ```text
//! STATE/store/lock     the process of this machine's etcd, while it lives
//!             log      what it says
//!             N/       its folder for the Nth store of the pool, with its certificates
//! ```
//!
//! The machines know each other there by certificates that each has made itself, as agents do on their links: etcd trusts them one by one.
//!
//! A machine that is gone for good is [replaced](members) by another one, while the rest goes on. One whose data is lost or damaged gets it from the
//! others again.

mod error;
mod gateway;
mod members;
mod server;
mod version;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{PoolIdentity, PoolMember, PoolStore};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::error::StoreError;
pub use self::gateway::{Condition, Contents, Gateway, Write};
pub use self::members::successor;
pub use self::version::check_installed_etcd;

use self::gateway::Keeper;
use self::members::{next_change, rejoined, removal, replaced};
use self::server::{Order, Standing};
use crate::host::PresentFacts;
use crate::links::{Links, StoreKeys};
use crate::network::Range;

/// The folder in the state directory.
const FOLDER: &str = "store";
/// How often it is looked whether etcd is as it should be.
const LOOK: Duration = Duration::from_secs(2);
/// How far apart two machines have their etcd start anew, where another machine is to use it: all at once would take the store away.
const APART: Duration = Duration::from_secs(15);
/// How often in a row etcd ends by itself here, while the others work, before its data is taken for damaged.
const FAILURES: u32 = 3;
/// After how many more that is tried again, some ten minutes: it was something else then.
const FAILURES_AGAIN: u32 = 300;

/// How long etcd runs on once the pool is to have no store: by then all have heard of that.
const OTHERS_HEAR: Duration = Duration::from_secs(10);

/// How the store stands, as far as this machine can tell.
#[derive(Debug, Clone)]
pub enum Standings {
    /// Nobody has looked yet, or something stands in the way.
    Unknown(Option<String>),
    /// The pool has none.
    None,
    /// There is a way to it.
    There(Arc<Gateway>),
}

/// The store, and this machine's part of it.
#[derive(Debug)]
pub struct Store {
    folder: PathBuf,
    facts: Arc<PresentFacts>,
    links: Arc<Links>,
    standing: Mutex<Standings>,
    /// Since when this machine's etcd was told something else than it should be, or when it was started last.
    since: Mutex<Option<Instant>>,
    trouble: Mutex<Option<String>>,
    /// Since when the pool is to have none.
    ended: Mutex<Option<Instant>>,
    /// The generation whose machines etcd itself knows.
    settled: AtomicU32,
    /// How often in a row etcd has ended by itself here while the others worked.
    failures: AtomicU32,
    /// Whether this machine's etcd has turned out to be older than the others allow.
    is_too_old: AtomicBool,
    /// Whether this host's etcd was found to be at least the minimum version.
    is_supported: AtomicBool,
    wake: Notify,
}

impl Store {
    /// That of the agent with this state directory. Begins nothing.
    pub fn new(state_dir: &Path, links: &Arc<Links>) -> Self {
        Self {
            folder: state_dir.join(FOLDER),
            facts: Arc::clone(links.facts()),
            links: Arc::clone(links),
            standing: Mutex::new(Standings::Unknown(None)),
            since: Mutex::default(),
            trouble: Mutex::default(),
            ended: Mutex::default(),
            settled: AtomicU32::new(0),
            failures: AtomicU32::new(0),
            is_too_old: AtomicBool::new(false),
            is_supported: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    fn standing(&self) -> MutexGuard<'_, Standings> {
        self.standing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How it stands.
    pub fn now(&self) -> Standings {
        self.standing().clone()
    }

    /// Has these machines keep it, or nobody.
    ///
    /// # Errors
    /// They are too few, or one is not linked.
    pub fn change(&self, machines: Vec<Uuid>) -> Result<PoolIdentity, StoreError> {
        let pool = self.facts.pool()?;
        for machine in &machines {
            keeper(&pool, *machine)?;
        }
        let given = machines.iter().collect::<BTreeSet<_>>().len();
        if given != machines.len() || !matches!(given, 0 | 3 | 5 | 7) {
            return Err(StoreError::Count { given });
        }
        // Two stores, each with most of its machines, would both decide.
        let is_kept = |store: &PoolStore| !store.machines.is_empty() && store.machines != machines;
        if given > 0 && pool.store.as_ref().is_some_and(is_kept) {
            return Err(StoreError::KeptByOthers);
        }
        let pool = self.change_store(|before| {
            if before.machines == machines {
                return before.clone();
            }
            PoolStore {
                generation: before.generation.saturating_add(1),
                machines,
                ..PoolStore::default()
            }
        })?;
        self.wake.notify_one();
        Ok(pool)
    }

    fn change_store(&self, change: impl FnOnce(&PoolStore) -> PoolStore) -> Result<PoolIdentity, StoreError> {
        let changed = self.facts.change_pool(|known| {
            let before = known.store.clone().unwrap_or_default();
            let store = change(&before);
            if store == before {
                return known.clone();
            }
            PoolIdentity {
                store: Some(store),
                ..known.clone()
            }
        });
        Ok(changed?)
    }

    /// Has one machine keep it in the place of another that is gone.
    ///
    /// # Errors
    /// The new one is not linked.
    pub fn replace(&self, lost: Uuid, by: Uuid) -> Result<(), StoreError> {
        keeper(&self.facts.pool()?, by)?;
        self.change_store(|before| replaced(before, lost, by))?;
        self.wake.notify_one();
        Ok(())
    }

    /// Has etcd itself know who keeps it, where that has changed since it began: one step each time, as each needs the word of most of its machines.
    ///
    /// # Errors
    /// It does not answer, or is not ready for the next step.
    pub async fn settle_members(&self) -> Result<(), StoreError> {
        let pool = self.facts.pool()?;
        let changed = pool.store.as_ref().filter(|store| store.since.is_some());
        let (Some(store), Standings::There(gateway)) = (changed, self.now()) else {
            return Ok(());
        };
        if self.settled.load(Ordering::Relaxed) == store.generation {
            return Ok(());
        }
        let wanted: Result<Vec<Keeper>, StoreError> = (store.machines.iter())
            .map(|machine| keeper(&pool, *machine))
            .collect();
        if let Some(change) = next_change(&wanted?, &gateway.members().await?) {
            return gateway.change_members(&change).await;
        }
        self.settled.store(store.generation, Ordering::Relaxed);
        Ok(())
    }

    /// Keeps this machine's part up, until `cancel`. It outlives the agent.
    pub async fn keep_up(self: Arc<Self>, cancel: CancellationToken) {
        loop {
            let looked = tokio::select! {
                () = cancel.cancelled() => return,
                looked = self.look() => looked,
            };
            let standing = looked.unwrap_or_else(|error| Standings::Unknown(Some(error.to_api().message)));
            if let Standings::Unknown(Some(trouble)) = &standing {
                tracing::debug!(trouble, "the pool's store is not there yet");
            }
            *self.standing() = standing;
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.wake.notified() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    fn ended(&self) -> MutexGuard<'_, Option<Instant>> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn look(&self) -> Result<Standings, StoreError> {
        let (here, pool) = (self.facts.now().id, self.facts.pool()?);
        let wanted = pool.store.as_ref().filter(|store| !store.machines.is_empty());
        let Some(wanted) = wanted else {
            self.is_too_old.store(false, Ordering::Relaxed);
            self.is_supported.store(false, Ordering::Relaxed);
            *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = None;
            let since = *self.ended().get_or_insert_with(Instant::now);
            // Whoever has not heard yet that it ends would take itself for cut off, and end its instances.
            let is_missed = pool.present().count() > 1 && since.elapsed() < OTHERS_HEAR;
            if !is_missed {
                server::remove(&self.folder).await?;
            }
            return Ok(Standings::None);
        };
        *self.ended() = None;
        let own = pool
            .member(here)
            .map_or_else(String::new, |member| member.name.clone());
        let keys = (self.links.store_keys()).ok_or_else(|| StoreError::NotLinked { machine: own.clone() })?;
        // One that has left the pool is missed by nobody, as long as most of the others are there.
        let known = wanted
            .machines
            .iter()
            .filter_map(|machine| keeper(&pool, *machine).ok());
        let keepers: Vec<Keeper> = known.collect();
        let is_whole = keepers.len() == wanted.machines.len();
        if !wanted.machines.contains(&here) {
            *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = None;
            server::remove(&self.folder).await?;
        } else if is_whole {
            // Whatever is wrong with it here, the others may answer.
            let kept = async {
                self.require_supported_etcd(&own).await?;
                let is_new =
                    wanted.joined.contains(&here) && !server::has_begun(&self.folder, wanted.began());
                let joins = if is_new {
                    self.members_to_join(&keys, &keepers).await?
                } else {
                    Vec::new()
                };
                let order = Order {
                    generation: wanted.began(),
                    pool: pool.id.to_string(),
                    keys: &keys,
                    keepers: &keepers,
                    joins,
                    users: pool.present().filter_map(certificate).collect(),
                };
                self.keep(&order).await
            };
            *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = match kept.await {
                Ok(trouble) => trouble,
                Err(error) => Some(error.to_api().message),
            };
        }
        self.way(&keys, keepers)
    }

    /// Installs etcd and refuses a version that cannot work, before this host founds or joins the store.
    async fn require_supported_etcd(&self, host: &str) -> Result<(), StoreError> {
        if self.is_supported.load(Ordering::Relaxed) {
            return Ok(());
        }
        server::install().await?;
        let checked = check_installed_etcd(host).await;
        self.is_supported.store(checked.is_ok(), Ordering::Relaxed);
        self.is_too_old.store(checked.is_err(), Ordering::Relaxed);
        checked
    }

    /// Those with whom this machine is to keep it, once they know of it.
    async fn members_to_join(&self, keys: &StoreKeys, keepers: &[Keeper]) -> Result<Vec<String>, StoreError> {
        let gateway = Gateway::new(keys, keepers.to_vec())?;
        let versions = version::installed().await.zip(gateway.version().await?);
        let behind = versions.filter(|(own, spoken)| own < spoken);
        self.is_too_old.store(behind.is_some(), Ordering::Relaxed);
        if let Some((own, spoken)) = behind {
            return Err(StoreError::TooOld { own, spoken });
        }
        let members = gateway.members().await?;
        let own = keepers.iter().find(|keeper| keeper.address == keys.address);
        own.and_then(|own| members::to_join(own, &members))
            .ok_or(StoreError::NotTakenIn)
    }

    /// Whether this machine can only use it, and not keep it.
    pub fn is_client_only(&self) -> bool {
        self.is_too_old.load(Ordering::Relaxed)
    }

    /// Has this machine leave the store and join it anew, where its etcd ends again and again. Returns whether it has left.
    ///
    /// Its data goes only once most of the others have agreed, and these have all that it had.
    async fn rejoin(&self, order: &Order<'_>) -> Result<bool, StoreError> {
        let own = (order.keepers.iter()).find(|keeper| keeper.address == order.keys.address);
        let (Some(own), Standings::There(gateway)) = (own, self.now()) else {
            return Ok(false);
        };
        if gateway.exchange(&[], &[]).await.is_err() {
            return Ok(false);
        }
        let failures = self.failures.load(Ordering::Relaxed).wrapping_add(1);
        let is_due = failures % FAILURES_AGAIN == FAILURES;
        if is_due {
            tracing::warn!(
                said = server::last_words(&self.folder),
                "etcd does not start; this machine gets the pool's store from the others again"
            );
            if let Some(change) = removal(own, &gateway.members().await?) {
                gateway.change_members(&change).await?;
            }
            self.change_store(|before| rejoined(before, self.facts.now().id))?;
            server::remove(&self.folder).await?;
        }
        self.failures.store(failures, Ordering::Relaxed);
        Ok(is_due)
    }

    /// What is wrong with this machine's part of it.
    pub fn trouble(&self) -> Option<String> {
        self.trouble
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Sees to it that etcd works here as it should, and says what is wrong with it.
    async fn keep(&self, order: &Order<'_>) -> Result<Option<String>, StoreError> {
        match server::standing(&self.folder, order) {
            Standing::Right => {
                *self.since() = None;
                self.failures.store(0, Ordering::Relaxed);
                return Ok(None);
            }
            Standing::Outdated => {
                let since = *self.since().get_or_insert_with(Instant::now);
                let place = (order.keepers.iter()).position(|keeper| keeper.address == order.keys.address);
                let turn = u32::try_from(place.unwrap_or_default()).unwrap_or_default();
                if since.elapsed() < APART * turn {
                    return Ok(None);
                }
            }
            Standing::Off => {}
        }
        // One that was started by the look before has ended by itself.
        let before = self.since().replace(Instant::now());
        let has_ended = before.is_some_and(|at| at.elapsed() < LOOK * 3);
        let said = has_ended.then(|| format!("etcd ends by itself: {}", server::last_words(&self.folder)));
        if has_ended && self.rejoin(order).await? {
            return Ok(said);
        }
        tracing::info!(folder = %self.folder.display(), "etcd starts");
        server::start(&self.folder, order).await?;
        Ok(said)
    }

    fn since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The way there; the one that there is where it leads to the same machines, with the same keys.
    fn way(&self, keys: &StoreKeys, keepers: Vec<Keeper>) -> Result<Standings, StoreError> {
        if let Standings::There(gateway) = &*self.standing()
            && gateway.is_for(keys, &keepers)
        {
            return Ok(Standings::There(Arc::clone(gateway)));
        }
        Ok(Standings::There(Arc::new(Gateway::new(keys, keepers)?)))
    }
}

fn certificate(member: &PoolMember) -> Option<Vec<u8>> {
    let text = member.link.as_ref()?.store_certificate.as_ref()?;
    let der = STANDARD.decode(text).ok()?;
    // etcd would not start with one that is none.
    let is_sequence = der.starts_with(&[0x30, 0x82]) && der.len() > 4;
    let length = der.get(2..4).map_or(0, |bytes| {
        bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    });
    (is_sequence && length + 4 == der.len()).then_some(der)
}

/// A machine as one that keeps the store.
fn keeper(pool: &PoolIdentity, machine: Uuid) -> Result<Keeper, StoreError> {
    let member = pool.member(machine);
    let not_linked = || StoreError::NotLinked {
        machine: member.map_or_else(|| "a machine".to_owned(), |member| member.name.clone()),
    };
    Ok(Keeper {
        number: member.ok_or_else(not_linked)?.number,
        address: Range::of(pool, machine).ok_or_else(not_linked)?.on_link(),
        certificate: member.and_then(certificate).ok_or_else(not_linked)?,
    })
}
