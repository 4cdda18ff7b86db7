//! Tests of kernel extraction on real ext4 images.

use std::process::Command;

use super::*;
use crate::storage::disks::LayerFormat;

/// Uses `mkfs.ext4` to create a disk with one ext4 partition that contains `files`.
fn ext4_disk(dir: &Path, files: &[(&str, &str)]) -> Vec<DiskFile> {
    let (root, path) = (dir.join("root"), dir.join("disk.raw"));
    for (name, text) in files {
        let file = root.join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }
    let file = File::create(&path).unwrap();
    file.set_len(9 << 20).unwrap();
    let status = Command::new("/sbin/mkfs.ext4")
        .args(["-q", "-E", "offset=1048576", "-d"])
        .args([&root, &path])
        .arg("8m")
        .status();
    assert!(status.unwrap().success());
    let mut mbr = [0; 512];
    mbr[446 + 4] = 0x83;
    mbr[446 + 8..446 + 12].copy_from_slice(&2048_u32.to_le_bytes());
    mbr[510..].copy_from_slice(&[0x55, 0xaa]);
    let file = File::options().write(true).open(&path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &mbr, 0).unwrap();
    vec![DiskFile {
        path,
        format: LayerFormat::Raw,
        virtual_size: 9 << 20,
    }]
}

#[test]
fn extracts_default_kernel_and_initrd() {
    let dir = tempfile::tempdir().unwrap();
    let config = "menuentry 'Debian' {\n linux /boot/vmlinuz root=LABEL=debian ro\n initrd /boot/initrd\n}\n";
    let chain = ext4_disk(
        dir.path(),
        &[
            ("boot/grub/grub.cfg", config),
            ("boot/vmlinuz", "a kernel"),
            ("boot/initrd", "its files"),
        ],
    );
    for _again in 0..2 {
        let kernel = extract_kernel(&chain, dir.path()).unwrap();
        assert_eq!(std::fs::read(&kernel.path).unwrap(), b"a kernel");
        assert_eq!(std::fs::read(kernel.initrd.unwrap()).unwrap(), b"its files");
        assert_eq!(kernel.command_line, "root=LABEL=debian ro console=ttyS0");
    }
}

#[test]
fn finds_files_on_separate_boot_partition() {
    let dir = tempfile::tempdir().unwrap();
    let chain = ext4_disk(
        dir.path(),
        &[
            ("grub/grub.cfg", "linux /boot/vmlinuz\n"),
            ("vmlinuz", "a kernel"),
        ],
    );
    assert_eq!(
        std::fs::read(extract_kernel(&chain, dir.path()).unwrap().path).unwrap(),
        b"a kernel"
    );
}

#[test]
fn extraction_errors_state_the_cause() {
    for (files, expected) in [
        (
            &[("etc/hostname", "x")][..],
            "no ext4 file system with a boot loader configuration",
        ),
        (
            &[("boot/grub/grub.cfg", "linux /vmlinuz-$version\n")],
            "/boot/grub/grub.cfg uses boot loader variables",
        ),
        (
            &[("boot/grub/grub.cfg", "linux /gone\n")],
            "cannot read the boot file /gone",
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let error = extract_kernel(&ext4_disk(dir.path(), files), dir.path())
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
    let dir = tempfile::tempdir().unwrap();
    let mut chain = ext4_disk(dir.path(), &[("x", "")]);
    std::fs::write(&chain[0].path, vec![0; 4096]).unwrap();
    chain[0].virtual_size = 4096;
    assert!(matches!(
        extract_kernel(&chain, dir.path()),
        Err(DirectBootError::NoBootConfig)
    ));
}
