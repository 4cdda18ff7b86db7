#![expect(
    unsafe_code,
    reason = "io_uring uses buffers after the call returns, and no type can express that lifetime"
)]
//! `io_uring` backend for raw disks: one ring per disk, with zero-copy transfers between the file and guest
//! memory.
//!
//! The ring is permanently restricted to read, write, fsync and fallocate on its one registered file, so an
//! attacker who compromises the VMM cannot use it for anything else.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::{Ordering, fence};

use io_uring::{IoUring, opcode, register::Restriction, squeue, types};
use vmm_sys_util::eventfd::{EFD_CLOEXEC, EFD_NONBLOCK, EventFd};

use super::SLOT_COUNT;
use super::iovec::IoVecList;
use super::operation::{DataSegment, DiskOp, IoCompletion};
use crate::memory::GuestMemory;

/// `IORING_UNREGISTER_FILES` from `io_uring_register(2)`.
pub const UNREGISTER_FILES: u8 = 3;
/// Index of the only registered file.
const REGISTERED_FILE: types::Fixed = types::Fixed(0);

/// The step that a slot's operation is currently executing.
#[derive(Debug, Clone, Copy)]
enum UringStep {
    Idle,
    Read {
        offset: u64,
    },
    Write {
        offset: u64,
        durable: bool,
    },
    /// Punches a hole, either for a discard (`hint` is set) or to zero a range.
    PunchHole {
        offset: u64,
        length: u64,
        durable: bool,
        hint: bool,
    },
    ZeroRange {
        offset: u64,
        length: u64,
        durable: bool,
    },
    /// Writes zeroes explicitly if the file system supports nothing better. `remaining` excludes the write in
    /// flight.
    WriteZeroes {
        offset: u64,
        remaining: u64,
        durable: bool,
    },
    Sync,
}

struct UringSlot {
    step: UringStep,
    iovecs: IoVecList,
}

/// An `io_uring` instance and its in-flight operations.
///
/// Invariant: while a slot is not idle, `memory` stays mapped, and the slot's iovecs change only in
/// [`Uring::take_completion`], after the kernel has finished with them.
pub struct Uring {
    ring: IoUring,
    completion_event: EventFd,
    slots: Vec<UringSlot>,
    memory: Option<GuestMemory>,
    in_flight: usize,
}

impl Uring {
    /// Creates a ring restricted to `file`. Fails if the kernel or the process's environment does not permit
    /// `io_uring`.
    pub fn new(file: &File) -> io::Result<Self> {
        let entries = u32::from(SLOT_COUNT);
        let ring = IoUring::builder()
            .setup_r_disabled()
            .setup_coop_taskrun()
            .build(entries)?;
        let completion_event = EventFd::new(EFD_NONBLOCK | EFD_CLOEXEC)?;
        let submitter = ring.submitter();
        submitter.register_files(&[file.as_raw_fd()])?;
        submitter.register_eventfd(completion_event.as_raw_fd())?;
        let opcodes = [
            opcode::Read::CODE,
            opcode::Write::CODE,
            opcode::Readv::CODE,
            opcode::Writev::CODE,
            opcode::Fsync::CODE,
            opcode::Fallocate::CODE,
        ];
        let mut restrictions: Vec<_> = opcodes.into_iter().map(Restriction::sqe_op).collect();
        restrictions.push(Restriction::sqe_flags_required(squeue::Flags::FIXED_FILE.bits()));
        restrictions.push(Restriction::register_op(UNREGISTER_FILES));
        submitter.register_restrictions(&mut restrictions)?;
        submitter.register_enable_rings()?;
        let slots = (0..SLOT_COUNT).map(|_| UringSlot {
            step: UringStep::Idle,
            iovecs: IoVecList::default(),
        });
        Ok(Self {
            ring,
            completion_event,
            slots: slots.collect(),
            memory: None,
            in_flight: 0,
        })
    }

    /// Returns a duplicate of the eventfd that signals completions.
    pub fn clone_event(&self) -> io::Result<EventFd> {
        self.completion_event.try_clone()
    }

    /// Sets the guest memory for later operations. Nothing may be in flight.
    pub fn set_memory(&mut self, memory: Option<GuestMemory>) {
        debug_assert_eq!(
            self.in_flight, 0,
            "cannot replace guest memory with I/O in flight"
        );
        if self.in_flight == 0 {
            self.memory = memory;
        }
    }

    /// Queues an operation in an idle slot. The kernel receives it on the next [`submit`](Self::submit).
    pub fn start(&mut self, slot: u16, op: DiskOp, data: &[DataSegment]) -> io::Result<()> {
        let (Some(memory), Some(state)) = (&self.memory, self.slots.get_mut(usize::from(slot))) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        if !matches!(state.step, UringStep::Idle) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        state
            .iovecs
            .set_segments(memory, data)
            .map_err(io::Error::other)?;
        state.step = match op {
            DiskOp::Read { offset } => UringStep::Read { offset },
            DiskOp::Write { offset, durable } => UringStep::Write { offset, durable },
            DiskOp::Flush => UringStep::Sync,
            DiskOp::Discard {
                offset,
                length,
                durable,
            } => UringStep::PunchHole {
                offset,
                length,
                durable,
                hint: true,
            },
            DiskOp::WriteZeroes {
                offset,
                length,
                unmap: true,
                durable,
            } => UringStep::PunchHole {
                offset,
                length,
                durable,
                hint: false,
            },
            DiskOp::WriteZeroes {
                offset,
                length,
                unmap: false,
                durable,
            } => UringStep::ZeroRange {
                offset,
                length,
                durable,
            },
        };
        self.in_flight += 1;
        self.push_entry(slot);
        Ok(())
    }

    /// Submits all queued entries with one system call.
    pub fn submit(&mut self) {
        if self.ring.submission().is_empty() {
            return;
        }
        if let Err(error) = self.ring.submit()
            && error.kind() != io::ErrorKind::Interrupted
        {
            crate::log::log_once(
                "io_uring",
                &format_args!("cannot submit to io_uring, will retry: {error}"),
            );
            // Unsubmitted entries stay in the ring. Wake the device thread so that it retries.
            let _already_pending = self.completion_event.write(1);
        }
    }

    /// Suppresses or re-enables completion events. The caller must poll for completions while they are
    /// suppressed, and once more after re-enabling them.
    pub fn suppress_events(&mut self, suppress: bool) {
        let queue = self.ring.completion();
        if suppress {
            queue.disable_eventfd();
        } else {
            queue.enable_eventfd();
            // Later completions signal the eventfd, and the caller's next poll sees all earlier ones.
            fence(Ordering::SeqCst);
        }
    }

    /// Returns the next completed operation. Operations that need another step are queued for the next
    /// [`submit`](Self::submit).
    pub fn take_completion(&mut self) -> Option<IoCompletion> {
        loop {
            let (slot, result) = {
                let entry = self.ring.completion().next()?;
                (u16::try_from(entry.user_data()).ok()?, entry.result())
            };
            if let Some(result) = self.advance_slot(slot, result) {
                self.in_flight = self.in_flight.saturating_sub(1);
                return Some(IoCompletion { slot, result });
            }
            self.push_entry(slot);
        }
    }

    /// Blocks until at least one completion queue entry is available.
    pub fn wait(&mut self) {
        match self.ring.submit_and_wait(1) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // The kernel is short of memory. Yield so that in-flight I/O can make progress.
            Err(_) => std::thread::yield_now(),
        }
    }

    /// Returns the number of operations that were started and whose completions have not been collected.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Applies the result of a slot's current step. Returns `Some` if the operation has finished.
    fn advance_slot(&mut self, slot: u16, result: i32) -> Option<io::Result<()>> {
        let slot = self.slots.get_mut(usize::from(slot))?;
        let Ok(count) = usize::try_from(result) else {
            return slot.on_error(result.unsigned_abs().cast_signed());
        };
        let outcome = slot.on_success(count);
        if outcome.is_some() {
            slot.set_idle();
        }
        outcome
    }

    fn push_entry(&mut self, slot: u16) {
        let Some(state) = self.slots.get(usize::from(slot)) else {
            return;
        };
        let entry = state.submission_entry().user_data(slot.into());
        // SAFETY: the entry points to the slot's iovecs or to the guest memory that they describe. Both stay
        // valid until the kernel has finished with the entry. The iovecs are on the heap and are modified
        // only while the slot is idle or after its entry has completed. `self.memory` keeps guest memory
        // mapped while anything is in flight. `drop` waits for the kernel before releasing either.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        // The submission queue has one entry per slot, and a slot never uses more than one.
        debug_assert!(pushed.is_ok(), "the submission queue is full");
    }
}

impl UringSlot {
    fn set_idle(&mut self) {
        self.step = UringStep::Idle;
        self.iovecs.clear();
    }

    /// Builds the submission queue entry for the current step.
    fn submission_entry(&self) -> squeue::Entry {
        let pending = self.iovecs.remaining();
        let count = u32::try_from(pending.len()).unwrap_or(u32::MAX);
        let punch = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
        let zero = libc::FALLOC_FL_ZERO_RANGE | libc::FALLOC_FL_KEEP_SIZE;
        match (self.step, pending) {
            (UringStep::Idle, _) => opcode::Nop::new().build(),
            (UringStep::Read { offset }, [single]) => {
                opcode::Read::new(REGISTERED_FILE, single.iov_base.cast(), iovec_len(single))
                    .offset(offset)
                    .build()
            }
            (UringStep::Read { offset }, _) => opcode::Readv::new(REGISTERED_FILE, pending.as_ptr(), count)
                .offset(offset)
                .build(),
            (UringStep::Write { offset, durable }, [single]) => {
                opcode::Write::new(REGISTERED_FILE, single.iov_base.cast(), iovec_len(single))
                    .offset(offset)
                    .rw_flags(write_flags(durable))
                    .build()
            }
            (UringStep::Write { offset, durable } | UringStep::WriteZeroes { offset, durable, .. }, _) => {
                opcode::Writev::new(REGISTERED_FILE, pending.as_ptr(), count)
                    .offset(offset)
                    .rw_flags(write_flags(durable))
                    .build()
            }
            (UringStep::PunchHole { offset, length, .. }, _) => {
                opcode::Fallocate::new(REGISTERED_FILE, length)
                    .offset(offset)
                    .mode(punch)
                    .build()
            }
            (UringStep::ZeroRange { offset, length, .. }, _) => {
                opcode::Fallocate::new(REGISTERED_FILE, length)
                    .offset(offset)
                    .mode(zero)
                    .build()
            }
            (UringStep::Sync, _) => opcode::Fsync::new(REGISTERED_FILE)
                .flags(types::FsyncFlags::DATASYNC)
                .build(),
        }
    }

    /// Handles a successful step. Returns `None` if another step is needed.
    fn on_success(&mut self, count: usize) -> Option<io::Result<()>> {
        match &mut self.step {
            UringStep::Read { .. } if count == 0 => Some(Err(io::ErrorKind::UnexpectedEof.into())),
            UringStep::Write { .. } | UringStep::WriteZeroes { .. } if count == 0 => {
                Some(Err(io::ErrorKind::WriteZero.into()))
            }
            UringStep::Read { offset } | UringStep::Write { offset, .. } => {
                *offset += count as u64;
                self.iovecs.advance(count);
                self.iovecs.is_done().then_some(Ok(()))
            }
            UringStep::WriteZeroes {
                offset, remaining, ..
            } => {
                *offset += count as u64;
                self.iovecs.advance(count);
                if self.iovecs.is_done() {
                    *remaining -= self.iovecs.set_zeroes(*remaining);
                }
                self.iovecs.is_done().then_some(Ok(()))
            }
            UringStep::PunchHole { durable: true, .. } | UringStep::ZeroRange { durable: true, .. } => {
                self.step = UringStep::Sync;
                None
            }
            UringStep::PunchHole { .. } | UringStep::ZeroRange { .. } | UringStep::Sync | UringStep::Idle => {
                Some(Ok(()))
            }
        }
    }

    /// Handles a failed step. Returns `None` to retry it or to run a fallback.
    fn on_error(&mut self, errno: i32) -> Option<io::Result<()>> {
        let outcome = match (errno, self.step) {
            (libc::EINTR | libc::EAGAIN, _) => None,
            // Discard is only a hint, so ignore it if the file system cannot punch holes.
            (libc::EOPNOTSUPP, UringStep::PunchHole { hint: true, .. }) => Some(Ok(())),
            (
                libc::EOPNOTSUPP,
                UringStep::PunchHole {
                    offset,
                    length,
                    durable,
                    ..
                }
                | UringStep::ZeroRange {
                    offset,
                    length,
                    durable,
                },
            ) => {
                let remaining = length - self.iovecs.set_zeroes(length);
                self.step = UringStep::WriteZeroes {
                    offset,
                    remaining,
                    durable,
                };
                None
            }
            _ => Some(Err(io::Error::from_raw_os_error(errno))),
        };
        if outcome.is_some() {
            self.set_idle();
        }
        outcome
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        while self.in_flight > 0 {
            self.wait();
            while self.take_completion().is_some() {}
        }
        // Ring teardown is asynchronous, and the image lock lasts until the last reference to the file is
        // gone. Unregister the file to release it promptly.
        let _best_effort = self.ring.submitter().unregister_files();
    }
}

/// Returns the length of an iovec, which fits in 32 bits because it comes from one descriptor.
fn iovec_len(iovec: &libc::iovec) -> u32 {
    u32::try_from(iovec.iov_len).unwrap_or(u32::MAX)
}

fn write_flags(durable: bool) -> i32 {
    if durable { libc::RWF_DSYNC } else { 0 }
}
