//! The pool's recovery key: an age X25519 key pair whose private key is stored on no host. Source:
//! age-encryption.org/v1.

use std::io::{Read as _, Write as _};
use std::str::FromStr as _;

use age::secrecy::ExposeSecret as _;
use age::x25519::{Identity, Recipient};
use age::{Decryptor, Encryptor};
use api::RecoveryKey;

use super::BackupError;

/// Generates a key pair.
pub fn generate() -> RecoveryKey {
    let identity = Identity::generate();
    RecoveryKey {
        public: identity.to_public().to_string(),
        private: identity.to_string().expose_secret().to_owned(),
    }
}

/// Parses a public key.
pub fn parse_public(text: &str) -> Result<Recipient, BackupError> {
    Recipient::from_str(text.trim())
        .map_err(|reason| BackupError::RecoveryKey(format!("invalid recovery key: {reason}")))
}

/// Returns the public key that belongs to a private one, or `None` if that is invalid.
pub fn public_half(private_key: &str) -> Option<Recipient> {
    Some(Identity::from_str(private_key.trim()).ok()?.to_public())
}

fn decryption_error(error: impl std::fmt::Display) -> BackupError {
    BackupError::RecoveryKey(format!(
        "cannot decrypt the backups with this recovery key: {error}"
    ))
}

/// Encrypts `content` for the holder of the private key.
pub fn encrypt(content: &[u8], key: &Recipient) -> Result<Vec<u8>, BackupError> {
    encrypt_for_all(content, std::slice::from_ref(key))
}

/// Encrypts `content` so that each of the private keys decrypts it.
pub fn encrypt_for_all(content: &[u8], keys: &[Recipient]) -> Result<Vec<u8>, BackupError> {
    let encrypted = || -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        let encryptor = Encryptor::with_recipients(keys.iter().map(|key| key as &dyn age::Recipient))?;
        let mut encrypted = Vec::new();
        let mut writer = encryptor.wrap_output(&mut encrypted)?;
        writer.write_all(content)?;
        writer.finish()?;
        Ok(encrypted)
    };
    encrypted()
        .map_err(|error| BackupError::RecoveryKey(format!("cannot encrypt with this recovery key: {error}")))
}

/// Decrypts data with the private key.
pub fn decrypt(encrypted: &[u8], private_key: &str) -> Result<Vec<u8>, BackupError> {
    let identity = Identity::from_str(private_key.trim()).map_err(decryption_error)?;
    let decryptor = Decryptor::new(encrypted).map_err(decryption_error)?;
    let mut content = Vec::new();
    let mut reader = decryptor
        .decrypt(std::iter::once(&identity as &dyn age::Identity))
        .map_err(decryption_error)?;
    reader.read_to_end(&mut content).map_err(decryption_error)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_matching_private_key_decrypts() {
        let (key, other) = (generate(), generate());
        assert!(key.public.starts_with("age1") && key.private.starts_with("AGE-SECRET-KEY-1"));
        let encrypted = encrypt(b"secret", &parse_public(&key.public).unwrap()).unwrap();
        assert_eq!(
            decrypt(&encrypted, &format!(" {}\n", key.private)).unwrap(),
            b"secret"
        );
        assert!(decrypt(&encrypted, &other.private).is_err());
        assert!(decrypt(&encrypted, "AGE").is_err() && parse_public("age1").is_err());
    }
}
