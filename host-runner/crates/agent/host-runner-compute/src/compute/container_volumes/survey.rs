//! Reads which volumes one disk holds.

use std::io;
use std::ops::ControlFlow;
use std::time::Instant;

use api::container_init::{VOLUMES_DIRECTORY, volume_path};

use super::ext4::{FileSystem, ROOT_INODE, ReadAt};
use crate::hypervisor::sanitize;
use crate::storage::disks::DiskReader;
use crate::storage::volume::Volume;

/// A volume as it is on a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredVolume {
    /// Its path in the container.
    pub path: String,
    /// Whether it has anything but directories, which may be the mount points of other volumes.
    pub has_files: bool,
}

/// Lists the volumes on a disk. Blocks.
///
/// A disk on Ceph is copied first, until `deadline` at most. One that is nearly empty takes little time.
pub fn survey_disk(disk: &dyn Volume, deadline: Instant) -> io::Result<Vec<StoredVolume>> {
    let pinned = disk.pin(None).map_err(io::Error::other)?;
    let mut until_deadline = |_percent| {
        if Instant::now() < deadline {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    pinned.fetch(&mut until_deadline).map_err(io::Error::other)?;

    let reader = DiskReader::open(&pinned.files)?;
    list_volumes(&|buffer, offset| reader.read_at(buffer, offset))
}

fn list_volumes(read_at: ReadAt<'_>) -> io::Result<Vec<StoredVolume>> {
    let Some(file_system) = FileSystem::open(read_at)? else {
        return Ok(Vec::new());
    };
    let parent = file_system.find_entry(ROOT_INODE, |entry| {
        entry.is_directory && entry.name == VOLUMES_DIRECTORY
    })?;
    let Some(parent) = parent else {
        return Ok(Vec::new());
    };

    let mut directories = Vec::new();
    file_system.find_entry(parent.inode, |entry| {
        if entry.is_directory {
            directories.push((volume_path(&sanitize(entry.name.as_bytes())), entry.inode));
        }
        false
    })?;
    directories.sort();

    let describe = |(path, inode)| {
        Ok(StoredVolume {
            path,
            has_files: has_files(&file_system, inode)?,
        })
    };
    directories.into_iter().map(describe).collect()
}

fn has_files(file_system: &FileSystem<'_>, top: u32) -> io::Result<bool> {
    let mut pending = vec![top];
    while let Some(directory) = pending.pop() {
        let file = file_system.find_entry(directory, |entry| {
            pending.push(entry.inode);
            !entry.is_directory
        })?;
        if file.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::fs;
    use std::process::Command;

    use super::super::fields::Fields as _;
    use super::*;

    /// Returns a disk with a file in `/srv/media`, and only this many directories in `/cache`.
    fn disk(options: &str, directories: u32) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let volumes = dir.path().join("root/volumes");
        for number in 0..directories {
            fs::create_dir_all(volumes.join(format!("cache/{number:0>200}"))).unwrap();
        }
        fs::create_dir_all(volumes.join("srv%2Fmedia/2026")).unwrap();
        fs::write(volumes.join("srv%2Fmedia/2026/photo"), "").unwrap();

        let arguments = format!("-q -t ext4 -d root {options} disk 16M");
        let output = Command::new("/sbin/mke2fs")
            .args(arguments.split(' '))
            .current_dir(&dir)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        fs::read(dir.path().join("disk")).unwrap()
    }

    fn read(disk: &[u8], buffer: &mut [u8], offset: u64) -> io::Result<()> {
        buffer.copy_from_slice(disk.field(offset.try_into().unwrap(), buffer.len())?);
        Ok(())
    }

    fn list(disk: &[u8]) -> io::Result<Vec<StoredVolume>> {
        list_volumes(&|buffer, offset| read(disk, buffer, offset))
    }

    #[test]
    fn volumes_are_found_in_each_layout() {
        let expected = [("/cache", false), ("/srv/media", true)].map(|(path, has_files)| StoredVolume {
            path: path.to_owned(),
            has_files,
        });

        // With 8 inodes in a group, the last layout has directories in several meta groups.
        for options in [
            "-b 4096 -O ^64bit",
            "-b 1024",
            "-b 1024 -g 256 -N 512 -O meta_bg,^resize_inode",
        ] {
            assert_eq!(list(&disk(options, 300)).unwrap(), expected, "{options}");
        }
    }

    #[test]
    fn blank_disk_has_no_volumes_but_an_unsupported_one_is_an_error() {
        assert_eq!(list(&[0; 4096]).unwrap(), []);
        assert!(list(&disk("-O inline_data", 1)).is_err());
    }

    #[test]
    fn damage_to_any_byte_that_is_read_causes_no_panic() {
        let mut disk = disk("-b 1024", 1);
        let positions = RefCell::new(std::collections::BTreeSet::new());
        list_volumes(&|buffer, offset| {
            let start = usize::try_from(offset).unwrap();
            positions.borrow_mut().extend(start..start + buffer.len());
            read(&disk, buffer, offset)
        })
        .unwrap();

        let mut errors = 0;
        for position in positions.into_inner() {
            for value in [0, 0xff] {
                let intact = std::mem::replace(&mut disk[position], value);
                errors += u32::from(list(&disk).is_err());
                disk[position] = intact;
            }
        }
        assert!(errors > 0);
    }
}
