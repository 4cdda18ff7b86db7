//! The task that completes the restore of one instance. Each step is repeated until it succeeds, and a new task, after a
//! crash or any other interruption, finds in the files where to continue.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use api::client::Backoff;
use api::{ApiError, RestoreStatus, TaskKind, TaskStepKind};
use uuid::Uuid;

use super::plan::{Hold, StreamPlan};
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
use crate::unpack::{RestoreProgress, Unpacking};
use crate::{BackupError, BackupManager, lock};

/// After this, a read fails and QEMU pauses the guest, well before the guest's own drivers give up.
const READ_DEADLINE: Duration = Duration::from_secs(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// What has arrived since the last save is fetched again after a crash.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
const DETACH_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

pub struct StreamTask {
    manager: Arc<BackupManager>,
    instance: Uuid,
    id: Uuid,
    target_name: OnceLock<String>,
    unpacking: OnceLock<Arc<Unpacking>>,
    progress: RestoreProgress,
    reported_missing: AtomicU64,
    /// Why the current step has last failed.
    problem: Mutex<Option<ApiError>>,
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
            target_name: OnceLock::new(),
            unpacking: OnceLock::new(),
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
        let site = self.persist(|| self.open_site()).await;

        let mut stream = None;
        if let Some(site) = &site {
            self.target_name
                .get_or_init(|| self.manager.source_name(&site.plan.source.target));
            stream = self.persist(|| Box::pin(self.open_stream(site))).await;
            if let Some(stream) = &stream {
                self.advance(RestorePhase::Serving).await;
                self.unpack(site, stream).await;
            }
        }

        // The guest reads through the server until its worker has switched it to the files.
        while self.advance(RestorePhase::Complete).await != Some(RestorePhase::Detached) {
            tokio::time::sleep(DETACH_POLL_INTERVAL).await;
        }
        drop(stream);

        self.persist(|| self.clean_up(site.clone())).await;
    }

    /// Repeats a step until it succeeds.
    async fn persist<T, F: Future<Output = Result<T, BackupError>>>(&self, step: impl Fn() -> F) -> T {
        let mut backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
        loop {
            let result = step().await;
            let problem = result.as_ref().err().map(BackupError::to_api);
            let previous = std::mem::replace(&mut *lock(&self.problem), problem);
            match result {
                Ok(value) => return value,
                Err(error) if previous.is_none() => {
                    tracing::warn!(instance = %self.instance, %error, "a restore cannot continue; retrying");
                    if matches!(error, BackupError::Damaged { .. }) {
                        self.manager.suspect_damage();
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

    async fn open_site(&self) -> Result<Option<Arc<RestoreSite>>, BackupError> {
        let (files, record, id) = (
            self.manager.instances.files.clone(),
            self.record().await?,
            self.id,
        );
        let site = spawn_blocking_thread(move || RestoreSite::open(&files, &record, id)).await??;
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
            None => Arc::new(self.read_backup(&site.plan).await?),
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
        self.unpacking.get_or_init(|| Arc::clone(&unpacking));
        Ok(Some(OpenStream {
            contents,
            unpacking,
            positions,
            _server: server,
        }))
    }

    /// Opens the hold, or the backup if the hold has expired while the host was off.
    async fn read_backup(&self, plan: &StreamPlan) -> Result<BackupContents, BackupError> {
        let repository = (self.manager).repository(&plan.source.target, plan.source.password.clone());
        if let Some(hold) = &plan.hold {
            match BackupContents::read(&repository, &hold.snapshot).await {
                Err(BackupError::NoSuchBackup { .. }) => {}
                result => return result,
            }
        }
        BackupContents::read(&repository, &plan.backup).await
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
            if let Err(error) = renew_hold(stream, &mut plan).await {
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
        let unpacking = self.unpacking.get();
        if let Some(missing) = unpacking.map(|unpacking| unpacking.missing_bytes()) {
            self.progress.set_missing(missing);

            // The attempt that follows a failure can take hours to succeed.
            if self.reported_missing.swap(missing, Ordering::Relaxed) > missing {
                *lock(&self.problem) = None;
            }
        }

        let problem = lock(&self.problem).clone();
        let status = RestoreStatus {
            target: self.target_name.get().cloned().unwrap_or_default(),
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
async fn renew_hold(stream: &OpenStream, plan: &mut StreamPlan) -> Result<(), BackupError> {
    let Some(hold) = plan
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

    let (reader, previous, backup) = (
        Arc::clone(&stream.contents.reader),
        hold.snapshot.clone(),
        plan.backup.clone(),
    );
    let snapshot = unless_stalled(move || reader.hold(&previous).or_else(|_| reader.hold(&backup))).await?;
    *hold = Hold {
        snapshot,
        taken_at: now(),
    };
    Ok(())
}
