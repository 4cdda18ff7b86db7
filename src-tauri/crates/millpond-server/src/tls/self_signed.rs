//! A self-signed certificate, for a LAN without a certificate authority.
//!
//! It is kept across restarts, so that browsers ask about it only once and its fingerprint can be handed out.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use jiff::Timestamp;
use millpond_backend::history::create_private_dir;
use pki::self_signed::{RENEWAL_AGE_S, generate};

use super::TlsError;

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
    if created.is_none_or(|created| now.duration_since(created).as_secs() >= RENEWAL_AGE_S) {
        let text = format!(
            "{CREATED_PREFIX}{now}\n{}",
            generate(vec![host.to_owned()], now.as_second())?
        );
        store(&directory, &path, &text).map_err(|err| TlsError::Store(directory, err))?;
    }
    Ok(path)
}

fn creation_time(text: &str) -> Option<Timestamp> {
    text.lines().next()?.strip_prefix(CREATED_PREFIX)?.parse().ok()
}

/// Replaces the file atomically. Only its owner can read it.
fn store(directory: &Path, path: &Path, text: &str) -> io::Result<()> {
    create_private_dir(directory)?;
    let mut staged = tempfile::NamedTempFile::new_in(directory)?;
    staged.write_all(text.as_bytes())?;
    staged.as_file().sync_all()?;
    staged.persist(path).map(drop).map_err(|err| err.error)
}
