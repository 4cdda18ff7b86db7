//! Reads directories and file attributes from the appliance, whose answers are not trusted.

use api::{BackupEntry, BackupEntryKind, Timestamp};

use super::error::BrowseError;
use super::guestfish::{Guestfish, tolerate_failure};
use super::path::{GuestPath, display_text, is_valid_name};

const ENTRIES_MAX: usize = 500_000;
const NAMES_BYTES_MAX: usize = 32 << 20;

/// The attributes of a file, without following a symbolic link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileStatus {
    pub kind: BackupEntryKind,
    pub size: u64,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub modified_at: Option<Timestamp>,
}

/// Returns the attributes of a path in the appliance.
pub async fn status(shell: &mut Guestfish, path: &[u8]) -> Result<FileStatus, BrowseError> {
    let output = shell.run("lstatns", &[path]).await?;
    parse_status(&String::from_utf8_lossy(&output)).ok_or_else(|| BrowseError::Read {
        reason: "the file's attributes are invalid".to_owned(),
    })
}

/// Returns the sorted names in a directory of the appliance.
pub async fn names(shell: &mut Guestfish, path: &[u8]) -> Result<Vec<Vec<u8>>, BrowseError> {
    // A symbolic link would be resolved in the appliance, where it means something else than in the guest.
    if status(shell, path).await?.kind != BackupEntryKind::Directory {
        return Err(BrowseError::InvalidPath {
            rule: "must name a folder",
        });
    }
    shell.start_transfer("ls0", path, &[]).await?;
    parse_names(&shell.read(NAMES_BYTES_MAX + 1).await?)
}

/// Describes one entry. A damaged one has an unknown kind, so that it does not hide its neighbours.
pub async fn entry(
    shell: &mut Guestfish,
    mount_point: &str,
    path: &GuestPath,
) -> Result<BackupEntry, BrowseError> {
    let remote = path.below(mount_point);
    let status = tolerate_failure(status(shell, &remote).await)?;
    let kind = status.map_or(BackupEntryKind::Unknown, |status| status.kind);
    let link_target = match kind {
        BackupEntryKind::Symlink => tolerate_failure(shell.run("readlink", &[&remote]).await)?,
        _ => None,
    };
    Ok(BackupEntry {
        name: display_text(path.name().unwrap_or_default()),
        path: path.to_string(),
        kind,
        size_bytes: status
            .filter(|_| kind == BackupEntryKind::File)
            .map(|status| status.size),
        modified_at: status.and_then(|status| status.modified_at),
        link_target: link_target.as_deref().map(display_text),
    })
}

fn parse_names(output: &[u8]) -> Result<Vec<Vec<u8>>, BrowseError> {
    let valid = output.split(|byte| *byte == 0).filter(|name| is_valid_name(name));
    let mut names: Vec<Vec<u8>> = valid.take(ENTRIES_MAX + 1).map(<[u8]>::to_vec).collect();
    if output.len() > NAMES_BYTES_MAX || names.len() > ENTRIES_MAX {
        return Err(BrowseError::DirectoryTooLarge);
    }
    names.sort_by_cached_key(|name| (name.to_ascii_lowercase(), name.clone()));
    names.dedup();
    Ok(names)
}

/// Parses lines such as `st_size: 12`.
fn parse_status(output: &str) -> Option<FileStatus> {
    let field = |name: &str| {
        let value = output
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))?;
        value.parse::<i64>().ok()
    };
    let number = |name: &str| u32::try_from(field(name)?).ok();

    let mode = number("st_mode")?;
    let kind = match mode & libc::S_IFMT {
        libc::S_IFDIR => BackupEntryKind::Directory,
        libc::S_IFREG => BackupEntryKind::File,
        libc::S_IFLNK => BackupEntryKind::Symlink,
        _ => BackupEntryKind::Special,
    };
    let modified_ms = field("st_mtime_sec").and_then(|seconds| seconds.checked_mul(1000));
    Some(FileStatus {
        kind,
        size: u64::try_from(field("st_size")?).ok()?,
        mode,
        uid: number("st_uid")?,
        gid: number("st_gid")?,
        modified_at: modified_ms.and_then(Timestamp::from_unix_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_impossible_ones_dropped() {
        let names = parse_names(b"b\0..\0A\0x/y\0\0a\n\0.\0b\0").unwrap();
        assert_eq!(names, [b"A".to_vec(), b"a\n".to_vec(), b"b".to_vec()]);
        let too_many = parse_names(&b"a\0".repeat(ENTRIES_MAX + 1));
        assert!(matches!(too_many, Err(BrowseError::DirectoryTooLarge)));
    }

    #[test]
    fn status_survives_an_impossible_time_but_not_a_negative_size() {
        let parse = |size: i64, time: i64| {
            parse_status(&format!(
                "st_mode: 33188\nst_uid: 7\nst_gid: 8\nst_size: {size}\nst_mtime_sec: {time}"
            ))
        };
        let status = parse(1 << 40, 60).unwrap();
        assert_eq!((status.kind, status.size), (BackupEntryKind::File, 1 << 40));
        assert_eq!((status.mode, status.uid, status.gid), (0o100_644, 7, 8));
        assert_eq!(status.modified_at, Timestamp::from_unix_ms(60_000));
        assert_eq!(parse(1, i64::MAX).unwrap().modified_at, None);
        assert_eq!(parse(-1, 60), None);
    }
}
