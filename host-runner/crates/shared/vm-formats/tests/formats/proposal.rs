//! What happens to the parts of a VM that an instance cannot have.

use api_types::ImportEffect::{Blocked, Changed, Dropped};
use api_types::ImportTopic::{
    Cd, Cpu, Definition, Device, Disk, Memory, Network, PowerState, Setting, Snapshots, Tpm,
};
use api_types::{DiskBus, Firmware, ImportTopic, NicAttachment};
use vm_formats::{instance_name, proxmox};

use crate::support::{LIBVIRT, OVF, PROXMOX, VMX, buses, effects, read_edited};

#[test]
fn whatever_is_not_carried_over_has_a_note() {
    #[rustfmt::skip]
    let cases = [
        (PROXMOX, "numa: 0", "hostpci0: 01:00.0", Dropped, Device, "hostpci0"),
        (PROXMOX, "numa: 0", "invented: 1", Dropped, Setting, "invented"),
        (PROXMOX, "numa: 0", "acpi: 0", Dropped, Setting, "acpi"),
        (PROXMOX, "numa: 0", "lock: backup", Blocked, PowerState, "backup"),
        (PROXMOX, "numa: 0", "unused0: local:x", Dropped, Disk, "unused0"),
        (PROXMOX, "numa: 0", "arch: aarch64", Blocked, Cpu, "aarch64"),
        (PROXMOX, "numa: 0", "vcpus: 3", Changed, Cpu, "3 vCPUs"),
        (PROXMOX, "ostype: l26", "ostype: win11", Changed, Setting, "vmgenid"),
        (PROXMOX, "cores: 2", "cores: 48", Changed, Cpu, "96 vCPUs"),
        (PROXMOX, "memory: 6144", "memory: 4", Changed, Memory, "4 MiB"),
        (PROXMOX, "cpu: host", "cpu: EPYC", Changed, Cpu, "EPYC"),
        (PROXMOX, "tag=20", "tag=20,rate=5", Dropped, Setting, "net0 rate"),
        (PROXMOX, "tag=20", "tag=20,firewall=1", Dropped, Network, "firewall"),
        (PROXMOX, "40-42", "2-4094", Changed, Network, "at most 64 VLANs"),
        (PROXMOX, "00:00:02", "00:00:01", Changed, Network, "used twice"),
        (PROXMOX, ",version=v2.0", "", Changed, Tpm, "TPM 1.2"),
        (PROXMOX, "none,media", "local:iso/a.iso,media", Dropped, Cd, "a.iso"),
        (PROXMOX, "size=32G", "size=100T", Blocked, Disk, "scsi2"),
        (VMX, "sched.cpu.shares", "invented.key", Dropped, Setting, "invented.key"),
        (VMX, "sched.cpu.shares", "scsi0:2.invented", Dropped, Setting, "scsi0:2.invented"),
        (VMX, "sched.cpu.shares", "encryption.keySafe", Blocked, Definition, "encrypted"),
        (VMX, "sched.cpu.shares", "checkpoint.vmState", Blocked, PowerState, "suspended"),
        (VMX, "pciBridge4", "vtpm", Changed, Tpm, "BitLocker"),
        (VMX, "pciBridge4", "sound", Dropped, Device, "sound"),
        (VMX, "wiki.vmdk", "wiki-000002.vmdk", Blocked, Snapshots, "scsi0:2"),
        (VMX, "VM Network", "DMZ", Changed, Network, "DMZ"),
        (VMX, "vmxnet3", "vlance", Changed, Network, "vlance"),
        (LIBVIRT, "<acpi/>", "<invented/>", Dropped, Setting, "features/invented"),
        (LIBVIRT, "<memballoon", "<watchdog", Dropped, Device, "watchdog"),
        (LIBVIRT, "dev='/dev/vg0/build'", "protocol='rbd'", Blocked, Disk, "rbd"),
        (LIBVIRT, "<boot order='1'/>", "<serial>a</serial>", Changed, Disk, "by-id"),
        (LIBVIRT, "bus='0x01'", "bus='0x20'", Changed, Network, "PCI address"),
        (OVF, "\"firmware\"", "\"invented\"", Dropped, Setting, "invented"),
    ];
    for (fixture, from, to, effect, topic, word) in cases {
        let notes = read_edited(fixture, from, to).unwrap().notes;
        let mut matching = notes
            .iter()
            .filter(|note| (note.effect, note.topic) == (effect, topic));
        assert!(
            matching.any(|note| note.subject == word || note.message.contains(word)),
            "{to}: {notes:?}"
        );
    }
}

#[test]
fn disks_move_to_sata_if_the_guest_or_the_firmware_lacks_the_driver() {
    for (fixture, from, to) in [
        (VMX, "debian12-64", "windows9-64"),
        (VMX, "pvscsi", "lsisas1068"),
        (VMX, "sched.cpu.shares = \"normal\"", "firmware = \"efi\""),
        (PROXMOX, "virtio-scsi-single", "lsi"),
    ] {
        let vm = read_edited(fixture, from, to).unwrap();
        assert_eq!(
            (buses(&vm), vm.spec.hardware().scsi_controller),
            (vec![DiskBus::Sata; 2], None),
            "{to}"
        );
        assert_eq!(
            effects(&vm)
                .iter()
                .filter(|note| **note == (Changed, Disk))
                .count(),
            1,
            "{to}"
        );
    }
}

#[test]
fn secure_boot_gives_way_to_the_guests_chipset() {
    let vm = read_edited(PROXMOX, "pc-q35-9.0+pve1", "pc").unwrap();
    assert!(vm.spec.hardware().is_i440fx());
    assert_eq!(vm.spec.hardware().firmware, Some(Firmware::Uefi));
    assert_eq!(effects(&vm), [(Changed, ImportTopic::Firmware)]);
}

#[test]
fn cd_drives_give_way_to_ide_disks_and_leave_the_boot_order() {
    let config =
        "ide0: a:0\nide1: a:1\nide2: a:2\nide3: none,media=cdrom\nsata0: none,media=cdrom\nboot: order=sata0";
    let vm = proxmox::read(config.as_bytes(), "old").unwrap();
    let hardware = vm.spec.hardware();
    assert_eq!(
        (
            hardware.cd_drives.as_ref().unwrap().len(),
            hardware.boot_order.len()
        ),
        (1, 3)
    );
    assert_eq!(effects(&vm), [(Dropped, Cd), (Changed, Network)]);
    assert!(hardware.nics[0].disconnected, "the VM had no NIC");
}

#[test]
fn too_many_or_no_disks_block_the_import() {
    let disks: Vec<String> = (0..9).map(|index| format!("virtio{index}: a:{index}")).collect();
    let is_blocked = |config: &str| proxmox::read(config.as_bytes(), "vm").unwrap().is_blocked();
    assert!(!is_blocked(&disks[..8].join("\n")));
    assert!(is_blocked(&disks.join("\n")));
    assert!(is_blocked("memory: 512"));
}

#[test]
fn different_bridges_are_not_joined() {
    let config = "virtio0: a:0\nnet0: virtio,bridge=wan\nnet1: virtio,bridge=lan\nnet2: virtio,bridge=lan,tag=5\nnet3: virtio";
    let spec = proxmox::read(config.as_bytes(), "router").unwrap().spec;
    let disconnected: Vec<bool> = spec.hardware().nics.iter().map(|nic| nic.disconnected).collect();
    assert_eq!(disconnected, [false, true, false, false]);
    assert_eq!(
        spec.nic_attachments().last(),
        Some(NicAttachment::Isolated("nat"))
    );
}

#[test]
fn any_name_becomes_an_instance_name() {
    for (given, name) in [
        ("Büro PC (alt)", "buro-pc-alt"),
        ("数据库01", "shu-ju-ku-01"),
        ("--", "imported-vm"),
    ] {
        assert_eq!(instance_name(given), name);
    }
    assert_eq!(instance_name(&format!("{} b", "a".repeat(62))), "a".repeat(62));
}

#[test]
fn balloon_below_the_memory_size_becomes_the_guarantee() {
    for (balloon, guaranteed) in [
        (1024, Some(1024)),
        (32, Some(128)),
        (0, None),
        (4096, None),
        (1_u64 << 40, None),
    ] {
        let config = format!("memory: 4096\nballoon: {balloon}\nallow-ksm: 0");
        let spec = proxmox::read(config.as_bytes(), "db").unwrap().spec;
        assert_eq!(
            spec.hardware().guaranteed_memory_mib,
            guaranteed.map(api_types::Mib)
        );
        assert_eq!(spec.hardware().share_pages, Some(false));
    }
}

#[test]
fn windows_keeps_all_of_its_memory_in_spite_of_a_balloon() {
    let proposal = proxmox::read(b"memory: 4096\nballoon: 1024\nostype: win11", "desk").unwrap();

    assert_eq!(proposal.spec.hardware().guaranteed_memory_mib, None);
    assert!(proposal.notes.iter().any(|note| note.subject == "balloon"));
}
