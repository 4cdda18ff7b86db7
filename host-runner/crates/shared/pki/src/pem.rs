//! Reads a TLS certificate chain and its key, and writes them in the order and form that servers need. Performs no I/O.

use ::pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

/// Why a certificate cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    #[error("there is no BEGIN CERTIFICATE block; provide the certificate, its chain and its key as PEM")]
    NoCertificate,
    #[error("the private key is missing; append its BEGIN PRIVATE KEY block")]
    NoKey,
    /// The key needs a passphrase.
    #[error("the private key is encrypted; remove its passphrase with `openssl pkey -in KEY`")]
    EncryptedKey,
    /// The chain is in a PKCS #7 container.
    #[error(
        "the certificates are in PKCS #7 format; convert them with `openssl pkcs7 -print_certs -in FILE`"
    )]
    Pkcs7,
    #[error(
        "a block is incomplete; copy it again, including its BEGIN and END lines with their five hyphens"
    )]
    Incomplete,
    #[error(
        "a block has more or less than Base64 between its BEGIN and END lines; copy it again from its file, without additions such as \\n, > or #"
    )]
    NotBase64,
    /// No certificate contains the key's public key.
    #[error(
        "the private key belongs to none of the certificates; provide the key that the certificate was issued for"
    )]
    KeyMismatch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockKind {
    Certificate,
    Key,
    DhParameters,
}

/// The blocks that a TLS server uses. Others, such as signing requests, are dropped.
pub(crate) const LABELS: [(&str, BlockKind); 7] = [
    ("CERTIFICATE", BlockKind::Certificate),
    ("X509 CERTIFICATE", BlockKind::Certificate),
    ("TRUSTED CERTIFICATE", BlockKind::Certificate),
    ("PRIVATE KEY", BlockKind::Key),
    ("RSA PRIVATE KEY", BlockKind::Key),
    ("EC PRIVATE KEY", BlockKind::Key),
    ("DH PARAMETERS", BlockKind::DhParameters),
];

#[derive(Debug, PartialEq, Eq)]
struct Block {
    label: &'static str,
    kind: BlockKind,
    der: Vec<u8>,
}

/// Returns the key's certificate, the rest of the chain, and the key, in that order.
///
/// # Errors
/// Fails if a part is missing or damaged, or the key matches no certificate.
pub fn normalize(text: &str) -> Result<String, PemError> {
    let blocks = parse(text)?;
    let of_kind = |kind| {
        blocks
            .iter()
            .filter(|block| block.kind == kind)
            .collect::<Vec<_>>()
    };
    let (mut chain, keys) = (of_kind(BlockKind::Certificate), of_kind(BlockKind::Key));
    if chain.is_empty() && text.contains("BEGIN PKCS7") {
        return Err(PemError::Pkcs7);
    } else if chain.is_empty() {
        return Err(PemError::NoCertificate);
    } else if keys.is_empty() && text.contains("BEGIN ENCRYPTED PRIVATE KEY") {
        return Err(PemError::EncryptedKey);
    } else if keys.is_empty() {
        return Err(PemError::NoKey);
    }
    let pair = keys
        .into_iter()
        .find_map(|key| Some((leaf_position(&chain, key)?, key)));
    let (position, key) = pair.ok_or(PemError::KeyMismatch)?;
    // Servers treat the first certificate as the leaf.
    let leaf = chain.remove(position);
    let ordered = [vec![leaf], chain, vec![key], of_kind(BlockKind::DhParameters)].concat();
    Ok(ordered.into_iter().map(encode).collect())
}

/// Returns the certificates in DER form.
///
/// # Errors
/// Fails if there is none, or one is damaged.
pub fn certificates(text: &str) -> Result<Vec<Vec<u8>>, PemError> {
    let blocks = parse(text)?
        .into_iter()
        .filter(|block| block.kind == BlockKind::Certificate);
    Some(blocks.map(|block| block.der).collect::<Vec<_>>())
        .filter(|all| !all.is_empty())
        .ok_or(PemError::NoCertificate)
}

/// Reads the distinct blocks that a TLS server uses.
fn parse(text: &str) -> Result<Vec<Block>, PemError> {
    // On one line, because the library takes what precedes a blank line for headers.
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(PemError::EncryptedKey);
    }

    let found = ::pem::parse_many(&text).map_err(|error| match error {
        ::pem::PemError::InvalidData(_) => PemError::NotBase64,
        _ => PemError::Incomplete,
    })?;

    // The library skips a block with a broken marker, which would silently shorten the chain.
    if text.matches("BEGIN ").count() > found.len() {
        return Err(PemError::Incomplete);
    }

    let mut blocks = Vec::new();
    for found in found {
        let Some(&(label, kind)) = LABELS.iter().find(|(label, _)| *label == found.tag()) else {
            continue;
        };
        let der = found.into_contents();
        if !is_complete_der(&der) {
            return Err(PemError::Incomplete);
        }

        let block = Block { label, kind, der };
        if !blocks.contains(&block) {
            blocks.push(block);
        }
    }
    Ok(blocks)
}

/// Returns whether the bytes are a DER sequence of at least its declared length. This detects missing lines.
fn is_complete_der(der: &[u8]) -> bool {
    match der {
        [0x30, 0x82, high, low, content @ ..] => {
            content.len() >= usize::from(u16::from_be_bytes([*high, *low]))
        }
        [0x30, 0x81, length, content @ ..] | [0x30, length @ 0..=0x7f, content @ ..] => {
            content.len() >= usize::from(*length)
        }
        _ => false,
    }
}

/// Finds the certificate that contains the key's public key. For a key type that rustls cannot read,
/// assumes the first and leaves the check to the server.
fn leaf_position(chain: &[&Block], key: &Block) -> Option<usize> {
    let key = PrivateKeyDer::try_from(key.der.clone()).ok();
    let key = key.and_then(|key| crate::crypto_provider().key_provider.load_private_key(key).ok());
    let Some(public_key) = key.as_ref().and_then(|key| key.public_key()) else {
        return Some(0);
    };
    let public_key: &[u8] = public_key.as_ref();
    (chain.iter()).position(|certificate| {
        certificate
            .der
            .windows(public_key.len())
            .any(|bytes| bytes == public_key)
    })
}

/// Returns whether the text has a private key that rustls can sign with.
pub fn has_supported_key(text: &str) -> bool {
    PrivateKeyDer::from_pem_slice(text.as_bytes()).is_ok_and(|key| {
        crate::crypto_provider()
            .key_provider
            .load_private_key(key)
            .is_ok()
    })
}

/// Returns whether rustls can serve the result of [`normalize`]. It refuses X.509 version 1, among others.
pub fn is_servable(text: &str) -> bool {
    let chain = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let (Ok(chain), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(text.as_bytes())) else {
        return false;
    };
    CertifiedKey::from_der(chain, key, &crate::crypto_provider()).is_ok()
}

/// Returns whether the first certificate is valid for a DNS name. Like browsers, it ignores the common name.
pub fn covers(text: &str, domain: &str) -> bool {
    let (Ok(leaf), Ok(name)) = (
        CertificateDer::from_pem_slice(text.as_bytes()),
        ServerName::try_from(domain),
    ) else {
        return false;
    };
    ParsedCertificate::try_from(&leaf)
        .is_ok_and(|leaf| rustls::client::verify_server_name(&leaf, &name).is_ok())
}

fn encode(Block { label, der, .. }: &Block) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    ::pem::encode_config(&Pem::new(label, der.as_slice()), config)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Generates a self-signed certificate and its key.
    pub fn self_signed_pair() -> (String, String) {
        let pair = rcgen::generate_simple_self_signed(["shop.example".to_owned()]).unwrap();
        (pair.cert.pem(), pair.signing_key.serialize_pem())
    }

    /// Returns `clean` as mail, JSON and editors alter it beyond its whitespace.
    pub fn altered_forms(clean: &str) -> [(&'static str, String); 5] {
        let (old, old_key) = self_signed_pair();
        let commented_out = format!("# {}\n", format!("{old}{old_key}").replace('\n', "\n# "));
        let json = serde_json::to_string(clean).unwrap().replace('/', "\\/");
        [
            ("JSON string", json),
            ("quoted mail", clean.replace('\n', "\n> ")),
            (
                "web page",
                clean.replace(' ', "\u{a0}").replace('\n', "\u{200b}\n"),
            ),
            ("commented-out predecessor", format!("{commented_out}{clean}")),
            ("word processor", clean.replace("-----", "\u{2014}\u{2013}")),
        ]
    }

    #[test]
    fn altered_forms_are_rejected_with_their_cause() {
        let (leaf, key) = self_signed_pair();

        for (form, text) in altered_forms(&format!("{leaf}{key}")) {
            let cause = match form {
                "word processor" => PemError::Incomplete,
                _ => PemError::NotBase64,
            };
            assert_eq!(normalize(&text), Err(cause), "{form}");
        }
    }

    #[test]
    fn pasted_forms_normalize_to_the_same_pem() {
        let ((leaf, key), (issuer, other_key), (_, old_key)) =
            (self_signed_pair(), self_signed_pair(), self_signed_pair());
        let clean = format!("{leaf}{issuer}{key}");
        let request = other_key.replace("PRIVATE KEY", "CERTIFICATE REQUEST");
        for (form, text) in [
            ("clean", clean.clone()),
            (
                "CRLF with BOM",
                format!("\u{feff}{}", clean.replace('\n', "\r\n")),
            ),
            ("CR", clean.replace('\n', "\r")),
            ("blank lines", clean.replace('\n', "\n\n")),
            ("indented", clean.replace('\n', " \n\t  ")),
            ("one line", clean.replace('\n', " ")),
            ("no line breaks", clean.replace('\n', "")),
            ("no-break spaces", clean.replace(' ', "\u{a0}")),
            ("key first", format!("{key}{leaf}{issuer}")),
            ("issuer first", format!("{issuer}{leaf}{key}")),
            ("certificate and full chain", format!("{leaf}{clean}")),
            ("stray key", format!("{old_key}{clean}")),
            ("signing request", format!("{request}{clean}")),
            (
                "PKCS #12 export",
                clean.replace("-----BEGIN", "Bag Attributes\n  name: my-shop\n-----BEGIN"),
            ),
        ] {
            assert_eq!(normalize(&text).as_ref(), Ok(&clean), "{form}");
        }
    }

    #[test]
    fn unusable_input_is_rejected_with_its_cause() {
        let ((leaf, key), (_, other_key)) = (self_signed_pair(), self_signed_pair());
        let without_line = |index| {
            let mut lines: Vec<&str> = leaf.lines().collect();
            lines.remove(index);
            format!("{}\n{key}", lines.join("\n"))
        };
        let traditional =
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n";
        for (text, error) in [
            (String::new(), PemError::NoCertificate),
            (key.clone(), PemError::NoCertificate),
            (leaf.clone(), PemError::NoKey),
            (leaf.replace("CERTIFICATE", "PKCS7") + &key, PemError::Pkcs7),
            (
                leaf.clone() + &key.replace("PRIVATE", "ENCRYPTED PRIVATE"),
                PemError::EncryptedKey,
            ),
            (leaf.clone() + traditional, PemError::EncryptedKey),
            (leaf.clone() + &other_key, PemError::KeyMismatch),
            (without_line(3), PemError::Incomplete),
            (without_line(leaf.lines().count() - 1), PemError::Incomplete),
            (format!("{leaf}{key}{}", &leaf[..100]), PemError::Incomplete),
        ] {
            assert_eq!(normalize(&text), Err(error), "{text}");
        }
    }

    #[test]
    fn only_version_3_is_servable() {
        let (certificate, key) = self_signed_pair();
        assert!(is_servable(&format!("{certificate}{key}")));

        let mut der = certificates(&certificate).unwrap().remove(0);
        let version = der
            .windows(5)
            .position(|bytes| bytes == [0xa0, 3, 2, 1, 2])
            .unwrap();
        der[version + 4] = 0;
        let older = encode(&Block {
            label: "CERTIFICATE",
            kind: BlockKind::Certificate,
            der,
        });
        assert!(!is_servable(&normalize(&format!("{older}{key}")).unwrap()));
    }
}
