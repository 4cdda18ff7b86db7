//! The manifest (`.mf`) of an OVF package: one digest per file.

use crate::error::FormatError;
use crate::location::last_component;
use crate::text;

/// The digest of one file of a package.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileDigest {
    /// File name, without folders.
    pub name: String,
    /// Hash function.
    pub algorithm: DigestAlgorithm,
    /// The digest in lower-case hex.
    pub hex: String,
}

/// Hash function of a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DigestAlgorithm {
    /// SHA-1.
    Sha1,
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

/// Reads a manifest.
pub fn read_manifest(bytes: &[u8]) -> Result<Vec<FileDigest>, FormatError> {
    let text = text::decode(bytes)?;
    let lines = text
        .lines()
        .map(str::trim)
        .enumerate()
        .filter(|(_, line)| !line.is_empty());
    lines
        .map(|(index, line)| {
            parse_line(line).ok_or(FormatError::Syntax {
                line: index + 1,
                expected: "SHA256(file name)= digest",
            })
        })
        .collect()
}

fn parse_line(line: &str) -> Option<FileDigest> {
    let (algorithm, rest) = line.split_once('(')?;
    let (name, rest) = rest.rsplit_once(')')?;
    let name = last_component(name)?;
    let hex = rest.trim_start().strip_prefix('=')?.trim_start();
    // OpenSSL 3 writes SHA2-256.
    let (algorithm, digits) = match algorithm.trim_end().to_ascii_uppercase().as_str() {
        "SHA1" => (DigestAlgorithm::Sha1, 40),
        "SHA256" | "SHA2-256" => (DigestAlgorithm::Sha256, 64),
        "SHA512" | "SHA2-512" => (DigestAlgorithm::Sha512, 128),
        _ => return None,
    };
    let is_valid = hex.len() == digits && hex.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_valid.then(|| FileDigest {
        name: name.to_owned(),
        algorithm,
        hex: hex.to_ascii_lowercase(),
    })
}
