//! Prepares the devices of a launch that need files or a process of their own: the UEFI flash, the TPM, and the
//! CD for Windows Setup.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use api::HypervisorKind;
use tokio::time::timeout;

use super::arguments::CommandLine;
use super::hardware::PinnedHardware;
use super::tpm::{self, Tpm};
use super::uefi::UefiSetup;
use super::windows_installer::WindowsInstaller;
use crate::hypervisor::{GuestUser, HypervisorError, LaunchConfig};
use crate::sys::blocking::spawn_blocking_thread;

/// The first disk is read, and its storage pool may be unresponsive.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

/// What these devices add to a launch.
#[derive(Debug)]
pub struct PlatformDevices {
    /// Arguments that follow all others.
    pub arguments: Vec<OsString>,
    /// The TPM to start once QEMU is spawned, and the descriptor that QEMU inherits for it.
    pub tpm: Option<(Tpm, OwnedFd)>,
    /// Whether a Windows installer will wait for a key.
    pub awaits_key: bool,
}

impl PlatformDevices {
    /// Creates the devices' files in the instance directory `dir`, for a QEMU that runs as `user`.
    pub async fn prepare(
        config: &LaunchConfig,
        hardware: &PinnedHardware,
        dir: &Path,
        certificates_dir: &Path,
        user: Option<GuestUser>,
    ) -> Result<Self, HypervisorError> {
        const OPERATION: &str = "prepare the guest's firmware";
        let (config, hardware, dir) = (config.clone(), hardware.clone(), dir.to_owned());
        let certificates_dir = certificates_dir.to_owned();
        let task = spawn_blocking_thread(move || {
            Self::prepare_blocking(&config, &hardware, &dir, &certificates_dir, user)
        });
        let prepared = timeout(PREPARE_TIMEOUT, task)
            .await
            .map_err(|_| HypervisorError::TimedOut {
                hypervisor: HypervisorKind::Qemu,
                operation: OPERATION,
                timeout_ms: u32::try_from(PREPARE_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
            })?;
        prepared.map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation: OPERATION,
            err: io::Error::other(err),
        })?
    }

    fn prepare_blocking(
        config: &LaunchConfig,
        hardware: &PinnedHardware,
        dir: &Path,
        certificates_dir: &Path,
        user: Option<GuestUser>,
    ) -> Result<Self, HypervisorError> {
        let mut line = CommandLine {
            arguments: Vec::new(),
            hardware,
        };
        if let Some(uefi) = UefiSetup::plan(config, &hardware.machine, dir, certificates_dir)? {
            uefi.write_variables()?;
            uefi.add_flash(&mut line);
        }
        let tpm = Tpm::prepare(dir, config.requested.tpm, user)?;
        if let Some((_, socket)) = &tpm {
            tpm::add_tpm(&mut line, socket);
        }
        let installer = WindowsInstaller::prepare(config, dir)?;
        installer.add_answers_cd(&mut line);
        Ok(Self {
            arguments: line.arguments,
            tpm,
            awaits_key: installer.awaits_key,
        })
    }
}
