//! Decrypts private keys in OpenSSL's legacy (pre-PKCS#8) PEM format with a `DEK-Info` header, for any key
//! type and the AES and DES ciphers in CBC mode.
//!
//! Source: RFC 1421 section 4.6. The encryption key is derived as in OpenSSL's `EVP_BytesToKey`, with MD5 and
//! one iteration.

use aes::{Aes128, Aes192, Aes256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use des::{Des, TdesEde3};
use md5::{Digest as _, Md5};
use russh::keys::{Error, PrivateKey, decode_secret_key};
use zeroize::Zeroizing;

/// Decodes a legacy encrypted key. Returns `None` if the text is in another format.
pub(super) fn decode(text: &str, passphrase: Option<&str>) -> Option<Result<PrivateKey, Error>> {
    let mut lines = text
        .lines()
        .map(str::trim)
        .skip_while(|line| !line.starts_with("-----BEGIN "));
    let header = lines.next()?;
    let body: Vec<&str> = lines.take_while(|line| !line.starts_with("-----END ")).collect();
    let dek_info = body.iter().find_map(|line| line.strip_prefix("DEK-Info:"))?;
    let Some(passphrase) = passphrase else {
        return Some(Err(Error::KeyIsEncrypted));
    };
    let ciphertext: String = body.iter().filter(|line| !line.contains(':')).copied().collect();
    Some(
        decrypt_body(dek_info.trim(), &ciphertext, passphrase).and_then(|plaintext| {
            let encoded = Zeroizing::new(STANDARD.encode(&*plaintext));
            let plaintext = format!("{header}\n{}\n{}\n", *encoded, header.replace("BEGIN", "END"));
            decode_secret_key(&Zeroizing::new(plaintext), None)
        }),
    )
}

fn decrypt_body(dek_info: &str, ciphertext: &str, passphrase: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    let (cipher, iv) = dek_info.split_once(',').ok_or(Error::CouldNotReadKey)?;
    let iv = decode_hex(iv).ok_or(Error::CouldNotReadKey)?;
    let ciphertext = STANDARD.decode(ciphertext).map_err(|_| Error::CouldNotReadKey)?;
    match cipher {
        "AES-128-CBC" => decrypt::<Aes128>(16, &iv, ciphertext, passphrase),
        "AES-192-CBC" => decrypt::<Aes192>(24, &iv, ciphertext, passphrase),
        "AES-256-CBC" => decrypt::<Aes256>(32, &iv, ciphertext, passphrase),
        "DES-EDE3-CBC" => decrypt::<TdesEde3>(24, &iv, ciphertext, passphrase),
        "DES-CBC" => decrypt::<Des>(8, &iv, ciphertext, passphrase),
        other => Err(Error::UnsupportedKeyType {
            key_type_string: format!("encrypted with {other}"),
            key_type_raw: Vec::new(),
        }),
    }
}

fn decrypt<C: BlockCipherDecrypt + KeyInit>(
    key_bytes: usize,
    iv: &[u8],
    mut buffer: Vec<u8>,
    passphrase: &str,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let salt = iv.get(..8).ok_or(Error::CouldNotReadKey)?;
    let key = derive_key(passphrase, salt, key_bytes);
    let cipher = cbc::Decryptor::<C>::new_from_slices(&key, iv).map_err(|_| Error::CouldNotReadKey)?;
    let length = cipher
        .decrypt_padded::<Pkcs7>(&mut buffer)
        .map_err(|_| Error::CouldNotReadKey)?
        .len();
    buffer.truncate(length);
    Ok(Zeroizing::new(buffer))
}

fn derive_key(passphrase: &str, salt: &[u8], bytes: usize) -> Zeroizing<Vec<u8>> {
    let mut key = Zeroizing::new(Vec::new());
    let mut previous_digest = Vec::new();
    while key.len() < bytes {
        let digest = Md5::new()
            .chain_update(&previous_digest)
            .chain_update(passphrase)
            .chain_update(salt);
        previous_digest = digest.finalize().to_vec();
        key.extend_from_slice(&previous_digest);
    }
    key.truncate(bytes);
    key
}

fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = text
        .trim()
        .chars()
        .map(|c| c.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
        .collect::<Option<_>>()?;
    let (pairs, []) = digits.as_chunks::<2>() else {
        return None;
    };
    Some(pairs.iter().map(|[high, low]| high << 4 | low).collect())
}
