//! Changes, tests and gossips the pool's remote targets and the settings of off-site copies.

use std::time::Duration;

use api::client::{Client, RequestContext};
use api::{
    BackupDestination, MergedByField as _, OffsiteCopy, OffsiteCopyRecord, REMOTE_TARGETS_MAX, RemoteTarget,
    RemoteTargetKey, RemoteTargetList, RemoteTargetRecord, RemoteTargetSet, RemoteTargetTest,
    SetRemoteTarget, Timestamp,
};
use uuid::Uuid;

use super::rules::{self, require};
use super::{RemoteError, RemoteStore, ssh};
use crate::sys::clock::now;
use crate::{BackupError, BackupManager, TARGET_IO_TIMEOUT};

/// Leaves time to respond before the request times out.
const TEST_TIMEOUT: Duration = TARGET_IO_TIMEOUT;

/// Returns a time that makes an edit win over the previous version, even if the clock is behind.
fn after(previous: Option<Timestamp>) -> Timestamp {
    previous.map_or_else(now, |previous| previous.next().max(now()))
}

impl BackupManager {
    /// Returns this host's copy of the remote targets, without their secrets.
    pub fn remote_targets(&self) -> RemoteTargetList {
        self.targets.list()
    }

    /// Creates or changes a remote target without connecting to it: its server may be down, or open only for restores.
    ///
    /// # Errors
    /// Fails if the settings are invalid, the name is taken or the target was deleted, or if a target in use would lose
    /// its backups.
    pub fn set_remote_target(&self, id: Uuid, request: SetRemoteTarget) -> Result<(), BackupError> {
        let secret = self.secret_for(id, &request)?;
        let spec = request.spec;
        require(
            spec.sftp.as_ref().is_none_or(|folder| folder.host_key.is_some()),
            "host_key",
            "must be given; a connection test reports the server's key",
        )?;
        let current = self.targets.set();
        if self.targets.was_deleted(id) {
            return Err(BackupError::NoSuchTarget { id });
        }
        let previous = current.targets.iter().find(|record| record.target.id == id);
        let old = previous.map(|record| &record.target);
        match old {
            None if current.targets.len() >= REMOTE_TARGETS_MAX => return Err(BackupError::TooManyTargets),
            Some(old) if !rules::has_same_folder(&old.spec, &spec) => {
                self.ensure_target_is_unused(id, "change the bucket, prefix or path of")?;
            }
            _ => {}
        }

        let takes_name = old.is_none_or(|old| old.spec.name != spec.name);
        if takes_name
            && current
                .targets
                .iter()
                .any(|other| other.target.spec.name == spec.name)
        {
            return Err(BackupError::TargetNameTaken { name: spec.name });
        }

        let changed_at = after(old.map(|old| old.changed_at));
        let mut record = RemoteTargetRecord {
            target: RemoteTarget { id, spec, changed_at },
            secret,
            field_versions: None,
        };
        if let Some(previous) = previous {
            record.record_edit(previous, self.host_info.person());
        }

        self.store_targets(RemoteTargetSet {
            targets: vec![record],
            ..RemoteTargetSet::default()
        })
    }

    /// Deletes a remote target and its secret. The backups on it are kept.
    pub fn delete_remote_target(&self, id: Uuid) -> Result<(), BackupError> {
        self.ensure_target_is_unused(id, "delete")?;
        self.store_targets(RemoteTargetSet {
            deleted: vec![rules::deletion(&self.targets.set(), id, now())],
            ..RemoteTargetSet::default()
        })
    }

    fn ensure_target_is_unused(&self, id: Uuid, operation: &'static str) -> Result<(), BackupError> {
        let destination = BackupDestination::remote(id);
        let job = self.jobs().jobs.into_iter().find(|job| {
            let copy = self.targets.offsite_copy(job.id);
            job.spec.target == destination || copy.is_some_and(|copy| copy.target == destination)
        });
        let Some(job) = job else {
            return Ok(());
        };

        Err(BackupError::TargetInUse {
            operation,
            target: self.target_name(&destination),
            user: format!("backup job {}", job.spec.name),
        })
    }

    /// Tests whether this host can back up to a target with these settings.
    ///
    /// # Errors
    /// Fails only if the settings are invalid.
    pub async fn test_remote_target(
        &self,
        id: Uuid,
        request: &SetRemoteTarget,
    ) -> Result<RemoteTargetTest, BackupError> {
        let secret = self.secret_for(id, request)?;
        let store = RemoteStore::new(&request.spec, &secret, self.targets.access_dir())?;
        let failure = match tokio::time::timeout(TEST_TIMEOUT, Box::pin(store.test())).await {
            Ok(Ok(())) => None,
            Ok(Err(BackupError::Remote { error, .. })) => Some(error.into_failure()),
            Ok(Err(error)) => return Err(error),
            Err(_) => Some(RemoteError::timed_out().into_failure()),
        };
        Ok(RemoteTargetTest { failure })
    }

    /// Returns the public key of an SFTP target, or the one that it gets if this host creates it.
    pub fn remote_target_key(&self, id: Uuid) -> Result<RemoteTargetKey, BackupError> {
        let public_key = ssh::public_key(&self.ssh_key(id)?).ok_or(BackupError::NoSuchTarget { id })?;
        Ok(RemoteTargetKey { public_key })
    }

    fn ssh_key(&self, id: Uuid) -> Result<String, BackupError> {
        match self.targets.record(id) {
            Ok(record) if record.target.spec.sftp.is_some() => Ok(record.secret),
            _ => ssh::private_key(&self.targets.key_seed(id)?).map_err(|error| error.at(&id.to_string())),
        }
    }

    /// Validates a request, and returns the secret that goes with its settings.
    fn secret_for(&self, id: Uuid, request: &SetRemoteTarget) -> Result<String, BackupError> {
        let secret = if request.spec.sftp.is_some() {
            require(
                request.secret_access_key.is_none(),
                "secret_access_key",
                "is only for S3",
            )?;
            self.ssh_key(id)?
        } else {
            let stored = self
                .targets
                .record(id)
                .ok()
                .filter(|record| record.target.spec.s3.is_some());
            let secret = request.secret_access_key.clone();
            secret.or(stored.map(|record| record.secret)).unwrap_or_default()
        };
        rules::validate(&request.spec, &secret)?;
        Ok(secret)
    }

    /// Sets the off-site copy of a job, or disables it. Existing copies are kept.
    pub fn set_offsite_copy(&self, job: Uuid, copy: Option<OffsiteCopy>) -> Result<(), BackupError> {
        let spec = self.jobs().jobs.into_iter().find(|known| known.id == job);
        let spec = spec.ok_or(BackupError::NoSuchJob { id: job })?.spec;
        if let Some(copy) = &copy {
            rules::validate_offsite_copy(copy)?;
            self.ensure_target_is_known(&copy.target)?;
            if copy.target == spec.target {
                return Err(BackupError::OffsiteIsPrimary);
            }
        }
        let previous = self
            .targets
            .set()
            .offsite_copies
            .into_iter()
            .find(|record| record.job == job);
        let previous = previous.unwrap_or(OffsiteCopyRecord {
            job,
            copy: None,
            changed_at: Timestamp::default(),
            field_versions: None,
        });

        let mut record = OffsiteCopyRecord {
            copy: copy.map(|copy| OffsiteCopy {
                retention: copy.retention.normalized(),
                ..copy
            }),
            changed_at: after(Some(previous.changed_at)),
            ..previous.clone()
        };
        record.record_edit(&previous, self.host_info.person());
        self.store_targets(RemoteTargetSet {
            offsite_copies: vec![record],
            ..RemoteTargetSet::default()
        })
    }

    /// Fails if a destination names a remote target that this host does not have.
    pub(crate) fn ensure_target_is_known(&self, destination: &BackupDestination) -> Result<(), BackupError> {
        (destination.remote_target()).map_or(Ok(()), |id| self.targets.name(id).map(drop))
    }

    /// Merges another host's copy of the targets, and returns the result with its secrets.
    pub fn exchange_remote_targets(&self, incoming: RemoteTargetSet) -> Result<RemoteTargetSet, BackupError> {
        self.follow_pool();
        self.store_targets(incoming)?;
        Ok(self.targets.set())
    }

    fn store_targets(&self, incoming: RemoteTargetSet) -> Result<(), BackupError> {
        if self.targets.merge(incoming, &self.jobs().deleted)? {
            self.cancel_retry_delays();
        }
        Ok(())
    }

    /// Exchanges the targets with a peer. A peer that is unreachable is skipped.
    pub(crate) async fn gossip_targets(&self, client: &Client, context: &RequestContext) {
        self.follow_pool();
        let ours = self.targets.set();
        if let Ok(merged) = client.exchange_remote_targets(context, &ours).await
            && let Err(error) = self.store_targets(merged)
        {
            tracing::warn!(%error, "cannot store the backup targets of a peer");
        }
    }
}
