//! Fallback decoder for OpenSSH-format ECDSA P-256 keys whose private scalar has leading zero bytes.
//!
//! `ssh-keygen` encodes the scalar as an `mpint` (RFC 4251 section 5), which omits leading zeros, so about
//! one key in 256 has 31 bytes or fewer. The `ssh-key` crate requires at least 32 bytes and rejects such a
//! key as malformed. Larger curves are unaffected, because the crate accepts scalars as short as 32 bytes for
//! them too. The file format is specified in OpenSSH's `PROTOCOL.key`.

use russh::keys::ssh_encoding::pem::{DecodePem as _, PemLabel};
use russh::keys::ssh_encoding::{self, Decode, Reader};
use russh::keys::ssh_key::private::{EcdsaKeypair, EcdsaPrivateKey};
use russh::keys::ssh_key::public::{EcdsaPublicKey, KeyData};
use russh::keys::ssh_key::{self, Algorithm, Cipher, EcdsaCurve, Kdf};
use russh::keys::{Error, PrivateKey};
use zeroize::Zeroizing;

const MAGIC: [u8; 15] = *b"openssh-key-v1\0";

/// The padding sequence, up to the largest cipher block size.
const PADDING: [u8; 16] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16];

/// Length of a P-256 scalar, including leading zeros.
const SCALAR_BYTES: usize = 32;

/// Returns whether a decoding error could have been caused by a short scalar.
pub(super) fn may_be_short_scalar(error: &Error) -> bool {
    matches!(
        error,
        Error::SshKey(ssh_key::Error::Encoding(ssh_encoding::Error::Length))
    )
}

/// Decodes a private key. The passphrase is ignored unless the file is encrypted.
///
/// # Errors
/// Fails if the file is malformed or contains another type of key, or if the passphrase is missing or wrong.
pub(super) fn decode(text: &str, passphrase: Option<&str>) -> Result<PrivateKey, ssh_key::Error> {
    OpenSshKeyFile::decode_pem(text.trim())?.private_key(passphrase)
}

/// The key file container: `PROTOCOL.key` section 1.
struct OpenSshKeyFile {
    cipher: Cipher,
    kdf: Kdf,
    public: KeyData,
    /// The private key list (section 3), encrypted unless the cipher is `none`.
    private: Zeroizing<Vec<u8>>,
    tag: Option<ssh_key::cipher::Tag>,
}

impl PemLabel for OpenSshKeyFile {
    const PEM_LABEL: &'static str = "OPENSSH PRIVATE KEY";
}

impl Decode for OpenSshKeyFile {
    type Error = ssh_key::Error;

    fn decode(reader: &mut impl Reader) -> Result<Self, ssh_key::Error> {
        let mut magic = [0; MAGIC.len()];
        reader.read(&mut magic)?;
        if magic != MAGIC {
            return Err(ssh_key::Error::FormatEncoding);
        }
        let cipher = Cipher::decode(reader)?;
        let kdf = Kdf::decode(reader)?;
        if u32::decode(reader)? != 1 {
            return Err(ssh_key::Error::FormatEncoding);
        }
        let public = reader.read_prefixed(KeyData::decode)?;
        let private = Zeroizing::new(Vec::decode(reader)?);
        let tag = if cipher.has_tag() {
            let mut tag = ssh_key::cipher::Tag::default();
            reader.read(&mut tag)?;
            Some(tag)
        } else {
            None
        };
        Ok(Self {
            cipher,
            kdf,
            public,
            private,
            tag,
        })
    }
}

impl OpenSshKeyFile {
    fn private_key(&self, passphrase: Option<&str>) -> Result<PrivateKey, ssh_key::Error> {
        let plaintext = self.decrypt(passphrase)?;
        let mut rest = plaintext.as_slice();
        let entry = PrivateKeyEntry::decode(&mut rest)?;
        if !PADDING.starts_with(rest) {
            return Err(ssh_key::Error::FormatEncoding);
        }
        let key = PrivateKey::new(entry.keypair.into(), entry.comment)?;
        if key.public_key().key_data() != &self.public {
            return Err(ssh_key::Error::PublicKey);
        }
        Ok(key)
    }

    fn decrypt(&self, passphrase: Option<&str>) -> Result<Zeroizing<Vec<u8>>, ssh_key::Error> {
        let mut private = self.private.clone();
        if self.cipher.is_some() {
            let passphrase = passphrase.ok_or(ssh_key::Error::Encrypted)?;
            let (key, iv) = self.kdf.derive_key_and_iv(self.cipher, passphrase)?;
            self.cipher.decrypt(&key, &iv, &mut private, self.tag)?;
        }
        Ok(private)
    }
}

/// One entry of the private key list: `PROTOCOL.key` section 3, without the padding.
struct PrivateKeyEntry {
    keypair: EcdsaKeypair,
    comment: String,
}

impl Decode for PrivateKeyEntry {
    type Error = ssh_key::Error;

    fn decode(reader: &mut impl Reader) -> Result<Self, ssh_key::Error> {
        // The two check integers differ if the passphrase is wrong.
        if u32::decode(reader)? != u32::decode(reader)? {
            return Err(ssh_key::Error::Crypto);
        }
        let algorithm = Algorithm::decode(reader)?;
        let curve = EcdsaCurve::NistP256;
        if algorithm != (Algorithm::Ecdsa { curve }) {
            return Err(ssh_key::Error::AlgorithmUnknown);
        }
        let EcdsaPublicKey::NistP256(public) = EcdsaPublicKey::decode(reader)? else {
            return Err(ssh_key::Error::AlgorithmUnknown);
        };
        let private = EcdsaPrivateKey::from(*read_scalar(reader)?);
        let keypair = EcdsaKeypair::NistP256 { public, private };
        let comment = String::decode(reader)?;
        Ok(Self { keypair, comment })
    }
}

/// Reads an `mpint` and restores its leading zeros.
fn read_scalar(reader: &mut impl Reader) -> Result<Zeroizing<[u8; SCALAR_BYTES]>, ssh_key::Error> {
    reader.read_prefixed(|reader| {
        let missing = SCALAR_BYTES
            .checked_sub(reader.remaining_len())
            .ok_or(ssh_encoding::Error::Length)?;
        let mut scalar = Zeroizing::new([0; SCALAR_BYTES]);
        reader.read(&mut scalar[missing..])?;
        Ok(scalar)
    })
}

#[cfg(test)]
#[path = "small_secret_tests.rs"]
mod tests;
