//! Requests about one instance: finds its host, checks the change, and forwards it there.
//!
//! Only placement and ports need the instances of all hosts. Other requests cost the same in a pool of any size.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::{ClientError, RequestContext};
use api::{
    ApiError, ErrorCode, HostSnapshot, Instance, InstanceSpec, NameClaim, Presence, RegisteredInstance,
};
use axum::body::Bytes;
use axum::http::request::Parts;
use axum::response::Response;
use pool_ops::create::{Conflicts, NewInstances, Survey, plan_one};
use pool_ops::inventory::deduplicate_instances;
use uuid::Uuid;

use super::principal::Principal;
use super::{
    PoolApi, access, add_host_fields, check_service_access, forward_remote, group_limits, image_limits,
    no_endpoint, owner_limits, parse_id,
};
use crate::cluster::wake_on_lan;
use crate::compute::error::InstanceError;
use crate::server::error::ErrorResponse;
use crate::server::extract::parse_json;
use crate::server::instance_change::{InstanceChange, complete_body};
use crate::server::{name_claims, quotas};
use crate::sys::clock::now;

const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// An instance and the ID of its host.
type Located = (Uuid, Instance);

impl PoolApi {
    /// Returns an instance that the caller covers, or `None` if no host has it.
    pub(super) async fn locate(
        &self,
        principal: &Principal,
        id: Uuid,
    ) -> Result<Option<Located>, ErrorResponse> {
        let peers = self.api.cluster_network.reachable_peers().into_iter();
        let requests = peers.map(|(host, client)| async move {
            let context = RequestContext::generate();
            let request = tokio::time::timeout(PEER_TIMEOUT, client.instance(&context, id));
            match self.api.cluster_network.unless_off(host, request).await?.ok()? {
                Ok(instance) => Some((host, Some(instance))),
                Err(ClientError::Refused { error, .. }) if error.code == ErrorCode::InstanceNotFound => {
                    Some((host, None))
                }
                Err(_) => None,
            }
        });
        let mut answers = vec![(
            self.api.instances.admission.facts.current().id,
            self.api.instances.get(id).await.ok(),
        )];
        answers.extend(futures::future::join_all(requests).await.into_iter().flatten());
        let reported = answers
            .iter()
            .filter_map(|(host, instance)| Some((*host, instance.as_ref()?)));
        let Some((host, instance)) = deduplicate_instances(reported).next() else {
            let answered: Vec<Uuid> = answers.iter().map(|(host, _)| *host).collect();
            return self.check_host_reachable(principal, id, &answered).map(|()| None);
        };
        principal.check_instance(id, instance.spec.placement.group.as_deref())?;
        Ok(Some((host, instance.clone())))
    }

    /// Returns the registered instances of the peers that have not `answered`.
    pub(super) fn instances_out_of_reach(
        &self,
        answered: &[Uuid],
    ) -> impl Iterator<Item = RegisteredInstance> {
        let network = &self.api.cluster_network;
        let is_silent_peer = move |host| !answered.contains(&host) && network.client(host).is_some();

        let registered = network.registered_instances().into_iter();
        registered.filter(move |entry| entry.presence == Presence::Existing && is_silent_peer(entry.host))
    }

    /// Fails if the instance is on an unreachable host. Such an instance still exists, and its ID must not be
    /// reused.
    fn check_host_reachable(
        &self,
        principal: &Principal,
        id: Uuid,
        answered: &[Uuid],
    ) -> Result<(), ErrorResponse> {
        let Some(remote) = self.instances_out_of_reach(answered).find(|entry| entry.id == id) else {
            return Ok(());
        };
        principal.check_instance(id, remote.group.as_deref())?;
        let message = format!(
            "instance {} is on an unreachable host; try again when the host is back",
            remote.name
        );
        Err(ApiError::new(ErrorCode::Unreachable, message)
            .with("machine", remote.host.to_string())
            .into())
    }

    /// Returns the ports of services, and the virtual IP's ports of all instances but the caller's own. These
    /// include stopped instances and unreachable hosts.
    fn reserved_ports(&self, principal: &Principal, snapshots: &[HostSnapshot]) -> BTreeSet<u16> {
        let instances = || snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        let mut virtual_ip = self.api.cluster_network.virtual_ip_ports();
        virtual_ip.retain(|_, name| {
            !instances().any(|instance| instance.spec.name == *name && principal.covers(instance))
        });
        let services = self
            .api
            .services
            .list()
            .into_iter()
            .filter_map(|service| service.spec.port);
        services.chain(virtual_ip.into_keys()).collect()
    }

    /// Chooses a host for a new instance. Waking a suspended host takes longer than clients wait, so in that
    /// case the error asks them to retry.
    async fn choose_host(&self, id: Uuid, spec: &InstanceSpec) -> Result<Uuid, ApiError> {
        let facts = &self.api.instances.admission.facts;

        // The only host refuses by itself what does not fit.
        if !name_claims::has_other_members(&self.api) {
            return Ok(facts.current().id);
        }

        let snapshots = self.api.pool_view.snapshots().await;
        let pool = facts.cluster_config().ok();
        let name_of = |snapshot: &HostSnapshot| {
            let member = pool.as_ref().and_then(|pool| pool.member(snapshot.host.id));
            member
                .map_or(&snapshot.host.hostname, |member| &member.name)
                .clone()
        };
        let mut survey = Survey::of_snapshots(&snapshots, now(), name_of);

        // The name is claimed already.
        survey.names.clear();

        let request = NewInstances::named(spec.clone(), [(id, spec.name.clone())]);
        let mut refusal = match plan_one(&survey, &request, &Conflicts::default()) {
            Ok(planned) => return Ok(planned.host),
            Err(error) => error.to_api(),
        };
        if wake_on_lan::wake_host_for(facts, &refusal).await {
            refusal
                .message
                .push_str("; a suspended host is waking up, try again in a minute");
            refusal = refusal.with("why", "waking");
        }
        Err(refusal)
    }

    /// Fails if another instance of this host has the claimed name. The request may go to a different host.
    async fn check_name_unused_here(&self, claim: &NameClaim) -> Result<(), InstanceError> {
        let instances = &self.api.instances;
        let check = |records: &_| instances.check_name_unused(claim.instance, &claim.name, records);

        instances.registry.read(check).await
    }

    /// Checks that a restricted caller adds only shared images. A private one is refused like one that does not exist.
    async fn check_images(
        &self,
        principal: &Principal,
        change: &InstanceChange,
        current: Option<&Instance>,
    ) -> Result<(), ApiError> {
        for name in image_limits::added_images(change, current) {
            if !Box::pin(self.api.pool_images.is_open_to_all(&name)).await {
                let action = format!(
                    "use the image {name}, because the pool does not share one of that name; ask an administrator to add or share it"
                );
                return Err(principal.denial(action).with("field", "image"));
            }
        }
        Ok(())
    }

    /// Checks the ID and the spec that a change asks for. `found` is the instance `id`.
    async fn check_change(
        &self,
        principal: &Principal,
        id: Uuid,
        change: &InstanceChange,
        found: Option<&Located>,
    ) -> Result<(), ErrorResponse> {
        // The source's host cannot check the new ID against instances on other hosts.
        if let Some(new_id) = change.derived_id()
            && let Some((host, _)) = self.locate(principal, new_id).await?
            && found.is_some_and(|(source_host, _)| *source_host != host)
        {
            let message =
                format!("an instance with the ID {new_id} exists on another host; choose another ID");
            return Err(ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("field", "id")
                .into());
        }
        if !principal.is_restricted() {
            return Ok(());
        }
        let instance = found.map(|(_, instance)| instance);
        if let InstanceChange::Put(spec) = change {
            principal.check_group(spec.placement.group.as_deref())?;
            if spec.placement.service.is_some() {
                check_service_access(principal)?;
            }
        }
        self.check_images(principal, change, instance).await?;
        match (principal.owner(), instance) {
            (Some(owner), _) => owner_limits::check(&owner.spec.name, change, instance)
                .map_err(|denial| principal.denial(&denial).with("field", denial.field()))?,
            (None, Some(instance)) => group_limits::check_pending_kept(principal, instance, change)?,
            (None, None) => {}
        }
        let current = instance.map(|instance| &instance.spec);
        let is_clone = matches!(change, InstanceChange::Clone(_));
        // The owner's rule is the stricter one, except that it lets a clone have what its source was granted.
        let Some(spec) = change
            .requested_spec(current)
            .filter(|_| is_clone || principal.owner().is_none())
        else {
            return Ok(());
        };
        let snapshots = if group_limits::claims_ports(&spec) {
            self.api.pool_view.snapshots().await
        } else {
            Vec::new()
        };
        let (id, granted) = (change.derived_id().unwrap_or(id), current.filter(|_| !is_clone));
        let reserved = self.reserved_ports(principal, &snapshots);
        Ok(group_limits::check(
            principal, id, &spec, granted, &snapshots, &reserved,
        )?)
    }

    /// Finds the instance of a request, and completes an edit with its settings.
    async fn locate_and_parse(
        &self,
        principal: &Principal,
        id: Uuid,
        parts: &Parts,
        below: &[&str],
        body: Bytes,
    ) -> Result<(Option<Located>, Bytes, InstanceChange), ErrorResponse> {
        let parse = |current: Option<&Instance>| {
            let body = complete_body(&parts.method, below, body, current)?;
            let change = InstanceChange::parse(&parts.method, below, &body, current)?;
            Ok::<_, ErrorResponse>((body, change))
        };

        match self.locate(principal, id).await {
            Ok(found) => {
                let (body, change) = parse(found.as_ref().map(|(_, instance)| instance))?;
                Ok((found, body, change))
            }
            // Another user's instance must look missing, so a bad body is refused first here too.
            Err(error) if error.code() == ErrorCode::InstanceNotFound => parse(None).and(Err(error)),
            Err(error) => Err(error),
        }
    }

    /// Forwards a request to the instance's host. A new instance goes to the host that the planner chooses. `below`
    /// has the path segments after the ID.
    pub(super) async fn forward_instance_request(
        &self,
        principal: &Principal,
        id: &str,
        below: &[&str],
        parts: Parts,
        body: Bytes,
    ) -> Result<Response, ErrorResponse> {
        let id = parse_id(id)?;
        if matches!(principal, Principal::Token(_)) {
            if principal.is_restricted() {
                access::check_group_token(&parts.method, below, parts.uri.path())?;
            } else if matches!(below, ["reset"]) {
                // No token was issued with the permission to reinstall.
                return Err(no_endpoint(&parts.uri));
            }
        }
        let (found, body, change) = self.locate_and_parse(principal, id, &parts, below, body).await?;
        let current = found.as_ref().map(|(_, instance)| instance);
        if principal.owner().is_some() && matches!(change, InstanceChange::Put(_)) {
            let requested = parse_json::<api::CreateInstance>(&body)?.generation;
            owner_limits::check_generation(requested, current.map(|instance| instance.generation))
                .map_err(|denial| principal.denial(&denial).with("field", denial.field()))?;
        }
        if found.is_some() || matches!(change, InstanceChange::Put(_)) {
            self.check_change(principal, id, &change, found.as_ref()).await?;
        }
        let new_name = change.new_name(current);
        let claim = match new_name.filter(|_| name_claims::has_other_members(&self.api)) {
            Some(name) => {
                let named = change.derived_id().unwrap_or(id);
                Some(name_claims::acquire(&self.api, named, name.to_owned()).await?)
            }
            None => None,
        };
        let forwarded = async {
            if let Some(claim) = &claim {
                self.check_name_unused_here(claim).await?;
            }
            let host = match (&found, &change) {
                (Some((host, _)), _) => *host,
                (None, InstanceChange::Put(spec)) => self.choose_host(id, spec).await?,
                (None, _) => self.host_of_replacement(principal, id, &change).await?,
            };
            let remote = (host != self.api.replication.host_id())
                .then(|| self.client(host))
                .transpose()?;
            let reservation = quotas::admit(&self.api, id, &change, current).await?;
            let response = match &remote {
                None => self.forward_local(principal, parts, body).await,
                Some(client) => forward_remote(client, principal, parts, body).await,
            };
            Ok::<_, ErrorResponse>(response.map(|response| (host, reservation, response)))
        };
        let outcome = match Box::pin(forwarded).await {
            // Without a response, the change may still happen, so its reservation and its claim are left to time out.
            Ok(unanswered) => Ok(unanswered?),
            Err(refusal) => Err(refusal),
        };
        if let Some(claim) = claim {
            name_claims::release(&self.api, claim).await;
        }
        let (host, reservation, response) = outcome?;
        let is_changed_peer = host != self.api.replication.host_id() && response.status().is_success();
        self.api
            .users
            .settle(reservation, is_changed_peer.then_some(host));
        let facts = &self.api.instances.admission.facts;
        let name = facts
            .cluster_config()
            .ok()
            .and_then(|pool| Some(pool.member(host)?.name.clone()));
        Ok(add_host_fields(
            response,
            host,
            &name.unwrap_or_else(|| facts.current().hostname.clone()),
        )
        .await)
    }

    /// Returns the host for a repeated reinstall of `id`, which finds only its replacement.
    async fn host_of_replacement(
        &self,
        principal: &Principal,
        id: Uuid,
        change: &InstanceChange,
    ) -> Result<Uuid, InstanceError> {
        let replacement = match change.derived_id() {
            Some(new_id) => self.locate(principal, new_id).await.ok().flatten(),
            None => None,
        };
        let replacement = replacement.filter(|(_, new)| new.reset_of == Some(id));
        Ok(replacement.ok_or(InstanceError::NotFound { id })?.0)
    }
}
