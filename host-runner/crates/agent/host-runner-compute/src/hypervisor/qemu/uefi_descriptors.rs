//! Finds the installed UEFI firmware.
//!
//! Distributions describe their firmware in JSON descriptor files. Source: QEMU's
//! `docs/interop/firmware.json`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::hypervisor::firmware_state::{ARM_FLASH_BYTES, used_flash_bytes};
use crate::storage::disks::{DiskFile, DiskReader, LayerFormat};
use crate::sys::architecture::host_architecture;
use crate::sys::fs::{FileError, file_error};

/// Descriptor directories, with the administrator's overrides first.
const DESCRIPTOR_DIRS: [&str; 2] = ["/etc/qemu/firmware", "/usr/share/qemu/firmware"];
/// Size of the flash region on x86.
const FLASH_BYTES_MAX: u64 = 8 << 20;

/// An installed UEFI firmware.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UefiFirmware {
    /// Firmware code, shared by all guests.
    pub code: DiskFile,
    /// Initial variable store for a new guest.
    template: DiskFile,
    /// Patterns of machine types, such as `pc-q35-*`.
    machines: Vec<String>,
    pub requires_smm: bool,
    /// Whether the template turns Secure Boot on.
    pub has_enrolled_keys: bool,
}

impl UefiFirmware {
    pub fn supports_machine(&self, machine: &str) -> bool {
        self.machines
            .iter()
            .any(|pattern| match pattern.strip_suffix('*') {
                Some(prefix) => machine.starts_with(prefix),
                None => machine == pattern,
            })
    }

    /// Returns the size of the variable store in bytes.
    pub fn variables_size(&self) -> usize {
        usize::try_from(used_flash_bytes(self.flash_size())).unwrap_or_default()
    }

    /// Returns the size that QEMU requires of the variable store's file.
    pub fn flash_size(&self) -> u64 {
        self.template.virtual_size
    }

    /// Returns the raw contents of the initial variable store.
    pub fn read_template(&self) -> Result<Vec<u8>, FileError> {
        let mut bytes = vec![0; self.variables_size()];
        DiskReader::open(std::slice::from_ref(&self.template))
            .and_then(|template| template.read_at(&mut bytes, 0))
            .map_err(file_error("read", &self.template.path))?;
        Ok(bytes)
    }

    /// Returns the 2 MiB build that Debian and Ubuntu install beside the 4 MiB one, without a descriptor.
    fn small_build(&self) -> Option<Self> {
        let sibling = |file: &DiskFile| {
            let name = file.name();
            let (before, after) = name.split_once("_4M")?;
            flash_file(file.path.with_file_name(format!("{before}{after}")), file.format)
        };
        Some(Self {
            code: sibling(&self.code)?,
            template: sibling(&self.template)?,
            ..self.clone()
        })
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct FirmwareDescriptor {
    interface_types: Vec<String>,
    mapping: FirmwareMapping,
    targets: Vec<FirmwareTarget>,
    #[serde(default)]
    features: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct FirmwareMapping {
    device: String,
    executable: FlashFile,
    nvram_template: FlashFile,
}

#[derive(Debug, Deserialize)]
struct FlashFile {
    filename: PathBuf,
    format: String,
}

#[derive(Debug, Deserialize)]
struct FirmwareTarget {
    architecture: String,
    machines: Vec<String>,
}

impl FirmwareDescriptor {
    fn into_usable(self) -> Option<UefiFirmware> {
        if self.mapping.device != "flash" || !self.interface_types.iter().any(|kind| kind == "uefi") {
            return None;
        }
        let has_feature = |name: &str| self.features.iter().any(|feature| feature == name);
        let open = |file: FlashFile| flash_file(file.filename, LayerFormat::from_name(&file.format)?);
        let mut targets = self.targets.into_iter();
        Some(UefiFirmware {
            machines: targets
                .find(|target| target.architecture == host_architecture().name())?
                .machines,
            code: open(self.mapping.executable)?,
            template: open(self.mapping.nvram_template)?,
            requires_smm: has_feature("requires-smm"),
            has_enrolled_keys: has_feature("enrolled-keys"),
        })
    }
}

/// Inspects a flash image. Returns `None` if it is missing or implausible.
fn flash_file(path: PathBuf, format: LayerFormat) -> Option<DiskFile> {
    let virtual_size = match format {
        LayerFormat::Raw => fs::metadata(&path).ok()?.len(),
        LayerFormat::Qcow2 => {
            let mut size = [0; 8];
            std::os::unix::fs::FileExt::read_exact_at(&fs::File::open(&path).ok()?, &mut size, 24).ok()?;
            u64::from_be_bytes(size)
        }
    };
    (virtual_size <= FLASH_BYTES_MAX || virtual_size == ARM_FLASH_BYTES).then_some(DiskFile {
        path,
        format,
        virtual_size,
    })
}

/// Returns the usable firmware in the distribution's order of preference. The result is not cached.
pub fn installed() -> Vec<UefiFirmware> {
    installed_in(&DESCRIPTOR_DIRS.map(Path::new))
}

fn installed_in(dirs: &[&Path]) -> Vec<UefiFirmware> {
    // Names start with a priority number. A descriptor overrides one of the same name in a later directory.
    let mut descriptors = BTreeMap::new();
    for entry in dirs.iter().flat_map(fs::read_dir).flatten().flatten() {
        descriptors.entry(entry.file_name()).or_insert(entry.path());
    }
    let read = |path: PathBuf| {
        let descriptor: FirmwareDescriptor = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        descriptor.into_usable()
    };
    let mut installed: Vec<UefiFirmware> = descriptors.into_values().filter_map(read).collect();
    let small_builds: Vec<UefiFirmware> = installed.iter().filter_map(UefiFirmware::small_build).collect();
    installed.extend(small_builds);
    installed
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::hypervisor::variable_store::tests::store_with;

    const SECURE: &str = "requires-smm secure-boot";
    const ENROLLED: &str = "enrolled-keys requires-smm secure-boot";

    /// The firmware files of a distribution. Stores of 2048 and 4096 bytes stand for the two real sizes.
    pub(in crate::hypervisor::qemu) struct Distribution(tempfile::TempDir);

    impl Distribution {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            for name in ["etc", "usr"] {
                fs::create_dir(dir.path().join(name)).unwrap();
            }
            Self(dir)
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn add_files(&self, code: &str, variables: &str, features: &str) {
            let size = if variables.contains("_4M") { 4096 } else { 2048 };
            let names: &[&str] = if features == ENROLLED { &["PK"] } else { &[] };
            fs::write(self.path(code), [0; 512]).unwrap();
            fs::write(self.path(variables), store_with(size, names)).unwrap();
        }

        fn describe(&self, name: &str, code: &str, variables: &str, features: &str, format: &str) {
            let machines = ["pc-q35-*", "pc-i440fx-*"];
            let machines = &machines[..if features.is_empty() { 2 } else { 1 }];
            let text = serde_json::json!({
                "description": "UEFI firmware for x86_64", "interface-types": ["uefi"], "tags": [],
                "mapping": {
                    "device": "flash",
                    "executable": { "filename": self.path(code), "format": format },
                    "nvram-template": { "filename": self.path(variables), "format": format },
                },
                "targets": [{ "architecture": "x86_64", "machines": machines }],
                "features": features.split_whitespace().collect::<Vec<_>>(),
            });
            fs::write(self.path("usr").join(name), text.to_string()).unwrap();
        }

        fn add(&self, name: &str, code: &str, variables: &str, features: &str) {
            self.add_files(code, variables, features);
            self.describe(name, code, variables, features, "raw");
        }

        /// Ubuntu has the same layout.
        pub(in crate::hypervisor::qemu) fn debian() -> Self {
            let this = Self::new();
            this.add(
                "40-enrolled.json",
                "OVMF_CODE_4M.ms.fd",
                "OVMF_VARS_4M.ms.fd",
                ENROLLED,
            );
            this.add(
                "50-secure.json",
                "OVMF_CODE_4M.secboot.fd",
                "OVMF_VARS_4M.fd",
                SECURE,
            );
            this.add("60-plain.json", "OVMF_CODE_4M.fd", "OVMF_VARS_4M.fd", "");
            this.add_files("OVMF_CODE.fd", "OVMF_VARS.fd", "");
            this
        }

        pub(in crate::hypervisor::qemu) fn rhel_8() -> Self {
            let this = Self::new();
            this.add(
                "40-sb.json",
                "OVMF_CODE.secboot.fd",
                "OVMF_VARS.secboot.fd",
                ENROLLED,
            );
            this.add("50-nosb.json", "OVMF_CODE.secboot.fd", "OVMF_VARS.fd", SECURE);
            this
        }

        pub(in crate::hypervisor::qemu) fn installed(&self) -> Vec<UefiFirmware> {
            installed_in(&[&self.path("etc"), &self.path("usr")])
        }
    }

    #[test]
    fn broken_and_overridden_descriptors_are_skipped() {
        let host = Distribution::rhel_8();
        host.describe("10-gone.json", "gone", "OVMF_VARS.fd", "", "raw");
        fs::write(host.path("usr/20-torn.json"), "{").unwrap();
        // An administrator disables a firmware by overriding it with an empty file.
        fs::write(host.path("etc/40-sb.json"), "").unwrap();
        let templates: Vec<_> = host
            .installed()
            .iter()
            .map(|found| found.template.name())
            .collect();
        assert_eq!(templates, ["OVMF_VARS.fd"]);
    }

    #[test]
    fn qcow2_template_as_on_fedora_is_read_as_raw() {
        let host = Distribution::new();
        host.add_files("code", "variables_4M", ENROLLED);
        for name in ["code", "variables_4M"] {
            let converted = std::process::Command::new("qemu-img")
                .args(["convert", "-f", "raw", "-O", "qcow2", "-o", "cluster_size=4096"])
                .args([host.path(name), host.path(&format!("{name}.qcow2"))])
                .status();
            assert!(converted.unwrap().success());
        }
        host.describe(
            "30-4m.json",
            "code.qcow2",
            "variables_4M.qcow2",
            ENROLLED,
            "qcow2",
        );
        assert_eq!(
            host.installed()[0].read_template().unwrap(),
            store_with(4096, &["PK"])
        );
    }
}
