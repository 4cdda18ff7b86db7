//! End-to-end import tests on real files, using `qemu-img`, `tar` and the compression tools.

use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::process::Command;

use super::*;
use crate::images::ImageError;

struct ImportFixture {
    dir: tempfile::TempDir,
    store: ImageStore,
}

impl ImportFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore::open(&dir.path().join("state")).unwrap();
        Self { dir, store }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn file(&self, name: &str, bytes: &[u8]) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, bytes).unwrap();
        path
    }

    /// Returns a request for a kernel-only image.
    fn kernel_request(&self) -> ImportRequest {
        let mut kernel = vec![0; 4096];
        kernel[0x202..0x206].copy_from_slice(b"HdrS");
        ImportRequest {
            name: "mine".into(),
            title: "Mine".into(),
            summary: String::new(),
            kernel: Some(self.file("vmlinuz", &kernel)),
            initrd: None,
            disk: None,
            command_line: "console=ttyS0".into(),
            memory_min: Mib(128),
            boot_entries: None,
        }
    }

    fn import(&self, request: ImportRequest) -> Result<Image, ImportError> {
        import(&self.store, request, &mut |_| ControlFlow::Continue(()))
    }

    /// Runs an import that must fail and leave nothing behind. Returns its message and remedy.
    fn import_error(&self, request: ImportRequest) -> (String, Option<&'static str>) {
        let error = self.import(request).unwrap_err();
        self.assert_store_is_empty();
        (error.to_string(), error.remedy())
    }

    fn assert_store_is_empty(&self) {
        assert_eq!(self.store.list_blocking().unwrap(), []);
        let staged = std::fs::read_dir(&self.store.paths().staging).unwrap().count();
        assert_eq!(staged, 0, "the staging directory must be empty");
    }

    /// Returns the content of the imported disk.
    fn imported_disk(&self) -> Vec<u8> {
        let (boot, _) = self.store.lookup_blocking("mine").unwrap();
        std::fs::read(boot.disk.unwrap().path).unwrap()
    }

    /// Runs a program in the fixture's directory.
    fn run(&self, program: &str, arguments: &[&str]) {
        let output = Command::new(program)
            .args(arguments)
            .current_dir(self.dir.path())
            .output();
        let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
        assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
    }
}

fn disk_file(path: impl Into<PathBuf>) -> DiskImport {
    DiskImport {
        source: DiskSource::File(path.into()),
        format: DiskFormat::Auto,
        extra_files: Vec::new(),
    }
}

/// Returns a request for a disk with its own boot loader.
fn disk_request(disk: DiskImport) -> ImportRequest {
    ImportRequest {
        name: "mine".into(),
        title: "Mine".into(),
        summary: String::new(),
        kernel: None,
        initrd: None,
        disk: Some(disk),
        command_line: "console=ttyS0".into(),
        memory_min: Mib(128),
        boot_entries: None,
    }
}

/// Returns a BIOS-bootable disk of 3 MiB with data at both ends and a hole in between.
fn bios_disk() -> Vec<u8> {
    let mut content = vec![0; 3 << 20];
    content[0] = 0xfa;
    content[510..512].copy_from_slice(&[0x55, 0xaa]);
    for (offset, byte) in content[2 << 20..].iter_mut().enumerate() {
        *byte = u8::try_from(offset % 251).unwrap();
    }
    content
}

#[tokio::test]
async fn imports_kernel_initrd_and_disk() {
    let fixture = ImportFixture::new();
    let mut request = fixture.kernel_request();
    request.initrd = Some(fixture.file("initrd", b"cpio"));
    request.disk = Some(disk_file(fixture.file("disk", &vec![3; 1 << 20])));
    let image = fixture.import(request).unwrap();
    assert_eq!(
        (image.state, image.title.as_str()),
        (api::ImageState::Ready, "Mine")
    );
    let boot = fixture.store.resolve("mine").await.unwrap();
    assert_eq!(
        std::fs::read(boot.kernel.unwrap().initrd.unwrap()).unwrap(),
        b"cpio"
    );
    let disk = boot.disk.unwrap();
    assert_eq!(
        (disk.size, std::fs::read(disk.path).unwrap().len()),
        (Mib(1), 1 << 20)
    );
}

#[test]
fn import_is_deterministic_and_replaces_existing_image() {
    let fixture = ImportFixture::new();
    let first = fixture.import(fixture.kernel_request()).unwrap();
    assert_eq!(
        fixture.import(fixture.kernel_request()).unwrap().digest,
        first.digest
    );
    let other = ImportRequest {
        command_line: "console=ttyS0 quiet".into(),
        ..fixture.kernel_request()
    };
    assert_ne!(fixture.import(other).unwrap().digest, first.digest);
    assert_eq!(fixture.store.list_blocking().unwrap().len(), 1);
}

#[test]
fn disposable_raw_disk_becomes_the_image_without_a_copy() {
    let fixture = ImportFixture::new();
    let import = |path: PathBuf| {
        let disk = DiskImport {
            source: DiskSource::Disposable(path),
            ..disk_file("")
        };
        fixture.import(disk_request(disk)).unwrap().digest
    };
    let raw = fixture.file("disk", &bios_disk());
    let inode = raw.metadata().unwrap().ino();
    fixture.run("qemu-img", &["convert", "-O", "qcow2", "disk", "disk.qcow2"]);

    let digest = import(raw.clone());
    let (boot, _) = fixture.store.lookup_blocking("mine").unwrap();
    assert_eq!(boot.disk.unwrap().path.metadata().unwrap().ino(), inode);
    assert!(!raw.exists(), "no other name may lead to the blob");
    assert!(fixture.imported_disk() == bios_disk());

    assert_eq!(import(fixture.path("disk.qcow2")), digest);
}

#[test]
fn unbootable_image_is_rejected() {
    let fixture = ImportFixture::new();
    let blank = || Some(disk_file(fixture.file("disk", &[0; 512])));
    let nothing = || ImportRequest {
        kernel: None,
        ..fixture.kernel_request()
    };
    let no_loader = ImportRequest {
        disk: blank(),
        ..nothing()
    };
    let initrd_alone = ImportRequest {
        disk: blank(),
        initrd: Some(fixture.file("initrd", b"cpio")),
        ..nothing()
    };
    for (request, expected) in [
        (nothing(), "neither a kernel nor a disk"),
        (no_loader, "disk has no boot loader"),
        (initrd_alone, "an initrd requires a kernel"),
    ] {
        let (message, remedy) = fixture.import_error(request);
        assert!(message.contains(expected), "{message}");
        assert!(remedy.unwrap().contains("--kernel"), "{remedy:?}");
    }
}

/// Formats that `qemu-img` writes, with options that mimic the disks of other hypervisors.
const FORMATS: [(&str, &str); 13] = [
    ("raw", ""),
    ("qcow", ""),
    ("qcow2", ""),
    ("qcow2", "compat=0.10"),
    ("qed", ""),
    ("parallels", ""),
    ("vdi", ""),
    ("vhdx", ""),
    ("vpc", "subformat=dynamic,force_size=on"),
    ("vpc", "subformat=fixed,force_size=on"),
    ("vmdk", "subformat=monolithicSparse"),
    ("vmdk", "subformat=streamOptimized"),
    ("vmdk", "compat6"),
];

#[test]
fn all_formats_convert_to_same_raw_disk() {
    let fixture = ImportFixture::new();
    fixture.file("sectors", &bios_disk());
    let mut digests = Vec::new();
    for (format, options) in FORMATS {
        // To QEMU, a colon marks a protocol, a comma an option and a leading dash a flag.
        let name = format!("-{format} 12:00,x=\"ü\".img");
        let mut arguments = vec![
            "convert", "-f", "raw", "-O", format, "-o", options, "sectors", "out",
        ];
        arguments.retain(|argument| !argument.is_empty());
        if options.is_empty() {
            arguments.retain(|argument| *argument != "-o");
        }
        fixture.run(QEMU_IMG, &arguments);
        std::fs::rename(fixture.path("out"), fixture.path(&name)).unwrap();
        let image = fixture
            .import(disk_request(disk_file(fixture.path(&name))))
            .unwrap();
        assert!(fixture.imported_disk() == bios_disk(), "{format} {options}");
        digests.push(image.digest);
    }
    digests.dedup();
    assert_eq!(digests.len(), 1, "the same disk must yield the same image");
}

#[test]
fn conversion_continues_across_free_space_checks() {
    let fixture = ImportFixture::new();
    let mut content = vec![7; 130 << 20];
    content[510..512].copy_from_slice(&[0x55, 0xaa]);
    fixture.file("raw", &content);
    fixture.run(
        "qemu-img",
        &["convert", "-f", "raw", "-O", "qcow2", "raw", "disk"],
    );
    fixture
        .import(disk_request(disk_file(fixture.path("disk"))))
        .unwrap();
    assert!(fixture.imported_disk() == content);
}

#[test]
fn split_vmdk_imports_only_with_all_extents() {
    for subformat in ["monolithicFlat", "twoGbMaxExtentFlat", "twoGbMaxExtentSparse"] {
        let fixture = ImportFixture::new();
        fixture.file("sectors", &bios_disk());
        let options = format!("subformat={subformat}");
        fixture.run(
            QEMU_IMG,
            &["convert", "-O", "vmdk", "-o", &options, "sectors", "disk.vmdk"],
        );
        let (message, remedy) = fixture.import_error(disk_request(disk_file(fixture.path("disk.vmdk"))));
        let extent = std::fs::read_dir(fixture.dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let extent = extent
            .into_iter()
            .find(|path| path.to_string_lossy().contains("disk-"))
            .unwrap();
        assert!(
            message.contains(extent.file_name().unwrap().to_str().unwrap()),
            "{message}"
        );
        assert!(remedy.unwrap().contains("--extra-file"), "{remedy:?}");
        let complete = DiskImport {
            extra_files: vec![extent],
            ..disk_file(fixture.path("disk.vmdk"))
        };
        fixture.import(disk_request(complete)).unwrap();
        assert!(fixture.imported_disk() == bios_disk(), "{subformat}");
    }
}

#[test]
fn backing_file_is_used_only_if_supplied() {
    for format in ["qcow2", "qcow", "qed"] {
        let fixture = ImportFixture::new();
        fixture.file("sectors", &bios_disk());
        fixture.run(QEMU_IMG, &["convert", "-O", format, "sectors", "base"]);
        let base = fixture.path("base");
        let backing_path = base.to_str().unwrap();
        fixture.run(
            QEMU_IMG,
            &["create", "-f", format, "-F", format, "-b", backing_path, "top"],
        );
        let (message, _) = fixture.import_error(disk_request(disk_file(fixture.path("top"))));
        assert!(
            message.contains("depends on another file") && message.contains(backing_path),
            "{format}: {message}"
        );
        let complete = DiskImport {
            extra_files: vec![base],
            ..disk_file(fixture.path("top"))
        };
        fixture.import(disk_request(complete)).unwrap();
        assert!(fixture.imported_disk() == bios_disk(), "{format}");
    }
}

/// A crafted disk must not be able to pull other host files into the image.
#[test]
fn files_referenced_by_disk_are_not_read() {
    let fixture = ImportFixture::new();
    let secret = fixture.file("secret", &bios_disk());
    let secret = secret.to_str().unwrap();
    let options = format!("data_file={secret},data_file_raw=on");
    fixture.run(
        QEMU_IMG,
        &["create", "-f", "qcow2", "-o", &options, "data-file", "3M"],
    );
    fixture.file("sectors", &bios_disk());
    let json = format!("json:{{\"driver\":\"raw\",\"file.filename\":\"{secret}\"}}");
    fixture.run(
        QEMU_IMG,
        &["create", "-f", "qcow2", "-F", "raw", "-b", &json, "json"],
    );
    fixture.file(
        "extent",
        format!("# Disk DescriptorFile\nversion=1\nRW 6144 FLAT \"{secret}\" 0\n").as_bytes(),
    );
    // The same descriptor, embedded behind the header of a monolithic disk.
    let mut hidden = vec![0; 1 << 20];
    hidden[..4].copy_from_slice(b"KDMV");
    (hidden[4], hidden[28], hidden[36]) = (1, 1, 20);
    let text = format!(
        "# Disk DescriptorFile\nversion=1\nCID=1\ncreateType=\"monolithicFlat\"\nRW 6144 FLAT \"{secret}\" 0\n"
    );
    hidden[512..512 + text.len()].copy_from_slice(text.as_bytes());
    fixture.file("hidden", &hidden);
    std::fs::remove_file(fixture.path("sectors")).unwrap();
    for name in ["data-file", "json", "extent", "hidden"] {
        let (message, _) = fixture.import_error(disk_request(disk_file(fixture.path(name))));
        assert!(
            message.contains("depends on another file") && message.contains("secret"),
            "{name}: {message}"
        );
    }
}

#[test]
fn compressed_disks_are_decompressed_and_converted() {
    let fixture = ImportFixture::new();
    fixture.file("disk", &bios_disk());
    fixture.run(QEMU_IMG, &["convert", "-O", "vdi", "disk", "disk.vdi"]);
    for (program, extension) in [("gzip", "gz"), ("xz", "xz"), ("zstd", "zst"), ("bzip2", "bz2")] {
        for name in ["disk", "disk.vdi"] {
            fixture.run(program, &["-k", "-f", "-q", name]);
            let compressed = fixture.path(&format!("{name}.{extension}"));
            fixture.import(disk_request(disk_file(&compressed))).unwrap();
            assert!(fixture.imported_disk() == bios_disk(), "{name}.{extension}");
            // Concatenated streams form one file, as written by `cat` and parallel compressors.
            if name == "disk" {
                let twice = std::fs::read(&compressed).unwrap().repeat(2);
                fixture
                    .import(disk_request(disk_file(fixture.file("twice", &twice))))
                    .unwrap();
                assert!(
                    fixture.imported_disk() == bios_disk().repeat(2),
                    "{extension}, twice"
                );
            }
            let complete = std::fs::read(&compressed).unwrap();
            let (message, remedy) = ImportFixture::new().import_error(disk_request(disk_file(
                fixture.file("cut", &complete[..complete.len() / 2]),
            )));
            assert!(message.contains("cut is "), "{message}");
            assert!(
                remedy.unwrap().contains("download it again"),
                "{extension}: {remedy:?}"
            );
        }
    }
}

#[test]
fn single_disk_is_extracted_from_tar_archives() {
    let fixture = ImportFixture::new();
    fixture.file("disk.raw", &bios_disk());
    fixture.file("machine.ovf", b"<Envelope/>");
    fixture.file("machine.mf", b"SHA256(disk.vmdk)= 00");
    fixture.file("._disk.vmdk", b"what macOS knows of it");
    fixture.run(
        QEMU_IMG,
        &[
            "convert",
            "-O",
            "vmdk",
            "-o",
            "subformat=streamOptimized",
            "disk.raw",
            "disk.vmdk",
        ],
    );
    fixture.run(
        QEMU_IMG,
        &[
            "convert",
            "-O",
            "vmdk",
            "-o",
            "subformat=twoGbMaxExtentSparse",
            "disk.raw",
            "box.vmdk",
        ],
    );
    let archives: [&[&str]; 4] = [
        &[
            "-cf",
            "machine.ova",
            "machine.ovf",
            "machine.mf",
            "._disk.vmdk",
            "disk.vmdk",
        ],
        &["-czf", "google.tar.gz", "--format=oldgnu", "--sparse", "disk.raw"],
        &["-cJf", "pax.tar.xz", "--format=pax", "./disk.raw"],
        &["-czf", "vagrant.box", "box-s001.vmdk", "box.vmdk"],
    ];
    for archive in archives {
        fixture.run("tar", archive);
        fixture
            .import(disk_request(disk_file(fixture.path(archive[1]))))
            .unwrap();
        assert!(fixture.imported_disk() == bios_disk(), "{archive:?}");
    }
    let empty = ImportFixture::new();
    fixture.run("tar", &["-cf", "two.ova", "disk.vmdk", "disk.raw"]);
    let (message, remedy) = empty.import_error(disk_request(disk_file(fixture.path("two.ova"))));
    assert!(
        message.contains("contains 2 disks") && message.contains("disk.vmdk, disk.raw"),
        "{message}"
    );
    assert!(remedy.unwrap().contains("tar -xf"));
    fixture.run("tar", &["-cf", "none.tar", "machine.ovf"]);
    assert!(
        empty
            .import_error(disk_request(disk_file(fixture.path("none.tar"))))
            .0
            .contains("without a disk")
    );
    let complete = std::fs::read(fixture.path("machine.ova")).unwrap();
    fixture.file("cut.ova", &complete[..complete.len() / 2]);
    assert!(
        empty
            .import_error(disk_request(disk_file(fixture.path("cut.ova"))))
            .0
            .contains("corrupt archive")
    );
}

#[test]
fn imports_disk_from_stream() {
    let fixture = ImportFixture::new();
    fixture.file("disk", &bios_disk());
    fixture.run("xz", &["-k", "disk"]);
    fixture.run(QEMU_IMG, &["convert", "-O", "qcow2", "disk", "disk.qcow2"]);
    for name in ["disk", "disk.xz", "disk.qcow2"] {
        let length = std::fs::metadata(fixture.path(name)).unwrap().len();
        let stream = DiskSource::Stream {
            name: "the upload".into(),
            reader: Box::new(File::open(fixture.path(name)).unwrap()),
            length: Some(length),
        };
        let mut received = None;
        let request = disk_request(DiskImport {
            source: stream,
            ..disk_file("")
        });
        import(&fixture.store, request, &mut |progress| {
            if progress.step == ImportStep::Receiving {
                received = Some(progress);
            }
            ControlFlow::Continue(())
        })
        .unwrap();
        assert_eq!(received.unwrap().percent(), Some(100), "{name}");
        assert!(fixture.imported_disk() == bios_disk(), "{name}");
    }
}

#[test]
fn cancellation_at_any_step_leaves_nothing_behind() {
    let fixture = ImportFixture::new();
    fixture.file("disk", &bios_disk());
    fixture.run(QEMU_IMG, &["convert", "-O", "qcow2", "disk", "disk.qcow2"]);
    fixture.run("gzip", &["disk.qcow2"]);
    let request = || disk_request(disk_file(fixture.path("disk.qcow2.gz")));
    for step in [ImportStep::Unpacking, ImportStep::Converting, ImportStep::Hashing] {
        let result = import(&fixture.store, request(), &mut |progress| {
            if progress.step == step {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        assert!(
            matches!(result, Err(ImportError::Cancelled)),
            "{step}: {result:?}"
        );
        fixture.assert_store_is_empty();
    }
    fixture.import(request()).unwrap();
}

/// Without detection, each of these would become an image that is listed as ready but never boots.
#[test]
fn non_disk_files_are_identified_with_remedy() {
    let fixture = ImportFixture::new();
    for (content, description) in [
        (&b"PK\x03\x04zip"[..], "a ZIP archive"),
        (b"<!DOCTYPE html><title>404", "a web page"),
        (b"\r\n <HTML>", "a web page"),
        (b"7z\xbc\xaf\x27\x1c", "a 7-Zip archive"),
        (&[0; 100], "not a raw disk: its size of 100 bytes"),
        (b"", "not a raw disk: its size of 0 bytes"),
    ] {
        let (message, remedy) = fixture.import_error(disk_request(disk_file(fixture.file("x", content))));
        assert!(message.contains(&format!("x is {description}")), "{message}");
        assert!(remedy.is_some());
    }
}

#[test]
fn cd_is_installer_unless_kernel_is_given() {
    let fixture = ImportFixture::new();
    let installer = fixture.file(
        "installer.iso",
        &el_torito::tests::cd_image(&[0, 0xef], b"isolinux"),
    );
    let image = fixture.import(disk_request(disk_file(&installer))).unwrap();
    assert_eq!((image.is_installer, image.disk_min_mib), (true, Mib::ZERO));
    let (boot, _) = fixture.store.lookup_blocking("mine").unwrap();
    assert_eq!(
        std::fs::read(boot.cd.unwrap()).unwrap(),
        std::fs::read(&installer).unwrap()
    );
    assert!(boot.disk.is_none() && !boot.needs_uefi && !boot.needs_emulated_devices);

    let windows = el_torito::tests::cd_image(&[0], b"CDBOOT: Couldn't find BOOTMGR");
    fixture
        .import(disk_request(disk_file(fixture.file("windows.iso", &windows))))
        .unwrap();
    assert!(
        fixture
            .store
            .lookup_blocking("mine")
            .unwrap()
            .0
            .needs_emulated_devices
    );

    // With a kernel, the CD image is the root disk.
    let with_kernel = ImportRequest {
        disk: Some(disk_file(installer)),
        ..fixture.kernel_request()
    };
    assert!(!fixture.import(with_kernel).unwrap().is_installer);
}

#[test]
fn unbootable_cd_is_a_data_cd() {
    let fixture = ImportFixture::new();
    let music = fixture.file("music.iso", &el_torito::tests::cd_image(&[], b""));
    let image = fixture.import(disk_request(disk_file(music))).unwrap();
    assert!(image.is_data_cd && !image.is_installer);
}

#[test]
fn uefi_only_disk_requires_uefi() {
    let fixture = ImportFixture::new();
    let mut disk = vec![0; 1 << 20];
    (disk[450], disk[510], disk[511]) = (0xee, 0x55, 0xaa);
    fixture
        .import(disk_request(disk_file(fixture.file("disk", &disk))))
        .unwrap();
    assert!(fixture.store.lookup_blocking("mine").unwrap().0.needs_uefi);
    fixture
        .import(disk_request(disk_file(fixture.file("disk", &bios_disk()))))
        .unwrap();
    assert!(!fixture.store.lookup_blocking("mine").unwrap().0.needs_uefi);
}

#[test]
fn disk_in_use_or_modified_is_rejected() {
    let fixture = ImportFixture::new();
    let path = fixture.file("disk", &bios_disk());
    let writer = File::options().append(true).open(&path).unwrap();
    let (message, remedy) = fixture.import_error(disk_request(disk_file(&path)));
    assert!(
        message.contains(&format!(
            "(process {}) has it open for writing",
            std::process::id()
        )),
        "{message}"
    );
    assert!(remedy.is_some());
    drop(writer);
    let request = disk_request(disk_file(&path));
    let changed = import(&fixture.store, request, &mut |_| {
        std::fs::write(&path, vec![1; 4 << 20]).unwrap();
        ControlFlow::Continue(())
    });
    assert!(
        matches!(changed, Err(ImportError::InputChanged { .. })),
        "{changed:?}"
    );
    fixture.assert_store_is_empty();
}

#[test]
fn declared_format_is_enforced() {
    let fixture = ImportFixture::new();
    fixture.file("disk", &bios_disk());
    fixture.run(QEMU_IMG, &["convert", "-O", "qcow2", "disk", "disk.qcow2"]);
    let declared = |name: &str, format| DiskImport {
        format,
        ..disk_file(fixture.path(name))
    };
    for (name, format, expected) in [
        ("disk.qcow2", DiskFormat::Raw, "disk.qcow2 is a qcow2 disk"),
        (
            "disk",
            DiskFormat::Qcow2,
            "disk is not a qcow2 disk; it is a raw disk",
        ),
    ] {
        let (declared, remedy) = fixture.import_error(disk_request(declared(name, format)));
        assert!(
            declared.contains(expected) && remedy.unwrap().contains("--format"),
            "{declared}"
        );
    }
    for (name, format) in [("disk", DiskFormat::Raw), ("disk.qcow2", DiskFormat::Qcow2)] {
        fixture.import(disk_request(declared(name, format))).unwrap();
        assert!(fixture.imported_disk() == bios_disk());
    }
}

#[test]
fn huge_empty_disk_stays_sparse() {
    let fixture = ImportFixture::new();
    fixture.run(QEMU_IMG, &["create", "-f", "qcow2", "huge", "4T"]);
    let request = ImportRequest {
        disk: Some(disk_file(fixture.path("huge"))),
        ..fixture.kernel_request()
    };
    let image = fixture.import(request).unwrap();
    assert_eq!(image.disk_min_mib, Mib(4 << 20));
    let (boot, _) = fixture.store.lookup_blocking("mine").unwrap();
    let occupied = std::fs::metadata(boot.disk.unwrap().path).unwrap().blocks() * 512;
    assert!(occupied < 1 << 20, "{occupied}");
    fixture.run(QEMU_IMG, &["create", "-f", "qcow2", "huger", "17T"]);
    let (message, _) = ImportFixture::new().import_error(disk_request(disk_file(fixture.path("huger"))));
    assert!(message.contains("maximum disk size of 16 TiB"), "{message}");
}

#[test]
fn qemu_img_errors_are_reported() {
    let fixture = ImportFixture::new();
    let mut header = b"QFI\xfb\0\0\0\x03".to_vec();
    header.resize(64 << 10, 0xff);
    let (message, remedy) =
        fixture.import_error(disk_request(disk_file(fixture.file("torn.qcow2", &header))));
    assert!(
        message.contains("cannot read") && message.contains("torn.qcow2: "),
        "{message}"
    );
    assert!(!message.contains("json:"), "{message}");
    assert!(remedy.is_some());
}

#[test]
fn missing_or_invalid_input_is_named_in_error() {
    let fixture = ImportFixture::new();
    let kernel = |path| ImportRequest {
        kernel: Some(path),
        ..fixture.kernel_request()
    };
    let cases = [
        (kernel(fixture.path("nowhere")), "nowhere"),
        (kernel(fixture.dir.path().to_owned()), "open"),
        (
            kernel(fixture.file("text", b"#!/bin/sh")),
            "text is not an x86-64 Linux kernel",
        ),
        (kernel(fixture.file("empty", b"")), "empty is empty"),
        (disk_request(disk_file(fixture.path("nowhere"))), "nowhere"),
        (disk_request(disk_file(fixture.dir.path())), "open"),
    ];
    for (request, expected) in cases {
        let (message, _) = fixture.import_error(request);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn invalid_name_or_title_is_rejected() {
    let fixture = ImportFixture::new();
    for name in ["../x", "", "A", "a/../b"] {
        let request = ImportRequest {
            name: name.into(),
            ..fixture.kernel_request()
        };
        let (message, _) = fixture.import_error(request);
        assert!(message.contains("invalid image name"), "{message}");
    }
    let request = ImportRequest {
        title: "a\u{1b}[31m".into(),
        ..fixture.kernel_request()
    };
    assert!(fixture.import_error(request).0.contains("title"));
}

#[test]
fn disk_full_error_has_path_and_remedy() {
    let err = std::io::Error::from(std::io::ErrorKind::StorageFull);
    let error = ImportError::Store(ImageError::io("write", Path::new("/images/x"), err));
    assert!(error.to_string().contains("/images/x"), "{error}");
    assert!(error.remedy().unwrap().contains("free some space"));
}

#[test]
fn holes_are_skipped_when_reading() {
    let fixture = ImportFixture::new();
    let path = fixture.file("disk", &bios_disk());
    let file = File::options().write(true).open(&path).unwrap();
    file.set_len(24 << 30).unwrap();
    file.write_all_at(b"the end", (24 << 30) - 512).unwrap();
    drop(file);
    let mut steps = 0;
    import(&fixture.store, disk_request(disk_file(&path)), &mut |_| {
        steps += 1;
        ControlFlow::Continue(())
    })
    .unwrap();
    assert!(steps < 100, "{steps} progress reports for a few MiB of data");
}

/// Returns a bootable disk of 8 MiB without holes, whose only partition extends to its end.
fn partitioned_disk() -> Vec<u8> {
    let mut state = 1_u32;
    let mut noise = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    let mut disk = bios_disk();
    disk.truncate(2048);
    disk.resize_with(8 << 20, &mut noise);
    disk[446..454].copy_from_slice(&[0x80, 0, 0, 0, 0x83, 0, 0, 0]);
    disk[454..458].copy_from_slice(&2048_u32.to_le_bytes());
    disk[458..462].copy_from_slice(&(7 * 2048_u32).to_le_bytes());
    disk
}

#[test]
fn truncated_disk_is_rejected_in_every_format() {
    let (fixture, empty) = (ImportFixture::new(), ImportFixture::new());
    fixture.file("disk.raw", &partitioned_disk());
    for options in [
        "raw",
        "qcow2",
        "qcow2 -c",
        "qcow2 -o compat=0.10,cluster_size=4096",
        "qcow2 -o extended_l2=on",
        "qcow",
        "qed",
        "vdi",
        "vpc",
        "vpc -o subformat=fixed",
        "vhdx -o block_size=1M",
        "vmdk",
        "vmdk -o subformat=streamOptimized",
        "parallels",
    ] {
        fixture.run(
            "sh",
            &[
                "-c",
                &format!("rm -f whole; qemu-img convert -O {options} disk.raw whole"),
            ],
        );
        let imported = fixture.import(disk_request(disk_file(fixture.path("whole"))));
        imported.unwrap_or_else(|error| panic!("{options}: {error}"));
        let complete = std::fs::read(fixture.path("whole")).unwrap();
        for length in [complete.len() / 3, complete.len() - (1 << 20)] {
            let truncated = fixture.file("cut", &complete[..length / 4096 * 4096]);
            let error = empty
                .import(disk_request(disk_file(truncated)))
                .expect_err(options)
                .to_string();
            let is_checked_by_qemu = options.starts_with("vhdx");
            assert!(
                is_checked_by_qemu || error.contains("truncated"),
                "{options}: {error}"
            );
        }
    }
    empty.assert_store_is_empty();
}

#[test]
fn truncated_gpt_ext4_and_iso_are_rejected_unless_declared_raw() {
    let mut gpt = bios_disk();
    gpt[450] = 0xee;
    gpt[512..520].copy_from_slice(b"EFI PART");
    (gpt[512 + 72], gpt[512 + 80], gpt[512 + 84], gpt[1024]) = (2, 4, 128, 7);
    gpt[1024 + 40..1024 + 48].copy_from_slice(&6143_u64.to_le_bytes());
    let mut ext4 = bios_disk();
    ext4[1024 + 4..1024 + 8].copy_from_slice(&3072_u32.to_le_bytes());
    ext4[1024 + 56..1024 + 58].copy_from_slice(&[0x53, 0xef]);
    let mut iso = el_torito::tests::cd_image(&[0], b"isolinux");
    (iso[0x8000 + 80], iso[0x8000 + 129]) = (24, 8);
    let fixture = ImportFixture::new();
    for complete in [gpt, ext4, iso] {
        fixture
            .import(disk_request(disk_file(fixture.file("whole", &complete))))
            .unwrap();
        let truncated = fixture.file("cut", &complete[..complete.len() - 2048]);
        let error = fixture.import(disk_request(disk_file(&truncated))).unwrap_err();
        assert!(error.to_string().contains("truncated"), "{error}");
        let declared = DiskImport {
            format: DiskFormat::Raw,
            ..disk_file(truncated)
        };
        fixture.import(disk_request(declared)).unwrap();
    }
}

/// Returns a fixture with a sparse `disk.raw`, and the same disk as `disk.vmdk` and `rootfs.img`.
fn fixture_with_disks() -> ImportFixture {
    let fixture = ImportFixture::new();
    fixture.file("dense", &bios_disk());
    let script = "cp --sparse=always dense disk.raw && qemu-img convert -O qcow2 disk.raw rootfs.img && \
                  qemu-img convert -O vmdk disk.raw disk.vmdk && echo text > README";
    fixture.run("sh", &["-c", script]);
    fixture
}

#[test]
fn finds_disk_in_third_party_archive_layouts() {
    let fixture = fixture_with_disks();
    for script in [
        "sha256sum disk.raw > SHA256SUMS; gzip -c README > changelog.gz; tar -czf archive README disk.raw SHA256SUMS changelog.gz",
        "mkdir templates; cp README templates/hostname.tpl; cp README metadata.yaml; tar -cJf archive metadata.yaml rootfs.img templates",
        "gzip -k disk.vmdk; tar -cf archive README disk.vmdk.gz",
        "split -b 400K -d -a 9 disk.vmdk disk.vmdk.; tar -cf archive $(ls -r disk.vmdk.0*)",
        "tar -cf archive --format=pax --sparse disk.raw README",
        "qemu-img create -f qcow2 -b rootfs.img -F qcow2 top.qcow2; tar -cf archive rootfs.img top.qcow2",
        "qemu-img convert -O vmdk -o subformat=monolithicFlat disk.raw box.vmdk; tar -cSf archive box.vmdk box-flat.vmdk",
    ] {
        fixture.run("sh", &["-ec", script]);
        let imported = fixture.import(disk_request(disk_file(fixture.path("archive"))));
        imported.unwrap_or_else(|error| panic!("{script}: {error}"));
        assert!(fixture.imported_disk() == bios_disk(), "{script}");
    }
}

#[test]
fn archive_with_missing_chunk_or_second_disk_is_rejected() {
    let (fixture, empty) = (fixture_with_disks(), ImportFixture::new());
    fixture.run(
        "sh",
        &[
            "-ec",
            "split -b 400K -d -a 9 disk.vmdk disk.vmdk.; truncate -s 2M data.img",
        ],
    );
    for (members, expected) in [
        (
            "disk.vmdk.000000000 disk.vmdk.000000002",
            "chunk 1 of disk.vmdk is missing",
        ),
        ("disk.vmdk.000000000 disk.vmdk.000000001", "truncated"),
        ("disk.raw data.img README", "contains 2 disks"),
    ] {
        fixture.run("sh", &["-ec", &format!("tar -cf archive {members}")]);
        let (error, _) = empty.import_error(disk_request(disk_file(fixture.path("archive"))));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn zip_archive_imports_unless_truncated() {
    use std::io::Write as _;
    let fixture = ImportFixture::new();
    let mut zip = zip::ZipWriter::new(File::create(fixture.path("disk.zip")).unwrap());
    for (name, content) in [("vm/README", b"text".to_vec()), ("vm/disk.img", bios_disk())] {
        zip.start_file(name, zip::write::SimpleFileOptions::default())
            .unwrap();
        zip.write_all(&content).unwrap();
    }
    zip.finish().unwrap();
    let complete = std::fs::read(fixture.path("disk.zip")).unwrap();
    let (error, _) = fixture.import_error(disk_request(disk_file(
        fixture.file("cut.zip", &complete[..complete.len() / 2]),
    )));
    assert!(error.contains("truncated"), "{error}");
    fixture
        .import(disk_request(disk_file(fixture.path("disk.zip"))))
        .unwrap();
    assert!(fixture.imported_disk() == bios_disk());
}
