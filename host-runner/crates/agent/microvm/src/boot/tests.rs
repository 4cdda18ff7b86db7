//! Tests loading synthetic bzImage and ELF kernels.

use std::io::Write as _;

use super::*;

fn guest_memory(size_mib: u32) -> GuestMemory {
    crate::memory::create(size_mib, crate::memory::MemoryBacking::Shared).unwrap()
}

fn temp_file(bytes: &[u8]) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    file
}

fn boot_config(kernel: &Path) -> BootConfig {
    BootConfig {
        kernel: kernel.to_owned(),
        initrd: None,
        command_line: String::new(),
    }
}

/// Builds a bzImage header followed by zeroes.
fn bz_image(patch: impl FnOnce(&mut [u8])) -> Vec<u8> {
    let mut image = vec![0; 0x4000];
    image[0x1f1] = 1;
    image[0x1fe..0x200].copy_from_slice(&0xaa55_u16.to_le_bytes());
    image[0x202..0x206].copy_from_slice(b"HdrS");
    image[0x206..0x208].copy_from_slice(&0x020f_u16.to_le_bytes());
    image[0x211] = 1;
    image[0x214..0x218].copy_from_slice(&0x10_0000_u32.to_le_bytes());
    image[0x22c..0x230].copy_from_slice(&0x7fff_ffff_u32.to_le_bytes());
    image[0x236] = 1;
    image[0x258..0x260].copy_from_slice(&0x100_0000_u64.to_le_bytes());
    image[0x260..0x264].copy_from_slice(&0x200_0000_u32.to_le_bytes());
    patch(&mut image);
    image
}

#[test]
fn memory_map_is_contiguous_and_reserves_bios_area() {
    let map = memory_map(&guest_memory(64));
    let usable: u64 = map
        .iter()
        .filter(|entry| entry.usable)
        .map(|entry| entry.size)
        .sum();
    assert_eq!(usable, (64 << 20) - (HIGH_MEMORY_START - LOW_MEMORY_END));
    let mut end = 0;
    for entry in &map {
        assert_eq!(entry.start, end, "{map:?}");
        end = entry.start + entry.size;
    }
}

#[test]
fn bz_image_boots_in_long_mode_with_parameters() {
    let image = temp_file(&bz_image(|_| {}));
    let initrd = temp_file(&[7; 5000]);
    let memory = guest_memory(128);
    let config = BootConfig {
        initrd: Some(initrd.path().to_owned()),
        command_line: "quiet root=/dev/vda".to_owned(),
        ..boot_config(image.path())
    };
    let entry = load(&config, &memory, GuestAddress(0xe_0000)).unwrap();
    let EntryPoint::Linux64 { address, parameters } = entry else {
        panic!("{entry:?}")
    };
    assert_eq!(address, GuestAddress(0x10_0200));
    let read = |offset: u64| {
        memory
            .read_obj::<u32>(GuestAddress(parameters.0 + offset))
            .unwrap()
    };
    let (start, size) = (read(0x218), read(0x21c));
    assert_eq!(size, 5000);
    assert!(u64::from(start) + 5000 <= 128 << 20 && start % 4096 == 0);
    assert_eq!(
        memory
            .read_obj::<u8>(GuestAddress(u64::from(start) + 4999))
            .unwrap(),
        7
    );
    let mut text = [0; 20];
    memory
        .read_slice(&mut text, GuestAddress(read(0x228).into()))
        .unwrap();
    assert_eq!(&text, b"quiet root=/dev/vda\0");
    assert_eq!(read(0x70), 0xe_0000, "RSDP address");
}

const MIB: u64 = 1 << 20;

fn boot_config_from_fd(kernel: &std::fs::File) -> BootConfig {
    use std::os::fd::AsRawFd as _;
    boot_config(Path::new(&format!("/proc/self/fd/{}", kernel.as_raw_fd())))
}

#[test]
fn elf_kernel_holes_use_no_memory() {
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};
    use vm_memory::{GuestMemoryBackend as _, GuestMemoryRegion as _};
    // Only the first and last pages of the 32 MiB segment contain data.
    let segment = test_elf::Segment {
        flags: 7,
        offset: MIB,
        address: 16 * MIB,
        size: 32 * MIB,
    };
    let kernel = test_elf::build(&[segment], &[]);
    kernel.write_all_at(&[0xf4; 4096], MIB).unwrap();
    kernel.write_all_at(&[0xc3; 4096], 33 * MIB - 4096).unwrap();
    let memory = guest_memory(64);
    let entry = load(&boot_config_from_fd(&kernel), &memory, GuestAddress(0xe_0000)).unwrap();
    assert!(matches!(entry, EntryPoint::Pvh { .. }), "{entry:?}");
    let byte = |at: u64| memory.read_obj::<u8>(GuestAddress(at)).unwrap();
    assert_eq!((byte(16 * MIB), byte(48 * MIB - 1)), (0xf4, 0xc3));
    let region = memory.iter().next().unwrap();
    let used = region.file_offset().unwrap().file().metadata().unwrap().blocks() * 512;
    // Allow for rounding up to huge pages, which the host may use for shared memory.
    assert!(used <= 8 * MIB, "{used} bytes allocated for a 32 MiB segment");
    assert_eq!(byte(32 * MIB), 0);
}

/// Builds a kernel with 2 MiB of code, just under 3 MiB of debug information and 2 MiB of writable data.
fn kernel_with_debug_info() -> std::fs::File {
    use std::os::unix::fs::FileExt as _;
    let segment = |flags, at: u64, size| test_elf::Segment {
        flags,
        offset: at,
        address: at + 15 * MIB,
        size,
    };
    let section = |name, flags, offset, size| test_elf::Section {
        name,
        flags,
        offset,
        size,
    };
    let kernel = test_elf::build(
        &[segment(5, MIB, 5 * MIB), segment(6, 6 * MIB, 2 * MIB)],
        &[
            section(".text", 6, MIB, 2 * MIB),
            section(".BTF", 2, 3 * MIB + 8, 3 * MIB - 16),
            section(".data", 3, 6 * MIB, 2 * MIB),
        ],
    );
    for at in 1..8 {
        kernel
            .write_all_at(&vec![u8::try_from(at).unwrap(); 1 << 20], at * MIB)
            .unwrap();
    }
    kernel
}

/// Samples one byte of each MiB, then the first and last pages of the debug information, which it covers only
/// partly.
fn sample_bytes(memory: &GuestMemory) -> Vec<u8> {
    let addresses = (16..23)
        .map(|mib| mib * MIB + 5000)
        .chain([18 * MIB, 21 * MIB - 1]);
    addresses
        .map(|at| memory.read_obj::<u8>(GuestAddress(at)).unwrap())
        .collect()
}

#[test]
fn kernel_is_identical_whether_copied_or_mapped() {
    use crate::memory::{MemoryBacking, create};
    for backing in [MemoryBacking::Private, MemoryBacking::Shared] {
        let (kernel, memory) = (kernel_with_debug_info(), create(64, backing).unwrap());
        load(&boot_config_from_fd(&kernel), &memory, GuestAddress(0xe_0000)).unwrap();
        assert_eq!(sample_bytes(&memory), [1, 2, 3, 4, 5, 6, 7, 3, 5], "{backing:?}");
        assert_eq!(memory.read_obj::<u8>(GuestAddress(23 * MIB)).unwrap(), 0);
    }
}

#[test]
fn debug_info_is_mapped_copy_on_write() {
    use std::os::unix::fs::FileExt as _;
    let (kernel, memory) = (
        kernel_with_debug_info(),
        crate::memory::create(64, crate::memory::MemoryBacking::Private).unwrap(),
    );
    load(&boot_config_from_fd(&kernel), &memory, GuestAddress(0xe_0000)).unwrap();
    memory
        .write_obj(0xaa_u8, GuestAddress(18 * MIB + MIB / 2))
        .unwrap();
    let mut byte = [0];
    kernel.read_exact_at(&mut byte, 3 * MIB + MIB / 2).unwrap();
    assert_eq!(byte, [3], "the file must be unchanged");
    // A kernel image never changes in production. Overwriting it here reveals which pages are file-backed.
    kernel.write_all_at(&vec![0xbb; 8 << 20], 0).unwrap();
    assert_eq!(sample_bytes(&memory), [1, 2, 0xbb, 0xbb, 0xbb, 6, 7, 3, 5]);
    assert_eq!(
        memory.read_obj::<u8>(GuestAddress(18 * MIB + MIB / 2)).unwrap(),
        0xaa
    );
}

#[test]
fn oversized_initrd_error_reports_sizes() {
    let image = temp_file(&bz_image(|_| {}));
    let initrd = tempfile::NamedTempFile::new().unwrap();
    initrd.as_file().set_len(90 << 20).unwrap();
    let config = BootConfig {
        initrd: Some(initrd.path().to_owned()),
        ..boot_config(image.path())
    };
    let error = load(&config, &guest_memory(128), GuestAddress(0))
        .unwrap_err()
        .to_string();
    assert!(error.contains("90 MiB") && error.contains("128 MiB"), "{error}");
}

#[test]
fn non_kernel_file_is_rejected() {
    for bytes in [b"just a text, and not a short one".to_vec(), vec![0; 0x2000]] {
        let text = temp_file(&bytes);
        let error = load(&boot_config(text.path()), &guest_memory(64), GuestAddress(0)).unwrap_err();
        let message = error.to_string();
        assert!(
            message.contains("neither a bzImage nor") || message.contains("cannot load"),
            "{error:?}"
        );
    }
    let empty = temp_file(b"");
    assert!(matches!(
        load(&boot_config(empty.path()), &guest_memory(64), GuestAddress(0)),
        Err(BootError::Read { .. })
    ));
}

#[test]
fn kernel_without_64_bit_entry_is_rejected() {
    let image = temp_file(&bz_image(|image| image[0x236] = 0));
    let error = load(&boot_config(image.path()), &guest_memory(128), GuestAddress(0)).unwrap_err();
    assert!(matches!(error, BootError::NoEntryPoint { .. }), "{error:?}");
}

#[test]
fn overlong_or_nul_command_line_is_rejected() {
    let memory = guest_memory(64);
    assert!(write_command_line(&"x".repeat(COMMAND_LINE_MAX - 1), &memory).is_ok());
    let long = write_command_line(&"x".repeat(COMMAND_LINE_MAX), &memory);
    assert!(matches!(
        long,
        Err(BootError::CommandLineTooLong(COMMAND_LINE_MAX))
    ));
    assert!(matches!(
        write_command_line("a\0b", &memory),
        Err(BootError::CommandLineContainsNul)
    ));
}

proptest::proptest! {
    /// Kernel images are untrusted: a corrupt header must cause at most an error.
    #[test]
    fn corrupt_kernel_header_does_not_panic(at in 0_usize..0x300, bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 1..64), elf: bool) {
        let mut image = bz_image(|_| {});
        if elf {
            image[..4].copy_from_slice(b"\x7fELF");
        }
        let end = (at + bytes.len()).min(image.len());
        image[at..end].copy_from_slice(&bytes[..end - at]);
        let image = temp_file(&image);
        let _result = load(&boot_config(image.path()), &guest_memory(64), GuestAddress(0));
    }
}
