//! Decides where in the guest a restored file goes, and under which name. Performs no I/O.

use api::Timestamp;
use api::container_init::{VOLUMES_DIRECTORY, volume_path};

use super::super::path::GuestPath;

/// Linux's `NAME_MAX`.
const NAME_BYTES_MAX: usize = 255;
/// What follows the last dot is no extension if it is longer.
const EXTENSION_BYTES_MAX: usize = 16;

/// Returns where a path on a volume is in the guest, given the volume's lines of `/proc/self/mountinfo`.
pub fn in_mounts(path: &GuestPath, mountinfo: &[u8]) -> Option<GuestPath> {
    let through_mount = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ').skip(3).map(unescape);
        let root = GuestPath::from_bytes(&fields.next()?)?;
        let mount_point = GuestPath::from_bytes(&fields.next()?)?;

        let rest = path.names().strip_prefix(root.names())?;
        Some((root.names().len(), mount_point.join_all(rest)))
    };

    // A bind mount shows a part of the volume again, and may be read-only.
    let candidates = mountinfo.split(|byte| *byte == b'\n').filter_map(through_mount);
    candidates.min_by_key(|(depth, _)| *depth).map(|(_, path)| path)
}

/// Returns where a path on a container's disk is in the container.
///
/// A folder of the writable layer has only the files that differ from the image's, so it must replace none.
pub fn in_container(path: &GuestPath, replaces_folder: bool) -> Option<GuestPath> {
    match path.names() {
        [top, volume, rest @ ..] if top == VOLUMES_DIRECTORY.as_bytes() => {
            let mount_point = volume_path(std::str::from_utf8(volume).ok()?);
            Some(GuestPath::from_bytes(mount_point.as_bytes())?.join_all(rest))
        }
        [top, _image, layer, rest @ ..] if top == b"layers" && layer == b"upper" && !replaces_folder => {
            Some(GuestPath::default().join_all(rest))
        }
        _ => None,
    }
}

/// Returns the name for a restored file or folder whose own is taken. A file keeps its extension, so that it still
/// opens.
pub fn backup_name(name: &[u8], is_folder: bool, taken_at: Timestamp) -> Vec<u8> {
    let dot = name.iter().rposition(|byte| *byte == b'.');
    let dot = dot.filter(|dot| !is_folder && *dot > 0 && name.len() - dot <= EXTENSION_BYTES_MAX);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    dated(stem, "backup", taken_at, extension)
}

/// Returns the name under which a replaced folder is kept.
pub fn replaced_name(name: &[u8], now: Timestamp) -> Vec<u8> {
    dated(name, "replaced", now, b"")
}

/// Shortens the stem if necessary, between two characters. The time has no colons, which SMB clients cannot show.
fn dated(stem: &[u8], label: &str, time: Timestamp, extension: &[u8]) -> Vec<u8> {
    let mark = format!(".{label}-{}", time.0.strftime("%Y-%m-%dT%H%M%SZ"));

    let mut length = stem.len().min(NAME_BYTES_MAX - mark.len() - extension.len());
    while length > 0 && stem.get(length).is_some_and(|byte| (0x80..0xc0).contains(byte)) {
        length -= 1;
    }
    [&stem[..length], mark.as_bytes(), extension].concat()
}

/// The kernel writes white space and backslashes as a backslash and three octal digits.
fn unescape(field: &[u8]) -> Vec<u8> {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(3));
        bytes.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8).ok());
        bytes.extend_from_slice(rest);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> GuestPath {
        GuestPath::parse(text).unwrap()
    }

    #[test]
    fn path_follows_the_mount_that_shows_most_of_its_volume() {
        let mountinfo = b"40 1 0:33 /@home/ada /jail ro - btrfs /dev/sda2 rw\n\
            41 1 0:33 /@home /my\\040home rw - btrfs /dev/sda2 rw\n\
            42 1 0:33 /@ / rw - btrfs /dev/sda2 rw\n\
            43 1 0:33 /up /a/../b rw - btrfs /dev/sda2 rw\n";
        let locate = |text| in_mounts(&path(text), mountinfo);

        assert_eq!(locate("/@home/ada/x"), Some(path("/my home/ada/x")));
        assert_eq!(locate("/@/etc/fstab"), Some(path("/etc/fstab")));
        assert_eq!(locate("/@homework/x"), None);
        assert_eq!(locate("/up/x"), None);
        assert_eq!(in_mounts(&path("/etc"), b""), None);
    }

    #[test]
    fn container_has_its_volumes_and_its_layer() {
        let locate = |text, replaces_folder| in_container(&path(text), replaces_folder);

        assert_eq!(locate("/volumes/var%252Fdb/x", true), Some(path("/var/db/x")));
        assert_eq!(locate("/layers/sha256-0/upper/etc", false), Some(path("/etc")));
        assert_eq!(locate("/layers/sha256-0/upper/etc", true), None);
        assert_eq!(locate("/volumes/a%252F..%252Fetc/x", false), None);
        assert_eq!(locate("/lost+found/x", false), None);
    }

    #[test]
    fn dated_name_keeps_the_extension_and_fits() {
        let time = Timestamp("2027-01-31T02:00:05Z".parse().unwrap());
        let dated = |name: &str, is_folder| String::from_utf8(backup_name(name.as_bytes(), is_folder, time));

        assert_eq!(
            dated("a.b.txt", false).unwrap(),
            "a.b.backup-2027-01-31T020005Z.txt"
        );
        assert_eq!(
            dated(".bashrc", false).unwrap(),
            ".bashrc.backup-2027-01-31T020005Z"
        );
        assert_eq!(dated("conf.d", true).unwrap(), "conf.d.backup-2027-01-31T020005Z");

        let long = dated(&format!("{}.docx", "长".repeat(83)), false).unwrap();
        assert_eq!(
            long,
            format!("{}.backup-2027-01-31T020005Z.docx", "长".repeat(74))
        );
    }
}
