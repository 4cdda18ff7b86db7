//! Issues the certificate of the pool's domain: by ACME with a DNS-01 challenge, or by the pool's own authority.

use std::time::Duration;

use api::{AcmeOrder, DomainSettings, POOL_DOMAIN_ID, PoolRecord};
use pki::private_authority::PrivateAuthority;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::acme::{self, Challenge};
use super::dns::ChallengeRecord;
use crate::cluster::certificates::{IssuedCertificate, PoolCertificate};
use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::names::PoolDomain;
use crate::cluster::records::RecordStore;
use crate::sys::steady_clock::trusted_now;

/// Takes the place of an ACME directory in the order.
const OWN_DIRECTORY: &str = "urn:millpond:pool-authority";

/// The record of the pool's own authority.
#[derive(Serialize, Deserialize)]
pub struct StoredAuthority {
    domain: String,
    pub certificate: String,
    key: String,
}

impl StoredAuthority {
    /// An authority outlives its domain, so that devices still trust it if the domain comes back.
    pub fn record_key(domain: &str) -> String {
        format!("domain/authorities/{domain}")
    }

    pub fn read(records: &RecordStore, domain: &str) -> Option<Self> {
        records.get(&Self::record_key(domain))
    }

    pub fn generate(domain: &str) -> Result<Self, String> {
        let PrivateAuthority {
            domain,
            certificate,
            key,
        } = PrivateAuthority::generate(domain, now_unix_s()).map_err(|error| error.to_string())?;
        Ok(Self {
            domain,
            certificate,
            key,
        })
    }
}

/// Returns the order for a domain. It changes with whoever is to sign, so that the certificate is then replaced.
pub fn order_for(settings: &DomainSettings, authority: Option<&StoredAuthority>) -> AcmeOrder {
    let domains = vec![settings.host_name("*")];
    match &settings.dns {
        Some(dns) => AcmeOrder {
            domains,
            directory: dns.directory.clone(),
            directory_ca: dns.directory_ca.clone(),
        },
        None => AcmeOrder {
            domains,
            directory: Some(OWN_DIRECTORY.to_owned()),
            directory_ca: authority.map(|authority| authority.certificate.clone()),
        },
    }
}

/// Returns the records that have the certificate replaced by a new one, also if it was uploaded.
pub(super) fn replace(records: &RecordStore, settings: &DomainSettings) -> Vec<PoolRecord> {
    let order = order_for(settings, StoredAuthority::read(records, &settings.name).as_ref());
    // A certificate that fulfils no order is due.
    let outdated = PoolCertificate::read(records, POOL_DOMAIN_ID)
        .issued
        .map(|issued| IssuedCertificate {
            order: None,
            ..issued
        });

    let fields = [
        ("order", json!(order)),
        ("issued", json!(outdated)),
        ("failure", Value::Null),
    ];
    fields
        .map(|(field, value)| records.edit(&PoolCertificate::key(POOL_DOMAIN_ID, field), value))
        .into()
}

/// Returns the certificate, its chain and its key in PEM format, or why there is none.
pub(super) async fn obtain(mesh: &ClusterNetwork, order: &AcmeOrder) -> Result<String, String> {
    let settings = PoolDomain::read(&mesh.records)
        .ok_or("the pool has no domain")?
        .settings;
    let authority = StoredAuthority::read(&mesh.records, &settings.name);
    if *order != order_for(&settings, authority.as_ref()) {
        return Err("the domain was changed on two hosts at once; set it again".to_owned());
    }

    let Some(dns) = &settings.dns else {
        let StoredAuthority {
            domain,
            certificate,
            key,
        } = authority.ok_or("the pool's authority is missing; set the domain again")?;
        let issued = PrivateAuthority {
            domain,
            certificate,
            key,
        }
        .issue(&settings.host_name("*"), now_unix_s());
        return issued.map_err(|error| error.to_string());
    };

    let challenge = Challenge::Dns {
        record: &ChallengeRecord::locate(dns, &settings.name).await?,
        propagation: Duration::from_secs(dns.propagation_s.into()),
    };
    acme::obtain(mesh, order, &challenge).await
}

fn now_unix_s() -> i64 {
    trusted_now().unix_ms() / 1000
}
