//! Importing and booting a UEFI-only disk image, with and without Secure Boot. The test builds the disk byte by byte.

use std::io::Write as _;
use std::process::Command;

use api::{DiskSpec, Firmware, Instance, Mib, RunState, StopInstance};
use hyper::{Method, StatusCode};
use uuid::Uuid;

use crate::boot_loader::import_image;
use crate::console::Console;
use crate::support::{AgentOptions, TestAgent, tiny_request};

pub const SECTOR_BYTES: usize = 512;
/// First sector of the EFI system partition.
pub const PARTITION_START: usize = 64;

/// Builds an EFI application that runs `prologue`, writes to the first serial port and halts.
fn efi_application(prologue: &[u8]) -> Vec<u8> {
    const CODE: [u8; 23] = [
        0x48, 0x8d, 0x35, 0x10, 0, 0, 0, // lea rsi, message
        0x66, 0xba, 0xf8, 0x03, // mov dx, 0x3f8
        0xac, // next: lodsb
        0x84, 0xc0, // test al, al
        0x74, 0x03, // jz end
        0xee, // out dx, al
        0xeb, 0xf8, // jmp next
        0xfa, // end: cli
        0xf4, // halt: hlt
        0xeb, 0xfd, // jmp halt
    ];
    let mut image = vec![0; 2 * SECTOR_BYTES];
    let mut put = |offset: usize, bytes: &[u8]| image[offset..offset + bytes.len()].copy_from_slice(bytes);
    // See Microsoft's "PE Format": a DOS header, the PE headers for the EFI application subsystem, and one
    // code section at 0x1000.
    put(0, b"MZ");
    put(0x3c, &[0x40]);
    put(0x40, b"PE\0\0\x64\x86\x01");
    put(0x54, &[0x70, 0, 0x22, 0]);
    put(0x58, &[0x0b, 0x02]);
    for (offset, value) in [
        (0x5c, 0x200_u32), // SizeOfCode
        (0x68, 0x1000),    // AddressOfEntryPoint, BaseOfCode
        (0x6c, 0x1000),
        (0x78, 0x1000), // SectionAlignment
        (0x7c, 0x200),  // FileAlignment
        (0x90, 0x2000), // SizeOfImage
        (0x94, 0x200),  // SizeOfHeaders
        (0x9c, 10),     // Subsystem
        (0xd0, 0x200),  // section header: virtual size and address, raw size and offset
        (0xd4, 0x1000),
        (0xd8, 0x200),
        (0xdc, 0x200),
        (0xec, 0x6000_0020), // section flags: code, readable, executable
    ] {
        put(offset, &value.to_le_bytes());
    }
    put(0xc8, b".text");
    put(0x200, &[prologue, &CODE, b"STARTED BY UEFI\r\n\0"].concat());
    image
}

/// Builds a 1 MiB disk with one FAT partition that has the application at the default boot path,
/// `EFI/BOOT/BOOTX64.EFI`.
pub fn uefi_disk(prologue: &[u8]) -> Vec<u8> {
    let mut disk = vec![0; 1 << 20];
    let mut put = |sector: usize, offset: usize, bytes: &[u8]| {
        let offset = sector * SECTOR_BYTES + offset;
        disk[offset..offset + bytes.len()].copy_from_slice(bytes);
    };
    put(0, 446 + 4, &[0xef]);
    put(0, 446 + 8, &[64, 0, 0, 0, 0, 4, 0, 0]);
    put(0, 510, &[0x55, 0xaa]);
    // 1024 sectors: the boot sector, three FAT sectors, one root directory sector, then one-sector clusters
    // numbered from 2.
    put(PARTITION_START, 0, b"\xeb\x3c\x90MSDOS5.0");
    put(PARTITION_START, 11, &[0, 2, 1, 1, 0, 1, 16, 0, 0, 4, 0xf8, 3, 0]);
    put(PARTITION_START, 28, &[64]);
    put(PARTITION_START, 38, b"\x29\0\0\0\0UEFI       FAT12   ");
    put(PARTITION_START, 510, &[0x55, 0xaa]);
    // Clusters 2, 3 and 5 end their chains; cluster 4 continues in 5.
    put(
        PARTITION_START + 1,
        0,
        &[0xf8, 0xff, 0xff, 0xff, 0xff, 0xff, 0x05, 0xf0, 0xff],
    );
    let root = PARTITION_START + 4;
    let entry = |name: &[u8; 11], kind: u8, cluster: u8, size: u32| {
        let mut entry = [0; 32];
        entry[..11].copy_from_slice(name);
        (entry[11], entry[26]) = (kind, cluster);
        entry[28..].copy_from_slice(&size.to_le_bytes());
        entry
    };
    put(root, 0, &entry(b"EFI        ", 0x10, 2, 0));
    let directories = [
        (1, 2, 0, b"BOOT       ", 0x10, 3, 0),
        (2, 3, 2, b"BOOTX64 EFI", 0x20, 4, 1024),
    ];
    for (sector, own_cluster, parent, name, kind, cluster, size) in directories {
        let entries = [
            entry(b".          ", 0x10, own_cluster, 0),
            entry(b"..         ", 0x10, parent, 0),
            entry(name, kind, cluster, size),
        ];
        put(root + sector, 0, &entries.concat());
    }
    put(root + 3, 0, &efi_application(prologue));
    disk
}

mod long {
    use super::*;

    #[tokio::test]
    async fn unsigned_loader_boots_only_after_secure_boot_is_turned_off() {
        let agent = TestAgent::start(AgentOptions::default()).await;
        let disk = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&disk, uefi_disk(&[])).unwrap();
        import_image(&disk, &agent.state_dir());
        let (id, mut body) = (Uuid::now_v7(), tiny_request("signed-only"));
        body.spec.image = "by-itself".into();
        (body.spec.memory_mib, body.spec.disks) = (Mib(256), vec![DiskSpec::new(Mib(1))]);
        body.spec.hardware_mut().firmware = Some(Firmware::SecureBoot);
        agent
            .create(id, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        let output = Console::open(&agent, id).await.read_until("Access Denied").await;
        assert!(!output.contains("STARTED BY UEFI"), "{output}");

        agent.stop_instance(id, &StopInstance::force()).await;
        body.spec.hardware_mut().firmware = Some(Firmware::Uefi);
        let config = serde_json::to_vec(&body.spec.hardware_config()).unwrap();
        let changed = agent
            .call(Method::PUT, &format!("/v1/instances/{id}/hardware"), config)
            .await;
        changed.expect::<Instance>(StatusCode::OK);
        agent.start_instance(id).await;
        agent.wait_for_state(id, RunState::Running).await;
        Console::open(&agent, id)
            .await
            .read_until("STARTED BY UEFI")
            .await;
        let instance = serde_json::to_string(&agent.instance(id).await).unwrap();
        assert!(instance.contains("Secure Boot was turned off"), "{instance}");
    }

    #[tokio::test]
    async fn imported_vmdk_boots_with_uefi() {
        let dir = tempfile::tempdir().unwrap();
        let (raw, vmdk) = (dir.path().join("disk"), dir.path().join("disk.vmdk"));
        std::fs::File::create(&raw)
            .unwrap()
            .write_all(&uefi_disk(&[]))
            .unwrap();
        let converted = Command::new("qemu-img")
            .args(["convert", "-O", "vmdk"])
            .args([&raw, &vmdk])
            .output()
            .unwrap();
        assert!(converted.status.success(), "{converted:?}");
        let agent = TestAgent::start(AgentOptions::default()).await;
        import_image(&vmdk, &agent.state_dir());

        let mut body = tiny_request("uefi-1");
        body.spec.image = "by-itself".into();
        body.spec.memory_mib = Mib(256);
        body.spec.disks = vec![DiskSpec::new(Mib(1))];
        let id = Uuid::now_v7();
        agent
            .create(id, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        Console::open(&agent, id)
            .await
            .read_until("STARTED BY UEFI")
            .await;
    }
}
