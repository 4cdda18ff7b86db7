//! The writers, checked by reading their output back.

use api_types::{DiskBus, ExportCaveat, ExportFormat, InstanceSpec, Mib, NicAttachment, NicModel};
use vm_formats::export::{LibvirtFiles, OvfDisk, caveats, libvirt_domain, ovf_descriptor};
use vm_formats::{Location, libvirt};

use crate::support::{LIBVIRT, buses, first_ovf_vm, locations};

fn spec() -> InstanceSpec {
    let mut spec = libvirt::read(LIBVIRT.as_bytes(), "vm").unwrap().spec;
    spec.note = Some("<\"R&D\">".to_owned());
    spec.hardware_mut().nics[0].trunk = vec![8, 9];
    spec.hardware_mut().cd_drives = Some(vec![api_types::CdDrive::default()]);
    spec
}

#[test]
fn libvirt_domain_is_read_back_unchanged() {
    let files = LibvirtFiles {
        disks: vec!["/a & b/1.qcow2".to_owned(), "/a & b/2.qcow2".to_owned()],
        uefi_variables: Some("/a & b/vars.fd".to_owned()),
        kernel: None,
    };
    let vm = libvirt::read(libvirt_domain(&spec(), &files).as_bytes(), "vm").unwrap();
    assert_eq!(vm.spec, spec());
    assert_eq!(vm.notes, []);
    assert_eq!(locations(&vm)[1], Location::Absolute(files.disks[1].clone()));
    assert_eq!(
        vm.uefi_variables.unwrap().location,
        Location::Absolute("/a & b/vars.fd".to_owned())
    );
    assert_eq!(
        caveats(&spec(), ExportFormat::Libvirt),
        [ExportCaveat::TpmInstallation, ExportCaveat::Networks]
    );
}

#[test]
fn libvirt_domain_gets_a_new_generation_id_unless_it_is_for_arm() {
    let has_id = |spec: &InstanceSpec| libvirt_domain(spec, &LibvirtFiles::default()).contains("<genid/>");
    let mut spec = spec();
    assert!(has_id(&spec));

    spec.hardware_mut().machine_type = Some("virt".to_owned());
    assert!(!has_id(&spec));
}

#[test]
fn ovf_descriptor_differs_only_as_its_caveats_say() {
    let mut spec = spec();
    spec.networks[0].lan = None;
    spec.hardware_mut().nics[0].isolated_network = Some("lab".to_owned());
    let disk = |name: &str| OvfDisk {
        name: name.to_owned(),
        file_bytes: 1,
        capacity_bytes: 3 << 20,
    };
    let vm = first_ovf_vm(
        ovf_descriptor(&spec, &[disk("1.vmdk"), disk("2.vmdk")]).as_bytes(),
        "vm",
    )
    .unwrap();
    let identity = |spec: &InstanceSpec| {
        let hardware = spec.hardware();
        let devices = (
            hardware.firmware,
            hardware.tpm,
            hardware.cd_drives.clone(),
            hardware.nic(0).mac,
        );
        (
            spec.name.clone(),
            spec.note.clone(),
            spec.vcpus,
            spec.memory_mib,
            hardware.smbios_uuid,
            devices,
        )
    };
    assert_eq!(identity(&vm.spec), identity(&spec));
    assert_eq!((buses(&vm), vm.spec.disk_mib()), (vec![DiskBus::Sata; 2], Mib(6)));
    assert_eq!(vm.spec.hardware().nic(0).model, Some(NicModel::E1000));
    assert_eq!(
        vm.spec.nic_attachments().next(),
        Some(NicAttachment::Isolated("lab"))
    );
    let expected = [
        ExportCaveat::UefiVariables,
        ExportCaveat::TpmState,
        ExportCaveat::DiskBus,
        ExportCaveat::NicModel,
        ExportCaveat::Networks,
    ];
    assert_eq!(caveats(&spec, ExportFormat::Ova), expected);
}
