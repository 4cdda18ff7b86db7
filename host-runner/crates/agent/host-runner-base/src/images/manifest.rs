//! Image manifest format and validation. A manifest is untrusted input until it has been validated here.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};

use api::{ContainerSettings, Mib, is_container_image};

use super::ImageError;
use super::digest::{BlobDigest, DigestAlgorithm, Sha256Hex};

pub(super) const MANIFEST_BYTES_MAX: u64 = 64 * 1024;
/// The x86 kernel accepts 2,048 bytes including the terminator. The rest is reserved for the instance name,
/// which the hypervisor appends.
const COMMAND_LINE_BYTES_MAX: usize = 1_920;
const TEXT_CHARS_MAX: usize = 200;
const MEMORY_MIN_MIB_RANGE: std::ops::RangeInclusive<u32> = 16..=16_777_216;

/// The naming rule, as quoted in errors.
pub(super) const NAME_RULE: &str = "1 to 63 of a-z, 0-9 and -, starting and ending with a letter or digit";

/// Returns the part of a file's name that stands for an image. No image name has a `+`.
pub(super) fn to_file_stem(name: &str) -> String {
    name.replace('/', "+")
}

pub(super) fn from_file_stem(stem: &str) -> String {
    stem.replace('+', "/")
}

/// Returns whether `name` is a valid image name. Names are used as file names.
pub(super) fn is_valid_name(name: &str) -> bool {
    if is_container_image(name) {
        return container_image::is_valid_reference(name);
    }
    let bytes = name.as_bytes();
    let is_label_char = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    (1..=63).contains(&bytes.len())
        && bytes.iter().all(|b| is_label_char(b) || *b == b'-')
        && bytes.first().is_some_and(is_label_char)
        && bytes.last().is_some_and(is_label_char)
}

/// Rejects an invalid image name.
pub fn check_name(name: &str) -> Result<(), ImageError> {
    if is_valid_name(name) {
        return Ok(());
    }
    Err(ImageError::InvalidName {
        name: name.to_owned(),
        rule: if is_container_image(name) {
            container_image::REFERENCE_RULE
        } else {
            NAME_RULE
        },
    })
}

/// Reference to one file of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "SerializedBlobRef", into = "SerializedBlobRef")]
pub(super) struct BlobRef {
    pub(super) digest: BlobDigest,
    /// Size in bytes.
    pub(super) size: u64,
}

/// Serialized form of [`BlobRef`]. Exactly one of the two digests must be set.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SerializedBlobRef {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sha256: Option<Sha256Hex>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fsverity: Option<Sha256Hex>,
    size: u64,
}

impl TryFrom<SerializedBlobRef> for BlobRef {
    type Error = &'static str;

    fn try_from(serialized: SerializedBlobRef) -> Result<Self, Self::Error> {
        let digest = match (serialized.sha256, serialized.fsverity) {
            (Some(hex), None) => BlobDigest::Sha256(hex),
            (None, Some(hex)) => BlobDigest::Fsverity(hex),
            _ => return Err("a file must have exactly one digest, `sha256` or `fsverity`"),
        };
        Ok(Self {
            digest,
            size: serialized.size,
        })
    }
}

impl From<BlobRef> for SerializedBlobRef {
    fn from(blob: BlobRef) -> Self {
        let (sha256, fsverity) = match blob.digest {
            BlobDigest::Sha256(hex) => (Some(hex), None),
            BlobDigest::Fsverity(hex) => (None, Some(hex)),
        };
        Self {
            sha256,
            fsverity,
            size: blob.size,
        }
    }
}

/// Firmware other than BIOS that an image without a kernel requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ImageFirmware {
    Uefi,
}

/// Disk and NIC model, if other than virtio.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DeviceModel {
    /// Emulated hardware, for guests without virtio drivers.
    Emulated,
}

/// What a container image has in addition to its kernel and initrd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ContainerManifest {
    /// The digest by which container tools know the image.
    pub(super) digest: String,
    /// The merged layers, as an ext4 disk that all instances share.
    pub(super) root: BlobRef,
    pub(super) settings: ContainerSettings,
}

/// Describes the contents of an image.
///
/// Contains nothing host-specific, so its digest identifies the image on every host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ImageManifest {
    pub(super) version: u32,
    pub(super) name: String,
    pub(super) title: String,
    pub(super) summary: String,
    /// `None` if the disk has its own boot loader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) kernel: Option<BlobRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) initrd: Option<BlobRef>,
    /// Raw base disk that each instance's disk starts from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) disk: Option<BlobRef>,
    /// Installer or data CD.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cd: Option<BlobRef>,
    /// Whether the CD has no boot loader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_data_cd: bool,
    /// `None` for BIOS boot and direct kernel boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) firmware: Option<ImageFirmware>,
    /// The UEFI boot entries of the instance that the image was saved from, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) boot_entries: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) devices: Option<DeviceModel>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) container: Option<Box<ContainerManifest>>,
    pub(super) command_line: String,
    pub(super) memory_min_mib: Mib,
    /// Build recipe and input versions. Builds with equal values produce the same image.
    pub(super) made_from: String,
}

impl ImageManifest {
    /// The first format version.
    pub(super) const VERSION_MIN: u32 = 1;
    /// The newest format version that this agent reads.
    const VERSION_MAX: u32 = 6;

    /// Returns the oldest format version that can express this manifest, so that older agents can read it
    /// whenever possible.
    pub(super) fn required_version(&self) -> u32 {
        let uses_fsverity = |blob: &BlobRef| blob.digest.algorithm() == DigestAlgorithm::Fsverity;
        if self.boot_entries.is_some() {
            Self::VERSION_MAX
        } else if self.container.is_some() {
            5
        } else if self.is_data_cd {
            4
        } else if self.cd.is_some() || self.devices.is_some() {
            3
        } else if self.firmware.is_some() || self.blobs().any(uses_fsverity) {
            2
        } else {
            Self::VERSION_MIN
        }
    }

    /// Parses and validates the manifest of the image `name`. The error describes the problem.
    pub(super) fn parse(name: &str, bytes: &[u8]) -> Result<Self, String> {
        let manifest: Self =
            serde_json::from_slice(bytes).map_err(|err| format!("cannot parse the manifest: {err}"))?;
        manifest.validate(name)?;
        Ok(manifest)
    }

    /// Validates the fields. The error describes the violated rule.
    pub(super) fn validate(&self, name: &str) -> Result<(), String> {
        if !(Self::VERSION_MIN..=Self::VERSION_MAX).contains(&self.version) {
            return Err(format!(
                "unsupported manifest version {} (the newest supported version is {})",
                self.version,
                Self::VERSION_MAX
            ));
        }
        if self.name != name {
            return Err(format!("the manifest belongs to image {:?}", self.name));
        }
        if is_container_image(name) != (self.container.is_some() && self.initrd.is_some()) {
            return Err("a name with a tag is for a container image, and only for one".to_owned());
        }
        if self.to_bytes().len() as u64 > MANIFEST_BYTES_MAX {
            return Err(format!("the manifest is larger than {MANIFEST_BYTES_MAX} bytes"));
        }
        match (&self.kernel, &self.disk) {
            (None, None) if self.cd.is_none() => {
                return Err("the manifest has no kernel, disk or CD".to_owned());
            }
            (Some(_), _) | (_, Some(_)) if self.cd.is_some() => {
                return Err("a CD cannot be combined with a kernel or a disk".to_owned());
            }
            (None, _) if self.initrd.is_some() || !self.command_line.is_empty() => {
                return Err("an initrd or a command line requires a kernel".to_owned());
            }
            (Some(_), _) if self.firmware.is_some() => {
                return Err("firmware cannot be combined with a kernel".to_owned());
            }
            _ if self.is_data_cd && self.cd.is_none() => {
                return Err("the manifest of a data CD has no CD".to_owned());
            }
            _ => {}
        }
        for (field, text) in [
            ("title", &self.title),
            ("summary", &self.summary),
            ("made_from", &self.made_from),
        ] {
            if text.chars().count() > TEXT_CHARS_MAX || text.chars().any(char::is_control) {
                return Err(format!(
                    "the {field} field is longer than {TEXT_CHARS_MAX} characters or contains control characters"
                ));
            }
        }
        let printable = |b: u8| b == b' ' || b.is_ascii_graphic();
        if self.command_line.len() > COMMAND_LINE_BYTES_MAX || !self.command_line.bytes().all(printable) {
            return Err(format!(
                "the kernel command line is longer than {COMMAND_LINE_BYTES_MAX} bytes or is not printable ASCII"
            ));
        }
        if !MEMORY_MIN_MIB_RANGE.contains(&self.memory_min_mib.0) {
            return Err(format!(
                "the minimum memory of {} MiB is outside the range {} to {}",
                self.memory_min_mib.0,
                MEMORY_MIN_MIB_RANGE.start(),
                MEMORY_MIN_MIB_RANGE.end()
            ));
        }
        Ok(())
    }

    /// Serializes the manifest in its on-disk form.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        // Strings and numbers always serialize.
        let mut bytes = serde_json::to_vec_pretty(self).unwrap_or_default();
        bytes.push(b'\n');
        bytes
    }

    /// Returns the digest that identifies this version of the image on every host.
    pub(super) fn digest(&self) -> Sha256Hex {
        Sha256Hex::compute(&self.to_bytes())
    }

    pub(super) fn set_boot_entries(&mut self, entries: &[u8]) {
        self.boot_entries = Some(BASE64.encode(entries));
        // Entries are of use only to UEFI, even if the disk has a boot sector too.
        self.firmware = Some(ImageFirmware::Uefi);
    }

    pub(super) fn decode_boot_entries(&self) -> Option<Vec<u8>> {
        BASE64.decode(self.boot_entries.as_ref()?).ok()
    }

    /// Returns all files of the image.
    pub(super) fn blobs(&self) -> impl Iterator<Item = &BlobRef> {
        let boot = self.kernel.iter().chain(&self.initrd);
        boot.chain(&self.disk)
            .chain(&self.cd)
            .chain(self.container.iter().map(|container| &container.root))
    }

    /// Returns the total size of the image's files.
    pub(super) fn size(&self) -> Mib {
        // A hostile manifest may claim sizes whose sum overflows.
        let bytes = self
            .blobs()
            .fold(0_u64, |sum, blob| sum.saturating_add(blob.size));
        Mib::ceil_from_bytes(bytes)
    }

    /// Returns the size of the base disk, or zero if there is none.
    pub(super) fn disk_min(&self) -> Mib {
        self.disk
            .as_ref()
            .map_or(Mib::ZERO, |disk| Mib::ceil_from_bytes(disk.size))
    }
}

/// Returns whether the image with this kernel command line can run the script and the checks of a lab. An image that
/// is saved from an instance inherits the command line.
pub fn has_lab_agent(command_line: &str) -> bool {
    command_line.split(' ').any(|word| word == "millpond.lab_agent=1")
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub fn sample(name: &str) -> ImageManifest {
        ImageManifest {
            version: ImageManifest::VERSION_MIN,
            name: name.to_owned(),
            title: "Tiny Linux".to_owned(),
            summary: "A small guest".to_owned(),
            kernel: Some(BlobRef {
                digest: BlobDigest::Sha256(Sha256Hex::compute(b"kernel")),
                size: 6,
            }),
            initrd: None,
            disk: None,
            cd: None,
            is_data_cd: false,
            firmware: None,
            boot_entries: None,
            devices: None,
            container: None,
            command_line: "console=ttyS0".to_owned(),
            memory_min_mib: Mib(128),
            made_from: "recipe 1".to_owned(),
        }
    }

    fn parse_error(edit: impl FnOnce(&mut serde_json::Value)) -> String {
        let mut json = serde_json::to_value(sample("tiny")).unwrap();
        edit(&mut json);
        ImageManifest::parse("tiny", json.to_string().as_bytes()).expect_err("the manifest must be rejected")
    }

    #[test]
    fn manifest_round_trips() {
        let serialized = serde_json::to_vec(&sample("tiny")).unwrap();
        assert_eq!(ImageManifest::parse("tiny", &serialized), Ok(sample("tiny")));
    }

    #[test]
    fn version_1_manifest_round_trips_byte_for_byte() {
        let released = include_str!("../../../../../tests/inputs/manifest-1.json");
        let manifest = ImageManifest::parse("mine", released.as_bytes()).unwrap();
        let disk = manifest.disk.as_ref().unwrap();
        assert_eq!(disk.digest, BlobDigest::Sha256(Sha256Hex::compute(b"disk")));
        // The digest identifies the image on hosts with older agents too, so the bytes must not change.
        assert_eq!(
            serde_json::to_string_pretty(&manifest).unwrap(),
            released.trim_end()
        );
    }

    #[test]
    fn hostile_manifests_are_rejected_with_reason() {
        assert!(parse_error(|m| m["surprise"] = 1.into()).contains("unknown field"));
        assert!(
            parse_error(|m| m["version"] = 7.into())
                .contains("version 7 (the newest supported version is 6)")
        );
        assert!(parse_error(|m| m["version"] = 0.into()).contains("version 0"));
        assert!(parse_error(|m| m["firmware"] = "uefi".into()).contains("firmware cannot be combined"));
        assert!(parse_error(|m| m["cd"] = m["kernel"].clone()).contains("a CD cannot be combined"));
        assert!(parse_error(|m| m["kernel"]["fsverity"] = "0".repeat(64).into()).contains("one digest"));
        assert!(parse_error(|m| m["name"] = "other".into()).contains("\"other\""));
        assert!(parse_error(|m| m["title"] = "a\u{1b}[31m".into()).contains("title"));
        assert!(parse_error(|m| m["summary"] = "x".repeat(201).into()).contains("summary"));
        assert!(parse_error(|m| m["command_line"] = "a\nb".into()).contains("command line"));
        assert!(parse_error(|m| m["command_line"] = "x".repeat(1_921).into()).contains("command line"));
        assert!(parse_error(|m| m["memory_min_mib"] = 0.into()).contains("0 MiB"));
        assert!(parse_error(|m| m["kernel"]["sha256"] = "../../etc/passwd".into()).contains("64 lower-case"));
        assert!(parse_error(|m| m["kernel"]["sha256"] = "A".repeat(64).into()).contains("64 lower-case"));
    }

    #[test]
    fn boot_source_is_required_and_command_line_needs_kernel() {
        let remove_kernel = |m: &mut serde_json::Value| m.as_object_mut().unwrap().remove("kernel");
        assert!(
            parse_error(|m| {
                remove_kernel(m);
            })
            .contains("no kernel, disk or CD")
        );
        let with_disk = |m: &mut serde_json::Value| m["disk"] = remove_kernel(m).unwrap();
        assert!(parse_error(with_disk).contains("requires a kernel"));
        let mut json = serde_json::to_value(sample("tiny")).unwrap();
        with_disk(&mut json);
        json["command_line"] = "".into();
        assert!(ImageManifest::parse("tiny", json.to_string().as_bytes()).is_ok());
    }

    #[test]
    fn total_size_saturates_on_overflow() {
        let mut manifest = sample("tiny");
        let largest = manifest.kernel.as_mut().map(|kernel| &mut kernel.size);
        *largest.unwrap() = u64::MAX;
        manifest.initrd = manifest.kernel.clone();
        assert_eq!(manifest.size(), Mib(u32::MAX));
    }

    #[test]
    fn names_must_be_hostname_labels_or_container_references() {
        for good in [
            "a",
            "tiny-linux",
            "nginx:1.27",
            "nas.example:5000/a/b",
            "0",
            &"x".repeat(63),
        ] {
            assert!(is_valid_name(good), "{good:?}");
        }
        for bad in [
            "",
            "-a",
            "a-",
            "A",
            "a.b",
            "../x",
            "a/../b:1",
            "a+b:1",
            "Nginx:1",
            "a:",
            "a@sha256:0",
            "a\0",
            "ä",
            &"x".repeat(64),
        ] {
            assert!(!is_valid_name(bad), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn parser_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
            let _ = ImageManifest::parse("tiny", &bytes);
        }
    }
}
