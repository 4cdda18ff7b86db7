//! Properties, capabilities, resource usage and power control of a host.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::forward_compat::values_or_unknown;
use super::{
    Architecture, ClusterNetworkStatus, HaStatus, HardwareSupport, Health, HypervisorKind, IngressStatus,
    Mib, Overcommit, PoolMembership, ServiceState, Storage, ThinProvisioning, Timestamp, VirtualIpStatus,
};

/// How instances on a host are connected to the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// User-mode networking: outbound traffic is unrestricted; inbound traffic needs a port forward on the
    /// loopback interface.
    User,
    /// The pool network: each instance has its own address, reachable from its host and from the other
    /// instances of its group.
    Pool,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A firewall program of the host, to which the agent can add rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum HostFirewall {
    /// The default firewall of Ubuntu.
    Ufw,
    /// The default firewall of Fedora, RHEL and openSUSE.
    Firewalld,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Availability of hardware virtualization.
///
/// Access to `/dev/kvm` is not enough: guests are emulated unless the CPU has the `vmx` or `svm` flag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HardwareVirtualization {
    /// Whether guests can use hardware virtualization.
    pub available: bool,
    /// What was detected, or what is missing and how to fix it.
    pub reason: String,
}

/// Result of a `millpondctl doctor` check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum CapabilityState {
    /// The capability is available.
    Ok,
    /// The capability is missing; the host works with reduced functionality.
    Limited,
    /// The capability is missing, and instances cannot run.
    Missing,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A host capability that `millpondctl doctor` checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum CapabilityName {
    /// The QEMU hypervisor.
    Qemu,
    /// Hardware virtualization.
    HardwareVirtualization,
    /// The microVM hypervisor.
    Microvm,
    /// The directory for persistent state.
    StateFolder,
    /// The runtime directory for the guests' sockets.
    RuntimeFolder,
    /// The Tiny Linux image, which is built on the host.
    TinyLinux,
    /// Instance networking.
    Network,
    /// Enforcement of the guests' resource limits.
    Limits,
    /// SSH access for the desktop app.
    Ssh,
    /// The Unix group whose members may manage the host.
    Group,
    /// The user account that hypervisor processes run as.
    GuestUser,
    /// Lingering, which keeps a user's guests running after the user logs out.
    Linger,
    /// Whether another agent manages the same host.
    OtherAgent,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The result of checking one host capability.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Capability {
    /// The capability that was checked.
    pub name: CapabilityName,
    /// Result of the check.
    pub state: CapabilityState,
    /// Human-readable description of the result.
    pub finding: String,
    /// How to fix the problem. Absent if no action is needed.
    pub remedy: Option<String>,
}

/// Properties of a host. Changes are published within seconds as a `host_changed` event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = HostFacts)]
#[expect(clippy::struct_excessive_bools, reason = "independent members of the API")]
pub struct HostInfo {
    /// Stable host ID, generated when the agent first starts.
    pub id: Uuid,
    /// Host name.
    pub hostname: String,
    /// Operating system, such as `Debian GNU/Linux 12 (bookworm)`.
    pub os: String,
    /// Kernel release, such as `6.1.0-28-amd64`.
    pub kernel: String,
    /// CPU architecture, such as `x86_64`.
    pub arch: String,
    /// CPU brand string. Empty if the CPU has none.
    pub cpu_model: String,
    /// Number of hardware threads.
    pub threads: u32,
    /// Memory usable by guests and other processes. Excludes reserved huge pages and is capped by the limit
    /// of the agent's container, if any.
    pub memory_total_mib: Mib,
    /// Memory allocatable to instances: the total minus the host's reserve.
    pub memory_offered_mib: Mib,
    /// The limit that was set on `memory_offered_mib`, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub memory_limit_mib: Option<Mib>,
    /// Hypervisor overhead charged to the allocatable memory for each instance. 0 if the host's reserve is
    /// large enough to cover it.
    #[serde(default)]
    pub instance_overhead_mib: Mib,
    /// Availability of hardware virtualization.
    pub hardware_virtualization: HardwareVirtualization,
    /// Hypervisors available on this host.
    #[serde(deserialize_with = "values_or_unknown")]
    pub engines: Vec<HypervisorKind>,
    /// How instances are connected to the network.
    pub network: NetworkMode,
    /// The firewall that blocks pool networking, if `POST /v1/host/allow-guest-traffic` can change that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub blocking_firewall: Option<HostFirewall>,
    /// Whether the agent runs as root.
    pub privileged: bool,
    /// Whether the host is a laptop or similar device, which may be taken away.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub portable: bool,
    /// Whether the host is draining, and so accepts no new instances. Absent if the agent does not support
    /// draining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draining: Option<bool>,
    /// The host's pool membership.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pool: Option<PoolMembership>,
    /// Status of the cluster network. Absent if the host has not joined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub links: Option<ClusterNetworkStatus>,
    /// HA status. Absent if HA is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failover: Option<HaStatus>,
    /// The pool's services, as seen by this host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ServiceState>>", optional)]
    #[schema(required = false)]
    pub services: Vec<ServiceState>,
    /// Ingress gateway status. Absent if the host is not a gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub door: Option<IngressStatus>,
    /// Status of the pool's virtual IP on this host. Absent if the pool has none, or the host is on another
    /// network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub pool_address: Option<VirtualIpStatus>,
    /// Health of the host. Absent shortly after startup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub health: Option<Health>,
    /// The host's own IP addresses on its networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false, value_type = Vec<String>)]
    pub addresses: Vec<IpAddr>,
    /// MAC addresses for Wake-on-LAN. Empty if the host cannot be woken.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub wakes_on: Vec<String>,
    /// The virtual hardware that the host can provide. Absent if the agent does not support a spec's
    /// `hardware` section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub hardware: Option<Box<HardwareSupport>>,
    /// Whether the agent supports a spec's `firewall` and `udp_ports`, and the rules of groups. Enforcing rules
    /// also requires pool networking.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub supports_firewall: bool,
    /// Whether the host can pull and run container images.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub supports_containers: bool,
    /// Whether the host is a witness: a member of the pool that runs no instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub witness: bool,
    /// Page sharing and thin provisioning. Absent if the agent supports neither these nor elastic instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub overcommit: Option<Overcommit>,
    /// Results of all `millpondctl doctor` checks.
    pub capabilities: Vec<Capability>,
    /// Agent version, such as `0.1.0`.
    pub agent_version: String,
    /// API version; see [`API_VERSION`](super::API_VERSION).
    pub api_version: String,
    /// Which members of an instance the agent knows. Absent if the agent is no longer supported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub api_revision: Option<super::ApiRevision>,
}

impl HostInfo {
    /// Returns the failed check of a host that is configured for pool networking but cannot set it up.
    pub fn network_blocker(&self) -> Option<&Capability> {
        self.capabilities.iter().find(|capability| {
            capability.name == CapabilityName::Network && capability.state == CapabilityState::Missing
        })
    }

    /// Returns the CPU architecture of the host and its instances.
    pub fn architecture(&self) -> Architecture {
        Architecture::from_name(&self.arch)
    }

    /// Returns whether the host could ever run an instance of this architecture and size, as the host of its replica must.
    pub fn could_run(&self, architecture: Architecture, memory: Mib) -> bool {
        self.architecture() == architecture && self.memory_offered_mib >= memory
    }

    /// Returns whether the host's pool has fast failover enabled.
    pub fn has_fast_failover(&self) -> bool {
        self.pool
            .as_ref()
            .and_then(|pool| pool.upkeep.as_ref())
            .is_some_and(|settings| settings.fast_failover)
    }

    /// Returns the settings of a storage pool, if it is thin-provisioned.
    pub fn thin_provisioning(&self, storage: &str) -> Option<ThinProvisioning> {
        self.overcommit.as_ref()?.thin.get(storage).copied()
    }
}

/// Body of `PATCH /v1/host`. Absent fields are left unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = ChangeHost)]
pub struct UpdateHost {
    /// Whether the host refuses new instances. Existing instances keep running and can still be started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draining: Option<bool>,
    /// Whether the replicas that the host stores move to other hosts while it is draining. Ends with the drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_replicas: Option<bool>,
}

/// Body of `PUT /v1/memory-limit`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetMemoryLimit {
    /// The most memory that the host allocates to instances. `null` removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub limit_mib: Option<Mib>,
}

/// A power action on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    /// Power off.
    Off,
    /// Reboot.
    Restart,
    /// Suspend, together with all running instances.
    Sleep,
}

/// Body of `POST /v1/host/power`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SwitchHost)]
pub struct SetHostPower {
    /// The action to perform.
    pub action: PowerAction,
}

/// Resource usage of a host, sampled every two seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostUsage {
    /// Time of the sample, by the host's clock.
    pub sampled_at: Timestamp,
    /// CPU utilization across all threads, from 0 to 100.
    pub cpu_percent: f64,
    /// Memory used by all processes on the host.
    pub memory_used_mib: Mib,
    /// Memory allocated to running and starting instances.
    pub memory_promised_mib: Mib,
    /// Memory that can be allocated to one more instance, after deducting the hypervisor overhead of all
    /// instances including that one.
    pub memory_free_mib: Mib,
    /// Memory that page sharing saves. Absent if that is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub memory_shared_mib: Option<Mib>,
    /// Size of the file system that holds the instances' disks.
    pub disk_total_mib: Mib,
    /// Disk space allocated to instances.
    pub disk_promised_mib: Mib,
    /// Disk space that can still be allocated.
    pub disk_free_mib: Mib,
    /// Actual free space on that file system, which snapshots and images also consume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub disk_available_mib: Option<Mib>,
    /// Additional storage pools. The `disk_*` fields cover only the default storage pool.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Storage>>", optional)]
    #[schema(required = false)]
    pub storages: Vec<Storage>,
    /// Host uptime, in seconds.
    pub uptime_s: u32,
}
