//! vCPU threads: the `KVM_RUN` loop, exit handling, and pause and resume.
//!
//! ```text
//!            pause                  parked
//! running ----------> pausing ------------------> paused
//!    ^                                              |
//!    +---------------------- resume ----------------+
//! ```
//!
//! The pausing thread kicks the vCPU with a signal repeatedly until it parks. A single signal would be missed
//! if it arrived between the vCPU's check of the requested state and its entry into the guest. A parked vCPU
//! has completed any pending I/O and released its `VcpuFd`, so the state driver can read and write its state.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use kvm_ioctls::{VcpuExit, VcpuFd};
use vm_device::bus::{MmioAddress, PioAddress};
use vm_device::device_manager::{IoManager, MmioManager as _, PioManager as _};
use vmm_sys_util::signal::{Killable as _, SIGRTMIN, register_signal_handler};

use crate::guest_event::{GuestEvent, GuestEventSender, VcpuStopReason};

/// Returns the signal that kicks a vCPU out of guest mode.
pub(crate) fn kick_signal() -> std::ffi::c_int {
    SIGRTMIN()
}

/// How long to wait for a vCPU to park before kicking it again.
const KICK_INTERVAL: Duration = Duration::from_millis(1);

/// Stack size of a vCPU thread, in bytes. The thread only emulates register accesses.
const STACK_SIZE: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestedState {
    Run,
    Pause,
}

#[derive(Debug)]
struct ParkState {
    requested: RequestedState,
    parked: bool,
}

struct VcpuControl {
    state: Mutex<ParkState>,
    changed: Condvar,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Handle to a vCPU and its thread. The thread runs until the process exits.
pub struct Vcpu {
    fd: Arc<Mutex<VcpuFd>>,
    control: Arc<VcpuControl>,
    thread: JoinHandle<()>,
}

impl Vcpu {
    /// Spawns the vCPU thread in the parked state. The thread first calls `init`, which installs its seccomp
    /// filter.
    pub fn spawn(
        index: u8,
        fd: VcpuFd,
        bus: Arc<IoManager>,
        events: GuestEventSender,
        init: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        register_signal_handler(kick_signal(), handle_kick).map_err(io::Error::from)?;
        let fd = Arc::new(Mutex::new(fd));
        let control = Arc::new(VcpuControl {
            state: Mutex::new(ParkState {
                requested: RequestedState::Pause,
                parked: false,
            }),
            changed: Condvar::new(),
        });
        let (thread_fd, thread_control) = (Arc::clone(&fd), Arc::clone(&control));
        let thread = thread::Builder::new()
            .name(format!("vcpu {index}"))
            .stack_size(STACK_SIZE)
            .spawn(move || {
                let reason = match init() {
                    Ok(()) => run(&thread_fd, &thread_control, &bus),
                    Err(err) => VcpuStopReason::Failed(format!("cannot sandbox vCPU {index}: {err}")),
                };
                mark_parked(&thread_control);
                // The state driver holds the receiver for the life of the process.
                let _driver_gone = events.send(GuestEvent::VcpuStopped { index, reason });
            })?;
        Ok(Self { fd, control, thread })
    }

    /// Requests a pause. Follow with [`wait_until_parked`](Self::wait_until_parked).
    pub fn pause(&self) {
        lock(&self.control.state).requested = RequestedState::Pause;
        let _thread_exited = self.thread.kill(kick_signal());
    }

    /// Blocks until the vCPU has parked or stopped.
    pub fn wait_until_parked(&self) {
        let mut state = lock(&self.control.state);
        while !state.parked {
            let (guard, waited) = self
                .control
                .changed
                .wait_timeout(state, KICK_INTERVAL)
                .unwrap_or_else(PoisonError::into_inner);
            state = guard;
            if waited.timed_out() {
                let _thread_exited = self.thread.kill(kick_signal());
            }
        }
    }

    /// Resumes the vCPU.
    pub fn resume(&self) {
        lock(&self.control.state).requested = RequestedState::Run;
        self.control.changed.notify_all();
    }

    /// Locks the `VcpuFd`. Blocks while the vCPU runs, so call [`wait_until_parked`](Self::wait_until_parked)
    /// first.
    pub fn lock_fd(&self) -> MutexGuard<'_, VcpuFd> {
        lock(&self.fd)
    }
}

extern "C" fn handle_kick(
    _signal: std::ffi::c_int,
    _info: *mut libc::siginfo_t,
    _context: *mut std::ffi::c_void,
) {
    // The signal only needs to interrupt `KVM_RUN`.
}

/// Marks a stopped vCPU as permanently parked, so that no thread waits for it.
fn mark_parked(control: &VcpuControl) {
    lock(&control.state).parked = true;
    control.changed.notify_all();
}

fn run(fd: &Mutex<VcpuFd>, control: &VcpuControl, bus: &IoManager) -> VcpuStopReason {
    loop {
        {
            let mut state = lock(&control.state);
            while state.requested == RequestedState::Pause {
                state.parked = true;
                control.changed.notify_all();
                state = control
                    .changed
                    .wait(state)
                    .unwrap_or_else(PoisonError::into_inner);
            }
            state.parked = false;
        }
        let mut vcpu = lock(fd);
        if let Some(reason) = run_until_kicked(&mut vcpu, control, bus) {
            return reason;
        }
    }
}

fn run_until_kicked(vcpu: &mut VcpuFd, control: &VcpuControl, bus: &IoManager) -> Option<VcpuStopReason> {
    loop {
        if let RunOutcome::Stopped(reason) = run_once(vcpu, bus) {
            return Some(reason);
        }
        if lock(&control.state).requested == RequestedState::Pause {
            return complete_pending_io(vcpu, bus);
        }
    }
}

/// Outcome of one `KVM_RUN` call.
enum RunOutcome {
    /// The exit was handled. KVM may not have completed the access yet.
    Handled,
    /// A signal interrupted the guest or prevented entry. No access is pending.
    Interrupted,
    /// The vCPU stopped permanently.
    Stopped(VcpuStopReason),
}

/// Lets KVM complete the last emulated access before the vCPU parks. Otherwise the saved registers would
/// predate the access or lack the value read, and a restored VM would repeat it, for example by writing a
/// byte twice.
///
/// The loop terminates because KVM completes only the current instruction, and at most 1024 iterations of a
/// repeated one.
///
/// Source: the kernel's `Documentation/virt/kvm/api.rst`, section 5 (`kvm_run`), on `KVM_EXIT_IO` and
/// `immediate_exit`.
fn complete_pending_io(vcpu: &mut VcpuFd, bus: &IoManager) -> Option<VcpuStopReason> {
    vcpu.set_kvm_immediate_exit(1);
    let reason = loop {
        match run_once(vcpu, bus) {
            // The access spans several exits.
            RunOutcome::Handled => {}
            RunOutcome::Interrupted => break None,
            RunOutcome::Stopped(reason) => break Some(reason),
        }
    };
    vcpu.set_kvm_immediate_exit(0);
    reason
}

/// Enters the guest once and handles the resulting exit.
fn run_once(vcpu: &mut VcpuFd, bus: &IoManager) -> RunOutcome {
    match vcpu.run() {
        // An access to an unassigned address is a guest bug. Reads return the open-bus value.
        Ok(VcpuExit::MmioRead(address, data)) => {
            if bus.mmio_read(MmioAddress(address), data).is_err() {
                data.fill(0xff);
            }
        }
        Ok(VcpuExit::MmioWrite(address, data)) => {
            let _unassigned = bus.mmio_write(MmioAddress(address), data);
        }
        Ok(VcpuExit::IoIn(port, data)) => {
            if bus.pio_read(PioAddress(port), data).is_err() {
                data.fill(unassigned_port_value(port));
            }
        }
        Ok(VcpuExit::IoOut(port, data)) => {
            let _unassigned = bus.pio_write(PioAddress(port), data);
        }
        // Triple fault. The vCPU cannot be entered again.
        Ok(VcpuExit::Shutdown) => return RunOutcome::Stopped(VcpuStopReason::Reset),
        Ok(VcpuExit::FailEntry(reason, _cpu)) => {
            return failed(format!("VM entry failed (hardware reason {reason:#x})"));
        }
        Ok(VcpuExit::InternalError) => {
            return failed("KVM cannot emulate a guest instruction".to_owned());
        }
        Ok(VcpuExit::Intr | VcpuExit::Hlt | VcpuExit::IrqWindowOpen) => {}
        Ok(other) => return failed(format!("unexpected KVM exit: {other:?}")),
        Err(err) if matches!(err.errno(), libc::EINTR | libc::EAGAIN) => return RunOutcome::Interrupted,
        // Guest memory stays mapped, so only file-backed pages can go missing.
        Err(err) if err.errno() == libc::EFAULT => {
            return failed(format!(
                "KVM cannot run the vCPU: a page of guest memory is missing ({err}); was the kernel image truncated?"
            ));
        }
        Err(err) => return failed(format!("KVM cannot run the vCPU: {err}")),
    }
    RunOutcome::Handled
}

fn failed(reason: String) -> RunOutcome {
    RunOutcome::Stopped(VcpuStopReason::Failed(reason))
}

/// Returns the value read from an unassigned I/O port. The CMOS data port reads as 0, because all ones would
/// look like an endless RTC update.
fn unassigned_port_value(port: u16) -> u8 {
    const CMOS_DATA_PORT: u16 = 0x71;
    if port == CMOS_DATA_PORT { 0 } else { 0xff }
}

#[cfg(test)]
mod tests;
