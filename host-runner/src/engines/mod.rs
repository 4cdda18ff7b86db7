//! Engines: what runs a guest. The reconciler knows this port alone; each engine has a folder.

pub mod cgroups;
mod choice;
mod description;
mod error;
mod full_disk;
pub mod microvm;
mod other_hypervisor;
mod ports;
mod process;
mod process_stat;
pub mod qemu;
mod sockets;
mod user;
mod which;

pub use choice::{Engines, FailedEngine, Obstacle};
pub use description::{Description, ENGINES, Finding, Overheads, describe};
pub use error::EngineError;
pub use ports::{OthersPorts, candidates, choose_ports};
pub use process::{cap_log, end_with_agent, has_open};
pub use process_stat::ProcessStat;
pub use user::{GuestUser, guest_user};

use std::path::{Path, PathBuf};

use api::{Consistency, DiskLimit, Mib, NetworkLimit, PublishedPort};
use async_trait::async_trait;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::time::Instant;
use uuid::Uuid;

use self::cgroups::GuestGroup;
use crate::disks::DiskFile;
use crate::first_boot::FirstBootDisk;
use crate::images::BootFiles;
use crate::mac_address::MacAddress;

/// The most of an engine's log that a failure carries, in bytes.
pub const LOG_BYTES_MAX: usize = 4096;

/// What a Linux kernel under KVM is told about its clock, before its image's own wishes.
///
/// Where the guest's time-stamp counter is not invariant, the kernel keeps its time by kvm-clock, and yet compares the counter with it twice a
/// second, lest somebody use it: more than a quarter of what a sleeping guest exits for. Where the counter is invariant, the kernel
/// compares nothing by itself.
///
/// Source: the kernel's `Documentation/admin-guide/kernel-parameters.txt`, `tsc=`.
pub const CLOCK_PARAMETERS: &str = "tsc=nowatchdog";

/// What a live guest's engine says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestStatus {
    /// Made, and its vCPUs were never set running.
    Held,
    /// Its vCPUs run.
    Running,
    /// Its vCPUs are held.
    Paused,
    /// It stands still on its way from one machine to another: here is where it is to go on, or where it came from.
    Travelling,
    /// The guest has powered itself off; the engine waits to be told to end.
    PoweredOff,
    /// The engine's process is alive, and does not answer.
    Silent,
    /// The engine's process is alive, and nobody can ask it anything: its control socket is gone.
    OutOfReach,
}

/// How a guest came to its end, as far as its engine has left word of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GuestEnd {
    /// Nobody knows: its process is gone, and should not be.
    #[default]
    Unknown,
    /// The guest turned itself off.
    PoweredOff,
    /// The guest reset itself, and waits to be powered on again.
    Reset,
}

/// A disk of a guest to come.
#[derive(Debug, Clone)]
pub struct GuestDisk {
    /// Its files, the one that the guest writes to first.
    pub chain: Vec<DiskFile>,
    /// How fast it may be used.
    pub limit: DiskLimit,
}

/// A network card of a guest to come.
#[derive(Debug, Clone)]
pub struct NetworkCard {
    /// Its address, the same at each start.
    pub mac: MacAddress,
    /// How fast it may be. Only an engine that keeps to it is ever given one.
    pub limit: NetworkLimit,
    /// The tap interface that it is connected to; `None` where the guest gets a user-mode network of its own.
    pub port: Option<CardPort>,
}

/// The machine's end of a card's cable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CardPort {
    /// The interface's name.
    pub name: String,
    /// How long a frame's content may be.
    pub mtu: u32,
}

/// The name of the disk that tells a guest about its first boot.
pub const FIRST_BOOT: &str = "first-boot";

/// The virtual hardware of a guest to come.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Hardware {
    /// What its engine writes down of it, so that each later start has the same; null where nothing of it can change.
    pub record: Value,
    /// What is not as it was at the last start, in words.
    pub change: Option<String>,
}

/// What a guest to come is to services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Membership {
    /// Nothing.
    None,
    /// A member that has run before.
    Member,
    /// A member at its first start: it may begin with what another one has left on this machine.
    NewMember {
        /// This boot of the machine.
        boot_id: String,
    },
}

/// Everything that an engine needs to make a guest.
#[derive(Debug, Clone)]
pub struct LaunchOrder {
    /// The instance.
    pub id: Uuid,
    /// Its name; the guest is told.
    pub name: String,
    /// Virtual CPUs.
    pub vcpus: u32,
    /// Guest memory.
    pub memory: Mib,
    /// What to boot.
    pub boot: BootFiles,
    /// The instance's own disks.
    pub disks: Vec<GuestDisk>,
    /// The disk that tells the guest's cloud-init about the first boot, which the guest only reads.
    pub first_boot: Option<FirstBootDisk>,
    /// Its network cards.
    pub networks: Vec<NetworkCard>,
    /// The virtual hardware, as [`Engine::hardware`] has written it down; null before.
    pub hardware: Value,
    /// The ports to publish.
    pub ports: Vec<PublishedPort>,
    /// The control group for the guest's processes.
    pub group: GuestGroup,
    /// Whether the guest does not start, but goes on with what it remembers: the engine waits for that.
    pub goes_on: bool,
    /// The file with what it remembers, where it left that on this machine.
    pub memory_file: Option<PathBuf>,
    /// Whether it works for a service.
    pub membership: Membership,
}

/// What a guest has told of its own state. It is the guest's word: to be shown, and trusted with nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuestReport {
    /// When it first said that it has started all that it is there for.
    pub ready_at: Option<Instant>,
    /// One line on what it is at, of at most [`api::GUEST_STATUS_CHARS_MAX`] characters and without control characters; empty where it took
    /// back what it had said.
    pub status: Option<String>,
}

/// What runs guests.
///
/// Ordering: [`find`](Engine::find) comes before [`launch`](Engine::launch), and `launch` only follows when it found nothing.
/// A launched guest is held: nothing of it runs before [`Guest::power_on`], so that its console can be listened to from the
/// first byte.
#[async_trait]
pub trait Engine: Send + Sync + std::fmt::Debug {
    /// What it is.
    fn description(&self) -> &'static Description;

    /// Why it cannot run guests here; `None` where it can. Looks anew each time.
    fn obstacle(&self) -> Option<Obstacle>;

    /// The live guest of an instance, whoever made it; `None` when there certainly is none.
    async fn find(&self, id: Uuid) -> Result<Option<Box<dyn Guest>>, EngineError>;

    /// Whether a process was ever made for the last launch of the instance.
    fn was_spawned(&self, id: Uuid) -> bool;

    /// Forgets the previous launch: until [`launch`](Engine::launch) has made a process, none was made.
    fn prepare(&self, id: Uuid) -> Result<(), EngineError>;

    /// The virtual hardware of a guest to come: what its earlier starts had, as `order` says, as far as that can be had here.
    async fn hardware(&self, _order: &LaunchOrder) -> Result<Hardware, EngineError> {
        Ok(Hardware::default())
    }

    /// Makes a guest, held.
    async fn launch(&self, order: &LaunchOrder) -> Result<Box<dyn Guest>, EngineError>;

    /// The last lines that the instance's engine wrote, at most [`LOG_BYTES_MAX`].
    fn last_words(&self, id: Uuid) -> String;

    /// A new connection to the screen of the instance's live guest, which speaks RFB; `None` where it has none.
    async fn screen(&self, _id: Uuid) -> Result<Option<UnixStream>, EngineError> {
        Ok(None)
    }

    /// How the last guest of the instance came to its end; only worth asking when no guest is alive.
    fn end_of(&self, id: Uuid) -> GuestEnd;
}

/// One live guest, owned by the one task that acts for its instance.
#[async_trait]
pub trait Guest: Send + Sync + std::fmt::Debug {
    /// The number of the guest's process.
    fn pid(&self) -> u32;

    /// What the guest does; `None` once its process has ended.
    async fn status(&mut self) -> Option<GuestStatus>;

    /// What the last [`status`](Self::status) found the guest to lack: why the engine holds its vCPUs of its own accord, or what it runs
    /// without.
    fn trouble(&self) -> Option<EngineError>;

    /// What the guest has told of its own state since it is watched; nothing on an engine that has no way for it.
    fn report(&self) -> GuestReport {
        GuestReport::default()
    }

    /// Returns when something happened that is worth a look; it says nothing about what. Safe to cancel.
    async fn changed(&mut self);

    /// Whether it draws on a screen.
    fn has_screen(&self) -> bool {
        false
    }

    /// Whether each new connection to the console begins with what it showed before.
    fn console_replays(&self) -> bool;

    /// A new connection to the serial console.
    async fn console(&self) -> Result<UnixStream, EngineError>;

    /// Sets the vCPUs running.
    async fn power_on(&mut self) -> Result<(), EngineError>;

    /// Has a guest go on here that has come from another machine, or was to go to one.
    async fn go_on(&mut self) -> Result<(), EngineError> {
        self.power_on().await
    }

    /// Has the guest write to new files from now on, each for one of its disks, by their places: empty ones over those that it wrote to before.
    /// The guest does not notice, unless it has an agent that holds its file systems still meanwhile. Returns whether they were.
    async fn change_tops(&mut self, tops: &[(usize, DiskFile)]) -> Result<Consistency, EngineError>;

    /// The same, and keeps the guest's memory as it is at that moment, in a new file. Returns what that takes, or `None` where it cannot be had: then the guest has
    /// its new files, too. One that is to `stand` still from then on does so only with its memory kept.
    async fn keep_memory(
        &mut self,
        tops: &[(usize, DiskFile)],
        _memory: &Path,
        _stand: bool,
    ) -> Result<(Consistency, Option<Mib>), EngineError> {
        Ok((self.change_tops(tops).await?, None))
    }

    /// Gives a guest that was made to go on the memory that one has left in a file, where it does not have that from its making. It stands still.
    async fn remember(&mut self, _memory: &Path) -> Result<(), EngineError> {
        Ok(())
    }

    /// Makes one of the guest's disks larger, where it is smaller. The guest is told.
    async fn grow_disk(&mut self, index: usize, size: Mib) -> Result<(), EngineError>;

    /// Plugs in a disk that the guest does not have yet. False where it finds that with its next start: not every guest takes one while it runs.
    async fn add_disk(&mut self, _index: usize, _disk: &GuestDisk) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// Whether it takes one more.
    fn takes_disks(&self) -> bool {
        false
    }

    /// Makes the forwards of the guest's user-mode network equal to `ports`. Safe to repeat.
    ///
    /// Fails with [`EngineError::PortTaken`] for a host port that the engine cannot bind; part of the change may then be in effect.
    async fn set_port_forwards(&mut self, ports: &[PublishedPort]) -> Result<(), EngineError>;

    /// Presses the power button.
    async fn press_power(&mut self) -> Result<(), EngineError>;

    /// Tells the engine to end.
    async fn quit(&mut self) -> Result<(), EngineError>;

    /// Kills the process.
    fn kill(&mut self) -> Result<(), EngineError>;

    /// How the process ended, in words, where that is known.
    fn ending(&mut self) -> String;
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::disks::Format;

    /// A small guest with a kernel, a network card and no disk.
    pub(crate) fn order() -> LaunchOrder {
        LaunchOrder {
            id: Uuid::from_u128(7),
            name: "tiny-1".into(),
            vcpus: 2,
            memory: Mib(128),
            boot: BootFiles {
                kernel: Some(crate::images::KernelFiles {
                    path: "/images/vmlinuz".into(),
                    initrd: Some("/images/initrd".into()),
                    command_line: "console=ttyS0 quiet".into(),
                }),
                disk: None,
                cd: None,
                needs_emulated_devices: false,
                needs_uefi: false,
                memory_min: Mib(64),
                digest: "00".into(),
            },
            disks: Vec::new(),
            first_boot: None,
            networks: vec![NetworkCard {
                mac: "52:00:00:00:00:01".parse().unwrap(),
                limit: NetworkLimit::default(),
                port: None,
            }],
            hardware: Value::Null,
            ports: Vec::new(),
            group: GuestGroup::default(),
            goes_on: false,
            memory_file: None,
            membership: Membership::None,
        }
    }

    /// The same at its first start for a service, of an image whose guests can ask who they are.
    pub(crate) fn new_member() -> LaunchOrder {
        let mut order = order();
        order.membership = Membership::NewMember {
            boot_id: "boot".into(),
        };
        order.boot.kernel.as_mut().unwrap().command_line += " millpond.asks=1";
        order
    }

    pub(crate) fn disk(path: &str) -> GuestDisk {
        GuestDisk {
            chain: vec![DiskFile {
                path: path.into(),
                format: Format::Raw,
                bytes: 1 << 20,
            }],
            limit: DiskLimit::default(),
        }
    }
}
