//! Client methods that change an instance's virtual hardware.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, RequestContext, build_call};
use crate::{HardwareConfig, Instance, MoveDisk};

impl Client {
    /// Sets an instance's hardware: `PUT /v1/instances/{id}/hardware`. What a running guest cannot take over
    /// is reported as [`pending_hardware`](Instance::pending_hardware).
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent predates the hardware
    /// section.
    pub async fn set_hardware(
        &self,
        context: &RequestContext,
        instance: Uuid,
        config: &HardwareConfig,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/hardware");
        let call = build_call("change an instance's hardware", Method::PUT, path, Some(config))?;
        self.call_json(context, call).await
    }

    /// Starts moving a disk to another storage pool: `POST /v1/instances/{id}/disk-move`. Idempotent.
    ///
    /// # Errors
    /// Fails with [`DiskMoveFailed`](crate::ErrorCode::DiskMoveFailed) if the disk cannot be moved there.
    pub async fn move_disk(
        &self,
        context: &RequestContext,
        instance: Uuid,
        body: &MoveDisk,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/disk-move");
        let call = build_call("move a disk", Method::POST, path, Some(body))?;
        self.call_json(context, call).await
    }

    /// Discards an instance's pending hardware changes: `DELETE /v1/instances/{id}/pending-hardware`.
    pub async fn discard_pending_hardware(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/pending-hardware");
        let call = build_call("discard hardware changes", Method::DELETE, path, None::<&()>)?;
        self.call_json(context, call).await
    }
}
