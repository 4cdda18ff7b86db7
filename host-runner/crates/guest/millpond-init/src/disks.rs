//! Finds the guest's disks, and formats, mounts and grows the writable ones.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use api_types::container_init::InitConfig;
use mkext4::{FsBuilder, Options, RegionSink};
use rustix::mount::{MountFlags, mount_remount};

use crate::boot::{list, mount};
use crate::context::Context as _;
use crate::log::Log;
use crate::syscalls::{self, FileSystemRequest};

const MOUNT_POINTS: &str = "/disks";
const BLOCK_BYTES: u64 = 4096;
/// A disk is blank if this much is zero. Btrfs, for one, starts only at 64 KiB.
const BLANK_BYTES: usize = 128 << 10;
/// Formatting needs memory in proportion to the size, so the kernel grows a file system beyond this.
const FORMAT_BYTES_MAX: u64 = 4 << 30;
const GROUP_BYTES: u64 = 128 << 20;
const GROW_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Disks {
    pub image: PathBuf,
    seed: PathBuf,
    writable: Vec<PathBuf>,
}

impl Disks {
    /// Tells the disks apart by their properties, because their order depends on when each was added.
    pub fn find() -> io::Result<Self> {
        let mut disks = Self::default();
        for entry in list("/sys/block", "vd") {
            let device = Path::new("/dev").join(entry.file_name().unwrap_or_default());
            if fs::read_to_string(entry.join("ro"))?.trim() == "0" {
                disks.writable.push(device);
            } else if read_start(&device, 1)? == b"{" {
                disks.seed = device;
            } else {
                disks.image = device;
            }
        }
        Ok(disks)
    }

    pub fn read_config(&self) -> io::Result<InitConfig> {
        let seed = BufReader::new(File::open(&self.seed).cannot("find the seed disk")?);
        serde_json::from_slice(&seed.split(0).next().transpose()?.unwrap_or_default())
            .cannot("read the seed disk")
    }

    /// Mounts the writable disks, and returns their mount points.
    pub fn mount_writable(&self, log: &Log) -> io::Result<Vec<PathBuf>> {
        for (index, device) in self.writable.iter().enumerate() {
            if read_start(device, BLANK_BYTES)? == vec![0; BLANK_BYTES] {
                format(device).cannot(format_args!("format disk {index}"))?;
            }
            mount(device, mount_point(index), "ext4", "errors=remount-ro")
                .cannot(format_args!("use disk {index}, which must be blank or hold ext4"))?;
            grow(index, size_of_device(device)?, log);
        }
        Ok((0..self.writable.len()).map(mount_point).collect())
    }

    /// Follows the host's resizing of the disks, forever.
    pub fn grow_with_devices(&self, log: &Log) {
        let mut sizes = vec![0; self.writable.len()];
        while !sizes.is_empty() {
            std::thread::sleep(GROW_INTERVAL);
            for (index, (device, known)) in self.writable.iter().zip(&mut sizes).enumerate() {
                if let Ok(size) = size_of_device(device)
                    && std::mem::replace(known, size) != size
                {
                    grow(index, size, log);
                }
            }
        }
    }
}

/// Sends a request to the file system of each writable disk, and returns the number that have accepted it.
pub fn control_all(request: FileSystemRequest) -> usize {
    list(MOUNT_POINTS, "")
        .iter()
        .filter(|disk| syscalls::control(disk, request).is_ok())
        .count()
}

fn mount_point(index: usize) -> PathBuf {
    Path::new(MOUNT_POINTS).join(index.to_string())
}

/// Zeroing the new inode tables would allocate them on the host. With `init_itable`, a resize leaves that to a
/// background thread, which `noinit_itable` then stops.
fn grow(index: usize, bytes: u64, log: &Log) {
    let (target, blocks) = (mount_point(index), bytes / BLOCK_BYTES);
    let remount =
        |option: &str| drop(mount_remount(&target, MountFlags::NOATIME, option).map_err(io::Error::from));
    remount("init_itable");
    if let Err(error) = syscalls::control(&target, FileSystemRequest::Resize { blocks }) {
        log.note(&format!("cannot grow the file system of disk {index}: {error}"));
    }
    remount("noinit_itable");
}

fn size_of_device(device: &Path) -> io::Result<u64> {
    File::open(device)?.seek(io::SeekFrom::End(0))
}

fn read_start(device: &Path, length: usize) -> io::Result<Vec<u8>> {
    let mut start = vec![0; length];
    File::open(device)?.read_exact(&mut start).map(|()| start)
}

fn format(device: &Path) -> mkext4::Result<()> {
    let mut uuid = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut uuid)?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    // The kernel adds a partial last group only if it is large enough.
    let size = size_of_device(device)?.min(FORMAT_BYTES_MAX);
    let size = if size > GROUP_BYTES {
        size - size % GROUP_BYTES
    } else {
        size
    };
    let mut options = Options::new(size, uuid, u32::try_from(now).unwrap_or(0).into());
    options.reserved_percent = 1;
    let mut sink = BlankDisk {
        file: File::options().write(true).open(device)?,
        start: vec![0; BLANK_BYTES],
    };
    FsBuilder::new(options)?.seal()?.writer(&mut sink)?.finish()?;
    sink.file.sync_all()?;
    sink.file.write_all_at(&sink.start, 0)?;
    Ok(sink.file.sync_all()?)
}

/// Holds back the start of the disk, so that it still counts as blank after an interrupted format.
struct BlankDisk {
    file: File,
    start: Vec<u8>,
}

impl RegionSink for BlankDisk {
    fn data(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let start = usize::try_from(offset)
            .ok()
            .and_then(|offset| self.start.get_mut(offset..));
        let held = io::Write::write(&mut start.unwrap_or_default(), bytes)?;
        self.file.write_all_at(&bytes[held..], offset + held as u64)
    }

    fn zeros(&mut self, _offset: u64, _length: u64) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_disk_of_any_size_passes_e2fsck() {
        for mib in [16, 127, 129, 1000, 1 << 20] {
            let disk = tempfile::NamedTempFile::new().unwrap();
            disk.as_file().set_len(mib << 20).unwrap();
            format(disk.path()).unwrap();
            let check = std::process::Command::new("/sbin/e2fsck")
                .arg("-fn")
                .arg(disk.path())
                .output()
                .unwrap();
            assert!(check.status.success(), "{mib} MiB: {check:?}");
        }
    }
}
