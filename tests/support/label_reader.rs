//! Bootable disks and CDs whose boot sector prints the label of any drive, so that a test sees the drives as
//! the guest does without booting a kernel.
//!
//! A label is the text in a drive's second sector. The guest prints that of its boot drive, and then one for
//! each key it gets on the serial console. Each ends with a NUL; an unreadable drive has the label `?`.
//!
//! A drive refuses to read a new CD until the guest acknowledges the change, which the BIOS never does. The
//! program does so for the first two CD drives of an i440fx machine.

const DISK_SECTOR_BYTES: usize = 512;
const CD_SECTOR_BYTES: usize = 2048;

/// Real-mode code that starts with the boot drive's BIOS number in DL.
#[rustfmt::skip]
const PROGRAM: &[u8] = &[
    0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xd0, 0xbc, 0x00, 0x7c, 0xfc, // set up the segments and the stack
    0x52, 0x88, 0xd0, 0xc0, 0xe0, 0x04, 0x24, 0x10, 0xba, 0x76, 0x01, 0xee, // read: select unit DL & 1 of the secondary IDE channel
    0xb2, 0x71, 0x31, 0xc0, 0xee, 0xb2, 0x74, 0xb0, 0x12, 0xee, 0xb2, 0x77, 0xb0, 0xa0, 0xee, // start an ATAPI command
    0xb2, 0x70, 0xb0, 0x03, 0xef, 0xb0, 0x00, 0xb9, 0x05, 0x00, 0xef, 0xe2, 0xfd, 0x5a, // REQUEST SENSE
    0xc7, 0x06, 0x00, 0x80, b'?', 0x00, // put "?" in the buffer at 0x8000
    0x6a, 0x00, 0x6a, 0x00, 0x6a, 0x00, 0x6a, 0x01, // push a disk address packet: sector 1,
    0x6a, 0x00, 0x68, 0x00, 0x80, 0x6a, 0x01, 0x6a, 0x10, // the buffer, one sector
    0x89, 0xe6, 0xb4, 0x42, 0xcd, 0x13, 0x83, 0xc4, 0x10, // extended read from drive DL
    0xbe, 0x00, 0x80, 0xba, 0xf8, 0x03, 0xac, 0xee, 0x84, 0xc0, 0x75, 0xfa, // print the buffer up to its NUL
    0xb2, 0xfd, 0xfb, 0xf4, 0xec, 0xa8, 0x01, 0x74, 0xf9, // halt until there is a key
    0xb2, 0xf8, 0xec, 0x0c, 0x80, 0x88, 0xc2, 0xeb, 0x99, // DL = key | 0x80; go to read
];

/// Returns the key that selects a disk, by its position in the boot order.
pub fn disk_key(index: u8) -> String {
    char::from(index).to_string()
}

/// Returns the key that selects a CD drive, which the BIOS numbers from 0xe0.
pub fn cd_key(index: u8) -> String {
    char::from(0x60 + index).to_string()
}

/// Returns a raw disk image of 1 MiB.
pub fn disk_image(label: &str) -> Vec<u8> {
    let parts: [(usize, &[u8]); 3] = [
        (0, PROGRAM),
        (510, &[0x55, 0xaa]),
        (DISK_SECTOR_BYTES, label.as_bytes()),
    ];
    assemble(1 << 20, &parts)
}

/// Returns an El Torito CD image.
pub fn cd_image(label: &str) -> Vec<u8> {
    let sector = |number: usize| number * CD_SECTOR_BYTES;
    let parts: [(usize, &[u8]); 8] = [
        (sector(1), label.as_bytes()),
        (sector(16), b"\x01CD001\x01"),
        // The boot record points to the catalogue in sector 20.
        (sector(17), b"\0CD001\x01EL TORITO SPECIFICATION"),
        (sector(17) + 71, &[20]),
        (sector(18), b"\xffCD001\x01"),
        // The validation entry, and an entry that loads 2 KiB from sector 22 without emulation.
        (sector(20), &[1]),
        (sector(20) + 30, &[0x55, 0xaa, 0x88, 0, 0, 0, 0, 0, 4, 0, 22]),
        (sector(22), PROGRAM),
    ];
    assemble(sector(24), &parts)
}

fn assemble(length: usize, parts: &[(usize, &[u8])]) -> Vec<u8> {
    let mut image = vec![0; length];
    for (offset, bytes) in parts {
        image[*offset..][..bytes.len()].copy_from_slice(bytes);
    }
    image
}
