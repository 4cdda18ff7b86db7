//! What guests report to the test, on a second serial port.
//!
//! QEMU itself appends the port's output to a file. Unlike the console, this involves neither the agent nor
//! the network, so the report is complete up to the instant at which the host fails.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::{TestHost, run};
use uuid::Uuid;

const QEMU: &str = "qemu-system-x86_64";
/// Length of a line of the ledger guest, including the line break.
const LINE_BYTES: u64 = 14;

/// Gives all guests of the host the second serial port. Call it before the agent starts. With `debian`, the host
/// uses the QEMU in that root file system instead of this computer's.
pub fn add_report_port(netns: &TestHost, debian: Option<&Path>) {
    let qemu = if let Some(debian) = debian {
        for tool in ["qemu-img", "qemu-nbd"] {
            install_script(netns, tool, &format!(r#"exec {} "$@""#, command_in(debian, tool)));
        }
        let firmware = ["share/qemu", "share/seabios", "lib/ipxe/qemu"];
        let firmware = firmware.map(|dir| format!(" -L {}/usr/{dir}", debian.display()));
        command_in(debian, QEMU) + &firmware.concat()
    } else {
        run(Command::new("which").arg(QEMU)).expect("QEMU is installed")
    };
    let (qemu, dir) = (qemu.trim(), netns.dir().display());
    let script = format!(
        r#"for argument; do [ "$previous" = -uuid ] && id=$argument; previous=$argument; done
case "$*" in *chardev:console*)
  set -- "$@" -chardev "file,id=report,append=on,path={dir}/$id.report" -serial chardev:report
esac
exec {qemu} "$@"
"#
    );
    install_script(netns, QEMU, &script);
}

/// Returns a shell command that runs `program` from the root file system `debian`, with that system's libraries.
fn command_in(debian: &Path, program: &str) -> String {
    let debian = debian.display();
    let libraries = format!("{debian}/usr/lib/x86_64-linux-gnu");
    format!(
        "env QEMU_MODULE_DIR={libraries}/qemu {libraries}/ld-linux-x86-64.so.2 --library-path {libraries} \
         {debian}/usr/bin/{program}"
    )
}

fn install_script(netns: &TestHost, name: &str, script: &str) {
    let wrapper = netns.dir().join(name);
    fs::write(&wrapper, format!("#!/bin/sh\n{script}")).expect("wrapper is written");
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).expect("wrapper is made executable");
    netns.install_binary(&wrapper).expect("wrapper is installed");
}

/// Everything that the guests of one instance have reported on one host.
pub struct Report(PathBuf);

impl Report {
    pub fn new(netns: &TestHost, instance: Uuid) -> Self {
        Self(netns.dir().join(format!("{instance}.report")))
    }

    pub fn size(&self) -> u64 {
        fs::metadata(&self.0).map_or(0, |file| file.len())
    }

    /// Returns the text from `offset` on, which is empty if no guest has run on the host.
    pub fn read_from(&self, offset: u64) -> String {
        let mut bytes = Vec::new();
        if let Ok(mut file) = File::open(&self.0) {
            file.seek(SeekFrom::Start(offset))
                .and_then(|_| file.read_to_end(&mut bytes))
                .expect("report is readable");
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the ledger guest's latest complete line.
    pub fn last_line(&self) -> Option<Line> {
        parse(&self.read_from(self.size().saturating_sub(2 * LINE_BYTES))).pop()
    }
}

/// A record of the ledger guest. The token tells it from one that another boot wrote in the same place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub token: u32,
    pub number: u16,
}

/// A line of the ledger guest; `guest.s` has the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Line {
    Acknowledged(Record),
    ListingBegins,
    Found { disk: usize, record: Record },
    ListingEnds { next_number: u16 },
    DiskFailed,
}

/// Parses the complete lines of `text`.
pub fn parse(text: &str) -> Vec<Line> {
    let parse_line = |line: &str| {
        let record = Record {
            token: u32::from_str_radix(line.get(1..9)?, 16).ok()?,
            number: u16::from_str_radix(line.get(9..13)?, 16).ok()?,
        };
        Some(match line.get(..1)? {
            "W" => Line::Acknowledged(record),
            "B" => Line::ListingBegins,
            "E" => Line::ListingEnds {
                next_number: record.number,
            },
            "X" => Line::DiskFailed,
            disk => Line::Found {
                disk: disk.parse().ok()?,
                record,
            },
        })
    };
    text.lines().filter_map(parse_line).collect()
}

/// Returns the first complete listing.
pub fn first_listing(lines: &[Line]) -> Option<&[Line]> {
    let rest = &lines[lines.iter().position(|line| *line == Line::ListingBegins)?..];
    let end = rest
        .iter()
        .position(|line| matches!(line, Line::ListingEnds { .. }))?;
    Some(&rest[..end])
}

/// Returns the records that `history` acknowledges and that at least one disk of `listing` lacks.
pub fn lost_records(history: &[Line], listing: &[Line], disk_count: usize) -> Vec<Record> {
    let found: BTreeSet<(usize, Record)> = (listing.iter())
        .filter_map(|line| match *line {
            Line::Found { disk, record } => Some((disk, record)),
            _ => None,
        })
        .collect();
    (history.iter())
        .filter_map(|line| match *line {
            Line::Acknowledged(record) => Some(record),
            _ => None,
        })
        .filter(|record| (0..disk_count).any(|disk| !found.contains(&(disk, *record))))
        .collect()
}

#[test]
fn missing_and_overwritten_records_count_as_lost() {
    let history = parse("\nW0000000a0001\nW0000000a0002\nW0000000a0003\nW0000000a00\nW0000000b0003");
    let first_disk = "\n00000000a0001\n00000000a0002\n00000000b0003";
    let second_disk = "\n10000000a0001\n10000000b0003";
    let incomplete = format!("\nB0000000b0004{first_disk}{second_disk}");
    assert_eq!(first_listing(&parse(&incomplete)), None);

    let lines = parse(&format!("{incomplete}\nE0000000b0004"));
    let lost = |disk_count| lost_records(&history, first_listing(&lines).unwrap(), disk_count);
    let record = |number| Record { token: 0xa, number };
    assert_eq!(lost(1), [record(3)]);
    assert_eq!(lost(2), [record(2), record(3)]);
}
