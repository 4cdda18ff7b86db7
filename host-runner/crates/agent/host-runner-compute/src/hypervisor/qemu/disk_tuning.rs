//! Chooses how QEMU performs disk I/O on this host. The guest cannot detect any of it, so it may differ
//! between starts and between the two ends of a live migration.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{OFlags, fcntl_setfl, fstat, fstatfs};
use serde::{Deserialize, Serialize};

use super::io_mode::{AioEngine, IoMode};
use super::probe::QemuCapabilities;
use super::version::QemuVersion;
use crate::hypervisor::LaunchConfig;
use crate::storage::disks::LayerFormat;
use crate::sys::fs::{FileError, write_private};

/// File in the runtime directory with the running QEMU's [`DiskTuning`].
const TUNING_FILE: &str = "disk-tuning.json";

/// `statfs` magic numbers of the file systems that get direct I/O: ext4, XFS and NFS.
///
/// Others accept `O_DIRECT` but do harm or ignore it. Btrfs stores a wrong checksum if the guest modifies a
/// buffer in flight, ZFS has a cache of its own, and tmpfs is the page cache.
const DIRECT_IO_FILE_SYSTEMS: [i128; 3] = [0xEF53, 0x5846_5342, 0x6969];
/// The largest alignment that direct I/O requires. QEMU refuses a raw file whose size is not a multiple of it.
const ALIGNMENT_MAX: i64 = 4096;
/// Free entries of `fs.aio-max-nr` that native AIO needs. QEMU takes 2,048 and does not start without them;
/// the rest is for guests that start at the same time.
const NATIVE_AIO_EVENTS_MIN: u64 = 32 * 1024;

/// The I/O settings of one QEMU process. The default is what earlier releases used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskTuning {
    /// The engine for direct I/O; `None` makes all I/O buffered.
    aio: Option<AioEngine>,
    /// Whether VirtIO disks are served by an I/O thread instead of QEMU's main loop.
    pub has_iothread: bool,
}

impl DiskTuning {
    /// Chooses the settings for a new process.
    pub fn choose(capabilities: &QemuCapabilities, config: &LaunchConfig) -> Self {
        // The destination of a live migration exports its disks over NBD. QEMU 7.2.22 aborts in
        // `nbd_blockdev_client_closed` when a client of an export in an I/O thread disconnects.
        let serves_nbd = config.restores_state && config.memory_file.is_none();
        Self {
            aio: Some(best_engine(&capabilities.aio_engines, read_sysctl)),
            has_iothread: !serves_nbd && has_safe_iothreads(capabilities.version),
        }
    }

    /// Records the settings for the layers that are added later, possibly by another agent process.
    pub fn save(self, runtime_dir: &Path) -> Result<(), FileError> {
        let text = serde_json::json!(self).to_string();
        write_private(&runtime_dir.join(TUNING_FILE), text.as_bytes())
    }

    /// Returns the settings of the running process.
    pub fn load(runtime_dir: &Path) -> Self {
        let bytes = std::fs::read(runtime_dir.join(TUNING_FILE)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Chooses the mode of a backing file.
    pub fn backing_mode(self, file: impl AsFd) -> IoMode {
        let engine = self.aio.filter(|_| is_on_tuned_file_system(file));
        engine.map_or(IoMode::Buffered, IoMode::Direct).for_backing()
    }

    /// Chooses the mode of a writable layer and applies it to the layer's descriptors. From version 9.1,
    /// QEMU takes a descriptor from an fd set only if its `O_DIRECT` flag matches the node's.
    pub fn apply(self, descriptors: &[OwnedFd; 2], format: LayerFormat) -> IoMode {
        let Some(engine) = self.aio.filter(|_| suits_direct_io(&descriptors[0], format)) else {
            return IoMode::Buffered;
        };
        // The kernel rejects the flag if the mount does not support it, such as ext4 with `data=journal`.
        match (descriptors.iter()).try_for_each(|descriptor| fcntl_setfl(descriptor, OFlags::DIRECT)) {
            Ok(()) => IoMode::Direct(engine),
            Err(_) => IoMode::Buffered,
        }
    }
}

fn suits_direct_io(file: &OwnedFd, format: LayerFormat) -> bool {
    let is_aligned = || fstat(file).is_ok_and(|status| status.st_size % ALIGNMENT_MAX == 0);
    is_on_tuned_file_system(file) && (format != LayerFormat::Raw || is_aligned())
}

fn is_on_tuned_file_system(file: impl AsFd) -> bool {
    fstatfs(file).is_ok_and(|status| DIRECT_IO_FILE_SYSTEMS.contains(&i128::from(status.f_type)))
}

fn read_sysctl(name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(Path::new("/proc/sys").join(name)).ok()?;
    text.trim().parse().ok()
}

/// Returns the fastest of the `working` engines that the kernel's settings leave to an unprivileged QEMU.
fn best_engine(working: &[AioEngine], sysctl: impl Fn(&str) -> Option<u64>) -> AioEngine {
    let free_events = || sysctl("fs/aio-max-nr")?.checked_sub(sysctl("fs/aio-nr")?);
    if working.contains(&AioEngine::IoUring) && sysctl("kernel/io_uring_disabled").unwrap_or(0) == 0 {
        AioEngine::IoUring
    } else if working.contains(&AioEngine::Native) && free_events() >= Some(NATIVE_AIO_EVENTS_MIN) {
        AioEngine::Native
    } else {
        AioEngine::Threads
    }
}

/// Returns whether the release survives the agent's block graph changes on a disk with an I/O thread.
///
/// Before 7.0, `blockdev-reopen` crashes (fixed by commit aba8205be070). From 8.0, a disk can stop responding
/// after a drain (fixed in 8.2.2 by commit 5bdbaebcce18).
fn has_safe_iothreads(version: QemuVersion) -> bool {
    version.major == 7 || (version.major, version.minor, version.micro) >= (8, 2, 2)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, fcntl_getfl, memfd_create};

    use super::*;
    use crate::hypervisor::qemu::fd_sets::open_rw_and_ro;

    const TUNED: DiskTuning = DiskTuning {
        aio: Some(AioEngine::Native),
        has_iothread: true,
    };

    #[test]
    fn engine_falls_back_where_the_build_or_the_kernel_lacks_it() {
        use AioEngine::{IoUring, Native, Threads};
        for (working, disabled, events_in_use, expected) in [
            (&[IoUring, Native][..], None, 0, IoUring),
            (&[IoUring, Native], Some(1), 0, Native),
            (&[Native], Some(0), 0, Native),
            (&[Native], None, 60_000, Threads),
            (&[], None, 0, Threads),
        ] {
            let sysctl = |name: &str| match name {
                "fs/aio-max-nr" => Some(65_536),
                "fs/aio-nr" => Some(events_in_use),
                _ => disabled,
            };
            assert_eq!(best_engine(working, sysctl), expected);
        }
    }

    #[test]
    fn releases_with_iothread_bugs_use_the_main_loop() {
        let is_safe =
            |[major, minor, micro]: [u32; 3]| has_safe_iothreads(QemuVersion { major, minor, micro });
        assert_eq!([[6, 2, 0], [8, 1, 5], [8, 2, 1]].map(is_safe), [false; 3]);
        assert_eq!([[7, 2, 0], [8, 2, 2], [10, 1, 0]].map(is_safe), [true; 3]);
    }

    #[test]
    fn descriptor_flags_match_the_mode() {
        for length in [4096, 512] {
            let file = tempfile::NamedTempFile::new().unwrap();
            file.as_file().set_len(length).unwrap();
            let descriptors = open_rw_and_ro(file.path()).unwrap();
            let is_direct = TUNED.apply(&descriptors, LayerFormat::Raw) != IoMode::Buffered;
            assert!(length == 4096 || !is_direct);
            for descriptor in &descriptors {
                assert_eq!(
                    fcntl_getfl(descriptor).unwrap().contains(OFlags::DIRECT),
                    is_direct
                );
            }
        }
    }

    #[test]
    fn tmpfs_is_buffered() {
        let descriptors = ["rw", "ro"].map(|name| memfd_create(name, MemfdFlags::CLOEXEC).unwrap());
        assert_eq!(TUNED.apply(&descriptors, LayerFormat::Qcow2), IoMode::Buffered);
    }

    #[test]
    fn guest_of_an_earlier_release_is_not_tuned() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(DiskTuning::load(dir.path()), DiskTuning::default());
        TUNED.save(dir.path()).unwrap();
        assert_eq!(DiskTuning::load(dir.path()), TUNED);
    }
}
