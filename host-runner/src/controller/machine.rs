//! A machine of the pool, as a plan sees it: this one, or another one over its link.

use std::sync::Arc;

use api::client::{Client, ClientError, RequestContext};
use api::{ApiError, ErrorCode, Instance, InstanceMove, MoveInstance};
use uuid::Uuid;

use crate::copies::Copies;

/// Where an instance is in its move.
pub enum Seen {
    /// The machine does not have it.
    Gone,
    /// The machine has it, and it goes nowhere.
    Rests,
    /// The machine has it, and it moves, or did not succeed.
    Moves(Option<InstanceMove>),
}

impl Seen {
    fn of(instance: &Instance) -> Self {
        match &instance.moving {
            None => Self::Rests,
            Some(moving) => Self::Moves(Some(InstanceMove::clone(moving))),
        }
    }
}

/// One of them.
pub enum Machine {
    /// This one.
    Here(Arc<Copies>),
    /// Another one.
    There(Client),
    /// One that is not linked with this one, or not yet.
    Nowhere(ApiError),
}

impl Machine {
    /// The one with this id.
    pub fn of(id: Uuid, copies: &Arc<Copies>) -> Self {
        if id == copies.machine() {
            return Self::Here(Arc::clone(copies));
        }
        match copies.client(id) {
            Ok(client) => Self::There(client),
            Err(error) => Self::Nowhere(error.to_api()),
        }
    }

    /// Has it send an instance to another machine.
    pub async fn send(&self, instance: Uuid, to: Uuid) -> Result<(), ApiError> {
        let order = MoveInstance { machine: to };
        match self {
            Self::Here(copies) => copies
                .begin_move(instance, order)
                .await
                .map(drop)
                .map_err(|error| error.to_api()),
            Self::There(client) => {
                let sent = client
                    .move_instance(&RequestContext::generate(), instance, &order)
                    .await;
                sent.map(drop).map_err(Into::into)
            }
            Self::Nowhere(error) => Err(error.clone()),
        }
    }

    /// Has an instance stay.
    pub async fn stay(&self, instance: Uuid) -> Result<(), ApiError> {
        match self {
            Self::Here(copies) => copies
                .cancel_move(instance)
                .await
                .map(drop)
                .map_err(|error| error.to_api()),
            Self::There(client) => {
                let stayed = client.cancel_move(&RequestContext::generate(), instance).await;
                stayed.map(drop).map_err(Into::into)
            }
            Self::Nowhere(error) => Err(error.clone()),
        }
    }

    /// Looks for an instance there.
    pub async fn look(&self, instance: Uuid) -> Result<Seen, ApiError> {
        match self {
            Self::Here(copies) => {
                let found = copies.instance(instance).await;
                Ok(found.as_ref().map_or(Seen::Gone, Seen::of))
            }
            Self::There(client) => match client.instance(&RequestContext::generate(), instance).await {
                Ok(found) => Ok(Seen::of(&found)),
                Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::InstanceNotFound => {
                    Ok(Seen::Gone)
                }
                Err(error) => Err(error.into()),
            },
            Self::Nowhere(error) => Err(error.clone()),
        }
    }

    /// By which network cards it is woken.
    pub async fn wakes_on(&self) -> Result<Vec<String>, ApiError> {
        match self {
            Self::Here(copies) => Ok(copies.facts().now().wakes_on.clone()),
            Self::There(client) => {
                let said = client.snapshot(&RequestContext::generate()).await;
                said.map(|said| said.host.wakes_on).map_err(Into::into)
            }
            Self::Nowhere(error) => Err(error.clone()),
        }
    }

    /// Sends it to sleep, unless something is meant to run there.
    pub async fn sleep(&self) -> Result<(), ApiError> {
        match self {
            Self::Here(copies) => copies.sleep_if_unused().await,
            Self::There(client) => {
                let asleep = client.sleep_if_unused(&RequestContext::generate()).await;
                asleep.map_err(Into::into)
            }
            Self::Nowhere(error) => Err(error.clone()),
        }
    }
}
