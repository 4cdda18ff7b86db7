//! QEMU's arguments for the devices of a full OS: display, guest agent channel and clipboard.

use super::arguments::CommandLine;
use super::guest_os;
use super::pci_slots::PciDevice;
use super::socket_names::{GUEST_AGENT_ID, GUEST_AGENT_SOCKET, VNC_SOCKET};
use crate::hypervisor::{LaunchConfig, lab_seed};
use crate::sys::architecture::is_arm;

/// Names of the VGA adapter and of the USB and virtio-serial controllers, as persisted in the instance
/// database.
const VGA_ID: &str = "screen";
pub const USB_ID: &str = "usb";
const SERIAL_ID: &str = "serial";
/// ID of the clipboard chardev.
const CLIPBOARD_ID: &str = "clipboard";

/// Returns whether the guest gets a display. An OS that boots through firmware may not use the serial
/// console.
pub fn has_display(config: &LaunchConfig) -> bool {
    config.boot.kernel.is_none()
}

/// Returns whether the guest may run a guest agent, which takes a container's init, Tiny Linux in a lab, or a full OS
/// with VirtIO drivers. A guest whose spec names its OS may get the drivers after it is installed.
pub fn may_have_agent(config: &LaunchConfig) -> bool {
    config.boot.container.is_some()
        || lab_seed::is_announced(config)
        || (has_display(config) && (!config.boot.needs_emulated_devices || config.requested.os.is_some()))
}

/// Returns whether the guest gets a clipboard, which blocks live migration and memory snapshots. Those
/// matter more for guests that are set up by cloud-init, imported, run Windows or have a TPM.
///
/// `supports_live_migration` in the `api-types` crate applies the same rule to the spec.
fn wants_clipboard(config: &LaunchConfig) -> bool {
    let has_image = config.boot.files().next().is_some();
    has_image && config.cloud_init_disk.is_none() && !config.requested.tpm && !guest_os::is_windows(config)
}

/// Returns the devices that need a PCI slot.
pub fn pci_devices(config: &LaunchConfig) -> Vec<PciDevice> {
    let display = has_display(config).then_some([VGA_ID, USB_ID]);
    let serial = may_have_agent(config).then_some(SERIAL_ID);
    display
        .into_iter()
        .flatten()
        .chain(serial)
        .map(PciDevice::new)
        .collect()
}

/// Adds the devices. `supports_clipboard` is whether this QEMU has the clipboard chardev.
pub fn add_devices(line: &mut CommandLine, config: &LaunchConfig, supports_clipboard: bool) {
    if has_display(config) {
        add_display(line);
    }
    if may_have_agent(config) {
        add_guest_agent(line, config);
        if supports_clipboard && wants_clipboard(config) {
            add_clipboard(line);
        }
    }
}

/// Adds a VNC display that is always shared, so no viewer can lock out the others. Input is a
/// keyboard and a USB tablet, because a relative mouse would drift from the viewer's pointer.
fn add_display(line: &mut CommandLine) {
    line.option("-vnc", format!("unix:{VNC_SOCKET},share=force-shared"));
    // Under KVM on ARM, QEMU does not see what the guest writes to an emulated frame buffer.
    line.device(VGA_ID, if is_arm() { "virtio-gpu-pci" } else { "VGA" });
    line.device(USB_ID, &format!("qemu-xhci,id={USB_ID}"));
    line.option("-device", format!("usb-tablet,bus={USB_ID}.0"));
    if is_arm() {
        line.option("-device", format!("usb-kbd,bus={USB_ID}.0"));
    }
}

/// Adds the virtio-serial port under the name that the QEMU guest agent expects.
fn add_guest_agent(line: &mut CommandLine, config: &LaunchConfig) {
    // The guest sets up two queues for each possible port while it boots.
    let ports = config.boot.kernel.as_ref().map_or("", |_| ",max_ports=2");
    line.device(SERIAL_ID, &format!("virtio-serial-pci,id={SERIAL_ID}{ports}"));
    line.option(
        "-chardev",
        format!("socket,id={GUEST_AGENT_ID},path={GUEST_AGENT_SOCKET},server=on,wait=off"),
    );
    let port =
        format!("virtserialport,bus={SERIAL_ID}.0,chardev={GUEST_AGENT_ID},name=org.qemu.guest_agent.0");
    line.option("-device", port);
}

/// Adds clipboard sharing between the guest's `spice-vdagent` and VNC viewers. Copied data leaves the guest
/// when a viewer requests it.
fn add_clipboard(line: &mut CommandLine) {
    line.option(
        "-chardev",
        format!("qemu-vdagent,id={CLIPBOARD_ID},name=vdagent,clipboard=on,mouse=off"),
    );
    let port = format!("virtserialport,bus={SERIAL_ID}.0,chardev={CLIPBOARD_ID},name=com.redhat.spice.0");
    line.option("-device", port);
}
