//! Client methods for disk snapshots: create, delete, roll back, clone and schedule.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, RequestContext, build_call};
use crate::{CloneInstance, Instance, SnapshotPolicy, TakeSnapshot};

impl Client {
    /// Requests a snapshot of a running or stopped instance's disks: `PUT
    /// /v1/instances/{id}/snapshots/{snapshot}`. The snapshot is taken shortly afterwards and reported in the
    /// instance's events.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) if the instance has no disk or has reached its
    /// snapshot limit.
    pub async fn take_snapshot(
        &self,
        context: &RequestContext,
        instance: Uuid,
        snapshot: Uuid,
        body: &TakeSnapshot,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/snapshots/{snapshot}");
        let call = build_call("take a snapshot", Method::PUT, path, Some(body))?;
        self.call_json(context, call).await
    }

    /// Deletes a snapshot: `DELETE /v1/instances/{id}/snapshots/{snapshot}`. The current disk contents are
    /// unchanged.
    pub async fn delete_snapshot(
        &self,
        context: &RequestContext,
        instance: Uuid,
        snapshot: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/snapshots/{snapshot}");
        let call = build_call("delete a snapshot", Method::DELETE, path, None::<&()>)?;
        self.call_json(context, call).await
    }

    /// Rolls an instance's disks back to a snapshot, discarding all later writes: `POST
    /// /v1/instances/{id}/snapshots/{snapshot}/revert`. A running instance is forcibly powered off, then
    /// restarted.
    ///
    /// # Errors
    /// Fails with [`SnapshotNotFound`](crate::ErrorCode::SnapshotNotFound) if the snapshot does not exist.
    pub async fn revert(
        &self,
        context: &RequestContext,
        instance: Uuid,
        snapshot: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/snapshots/{snapshot}/revert");
        let call = build_call("roll back to a snapshot", Method::POST, path, None::<&()>)?;
        self.call_json(context, call).await
    }

    /// Creates a new instance from a snapshot: `POST /v1/instances/{id}/snapshots/{snapshot}/clone`.
    /// Idempotent.
    ///
    /// # Errors
    /// See [`create`](Self::create) and [`revert`](Self::revert).
    pub async fn clone_instance(
        &self,
        context: &RequestContext,
        instance: Uuid,
        snapshot: Uuid,
        body: &CloneInstance,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/snapshots/{snapshot}/clone");
        let call = build_call("clone an instance", Method::POST, path, Some(body))?;
        self.call_json(context, call).await
    }

    /// Creates or replaces an instance's snapshot schedule: `PUT /v1/instances/{id}/snapshot-schedule`. A new
    /// schedule takes its first snapshot immediately.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the agent predates snapshot
    /// schedules.
    pub async fn set_snapshot_schedule(
        &self,
        context: &RequestContext,
        instance: Uuid,
        policy: &SnapshotPolicy,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/snapshot-schedule");
        let call = build_call("schedule snapshots", Method::PUT, path, Some(policy))?;
        self.call_json(context, call).await
    }

    /// Disables an instance's snapshot schedule and keeps its snapshots: `DELETE
    /// /v1/instances/{id}/snapshot-schedule`.
    pub async fn disable_snapshot_schedule(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<Instance, ClientError> {
        let path = format!("/v1/instances/{instance}/snapshot-schedule");
        let call = build_call("disable a snapshot schedule", Method::DELETE, path, None::<&()>)?;
        self.call_json(context, call).await
    }
}
