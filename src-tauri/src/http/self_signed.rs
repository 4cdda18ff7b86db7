//! A self-signed certificate, for a LAN without a certificate authority.
//!
//! It is kept across restarts, so that browsers ask about it only once and its fingerprint can be handed out.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use jiff::{SignedDuration, Timestamp};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};

use super::tls::TlsError;
use crate::history::create_private_dir;

/// Apple's systems reject a server certificate that is valid for more than 825 days.
const LIFETIME: SignedDuration = SignedDuration::from_hours(820 * 24);
const RENEWAL_AGE: SignedDuration = SignedDuration::from_hours(790 * 24);
/// Allows for clients whose clock is behind.
const BACKDATING: SignedDuration = SignedDuration::from_hours(48);

/// Starts the file's first line, a comment. Unlike the modification time, it survives copying.
const CREATED_PREFIX: &str = "# Created ";

/// Returns the path of the file with the certificate and key for `host`, which it writes first if the file is
/// missing or due for renewal.
pub(super) fn ensure(data_dir: &Path, host: &str, now: Timestamp) -> Result<PathBuf, TlsError> {
    let directory = data_dir.join("certificates");
    // Windows forbids the colons of an IPv6 address in a file name.
    let path = directory.join(format!("{}.pem", host.replace(':', "_")));
    let created = match fs::read_to_string(&path) {
        Ok(text) => creation_time(&text),
        Err(err) if err.kind() == io::ErrorKind::NotFound => None,
        Err(err) => return Err(TlsError::Read(path, err)),
    };
    if created.is_none_or(|created| now.duration_since(created) >= RENEWAL_AGE) {
        let text = generate(host, now)?;
        store(&directory, &path, &text).map_err(|err| TlsError::Store(directory, err))?;
    }
    Ok(path)
}

fn creation_time(text: &str) -> Option<Timestamp> {
    text.lines().next()?.strip_prefix(CREATED_PREFIX)?.parse().ok()
}

fn generate(host: &str, now: Timestamp) -> Result<String, rcgen::Error> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, "Millpond");
    // Whoever trusts this certificate must not thereby trust its key for other sites.
    params.is_ca = IsCa::ExplicitNoCa;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let to_date =
        |at: Timestamp| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(at.as_second().unsigned_abs());
    params.not_before = to_date(now - BACKDATING);
    params.not_after = to_date(now + LIFETIME);
    let key = KeyPair::generate()?;
    let (certificate, key) = (params.self_signed(&key)?.pem(), key.serialize_pem());
    Ok(format!("{CREATED_PREFIX}{now}\n{certificate}{key}"))
}

/// Replaces the file atomically. Only its owner can read it.
fn store(directory: &Path, path: &Path, text: &str) -> io::Result<()> {
    create_private_dir(directory)?;
    let mut staged = tempfile::NamedTempFile::new_in(directory)?;
    staged.write_all(text.as_bytes())?;
    staged.as_file().sync_all()?;
    staged.persist(path).map(drop).map_err(|err| err.error)
}
