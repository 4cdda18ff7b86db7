//! The pool's domain and its published names. This module changes their records; each host's load balancer and firewall
//! follow those, and [`CertificateManager`] obtains the certificate.

mod address;
mod console;
mod validation;

use std::sync::Arc;
use std::time::Duration;

use api::{
    ApiError, DomainSettings, DomainStatus, ErrorCode, InstanceSpec, NameStatus, NameTarget, POOL_DOMAIN_ID,
    PUBLISHED_NAMES_MAX, PoolRecord, Presence, PublishedName,
};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use self::address::AddressKeeper;
use self::validation::invalid;
use crate::certificates::CertificateManager;
use crate::certificates::dns::ChallengeRecord;
use crate::certificates::wildcard::{StoredAuthority, order_for};
use crate::cluster::certificates::PoolCertificate;
use crate::cluster::client_filter::ClientFilter;
use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::names::{DOMAIN_KEY, FILTERS_PREFIX, NAMES_PREFIX, PoolDomain, is_label};
use crate::cluster::view::PoolView;
use crate::compute::manager::InstanceManager;
use crate::network::PortReservation;
use crate::state::registry::InstanceRecords;
use crate::sys::periodic::Periodic;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct NameManager {
    mesh: Arc<ClusterNetwork>,
    certificates: Arc<CertificateManager>,
    instances: Arc<InstanceManager>,
    view: Arc<PoolView>,
}

impl NameManager {
    pub fn new(
        certificates: &Arc<CertificateManager>,
        instances: &Arc<InstanceManager>,
        view: &Arc<PoolView>,
    ) -> Arc<Self> {
        Arc::new(Self {
            mesh: Arc::clone(&certificates.mesh),
            certificates: Arc::clone(certificates),
            instances: Arc::clone(instances),
            view: Arc::clone(view),
        })
    }

    fn domain(&self) -> Option<PoolDomain> {
        PoolDomain::read(&self.mesh.records)
    }

    fn edit(&self, key: &str, value: Value) -> PoolRecord {
        self.mesh.records.edit(key, value)
    }

    pub fn status(&self) -> DomainStatus {
        let domain = self.domain();
        let address = address::current(&self.mesh, domain.as_ref().map(|domain| &domain.settings));
        let needs_virtual_ip = address::needs_virtual_ip(&self.mesh);

        let Some(PoolDomain {
            mut settings, names, ..
        }) = domain
        else {
            return DomainStatus {
                address,
                needs_virtual_ip,
                ..DomainStatus::default()
            };
        };

        let router = self.mesh.name_router_state();
        let describe = |(name, published): (String, PublishedName)| NameStatus {
            url: settings.url(&name),
            target: published.target,
            is_public: published.is_public,
            answers: router.answering.contains(&name),
            name,
        };
        let names = names.into_iter().map(describe).collect();

        let certificate = self
            .certificates
            .list()
            .into_iter()
            .find(|status| status.id == POOL_DOMAIN_ID);
        let is_uploaded = certificate.as_ref().is_some_and(|status| status.acme.is_none());
        let authority = StoredAuthority::read(&self.mesh.records, &settings.name)
            .filter(|_| settings.dns.is_none() && !is_uploaded);
        let outcome = address::outcome(&self.mesh.records, &settings, address);

        if let Some(dns) = &mut settings.dns {
            dns.secret.clear();
        }
        DomainStatus {
            settings: Some(settings),
            address,
            needs_virtual_ip,
            has_set_address: outcome == Some(Ok(())),
            address_problem: outcome.and_then(Result::err),
            certificate,
            authority: authority.map(|authority| authority.certificate),
            problem: router.problem,
            names,
        }
    }

    pub async fn set_domain(&self, settings: DomainSettings) -> Result<DomainStatus, ApiError> {
        let current = self.domain();
        let settings = validation::normalize(settings, current.as_ref().map(|current| &current.settings))?;

        if current
            .as_ref()
            .is_none_or(|current| current.settings.port != settings.port)
        {
            self.check_port(settings.port)?;
        }
        if let Some(current) = &current {
            console::check_domain_change(current, &settings)?;
        }

        // A wrong token must not replace a domain that works. One that is unchanged need not wait for the provider.
        let is_unchanged = current.as_ref().is_some_and(|current| {
            (&current.settings.name, &current.settings.dns) == (&settings.name, &settings.dns)
        });
        if let Some(dns) = settings.dns.as_ref().filter(|_| !is_unchanged) {
            Box::pin(ChallengeRecord::probe(dns, &settings.name))
                .await
                .map_err(|cause| {
                    invalid("probe", &format!("nothing was changed: {cause}")).with("cause", cause)
                })?;
        }

        let mut changes = vec![self.edit(DOMAIN_KEY, json!(settings))];
        let mut authority = StoredAuthority::read(&self.mesh.records, &settings.name);
        if settings.dns.is_none() && authority.is_none() {
            let generated = StoredAuthority::generate(&settings.name)
                .map_err(|error| ApiError::new(ErrorCode::Internal, error))?;
            changes.push(self.edit(&StoredAuthority::record_key(&settings.name), json!(generated)));
            authority = Some(generated);
        }

        // A certificate that the user has uploaded stays, until the domain or the way to get one changes.
        let certificate = PoolCertificate::read(&self.mesh.records, POOL_DOMAIN_ID);
        let is_same_issuer =
            current.is_some_and(|current| current.settings.name == settings.name && settings.dns.is_none());
        if !(is_same_issuer && certificate.order.is_none() && certificate.issued.is_some()) {
            let order = order_for(&settings, authority.as_ref());
            changes.push(self.edit(&PoolCertificate::key(POOL_DOMAIN_ID, "order"), json!(order)));
            changes.push(self.edit(&PoolCertificate::key(POOL_DOMAIN_ID, "failure"), Value::Null));
        }
        changes.extend(address::retry(&self.mesh.records, &settings.name));

        self.mesh.publish(changes).await?;
        Ok(self.status())
    }

    pub async fn remove_domain(&self) -> Result<(), ApiError> {
        let records = &self.mesh.records;
        let mut changes = [
            DOMAIN_KEY,
            NAMES_PREFIX,
            FILTERS_PREFIX,
            &PoolCertificate::key(POOL_DOMAIN_ID, ""),
        ]
        .map(|prefix| records.deletions(prefix))
        .concat();
        changes.extend(console::detach(records));
        self.mesh.publish(changes).await
    }

    fn check_port(&self, port: u16) -> Result<(), ApiError> {
        let services = self.certificates.services.list().into_iter();
        let service = services
            .filter(|service| !service.ended)
            .find(|service| service.spec.port == Some(port));
        let owner = service
            .map(|service| service.spec.name)
            .or_else(|| self.mesh.virtual_ip_ports().remove(&port));

        let owner = match owner {
            Some(owner) => owner,
            None if PortReservation::bind(port, true).is_err() => {
                "a program or a port forward of this host".to_owned()
            }
            None => return Ok(()),
        };
        let message = format!(
            "cannot set the domain: port {port} is used by {owner}; move that to another port, or choose another here"
        );
        Err(ApiError::new(ErrorCode::WrongState, message)
            .with("why", "domain.port_taken")
            .with("port", u32::from(port))
            .with("owner", owner))
    }

    pub async fn publish(&self, label: &str, name: PublishedName) -> Result<DomainStatus, ApiError> {
        let domain = self
            .domain()
            .ok_or_else(|| invalid("no_domain", "the pool has no domain; set one first"))?;
        if !is_label(label) {
            return Err(invalid(
                "label",
                "a name has 1 to 63 lower-case letters, digits and inner hyphens, and no dot",
            ));
        }

        match domain.names.get(label) {
            // Browsers would send one program's cookies and saved passwords to another.
            Some(existing)
                if !existing.target.has_same_receiver(name.target) && !self.is_deleted(existing.target) =>
            {
                let message = format!("{label} already leads to something else; unpublish it first");
                return Err(ApiError::new(ErrorCode::NameTaken, message)
                    .with("why", "domain")
                    .with("name", label));
            }
            None if domain.names.len() >= PUBLISHED_NAMES_MAX => {
                return Err(invalid(
                    "too_many",
                    &format!("a pool publishes at most {PUBLISHED_NAMES_MAX} names"),
                ));
            }
            _ => {}
        }

        // A name whose target is down can still be withdrawn from the Internet.
        let mut changes = Vec::new();
        if domain
            .names
            .get(label)
            .is_none_or(|existing| existing.target != name.target)
        {
            let filter = self.check_target(name.target).await?;
            changes.extend(self.update_filter(&domain, label, &filter));
        }

        changes.extend(console::claim(&self.mesh.records, &domain, label, name.target)?);
        changes.push(self.edit(&format!("{NAMES_PREFIX}{label}"), json!(name)));
        self.mesh.publish(changes).await?;
        Ok(self.status())
    }

    /// An instance that is lost, or whose host is down, may come back and keeps its name.
    fn is_deleted(&self, target: NameTarget) -> bool {
        match target {
            NameTarget::Instance { id, .. } => {
                let pool = self.mesh.host_info().cluster_config().ok();
                pool.and_then(|pool| self.mesh.instance_register.presence(id, &pool))
                    == Some(Presence::Deleted)
            }
            NameTarget::Service { id } => self
                .certificates
                .services
                .get(id)
                .is_none_or(|service| service.ended),
            NameTarget::WebConsole | NameTarget::Unknown => false,
        }
    }

    /// Returns the target's filter, which must be in place before the name is.
    async fn check_target(&self, target: NameTarget) -> Result<ClientFilter, ApiError> {
        match target {
            NameTarget::Instance { port: 0, .. } => Err(invalid("port", "the port must be 1 to 65535")),
            NameTarget::Instance { id, port, .. } => {
                let snapshots = self.view.snapshots().await;
                let mut instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
                let instance = instances
                    .find(|instance| instance.id == id)
                    .ok_or_else(|| invalid("no_target", "no host that can be reached has this instance"))?;
                Ok(self.filter_of(&instance.spec, port))
            }
            NameTarget::Service { id } => match self
                .certificates
                .services
                .get(id)
                .filter(|service| !service.ended)
            {
                Some(service) if service.spec.is_http() => Ok(ClientFilter::default()),
                Some(_) => Err(invalid(
                    "not_http",
                    "only a service with a health check path speaks HTTP; give it one",
                )),
                None => Err(invalid("no_target", "the pool has no such service")),
            },
            NameTarget::WebConsole => Ok(ClientFilter::default()),
            NameTarget::Unknown => Err(invalid(
                "no_target",
                "this agent does not know the kind of target",
            )),
        }
    }

    fn filter_of(&self, spec: &InstanceSpec, port: u16) -> ClientFilter {
        let group = self
            .mesh
            .network()
            .group_firewall(spec)
            .map(|group| group.firewall);
        ClientFilter::new(group.as_ref(), spec.firewall(), port)
    }

    /// Returns the record that gives a name this filter, unless it has that.
    fn update_filter(&self, domain: &PoolDomain, label: &str, filter: &ClientFilter) -> Option<PoolRecord> {
        let wanted = Some(filter).filter(|filter| !filter.0.is_empty());
        (domain.filters.get(label) != wanted).then(|| {
            self.mesh
                .records
                .note(&format!("{FILTERS_PREFIX}{label}"), json!(wanted))
        })
    }

    /// Passes changes of the firewall rules of this host's instances on to the load balancers.
    async fn follow_firewalls(&self, domain: &PoolDomain) -> Vec<PoolRecord> {
        let list_specs = |records: &InstanceRecords| -> Vec<_> {
            let local = domain.names.iter().filter_map(|(label, name)| {
                let NameTarget::Instance { id, port, .. } = name.target else {
                    return None;
                };
                let record = records.get(&id)?;
                let is_owned = record.intent.superseded_by.is_none() && !record.is_incoming();
                is_owned.then(|| (label, record.spec.clone(), port))
            });
            local.collect()
        };

        let specs = self.instances.registry.read(list_specs).await.into_iter();
        specs
            .filter_map(|(label, spec, port)| self.update_filter(domain, label, &self.filter_of(&spec, port)))
            .collect()
    }

    pub async fn unpublish(&self, label: &str) -> Result<(), ApiError> {
        self.withdraw(label, self.edit(&format!("{NAMES_PREFIX}{label}"), Value::Null))
            .await
    }

    /// Stores the `deletion` of a name, and removes what goes with the name.
    async fn withdraw(&self, label: &str, deletion: PoolRecord) -> Result<(), ApiError> {
        let Some(domain) = self.domain() else {
            return Ok(());
        };
        let Some(name) = domain.names.get(label) else {
            return Ok(());
        };

        let mut changes = vec![deletion];
        changes.extend(self.update_filter(&domain, label, &ClientFilter::default()));
        if name.target == NameTarget::WebConsole {
            changes.extend(console::detach(&self.mesh.records));
        }
        self.mesh.publish(changes).await
    }

    /// Withdraws the names of the services that were deleted. Unlike an instance, a service has no recycle bin to
    /// return from.
    pub async fn unpublish_deleted_services(&self) -> Result<(), ApiError> {
        let services = &self.certificates.services;
        let is_deleted = |id| services.get(id).is_some_and(|service| service.ended);

        for (label, name) in self.domain().into_iter().flat_map(|domain| domain.names) {
            if matches!(name.target, NameTarget::Service { id } if is_deleted(id)) {
                let deletion = self
                    .mesh
                    .records
                    .note(&format!("{NAMES_PREFIX}{label}"), Value::Null);
                self.withdraw(&label, deletion).await?;
            }
        }
        Ok(())
    }

    /// Keeps the DNS record and the names' targets and filters current, until `cancel` is triggered.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut address = AddressKeeper::default();
        let mut passes = Periodic::fixed_delay(CHECK_INTERVAL, &cancel);

        while passes.next_pass().await {
            let Some(domain) = self.domain() else { continue };
            let mut changes = self.follow_reinstalls(&domain).await;
            changes.extend(self.follow_firewalls(&domain).await);

            if self.certificates.rank().0 == 0 {
                let update = Box::pin(address.update(&self.mesh, &domain.settings));
                changes.extend(cancel.run_until_cancelled(update).await.flatten());
            }

            if !changes.is_empty()
                && let Err(error) = self.mesh.publish(changes).await
            {
                tracing::warn!(%error, "cannot store a change to the pool's names; will retry");
            }
        }
    }

    /// A reinstall gives an instance a new ID. It inherits the names, as it does the addresses.
    async fn follow_reinstalls(&self, domain: &PoolDomain) -> Vec<PoolRecord> {
        let list_successors = |records: &InstanceRecords| -> Vec<_> {
            let reinstalled = records
                .values()
                .filter_map(|record| Some((record.intent.reinstalled_from?.id, record.id)));
            reinstalled
                .filter(|(origin, _)| !records.contains_key(origin))
                .collect()
        };
        let successors = self.instances.registry.read(list_successors).await;

        let follow = |(label, name): (&String, &PublishedName)| {
            let NameTarget::Instance { id, port, uses_tls } = name.target else {
                return None;
            };
            let &(_, id) = successors.iter().find(|(origin, _)| *origin == id)?;
            let target = NameTarget::Instance { id, port, uses_tls };
            Some(self.mesh.records.note(
                &format!("{NAMES_PREFIX}{label}"),
                json!(PublishedName { target, ..*name }),
            ))
        };
        domain.names.iter().filter_map(follow).collect()
    }
}
