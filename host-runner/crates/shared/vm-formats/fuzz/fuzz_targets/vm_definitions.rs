#![no_main]

use vm_formats::{libvirt, ovf, proxmox, vmx};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    drop(proxmox::read(bytes, "vm"));
    drop(vmx::read(bytes, "vm"));
    drop(libvirt::read(bytes, "vm"));
    drop(ovf::read(bytes, "vm"));
    drop(ovf::read_manifest(bytes));
});
