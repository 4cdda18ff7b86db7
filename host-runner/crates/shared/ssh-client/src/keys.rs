//! Loads identity files (private keys) and user certificates.

use std::path::{Path, PathBuf};

use russh::keys::{Algorithm, Certificate, PrivateKey, PublicKey, decode_secret_key};
use zeroize::Zeroizing;

use super::credentials::Secrets;
use super::{SshError, files, legacy_pem, small_secret};

/// The contents of an identity file, as far as they could be decoded.
#[derive(Debug)]
pub(super) enum KeyMaterial {
    /// A private key that is ready to sign.
    Decrypted(Box<PrivateKey>),
    /// A private key whose passphrase is missing or wrong.
    Encrypted {
        /// The public key, if it is available without the passphrase.
        public: Option<PublicKey>,
        /// Whether a passphrase was supplied.
        wrong_passphrase: bool,
    },
    /// Another program has the private key, such as a password manager's ssh-agent.
    PublicOnly(Box<PublicKey>),
}

impl KeyMaterial {
    pub(super) fn public_key(&self) -> Option<&PublicKey> {
        match self {
            Self::Decrypted(key) => Some(key.public_key()),
            Self::Encrypted { public, .. } => public.as_ref(),
            Self::PublicOnly(public) => Some(public),
        }
    }
}

/// Loads an identity file: a private key in OpenSSH, PEM (PKCS#1, PKCS#8 or SEC1) or `PuTTY` format, or just
/// a public key. Returns `None` if the file does not exist.
///
/// # Errors
/// Returns [`SshError::ReadFile`] or [`SshError::BadKey`].
pub(super) async fn load(path: &Path, secrets: &Secrets) -> Result<Option<KeyMaterial>, SshError> {
    let path = path.to_owned();
    let name = path.display().to_string();
    let passphrase = secrets.get(&name).cloned();
    let contents = secrets.identity(&name).cloned();

    // Key derivation from a passphrase is deliberately slow.
    super::run_blocking(move || {
        let passphrase = passphrase.as_ref().map(|text| text.as_str());
        match contents {
            Some(text) => parse(&path, &text, passphrase).map(Some),
            None => load_blocking(&path, passphrase),
        }
    })
    .await
}

/// Loads user certificates, skipping files that do not contain one.
pub(super) async fn load_certificates(paths: Vec<PathBuf>) -> Result<Vec<Certificate>, SshError> {
    super::run_blocking(move || {
        let texts = paths.iter().filter_map(|path| files::read_key(path).ok()?);
        Ok(texts
            .filter_map(|text| Certificate::from_openssh(text.trim()).ok())
            .collect())
    })
    .await
}

/// Returns the default certificate path for an identity file.
pub(super) fn certificate_path(key: &Path) -> PathBuf {
    with_suffix(key, "-cert.pub")
}

fn load_blocking(path: &Path, passphrase: Option<&str>) -> Result<Option<KeyMaterial>, SshError> {
    let Some(text) = files::read_key(path)?.map(Zeroizing::new) else {
        // The private key may be in ssh-agent, with only the public key on disk.
        return Ok(
            read_public_key(&with_suffix(path, ".pub")).map(|key| KeyMaterial::PublicOnly(Box::new(key)))
        );
    };

    // A path to the `.pub` file refers to the key pair.
    let private = path.with_extension("");
    let is_public = path.extension().is_some_and(|extension| extension == "pub")
        && PublicKey::from_openssh(text.trim()).is_ok();
    if is_public && private.is_file() {
        return load_blocking(&private, passphrase);
    }
    parse(path, &text, passphrase).map(Some)
}

fn parse(path: &Path, text: &str, passphrase: Option<&str>) -> Result<KeyMaterial, SshError> {
    if let Ok(public) = PublicKey::from_openssh(text.trim()) {
        return Ok(KeyMaterial::PublicOnly(Box::new(public)));
    }
    if let Some(public) = find_public_key(path, text).filter(is_security_key) {
        return Ok(KeyMaterial::PublicOnly(Box::new(public)));
    }

    let bad_key = |err| SshError::BadKey {
        path: path.to_owned(),
        err,
    };
    let decode_error = match decode(text, None) {
        Ok(key) => return Ok(KeyMaterial::Decrypted(Box::new(key))),
        Err(err) => err,
    };
    if !is_encrypted(text, &decode_error) {
        return Err(bad_key(decode_error));
    }

    if let Some(passphrase) = passphrase {
        match decode(text, Some(passphrase)) {
            Ok(key) => return Ok(KeyMaterial::Decrypted(Box::new(key))),
            // A different passphrase would not help.
            Err(err @ russh::keys::Error::UnsupportedKeyType { .. }) => return Err(bad_key(err)),
            Err(_) => {}
        }
    }
    Ok(KeyMaterial::Encrypted {
        public: find_public_key(path, text),
        wrong_passphrase: passphrase.is_some(),
    })
}

fn decode(text: &str, passphrase: Option<&str>) -> Result<PrivateKey, russh::keys::Error> {
    if let Some(decoded) = legacy_pem::decode(text, passphrase) {
        return decoded;
    }
    match decode_secret_key(text, passphrase) {
        Err(decode_error) if small_secret::may_be_short_scalar(&decode_error) => {
            small_secret::decode(text, passphrase).map_err(|_| decode_error)
        }
        decoded => decoded,
    }
}

fn is_encrypted(text: &str, decode_error: &russh::keys::Error) -> bool {
    matches!(decode_error, russh::keys::Error::KeyIsEncrypted)
        || text.contains("-----BEGIN ENCRYPTED PRIVATE KEY-----")
        || (text.starts_with("PuTTY-User-Key-File-") && !text.contains("Encryption: none"))
}

/// Returns whether the private key is on a FIDO security key.
pub(super) fn is_security_key(key: &PublicKey) -> bool {
    matches!(
        key.algorithm(),
        Algorithm::SkEd25519 | Algorithm::SkEcdsaSha2NistP256
    )
}

/// Finds a private key's public key without the passphrase: OpenSSH's format stores it unencrypted, and
/// `ssh-keygen` also writes it to a `.pub` file.
fn find_public_key(path: &Path, text: &str) -> Option<PublicKey> {
    match PrivateKey::from_openssh(text) {
        Ok(key) => Some(key.public_key().clone()),
        Err(_) => read_public_key(&with_suffix(path, ".pub")),
    }
}

fn read_public_key(path: &Path) -> Option<PublicKey> {
    let text = files::read_key(path).ok()??;
    PublicKey::from_openssh(text.trim()).ok()
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
