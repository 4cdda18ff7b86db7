//! The `doctor` check for QEMU: whether it is installed, runs and is recent enough.

use std::io;
use std::process::Stdio;

use api::{CapabilityState, Firmware};
use tokio::process::Command;
use tokio::time::timeout;

use super::package::package;
use super::probe::PROBE_TIMEOUT;
use super::{VIRTIOFSD_INSTALL_HINT, find_virtiofsd, microsoft_certificates, secure_boot, tpm, uefi};
use crate::hypervisor::HypervisorDiagnosis;
use crate::sys::packages::install_remedy;

/// The first QEMU with all the options the agent uses; it added `-action` and JSON syntax for `-object`.
const VERSION_MIN: (u32, u32) = (6, 0);

/// Result of running QEMU with `--version`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum VersionCheck {
    NotInstalled,
    /// QEMU does not run; contains the cause.
    Failed(String),
    Installed(u32, u32),
}

/// Checks the installed QEMU and its version.
pub async fn diagnose() -> HypervisorDiagnosis {
    let diagnosis = interpret(&check_version(package().binary).await);
    let has_secure_boot = uefi::firmware_kinds().contains(&Firmware::SecureBoot);
    let diagnosis = with_windows_support(diagnosis, has_secure_boot, tpm::has_tpm());
    let diagnosis = with_folder_support(diagnosis, find_virtiofsd().is_some());

    let failure = microsoft_certificates::failure().filter(|_| diagnosis.state == CapabilityState::Ok);
    let Some(reason) = failure.filter(|_| uefi::has_outdated_certificates()) else {
        return diagnosis;
    };
    HypervisorDiagnosis {
        message: format!(
            "{}; Secure Boot lacks the certificates that an updated Windows needs: {reason}",
            diagnosis.message
        ),
        remedy: diagnosis.remedy.or(Some(secure_boot::CERTIFICATES_HINT)),
        ..diagnosis
    }
}

/// Notes that folders cannot be shared. Other guests are unaffected, so the state and an earlier remedy stay.
fn with_folder_support(diagnosis: HypervisorDiagnosis, has_virtiofsd: bool) -> HypervisorDiagnosis {
    if has_virtiofsd || diagnosis.state != CapabilityState::Ok {
        return diagnosis;
    }
    HypervisorDiagnosis {
        message: format!("{}; shared folders need virtiofsd", diagnosis.message),
        remedy: diagnosis.remedy.or(Some(VIRTIOFSD_INSTALL_HINT)),
        ..diagnosis
    }
}

/// Notes what Windows 11 would lack. Other guests are unaffected, so the state stays.
fn with_windows_support(
    diagnosis: HypervisorDiagnosis,
    has_secure_boot: bool,
    has_tpm: bool,
) -> HypervisorDiagnosis {
    let (missing, remedy) = match (has_secure_boot, has_tpm) {
        _ if diagnosis.state != CapabilityState::Ok => return diagnosis,
        (true, true) => return diagnosis,
        (true, false) => ("a TPM", install_remedy!("install it:", "swtpm")),
        (false, true) => (
            "Secure Boot",
            install_remedy!("install it:", apt: "ovmf", dnf: "edk2-ovmf"),
        ),
        (false, false) => (
            "Secure Boot and a TPM",
            install_remedy!("install them:", apt: "ovmf swtpm", dnf: "edk2-ovmf swtpm"),
        ),
    };
    HypervisorDiagnosis {
        message: format!("{}, without {missing}, which Windows 11 needs", diagnosis.message),
        remedy: Some(remedy),
        ..diagnosis
    }
}

fn interpret(check: &VersionCheck) -> HypervisorDiagnosis {
    let missing = |message: String, remedy| HypervisorDiagnosis {
        state: CapabilityState::Missing,
        message,
        remedy: Some(remedy),
    };
    match check {
        VersionCheck::Installed(major, minor) if (*major, *minor) >= VERSION_MIN => HypervisorDiagnosis {
            state: CapabilityState::Ok,
            message: format!("QEMU {major}.{minor}"),
            remedy: None,
        },
        VersionCheck::Installed(major, minor) => missing(
            format!(
                "QEMU {major}.{minor} is older than {}.{}",
                VERSION_MIN.0, VERSION_MIN.1
            ),
            "upgrade the distribution",
        ),
        VersionCheck::NotInstalled => missing(
            format!("`{}` is not installed, so no instance can run", package().binary),
            package().install,
        ),
        VersionCheck::Failed(message) => missing(
            format!("`{}` does not run: {message}", package().binary),
            package().reinstall,
        ),
    }
}

async fn check_version(program: &str) -> VersionCheck {
    let command = Command::new(program)
        .arg("--version")
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    match timeout(PROBE_TIMEOUT, command).await {
        Err(_) => VersionCheck::Failed(format!(
            "the version query timed out after {} s",
            PROBE_TIMEOUT.as_secs()
        )),
        Ok(Err(err)) if err.kind() == io::ErrorKind::NotFound => VersionCheck::NotInstalled,
        Ok(Err(err)) => VersionCheck::Failed(err.to_string()),
        Ok(Ok(output)) => match parse_version(&String::from_utf8_lossy(&output.stdout)) {
            Some((major, minor)) if output.status.success() => VersionCheck::Installed(major, minor),
            _ => VersionCheck::Failed(format!("`{program} --version` failed with {}", output.status)),
        },
    }
}

/// Parses the first line of `qemu-system-x86_64 --version`.
fn parse_version(output: &str) -> Option<(u32, u32)> {
    let (_, rest) = output.lines().next()?.split_once("version ")?;
    let mut numbers = rest.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn missing_broken_or_old_qemu_has_remedy() {
        for check in [
            VersionCheck::NotInstalled,
            VersionCheck::Failed("x".to_owned()),
            VersionCheck::Installed(5, 2),
        ] {
            let diagnosis = interpret(&check);
            assert_eq!(diagnosis.state, CapabilityState::Missing);
            assert!(diagnosis.remedy.is_some());
        }
        for check in [VersionCheck::Installed(6, 0), VersionCheck::Installed(10, 0)] {
            assert_eq!(interpret(&check).state, CapabilityState::Ok);
        }
    }

    #[test]
    fn missing_swtpm_has_remedy_but_limits_nothing_else() {
        let diagnosis = with_windows_support(interpret(&VersionCheck::Installed(7, 2)), true, false);
        assert_eq!(diagnosis.state, CapabilityState::Ok);
        assert!(diagnosis.remedy.unwrap().contains("swtpm"));
    }

    #[test]
    fn missing_virtiofsd_has_remedy_but_limits_nothing_else() {
        let diagnosis = with_folder_support(interpret(&VersionCheck::Installed(7, 2)), false);
        assert_eq!(diagnosis.state, CapabilityState::Ok);
        assert_eq!(diagnosis.remedy, Some(VIRTIOFSD_INSTALL_HINT));
    }

    #[tokio::test]
    async fn missing_binary_is_distinguished_from_failing_one() {
        assert_eq!(
            check_version("no-such-program-here").await,
            VersionCheck::NotInstalled
        );
        assert!(matches!(check_version("false").await, VersionCheck::Failed(_)));
    }

    #[test]
    fn parses_version_output() {
        let debian = "QEMU emulator version 7.2.22 (Debian 1:7.2)";
        assert_eq!(parse_version(debian), Some((7, 2)));
        assert_eq!(parse_version("QEMU emulator version 10.0"), Some((10, 0)));
        assert_eq!(parse_version("no such thing"), None);
    }

    proptest! {
        #[test]
        fn version_parser_never_panics(text in "\\PC*|[a-z0-9 :().\n]*") {
            let _ = parse_version(&text);
        }
    }
}
