//! A minimal test guest that boots instantly, uses no CPU while idle, and appends each character from its
//! console to a journal on its disk.

use std::path::Path;
use std::process::Command;

use support::run;

use crate::agent_host::AgentHost;
use crate::boot_sector;

/// The name of the guest's image.
pub const IMAGE: &str = "journal";

/// The journal is the disk's second sector. The guest echoes a character once it is on disk, and does not
/// append the same character twice in a row.
#[rustfmt::skip]
const BOOT_SECTOR: &[u8] = &[
    0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xc0, 0xfc, 0xfb, 0xb8, 0x01, 0x02, 0xe8, 0x30, 0x00, // read the journal to 0x8000
    0xf4, 0xba, 0xfd, 0x03, 0xec, 0xa8, 0x01, 0x74, 0xf7, 0xb2, 0xf8, 0xec, 0x89, 0xc6, // idle: halt until the serial port has a character
    0x30, 0xc0, 0xbf, 0x00, 0x80, 0xb9, 0x00, 0x02, 0xf2, 0xae, // find the journal's end
    0x89, 0xf0, 0x38, 0x45, 0xfe, 0x74, 0x09, // skip a repetition
    0x88, 0x45, 0xff, 0xb8, 0x01, 0x03, 0xe8, 0x08, 0x00, // append, and write the sector
    0x89, 0xf0, 0xba, 0xf8, 0x03, 0xee, 0xeb, 0xd0, // echo, and back to idle
    0xbb, 0x00, 0x80, 0xb9, 0x02, 0x00, 0xba, 0x80, 0x00, 0xcd, 0x13, 0x72, 0xfe, 0xc3, // BIOS disk call; hang if it fails
];

/// Imports the image on a host.
pub fn import_image(host: &AgentHost) {
    boot_sector::import_image(host, IMAGE, BOOT_SECTOR);
}

/// Runs a `qemu-io` command on the first disk in an instance or replica directory. Using QEMU's tool keeps
/// the check independent of the agent's own disk reader.
fn qemu_io(dir: &Path, options: &[&str], command: &str) -> Option<String> {
    let mut top_layers = ["qcow2", "raw"]
        .into_iter()
        .map(|format| (format, dir.join(format!("disk.{format}"))));
    let (format, top_layer) = top_layers.find(|(_, top_layer)| top_layer.exists())?;
    run(Command::new("qemu-io")
        .args(options)
        .args(["-f", format, "-c", command])
        .arg(top_layer))
    .ok()
}

/// Writes `mib` MiB of filler after the journal of a stopped instance.
pub fn fill(dir: &Path, mib: u64) {
    qemu_io(dir, &[], &format!("write -P 0x5a 1M {mib}M")).expect("the disk is written");
}

/// Returns the journal, or `None` if there is no readable disk.
pub fn read(dir: &Path) -> Option<String> {
    let dump = qemu_io(dir, &["-r", "-U"], "read -v 512 128")?;
    let hex = dump
        .lines()
        .flat_map(|line| line.split_whitespace().skip(1).take(16));
    let bytes = hex.map_while(|byte| u8::from_str_radix(byte, 16).ok().filter(|byte| *byte != 0));
    Some(bytes.map(char::from).collect())
}
