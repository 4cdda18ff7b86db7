//! Instances (VMs): the spec, the observed state and the lifecycle requests.

use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::forward_compat::value_or_unknown;
use super::{
    Architecture, ContainerSettings, ContainerStatus, DiskSnapshot, FailoverRecord, Firewall, Hardware,
    HardwareConfig, HypervisorKind, InstanceMigration, InstanceReplication, LanNetwork, Mib, Placement,
    SnapshotScheduleStatus, Timestamp,
};
use crate::ErrorCode;

/// Maximum length of a guest's status message, in characters.
pub const GUEST_STATUS_CHARS_MAX: usize = 200;

/// The hypervisor requested for an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = EngineRequest)]
pub enum HypervisorRequest {
    /// The host chooses a hypervisor and reports the reason.
    #[default]
    Auto,
    /// QEMU.
    Qemu,
    /// The microVM VMM. Rejected if the host cannot run it.
    Microvm,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl HypervisorRequest {
    /// Returns the requested hypervisor, or `None` if the host chooses.
    pub fn kind(self) -> Option<HypervisorKind> {
        match self {
            Self::Auto | Self::Unknown => None,
            Self::Qemu => Some(HypervisorKind::Qemu),
            Self::Microvm => Some(HypervisorKind::Microvm),
        }
    }
}

/// A requested port forward from the host to the guest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = PortRequest)]
pub struct PortForwardSpec {
    /// Guest port. Must not be 0.
    pub guest: u16,
    /// Host port. Must not be 0. If absent, the host chooses a free port.
    #[serde(default)]
    pub host: Option<u16>,
    /// Whether the LAN can reach the port, at all of the host's addresses. Otherwise it is only on 127.0.0.1.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub open: bool,
    /// Whether clients on the Internet are admitted too. Requires `open`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub public: bool,
}

/// Rate limits of a disk. An absent limit means unlimited. Bursts may use up to 100 ms worth of the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct DiskLimit {
    /// Combined read and write throughput, in MiB/s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub mib_per_second: Option<u32>,
    /// I/O requests of any size per second (IOPS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requests_per_second: Option<u32>,
}

impl DiskLimit {
    /// Returns whether no limit is set.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// Rate limits of a NIC, applied separately to each direction. An absent limit means unlimited. Bursts may
/// use up to 100 ms worth of the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct NetworkLimit {
    /// Bandwidth in each direction, in Mbit/s (1,000,000 bits per second).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub mbit_per_second: Option<u32>,
    /// Frames of any size per second, in each direction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub frames_per_second: Option<u32>,
}

impl NetworkLimit {
    /// Returns whether no limit is set.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

/// A disk of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct DiskSpec {
    /// Disk size.
    pub size_mib: Mib,
    /// Name of the storage pool, which only a disk move can change. In a request, `default` is the host's local
    /// disk; without a name, the host chooses for a new disk. In a response, a disk without one is on the local disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub storage: Option<String>,
    /// Rate limits. Unlimited by default.
    #[serde(default, skip_serializing_if = "DiskLimit::is_none")]
    #[ts(as = "Option<DiskLimit>", optional)]
    pub limit: DiskLimit,
}

impl DiskSpec {
    /// Size of the blank, detached disk that keeps the position of a deleted one.
    pub const PLACEHOLDER_SIZE: Mib = Mib(1);

    /// Creates a disk on the default storage pool, without rate limits.
    pub fn new(size_mib: Mib) -> Self {
        Self {
            size_mib,
            storage: None,
            limit: DiskLimit::default(),
        }
    }
}

/// A network interface (NIC) of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct NetworkSpec {
    /// Rate limits. Unlimited by default. Only microVMs enforce them, so they are rejected with QEMU and on
    /// hosts that cannot run microVMs.
    #[serde(default, skip_serializing_if = "NetworkLimit::is_none")]
    #[ts(as = "Option<NetworkLimit>", optional)]
    pub limit: NetworkLimit,
    /// Attaches the NIC to a LAN of the host. A NIC without it is on the isolated
    /// network that `hardware.nics` names, or else on the pool network, which only the first NIC can be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub lan: Option<LanNetwork>,
}

/// Desired configuration of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(try_from = "RawInstanceSpec")]
pub struct InstanceSpec {
    /// Instance name, unique on the host. An RFC 1123 host name label: 1 to 63 characters of `a-z`, `0-9` and
    /// `-`, starting and ending with a letter or digit.
    pub name: String,
    /// Image name, or a container image with its tag or digest, such as `nginx:1.27`. With a `hardware` section it may
    /// be empty: the instance then boots from its own disks or CD drives. Only a container image can be changed.
    pub image: String,
    /// Number of vCPUs, at most the host's thread count. Defaults to 1.
    #[schema(required = false)]
    pub vcpus: u32,
    /// Guest memory. Defaults to 128 MiB.
    #[schema(required = false)]
    pub memory_mib: Mib,
    /// Disks.
    #[schema(required = false)]
    pub disks: Vec<DiskSpec>,
    /// Network interfaces. Defaults to one.
    #[schema(required = false)]
    pub networks: Vec<NetworkSpec>,
    /// Hypervisor to use.
    #[schema(required = false)]
    pub engine: HypervisorRequest,
    /// TCP port forwards. Each guest port may appear only once.
    #[schema(required = false)]
    pub ports: Vec<PortForwardSpec>,
    /// Placement constraints and preferences. Defaults to none.
    #[serde(skip_serializing_if = "Placement::is_indifferent")]
    #[ts(as = "Option<Placement>", optional)]
    pub placement: Placement,
    /// Start order after a host reboot. By default the instance starts together with the others.
    #[serde(skip_serializing_if = "Autostart::is_usual")]
    #[ts(as = "Option<Autostart>", optional)]
    pub autostart: Autostart,
    /// Settings that cloud-init applies on first boot, if the image includes it. Only the SSH keys can be
    /// changed later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub first_boot: Option<CloudInitSettings>,
    /// Free-form note, such as the owner's name: one line of at most 100 Unicode characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub note: Option<String>,
    /// Virtual hardware.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub hardware: Option<Box<Hardware>>,
    /// UDP port forwards. Each guest port may appear only once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub udp_ports: Option<Vec<PortForwardSpec>>,
    /// Firewall rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub firewall: Option<Box<Firewall>>,
    /// Labels to filter by: at most 16, each 1 to 40 characters in any script, without spaces or commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub tags: Option<Vec<String>>,
    /// Plain text of at most 4,000 characters, on any number of lines.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub description: Option<String>,
    /// Settings for a container image.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub container: Option<Box<ContainerSettings>>,
}

/// Maximum number of an instance's tags.
pub const TAGS_MAX: usize = 16;
/// Maximum length of a tag, in characters.
pub const TAG_CHARS_MAX: usize = 40;
/// Maximum length of an instance's description, in characters.
pub const DESCRIPTION_CHARS_MAX: usize = 4_000;

/// Maximum length of an instance's note, in characters.
pub const NOTE_CHARS_MAX: usize = 100;

/// Settings that cloud-init applies on first boot. The guest's host name is set to the instance name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = FirstBoot)]
pub struct CloudInitSettings {
    /// User to create, who may become root: 1 to 32 characters of `a-z`, `0-9`, `_` and `-`, starting with a
    /// letter.
    pub user: String,
    /// The user's SSH public keys: at most 32, each an `authorized_keys` line. They can be changed later,
    /// with effect from the next start. The console has a separate password.
    #[serde(default)]
    pub ssh_keys: Vec<String>,
    /// Time zone, such as `Europe/Berlin`. Defaults to that of the image.
    #[serde(default)]
    #[ts(optional = nullable)]
    pub time_zone: Option<String>,
    /// Additional cloud-init user-data, such as a `#cloud-config` document or a script, at most 64 KiB. Any
    /// users it lists are created in addition to `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub user_data: Option<String>,
}

/// Progress of an instance's first boot, as reported by cloud-init.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct FirstBootProgress {
    /// Whether cloud-init has finished, including packages and scripts. Login may be possible much earlier.
    pub has_ended: bool,
    /// Errors reported by cloud-init. The guest may be usable regardless; the console has details.
    #[serde(default)]
    pub errors: Vec<String>,
}

/// Credentials for an instance's console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ConsoleLogin {
    /// User name.
    pub user: String,
    /// Password, generated for this instance and valid nowhere else.
    pub password: String,
}

/// Start order of an instance that was running when its host rebooted or lost power.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Autostart {
    /// Start priority, 0 to 100. Higher priorities start first.
    pub priority: u32,
    /// Seconds that lower-priority instances wait after this one starts, 0 to 3600.
    pub delay_s: u32,
}

impl Autostart {
    /// Returns whether both the priority and the delay have their default values.
    pub fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

/// Input form of [`InstanceSpec`]. Applies defaults and accepts shorthands for the first disk and the first NIC,
/// which stored specs have too.
#[derive(Deserialize)]
struct RawInstanceSpec {
    name: String,
    image: String,
    #[serde(default = "default_one")]
    vcpus: u32,
    #[serde(default = "default_memory")]
    memory_mib: Mib,
    disks: Option<Vec<DiskSpec>>,
    networks: Option<Vec<NetworkSpec>>,
    #[serde(rename = "engine", default)]
    hypervisor: HypervisorRequest,
    #[serde(default)]
    ports: Vec<PortForwardSpec>,
    #[serde(default)]
    placement: Placement,
    #[serde(default)]
    autostart: Autostart,
    first_boot: Option<CloudInitSettings>,
    note: Option<String>,
    hardware: Option<Box<Hardware>>,
    udp_ports: Option<Vec<PortForwardSpec>>,
    firewall: Option<Box<Firewall>>,
    tags: Option<Vec<String>>,
    description: Option<String>,
    container: Option<Box<ContainerSettings>>,
    disk_mib: Option<Mib>,
    disk_limit: Option<DiskLimit>,
    network_limit: Option<NetworkLimit>,
}

fn default_one() -> u32 {
    1
}

/// Matches the initial value in the UI's form.
fn default_memory() -> Mib {
    Mib(128)
}

impl TryFrom<RawInstanceSpec> for InstanceSpec {
    type Error = ShorthandConflict;

    fn try_from(raw: RawInstanceSpec) -> Result<Self, ShorthandConflict> {
        let disks = match (raw.disks, raw.disk_mib, raw.disk_limit) {
            (Some(disks), None, None) => disks,
            (Some(_), ..) => return Err(ShorthandConflict("disks")),
            (None, size_mib, limit) => {
                disks_from_shorthands(size_mib.unwrap_or_default(), limit.unwrap_or_default())
            }
        };
        let networks = match (raw.networks, raw.network_limit) {
            (Some(networks), None) => networks,
            (Some(_), Some(_)) => return Err(ShorthandConflict("networks")),
            (None, limit) => vec![NetworkSpec {
                limit: limit.unwrap_or_default(),
                lan: None,
            }],
        };
        Ok(Self {
            name: raw.name,
            image: raw.image,
            vcpus: raw.vcpus,
            memory_mib: raw.memory_mib,
            disks,
            networks,
            engine: raw.hypervisor,
            ports: raw.ports,
            placement: raw.placement,
            autostart: raw.autostart,
            first_boot: raw.first_boot,
            note: raw.note,
            hardware: raw.hardware,
            udp_ports: raw.udp_ports,
            firewall: raw.firewall,
            tags: raw.tags,
            description: raw.description,
            container: raw.container,
        })
    }
}

/// Converts the single disk size and limit of the shorthands to a disk list, which is empty if the size is zero.
fn disks_from_shorthands(size_mib: Mib, limit: DiskLimit) -> Vec<DiskSpec> {
    let disk = DiskSpec {
        limit,
        ..DiskSpec::new(size_mib)
    };
    Some(disk)
        .filter(|disk| disk.size_mib > Mib::ZERO)
        .into_iter()
        .collect()
}

/// A spec has both a list and a shorthand for its first entry.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` cannot be combined with a shorthand for its first entry; remove one of them")]
struct ShorthandConflict(&'static str);

impl InstanceSpec {
    /// Maximum number of NICs of a microVM.
    pub const MICROVM_NICS_MAX: usize = 2;

    /// Creates a minimal spec with one NIC, no disks and defaults for everything else.
    pub fn new(name: impl Into<String>, image: impl Into<String>, vcpus: u32, memory_mib: Mib) -> Self {
        Self {
            name: name.into(),
            image: image.into(),
            vcpus,
            memory_mib,
            disks: Vec::new(),
            networks: vec![NetworkSpec::default()],
            engine: HypervisorRequest::default(),
            ports: Vec::new(),
            placement: Placement::default(),
            autostart: Autostart::default(),
            first_boot: None,
            note: None,
            hardware: None,
            udp_ports: None,
            firewall: None,
            tags: None,
            description: None,
            container: None,
        }
    }

    /// Removes what a copy of the instance must not share with it: fixed addresses, MAC addresses and the SMBIOS UUID.
    pub fn clear_identity(&mut self) {
        for lan in self.networks.iter_mut().filter_map(|nic| nic.lan.as_mut()) {
            lan.fixed_address = None;
        }

        if let Some(hardware) = &mut self.hardware {
            hardware.smbios_uuid = None;
            for nic in &mut hardware.nics {
                nic.mac = None;
            }
            hardware.normalize();
        }
    }

    /// Returns the tags.
    pub fn tags(&self) -> &[String] {
        self.tags.as_deref().unwrap_or_default()
    }

    /// Returns whether the instance has a tag, in any case.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags()
            .iter()
            .any(|own| own.to_lowercase() == tag.to_lowercase())
    }

    /// Sets the tags of an update. No tags are an empty list, because an agent of release 0.4.0 keeps them otherwise.
    pub fn set_tags(&mut self, tags: Vec<String>) {
        if tags != self.tags() {
            self.tags = Some(tags);
        }
    }

    /// Sets the description of an update, like [`set_tags`](Self::set_tags).
    pub fn set_description(&mut self, text: &str) {
        let text = text.trim().replace("\r\n", "\n");
        if text != self.description.as_deref().unwrap_or_default() {
            self.description = Some(text);
        }
    }

    /// Returns the image's name, or `None` if the instance has no image.
    pub fn image(&self) -> Option<&str> {
        Some(self.image.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns whether a disk looks like the placeholder that keeps the position of a deleted one.
    pub fn is_disk_placeholder(&self, index: usize) -> bool {
        let size = self.disks.get(index).map(|disk| disk.size_mib);
        size == Some(DiskSpec::PLACEHOLDER_SIZE) && self.hardware().disk(index).detached
    }

    /// Returns whether the image is a container image.
    pub fn is_container(&self) -> bool {
        super::is_container_image(&self.image)
    }

    /// Sets the image of an update. For a container, the same name selects the version that the host has now.
    pub fn set_image(&mut self, image: &str) {
        if self.image == image && self.is_container() {
            let revision = self.container.get_or_insert_default().revision.get_or_insert(0);
            *revision = revision.saturating_add(1);
        }
        image.clone_into(&mut self.image);
    }

    /// Returns whether this update gives a container another image, or another version of its image.
    pub fn changes_container_image(&self, current: &Self) -> bool {
        let revision = |spec: &Self| spec.container.as_ref().and_then(|settings| settings.revision);
        self.is_container()
            && current.is_container()
            && (self.image != current.image || revision(self) > revision(current))
    }

    /// Returns the UDP port forwards.
    pub fn udp_ports(&self) -> &[PortForwardSpec] {
        self.udp_ports.as_deref().unwrap_or_default()
    }

    /// Returns the TCP and the UDP port forwards for editing.
    pub fn all_ports_mut(&mut self) -> impl Iterator<Item = &mut PortForwardSpec> {
        self.ports.iter_mut().chain(self.udp_ports.iter_mut().flatten())
    }

    /// Returns the total size of all disks.
    pub fn disk_mib(&self) -> Mib {
        self.disks.iter().map(|disk| disk.size_mib).sum()
    }

    /// Returns the total size of the disks on one storage pool. `None` selects the default storage pool.
    pub fn disk_mib_on(&self, storage: Option<&str>) -> Mib {
        let is_on_storage = |disk: &&DiskSpec| disk.storage.as_deref() == storage;
        self.disks
            .iter()
            .filter(is_on_storage)
            .map(|disk| disk.size_mib)
            .sum()
    }

    /// Returns whether any NIC has a rate limit.
    pub fn limits_network(&self) -> bool {
        self.networks.iter().any(|network| !network.limit.is_none())
    }

    /// Returns the hypervisor request, narrowing `Auto` to a specific hypervisor if only one supports the
    /// spec.
    pub fn hypervisor_needed(&self) -> HypervisorRequest {
        match self.engine {
            HypervisorRequest::Auto if self.limits_network() => HypervisorRequest::Microvm,
            HypervisorRequest::Auto if self.needs_qemu_hardware() => HypervisorRequest::Qemu,
            HypervisorRequest::Auto if self.networks.len() > Self::MICROVM_NICS_MAX => {
                HypervisorRequest::Qemu
            }
            requested => requested,
        }
    }
}

/// Body of `PUT /v1/instances/{id}`. Idempotent: repeating the same ID, generation and spec has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(from = "RawCreateInstance")]
pub struct CreateInstance {
    /// Version of the spec, counting from 1 (the default). An older generation is rejected as stale, and so
    /// is the current one with a different spec.
    #[schema(required = false)]
    pub generation: u32,
    /// Desired configuration.
    pub spec: InstanceSpec,
    /// Whether to start the instance immediately. If absent, a new instance starts and an existing one keeps
    /// its power state.
    #[schema(required = false)]
    pub start: bool,
}

/// Input form of [`CreateInstance`], before defaults are applied.
#[derive(Deserialize)]
struct RawCreateInstance {
    #[serde(default = "default_one")]
    generation: u32,
    spec: InstanceSpec,
    start: Option<bool>,
}

impl From<RawCreateInstance> for CreateInstance {
    fn from(raw: RawCreateInstance) -> Self {
        Self {
            generation: raw.generation,
            spec: raw.spec,
            start: raw.start.unwrap_or(raw.generation == 1),
        }
    }
}

/// How to stop an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum StopMode {
    /// Press the virtual power button. A guest that misses the deadline stays on, and the instance reports
    /// `shutdown_timed_out`. Only containers and stateless service members are powered off then.
    #[default]
    Graceful,
    /// Cut the power immediately.
    Force,
}

/// Body of `POST /v1/instances/{id}/stop` and `…/restart`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct StopInstance {
    /// How to stop the instance. Defaults to `graceful`.
    #[serde(default)]
    #[schema(required = false)]
    pub mode: StopMode,
    /// Time allowed for a graceful stop, in milliseconds.
    #[serde(default = "StopInstance::default_deadline_ms")]
    pub deadline_ms: u32,
}

impl StopInstance {
    fn default_deadline_ms() -> u32 {
        60_000
    }

    /// Returns a graceful stop request with the default deadline of one minute.
    pub fn graceful() -> Self {
        Self {
            mode: StopMode::Graceful,
            deadline_ms: Self::default_deadline_ms(),
        }
    }

    /// Returns a forced stop request.
    pub fn force() -> Self {
        Self {
            mode: StopMode::Force,
            ..Self::graceful()
        }
    }
}

/// Lifecycle state of an instance.
///
/// ```text
/// creating → stopped ⇄ starting → running ⇄ paused
///               ↑                    ↓
///               └──── stopping ←─────┘        anything → failed, anything → deleting
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// The instance's files are being created.
    Creating,
    /// The instance is not running.
    Stopped,
    /// The hypervisor is being launched.
    Starting,
    /// The vCPUs are running.
    Running,
    /// The vCPUs are paused.
    Paused,
    /// A stop was requested and has not completed yet.
    Stopping,
    /// The instance could not reach or stay in its desired state; see `failure`.
    Failed,
    /// The instance is being deleted.
    Deleting,
    /// Its host does not respond. Occurs only in lists of the whole pool, and then only the instance's ID, name, group,
    /// `created_at` and `moves` are known. Its other members are empty or 0.
    Unreachable,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Boot progress of a running guest, inferred from its serial console or reported by the guest. A guest that
/// prints, reports and serves nothing stays at `powered_on_at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = Progress)]
pub enum BootProgress {
    /// The hypervisor is running, but the guest has printed nothing yet.
    PoweredOn,
    /// The firmware or kernel is printing to the console.
    Booting,
    /// The guest showed a login prompt or reported readiness. After a minute without either, a responding
    /// port also counts.
    Ready,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An error that affects an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Failure {
    /// Stable error code for programs.
    pub code: ErrorCode,
    /// Message that names the cause and the remedy.
    pub message: String,
    /// Tail of the hypervisor's log, at most 4 KiB. May be empty.
    pub log: String,
    /// When the error occurred.
    pub at: Timestamp,
}

/// The hypervisor selected for an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = EngineChoice)]
pub struct HypervisorChoice {
    /// The hypervisor.
    #[serde(deserialize_with = "value_or_unknown")]
    pub kind: HypervisorKind,
    /// True with hardware virtualization, false if the CPU is emulated.
    pub accelerated: bool,
    /// Human-readable reason for the selection.
    pub reason: String,
}

/// An active port forward from the host to the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = PublishedPort)]
pub struct PortForward {
    /// Guest port.
    pub guest: u16,
    /// Host port.
    pub host: u16,
    /// Whether the port listens on all of the host's addresses rather than only on 127.0.0.1.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub open: bool,
    /// Port on the pool's virtual IP that reaches the instance on any host. Absent unless `open` is set and
    /// the pool has a virtual IP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pool: Option<u16>,
}

/// Resource usage of a running instance, sampled every two seconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
pub struct InstanceUsage {
    /// CPU usage of the hypervisor process; 100 is one full thread.
    pub cpu_percent: f64,
    /// Resident memory of the hypervisor process.
    pub memory_mib: Mib,
    /// Memory in use without caches, if the guest's balloon driver reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub guest_memory_mib: Option<Mib>,
    /// Present if the spec has `guaranteed_memory_mib`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub loan: Option<super::MemoryLoan>,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes the field by reference"
)]
pub(super) fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// An instance (VM), as reported by its host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[expect(clippy::struct_excessive_bools, reason = "independent members of the API")]
pub struct Instance {
    /// Instance ID, chosen by the client that created the instance.
    pub id: Uuid,
    /// Generation of the spec.
    pub generation: u32,
    /// Desired configuration.
    pub spec: InstanceSpec,
    /// Whether the instance should be running.
    pub wanted_running: bool,
    /// Lifecycle state.
    pub state: RunState,
    /// Boot progress. Absent if the instance is not running.
    pub progress: Option<BootProgress>,
    /// The error that affects the instance. Present in state `failed`, in `paused` if the disk is full, in
    /// `running` if the network is missing, in `starting` while waiting for capacity, and in `stopping` if
    /// the guest cannot be asked to shut down. `shutdown_timed_out` appears in `stopping`, and in `running` if a
    /// restart waits for the guest.
    pub failure: Option<Failure>,
    /// The selected hypervisor. Absent before the first start.
    pub engine: Option<HypervisorChoice>,
    /// Active TCP port forwards. Empty if the instance is not running.
    pub ports: Vec<PortForward>,
    /// Active UDP port forwards. They have no port on the virtual IP.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<PortForward>>", optional)]
    #[schema(required = false)]
    pub udp_ports: Vec<PortForward>,
    /// IPv4 address on the pool network, assigned from the first start until deletion. Absent if the host
    /// assigns no addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub address: Option<Ipv4Addr>,
    /// IPv6 address on the pool network, assigned like `address`. Also absent if the host or another packet
    /// filter on it blocks IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv6")]
    pub ipv6: Option<Ipv6Addr>,
    /// IPv4 address on the host's LAN, once it has been observed. Absent without a LAN NIC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub lan_address: Option<Ipv4Addr>,
    /// Resource usage. Absent if the instance is not running.
    pub usage: Option<InstanceUsage>,
    /// Progress of copying the image's disk, from 0 to 100. Present only in state `creating`, and only if the
    /// image has a disk.
    pub copied_percent: Option<u8>,
    /// The `digest` of the version of its image that it is bound to. Absent until the image has arrived, and from
    /// older agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub image_digest: Option<String>,
    /// When the instance was created.
    pub created_at: Timestamp,
    /// When the guest was last powered on. Absent if the instance is not running.
    pub started_at: Option<Timestamp>,
    /// Milliseconds from the last power-on until the guest showed a login prompt or reported readiness.
    /// Absent until then.
    pub boot_ms: Option<u32>,
    /// Whether the guest has a graphical screen, available at `GET /v1/instances/{id}/screen`. Absent if it
    /// has only a serial console.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_screen: bool,
    /// Whether disks can be hot-plugged. If absent, the guest sees a new disk after its next start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub takes_disks: bool,
    /// Why the hypervisor cannot migrate the present guest live. Absent if it can, and from older agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub migration_blocker: Option<super::MigrationBlocker>,
    /// The guest's latest status message: one line of at most 200 characters. Absent if the guest has sent
    /// none or is not running.
    pub guest_status: Option<String>,
    /// Progress of cloud-init on first boot. Absent if the instance has no cloud-init settings or the guest
    /// has not reported a result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub first_boot: Option<FirstBootProgress>,
    /// Milliseconds after which the last shutdown timed out and the power was cut. If its host was shutting down, this
    /// remains while the instance runs again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub power_cut_after_ms: Option<u32>,
    /// Ownership epoch, which increases whenever the instance changes hosts. If two hosts have the instance,
    /// the higher epoch wins.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[ts(as = "Option<u32>", optional)]
    #[schema(required = false)]
    pub moves: u32,
    /// Replication status. Absent if replication is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub copy: Option<Box<InstanceReplication>>,
    /// Migration status. Absent if the instance is not migrating.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub moving: Option<Box<InstanceMigration>>,
    /// The failover that restarted the instance on this host. Cleared on the next start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub recovered: Option<FailoverRecord>,
    /// Its last rollback or restore, if that was on this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restored: Option<Box<super::Restoration>>,
    /// Present while its data is still being restored from a backup. The instance can run, but depends on the backup's
    /// target. Snapshots, clones, exports, backups, replication, migrations and disk moves wait for the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub restoring: Option<Box<super::RestoreStatus>>,
    /// Present if it is a copy in a rehearsal. Deleting it then bypasses the recycle bin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub rehearsal: Option<Box<super::RehearsalCopy>>,
    /// Port forwards whose requested host ports were in use on this host during a failover. The host chose
    /// other ports and removed the fixed ones from the spec. Cleared on the next start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<PortForwardSpec>>", optional)]
    #[schema(required = false)]
    pub ports_given_up: Vec<PortForwardSpec>,
    /// Marks an orphaned instance: the name of the instance that owned these disks before it was restarted on
    /// another host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub left_of: Option<String>,
    /// ID of the replacement, if this instance is being deleted by a reinstall.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub reset_to: Option<Uuid>,
    /// ID of the instance that this one replaced, if a reinstall created it on this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub reset_of: Option<Uuid>,
    /// The CPU architecture, which is that of the host where the instance was created. Absent for x86-64.
    #[serde(default, skip_serializing_if = "Architecture::is_default")]
    #[ts(as = "Option<Architecture>", optional)]
    #[schema(required = false)]
    pub architecture: Architecture,
    /// Snapshots, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<DiskSnapshot>>", optional)]
    #[schema(required = false)]
    pub snapshots: Vec<DiskSnapshot>,
    /// The snapshot schedule, if the instance has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub snapshot_schedule: Option<Box<SnapshotScheduleStatus>>,
    /// The state of its Compose project, if the instance is an app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub app: Option<Box<super::AppStatus>>,
    /// The state of its container, if it runs a container image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub container: Option<Box<ContainerStatus>>,
    /// The hardware that the instance gets at its next start. Absent if no change is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pending_hardware: Option<Box<HardwareConfig>>,
    /// The disk that is being moved to another storage pool, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub disk_move: Option<Box<super::DiskMoveStatus>>,
    /// MAC address of each NIC, in order. Older agents omit it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub macs: Vec<String>,
    /// The QEMU machine type that the guest was last started with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub machine_type: Option<String>,
    /// The QEMU CPU model that the guest was last started with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cpu_model: Option<String>,
    /// The features that were added to that model, such as `+md-clear`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    pub cpu_features: Vec<String>,
    /// Whether the guest has a default CPU model without added features, which raising `hardware.revision` can improve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub has_outdated_cpu: bool,
    /// The VM generation ID of the running guest, if it has one. It changes when the instance's data goes back in time,
    /// and a copy has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub vm_generation_id: Option<Uuid>,
}

impl Instance {
    /// Returns the error of a guest that has missed its shutdown deadline, and is still on.
    pub fn overdue_shutdown(&self) -> Option<crate::ApiError> {
        let failure = self.failure.as_ref()?;
        (failure.code == crate::ErrorCode::ShutdownTimedOut)
            .then(|| crate::ApiError::new(failure.code, failure.message.clone()))
    }

    /// Returns the request that turns the running instance into `spec`, if hot-plug can do that. Other pending changes stay.
    pub fn live_resize(&self, spec: &InstanceSpec) -> Option<super::HardwareConfig> {
        let config = spec.hardware_config();
        let is_live = self.state == RunState::Running
            && self.spec.can_resize_live(&config)
            && self.spec.with_hardware_config(config.clone()) == *spec;
        let rest = self.pending_hardware.as_deref().cloned().unwrap_or(config);
        (is_live && rest.hardware.hotplug == spec.hardware().hotplug).then_some(super::HardwareConfig {
            vcpus: spec.vcpus,
            memory_mib: spec.memory_mib,
            ..rest
        })
    }

    /// Returns the memory that the running guest needs beyond what is reserved for it.
    pub fn borrowed_memory(&self) -> Mib {
        self.loan().map_or(Mib::ZERO, |loan| {
            loan.wanted_mib
                .saturating_sub(self.spec.reserved_memory(Some(loan)))
        })
    }

    /// Returns the memory that the host lends to the running guest, if it has a guarantee.
    pub fn loan(&self) -> Option<super::MemoryLoan> {
        self.usage.as_ref()?.loan
    }
}

/// Body of `POST /v1/instances/{id}/reset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ResetInstance)]
pub struct ReinstallInstance {
    /// ID of the replacement instance, a UUID chosen by the client. Repeating the request with the same ID is
    /// idempotent.
    pub id: Uuid,
}

/// A deleted instance in the recycle bin, from which it can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DeletedInstance {
    /// Instance ID.
    pub id: Uuid,
    /// Instance spec at the time of deletion.
    pub spec: InstanceSpec,
    /// When the instance was deleted.
    pub deleted_at: Timestamp,
    /// When the instance will be removed permanently.
    pub kept_until: Timestamp,
    /// Disk space used by the instance. It is not free until the instance is purged.
    pub occupied_mib: Mib,
    /// Whether the instance was set to run when it was deleted. A restored instance is always stopped.
    #[serde(default)]
    pub wanted_running: bool,
}

/// Body of `POST /v1/deleted-instances/{id}/restore`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct RestoreInstance {
    /// New instance name. Defaults to the original name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub name: Option<String>,
}
