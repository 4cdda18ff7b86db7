//! Validates TLS certificates with HAProxy itself, one at a time.
//!
//! Which certificates HAProxy accepts depends on the host's OpenSSL version and security policy, and a single
//! rejected certificate invalidates the entire configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pki::pem::{self, PemError};
use tokio::time::Instant;
use uuid::Uuid;

use super::paths::{HaproxyPaths, short_digest};
use super::{check_config, config, failure_reason};
use crate::cluster::service_registry::ServiceError;
use crate::services::backend::Backend;
use crate::sys::fs::{create_private_dir, file_error, write_private};

/// An administrator may relax the host's security policy, so a rejection is not final.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Why a certificate cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error(transparent)]
    Pem(#[from] PemError),
    /// HAProxy cannot load the certificate.
    #[error(
        "HAProxy rejects it ({reason}); the usual causes are a SHA-1 signature or an RSA key below 2048 bits in the chain, which require a new certificate"
    )]
    Rejected {
        /// HAProxy's error message.
        reason: String,
    },
}

impl From<CertificateError> for ServiceError {
    fn from(error: CertificateError) -> Self {
        Self::UnusableCertificate {
            reason: error.to_string(),
        }
    }
}

/// The normalized PEM, or why the certificate cannot be used.
pub type CertificateResult = Result<String, CertificateError>;

/// Normalizes a certificate and checks that HAProxy can load it.
///
/// # Errors
/// Fails if HAProxy does not work even without the certificate.
pub async fn validate(text: &str, paths: &HaproxyPaths) -> Result<CertificateResult, ServiceError> {
    let normalized = match pem::normalize(text) {
        Ok(normalized) => normalized,
        Err(error) => return Ok(Err(error.into())),
    };
    create_private_dir(&paths.directory)?;
    let scratch = tempfile::tempdir_in(&paths.directory).map_err(file_error("write", &paths.directory))?;
    let (certificate, config) = (scratch.path().join("check.pem"), scratch.path().join("check.cfg"));
    write_private(&certificate, normalized.as_bytes())?;
    write_private(&config, config::certificate_check(Some(&certificate)).as_bytes())?;
    let Some(output) = check_config(&config).await? else {
        return Ok(Ok(normalized));
    };
    // The certificate is to blame only if the same configuration passes without it.
    write_private(&config, config::certificate_check(None).as_bytes())?;
    if let Some(output) = check_config(&config).await? {
        let reason = failure_reason(&output);
        return Err(ServiceError::LoadBalancerFailed { reason });
    }
    let reason = rejection_reason(&output, &certificate, &config);
    Ok(Err(CertificateError::Rejected { reason }))
}

/// Returns HAProxy's reason without the paths of the scratch files, which mean nothing to the user.
fn rejection_reason(output: &str, certificate: &Path, config: &Path) -> String {
    let output = output.replace(&format!(" '{}'", certificate.display()), "");
    let reason = failure_reason(&output.replace(&config.display().to_string(), ""));
    let reason = reason
        .split_once("' : ")
        .map_or(&*reason, |(_bind_line, reason)| reason);
    reason.trim_end_matches('.').to_owned()
}

/// Filters out unusable certificates. Results are cached, because the load balancer is reconciled every
/// second.
#[derive(Debug, Default)]
pub struct CertificateFilter {
    /// Results and their times, by the digest of the stored certificate.
    cache: Mutex<BTreeMap<String, (CertificateResult, Instant)>>,
}

impl CertificateFilter {
    fn cache(&self) -> MutexGuard<'_, BTreeMap<String, (CertificateResult, Instant)>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Normalizes each backend's certificate, and returns the errors of the unusable ones.
    ///
    /// Such a backend loses its port rather than serve plain text. Its health checks continue, so that its
    /// members are not replaced.
    ///
    /// # Errors
    /// Fails if HAProxy does not work even without a certificate.
    pub async fn apply(
        &self,
        backends: &mut [Backend],
        paths: &HaproxyPaths,
    ) -> Result<BTreeMap<Uuid, ServiceError>, ServiceError> {
        let (mut in_use, mut unusable) = (BTreeSet::new(), BTreeMap::new());
        for backend in backends {
            let Some(text) = backend.certificate.take() else {
                continue;
            };
            let digest = short_digest(&text);
            let cached = self.cache().get(&digest).cloned();
            let cached = cached
                .filter(|(result, checked_at)| result.is_ok() || checked_at.elapsed() < RECHECK_INTERVAL);
            let result = if let Some((result, _)) = cached {
                result
            } else {
                let result = validate(&text, paths).await?;
                self.cache()
                    .insert(digest.clone(), (result.clone(), Instant::now()));
                result
            };
            in_use.insert(digest);
            match result {
                Ok(normalized) => backend.certificate = Some(normalized),
                Err(error) => {
                    backend.port = None;
                    unusable.insert(backend.id, error.into());
                }
            }
        }
        self.cache().retain(|digest, _| in_use.contains(digest));
        Ok(unusable)
    }

    /// Clears the cache. After an upgrade, OpenSSL may reject a certificate that it accepted before.
    pub fn invalidate(&self) {
        self.cache().clear();
    }
}
