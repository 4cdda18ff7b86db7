//! Writes the files of a backup to their destinations, as sparse files. A guest can read them meanwhile: what it asks
//! for is fetched first.

mod partial_file;
mod progress;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::ApiError;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub use self::partial_file::{Destination, PartialFile};
pub use self::progress::RestoreProgress;

use super::reading::{BackupFile, STALL_TIMEOUT};
use super::{BackupError, lock};
use crate::storage::disks::{LayerFormat, LayerSource};
use crate::sys::blocking::spawn_blocking_thread;

/// Enough to fill a link despite its latency, and few enough for a guest's read to get through.
const FETCH_THREADS: usize = 4;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long the rest waits for a guest's read. A slower one may be stuck on a target that the rest does not use.
const DEMAND_PRIORITY: Duration = Duration::from_secs(2);
/// A guest that boots asks for the next blob within this time.
const DEMAND_LINGER: Duration = Duration::from_millis(100);

/// A blob by the index of its file, and its index in that.
type BlobPosition = (usize, usize);

/// Lets the reads of a host's guests go before all other fetching.
#[derive(Debug, Default)]
pub struct Demand(Mutex<Option<Instant>>);

impl Demand {
    fn claim(&self, duration: Duration) {
        *lock(&self.0) = Some(Instant::now() + duration);
    }

    fn wait_until_quiet(&self) {
        while lock(&self.0).is_some_and(|until| until > Instant::now()) {
            std::thread::sleep(DEMAND_LINGER / 4);
        }
    }
}

/// Some files of one backup on their way.
#[derive(Debug)]
pub struct Unpacking {
    pub files: Vec<PartialFile>,
    demand: Arc<Demand>,
    /// A thread keeps its permit for as long as its target hangs.
    threads: Arc<Semaphore>,
    /// The last fetch, if it has failed.
    failure: Mutex<Option<(BlobPosition, ApiError)>>,
}

impl Unpacking {
    pub fn new(files: Vec<PartialFile>, demand: &Arc<Demand>) -> Arc<Self> {
        Arc::new(Self {
            files,
            demand: Arc::clone(demand),
            threads: Arc::new(Semaphore::new(FETCH_THREADS)),
            failure: Mutex::default(),
        })
    }

    /// Creates the files, all empty.
    pub async fn create(
        files: Vec<(Destination, BackupFile)>,
        demand: &Arc<Demand>,
    ) -> Result<Arc<Self>, BackupError> {
        let create = |(destination, source)| PartialFile::create(destination, source);
        let created = spawn_blocking_thread(move || files.into_iter().map(create).collect::<Result<_, _>>());
        Ok(Self::new(created.await??, demand))
    }

    /// Returns why the last fetch has failed, if it has.
    pub fn problem(&self) -> Option<ApiError> {
        lock(&self.failure).as_ref().map(|(_, error)| error.clone())
    }

    /// Fetches all that is missing, and gives the files their names. Dropping the future stops it.
    ///
    /// # Errors
    /// Fails at the first blob that it cannot restore. Another call tries that one last, so that damage keeps no other
    /// data from arriving.
    pub async fn complete(self: &Arc<Self>, progress: &RestoreProgress) -> Result<(), BackupError> {
        let mut missing = self.missing(|file| file.source.blobs.len());
        if let Some((failed, _)) = &*lock(&self.failure) {
            let earlier = missing.partition_point(|position| position <= failed);
            missing.rotate_left(earlier);
        }
        self.fetch_all(missing, progress).await?;

        let unpacking = Arc::clone(self);
        let finish = move || unpacking.files.iter().try_for_each(PartialFile::finish);
        Ok(spawn_blocking_thread(finish).await??)
    }

    /// Fetches the first blob of each layer that has a header.
    pub async fn fetch_headers(self: &Arc<Self>) -> Result<(), BackupError> {
        let has_header =
            |file: &PartialFile| LayerFormat::of_layer(&file.destination.name) == LayerFormat::Qcow2;
        self.fetch_all(
            self.missing(|file| has_header(file).into()),
            &RestoreProgress::default(),
        )
        .await
    }

    /// Reports how much of the data is present. Holes do not count.
    pub fn report_to(&self, progress: &RestoreProgress) {
        let blobs = self.files.iter().flat_map(|file| file.source.blobs.iter());
        let data = blobs.filter(|blob| !blob.is_hole());
        progress.reset(data.map(|blob| blob.range.end - blob.range.start).sum());
        progress.set_missing(self.missing_bytes());
    }

    pub fn missing_bytes(&self) -> u64 {
        self.files.iter().map(PartialFile::missing_bytes).sum()
    }

    /// Lists what is missing among the first `count` blobs of each file.
    fn missing(&self, count: impl Fn(&PartialFile) -> usize) -> VecDeque<BlobPosition> {
        let of_file = |(index, file): (usize, &PartialFile)| {
            let blobs = file.missing(0..count(file));
            blobs.into_iter().map(move |blob| (index, blob))
        };
        self.files.iter().enumerate().flat_map(of_file).collect()
    }

    async fn fetch_all(
        self: &Arc<Self>,
        blobs: VecDeque<BlobPosition>,
        progress: &RestoreProgress,
    ) -> Result<(), BackupError> {
        let (queue, stop) = (Arc::new(Mutex::new(blobs)), CancellationToken::new());
        let _stop_on_drop = stop.clone().drop_guard();

        let threads = (0..FETCH_THREADS).map(|_| {
            let (unpacking, queue, stop) = (Arc::clone(self), Arc::clone(&queue), stop.clone());
            async move {
                let permit = Arc::clone(&unpacking.threads).acquire_owned().await;
                let work = move || {
                    let _permit = permit;
                    unpacking.fetch_queued(&queue, &stop)
                };
                spawn_blocking_thread(work).await?
            }
        });

        tokio::select! {
            fetched = futures::future::try_join_all(threads) => fetched.map(drop),
            () = self.report_until_stalled(progress) => Err(BackupError::TargetUnresponsive),
        }
    }

    async fn report_until_stalled(&self, progress: &RestoreProgress) {
        self.report_to(progress);

        let (mut missing, mut changed_at) = (self.missing_bytes(), Instant::now());
        while changed_at.elapsed() < STALL_TIMEOUT {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            if missing != self.missing_bytes() {
                (missing, changed_at) = (self.missing_bytes(), Instant::now());
                progress.set_missing(missing);
            }
        }
    }

    fn fetch_queued(
        &self,
        queue: &Mutex<VecDeque<BlobPosition>>,
        stop: &CancellationToken,
    ) -> Result<(), BackupError> {
        loop {
            self.demand.wait_until_quiet();
            let next = lock(queue).pop_front();
            match next.filter(|_| !stop.is_cancelled()) {
                Some(position) => self.fetch(position)?,
                None => return Ok(()),
            }
        }
    }

    fn fetch(&self, position: BlobPosition) -> Result<(), BackupError> {
        let (file, blob) = position;
        let fetched = self.files.get(file).map_or(Ok(()), |file| file.fetch(blob));
        *lock(&self.failure) = fetched.as_ref().err().map(|error| (position, error.to_api()));
        fetched
    }

    /// Returns the layer with this name, for a guest, if it is one of the files.
    pub fn layer(self: &Arc<Self>, name: &str) -> Option<Arc<dyn LayerSource>> {
        let index = self.files.iter().position(|file| file.destination.name == name)?;
        let unpacking = Arc::clone(self);
        Some(Arc::new(DemandedFile { unpacking, index }))
    }
}

/// One of the files, whose reads fetch what they need.
#[derive(Debug)]
struct DemandedFile {
    unpacking: Arc<Unpacking>,
    index: usize,
}

impl DemandedFile {
    fn file(&self) -> io::Result<&PartialFile> {
        let file = self.unpacking.files.get(self.index);
        file.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl LayerSource for DemandedFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.file()?.source.size())
    }

    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let (file, demand) = (self.file()?, &self.unpacking.demand);
        for blob in file.missing(file.source.blobs_at(offset, buffer.len())) {
            demand.claim(DEMAND_PRIORITY);
            let fetched = self.unpacking.fetch((self.index, blob));
            demand.claim(DEMAND_LINGER);
            fetched.map_err(io::Error::other)?;
        }
        file.read_present(buffer, offset)
    }
}

#[cfg(test)]
mod tests;
