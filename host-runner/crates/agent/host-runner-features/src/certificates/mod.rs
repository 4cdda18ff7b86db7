//! The certificates of the web console, of services and of the pool's domain: uploaded, or obtained and renewed.

mod acme;
pub mod dns;
mod renewal;
mod upload;
pub mod wildcard;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{
    AcmeOrder, ApiError, CertificateStatus, CertificateWarning, ErrorCode, POOL_DOMAIN_ID, PoolRecord,
    Problem, SetCertificate, WEB_CONSOLE_CERTIFICATE,
};
use pki::pem;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use self::renewal::REPORTED_FAILURES;
pub(crate) use self::upload::UNSERVABLE;
use crate::cluster::certificates::{
    DeclaredCertificate, IssuedCertificate, OrderFailure, PoolCertificate, is_domain, is_reserved_id,
};
use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::names::PoolDomain;
use crate::cluster::pem_repair::repaired_records;
use crate::cluster::records::WEB_CONSOLE_SETTINGS;
use crate::cluster::service_registry::ServiceRegistry;
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::trusted_now;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const DOMAINS_MAX: usize = 20;

#[derive(Debug)]
pub struct CertificateManager {
    pub mesh: Arc<ClusterNetwork>,
    pub services: Arc<ServiceRegistry>,
}

impl CertificateManager {
    pub fn new(mesh: &Arc<ClusterNetwork>, services: Arc<ServiceRegistry>) -> Arc<Self> {
        Arc::new(Self {
            mesh: Arc::clone(mesh),
            services,
        })
    }

    pub fn list(&self) -> Vec<CertificateStatus> {
        let status = |(name, certificate): (String, PoolCertificate)| CertificateStatus {
            id: certificate.id,
            name,
            is_pending: renewal::is_pending(&certificate),
            problem: certificate.failure.map(|failure| failure.message),
            acme: certificate.order,
            expires_at: certificate.issued.map(|issued| issued.not_after),
        };
        self.in_use().map(status).collect()
    }

    /// Returns the certificates that need an administrator, which only one host reports, and why this host does not
    /// serve the names.
    pub fn problems(&self) -> Vec<Problem> {
        let failing = self
            .in_use()
            .filter(|(_, certificate)| renewal::needs_attention(certificate, trusted_now()));
        let reported = failing.filter(|_| self.rank().0 == 0);
        let mut problems: Vec<_> = reported
            .map(|(name, _)| Problem::CertificateNotRenewed { name })
            .collect();

        problems.extend(
            self.mesh
                .name_router_state()
                .problem
                .map(|reason| Problem::NamesUnavailable { reason }),
        );
        problems
    }

    /// Stores a certificate or an order. Until an order is fulfilled, the previous certificate stays in use.
    pub async fn set(&self, id: Uuid, request: SetCertificate) -> Result<(), ApiError> {
        if self.owner_name(id).is_none() {
            return Err(invalid(
                "id",
                "enable the web console, or create the service, first",
            ));
        }
        let edit = |field, value| self.mesh.records.edit(&PoolCertificate::key(id, field), value);
        let mut changes = vec![edit("failure", Value::Null)];
        match (request.acme, request.pem) {
            (Some(_), None) if id == POOL_DOMAIN_ID => {
                return Err(invalid(
                    "acme",
                    "the domain's settings order its certificate; set the domain again",
                ));
            }
            (Some(order), None) => {
                self.check_challenge_port(id)?;
                changes.push(edit("order", json!(normalize(order)?)));
            }
            (None, Some(text)) => {
                let issued = upload::check(id, &text)?;
                if request.force != Some(true) {
                    upload::refuse_any(&self.warnings(id, &issued))?;
                }
                changes.extend([edit("order", Value::Null), edit("issued", json!(issued))]);
            }
            _ => return Err(invalid("acme", "specify either `acme` or `pem`")),
        }
        self.store(id, changes).await
    }

    /// Stores a user's change. It supersedes the certificate that a service's spec has declared.
    async fn store(&self, id: Uuid, mut changes: Vec<PoolRecord>) -> Result<(), ApiError> {
        let records = &self.mesh.records;
        let is_declared = |service: &api::Service| {
            service.spec.certificate.is_some() || DeclaredCertificate::read(records, id).is_some()
        };
        let Some(service) = self.live_service(id).filter(is_declared) else {
            return self.mesh.publish(changes).await;
        };

        let superseded = DeclaredCertificate {
            text: None,
            generation: service.generation,
        };
        changes.push(records.edit(&PoolCertificate::key(id, "declared"), json!(superseded)));
        self.mesh.publish(changes).await?;

        // The next edit of the service would otherwise carry the text into a generation that is adopted again.
        let removed = self.services.remove_certificate(service);
        removed.map_err(|error| error.to_api())
    }

    /// Checks an upload without storing it.
    pub fn preview(&self, id: Uuid, request: &SetCertificate) -> Result<Vec<CertificateWarning>, ApiError> {
        let Some(text) = &request.pem else {
            return Ok(Vec::new());
        };
        Ok(self.warnings(id, &upload::check(id, text)?))
    }

    /// Refuses a certificate in the spec of a service if it would refuse to upload it. The load balancer decides
    /// about a text that cannot be parsed.
    pub fn check_declared(&self, service: Uuid, text: &str) -> Result<(), ApiError> {
        let Ok(issued) = IssuedCertificate::parse(text) else {
            return Ok(());
        };
        let Some(warning) = self.warnings(service, &issued).pop() else {
            return Ok(());
        };

        let message = format!(
            "cannot save the service: browsers would reject its certificate, because {warning}; give another, or leave it out and use `millpondctl certificate set`"
        );
        Err(ApiError::new(ErrorCode::MalformedRequest, message).with("field", "certificate"))
    }

    fn warnings(&self, id: Uuid, issued: &IssuedCertificate) -> Vec<CertificateWarning> {
        // The names under which clients reach a service are unknown.
        let records = &self.mesh.records;
        let console: Option<api::WebConsoleSettings> = records.get(WEB_CONSOLE_SETTINGS);
        let domain = match id {
            WEB_CONSOLE_CERTIFICATE => console.and_then(|settings| settings.domain),
            POOL_DOMAIN_ID => PoolDomain::read(records).map(|domain| domain.settings.host_name("any-name")),
            _ => None,
        };
        upload::warnings(issued, domain, trusted_now())
    }

    /// The load balancer can answer challenges beside a service only if that speaks plain HTTP.
    fn check_challenge_port(&self, owner: Uuid) -> Result<(), ApiError> {
        let is_in_the_way = |service: &api::Service| {
            let spec = &service.spec;
            let has_tls = || {
                PoolCertificate::read(&self.mesh.records, service.id)
                    .issued
                    .is_some()
            };
            !service.ended && spec.port == Some(80) && (!spec.is_http() || has_tls() || service.id == owner)
        };
        if self.services.list().iter().any(is_in_the_way) {
            return Err(invalid(
                "acme",
                "ACME needs port 80; move the service there to another port, or give it a health check path and no certificate",
            ));
        }
        Ok(())
    }

    pub async fn remove(&self, id: Uuid) -> Result<(), ApiError> {
        // The names cannot do without a certificate, so theirs stays in use until a new one replaces it.
        if let Some(domain) = PoolDomain::read(&self.mesh.records).filter(|_| id == POOL_DOMAIN_ID) {
            return self
                .mesh
                .publish(wildcard::replace(&self.mesh.records, &domain.settings))
                .await;
        }

        let deletions = ["order", "issued", "failure"]
            .map(|field| self.mesh.records.deletions(&PoolCertificate::key(id, field)));
        self.store(id, deletions.concat()).await
    }

    /// Renews certificates until `cancel` is triggered.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut unchanged_since: BTreeMap<Uuid, (PoolCertificate, Instant)> = BTreeMap::new();
        let mut schedule = Periodic::fixed_delay(CHECK_INTERVAL, &cancel);
        let mut repaired_digest = String::new();
        while schedule.next_pass().await {
            // Not only at the start: a 0.4.0 agent or an older backup can bring such records at any time.
            let digest = self.mesh.records.digest();
            if std::mem::replace(&mut repaired_digest, digest.clone()) != digest {
                log_failure(self.mesh.publish(repaired_records(&self.mesh.records)).await);
            }

            let mut earlier = std::mem::take(&mut unchanged_since);
            for PoolCertificate { id, .. } in PoolCertificate::list(&self.mesh.records) {
                // Another host may have renewed it while this one was busy with the one before.
                let certificate = PoolCertificate::read(&self.mesh.records, id);
                if self.is_orphan(id) {
                    let deletions = self.mesh.records.deletions(&PoolCertificate::key(id, ""));
                    log_failure(self.mesh.publish(deletions).await);
                }
                if self.owner_name(id).is_none() || !renewal::is_due(&certificate, trusted_now()) {
                    continue;
                }
                let since = earlier
                    .remove(&id)
                    .filter(|(seen, _)| *seen == certificate)
                    .map_or_else(Instant::now, |(_, since)| since);
                if since.elapsed() < renewal::delay(&certificate, self.rank()) {
                    unchanged_since.insert(id, (certificate, since));
                } else if let Some(result) = cancel
                    .run_until_cancelled(Box::pin(self.renew(certificate)))
                    .await
                {
                    log_failure(result);
                }
            }
        }
    }

    async fn renew(&self, certificate: PoolCertificate) -> Result<(), ApiError> {
        let PoolCertificate {
            id,
            order: Some(order),
            failure,
            ..
        } = certificate
        else {
            return Ok(());
        };
        let obtained = match id {
            POOL_DOMAIN_ID => wildcard::obtain(&self.mesh, &order).await,
            _ => acme::obtain(&self.mesh, &order, &acme::Challenge::Http).await,
        };
        let issued = obtained.and_then(|text| {
            Ok(IssuedCertificate {
                order: Some(order.clone()),
                ..IssuedCertificate::parse(&text)?
            })
        });
        if PoolCertificate::read(&self.mesh.records, id).order.as_ref() != Some(&order) {
            return Ok(());
        }
        let note = |field, value| self.mesh.records.note(&PoolCertificate::key(id, field), value);
        let message = match &issued {
            // As a failure, so that a wrong clock does not use up the authority's rate limit at once.
            Ok(issued) if issued.not_after < trusted_now() => {
                Some("the new certificate has expired by the clock of the host that obtained it".to_owned())
            }
            result => result.as_ref().err().cloned(),
        };
        tracing::info!(domains = ?order.domains, error = message, "ordered a certificate");
        let count = failure.map_or(1, |failure| failure.count.saturating_add(1));
        let mut changes = vec![note(
            "failure",
            json!(message.map(|message| OrderFailure { count, message })),
        )];
        changes.extend(issued.map(|issued| note("issued", json!(issued))));
        self.mesh.publish(changes).await
    }

    /// Returns the certificates that users have given or ordered, with the names of their owners.
    fn in_use(&self) -> impl Iterator<Item = (String, PoolCertificate)> {
        let all = PoolCertificate::list(&self.mesh.records).into_iter();
        all.filter_map(|mut certificate| {
            // The console's status reports its self-signed certificate, which the console renews itself.
            certificate.issued.take_if(|issued| issued.is_self_signed());

            let PoolCertificate {
                order,
                issued,
                failure,
                ..
            } = &certificate;
            let exists = order.is_some() || issued.is_some() || failure.is_some();
            Some((self.owner_name(certificate.id).filter(|_| exists)?, certificate))
        })
    }

    fn owner_name(&self, id: Uuid) -> Option<String> {
        if id == POOL_DOMAIN_ID {
            return PoolDomain::read(&self.mesh.records).map(|domain| domain.settings.host_name("*"));
        }
        if id == WEB_CONSOLE_CERTIFICATE {
            let settings: Option<api::WebConsoleSettings> = self.mesh.records.get(WEB_CONSOLE_SETTINGS);
            return settings.map(|_| "web-console".to_owned());
        }
        self.live_service(id).map(|service| service.spec.name)
    }

    fn live_service(&self, id: Uuid) -> Option<api::Service> {
        let service = self.services.get(id);
        service.filter(|service| !service.ended && !is_reserved_id(id))
    }

    /// Returns whether the deletion of a certificate's service is on record. That a service is unknown proves nothing.
    fn is_orphan(&self, id: Uuid) -> bool {
        let deleted_at = match self.services.get(id) {
            Some(service) => service.ended.then_some(service.generation),
            None => self.services.dropped_generation(id),
        };

        // A later certificate belongs to a new service with the same ID, of which this host has yet to hear.
        let declared_at =
            DeclaredCertificate::read(&self.mesh.records, id).map(|declared| declared.generation);
        deleted_at.is_some() && declared_at <= deleted_at && !is_reserved_id(id)
    }

    /// Returns this host's position among the hosts that are up, and their number.
    pub fn rank(&self) -> (usize, usize) {
        let (own, peers) = (self.mesh.host_info().current().id, self.mesh.reachable_peers());
        (
            peers.iter().filter(|(peer, _)| *peer < own).count(),
            peers.len() + 1,
        )
    }
}

fn normalize(mut order: AcmeOrder) -> Result<AcmeOrder, ApiError> {
    for domain in &mut order.domains {
        *domain = domain.trim().trim_end_matches('.').to_ascii_lowercase();
    }
    if !(1..=DOMAINS_MAX).contains(&order.domains.len()) || !order.domains.iter().all(|name| is_domain(name))
    {
        return Err(invalid(
            "domains",
            &format!("specify 1 to {DOMAINS_MAX} DNS names such as www.example.com, without wildcards"),
        ));
    }
    if order
        .directory
        .as_ref()
        .is_some_and(|url| !url.starts_with("https://"))
    {
        return Err(invalid(
            "directory",
            "the directory's URL must start with https://",
        ));
    }
    if let Some(Err(error)) = order.directory_ca.as_deref().map(pem::certificates) {
        return Err(invalid("directory_ca", &error.to_string()));
    }
    Ok(order)
}

fn invalid(field: &'static str, reason: &str) -> ApiError {
    ApiError::new(
        ErrorCode::MalformedRequest,
        format!("cannot set the certificate: {reason}"),
    )
    .with("field", field)
    .with("why", "pool_certificate")
}

fn log_failure(result: Result<(), ApiError>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot store a certificate");
    }
}
