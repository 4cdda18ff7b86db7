//! Backward compatibility with contract 1.0, used by clients and agents that send no `Millpond-Api` header.
//!
//! The fields and values of 1.0 are frozen here, so that the current types can grow. A response is stripped
//! of newer fields, and newer enum values are mapped to their closest 1.0 equivalent. A request that 1.0
//! cannot express is rejected before it is sent, with an error that names the feature.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{
    ApiError, AuditPage, BackupInfo, BackupJobSet, BackupRun, BackupStatus, BootProgress, CapabilityName,
    CapabilityState, CatalogueImage, ClusterConfig, ConsoleLogin, CreateInstance, CreatedToken,
    DeletedInstance, ErrorCode, EventBody, HostInfo, HostSnapshot, HostUsage, HostedRepository,
    HypervisorKind, Image, ImageDownload, ImageState, IngressStatus, Instance, InstancePresence, LogLine,
    MigrationReadiness, MissingFiles, NetworkMode, NotificationTarget, PeerAnnouncement, PlanExecution,
    PoolToken, RecoveryKey, RestoreAllResponse, RunState, Service, StackPlan, Storage, StoredReplica,
};

/// A response type that can be sent to contract 1.0 clients.
pub trait Contract1Response {
    /// Rewrites the serialized response into its 1.0 form.
    fn to_contract_1(response: &mut Value);
}

impl<T: Contract1Response> Contract1Response for Option<T> {
    fn to_contract_1(response: &mut Value) {
        if !response.is_null() {
            T::to_contract_1(response);
        }
    }
}

impl<T: Contract1Response> Contract1Response for Vec<T> {
    fn to_contract_1(response: &mut Value) {
        for_each_item(response, T::to_contract_1);
    }
}

impl Contract1Response for HostInfo {
    fn to_contract_1(response: &mut Value) {
        retain_fields(
            response,
            &[
                "id",
                "hostname",
                "os",
                "kernel",
                "arch",
                "cpu_model",
                "threads",
                "memory_total_mib",
                "memory_offered_mib",
                "instance_overhead_mib",
                "hardware_virtualization",
                "engines",
                "network",
                "privileged",
                "capabilities",
                "agent_version",
                "api_version",
            ],
        );
        update_field(response, "hardware_virtualization", |virtualization| {
            retain_fields(virtualization, &["available", "reason"]);
        });
        map_enum_field(response, "network", |mode: NetworkMode| match mode {
            NetworkMode::User | NetworkMode::Pool | NetworkMode::Unknown => NetworkMode::User,
        });
        filter_list_field(
            response,
            "engines",
            |hypervisor: &HypervisorKind| match hypervisor {
                HypervisorKind::Qemu | HypervisorKind::Microvm => true,
                HypervisorKind::Unknown => false,
            },
        );
        filter_list_field(
            response,
            "capabilities",
            |capability: &NamedCapability| match capability.name {
                CapabilityName::Qemu
                | CapabilityName::HardwareVirtualization
                | CapabilityName::Microvm
                | CapabilityName::StateFolder
                | CapabilityName::RuntimeFolder
                | CapabilityName::TinyLinux
                | CapabilityName::Network
                | CapabilityName::Limits
                | CapabilityName::Ssh
                | CapabilityName::Group
                | CapabilityName::GuestUser => true,
                CapabilityName::Linger | CapabilityName::OtherAgent | CapabilityName::Unknown => false,
            },
        );
        update_field(response, "capabilities", |virtualization| {
            for_each_item(virtualization, |capability| {
                retain_fields(capability, &["name", "state", "finding", "remedy"]);
                map_enum_field(capability, "state", |state: CapabilityState| match state {
                    CapabilityState::Ok | CapabilityState::Limited | CapabilityState::Missing => state,
                    CapabilityState::Unknown => CapabilityState::Limited,
                });
            });
        });
    }
}

/// The name of a capability, without its other fields.
#[derive(Deserialize)]
struct NamedCapability {
    name: CapabilityName,
}

impl Contract1Response for HostUsage {
    fn to_contract_1(response: &mut Value) {
        retain_fields(
            response,
            &[
                "sampled_at",
                "cpu_percent",
                "memory_used_mib",
                "memory_promised_mib",
                "memory_free_mib",
                "disk_total_mib",
                "disk_promised_mib",
                "disk_free_mib",
                "uptime_s",
            ],
        );
    }
}

impl Contract1Response for Image {
    fn to_contract_1(response: &mut Value) {
        retain_fields(
            response,
            &[
                "name",
                "title",
                "summary",
                "digest",
                "size_mib",
                "memory_min_mib",
                "disk_min_mib",
                "has_kernel",
                "state",
                "problem",
                "created_at",
            ],
        );
        map_enum_field(response, "state", |state: ImageState| match state {
            ImageState::Ready | ImageState::Corrupt => state,
            ImageState::Unknown => ImageState::Corrupt,
        });
    }
}

impl Contract1Response for Instance {
    fn to_contract_1(response: &mut Value) {
        retain_fields(
            response,
            &[
                "id",
                "generation",
                "spec",
                "wanted_running",
                "state",
                "progress",
                "failure",
                "engine",
                "ports",
                "usage",
                "copied_percent",
                "created_at",
                "started_at",
                "boot_ms",
                "guest_status",
            ],
        );
        update_field(response, "spec", downgrade_spec);
        map_enum_field(response, "state", |state: RunState| match state {
            RunState::Creating
            | RunState::Stopped
            | RunState::Starting
            | RunState::Running
            | RunState::Paused
            | RunState::Stopping
            | RunState::Failed
            | RunState::Deleting => state,
            RunState::Unknown => RunState::Stopped,
        });
        map_enum_field(response, "progress", |progress: BootProgress| match progress {
            BootProgress::PoweredOn | BootProgress::Booting | BootProgress::Ready => progress,
            BootProgress::Unknown => BootProgress::Booting,
        });
        update_field(response, "failure", |failure| {
            retain_fields(failure, &["code", "message", "log", "at"]);
            map_enum_field(failure, "code", downgrade_error_code);
        });
        update_field(response, "engine", |hypervisor| {
            retain_fields(hypervisor, &["kind", "accelerated", "reason"]);
            map_enum_field(hypervisor, "kind", |kind: HypervisorKind| match kind {
                HypervisorKind::Qemu | HypervisorKind::Microvm => kind,
                HypervisorKind::Unknown => HypervisorKind::Qemu,
            });
        });
        update_field(response, "ports", |ports| {
            for_each_item(ports, |port| retain_fields(port, &["guest", "host"]));
        });
        update_field(response, "usage", downgrade_instance_usage);
    }
}

/// Contract 1.0 has no routes for this type and the following ones, so any client that requests them gets the
/// current form.
impl Contract1Response for DeletedInstance {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::PoolArrival {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for AuditPage {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for LogLine {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::MetricsHistory {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::MetricsListenerStatus {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for NotificationTarget {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RollingUpdate {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::ReplacementPreview {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::SelfTest {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::ContainerLog {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::SizingAdvice {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::Registry {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::AppProject {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::AppDefinition {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::DomainStatus {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::AppContainer {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::LinkProbe {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::UpdatePreview {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::HostUpdateStatus {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::UpsStatus {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for PoolToken {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for CreatedToken {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for ClusterConfig {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::NewMember {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for IngressStatus {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for Service {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for StackPlan {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for PeerAnnouncement {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for ConsoleLogin {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for CatalogueImage {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for ImageDownload {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for Storage {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::PhysicalDisk {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::PoolImage {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::DataLocations {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::EvacuationPlan {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for BackupStatus {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for BackupJobSet {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RestorePointList {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RestoreTest {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RestoreTestScheduleSet {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RemoteTargetList {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RemoteTargetSet {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::LockPointList {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RemoteTargetKey {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RemoteTargetTest {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for BackupRun {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for RecoveryKey {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for BackupInfo {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for PlanExecution {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::BackupSession {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::BackupListing {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::BackupDownload {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::InstanceExport {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::Task {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::SourceVm {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::ImportKey {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::UploadedFile {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for StoredReplica {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for RestoreAllResponse {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::PoolRestorePlan {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::StartedPoolRestore {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for crate::RestoreHost {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for HostedRepository {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for String {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for MissingFiles {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for MigrationReadiness {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for InstancePresence {
    fn to_contract_1(_answer: &mut Value) {}
}

impl Contract1Response for HostSnapshot {
    fn to_contract_1(response: &mut Value) {
        retain_fields(response, &["host", "usage", "images", "instances", "cursor"]);
        update_field(response, "host", HostInfo::to_contract_1);
        update_field(response, "usage", HostUsage::to_contract_1);
        update_field(response, "images", Vec::<Image>::to_contract_1);
        update_field(response, "instances", Vec::<Instance>::to_contract_1);
    }
}

impl Contract1Response for EventBody {
    fn to_contract_1(response: &mut Value) {
        match response["kind"].as_str() {
            Some("instance_changed") => update_field(response, "instance", Instance::to_contract_1),
            Some("host_changed") => update_field(response, "host", HostInfo::to_contract_1),
            Some("images_changed") => update_field(response, "images", Vec::<Image>::to_contract_1),
            Some("usage_sampled") => {
                update_field(response, "host", HostUsage::to_contract_1);
                update_field(response, "instances", |sampled| {
                    for_each_item(sampled, |pair| {
                        if let Some(usage) = pair.get_mut(1) {
                            downgrade_instance_usage(usage);
                        }
                    });
                });
            }
            // `instance_deleted` carries only an ID, and 1.0 clients ignore newer event kinds.
            _ => {}
        }
    }
}

impl Contract1Response for ApiError {
    fn to_contract_1(response: &mut Value) {
        retain_fields(response, &["code", "message", "details"]);
        map_enum_field(response, "code", downgrade_error_code);
    }
}

/// A request uses a feature that contract 1.0 lacks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("contract 1.0 does not support {member}")]
pub struct UnsupportedFeature {
    /// The unsupported field or feature.
    pub member: String,
}

/// Serializes a create request for a contract 1.0 agent.
///
/// # Errors
/// Fails if the request uses a feature that contract 1.0 lacks.
pub fn create(body: &CreateInstance) -> Result<Value, UnsupportedFeature> {
    let unsupported = |member: &str| UnsupportedFeature {
        member: member.to_owned(),
    };
    let mut value = serde_json::to_value(body).map_err(|error| unsupported(&error.to_string()))?;
    if body.spec.disks.len() > 1 {
        return Err(unsupported("multiple disks"));
    }
    if body.spec.disks.iter().any(|disk| disk.storage.is_some()) {
        return Err(unsupported("storage pool selection"));
    }
    if body.spec.ports.iter().any(|port| port.open) {
        return Err(unsupported("externally reachable port forwards"));
    }
    if body.spec.networks.len() != 1 {
        return Err(unsupported("a custom number of network interfaces"));
    }
    let is_newer_field = |name: &&String| {
        !SPEC_FIELDS.contains(&name.as_str()) && !["disks", "networks"].contains(&name.as_str())
    };
    let fields = value["spec"].as_object().into_iter().flat_map(Map::keys);
    if let Some(member) = fields.into_iter().find(is_newer_field) {
        return Err(unsupported(member));
    }
    update_field(&mut value, "spec", downgrade_spec);
    Ok(value)
}

/// The fields of a 1.0 instance spec.
const SPEC_FIELDS: [&str; 10] = [
    "name",
    "image",
    "vcpus",
    "memory_mib",
    "disk_mib",
    "disk_limit",
    "network_limit",
    "engine",
    "ports",
    "placement",
];

/// Rewrites a spec into its 1.0 form, which describes only the first disk and the first NIC.
fn downgrade_spec(spec: &mut Value) {
    if let Some(fields) = spec.as_object_mut() {
        let mut take_first = |list: &str| {
            let list = fields.remove(list).unwrap_or_default();
            list.get(0).cloned().unwrap_or_default()
        };
        let (disk, network) = (take_first("disks"), take_first("networks"));
        let size = disk.get("size_mib").cloned().unwrap_or_else(|| json!(0));
        fields.insert("disk_mib".to_owned(), size);
        for (field, device) in [("disk_limit", disk), ("network_limit", network)] {
            if let Some(limit) = device.get("limit") {
                fields.insert(field.to_owned(), limit.clone());
            }
        }
    }
    update_field(spec, "ports", |ports| {
        for_each_item(ports, |port| retain_fields(port, &["guest", "host"]));
    });
    retain_fields(spec, &SPEC_FIELDS);
}

fn downgrade_instance_usage(usage: &mut Value) {
    retain_fields(usage, &["cpu_percent", "memory_mib"]);
}

/// Maps an error code to its closest 1.0 equivalent. Every new code must be added here.
fn downgrade_error_code(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::Unknown | ErrorCode::StorageLost | ErrorCode::NotificationFailed => ErrorCode::Internal,
        ErrorCode::AnotherAgent => ErrorCode::MachineKnown,
        ErrorCode::ImageInUse | ErrorCode::StorageInUse | ErrorCode::PowerFailed | ErrorCode::LinkFailed => {
            ErrorCode::WrongState
        }
        ErrorCode::GuestPanicked => ErrorCode::EngineFailed,
        ErrorCode::ShutdownTimedOut => ErrorCode::TimedOut,
        ErrorCode::NoNetwork => ErrorCode::NoEngine,
        ErrorCode::CopyFailed
        | ErrorCode::DiskMoveFailed
        | ErrorCode::RestartRequired
        | ErrorCode::MayRunElsewhere
        | ErrorCode::CephFailed
        | ErrorCode::MountFailed
        | ErrorCode::UpdateFailed
        | ErrorCode::ReplacementFailed
        | ErrorCode::SelfTestFailed
        | ErrorCode::GuestAgentFailed
        | ErrorCode::AppFailed
        | ErrorCode::ContainerFailed
        | ErrorCode::PullFailed
        | ErrorCode::UpsFailed
        | ErrorCode::BackupFailed
        | ErrorCode::ImportFailed
        | ErrorCode::QuotaExceeded
        | ErrorCode::ExportFailed => ErrorCode::WrongState,
        ErrorCode::TaskNotFound | ErrorCode::BackupSessionNotFound | ErrorCode::UserNotFound => {
            ErrorCode::NoSuchEndpoint
        }
        ErrorCode::SnapshotNotFound => ErrorCode::InstanceNotFound,
        ErrorCode::NoImage | ErrorCode::DownloadFailed => ErrorCode::ImageNotFound,
        ErrorCode::StorageUnfit => ErrorCode::MalformedRequest,
        ErrorCode::NotAllowed => ErrorCode::AuthenticationFailed,
        code => code,
    }
}

fn retain_fields(value: &mut Value, fields: &[&str]) {
    if let Some(object) = value.as_object_mut() {
        object.retain(|name, _| fields.contains(&name.as_str()));
    }
}

fn for_each_item(value: &mut Value, change: impl Fn(&mut Value)) {
    value.as_array_mut().into_iter().flatten().for_each(change);
}

/// Applies `change` to a field, unless it is absent or null.
fn update_field(value: &mut Value, field: &str, change: impl FnOnce(&mut Value)) {
    if let Some(field) = value.get_mut(field).filter(|field| !field.is_null()) {
        change(field);
    }
}

/// Replaces an enum field, if present, with its closest 1.0 value.
fn map_enum_field<T: Serialize + DeserializeOwned>(
    value: &mut Value,
    field: &str,
    downgrade: impl FnOnce(T) -> T,
) {
    update_field(value, field, |field| {
        if let Ok(current) = T::deserialize(&*field)
            && let Ok(legacy) = serde_json::to_value(downgrade(current))
        {
            *field = legacy;
        }
    });
}

/// Removes the items of a list field that did not exist in 1.0.
fn filter_list_field<T: DeserializeOwned>(value: &mut Value, field: &str, is_legacy: impl Fn(&T) -> bool) {
    update_field(value, field, |list| {
        if let Some(list) = list.as_array_mut() {
            list.retain(|item| T::deserialize(item).is_ok_and(|item| is_legacy(&item)));
        }
    });
}
