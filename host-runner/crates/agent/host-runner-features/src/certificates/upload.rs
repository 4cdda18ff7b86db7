//! Checks a certificate that a user uploads. No I/O.

use api::{ApiError, CertificateWarning, Timestamp, WEB_CONSOLE_CERTIFICATE};
use pki::pem;
use uuid::Uuid;

use super::invalid;
use crate::cluster::certificates::{IssuedCertificate, is_reserved_id};

pub const UNSERVABLE: &str =
    "the web console needs X.509 version 3; issue the certificate again, with a subject alternative name";

/// Returns the certificate if the server of `owner` can load it. The load balancer accepts more than the console.
pub(super) fn check(owner: Uuid, text: &str) -> Result<IssuedCertificate, ApiError> {
    let issued = IssuedCertificate::parse(text).map_err(|reason| invalid("pem", &reason))?;
    if is_reserved_id(owner) && !pem::has_supported_key(&issued.pem) {
        return Err(invalid(
            "pem",
            "the key must be RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
        ));
    }
    if owner == WEB_CONSOLE_CERTIFICATE && !pem::is_servable(&issued.pem) {
        return Err(invalid("pem", UNSERVABLE));
    }
    Ok(issued)
}

pub(super) fn warnings(
    issued: &IssuedCertificate,
    domain: Option<String>,
    now: Timestamp,
) -> Vec<CertificateWarning> {
    let mut warnings = Vec::new();
    if issued.not_after < now {
        warnings.push(CertificateWarning::Expired { at: issued.not_after });
    } else if now < issued.not_before {
        warnings.push(CertificateWarning::NotYetValid {
            until: issued.not_before,
        });
    }

    let uncovered = domain.filter(|domain| !pem::covers(&issued.pem, domain));
    warnings.extend(uncovered.map(|domain| CertificateWarning::WrongName { domain }));
    warnings
}

/// A certificate that browsers reject would cut off the users of the one that it replaces.
pub(super) fn refuse_any(warnings: &[CertificateWarning]) -> Result<(), ApiError> {
    if warnings.is_empty() {
        return Ok(());
    }

    let reasons: Vec<_> = warnings.iter().map(ToString::to_string).collect();
    let reason = format!(
        "browsers would reject it, because {}; upload another, or set `force`",
        reasons.join(" and ")
    );
    Err(invalid("pem", &reason).with("why", "rejected_certificate"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_dates_and_names_are_warnings() {
        let text = pki::self_signed::generate(vec!["*.shop.example".to_owned()], 1_700_000_000).unwrap();
        let issued = check(WEB_CONSOLE_CERTIFICATE, &text).unwrap();
        let (start, end) = (issued.not_before, issued.not_after);
        let find = |domain: &str, now| warnings(&issued, Some(domain.to_owned()), now);

        assert_eq!(find("pool.shop.example", start), []);
        assert_eq!(
            find("pool.shop.example", end.next()),
            [CertificateWarning::Expired { at: end }]
        );
        assert_eq!(
            find("shop.example", Timestamp::default()),
            [
                CertificateWarning::NotYetValid { until: start },
                CertificateWarning::WrongName {
                    domain: "shop.example".to_owned()
                }
            ]
        );
    }
}
