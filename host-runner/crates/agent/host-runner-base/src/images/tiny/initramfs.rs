//! Writes the initramfs of Tiny Linux, a gzipped cpio archive that is also the guest's root file system.

use std::collections::BTreeMap;
use std::io::{self, Write};

use cpio::newc::{Builder, ModeFileType, trailer};
use flate2::Compression;
use flate2::write::GzEncoder;

use super::modules::KernelModule;
use super::reseed;
use crate::sys::architecture::with_serial_port;

/// Path, mode and content of the guest's scripts and configuration files, in archive order.
const FILES: [(&str, u32, &str); 15] = [
    ("etc/acpi/PWRF/00000080", 0o755, include_str!("root/power-button")),
    ("etc/ask", 0o644, include_str!("root/ask")),
    ("etc/data", 0o755, include_str!("root/data")),
    ("etc/group", 0o644, "root:x:0:\n"),
    ("etc/inittab", 0o644, include_str!("root/inittab")),
    ("etc/issue", 0o644, include_str!("root/issue")),
    ("etc/lab", 0o644, include_str!("root/lab")),
    ("etc/lab-agent", 0o755, include_str!("root/lab-agent")),
    ("etc/motd", 0o644, include_str!("root/motd")),
    ("etc/network", 0o755, include_str!("root/network")),
    // No password: anyone with console access may log in, and the console is reachable only through SSH.
    ("etc/passwd", 0o644, "root::0:0:root:/root:/bin/sh\n"),
    ("etc/profile", 0o644, include_str!("root/profile")),
    ("etc/rc", 0o755, include_str!("root/rc")),
    ("etc/stop", 0o755, include_str!("root/stop")),
    ("etc/udhcpc.script", 0o755, include_str!("root/udhcpc.script")),
];
const DIRECTORIES: [&str; 16] = [
    "bin",
    "data",
    "dev",
    "etc",
    "etc/acpi",
    "etc/acpi/PWRF",
    "lib",
    "lib/modules",
    "proc",
    "root",
    "run",
    "sys",
    "tmp",
    "usr",
    "var",
    "www",
];
const SYMLINKS: [(&str, &str); 6] = [
    ("init", "bin/busybox"),
    ("sbin", "bin"),
    ("usr/bin", "../bin"),
    ("usr/sbin", "../bin"),
    ("var/run", "../run"),
    ("var/log", "../tmp"),
];

/// Returns the input for the recipe fingerprint, so that any change to the files above triggers a rebuild.
pub(super) fn fingerprint_input() -> Vec<u8> {
    let mut text = Vec::new();
    for (path, mode, content) in FILES {
        text.extend(format!("{path}\0{mode:o}\0{content}\0").into_bytes());
    }
    for name in DIRECTORIES {
        text.extend(format!("{name}\0").into_bytes());
    }
    for (name, target) in SYMLINKS {
        text.extend(format!("{name}\0{target}\0").into_bytes());
    }
    text.extend(reseed::elf_binary());
    text
}

enum CpioNode {
    Directory,
    File { mode: u32, content: Vec<u8> },
    Symlink { target: String },
    Console,
}

/// Writes the gzipped archive. The output is reproducible: owners, timestamps and inode numbers are fixed.
pub(super) fn write<W: Write>(
    out: W,
    busybox: Vec<u8>,
    applets: &[String],
    modules: Vec<KernelModule>,
) -> io::Result<W> {
    let nodes = build_nodes(busybox, applets, modules);
    // Level 6 takes a tenth of the time of the best level, and the kernel unpacks both equally fast.
    write_nodes(GzEncoder::new(out, Compression::new(6)), &nodes)?.finish()
}

/// Writes an archive in which `programs`, given by path, replace the init of `BusyBox`. It is not compressed, which
/// boots faster.
pub(super) fn write_with_init(
    out: impl Write,
    busybox: Vec<u8>,
    applets: &[String],
    modules: Vec<KernelModule>,
    programs: Vec<(String, Vec<u8>)>,
) -> io::Result<()> {
    let mut nodes = build_nodes(busybox, applets, modules);
    for (path, content) in programs {
        nodes.extend(
            path.match_indices('/')
                .map(|(end, _)| (path[..end].to_owned(), CpioNode::Directory)),
        );
        nodes.insert(path, CpioNode::File { mode: 0o755, content });
    }
    write_nodes(out, &nodes).map(drop)
}

fn write_nodes<W: Write>(mut archive: W, nodes: &BTreeMap<String, CpioNode>) -> io::Result<W> {
    for (inode, (path, node)) in nodes.iter().enumerate() {
        let inode = u32::try_from(inode).map_err(io::Error::other)?;
        write_node(&mut archive, inode + 1, path, node)?;
    }
    trailer(archive)
}

/// Returns all entries by path. A directory sorts before its contents.
fn build_nodes(
    busybox: Vec<u8>,
    applets: &[String],
    modules: Vec<KernelModule>,
) -> BTreeMap<String, CpioNode> {
    let mut nodes = BTreeMap::new();
    for name in DIRECTORIES {
        nodes.insert(name.to_owned(), CpioNode::Directory);
    }
    for (path, mode, content) in FILES {
        let content = with_serial_port(content).into_bytes();
        nodes.insert(path.to_owned(), CpioNode::File { mode, content });
    }
    for (path, target) in SYMLINKS {
        let target = target.to_owned();
        nodes.insert(path.to_owned(), CpioNode::Symlink { target });
    }
    for applet in applets {
        let target = "busybox".to_owned();
        nodes.insert(format!("bin/{applet}"), CpioNode::Symlink { target });
    }
    nodes.insert(
        "bin/busybox".to_owned(),
        CpioNode::File {
            mode: 0o755,
            content: busybox,
        },
    );
    nodes.insert(
        "bin/reseed".to_owned(),
        CpioNode::File {
            mode: 0o755,
            content: reseed::elf_binary(),
        },
    );
    // The kernel opens the console for init before anything is mounted.
    nodes.insert("dev/console".to_owned(), CpioNode::Console);
    let names: Vec<String> = modules
        .iter()
        .map(|module| format!("{}.ko\n", module.name))
        .collect();
    for module in modules {
        nodes.insert(
            format!("lib/modules/{}.ko", module.name),
            CpioNode::File {
                mode: 0o644,
                content: module.content,
            },
        );
    }
    nodes.insert(
        "etc/modules".to_owned(),
        CpioNode::File {
            mode: 0o644,
            content: names.concat().into_bytes(),
        },
    );
    nodes
}

fn write_node<W: Write>(archive: &mut W, inode: u32, path: &str, node: &CpioNode) -> io::Result<()> {
    let entry = Builder::new(path).ino(inode);
    let (entry, content) = match node {
        CpioNode::Directory => {
            let mode = if path == "tmp" { 0o1777 } else { 0o755 };
            (
                entry
                    .mode(mode)
                    .nlink(2)
                    .set_mode_file_type(ModeFileType::Directory),
                &[][..],
            )
        }
        CpioNode::File { mode, content } => (
            entry.mode(*mode).set_mode_file_type(ModeFileType::Regular),
            content.as_slice(),
        ),
        CpioNode::Symlink { target } => (
            entry.mode(0o777).set_mode_file_type(ModeFileType::Symlink),
            target.as_bytes(),
        ),
        CpioNode::Console => (
            entry
                .mode(0o600)
                .rdev_major(5)
                .rdev_minor(1)
                .set_mode_file_type(ModeFileType::Char),
            &[][..],
        ),
    };
    let size = u32::try_from(content.len()).map_err(io::Error::other)?;
    let mut writer = entry.write(archive, size);
    writer.write_all(content)?;
    writer.finish()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    fn archive() -> Vec<u8> {
        let modules = vec![
            KernelModule {
                name: "virtio".to_owned(),
                content: vec![1, 2, 3],
            },
            KernelModule {
                name: "virtio_net".to_owned(),
                content: vec![4],
            },
        ];
        write(Vec::new(), b"program".to_vec(), &["sh".to_owned()], modules).unwrap()
    }

    /// Returns the path, mode and content of every entry, in archive order.
    fn entries(archive: &[u8]) -> Vec<(String, u32, Vec<u8>)> {
        let mut raw = Vec::new();
        flate2::read::GzDecoder::new(archive)
            .read_to_end(&mut raw)
            .unwrap();
        let (mut rest, mut entries) = (io::Cursor::new(raw), Vec::new());
        loop {
            let mut reader = cpio::NewcReader::new(rest).unwrap();
            if reader.entry().is_trailer() {
                return entries;
            }
            let (name, mode) = (reader.entry().name().to_owned(), reader.entry().mode());
            let mut content = Vec::new();
            reader.read_to_end(&mut content).unwrap();
            entries.push((name, mode, content));
            rest = reader.finish().unwrap();
        }
    }

    #[test]
    fn archive_round_trips_modes_and_contents() {
        let archive = archive();
        let entries = entries(&archive);
        let entry = |path: &str| entries.iter().find(|(name, ..)| name == path).unwrap();
        assert_eq!(entry("bin/busybox").1, 0o100_755);
        assert_eq!(entry("bin/sh").2, b"busybox");
        assert_eq!(entry("bin/sh").1, 0o120_777);
        assert_eq!(entry("dev/console").1, 0o020_600);
        assert_eq!(entry("lib/modules/virtio.ko").2, [1, 2, 3]);
        assert_eq!(entry("etc/modules").2, b"virtio.ko\nvirtio_net.ko\n");
        assert_eq!(entry("tmp").1, 0o041_777);
    }

    #[test]
    fn directories_precede_their_contents() {
        let mut directories = vec![String::new()];
        for (path, mode, _) in entries(&archive()) {
            let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
            assert!(
                directories.iter().any(|dir| dir == parent),
                "{path} precedes its parent directory"
            );
            if mode & 0o170_000 == 0o040_000 {
                directories.push(path);
            }
        }
    }

    #[test]
    fn archive_is_reproducible() {
        assert_eq!(archive(), archive());
    }
}
