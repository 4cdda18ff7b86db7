//! Tests for decoding P-256 keys with a short private scalar.

use proptest::prelude::*;
use russh::keys::{PublicKey, decode_secret_key};

use super::*;

// Written by ssh-keygen. The private scalar is the byte sequence 0, 1, 2, …, 31.
const PUBLIC: &str = "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBHpZMYCGDEA3yDwSdJhFyO4UJN0pf63LiV41glXSx9KyqMolWA8mJv5XkGL/G5n/kcJKDaBvsytb4gFIySSfVlA=";
const UNENCRYPTED: &str = "\
-----BEGIN OPENSSH PRIVATE KEY-----
b3BlbnNzaC1rZXktdjEAAAAABG5vbmUAAAAEbm9uZQAAAAAAAAABAAAAaAAAABNlY2RzYS
1zaGEyLW5pc3RwMjU2AAAACG5pc3RwMjU2AAAAQQR6WTGAhgxAN8g8EnSYRcjuFCTdKX+t
y4leNYJV0sfSsqjKJVgPJib+V5Bi/xuZ/5HCSg2gb7MrW+IBSMkkn1ZQAAAAmIx6THCMek
xwAAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBHpZMYCGDEA3yDwS
dJhFyO4UJN0pf63LiV41glXSx9KyqMolWA8mJv5XkGL/G5n/kcJKDaBvsytb4gFIySSfVl
AAAAAfAQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHwAAAAAB
-----END OPENSSH PRIVATE KEY-----
";
/// The same key, encrypted with the passphrase "open sesame".
const ENCRYPTED: &str = "\
-----BEGIN OPENSSH PRIVATE KEY-----
b3BlbnNzaC1rZXktdjEAAAAACmFlczI1Ni1jdHIAAAAGYmNyeXB0AAAAGAAAABAz9hPk/3
nKEQOdeXNwjvR1AAAAEAAAAAEAAABoAAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlz
dHAyNTYAAABBBHpZMYCGDEA3yDwSdJhFyO4UJN0pf63LiV41glXSx9KyqMolWA8mJv5XkG
L/G5n/kcJKDaBvsytb4gFIySSfVlAAAACg9cCT/jtP8WDHc+5GG7wjpPPoa4HIBxuw2TtC
lnVDgD0l4x+LPPzOh0oVAm+1dHA4aMJNYXVcqw0EY7OH4iiQWZtaAt8MgNxivvU3sPSjD5
e2iMms700dbOwLoZsw1Uhq2bASPJKfkD6Dwuq2S3mJ63E6fWWjy5IAVfAgJ30GzHYG4ajB
3+2rm1/O+0f5HB7s6/2W4i3ME7fLm4LHfBnq8Q==
-----END OPENSSH PRIVATE KEY-----
";

fn assert_expected_key(key: &PrivateKey) {
    let public = PublicKey::from_openssh(PUBLIC).expect("valid public key");
    assert_eq!(key.public_key().key_data(), public.key_data());
    let scalar: Vec<u8> = (0..32).collect();
    let keypair = key.key_data().ecdsa().expect("key is ECDSA");
    assert_eq!(keypair.private_key_bytes(), scalar);
}

/// Returns the file's binary contents, without the PEM armour.
fn pem_body(text: &str) -> Vec<u8> {
    use base64::Engine as _;
    let lines: String = text.lines().filter(|line| !line.starts_with('-')).collect();
    base64::prelude::BASE64_STANDARD.decode(lines).expect("base64")
}

fn decode_bytes(bytes: &[u8]) -> Result<PrivateKey, ssh_key::Error> {
    OpenSshKeyFile::decode(&mut &*bytes)?.private_key(None)
}

#[test]
fn library_still_rejects_short_scalar() {
    let error = decode_secret_key(UNENCRYPTED, None).expect_err("library rejects the key");
    assert!(may_be_short_scalar(&error), "{error:?}");
    let error = decode_secret_key(ENCRYPTED, Some("open sesame")).expect_err("library rejects the key");
    assert!(may_be_short_scalar(&error), "{error:?}");
}

#[test]
fn decodes_unencrypted_and_encrypted_keys() {
    assert_expected_key(&decode(UNENCRYPTED, None).expect("key decodes"));
    assert_expected_key(&decode(ENCRYPTED, Some("open sesame")).expect("key decodes"));
}

#[test]
fn rejects_wrong_or_missing_passphrase() {
    for passphrase in [None, Some(""), Some("open barley")] {
        assert!(decode(ENCRYPTED, passphrase).is_err(), "{passphrase:?}");
    }
}

#[test]
fn rejects_truncated_file() {
    let bytes = pem_body(UNENCRYPTED);
    assert_expected_key(&decode_bytes(&bytes).expect("key decodes"));
    for length in 0..bytes.len() {
        assert!(
            decode_bytes(&bytes[..length]).is_err(),
            "{length} bytes of {}",
            bytes.len()
        );
    }
}

#[test]
fn rejects_mismatched_outer_public_key() {
    let mut bytes = pem_body(UNENCRYPTED);
    let point = [0x04, 0x7a, 0x59];
    let outer_offset = bytes
        .windows(point.len())
        .position(|window| window == point)
        .expect("file contains the public point");
    bytes[outer_offset + 1] ^= 1;
    assert_eq!(decode_bytes(&bytes).map(drop), Err(ssh_key::Error::PublicKey));
}

proptest! {
    #[test]
    fn corrupt_byte_never_yields_different_public_key(at in 0..300_usize, change in 1..=u8::MAX) {
        let mut bytes = pem_body(UNENCRYPTED);
        let at = at % bytes.len();
        bytes[at] ^= change;
        if let Ok(key) = decode_bytes(&bytes) {
            let public = PublicKey::from_openssh(PUBLIC).expect("valid public key");
            prop_assert_eq!(key.public_key().key_data(), public.key_data());
        }
    }
}
