//! Calls about services and stacks, and about their members on other machines.

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, escaped, get, send};
use crate::{CreateInstance, Instance, Service, ServiceScale, SetService, SetStack, StackPlan};

impl Client {
    /// The pool's services: `GET /v1/services`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn services(&self, context: &RequestContext) -> Result<Vec<Service>, ClientError> {
        self.json(
            context,
            get("list the services", "/v1/services".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Makes a service, or changes it: `PUT /v1/services/{id}`. Safe to repeat. All linked machines hear of it.
    ///
    /// # Errors
    /// Refused where it breaks a rule, or its port is taken.
    pub async fn set_service(
        &self,
        context: &RequestContext,
        service: Uuid,
        asked: &SetService,
    ) -> Result<Service, ClientError> {
        let path = format!("/v1/services/{service}");
        self.json(context, send("make a service", Method::PUT, path, Some(asked))?)
            .await
    }

    /// Changes how many members it has: `PATCH /v1/services/{id}`.
    ///
    /// # Errors
    /// Refused where there is no such service, or a number breaks its rule.
    pub async fn scale_service(
        &self,
        context: &RequestContext,
        service: Uuid,
        scale: ServiceScale,
    ) -> Result<Service, ClientError> {
        let path = format!("/v1/services/{service}");
        self.json(
            context,
            send("scale a service", Method::PATCH, path, Some(&scale))?,
        )
        .await
    }

    /// Ends it, and removes its members: `DELETE /v1/services/{id}`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn end_service(&self, context: &RequestContext, service: Uuid) -> Result<(), ClientError> {
        let call = send(
            "end a service",
            Method::DELETE,
            format!("/v1/services/{service}"),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }

    /// Makes a stack, or changes it: `PUT /v1/stacks/{name}`. Safe to repeat. Answers what it has begun.
    ///
    /// # Errors
    /// Refused where it breaks a rule, its name is taken, or there is no room for it.
    pub async fn set_stack(
        &self,
        context: &RequestContext,
        name: &str,
        asked: &SetStack,
    ) -> Result<StackPlan, ClientError> {
        let path = format!("/v1/stacks/{}", escaped(name));
        self.json(context, send("make a stack", Method::PUT, path, Some(asked))?)
            .await
    }

    /// What would come of that: `POST /v1/stacks/{name}/plan`.
    ///
    /// # Errors
    /// The same.
    pub async fn plan_stack(
        &self,
        context: &RequestContext,
        name: &str,
        asked: &SetStack,
    ) -> Result<StackPlan, ClientError> {
        let path = format!("/v1/stacks/{}/plan", escaped(name));
        self.json(context, send("plan a stack", Method::POST, path, Some(asked))?)
            .await
    }

    /// Ends all of its roles: `DELETE /v1/stacks/{name}`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn end_stack(&self, context: &RequestContext, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/stacks/{}", escaped(name));
        let call = send("end a stack", Method::DELETE, path, None::<&()>)?;
        self.http.call(context, call).await.map(drop)
    }

    /// Has a linked machine start a member of a service.
    ///
    /// # Errors
    /// As a create.
    pub async fn add_member(
        &self,
        context: &RequestContext,
        id: Uuid,
        member: &CreateInstance,
    ) -> Result<Instance, ClientError> {
        let call = send(
            "start a member",
            Method::PUT,
            format!("/v1/members/{id}"),
            Some(member),
        )?;
        self.json(context, call).await
    }

    /// Has a linked machine remove a member of a service, once that has no more work.
    ///
    /// # Errors
    /// As all calls.
    pub async fn remove_member(&self, context: &RequestContext, id: Uuid) -> Result<(), ClientError> {
        let call = send(
            "remove a member",
            Method::DELETE,
            format!("/v1/members/{id}"),
            None::<&()>,
        )?;
        self.http.call(context, call).await.map(drop)
    }
}
