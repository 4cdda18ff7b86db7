//! The way of a microVM to another machine: it stands still while what it has in mind goes there as a file, and goes on with that.

use std::time::{Duration, Instant};

use api::client::{ClientError, RequestContext};
use api::{ExpectGuest, GuestExpected};
use uuid::Uuid;

use super::carrying::Brought;
use super::{Copies, CopyError};
use crate::instance_error::InstanceError;
use crate::ledger::{Moving, Record};

/// How long the other machine may take until it has read a guest's memory.
const READ_WITHIN: Duration = Duration::from_secs(300);

impl Copies {
    /// Brings the guest of an instance to the machine that has a copy of its disks.
    ///
    /// # Errors
    /// It does not succeed, and the guest goes on here.
    pub(super) async fn bring_asleep(&self, record: &Record, moving: &Moving) -> Result<Brought, CopyError> {
        let (id, client) = (record.id, self.client(moving.to)?);
        let question = ExpectGuest {
            is_question: true,
            ..self.described(record, Vec::new()).await?
        };
        let closed = |why: &str| Ok(Brought::NotWhileItRuns(why.to_owned()));
        match client
            .expect_guest(&RequestContext::generate(), id, &question)
            .await
        {
            Ok(GuestExpected {
                obstacle: Some(obstacle),
                ..
            }) => return Ok(Brought::NotWhileItRuns(obstacle)),
            Ok(GuestExpected {
                takes_memory: true, ..
            }) => {}
            Ok(_) | Err(ClientError::Refused { .. }) => return closed("the other machine's agent is older"),
            Err(error) => return Err(error.into()),
        }
        if let Some(earlier) = record.intent.asleep {
            // An agent before this one has come so far.
            self.give_up(id, earlier).await;
        }
        let snapshot = Uuid::now_v7();
        if let Err(error) = self.seal(id, snapshot, true).await {
            tracing::warn!(instance = %id, %error, "the guest cannot leave its memory on the disk");
            return closed("its memory cannot be kept");
        }
        let brought = self.send_asleep(id, moving, snapshot).await;
        if !matches!(brought, Ok(Brought::There(_))) {
            // It goes on with the next step of the move, or without one.
            self.give_up(id, snapshot).await;
        }
        brought
    }

    async fn send_asleep(&self, id: Uuid, moving: &Moving, snapshot: Uuid) -> Result<Brought, CopyError> {
        let (client, context) = (self.client(moving.to)?, RequestContext::generate());
        let record = self.instances.registry.get(id).await;
        let record = record.ok_or(InstanceError::NotFound { id })?;
        let kept = record.snapshots.iter().find(|held| held.shown.id == snapshot);
        if kept.is_none_or(|held| held.shown.memory_mib.is_none()) {
            return Ok(Brought::NotWhileItRuns(
                "there is no room for its memory on the disk".to_owned(),
            ));
        }
        let moment = self.gather(record.clone(), Some(snapshot)).await?;
        self.deliver(&client, id, &moment).await?;
        let guest = ExpectGuest {
            memory: Some(snapshot),
            ..self.described(&record, moment.offer.sealed.clone()).await?
        };
        drop(moment);
        let asked = Instant::now();
        loop {
            match client.expect_guest(&context, id, &guest).await {
                Ok(GuestExpected {
                    obstacle: Some(obstacle),
                    ..
                }) => return Ok(Brought::NotWhileItRuns(obstacle)),
                Ok(GuestExpected {
                    is_starting: false, ..
                }) => break,
                // A large memory takes its time.
                Ok(_) if asked.elapsed() < READ_WITHIN => {}
                Err(error) if error.is_late() && asked.elapsed() < READ_WITHIN => {}
                Ok(_) => {
                    return Ok(Brought::NotWhileItRuns(
                        "its engine there does not start in time".to_owned(),
                    ));
                }
                Err(error) => return Err(error.into()),
            }
        }
        if self.note_handed_over(id, moving, Some(snapshot)).await? {
            Ok(Brought::There(Vec::new()))
        } else {
            Ok(Brought::CalledOff)
        }
    }
}
