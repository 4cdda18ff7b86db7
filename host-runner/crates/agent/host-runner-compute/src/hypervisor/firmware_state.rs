//! A guest's persistent state outside its disks: UEFI variables and TPM state.
//!
//! ```text
//! instances/ID/uefi-variables.raw          written by QEMU
//!              tpm/tpm2-00.permall         written by swtpm, which owns the directory
//!              tpm-state.previous          the TPM state at the last start
//!              uefi-variables-SNAPSHOT     immutable copies, one pair per snapshot
//!              tpm-state-SNAPSHOT
//! ```
//!
//! A disk that is encrypted with a key in the TPM is lost with the TPM state. Every write here is therefore
//! atomic and durable, an unreadable file is an error, and a state that lacks a file never removes it.
//!
//! swtpm replaces its file by renaming, so a copy taken while it runs is complete. Its single-file backend
//! writes in place and is not used for that reason.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use api::Firmware;
use uuid::Uuid;

use super::variable_store::VariableStore;
use crate::sys::fs::{FileError, create_private_dir, file_error, remove_file_if_exists, write_atomic};
use crate::sys::lockfile;

/// Size limit of a variable store or TPM state, including the padding of an imported one.
pub const IMPORT_BYTES_MAX: u64 = 8 << 20;
/// Size of an ARM guest's flash device.
pub(crate) const ARM_FLASH_BYTES: u64 = 64 << 20;
/// The part of it that the firmware uses, and that is kept. Source: EDK II, `ArmVirtPkg/VarStore.fdf.inc`.
const ARM_VARIABLES_BYTES: u64 = 768 << 10;

pub(super) const UEFI_VARIABLES_FILE: &str = "uefi-variables.raw";
pub(super) const TPM_DIR: &str = "tpm";
/// File that swtpm keeps locked while it runs.
pub(super) const TPM_LOCK_FILE: &str = "tpm.lock";
const TPM_STATE_FILE: &str = "tpm2-00.permall";
/// Stands in for the TPM state after a power failure has truncated it: swtpm does not flush its writes.
const PREVIOUS_TPM_STATE_FILE: &str = "tpm-state.previous";
/// Name of the current TPM state in replicas and backups.
const TPM_SIDECAR: &str = "tpm-state";
const SNAPSHOT_VARIABLES_PREFIX: &str = "uefi-variables-";
const SNAPSHOT_TPM_PREFIX: &str = "tpm-state-";

/// How often a file that keeps changing is read again.
const READ_ATTEMPTS: u32 = 20;
/// How long swtpm may take to exit after its guest.
const TPM_EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const TPM_EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Failure to install imported state.
#[derive(Debug, thiserror::Error)]
pub enum FirmwareStateError {
    /// The data is not in a supported format.
    #[error("cannot use the {what}: {reason}")]
    Unusable {
        what: &'static str,
        reason: &'static str,
    },
    #[error(transparent)]
    File(#[from] FileError),
}

/// The UEFI variables and TPM state of a guest at one point in time, in the formats that libvirt uses.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct FirmwareState {
    /// The raw variable store.
    pub uefi_variables: Option<Vec<u8>>,
    /// swtpm's `tpm2-00.permall`, which contains the TPM's secrets.
    pub tpm: Option<Vec<u8>>,
}

impl std::fmt::Debug for FirmwareState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FirmwareState").finish_non_exhaustive()
    }
}

impl FirmwareState {
    /// Reads the current state in the instance directory `dir`. The guest may be running.
    pub fn read(dir: &Path) -> Result<Self, FileError> {
        Ok(Self {
            uefi_variables: read_stable(&dir.join(UEFI_VARIABLES_FILE))?,
            tpm: read_tpm(dir)?,
        })
    }

    /// Reads a snapshot's state. It is empty if the snapshot predates the first start, or was taken by a
    /// release that saved none.
    pub fn read_snapshot(dir: &Path, snapshot: Uuid) -> Result<Self, FileError> {
        let [uefi_variables, tpm] = file_names(Some(snapshot));
        Ok(Self {
            uefi_variables: read_file(&dir.join(uefi_variables))?,
            tpm: read_file(&dir.join(tpm))?,
        })
    }

    /// Reads the state that a guest gets with the disks of a snapshot: the snapshot's own, completed with the
    /// current one.
    pub fn read_for_snapshot(dir: &Path, snapshot: Uuid) -> Result<Self, FileError> {
        let mut state = Self::read_snapshot(dir, snapshot)?;
        if state.uefi_variables.is_none() {
            state.uefi_variables = read_stable(&dir.join(UEFI_VARIABLES_FILE))?;
        }
        if state.tpm.is_none() {
            state.tpm = read_tpm(dir)?;
        }
        Ok(state)
    }

    /// Returns the UEFI boot entries in the form that an image keeps, or `None` if there are none.
    pub fn boot_entries(&self) -> Option<Vec<u8>> {
        let store = VariableStore::parse(self.uefi_variables.as_deref()?)?;
        Some(store.export_boot_settings()).filter(|entries| !entries.is_empty())
    }

    /// Makes this the current state in `dir`. The guest must not be running. Can be repeated after a crash.
    pub fn write(&self, dir: &Path) -> Result<(), FileError> {
        if let Some(variables) = &self.uefi_variables {
            write_atomic(&dir.join(UEFI_VARIABLES_FILE), variables)?;
        }
        self.tpm.iter().try_for_each(|tpm| write_tpm(dir, tpm))
    }

    /// Stores this as the state of a snapshot.
    pub fn write_snapshot(&self, dir: &Path, snapshot: Uuid) -> Result<(), FileError> {
        let mut files = self.sidecars(Some(snapshot));
        files.try_for_each(|(name, bytes)| write_atomic(&dir.join(name), bytes))
    }

    /// Returns the files of this state under their names in replicas and backups: as the state of a snapshot,
    /// or else as the current one.
    pub fn sidecars(&self, snapshot: Option<Uuid>) -> impl Iterator<Item = (String, &[u8])> {
        let files = file_names(snapshot).into_iter();
        let files = files.zip([self.uefi_variables.as_deref(), self.tpm.as_deref()]);
        files.filter_map(|(name, bytes)| Some((name, bytes?)))
    }
}

/// Returns the sidecar names of the UEFI variables and the TPM state. A snapshot's files have the same names.
fn file_names(snapshot: Option<Uuid>) -> [String; 2] {
    match snapshot {
        Some(id) => [SNAPSHOT_VARIABLES_PREFIX, SNAPSHOT_TPM_PREFIX].map(|prefix| format!("{prefix}{id}")),
        None => [UEFI_VARIABLES_FILE, TPM_SIDECAR].map(str::to_owned),
    }
}

/// Returns the snapshot that a file or sidecar of this name belongs to.
fn snapshot_of(name: &str) -> Option<Uuid> {
    let id = (name.strip_prefix(SNAPSHOT_VARIABLES_PREFIX)).or(name.strip_prefix(SNAPSHOT_TPM_PREFIX))?;
    Uuid::parse_str(id).ok()
}

/// Returns whether `name` is one of the names that [`FirmwareState::sidecars`] gives.
pub fn is_sidecar(name: &str) -> bool {
    name == UEFI_VARIABLES_FILE || name == TPM_SIDECAR || snapshot_of(name).is_some()
}

/// Installs the file at `from`, which arrived as the sidecar `name`, in the instance directory `dir`.
pub fn install_sidecar(dir: &Path, name: &str, from: &Path) -> Result<(), FileError> {
    let bytes = read_file(from)?.ok_or_else(|| file_error("read", from)(io::ErrorKind::NotFound.into()))?;
    if name == TPM_SIDECAR {
        write_tpm(dir, &bytes)
    } else {
        write_atomic(&dir.join(name), &bytes)
    }
}

/// Copies the current state in `dir`, and that of `snapshots`, to the instance's directory on shared storage.
pub fn publish(dir: &Path, shared_dir: &Path, snapshots: &[Uuid]) -> Result<(), FileError> {
    let copy = |state: FirmwareState, snapshot| {
        for (name, bytes) in state.sidecars(snapshot) {
            let path = shared_dir.join(name);
            let is_published = if snapshot.is_some() {
                path.exists()
            } else {
                read_file(&path)?.as_deref() == Some(bytes)
            };
            if !is_published {
                write_atomic(&path, bytes)?;
            }
        }
        Ok::<_, FileError>(())
    };
    copy(FirmwareState::read(dir)?, None)?;
    for snapshot in snapshots {
        copy(FirmwareState::read_snapshot(dir, *snapshot)?, Some(*snapshot))?;
    }
    remove_snapshots(shared_dir, |snapshot| !snapshots.contains(&snapshot))
}

/// Installs in `dir` whatever a failed host has [published](publish) in `shared_dir`.
pub fn install_published(dir: &Path, shared_dir: &Path, snapshots: &[Uuid]) -> Result<(), FileError> {
    let owners = snapshots.iter().copied().map(Some).chain([None]);
    for name in owners.flat_map(file_names) {
        let from = shared_dir.join(&name);
        if from.try_exists().map_err(file_error("access", &from))? {
            install_sidecar(dir, &name, &from)?;
        }
    }
    Ok(())
}

/// Removes the state of the snapshots that `is_removed` selects.
pub fn remove_snapshots(dir: &Path, is_removed: impl Fn(Uuid) -> bool) -> Result<(), FileError> {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry
            .file_name()
            .to_str()
            .and_then(snapshot_of)
            .is_some_and(&is_removed)
        {
            remove_file_if_exists(&entry.path())?;
        }
    }
    Ok(())
}

/// Returns when the current UEFI variables and TPM state were last written.
pub fn modification_times(dir: &Path) -> [Option<SystemTime>; 2] {
    [dir.join(UEFI_VARIABLES_FILE), tpm_path(dir)]
        .map(|path| fs::symlink_metadata(path).ok()?.modified().ok())
}

/// Makes the TPM state ready for a new swtpm: repairs it after a power failure, and keeps a durable copy.
/// Returns the path of the state file if there is one.
pub(super) fn prepare_tpm(dir: &Path) -> Result<Option<PathBuf>, FileError> {
    wait_for_tpm_exit(dir)?;
    create_private_dir(&dir.join(TPM_DIR))?;
    let Some(state) = read_tpm(dir)? else {
        return Ok(None);
    };
    write_tpm(dir, &state)?;
    Ok(Some(tpm_path(dir)))
}

fn write_tpm(dir: &Path, state: &[u8]) -> Result<(), FileError> {
    // An exiting swtpm may save its state once more.
    wait_for_tpm_exit(dir)?;
    create_private_dir(&dir.join(TPM_DIR))?;
    write_atomic(&tpm_path(dir), state)?;
    // This also makes the new directory durable.
    write_atomic(&dir.join(PREVIOUS_TPM_STATE_FILE), state)
}

fn tpm_path(dir: &Path) -> PathBuf {
    dir.join(TPM_DIR).join(TPM_STATE_FILE)
}

fn wait_for_tpm_exit(dir: &Path) -> Result<(), FileError> {
    let lock = dir.join(TPM_LOCK_FILE);
    let deadline = std::time::Instant::now() + TPM_EXIT_TIMEOUT;
    while lockfile::is_held(&lock).unwrap_or(false) {
        if std::time::Instant::now() > deadline {
            let message = "swtpm is still running; end the process whose ID is in this file";
            return Err(file_error("lock", &lock)(io::Error::other(message)));
        }
        std::thread::sleep(TPM_EXIT_POLL_INTERVAL);
    }
    Ok(())
}

/// Reads the TPM state, or the copy from the last start if it is damaged or missing. Damage without such a copy
/// is an error, because swtpm would otherwise generate new keys.
fn read_tpm(dir: &Path) -> Result<Option<Vec<u8>>, FileError> {
    let path = tpm_path(dir);
    let current = read_file(&path)?;
    if current.as_deref().is_some_and(is_tpm_state) {
        return Ok(current);
    }
    let previous = read_file(&dir.join(PREVIOUS_TPM_STATE_FILE))?;
    if previous.as_deref().is_some_and(is_tpm_state) {
        tracing::warn!(path = %path.display(), "the TPM state is damaged; using the copy from the last start");
        return Ok(previous);
    }
    if current.is_none() {
        return Ok(None);
    }
    let message = "the TPM state is damaged; roll back to a snapshot, restore a backup, or delete the file to get an empty TPM";
    Err(file_error("use", &path)(io::Error::new(
        io::ErrorKind::InvalidData,
        message,
    )))
}

/// Checks swtpm's header, which ends with the big-endian length of the whole state.
fn is_tpm_state(bytes: &[u8]) -> bool {
    match *bytes {
        [1..=u8::MAX, _, 0, 10, _, _, a, b, c, d, _, ..] => {
            usize::try_from(u32::from_be_bytes([a, b, c, d])) == Ok(bytes.len())
        }
        _ => false,
    }
}

/// Reads a file that is written in place, until two reads agree.
fn read_stable(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    let mut previous = read_file(path)?;
    for _ in 0..READ_ATTEMPTS {
        let current = read_file(path)?;
        if current == previous {
            break;
        }
        previous = current;
    }
    // A guest that never stops writing still gets its backup. The firmware tolerates an interrupted update.
    Ok(previous)
}

/// Returns how much of a flash image of this size holds variables.
pub(super) fn used_flash_bytes(size: u64) -> u64 {
    if size == ARM_FLASH_BYTES {
        ARM_VARIABLES_BYTES
    } else {
        size
    }
}

/// Reads a regular file, or returns `None` if it does not exist. A compromised swtpm could put a symbolic link
/// or a FIFO in its place.
pub(super) fn read_file(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    let read = || {
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags).open(path)?;
        let metadata = file.metadata()?;
        let length = used_flash_bytes(metadata.len());
        if !metadata.is_file() || length > IMPORT_BYTES_MAX {
            return Err(io::Error::other("not a regular file of at most 8 MiB"));
        }
        let mut bytes = Vec::new();
        file.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    match read() {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(file_error("read", path)),
    }
}

/// Installs another hypervisor's variable store in `dir`: libvirt's NVRAM file, or the padded EFI disk of
/// Proxmox VE. Returns the firmware setting under which the store stays unchanged.
pub fn install_uefi_variables(dir: &Path, bytes: &[u8]) -> Result<Firmware, FirmwareStateError> {
    let store = VariableStore::parse(bytes).ok_or(FirmwareStateError::Unusable {
        what: "UEFI variables",
        reason: "they are not a complete raw variable store of OVMF",
    })?;
    write_atomic(&dir.join(UEFI_VARIABLES_FILE), store.unpadded())?;
    Ok(if store.enforces_secure_boot() {
        Firmware::SecureBoot
    } else {
        Firmware::Uefi
    })
}

/// Installs another hypervisor's TPM state in `dir`: libvirt's `tpm2-00.permall`, or the TPM disk of Proxmox
/// VE.
pub fn install_tpm_state(dir: &Path, bytes: &[u8]) -> Result<(), FirmwareStateError> {
    /// Magic number of libtpms's TPM 2.0 state. It follows the headers, unless the state is encrypted.
    const TPM_2_MAGIC: [u8; 4] = [0xab, 0x36, 0x47, 0x23];
    let unusable = |reason| FirmwareStateError::Unusable {
        what: "TPM state",
        reason,
    };
    let state = unpack_single_file_state(bytes).unwrap_or(bytes);
    if !is_tpm_state(state) {
        return Err(unusable("it is empty, incomplete or not from swtpm"));
    }
    if !state.windows(4).take(32).any(|window| window == TPM_2_MAGIC) {
        return Err(unusable("it is encrypted or belongs to a TPM 1.2"));
    }
    Ok(write_tpm(dir, state)?)
}

/// Returns the permanent state in a file of swtpm's single-file backend. It is the first entry in the header's
/// table. Source: swtpm, `src/swtpm/swtpm_nvstore_linear.h`.
fn unpack_single_file_state(bytes: &[u8]) -> Option<&[u8]> {
    let table = bytes.strip_prefix(b"nilmptws\x01")?.get(3..)?;
    let number = |at: usize| usize::try_from(u32::from_le_bytes(*table.get(at..)?.first_chunk()?)).ok();
    bytes.get(number(0)?..)?.get(..number(4)?)
}

#[cfg(test)]
mod tests {
    use super::super::variable_store::tests::store_with;
    use super::*;

    fn tpm_state(secret: u8) -> Vec<u8> {
        vec![2, 1, 0, 10, 0, 0, 0, 0, 0, 15, 0xab, 0x36, 0x47, 0x23, secret]
    }

    fn state(secret: u8) -> FirmwareState {
        FirmwareState {
            uefi_variables: Some(vec![secret]),
            tpm: Some(tpm_state(secret)),
        }
    }

    #[test]
    fn snapshot_keeps_its_state_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, first, second) = (dir.path(), Uuid::now_v7(), Uuid::now_v7());
        state(1).write_snapshot(dir, first).unwrap();
        state(2).write_snapshot(dir, second).unwrap();
        state(3).write(dir).unwrap();
        remove_snapshots(dir, |id| id == second).unwrap();
        assert_eq!(FirmwareState::read_for_snapshot(dir, first).unwrap(), state(1));
        assert_eq!(FirmwareState::read_for_snapshot(dir, second).unwrap(), state(3));
        // Rolling back to a snapshot without state must not empty the TPM.
        FirmwareState::read_snapshot(dir, second)
            .unwrap()
            .write(dir)
            .unwrap();
        assert_eq!(FirmwareState::read(dir).unwrap(), state(3));
    }

    #[test]
    fn truncated_tpm_state_is_repaired_or_refused() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        assert_eq!(prepare_tpm(dir).unwrap(), None);
        fs::write(tpm_path(dir), "").unwrap();
        assert!(prepare_tpm(dir).unwrap_err().to_api().message.contains("damaged"));
        fs::write(tpm_path(dir), tpm_state(1)).unwrap();
        prepare_tpm(dir).unwrap();
        fs::write(tpm_path(dir), &tpm_state(2)[..12]).unwrap();
        prepare_tpm(dir).unwrap();
        assert_eq!(fs::read(tpm_path(dir)).unwrap(), tpm_state(1));
    }

    #[test]
    fn symbolic_link_in_place_of_tpm_state_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        prepare_tpm(dir.path()).unwrap();
        fs::write(dir.path().join("other"), tpm_state(1)).unwrap();
        std::os::unix::fs::symlink("../other", tpm_path(dir.path())).unwrap();
        assert!(FirmwareState::read(dir.path()).is_err());
    }

    #[test]
    fn published_state_is_taken_over_and_other_names_are_refused() {
        let [from, shared, to] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (current, earlier, snapshot) = (state(1), state(2), Uuid::now_v7());
        earlier.write_snapshot(from.path(), snapshot).unwrap();
        for state in [&earlier, &current] {
            state.write(from.path()).unwrap();
            publish(from.path(), shared.path(), &[snapshot]).unwrap();
        }
        install_published(to.path(), shared.path(), &[snapshot]).unwrap();
        assert_eq!(FirmwareState::read(to.path()).unwrap(), current);
        assert_eq!(
            FirmwareState::read_snapshot(to.path(), snapshot).unwrap(),
            earlier
        );
        assert!(!is_sidecar("tpm-state-../disk.raw") && !is_sidecar(TPM_LOCK_FILE));
    }

    #[test]
    fn imported_variables_lose_their_padding() {
        let dir = tempfile::tempdir().unwrap();
        for (names, firmware) in [(&["PK"][..], Firmware::SecureBoot), (&[], Firmware::Uefi)] {
            let store = store_with(2048, names);
            let padded = [store.as_slice(), &[0; 512]].concat();
            assert_eq!(install_uefi_variables(dir.path(), &padded).unwrap(), firmware);
            assert!(install_uefi_variables(dir.path(), &store[..2000]).is_err());
            assert_eq!(
                FirmwareState::read(dir.path()).unwrap().uefi_variables,
                Some(store)
            );
        }
    }

    #[test]
    fn state_from_both_swtpm_backends_is_imported() {
        let source = tempfile::tempdir().unwrap();
        for (backend, file) in [("dir://.", TPM_STATE_FILE), ("file://single", "single")] {
            // swtpm creates its state, reads the end of its input, and exits.
            let swtpm = "swtpm socket --tpm2 --terminate --fd 3 --flags not-need-init";
            let (input, _) = std::os::unix::net::UnixStream::pair().unwrap();
            let created = std::process::Command::new("sh")
                .args(["-c", &format!("{swtpm} --tpmstate backend-uri={backend} 3<&0")])
                .stdin(std::os::fd::OwnedFd::from(input))
                .current_dir(source.path())
                .output()
                .unwrap();
            let bytes = fs::read(source.path().join(file)).unwrap_or_else(|_| panic!("{created:?}"));
            let dir = tempfile::tempdir().unwrap();
            install_tpm_state(dir.path(), &bytes).unwrap();
            assert!(FirmwareState::read(dir.path()).unwrap().tpm.is_some());
            assert!(install_tpm_state(dir.path(), &bytes[..500]).is_err());
        }
        let mut encrypted = tpm_state(1);
        encrypted[10] = 0;
        let error = install_tpm_state(source.path(), &encrypted).unwrap_err();
        assert!(error.to_string().contains("encrypted"), "{error}");
    }
}
