//! Reads OVF 1 and 2 descriptors and their manifests, with the extensions of VMware and VirtualBox.

mod hardware;
mod manifest;
mod package;
pub(crate) mod resource;
mod virtualbox;

use api_types::{Firmware, ImportTopic, VmFormat};

pub use self::manifest::{DigestAlgorithm, FileDigest, read_manifest};
use self::package::Package;
use crate::draft::Draft;
use crate::error::FormatError;
use crate::notes::{enumerate, excerpt};
use crate::text::{self, is_listed};
use crate::vm::ForeignVm;
use crate::vmware;
use crate::xml::{self, Element};

const VMS_MAX: usize = 64;
const NO_UEFI_VARIABLES: &str = "OVF has no standard form for UEFI variables";

/// Reads a descriptor, and returns its VMs: at least one. `fallback_name` is used for a VM without a name.
pub fn read(bytes: &[u8], fallback_name: &str) -> Result<Vec<ForeignVm>, FormatError> {
    let text = text::decode(bytes)?;
    let document = xml::parse(&text)?;
    let envelope = Element::root(&document);
    if envelope.name() != "Envelope" {
        return Err(FormatError::WrongFormat {
            expected: "an OVF descriptor",
            remedy: "choose the .ovf or .ova file of the export",
        });
    }
    let systems: Vec<Element<'_>> = envelope
        .descendants()
        .filter(|element| element.name() == "VirtualSystem")
        .collect();
    if systems.is_empty() {
        return Err(FormatError::Missing("<VirtualSystem>"));
    }
    if systems.len() > VMS_MAX {
        return Err(FormatError::TooMany {
            what: "VMs",
            max: VMS_MAX,
        });
    }
    let package = Package::new(envelope);
    let collections = || {
        envelope
            .descendants()
            .filter(|element| element.name() == "VirtualSystemCollection")
    };
    let mut vms = Vec::new();
    for system in systems {
        let mut draft = read_system(system, &package, fallback_name)?;
        for parent in collections().chain([envelope, system]) {
            note_sections(parent, &mut draft);
        }
        let with_uefi = (!hardware::states_firmware(system)).then(|| {
            let mut draft = draft.clone();
            draft.firmware = Firmware::Uefi;
            draft.omit_uefi_variables("nvram", NO_UEFI_VARIABLES);
            Box::new(draft.finish())
        });
        vms.push(ForeignVm {
            with_other_firmware: with_uefi,
            ..draft.finish()
        });
    }
    Ok(vms)
}

fn read_system(
    system: Element<'_>,
    package: &Package<'_>,
    fallback_name: &str,
) -> Result<Draft, FormatError> {
    let name = system
        .text_at("Name")
        .or(system.attribute("id"))
        .unwrap_or(fallback_name);
    let mut draft = Draft::new(VmFormat::Ovf, name);
    system
        .text_at("AnnotationSection/Annotation")
        .unwrap_or_default()
        .clone_into(&mut draft.description);
    // The section's numeric ID is often wrong.
    draft.os = system
        .find("OperatingSystemSection")
        .and_then(|os| {
            os.attribute("osType")
                .or(os.text_at("OSType"))
                .or(os.text_at("Description"))
        })
        .map(vmware::guest_os);
    let section = system
        .find("VirtualHardwareSection")
        .ok_or(FormatError::Missing("<VirtualHardwareSection>"))?;
    hardware::read(system, section, package, &mut draft)?;
    if let Some(machine) = system.find("Machine") {
        virtualbox::read(machine, &mut draft)?;
    }
    draft.omit_uefi_variables("nvram", NO_UEFI_VARIABLES);
    if draft.has_tpm {
        draft
            .notes
            .tpm_state_lost("TPM", "OVF does not contain a TPM's state");
    }
    if let Some((chosen, others)) = package
        .profiles
        .split_first()
        .filter(|(_, others)| !others.is_empty())
    {
        let message = format!(
            "The appliance's default profile {} is used. For one of the others ({}), change the hardware as its \
             documentation says.",
            excerpt(chosen),
            enumerate(others)
        );
        draft
            .notes
            .changed(ImportTopic::Setting, "DeploymentOptionSection", &message);
    }
    Ok(draft)
}

/// Notes the sections of an envelope, collection or system that are not carried over.
fn note_sections(parent: Element<'_>, draft: &mut Draft) {
    const KNOWN: &str = "Info Name References DiskSection NetworkSection DeploymentOptionSection Strings VirtualSystem \
        VirtualSystemCollection AnnotationSection OperatingSystemSection VirtualHardwareSection ProductSection \
        EulaSection BootOrderSection Machine StorageGroupSection StorageSection";
    for section in parent
        .children()
        .filter(|section| !is_listed(KNOWN, section.name()))
    {
        draft.notes.omit_setting(section.name());
    }
    let properties = parent
        .all("ProductSection")
        .flat_map(|section| section.all("Property"));
    let keys = enumerate(properties.filter_map(|property| property.attribute("key")));
    if !keys.is_empty() {
        let message = format!(
            "The guest does not receive the appliance's properties ({keys}). Set it up on its console or, if it has \
             no login without them, use the vendor's cloud image instead."
        );
        draft
            .notes
            .dropped(ImportTopic::Setting, "ProductSection", &message);
    }
    if parent.find("EulaSection").is_some() {
        draft.notes.dropped(
            ImportTopic::Setting,
            "EulaSection",
            "The appliance has a licence agreement, which is not shown here. Read it in the .ovf file.",
        );
    }
}
