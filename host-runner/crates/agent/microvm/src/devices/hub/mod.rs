//! Console hub: buffers a guest console's output, fans it out to the connected clients and collects their
//! input.
//!
//! ```text
//! vCPU or device --append------> scrollback (64 KiB) --device thread--> clients
//! vCPU or device <--read_input-- input buffer (4 KiB) <---------------- clients
//! ```
//!
//! The guest side never blocks. It writes to a ring buffer, and a client that falls behind by more than the
//! buffer's size loses the oldest bytes. A 16550 UART causes a VM exit for every byte, so the cost per byte
//! must be minimal: only the first byte after an idle period wakes the device thread, which then flushes
//! every [`FLUSH_INTERVAL`] until the guest is idle again.
//!
//! # Threat model
//!
//! Access is controlled by the permissions of the socket file. Even so, no client can block the guest, the
//! device thread or another client, or make the VMM buffer more than shown above. Guest output is meant for
//! terminals and is passed on unfiltered.

mod client;
mod listen;
mod scrollback;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};
use vmm_sys_util::eventfd::{EFD_CLOEXEC, EFD_NONBLOCK, EventFd};
use vmm_sys_util::timerfd::TimerFd;

use client::ConsoleClient;
pub use listen::{ListenError, listen};
pub use scrollback::SCROLLBACK_BYTES;
use scrollback::Scrollback;

use super::event_loop::lock;

/// Maximum number of clients per console.
pub const CLIENTS_MAX: usize = 8;
/// Capacity of the input buffer. Further input stays in the clients' sockets until the guest reads.
pub const INPUT_BYTES_MAX: usize = 4 << 10;
/// How often output is flushed to clients while the guest is writing.
pub const FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// Epoll token: the guest wrote after an idle period, or freed space in the input buffer. Lower tokens are
/// client slots.
const WAKE_TOKEN: u64 = 1 << 32;
/// Epoll token: the flush timer expired.
const TIMER_TOKEN: u64 = WAKE_TOKEN + 1;
/// Epoll token: a client is connecting.
const LISTENER_TOKEN: u64 = WAKE_TOKEN + 2;

/// Errors from creating a [`ConsoleHub`].
#[derive(Debug, thiserror::Error)]
pub enum ConsoleHubError {
    /// The console socket could not be created.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The epoll instance, eventfd or timer could not be set up.
    #[error("cannot set up event polling for the console")]
    EventSetup(#[source] io::Error),
}

/// Console counters reported by the API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct ConsoleHubStats {
    /// Bytes written by the guest.
    pub written_bytes: u64,
    /// Bytes of client input read by the guest.
    #[serde(rename = "typed_bytes")]
    pub input_bytes: u64,
    /// Connected clients, including standard output.
    #[serde(rename = "viewers")]
    pub clients: usize,
}

/// Connects a guest console to its clients.
#[derive(Debug)]
pub struct ConsoleHub {
    epoll: Epoll,
    wake_event: EventFd,
    listener: Option<(UnixListener, PathBuf)>,
    state: Mutex<HubState>,
    /// Whether the input buffer is non-empty. Lets UART register accesses check without taking the lock.
    input_pending: AtomicBool,
}

#[derive(Debug)]
struct HubState {
    scrollback: Scrollback,
    input: VecDeque<u8>,
    input_bytes: u64,
    clients: Vec<Option<ConsoleClient>>,
    max_clients: usize,
    flush_timer: TimerFd,
    /// The flush timer or a wakeup is pending, so further output need not wake the device thread.
    flush_scheduled: bool,
    /// End position of the scrollback at the last flush.
    flushed_end: u64,
    timer_armed: bool,
}

impl ConsoleHub {
    /// Creates a hub that accepts clients on the Unix socket at `path`. Replaces a stale socket file.
    pub fn bind(path: &Path) -> Result<Self, ConsoleHubError> {
        let listener = listen(path)?;
        let hub =
            Self::new(Some((listener, path.to_owned())), CLIENTS_MAX).map_err(ConsoleHubError::EventSetup)?;
        if let Some((listener, _)) = &hub.listener {
            hub.register(listener.as_raw_fd(), LISTENER_TOKEN, EventSet::IN)
                .map_err(ConsoleHubError::EventSetup)?;
        }
        Ok(hub)
    }

    /// Creates an output-only hub whose sole client is standard output. If standard output is closed or does
    /// not support non-blocking writes, output goes only to the scrollback.
    pub fn stdout() -> Result<Self, ConsoleHubError> {
        let hub = Self::new(None, 1).map_err(ConsoleHubError::EventSetup)?;
        match ConsoleClient::stdout() {
            Ok(client) => {
                // Epoll rejects regular files, but writes to them never block.
                let _fails_for_regular_file =
                    hub.register(client.as_raw_fd(), 0, EventSet::OUT | EventSet::EDGE_TRIGGERED);
                lock(&hub.state).clients.push(Some(client));
            }
            Err(err) => crate::log::log_once(
                "standard output",
                &format!("cannot attach the console to standard output: {err}"),
            ),
        }
        Ok(hub)
    }

    fn new(listener: Option<(UnixListener, PathBuf)>, max_clients: usize) -> io::Result<Self> {
        let hub = Self {
            epoll: Epoll::new()?,
            wake_event: EventFd::new(EFD_NONBLOCK | EFD_CLOEXEC)?,
            listener,
            state: Mutex::new(HubState {
                scrollback: Scrollback::default(),
                input: VecDeque::new(),
                input_bytes: 0,
                clients: Vec::new(),
                max_clients,
                flush_timer: TimerFd::new().map_err(|err| io::Error::from_raw_os_error(err.errno()))?,
                flush_scheduled: false,
                flushed_end: 0,
                timer_armed: false,
            }),
            input_pending: AtomicBool::new(false),
        };
        // Edge-triggered, so neither counter has to be read: every write and every expiry is a new edge.
        let edge = EventSet::IN | EventSet::EDGE_TRIGGERED;
        hub.register(hub.wake_event.as_raw_fd(), WAKE_TOKEN, edge)?;
        let flush_timer = lock(&hub.state).flush_timer.as_raw_fd();
        hub.register(flush_timer, TIMER_TOKEN, edge)?;
        Ok(hub)
    }

    /// Creates a hub that accepts no clients, for tests and fuzzing.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn without_clients() -> io::Result<Self> {
        Self::new(None, 0)
    }

    /// Queues input as if a client had sent it, for tests and fuzzing.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn inject_input(&self, bytes: &[u8]) {
        lock(&self.state).input.extend(bytes);
        self.input_pending.store(!bytes.is_empty(), Ordering::Release);
    }

    fn register(&self, fd: RawFd, token: u64, events: EventSet) -> io::Result<()> {
        self.epoll
            .ctl(ControlOperation::Add, fd, EpollEvent::new(events, token))
    }

    /// Appends guest output to the scrollback. Never blocks on a client.
    pub fn append(&self, bytes: &[u8]) {
        let mut state = lock(&self.state);
        state.scrollback.append(bytes);
        if !state.flush_scheduled && !state.clients.is_empty() {
            state.flush_scheduled = true;
            self.wake();
        }
    }

    /// Reads pending input into `buffer` and returns the number of bytes.
    pub fn read_input(&self, buffer: &mut [u8]) -> usize {
        if !self.has_input() {
            return 0;
        }
        let mut state = lock(&self.state);
        let mut count = 0;
        for dest in buffer {
            let Some(byte) = state.input.pop_front() else {
                break;
            };
            *dest = byte;
            count += 1;
        }
        state.input_bytes += count as u64;
        self.input_pending
            .store(!state.input.is_empty(), Ordering::Release);
        if count > 0 && state.clients.iter().flatten().any(|client| client.readable) {
            self.wake();
        }
        count
    }

    /// Returns whether [`read_input`](Self::read_input) has input to return.
    pub fn has_input(&self) -> bool {
        self.input_pending.load(Ordering::Acquire)
    }

    /// Returns the last `count` bytes of output, up to [`SCROLLBACK_BYTES`].
    pub fn tail(&self, count: usize) -> Vec<u8> {
        lock(&self.state).scrollback.tail(count)
    }

    /// Returns up to `count` lines from the end of the scrollback. Invalid UTF-8 is replaced.
    pub fn last_lines(&self, count: usize) -> Vec<String> {
        let text = self.tail(SCROLLBACK_BYTES);
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let first = lines.len().saturating_sub(count);
        lines.iter().skip(first).map(|line| (*line).to_owned()).collect()
    }

    pub fn stats(&self) -> ConsoleHubStats {
        let state = lock(&self.state);
        ConsoleHubStats {
            written_bytes: state.scrollback.end(),
            input_bytes: state.input_bytes,
            clients: state.clients.iter().flatten().count(),
        }
    }

    /// Accepts clients, reads their input and flushes output, without blocking. Call this when the hub's
    /// [file descriptor](AsRawFd) is readable. Returns whether input is pending for the guest.
    pub fn process_events(&self) -> bool {
        let mut events = [EpollEvent::default(); CLIENTS_MAX + 3];
        // If the call is interrupted, the epoll descriptor stays readable and the next call gets the events.
        let count = self.epoll.wait(0, &mut events).unwrap_or(0);
        let mut state = lock(&self.state);
        for event in events.iter().take(count) {
            match event.data() {
                WAKE_TOKEN => {}
                TIMER_TOKEN => {
                    state.timer_armed = false;
                }
                LISTENER_TOKEN => self.accept_clients(&mut state),
                slot => {
                    let slot = usize::try_from(slot)
                        .ok()
                        .and_then(|slot| state.clients.get_mut(slot));
                    if let Some(Some(client)) = slot {
                        client.readable |= event.event_set().contains(EventSet::IN);
                        client.disconnected |=
                            event.event_set().intersects(EventSet::HANG_UP | EventSet::ERROR);
                    }
                }
            }
        }
        state.serve_clients();
        self.input_pending
            .store(!state.input.is_empty(), Ordering::Release);
        state.schedule_flush();
        !state.input.is_empty()
    }

    /// Accepts pending connections, and closes those for which there is no free slot.
    fn accept_clients(&self, state: &mut MutexGuard<'_, HubState>) {
        let Some((listener, _)) = &self.listener else {
            return;
        };
        // The listener is level-triggered, so the next call accepts any remaining connections.
        for _ in 0..CLIENTS_MAX {
            let Ok((socket, _)) = listener.accept() else {
                return;
            };
            let Some(slot) = state.allocate_slot() else {
                continue;
            };
            let events = EventSet::IN | EventSet::OUT | EventSet::EDGE_TRIGGERED;
            if let Ok(client) = ConsoleClient::from_socket(socket)
                && self.register(client.as_raw_fd(), slot as u64, events).is_ok()
                && let Some(entry) = state.clients.get_mut(slot)
            {
                *entry = Some(client);
            }
        }
    }

    fn wake(&self) {
        // The write fails only if the counter is full, in which case the eventfd is already readable.
        let _already_signalled = self.wake_event.write(1);
    }
}

impl HubState {
    /// Finds or frees a client slot.
    fn allocate_slot(&mut self) -> Option<usize> {
        if let Some(free) = self.clients.iter().position(Option::is_none) {
            return Some(free);
        }
        if self.clients.len() >= self.max_clients {
            // Evict a disconnected client that is retained only for input that the guest has not read.
            let mut entries = self.clients.iter_mut().enumerate();
            let is_disconnected =
                |entry: &Option<ConsoleClient>| entry.as_ref().is_some_and(|client| client.disconnected);
            let (slot, entry) = entries.find(|(_, entry)| is_disconnected(entry))?;
            *entry = None;
            return Some(slot);
        }
        self.clients.push(None);
        Some(self.clients.len() - 1)
    }

    /// Reads each client's input, flushes output to it, and removes clients that have failed or disconnected.
    /// Input comes first so that it is not lost when a client writes and immediately disconnects.
    fn serve_clients(&mut self) {
        for entry in &mut self.clients {
            let Some(client) = entry else { continue };
            let read_ok = client.read_input(&mut self.input, INPUT_BYTES_MAX);
            client.disconnected |= !client.flush_output(&self.scrollback);
            if !read_ok || client.disconnected && !client.readable {
                // Closing the descriptor also removes it from the epoll set.
                *entry = None;
            }
        }
        while let Some(None) = self.clients.last() {
            self.clients.pop();
        }
    }

    /// Arms the flush timer if there was new output. After an idle [`FLUSH_INTERVAL`] the timer stays off,
    /// and the next write wakes the device thread.
    fn schedule_flush(&mut self) {
        if self.scrollback.end() != self.flushed_end {
            self.flushed_end = self.scrollback.end();
            self.timer_armed = self.timer_armed || self.flush_timer.reset(FLUSH_INTERVAL, None).is_ok();
        }
        self.flush_scheduled = self.timer_armed;
    }
}

impl AsRawFd for ConsoleHub {
    /// Readable when [`process_events`](ConsoleHub::process_events) has work to do.
    fn as_raw_fd(&self) -> RawFd {
        self.epoll.as_raw_fd()
    }
}

impl Drop for ConsoleHub {
    fn drop(&mut self) {
        if let Some((_, path)) = &self.listener {
            // Best effort: the next listener replaces a stale socket file anyway.
            let _best_effort = std::fs::remove_file(path);
        }
    }
}

/// Adapts [`ConsoleHub::append`] to [`io::Write`]. Never blocks or fails.
#[derive(Debug, Clone)]
pub struct ConsoleHubWriter(pub Arc<ConsoleHub>);

impl io::Write for ConsoleHubWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.append(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
