//! Client methods for the firewall rules of instances and groups. An agent that predates them fails each with
//! [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint).

use hyper::Method;
use uuid::Uuid;

use super::{Client, ClientError, LIST_BYTES_MAX, RequestContext, build_call, get, percent_encode};
use crate::{FirewallStatus, GroupFirewall, SavedGroupFirewall, SetFirewall};

impl Client {
    /// Returns an instance's rules, its group's, and their hit counters: `GET /v1/instances/{id}/firewall`.
    pub async fn firewall(
        &self,
        context: &RequestContext,
        instance: Uuid,
    ) -> Result<FirewallStatus, ClientError> {
        let path = format!("/v1/instances/{instance}/firewall");
        let call = get("read an instance's firewall", path, LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Replaces an instance's rules: `PUT /v1/instances/{id}/firewall`.
    pub async fn set_firewall(
        &self,
        context: &RequestContext,
        instance: Uuid,
        body: &SetFirewall,
    ) -> Result<FirewallStatus, ClientError> {
        let path = format!("/v1/instances/{instance}/firewall");
        let call = build_call("change an instance's firewall", Method::PUT, path, Some(body))?;
        self.call_json(context, call).await
    }

    /// Lists the host's copy of the groups' rules, including removed ones: `GET /v1/firewall-groups`.
    pub async fn group_firewalls(&self, context: &RequestContext) -> Result<Vec<GroupFirewall>, ClientError> {
        let path = "/v1/firewall-groups".to_owned();
        let call = get("list the groups' firewalls", path, LIST_BYTES_MAX);
        self.call_json(context, call).await
    }

    /// Replaces a group's rules in the whole pool: `PUT /v1/firewall-groups/{group}`.
    pub async fn set_group_firewall(
        &self,
        context: &RequestContext,
        group: &str,
        body: &SetFirewall,
    ) -> Result<SavedGroupFirewall, ClientError> {
        let path = format!("/v1/firewall-groups/{}", percent_encode(group));
        let call = build_call("change a group's firewall", Method::PUT, path, Some(body))?;
        self.call_json(context, call).await
    }

    /// Gives the host another host's version of a group's rules, which it keeps if that is the later one:
    /// `PATCH /v1/firewall-groups`.
    pub async fn merge_group_firewall(
        &self,
        context: &RequestContext,
        group: &GroupFirewall,
    ) -> Result<(), ClientError> {
        let path = "/v1/firewall-groups".to_owned();
        let call = build_call("send a group's firewall", Method::PATCH, path, Some(group))?;
        self.http.call(context, call).await.map(drop)
    }
}
