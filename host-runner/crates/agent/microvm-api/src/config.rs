//! VM configuration: the JSON document passed to `microvm run`.
//!
//! The VMM validates it and reports any invalid field by name.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Configuration of a microVM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VmConfig {
    /// Identifies the VM to clients that discover its process. Free text, at most 64 characters.
    pub id: String,
    /// vCPU configuration.
    pub cpus: CpusConfig,
    /// Guest memory configuration.
    pub memory: MemoryConfig,
    /// Kernel, initrd and command line.
    pub boot: BootConfig,
    /// Disks, in guest enumeration order (`vda`, `vdb`, …).
    #[serde(default)]
    pub disks: Vec<DiskConfig>,
    /// Network interfaces, in guest enumeration order.
    #[serde(default)]
    pub networks: Vec<NetworkConfig>,
    /// Unix socket for the serial console. If unset, the console writes to standard output.
    #[serde(default)]
    pub serial_socket: Option<PathBuf>,
    /// Unix socket for the virtio console (`hvc0`). If unset, the device is absent.
    #[serde(default)]
    pub console_socket: Option<PathBuf>,
    /// Optional vsock device for communication between guest and host.
    #[serde(default)]
    pub vsock: Option<VsockConfig>,
    /// Optional balloon device for reclaiming guest memory.
    #[serde(default)]
    pub balloon: Option<BalloonConfig>,
    /// Whether to add a virtio entropy device.
    #[serde(default = "default_true")]
    pub entropy: bool,
    /// Unix socket for the control API. If unset, the API is disabled.
    #[serde(default)]
    pub api_socket: Option<PathBuf>,
    /// Exit file. The VMM writes its exit reason here as JSON, for clients that cannot observe the process
    /// exit.
    #[serde(default)]
    pub ending_file: Option<PathBuf>,
    /// Directory for snapshots, with one subdirectory each. If unset, snapshots cannot be written to
    /// directories.
    #[serde(default)]
    pub snapshot_directory: Option<PathBuf>,
    /// Snapshot to restore instead of booting: either the directories of a full snapshot and its increments,
    /// in order, or one single-file snapshot. The VM must have the same vCPU count, memory size and devices
    /// as the saved one; file paths may differ.
    #[serde(default)]
    pub restore: Vec<PathBuf>,
    /// Enables dirty page tracking from the start in a restored VM, so that an incremental snapshot can build
    /// on the restored one. Tracking costs a fault on the first write to each 4 KiB page and splits huge
    /// pages. If unset, or if the VM boots, tracking starts with the first full snapshot.
    #[serde(default)]
    pub log_writes: bool,
    /// Starts the VM paused. No vCPU runs until `resume` is requested.
    #[serde(default)]
    pub paused: bool,
    /// Identity handshake for a guest that stops early in boot to request its identity. If unset, such a
    /// request gets no response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub introduction: Option<IdentityHandshakeConfig>,
}

impl VmConfig {
    /// Creates a minimal configuration. All other fields have the values they get when omitted from the JSON.
    pub fn new(id: String, vcpus: u8, memory_mib: u32, boot: BootConfig) -> Self {
        Self {
            id,
            cpus: CpusConfig {
                count: vcpus,
                model: CpuModel::default(),
                nested: false,
                invariant_tsc: false,
            },
            memory: MemoryConfig {
                size_mib: memory_mib,
                huge_pages: false,
                shared: false,
            },
            boot,
            disks: Vec::new(),
            networks: Vec::new(),
            serial_socket: None,
            console_socket: None,
            vsock: None,
            balloon: None,
            entropy: true,
            api_socket: None,
            ending_file: None,
            snapshot_directory: None,
            restore: Vec::new(),
            log_writes: false,
            paused: false,
            introduction: None,
        }
    }
}

/// vCPU configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpusConfig {
    /// Number of vCPUs, 1 to 64.
    pub count: u8,
    /// CPU model, which determines the features exposed to the guest.
    #[serde(default)]
    pub model: CpuModel,
    /// Exposes nested virtualization (Intel VMX or AMD SVM). Snapshots fail while the guest has it enabled.
    #[serde(default, skip_serializing_if = "is_false")]
    pub nested: bool,
    /// Exposes an invariant TSC, which the guest then uses as its clock source instead of kvm-clock. After a
    /// host suspend, the guest's clock lags by the time spent suspended.
    #[serde(default, skip_serializing_if = "is_false")]
    pub invariant_tsc: bool,
}

/// CPU model exposed to the guest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CpuModel {
    /// The features that KVM supports on this host. Snapshots can be restored on any host that has all of
    /// them.
    #[default]
    Host,
    /// The features common to several hosts, so that snapshots can be restored on any of them. Run `microvm
    /// cpu-features` on each host and pass the results to `microvm cpu-pool` to get the list.
    Pool(FeatureWords),
}

/// CPUID feature words supported by KVM, by leaf and subleaf.
///
/// Features that are not listed are unsupported. EAX of leaf `0x8000_0008` holds address widths rather than
/// feature flags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeatureWords(pub Vec<FeatureWord>);

/// One entry of [`FeatureWords`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeatureWord {
    /// CPUID leaf (input EAX).
    pub leaf: u32,
    /// CPUID subleaf (input ECX).
    pub subleaf: u32,
    /// Output EAX, EBX, ECX and EDX.
    pub bits: [u32; 4],
}

/// Guest memory configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemoryConfig {
    /// Memory size in MiB.
    pub size_mib: u32,
    /// Backs guest memory with 2 MiB huge pages, which the host must have reserved. All pages are allocated
    /// at startup, which fails if too few are free. None is released before the VM exits, even by the
    /// balloon.
    #[serde(default)]
    pub huge_pages: bool,
    /// Backs guest memory with a memfd that another process can share. Otherwise the memory is private to the
    /// VMM and uses transparent huge pages when available.
    #[serde(default)]
    pub shared: bool,
}

/// Boot source of a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootConfig {
    /// Kernel image: a bzImage, or an ELF vmlinux with a PVH entry point.
    pub kernel: PathBuf,
    /// Optional initrd image.
    #[serde(default)]
    pub initrd: Option<PathBuf>,
    /// Kernel command line, at most 2047 bytes.
    #[serde(default)]
    pub command_line: String,
}

/// Configuration of a virtio block device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskConfig {
    /// Disk ID in the control API: at most 20 letters, digits, `-` or `_`. Also the disk's serial number
    /// (`/dev/disk/by-id/virtio-ID`).
    pub id: String,
    /// Image file or block device on the host.
    pub path: PathBuf,
    /// Image format.
    #[serde(default)]
    pub format: DiskFormat,
    /// Whether the disk is read-only for the guest.
    #[serde(default)]
    pub read_only: bool,
    /// Whether to bypass the host page cache (`O_DIRECT`).
    #[serde(default)]
    pub direct: bool,
    /// I/O rate limits.
    #[serde(default)]
    pub limit: RateLimits,
}

/// Disk image format. Never probed: a guest must not gain access to another file by writing a qcow2 header to
/// its raw disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskFormat {
    /// Raw image.
    #[default]
    Raw,
    /// QEMU's copy-on-write format, version 2 or 3. Backing files are supported.
    Qcow2,
}

/// Rate limits of a disk or network interface. An absent bucket means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimits {
    /// Bandwidth limit, with one token per byte.
    #[serde(default)]
    pub bytes: Option<BucketConfig>,
    /// Operation limit, with one token per disk request or network frame.
    #[serde(default)]
    pub operations: Option<BucketConfig>,
}

/// Token bucket parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketConfig {
    /// Sustained rate in tokens per second.
    pub per_second: u64,
    /// Bucket capacity: the number of tokens available after an idle period.
    pub burst: u64,
}

/// Configuration of a virtio network device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkConfig {
    /// Interface ID in the control API. Follows the same rules as a disk ID.
    pub id: String,
    /// MAC address, such as `52:54:00:12:34:56`.
    pub mac: String,
    /// Host-side backend.
    pub backend: NetworkBackend,
    /// Rate limits for transmitted and received traffic.
    #[serde(default)]
    pub limit: RateLimits,
}

/// Host-side backend of a network interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum NetworkBackend {
    /// A tap device on the host.
    Tap {
        /// Name of the tap device.
        name: String,
        /// Whether to use vhost-net when it is available.
        #[serde(default = "default_true")]
        vhost: bool,
        /// Maximum number of queue pairs, 1 to 8. Defaults to one per vCPU, up to that limit. A tap created
        /// without `multi_queue` always has one pair.
        #[serde(default)]
        queue_pairs: Option<u8>,
    },
    /// A Unix stream socket that prefixes each frame with its length (four bytes, big-endian), as used by
    /// passt and QEMU's `-netdev stream`. All frames share one stream, so the guest has one queue pair.
    Stream {
        /// Path of the socket on which the peer listens.
        path: PathBuf,
    },
}

/// Configuration of the vsock device (virtio 1.2, section 5.10).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VsockConfig {
    /// Guest context ID, 3 or greater.
    pub cid: u32,
    /// Unix socket on the host. A client connects, writes `CONNECT PORT\n` and reads `OK PORT\n`. Guest
    /// connections to host port P are forwarded to `PATH_P`.
    pub path: PathBuf,
}

/// Configuration of the balloon device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalloonConfig {
    /// Initial target size of the balloon in MiB.
    #[serde(default)]
    pub size_mib: u32,
}

/// Configuration of the early-boot identity handshake: the name to give the guest, and whether to save or
/// restore its state at that point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IdentityHandshakeConfig {
    /// Guest name: at most 64 letters, digits, `-` or `_`.
    pub name: String,
    /// State to save or restore. If unset, the guest boots and nothing is saved.
    #[serde(default)]
    pub state: Option<SavedState>,
}

/// A single-file snapshot of a guest that is waiting for its identity. Many guests can start from the same
/// saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SavedState {
    /// Boots the guest and saves its state if possible. The file stays locked until it is complete or has
    /// been emptied again.
    Save {
        /// Destination file, which must exist and be empty.
        path: PathBuf,
        /// Maximum amount of guest memory to save, in MiB.
        mib_max: u32,
    },
    /// Starts the guest from the saved state instead of booting. The VM must have the same vCPU count, memory
    /// size and devices as the saved one; MAC addresses and disk sizes may differ.
    Restore {
        /// File that holds the saved state.
        path: PathBuf,
    },
}

fn default_true() -> bool {
    true
}

/// Used to omit flags that are off, because an older VMM rejects unknown fields.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Covers every field and variant of the released configuration format.
    const RELEASED_CONFIGS: &str = include_str!("released-config.json");

    #[test]
    fn released_config_round_trips_unchanged() {
        let documents: Vec<Value> = serde_json::from_str(RELEASED_CONFIGS).unwrap();
        assert_eq!(documents.len(), 2);
        for document in documents {
            let config: VmConfig = serde_json::from_value(document.clone()).unwrap();
            // The released VMM rejects unknown fields, so none may be added.
            assert_eq!(serde_json::to_value(config).unwrap(), document);
        }
    }

    #[test]
    fn omitted_fields_match_constructor_defaults() {
        let minimal = json!({
            "id": "m",
            "cpus": { "count": 2 },
            "memory": { "size_mib": 64 },
            "boot": { "kernel": "/k" },
        });
        let boot = BootConfig {
            kernel: "/k".into(),
            initrd: None,
            command_line: String::new(),
        };
        let parsed: VmConfig = serde_json::from_value(minimal).unwrap();
        assert_eq!(parsed, VmConfig::new("m".into(), 2, 64, boot));
    }

    #[test]
    fn unknown_field_is_rejected_by_name() {
        let with_unknown_field = json!({ "size_mib": 64, "size_gib": 1 });
        let error = serde_json::from_value::<MemoryConfig>(with_unknown_field).unwrap_err();
        assert_eq!(
            error.to_string(),
            "unknown field `size_gib`, expected one of `size_mib`, `huge_pages`, `shared`"
        );
    }
}
