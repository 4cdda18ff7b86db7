//! Locates a static `BusyBox` binary, which provides the userland of Tiny Linux.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::BuildTinyError;
use super::packages::{self, AptPackage};
use super::subprocess::BuildCommand;
use crate::images::digest::Sha256Hex;

const PACKAGE: &str = "busybox-static";
const INSTALLED_PATHS: [&str; 2] = ["/usr/bin/busybox", "/bin/busybox"];
const LIST_TIMEOUT: Duration = Duration::from_secs(120);
/// `BusyBox` is about 2 MB; a much larger file is something else.
const BINARY_BYTES_MAX: u64 = 64 << 20;

const REQUIRED_APPLETS: [&str; 25] = [
    "acpid", "base64", "cmp", "cp", "dd", "devmem", "getty", "head", "hostname", "httpd", "init", "insmod",
    "ip", "login", "mke2fs", "mount", "poweroff", "reboot", "setsid", "sh", "timeout", "tr", "udhcpc",
    "umount", "usleep",
];

/// Where the guest's `BusyBox` comes from.
#[derive(Debug)]
pub(super) enum BusyboxSource {
    /// The binary installed on this host.
    Installed { path: PathBuf, sha256: Sha256Hex },
    /// A package that is unpacked but not installed.
    Package(AptPackage),
}

impl BusyboxSource {
    /// Identifies the exact binary in the image's build inputs.
    pub(super) fn description(&self) -> String {
        match self {
            Self::Installed { sha256, .. } => {
                format!("busybox {}", sha256.as_str().get(..16).unwrap_or_default())
            }
            Self::Package(package) => format!("{} {}", package.name, package.version),
        }
    }
}

/// Returns the installed binary if it is static and has all required applets, or else the package.
pub(super) async fn find() -> Result<BusyboxSource, BuildTinyError> {
    for path in INSTALLED_PATHS.map(Path::new) {
        if let Ok(content) = read_binary(path).await
            && is_static_elf(&content)
            && missing_applets(&list_applets(path).await?).is_empty()
        {
            return Ok(BusyboxSource::Installed {
                path: path.to_owned(),
                sha256: Sha256Hex::compute(&content),
            });
        }
    }
    let versions = packages::candidate_versions(&[PACKAGE.to_owned()]).await?;
    versions
        .into_iter()
        .next()
        .map(BusyboxSource::Package)
        .ok_or_else(|| BuildTinyError::IncompletePackages {
            packages: vec![PACKAGE.to_owned()],
            missing: "version",
        })
}

/// Returns the binary and its applet names. For a package, `unpacked` is the directory that it was unpacked
/// to.
pub(super) async fn load(
    source: &BusyboxSource,
    unpacked: &Path,
) -> Result<(Vec<u8>, Vec<String>), BuildTinyError> {
    let path = match source {
        BusyboxSource::Installed { path, .. } => path.clone(),
        BusyboxSource::Package(package) => ["bin/busybox", "usr/bin/busybox"]
            .iter()
            .map(|path| unpacked.join(path))
            .find(|path| path.is_file())
            .ok_or_else(|| BuildTinyError::IncompletePackages {
                packages: vec![package.name.clone()],
                missing: "busybox binary",
            })?,
    };
    let applets = list_applets(&path).await?;
    let missing = missing_applets(&applets);
    if !missing.is_empty() {
        return Err(BuildTinyError::MissingApplets { path, missing });
    }
    Ok((read_binary(&path).await?, applets))
}

async fn read_binary(path: &Path) -> Result<Vec<u8>, BuildTinyError> {
    use tokio::io::AsyncReadExt as _;
    let io_error = |err| BuildTinyError::io("read", path, err);
    let file = tokio::fs::File::open(path).await.map_err(io_error)?;
    let mut content = Vec::new();
    file.take(BINARY_BYTES_MAX)
        .read_to_end(&mut content)
        .await
        .map_err(io_error)?;
    Ok(content)
}

/// Runs `busybox --list` and returns the applet names.
async fn list_applets(path: &Path) -> Result<Vec<String>, BuildTinyError> {
    // Run through `env`, because `BuildCommand` needs a static name. Errors still name the missing binary.
    let list = BuildCommand::new("env", LIST_TIMEOUT)
        .args([path, Path::new("--list")])
        .remedy_if_failed("check whether the temporary directory or the state directory is mounted noexec")
        .stdout()
        .await?;
    Ok(parse_applets(&String::from_utf8_lossy(&list)))
}

/// Parses the applet list. Each name becomes a file name in the guest, so unsafe names are dropped.
fn parse_applets(list: &str) -> Vec<String> {
    list.lines()
        .map(str::trim)
        .filter(|name| !name.is_empty() && *name != "busybox" && !name.contains(['/', '\0']))
        .map(str::to_owned)
        .collect()
}

fn missing_applets(applets: &[String]) -> Vec<&'static str> {
    let is_missing = |required: &&str| !applets.iter().any(|applet| applet == required);
    REQUIRED_APPLETS.into_iter().filter(is_missing).collect()
}

/// Returns whether `file` is a 64-bit ELF executable without a dynamic loader.
fn is_static_elf(file: &[u8]) -> bool {
    const PT_INTERP: u32 = 3;
    let u16_at = |offset: usize| Some(u16::from_le_bytes(file.get(offset..offset + 2)?.try_into().ok()?));
    let u32_at = |offset: usize| {
        Some(u32::from_le_bytes(
            file.get(offset..offset.checked_add(4)?)?.try_into().ok()?,
        ))
    };
    let u64_at = |offset: usize| Some(u64::from_le_bytes(file.get(offset..offset + 8)?.try_into().ok()?));
    // 64-bit, little-endian.
    if !file.starts_with(b"\x7fELF\x02\x01") {
        return false;
    }
    let headers = || {
        let start = usize::try_from(u64_at(32)?).ok()?;
        Some((start, usize::from(u16_at(54)?), usize::from(u16_at(56)?)))
    };
    let Some((start, size, count)) = headers() else {
        return false;
    };
    // `count` is at most 65,535. A header beyond the end of the file makes it invalid.
    count > 0
        && (0..count).all(|index| {
            start
                .checked_add(index * size)
                .and_then(u32_at)
                .is_some_and(|kind| kind != PT_INTERP)
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn elf(kinds: &[u32]) -> Vec<u8> {
        let mut file = vec![0; 64];
        file[..6].copy_from_slice(b"\x7fELF\x02\x01");
        file[32..40].copy_from_slice(&64_u64.to_le_bytes());
        file[54..56].copy_from_slice(&56_u16.to_le_bytes());
        file[56..58].copy_from_slice(&u16::try_from(kinds.len()).unwrap().to_le_bytes());
        for kind in kinds {
            let mut header = vec![0; 56];
            header[..4].copy_from_slice(&kind.to_le_bytes());
            file.extend(header);
        }
        file
    }

    #[test]
    fn elf_with_interpreter_is_not_static() {
        assert!(is_static_elf(&elf(&[1, 1])));
        assert!(!is_static_elf(&elf(&[1, 3])));
    }

    #[test]
    fn malformed_files_are_not_static() {
        assert!(!is_static_elf(b""));
        assert!(!is_static_elf(b"#!/bin/sh\n"));
        assert!(!is_static_elf(&elf(&[1, 1])[..100]));
        let mut far = elf(&[1]);
        far[32..40].copy_from_slice(&u64::MAX.to_le_bytes());
        assert!(!is_static_elf(&far));
    }

    #[test]
    fn reports_missing_applets() {
        let all = parse_applets(&REQUIRED_APPLETS.join("\n"));
        assert!(missing_applets(&all).is_empty());
        assert_eq!(missing_applets(&all[1..]), ["acpid"]);
        assert_eq!(parse_applets("sh\n../x\nbusybox\n\n"), ["sh"]);
    }

    proptest! {
        #[test]
        fn elf_check_never_panics(tail in proptest::collection::vec(any::<u8>(), 0..128)) {
            let _ = is_static_elf(&[b"\x7fELF\x02\x01", tail.as_slice()].concat());
        }
    }
}
