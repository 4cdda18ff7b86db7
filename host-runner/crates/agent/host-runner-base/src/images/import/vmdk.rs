//! Parser for VMDK descriptors, the text that maps ranges of a disk (extents) to files.
//!
//! Source: "Virtual Disk Format 5.0", VMware, sections "The Descriptor File" and "Hosted Sparse Extents".

use super::error::invalid_input;
use super::file_slice::FileSlice;
use super::{DISK_BYTES_MAX, ImportError};

const SECTOR_BYTES: u64 = 512;
/// Each extent line starts with one of these.
const ACCESS_MODES: [&str; 3] = ["RW", "RDONLY", "NOACCESS"];
const EXPORT_OVA_REMEDY: &str = "export the VM as an OVA and import that";
/// For comparison, a 2 TiB disk split into 2 GiB extents has a descriptor of 20 KiB.
const DESCRIPTOR_BYTES_MAX: usize = 1 << 20;
/// Each extent keeps a file open. VMware splits its largest such disk, of 2 TiB, into 1,025 extents.
const EXTENTS_MAX: usize = 1_100;

/// Layout of a VMDK disk that spans several files.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct VmdkDescriptor {
    /// The parent disk, if this is a snapshot delta.
    pub(super) parent: Option<String>,
    pub(super) extents: Vec<VmdkExtent>,
}

/// A contiguous range of the disk.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct VmdkExtent {
    /// Length in bytes.
    pub(super) length: u64,
    pub(super) data: ExtentData,
}

/// How an extent is stored.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ExtentData {
    Zeroes,
    /// Raw data in `file`, from byte offset `start`.
    Flat {
        file: String,
        start: u64,
    },
    /// A hosted sparse extent in `file`.
    Sparse {
        file: String,
    },
}

impl VmdkDescriptor {
    /// Reads a standalone descriptor, or the one embedded in a sparse file of zero capacity. Returns `None`
    /// for a self-contained disk.
    pub(super) fn read(slice: &FileSlice) -> Result<Option<Self>, ImportError> {
        let head = slice.read_vec(0, 44)?;
        let text = if head.starts_with(b"KDMV") {
            let u64_at = |offset: usize| {
                let bytes = head
                    .get(offset..offset + 8)
                    .and_then(|bytes| bytes.try_into().ok());
                bytes.map_or(0, u64::from_le_bytes)
            };
            let (capacity, descriptor) = (u64_at(12), u64_at(28));
            if capacity != 0 || descriptor == 0 {
                return Ok(None);
            }
            slice.read_vec(descriptor.saturating_mul(SECTOR_BYTES), DESCRIPTOR_BYTES_MAX)?
        } else if head.starts_with(b"COWD") {
            return Ok(None);
        } else {
            slice.read_vec(0, DESCRIPTOR_BYTES_MAX)?
        };
        let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
        let text =
            input::text::decode_declared(text).unwrap_or_else(|_| String::from_utf8_lossy(text).into_owned());
        Self::parse(slice.name(), &text).map(Some)
    }

    fn parse(name: &str, text: &str) -> Result<Self, ImportError> {
        let mut parent = None;
        let mut extents = Vec::new();
        for line in text.lines().map(str::trim) {
            if let Some((key, value)) = line.split_once('=')
                && key.trim().eq_ignore_ascii_case("parentFileNameHint")
            {
                parent = Some(value.trim().trim_matches('"').to_owned());
            }
            let Some((access, rest)) = line.split_once(char::is_whitespace) else {
                continue;
            };
            if ACCESS_MODES.iter().any(|mode| access.eq_ignore_ascii_case(mode)) {
                extents.push(parse_extent(rest.trim_start()).ok_or_else(|| {
                    let description = format!("a VMDK descriptor with an unsupported line: {line}");
                    invalid_input(name, description, EXPORT_OVA_REMEDY)
                })?);
            }
        }
        let length = extents
            .iter()
            .fold(0_u64, |sum, extent| sum.saturating_add(extent.length));
        if extents.is_empty() {
            let description = "a VMDK descriptor without extents";
            return Err(invalid_input(name, description, EXPORT_OVA_REMEDY));
        }
        if extents.len() > EXTENTS_MAX {
            let description = format!("a VMDK disk with more than {EXTENTS_MAX} extents");
            return Err(invalid_input(name, description, EXPORT_OVA_REMEDY));
        }
        if length > DISK_BYTES_MAX {
            return Err(ImportError::TooLarge {
                disk: name.to_owned(),
            });
        }
        Ok(Self { parent, extents })
    }

    /// Returns the names of the extent files.
    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        self.extents.iter().filter_map(|extent| match &extent.data {
            ExtentData::Zeroes => None,
            ExtentData::Flat { file, .. } | ExtentData::Sparse { file } => Some(file.as_str()),
        })
    }
}

/// Parses an extent line after its access mode: `4192256 SPARSE "disk-s001.vmdk"`, `2048 FLAT
/// "disk-flat.vmdk" 0` or `63 ZERO`.
fn parse_extent(text: &str) -> Option<VmdkExtent> {
    let (sectors, rest) = text.split_once(char::is_whitespace)?;
    let length = sectors.parse::<u64>().ok()?.checked_mul(SECTOR_BYTES)?;
    let rest = rest.trim_start();
    let (kind, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    if kind.eq_ignore_ascii_case("ZERO") {
        return Some(VmdkExtent {
            length,
            data: ExtentData::Zeroes,
        });
    }
    let (file, offset) = rest.trim_start().strip_prefix('"')?.rsplit_once('"')?;
    let file = file.to_owned();
    let data = match kind.to_ascii_uppercase().as_str() {
        "FLAT" | "VMFS" => ExtentData::Flat {
            file,
            start: match offset.trim() {
                "" => 0,
                offset => offset.parse::<u64>().ok()?.checked_mul(SECTOR_BYTES)?,
            },
        },
        "SPARSE" => ExtentData::Sparse { file },
        _ => return None,
    };
    Some(VmdkExtent { length, data })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A descriptor in VMware Workstation's style, with one extent of each kind.
    const DESCRIPTOR: &str = "# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\ncreateType=\"custom\"\n\n# Extent description\n\
        RW 8 SPARSE \"a \"b\"-s001.vmdk\"\nRW 16 FLAT \"c-flat.vmdk\" 128\nRW 4 VMFS \"d-flat.vmdk\"\nRDONLY 63 ZERO\n\n\
        # The Disk Data Base\n#DDB\n\nddb.adapterType = \"ide\"\n";

    #[test]
    fn parses_all_extent_kinds_with_any_line_ending() {
        for text in [
            DESCRIPTOR.to_owned(),
            DESCRIPTOR.replace('\n', " \r\n"),
            format!("\u{feff}{DESCRIPTOR}"),
        ] {
            let descriptor = VmdkDescriptor::parse("disk", &text).unwrap();
            assert_eq!(descriptor.parent, None);
            let extents: Vec<_> = (descriptor.extents.into_iter())
                .map(|extent| (extent.length / 512, extent.data))
                .collect();
            let flat = |file: &str, start| ExtentData::Flat {
                file: file.into(),
                start,
            };
            assert_eq!(
                extents,
                [
                    (
                        8,
                        ExtentData::Sparse {
                            file: "a \"b\"-s001.vmdk".into()
                        }
                    ),
                    (16, flat("c-flat.vmdk", 128 * 512)),
                    (4, flat("d-flat.vmdk", 0)),
                    (63, ExtentData::Zeroes),
                ]
            );
        }
    }

    #[test]
    fn rejects_invalid_lines_and_overflowing_sizes() {
        for line in [
            "RW 8 QUANTUM \"x\"",
            "RW x ZERO",
            "RW 8 FLAT x",
            "RW 99999999999999999999 ZERO",
            "RW 36028797018963968 ZERO",
        ] {
            let message = VmdkDescriptor::parse("disk", line).unwrap_err().to_string();
            assert!(message.contains(line), "{message}");
        }
        let huge = "RW 34359738369 ZERO";
        assert!(matches!(
            VmdkDescriptor::parse("disk", huge),
            Err(ImportError::TooLarge { .. })
        ));
        assert!(
            VmdkDescriptor::parse("disk", "version=1")
                .unwrap_err()
                .to_string()
                .contains("without extents")
        );
    }

    #[test]
    fn limits_the_number_of_extents() {
        let parse = |count| VmdkDescriptor::parse("disk", &"RW 8 FLAT \"a.vmdk\" 0\n".repeat(count));
        assert!(parse(EXTENTS_MAX).is_ok());
        let message = parse(EXTENTS_MAX + 1).unwrap_err().to_string();
        assert!(message.contains("more than 1100 extents"), "{message}");
    }

    #[test]
    fn parses_snapshot_parent() {
        let text = format!("{DESCRIPTOR}parentFileNameHint=\"base.vmdk\"\n");
        assert_eq!(
            VmdkDescriptor::parse("disk", &text).unwrap().parent.as_deref(),
            Some("base.vmdk")
        );
    }
}
