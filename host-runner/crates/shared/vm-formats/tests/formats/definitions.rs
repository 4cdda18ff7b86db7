//! What each reader takes from a typical definition.

use api_types::ImportEffect::{Blocked, Changed, Dropped};
use api_types::{DiskBus, Firmware, ImportTopic, Mib, VmFormat};
use serde_json::json;
use vm_formats::vhdx::{self, Generation};
use vm_formats::{Compression, DiskFormat, Location, detect, libvirt, ovf, proxmox, vmx};

use crate::support::{LIBVIRT, OVF, PROXMOX, VMX, buses, effects, locations, read_edited, spec_json};

#[test]
fn proxmox_config_carries_over_without_notes() {
    let vm = proxmox::read(PROXMOX.as_bytes(), "104").unwrap();
    assert_eq!(vm.notes, []);
    let expected = json!({
        "name": "mail", "image": "", "vcpus": 4, "memory_mib": 6144, "engine": "auto", "ports": [],
        "note": "Mail server: do not stop",
        "autostart": {"priority": 98, "delay_s": 30},
        "disks": [{"size_mib": 32_768, "limit": {"mib_per_second": 80, "requests_per_second": 500}}, {"size_mib": 1_572_864}],
        "networks": [{"lan": {"vlan": 20}}, {"lan": {}}],
        "hardware": {
            "firmware": "secure_boot", "machine_type": "q35", "tpm": true, "os": "linux",
            "cpu_model": "host", "cpu_topology": {"sockets": 2, "threads_per_core": 1},
            "smbios_uuid": "5f0c1d2e-3a4b-4c5d-8e6f-708192a3b4c5",
            "boot_order": [{"kind": "disk", "index": 1}, {"kind": "cd", "index": 0}, {"kind": "nic", "index": 0}],
            "scsi_controller": "virtio", "cd_drives": [{}],
            "disks": [{"bus": "scsi", "scsi_number": 2}, {"bus": "scsi", "scsi_number": 10}],
            "nics": [
                {"model": "virtio", "mac": "bc:24:11:00:00:01", "pci_address": {"bus": 6, "slot": 18}},
                {"model": "e1000", "mac": "bc:24:11:00:00:02", "pci_address": {"bus": 6, "slot": 19},
                 "trunk": [30, 40, 41, 42], "disconnected": true},
            ],
        },
    });
    assert_eq!(spec_json(&vm), expected);
    let volume = |id: &str| Location::ProxmoxVolume(id.to_owned());
    assert_eq!(
        locations(&vm),
        [
            volume("local:104/vm-104-disk-2.qcow2"),
            volume("local-zfs:vm-104-disk-1")
        ]
    );
    let formats: Vec<_> = vm
        .disks
        .iter()
        .map(|disk| disk.file.as_ref().unwrap().format)
        .collect();
    assert_eq!(formats, [Some(DiskFormat::Qcow2), Some(DiskFormat::Raw)]);
    assert_eq!(
        vm.uefi_variables.unwrap().location,
        volume("local-lvm:vm-104-disk-0")
    );
    assert_eq!(vm.tpm_state.unwrap().location, volume("local-lvm:vm-104-disk-3"));
}

#[test]
fn proxmox_sections_do_not_change_the_current_state() {
    let sections = "\n[PENDING]\nmemory: 1\n[special:cloudinit]\nname: a\n[before-upgrade]\nlock: x\n";
    let vm = proxmox::read(format!("{PROXMOX}{sections}").as_bytes(), "104").unwrap();
    assert_eq!(vm.spec, proxmox::read(PROXMOX.as_bytes(), "104").unwrap().spec);
    assert_eq!(
        effects(&vm),
        [(Dropped, ImportTopic::Snapshots), (Dropped, ImportTopic::Setting)]
    );
    assert!(
        vm.notes[0].message.contains("snapshots: before-upgrade."),
        "{:?}",
        vm.notes
    );
}

#[test]
fn vmx_file_carries_over_without_notes() {
    let mut vm = vmx::read(VMX.as_bytes(), "file").unwrap();
    assert_eq!(vm.notes, []);
    vm.set_disk_size(0, (1 << 20) + 1);
    let expected = json!({
        "name": "wiki", "image": "", "vcpus": 4, "memory_mib": 3072, "engine": "auto", "ports": [],
        "note": "Team \"wiki\"",
        "disks": [{"size_mib": 2}, {"size_mib": 0}],
        "networks": [{"lan": {}}],
        "hardware": {
            "firmware": "bios", "machine_type": "q35", "os": "linux",
            "cpu_topology": {"sockets": 2, "threads_per_core": 1},
            "smbios_uuid": "03020142-0504-0706-0809-0a0b0c0d0e0f",
            "scsi_controller": "pvscsi", "disks": [{"bus": "scsi"}, {"bus": "scsi"}], "cd_drives": [{}],
            "nics": [{"model": "vmxnet3", "mac": "00:50:56:00:00:0a", "pci_address": {"bus": 0, "slot": 0, "physical_slot": 192}}],
        },
    });
    assert_eq!(spec_json(&vm), expected);
    let expected = [
        Location::Relative("wiki.vmdk".into()),
        Location::Absolute("/vmfs/volumes/fast/wiki/data.vmdk".into()),
    ];
    assert_eq!(locations(&vm), expected);
}

#[test]
fn libvirt_domain_carries_over_without_notes() {
    let vm = libvirt::read(LIBVIRT.as_bytes(), "file").unwrap();
    assert_eq!(vm.notes, []);
    let expected = json!({
        "name": "build", "image": "", "vcpus": 4, "memory_mib": 2048, "engine": "auto", "ports": [],
        "disks": [{"size_mib": 0}, {"size_mib": 0}],
        "networks": [{"lan": {"vlan": 7}}],
        "hardware": {
            "firmware": "secure_boot", "machine_type": "q35", "tpm": true, "clock": "local",
            "cpu_topology": {"sockets": 1, "threads_per_core": 2},
            "smbios_uuid": "7c1e9a52-4d3b-4f60-9a8e-1b2c3d4e5f60",
            "boot_order": [{"kind": "disk", "index": 1}, {"kind": "nic", "index": 0}],
            "scsi_controller": "virtio", "disks": [{"bus": "virtio"}, {"bus": "scsi"}], "cd_drives": [],
            "nics": [{"model": "virtio", "mac": "52:54:00:00:00:01", "pci_address": {"bus": 1, "slot": 0}}],
        },
    });
    assert_eq!(spec_json(&vm), expected);
    let volume = Location::LibvirtVolume {
        pool: "fast".into(),
        volume: "cache.qcow2".into(),
    };
    assert_eq!(
        locations(&vm),
        [volume, Location::Absolute("/dev/vg0/build".into())]
    );
    assert_eq!(vm.disks[1].file.as_ref().unwrap().format, Some(DiskFormat::Raw));
    assert_eq!(
        vm.uefi_variables.unwrap().location,
        Location::Absolute("/srv/nvram/build.fd".into())
    );
    let state = "/var/lib/libvirt/swtpm/7c1e9a52-4d3b-4f60-9a8e-1b2c3d4e5f60/tpm2/tpm2-00.permall";
    assert_eq!(vm.tpm_state.unwrap().location, Location::Absolute(state.into()));

    let without_keys = read_edited(LIBVIRT, "VARS_4M.ms.fd", "VARS_4M.fd").unwrap();
    assert_eq!(without_keys.spec.hardware().firmware, Some(Firmware::Uefi));
}

#[test]
fn ovf_collection_has_each_vm_in_its_default_profile() {
    let [web, db] = <[_; 2]>::try_from(ovf::read(OVF.as_bytes(), "file").unwrap()).unwrap();
    assert_eq!(
        (web.spec.name.as_str(), web.spec.vcpus, web.spec.memory_mib),
        ("web", 4, Mib(2048))
    );
    assert_eq!(web.spec.hardware().firmware, Some(Firmware::SecureBoot));
    assert_eq!(
        (buses(&web), web.spec.disk_mib()),
        (vec![DiskBus::Sata], Mib(8192))
    );
    let file = Location::OvfFile {
        name: "web.vmdk.gz".into(),
        compression: Compression::Gzip,
        size_bytes: Some(1234),
    };
    assert_eq!(locations(&web), [file]);
    let expected = [
        (Dropped, ImportTopic::UefiVariables),
        (Changed, ImportTopic::Setting),
        (Changed, ImportTopic::Disk),
    ];
    assert_eq!(effects(&web), expected);

    assert_eq!(
        (db.disks[1].file.as_ref(), db.disks[1].size_bytes),
        (None, Some(100 << 20))
    );
    assert_eq!(spec_json(&db)["networks"], json!([{}, {}]));
    let expected = json!({
        "firmware": "bios", "machine_type": "i440fx", "clock": "utc",
        "smbios_uuid": "0b1c2d3e-4f50-4162-8374-8596a7b8c9d0",
        "disks": [{"bus": "ide"}, {"bus": "ide"}], "cd_drives": [],
        "nics": [
            {"model": "e1000", "mac": "08:00:27:00:00:01", "pci_address": {"bus": 0, "slot": 3}},
            {"model": "virtio", "mac": "08:00:27:00:00:02", "pci_address": {"bus": 0, "slot": 8}, "isolated_network": "back-end"},
        ],
    });
    assert_eq!(spec_json(&db)["hardware"], expected);
}

#[test]
fn manifest_is_read_in_the_spellings_of_its_producers() {
    let (sha1, sha256) = ("A".repeat(40), "b".repeat(64));
    let text = format!("SHA1 (a (1).ovf) = {sha1}\r\n\r\nSHA2-256(../b.vmdk)= {sha256}\n");
    let digests = ovf::read_manifest(text.as_bytes()).unwrap();
    let read: Vec<_> = digests
        .iter()
        .map(|digest| (digest.name.as_str(), digest.algorithm, digest.hex.clone()))
        .collect();
    let expected = [
        ("a (1).ovf", ovf::DigestAlgorithm::Sha1, "a".repeat(40)),
        ("b.vmdk", ovf::DigestAlgorithm::Sha256, sha256),
    ];
    assert_eq!(read, expected);
    for line in [
        format!("SHA256(a)= {sha1}"),
        format!("SHA1(a/..)= {sha1}"),
        format!("MD5(a)= {sha1}"),
    ] {
        assert!(ovf::read_manifest(line.as_bytes()).is_err(), "{line}");
    }
}

#[test]
fn generation_of_a_hyper_v_disk_selects_firmware_and_bus() {
    for (generation, firmware, bus) in [
        (Generation::One, Firmware::Bios, DiskBus::Ide),
        (Generation::Two, Firmware::Uefi, DiskBus::Sata),
    ] {
        let vm = vhdx::propose("DC01.VHDX", generation).unwrap();
        assert_eq!(
            (vm.spec.name.as_str(), vm.spec.hardware().firmware, buses(&vm)),
            ("dc01", Some(firmware), vec![bus])
        );
        assert_eq!(
            effects(&vm)[0],
            (api_types::ImportEffect::Dropped, ImportTopic::Snapshots)
        );
    }
    assert_eq!(
        effects(&vhdx::propose("dc01.avhdx", Generation::One).unwrap())[0],
        (Blocked, ImportTopic::Snapshots)
    );
}

#[test]
fn format_is_detected_by_name_and_where_needed_by_content() {
    for (name, head, format) in [
        ("Shop.OVA", "", Some(VmFormat::Ovf)),
        ("vzdump-qemu-104.vma.zst", "", Some(VmFormat::Vma)),
        ("vzdump-lxc-105.tar.zst", "", None),
        ("104.conf", PROXMOX, Some(VmFormat::Proxmox)),
        ("resolv.conf", "nameserver ::1", None),
        ("build.xml", LIBVIRT, Some(VmFormat::Libvirt)),
        ("default.xml", "<network/>", None),
    ] {
        assert_eq!(detect(name, head.as_bytes()), format, "{name}");
    }
}

#[test]
fn ovf_boots_the_disk_with_the_lowest_address_or_the_stated_one() {
    let boot_disk = |addresses: [u8; 2], boot_order: &str| {
        let disk = |id: usize, name: &str| {
            format!(
                "<Item><ElementName>{name}</ElementName><AddressOnParent>{}</AddressOnParent><HostResource>/disk/d</HostResource>\
                 <InstanceID>1{id}</InstanceID><Parent>3</Parent><ResourceType>17</ResourceType></Item>",
                addresses[id]
            )
        };
        let descriptor = format!(
            "<Envelope><DiskSection><Disk diskId='d' capacity='1048576'/></DiskSection><VirtualSystem><VirtualHardwareSection>\
             <Item><ResourceType>4</ResourceType><VirtualQuantity>128</VirtualQuantity></Item>\
             <Item><InstanceID>3</InstanceID><ResourceType>6</ResourceType></Item>{}{}\
             </VirtualHardwareSection>{boot_order}</VirtualSystem></Envelope>",
            disk(0, "data"),
            disk(1, "system"),
        );
        let vm = crate::support::first_ovf_vm(descriptor.as_bytes(), "vm").unwrap();
        vm.disks[vm.boot_disk()].subject.clone()
    };
    assert_eq!(boot_disk([0, 1], ""), "data");
    assert_eq!(boot_disk([10, 2], ""), "system");
    assert_eq!(
        boot_disk([0, 1], "<BootOrderSection instanceId='11' type='disk'/>"),
        "system"
    );
}

#[test]
fn vmware_topology_follows_the_hardware_version() {
    for (settings, sockets) in [
        ("virtualHW.version = 19", 8),
        ("virtualHW.version = 21", 1),
        (
            "virtualHW.version = 21\ncpuid.coresPerSocket = 0\ncpuid.coresPerSocket.cookie = 4",
            2,
        ),
        (
            "virtualHW.version = 21\ncpuid.coresPerSocket = 2\ncpuid.coresPerSocket.cookie = 8",
            4,
        ),
    ] {
        let vm = vm_formats::vmx::read(format!("numvcpus = 8\n{settings}").as_bytes(), "vm").unwrap();
        let topology = vm.spec.hardware().cpu_topology;
        assert_eq!(
            topology.map_or(1, |topology| topology.sockets),
            sockets,
            "{settings}"
        );
    }
}

#[test]
fn scsi_disks_keep_their_ids_and_a_new_one_gets_a_free_id() {
    let config = "memory: 64\nide0: local:a.raw\nscsi0: local:b.raw\nscsi2: local:c.raw\nscsi4: local:d.raw";
    let vm = vm_formats::proxmox::read(config.as_bytes(), "vm").unwrap();
    let numbers: Vec<_> = (1..=4)
        .map(|index| vm.spec.hardware().scsi_number(index))
        .collect();
    assert_eq!(numbers, [0, 2, 4, 5]);
}
