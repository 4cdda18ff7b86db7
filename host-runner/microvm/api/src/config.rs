//! What a machine is made of: the document that `microvm run` is given.
//!
//! Whether it makes sense is looked at by the monitor, which names the member that does not.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MachineConfig {
    /// Whose it is: who finds the process asks for this. Free text, at most 64 characters.
    pub id: String,
    /// The processors.
    pub cpus: CpusConfig,
    /// The memory.
    pub memory: MemoryConfig,
    /// What it boots.
    pub boot: BootConfig,
    /// Its disks, in the order in which the guest finds them (`vda`, `vdb` …).
    #[serde(default)]
    pub disks: Vec<DiskConfig>,
    /// Its network interfaces, in the order in which the guest finds them.
    #[serde(default)]
    pub networks: Vec<NetworkConfig>,
    /// Where the serial console listens, a Unix socket. Without it, the console goes to standard output.
    #[serde(default)]
    pub serial_socket: Option<PathBuf>,
    /// Where the virtio console (`hvc0`) listens, a Unix socket; without it there is none.
    #[serde(default)]
    pub console_socket: Option<PathBuf>,
    /// A socket between guest and host; without it there is none.
    #[serde(default)]
    pub vsock: Option<VsockConfig>,
    /// A balloon: memory that the guest gives back.
    #[serde(default)]
    pub balloon: Option<BalloonConfig>,
    /// A source of randomness for the guest.
    #[serde(default = "yes")]
    pub entropy: bool,
    /// Where the control API listens, a Unix socket; without it there is none.
    #[serde(default)]
    pub api_socket: Option<PathBuf>,
    /// Where the machine's end is written, as JSON, for who was not there to see the process end.
    #[serde(default)]
    pub ending_file: Option<PathBuf>,
    /// Where snapshots are written, each in a folder of its own; without it there are none.
    #[serde(default)]
    pub snapshot_directory: Option<PathBuf>,
    /// Goes on where a snapshot was taken, instead of booting: the folders of a full snapshot and of the increments that follow it, in
    /// order; or the one file that a snapshot was written into. The machine must be of the same shape as the one that was saved; files may lie elsewhere.
    #[serde(default)]
    pub restore: Vec<PathBuf>,
    /// Of a machine that goes on from a snapshot: notes from the start on which pages are written, so that an increment can add to that
    /// snapshot. It costs: each page of 4 KiB is a fault of its own when it is first written, and huge pages are split. Without it, and in
    /// a machine that boots, pages are noted from the first full snapshot on.
    #[serde(default)]
    pub log_writes: bool,
    /// The machine waits, with no vCPU running, for `resume`.
    #[serde(default)]
    pub paused: bool,
    /// For a guest that stops early in its boot, and asks who it is; without it nobody answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub introduction: Option<IntroductionConfig>,
}

impl MachineConfig {
    /// A machine with nothing but this: what a document means that says no more.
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

/// The processors of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpusConfig {
    /// How many vCPUs, 1 to 64.
    pub count: u8,
    /// What they can do.
    #[serde(default)]
    pub model: CpuModel,
    /// Whether the guest may run guests of its own (Intel's VMX, AMD's SVM). While it does, there are no snapshots of it.
    #[serde(default, skip_serializing_if = "is_no")]
    pub nested: bool,
    /// Whether the guest is told that the time-stamp counter is invariant, and so keeps its time by it instead of by kvm-clock. After the
    /// machine has slept it is then late by as long as that took.
    #[serde(default, skip_serializing_if = "is_no")]
    pub invariant_tsc: bool,
}

/// What a vCPU can do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CpuModel {
    /// What this machine's KVM offers. A snapshot goes on where there is at least as much.
    #[default]
    Host,
    /// What each of several machines offers, so that a snapshot can go on at any of them: what `microvm cpu-pool` prints of the files that
    /// `microvm cpu-features` printed on each.
    Pool(FeatureWords),
}

/// The feature words of a processor, as KVM offers them: CPUID leaf, sub-leaf, and the bits of EAX, EBX, ECX and EDX.
///
/// Not all is bits: EAX of leaf `0x8000_0008` holds the widths of addresses. What a list does not name, it does not offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeatureWords(pub Vec<FeatureWord>);

/// One row of [`FeatureWords`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeatureWord {
    /// The leaf (EAX of the question).
    pub leaf: u32,
    /// The sub-leaf (ECX of the question).
    pub subleaf: u32,
    /// EAX, EBX, ECX, EDX of the answer.
    pub bits: [u32; 4],
}

/// The memory of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemoryConfig {
    /// How much, in MiB.
    pub size_mib: u32,
    /// Whether it lies in huge pages of 2 MiB, which the machine must have reserved. All of them are taken when the guest is started, which
    /// fails where there are too few; none is given back before its end, by a balloon neither.
    #[serde(default)]
    pub huge_pages: bool,
    /// Whether another process will share it: it then lies in a memory file. Otherwise it is the monitor's own, in huge pages where the
    /// kernel has some to give.
    #[serde(default)]
    pub shared: bool,
}

/// What a machine boots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootConfig {
    /// The kernel: a bzImage, or an ELF vmlinux with a PVH entry.
    pub kernel: PathBuf,
    /// The initial RAM file system.
    #[serde(default)]
    pub initrd: Option<PathBuf>,
    /// The kernel's command line, at most 2047 bytes.
    #[serde(default)]
    pub command_line: String,
}

/// A disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskConfig {
    /// Its name in the API: letters, digits, `-` and `_`, at most 20; also its serial number (`/dev/disk/by-id/virtio-ID`).
    pub id: String,
    /// The file, or a block device.
    pub path: PathBuf,
    /// Its format.
    #[serde(default)]
    pub format: DiskFormat,
    /// Whether the guest may only read.
    #[serde(default)]
    pub read_only: bool,
    /// Whether the host's page cache is bypassed (`O_DIRECT`).
    #[serde(default)]
    pub direct: bool,
    /// How much the guest may do.
    #[serde(default)]
    pub limit: RateLimits,
}

/// The format of a disk's file. Never guessed: a guest that writes a header into its raw disk must not gain another file by it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskFormat {
    /// The bytes themselves.
    #[default]
    Raw,
    /// QEMU's copy-on-write format, version 2 or 3, with backing files.
    Qcow2,
}

/// Limits of a disk or a network interface; what is absent is not limited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimits {
    /// Bytes.
    #[serde(default)]
    pub bytes: Option<BucketConfig>,
    /// Requests of a disk, frames of a network interface.
    #[serde(default)]
    pub operations: Option<BucketConfig>,
}

/// A token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketConfig {
    /// Tokens a second, in the long run.
    pub per_second: u64,
    /// Tokens that can be taken at once after a pause.
    pub burst: u64,
}

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkConfig {
    /// Its name in the API, as a disk's.
    pub id: String,
    /// Its hardware address, as `52:54:00:12:34:56`.
    pub mac: String,
    /// What it is connected to.
    pub backend: NetworkBackend,
    /// How much the guest may send, and how much it receives.
    #[serde(default)]
    pub limit: RateLimits,
}

/// What a network interface is connected to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum NetworkBackend {
    /// A tap interface of the host.
    Tap {
        /// Its name.
        name: String,
        /// Whether the kernel moves the frames (vhost-net) where it can.
        #[serde(default = "yes")]
        vhost: bool,
        /// How many queue pairs the guest may use at most, 1 to 8. Without it, one for each vCPU, as far as that goes. A tap
        /// that was not made with `multi_queue` has one pair, whatever is said here.
        #[serde(default)]
        queue_pairs: Option<u8>,
    },
    /// A Unix stream socket that carries each frame behind its length (four bytes, big-endian), as passt and QEMU's `-netdev stream` do.
    /// It is one way for all frames: the guest has one queue pair.
    Stream {
        /// The socket, which the other side listens on.
        path: PathBuf,
    },
}

/// A socket between guest and host (virtio 1.2, 5.10).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VsockConfig {
    /// The guest's address, from 3.
    pub cid: u32,
    /// Host side. Who connects writes `CONNECT PORT\n` and reads `OK PORT\n`; a guest that connects to port P of the host reaches
    /// `PATH_P`.
    pub path: PathBuf,
}

/// A balloon.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BalloonConfig {
    /// How much memory the guest is to give back from the start, in MiB.
    #[serde(default)]
    pub size_mib: u32,
}

/// What a guest is told that asks who it is, and what becomes of the state that it has then.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IntroductionConfig {
    /// Its name: letters, digits, `-` and `_`, at most 64.
    pub name: String,
    /// Without it the guest boots, and leaves nothing.
    #[serde(default)]
    pub state: Option<SavedState>,
}

/// The state of a guest that asks who it is: a snapshot in one file, which many guests can begin with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SavedState {
    /// The guest boots, and its state is saved where that can be done. The file is locked until it is whole, or empty again.
    Save {
        /// The file, which is there and empty.
        path: PathBuf,
        /// The most memory that it may hold, in MiB.
        mib_max: u32,
    },
    /// The guest begins with it, instead of booting. The machine must be of the same shape as the one that was saved; the addresses of its
    /// network interfaces and the sizes of its disks are its own.
    Restore {
        /// The file.
        path: PathBuf,
    },
}

fn yes() -> bool {
    true
}

/// Left out where it is not asked for: a monitor of an earlier release refuses each member that it does not know.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
fn is_no(asked: &bool) -> bool {
    !asked
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Every member of the released document, in each of its forms.
    const RELEASED: &str = include_str!("released-config.json");

    #[test]
    fn a_released_document_is_read_and_written_as_it_was() {
        let documents: Vec<Value> = serde_json::from_str(RELEASED).unwrap();
        assert_eq!(documents.len(), 2);
        for document in documents {
            let config: MachineConfig = serde_json::from_value(document.clone()).unwrap();
            // A monitor of that release refuses each member that it does not know.
            assert_eq!(serde_json::to_value(config).unwrap(), document);
        }
    }

    #[test]
    fn what_a_document_leaves_out_is_as_in_a_new_machine() {
        let short = json!({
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
        let read: MachineConfig = serde_json::from_value(short).unwrap();
        assert_eq!(read, MachineConfig::new("m".into(), 2, 64, boot));
    }

    #[test]
    fn a_member_that_nobody_knows_is_refused_by_name() {
        let with_more = json!({ "size_mib": 64, "size_gib": 1 });
        let error = serde_json::from_value::<MemoryConfig>(with_more).unwrap_err();
        assert_eq!(
            error.to_string(),
            "unknown field `size_gib`, expected one of `size_mib`, `huge_pages`, `shared`"
        );
    }
}
