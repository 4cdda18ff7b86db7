//! The firmware of a libvirt domain, and the state of its UEFI variables and TPM.

use api_types::Firmware;

use crate::draft::{Chipset, Draft};
use crate::error::FormatError;
use crate::location::{DiskFormat, ForeignFile, Location, is_file_name};
use crate::text;
use crate::xml::Element;

/// Where the system instance of libvirt keeps what the XML does not name.
const STATE_DIR: &str = "/var/lib/libvirt";

pub(super) fn read(domain: Element<'_>, draft: &mut Draft) -> Result<(), FormatError> {
    if let Some(os) = domain.find("os").filter(|os| is_uefi(*os)) {
        let is_secure = has_secure_boot(os, draft.chipset);
        draft.firmware = if is_secure {
            Firmware::SecureBoot
        } else {
            Firmware::Uefi
        };
        if os.attribute_at("loader", "stateless") != Some("yes") {
            read_variables(os, draft);
        }
    }
    if let Some(tpm) = domain.find("devices/tpm") {
        draft.has_tpm = true;
        match (state_obstacle(tpm), domain.text_at("uuid")) {
            (Some(cause), _) => draft.notes.tpm_state_lost("tpm", cause),
            (None, Some(uuid)) => {
                let path = format!(
                    "{STATE_DIR}/swtpm/{}/tpm2/tpm2-00.permall",
                    text::uuid("uuid", uuid)?
                );
                draft.tpm_state = Location::path(&path).map(|location| ForeignFile {
                    location,
                    format: Some(DiskFormat::Raw),
                });
            }
            (None, None) => draft.notes.tpm_state_lost(
                "tpm",
                "The XML has no UUID, by which libvirt files the TPM's state",
            ),
        }
    }
    Ok(())
}

fn is_uefi(os: Element<'_>) -> bool {
    let names_ovmf = |path: &str| {
        ["ovmf", "edk2"]
            .iter()
            .any(|word| path.to_ascii_lowercase().contains(word))
    };
    os.attribute("firmware") == Some("efi")
        || os.attribute_at("loader", "type") == Some("pflash")
        || os.text_at("loader").is_some_and(names_ovmf)
}

/// Returns whether the firmware enforces Secure Boot, which takes both a build that supports it and enrolled keys.
fn has_secure_boot(os: Element<'_>, chipset: Option<Chipset>) -> bool {
    let feature = |name: &str| {
        let feature = os
            .find("firmware")?
            .all("feature")
            .find(|feature| feature.attribute("name") == Some(name))?;
        Some(feature.attribute("enabled") == Some("yes"))
    };
    // Left to choose, libvirt takes the distribution's first firmware for q35, which has both.
    let is_automatic = os.text_at("loader").is_none() && chipset == Some(Chipset::Q35);
    let is_supported =
        feature("secure-boot").or(os.attribute_at("loader", "secure").map(|secure| secure == "yes"));
    let template_has_keys = os
        .attribute_at("nvram", "template")
        .map(|path| [".ms.", "-ms-", "secboot"].iter().any(|word| path.contains(word)));
    is_supported.unwrap_or(is_automatic) && feature("enrolled-keys").or(template_has_keys).unwrap_or(true)
}

fn read_variables(os: Element<'_>, draft: &mut Draft) {
    let default_path = (os.find("nvram/source").is_none() && is_file_name(&draft.name))
        .then(|| format!("{STATE_DIR}/qemu/nvram/{}_VARS.fd", draft.name));
    let path = os
        .text_at("nvram")
        .or(os.attribute_at("nvram/source", "file"))
        .or(default_path.as_deref());
    let format = DiskFormat::from_name(os.attribute_at("nvram", "format").unwrap_or("raw"));
    draft.uefi_variables = path
        .and_then(Location::path)
        .map(|location| ForeignFile { location, format });
    if draft.uefi_variables.is_none() {
        draft.omit_uefi_variables("nvram", "The UEFI variables are not in a file that can be read");
    }
}

/// Returns why the TPM's state cannot be copied, if so.
fn state_obstacle(tpm: Element<'_>) -> Option<&'static str> {
    if tpm.attribute_at("backend", "type") != Some("emulator") {
        Some("The TPM is a device of the source host")
    } else if tpm.attribute_at("backend", "version") == Some("1.2") {
        Some("TPM 1.2 is not supported")
    } else if tpm.find("backend/encryption").is_some() {
        Some("libvirt encrypts the TPM's state")
    } else if tpm.find("backend/source").is_some() {
        Some("The TPM's state is not in libvirt's usual place")
    } else {
        None
    }
}
