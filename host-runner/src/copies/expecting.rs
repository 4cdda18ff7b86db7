//! Running guests that come from another machine. Until all of one is here, its instance is the other machine's, and nobody sees it on this one; its disks lie over
//! the copy that was sent before, which is a copy again where the guest does not come.

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use api::client::{ClientError, RequestContext};
use api::{ErrorCode, ExpectGuest, GuestExpected, GuestPart, Instance, InstanceMove, MoveStep, RunState};
use tokio::net::UnixStream;
use tokio::time::Instant;
use uuid::Uuid;

use super::shared_storage::CurrentDisks;
use super::taking_over::{inherit_replication, instance, malformed, put_in_place};
use super::{ASK_AGAIN, Copies, CopyError};
use crate::engines::qemu::Coming;
use crate::files::failed;
use crate::ledger::{Arrival, Launch, Record, now};

/// How long an engine may take until it waits for its guest.
const READY_WITHIN: Duration = Duration::from_secs(25);
/// The same for one that reads its guest's memory, until it is asked for again.
const READ_WITHIN: Duration = Duration::from_secs(10);
/// How long one that waits for nobody may take to be gone.
const GONE_WITHIN: Duration = Duration::from_secs(20);
/// How often it is looked whether it does, or is.
const LOOK: Duration = Duration::from_millis(20);
/// How long a guest is expected whose machine says nothing.
const PATIENCE: Duration = Duration::from_secs(60);

impl Copies {
    fn coming(&self) -> MutexGuard<'_, BTreeMap<Uuid, Coming>> {
        self.coming.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has an engine wait for the running guest of an instance, of whose disks this machine has a copy.
    ///
    /// # Errors
    /// The machine cannot have the instance, or has another copy.
    pub async fn expect(&self, id: Uuid, guest: ExpectGuest) -> Result<GuestExpected, CopyError> {
        if let Some(had) = self.is_awaited(id, guest.memory).await {
            return self.wait_for_memory(id, &had).await;
        }
        self.expect_no_more(id).await?;
        let unfit = |obstacle: String| {
            Ok(GuestExpected {
                obstacle: Some(obstacle),
                ..GuestExpected::default()
            })
        };
        let facts = self.facts.now();
        let accelerated = facts.hardware_virtualization.available;
        if guest.accelerated != accelerated {
            return unfit("only one of the two machines has a CPU that runs guests itself".to_owned());
        }
        if accelerated && guest.cpu_model != facts.cpu_model {
            return unfit(format!(
                "the machines have different CPUs, {} and {}",
                guest.cpu_model, facts.cpu_model
            ));
        }
        if guest.is_question {
            return Ok(GuestExpected {
                takes_memory: true,
                ..GuestExpected::default()
            });
        }
        let had = match self.place(id, &guest).await? {
            Ok(had) => had,
            Err(obstacle) => return unfit(obstacle),
        };
        if guest.memory.is_some() {
            return self.wait_for_memory(id, &had).await;
        }
        let ready = tokio::time::timeout(READY_WITHIN, self.until_ready(id, &had)).await;
        let late = || Ok(Err("its engine does not answer in time".to_owned()));
        match ready.unwrap_or_else(|_| late()) {
            Ok(Ok(coming)) => {
                if let Some(coming) = coming {
                    self.coming().insert(id, coming);
                }
                Ok(GuestExpected::default())
            }
            Ok(Err(obstacle)) => {
                self.expect_no_more(id).await?;
                unfit(obstacle)
            }
            Err(error) => {
                self.expect_no_more(id).await?;
                Err(error)
            }
        }
    }

    /// Whether this machine makes an engine for a guest already whose memory is here. Returns its last power-on on the other machine.
    async fn is_awaited(&self, id: Uuid, memory: Option<Uuid>) -> Option<Launch> {
        let record = self.instances.registry.get(id).await?;
        let is_same = record.is_expected() && !record.intent.deleting && record.intent.remember == memory;
        record.launch.filter(|_| memory.is_some() && is_same)
    }

    /// Waits a while until the engine of a guest has read its memory.
    async fn wait_for_memory(&self, id: Uuid, had: &Launch) -> Result<GuestExpected, CopyError> {
        let obstacle = match tokio::time::timeout(READ_WITHIN, self.until_ready(id, had)).await {
            Ok(Ok(Ok(_))) => return Ok(GuestExpected::default()),
            Ok(Ok(Err(obstacle))) => obstacle,
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                return Ok(GuestExpected {
                    is_starting: true,
                    ..GuestExpected::default()
                });
            }
        };
        self.expect_no_more(id).await?;
        Ok(GuestExpected {
            obstacle: Some(obstacle),
            ..GuestExpected::default()
        })
    }

    /// Has the machine hold the instance as one that is expected. Returns its last power-on on the other machine, or why its guest cannot come.
    async fn place(&self, id: Uuid, guest: &ExpectGuest) -> Result<Result<Launch, String>, CopyError> {
        let turn = self.held.turn(id).await;
        let held = self.held.get(id).filter(|held| held.offer.sealed == guest.sealed);
        let held = held.ok_or(CopyError::NoCopy { id })?;
        let mut record = instance(&held, true).ok_or_else(malformed)?;
        let Some(had) = record.launch.clone() else {
            return Ok(Err("nothing says how it was started".to_owned()));
        };
        let image = self.instances.starts.images.describe(&record).await;
        if !image.is_ok_and(|image| image.digest == guest.image) {
            return Ok(Err(
                "the other machine has another version of its image".to_owned()
            ));
        }
        record.intent.remember = held.memory();
        record.intent.arrival = Some(Arrival {
            from: held.offer.from,
            is_taken: false,
        });
        inherit_replication(&mut record, &held, self.machine(), held.offer.from);
        record.live.is_here = true;
        let macs = record.macs.clone();
        let placed = put_in_place(
            &self.instances,
            &self.held,
            (&held, CurrentDisks::default()),
            record,
            true,
        )
        .await?;
        drop(turn);
        if placed.macs != macs {
            self.expect_no_more(id).await?;
            return Ok(Err(
                "another instance there has the address of its network card".to_owned()
            ));
        }
        self.instances.reconciler.wake(id);
        Ok(Ok(had))
    }

    /// Waits until the instance's engine is there, and has that wait for the guest. One whose memory is here already has nothing to wait for.
    async fn until_ready(&self, id: Uuid, had: &Launch) -> Result<Result<Option<Coming>, String>, CopyError> {
        loop {
            let record = self.instances.registry.get(id).await;
            let record = record.ok_or(CopyError::NoCopy { id })?;
            if record.status.state == RunState::Failed {
                let failure = record.status.failure.map(|failure| failure.message);
                return Ok(Err(
                    failure.unwrap_or_else(|| "its engine does not start".to_owned())
                ));
            }
            let now = record.launch.as_ref().filter(|_| record.live.pid.is_some());
            if let Some(now) = now {
                let place = |launch: &Launch| launch.address.filter(|_| launch.has_port);
                if place(now) != place(had) {
                    return Ok(Err("it would have another address there".to_owned()));
                }
                if record.intent.remember.is_some() {
                    return Ok(Ok(None));
                }
                let disks = record.spec.disks.len();
                return Ok(Ok(Some(Coming::expect(&self.instances.files, id, disks).await?)));
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Gives up on a guest that is expected: what was to be its instance is a copy again. None expected is as good.
    ///
    /// # Errors
    /// Its engine does not end.
    pub async fn expect_no_more(&self, id: Uuid) -> Result<(), CopyError> {
        self.coming().remove(&id);
        let is_expected = async || {
            let record = self.instances.registry.get(id).await;
            record.is_some_and(|record| record.is_expected())
        };
        if !is_expected().await {
            return Ok(());
        }
        let end = |record: &mut Record| {
            if record.is_expected() {
                record.intent.deleting = true;
                record.intent.wanted_running = false;
            }
        };
        self.change(id, end).await;
        let gone = async {
            while is_expected().await {
                tokio::time::sleep(LOOK).await;
            }
        };
        let gone = tokio::time::timeout(GONE_WITHIN, gone).await;
        gone.map_err(|_| CopyError::StillThere)
    }

    /// Leads to the engine that waits for a guest.
    ///
    /// # Errors
    /// None waits.
    pub async fn guest_part(&self, id: Uuid, part: GuestPart) -> Result<UnixStream, CopyError> {
        let (memory, disks) = match (self.coming().get_mut(&id), part) {
            (Some(coming), GuestPart::Memory) => (coming.memory(), None),
            (Some(coming), GuestPart::Disk) => (None, Some(coming.disks())),
            (None, _) => (None, None),
        };
        match (memory, disks) {
            (Some(memory), _) => Ok(memory),
            (None, Some(path)) => Ok(UnixStream::connect(&path)
                .await
                .map_err(failed("connect to", &path))?),
            (None, None) => Err(CopyError::NotWhole),
        }
    }

    /// Makes an instance this machine's whose guest has come, and has it go on. One that is here already is as good.
    ///
    /// # Errors
    /// Not all of the guest is here: then it is not expected any more, and goes on where it was.
    pub async fn take_guest(&self, id: Uuid) -> Result<Instance, CopyError> {
        // Who asks a second time waits for what comes of the first.
        let _turn = self.held.turn(id).await;
        let record = self.instances.registry.get(id).await;
        let arrival = record.as_ref().and_then(|record| record.intent.arrival);
        let has_memory = |record: &Record| record.intent.remember.is_some() && record.live.pid.is_some();
        let has_memory = record.as_ref().is_some_and(has_memory);
        if let Some(instance) = self.owned(id).await {
            // It has happened, and the answer was lost.
            return Ok(instance);
        }
        if let Some(arrival) = arrival {
            self.accept_handover(id, arrival.from).await?;
        }
        let coming = self.coming().remove(&id);
        let is_whole = match coming {
            Some(mut coming) => coming.is_whole().await.unwrap_or(false),
            None => has_memory,
        };
        if !is_whole {
            self.expect_no_more(id).await?;
            return Err(CopyError::NotWhole);
        }
        let taken = self.instances.registry.transact(id, |records| {
            let is_expected = |record: &&Record| record.is_expected() && !record.intent.deleting;
            let expected = records.get(&id).filter(is_expected);
            let mut record = expected.cloned().ok_or(CopyError::NotWhole)?;
            let base = record.complete_term(now());
            self.claim_ownership(&mut record, base);
            if let Some(arrival) = &mut record.intent.arrival {
                arrival.is_taken = true;
            }
            Ok::<_, CopyError>(Some(record))
        });
        let record = taken.await?.ok_or(CopyError::NotWhole)?;
        self.instances.reconciler.wake(id);
        self.wake.notify_one();
        tracing::info!(instance = %id, name = record.spec.name, "its guest has come");
        Ok(record.to_api())
    }

    /// Asks the machine of an expected guest whether it still sends it, until that has ended.
    pub(super) async fn watch_for(&self, id: Uuid, arrival: Arrival) {
        let mut heard = Instant::now();
        loop {
            tokio::time::sleep(ASK_AGAIN).await;
            let record = self.instances.registry.get(id).await;
            if !record.is_some_and(|record| record.is_expected()) {
                return;
            }
            let asked = match self.links.client(arrival.from) {
                Some(client) => client.instance(&RequestContext::generate(), id).await.map(Some),
                None => Ok(None),
            };
            let is_sent = |moving: &InstanceMove| {
                moving.machine == self.machine()
                    && matches!(moving.step, MoveStep::Carrying | MoveStep::HandingOver)
            };
            let goes_on = match asked {
                Ok(Some(there)) => there.moving.as_deref().is_some_and(is_sent),
                Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::InstanceNotFound => false,
                Ok(None) | Err(_) if heard.elapsed() < PATIENCE => continue,
                Ok(None) | Err(_) => false,
            };
            heard = Instant::now();
            if !goes_on {
                tracing::info!(instance = %id, "its guest is not sent any more");
                if let Err(error) = self.expect_no_more(id).await {
                    tracing::warn!(instance = %id, %error, "what waits for a guest stays");
                }
            }
        }
    }
}
