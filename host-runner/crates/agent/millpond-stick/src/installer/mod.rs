//! Installs the stick's Debian on the PC's disks, and restarts the PC.
//!
//! The old boot loader goes first and the new one comes last, so a PC that loses power in between boots the stick again.

mod plan;
mod volumes;

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api::{STICK_LOGIN, WaitingStage};
use host_runner_base::storage::physical::{DiskError, program};
use host_runner_base::sys::fs::{FileError, file_error};

pub use self::plan::Plan;
use self::volumes::{ESP_NUMBER, Volumes};
use crate::identity::random_uuid;
use crate::survey::has_booted_by_uefi;

const TARGET: &str = "/mnt";
/// Below the stick's root. The layer above it has what only the stick needs.
const SYSTEM_IMAGE: &str = "live/10-system.squashfs";
/// The stick's boot menu starts a system that has this file, instead of the installer.
const INSTALLED_MARK: &str = "/boot/grub/millpond-host";
/// The stick makes it at boot, so that its fingerprint is known before the installation.
const SSH_HOST_KEY: &str = "/etc/ssh/ssh_host_ed25519_key";
const STICK_IMAGE: &str = concat!("/var/lib/millpond/stick/", env!("CARGO_PKG_VERSION"), ".iso");

#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error(transparent)]
    Program(#[from] DiskError),
    #[error("{0}: {cause}", cause = .0.err)]
    File(#[from] FileError),
}

/// `home` is the directory of this program. Returns once the restart has been requested.
pub fn install(
    plan: &Plan,
    medium: &Path,
    home: &Path,
    enter: impl Fn(WaitingStage),
) -> Result<(), InstallError> {
    let written = write_disks(plan, medium, home, &enter);

    // Also after a failure, so that the disks can be chosen again.
    let unmounted = run("umount", &["--recursive", TARGET]);
    let stopped = volumes::stop_mirrors();
    written?;
    unmounted?;
    stopped?;

    enter(WaitingStage::Restarting);
    run("systemctl", &["reboot"])
}

pub fn ssh_fingerprint() -> Result<String, DiskError> {
    let listing = program::run("ssh-keygen", &["-l", "-f", &format!("{SSH_HOST_KEY}.pub")])?;
    Ok(listing.split(' ').nth(1).unwrap_or_default().to_owned())
}

fn write_disks(
    plan: &Plan,
    medium: &Path,
    home: &Path,
    enter: impl Fn(WaitingStage),
) -> Result<(), InstallError> {
    set_clock(plan)?;
    let volumes = Volumes::create(&plan.disks)?;
    mount(&volumes.root, "/", "--types=ext4")?;

    enter(WaitingStage::Copying);
    let image = medium.join(SYSTEM_IMAGE);
    run(
        "unsquashfs",
        &[
            "-quiet",
            "-no-progress",
            "-force",
            "-dest",
            TARGET,
            &image.to_string_lossy(),
        ],
    )?;
    run(
        "sh",
        &[
            home.join("write-iso.sh"),
            medium.to_owned(),
            in_target(STICK_IMAGE),
        ],
    )?;

    enter(WaitingStage::Configuring);
    mount(&volumes.esp, "/boot/efi", "--types=vfat")?;
    for dir in ["/dev", "/proc", "/sys"] {
        mount(Path::new(dir), dir, "--bind")?;
    }

    write("/etc/fstab", &volumes.fstab())?;
    give_identity(&plan.name)?;
    for (name, text) in plan.uplink.files() {
        write(&format!("/etc/systemd/network/{name}"), &text)?;
    }
    create_login(plan)?;

    // The host goes on waiting, with the same words, until it is in a pool.
    run("cp", &["--archive", "--parents", &home.to_string_lossy(), TARGET])?;
    run_in_target(&[
        "systemctl",
        "enable",
        &home.join("millpond-stick.service").to_string_lossy(),
    ])?;

    install_boot_loader(plan)
}

fn set_clock(plan: &Plan) -> Result<(), InstallError> {
    let (sent, arrived) = plan.clock;
    let seconds = sent
        .0
        .as_second()
        .saturating_add_unsigned(arrived.elapsed().as_secs());

    run("date", &[format!("--set=@{seconds}")])?;
    // A PC without a working clock chip gets the time from the network.
    let _no_clock_chip = run("hwclock", &["--systohc", "--utc", "--noadjfile"]);
    Ok(())
}

fn give_identity(name: &str) -> Result<(), InstallError> {
    write("/etc/hostname", &format!("{name}\n"))?;
    write(
        "/etc/hosts",
        &format!("127.0.0.1 localhost\n127.0.1.1 {name}\n::1 localhost ip6-localhost ip6-loopback\n"),
    )?;
    write("/etc/machine-id", &format!("{}\n", random_uuid().simple()))?;

    run(
        "cp",
        &[
            "--archive",
            "--parents",
            SSH_HOST_KEY,
            &format!("{SSH_HOST_KEY}.pub"),
            TARGET,
        ],
    )?;
    run_in_target(&["ssh-keygen", "-A"])
}

fn create_login(plan: &Plan) -> Result<(), InstallError> {
    run_in_target(&[
        "useradd",
        "--create-home",
        "--shell=/bin/bash",
        "--groups=sudo,adm,millpond",
        STICK_LOGIN,
    ])?;

    let ssh_dir = format!("/home/{STICK_LOGIN}/.ssh");
    let keys: String = plan.ssh_keys.iter().flat_map(|key| [key, "\n"]).collect();
    write(&format!("{ssh_dir}/authorized_keys"), &keys)?;
    run_in_target(&["chown", "--recursive", &format!("{STICK_LOGIN}:"), &ssh_dir])?;

    if let Some(password) = &plan.password {
        program::run_with_input(
            "chroot",
            &[TARGET, "chpasswd"],
            &format!("{STICK_LOGIN}:{password}\n"),
        )?;
        return Ok(());
    }

    // sudo has no password to ask for.
    let rule = format!("/etc/sudoers.d/{STICK_LOGIN}");
    write(&rule, &format!("{STICK_LOGIN} ALL=(ALL:ALL) NOPASSWD: ALL\n"))?;
    let rule = in_target(&rule);
    Ok(fs::set_permissions(&rule, Permissions::from_mode(0o440)).map_err(file_error("protect", &rule))?)
}

fn install_boot_loader(plan: &Plan) -> Result<(), InstallError> {
    // A later initramfs then knows which mirror to wait for.
    if plan.disks.len() > 1 {
        let arrays = program::run("mdadm", &["--detail", "--scan"])?;
        let path = in_target("/etc/mdadm/mdadm.conf");
        let file = fs::OpenOptions::new().append(true).open(&path);
        file.and_then(|mut file| file.write_all(arrays.as_bytes()))
            .map_err(file_error("write", &path))?;
    }

    // The menu comes from the target's own settings. The stick's command line would make it look for the stick.
    run_in_target(&["update-grub"])?;
    run("sync", &["--file-system", TARGET])?;

    // The path for removable media also works with firmware that forgets its entries, and in another PC.
    run_in_target(&[
        "grub-install",
        "--target=x86_64-efi",
        "--uefi-secure-boot",
        "--force-extra-removable",
        "--no-nvram",
    ])?;
    for disk in &plan.disks {
        let disk = disk.path().to_string_lossy().into_owned();
        if has_booted_by_uefi() {
            let part = ESP_NUMBER.to_string();
            let entry = [
                "--create",
                "--disk",
                &disk,
                "--part",
                &part,
                "--label",
                "Millpond",
                "--loader",
                r"\EFI\debian\shimx64.efi",
            ];
            let _firmware_has_no_room = run("efibootmgr", &entry);
        } else {
            run_in_target(&["grub-install", "--target=i386-pc", &disk])?;
        }
    }

    run(
        "sync",
        &["--file-system", TARGET, &in_target("/boot/efi").to_string_lossy()],
    )?;
    write(INSTALLED_MARK, "")
}

fn in_target(path: &str) -> PathBuf {
    format!("{TARGET}{path}").into()
}

fn mount(source: &Path, point: &str, option: &str) -> Result<(), InstallError> {
    run(
        "mount",
        &[
            option.into(),
            "--mkdir".into(),
            source.to_owned(),
            in_target(point),
        ],
    )
}

fn write(path: &str, text: &str) -> Result<(), InstallError> {
    let path = in_target(path);
    let dir = path.parent().unwrap_or(&path);

    fs::create_dir_all(dir).map_err(file_error("create", dir))?;
    Ok(fs::write(&path, text).map_err(file_error("write", &path))?)
}

fn run(program: &'static str, arguments: &[impl AsRef<OsStr>]) -> Result<(), InstallError> {
    program::run(program, arguments)?;
    Ok(())
}

fn run_in_target(command: &[&str]) -> Result<(), InstallError> {
    run("chroot", &[&[TARGET], command].concat())
}
