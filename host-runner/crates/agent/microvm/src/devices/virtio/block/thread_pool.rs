//! Thread pool for synchronous disk I/O. Used for qcow2 images and whenever `io_uring` is unavailable or
//! unsuitable.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use vmm_sys_util::eventfd::{EFD_CLOEXEC, EFD_NONBLOCK, EventFd};

use super::SLOT_COUNT;
use super::bounce_buffer::BounceBuffer;
use super::image::DiskImage;
use super::operation::{DataSegment, DiskOp, IoCompletion};
use crate::memory::GuestMemory;

/// Maximum number of worker threads per disk.
const WORKERS_MAX: usize = 2;
/// Stack size of a worker thread.
const STACK_BYTES: usize = 512 << 10;

/// Hook that each worker thread runs first, to install its seccomp filter.
pub type WorkerInit = fn();

struct PoolJob {
    slot: u16,
    op: DiskOp,
    data: Vec<DataSegment>,
    image: Arc<DiskImage>,
    memory: Arc<GuestMemory>,
}

/// State shared between the device and its worker threads.
struct PoolShared {
    state: Mutex<PoolState>,
    /// Signalled when a job is queued or the pool shuts down.
    job_queued: Condvar,
    /// Signalled when a job completes.
    job_completed: Condvar,
    completion_event: EventFd,
}

#[derive(Default)]
struct PoolState {
    /// Holds at most [`SLOT_COUNT`] entries.
    jobs: VecDeque<PoolJob>,
    /// Holds at most [`SLOT_COUNT`] entries.
    completions: VecDeque<IoCompletion>,
    shutting_down: bool,
}

/// A disk's worker threads, which are spawned on the first operation.
pub struct ThreadPool {
    shared: Arc<PoolShared>,
    threads: Vec<JoinHandle<()>>,
    name: String,
    thread_init: WorkerInit,
    image: Arc<DiskImage>,
    memory: Option<Arc<GuestMemory>>,
    in_flight: usize,
}

impl ThreadPool {
    /// Creates a pool with its own completion eventfd.
    pub fn with_own_event(image: Arc<DiskImage>, name: String, thread_init: WorkerInit) -> io::Result<Self> {
        Ok(Self::new(
            image,
            name,
            thread_init,
            EventFd::new(EFD_NONBLOCK | EFD_CLOEXEC)?,
        ))
    }

    /// Creates a pool that signals completions on `completion_event`.
    pub fn new(
        image: Arc<DiskImage>,
        name: String,
        thread_init: WorkerInit,
        completion_event: EventFd,
    ) -> Self {
        Self {
            shared: Arc::new(PoolShared {
                state: Mutex::default(),
                job_queued: Condvar::new(),
                job_completed: Condvar::new(),
                completion_event,
            }),
            threads: Vec::new(),
            name,
            thread_init,
            image,
            memory: None,
            in_flight: 0,
        }
    }

    /// Returns the eventfd that signals completions.
    pub fn completion_fd(&self) -> RawFd {
        self.shared.completion_event.as_raw_fd()
    }

    /// Sets the image for later operations.
    pub fn set_image(&mut self, image: Arc<DiskImage>) {
        self.image = image;
    }

    /// Sets the guest memory for later operations.
    pub fn set_memory(&mut self, memory: Option<GuestMemory>) {
        self.memory = memory.map(Arc::new);
    }

    /// Queues an operation for the workers.
    pub fn start(&mut self, slot: u16, op: DiskOp, data: Vec<DataSegment>) -> io::Result<()> {
        let Some(memory) = self.memory.clone() else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        if self.in_flight >= usize::from(SLOT_COUNT) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let job = PoolJob {
            slot,
            op,
            data,
            image: Arc::clone(&self.image),
            memory,
        };
        self.in_flight += 1;
        self.spawn_workers();
        if self.threads.is_empty() {
            // No worker could be spawned. Running the job inline is slow, but keeps the guest working.
            self.shared.run_job(job, &mut BounceBuffer::default());
            return Ok(());
        }
        self.shared.lock_state().jobs.push_back(job);
        self.shared.job_queued.notify_one();
        Ok(())
    }

    /// Clears the completion eventfd. Call this before collecting completions.
    pub fn clear_event(&mut self) {
        let _may_be_empty = self.shared.completion_event.read();
    }

    /// Returns the next completed operation, if any.
    pub fn take_completion(&mut self) -> Option<IoCompletion> {
        let completion = self.shared.lock_state().completions.pop_front()?;
        self.in_flight = self.in_flight.saturating_sub(1);
        Some(completion)
    }

    /// Blocks until a completion is available. Returns immediately if nothing is in flight.
    pub fn wait(&mut self) {
        let mut state = self.shared.lock_state();
        while self.in_flight > 0 && state.completions.is_empty() {
            state = self
                .shared
                .job_completed
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Returns the number of operations that were started and whose completions have not been collected.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    fn spawn_workers(&mut self) {
        while self.threads.len() < WORKERS_MAX {
            let (shared, thread_init) = (Arc::clone(&self.shared), self.thread_init);
            let thread = std::thread::Builder::new()
                .name(self.name.clone())
                .stack_size(STACK_BYTES)
                .spawn(move || {
                    thread_init();
                    shared.run_worker();
                });
            match thread {
                Ok(thread) => self.threads.push(thread),
                Err(error) => {
                    crate::log::log_once(
                        &self.name,
                        &format_args!("{}: cannot spawn a worker thread: {error}", self.name),
                    );
                    return;
                }
            }
        }
    }
}

impl PoolShared {
    fn lock_state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run_worker(&self) {
        let mut bounce = BounceBuffer::default();
        loop {
            let mut state = self.lock_state();
            let job = loop {
                if let Some(job) = state.jobs.pop_front() {
                    break job;
                }
                if state.shutting_down {
                    return;
                }
                state = self
                    .job_queued
                    .wait(state)
                    .unwrap_or_else(PoisonError::into_inner);
            };
            drop(state);
            self.run_job(job, &mut bounce);
        }
    }

    fn run_job(&self, job: PoolJob, bounce: &mut BounceBuffer) {
        let result = job.image.run(job.op, &job.data, &job.memory, bounce);
        // Release the image and guest memory before publishing the completion.
        let slot = job.slot;
        drop(job);
        let is_first = {
            let mut state = self.lock_state();
            state.completions.push_back(IoCompletion { slot, result });
            state.completions.len() == 1
        };
        self.job_completed.notify_one();
        // The device collects all completions together, so only the first needs to wake it.
        if is_first {
            let _already_pending = self.completion_event.write(1);
        }
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        self.shared.lock_state().shutting_down = true;
        self.shared.job_queued.notify_all();
        for thread in self.threads.drain(..) {
            let _already_reported = thread.join();
        }
    }
}
