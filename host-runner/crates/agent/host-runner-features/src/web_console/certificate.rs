//! Gives the console a self-signed pool certificate while it has no other. All hosts share it, so that a failover causes
//! no new warning in the browser.

use api::{ApiError, ErrorCode, PoolRecord, Timestamp, WEB_CONSOLE_CERTIFICATE};
use pki::{pem, self_signed};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::certificates::{REPORTED_FAILURES, UNSERVABLE};
use crate::cluster::certificates::{CertificateOrigin, IssuedCertificate, OrderFailure, PoolCertificate};
use crate::cluster::records::RecordStore;

/// Where releases up to 0.4.0 have stored the self-signed certificate. It stays until that is replaced, because a 0.4.0
/// agent would make another.
const INHERITED_KEY: &str = "web-console/self-signed";

#[derive(Deserialize)]
struct InheritedCertificate {
    names: Vec<String>,
    pem: String,
}

/// What a new self-signed certificate is for.
pub(super) struct Subject {
    /// The names that stay the same whichever host answers.
    pub(super) pool_names: Vec<String>,
    /// A change of these causes no new certificate, which would cut off every open page.
    pub(super) host_addresses: Vec<String>,
}

pub(super) fn current(records: &RecordStore) -> Option<IssuedCertificate> {
    PoolCertificate::read(records, WEB_CONSOLE_CERTIFICATE).issued
}

/// Returns the records that give the console a certificate that it can serve, unless it has one.
pub(super) fn provide(
    records: &RecordStore,
    subject: impl FnOnce() -> Subject,
    now: Timestamp,
) -> Result<Vec<PoolRecord>, ApiError> {
    let stored = current(records);
    let is_unservable = stored
        .as_ref()
        .is_some_and(|stored| !pem::is_servable(&stored.pem));
    let stored = stored.filter(|_| !is_unservable);
    if stored.as_ref().is_some_and(|stored| !stored.is_self_signed()) {
        return Ok(Vec::new());
    }

    // Browsers have accepted the older of two: the other was made before a restore, or by a 0.4.0 agent for itself.
    let is_accepted = |inherited: &IssuedCertificate| {
        let made_at = stored.as_ref().map(|stored| stored.not_before);
        made_at.is_none_or(|made_at| inherited.not_before < made_at)
    };
    let mut changes = match (inherited(records).filter(is_accepted), &stored) {
        (Some(inherited), _) => vec![successor(records, "issued", json!(inherited))],
        (None, Some(stored)) if !is_due(stored, now) => Vec::new(),
        (None, _) => replacement(records, subject(), now)?,
    };

    // Release 0.3.0 accepted an upload that the server cannot load.
    if is_unservable {
        let failure = OrderFailure {
            count: REPORTED_FAILURES,
            message: UNSERVABLE.to_owned(),
        };
        changes.push(successor(records, "failure", json!(failure)));
    }
    Ok(changes)
}

/// Returns the records that replace a self-signed certificate for other names.
pub(super) fn follow_names(
    records: &RecordStore,
    subject: Subject,
    now: Timestamp,
) -> Result<Vec<PoolRecord>, ApiError> {
    match current(records).and_then(|current| current.origin) {
        Some(CertificateOrigin::SelfSigned { names }) if names != subject.pool_names => {
            replacement(records, subject, now)
        }
        _ => Ok(Vec::new()),
    }
}

fn is_due(certificate: &IssuedCertificate, now: Timestamp) -> bool {
    certificate.not_after.0.as_second() - now.0.as_second() <= self_signed::RENEWAL_MARGIN_S
}

fn inherited(records: &RecordStore) -> Option<IssuedCertificate> {
    let InheritedCertificate { names, pem } = records.get(INHERITED_KEY)?;
    as_self_signed(&pem, names).ok()
}

fn replacement(records: &RecordStore, subject: Subject, now: Timestamp) -> Result<Vec<PoolRecord>, ApiError> {
    let mut all_names = [subject.pool_names.clone(), subject.host_addresses].concat();
    all_names.push("localhost".to_owned());

    let generated = self_signed::generate(all_names, now.0.as_second()).map_err(|error| error.to_string());
    let issued = generated.and_then(|text| as_self_signed(&text, subject.pool_names));
    let issued = issued.map_err(|reason| {
        ApiError::new(
            ErrorCode::Internal,
            format!("cannot generate a certificate: {reason}"),
        )
    })?;

    let mut changes = records.deletions(INHERITED_KEY);
    changes.push(successor(records, "issued", json!(issued)));
    Ok(changes)
}

fn as_self_signed(text: &str, names: Vec<String>) -> Result<IssuedCertificate, String> {
    Ok(IssuedCertificate {
        origin: Some(CertificateOrigin::SelfSigned { names }),
        ..IssuedCertificate::parse(text)?
    })
}

/// Never an edit: a host that has missed an upload must not replace it.
fn successor(records: &RecordStore, field: &str, value: Value) -> PoolRecord {
    records.successor(&PoolCertificate::key(WEB_CONSOLE_CERTIFICATE, field), value, 0)
}
