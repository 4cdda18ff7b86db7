//! The task that completes the restore of one instance. Each step is repeated until it succeeds, and a new task, after a
//! crash or any other interruption, finds in the files where to continue.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::client::Backoff;
use api::{ApiError, RestoreStatus, TaskKind, TaskStepKind};
use uuid::Uuid;

use super::copies::take_hold;
use super::plan::{BackupCopy, StreamPlan};
use super::site::RestoreSite;
use crate::compute::error::InstanceError;
use crate::hypervisor::instance_dir::RESTORE_SOCKET_DIR;
use crate::reading::{BackupContents, is_hold_due, unless_stalled};
use crate::replication::ReplicationError;
use crate::state::db::{InstanceRecord, RestorePhase};
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::storage::nbd::NbdServer;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::target::BackupTarget;
use crate::unpack::{RestoreProgress, Unpacking};
use crate::{BackupError, BackupManager, lock};

/// After this, a read fails and QEMU pauses the guest, well before the guest's own drivers give up.
const READ_DEADLINE: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// What has arrived since the last save is fetched again after a crash.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
const DETACH_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// For data that will not come back by itself.
const LOSS_PATIENCE: Duration = Duration::from_secs(2);
/// Outlasts the reboot of a NAS. The other copy is usually much slower, and the restore stays with it.
const OUTAGE_PATIENCE: Duration = Duration::from_secs(5 * 60);
const PATIENCE_MAX: Duration = Duration::from_secs(15 * 60);

pub struct StreamTask {
    manager: Arc<BackupManager>,
    instance: Uuid,
    id: Uuid,
    target: Mutex<Option<BackupTarget>>,
    unpacking: Mutex<Option<Arc<Unpacking>>>,
    progress: RestoreProgress,
    reported_missing: AtomicU64,
    /// Why the current step has last failed.
    problem: Mutex<Option<Stall>>,
}

#[derive(Debug, Clone)]
struct Stall {
    error: ApiError,
    /// How long it may last before another copy of the backup is sought. `None` if no copy would help.
    patience: Option<Duration>,
}

impl From<&BackupError> for Stall {
    fn from(error: &BackupError) -> Self {
        let patience = match error {
            BackupError::File(_) => None,
            BackupError::Damaged { .. }
            | BackupError::NoSuchBackup { .. }
            | BackupError::NoSuchTarget { .. } => Some(LOSS_PATIENCE),
            _ => Some(OUTAGE_PATIENCE),
        };
        Self {
            error: error.to_api(),
            patience,
        }
    }
}

/// A backup that is being served and unpacked.
struct OpenStream {
    contents: Arc<BackupContents>,
    unpacking: Arc<Unpacking>,
    /// The position in the plan of each file that is being unpacked.
    positions: Vec<usize>,
    _server: NbdServer,
}

impl StreamTask {
    pub fn new(manager: &Arc<BackupManager>, instance: Uuid, id: Uuid) -> Self {
        Self {
            manager: Arc::clone(manager),
            instance,
            id,
            target: Mutex::default(),
            unpacking: Mutex::default(),
            progress: RestoreProgress::default(),
            reported_missing: AtomicU64::default(),
            problem: Mutex::default(),
        }
    }

    pub async fn run(self) {
        let report = async {
            loop {
                self.report().await;
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
        };
        tokio::select! {
            () = report => {}
            () = Box::pin(self.complete()) => {}
        }

        tracing::info!(instance = %self.instance, "all of the instance's data is restored");
        self.manager
            .end_stream_task(self.instance, TaskOutcome::Succeeded);
        // Its backups and replication have been waiting.
        self.manager.wake_backups.notify_one();
    }

    async fn complete(&self) {
        // To the guest, the change to another copy is like a restart of the agent.
        let (mut other_copy, mut searches) = (None, 0);
        let (site, stream) = loop {
            let Some(site) = self.persist(|| self.open_site(other_copy.as_ref())).await else {
                break (None, None);
            };
            let filled = tokio::select! {
                stream = Box::pin(self.fill(&site)) => ControlFlow::Break(stream),
                copy = Box::pin(self.wait_for_other_copy(&site.plan, &mut searches)) => ControlFlow::Continue(copy),
            };
            match filled {
                ControlFlow::Break(stream) => break (Some(site), stream),
                ControlFlow::Continue(copy) => other_copy = Some(copy),
            }
        };

        // The guest reads through the server until its worker has switched it to the files.
        while self.advance(RestorePhase::Complete).await != Some(RestorePhase::Detached) {
            tokio::time::sleep(DETACH_POLL_INTERVAL).await;
        }
        drop(stream);

        self.persist(|| self.clean_up(site.clone())).await;
    }

    /// Serves and fills the files. Returns the stream, if they were not complete already.
    async fn fill(&self, site: &Arc<RestoreSite>) -> Option<OpenStream> {
        *lock(&self.target) = Some(site.plan.copy.source.target.clone());

        let stream = self.persist(|| Box::pin(self.open_stream(site))).await?;
        self.advance(RestorePhase::Serving).await;
        self.unpack(site, &stream).await;
        Some(stream)
    }

    /// Returns once the stream has stalled for long, and another copy of its backup is open. Each search doubles the
    /// patience, because it reads every target, and the copy that it finds may fail too.
    async fn wait_for_other_copy(&self, plan: &StreamPlan, searches: &mut u32) -> BackupCopy {
        let mut working_at = Instant::now();
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let Some(patience) = lock(&self.problem).as_ref().and_then(|stall| stall.patience) else {
                working_at = Instant::now();
                continue;
            };
            if working_at.elapsed()
                < PATIENCE_MAX.min(patience.saturating_mul(2_u32.saturating_pow(*searches)))
            {
                continue;
            }

            *searches = searches.saturating_add(1);
            if let Some((copy, contents)) = self.manager.find_other_copy(plan).await {
                let name = self.manager.source_name(&copy.source.target);
                tracing::info!(instance = %self.instance, backup_target = name, "continuing a restore from another copy");
                self.manager
                    .streams
                    .hand_over(Some((self.id, Arc::new(contents))));
                return copy;
            }
            working_at = Instant::now();
        }
    }

    /// Repeats a step until it succeeds.
    async fn persist<T, F: Future<Output = Result<T, BackupError>>>(&self, step: impl Fn() -> F) -> T {
        let mut backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
        loop {
            let result = step().await;
            let problem = result.as_ref().err().map(Stall::from);
            let previous = std::mem::replace(&mut *lock(&self.problem), problem);
            match result {
                Ok(value) => return value,
                Err(error) if previous.is_none() => {
                    tracing::warn!(instance = %self.instance, %error, "a restore cannot continue; retrying");
                    let target = lock(&self.target).clone();
                    if let (BackupError::Damaged { .. }, Some(target)) = (&error, target) {
                        self.manager.suspect_damage(&target);
                    }
                }
                Err(_) => {}
            }
            tokio::time::sleep(backoff.after_failure(Backoff::NO_JITTER)).await;
        }
    }

    async fn record(&self) -> Result<InstanceRecord, BackupError> {
        let record = self.manager.instances.registry.get(self.instance).await;
        let record = record.filter(|record| record.intent.restore == Some(self.id));
        record.ok_or_else(|| ReplicationError::from(InstanceError::NotFound { id: self.instance }).into())
    }

    /// The next save of the progress records `other_copy`.
    async fn open_site(
        &self,
        other_copy: Option<&BackupCopy>,
    ) -> Result<Option<Arc<RestoreSite>>, BackupError> {
        let (files, record, id) = (
            self.manager.instances.files.clone(),
            self.record().await?,
            self.id,
        );
        let mut site = spawn_blocking_thread(move || RestoreSite::open(&files, &record, id)).await??;

        if let Some((site, copy)) = site.as_mut().zip(other_copy) {
            site.plan.copy.clone_from(copy);
        }
        Ok(site.map(Arc::new))
    }

    /// Starts serving the disks. Returns `None` if their files are complete, which needs no target.
    async fn open_stream(&self, site: &Arc<RestoreSite>) -> Result<Option<OpenStream>, BackupError> {
        let inspected = Arc::clone(site);
        if !spawn_blocking_thread(move || inspected.has_partial_files()).await?? {
            return Ok(None);
        }

        let contents = match self.manager.streams.take_over(self.id) {
            Some(contents) => contents,
            None => Arc::new(self.read_backup(&site.plan.copy).await?),
        };

        let (opened, read) = (Arc::clone(site), Arc::clone(&contents));
        let demand = Arc::clone(&self.manager.streams.demand);
        let open = move || {
            let (unpacking, positions) = opened.resume(&read, &demand)?;
            Ok((opened.open_disks(&unpacking)?, unpacking, positions))
        };
        let (disks, unpacking, positions) = unless_stalled(open).await?;
        let server = NbdServer::start(&site.dir.path().join(RESTORE_SOCKET_DIR), disks, READ_DEADLINE)?;

        unpacking.report_to(&self.progress);
        *lock(&self.unpacking) = Some(Arc::clone(&unpacking));
        Ok(Some(OpenStream {
            contents,
            unpacking,
            positions,
            _server: server,
        }))
    }

    /// Opens the hold, or the backup if the hold has expired while the host was off.
    async fn read_backup(&self, copy: &BackupCopy) -> Result<BackupContents, BackupError> {
        let repository = (self.manager).repository(&copy.source.target, copy.source.password.clone());
        if let Some(hold) = &copy.hold {
            match BackupContents::read(&repository, &hold.snapshot).await {
                Err(BackupError::NoSuchBackup { .. }) => {}
                result => return result,
            }
        }
        BackupContents::read(&repository, &copy.backup).await
    }

    async fn unpack(&self, site: &Arc<RestoreSite>, stream: &OpenStream) {
        let mut unpacked = pin!(self.persist(|| async {
            let _turn = self.manager.streams.turn.acquire().await;
            stream.unpacking.complete(&self.progress).await
        }));

        // In turn with the unpacking, so that no save can come after the plan has been removed.
        let mut plan = site.plan.clone();
        while tokio::time::timeout(SAVE_INTERVAL, &mut unpacked).await.is_err() {
            if let Err(error) = self.save(site, stream, &mut plan).await {
                tracing::debug!(instance = %self.instance, %error, "cannot save the progress of a restore");
            }
            if let Err(error) = renew_hold(stream, &mut plan.copy).await {
                tracing::debug!(instance = %self.instance, %error, "cannot renew the hold of a restore");
            }
        }
    }

    async fn save(
        &self,
        site: &Arc<RestoreSite>,
        stream: &OpenStream,
        plan: &mut StreamPlan,
    ) -> Result<(), BackupError> {
        let (site, mut next) = (Arc::clone(site), plan.clone());
        let (unpacking, positions) = (Arc::clone(&stream.unpacking), stream.positions.clone());
        let save = move || {
            for (file, position) in unpacking.files.iter().zip(positions) {
                if let Some(planned) = next.files.get_mut(position) {
                    planned.durable = file.sync()?;
                }
            }
            next.save(site.dir.path()).map(|()| next)
        };
        *plan = spawn_blocking_thread(save).await??;
        Ok(())
    }

    async fn clean_up(&self, site: Option<Arc<RestoreSite>>) -> Result<(), BackupError> {
        let instances = &self.manager.instances;
        if let Some(site) = site {
            let images = Arc::clone(&instances.admission.images);
            spawn_blocking_thread(move || site.clean_up(&images)).await??;
        }

        let end = |record: &mut InstanceRecord| {
            if record.intent.restore == Some(self.id) {
                (record.intent.restore, record.runtime.restore) = (None, None);
            }
        };
        let ended = instances.registry.update(self.instance, end).await;
        ended.map_err(|error| error.to_api())?;
        instances.reconciler.wake(self.instance);
        Ok(())
    }

    /// Tells the instance's worker that the restore has come this far. Returns how far it has come.
    async fn advance(&self, phase: RestorePhase) -> Option<RestorePhase> {
        let (instances, mut previous) = (&self.manager.instances, None);
        let advance = |record: &mut InstanceRecord| {
            if let Some(state) = record.restore_state_mut(self.id) {
                previous = Some(state.phase);
                state.phase = state.phase.max(phase);
            }
        };
        instances.registry.record_observed(self.instance, advance).await;

        if previous? < phase {
            instances.reconciler.wake(self.instance);
        }
        previous.max(Some(phase))
    }

    /// Shows the state on the instance and in its task.
    async fn report(&self) {
        let Ok(record) = self.record().await else { return };
        let unpacking = lock(&self.unpacking).clone();
        if let Some(missing) = unpacking.as_ref().map(|unpacking| unpacking.missing_bytes()) {
            self.progress.set_missing(missing);

            // The attempt that follows a failure can take hours to succeed.
            if self.reported_missing.swap(missing, Ordering::Relaxed) > missing {
                *lock(&self.problem) = None;
            }
        }

        let problem = lock(&self.problem).clone().map(|stall| stall.error);
        let target = lock(&self.target).clone();
        let status = RestoreStatus {
            remote_target: target.as_ref().and_then(BackupTarget::remote_target),
            target: target
                .map(|target| self.manager.source_name(&target))
                .unwrap_or_default(),
            percent: self.progress.percent(),
            problem: problem.or_else(|| unpacking?.problem()),
        };

        let instances = &self.manager.instances;
        if !self.manager.is_restore_queued(self.instance) {
            let log = &instances.task_log;
            log.start(TaskSpec::for_instance(
                TaskKind::Restore,
                record.id,
                &record.spec.name,
            ));
            let key = TaskKey::for_id(TaskKind::Restore, record.id);
            log.progress(
                &key,
                TaskStepKind::CopyDisks,
                status.percent,
                status.problem.clone(),
            );
        }

        let show = |record: &mut InstanceRecord| {
            if let Some(state) = record.restore_state_mut(self.id) {
                state.status = status;
            }
        };
        instances.registry.record_observed(self.instance, show).await;
    }
}

/// Takes a new hold if the last is a day old. The next save records it.
async fn renew_hold(stream: &OpenStream, copy: &mut BackupCopy) -> Result<(), BackupError> {
    let Some(hold) = copy
        .hold
        .as_mut()
        .filter(|hold| is_hold_due(hold.taken_at, now()))
    else {
        return Ok(());
    };
    // The unpacking is not retried while this waits for a target that is away.
    if stream.unpacking.problem().is_some() {
        return Ok(());
    }

    *hold = match take_hold(&stream.contents, &hold.snapshot).await {
        Ok(renewed) => renewed,
        Err(_) => take_hold(&stream.contents, &copy.backup).await?,
    };
    Ok(())
}
