//! Reads and appends to `known_hosts` files, and checks host keys against them.
//!
//! Source: `sshd(8)`, "`SSH_KNOWN_HOSTS` FILE FORMAT". Supports plain, hashed (HMAC-SHA1) and wildcard host
//! names, `[host]:port`, and the markers `@cert-authority` and `@revoked`.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::ssh_key::public::KeyData;
use russh::keys::{Algorithm, Certificate, HashAlg, PublicKey, PublicKeyOrCertificate};
use sha1::Sha1;

use super::{SshError, files, pattern};

/// The port implied by a host name without one.
const DEFAULT_PORT: u16 = 22;

/// The `known_hosts` entries for one host, in file order.
#[derive(Debug, Clone, Default)]
pub(super) struct KnownHosts {
    host: String,
    port: u16,
    /// Entries that match both the host and the port.
    exact: Vec<KnownHostEntry>,
    /// Entries for the bare host name. As in OpenSSH, their keys are valid on any port that has no keys of
    /// its own.
    without_port: Vec<KnownHostEntry>,
}

#[derive(Debug, Clone)]
struct KnownHostEntry {
    location: EntryLocation,
    marker: Option<Marker>,
    key: KeyData,
}

/// File and line of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EntryLocation {
    pub file: PathBuf,
    /// Starts at 1.
    pub line: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Marker {
    CertAuthority,
    Revoked,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum HostNames {
    /// Comma-separated patterns.
    Patterns(String),
    /// A single hashed name: its HMAC-SHA1, keyed with the salt.
    Hashed { salt: Vec<u8>, digest: Vec<u8> },
}

/// Result of checking a presented host key against `known_hosts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HostKeyStatus {
    /// The key is listed, or certified by a trusted certificate authority.
    Known,
    /// No entry applies to the host.
    Unknown,
    /// The entry at this location has a different key for the host.
    Changed(EntryLocation),
    /// The entry at this location revokes the key.
    Revoked(EntryLocation),
}

impl KnownHosts {
    /// Loads the entries for a host. As in OpenSSH, missing files and malformed lines are ignored.
    pub(super) fn load(paths: &[PathBuf], host: &str, port: u16) -> Result<Self, SshError> {
        let name = entry_name(host, port);
        let bare_name = entry_name(host, DEFAULT_PORT);
        let mut known = Self {
            host: host.to_owned(),
            port,
            ..Self::default()
        };
        for path in paths {
            files::for_each_line(path, |line, text| {
                let Some(parsed) = parse_line(text) else { return };
                let is_exact = parsed.names.matches(&name);
                if !is_exact && (port == DEFAULT_PORT || !parsed.names.matches(&bare_name)) {
                    return;
                }
                // Decode the key last: it costs more than comparing names, and few lines match the host.
                let Some(key) = parsed.decode_key() else { return };
                let entries = if is_exact {
                    &mut known.exact
                } else {
                    &mut known.without_port
                };
                entries.push(KnownHostEntry {
                    location: EntryLocation {
                        file: path.clone(),
                        line,
                    },
                    marker: parsed.marker,
                    key,
                });
            })?;
        }
        Ok(known)
    }

    /// Checks a presented host key; `now` is in seconds since the Unix epoch.
    ///
    /// If the host has only keys of other types on record, the key counts as changed: the caller proposed
    /// those types first, so a server that still had one of those keys would have presented it.
    pub(super) fn check(&self, presented: &PublicKeyOrCertificate, now: u64) -> HostKeyStatus {
        let key = presented.public_key();
        let key = key.key_data();
        let authority = presented.certificate().map(Certificate::signature_key);
        let all = || self.exact.iter().chain(&self.without_port);
        let revoked = |entry: &&KnownHostEntry| {
            entry.marker == Some(Marker::Revoked) && (entry.key == *key || Some(&entry.key) == authority)
        };
        if let Some(entry) = all().find(revoked) {
            return HostKeyStatus::Revoked(entry.location.clone());
        }
        if let Some(certificate) = presented.certificate()
            && all()
                .filter(|entry| entry.marker == Some(Marker::CertAuthority))
                .any(|entry| is_valid_host_certificate(&entry.key, certificate, &self.host, now))
        {
            return HostKeyStatus::Known;
        }
        let mut mismatch = None;
        for entry in self.exact.iter().filter(|entry| entry.marker.is_none()) {
            if entry.key == *key {
                return HostKeyStatus::Known;
            }
            // Prefer to report an entry of the same key type, since that is the one the user should inspect.
            let same_type = entry.key.algorithm() == key.algorithm();
            match mismatch {
                None => mismatch = Some((entry, same_type)),
                Some((_, false)) if same_type => mismatch = Some((entry, true)),
                Some(_) => {}
            }
        }
        if let Some((entry, _)) = mismatch {
            return HostKeyStatus::Changed(entry.location.clone());
        }
        let is_same_key = |entry: &KnownHostEntry| entry.marker.is_none() && entry.key == *key;
        if self.without_port.iter().any(is_same_key) {
            return HostKeyStatus::Known;
        }
        HostKeyStatus::Unknown
    }

    /// Returns the host key algorithms on record for the host. An RSA key yields both SHA-2 variants.
    pub(super) fn algorithms(&self) -> Vec<Algorithm> {
        let keys = |entries: &[KnownHostEntry]| -> Vec<Algorithm> {
            let keys = entries.iter().filter(|entry| entry.marker.is_none());
            keys.flat_map(|entry| signature_algorithms(&entry.key)).collect()
        };
        let exact = keys(&self.exact);
        let types = if exact.is_empty() {
            keys(&self.without_port)
        } else {
            exact
        };
        let mut unique = Vec::new();
        for algorithm in types {
            if !unique.contains(&algorithm) {
                unique.push(algorithm);
            }
        }
        unique
    }

    /// Returns whether a `@cert-authority` entry applies to the host.
    pub(super) fn has_cert_authority(&self) -> bool {
        let mut all = self.exact.iter().chain(&self.without_port);
        all.any(|entry| entry.marker == Some(Marker::CertAuthority))
    }

    /// Appends the host's key to a file, creating the file (mode 0600) and its directory (mode 0700) if
    /// necessary.
    pub(super) fn append(&self, path: &Path, key: &PublicKey) -> io::Result<()> {
        append(path, &self.host, self.port, key)
    }
}

impl HostNames {
    fn matches(&self, name: &str) -> bool {
        match self {
            Self::Patterns(list) => pattern::matches_list(list.split(','), name),
            Self::Hashed { salt, digest } => Hmac::<Sha1>::new_from_slice(salt)
                .is_ok_and(|mac| mac.chain_update(name).verify_slice(digest).is_ok()),
        }
    }
}

/// Formats a name for `known_hosts`: `host`, or `[host]:port` for a port other than 22.
fn entry_name(host: &str, port: u16) -> String {
    let host = host.to_ascii_lowercase();
    if port == DEFAULT_PORT {
        host
    } else {
        format!("[{host}]:{port}")
    }
}

/// Appends an entry with a single write in append mode, so that concurrent writers cannot interleave their
/// lines.
fn append(path: &Path, host: &str, port: u16, key: &PublicKey) -> io::Result<()> {
    let text = key.to_openssh().map_err(io::Error::other)?;
    let key: Vec<&str> = text.split(' ').take(2).collect();
    if let Some(dir) = path.parent().filter(|dir| !dir.exists()) {
        let mut builder = std::fs::DirBuilder::new();
        builder.recursive(true);
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(dir)?;
    }
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    let separator = if ends_with_newline(&mut file)? { "" } else { "\n" };
    let line = format!("{separator}{} {}\n", entry_name(host, port), key.join(" "));
    file.write_all(line.as_bytes())
}

fn ends_with_newline(file: &mut std::fs::File) -> io::Result<bool> {
    if file.metadata()?.len() == 0 {
        return Ok(true);
    }
    file.seek(SeekFrom::End(-1))?;
    let mut last = [0];
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

/// Returns `SHA256:` followed by the digest in unpadded Base64, as printed by `ssh-keygen -lf`.
pub(super) fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// Returns whether a host certificate is signed by `authority` and valid for `host` at time `now`. Source:
/// OpenSSH's PROTOCOL.certkeys.
fn is_valid_host_certificate(authority: &KeyData, certificate: &Certificate, host: &str, now: u64) -> bool {
    let principals: BTreeSet<&str> = certificate
        .valid_principals()
        .iter()
        .map(String::as_str)
        .collect();
    certificate.cert_type() == CertType::Host
        && certificate.critical_options().is_empty()
        && principals
            .iter()
            .any(|principal| pattern::matches(principal, host))
        && certificate
            .validate_at(now, [&authority.fingerprint(HashAlg::Sha256)])
            .is_ok()
}

fn signature_algorithms(key: &KeyData) -> Vec<Algorithm> {
    match key.algorithm() {
        Algorithm::Rsa { .. } => vec![
            Algorithm::Rsa {
                hash: Some(HashAlg::Sha512),
            },
            Algorithm::Rsa {
                hash: Some(HashAlg::Sha256),
            },
        ],
        other => vec![other],
    }
}

/// A parsed line whose key has not been decoded yet.
struct RawEntry<'a> {
    marker: Option<Marker>,
    names: HostNames,
    key: (&'a str, &'a str),
}

impl RawEntry<'_> {
    fn decode_key(&self) -> Option<KeyData> {
        let key = PublicKey::from_openssh(&format!("{} {}", self.key.0, self.key.1)).ok()?;
        Some(key.key_data().clone())
    }
}

fn parse_line(line: &str) -> Option<RawEntry<'_>> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return None;
    }
    let mut words = line.split_ascii_whitespace();
    let mut first = words.next()?;
    let marker = match first {
        "@cert-authority" => Some(Marker::CertAuthority),
        "@revoked" => Some(Marker::Revoked),
        // An unknown marker might revoke trust, so its line must not grant any.
        _ if first.starts_with('@') => return None,
        _ => None,
    };
    if marker.is_some() {
        first = words.next()?;
    }
    Some(RawEntry {
        marker,
        names: parse_names(first)?,
        key: (words.next()?, words.next()?),
    })
}

fn parse_names(field: &str) -> Option<HostNames> {
    let Some(hashed) = field.strip_prefix("|1|") else {
        return Some(HostNames::Patterns(field.to_owned()));
    };
    let (salt, digest) = hashed.split_once('|')?;
    Some(HostNames::Hashed {
        salt: STANDARD.decode(salt).ok()?,
        digest: STANDARD.decode(digest).ok()?,
    })
}

#[cfg(test)]
#[path = "known_hosts_tests.rs"]
mod tests;
