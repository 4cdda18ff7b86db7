//! The instance record: an instance's spec, its desired state ([`InstanceIntent`]), its last launch, its
//! observed state and its snapshots.
//!
//! The serializable types here are stored as JSON in the instance database and in manifests, so their
//! serialized names must not change.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use api::{
    Ancestor, ApiError, BootProgress, Checkpoint, DiskSnapshot, DiskSpec, FailoverRecord, Failure,
    FirstBootProgress, Hardware, HardwareConfig, HostLanNetwork, HypervisorChoice, Instance,
    InstanceMigration, InstanceReplication, InstanceSpec, InstanceUsage, LanNetwork, Lineage, Mib,
    MigrationPhase, OwnershipClaim, PortForward, PortForwardSpec, ReplicaLocation, ReplicationConfig,
    RunState, SnapshotPolicy, SnapshotScheduleStatus, StopInstance, Timestamp, VirtualIpPort,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::mirror::{Mirror, MirrorPhase};
use crate::state::mac_address::MacAddress;
use crate::state::port_forwards::{PortForwards, Transport};
use crate::sys::architecture::host_architecture;

/// Desired state of an instance. It changes only on request, or when the guest exits on its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent flags, each stored by name"
)]
pub struct InstanceIntent {
    /// Whether the instance should be running.
    pub wanted_running: bool,
    /// Number of power-ons requested so far. A guest from an earlier run must exit before the current run is
    /// launched.
    pub run: u32,
    /// How to stop a guest that should no longer be running.
    pub stop: StopInstance,
    /// Whether the instance should be deleted. Overrides all other fields.
    pub deleting: bool,
    /// Snapshot to roll the disks back to before the next launch.
    #[serde(rename = "revert_to", default, skip_serializing_if = "Option::is_none")]
    pub rollback_to: Option<Uuid>,
    /// The previous disk specs, while a request to grow or add disks is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disks_before: Option<Vec<DiskSpec>>,
    /// The position in `disks_before` of a disk whose data is yet to be deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_disk: Option<usize>,
    /// The move of a disk to another storage pool, until its leftovers are removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_move: Option<Box<super::DiskMove>>,
    /// Ownership epoch. Every migration, failover and restore increments it.
    #[serde(rename = "moves", default)]
    pub epoch: u32,
    /// Lineage of the instance's data.
    #[serde(default)]
    pub lineage: Lineage,
    /// Replication settings and progress, if replication is enabled.
    #[serde(rename = "copy", default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<ReplicationJob>,
    /// Whether a user has disabled replication, so that the agent does not enable it for disks on shared storage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub declines_replication: bool,
    /// The mirror of synchronous replication. It outlasts the replication job until it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Mirror>,
    /// The outgoing migration, whether active or failed.
    #[serde(rename = "moving", default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationState>,
    /// The host that now owns the instance, because it was started there while this host was considered
    /// failed.
    #[serde(rename = "superseded", default, skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<Uuid>,
    /// Snapshot whose memory the guest resumes from at the next launch.
    #[serde(rename = "remember", default, skip_serializing_if = "Option::is_none")]
    pub resume_from: Option<Uuid>,
    /// Snapshot that holds the memory of the suspended guest, which stays paused until it resumes on this or
    /// another host.
    #[serde(rename = "asleep", default, skip_serializing_if = "Option::is_none")]
    pub suspended_to: Option<Uuid>,
    /// The incoming live migration.
    #[serde(rename = "arrival", default, skip_serializing_if = "Option::is_none")]
    pub incoming_migration: Option<IncomingMigration>,
    /// What to do with the disks once the instance is superseded. `None` if no particular outcome is
    /// required.
    #[serde(rename = "becomes", default, skip_serializing_if = "Option::is_none")]
    pub disk_disposition: Option<Box<DiskDisposition>>,
    /// Whether HA may restart the instance on another host. If so, it may run here only while the cluster
    /// store permits it.
    #[serde(rename = "guarded", default, skip_serializing_if = "std::ops::Not::not")]
    pub ha_protected: bool,
    /// Details of the recovery, if the instance was recovered here after its host failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered: Option<FailoverRecord>,
    /// The last rollback or restore on this host, from which the instance's history learns of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Box<api::Restoration>>,
    /// The ID of the restore that is still filling the disks' layers. It stays with them, also in the recycle bin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Uuid>,
    /// Present if the instance is a copy in a rehearsal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Box<super::RehearsalRecord>>,
    /// Whether fixed host ports may be replaced if they are in use. Set when this run replaces a failed one,
    /// where starting matters more than keeping the port numbers.
    #[serde(rename = "stands_in", default, skip_serializing_if = "std::ops::Not::not")]
    pub may_reassign_ports: bool,
    /// The original requests of the port forwards that were reassigned.
    #[serde(rename = "ports_given_up", default, skip_serializing_if = "Vec::is_empty")]
    pub reassigned_ports: Vec<PortForwardSpec>,
    /// The same for UDP.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reassigned_udp_ports: Vec<PortForwardSpec>,
    /// For an orphaned instance, the name of the instance that owned these disks before it was restarted from
    /// a replica or backup.
    #[serde(rename = "left_of", default, skip_serializing_if = "Option::is_none")]
    pub orphan_of: Option<String>,
    /// Whether the instance was meant to be running when it was deleted.
    #[serde(rename = "ran", default, skip_serializing_if = "std::ops::Not::not")]
    pub was_running: bool,
    /// Id of the replacement, if this instance is being deleted by a reinstall.
    #[serde(rename = "reset_to", default, skip_serializing_if = "Option::is_none")]
    pub reinstalled_as: Option<Uuid>,
    /// The original instance, if this one was created by a reinstall.
    #[serde(rename = "reset_of", default, skip_serializing_if = "Option::is_none")]
    pub reinstalled_from: Option<ReinstallOrigin>,
    /// The snapshot schedule, if the instance has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_job: Option<Box<SnapshotJob>>,
    /// The Compose project, if the instance is an app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<Box<super::AppRecord>>,
    /// Hardware that replaces the spec's once the running guest has exited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_hardware: Option<Box<HardwareConfig>>,
    /// Whether this run keeps the present hardware despite pending changes, because it continues a run from
    /// another host. Only that hardware was admitted, and nobody may be present to fix a change that fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub defers_hardware: bool,
}

/// Snapshot schedule of one instance, and its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotJob {
    pub policy: SnapshotPolicy,
    /// When the next run is due. However long ago that was, it leads to one run.
    pub next_run_at: Timestamp,
    /// The snapshot of the run in progress.
    #[serde(default)]
    pub pending: Option<Uuid>,
    /// Error of the last run, if it failed.
    #[serde(default)]
    pub error: Option<ApiError>,
}

impl SnapshotJob {
    fn to_api(&self) -> SnapshotScheduleStatus {
        SnapshotScheduleStatus {
            policy: self.policy.clone(),
            next_run_at: self.next_run_at,
            error: self.error.clone(),
        }
    }
}

/// The instance that a reinstall replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReinstallOrigin {
    pub id: Uuid,
    /// The original's address on the pool's network.
    pub address: Option<Ipv4Addr>,
}

/// Destination-side state of a live migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncomingMigration {
    /// The source host.
    #[serde(rename = "from")]
    pub source: Uuid,
    /// Whether this host has taken ownership, so that the guest only needs to be resumed.
    #[serde(rename = "is_taken")]
    pub is_committed: bool,
}

/// What happens to the disks of a superseded instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskDisposition {
    /// They become a stopped orphaned instance with this id, alongside the replacement.
    #[serde(rename = "beside")]
    KeepAsOrphan(Uuid),
    /// They return to their original instance, whose manifest this is.
    #[serde(rename = "as_before")]
    RestoreOriginal(Value),
}

/// Replication settings and progress of one instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationJob {
    /// The requested settings, including the replica's host.
    #[serde(rename = "keep")]
    pub settings: ReplicationConfig,
    /// Point in time that the replica reflects. `None` until the first replication completes.
    #[serde(default)]
    pub taken_at: Option<Timestamp>,
    /// Whether another replication has been requested since then.
    #[serde(default)]
    pub is_due: bool,
    /// Whether the last attempt began and did not succeed, perhaps because the host lost power.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unfinished: bool,
    /// Error of the last attempt, if it failed.
    #[serde(default)]
    pub problem: Option<ApiError>,
    /// The complete replica on the previous replica host, until the new one is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<ReplicaLocation>,
    /// The spec's generation at the last attempt.
    #[serde(default)]
    pub generation: u32,
    /// The instance's power state at the last attempt. Older agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power: Option<PowerState>,
    /// The storage pools that the user has chosen on the replica's host, by disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<Option<String>>,
}

/// Changes with every start, and with every stop once the guest has made its last write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerState {
    run: u32,
    is_stopped: bool,
}

impl PowerState {
    pub fn of(record: &InstanceRecord) -> Self {
        Self {
            run: record.intent.run,
            is_stopped: !record.intent.wanted_running && !record.may_be_running(),
        }
    }
}

impl ReplicationJob {
    /// Creates a job that has not replicated anything yet.
    pub fn new(settings: ReplicationConfig) -> Self {
        Self {
            settings,
            taken_at: None,
            is_due: true,
            is_unfinished: false,
            problem: None,
            previous: None,
            generation: 0,
            power: None,
            storages: Vec::new(),
        }
    }

    /// Returns a job with new settings that keeps the existing complete replica and is due immediately.
    #[must_use]
    pub fn with_settings(&self, settings: ReplicationConfig) -> Self {
        let mut job = Self::new(settings);
        match self.complete_replica() {
            Some(replica) if replica.machine == settings.machine => job.taken_at = Some(replica.taken_at),
            replica => job.previous = replica,
        }

        if settings.machine == self.settings.machine {
            job.storages.clone_from(&self.storages);
        }
        job
    }

    /// Returns the time between checkpoints. A synchronous replica gets them too: they carry snapshots and
    /// firmware state, and limit what a resynchronization has to send.
    pub fn interval_ms(&self) -> i64 {
        let minutes = match self.settings.every_minutes {
            api::REPLICATION_SYNCHRONOUS => api::REPLICATION_MINUTES_DEFAULT,
            minutes => minutes,
        };
        i64::from(minutes) * 60_000
    }

    /// Returns whether `host` has, or is receiving, a replica that is still needed.
    pub fn uses_host(&self, host: Uuid) -> bool {
        self.settings.machine == host || self.previous.is_some_and(|previous| previous.machine == host)
    }

    /// Returns the newest complete replica.
    pub fn complete_replica(&self) -> Option<ReplicaLocation> {
        let host = self.settings.machine;
        let current = self.taken_at.map(|taken_at| ReplicaLocation {
            machine: host,
            taken_at,
        });
        current.or(self.previous)
    }
}

/// Source-side state of a migration. It is persisted before each step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent flags, each stored by name"
)]
pub struct MigrationState {
    /// The destination host.
    #[serde(rename = "to")]
    pub destination: Uuid,
    /// Whether to start the instance on the destination.
    pub start: bool,
    /// The current step.
    pub step: MigrationPhase,
    /// Whether the destination has confirmed ownership, after which the local data is permanently removed.
    #[serde(rename = "is_taken", default)]
    pub is_committed: bool,
    /// Whether this is a live migration.
    #[serde(rename = "is_carried", default)]
    pub is_live: bool,
    /// Why the migration failed or is blocked.
    #[serde(default)]
    pub problem: Option<ApiError>,
    /// Point in time of the destination's complete replica, if it has one yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicated_at: Option<Timestamp>,
    /// Whether HA protects the instance until the handover. This requires a destination that releases the HA
    /// entry itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_ha: bool,
    /// ID of the destination's arrival, if the destination is in another pool. It also names the stored SSH login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrival: Option<Uuid>,
    /// The storage pools that the user has chosen on the destination, by disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<Option<String>>,
    /// Whether the guest may shut down if it cannot migrate while it runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_restart: bool,
}

impl MigrationState {
    /// Creates the state of a migration that has sent nothing yet.
    pub fn new(destination: Uuid, start: bool) -> Self {
        Self {
            destination,
            start,
            step: MigrationPhase::Copying,
            is_committed: false,
            is_live: false,
            problem: None,
            replicated_at: None,
            keeps_ha: false,
            arrival: None,
            storages: Vec::new(),
            allow_restart: false,
        }
    }

    /// Returns whether the migration is in progress and has not failed.
    pub fn is_active(&self) -> bool {
        !matches!(self.step, MigrationPhase::Failed | MigrationPhase::Unknown)
    }
}

impl InstanceIntent {
    /// Returns the intent of a stopped instance that has never been started.
    pub fn stopped() -> Self {
        Self {
            wanted_running: false,
            run: 0,
            stop: StopInstance::graceful(),
            deleting: false,
            rollback_to: None,
            disks_before: None,
            deleted_disk: None,
            disk_move: None,
            epoch: 0,
            lineage: Lineage::default(),
            replication: None,
            declines_replication: false,
            mirror: None,
            migration: None,
            superseded_by: None,
            resume_from: None,
            suspended_to: None,
            incoming_migration: None,
            disk_disposition: None,
            ha_protected: false,
            recovered: None,
            restored: None,
            restore: None,
            rehearsal: None,
            may_reassign_ports: false,
            reassigned_ports: Vec::new(),
            reassigned_udp_ports: Vec::new(),
            orphan_of: None,
            was_running: false,
            reinstalled_as: None,
            reinstalled_from: None,
            snapshot_job: None,
            app: None,
            pending_hardware: None,
            defers_hardware: false,
        }
    }

    /// Requests a new power-on.
    pub fn power_on(&mut self) {
        // A new run is no longer the result of a migration or failover.
        (self.incoming_migration, self.recovered) = (None, None);
        (self.may_reassign_ports, self.defers_hardware) = (false, false);
        self.reassigned_ports.clear();
        self.reassigned_udp_ports.clear();
        self.wanted_running = true;
        self.run = self.run.saturating_add(1);
    }
}

/// The most recent power-on. It is persisted before the hypervisor is spawned, so that a crash in between can
/// be detected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchRecord {
    /// The [`InstanceIntent::run`] that this launch belongs to.
    pub run: u32,
    /// The host's boot id at launch. A guest that is gone after a host reboot has not failed.
    pub boot_id: String,
    #[serde(rename = "engine")]
    pub hypervisor: HypervisorChoice,
    /// The port forwards.
    pub ports: Vec<PortForward>,
    /// The UDP port forwards, with their host ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub udp_ports: Vec<PortForward>,
    /// Address on the pool's network, if one was ever assigned. It stays reserved until the instance is
    /// deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// The matching IPv6 address, if the host had one to assign at launch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
    /// Whether the guest is attached to the pool's network through its own port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_port: bool,
    /// Names the tap devices of the guest's NICs outside the pool network. `None` if it has no such devices,
    /// or if an earlier release launched it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tap_number: Option<u16>,
    /// The named networks of the guest's NICs, as they were at its launch. No change of the pool's settings moves a
    /// running guest to another LAN, or cuts it off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lan_networks: Vec<HostLanNetwork>,
    /// When the vCPUs started running. `None` until then.
    pub started_at: Option<Timestamp>,
    /// Boot progress of the guest.
    pub progress: BootProgress,
    /// Milliseconds from power-on to the login prompt or the guest's readiness notification.
    pub boot_ms: Option<u32>,
    /// The guest's most recent status message.
    #[serde(default)]
    pub guest_status: Option<String>,
    /// What the init of a container has last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Box<api::ContainerStatus>>,
    /// Progress of the first boot, or its outcome in an earlier run. `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_boot: Option<FirstBootProgress>,
    /// The shutdown deadline in milliseconds, if the guest missed it and was powered off. A launch inherits it if the
    /// cut interrupted the same power-on, as a shutdown of the host does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_cut_after_ms: Option<u32>,
    /// Whether the guest is known to have exited. Until then its memory stays allocated.
    pub ended: bool,
}

impl LaunchRecord {
    /// Returns the port forwards of one protocol.
    pub fn forwards(&self, transport: Transport) -> &[PortForward] {
        match transport {
            Transport::Tcp => &self.ports,
            Transport::Udp => &self.udp_ports,
        }
    }

    /// Returns the port forwards of both protocols.
    pub fn port_forwards(&self) -> PortForwards {
        PortForwards {
            tcp: self.ports.clone(),
            udp: self.udp_ports.clone(),
        }
    }

    /// Returns the instance's ports on the pool's virtual IP, which stay reserved while it is stopped.
    pub fn pool_ports(&self, spec: &InstanceSpec) -> Vec<VirtualIpPort> {
        let to_pool_port = |port: &PortForward| {
            let request = spec
                .ports
                .iter()
                .find(|request| request.guest == port.guest && request.open)?;
            Some(VirtualIpPort {
                pool: port.pool?,
                guest: port.guest,
                public: request.public,
            })
        };
        self.ports.iter().filter_map(to_pool_port).collect()
    }
}

/// A disk snapshot, either requested or completed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent flags, each stored by name"
)]
pub struct SnapshotRecord {
    /// The part that the API exposes.
    #[serde(flatten)]
    pub info: DiskSnapshot,
    /// File name of each disk's immutable layer. Empty until the snapshot is taken.
    #[serde(rename = "sealed", default)]
    pub layers: Vec<String>,
    /// Whether the snapshot is deleted and its files still have to be removed.
    #[serde(default)]
    pub deleting: bool,
    /// Whether the snapshot was taken for replication, migration or backup. Users cannot see it or roll back
    /// to it.
    #[serde(rename = "is_for_copy", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
    /// Whether the internal snapshot is for a backup, which also needs the contents of the disks on Ceph.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_backup: bool,
    /// Whether the other host has received the snapshot.
    #[serde(rename = "is_sent", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replicated: bool,
    /// Whether to include the guest's memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub with_memory: bool,
    /// The instance's shape at the time, for a user snapshot with memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shape: Option<HardwareShape>,
    /// The CPU that saved the memory, once that has migrated. The host on which it arrives sets
    /// [`DiskSnapshot::memory_is_unfit`] from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_origin: Option<MemoryOrigin>,
    /// The name and the binding of the container image that wrote the disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_image: Option<(String, serde_json::Value)>,
    /// The container's writable layer on the disks. Older agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_layer: Option<String>,
    /// For a scheduled or safety snapshot, identifies the guest's last launch before it by its start time, which is the Unix
    /// epoch if there was none. Older agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_launch: Option<Timestamp>,
}

/// The CPU on which a guest's memory was saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryOrigin {
    /// Product name of the host's CPU, or `None` if the guest was emulated.
    pub host_cpu: Option<String>,
    /// The guest's QEMU CPU model, or `None` for a microVM.
    pub guest_cpu: Option<String>,
}

/// The hardware that a guest detects at boot and relies on afterwards. Saved memory can only be resumed on
/// the same shape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardwareShape {
    vcpus: u32,
    memory_mib: Mib,
    /// The LAN of each network interface, or `None` for the pool's network.
    #[serde(rename = "cards")]
    nics: Vec<Option<LanNetwork>>,
    /// The hardware section, without what can change while the guest runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hardware: Option<Box<Hardware>>,
}

impl HardwareShape {
    fn fits(&self, spec: &InstanceSpec) -> bool {
        let mut current = Self::from_spec(spec);
        if spec.hardware().hotplug.is_some() {
            // The resumed guest plugs the memory that was added since.
            current.memory_mib = current.memory_mib.min(self.memory_mib);
        }
        *self == current
    }

    /// Extracts the shape from a spec.
    pub fn from_spec(spec: &InstanceSpec) -> Self {
        let mut hardware = spec.hardware().clone();
        for drive in hardware.cd_drives.iter_mut().flatten() {
            drive.image = None;
        }
        for nic in &mut hardware.nics {
            nic.disconnected = false;
        }
        // Only the presence of a guarantee changes the balloon device.
        hardware.guaranteed_memory_mib = hardware.guaranteed_memory_mib.and(Some(Mib::ZERO));
        hardware.share_pages = None;
        hardware.normalize();
        Self {
            hardware: Some(Box::new(hardware)).filter(|hardware| !hardware.is_default()),
            vcpus: spec.vcpus,
            memory_mib: spec.memory_mib,
            nics: spec.networks.iter().map(|network| network.lan.clone()).collect(),
        }
    }
}

impl SnapshotRecord {
    /// Creates a request for a user snapshot of the disks.
    pub fn requested(id: Uuid, name: String, taken_at: Timestamp) -> Self {
        Self {
            info: DiskSnapshot {
                id,
                name,
                taken_at,
                consistency: None,
                failure: None,
                without_identity: false,
                memory_mib: None,
                memory_is_unfit: false,
                added_disks: Vec::new(),
                scheduled: false,
                safety: false,
            },
            layers: Vec::new(),
            deleting: false,
            is_internal: false,
            is_for_backup: false,
            is_replicated: false,
            with_memory: false,
            shape: None,
            memory_origin: None,
            container_image: None,
            container_layer: None,
            after_launch: None,
        }
    }

    /// Creates a request for an internal snapshot, for replication, migration or backup.
    pub fn for_checkpoint(id: Uuid, taken_at: Timestamp) -> Self {
        Self {
            is_internal: true,
            ..Self::requested(id, String::new(), taken_at)
        }
    }

    /// Returns whether this is a completed user snapshot that can be rolled back to.
    pub fn is_user_snapshot(&self) -> bool {
        !self.is_internal && !self.deleting && !self.layers.is_empty()
    }

    /// Returns whether the snapshot has guest memory that can be resumed on this host under `spec`.
    pub fn can_resume_with(&self, spec: &InstanceSpec) -> bool {
        let suits_host = self.info.memory_mib.is_some() && !self.info.memory_is_unfit;
        suits_host && self.shape.as_ref().is_none_or(|saved| saved.fits(spec))
    }

    /// Returns the indexes of the disks in `spec` that are newer than the snapshot.
    fn added_disks(&self, spec: &InstanceSpec) -> Vec<usize> {
        if self.layers.is_empty() {
            return Vec::new();
        }

        let added = self.layers.len()..spec.disks.len();
        added.filter(|index| !spec.is_disk_placeholder(*index)).collect()
    }

    /// Returns whether the snapshot still has to be taken.
    pub fn is_pending(&self) -> bool {
        // A snapshot of a diskless instance has no layers.
        let is_taken = !self.layers.is_empty() || self.info.consistency.is_some();
        !is_taken && self.info.failure.is_none() && !self.deleting
    }
}

/// Last observed state of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceStatus {
    pub state: RunState,
    /// Why the instance failed or was paused automatically. Set in state `failed`, and in state `paused` if
    /// the disk is full.
    pub failure: Option<Failure>,
}

/// Features that the hypervisor supports for a running guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GuestCapabilities {
    /// Whether the guest has a graphical display.
    pub has_screen: bool,
    /// Whether a disk can be attached while the guest runs.
    pub can_hotplug_disks: bool,
}

/// Volatile state of an instance, which is not persisted.
#[derive(Debug, Clone, PartialEq, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent flags, each set by a different component"
)]
pub struct RuntimeState {
    /// PID of the hypervisor process.
    pub pid: Option<u32>,
    /// The latest usage sample.
    pub usage: Option<InstanceUsage>,
    pub capabilities: GuestCapabilities,
    /// Why the hypervisor cannot migrate the guest live.
    pub migration_blocker: Option<api::MigrationBlocker>,
    /// Whether the hypervisor's control socket is gone, which rules out a graceful shutdown.
    pub is_unreachable: bool,
    /// Whether the instance should be running but has not been admitted yet. It is allocated nothing in the
    /// meantime.
    pub awaits_admission: bool,
    /// Progress of copying the image's disk, while that is under way.
    pub copied_percent: Option<u8>,
    /// The guest's last observed address on the host's LAN.
    pub lan_address: Option<Ipv4Addr>,
    /// Progress of sending the disks to another host, while that is under way.
    pub sent_percent: Option<u8>,
    pub mirror_phase: MirrorPhase,
    /// Whether it has been confirmed, since the host booted, that no other host owns the instance.
    pub is_ownership_confirmed: bool,
    /// Why ownership has not been confirmed yet.
    pub start_blocker: Option<Box<ApiError>>,
    /// The host that HA would restart the instance on, according to the cluster store.
    pub ha_replica_host: Option<Uuid>,
    /// Whether the cluster store lists the instance as HA-protected.
    pub is_ha_registered: bool,
    /// Whether the instance has been taken out of its service and is about to be removed.
    pub is_leaving_service: bool,
    /// What was wrong with the instance's app when it was last watched.
    pub app_faults: Vec<api::AppFault>,
    /// The state of the restore in the intent.
    pub restore: Option<Box<super::RestoreState>>,
}

/// The Unix user who made a request, as resolved at that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnixUser {
    pub uid: u32,
    /// `None` if the host cannot resolve the user id.
    pub name: Option<String>,
}

/// Complete state of one instance.
#[derive(Debug, Clone, PartialEq)]
pub struct InstanceRecord {
    /// Chosen by the client; normally a UUIDv7.
    pub id: Uuid,
    /// Version of the spec, starting at 1.
    pub generation: u32,
    /// Desired configuration.
    pub spec: InstanceSpec,
    /// Desired state.
    pub intent: InstanceIntent,
    /// The most recent power-on. `None` before the first.
    pub launch: Option<LaunchRecord>,
    /// Last observed state.
    pub status: InstanceStatus,
    pub created_at: Timestamp,
    /// `None` for an instance that predates this field.
    pub created_by: Option<UnixUser>,
    /// MAC addresses of the network interfaces, in order.
    pub macs: Vec<MacAddress>,
    /// The virtual hardware that the guest has been given, keyed by the hypervisor's API name. Each
    /// hypervisor defines its own format.
    pub hardware: BTreeMap<String, Value>,
    /// Oldest first.
    pub snapshots: Vec<SnapshotRecord>,
    /// Not persisted.
    pub runtime: RuntimeState,
}

impl InstanceRecord {
    /// Returns whether a guest was launched and is not yet known to have exited.
    pub fn may_be_running(&self) -> bool {
        self.launch.as_ref().is_some_and(|launch| !launch.ended)
    }

    /// Returns the spec with its pending hardware changes, if there are any.
    pub fn pending_spec(&self) -> Option<InstanceSpec> {
        let config = self.intent.pending_hardware.as_deref()?;
        Some(self.spec.with_hardware_config(config.clone()))
    }

    /// Returns the address on the pool's network. Until its first start, a reinstalled instance has the
    /// original's address.
    pub fn address(&self) -> Option<Ipv4Addr> {
        match &self.launch {
            Some(launch) => launch.address,
            None => self.intent.reinstalled_from?.address,
        }
    }

    /// Lets the host assign a port to the forward that requested `port`, which is in use.
    pub fn release_fixed_port(&mut self, transport: Transport, port: u16) {
        let (requests, reassigned) = match transport {
            Transport::Tcp => (self.spec.ports.as_mut_slice(), &mut self.intent.reassigned_ports),
            Transport::Udp => (
                self.spec.udp_ports.as_deref_mut().unwrap_or_default(),
                &mut self.intent.reassigned_udp_ports,
            ),
        };
        if let Some(request) = requests.iter_mut().find(|request| request.host == Some(port)) {
            reassigned.push(*request);
            request.host = None;
            self.generation = self.generation.saturating_add(1);
        }
    }

    /// Returns the memory that the host lends to the running guest, if it has a guarantee.
    pub fn loan(&self) -> Option<api::MemoryLoan> {
        self.runtime.usage.as_ref()?.loan
    }

    /// Returns the memory allocated to the instance: its guarantee while the instance is admitted to run or its
    /// guest may be running, otherwise none.
    ///
    /// An instance that was shut down for a migration keeps its allocation until the destination commits,
    /// because it may have to restart here.
    pub fn memory_allocated(&self) -> Mib {
        let may_restart_here = self.active_migration().is_some_and(|migration| {
            migration.start && !migration.is_committed && !self.runtime.awaits_admission
        });
        if (self.intent.wanted_running && !self.runtime.awaits_admission)
            || may_restart_here
            || self.may_be_running()
        {
            self.spec.reserved_memory(self.loan())
        } else {
            Mib::ZERO
        }
    }

    /// Returns whether the other hosts must be consulted before a start: a replica or backup exists, and the
    /// instance may have been recovered from it while this host was down.
    pub fn needs_ownership_check(&self, boot_id: &str) -> bool {
        let has_left_host = self.intent.lineage.sequence > 0 || self.failover_replica().is_some();
        let has_run_this_boot = self
            .launch
            .as_ref()
            .is_some_and(|launch| launch.boot_id == boot_id);
        has_left_host && !has_run_this_boot && !self.runtime.is_ownership_confirmed
    }

    /// Returns the ownership claim of `host`, the host that stores this record.
    pub fn claim(&self, host: Uuid) -> OwnershipClaim {
        OwnershipClaim {
            instance: self.id,
            created_at: self.created_at,
            epoch: self.intent.epoch,
            host,
        }
    }

    /// Returns the current term as a complete ancestor, containing all its writes, for the term that starts
    /// at `now`.
    pub fn complete_term(&self, now: Timestamp) -> Ancestor {
        Ancestor {
            checkpoint: Checkpoint {
                term: self.intent.lineage.term,
                sequence: self.intent.lineage.sequence,
                taken_at: now,
            },
            is_complete: true,
        }
    }

    /// Returns the newest complete replica. During a migration, that is the one on the destination, unless
    /// a mirror is still running.
    pub fn failover_replica(&self) -> Option<ReplicaLocation> {
        let migration = self.active_migration().filter(|_| self.intent.mirror.is_none());
        let on_destination = migration.and_then(|migration| {
            Some(ReplicaLocation {
                machine: migration.destination,
                taken_at: migration.replicated_at?,
            })
        });
        on_destination.or_else(|| self.intent.replication.as_ref()?.complete_replica())
    }

    /// Returns whether the instance belongs to this host and is meant to stay in existence.
    pub fn is_resident(&self) -> bool {
        !self.intent.deleting && self.intent.superseded_by.is_none() && !self.is_incoming()
    }

    /// Returns whether the instance has data that is meant to outlive its host.
    pub fn has_own_data(&self) -> bool {
        let is_copy = self.intent.orphan_of.is_some() || self.intent.rehearsal.is_some();
        let is_disposable = self.spec.placement.is_stateless_member() || api::is_throwaway(self.id);
        !self.spec.disks.is_empty() && !is_copy && !is_disposable
    }

    /// Returns whether a migration has handed the instance over to another host of this pool.
    pub fn has_migrated(&self) -> bool {
        self.active_migration()
            .is_some_and(|migration| migration.is_committed && migration.arrival.is_none())
    }

    /// Returns whether the instance counts as an active member of its service, if it has one.
    pub fn is_serving(&self) -> bool {
        self.intent.wanted_running && self.is_resident() && !self.runtime.is_leaving_service
    }

    /// Returns the number of snapshots that count toward the limit, which includes those being deleted.
    pub fn user_snapshot_count(&self) -> usize {
        let visible = self.snapshots.iter().filter(|snapshot| !snapshot.is_internal);
        let safety = visible.clone().filter(|snapshot| snapshot.info.safety).count();
        visible.count() - safety.min(api::SAFETY_SNAPSHOTS_RESERVED)
    }

    /// Identifies the guest's last launch by its start time, which is the Unix epoch if there was none.
    pub fn last_launch_time(&self) -> Timestamp {
        let started_at = self.launch.as_ref().and_then(|launch| launch.started_at);
        started_at.unwrap_or_default()
    }

    /// Returns the outgoing migration, if one is in progress.
    pub fn active_migration(&self) -> Option<&MigrationState> {
        let migration = self.intent.migration.as_ref();
        migration.filter(|migration| migration.is_active())
    }

    /// Returns whether this is an incoming live migration that the source host still owns. Such an instance
    /// is hidden from the API.
    pub fn is_incoming(&self) -> bool {
        self.intent
            .incoming_migration
            .is_some_and(|incoming| !incoming.is_committed)
    }

    /// Returns whether the destination may already own the instance, so that a request on this host would
    /// come too late.
    pub fn is_in_handover(&self) -> bool {
        self.active_migration()
            .is_some_and(|migration| migration.step == MigrationPhase::HandingOver)
    }

    /// Returns whether the final disk transfer of a migration has begun, so that later changes would not
    /// reach the destination.
    pub fn is_in_cutover(&self) -> bool {
        let migration = self.active_migration();
        let is_final_step = |step| {
            matches!(
                step,
                MigrationPhase::Carrying | MigrationPhase::Stopping | MigrationPhase::HandingOver
            )
        };
        migration.is_some_and(|migration| is_final_step(migration.step))
    }

    /// Returns the API views of the instance's migration and replication.
    fn transfer_status(&self) -> (Option<Box<InstanceMigration>>, Option<Box<InstanceReplication>>) {
        let percent = self.runtime.sent_percent;
        let migration = self.intent.migration.as_ref().map(|migration| InstanceMigration {
            machine: migration.destination,
            step: migration.step,
            percent: percent.filter(|_| migration.step != MigrationPhase::Failed),
            problem: migration.problem.clone(),
            leaves_pool: migration.arrival.is_some(),
        });
        let replication = self
            .intent
            .replication
            .as_ref()
            .map(|replication| InstanceReplication {
                storages: replication.storages.clone(),
                machine: replication.settings.machine,
                every_minutes: replication.settings.every_minutes,
                sync: self.sync_state(),
                failover: replication.settings.failover,
                is_guarded: self.intent.ha_protected && self.runtime.is_ha_registered,
                taken_at: replication.taken_at,
                percent: percent.filter(|_| self.active_migration().is_none()),
                problem: replication.problem.clone(),
                previous: replication.previous,
            });
        (migration.map(Box::new), replication.map(Box::new))
    }

    /// Returns a member of the virtual hardware that QEMU pinned at the last start.
    pub(super) fn pinned_qemu_setting(&self, name: &str) -> Option<String> {
        Some(self.hardware.get("qemu")?.get(name)?.as_str()?.to_owned())
    }

    /// Splits the pinned CPU model into its name and the added features.
    fn pinned_cpu_parts(&self) -> Vec<String> {
        let model = self.pinned_cpu_model();
        (model.iter().flat_map(|model| model.split(',')).map(str::to_owned)).collect()
    }

    /// Returns whether the guest last ran under KVM on a default CPU model without added features, and no update is due.
    fn has_outdated_cpu(&self) -> bool {
        let pinned = self.hardware.get("qemu");
        let revision = pinned.and_then(|pinned| pinned.get("revision")?.as_u64());
        self.pinned_qemu_setting("cpu").as_deref() == Some("host")
            && self.pinned_cpu_parts().len() == 1
            && self.spec.hardware().cpu_model.is_none()
            && self.spec.hardware().revision.map(u64::from) <= revision
    }

    /// Returns the CPU model that QEMU pinned at the last start, with any added features after commas.
    pub fn pinned_cpu_model(&self) -> Option<String> {
        (self.pinned_qemu_setting("cpu_model")).or_else(|| self.pinned_qemu_setting("cpu"))
    }

    /// Returns what is wrong with the instance's app. A guest that is not running has no such faults.
    pub fn app_faults(&self) -> &[api::AppFault] {
        match self.status.state {
            RunState::Running => &self.runtime.app_faults,
            _ => &[],
        }
    }

    /// Returns whether the guest has missed its shutdown deadline, and is still on.
    pub fn is_shutdown_overdue(&self) -> bool {
        (self.status.failure.as_ref()).is_some_and(|failure| failure.code == api::ErrorCode::ShutdownTimedOut)
    }

    /// Forgets a missed shutdown deadline. A guest that should stop is then asked again, with a new deadline.
    pub fn clear_overdue_shutdown(&mut self) {
        if self.is_shutdown_overdue() {
            self.status.failure = None;
        }
    }

    /// Converts the record to its API representation.
    pub fn to_api(&self) -> Instance {
        let running = matches!(
            self.status.state,
            RunState::Running | RunState::Paused | RunState::Stopping
        );
        let on_network = self.launch.as_ref().filter(|launch| launch.has_port);
        let launch = self.launch.as_ref().filter(|_| running);
        let (migration, replication) = self.transfer_status();
        Instance {
            id: self.id,
            generation: self.generation,
            spec: self.spec.clone(),
            wanted_running: self.intent.wanted_running,
            state: self.status.state,
            progress: launch.map(|launch| launch.progress),
            failure: self.status.failure.clone(),
            engine: self.launch.as_ref().map(|launch| launch.hypervisor.clone()),
            ports: launch.map(|launch| launch.ports.clone()).unwrap_or_default(),
            udp_ports: launch.map(|launch| launch.udp_ports.clone()).unwrap_or_default(),
            address: on_network.and_then(|launch| launch.address),
            ipv6: on_network.and_then(|launch| launch.ipv6),
            lan_address: self.runtime.lan_address.filter(|_| running),
            usage: self.runtime.usage.clone().filter(|_| running),
            copied_percent: (self.runtime.copied_percent).filter(|_| self.status.state == RunState::Creating),
            image_digest: (self.hardware.get(super::IMAGE_BINDING_KEY))
                .and_then(|image| Some(image["digest"].as_str()?.to_owned())),
            created_at: self.created_at,
            started_at: launch.and_then(|launch| launch.started_at),
            boot_ms: launch.and_then(|launch| launch.boot_ms),
            has_screen: running && self.runtime.capabilities.has_screen,
            takes_disks: running && self.runtime.capabilities.can_hotplug_disks,
            migration_blocker: self.runtime.migration_blocker.filter(|_| running),
            guest_status: launch.and_then(|launch| launch.guest_status.clone()),
            first_boot: launch.and_then(|launch| launch.first_boot.clone()),
            power_cut_after_ms: (self.launch.as_ref()).and_then(|launch| launch.power_cut_after_ms),
            moves: self.intent.epoch,
            copy: replication,
            moving: migration,
            recovered: self.intent.recovered,
            restored: self.intent.restored.clone(),
            restoring: self.restore_status().map(Box::new),
            rehearsal: (self.intent.rehearsal.as_ref()).map(|rehearsal| Box::new(rehearsal.copy.clone())),
            ports_given_up: self.intent.reassigned_ports.clone(),
            left_of: self.intent.orphan_of.clone(),
            reset_to: self.intent.reinstalled_as,
            architecture: host_architecture(),
            reset_of: self.intent.reinstalled_from.map(|origin| origin.id),
            container: self.container_status().map(Box::new),
            app: self
                .intent
                .app
                .as_ref()
                .map(|app| Box::new(app.to_api(self.app_faults()))),
            snapshot_schedule: (self.intent.snapshot_job.as_ref()).map(|job| Box::new(job.to_api())),
            pending_hardware: self.intent.pending_hardware.clone(),
            macs: (self.guest_macs().iter().take(self.spec.networks.len()))
                .map(MacAddress::to_string)
                .collect(),
            disk_move: (self.active_disk_move()).map(|disk_move| Box::new(disk_move.to_api())),
            machine_type: self.pinned_qemu_setting("machine"),
            cpu_model: self.pinned_cpu_parts().into_iter().next(),
            cpu_features: self.pinned_cpu_parts().into_iter().skip(1).collect(),
            has_outdated_cpu: self.has_outdated_cpu(),
            vm_generation_id: self.launched_vm_generation_id(),
            snapshots: (self.snapshots.iter())
                .filter(|snapshot| !snapshot.deleting && !snapshot.is_internal)
                .map(|snapshot| DiskSnapshot {
                    memory_is_unfit: snapshot.info.memory_mib.is_some()
                        && !snapshot.can_resume_with(&self.spec),
                    added_disks: snapshot.added_disks(&self.spec),
                    ..snapshot.info.clone()
                })
                .collect(),
        }
    }
}
