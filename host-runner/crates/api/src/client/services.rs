//! Client methods for services, stacks, and service members on other hosts.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get, percent_encode};
use crate::{CreateInstance, Instance, Service, ServiceScale, SetService, SetStack, StackPlan};

impl Client {
    /// Lists the pool's services: `GET /v1/services`.
    pub async fn services(&self, context: &RequestContext) -> Result<Vec<Service>, ClientError> {
        self.call_json(
            context,
            get("list services", "/v1/services".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Creates or updates a service: `PUT /v1/services/{id}`. Idempotent. The change propagates to all hosts
    /// on the cluster network.
    ///
    /// # Errors
    /// Fails if the definition is invalid or its port is in use.
    pub async fn set_service(
        &self,
        context: &RequestContext,
        service: Uuid,
        definition: &SetService,
    ) -> Result<Service, ClientError> {
        let path = format!("/v1/services/{service}");
        self.call_json(
            context,
            build_call("create or update a service", Method::PUT, path, Some(definition))?,
        )
        .await
    }

    /// Changes a service's member count: `PATCH /v1/services/{id}`.
    ///
    /// # Errors
    /// Fails if the service does not exist or a count is out of range.
    pub async fn scale_service(
        &self,
        context: &RequestContext,
        service: Uuid,
        scale: ServiceScale,
    ) -> Result<Service, ClientError> {
        let path = format!("/v1/services/{service}");
        self.call_json(
            context,
            build_call("scale a service", Method::PATCH, path, Some(&scale))?,
        )
        .await
    }

    /// Deletes a service and its members: `DELETE /v1/services/{id}`.
    pub async fn delete_service(&self, context: &RequestContext, service: Uuid) -> Result<(), ClientError> {
        let call = build_call(
            "delete a service",
            Method::DELETE,
            format!("/v1/services/{service}"),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }

    /// Creates or updates a stack: `PUT /v1/stacks/{name}`. Idempotent. Returns the changes that were
    /// started.
    ///
    /// # Errors
    /// Fails if the definition is invalid, the name is in use or the pool lacks capacity.
    pub async fn set_stack(
        &self,
        context: &RequestContext,
        name: &str,
        definition: &SetStack,
    ) -> Result<StackPlan, ClientError> {
        let path = format!("/v1/stacks/{}", percent_encode(name));
        self.call_json(
            context,
            build_call("create or update a stack", Method::PUT, path, Some(definition))?,
        )
        .await
    }

    /// Returns the changes that [`set_stack`](Self::set_stack) would make, without applying them: `POST
    /// /v1/stacks/{name}/plan`.
    ///
    /// # Errors
    /// See [`set_stack`](Self::set_stack).
    pub async fn plan_stack(
        &self,
        context: &RequestContext,
        name: &str,
        definition: &SetStack,
    ) -> Result<StackPlan, ClientError> {
        let path = format!("/v1/stacks/{}/plan", percent_encode(name));
        self.call_json(
            context,
            build_call("plan a stack", Method::POST, path, Some(definition))?,
        )
        .await
    }

    /// Deletes a stack with all its roles: `DELETE /v1/stacks/{name}`.
    pub async fn delete_stack(&self, context: &RequestContext, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/stacks/{}", percent_encode(name));
        let call = build_call("delete a stack", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Starts a service member on a peer: `PUT /v1/members/{id}`.
    ///
    /// # Errors
    /// See [`create`](Self::create).
    pub async fn add_member(
        &self,
        context: &RequestContext,
        id: Uuid,
        member: &CreateInstance,
    ) -> Result<Instance, ClientError> {
        let call = build_call(
            "start a service member",
            Method::PUT,
            format!("/v1/members/{id}"),
            Some(member),
        )?;
        self.call_json(context, call).await
    }

    /// Removes a service member from a peer once it has drained: `DELETE /v1/members/{id}`.
    pub async fn remove_member(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let call = build_call(
            "remove a service member",
            Method::DELETE,
            format!("/v1/members/{id}"),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }
}
