//! Unattended installation of Windows: builds the CD on which Setup finds `autounattend.xml`.
//!
//! The CD is rebuilt for every launch, and holds the answers only while the first disk is blank. An installed
//! system is therefore never reinstalled, and cannot read the password from the CD.

mod answer_file;
mod iso;

use std::io;
use std::path::{Path, PathBuf};

use api::{ClockBase, WindowsSetup};

use super::GuestDisk;
use super::cloud_init::{console_password, generate_password};
use super::instance_dir::CONSOLE_PASSWORD_FILE;
use crate::storage::disks::DiskReader;
use crate::storage::volume::DiskBackend;
use crate::sys::fs::{FileError, file_error, write_atomic};

/// File name of the CD in the instance directory.
const CD_FILE: &str = "windows-setup.iso";
/// A disk counts as blank if this much of its start is zero, which covers every partition table.
const BLANK_CHECK_BYTES: usize = 1 << 20;
/// Ends the first sector of a disk with an MBR or GPT partition table.
const MBR_SIGNATURE: [u8; 2] = [0x55, 0xAA];

/// Returns whether the guest has a first disk and nothing is installed on it. Blocks.
pub(super) fn is_first_disk_blank(disks: &[GuestDisk]) -> Result<bool, FileError> {
    // What a restore has yet to bring may be a system or data, which Setup must not overwrite.
    if disks.iter().any(GuestDisk::is_restoring) {
        return Ok(false);
    }

    let start = disks.first().map(read_start).transpose()?.flatten();
    Ok(start.is_some_and(|start| is_blank(&start)))
}

/// Returns whether a disk has data but no partition table, such as a file system on the whole disk. Windows
/// takes it for empty and may number it 0, in which case the answers would format it. Blocks.
pub(super) fn has_unpartitioned_data(disks: &[GuestDisk]) -> Result<bool, FileError> {
    for disk in disks {
        if read_start(disk)?.is_some_and(|start| is_unpartitioned_data(&start)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_blank(start: &[u8]) -> bool {
    start.iter().all(|byte| *byte == 0)
}

fn is_unpartitioned_data(start: &[u8]) -> bool {
    !is_blank(start) && start.get(510..512) != Some(MBR_SIGNATURE.as_slice())
}

fn read_start(disk: &GuestDisk) -> Result<Option<Vec<u8>>, FileError> {
    if let DiskBackend::Rbd(image) = &disk.backend {
        return image.read_start(BLANK_CHECK_BYTES).map(Some);
    }
    let Some(top) = disk.chain().first() else {
        return Ok(None);
    };
    let mut start = vec![0; BLANK_CHECK_BYTES];
    DiskReader::open(disk.chain())
        .and_then(|reader| reader.read_at(&mut start, 0))
        .map_err(file_error("read", &top.path))?;
    Ok(Some(start))
}

/// Writes the CD for the instance `name` to its directory `dir`, and returns its path.
pub(super) fn write_cd(
    dir: &Path,
    name: &str,
    setup: &WindowsSetup,
    clock: ClockBase,
    may_install: bool,
) -> Result<PathBuf, FileError> {
    let path = dir.join(CD_FILE);
    let answers = if may_install {
        Some(answer_file::render(setup, name, &ensure_password(dir)?, clock))
    } else {
        None
    };
    let file = answers.as_ref().map(|text| ("AUTOUNATTEND.XML", text.as_bytes()));
    let image = iso::build("UNATTEND", file);
    let image = image.ok_or_else(|| file_error("write", &path)(io::ErrorKind::FileTooLarge.into()))?;
    write_atomic(&path, &image)?;
    Ok(path)
}

fn ensure_password(dir: &Path) -> Result<String, FileError> {
    if let Some(password) = console_password(dir)? {
        return Ok(password);
    }
    // Windows Server requires three classes of characters.
    let password = format!("Win-{}", generate_password());
    write_atomic(&dir.join(CONSOLE_PASSWORD_FILE), password.as_bytes())?;
    Ok(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_without_a_partition_table_is_detected() {
        let mut start = vec![0; 4096];
        assert!(!is_unpartitioned_data(&start));
        // The magic number of ext4.
        start[1080..1082].copy_from_slice(&[0x53, 0xEF]);
        assert!(is_unpartitioned_data(&start));
        start[510..512].copy_from_slice(&MBR_SIGNATURE);
        assert!(!is_unpartitioned_data(&start));
    }

    #[test]
    fn cd_has_answers_only_for_a_blank_disk() {
        let dir = tempfile::tempdir().unwrap();
        let setup = WindowsSetup {
            user: "ada".to_owned(),
            locale: "en-US".to_owned(),
            edition: None,
        };
        let cd = |is_blank| {
            let path = write_cd(dir.path(), "desk", &setup, ClockBase::Utc, is_blank);
            std::fs::read(path.unwrap()).unwrap()
        };
        let (first, second, installed) = (cd(true), cd(true), cd(false));
        let password = console_password(dir.path()).unwrap().unwrap();
        let has_password = |cd: &[u8]| String::from_utf8_lossy(cd).contains(&password);
        assert!(first == second && has_password(&first));
        assert!(installed.len() == first.len() && !has_password(&installed));
    }
}
