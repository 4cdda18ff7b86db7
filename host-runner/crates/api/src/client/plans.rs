//! Client methods for executing and controlling migration plans.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get};
use crate::{ExecutePlan, PlanExecution, SetPlanPaused};

impl Client {
    /// Starts executing a plan on the host: `PUT /v1/plans/{id}`. Idempotent. Execution continues after the
    /// client disconnects.
    ///
    /// # Errors
    /// Fails with [`WrongState`](crate::ErrorCode::WrongState) while the host is executing another plan.
    pub async fn execute_plan(
        &self,
        context: &RequestContext,
        plan: Uuid,
        request: &ExecutePlan,
    ) -> Result<PlanExecution, ClientError> {
        let path = format!("/v1/plans/{plan}");
        self.call_json(
            context,
            build_call("execute a plan", Method::PUT, path, Some(request))?,
        )
        .await
    }

    /// Lists the host's active and recently finished plan executions: `GET /v1/plans`.
    pub async fn plans(&self, context: &RequestContext) -> Result<Vec<PlanExecution>, ClientError> {
        self.call_json(context, get("list plans", "/v1/plans".into(), LIST_BYTES_MAX))
            .await
    }

    /// Pauses or resumes a plan: `PATCH /v1/plans/{id}`.
    ///
    /// # Errors
    /// Fails with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) if the host is not executing that
    /// plan.
    pub async fn set_plan_paused(
        &self,
        context: &RequestContext,
        plan: Uuid,
        request: SetPlanPaused,
    ) -> Result<PlanExecution, ClientError> {
        let path = format!("/v1/plans/{plan}");
        self.call_json(
            context,
            build_call("pause or resume a plan", Method::PATCH, path, Some(&request))?,
        )
        .await
    }

    /// Cancels a plan, or removes the record of a finished one: `DELETE /v1/plans/{id}`. Steps in progress
    /// are rolled back if possible.
    pub async fn cancel_plan(&self, context: &RequestContext, plan: Uuid) -> Result<(), ClientError> {
        let path = format!("/v1/plans/{plan}");
        let call = build_call("cancel a plan", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }
}
