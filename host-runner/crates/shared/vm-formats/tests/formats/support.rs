//! The fixtures, and shorthands for inspecting what was read.

use api_types::{DiskBus, ImportEffect, ImportTopic};
use vm_formats::{ForeignVm, FormatError, Location, libvirt, ovf, proxmox, vmx};

pub const PROXMOX: &str = include_str!("fixtures/mail.conf");
pub const VMX: &str = include_str!("fixtures/wiki.vmx");
pub const LIBVIRT: &str = include_str!("fixtures/build.xml");
pub const OVF: &str = include_str!("fixtures/shop.ovf");

pub type Read = fn(&[u8], &str) -> Result<ForeignVm, FormatError>;

/// Each format's fixture and reader.
pub const FORMATS: [(&str, Read); 4] = [
    (PROXMOX, proxmox::read),
    (VMX, vmx::read),
    (LIBVIRT, libvirt::read),
    (OVF, first_ovf_vm),
];

pub fn first_ovf_vm(bytes: &[u8], name: &str) -> Result<ForeignVm, FormatError> {
    Ok(ovf::read(bytes, name)?.remove(0))
}

/// Reads a fixture in which the first `from` is replaced by `to`.
pub fn read_edited(fixture: &str, from: &str, to: &str) -> Result<ForeignVm, FormatError> {
    assert!(fixture.contains(from), "the fixture has no {from}");
    let (_, read) = FORMATS.into_iter().find(|(text, _)| *text == fixture).unwrap();
    read(fixture.replacen(from, to, 1).as_bytes(), "vm")
}

pub fn effects(vm: &ForeignVm) -> Vec<(ImportEffect, ImportTopic)> {
    vm.notes.iter().map(|note| (note.effect, note.topic)).collect()
}

pub fn locations(vm: &ForeignVm) -> Vec<Location> {
    vm.disks
        .iter()
        .filter_map(|disk| disk.file.clone())
        .map(|file| file.location)
        .collect()
}

pub fn buses(vm: &ForeignVm) -> Vec<DiskBus> {
    vm.spec
        .hardware()
        .disks
        .iter()
        .map(|disk| disk.bus.unwrap())
        .collect()
}

pub fn spec_json(vm: &ForeignVm) -> serde_json::Value {
    serde_json::to_value(&vm.spec).unwrap()
}
