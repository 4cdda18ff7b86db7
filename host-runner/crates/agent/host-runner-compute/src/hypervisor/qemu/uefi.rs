//! Chooses a guest's UEFI firmware and keeps its variable store (NVRAM) in step with it.
//!
//! A store works only with firmware of the same size, and it is the store that turns Secure Boot on. One that
//! does not suit the guest is converted, and the original is set aside.

use std::path::{Path, PathBuf};

use api::{Firmware, HypervisorKind};
use sha2::{Digest as _, Sha256};

use super::arguments::CommandLine;
use super::machine_type::Chipset;
use super::uefi_descriptors::{self, UefiFirmware};
use super::{guest_os, secure_boot};
use crate::hypervisor::firmware_state::{ARM_FLASH_BYTES, UEFI_VARIABLES_FILE, read_file};
use crate::hypervisor::variable_store::VariableStore;
use crate::hypervisor::{HypervisorError, LaunchConfig};
use crate::sys::architecture::is_arm;
use crate::sys::fs::{FileError, file_error, write_atomic};

/// Remedy for missing UEFI firmware.
pub const UEFI_INSTALL_HINT: &str =
    "install the ovmf package (edk2-ovmf on some distributions, qemu-efi-aarch64 on ARM)";

/// Returns whether usable UEFI firmware is installed.
pub fn has_uefi() -> bool {
    firmware_kinds().contains(&Firmware::Uefi)
}

/// Returns the kinds of firmware that guests can use on this host. The result is not cached.
pub fn firmware_kinds() -> Vec<Firmware> {
    let installed = uefi_descriptors::installed();
    let uefi = [(Firmware::Uefi, false), (Firmware::SecureBoot, true)].into_iter();
    let uefi = uefi.filter(|(_, secure_boot)| {
        !candidates(&installed, Chipset::native().version_prefix(), *secure_boot).is_empty()
    });
    let uefi = uefi.map(|(kind, _)| kind);
    (!is_arm())
        .then_some(Firmware::Bios)
        .into_iter()
        .chain(uefi)
        .collect()
}

/// Returns whether a new Secure Boot guest would lack Microsoft's certificates of 2023, unless they are downloaded.
pub fn has_outdated_certificates() -> bool {
    let installed = uefi_descriptors::installed();
    let firmware = candidates(&installed, Chipset::native().version_prefix(), true)
        .into_iter()
        .next();
    let store = firmware.and_then(|firmware| secure_boot::new_store(firmware, None).ok());
    store.is_some_and(|store| secure_boot::lacks_current_certificates(&store))
}

/// Returns the firmware that suits a machine type, best first.
fn candidates<'a>(installed: &'a [UefiFirmware], machine: &str, secure_boot: bool) -> Vec<&'a UefiFirmware> {
    let suits = |firmware: &&UefiFirmware| {
        firmware.supports_machine(machine) && firmware.has_enrolled_keys == secure_boot
    };
    let mut candidates: Vec<_> = installed.iter().filter(suits).collect();
    // Only SMM protects the keys from the guest. Without Secure Boot it merely costs time, but some
    // distributions ship nothing else.
    candidates.sort_by_key(|firmware| firmware.requires_smm != secure_boot);
    candidates
}

/// What a guest needs from its firmware.
#[derive(Debug, Clone, Copy)]
struct Requirements<'a> {
    machine: &'a str,
    /// Whether Secure Boot is on. `None` leaves that to the guest.
    secure_boot: Option<bool>,
    /// Whether the guest resumes from saved memory, which includes its variables.
    is_resuming: bool,
    is_windows: bool,
    /// The directory of the certificates that the agent has downloaded.
    downloaded: Option<&'a Path>,
    /// Those of the guest's image.
    boot_entries: Option<&'a [u8]>,
}

/// The firmware for one launch.
#[derive(Debug)]
pub struct UefiSetup {
    firmware: UefiFirmware,
    variables: PathBuf,
    /// Files to write before the launch, in order.
    writes: Vec<(PathBuf, Vec<u8>)>,
    /// Describes the conversion of the guest's store, if it needs one.
    pub change: Option<String>,
    /// Whether the store would get Microsoft's certificates of 2023 now, if the host had them.
    pub awaits_certificates: bool,
}

impl UefiSetup {
    /// Chooses the firmware for the guest in the instance directory `dir`, without changing anything. Returns
    /// `None` if the guest does not boot with UEFI. `downloaded` is the directory of the downloaded certificates.
    pub fn plan(
        config: &LaunchConfig,
        machine: &str,
        dir: &Path,
        downloaded: &Path,
    ) -> Result<Option<Self>, HypervisorError> {
        if !config.boot.needs_uefi {
            return Ok(None);
        }
        let requirements = Requirements {
            machine,
            secure_boot: (config.requested.firmware).map(|firmware| firmware == Firmware::SecureBoot),
            is_resuming: config.restores_state,
            is_windows: guest_os::is_windows(config) || config.requested.windows_setup.is_some(),
            downloaded: Some(downloaded),
            boot_entries: config.boot.boot_entries.as_deref(),
        };
        Self::plan_with(&uefi_descriptors::installed(), requirements, dir).map(Some)
    }

    fn plan_with(
        installed: &[UefiFirmware],
        requirements: Requirements<'_>,
        dir: &Path,
    ) -> Result<Self, HypervisorError> {
        let variables = dir.join(UEFI_VARIABLES_FILE);
        let current = read_file(&variables)?;
        let secure_boot = requirements.secure_boot == Some(true);
        let candidates = candidates(installed, requirements.machine, secure_boot);
        let size = current.as_ref().map(Vec::len);
        let fitting = candidates
            .iter()
            .find(|firmware| Some(firmware.variables_size()) == size);
        let firmware = *fitting.or(candidates.first()).ok_or_else(|| {
            let kind = if secure_boot { "Secure Boot" } else { "UEFI" };
            HypervisorError::Unavailable {
                hypervisor: HypervisorKind::Qemu,
                reason: format!(
                    "no {kind} firmware is installed for machine type {}",
                    requirements.machine
                ),
                remedy: UEFI_INSTALL_HINT.to_owned(),
            }
        })?;
        let mut setup = Self {
            firmware: firmware.clone(),
            variables: variables.clone(),
            writes: Vec::new(),
            change: None,
            awaits_certificates: false,
        };
        let may_enroll = secure_boot && !requirements.is_resuming;
        let awaits_certificates = |store: &[u8]| may_enroll && secure_boot::lacks_current_certificates(store);

        let Some(current) = current else {
            let template = secure_boot::new_store(firmware, requirements.downloaded)?;
            let store = requirements
                .boot_entries
                .and_then(|entries| with_boot_entries(&template, entries))
                .unwrap_or(template);
            setup.awaits_certificates = awaits_certificates(&store);
            setup.writes.push((variables, store));
            return Ok(setup);
        };
        if let Some((converted, change)) = convert(&current, firmware, requirements)? {
            // Named after its contents, so that a repeated attempt overwrites nothing else.
            let digest = Sha256::digest(&current)
                .first_chunk()
                .copied()
                .unwrap_or_default();
            let name = format!(
                "{UEFI_VARIABLES_FILE}.replaced-{:08x}",
                u32::from_be_bytes(digest)
            );
            setup.change = Some(format!(
                "{change}; the previous UEFI variables are kept in {name}"
            ));
            setup.awaits_certificates = awaits_certificates(&converted);
            setup.writes = vec![(dir.join(name), current), (variables, converted)];
        } else if may_enroll && requirements.is_windows && secure_boot::may_update_for_windows(&current) {
            let updated = secure_boot::enroll(current.clone(), requirements.downloaded)?;
            setup.awaits_certificates = awaits_certificates(&updated);
            setup
                .writes
                .extend((updated != current).then_some((variables, updated)));
        }
        Ok(setup)
    }

    /// Creates or converts the guest's variable store.
    pub fn write_variables(&self) -> Result<(), FileError> {
        self.writes
            .iter()
            .try_for_each(|(path, bytes)| write_atomic(path, bytes))?;
        if self.firmware.flash_size() != ARM_FLASH_BYTES {
            return Ok(());
        }
        let file = std::fs::File::options().write(true).open(&self.variables);
        file.and_then(|file| file.set_len(ARM_FLASH_BYTES))
            .map_err(file_error("extend", &self.variables))
    }

    /// Adds the firmware's flash devices. QEMU merges repeated `-machine` options.
    pub fn add_flash(&self, line: &mut CommandLine) {
        let code = &self.firmware.code;
        for (name, path, format, is_writable) in [
            ("code", &code.path, code.format.as_str(), false),
            ("variables", &self.variables, "raw", true),
        ] {
            let node = serde_json::json!({
                "node-name": name, "driver": format, "read-only": !is_writable,
                "file": { "driver": "file", "filename": path.to_string_lossy() },
            });
            line.option("-blockdev", node.to_string());
        }
        line.option("-machine", "pflash0=code,pflash1=variables");
        if self.firmware.requires_smm {
            line.option("-machine", "smm=on");
            // Only code in SMM may write to the store.
            line.option("-global", "driver=cfi.pflash01,property=secure,value=on");
            // Some builds of OVMF with SMM do not boot if suspend to RAM is available.
            line.option("-global", "ICH9-LPC.disable_s3=1");
        }
    }
}

fn with_boot_entries(template: &[u8], entries: &[u8]) -> Option<Vec<u8>> {
    let mut store = VariableStore::parse(template)?;
    store.import_boot_settings(entries);
    store.to_bytes()
}

/// Returns the converted store and a description of the change, or `None` if `current` suits the guest.
fn convert(
    current: &[u8],
    firmware: &UefiFirmware,
    requirements: Requirements<'_>,
) -> Result<Option<(Vec<u8>, &'static str)>, FileError> {
    let store = VariableStore::parse(current);
    let is_enforcing = store.as_ref().is_some_and(VariableStore::enforces_secure_boot);
    let wanted = requirements.secure_boot.filter(|_| !requirements.is_resuming);
    let change = if current.len() != firmware.variables_size() {
        "no installed UEFI firmware matches the size of the guest's variable store, so it has a new one"
    } else if wanted.is_none_or(|wanted| wanted == is_enforcing) {
        return Ok(None);
    } else {
        let change = if is_enforcing {
            "Secure Boot was turned off"
        } else {
            "Secure Boot was turned on"
        };
        // Keep the guest's keys, which may be newer than those of the host's template.
        if let Some(mut store) = store.clone().filter(VariableStore::has_platform_key) {
            store.set_secure_boot(!is_enforcing);
            if let Some(switched) = store.to_bytes() {
                return Ok(Some((switched, change)));
            }
        }
        change
    };
    let template = secure_boot::new_store(firmware, requirements.downloaded)?;
    let with_boot_settings = VariableStore::parse(&template)
        .zip(store)
        .and_then(|(mut new, old)| {
            new.copy_boot_settings(&old);
            new.to_bytes()
        });
    Ok(Some((with_boot_settings.unwrap_or(template), change)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::hardware::PinnedHardware;
    use super::super::uefi_descriptors::tests::Distribution;
    use super::*;
    use crate::hypervisor::variable_store::tests::{has_variable, store_with};

    const Q35: &str = "pc-q35-7.2";

    /// Prepares a cold start. Returns the name of the firmware's code, the guest's store and the change.
    fn start(
        host: &Distribution,
        dir: &Path,
        machine: &str,
        secure_boot: Option<bool>,
    ) -> Result<(String, Vec<u8>, Option<String>), HypervisorError> {
        let requirements = Requirements {
            machine,
            secure_boot,
            is_resuming: false,
            is_windows: false,
            downloaded: None,
            boot_entries: None,
        };
        let setup = UefiSetup::plan_with(&host.installed(), requirements, dir)?;
        setup.write_variables()?;
        Ok((
            setup.firmware.code.name(),
            fs::read(&setup.variables).unwrap(),
            setup.change,
        ))
    }

    fn guest_with(store: &[u8]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(UEFI_VARIABLES_FILE), store).unwrap();
        dir
    }

    fn enforces(bytes: &[u8]) -> bool {
        VariableStore::parse(bytes).unwrap().enforces_secure_boot()
    }

    #[test]
    fn new_store_gets_the_boot_entries_of_the_image() {
        let saved = store_with(2048, &["Boot0007"]);
        let entries = VariableStore::parse(&saved).unwrap().export_boot_settings();
        let requirements = Requirements {
            machine: Q35,
            secure_boot: Some(true),
            is_resuming: false,
            is_windows: false,
            downloaded: None,
            boot_entries: Some(&entries),
        };

        let (host, dir) = (Distribution::debian(), tempfile::tempdir().unwrap());
        let setup = UefiSetup::plan_with(&host.installed(), requirements, dir.path()).unwrap();
        setup.write_variables().unwrap();

        let store = fs::read(&setup.variables).unwrap();
        assert!(has_variable(&store, "Boot0007") && enforces(&store));
    }

    #[test]
    fn new_guest_gets_firmware_for_its_mode_and_machine() {
        let code = |host: &Distribution, machine, secure_boot| {
            let dir = tempfile::tempdir().unwrap();
            start(host, dir.path(), machine, Some(secure_boot))
                .ok()
                .map(|(code, ..)| code)
        };
        let (debian, rhel_8) = (Distribution::debian(), Distribution::rhel_8());
        assert_eq!(code(&debian, Q35, false).unwrap(), "OVMF_CODE_4M.fd");
        assert_eq!(code(&debian, Q35, true).unwrap(), "OVMF_CODE_4M.ms.fd");
        assert_eq!(code(&debian, "pc-i440fx-7.2", false).unwrap(), "OVMF_CODE_4M.fd");
        assert_eq!(code(&debian, "pc-i440fx-7.2", true), None);
        assert_eq!(
            code(&rhel_8, "pc-q35-rhel8.6.0", false).unwrap(),
            "OVMF_CODE.secboot.fd"
        );
        assert_eq!(code(&rhel_8, "pc-i440fx-rhel7.6.0", false), None);
    }

    #[test]
    fn code_is_read_only_and_smm_guards_the_variables() {
        let (host, dir) = (Distribution::debian(), tempfile::tempdir().unwrap());
        let requirements = Requirements {
            machine: Q35,
            secure_boot: Some(true),
            is_resuming: false,
            is_windows: false,
            downloaded: None,
            boot_entries: None,
        };
        let setup = UefiSetup::plan_with(&host.installed(), requirements, dir.path()).unwrap();
        let mut line = CommandLine {
            arguments: Vec::new(),
            hardware: &PinnedHardware::default(),
        };
        setup.add_flash(&mut line);
        let arguments: Vec<&str> = line
            .arguments
            .iter()
            .map(|argument| argument.to_str().unwrap())
            .collect();
        let node = |index: usize| serde_json::from_str::<serde_json::Value>(arguments[index]).unwrap();
        assert_eq!(
            [1, 3].map(|index| node(index)["read-only"].as_bool()),
            [Some(true), Some(false)]
        );
        assert!(
            arguments.contains(&"smm=on")
                && arguments.contains(&"driver=cfi.pflash01,property=secure,value=on")
        );
    }

    #[test]
    fn existing_store_selects_firmware_of_its_size() {
        let store = store_with(2048, &["BootOrder", "PK"]);
        let dir = guest_with(&store);
        let started = start(&Distribution::debian(), dir.path(), Q35, None).unwrap();
        assert_eq!(started, ("OVMF_CODE.fd".to_owned(), store, None));
    }

    #[test]
    fn store_without_matching_firmware_is_converted_and_kept() {
        let original = store_with(8192, &["Boot0003", "Timeout"]);
        let dir = guest_with(&original);
        let (_, store, change) = start(&Distribution::debian(), dir.path(), Q35, None).unwrap();
        assert!(store.len() == 4096 && has_variable(&store, "Boot0003") && !has_variable(&store, "Timeout"));
        let change = change.unwrap();
        let kept = dir.path().join(change.rsplit(' ').next().unwrap());
        assert_eq!(fs::read(kept).unwrap(), original);
    }

    #[test]
    fn switching_secure_boot_keeps_boot_entries_and_keys() {
        let (host, dir) = (
            Distribution::debian(),
            guest_with(&store_with(4096, &["Boot0003"])),
        );
        for (secure_boot, is_change) in [
            (true, true),
            (true, false),
            (false, true),
            (false, false),
            (true, true),
        ] {
            let (_, store, change) = start(&host, dir.path(), Q35, Some(secure_boot)).unwrap();
            assert_eq!((enforces(&store), change.is_some()), (secure_boot, is_change));
            assert!(has_variable(&store, "Boot0003") && has_variable(&store, "PK"));
        }
    }
}
