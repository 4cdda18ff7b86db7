//! Hypervisor drivers (QEMU and microVM) and the traits they implement.
//!
//! The reconciler launches, adopts and controls guests only through [`Hypervisor`] and [`Guest`]. Each driver
//! has its own submodule.

pub mod cgroups;
pub mod cloud_init;
pub mod console;
mod descriptor;
mod disk_full;
pub mod disk_mirror;
pub mod elastic;
mod error;
pub mod firmware_state;
pub mod guest_agent;
pub mod instance_dir;
pub mod io_errors;
mod kvm_conflict;
pub mod lab_seed;
pub mod loopback_filter;
pub mod microvm;
pub mod passthrough;
mod ports;
mod process;
pub mod qemu;
mod selection;
pub mod sockets;
mod user;
mod variable_store;
mod windows_setup;

pub use descriptor::{HYPERVISORS, HypervisorDescriptor, HypervisorDiagnosis, MemoryOverheads, describe};
pub use error::HypervisorError;
pub use ports::{PortReservations, allocate_ports, candidate_ports};
pub use process::{cap_log, kill_on_agent_exit, sanitize};
pub use selection::{FailedHypervisor, Hypervisors, LaunchBlocker};
pub use user::{GuestUser, guest_user, unique_guest_user};

use std::path::{Path, PathBuf};

use api::{Consistency, DiskLimit, Hardware, Mib, NetworkLimit};
use async_trait::async_trait;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::time::Instant;
use uuid::Uuid;

use self::cgroups::GuestCgroup;
use self::guest_agent::FreezeMethod;
use self::passthrough::{GuestPassthrough, GuestUsbDevice};
use crate::hypervisor::cloud_init::SeedDisk;
use crate::images::BootFiles;
use crate::state::mac_address::MacAddress;
use crate::state::port_forwards::PortForwards;
use crate::storage::disks::DiskFile;
use crate::storage::volume::{DiskBackend, LiveSnapshot};
use crate::sys::io_counters::ByteCounters;

/// Maximum length of the hypervisor log tail attached to a failure, in bytes.
pub const LOG_BYTES_MAX: usize = 4096;

/// Clock parameters for a Linux guest under KVM. They precede the image's own parameters, which can override
/// them.
///
/// Without an invariant TSC the kernel uses kvm-clock, but its clocksource watchdog still checks the TSC
/// twice a second in case something uses it. That causes over a quarter of an idle guest's VM exits. With an
/// invariant TSC the kernel skips the check anyway.
///
/// Source: the kernel's `Documentation/admin-guide/kernel-parameters.txt`, `tsc=`.
pub const CLOCK_PARAMETERS: &str = "tsc=nowatchdog";

/// Run state of a guest whose hypervisor process exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestStatus {
    /// Created, but the vCPUs have never been started.
    Prelaunch,
    /// The vCPUs are running.
    Running,
    /// The vCPUs are paused.
    Paused,
    /// Paused for a migration, on either the source or the destination.
    Migrating,
    /// The guest has powered off; the hypervisor is waiting for a quit command.
    PoweredOff,
    /// The hypervisor process is running but does not respond.
    Unresponsive,
    /// The hypervisor process is running but its control socket is gone.
    ControlSocketLost,
}

/// Why a guest exited, as recorded by its hypervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GuestExitReason {
    /// The process exited unexpectedly.
    #[default]
    Unknown,
    /// The guest powered off.
    PoweredOff,
    /// The guest reset and must be started again.
    Reset,
}

/// A disk to attach to a guest.
#[derive(Debug, Clone)]
pub struct GuestDisk {
    pub backend: DiskBackend,
    /// I/O rate limit.
    pub limit: DiskLimit,
}

impl GuestDisk {
    /// Returns whether the agent has to serve what is below the top layer.
    pub fn is_restoring(&self) -> bool {
        matches!(self.backend, DiskBackend::Restoring(_))
    }

    /// Returns the backing chain, starting with the writable top layer. Empty for an RBD image.
    pub fn chain(&self) -> &[DiskFile] {
        self.backend.files()
    }
}

/// A network interface to attach to a guest.
#[derive(Debug, Clone)]
pub struct GuestNic {
    /// MAC address, stable across starts.
    pub mac: MacAddress,
    /// Rate limit. Set only for a hypervisor that can enforce it.
    pub limit: NetworkLimit,
    /// Backing tap device.
    pub tap: Option<TapDevice>,
    /// Whether the NIC is meant for the pool network. Without a tap device, such a NIC gets private user-mode
    /// networking, and any other is connected to nothing.
    pub is_on_pool_network: bool,
    /// Whether the host kernel can process the NIC's queues (vhost-net).
    pub can_use_vhost: bool,
}

/// Host-side tap device of a guest NIC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TapDevice {
    /// Interface name.
    pub name: String,
    /// MTU in bytes.
    pub mtu: u32,
}

/// Device name of the cloud-init seed disk.
pub const CLOUD_INIT_DISK: &str = "first-boot";
/// Device name of a container's image.
const CONTAINER_DISK: &str = "container";

/// Virtual hardware chosen for a launch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ResolvedHardware {
    /// Driver-specific record, persisted so that later starts get the same hardware. Null if the hardware
    /// never varies.
    pub record: Value,
    /// Describes any difference from the previous start.
    pub change: Option<String>,
}

/// Whether a guest is a member of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceMembership {
    /// Not a member.
    None,
    /// A member that has been started before.
    Member,
    /// A member's first start. It may restore a state that another member saved on this host.
    NewMember {
        /// The host's current boot ID.
        boot_id: String,
    },
}

/// Everything a hypervisor needs to launch a guest.
#[derive(Debug, Clone)]
pub struct LaunchConfig {
    /// Instance ID.
    pub id: Uuid,
    /// Instance name, which is passed to the guest.
    pub name: String,
    /// The VM generation ID, for a guest that gets the device.
    pub vm_generation_id: Uuid,
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Guest memory size.
    pub memory: Mib,
    /// Boot files from the image.
    pub boot: BootFiles,
    /// The instance's disks.
    pub disks: Vec<GuestDisk>,
    /// Read-only seed disk, for cloud-init or the init of a container.
    pub cloud_init_disk: Option<SeedDisk>,
    /// Network interfaces.
    pub nics: Vec<GuestNic>,
    /// The spec's hardware section.
    pub requested: Hardware,
    /// The medium in each CD drive, including the image's own CD; `None` for an empty drive.
    pub cd_media: Vec<Option<PathBuf>>,
    /// The CPU models of each other host of the pool that is known to have hardware virtualization.
    pub peer_cpu_models: Vec<Vec<String>>,
    /// The host's PCI devices and folders that the guest gets.
    pub passthrough: GuestPassthrough,
    /// The record from [`Hypervisor::resolve_hardware`]; null until one exists.
    pub hardware: Value,
    /// Port forwards.
    pub ports: PortForwards,
    /// The cgroup for the guest's processes.
    pub cgroup: GuestCgroup,
    /// Whether the guest resumes from saved or migrated state instead of booting. The hypervisor waits for
    /// that state.
    pub restores_state: bool,
    /// File with the saved memory, if it is on this host.
    pub memory_file: Option<PathBuf>,
    /// Service membership.
    pub membership: ServiceMembership,
}

impl LaunchConfig {
    /// Returns the most vCPUs that the guest can get while it runs. The number of its devices' queues follows from this.
    fn vcpus_max(&self) -> u32 {
        self.requested.hotplug.map_or(self.vcpus, |range| range.vcpus_max)
    }

    /// Returns the memory that is not hot-plugged.
    fn boot_memory(&self) -> Mib {
        self.memory
            .saturating_sub(self.requested.hotplugged_memory(self.memory))
    }

    /// Returns the raw disks that follow the instance's own, with their device names.
    fn read_only_disks(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let seed = self
            .cloud_init_disk
            .iter()
            .map(|disk| (CLOUD_INIT_DISK, disk.path.as_path()));
        seed.chain(
            self.boot
                .container
                .iter()
                .map(|container| (CONTAINER_DISK, container.root.as_path())),
        )
    }
}

/// Status reported by the guest. Untrusted: display it, but never rely on it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuestReport {
    /// When the guest first reported that its startup was complete.
    pub ready_at: Option<Instant>,
    /// One status line of at most [`api::GUEST_STATUS_CHARS_MAX`] characters, without control characters.
    /// Empty if the guest has cleared it.
    pub status: Option<String>,
}

/// Bytes that a guest has transferred since its hypervisor started. `None` if the hypervisor does not count
/// them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GuestIoCounters {
    /// Total of all disks.
    pub disk: Option<ByteCounters>,
    /// Total of all user-mode network interfaces. The kernel counts the traffic of tap devices.
    pub network: Option<ByteCounters>,
}

/// A hypervisor driver.
///
/// Call [`find`](Self::find) first, and [`launch`](Self::launch) only if it found no guest. A launched guest
/// does not execute until [`Guest::power_on`], so the console can be captured from the first byte.
#[async_trait]
pub trait Hypervisor: Send + Sync + std::fmt::Debug {
    /// Returns the hypervisor's static properties.
    fn descriptor(&self) -> &'static HypervisorDescriptor;

    /// Returns the reason this host cannot run the hypervisor, if any. The result is not cached.
    fn launch_blocker(&self) -> Option<LaunchBlocker>;

    /// Adopts the instance's running guest, even if another agent launched it. Returns `None` only if there
    /// is definitely no guest.
    async fn find(&self, id: Uuid) -> Result<Option<Box<dyn Guest>>, HypervisorError>;

    /// Returns whether the instance's last launch spawned a process.
    fn was_spawned(&self, id: Uuid) -> bool;

    /// Clears the previous launch, so that `was_spawned` is false until [`launch`](Self::launch) spawns a
    /// process.
    fn prepare(&self, id: Uuid) -> Result<(), HypervisorError>;

    /// Chooses the virtual hardware for a launch, keeping the recorded hardware as far as this host supports
    /// it.
    async fn resolve_hardware(&self, _config: &LaunchConfig) -> Result<ResolvedHardware, HypervisorError> {
        Ok(ResolvedHardware::default())
    }

    /// Returns whether [`launch`](Self::launch) opens the tap device of the NIC at `index` in multiqueue mode.
    /// The kernel fixes that mode when the device is created.
    fn needs_multiqueue_tap(&self, config: &LaunchConfig, index: usize) -> bool;

    /// Creates a guest without starting its vCPUs.
    async fn launch(&self, config: &LaunchConfig) -> Result<Box<dyn Guest>, HypervisorError>;

    /// Returns the tail of the hypervisor's log for the instance, at most [`LOG_BYTES_MAX`] bytes.
    fn log_tail(&self, id: Uuid) -> String;

    /// Opens a VNC (RFB) connection to the guest's display. Returns `None` if it has no display.
    async fn connect_vnc(&self, _id: Uuid) -> Result<Option<UnixStream>, HypervisorError> {
        Ok(None)
    }

    /// Returns the client for the guest's agent, or `None` if the guest has no channel for one.
    fn guest_agent(&self, _id: Uuid) -> Option<guest_agent::GuestAgent> {
        None
    }

    /// Returns the client for the init of a guest that runs a container.
    fn container_init(&self, id: Uuid) -> Option<guest_agent::GuestAgent> {
        self.guest_agent(id)
    }

    /// Returns why the instance's last guest exited. Meaningful only while no guest is running.
    fn exit_reason(&self, id: Uuid) -> GuestExitReason;
}

/// Handle to a running guest, owned by its instance's reconciler task.
#[async_trait]
pub trait Guest: Send + Sync + std::fmt::Debug {
    /// Returns the PID of the hypervisor process.
    fn pid(&self) -> u32;

    /// Queries the run state. Returns `None` once the process has exited.
    async fn status(&mut self) -> Option<GuestStatus>;

    /// Returns the fault found by the last [`status`](Self::status) call: why the hypervisor paused the
    /// guest, or which facility the guest has lost.
    fn fault(&self) -> Option<HypervisorError>;

    /// Returns what the guest has reported since this handle was created. Empty if the hypervisor has no
    /// channel for reports.
    fn report(&self) -> GuestReport {
        GuestReport::default()
    }

    /// Returns whether a guest agent in the guest has opened its channel.
    async fn has_guest_agent(&mut self) -> bool {
        false
    }

    /// Queries the guest's I/O counters.
    async fn io_counters(&mut self) -> Result<GuestIoCounters, HypervisorError>;

    /// Waits until the guest's status may have changed. Cancel-safe.
    async fn changed(&mut self);

    /// Returns whether the guest has a graphical display.
    fn has_display(&self) -> bool {
        false
    }

    /// Returns whether each new console connection starts with a replay of earlier output.
    fn console_replays(&self) -> bool;

    /// Opens a connection to the serial console.
    async fn connect_console(&self) -> Result<UnixStream, HypervisorError>;

    /// Starts the vCPUs.
    async fn power_on(&mut self) -> Result<(), HypervisorError>;

    /// Stops the vCPUs and completes their disk requests. The guest is [`GuestStatus::Paused`] until it is resumed,
    /// even for another agent.
    async fn pause(&mut self) -> Result<(), HypervisorError>;

    /// Resumes the guest after a pause, an incoming migration or an aborted outgoing one.
    async fn resume(&mut self) -> Result<(), HypervisorError> {
        self.power_on().await
    }

    /// Returns whether the hypervisor reports a block node for the disk. Only QEMU has such nodes.
    async fn has_block_node(&mut self, _index: usize) -> Result<bool, HypervisorError> {
        Ok(false)
    }

    /// Completes the snapshots of the disks with these indexes, all at the same instant.
    ///
    /// This is transparent to the guest unless `freeze` is given, and it has a guest agent. The result indicates
    /// whether its file systems were frozen throughout.
    async fn snapshot_disks(
        &mut self,
        disks: &[(usize, LiveSnapshot)],
        freeze: Option<FreezeMethod>,
    ) -> Result<Consistency, HypervisorError>;

    /// Like [`snapshot_disks`](Self::snapshot_disks), but also saves the guest's memory at the same instant
    /// to a new file.
    ///
    /// Returns the file's size, or `None` if the memory could not be saved; the disks are snapshotted
    /// either way. `_stay_paused` takes effect only if the memory was saved.
    async fn snapshot_with_memory(
        &mut self,
        disks: &[(usize, LiveSnapshot)],
        _memory: &Path,
        _stay_paused: bool,
    ) -> Result<(Consistency, Option<Mib>), HypervisorError> {
        Ok((self.snapshot_disks(disks, None).await?, None))
    }

    /// Replaces the files below a disk's active layer with `backing`, which must have the same contents, and
    /// closes the previous ones. Call it directly after a snapshot of that disk.
    ///
    /// After an error, the guest continues with the files that it has open.
    async fn reopen_backing_chain(
        &mut self,
        index: usize,
        backing: &[DiskFile],
    ) -> Result<(), HypervisorError>;

    /// Switches a disk that the agent has served during its restore to the files `backing`. Idempotent.
    async fn detach_restore(&mut self, _index: usize, _backing: &[DiskFile]) -> Result<(), HypervisorError> {
        Ok(())
    }

    /// Resumes a guest that a failed disk request has paused. The request is repeated, and may pause it again.
    async fn retry_disk_requests(&mut self) -> Result<(), HypervisorError> {
        Ok(())
    }

    /// Loads saved memory into a guest launched with [`LaunchConfig::restores_state`], unless the launch
    /// already loaded it. The guest stays paused.
    async fn restore_memory(&mut self, _memory: &Path) -> Result<(), HypervisorError> {
        Ok(())
    }

    /// Returns the hypervisor's disk mirroring, if it has any.
    fn disk_mirror(&mut self) -> Option<&mut dyn disk_mirror::DiskMirror> {
        None
    }

    /// Returns the control over the guest's size, if the hypervisor has one and is connected.
    fn elastic(&mut self) -> Option<&mut dyn elastic::ElasticGuest> {
        None
    }

    /// Grows a disk to `size` if it is smaller, and notifies the guest.
    async fn grow_disk(&mut self, index: usize, size: Mib) -> Result<(), HypervisorError>;

    /// Hot-plugs a new disk. Returns `false` if the guest does not support that; it then gets the disk at its
    /// next start.
    async fn hotplug_disk(&mut self, _index: usize, _disk: &GuestDisk) -> Result<bool, HypervisorError> {
        Ok(false)
    }

    /// Returns why the guest cannot migrate live, if the hypervisor knows a reason.
    async fn migration_blocker(&mut self) -> Result<Option<api::MigrationBlocker>, HypervisorError> {
        Ok(None)
    }

    /// Returns whether another disk can be hot-plugged.
    fn can_hotplug_disk(&self) -> bool {
        false
    }

    /// Sets the port forwards of the guest's user-mode network to `ports`. Idempotent.
    ///
    /// Fails with [`HypervisorError::PortTaken`] if the hypervisor cannot bind a host port; the change may
    /// then be partly applied.
    async fn set_port_forwards(&mut self, ports: &PortForwards) -> Result<(), HypervisorError>;

    /// Inserts or ejects CDs, so that each drive holds the given medium. Idempotent.
    async fn set_cd_media(&mut self, _media: &[Option<PathBuf>]) -> Result<(), HypervisorError> {
        Ok(())
    }

    /// Plugs or unplugs the cable of each NIC. Idempotent.
    async fn set_links(&mut self, _is_connected: &[bool]) -> Result<(), HypervisorError> {
        Ok(())
    }

    /// Attaches these USB devices of the host, and detaches all others. Idempotent.
    async fn set_usb_devices(&mut self, _devices: &[GuestUsbDevice]) -> Result<(), HypervisorError> {
        Ok(())
    }

    /// Presses the virtual power button.
    async fn press_power_button(&mut self) -> Result<(), HypervisorError>;

    /// Asks the hypervisor process to exit.
    async fn quit(&mut self) -> Result<(), HypervisorError>;

    /// Kills the hypervisor process.
    fn kill(&mut self) -> Result<(), HypervisorError>;

    /// Describes how the process exited, if known.
    fn exit_description(&mut self) -> String;
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::storage::disks::LayerFormat;

    /// Returns the configuration of a small guest with a kernel, one NIC and no disk.
    pub(crate) fn launch_config() -> LaunchConfig {
        LaunchConfig {
            id: Uuid::from_u128(7),
            name: "tiny-1".into(),
            vm_generation_id: Uuid::from_u128(8),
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
                container: None,
                needs_emulated_devices: false,
                needs_uefi: false,
                boot_entries: None,
                memory_min: Mib(64),
                digest: "00".into(),
            },
            disks: Vec::new(),
            cloud_init_disk: None,
            nics: vec![GuestNic {
                mac: "52:00:00:00:00:01".parse().unwrap(),
                limit: NetworkLimit::default(),
                tap: None,
                is_on_pool_network: true,
                can_use_vhost: false,
            }],
            hardware: Value::Null,
            ports: PortForwards::default(),
            cgroup: GuestCgroup::default(),
            restores_state: false,
            requested: Hardware::default(),
            cd_media: Vec::new(),
            passthrough: GuestPassthrough::default(),
            peer_cpu_models: Vec::new(),
            memory_file: None,
            membership: ServiceMembership::None,
        }
    }

    /// Like [`launch_config`], for the first start of a service member whose image requests its identity at
    /// boot.
    pub(crate) fn new_member_config() -> LaunchConfig {
        let mut config = launch_config();
        config.membership = ServiceMembership::NewMember {
            boot_id: "boot".into(),
        };
        config.boot.kernel.as_mut().unwrap().command_line += " millpond.asks=1";
        config
    }

    pub(crate) fn raw_disk(path: &str) -> GuestDisk {
        layered_disk(&[(path, LayerFormat::Raw)])
    }

    pub(crate) fn layered_disk(layers: &[(&str, LayerFormat)]) -> GuestDisk {
        let file = |(path, format): &(&str, LayerFormat)| DiskFile {
            path: (*path).into(),
            format: *format,
            virtual_size: 1 << 20,
        };
        GuestDisk {
            backend: DiskBackend::Files(layers.iter().map(file).collect()),
            limit: DiskLimit::default(),
        }
    }
}
