//! The guest's program `reseed`: has the kernel take a new key for its random numbers now, from all that it was given.
//!
//! What is written to `/dev/urandom` counts only from the next key on, which may be a minute away; a kernel that heeds the machine's
//! generation id takes one by itself, but a moment later, and Debian 12's for virtual machines does not. It takes the one call
//! `ioctl(0, RNDRESEEDCRNG)`, which no part of `BusyBox` makes. No compiler is at hand where the image is made, so here are its bytes: for
//! x86-64, as the monitor is, whose guests alone run it.
//!
//! Source: the kernel's `drivers/char/random.c`, `random_ioctl`; elf(5).

/// Ends with 0, or with the number of the error.
const CODE: [&[u8]; 11] = [
    &[0xb8, 16, 0, 0, 0],      // mov eax, SYS_ioctl
    &[0x31, 0xff],             // xor edi, edi
    &[0xbe, 0x07, 0x52, 0, 0], // mov esi, RNDRESEEDCRNG
    &[0x0f, 0x05],             // syscall
    &[0xf7, 0xd8],             // neg eax
    &[0x83, 0xf8, 61], // cmp eax, ENODATA: it has no key yet, and its first one will be of all that it was given
    &[0x74, 2],        // je over the next one
    &[0x89, 0xc7],     // mov edi, eax
    &[0xb8, 60, 0, 0, 0], // mov eax, SYS_exit
    &[0x0f, 0x05],     // syscall
    &[0x0f, 0x0b],     // ud2
];

/// Where the file lies in the process.
const BASE: u64 = 0x40_0000;
/// The lengths of the file's header and of its one segment's, in bytes.
const HEADER: u16 = 64;
const SEGMENT: u16 = 56;

/// The file: a header, one segment that is all of it, and the code.
pub(super) fn program() -> Vec<u8> {
    const EXECUTABLE: u16 = 2;
    const X86_64: u16 = 62;
    const VERSION: u32 = 1;
    const LOAD: u32 = 1;
    const READ_AND_RUN: u32 = 5;
    const PAGE: u64 = 4096;
    let code = CODE.concat();
    let before_code = u64::from(HEADER + SEGMENT);
    let length = before_code + code.len() as u64;
    // 64 bits, little-endian.
    let mut file = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    file.extend([EXECUTABLE, X86_64].map(u16::to_le_bytes).concat());
    file.extend(VERSION.to_le_bytes());
    // Where it begins, where the segment's header is, and no sections; no flags.
    file.extend(
        [BASE + before_code, HEADER.into(), 0]
            .map(u64::to_le_bytes)
            .concat(),
    );
    file.extend([0; 4]);
    file.extend([HEADER, SEGMENT, 1, 0, 0, 0].map(u16::to_le_bytes).concat());
    file.extend([LOAD, READ_AND_RUN].map(u32::to_le_bytes).concat());
    file.extend(
        [0, BASE, BASE, length, length, PAGE]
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
    fn it_is_a_program_and_says_when_nothing_was_done() {
        let dir = tempfile::tempdir().unwrap();
        // Written by another process: a file that this one has open may be open in a child of another test, too, and cannot be run then.
        let mut shell = Command::new("sh")
            .args(["-c", "cat > reseed && chmod +x reseed && ./reseed < reseed"])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        shell.stdin.take().unwrap().write_all(&super::program()).unwrap();
        let no_such_call = rustix::io::Errno::NOTTY.raw_os_error();
        assert_eq!(shell.wait().unwrap().code(), Some(no_such_call));
    }
}
