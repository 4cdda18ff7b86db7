//! What this machine is, kept up to date while the agent runs: people rename machines, install what was missing, and give memory away.

use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use api::{
    ApiError, ErrorCode, EventBody, Health, HostDoor, HostFacts, HostFailover, HostLinks, HostPoolAddress,
    Notifications, PoolIdentity, PoolMember, ServiceState,
};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::{HostError, HostProbe, pool};
use crate::events::EventLog;
use crate::images::ImageStore;

/// How often it is looked at what costs nothing to look at.
const GLANCE: Duration = Duration::from_secs(3);
/// How many glances there are for one look at everything, which asks other programs.
const GLANCES: u32 = 20;

/// The machine's facts, as they were last seen.
#[derive(Debug)]
pub struct PresentFacts {
    probe: HostProbe,
    images: Arc<ImageStore>,
    events: Arc<EventLog>,
    latest: RwLock<Arc<HostFacts>>,
    /// One word about the pool is taken at a time.
    pool_turn: Mutex<()>,
}

/// Why the machine does not take what it is told of a pool.
#[derive(Debug, thiserror::Error)]
pub enum TakePoolError {
    /// It is no pool, or the machine stays in the one that it is in.
    #[error("{0}")]
    Refused(ApiError),
    /// A file is in the way.
    #[error(transparent)]
    Host(#[from] HostError),
}

impl PresentFacts {
    /// Looks at everything.
    ///
    /// # Errors
    /// See [`HostProbe::facts`].
    pub async fn begin(
        probe: HostProbe,
        images: Arc<ImageStore>,
        events: Arc<EventLog>,
    ) -> Result<Self, HostError> {
        let first = probe.facts(&images).await?;
        Ok(Self {
            probe,
            images,
            events,
            latest: RwLock::new(Arc::new(first)),
            pool_turn: Mutex::default(),
        })
    }

    /// What was last seen.
    pub fn now(&self) -> Arc<HostFacts> {
        Arc::clone(&self.latest.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Has the machine take new instances, or none, and tells everybody.
    ///
    /// # Errors
    /// Where it cannot be written down.
    pub fn set_draining(&self, draining: bool) -> Result<Arc<HostFacts>, HostError> {
        self.probe.set_draining(draining)?;
        self.note(self.probe.glance(&self.now())?);
        Ok(self.now())
    }

    /// What the machine knows of its pool.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn pool(&self) -> Result<PoolIdentity, HostError> {
        self.probe.pool(&self.now())
    }

    /// Takes what somebody tells of a pool, and answers what the machine knows from now on. Everybody hears of it.
    ///
    /// # Errors
    /// Refused where the machine is in another pool with others; or it cannot be read or written.
    pub fn take_pool(&self, told: &PoolIdentity) -> Result<PoolIdentity, TakePoolError> {
        let _turn = self.pool_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.now();
        let known = self.probe.pool(&now)?;
        if now.door.is_some() && told.id != known.id {
            let error = ApiError::new(
                ErrorCode::WrongState,
                "this machine is a door, and no member of a pool",
            );
            return Err(TakePoolError::Refused(error.with("action", "join")));
        }
        let taken = pool::take(&known, told, now.id).map_err(TakePoolError::Refused)?;
        // One that hears that it has left is a pool of its own again: only so can another take it in.
        let taken = if taken.member(now.id).is_some() {
            taken
        } else {
            pool::alone(now.id, &now.hostname)
        };
        if taken != known {
            self.probe.set_pool(&taken)?;
            self.note(self.probe.glance(&now)?);
        }
        Ok(taken)
    }

    /// Changes what the pool knows of this machine, and answers what it knows from now on. Everybody hears of it. One that has left its pool stays
    /// as it is.
    ///
    /// # Errors
    /// It cannot be read or written.
    pub fn change_member(&self, change: impl FnOnce(&mut PoolMember)) -> Result<PoolIdentity, HostError> {
        let here = self.now().id;
        self.change_pool(|known| {
            let Some(before) = known.member(here) else {
                return known.clone();
            };
            let mut member = before.clone();
            change(&mut member);
            if member == *before {
                return known.clone();
            }
            member.generation = member.generation.saturating_add(1);
            known.changed(member)
        })
    }

    /// Changes what all machines are to know of the pool, and answers what this one knows from now on. Everybody hears of it.
    ///
    /// # Errors
    /// It cannot be read or written.
    pub fn change_pool(
        &self,
        change: impl FnOnce(&PoolIdentity) -> PoolIdentity,
    ) -> Result<PoolIdentity, HostError> {
        let _turn = self.pool_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.now();
        let known = self.probe.pool(&now)?;
        let changed = change(&known);
        if changed != known {
            self.probe.set_pool(&changed)?;
            self.note(self.probe.glance(&now)?);
        }
        Ok(changed)
    }

    /// Sees to it that the pool knows this machine's addresses: no instance on another one is to reach them.
    fn tell_addresses(&self) -> Result<(), HostError> {
        let addresses = self.now().addresses.clone();
        self.change_member(|member| member.addresses = addresses)
            .map(drop)
    }

    /// Shows how the machine is linked, and tells everybody where that has changed.
    pub fn show_links(&self, links: Option<HostLinks>) {
        self.show(|latest| HostFacts {
            links,
            ..latest.clone()
        });
    }

    /// Shows how the pool's failover stands, and tells everybody where that has changed.
    pub fn show_failover(&self, failover: Option<HostFailover>) {
        self.show(|latest| HostFacts {
            failover,
            ..latest.clone()
        });
    }

    /// Shows how the pool's services are, and tells everybody where that has changed.
    pub fn show_services(&self, services: Vec<ServiceState>) {
        self.show(|latest| HostFacts {
            services,
            ..latest.clone()
        });
    }

    /// Shows the machine's part in keeping the pool's address, and tells everybody where that has changed.
    pub fn show_pool_address(&self, pool_address: Option<HostPoolAddress>) {
        self.show(|latest| HostFacts {
            pool_address,
            ..latest.clone()
        });
    }

    /// Shows how the machine is a door, and tells everybody where that has changed.
    pub fn show_door(&self, door: Option<HostDoor>) {
        self.show(|latest| HostFacts {
            door,
            ..latest.clone()
        });
    }

    /// Has the machine be a pool of its own, as one that nobody has added anywhere.
    ///
    /// # Errors
    /// It cannot be read or written.
    pub fn leave_pool(&self) -> Result<(), HostError> {
        let _turn = self.pool_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.now();
        if !self.probe.pool(&now)?.is_alone(now.id) {
            self.probe.set_pool(&pool::alone(now.id, &now.hostname))?;
            self.note(self.probe.glance(&now)?);
        }
        Ok(())
    }

    /// Shows how the machine is, and tells everybody where that has changed.
    pub fn show_health(&self, health: Health) {
        self.show(|latest| HostFacts {
            health: Some(health),
            ..latest.clone()
        });
    }

    /// Shows who is told of it.
    pub fn show_notifications(&self, notifications: Notifications) {
        self.show(|latest| HostFacts {
            health: Some(Health {
                notifications,
                ..latest.health.clone().unwrap_or_default()
            }),
            ..latest.clone()
        });
    }

    /// Shows what was seen of the machine itself. How it is and how it is linked was looked at by others.
    fn note(&self, seen: HostFacts) {
        self.show(|latest| HostFacts {
            health: latest.health.clone(),
            links: latest.links.clone(),
            failover: latest.failover.clone(),
            services: latest.services.clone(),
            door: latest.door.clone(),
            pool_address: latest.pool_address.clone(),
            ..seen
        });
    }

    fn show(&self, change: impl FnOnce(&HostFacts) -> HostFacts) {
        let mut latest = self.latest.write().unwrap_or_else(PoisonError::into_inner);
        let seen = change(&latest);
        if **latest == seen {
            return;
        }
        *latest = Arc::new(seen.clone());
        // Under the lock: events tell in the order in which things have changed.
        self.events.publish(&EventBody::HostChanged { host: seen });
    }

    /// Looks again and again until `cancel`.
    pub async fn keep_up(self: Arc<Self>, cancel: CancellationToken) {
        let mut ticks = tokio::time::interval(GLANCE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut glances = 0;
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                _ = ticks.tick() => {}
            }
            glances = (glances + 1) % GLANCES;
            let seen = if glances == 0 {
                self.probe.facts(&self.images).await
            } else {
                self.probe.glance(&self.now())
            };
            match seen {
                Ok(seen) => {
                    self.note(seen);
                    if let Err(error) = self.tell_addresses() {
                        tracing::warn!(
                            error = &error as &dyn std::error::Error,
                            "the pool does not know this machine's addresses"
                        );
                    }
                }
                Err(error) => tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "the machine cannot be looked at"
                ),
            }
        }
    }
}
