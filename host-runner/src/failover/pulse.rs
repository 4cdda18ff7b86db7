//! The beat by which the pool knows that this machine is there, and the leases that rest on it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Failover;
use super::rules::{BEAT, LEASE, Sight};
use super::seen::{CLIENT, Guarded, Owner, Seen, beat_key, epoch_key, instance_key};
use crate::leases::clock;
use crate::store::{Condition, Gateway, Standings, StoreError, Write};

/// How soon the next one follows where something is wrong, or has just changed.
const SOON: Duration = Duration::from_millis(500);

/// What came of the last beat.
#[derive(Debug, Clone)]
pub enum Pulse {
    /// The pool has no store.
    Off {
        /// Whether this machine did not reach it before.
        was_cut_off: bool,
    },
    /// There is no way to it yet: why, where that is known.
    Preparing(Option<String>),
    /// It was there, and does not answer.
    CutOff(String),
    /// This machine was heard.
    Heard(Heard),
}

/// The store at the moment at which this machine was heard under its epoch.
#[derive(Debug, Clone)]
pub struct Heard {
    /// The way to it.
    pub gateway: Arc<Gateway>,
    /// What it held.
    pub seen: Arc<Seen>,
    /// What has been seen of the others' beats so far.
    pub sight: Sight,
    /// This machine.
    pub here: Owner,
    /// Until when it may run what is its own.
    pub until: Duration,
    /// When the answer came.
    pub read_at: Duration,
}

impl Heard {
    /// Whether an instance runs here on a lease.
    fn allows(&self, id: Uuid) -> bool {
        let owner = self.seen.instances.get(&id).map(|known| known.value.owner);
        owner.is_none_or(|owner| owner == self.here) && !self.seen.odd.contains(&id)
    }

    /// Changes something, unless this machine has another epoch by now.
    async fn change(&self, condition: Condition<'_>, write: Write<'_>) -> Result<bool, StoreError> {
        let (key, epoch) = (epoch_key(self.here.machine), self.here.epoch.to_string());
        let conditions = [Condition::Is(&key, &epoch), condition];
        Ok(self.gateway.exchange(&conditions, &[write]).await?.0)
    }

    /// Notes something of an instance where nobody else has meanwhile.
    pub async fn note(&self, id: Uuid, known: Option<i64>, guarded: &Guarded) -> Result<bool, StoreError> {
        let key = instance_key(id);
        let condition = known.map_or(Condition::Absent(&key), |revision| {
            Condition::Unchanged(&key, revision)
        });
        let text = serde_json::to_string(guarded)?;
        self.change(condition, Write::Put(&key, text)).await
    }

    /// Has the pool forget an instance, where nobody else has changed what it knows.
    pub async fn forget(&self, id: Uuid, known: i64) -> Result<bool, StoreError> {
        let key = instance_key(id);
        self.change(Condition::Unchanged(&key, known), Write::Delete(&key))
            .await
    }
}

/// What is remembered from one beat to the next.
#[derive(Debug, Default)]
struct Memory {
    epoch: Option<u64>,
    sight: Sight,
    has_been_there: bool,
    is_cut_off: bool,
}

impl Failover {
    /// Says that this machine is there, and renews its leases, until `cancel`. Waits for nothing but the store.
    pub async fn beat_forever(self: Arc<Self>, cancel: CancellationToken) {
        let mut memory = Memory::default();
        loop {
            let pause = tokio::select! {
                () = cancel.cancelled() => return,
                pause = self.beat(&mut memory) => pause,
            };
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Returns when the next one follows.
    async fn beat(&self, memory: &mut Memory) -> Duration {
        if self.is_resting() {
            memory.sight = Sight::default();
            return BEAT;
        }
        let gateway = match self.store.now() {
            Standings::There(gateway) => gateway,
            Standings::None => {
                let was_cut_off = memory.is_cut_off;
                *memory = Memory {
                    is_cut_off: was_cut_off,
                    ..Memory::default()
                };
                self.pulse.send_replace(Pulse::Off { was_cut_off });
                return BEAT;
            }
            Standings::Unknown(trouble) => {
                self.pulse.send_replace(Pulse::Preparing(trouble));
                return BEAT;
            }
        };
        match self.be_heard(&gateway, memory).await {
            Ok(Some(heard)) => {
                // From when it was sent, as the lease is: a slow store has taken its part of the pause.
                let took = (heard.read_at + LEASE).saturating_sub(heard.until);
                let pause = memory.sight.pause(heard.read_at).saturating_sub(took);
                self.permits.renew(heard.until, |id| heard.allows(id));
                (memory.has_been_there, memory.is_cut_off) = (true, false);
                self.pulse.send_replace(Pulse::Heard(heard));
                pause
            }
            // It knows its epoch by now.
            Ok(None) => SOON,
            Err(error) => {
                let message = error.to_api().message;
                memory.is_cut_off = memory.has_been_there;
                self.pulse.send_replace(if memory.has_been_there {
                    Pulse::CutOff(message)
                } else {
                    Pulse::Preparing(Some(message))
                });
                SOON
            }
        }
    }

    /// `None` where the store has told the machine's epoch first.
    async fn be_heard(
        &self,
        gateway: &Arc<Gateway>,
        memory: &mut Memory,
    ) -> Result<Option<Heard>, StoreError> {
        let machine = self.copies.machine();
        let (epoch_key, beat_key) = (epoch_key(machine), beat_key(machine));
        let says = if self.store.is_client_only() { CLIENT } else { "" };
        let beat = Write::Put(&beat_key, says.to_owned());
        let sent = clock::now().ok_or(StoreError::NoClock)?;
        let (is_heard, contents) = if let Some(epoch) = memory.epoch.map(|epoch| epoch.to_string()) {
            let (conditions, writes) = ([Condition::Is(&epoch_key, &epoch)], [beat]);
            tokio::select! {
                answer = gateway.exchange(&conditions, &writes) => answer?,
                never = glimpse_meanwhile(gateway, &mut memory.sight) => match never {},
            }
        } else {
            let first = Write::Put(&epoch_key, "1".to_owned());
            let joined = gateway
                .exchange(&[Condition::Absent(&epoch_key)], &[first, beat])
                .await?;
            (false, joined.1)
        };
        let read_at = clock::now().ok_or(StoreError::NoClock)?;
        let seen = Seen::of(&contents);
        memory.sight.take(&seen, read_at);
        let epoch = memory.epoch.filter(|_| is_heard);
        memory.epoch = seen.epochs.get(&machine).copied();
        Ok(epoch.map(|epoch| Heard {
            gateway: Arc::clone(gateway),
            seen: Arc::new(seen),
            sight: memory.sight.clone(),
            here: Owner { machine, epoch },
            until: sent + LEASE,
            read_at,
        }))
    }
}

/// Looks at the others' beats where the store is slow to answer. If its leader is lost, that machine's last beat would else be seen only after the election, and
/// its instances would start seconds later.
async fn glimpse_meanwhile(gateway: &Gateway, sight: &mut Sight) -> Infallible {
    tokio::time::sleep(SOON).await;
    if let Ok(contents) = gateway.glimpse().await
        && let Some(now) = clock::now()
    {
        sight.glimpse(&Seen::of(&contents), now);
    }
    std::future::pending().await
}
