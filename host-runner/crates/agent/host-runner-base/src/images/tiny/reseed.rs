//! Generates the guest's `reseed` program, which forces the kernel to reseed its random number generator
//! immediately.
//!
//! Data written to `/dev/urandom` takes effect only at the next reseed, which may be a minute away. A kernel
//! that supports the VM generation ID reseeds automatically, but with a delay, and Debian 12's VM kernel does
//! not support it. Forcing a reseed takes one call, `ioctl(0, RNDRESEEDCRNG)`, which no `BusyBox` applet
//! makes. The build cannot rely on a compiler, so the ELF file is assembled here. It is x86-64 only, like the
//! VMM, whose guests are its only users.
//!
//! Source: the kernel's `drivers/char/random.c`, `random_ioctl`; elf(5).

/// Exits with 0 or with the errno of the ioctl.
const CODE: [&[u8]; 11] = [
    &[0xb8, 16, 0, 0, 0],      // mov eax, SYS_ioctl
    &[0x31, 0xff],             // xor edi, edi
    &[0xbe, 0x07, 0x52, 0, 0], // mov esi, RNDRESEEDCRNG
    &[0x0f, 0x05],             // syscall
    &[0xf7, 0xd8],             // neg eax
    &[0x83, 0xf8, 61],         // cmp eax, ENODATA: not seeded yet, and the first seed will include all input
    &[0x74, 2],                // je over the next instruction
    &[0x89, 0xc7],             // mov edi, eax
    &[0xb8, 60, 0, 0, 0],      // mov eax, SYS_exit
    &[0x0f, 0x05],             // syscall
    &[0x0f, 0x0b],             // ud2
];

/// Virtual address at which the file is loaded.
const LOAD_ADDRESS: u64 = 0x40_0000;
/// Sizes of the ELF header and of the single program header.
const ELF_HEADER_BYTES: u16 = 64;
const PROGRAM_HEADER_BYTES: u16 = 56;

/// Returns the ELF file: its header, one program header that maps the entire file, and the code.
pub(super) fn elf_binary() -> Vec<u8> {
    const ET_EXEC: u16 = 2;
    const EM_X86_64: u16 = 62;
    const EV_CURRENT: u32 = 1;
    const PT_LOAD: u32 = 1;
    const PF_READ_EXECUTE: u32 = 5;
    const PAGE_BYTES: u64 = 4096;
    let code = CODE.concat();
    let code_offset = u64::from(ELF_HEADER_BYTES + PROGRAM_HEADER_BYTES);
    let length = code_offset + code.len() as u64;
    // 64-bit, little-endian.
    let mut file = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    file.extend([ET_EXEC, EM_X86_64].map(u16::to_le_bytes).concat());
    file.extend(EV_CURRENT.to_le_bytes());
    // Entry point, program header offset, no section headers, no flags.
    file.extend(
        [LOAD_ADDRESS + code_offset, ELF_HEADER_BYTES.into(), 0]
            .map(u64::to_le_bytes)
            .concat(),
    );
    file.extend([0; 4]);
    file.extend(
        [ELF_HEADER_BYTES, PROGRAM_HEADER_BYTES, 1, 0, 0, 0]
            .map(u16::to_le_bytes)
            .concat(),
    );
    file.extend([PT_LOAD, PF_READ_EXECUTE].map(u32::to_le_bytes).concat());
    file.extend(
        [0, LOAD_ADDRESS, LOAD_ADDRESS, length, length, PAGE_BYTES]
            .map(u64::to_le_bytes)
            .concat(),
    );
    file.extend(code);
    file
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    #[test]
    fn binary_runs_and_exits_with_ioctl_errno() {
        let dir = tempfile::tempdir().unwrap();
        // Write the file from another process. A descriptor open for writing in this one could be inherited
        // by another test's child, and exec would then fail.
        let mut shell = Command::new("sh")
            .args(["-c", "cat > reseed && chmod +x reseed && ./reseed < reseed"])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        shell
            .stdin
            .take()
            .unwrap()
            .write_all(&super::elf_binary())
            .unwrap();
        let enotty = rustix::io::Errno::NOTTY.raw_os_error();
        assert_eq!(shell.wait().unwrap().code(), Some(enotty));
    }
}
