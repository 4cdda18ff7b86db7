//! Carries a host's own settings into the pool's backup through the other hosts.
//!
//! A host without a repository writes no copy: it is a job's target, say, or has only replicas. So each host puts
//! its settings into the catalog, which the others save. They have credentials that no other host may learn, and are
//! therefore encrypted with the recovery key.

use std::collections::{BTreeMap, BTreeSet};

use api::PoolBackupPart as Part;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::recovered::{RecoveredPool, RecoveredSettings};
use crate::catalog::{SavedCatalog, SealedSettings};
use crate::host::revision;
use crate::{BackupError, BackupManager, recovery_key};

/// The per-host parts that a host without backups can be the only one to have.
const SEALED_PARTS: [Part; 3] = [Part::Storages, Part::Overcommit, Part::Registries];

type Parts = BTreeMap<Part, Value>;

/// What this host has put into the catalog since the agent started.
#[derive(Debug, Default)]
pub struct SealProgress {
    /// Whether nothing has changed since the last attempt, and that has succeeded.
    pub is_current: bool,
    /// Stays on this host, because it would let others test guesses of a password.
    revision: Option<String>,
}

fn seal(parts: &Parts, public_keys: &BTreeSet<String>) -> Result<SealedSettings, BackupError> {
    let text = json!(parts).to_string();
    let encrypt = |key: &String| {
        let encrypted = recovery_key::encrypt(text.as_bytes(), &recovery_key::parse_public(key)?)?;
        Ok(STANDARD.encode(encrypted))
    };
    let copies: Result<_, BackupError> = public_keys.iter().map(encrypt).collect();
    copies.map(SealedSettings)
}

fn unseal(sealed: &SealedSettings, private_key: &str) -> Option<Parts> {
    sealed.0.iter().find_map(|encoded| {
        let text = recovery_key::decrypt(&STANDARD.decode(encoded).ok()?, private_key).ok()?;
        serde_json::from_slice(&text).ok()
    })
}

impl RecoveredSettings {
    /// Adds the settings of the members that have no copy of their own here. Returns the names of those whose
    /// settings the key does not open.
    pub fn add_sealed(&mut self, pool: &RecoveredPool, private_key: &str) -> Vec<String> {
        let catalog = SavedCatalog::merged(self.copies(Part::BackupCatalog));
        let mut unreadable = Vec::new();

        for member in pool.config.active_members() {
            // A host's own copy is at least as new as what it has told the others.
            if pool.writers.contains(&member.machine) {
                continue;
            }
            let Some(sealed) = catalog.sealed_settings(member.machine) else {
                continue;
            };
            let Some(parts) = unseal(sealed, private_key) else {
                unreadable.push(member.name.clone());
                continue;
            };

            for (part, value) in parts.iter().filter(|(part, _)| SEALED_PARTS.contains(part)) {
                self.add(*part, value);
            }
        }
        unreadable
    }
}

impl BackupManager {
    /// Brings this host's sealed settings in the catalog up to date.
    pub(super) fn share_host_settings(&self, progress: &mut SealProgress) -> Result<(), BackupError> {
        // Only the jobs' present keys: a replaced one must not open the present secrets. Neither must the key that
        // a single host has brought along with its job.
        let jobs = self.jobs().without_host_jobs().jobs;
        let keys: BTreeSet<String> = jobs.into_iter().map(|job| job.recovery_key).collect();
        let pool = self.host_info.cluster_config()?;
        if keys.is_empty() || pool.is_alone(self.replication.host_id()) {
            return Ok(());
        }

        let mut parts = Parts::new();
        for part in SEALED_PARTS {
            parts.insert(part, self.save_part(part)?);
        }

        // Each encryption gives other bytes, which every host would store and write to its targets.
        let revision = revision(&(&keys, &parts));
        if revision != progress.revision || !self.has_sealed_settings() {
            self.set_sealed_settings(seal(&parts, &keys)?)?;
            progress.revision = revision;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_settings_open_with_the_key_of_any_job_and_no_other() {
        let [first, second, other] = [(); 3].map(|()| recovery_key::generate());
        let parts = Parts::from([(Part::Registries, json!([{"password": "secret"}]))]);
        let sealed = seal(&parts, &[first.public, second.public].into()).unwrap();

        assert_eq!(unseal(&sealed, &first.private).as_ref(), Some(&parts));
        assert_eq!(unseal(&sealed, &second.private).as_ref(), Some(&parts));
        assert_eq!(unseal(&sealed, &other.private), None);
    }
}
