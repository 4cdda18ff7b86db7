//! Writes the pool's backup to this host's targets after every change. It runs beside the backup worker, which may be
//! busy for hours.

use std::time::{Duration, Instant};

use api::client::Backoff;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::file::PoolCopy;
use crate::host::revision;
use crate::settings::TargetConfig;
use crate::sys::clock::now;
use crate::sys::periodic::Periodic;
use crate::sys::state_file::subscribe_to_saved_state;
use crate::target::CLUSTER_METADATA_FILE;
use crate::{BackupError, BackupManager, BackupSetup, RETRY_DELAY, configured_target};

/// Changes within this time are written together.
const DEBOUNCE: Duration = Duration::from_millis(250);
const RETRY_POLL_INTERVAL: Duration = Duration::from_secs(15);
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Serializes the writes, so that an older state never replaces a newer one.
#[derive(Debug, Default)]
pub struct PoolWriter(Mutex<()>);

/// What the writer knows about one target.
struct TargetProgress {
    config: TargetConfig,
    /// Revision of the settings that the target has.
    written: Option<String>,
    /// `None` while the target is up to date.
    due_at: Option<Instant>,
    backoff: Backoff,
}

impl TargetProgress {
    fn new(config: TargetConfig) -> Self {
        Self {
            config,
            written: None,
            due_at: Some(Instant::now()),
            backoff: Backoff::new(RETRY_POLL_INTERVAL, RETRY_DELAY),
        }
    }
}

impl BackupManager {
    /// Keeps the pool's backup up to date until `cancel` is triggered.
    pub(crate) async fn run_pool_backup(&self, cancel: &CancellationToken) {
        let mut changes = subscribe_to_saved_state();
        let mut schedule = Periodic::fixed_delay(RETRY_POLL_INTERVAL, cancel);
        let mut targets: Vec<TargetProgress> = Vec::new();
        let mut last_pool = None;

        loop {
            let mut has_changed = false;
            let change = async {
                let _never_closed = changes.changed().await;
                has_changed = true;
                tokio::time::sleep(DEBOUNCE).await;
            };
            if !schedule.next_pass_or(change).await {
                return;
            }

            // When the last job is deleted, its targets get one more write, or a restore would bring the job back.
            // A replaced key and the targets of a former pool get none: they must not learn the present secrets.
            let current = self.pool_backup_targets();
            let pool = self.host_info.cluster_config().ok().map(|pool| pool.id);
            let is_final_write = current.is_empty() && self.jobs().jobs.is_empty() && pool == last_pool;
            last_pool = pool;
            targets.retain(|target| is_final_write || current.contains(&target.config));
            for config in current {
                if targets.iter().all(|target| target.config != config) {
                    targets.push(TargetProgress::new(config));
                }
            }

            for target in &mut targets {
                if has_changed {
                    target.due_at.get_or_insert_with(Instant::now);
                }
                Box::pin(self.write_if_due(target)).await;
            }
            if is_final_write {
                targets.clear();
            }
        }
    }

    /// Returns this host's target, followed by those of its off-site copies.
    fn pool_backup_targets(&self) -> Vec<TargetConfig> {
        // The worker may be too busy to notice that the jobs have another key, or were discarded.
        let is_current = |setup: &BackupSetup| {
            let mut wanted = setup.schedules.jobs.iter().map(TargetConfig::from_job);
            setup.schedules.config.is_some() || wanted.any(|config| config == setup.target_config)
        };
        let Some(primary) = self
            .current_setup()
            .filter(is_current)
            .map(|setup| setup.target_config)
        else {
            return Vec::new();
        };
        let copies = self
            .offsite_destinations()
            .into_iter()
            .map(|destination| TargetConfig {
                destination,
                ..primary.clone()
            });
        std::iter::once(primary.clone()).chain(copies).collect()
    }

    async fn write_if_due(&self, target: &mut TargetProgress) {
        if target.due_at.is_none_or(|at| at > Instant::now()) {
            return;
        }

        match self
            .write_pool_backup(&target.config, target.written.as_deref())
            .await
        {
            Ok(written) => {
                *target = TargetProgress {
                    written,
                    due_at: None,
                    ..TargetProgress::new(target.config.clone())
                };
            }
            Err(error) => {
                let name = self.target_name(&target.config.destination);
                tracing::warn!(backup_target = name, %error, "cannot write the pool's backup");
                // A write that has timed out may still take effect.
                target.written = None;
                target.due_at = Some(Instant::now() + target.backoff.after_failure(Backoff::NO_JITTER));
            }
        }
    }

    /// Writes the present settings to a target, unless they have the revision `written`. Returns their revision.
    pub(crate) async fn write_pool_backup(
        &self,
        config: &TargetConfig,
        written: Option<&str>,
    ) -> Result<Option<String>, BackupError> {
        let _writing = self.pool_writer.0.lock().await;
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
