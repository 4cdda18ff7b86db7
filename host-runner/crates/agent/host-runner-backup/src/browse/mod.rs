//! Browses the files in a backup, and [restores](file_restore) single ones.
//!
//! A session [serves](served) the backup's disks to a libguestfs appliance, so that only a throwaway VM parses
//! partition tables and file systems, and only what it reads is fetched. Nothing is persisted: the appliance dies with
//! the agent, and the next agent removes its [scratch directory](super::scratch).

mod appliance;
mod directory;
mod error;
mod file_restore;
mod guestfish;
mod path;
mod reader;
mod served;
mod volumes;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use api::client::{Client, LocalConnector};
use api::{
    BackupDownload, BackupListing, BackupListingQuery, BackupSession, BackupVolume, FileRestore, OpenBackup,
    RestoreBackupFile, StartBackupDownload, TaskKind, TaskState, TaskStepKind, Timestamp,
};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::error::BrowseError;
use self::reader::BackupReader;
use self::served::ServedBackup;
use super::reading::BackupContents;
use super::restic::ResticRepository;
use super::{BackupError, BackupManager, lock};
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec, requester};
use crate::sys::paths::AgentPaths;

/// Each session takes a VM.
const SESSIONS_MAX: usize = 2;
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const QUEUED_REQUESTS_MAX: usize = 16;
/// Directory, in the state directory, in which libguestfs keeps the appliance's image.
const APPLIANCE_CACHE_DIR: &str = "backups-appliance";

/// The backups that are open on this host.
#[derive(Debug)]
pub struct BackupBrowser {
    backups: Arc<BackupManager>,
    /// Reaches the guests of this host as those of any other.
    local_client: Client,
    sessions: Mutex<HashMap<Uuid, Arc<Session>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[derive(Debug)]
struct Session {
    /// Set once the backup is open.
    volumes: OnceLock<Vec<BackupVolume>>,
    requests: mpsc::Sender<Request>,
    /// Fires when the client closes a session that is open.
    released: CancellationToken,
    /// Fires when the client closes a session that is not open yet, or the agent stops.
    closed: CancellationToken,
}

type Reply<T> = oneshot::Sender<Result<T, BrowseError>>;

/// Requests run in the session's task, so a client that disconnects cannot leave a command half done.
#[derive(Debug)]
enum Request {
    List(BackupListingQuery, Reply<BackupListing>),
    StartDownload(StartBackupDownload, Reply<BackupDownload>),
    Read(Uuid, u64, Reply<Bytes>),
    EndDownload(Uuid, Reply<()>),
    /// With its requester.
    Restore(RestoreBackupFile, Option<String>, Reply<FileRestore>),
}

/// The backup that a session opens.
#[derive(Debug)]
struct Source {
    repository: ResticRepository,
    backup: String,
    instance: Uuid,
    /// The name that the instance had then.
    name: String,
    taken_at: Timestamp,
}

impl BackupBrowser {
    pub fn new(
        paths: &AgentPaths,
        backups: &Arc<BackupManager>,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let socket = paths.socket.clone();

        Arc::new(Self {
            backups: Arc::clone(backups),
            local_client: Client::new(Arc::new(LocalConnector { socket })),
            sessions: Mutex::default(),
            tasks: tasks.clone(),
            stop: stop.clone(),
        })
    }

    /// Starts the task that opens a backup. Idempotent.
    pub async fn open(self: &Arc<Self>, id: Uuid, request: OpenBackup) -> Result<BackupSession, BrowseError> {
        let task_log = &self.backups.instances.task_log;
        if task_log.latest(&task_key(id)).is_some() {
            return self.status(id);
        }
        appliance::check_memory()?;
        let (source, spec) = self.locate(id, request).await?;
        let mut sessions = lock(&self.sessions);
        if !sessions.contains_key(&id) {
            if sessions
                .values()
                .filter(|session| !session.closed.is_cancelled())
                .count()
                >= SESSIONS_MAX
            {
                return Err(BrowseError::TooManySessions { limit: SESSIONS_MAX });
            }
            let (requests, queue) = mpsc::channel(QUEUED_REQUESTS_MAX);
            let session = Arc::new(Session {
                volumes: OnceLock::new(),
                requests,
                released: CancellationToken::new(),
                closed: self.stop.child_token(),
            });
            sessions.insert(id, Arc::clone(&session));
            let (browser, cancelled) = (Arc::clone(self), task_log.start(spec));
            self.tasks.spawn(async move {
                let work = Box::pin(browser.run(id, &session, source, cancelled, queue));
                session.closed.run_until_cancelled(work).await;
                browser.remove(id);
            });
        }
        drop(sessions);
        self.status(id)
    }

    /// Returns a session's task and volumes. A task that did not succeed outlives its session.
    pub fn status(&self, id: Uuid) -> Result<BackupSession, BrowseError> {
        // Read the task first: the volumes are known by the time it has succeeded.
        let task = self.backups.instances.task_log.latest(&task_key(id));
        let task = task.ok_or(BrowseError::SessionNotFound)?;
        let volumes = match task.state {
            TaskState::Succeeded => self.find(id)?.volumes.get().cloned(),
            _ => None,
        };
        Ok(BackupSession {
            task,
            volumes: volumes.unwrap_or_default(),
        })
    }

    /// Ends a session once its restore and its downloads have ended, since a page cannot tell when its browser has finished one.
    /// Does nothing if the session does not exist.
    pub fn close(&self, id: Uuid) {
        if let Ok(session) = self.find(id) {
            session.released.cancel();
            if session.volumes.get().is_none() {
                session.closed.cancel();
            }
        }
    }

    /// Returns a page of a directory.
    pub async fn list(&self, id: Uuid, query: BackupListingQuery) -> Result<BackupListing, BrowseError> {
        self.request(id, |reply| Request::List(query, reply)).await
    }

    /// Starts the download of a file, or of a directory as an archive.
    pub async fn start_download(
        &self,
        id: Uuid,
        request: StartBackupDownload,
    ) -> Result<BackupDownload, BrowseError> {
        self.request(id, |reply| Request::StartDownload(request, reply))
            .await
    }

    /// Returns a chunk of a download. It is empty at the end.
    pub async fn read(&self, id: Uuid, download: Uuid, at: u64) -> Result<Bytes, BrowseError> {
        self.request(id, |reply| Request::Read(download, at, reply)).await
    }

    /// Ends a download. Does nothing if it does not exist.
    pub async fn end_download(&self, id: Uuid, download: Uuid) -> Result<(), BrowseError> {
        match self
            .request(id, |reply| Request::EndDownload(download, reply))
            .await
        {
            Err(BrowseError::SessionNotFound) => Ok(()),
            result => result,
        }
    }

    /// Starts the task that restores a file or folder into the backup's instance.
    pub async fn restore(&self, id: Uuid, request: RestoreBackupFile) -> Result<FileRestore, BrowseError> {
        self.request(id, |reply| Request::Restore(request, requester::current(), reply))
            .await
    }

    async fn request<T>(
        &self,
        id: Uuid,
        request: impl FnOnce(Reply<T>) -> Request,
    ) -> Result<T, BrowseError> {
        let session = self.find(id)?;
        session.volumes.get().ok_or(BrowseError::NotReady)?;
        let (reply, result) = oneshot::channel();
        session
            .requests
            .try_send(request(reply))
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => BrowseError::Busy,
                mpsc::error::TrySendError::Closed(_) => BrowseError::SessionNotFound,
            })?;
        result.await.map_err(|_| BrowseError::SessionNotFound)?
    }

    fn find(&self, id: Uuid) -> Result<Arc<Session>, BrowseError> {
        let session = lock(&self.sessions).get(&id).cloned();
        session
            .filter(|session| !session.closed.is_cancelled())
            .ok_or(BrowseError::SessionNotFound)
    }

    /// Forgets a session that has ended, and cancels its task if that is still running.
    fn remove(&self, id: Uuid) {
        let (task_log, key) = (&self.backups.instances.task_log, task_key(id));
        if task_log
            .latest(&key)
            .is_some_and(|task| task.state == TaskState::Running)
        {
            task_log.finish(&key, TaskOutcome::Cancelled);
        }
        lock(&self.sessions).remove(&id);
    }

    /// Finds the requested backup, and describes the task that opens it.
    async fn locate(&self, id: Uuid, request: OpenBackup) -> Result<(Source, TaskSpec), BackupError> {
        let opened = (self.backups).open_repository_of(&request.place, request.machine, &request.backup);
        let (repository, _) = opened.await?;
        let mut listed = repository.stored_backups().await?.into_iter();
        let found = listed.find(|found| found.id == request.backup);
        let found = found.ok_or(BackupError::NoSuchBackup {
            backup: request.backup,
        })?;
        let mut spec = TaskSpec::new(task_key(id), &found.name);
        spec.target.instance = Some(found.instance);
        let source = Source {
            repository,
            backup: found.id,
            instance: found.instance,
            name: found.name,
            taken_at: found.taken_at,
        };
        Ok((source, spec))
    }

    /// Opens the backup, and serves requests until none comes any more or the appliance fails.
    async fn run(
        &self,
        id: Uuid,
        session: &Session,
        source: Source,
        cancelled: CancellationToken,
        mut queue: mpsc::Receiver<Request>,
    ) {
        let (task_log, key) = (&self.backups.instances.task_log, task_key(id));
        let opening = Box::pin(self.open_reader(&key, &source));
        let (_served, mut reader) = match cancelled.run_until_cancelled(opening).await {
            Some(Ok(opened)) => opened,
            Some(Err(error)) => return task_log.finish(&key, TaskOutcome::Failed(error.to_api())),
            None => return,
        };
        session.volumes.get_or_init(|| reader.volumes.clone());
        task_log.finish(&key, TaskOutcome::Succeeded);
        while let Some(request) =
            next_request(&mut queue, &session.released, reader.downloading_until()).await
        {
            let is_usable = match request {
                Request::List(query, reply) => respond(reply, reader.list(&query).await),
                Request::StartDownload(request, reply) => {
                    respond(reply, reader.start_download(&request).await)
                }
                Request::Read(download, at, reply) => respond(reply, reader.read(download, at).await),
                Request::EndDownload(download, reply) => {
                    reader.end_download(download);
                    respond(reply, Ok(()))
                }
                Request::Restore(request, requester, reply) => {
                    let restore = self.run_restore(&mut reader, &source, &request, requester, reply);
                    // A request that follows the end of the task must not be refused.
                    tokio::select! {
                        biased;
                        is_usable = Box::pin(restore) => is_usable,
                        () = refuse_as_busy(&mut queue) => false,
                    }
                }
            };
            if !is_usable {
                return;
            }
        }
    }

    async fn open_reader(
        &self,
        key: &TaskKey,
        source: &Source,
    ) -> Result<(ServedBackup, BackupReader), BrowseError> {
        let backups = &self.backups;
        let report = |step| backups.instances.task_log.progress(key, step, None, None);
        report(TaskStepKind::Wait);
        appliance::install().await?;
        let contents = BackupContents::read(&source.repository, &source.backup).await?;
        let served = ServedBackup::start(contents, backups.scratch.clone()).await?;

        report(TaskStepKind::StartAppliance);
        let accelerated = backups.host_info.current().hardware_virtualization.available;
        let cache_dir = backups.state_dir.join(APPLIANCE_CACHE_DIR);
        let shell = appliance::launch(&served, &cache_dir, accelerated).await?;
        Ok((served, BackupReader::open(shell).await?))
    }
}

/// Returns `None` once the session is idle, or is released and has no download that may continue.
async fn next_request(
    queue: &mut mpsc::Receiver<Request>,
    released: &CancellationToken,
    downloading_until: Option<Instant>,
) -> Option<Request> {
    let is_unused = async {
        released.cancelled().await;
        if let Some(deadline) = downloading_until {
            tokio::time::sleep_until(deadline.into()).await;
        }
    };
    tokio::select! {
        request = timeout(IDLE_TIMEOUT, queue.recv()) => request.ok().flatten(),
        () = is_unused => None,
    }
}

/// Answers requests while a restore occupies the appliance.
async fn refuse_as_busy(queue: &mut mpsc::Receiver<Request>) {
    while let Some(request) = queue.recv().await {
        match request {
            Request::List(_, reply) => respond(reply, Err(BrowseError::Busy)),
            Request::StartDownload(_, reply) => respond(reply, Err(BrowseError::Busy)),
            Request::Read(_, _, reply) => respond(reply, Err(BrowseError::Busy)),
            // A restore starts only when all downloads have finished or are abandoned.
            Request::EndDownload(_, reply) => respond(reply, Ok(())),
            Request::Restore(_, _, reply) => respond(reply, Err(BrowseError::Busy)),
        };
    }
}

fn task_key(session: Uuid) -> TaskKey {
    TaskKey::for_id(TaskKind::BackupBrowse, session)
}

/// Sends a result, and returns whether the appliance is still usable.
fn respond<T>(reply: Reply<T>, result: Result<T, BrowseError>) -> bool {
    let is_usable = keeps_appliance(&result);
    // The client may have disconnected.
    let _sent = reply.send(result);
    is_usable
}

fn keeps_appliance<T>(result: &Result<T, BrowseError>) -> bool {
    let Err(BrowseError::Appliance { reason }) = result else {
        return true;
    };
    tracing::warn!(reason, "closing a backup whose appliance has failed");
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn session_ends_when_idle_or_released() {
        let (_requests, mut queue) = mpsc::channel(1);
        let (released, started_at) = (CancellationToken::new(), tokio::time::Instant::now());
        assert!(next_request(&mut queue, &released, None).await.is_none());
        assert_eq!(started_at.elapsed().as_secs(), IDLE_TIMEOUT.as_secs());
        released.cancel();
        assert!(next_request(&mut queue, &released, None).await.is_none());
        assert_eq!(started_at.elapsed().as_secs(), IDLE_TIMEOUT.as_secs());
    }
}
