//! Reading VMA archives.

use api_types::{ImportEffect, ImportTopic, Mib, VmFormat};
use proptest::prelude::*;
use vm_formats::Location;
use vm_formats::vma::{self, Reader, VmaError};

use crate::support::{PROXMOX, effects, locations};
use crate::vma_edits;

/// Size of the header of an archive with a short configuration.
const HEADER_BYTES: usize = 12_800;

fn restore(archive: &[u8]) -> Result<Vec<Vec<u8>>, VmaError> {
    let mut reader = Reader::new(archive)?;
    let devices = reader.header().devices.iter();
    let mut disks: Vec<Vec<u8>> = devices
        .map(|device| vec![0; usize::try_from(device.size_bytes).unwrap()])
        .collect();
    while let Some(run) = reader.next_run()? {
        let disk = &mut disks[usize::from(run.device) - 1];
        disk[usize::try_from(run.offset).unwrap()..][..run.data.len()].copy_from_slice(run.data);
    }
    Ok(disks)
}

/// The writer and the reader share their offsets, so this compares them with the specification's numbers.
#[test]
fn archive_has_the_specified_layout() {
    let mut disk = vec![0; 0x1_3000];
    disk[0x1_2000] = 7;
    let archive = vma::write("cores: 1", &[("drive-sata0", &disk)]);
    assert_eq!(archive[..8], *b"VMA\0\0\0\0\x01");
    assert_eq!(archive[48..60], [0, 0, 0x30, 0, 0, 0, 2, 0, 0, 0, 0x32, 0]);
    assert_eq!(archive[2044..2048], [0, 0, 0, 1]);
    assert_eq!(archive[4136..4144], 0x1_3000_u64.to_be_bytes());
    assert_eq!(archive[12_289..12_308], *b"\x11\0qemu-server.conf\0");
    let extent = &archive[HEADER_BYTES..];
    assert_eq!(extent[..8], *b"VMAE\0\0\0\x01");
    assert_eq!(extent[40..56], [0, 0, 0, 1, 0, 0, 0, 0, 0, 4, 0, 1, 0, 0, 0, 1]);
    assert_eq!((extent.len(), extent[512]), (512 + 4096, 7));
}

#[test]
fn header_alone_describes_the_vm() {
    let config = format!("{PROXMOX}#qmdump#map:scsi2:drive-scsi2:local:qcow2:\n");
    let devices: [(&str, &[u8]); 3] = [
        ("drive-efidisk0", &[0]),
        ("drive-scsi2", &[0; 512]),
        ("drive-tpmstate0-backup", &[0]),
    ];
    let archive = vma::write(&config, &devices);
    let vm = Reader::new(&archive[..archive.len() - 512])
        .unwrap()
        .header()
        .vm("104")
        .unwrap();
    assert_eq!((vm.format, vm.spec.disk_mib()), (VmFormat::Vma, Mib(1)));
    assert_eq!(vm.spec.note.as_deref(), Some("Mail server: do not stop"));
    assert_eq!(locations(&vm), [Location::VmaDevice(2)]);
    assert_eq!(
        effects(&vm),
        [(ImportEffect::Dropped, ImportTopic::Disk)],
        "scsi10 is not in the backup"
    );
    assert_eq!(vm.uefi_variables.unwrap().location, Location::VmaDevice(1));
    assert_eq!(vm.tpm_state.unwrap().location, Location::VmaDevice(3));
}

#[test]
fn truncation_and_damage_are_detected() {
    // Two extents, the first with one block.
    let mut disk = vec![0; 60 << 16];
    disk[0] = 1;
    let archive = vma::write("cores: 1", &[("drive-sata0", &disk)]);
    let second_extent = HEADER_BYTES + 512 + 4096;
    for length in [
        100,
        HEADER_BYTES,
        HEADER_BYTES + 100,
        second_extent - 1,
        second_extent,
    ] {
        assert!(
            matches!(restore(&archive[..length]), Err(VmaError::Truncated)),
            "{length}"
        );
    }
    for position in [4140, 12_300, HEADER_BYTES + 45, second_extent + 10] {
        let mut damaged = archive.clone();
        damaged[position] ^= 1;
        assert!(
            matches!(restore(&damaged), Err(VmaError::Damaged(_))),
            "{position}"
        );
    }
    let repeated = [archive.as_slice(), &archive[second_extent..]].concat();
    assert!(matches!(restore(&repeated), Err(VmaError::Damaged(_))));
    assert!(matches!(restore(b"\x28\xb5\x2f\xfd"), Err(VmaError::NotVma)));
}

/// Returns a sparse disk of any size.
fn disk() -> impl Strategy<Value = Vec<u8>> {
    (
        1..300_000_usize,
        prop::collection::vec((0..300_000_usize, 1..20_000_usize), 0..6),
    )
        .prop_map(|(size, ranges)| {
            let mut disk = vec![0; size];
            for (value, (start, length)) in (1..=u8::MAX).zip(ranges) {
                disk[start.min(size)..(start + length).min(size)].fill(value);
            }
            disk
        })
}

/// Returns a position in the fields that the reader interprets.
fn field_position() -> impl Strategy<Value = u16> {
    prop_oneof![
        0..60_u16,
        2044..2052_u16,
        3068..3076_u16,
        4128..4200_u16,
        12_288..12_360_u16,
        12_800..12_880_u16
    ]
}

proptest! {
    #[test]
    fn interleaved_sparse_devices_are_restored(first in disk(), second in disk()) {
        let archive = vma::write("", &[("drive-sata0", &first), ("drive-sata1", &second)]);
        let is_restored = restore(&archive).unwrap() == [first, second];
        prop_assert!(is_restored);
    }

    #[test]
    fn runs_of_an_edited_archive_stay_within_their_devices(edits in prop::collection::vec((field_position(), any::<u8>()), 0..4)) {
        let bytes: Vec<u8> = edits.into_iter().flat_map(|(position, value)| position.to_be_bytes().into_iter().chain([value])).collect();
        vma_edits::check(&bytes);
    }
}
