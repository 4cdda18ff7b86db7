//! The certificates that a new Secure Boot guest trusts: those of the host's OVMF package, those that the agent has
//! [downloaded](super::microsoft_certificates), and those that an administrator has added.

use std::path::Path;

use super::uefi_descriptors::UefiFirmware;
use crate::hypervisor::variable_store::{SignatureDatabase, VariableStore};
use crate::sys::fs::{FileError, file_error};

/// Has the subdirectories `db` and `KEK`, with one certificate in DER form per file.
const CERTIFICATES_DIR: &str = "/etc/millpond/secure-boot";
/// Signs the boot manager that Windows Update installs.
const CURRENT_WINDOWS_CA: &[u8] = b"Windows UEFI CA 2023";
/// Signs earlier boot managers.
const FORMER_WINDOWS_CA: &[u8] = b"Microsoft Windows Production PCA 2011";
/// The description of the boot entry that Windows gives itself.
const WINDOWS_BOOT_ENTRY: &str = "Windows Boot Manager";
pub const CERTIFICATES_HINT: &str = "let this host reach raw.githubusercontent.com, or supply Microsoft's certificates \
                                     of 2023 as the manual's section on Secure Boot describes";

/// Returns the variable store for a new guest. `downloaded` is the directory of the downloaded certificates.
pub fn new_store(firmware: &UefiFirmware, downloaded: Option<&Path>) -> Result<Vec<u8>, FileError> {
    enroll(firmware.read_template()?, downloaded)
}

/// Adds the downloaded and the administrator's certificates to a store that has keys.
pub fn enroll(store: Vec<u8>, downloaded: Option<&Path>) -> Result<Vec<u8>, FileError> {
    let mut dirs = downloaded.into_iter().chain([Path::new(CERTIFICATES_DIR)]);
    dirs.try_fold(store, with_certificates)
}

/// Returns whether a guest with this store would refuse to boot an up-to-date Windows.
pub fn lacks_current_certificates(store: &[u8]) -> bool {
    !contains(store, CURRENT_WINDOWS_CA)
}

/// Returns whether a Windows guest's existing store should get the current certificates.
///
/// BitLocker asks for its recovery key after any change to them, so this holds only until Windows has booted. A store from
/// which the guest's owner has removed Microsoft's certificates stays as it is too.
pub fn may_update_for_windows(store: &[u8]) -> bool {
    let boot_entry: Vec<u8> = WINDOWS_BOOT_ENTRY
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let has_booted = contains(store, &boot_entry);

    // Earlier values of a variable stay in the file until the firmware needs their space.
    let current = VariableStore::parse(store)
        .and_then(|store| store.to_bytes())
        .unwrap_or_default();
    !has_booted && contains(&current, FORMER_WINDOWS_CA) && lacks_current_certificates(store)
}

fn contains(store: &[u8], text: &[u8]) -> bool {
    store.windows(text.len()).any(|bytes| bytes == text)
}

fn with_certificates(template: Vec<u8>, dir: &Path) -> Result<Vec<u8>, FileError> {
    let Some(mut store) = VariableStore::parse(&template).filter(VariableStore::has_platform_key) else {
        return Ok(template);
    };
    let invalid =
        |path: &Path, reason: &str| file_error("enroll", path)(std::io::Error::other(reason.to_owned()));
    let mut is_changed = false;
    for database in [SignatureDatabase::Allowed, SignatureDatabase::KeyExchange] {
        let entries = std::fs::read_dir(dir.join(database.name()))
            .into_iter()
            .flatten()
            .flatten();
        let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
        paths.sort();
        for path in paths {
            let certificate = std::fs::read(&path).map_err(file_error("read", &path))?;
            if !is_der_sequence(&certificate) {
                return Err(invalid(
                    &path,
                    "it is not in DER form; convert it with `openssl x509 -outform der`",
                ));
            }
            is_changed |= store.add_certificate(database, &certificate);
        }
    }
    if !is_changed {
        return Ok(template);
    }
    (store.to_bytes()).ok_or_else(|| invalid(dir, "the variable store is full; remove some certificates"))
}

/// Checks the outer tag and length, which a PEM file, a web page and a truncated download all fail.
fn is_der_sequence(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x82, high, low, content @ ..] if usize::from(u16::from_be_bytes([*high, *low])) == content.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hypervisor::variable_store::tests::store_with;

    #[test]
    fn added_certificates_are_enrolled_once_and_only_with_secure_boot() {
        let dir = tempfile::tempdir().unwrap();
        let certificate = [&[0x30, 0x82, 0, 20], CURRENT_WINDOWS_CA].concat();
        std::fs::create_dir(dir.path().join("KEK")).unwrap();
        std::fs::write(dir.path().join("KEK/new.der"), &certificate).unwrap();
        let enroll = |store: Vec<u8>| with_certificates(store, dir.path());
        let count = |store: &[u8]| store.windows(24).filter(|bytes| *bytes == certificate).count();

        let enrolled = enroll(store_with(4096, &["PK", "KEK"])).unwrap();
        assert_eq!(count(&enrolled), 1);
        assert_eq!(enroll(enrolled.clone()).unwrap(), enrolled);
        assert_eq!(count(&enroll(store_with(4096, &[])).unwrap()), 0);

        std::fs::write(dir.path().join("KEK/other.pem"), "-----BEGIN CERTIFICATE-----").unwrap();
        let error = enroll(enrolled).unwrap_err();
        assert!(error.path.ends_with("other.pem") && error.err.to_string().contains("DER"));
    }

    #[test]
    fn existing_store_is_updated_only_before_windows_has_booted() {
        let store = |variables: &[&str], certificates: &[&[u8]]| {
            let empty = store_with(4096, variables);
            let mut store = VariableStore::parse(&empty).unwrap();
            for certificate in certificates {
                assert!(store.add_certificate(SignatureDatabase::KeyExchange, certificate));
            }
            store.to_bytes().unwrap()
        };

        assert!(may_update_for_windows(&store(
            &["PK", "KEK"],
            &[FORMER_WINDOWS_CA]
        )));
        assert!(!may_update_for_windows(&store(
            &["PK", "KEK", WINDOWS_BOOT_ENTRY],
            &[FORMER_WINDOWS_CA]
        )));
        assert!(!may_update_for_windows(&store(
            &["PK", "KEK"],
            &[b"the owner's own"]
        )));
        assert!(!may_update_for_windows(&store(
            &["PK", "KEK"],
            &[FORMER_WINDOWS_CA, CURRENT_WINDOWS_CA]
        )));
    }
}
