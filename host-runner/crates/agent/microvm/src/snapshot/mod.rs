//! VM snapshots: the on-disk format, and writing and reading snapshot chains.
//!
//! A snapshot is a directory with two files. `state` holds everything except guest memory, in the format
//! described in [`state_file`]. `memory` holds the pages that `state` lists, concatenated.
//!
//! A full snapshot lists every non-zero page. An incremental snapshot lists the pages written since its
//! parent and records the parent's ID, so a chain that is out of order or incomplete is rejected. Written
//! pages that are now zero, such as those released by the balloon, are listed separately and take no space in
//! `memory`.
//!
//! `state` contains its own checksum and one of `memory` (XXH64, computed while writing). Both are verified
//! before the guest runs. Otherwise a flipped bit or a bad copy would crash the guest much later, with
//! unrelated symptoms.

mod bounded;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod pages;
pub mod single_file;
pub mod state_file;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use kvm_bindings::{kvm_clock_data, kvm_irqchip, kvm_pit_state2};
use microvm_api::SnapshotInfo;
use rand::TryRng as _;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};

pub use pages::{
    ClassifiedPages, PAGE_SIZE, PageRun, classify_pages, non_zero_pages, reset_dirty_bitmaps,
    take_dirty_pages,
};
pub use state_file::{StateFileContents, StateFileError};

use crate::cpu::{CpuidError, VcpuState, VcpuStateError};
use crate::devices::serial::{SerialState, SerialStateError};
use crate::devices::virtio::DeviceStateError;
use crate::devices::virtio::mmio::TransportState;
use crate::memory::{self, GuestMemory};

/// Maximum number of snapshots in a chain.
pub const CHAIN_MAX: usize = 64;
/// Limit on the vCPUs and on the virtio devices in a state file. No valid VM exceeds it.
const PARTS_MAX: usize = 64;
const STATE_FILE_NAME: &str = "state";
const MEMORY_FILE_NAME: &str = "memory";

/// Saved state of a VM, excluding the contents of guest memory.
#[derive(Debug, Serialize, Deserialize)]
pub struct VmState {
    /// Random ID of this snapshot.
    pub id: [u8; 16],
    /// ID of the parent snapshot, or `None` for a full snapshot.
    pub parent: Option<[u8; 16]>,
    /// vCPU count, memory size and devices of the saved VM.
    pub shape: VmShape,
    /// Pages stored in the `memory` file.
    pub runs: Vec<PageRun>,
    /// Pages that have become zero since the parent snapshot. Empty in a full snapshot.
    pub zeroes: Vec<PageRun>,
    /// Both PICs and the I/O APIC.
    pub irqchips: [kvm_irqchip; 3],
    /// The PIT.
    pub timer: kvm_pit_state2,
    /// State of kvm-clock.
    pub clock: kvm_clock_data,
    /// Host wall clock when `clock` was read, in ns since the Unix epoch.
    pub taken_at_ns: u64,
    /// State of each vCPU.
    #[serde(deserialize_with = "bounded::at_most::<_, _, PARTS_MAX>")]
    pub vcpus: Vec<VcpuState>,
    /// State of the serial port.
    pub serial: SerialState,
    /// State of each virtio device and its transport.
    #[serde(deserialize_with = "bounded::at_most::<_, _, PARTS_MAX>")]
    pub transports: Vec<TransportState>,
}

/// Properties that must match between a snapshot and the VM that restores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmShape {
    /// Number of vCPUs.
    pub vcpus: u8,
    /// Memory size in MiB.
    pub memory_mib: u32,
    /// Names of the virtio devices, in order.
    #[serde(deserialize_with = "bounded::at_most::<_, _, PARTS_MAX>")]
    pub devices: Vec<String>,
}

/// Errors common to saving and restoring VM state.
#[derive(Debug, thiserror::Error)]
pub enum VmStateError {
    /// A file operation failed.
    #[error("cannot {operation} {}", path.display())]
    File {
        /// The operation that failed.
        operation: &'static str,
        /// Path of the file.
        path: PathBuf,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// A KVM ioctl failed.
    #[error("cannot {operation} the {component}")]
    Kvm {
        /// The operation that failed.
        operation: &'static str,
        /// The affected part of the VM.
        component: &'static str,
        /// Underlying KVM error.
        #[source]
        err: kvm_ioctls::Error,
    },
    /// The host's CPU features could not be queried.
    #[error(transparent)]
    Cpuid(#[from] CpuidError),
    /// A vCPU could not be saved or restored.
    #[error("vCPU {index}")]
    Vcpu {
        /// vCPU index.
        index: u8,
        /// Underlying error.
        #[source]
        err: VcpuStateError,
    },
    /// A virtio device could not be saved or restored.
    #[error(transparent)]
    Device(#[from] DeviceStateError),
    /// The serial port could not be restored.
    #[error(transparent)]
    Serial(#[from] SerialStateError),
}

/// Errors from creating a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    /// No snapshot directory is configured.
    #[error("the VM was started without a snapshot directory")]
    NoDirectory,
    /// The name is invalid and could escape the snapshot directory.
    #[error("a snapshot name must be 1 to 64 letters, digits, - or _")]
    InvalidName,
    /// An incremental snapshot has no parent to build on.
    #[error(
        "an incremental snapshot needs a parent; take a full snapshot first (a restored VM can build on the snapshot it was restored \
         from only if it was started with `log_writes`)"
    )]
    NoParent,
    /// The VM state could not be collected or written.
    #[error(transparent)]
    VmState(#[from] VmStateError),
    /// The state file could not be written.
    #[error(transparent)]
    StateFile(#[from] StateFileError),
}

/// Errors from restoring a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The state file is unreadable or invalid.
    #[error("cannot load the snapshot state from {}", path.display())]
    StateFile {
        /// Path of the state file.
        path: PathBuf,
        /// Underlying error.
        #[source]
        err: StateFileError,
    },
    /// The chain is out of order or incomplete.
    #[error("{} does not follow the previous snapshot in the chain", path.display())]
    BrokenChain {
        /// Path of the misplaced snapshot.
        path: PathBuf,
    },
    /// The saved state is from a guest that had already initialized its devices, so it cannot be cloned.
    #[error("{} cannot be used as a saved state: its guest has already initialized devices", path.display())]
    DevicesInUse {
        /// Path of the saved state.
        path: PathBuf,
    },
    /// The chain is empty or too long.
    #[error("a snapshot chain must have 1 to {CHAIN_MAX} snapshots, got {0}")]
    ChainLength(usize),
    /// The snapshot is from a VM with a different shape.
    #[error("the snapshot does not match this VM: the snapshot has {saved}; this VM has {current}")]
    ShapeMismatch {
        /// Shape of the saved VM.
        saved: String,
        /// Shape of this VM.
        current: String,
    },
    /// The number of saved vCPUs or devices contradicts the declared shape.
    #[error("{} contains {vcpus} vCPUs and {devices} devices, but declares {shape}", path.display())]
    InconsistentState {
        /// Path of the state file.
        path: PathBuf,
        /// Number of saved vCPUs.
        vcpus: usize,
        /// Number of saved devices.
        devices: usize,
        /// The declared shape.
        shape: String,
    },
    /// The size of the memory file does not match the page list.
    #[error("{} has {found} bytes of guest memory, but the snapshot state lists {expected}", path.display())]
    MemorySize {
        /// Path of the memory file.
        path: PathBuf,
        /// Actual size in bytes.
        found: u64,
        /// Expected size in bytes.
        expected: u64,
    },
    /// The memory file does not match its checksum.
    #[error(
        "{} does not match the snapshot's checksum: it was altered or damaged; restore another copy of the snapshot, or an earlier one",
        path.display()
    )]
    MemoryChecksum {
        /// Path of the memory file.
        path: PathBuf,
    },
    /// The page list is invalid for this VM's memory.
    #[error("{} lists pages outside guest memory", path.display())]
    PagesOutOfRange {
        /// Path of the state file.
        path: PathBuf,
    },
    /// The VM state could not be read or applied.
    #[error(transparent)]
    VmState(#[from] VmStateError),
}

/// Generates a random snapshot ID. `path` is used only in the error message.
pub fn generate_id(path: &Path) -> Result<[u8; 16], VmStateError> {
    let mut id = [0; 16];
    SysRng.try_fill_bytes(&mut id).map_err(|err| VmStateError::File {
        operation: "generate an ID for",
        path: path.to_owned(),
        err: io::Error::other(err),
    })?;
    Ok(id)
}

/// Validates a snapshot name and returns its path under `directory`.
pub fn resolve_path(directory: Option<&Path>, name: &str) -> Result<PathBuf, SaveError> {
    let directory = directory.ok_or(SaveError::NoDirectory)?;
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if name.is_empty() || name.len() > 64 || !name.chars().all(is_name_char) {
        return Err(SaveError::InvalidName);
    }
    Ok(directory.join(name))
}

/// Creates a file that only its owner can read. A snapshot contains all guest memory, including secret keys.
fn create_private(path: &Path) -> io::Result<File> {
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

/// Writes a snapshot directory. The state file is written last and marks the snapshot as complete. On
/// failure, the directory is removed.
pub fn write(dir: &Path, state: &VmState, memory: &GuestMemory) -> Result<SnapshotInfo, SaveError> {
    let file_error = |operation| {
        move |err| VmStateError::File {
            operation,
            path: dir.to_owned(),
            err,
        }
    };
    let created = DirBuilder::new().mode(0o700).create(dir);
    created.map_err(file_error("create the directory"))?;
    let result = write_files(dir, state, memory);
    if result.is_err() {
        // Report the original error rather than a cleanup failure.
        let _best_effort = fs::remove_dir_all(dir);
    }
    result?;
    let bytes: u64 = state.runs.iter().map(PageRun::bytes).sum();
    Ok(SnapshotInfo {
        directory: dir.to_owned(),
        incremental: state.parent.is_some(),
        memory_mib: u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX),
    })
}

fn write_files(dir: &Path, state: &VmState, memory: &GuestMemory) -> Result<(), SaveError> {
    let path = dir.join(MEMORY_FILE_NAME);
    let file_error = |operation| {
        let path = path.clone();
        move |err| VmStateError::File { operation, path, err }
    };
    let mut memory_file = create_private(&path).map_err(file_error("create"))?;
    let checksum = pages::write(memory, &state.runs, &mut memory_file).map_err(file_error("write"))?;
    memory_file.sync_all().map_err(file_error("write"))?;
    state_file::write(&dir.join(STATE_FILE_NAME), state, checksum)?;
    // Also persist the directory entries of both files and of the snapshot itself.
    for directory in [Some(dir), dir.parent()].into_iter().flatten() {
        sync_dir(directory).map_err(|err| VmStateError::File {
            operation: "write",
            path: directory.to_owned(),
            err,
        })?;
    }
    Ok(())
}

/// Flushes a directory's entries to disk.
fn sync_dir(dir: &Path) -> io::Result<()> {
    // The parent of a bare file name is the empty path.
    let dir = if dir.as_os_str().is_empty() {
        Path::new(".")
    } else {
        dir
    };
    File::open(dir)?.sync_all()
}

/// Loads a snapshot chain into fresh guest memory and returns the state of its last snapshot.
pub fn read(chain: &[PathBuf], shape: &VmShape, memory: &GuestMemory) -> Result<VmState, RestoreError> {
    if chain.len() > CHAIN_MAX {
        return Err(RestoreError::ChainLength(chain.len()));
    }
    let mut last: Option<VmState> = None;
    for dir in chain {
        let path = dir.join(STATE_FILE_NAME);
        let contents = state_file::read(&path).map_err(|err| RestoreError::StateFile {
            path: path.clone(),
            err,
        })?;
        let state = &contents.state;
        if state.parent != last.as_ref().map(|previous| previous.id) {
            return Err(RestoreError::BrokenChain { path: dir.clone() });
        }
        check_shape(state, shape, &path)?;
        let memory_path = dir.join(MEMORY_FILE_NAME);
        let file = File::open(&memory_path).map_err(|err| VmStateError::File {
            operation: "read",
            path: memory_path.clone(),
            err,
        });
        let file = file?;
        let size = file.metadata().map_err(|err| VmStateError::File {
            operation: "read",
            path: memory_path.clone(),
            err,
        });
        read_pages(&file, size?.len(), &memory_path, &path, &contents, memory)?;
        last = Some(contents.state);
    }
    last.ok_or(RestoreError::ChainLength(0))
}

/// Checks that `state` matches `shape` and is consistent with it.
fn check_shape(state: &VmState, shape: &VmShape, path: &Path) -> Result<(), RestoreError> {
    if state.shape != *shape {
        return Err(RestoreError::ShapeMismatch {
            saved: state.shape.to_string(),
            current: shape.to_string(),
        });
    }
    let (vcpus, devices) = (state.vcpus.len(), state.transports.len());
    if vcpus != usize::from(shape.vcpus) || devices != shape.devices.len() {
        return Err(RestoreError::InconsistentState {
            path: path.to_owned(),
            vcpus,
            devices,
            shape: shape.to_string(),
        });
    }
    Ok(())
}

/// Loads the pages that the state lists from the start of `file` and verifies their checksum. `found` is the
/// number of bytes of page data in the file.
fn read_pages(
    file: &File,
    found: u64,
    path: &Path,
    state_path: &Path,
    contents: &StateFileContents,
    memory: &GuestMemory,
) -> Result<(), RestoreError> {
    let state = &contents.state;
    let path = path.to_owned();
    let size_mib = memory::size_mib(memory);
    if !pages::runs_are_valid(size_mib, &state.runs) || !pages::runs_are_valid(size_mib, &state.zeroes) {
        return Err(RestoreError::PagesOutOfRange {
            path: state_path.to_owned(),
        });
    }
    let expected: u64 = state.runs.iter().map(PageRun::bytes).sum();
    if found != expected {
        return Err(RestoreError::MemorySize {
            path,
            found,
            expected,
        });
    }
    pages::zero_runs(memory, &state.zeroes).map_err(|err| VmStateError::File {
        operation: "zero the pages listed in",
        path: state_path.to_owned(),
        err,
    })?;
    let checksum = pages::read(memory, &state.runs, file).map_err(|err| VmStateError::File {
        operation: "read",
        path: path.clone(),
        err,
    })?;
    if contents.memory_checksum.is_some_and(|saved| saved != checksum) {
        return Err(RestoreError::MemoryChecksum { path });
    }
    Ok(())
}

impl std::fmt::Display for VmShape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} vCPUs, {} MiB of memory, and ", self.vcpus, self.memory_mib)?;
        if self.devices.is_empty() {
            f.write_str("no devices")
        } else {
            f.write_str(&self.devices.join(", "))
        }
    }
}

#[cfg(test)]
mod tests;
