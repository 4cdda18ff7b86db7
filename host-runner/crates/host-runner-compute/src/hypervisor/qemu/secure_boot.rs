//! The certificates that a new Secure Boot guest trusts: those of the host's OVMF package, and those that an administrator
//! has added.

use std::path::Path;

use super::uefi_descriptors::UefiFirmware;
use crate::hypervisor::variable_store::{SignatureDatabase, VariableStore};
use crate::sys::fs::{FileError, file_error};

/// Has the subdirectories `db` and `KEK`, with one certificate in DER form per file.
const CERTIFICATES_DIR: &str = "/etc/millpond/secure-boot";
/// Signs the boot manager that Windows Update installs.
const CURRENT_WINDOWS_CA: &[u8] = b"Windows UEFI CA 2023";
pub const CERTIFICATES_HINT: &str = "put Microsoft's certificates of 2023 into /etc/millpond/secure-boot/db and \
                                     /etc/millpond/secure-boot/KEK, as the manual's page on Windows describes";

/// Returns the variable store for a new guest.
pub fn new_store(firmware: &UefiFirmware) -> Result<Vec<u8>, FileError> {
    with_certificates(firmware.read_template()?, Path::new(CERTIFICATES_DIR))
}

/// Returns whether a new guest would refuse to boot an up-to-date Windows.
pub fn lacks_current_certificates(firmware: &UefiFirmware) -> bool {
    new_store(firmware).is_ok_and(|store| {
        !(store.windows(CURRENT_WINDOWS_CA.len())).any(|bytes| bytes == CURRENT_WINDOWS_CA)
    })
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
}
