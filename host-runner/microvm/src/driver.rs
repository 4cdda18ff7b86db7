//! The one owner of a machine's life.
//!
//! ```text
//!            resume             pause
//!  paused ----------> running ----------> paused
//!    |                   |
//!    +-------------------+--> ended{powered off, reset, panicked, killed, failed}
//! ```
//!
//! Everything that changes the machine goes through one queue, and is done by one thread, one after the other. What cannot be done in
//! the present state is refused with a reason before anything has changed. Only to kill the machine does not wait for its turn there
//! ([`ending`](crate::ending)).

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use microvm_api::{Ending, ErrorCode, MachineEvent, MachineStatus, RunState, WrittenSnapshot};

use crate::ask::Asked;
use crate::devices::event_loop::lock;
use crate::devices::virtio::balloon::TargetError;
use crate::devices::virtio::block::{Block, GrowError, OverlayError};
use crate::error_text::with_causes;
use crate::events::Listeners;
use crate::introduction::Introduction;
use crate::machine::{DeviceStats, Machine};
use crate::snapshot::{self, SaveError, number};
use crate::vcpu::VcpuEnd;

/// How many events may wait: more than there are sources of them.
pub const EVENTS_MAX: usize = 64;

/// What happened, or is asked for.
#[derive(Debug)]
pub enum Event {
    /// The guest turned itself off.
    PoweredOff,
    /// The guest wrote the reset register.
    Reset,
    /// A vCPU stopped for good.
    VcpuEnded {
        /// Which.
        index: u8,
        /// Why.
        end: VcpuEnd,
    },
    /// The device thread cannot go on.
    DevicesFailed(String),
    /// What a guest wrote to a disk waits for room on the host's.
    DiskFull {
        /// Which, by its name in the configuration.
        id: String,
    },
    /// The guest waits to be told who it is.
    GuestAsks,
    /// It has taken that up.
    GuestKnows,
    /// Somebody asks.
    Request(Asked),
}

/// What can be asked of a machine.
#[derive(Debug)]
pub enum Command {
    /// What it does.
    State,
    /// To hold its vCPUs.
    Pause,
    /// To let them run.
    Resume,
    /// To press the power button.
    PressPower,
    /// To write a snapshot; a machine that runs is held for as long as that takes.
    Snapshot {
        /// Its name: a folder below the one that the machine was started with.
        name: String,
        /// Whether it adds to the one before it.
        incremental: bool,
        /// The file that it is written into, instead of a folder of its own: a full one, which none adds to.
        file: Option<File>,
    },
    /// What its devices have done.
    Stats,
    /// To take memory from the guest with the balloon, or to give it back.
    Balloon {
        /// How much the balloon is to hold, in MiB.
        size_mib: u32,
    },
    /// To give a disk more room.
    GrowDisk {
        /// Which, by its name in the configuration.
        id: String,
        /// Its new size, in MiB.
        size_mib: u32,
    },
    /// To seal a disk's present file, and to write to a new one from now on.
    Overlay {
        /// Which disk, by its name in the configuration.
        id: String,
        /// The new file.
        file: File,
    },
}

/// What a machine answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// What it does now.
    Status(MachineStatus),
    /// The snapshot that was taken.
    Snapshot(WrittenSnapshot),
    /// What the devices have done.
    Stats(Box<DeviceStats>),
}

/// Why a machine does not do what it is asked.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// It is in another state.
    #[error("the machine is {0:?} already")]
    Already(RunState),
    /// Nobody would notice the button.
    #[error("the machine is paused: its guest cannot see the power button")]
    PausedButton,
    /// A snapshot could not be taken.
    #[error(transparent)]
    Snapshot(#[from] SaveError),
    /// No balloon.
    #[error("the machine was started without a balloon")]
    NoBalloon,
    /// A balloon of that size.
    #[error(transparent)]
    Balloon(#[from] TargetError),
    /// No such disk.
    #[error("the machine has no disk {0}")]
    NoDisk(String),
    /// A disk that does not grow.
    #[error(transparent)]
    Grow(#[from] GrowError),
    /// A disk that takes no new file, or not this one.
    #[error(transparent)]
    Overlay(#[from] OverlayError),
}

impl Refusal {
    /// The code that crosses the wire.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Already(_) | Self::PausedButton => ErrorCode::WrongState,
            Self::Snapshot(_) => ErrorCode::SnapshotFailed,
            Self::NoBalloon => ErrorCode::NoBalloon,
            Self::Balloon(_) => ErrorCode::OutOfRange,
            Self::NoDisk(_) => ErrorCode::NoDisk,
            Self::Grow(_) => ErrorCode::CannotGrow,
            Self::Overlay(_) => ErrorCode::CannotOverlay,
        }
    }
}

/// The driver of a machine.
pub struct Driver {
    /// What the machine does.
    pub state: RunState,
    /// The disk that it is held for, where it is.
    pub full_disk: Option<String>,
    /// Where snapshots are written.
    pub snapshot_directory: Option<PathBuf>,
    /// The snapshot that an increment would add to.
    pub last_snapshot: Option<[u8; 16]>,
    /// Who is told what happens.
    pub listeners: Arc<Listeners>,
}

impl Driver {
    /// Drives a machine to its end.
    pub fn drive(
        &mut self,
        machine: &Machine,
        events: &Receiver<Event>,
        mut introduction: Introduction,
    ) -> Ending {
        let ending = self.follow(machine, events, &mut introduction);
        introduction.judge(ending)
    }

    fn follow(
        &mut self,
        machine: &Machine,
        events: &Receiver<Event>,
        introduction: &mut Introduction,
    ) -> Ending {
        if self.state == RunState::Running {
            machine.resume();
        }
        loop {
            let event = match introduction.patience(self.state, Instant::now()) {
                Some(left) => events.recv_timeout(left),
                None => events.recv().map_err(RecvTimeoutError::from),
            };
            match event {
                Ok(Event::PoweredOff) => return Ending::PoweredOff,
                Ok(
                    Event::Reset
                    | Event::VcpuEnded {
                        end: VcpuEnd::Reset, ..
                    },
                ) => return after_reset(machine),
                Ok(Event::VcpuEnded {
                    index,
                    end: VcpuEnd::Failed(reason),
                }) => {
                    return Ending::Failed(format!("vCPU {index}: {reason}"));
                }
                Ok(Event::DevicesFailed(reason)) => return Ending::Failed(reason),
                Ok(Event::DiskFull { id }) => self.hold(machine, id),
                Ok(Event::GuestAsks) => {
                    if let Err(error) = self.held(machine, || introduction.answer(machine)) {
                        return Ending::Failed(with_causes(&error));
                    }
                }
                Ok(Event::GuestKnows) => introduction.note_known(),
                Ok(Event::Request(asked)) => {
                    // Who gave up was told that nothing is done.
                    let Some((command, reply)) = asked.begin() else {
                        continue;
                    };
                    let answer = self.answer(machine, &command);
                    if let (Ok(_), Some(happened)) = (&answer, event_of(command)) {
                        self.listeners.tell(&happened);
                    }
                    // Who asked may have stopped waiting.
                    let _gone = reply.try_send(answer);
                }
                Err(RecvTimeoutError::Timeout) => {
                    return Ending::Failed("its guest does not go on".to_owned());
                }
                // Every sender is gone: nothing can happen any more.
                Err(RecvTimeoutError::Disconnected) => {
                    return Ending::Failed("nothing drives the machine".to_owned());
                }
            }
        }
    }

    fn answer(&mut self, machine: &Machine, command: &Command) -> Result<Answer, Refusal> {
        match (command, self.state) {
            (Command::State, _) => {}
            (Command::Pause, RunState::Running) => {
                machine.pause();
                self.state = RunState::Paused;
            }
            (Command::Resume, RunState::Paused) => {
                machine.tell_clock();
                machine.resume();
                self.state = RunState::Running;
                self.full_disk = None;
            }
            (Command::Pause | Command::Resume, already) => return Err(Refusal::Already(already)),
            (Command::PressPower, RunState::Running) => machine.press_power(),
            (Command::PressPower, RunState::Paused) => return Err(Refusal::PausedButton),
            (Command::Snapshot { file: Some(file), .. }, _) => {
                return Ok(Answer::Snapshot(self.held(machine, || take_into(machine, file))?));
            }
            (
                Command::Snapshot {
                    name, incremental, ..
                },
                _,
            ) => {
                return Ok(Answer::Snapshot(self.snapshot(machine, name, *incremental)?));
            }
            (Command::Stats, _) => return Ok(Answer::Stats(Box::new(machine.devices.stats()))),
            (Command::Balloon { size_mib }, _) => {
                let balloon = machine.devices.balloon.as_ref().ok_or(Refusal::NoBalloon)?;
                lock(balloon).set_target_mib(*size_mib)?;
                machine.configuration_changed(balloon);
            }
            (Command::GrowDisk { id, size_mib }, _) => grow(machine, id, *size_mib)?,
            (Command::Overlay { id, file }, _) => {
                let all = machine.devices.disks.iter().map(|(_, disk)| &**disk);
                Block::overlay(disk(machine, id)?, file, all)?;
            }
        }
        Ok(Answer::Status(self.status()))
    }

    fn status(&self) -> MachineStatus {
        MachineStatus {
            state: self.state,
            full_disk: self.full_disk.clone(),
        }
    }

    /// Holds the machine: each write to the disk would only wait behind those that wait already, and the guest would take it for a disk
    /// that does not answer.
    fn hold(&mut self, machine: &Machine, id: String) {
        // What is told may be over by now: the machine was held for something else and set running again, or its guest let the disk go.
        let mut disks = machine.devices.disks.iter();
        let waits = disks.any(|(name, disk)| *name == id && lock(disk).waits_for_room());
        if !waits {
            return;
        }
        if self.state == RunState::Running {
            machine.pause();
            self.state = RunState::Paused;
        }
        self.full_disk = Some(id.clone());
        self.listeners.tell(&MachineEvent::DiskFull { id });
    }

    fn snapshot(
        &mut self,
        machine: &Machine,
        name: &str,
        incremental: bool,
    ) -> Result<WrittenSnapshot, SaveError> {
        let folder = snapshot::folder(self.snapshot_directory.as_deref(), name)?;
        let parent = match (incremental, self.last_snapshot) {
            (false, _) => None,
            (true, None) => return Err(SaveError::NoParent),
            (true, parent) => parent,
        };
        let taken = self.held(machine, || take(machine, &folder, parent));
        // Whatever was read of the pages' log is read: an increment that failed leaves nothing that another could add to.
        self.last_snapshot = taken.as_ref().ok().map(|(id, _)| *id);
        taken.map(|(_, taken)| taken)
    }

    /// Does something while the vCPUs stand still.
    fn held<T>(&self, machine: &Machine, work: impl FnOnce() -> T) -> T {
        if self.state == RunState::Running {
            machine.pause();
        }
        let done = work();
        if self.state == RunState::Running {
            machine.tell_clock();
            machine.resume();
        }
        done
    }
}

fn take_into(machine: &Machine, file: &File) -> Result<WrittenSnapshot, SaveError> {
    let state = machine.save_apart(number(Path::new("a snapshot"))?)?;
    snapshot::single::write(file, &state, &machine.memory)
}

fn take(
    machine: &Machine,
    folder: &Path,
    parent: Option<[u8; 16]>,
) -> Result<([u8; 16], WrittenSnapshot), SaveError> {
    let id = number(folder)?;
    let state = machine.save(id, parent)?;
    Ok((id, snapshot::write(folder, &state, &machine.memory)?))
}

/// What has happened where a command was obeyed.
fn event_of(command: Command) -> Option<MachineEvent> {
    Some(match command {
        Command::Pause => MachineEvent::Paused,
        Command::Resume => MachineEvent::Resumed,
        Command::PressPower => MachineEvent::PowerPressed,
        Command::Snapshot { name, .. } => MachineEvent::SnapshotWritten { name },
        Command::Balloon { size_mib } => MachineEvent::BalloonChanged { size_mib },
        Command::GrowDisk { id, size_mib } => MachineEvent::DiskGrown { id, size_mib },
        Command::Overlay { id, .. } => MachineEvent::OverlayAdded { id },
        Command::State | Command::Stats => return None,
    })
}

fn disk<'a>(machine: &'a Machine, id: &str) -> Result<&'a Arc<Mutex<Block>>, Refusal> {
    let found = machine.devices.disks.iter().find(|(name, _)| name == id);
    let (_, disk) = found.ok_or_else(|| Refusal::NoDisk(id.to_owned()))?;
    Ok(disk)
}

fn grow(machine: &Machine, id: &str, size_mib: u32) -> Result<(), Refusal> {
    let disk = disk(machine, id)?;
    lock(disk).grow(u64::from(size_mib) << 20)?;
    machine.configuration_changed(disk);
    Ok(())
}

/// What the kernel says before it resets itself because it cannot go on.
const PANIC: &str = "Kernel panic - not syncing";
/// What it says, as loudly, before a reset that somebody asked for.
const RESTART: &str = "reboot: Restarting system";
/// How many lines of the console tell of a panic: a deep stack takes more than a hundred of them after the first.
const PANIC_LINES: usize = 200;

fn after_reset(machine: &Machine) -> Ending {
    let lines = machine.devices.serial.hub().last_lines(PANIC_LINES);
    if ends_in_panic(&lines) {
        Ending::Panicked(lines)
    } else {
        Ending::Reset
    }
}

/// A reset is a panic's where the console ends with one: somebody may have read an old one there before a restart. A guest that only
/// pretends hurts itself alone.
fn ends_in_panic(lines: &[String]) -> bool {
    let last = |words: &str| lines.iter().rposition(|line| line.contains(words));
    last(PANIC) > last(RESTART)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn console(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn a_panic_is_what_the_console_ends_with_and_not_what_was_read_there_before_a_restart() {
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
