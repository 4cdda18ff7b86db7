//! The state driver: sole owner of the VM's lifecycle.
//!
//! ```text
//!            resume             pause
//!  paused ----------> running ----------> paused
//!    |                   |
//!    +-------------------+--> exited{powered off, reset, panicked, killed, failed}
//! ```
//!
//! Every change to the VM passes through one queue and is applied in order by one thread. A command that is
//! invalid in the current state is rejected before anything changes. Only a kill request bypasses the queue
//! (see [`exit_recorder`](crate::exit_recorder)).

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use microvm_api::{ExitReason, RunState, SnapshotInfo, VmEvent, VmStatus};

use crate::command::{CommandError, CommandResponse, VmCommand};
use crate::devices::event_loop::lock;
use crate::devices::virtio::block::Block;
use crate::error_chain::format_error_chain;
use crate::events::EventBroadcaster;
use crate::guest_event::{GuestEvent, VcpuStopReason};
use crate::identity_handshake::IdentityHandshake;
use crate::pending_command::PendingCommand;
use crate::snapshot::{self, SaveError, generate_id};
use crate::vm::Vm;

/// Capacity of the event queue. Exceeds the number of event sources.
pub const EVENT_QUEUE_CAPACITY: usize = 64;

/// Input to the state driver.
#[derive(Debug)]
pub enum DriverEvent {
    /// An event from a vCPU or a device.
    Guest(GuestEvent),
    /// A command from the control API.
    Request(PendingCommand),
}

impl From<GuestEvent> for DriverEvent {
    fn from(event: GuestEvent) -> Self {
        Self::Guest(event)
    }
}

/// Runs the VM's lifecycle on the main thread.
pub struct StateDriver {
    /// Current run state.
    pub state: RunState,
    /// ID of the disk that paused the VM by running out of space, if any.
    pub full_disk: Option<String>,
    /// Directory in which snapshots are created.
    pub snapshot_directory: Option<PathBuf>,
    /// ID of the snapshot that the next increment would build on.
    pub last_snapshot: Option<[u8; 16]>,
    /// Subscribers to VM events.
    pub broadcaster: Arc<EventBroadcaster>,
}

impl StateDriver {
    /// Processes events until the VM stops, and returns the exit reason.
    pub fn run(
        &mut self,
        vm: &Vm,
        events: &Receiver<DriverEvent>,
        mut handshake: IdentityHandshake,
    ) -> ExitReason {
        let exit_reason = self.process_events(vm, events, &mut handshake);
        handshake.classify_exit(exit_reason)
    }

    fn process_events(
        &mut self,
        vm: &Vm,
        events: &Receiver<DriverEvent>,
        handshake: &mut IdentityHandshake,
    ) -> ExitReason {
        if self.state == RunState::Running {
            vm.resume();
        }
        loop {
            let event = match handshake.remaining_time(self.state, Instant::now()) {
                Some(timeout) => events.recv_timeout(timeout),
                None => events.recv().map_err(RecvTimeoutError::from),
            };
            match event {
                Ok(DriverEvent::Guest(event)) => {
                    if let Some(exit_reason) = self.handle_guest_event(vm, event, handshake) {
                        return exit_reason;
                    }
                }
                Ok(DriverEvent::Request(pending)) => {
                    // A caller that timed out relies on the command never running.
                    let Some((command, reply)) = pending.start() else {
                        continue;
                    };
                    let result = self.execute(vm, &command);
                    if let (Ok(_), Some(vm_event)) = (&result, event_for(command)) {
                        self.broadcaster.publish(&vm_event);
                    }
                    // The caller may have stopped waiting.
                    let _caller_gone = reply.try_send(result);
                }
                Err(RecvTimeoutError::Timeout) => {
                    return ExitReason::Failed(
                        "the guest did not acknowledge its identity in time".to_owned(),
                    );
                }
                // All senders have been dropped, so no further event can arrive.
                Err(RecvTimeoutError::Disconnected) => {
                    return ExitReason::Failed("the VM's event queue closed unexpectedly".to_owned());
                }
            }
        }
    }

    /// Returns the exit reason if the event stops the VM.
    fn handle_guest_event(
        &mut self,
        vm: &Vm,
        event: GuestEvent,
        handshake: &mut IdentityHandshake,
    ) -> Option<ExitReason> {
        match event {
            GuestEvent::PoweredOff => return Some(ExitReason::PoweredOff),
            GuestEvent::Reset
            | GuestEvent::VcpuStopped {
                reason: VcpuStopReason::Reset,
                ..
            } => return Some(classify_reset(vm)),
            GuestEvent::VcpuStopped {
                index,
                reason: VcpuStopReason::Failed(reason),
            } => return Some(ExitReason::Failed(format!("vCPU {index}: {reason}"))),
            GuestEvent::DevicesFailed(reason) => return Some(ExitReason::Failed(reason)),
            GuestEvent::DiskFull { id } => self.pause_for_full_disk(vm, id),
            GuestEvent::IdentityRequested => {
                if let Err(error) = self.while_paused(vm, || handshake.handle_request(vm)) {
                    return Some(ExitReason::Failed(format_error_chain(&error)));
                }
            }
            GuestEvent::IdentityAcknowledged => handshake.handle_ack(),
        }
        None
    }

    fn execute(&mut self, vm: &Vm, command: &VmCommand) -> Result<CommandResponse, CommandError> {
        match (command, self.state) {
            (VmCommand::GetStatus, _) => {}
            (VmCommand::Pause, RunState::Running) => {
                vm.pause();
                self.state = RunState::Paused;
            }
            (VmCommand::Resume, RunState::Paused) => {
                vm.notify_clock_paused();
                vm.resume();
                self.state = RunState::Running;
                self.full_disk = None;
            }
            (VmCommand::Pause | VmCommand::Resume, state) => return Err(CommandError::AlreadyInState(state)),
            (VmCommand::PressPowerButton, RunState::Running) => vm.press_power_button(),
            (VmCommand::PressPowerButton, RunState::Paused) => {
                return Err(CommandError::PowerButtonWhilePaused);
            }
            (VmCommand::Snapshot { file: Some(file), .. }, _) => {
                return Ok(CommandResponse::Snapshot(
                    self.while_paused(vm, || snapshot_to_file(vm, file))?,
                ));
            }
            (
                VmCommand::Snapshot {
                    name, incremental, ..
                },
                _,
            ) => {
                return Ok(CommandResponse::Snapshot(self.create_snapshot(
                    vm,
                    name,
                    *incremental,
                )?));
            }
            (VmCommand::GetStats, _) => return Ok(CommandResponse::Stats(Box::new(vm.devices.stats()))),
            (VmCommand::SetBalloon { size_mib }, _) => {
                let balloon = vm.devices.balloon.as_ref().ok_or(CommandError::NoBalloon)?;
                lock(balloon).set_target_mib(*size_mib)?;
                vm.notify_config_change(balloon);
            }
            (VmCommand::GrowDisk { id, size_mib }, _) => grow_disk(vm, id, *size_mib)?,
            (VmCommand::AddOverlay { id, file }, _) => {
                let all_disks = vm.devices.disks.iter().map(|(_, disk)| &**disk);
                Block::add_overlay(find_disk(vm, id)?, file, all_disks)?;
            }
            (VmCommand::ReopenBackingChain { id, files }, _) => {
                Block::reopen_backing_chain(find_disk(vm, id)?, files)?;
            }
        }
        Ok(CommandResponse::Status(self.status()))
    }

    fn status(&self) -> VmStatus {
        VmStatus {
            state: self.state,
            full_disk: self.full_disk.clone(),
        }
    }

    /// Pauses the VM because a disk is full. Further writes would only queue behind the blocked ones, and the
    /// guest would consider the disk hung.
    fn pause_for_full_disk(&mut self, vm: &Vm, id: String) {
        // The event may be stale: the VM may have been paused and resumed since, or the guest may have
        // released the disk.
        let mut disks = vm.devices.disks.iter();
        let is_blocked = disks.any(|(name, disk)| *name == id && lock(disk).is_waiting_for_space());
        if !is_blocked {
            return;
        }
        if self.state == RunState::Running {
            vm.pause();
            self.state = RunState::Paused;
        }
        self.full_disk = Some(id.clone());
        self.broadcaster.publish(&VmEvent::DiskFull { id });
    }

    fn create_snapshot(&mut self, vm: &Vm, name: &str, incremental: bool) -> Result<SnapshotInfo, SaveError> {
        let dir = snapshot::resolve_path(self.snapshot_directory.as_deref(), name)?;
        let parent = match (incremental, self.last_snapshot) {
            (false, _) => None,
            (true, None) => return Err(SaveError::NoParent),
            (true, parent) => parent,
        };
        let created = self.while_paused(vm, || snapshot_to_directory(vm, &dir, parent));
        // Reading the dirty log clears it, so no increment can follow a failed snapshot.
        self.last_snapshot = created.as_ref().ok().map(|(id, _)| *id);
        created.map(|(_, created)| created)
    }

    /// Runs `work` with the vCPUs paused.
    fn while_paused<T>(&self, vm: &Vm, work: impl FnOnce() -> T) -> T {
        if self.state == RunState::Running {
            vm.pause();
        }
        let result = work();
        if self.state == RunState::Running {
            vm.notify_clock_paused();
            vm.resume();
        }
        result
    }
}

fn snapshot_to_file(vm: &Vm, file: &File) -> Result<SnapshotInfo, SaveError> {
    let state = vm.save_standalone(generate_id(Path::new("a snapshot"))?)?;
    snapshot::single_file::write(file, &state, &vm.memory)
}

fn snapshot_to_directory(
    vm: &Vm,
    dir: &Path,
    parent: Option<[u8; 16]>,
) -> Result<([u8; 16], SnapshotInfo), SaveError> {
    let id = generate_id(dir)?;
    let state = vm.save(id, parent)?;
    Ok((id, snapshot::write(dir, &state, &vm.memory)?))
}

/// Returns the event to publish after `command` has succeeded.
fn event_for(command: VmCommand) -> Option<VmEvent> {
    Some(match command {
        VmCommand::Pause => VmEvent::Paused,
        VmCommand::Resume => VmEvent::Resumed,
        VmCommand::PressPowerButton => VmEvent::PowerPressed,
        VmCommand::Snapshot { name, .. } => VmEvent::SnapshotWritten { name },
        VmCommand::SetBalloon { size_mib } => VmEvent::BalloonChanged { size_mib },
        VmCommand::GrowDisk { id, size_mib } => VmEvent::DiskGrown { id, size_mib },
        VmCommand::AddOverlay { id, .. } => VmEvent::OverlayAdded { id },
        VmCommand::GetStatus | VmCommand::GetStats | VmCommand::ReopenBackingChain { .. } => return None,
    })
}

fn find_disk<'a>(vm: &'a Vm, id: &str) -> Result<&'a Arc<Mutex<Block>>, CommandError> {
    let found = vm.devices.disks.iter().find(|(name, _)| name == id);
    let (_, disk) = found.ok_or_else(|| CommandError::NoDisk(id.to_owned()))?;
    Ok(disk)
}

fn grow_disk(vm: &Vm, id: &str, size_mib: u32) -> Result<(), CommandError> {
    let disk = find_disk(vm, id)?;
    lock(disk).grow(u64::from(size_mib) << 20)?;
    vm.notify_config_change(disk);
    Ok(())
}

/// Console message that Linux prints before it resets after a panic.
const PANIC_MESSAGE: &str = "Kernel panic - not syncing";
/// Console message that Linux prints, at the same log level, before a requested reboot.
const REBOOT_MESSAGE: &str = "reboot: Restarting system";
/// Number of console lines kept for a panic. A deep stack trace adds more than a hundred lines after the
/// message.
const PANIC_LOG_LINES: usize = 200;

fn classify_reset(vm: &Vm) -> ExitReason {
    let lines = vm.devices.serial.hub().last_lines(PANIC_LOG_LINES);
    if ends_in_panic(&lines) {
        ExitReason::Panicked(lines)
    } else {
        ExitReason::Reset
    }
}

/// Returns whether the last panic message is newer than the last reboot message. The order matters because a
/// user may have displayed an old panic before rebooting. A guest that fakes a panic harms only itself.
fn ends_in_panic(lines: &[String]) -> bool {
    let last_index_of = |message: &str| lines.iter().rposition(|line| line.contains(message));
    last_index_of(PANIC_MESSAGE) > last_index_of(REBOOT_MESSAGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn console(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn panic_message_before_reboot_is_ignored() {
        let panic =
            "[    1.204500] Kernel panic - not syncing: Attempted to kill init!\n[    1.20] Call Trace:\n";
        let restart = "[   30.104500] reboot: Restarting system\n";
        assert!(!ends_in_panic(&[]));
        assert!(!ends_in_panic(&console("login: ")));
        assert!(ends_in_panic(&console(panic)));
        assert!(!ends_in_panic(&console(&format!(
            "# grep panic log\n{panic}{restart}"
        ))));
        assert!(ends_in_panic(&console(&format!("{restart}{panic}"))));
    }
}
