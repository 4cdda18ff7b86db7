//! Validates SSH public keys the way sshd parses a line of `authorized_keys`.
//!
//! Sources: sshd(8), "Authorized keys file format"; RFC 4253, 5656 and 8709; OpenSSH's `PROTOCOL.u2f` and
//! `PROTOCOL.certkeys`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const CERTIFICATE_SUFFIX: &str = "-cert-v01@openssh.com";
const RSA_BITS: std::ops::RangeInclusive<usize> = 1024..=16_384;

/// Options without a value; all but the first two also exist with `no-` in front.
const FLAGS: [&str; 9] = [
    "restrict",
    "cert-authority",
    "agent-forwarding",
    "port-forwarding",
    "pty",
    "user-rc",
    "x11-forwarding",
    "touch-required",
    "verify-required",
];
const OPTIONS_WITH_VALUE: [&str; 8] = [
    "command",
    "environment",
    "expiry-time",
    "from",
    "permitlisten",
    "permitopen",
    "principals",
    "tunnel",
];

/// Why sshd would not accept a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SshKeyError {
    NotAKey,
    PrivateKey,
    UnsupportedFormat,
    Malformed,
    UnsupportedRsaSize,
    InvalidOptions,
}

impl SshKeyError {
    /// Returns the explanation and remedy, worded to follow the name of the field.
    pub(super) fn rule(self) -> &'static str {
        match self {
            Self::NotAKey => {
                "must be a public key, one line as in authorized_keys, such as `ssh-ed25519 AAAA… ada`"
            }
            Self::PrivateKey => "is a private key, which must stay secret; use the file that ends in .pub",
            Self::UnsupportedFormat => "is not in OpenSSH's format; convert it with `ssh-keygen -i -f FILE`",
            Self::Malformed => "is incomplete or altered; copy the whole line from the .pub file again",
            Self::UnsupportedRsaSize => {
                "is an RSA key outside the range of 1,024 to 16,384 bits, which OpenSSH rejects; create a new key"
            }
            Self::InvalidOptions => "has text before the key type that is not a valid authorized_keys option",
        }
    }
}

/// Splits pasted text into its key lines, without blank lines, comments and surrounding white space.
pub(super) fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

pub(super) fn check(line: &str) -> Result<(), SshKeyError> {
    if line.starts_with("PuTTY-User-Key-File") || (line.starts_with("----") && line.contains("PRIVATE KEY")) {
        return Err(SshKeyError::PrivateKey);
    }
    if line.starts_with("----") {
        return Err(SshKeyError::UnsupportedFormat);
    }
    if let Some(result) = check_key(line) {
        return result;
    }
    let (options, key) = split_options(line).ok_or(SshKeyError::NotAKey)?;
    check_key(key).ok_or(SshKeyError::NotAKey)??;
    if !options.into_iter().all(is_option) {
        return Err(SshKeyError::InvalidOptions);
    }
    Ok(())
}

/// Splits a line into its comma-separated options and the rest. Commas and blanks inside quotes are literal.
fn split_options(line: &str) -> Option<(Vec<&str>, &str)> {
    let (mut options, mut start, mut is_quoted, mut previous) = (Vec::new(), 0, false, ' ');
    for (at, character) in line.char_indices() {
        match character {
            '"' if previous != '\\' => is_quoted = !is_quoted,
            ',' | ' ' | '\t' if !is_quoted => {
                options.push(line.get(start..at)?);
                start = at + 1;
                if character != ',' {
                    return Some((options, line.get(start..)?));
                }
            }
            _ => {}
        }
        previous = character;
    }
    None
}

fn is_option(option: &str) -> bool {
    let option = option.to_ascii_lowercase();
    match (option.split_once('='), option.strip_prefix("no-")) {
        (Some((name, value)), _) => {
            OPTIONS_WITH_VALUE.contains(&name) && value.starts_with('"') && value.ends_with('"')
        }
        (None, Some(flag)) => FLAGS.iter().skip(2).any(|known| *known == flag),
        (None, None) => FLAGS.contains(&option.as_str()),
    }
}

#[derive(Debug, Clone, Copy)]
enum Algorithm {
    Rsa,
    Dsa,
    Ed25519,
    Ecdsa { curve: &'static str },
}

/// Validates a key without options. Returns `None` if the text does not start with a key type.
fn check_key(text: &str) -> Option<Result<(), SshKeyError>> {
    let mut words = text.split([' ', '\t']).filter(|word| !word.is_empty());
    let key_type = words.next()?;
    let plain_type = key_type.strip_suffix(CERTIFICATE_SUFFIX).or_else(|| {
        if key_type.starts_with("sk-") {
            key_type.strip_suffix("@openssh.com")
        } else {
            Some(key_type)
        }
    })?;
    let algorithm = match plain_type {
        "ssh-rsa" => Algorithm::Rsa,
        "ssh-dss" => Algorithm::Dsa,
        "ssh-ed25519" | "sk-ssh-ed25519" => Algorithm::Ed25519,
        "ecdsa-sha2-nistp256" | "sk-ecdsa-sha2-nistp256" => Algorithm::Ecdsa { curve: "nistp256" },
        "ecdsa-sha2-nistp384" => Algorithm::Ecdsa { curve: "nistp384" },
        "ecdsa-sha2-nistp521" => Algorithm::Ecdsa { curve: "nistp521" },
        _ => return None,
    };
    let blob = STANDARD.decode(words.next().unwrap_or_default());
    Some(
        blob.map_err(|_| SshKeyError::Malformed)
            .and_then(|blob| check_blob(Blob(&blob), key_type, algorithm)),
    )
}

fn check_blob(mut blob: Blob<'_>, key_type: &str, algorithm: Algorithm) -> Result<(), SshKeyError> {
    let require = |condition: bool| {
        if condition {
            Ok(())
        } else {
            Err(SshKeyError::Malformed)
        }
    };
    require(blob.string()? == key_type.as_bytes())?;
    let is_certificate = key_type.ends_with(CERTIFICATE_SUFFIX);
    if is_certificate {
        let _nonce = blob.string()?;
    }
    match algorithm {
        Algorithm::Rsa => {
            let _exponent = blob.integer_bits()?;
            if !RSA_BITS.contains(&blob.integer_bits()?) {
                return Err(SshKeyError::UnsupportedRsaSize);
            }
        }
        Algorithm::Dsa => blob.skip_strings(4)?,
        Algorithm::Ed25519 => require(blob.string()?.len() == 32)?,
        Algorithm::Ecdsa { curve } => {
            require(blob.string()? == curve.as_bytes())?;
            require(is_on_curve(curve, blob.string()?))?;
        }
    }
    if key_type.starts_with("sk-") {
        let _application = blob.string()?;
    }
    if is_certificate {
        // Serial and type; key id and principals; validity; options, extensions, reserved, signing key and signature.
        blob.take(12)?;
        blob.skip_strings(2)?;
        blob.take(16)?;
        blob.skip_strings(5)?;
    }
    require(blob.0.is_empty())
}

fn is_on_curve(curve: &str, point: &[u8]) -> bool {
    const UNCOMPRESSED: u8 = 4;
    point.first() == Some(&UNCOMPRESSED)
        && match curve {
            "nistp256" => p256::PublicKey::from_sec1_bytes(point).is_ok(),
            "nistp384" => p384::PublicKey::from_sec1_bytes(point).is_ok(),
            _ => p521::PublicKey::from_sec1_bytes(point).is_ok(),
        }
}

/// The unread remainder of a key in SSH wire encoding.
struct Blob<'a>(&'a [u8]);

impl<'a> Blob<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], SshKeyError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(SshKeyError::Malformed)?;
        self.0 = rest;
        Ok(taken)
    }

    fn string(&mut self) -> Result<&'a [u8], SshKeyError> {
        let length = self
            .take(4)?
            .iter()
            .fold(0, |length, byte| length << 8 | usize::from(*byte));
        self.take(length)
    }

    fn skip_strings(&mut self, count: usize) -> Result<(), SshKeyError> {
        (0..count).try_for_each(|_| self.string().map(drop))
    }

    /// Reads a non-negative `mpint` and returns its size in bits.
    fn integer_bits(&mut self) -> Result<usize, SshKeyError> {
        let bytes = self.string()?;
        if bytes.first().is_some_and(|first| first & 0x80 != 0) {
            return Err(SshKeyError::Malformed);
        }
        let mut significant = bytes.iter().skip_while(|byte| **byte == 0);
        let top_bits = significant
            .next()
            .map_or(0, |top| 8 - top.leading_zeros() as usize);
        Ok(top_bits + 8 * significant.count())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::*;

    fn ssh_keygen(dir: &Path, arguments: &[&str]) -> bool {
        let output = Command::new("ssh-keygen")
            .args(arguments)
            .current_dir(dir)
            .output();
        output.unwrap().status.success()
    }

    fn generate(dir: &Path, kind: &str, bits: &str) -> String {
        let name = format!("{kind}{bits}");
        assert!(ssh_keygen(
            dir,
            &["-q", "-t", kind, "-b", bits, "-N", "", "-C", "ada", "-f", &name]
        ));
        std::fs::read_to_string(dir.join(format!("{name}.pub")))
            .unwrap()
            .trim()
            .to_owned()
    }

    #[test]
    fn validation_matches_ssh_keygen() {
        let dir = tempfile::tempdir().unwrap();
        let kinds = [
            ("ed25519", "256"),
            ("rsa", "1024"),
            ("ecdsa", "256"),
            ("ecdsa", "384"),
            ("ecdsa", "521"),
        ];
        for (kind, bits) in kinds {
            let key = generate(dir.path(), kind, bits);
            assert_eq!(check(&key), Ok(()), "{key}");
            let other = if key.as_bytes()[75] == b'A' { 'B' } else { 'A' };
            for variant in [
                key.replace(' ', "\t"),
                key.replace(" ada", ""),
                key.replace(" ada", "ada"),
                key.replace('=', ""),
                key[..76].to_owned(),
                format!("{} {}", &key[..60], &key[60..]),
                format!("{}{}", &key[..60], &key[61..]),
                format!("{}{other}{}", &key[..75], &key[76..]),
                format!("ssh-rsa {}", key.split_once(' ').unwrap().1),
                format!("no-pty,command=\"echo \\\"a, b\\\"\" {key}"),
                format!("command=\"unclosed {key}"),
            ] {
                std::fs::write(dir.path().join("variant.pub"), format!("{variant}\n")).unwrap();
                let is_accepted = ssh_keygen(dir.path(), &["-l", "-f", "variant.pub"]);
                assert_eq!(check(&variant).is_ok(), is_accepted, "{variant}");
            }
        }
        assert!(ssh_keygen(
            dir.path(),
            &["-s", "ed25519256", "-I", "ada", "rsa1024.pub"]
        ));
        let certificate = std::fs::read_to_string(dir.path().join("rsa1024-cert.pub")).unwrap();
        assert_eq!(check(certificate.trim()), Ok(()));
    }

    #[test]
    fn invalid_keys_yield_specific_errors() {
        let dir = tempfile::tempdir().unwrap();
        let key = generate(dir.path(), "ed25519", "256");
        let short_rsa = STANDARD.encode(b"\0\0\0\x07ssh-rsa\0\0\0\x01\x03\0\0\0\x02\x7f\xff");
        for (line, error) in [
            ("-----BEGIN OPENSSH PRIVATE KEY-----", SshKeyError::PrivateKey),
            ("---- BEGIN SSH2 PUBLIC KEY ----", SshKeyError::UnsupportedFormat),
            ("SHA256:abc ada", SshKeyError::NotAKey),
            ("ssh-ed25519 AAAA… ada", SshKeyError::Malformed),
            (&format!("ssh-rsa {short_rsa}"), SshKeyError::UnsupportedRsaSize),
            (&format!("- {key}"), SshKeyError::InvalidOptions),
            (&format!("from=192.0.2.1 {key}"), SshKeyError::InvalidOptions),
        ] {
            assert_eq!(check(line), Err(error), "{line}");
        }
    }
}
