//! Makes a pool certificate of the `certificate` in a service's spec.
//!
//! A request stores the text in the service's definition, as releases up to 0.4.0 did for good. That is one write, so
//! no host has the service without its certificate. Every host then adopts what it finds there, whether it comes from a
//! request, an older state file, a backup or a 0.4.0 agent. Once all hosts have the records, the text leaves the
//! definition.

use std::time::Duration;

use api::{PoolRecord, Service};
use pki::pem_repair::repair;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::ServiceManager;
use crate::cluster::certificates::{
    CertificateOrigin, DeclaredCertificate, IssuedCertificate, PoolCertificate, is_reserved_id,
};
use crate::cluster::records::RecordStore;
use crate::cluster::service_registry::ServiceError;
use crate::sys::periodic::Periodic;

const HANDOVER_INTERVAL: Duration = Duration::from_secs(3);

impl ServiceManager {
    /// Makes the certificate in a spec that was just stored the service's only one, or removes the one it had there.
    pub(super) fn declare_certificate(&self, service: &Service) -> Result<(), ServiceError> {
        let records = declaration(service, &self.mesh.records);
        let merged = self.mesh.merge_records(records).map(drop);
        merged.map_err(|cause| ServiceError::CertificateNotStored(Box::new(cause)))
    }

    pub(super) fn adopt_certificates(&self) {
        let services = self.registry.list();
        let adoptions = services
            .iter()
            .flat_map(|service| adoption(service, &self.mesh.records));
        let records: Vec<PoolRecord> = adoptions.collect();

        if !records.is_empty()
            && let Err(error) = self.mesh.merge_records(records)
        {
            tracing::warn!(%error, "cannot store the services' certificates among the pool's");
        }
    }

    /// Removes adopted certificates from the definitions, until `cancel` fires.
    pub(super) async fn run_certificate_handover(&self, cancel: &CancellationToken) {
        let records = &self.mesh.records;
        let mut schedule = Periodic::fixed_delay(HANDOVER_INTERVAL, cancel);

        while schedule.next_pass().await {
            for service in self.registry.list() {
                if service.spec.certificate.is_none() || !is_adopted(&service, records) {
                    continue;
                }

                // A host that got the shorter definition before the records would serve the port without TLS.
                let certificate = records.list(&PoolCertificate::key(service.id, ""));
                if Box::pin(self.mesh.confirm_records(certificate)).await
                    && let Err(error) = self.registry.remove_certificate(service)
                {
                    tracing::warn!(%error, "cannot remove a certificate from its service's definition");
                }
            }
        }
    }
}

/// Returns the service as clients see it: with the text that they gave, so that sending it back changes nothing. The
/// key of a certificate that was uploaded or ordered is never shown.
pub(super) fn with_declared_certificate(mut service: Service, records: &RecordStore) -> Service {
    if let Some(declared) = DeclaredCertificate::read(records, service.id)
        && (service.spec.certificate.is_none() || declared.generation >= service.generation)
    {
        service.spec.certificate = declared.text;
    }
    service
}

/// Returns the service with the certificate that its port is to serve.
pub(super) fn with_served_certificate(mut service: Service, records: &RecordStore) -> Service {
    let issued = PoolCertificate::read(records, service.id).issued;
    if let Some(issued) = issued.filter(|_| !is_reserved_id(service.id)) {
        service.spec.certificate = Some(issued.pem);
    }
    service
}

fn is_adopted(service: &Service, records: &RecordStore) -> bool {
    DeclaredCertificate::read(records, service.id)
        .is_some_and(|declared| declared.generation >= service.generation)
}

/// Returns the records for a user's change of the spec's certificate.
fn declaration(service: &Service, records: &RecordStore) -> Vec<PoolRecord> {
    if is_reserved_id(service.id) {
        return Vec::new();
    }

    let mut fields = vec![("declared", json!(DeclaredCertificate::of(service)))];
    let issued = PoolCertificate::read(records, service.id).issued;
    match &service.spec.certificate {
        Some(text) => fields.extend([
            ("issued", json!(issue(text))),
            ("order", Value::Null),
            ("failure", Value::Null),
        ]),
        // One that was uploaded or ordered is not the spec's to remove.
        None if issued.is_some_and(|issued| issued.origin == Some(CertificateOrigin::ServiceSpec)) => {
            fields.push(("issued", Value::Null));
        }
        None => {}
    }

    let edit = |(field, value)| records.edit(&PoolCertificate::key(service.id, field), value);
    fields.into_iter().map(edit).collect()
}

/// Returns the records that take over the certificate in a definition, unless that has happened.
fn adoption(service: &Service, records: &RecordStore) -> Vec<PoolRecord> {
    let Some(text) = &service.spec.certificate else {
        return Vec::new();
    };
    if is_reserved_id(service.id) || is_adopted(service, records) {
        return Vec::new();
    }

    // One that was uploaded or ordered has always taken precedence, and stays in use.
    let mut fields = vec![("declared", json!(DeclaredCertificate::of(service)))];
    let issued = PoolCertificate::read(records, service.id).issued;
    if issued.is_none_or(|issued| issued.origin == Some(CertificateOrigin::ServiceSpec)) {
        fields.push(("issued", json!(issue(text))));
    }

    let key = |field| PoolCertificate::key(service.id, field);
    let successor = |(field, value)| records.successor(&key(field), value, service.generation);
    fields.into_iter().map(successor).collect()
}

/// An unusable text is kept as well: the port then stays closed, where it would otherwise open without TLS.
fn issue(text: &str) -> IssuedCertificate {
    let repaired = repair(text);
    let parsed = IssuedCertificate::parse(text).or_else(|_| IssuedCertificate::parse(&repaired));

    IssuedCertificate {
        origin: Some(CertificateOrigin::ServiceSpec),
        ..parsed.unwrap_or_else(|_| IssuedCertificate::undated(repaired))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::{InstanceSpec, Mib, ServiceScale, ServiceSpec, WEB_CONSOLE_CERTIFICATE};
    use uuid::Uuid;

    use super::*;
    use crate::state::tombstones::Tombstones;

    const ID: Uuid = Uuid::max();

    struct Host {
        records: RecordStore,
        _dir: tempfile::TempDir,
    }

    impl Host {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let records = RecordStore::open(dir.path(), &Arc::new(Tombstones::open(dir.path())), Uuid::nil());
            Self { records, _dir: dir }
        }

        /// Returns whether anything has changed.
        fn adopt(&self, service: &Service) -> bool {
            self.records.merge(adoption(service, &self.records)).unwrap()
        }

        fn declare(&self, service: &Service) {
            self.records.merge(declaration(service, &self.records)).unwrap();
        }

        fn set_issued(&self, value: Value) {
            let record = self.records.edit(&PoolCertificate::key(ID, "issued"), value);
            self.records.merge(vec![record]).unwrap();
        }

        fn fetch_from(&self, other: &Self) {
            self.records.merge(other.records.list("")).unwrap();
        }

        /// Returns the certificates that clients see in the spec, and get from the port.
        fn certificates(&self, stored: &Service) -> [Option<String>; 2] {
            let shown = with_declared_certificate(stored.clone(), &self.records);
            let served = with_served_certificate(shown.clone(), &self.records);
            [shown.spec.certificate, served.spec.certificate]
        }
    }

    fn service(generation: u32, certificate: Option<&str>) -> Service {
        let member = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        let spec = ServiceSpec {
            certificate: certificate.map(str::to_owned),
            ..ServiceSpec::new("web", member, 80, ServiceScale::of(1, 1))
        };
        Service::new(ID, generation, spec)
    }

    fn new_certificate() -> String {
        pki::self_signed::generate(vec!["shop.example".to_owned()], 1_700_000_000).unwrap()
    }

    #[test]
    fn pasted_certificate_is_served_repaired_and_shown_as_it_was_given() {
        let clean = new_certificate();
        let quoted = clean.replace('\n', "\n> ");
        let (atlas, boreas) = (Host::new(), Host::new());

        for host in [&atlas, &boreas] {
            assert!(host.adopt(&service(3, Some(&quoted))));
            assert!(!host.adopt(&service(3, Some(&quoted))));
        }

        assert_eq!(atlas.records.list(""), boreas.records.list(""));
        assert_eq!(atlas.certificates(&service(3, None)), [Some(quoted), Some(clean)]);
    }

    #[test]
    fn uploaded_certificate_stays_in_use_and_its_key_is_not_shown() {
        let (inline, uploaded) = (new_certificate(), new_certificate());
        let host = Host::new();
        host.set_issued(json!(IssuedCertificate::parse(&uploaded).unwrap()));

        host.adopt(&service(1, Some(&inline)));
        assert_eq!(
            host.certificates(&service(1, None)),
            [Some(inline), Some(uploaded.clone())]
        );

        host.declare(&service(2, None));
        assert_eq!(host.certificates(&service(2, None)), [None, Some(uploaded)]);
    }

    #[test]
    fn certificate_is_adopted_although_an_ordered_one_was_removed_before() {
        let inline = new_certificate();
        let host = Host::new();
        host.set_issued(Value::Null);

        host.adopt(&service(1, Some(&inline)));
        assert_eq!(
            PoolCertificate::read(&host.records, ID).issued.unwrap().pem,
            inline
        );
    }

    #[test]
    fn removed_certificate_does_not_return_with_a_host_that_was_down() {
        let stale = service(1, Some(&new_certificate()));
        let (atlas, boreas) = (Host::new(), Host::new());
        atlas.adopt(&stale);
        atlas.declare(&service(2, None));

        boreas.adopt(&stale);
        boreas.fetch_from(&atlas);
        assert!(!boreas.adopt(&stale));
        atlas.fetch_from(&boreas);

        assert_eq!(atlas.certificates(&service(2, None)), [None, None]);
        assert_eq!(boreas.certificates(&stale), [None, None]);
    }

    #[test]
    fn newest_definition_decides_whichever_host_adopts_it() {
        let (old, new) = (new_certificate(), new_certificate());
        let (atlas, boreas) = (Host::new(), Host::new());
        atlas.adopt(&service(1, Some(&old)));
        boreas.adopt(&service(2, Some(&new)));

        boreas.fetch_from(&atlas);
        atlas.adopt(&service(2, Some(&new)));

        for host in [atlas, boreas] {
            assert_eq!(
                host.certificates(&service(2, None)),
                [Some(new.clone()), Some(new.clone())]
            );
        }
    }

    #[test]
    fn unusable_certificate_does_not_turn_tls_off() {
        let host = Host::new();
        host.adopt(&service(1, Some("not a certificate")));
        assert!(PoolCertificate::read(&host.records, ID).issued.is_some());
    }

    #[test]
    fn service_with_the_id_of_the_web_console_leaves_its_certificate_alone() {
        let host = Host::new();
        let service = Service {
            id: WEB_CONSOLE_CERTIFICATE,
            ..service(1, Some(&new_certificate()))
        };

        host.adopt(&service);
        host.declare(&service);
        assert_eq!(host.records.list(""), []);
    }
}
