//! One attempt at a restore test: admission, restore and boot.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::storage_choice::{StorageChooser, StorageWish};
use api::{
    ApiError, InstanceSpec, Mib, RESTORE_TEST_BOOT_TIMEOUT_S_MAX, RestoreTest, RestoreTestOutcome,
    StartRestoreTest, TaskStepKind,
};
use planner::Refusal;
use tokio::time::Instant;

use super::sandbox::RestoredGuest;
use super::{TestError, task_key};
use crate::history::RecordedTest;
use crate::reading::BackupContents;
use crate::restic::{ResticRepository, StoredBackup};
use crate::restore_queue::PendingRestore;
use crate::state::db::InstanceRecord;
use crate::state::manifest::InstanceManifest;
use crate::stream::runs_on_qemu;
use crate::sys::clock::now;
use crate::unpack::RestoreProgress;
use crate::{BackupError, BackupManager, BackupSetup, lock};

/// Allows for the minutes that a guest may spend waiting for its network.
const BOOT_TIMEOUT_MIN: Duration = Duration::from_secs(10 * 60);
/// A slow instance gets this many times its usual boot time.
const BOOT_TIMEOUT_FACTOR: u64 = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const ADMISSION_INTERVAL: Duration = Duration::from_secs(1);

struct TestedBackup {
    setup: BackupSetup,
    repository: ResticRepository,
    /// restic snapshot ID.
    id: String,
}

fn boot_timeout(request: StartRestoreTest, usual_boot_ms: Option<u32>) -> Duration {
    if let Some(seconds) = request.boot_timeout_s {
        return Duration::from_secs(seconds.into());
    }
    let scaled = Duration::from_millis(u64::from(usual_boot_ms.unwrap_or(0)) * BOOT_TIMEOUT_FACTOR);
    scaled.clamp(
        BOOT_TIMEOUT_MIN,
        Duration::from_secs(RESTORE_TEST_BOOT_TIMEOUT_S_MAX.into()),
    )
}

fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

impl BackupManager {
    /// Tests the newest backup of an instance. The caller must have its turn, and clear the sandbox afterwards, also
    /// if it drops this future.
    ///
    /// # Errors
    /// Returns why the host cannot run the test now.
    pub(super) async fn attempt_restore_test(
        &self,
        record: &InstanceRecord,
        request: StartRestoreTest,
    ) -> Result<RecordedTest, ApiError> {
        let test = RestoreTest {
            started_at: now(),
            outcome: RestoreTestOutcome::RestoreFailed,
            backup_taken_at: None,
            restore_ms: None,
            boot_ms: None,
            problem: None,
            console_tail: None,
        };
        let mut result = RecordedTest {
            test,
            sequence: 0,
            backup: None,
            destination: None,
        };
        let test = async {
            let (restored, tested) = self.restore_for_test(record, &mut result).await?;
            result.test.outcome = RestoreTestOutcome::BootFailed;
            let booted = self
                .boot_for_test(record, request, &restored, &mut result.test)
                .await;

            // The guest is not to blame for data that it could not get.
            let on_demand = restored.unpacked.on_demand.as_ref();
            match on_demand.and_then(|unpacking| unpacking.problem()) {
                Some(problem) if booted.is_err() => {
                    result.test.outcome = RestoreTestOutcome::RestoreFailed;
                    result.test.restore_ms = None;
                    Err(self.failed_read(record, &tested, problem).await)
                }
                _ => booted,
            }
        };
        let ended = test.await;
        match ended {
            Ok(()) => {}
            Err(TestError::Failed(error)) => result.test.problem = Some(error),
            Err(TestError::Postponed(reason)) => return Err(reason),
        }
        Ok(result)
    }

    async fn restore_for_test(
        &self,
        record: &InstanceRecord,
        result: &mut RecordedTest,
    ) -> Result<(RestoredGuest, TestedBackup), TestError> {
        let postponed = |error: BackupError| TestError::Postponed(error.to_api());
        self.restore_tests
            .sandbox
            .clear()
            .await
            .map_err(TestError::Postponed)?;
        let size = lock(&self.settings)
            .states_of(record.id)
            .map(|state| state.size)
            .max()
            .filter(|_| !runs_on_qemu(&InstanceManifest::from_record(record)));
        self.admit_test(&record.spec, size.unwrap_or_default()).await?;
        let setup = self
            .setup_with_newest_backup(record.id)
            .ok_or(BackupError::Disabled)
            .map_err(postponed)?;
        self.wait_for_repository(&setup.target).await;
        self.ensure_repository_exists(&setup.target)
            .await
            .map_err(postponed)?;

        result.destination = Some(setup.target_config.destination.clone());
        let repository = self.repository_to_test(&setup, record).await.map_err(postponed)?;

        let (started, progress) = (Instant::now(), Arc::new(RestoreProgress::default()));
        let unpack = async {
            let mut backup = self.newest_backup(&repository, record).await?;
            loop {
                result.test.backup_taken_at = Some(backup.taken_at);
                result.backup = Some(backup.identity().to_owned());
                let unpacked = match BackupContents::read(&repository, &backup.id).await {
                    Ok(contents) => self.unpack_to_scratch(contents, &progress).await,
                    Err(error) => Err(error),
                };
                let Err(error) = unpacked else {
                    break unpacked.map(|unpacked| (unpacked, backup.id));
                };
                // A newer backup may have made retention remove this one meanwhile, which is no damage.
                match self.newest_backup(&repository, record).await {
                    Ok(newest) if newest.id != backup.id => backup = newest,
                    _ => break Err(error),
                }
            }
        };
        let unpacked = self.unless_restore_is_queued(record, &progress, unpack).await?;
        let (unpacked, id) = unpacked.map_err(|error| match error {
            BackupError::InsufficientScratchSpace { .. } => postponed(error),
            BackupError::Restic { .. } | BackupError::Unreadable { .. } | BackupError::Damaged { .. } => {
                self.suspect_damage_at(setup.destination());
                TestError::Failed(error.to_api())
            }
            _ => error.to_api().into(),
        })?;
        let restored = self.restore_tests.sandbox.install(unpacked).await?;
        result.test.restore_ms = Some(milliseconds(started.elapsed()));
        Ok((
            restored,
            TestedBackup {
                setup,
                repository,
                id,
            },
        ))
    }

    /// Judges a test whose guest has asked for data that the backup did not deliver.
    async fn failed_read(
        &self,
        record: &InstanceRecord,
        tested: &TestedBackup,
        problem: ApiError,
    ) -> TestError {
        // Neither an outage of the target nor the pruning that follows a newer backup is damage.
        let is_newest = async {
            self.ensure_repository_exists(&tested.setup.target).await?;
            Ok::<_, BackupError>(self.newest_backup(&tested.repository, record).await?.id == tested.id)
        };
        if !is_newest.await.unwrap_or(false) {
            return TestError::Postponed(problem);
        }

        self.suspect_damage_at(tested.setup.destination());
        TestError::Failed(problem)
    }

    /// Opens the repository that has an instance's newest backup.
    async fn repository_to_test(
        &self,
        setup: &BackupSetup,
        record: &InstanceRecord,
    ) -> Result<ResticRepository, BackupError> {
        let backups = self.catalog.backups_at(record.id, &self.current_targets());
        let source = backups
            .first()
            .map(|newest| self.source_of(&newest.id))
            .transpose()?;
        let Some((target, password)) = source.flatten() else {
            return Ok(setup.repository.clone());
        };
        self.ensure_repository_exists(&target).await?;
        Ok(self.repository(&target, password))
    }

    async fn newest_backup(
        &self,
        repository: &ResticRepository,
        record: &InstanceRecord,
    ) -> Result<StoredBackup, BackupError> {
        let mut backups = self.list_restorable(repository).await?.into_iter();
        backups
            .find(|backup| backup.instance == record.id)
            .ok_or(BackupError::NoBackups)
    }

    /// Reports the progress of unpacking, and abandons it for a real restore, which would have to wait for it.
    async fn unless_restore_is_queued<T>(
        &self,
        record: &InstanceRecord,
        progress: &RestoreProgress,
        work: impl Future<Output = T>,
    ) -> Result<T, TestError> {
        let (mut work, key) = (pin!(work), task_key(record.id));
        loop {
            if (lock(&self.settings).restore_queue.iter()).any(PendingRestore::is_active) {
                return Err(TestError::Postponed(BackupError::RestoreHasPriority.to_api()));
            }
            (self.instances.task_log).progress(&key, TaskStepKind::CopyDisks, progress.percent(), None);
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                return Ok(result);
            }
        }
    }

    async fn boot_for_test(
        &self,
        record: &InstanceRecord,
        request: StartRestoreTest,
        restored: &RestoredGuest,
        result: &mut RestoreTest,
    ) -> Result<(), TestError> {
        let spec = &restored.manifest.spec;
        self.admit_test(spec, Mib::ZERO).await?;
        (self.instances.task_log).progress(&task_key(record.id), TaskStepKind::Boot, None, None);
        // An instance has a boot time only if it signalled readiness by itself, not through an open port.
        let usual_boot_ms = (record.launch.as_ref().and_then(|launch| launch.boot_ms))
            .or_else(|| restored.manifest.last_launch()?.boot_ms);
        let timeout = boot_timeout(request, usual_boot_ms);
        let _exemption = self.instances.admission.neighbours.exempt(spec.memory_mib);
        let mut watcher = self.restore_tests.sandbox.launch(restored).await?;
        let booted = tokio::select! {
            booted = watcher.boot(timeout) => booted.map_err(TestError::from),
            displaced = self.wait_until_displaced(restored) => Err(displaced),
        };
        if let Ok(Some(boot_time)) = booted {
            (result.outcome, result.boot_ms) = (RestoreTestOutcome::Passed, Some(milliseconds(boot_time)));
            return Ok(());
        }
        result.console_tail = watcher.console_tail();
        booted?;
        // With a CD, the signal of the original may have come from a live system, which the test does not boot.
        let expects_signal = (usual_boot_ms.is_some() && !restored.had_cd())
            || (self.restore_test_results(record.id).iter())
                .any(|test| test.outcome == RestoreTestOutcome::Passed);
        if expects_signal {
            let timeout_s = timeout.as_secs();
            return Err(BackupError::GuestNotReady { timeout_s }.to_api().into());
        }
        result.outcome = RestoreTestOutcome::Inconclusive;
        Ok(())
    }

    /// Checks that the host could start one more instance of this size, and has not allocated the `disk` space that
    /// the test is yet to fill.
    async fn admit_test(&self, spec: &InstanceSpec, disk: Mib) -> Result<(), TestError> {
        let capacity = self.instances.admission.capacity().await;
        let mut free = capacity
            .map_err(|error| TestError::Postponed(error.to_api()))?
            .free();
        let borrowed = |record: &crate::state::db::InstanceRecord| {
            Some(
                record
                    .loan()?
                    .wanted_mib
                    .saturating_sub(record.memory_allocated()),
            )
        };
        let lent = self
            .instances
            .registry
            .read(|records| records.values().filter_map(borrowed).sum())
            .await;
        free.memory = free.memory.saturating_sub(lent);

        let storages = self.instances.admission.storage_usage().await;
        let chooser = StorageChooser::new(free.disk, &storages).with_all_storages();
        free.disk = chooser.choose(disk, StorageWish::Preferred(None)).free;

        let refusal = if self.host_info.current().draining == Some(true) {
            Refusal::Draining
        } else if spec.memory_mib > free.memory {
            Refusal::InsufficientMemory {
                needed_mib: spec.memory_mib,
                free_mib: free.memory,
            }
        } else if disk > free.disk {
            Refusal::InsufficientDisk {
                needed_mib: disk,
                free_mib: free.disk,
            }
        } else {
            return Ok(());
        };
        let message = format!("the restore test of {} is postponed: {refusal}", spec.name);
        Err(TestError::Postponed(ApiError::of_refusal(&refusal, message)))
    }

    /// Returns once instances need the guest's memory, or its writes fill the disk. The guest has no allocation, so the host never refuses a start
    /// or a failover for that memory; the test gives way instead.
    async fn wait_until_displaced(&self, restored: &RestoredGuest) -> TestError {
        let spec = &restored.manifest.spec;
        loop {
            tokio::time::sleep(ADMISSION_INTERVAL).await;
            if let Err(error) = self.admit_test(spec, Mib::ZERO).await {
                return error;
            }
            if let Err(error) = self.check_scratch_space(&restored.unpacked) {
                return TestError::Postponed(error.to_api());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limit_grows_with_the_usual_boot_time_unless_it_is_requested() {
        let limit_s =
            |boot_timeout_s, usual_ms| boot_timeout(StartRestoreTest { boot_timeout_s }, usual_ms).as_secs();
        assert_eq!(limit_s(None, None), 600);
        assert_eq!(limit_s(None, Some(400_000)), 1_200);
        assert_eq!(limit_s(None, Some(u32::MAX)), 3_600);
        assert_eq!(limit_s(Some(30), Some(400_000)), 30);
    }
}
