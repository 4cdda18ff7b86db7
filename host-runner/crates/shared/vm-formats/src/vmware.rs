//! What VMware's names mean, in `.vmx` files and in OVF descriptors alike.

use api_types::{GuestOs, NicPciAddress, ScsiController};
use uuid::Uuid;

use crate::draft::{Controller, Draft};
use crate::text::is_listed;

/// The first hardware version with SMBIOS 2.7.
const LITTLE_ENDIAN_UUID_VERSION: u64 = 13;

/// Returns the family of an operating system, from its identifier or description.
pub(crate) fn guest_os(name: &str) -> GuestOs {
    const LINUX: &str = "linux ubuntu debian rhel redhat centos fedora sles suse oracle_ photon coreos rocky alma \
                         asianux mandriva gentoo kylin";
    let name = name.to_ascii_lowercase();
    if name.starts_with("win") || name.contains("windows") || name.starts_with("longhorn") {
        GuestOs::Windows
    } else if LINUX.split_ascii_whitespace().any(|word| name.contains(word)) {
        GuestOs::Linux
    } else {
        GuestOs::Other
    }
}

/// Returns the equivalent of a SCSI controller. QEMU's LSI models are other chips than VMware's, and only Linux's
/// driver is known to work with QEMU's PVSCSI.
pub(crate) fn scsi_controller(model: &str, os: Option<GuestOs>) -> Controller {
    match model.to_ascii_lowercase().as_str() {
        "pvscsi" | "virtualscsi" if os == Some(GuestOs::Linux) => Controller::Scsi(ScsiController::Pvscsi),
        "pvscsi" | "virtualscsi" => Controller::Unavailable("PVSCSI".to_owned()),
        "virtio" | "virtioscsi" | "virtio-scsi" => Controller::Scsi(ScsiController::Virtio),
        _ => Controller::Unavailable(model.to_owned()),
    }
}

/// Returns the address for a `pciSlotNumber`, whose upper bits select a PCI function. -1 means "not assigned".
pub(crate) fn nic_address(slot_number: &str) -> Option<NicPciAddress> {
    Some(NicPciAddress {
        bus: 0,
        slot: 0,
        physical_slot: Some(slot_number.parse::<u16>().ok()? % 1024),
    })
}

/// Sets the UUID that the guest reads from the bytes of `uuid.bios`. Windows takes the first three fields as
/// little-endian, and other systems do so from SMBIOS 2.6 on.
pub(crate) fn set_bios_uuid(draft: &mut Draft, bytes: Uuid, hardware_version: u64) {
    let is_little_endian = draft.is_windows() || hardware_version >= LITTLE_ENDIAN_UUID_VERSION;
    draft.smbios_uuid = Some(if is_little_endian {
        Uuid::from_bytes_le(bytes.into_bytes())
    } else {
        bytes
    });
}

/// Returns whether a lower-case `.vmx` key is bookkeeping, concerns only VMware's host, tools or display, or
/// describes a device that every instance has an equivalent of.
pub(crate) fn is_irrelevant_key(key: &str) -> bool {
    const GROUPS: &str = "config virtualhw extendedconfigfile nvram uuid vc vmci pcibridge hpet svga mks sched \
        powertype tools toolscripts toolsinstallmanager vmotion migrate replay hostcpuid guestcpuid usercpuid \
        evccompatibilitymode featmask cleanshutdown softpoweroff monitor remotedisplay gui isolation unity log \
        logging vmxstats checkpoint snapshot guestos guestosaltname usb usb_xhci ehci chipset vmx ctkenabled \
        workingdir filesearchpath hgfs sharedfolder policy msg answer vmware viv mainmem";
    const PREFIXES: &str = "vm.createdate vm.lastpower numa.autosize bios.bootdelay bios.bootretry \
        bios.forcesetuponce guestinfo.detailed guestinfo.vmtools guestinfo.vmware guestinfo.appinfo \
        guestinfo.driver disk.enableuuid time.synchronize mem.hotadd vcpu.hotadd cpuid.corespersocket.";
    let group = key.split(['.', ':']).next().unwrap_or(key);
    is_listed(GROUPS, group.trim_end_matches(|c: char| c.is_ascii_digit()))
        || PREFIXES
            .split_ascii_whitespace()
            .any(|prefix| key.starts_with(prefix))
}
