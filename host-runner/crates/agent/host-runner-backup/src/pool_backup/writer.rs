//! Writes the pool's backup to this host's targets after every change. It runs beside the backup worker, which may be
//! busy for hours.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use api::ApiError;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::file::PoolCopy;
use super::schedule::{FIRST_RETRY_DELAY, PoolWrite, WriteSchedule, WriteTarget, WriteWaiter};
use super::sealed::SealProgress;
use crate::host::revision;
use crate::settings::{PoolBackupTargets, TargetConfig};
use crate::sys::clock::now;
use crate::sys::periodic::Periodic;
use crate::sys::state_file::subscribe_to_saved_state;
use crate::target::CLUSTER_METADATA_FILE;
use crate::{BackupError, BackupManager, configured_target, lock};

/// Changes within this time are written together.
const DEBOUNCE: Duration = Duration::from_millis(250);
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The writes that other jobs wait for. Only [`BackupManager::run_pool_backup`] writes to the targets in use,
/// so that it can keep the order.
#[derive(Debug, Default)]
pub struct PoolWriter {
    requests: Mutex<Vec<(TargetConfig, WriteWaiter)>>,
    wake: Notify,
}

impl PoolWriter {
    /// Waits until one of this host's targets has the present settings.
    pub async fn flush(&self, config: TargetConfig) -> Result<(), ApiError> {
        let (waiter, result) = oneshot::channel();
        lock(&self.requests).push((config, waiter));
        self.wake.notify_one();

        // Without a result, the target or its key was replaced meanwhile, and there is nothing to wait for.
        result.await.unwrap_or(Ok(()))
    }
}

impl BackupManager {
    /// Keeps the pool's backup up to date until `cancel` is triggered.
    pub(crate) async fn run_pool_backup(&self, cancel: &CancellationToken) {
        let mut changes = subscribe_to_saved_state();
        let mut passes = Periodic::fixed_delay(FIRST_RETRY_DELAY, cancel);
        let mut schedule = WriteSchedule::default();
        let mut writes = FuturesUnordered::new();
        let mut sealing = SealProgress::default();

        loop {
            let mut has_changed = false;
            let change = async {
                let _never_closed = changes.changed().await;
                has_changed = true;
                tokio::time::sleep(DEBOUNCE).await;
            };
            tokio::select! {
                is_running = passes.next_pass_or(change) => {
                    if !is_running {
                        return;
                    }
                }
                () = self.pool_writer.wake.notified() => {}
                Some((write, result)) = writes.next() => schedule.finish(write, result, Instant::now()),
            }

            if has_changed || !sealing.is_current {
                let shared = self.share_host_settings(&mut sealing);
                sealing.is_current = shared.is_ok();
                if let Err(error) = shared {
                    tracing::warn!(%error, "cannot pass this host's settings on for the pool's backup");
                }
            }

            // The requests come first, so that the targets include any that was set up just before its request.
            let requests = std::mem::take(&mut *lock(&self.pool_writer.requests));
            let now = Instant::now();
            schedule.set_targets(self.update_pool_backup_targets(), now);
            for (config, waiter) in requests {
                schedule.request(&config, waiter, now);
            }
            if has_changed {
                schedule.note_change(now);
            }

            for write in schedule.begin_due(now) {
                writes.push(Box::pin(async move {
                    let result = self.carry_out_write(&write).await;
                    (write, result)
                }));
            }
        }
    }

    /// Returns the targets that get the pool's backup, and records them for the time after the last job's deletion.
    fn update_pool_backup_targets(&self) -> Vec<WriteTarget> {
        let Ok(pool) = self.host_info.cluster_config() else {
            return Vec::new();
        };
        let in_use = self.targets_in_use();
        let recorded = lock(&self.settings).pool_backup.clone();

        // Read after the targets, so that a deletion in between does not pass for a change of target.
        let is_final = self.jobs_for_this_host().is_empty();

        // When the last job is deleted, its targets need one more write, or a restore would bring the job back.
        // Those of a former pool get none: they must not learn the present secrets.
        let targets = if is_final {
            let of_this_pool = recorded.iter().filter(|recorded| recorded.pool == pool.id);
            of_this_pool
                .flat_map(|recorded| recorded.targets.clone())
                .filter(|config| self.may_still_write_to(config))
                .collect()
        } else {
            in_use
        };

        let record = (!targets.is_empty()).then(|| PoolBackupTargets {
            pool: pool.id,
            targets: targets.clone(),
        });
        if record != recorded {
            self.update_settings_or_log(|settings| settings.pool_backup = record);
        }

        let to_target = |config| WriteTarget { config, is_final };
        targets.into_iter().map(to_target).collect()
    }

    /// Returns this host's targets, followed by those of its off-site copies.
    pub(crate) fn targets_in_use(&self) -> Vec<TargetConfig> {
        // The worker may be too busy to notice that the jobs have another key, or were discarded.
        let mut setups = self.setups();
        setups.retain(|setup| {
            setup
                .jobs()
                .any(|job| TargetConfig::from_job(job) == setup.target_config)
        });

        let mut targets: Vec<TargetConfig> = setups.iter().map(|setup| setup.target_config.clone()).collect();
        for setup in &setups {
            for destination in self.offsite_destinations(setup) {
                if targets.iter().all(|known| known.destination != destination) {
                    targets.push(TargetConfig {
                        destination,
                        ..setup.target_config.clone()
                    });
                }
            }
        }
        targets
    }

    /// Returns whether the pool still has the target of a deleted job, and has not replaced its key.
    fn may_still_write_to(&self, config: &TargetConfig) -> bool {
        let is_key_replaced = self
            .jobs()
            .key_rotation
            .is_some_and(|rotation| rotation.replaced_keys.contains(&config.recovery_key));
        let is_host_removed = config
            .destination
            .machine
            .is_some_and(|host| !self.replication.is_configured_peer(host));

        !is_key_replaced && !is_host_removed && self.ensure_target_is_known(&config.destination).is_ok()
    }

    /// Returns the revision of the settings that the target has afterwards.
    async fn carry_out_write(&self, write: &PoolWrite) -> Result<Option<String>, ApiError> {
        let WriteTarget { config, is_final } = &write.target;
        let result = self.write_pool_backup(config, write.written.as_deref()).await;

        match &result {
            // Only now may the target be forgotten. Until then, a restarted agent goes on trying.
            Ok(_) if *is_final => self.update_settings_or_log(|settings| {
                if let Some(recorded) = &mut settings.pool_backup {
                    recorded.targets.retain(|target| target != config);
                }
            }),
            Ok(_) => {}
            Err(error) => {
                let name = self.target_name(&config.destination);
                tracing::warn!(backup_target = name, %error, "cannot write the pool's backup");
            }
        }
        result.map_err(|error| error.to_api())
    }

    /// Writes the present settings to a target, unless they have the revision `written`. Returns their revision.
    pub(crate) async fn write_pool_backup(
        &self,
        config: &TargetConfig,
        written: Option<&str>,
    ) -> Result<Option<String>, BackupError> {
        let parts = self.save_parts()?;
        let revision = revision(&parts);
        if written.is_some() && written == revision.as_deref() {
            return Ok(revision);
        }

        let encrypted =
            PoolCopy::new(parts, config.destination.clone(), now()).encrypt(&config.recovery_key)?;
        let target = configured_target(&config.destination, self.replication.host_id());
        let write = async {
            self.ensure_repository_exists(&target).await?;
            self.write_metadata_files(&target, vec![(CLUSTER_METADATA_FILE, encrypted)])
                .await
        };
        let result = tokio::time::timeout(WRITE_TIMEOUT, Box::pin(write)).await;
        result.map_err(|_| BackupError::TargetUnresponsive)??;
        Ok(revision)
    }
}
