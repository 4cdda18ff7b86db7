//! Calls about copies of instances on other machines, and about moves there.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use uuid::Uuid;

use super::http::Call;
use super::{
    Client, ClientError, GuestStream, ITEM_BYTES_MAX, LIST_BYTES_MAX, PIECE_DEADLINE, RequestContext,
    escaped, get, send,
};
use crate::{
    CopyLacks, CopyOffer, CopyPiece, ExpectGuest, GUEST_PROTOCOL, GuestExpected, GuestPart, HeldCopy,
    Instance, InstanceHere, KeepCopy, MoveInstance, StartCopy, StartReplica,
};

/// To look through a copy's files takes its time, and so does a disk that was asleep.
const OFFER_DEADLINE: Duration = Duration::from_secs(30);

impl Client {
    /// Has a second copy of an instance's disks kept on another machine, and one made at once: `PUT /v1/instances/{id}/copy`.
    ///
    /// # Errors
    /// Refused with [`CopyFailed`](crate::ErrorCode::CopyFailed) where that machine is not linked with this one.
    pub async fn keep_copy(
        &self,
        context: &RequestContext,
        instance: Uuid,
        keep: &KeepCopy,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/copy");
        let call = send("keep a second copy", Method::PUT, path, Some(keep))?;
        self.json(context, call).await
    }

    /// Has no second copy kept any more: `DELETE /v1/instances/{id}/copy`. The one that there is goes, too, as soon as its machine is reached.
    ///
    /// # Errors
    /// As all calls.
    pub async fn end_copy(&self, context: &RequestContext, instance: Uuid) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/copy");
        let call = send("end the second copy", Method::DELETE, path, None::<&()>)?;
        self.json(context, call).await
    }

    /// Moves an instance to another machine: `PUT /v1/instances/{id}/move`. Answers at once; events tell how far it is.
    ///
    /// # Errors
    /// As [`keep_copy`](Self::keep_copy).
    pub async fn move_instance(
        &self,
        context: &RequestContext,
        instance: Uuid,
        order: &MoveInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/move");
        let call = send("move an instance", Method::PUT, path, Some(order))?;
        self.json(context, call).await
    }

    /// Calls a move off, or forgets how it failed: `DELETE /v1/instances/{id}/move`.
    ///
    /// # Errors
    /// Refused with [`WrongState`](crate::ErrorCode::WrongState) once the other machine takes it over.
    pub async fn cancel_move(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/move");
        let call = send("call a move off", Method::DELETE, path, None::<&()>)?;
        self.json(context, call).await
    }

    /// The copies that the machine has of others' instances: `GET /v1/copies`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn copies(&self, context: &RequestContext) -> Result<Vec<HeldCopy>, ClientError> {
        self.json(
            context,
            get("list the copies", "/v1/copies".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Makes a copy the instance itself, on this machine: `POST /v1/copies/{id}/start`. Safe to repeat.
    ///
    /// # Errors
    /// As a create.
    pub async fn start_copy(
        &self,
        context: &RequestContext,
        instance: Uuid,
        order: StartCopy,
    ) -> Result<Instance, ClientError> {
        self.start_replica(context, instance, order.into()).await
    }

    /// [`start_copy`](Self::start_copy) with the option to force the takeover.
    ///
    /// # Errors
    /// Refused with [`MayRunElsewhere`](crate::ErrorCode::MayRunElsewhere) where it needs `force`; otherwise as a create.
    pub async fn start_replica(
        &self,
        context: &RequestContext,
        instance: Uuid,
        order: StartReplica,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/copies/{instance}/start");
        let call = send("start a copy", Method::POST, path, Some(&order))?;
        let call = Call {
            deadline: OFFER_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Removes a copy: `DELETE /v1/copies/{id}`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn remove_copy(&self, context: &RequestContext, instance: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/copies/{instance}");
        let call = send("remove a copy", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Offers a linked machine a moment of an instance's disks, and hears what it lacks of that. Safe to repeat.
    ///
    /// # Errors
    /// It has no room, or could not run the instance.
    pub async fn offer_copy(
        &self,
        context: &RequestContext,
        instance: Uuid,
        offer: &CopyOffer,
    ) -> Result<CopyLacks, ClientError> {
        let path = format!("/v1/copies/{instance}");
        let call = send("offer a copy", Method::PUT, path, Some(offer))?;
        let call = Call {
            deadline: OFFER_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Sends a linked machine a piece of a copy's file. Safe to repeat.
    ///
    /// # Errors
    /// It has no room.
    pub async fn send_copy(
        &self,
        context: &RequestContext,
        instance: Uuid,
        file: &str,
        piece: &CopyPiece,
        bytes: Bytes,
    ) -> Result<(), ClientError> {
        let CopyPiece {
            at,
            before,
            total,
            stamp,
        } = piece;
        let path = format!(
            "/v1/copies/{instance}/files/{file}?at={at}&before={before}&total={total}&stamp={}",
            escaped(stamp)
        );
        let octets = HeaderValue::from_static("application/octet-stream");
        let call = Call {
            method: Method::POST,
            body: bytes,
            headers: vec![(CONTENT_TYPE, octets)],
            deadline: PIECE_DEADLINE,
            ..get("send a copy", path, ITEM_BYTES_MAX)
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Has a linked machine wait for the running guest of an instance, of whose disks it has a copy.
    ///
    /// # Errors
    /// It cannot have the instance at all.
    pub async fn expect_guest(
        &self,
        context: &RequestContext,
        instance: Uuid,
        guest: &ExpectGuest,
    ) -> Result<GuestExpected, ClientError> {
        let path = format!("/v1/copies/{instance}/guest");
        let call = send("have a guest expected", Method::PUT, path, Some(guest))?;
        let call = Call {
            deadline: OFFER_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Leads to the engine that waits for a guest.
    ///
    /// # Errors
    /// None waits.
    pub async fn guest_part(
        &self,
        context: &RequestContext,
        instance: Uuid,
        part: GuestPart,
    ) -> Result<GuestStream, ClientError> {
        let path = format!("/v1/copies/{instance}/guest/{}", part.word());
        let call = get("send a guest", path, ITEM_BYTES_MAX);
        self.http.upgrade(context, call, GUEST_PROTOCOL).await
    }

    /// Gives a linked machine the instance whose guest has come to it, which goes on there. Safe to repeat.
    ///
    /// # Errors
    /// The guest is not there as a whole: then the machine does not have the instance, and never will by this.
    pub async fn take_guest(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/copies/{instance}/guest");
        let call = send("hand a guest over", Method::POST, path, None::<&()>)?;
        let call = Call {
            deadline: OFFER_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Asks a linked machine whether it has an instance of which it held a copy.
    ///
    /// # Errors
    /// As all calls.
    pub async fn instance_there(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<InstanceHere, ClientError> {
        let path = format!("/v1/copies/{instance}");
        self.json(context, get("ask where an instance is", path, ITEM_BYTES_MAX))
            .await
    }
}
