//! Request processing: pops requests from the virtqueues, submits them to the I/O engine and completes them.
//!
//! A request stays in the available ring until a slot is free, its data fits within the in-flight limit, and
//! the rate limiter admits it.

use std::sync::Arc;

use virtio_queue::{Queue, QueueOwnedT, QueueT};
use vm_memory::{Bytes, GuestAddress};
use vmm_sys_util::eventfd::EventFd;

use super::iovec::mark_dirty;
use super::operation::{DataSegment, DiskOp, IoCompletion};
use super::request::{self, BlockRequest, RequestAction, RequestStatus};
use super::{Block, IN_FLIGHT_BYTES_MAX, SLOT_COUNT};
use crate::devices::virtio::Interrupt;
use crate::devices::virtio::ring::needs_interrupt;
use crate::memory::GuestMemory;

/// Maximum number of requests popped from one queue before other queues and devices get to run.
const BATCH_REQUESTS_MAX: usize = 256;
/// Maximum number of times one call rescans the queues after completions have freed capacity.
const ROUNDS_MAX: usize = 4;
/// Length of the device ID string (serial number).
const ID_BYTES: usize = virtio_bindings::virtio_blk::VIRTIO_BLK_ID_BYTES as usize;

/// State that exists only while a driver has activated the disk.
pub struct ActiveBlock {
    pub memory: Arc<GuestMemory>,
    pub interrupt: Arc<Interrupt>,
    pub queues: Vec<RequestQueue>,
    pub features: u64,
    pub paused: bool,
    /// The rate limit was hit. No request is popped until the limiter's timer fires.
    pub throttled: bool,
    /// The next request would exceed the in-flight byte limit. No request is popped until one completes.
    pub saturated: bool,
}

/// A request virtqueue and its processing state.
pub struct RequestQueue {
    pub queue: Queue,
    /// The queue's ioeventfd, which the device also signals to reschedule itself.
    pub event: Arc<EventFd>,
    state: RequestQueueState,
    /// Set if the used ring has entries that the driver may not have been notified of.
    needs_notify: bool,
}

/// Processing state of a request queue.
///
/// ```text
///        kick             ring empty            kicks enabled
/// Idle --------> Pending ------------> Drained ---------------> Idle, or Pending if the driver
///                   ^                     |                     added requests in the meantime
///                   '---------------------'
///                       after a yield
/// ```
///
/// A corrupt ring leads to `Broken` from any state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestQueueState {
    /// Waiting for a kick from the driver.
    Idle,
    /// The ring may contain unprocessed requests.
    Pending,
    /// The ring was empty, but kicks have not been re-enabled yet.
    Drained,
    /// The queue is ignored until the device is reset.
    Broken,
}

/// A request that has been submitted to the I/O engine.
pub struct InFlightRequest {
    /// Keeps the request's buffers mapped, even if the device is reset before it completes.
    memory: Arc<GuestMemory>,
    queue_index: usize,
    head: u16,
    status: GuestAddress,
    pub op: DiskOp,
    pub data: Vec<DataSegment>,
    length: u64,
    /// See [`BlockRequest::transfer_bytes`].
    transfer_bytes: u64,
}

impl RequestQueueState {
    fn from_pending(pending: bool) -> Self {
        if pending { Self::Pending } else { Self::Idle }
    }
}

impl RequestQueue {
    /// Wraps a newly activated queue, which may already contain requests.
    pub fn new(queue: Queue, event: Arc<EventFd>) -> Self {
        Self {
            queue,
            event,
            state: RequestQueueState::Idle,
            needs_notify: false,
        }
    }

    /// Marks the queue as possibly having requests, unless it is broken or disabled.
    pub fn mark_pending(&mut self) {
        if self.state != RequestQueueState::Broken {
            self.state = RequestQueueState::from_pending(self.queue.ready());
        }
    }

    /// Schedules the queue on the device thread.
    pub fn kick(&self) {
        let _already_pending = self.event.write(1);
    }

    /// Re-enables kicks on a drained queue. If the driver has added requests in the meantime, the queue
    /// becomes pending again.
    fn enable_kicks(&mut self, memory: &GuestMemory, device: &str) {
        if self.state != RequestQueueState::Drained {
            return;
        }
        match self.queue.enable_notification(memory) {
            Ok(more) => self.state = RequestQueueState::from_pending(more),
            Err(error) => self.mark_broken(device, &error),
        }
    }

    fn mark_broken(&mut self, device: &str, error: &virtio_queue::Error) {
        crate::log::log_once(
            device,
            &format_args!("{device}: stopping a corrupt queue: {error}"),
        );
        self.state = RequestQueueState::Broken;
    }

    fn add_used(&mut self, memory: &GuestMemory, head: u16, length: u32, device: &str) {
        self.needs_notify = true;
        if let Err(error) = self.queue.add_used(memory, head, length) {
            self.mark_broken(device, &error);
        }
    }
}

impl ActiveBlock {
    fn has_admissible_work(&self) -> bool {
        self.is_admitting() && self.any_queue_in(RequestQueueState::Pending)
    }

    fn any_queue_in(&self, state: RequestQueueState) -> bool {
        self.queues
            .iter()
            .any(|request_queue| request_queue.state == state)
    }

    /// Returns whether new requests are currently admitted.
    fn is_admitting(&self) -> bool {
        !self.paused && !self.throttled && !self.saturated
    }

    /// Raises one interrupt for all newly used entries, unless the driver has suppressed it.
    fn notify(&mut self) {
        let mut needed = false;
        for request_queue in &mut self.queues {
            if std::mem::take(&mut request_queue.needs_notify) {
                // If the ring is unreadable, prefer a spurious interrupt to a missed one.
                needed |= needs_interrupt(&mut request_queue.queue, &self.memory).unwrap_or(true);
            }
        }
        if needed {
            self.interrupt.signal_used_buffer();
        }
    }
}

impl Block {
    /// Pops available requests, submits them and completes those that have finished. A request served from
    /// the page cache can complete within the same call.
    pub(super) fn process_queues(&mut self) {
        self.engine.suppress_events(true);
        self.retry_stalled();
        for _ in 0..ROUNDS_MAX {
            self.pop_requests();
            self.engine.submit();
            self.reap_completions();
            self.notify();
            if !self.can_pop() {
                break;
            }
        }
        self.engine.suppress_events(false);
        if self.reap_completions() {
            self.notify();
        }
        if self.can_pop() {
            // Reschedule the remaining work so that other devices can run first.
            for request_queue in self.active.iter().flat_map(|active| &active.queues) {
                if request_queue.state == RequestQueueState::Pending {
                    request_queue.kick();
                }
            }
        }
    }

    fn notify(&mut self) {
        if let Some(active) = &mut self.active {
            active.notify();
        }
    }

    fn can_pop(&self) -> bool {
        !self.free_slots.is_empty() && self.active.as_ref().is_some_and(ActiveBlock::has_admissible_work)
    }

    /// Pops the available requests and, if batching is worthwhile, those added during a yield. Then
    /// re-enables kicks.
    fn pop_requests(&mut self) {
        let popped = self.pop_from_all_queues();
        if popped > 0 && self.is_starved() && self.batching.start_pass((self.scheduler.now)(), popped) {
            let added = self.gather_batch();
            self.batching.record_added(added);
        }
        let Some(active) = &mut self.active else {
            return;
        };
        for request_queue in &mut active.queues {
            request_queue.enable_kicks(&active.memory, &self.name);
        }
    }

    /// Submits the requests popped so far, then yields repeatedly while the driver keeps adding more, up to
    /// about one batch. Returns the number of requests added.
    fn gather_batch(&mut self) -> u32 {
        let mut added = 0;
        let mut last_request_at = (self.scheduler.now)();
        while self.is_starved() && (added as usize) < BATCH_REQUESTS_MAX {
            self.engine.submit();
            (self.scheduler.yield_now)();
            for request_queue in self.active.iter_mut().flat_map(|active| &mut active.queues) {
                if request_queue.state == RequestQueueState::Drained {
                    request_queue.state = RequestQueueState::Pending;
                }
            }
            let more = self.pop_from_all_queues();
            added += more;
            let now = (self.scheduler.now)();
            if more > 0 {
                last_request_at = now;
            } else if now.saturating_duration_since(last_request_at) >= self.batching.yield_timeout() {
                break;
            }
        }
        added
    }

    /// Returns whether the queues are drained and the device could accept more requests.
    fn is_starved(&self) -> bool {
        let active = self
            .active
            .as_ref()
            .filter(|active| !active.has_admissible_work());
        active.is_some_and(|active| active.is_admitting() && active.any_queue_in(RequestQueueState::Drained))
            && !self.free_slots.is_empty()
    }

    /// Pops up to one batch from each queue and returns the total number of requests.
    fn pop_from_all_queues(&mut self) -> u32 {
        let queue_count = self.active.as_ref().map_or(0, |active| active.queues.len());
        let mut popped = 0;
        for queue_index in 0..queue_count {
            for _ in 0..BATCH_REQUESTS_MAX {
                if !self.can_pop() || !self.pop_request(queue_index) {
                    break;
                }
                popped += 1;
            }
        }
        popped
    }

    /// Pops and starts one request from the given queue. Returns `false` if none can be popped now.
    fn pop_request(&mut self, queue_index: usize) -> bool {
        let device = Arc::clone(&self.name);
        let context = self.request_context();
        let Some(active) = &mut self.active else {
            return false;
        };
        let memory = Arc::clone(&active.memory);
        let Some(request_queue) = active
            .queues
            .get_mut(queue_index)
            .filter(|request_queue| request_queue.state == RequestQueueState::Pending)
        else {
            return false;
        };
        let chain = match request_queue.queue.iter(&*memory) {
            Ok(mut chains) => chains.next(),
            Err(error) => {
                request_queue.mark_broken(&device, &error);
                return false;
            }
        };
        let Some(chain) = chain else {
            request_queue.state = RequestQueueState::Drained;
            return false;
        };
        let head = chain.head_index();
        let request = match request::parse(chain, &memory, &context) {
            Ok(request) => request,
            Err(error) => {
                crate::log::log_once(&device, &format_args!("{device}: {error}"));
                self.stats.errors += 1;
                request_queue.add_used(&memory, head, 0, &device);
                return true;
            }
        };
        let transfer_bytes = request.transfer_bytes();
        if transfer_bytes > 0
            && self.in_flight_bytes > 0
            && self.in_flight_bytes.saturating_add(transfer_bytes) > IN_FLIGHT_BYTES_MAX
        {
            request_queue.queue.go_to_previous_position();
            active.saturated = true;
            return false;
        }
        if !self.limiter.try_consume(1, request.length.max(transfer_bytes)) {
            request_queue.queue.go_to_previous_position();
            active.throttled = true;
            self.stats.throttled += 1;
            return false;
        }
        let _best_effort = request_queue.queue.disable_notification(&*memory);
        self.start_request(queue_index, head, request, &memory, &device);
        true
    }

    fn start_request(
        &mut self,
        queue_index: usize,
        head: u16,
        request: BlockRequest,
        memory: &Arc<GuestMemory>,
        device: &str,
    ) {
        let transfer_bytes = request.transfer_bytes();
        let status = match request.action {
            RequestAction::Submit(DiskOp::Flush) if self.pending_errors.take_writeback_error() => {
                RequestStatus::IoError
            }
            RequestAction::Submit(op) => {
                let Some(slot) = self.free_slots.pop() else {
                    return;
                };
                match self.engine.start(slot, op, &request.data) {
                    Ok(()) => {
                        if let Some(entry) = self.in_flight.get_mut(usize::from(slot)) {
                            *entry = Some(InFlightRequest {
                                memory: Arc::clone(memory),
                                queue_index,
                                head,
                                status: request.status,
                                op,
                                data: request.data,
                                length: request.length,
                                transfer_bytes,
                            });
                            self.in_flight_bytes = self.in_flight_bytes.saturating_add(transfer_bytes);
                        }
                        return;
                    }
                    Err(error) => {
                        crate::log::log_once(
                            device,
                            &format_args!("{device}: cannot start a request: {error}"),
                        );
                        self.free_slots.push(slot);
                        RequestStatus::IoError
                    }
                }
            }
            RequestAction::GetId => write_device_id(&self.id, &request.data, memory),
            RequestAction::Complete(status) => status,
        };
        if status != RequestStatus::Ok {
            self.stats.errors += 1;
        }
        let written = match (&request.action, status) {
            (RequestAction::GetId, RequestStatus::Ok) => request.length.min(ID_BYTES as u64),
            _ => 0,
        };
        self.finish_request(queue_index, head, request.status, status, written);
    }

    /// Completes all requests that the engine has finished. Returns whether there were any.
    pub(super) fn reap_completions(&mut self) -> bool {
        let mut any = false;
        while let Some(completion) = self.engine.take_completion() {
            any = true;
            self.handle_completion(completion);
        }
        // Submit the next step of any operation that is only partly done.
        self.engine.submit();
        any
    }

    pub(super) fn handle_completion(&mut self, IoCompletion { slot, result }: IoCompletion) {
        let in_flight = self.in_flight.get(usize::from(slot)).and_then(Option::as_ref);
        if let (Some(request), Err(error), Some(_)) = (in_flight, &result, &self.active)
            && self.stalled_writes.should_stall(&request.op, error)
        {
            self.stalled_writes.push(slot);
            return;
        }
        let Some(request) = self.release_slot(slot) else {
            return;
        };
        let is_read = matches!(request.op, DiskOp::Read { .. });
        if is_read {
            // Mark the buffers dirty even if the read failed partway or the device has been reset since.
            mark_dirty(&request.memory, &request.data);
        }
        if self.active.is_none() {
            return;
        }
        let status = match result {
            Ok(()) => {
                self.stats.record_success(request.op, request.length);
                RequestStatus::Ok
            }
            Err(error) => self.record_error(&error),
        };
        let written = if is_read && status == RequestStatus::Ok {
            request.length
        } else {
            0
        };
        self.finish_request(request.queue_index, request.head, request.status, status, written);
    }

    /// Frees `slot` and its share of the in-flight limit, and returns the request that it held.
    pub(super) fn release_slot(&mut self, slot: u16) -> Option<InFlightRequest> {
        let request = self.in_flight.get_mut(usize::from(slot))?.take()?;
        debug_assert!(self.free_slots.len() < usize::from(SLOT_COUNT));
        self.free_slots.push(slot);
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(request.transfer_bytes);
        if let Some(active) = &mut self.active {
            active.saturated = false;
        }
        Some(request)
    }

    /// Writes the status byte and adds the request to the used ring. `written` excludes the status byte.
    fn finish_request(
        &mut self,
        queue: usize,
        head: u16,
        address: GuestAddress,
        status: RequestStatus,
        written: u64,
    ) {
        let Some(active) = &mut self.active else {
            return;
        };
        let memory = Arc::clone(&active.memory);
        let Some(queue) = active.queues.get_mut(queue) else {
            return;
        };
        let stored = memory.write_obj(status.to_byte(), address);
        debug_assert!(stored.is_ok(), "the status address was validated during parsing");
        // A chain has fewer than 2^32 bytes, including the status byte.
        let length = u32::try_from(written).unwrap_or(u32::MAX).saturating_add(1);
        queue.add_used(&memory, head, length, &self.name);
    }

    /// Waits for all in-flight requests and completes them.
    pub(super) fn drain(&mut self) {
        while self.engine.in_flight() > 0 {
            self.engine.wait();
            self.reap_completions();
        }
        self.notify();
    }
}

/// Writes the zero-padded serial number to `data`, truncated to fit.
fn write_device_id(id: &str, data: &[DataSegment], memory: &GuestMemory) -> RequestStatus {
    let mut bytes = [0; ID_BYTES];
    for (byte, value) in bytes.iter_mut().zip(id.bytes()) {
        *byte = value;
    }
    let mut rest = bytes.as_slice();
    for segment in data {
        let (chunk, tail) = rest.split_at(rest.len().min(segment.bytes()));
        if memory.write_slice(chunk, segment.address).is_err() {
            return RequestStatus::IoError;
        }
        rest = tail;
    }
    RequestStatus::Ok
}
