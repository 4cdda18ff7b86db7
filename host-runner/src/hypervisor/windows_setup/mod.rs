//! Unattended installation of Windows: builds the CD on which Setup finds `autounattend.xml`.
//!
//! The CD is rebuilt for every launch, and holds the answers only while the first disk is blank. An installed
//! system is therefore never reinstalled, and cannot read the password from the CD.

mod answer_file;
mod iso;

use std::io;
use std::path::{Path, PathBuf};

use api::WindowsSetup;

use super::GuestDisk;
use super::cloud_init::{console_password, generate_password};
use super::instance_dir::CONSOLE_PASSWORD_FILE;
use crate::storage::disks::DiskReader;
use crate::sys::fs::{FileError, file_error, write_atomic};

/// File name of the CD in the instance directory.
const CD_FILE: &str = "windows-setup.iso";
/// A disk counts as blank if this much of its start is zero, which covers every partition table.
const BLANK_CHECK_BYTES: usize = 1 << 20;

/// Returns whether the guest has a first disk and nothing is installed on it. Blocks.
pub(super) fn is_first_disk_blank(disks: &[GuestDisk]) -> Result<bool, FileError> {
    let Some((disk, top)) = disks.first().and_then(|disk| Some((disk, disk.chain.first()?))) else {
        return Ok(false);
    };
    let mut start = vec![0; BLANK_CHECK_BYTES];
    DiskReader::open(&disk.chain)
        .and_then(|reader| reader.read_at(&mut start, 0))
        .map_err(file_error("read", &top.path))?;
    Ok(start.iter().all(|byte| *byte == 0))
}

/// Writes the CD for the instance `name` to its directory `dir`, and returns its path.
pub(super) fn write_cd(
    dir: &Path,
    name: &str,
    setup: &WindowsSetup,
    is_disk_blank: bool,
) -> Result<PathBuf, FileError> {
    let path = dir.join(CD_FILE);
    let answers = if is_disk_blank {
        Some(answer_file::render(setup, name, &ensure_password(dir)?))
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
    fn cd_has_answers_only_for_a_blank_disk() {
        let dir = tempfile::tempdir().unwrap();
        let setup = WindowsSetup {
            user: "ada".to_owned(),
            locale: "en-US".to_owned(),
            edition: None,
        };
        let cd = |is_blank| {
            let path = write_cd(dir.path(), "desk", &setup, is_blank);
            std::fs::read(path.unwrap()).unwrap()
        };
        let (first, second, installed) = (cd(true), cd(true), cd(false));
        let password = console_password(dir.path()).unwrap().unwrap();
        let has_password = |cd: &[u8]| String::from_utf8_lossy(cd).contains(&password);
        assert!(first == second && has_password(&first));
        assert!(installed.len() == first.len() && !has_password(&installed));
    }
}
