//! Determines the minimum glibc version that an ELF binary needs.

use std::fmt;
use std::str::FromStr;

use object::Endianness;
use object::elf::{EM_AARCH64, EM_X86_64, FileHeader64};
use object::read::elf::FileHeader as _;

use crate::{PackageError, Platform};

/// A version of glibc, such as 2.28.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LibcVersion(u32, u32);

impl fmt::Display for LibcVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl FromStr for LibcVersion {
    type Err = ();

    /// Parses `MAJOR.MINOR`, ignoring further components as in `2.2.5`.
    fn from_str(text: &str) -> Result<Self, ()> {
        let mut parts = text.split('.').map(str::parse);
        match (parts.next(), parts.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Ok(Self(major, minor)),
            _ => Err(()),
        }
    }
}

/// Returns the minimum glibc version of a binary, so that one built on too new a system can be rejected
/// before installation.
///
/// # Errors
/// Fails if `binary` is not an x86-64 or ARM64 ELF file.
pub fn required_libc(name: &'static str, binary: &[u8]) -> Result<LibcVersion, PackageError> {
    inspect(name, binary).map(|(_, libc)| libc)
}

/// Returns the platform of a binary, and its minimum glibc version.
pub(crate) fn inspect(name: &'static str, binary: &[u8]) -> Result<(Platform, LibcVersion), PackageError> {
    read_requirements(binary).map_err(|reason| PackageError::InvalidExecutable { name, reason })
}

fn read_requirements(binary: &[u8]) -> Result<(Platform, LibcVersion), String> {
    let to_message = |error: object::read::Error| error.to_string();
    let header = FileHeader64::<Endianness>::parse(binary).map_err(to_message)?;
    let endian = header.endian().map_err(to_message)?;
    let platform = match header.e_machine(endian) {
        EM_X86_64 => Platform::Amd64,
        EM_AARCH64 => Platform::Arm64,
        _ => return Err("it was built for another CPU architecture".to_owned()),
    };
    let sections = header.sections(endian, binary).map_err(to_message)?;
    let mut newest = LibcVersion(2, 0);
    let Some((mut libraries, link)) = sections.gnu_verneed(endian, binary).map_err(to_message)? else {
        return Ok((platform, newest));
    };
    let strings = sections.strings(endian, binary, link).map_err(to_message)?;
    while let Some((_, mut versions)) = libraries.next().map_err(to_message)? {
        while let Some(version) = versions.next().map_err(to_message)? {
            let name = version.name(endian, strings).map_err(to_message)?;
            let version = std::str::from_utf8(name)
                .ok()
                .and_then(|name| name.strip_prefix("GLIBC_")?.parse().ok());
            newest = newest.max(version.unwrap_or(newest));
        }
    }
    Ok((platform, newest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_numerically() {
        let version = |text: &str| text.parse::<LibcVersion>();
        assert!(version("2.28") > version("2.4"));
        assert_eq!(version("2.2.5"), version("2.2"));
        assert_eq!(version("PRIVATE"), Err(()));
    }

    #[test]
    fn non_elf_files_are_rejected() {
        for text in [&b""[..], b"#!/bin/sh\n", b"\x7fELF\x02\x01\x01"] {
            assert!(required_libc("host-runner", text).is_err());
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn test_binary_has_plausible_libc_requirement() {
        let binary = std::fs::read(std::env::current_exe().expect("path of the test binary"))
            .expect("test binary is readable");
        let required = required_libc("tests", &binary).expect("test binary is an ELF file");
        assert!(required > LibcVersion(2, 10), "{required}");
    }
}
