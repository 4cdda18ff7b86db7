//! Finds the local user's SSH public keys, generating a key pair if there is none.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use russh::keys::agent::AgentIdentity;
use russh::keys::ssh_key::LineEnding;
use russh::keys::{Algorithm, EcdsaCurve, PrivateKey, PublicKey};

use super::auth::{list_identities, open_agent};
use super::options::{SshOptions, SshTarget};
use super::route;

/// Default name of a key from `ssh-keygen`, which `ssh` uses without configuration.
const DEFAULT_KEY_NAME: &str = "id_ed25519";
const ECDSA_KEY_NAME: &str = "id_ecdsa";
/// Larger `.pub` files are ignored.
const PUBLIC_KEY_BYTES_MAX: u64 = 16 * 1024;

/// Error from generating or reading the local user's SSH key.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}", path.display())]
pub struct UserKeyError {
    /// The operation that failed.
    pub operation: &'static str,
    /// The file or directory involved.
    pub path: PathBuf,
    /// The underlying I/O error.
    #[source]
    pub err: io::Error,
}

/// The address on which a new instance's SSH port is forwarded. The SSH configuration for this address
/// selects the ssh-agent.
const INSTANCE_SSH_HOST: &str = "127.0.0.1";

/// Returns the user's public keys as `authorized_keys` lines: first those in `home/.ssh`, starting with the
/// default names, then those only in ssh-agent (`1Password`, `KeePassXC`, a `YubiKey`). If there are none,
/// generates a key pair without a passphrase in `home/.ssh`, as `ssh-keygen` would.
///
/// # Errors
/// Fails if the user has no key and one cannot be generated.
pub async fn public_keys(home: &Path, options: &SshOptions) -> Result<Vec<String>, UserKeyError> {
    let ssh_dir = home.join(".ssh");
    let mut keys = keys_in_dir(&ssh_dir);
    for agent_key in keys_in_agent(options).await {
        if !keys.iter().any(|key| is_same_key(key, &agent_key)) {
            keys.push(agent_key);
        }
    }
    if keys.is_empty() {
        keys.push(generate_key(&ssh_dir, DEFAULT_KEY_NAME, Algorithm::Ed25519)?);
    }
    Ok(keys)
}

/// Returns the ECDSA key in `home/.ssh` as an `authorized_keys` line, and generates it if it is missing. Servers
/// in FIPS mode, as `ESXi` is, refuse Ed25519 keys.
///
/// # Errors
/// Fails if the key is missing and cannot be generated.
pub fn ecdsa_public_key(home: &Path) -> Result<String, UserKeyError> {
    let ssh_dir = home.join(".ssh");
    let algorithm = Algorithm::Ecdsa {
        curve: EcdsaCurve::NistP256,
    };
    read_public_key_line(&ssh_dir.join(ECDSA_KEY_NAME).with_extension("pub"))
        .map_or_else(|| generate_key(&ssh_dir, ECDSA_KEY_NAME, algorithm), Ok)
}

/// Generates a key pair in memory, and returns the private key in OpenSSH's format and the public key as an
/// `authorized_keys` line. It is an ECDSA key for the same reason as in [`ecdsa_public_key`].
///
/// # Errors
/// Fails if the key cannot be generated or encoded.
pub fn generate_key_pair() -> io::Result<(String, String)> {
    let curve = EcdsaCurve::NistP256;
    let key = PrivateKey::random(&mut rand::rng(), Algorithm::Ecdsa { curve }).map_err(io::Error::other)?;
    let private = key.to_openssh(LineEnding::LF).map_err(io::Error::other)?;
    let public = key.public_key().to_openssh().map_err(io::Error::other)?;
    Ok((private.as_str().to_owned(), public))
}

/// Returns the public keys in the ssh-agent that `ssh` would use.
async fn keys_in_agent(options: &SshOptions) -> Vec<String> {
    let target = SshTarget {
        host: INSTANCE_SSH_HOST.to_owned(),
        user: None,
        port: None,
        identity_file: None,
    };
    let hops = route::resolve(&target, options).await.unwrap_or_default();
    let configured = hops.into_iter().next_back().map(|hop| hop.agent_socket);
    let Some(socket) = configured.unwrap_or_else(|| options.agent_socket.clone()) else {
        return Vec::new();
    };
    let Ok(mut agent) = open_agent(&socket).await else {
        return Vec::new();
    };
    let identities = list_identities(&mut agent).await;
    let to_line = |identity: AgentIdentity| match identity {
        AgentIdentity::PublicKey { key, comment } => {
            let comment: String = comment.chars().filter(|c| !c.is_control()).collect();
            let key = PublicKey::from(key.key_data().clone()).to_openssh().ok()?;
            Some(format!("{key} {comment}").trim_end().to_owned())
        }
        // A certificate cannot be used as an `authorized_keys` entry.
        AgentIdentity::Certificate { .. } => None,
    };
    identities.into_iter().filter_map(to_line).collect()
}

/// Returns whether two lines contain the same key, ignoring their comments.
fn is_same_key(left: &str, right: &str) -> bool {
    let key = |line: &str| PublicKey::from_openssh(line).map(|key| key.key_data().clone());
    matches!((key(left), key(right)), (Ok(left), Ok(right)) if left == right)
}

fn keys_in_dir(ssh_dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(ssh_dir).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "pub"))
        .collect();
    files.sort_by_key(|path| {
        let name = path
            .file_stem()
            .and_then(|name| name.to_str())
            .unwrap_or_default()
            .to_owned();
        (name != DEFAULT_KEY_NAME, !name.starts_with("id_"), name)
    });
    files
        .iter()
        .filter_map(|path| read_public_key_line(path))
        .collect()
}

/// Reads a `.pub` file. Returns `None` for a certificate or anything else that is not a public key.
fn read_public_key_line(path: &Path) -> Option<String> {
    let is_small = fs::metadata(path).is_ok_and(|metadata| metadata.len() <= PUBLIC_KEY_BYTES_MAX);
    let text = is_small.then(|| fs::read_to_string(path).ok())??;
    let line = text
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with('#'))?;
    PublicKey::from_openssh(line).ok()?;
    Some(line.to_owned())
}

fn generate_key(ssh_dir: &Path, name: &str, algorithm: Algorithm) -> Result<String, UserKeyError> {
    let path = ssh_dir.join(name);
    let key_error = |operation, path: &Path| {
        let path = path.to_owned();
        move |err| UserKeyError { operation, path, err }
    };
    let key = PrivateKey::random(&mut rand::rng(), algorithm)
        .map_err(io::Error::other)
        .map_err(key_error("generate key", &path))?;
    let text = key.to_openssh(LineEnding::LF).map_err(io::Error::other);
    let text = text.map_err(key_error("write", &path))?;
    let line = key
        .public_key()
        .to_openssh()
        .map_err(io::Error::other)
        .map_err(key_error("write", &path))?;
    create_private_dir(ssh_dir).map_err(key_error("create", ssh_dir))?;
    // Never overwrite an existing private key whose `.pub` file is missing.
    create_private_file(&path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(key_error("write", &path))?;
    let public = path.with_extension("pub");
    fs::write(&public, format!("{line}\n")).map_err(key_error("write", &public))?;
    Ok(line)
}

fn create_private_dir(ssh_dir: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(ssh_dir)
}

fn create_private_file(path: &Path) -> io::Result<fs::File> {
    let mut options = fs::File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns options with no ssh-agent and no configuration.
    fn options() -> SshOptions {
        SshOptions {
            ssh_program: None,
            config_path: None,
            agent_socket: None,
            ..SshOptions::from_environment()
        }
    }

    #[tokio::test]
    async fn generates_key_once_and_reuses_it() {
        let home = tempfile::tempdir().unwrap();
        let generated = public_keys(home.path(), &options()).await.unwrap();
        assert!(
            generated.len() == 1 && generated[0].starts_with("ssh-ed25519 AAAA"),
            "{generated:?}"
        );
        assert_eq!(public_keys(home.path(), &options()).await.unwrap(), generated);
        let private = fs::read_to_string(home.path().join(".ssh/id_ed25519")).unwrap();
        assert!(russh::keys::decode_secret_key(&private, None).is_ok());
    }

    #[test]
    fn generates_ecdsa_key_once() {
        let home = tempfile::tempdir().unwrap();
        let generated = ecdsa_public_key(home.path()).unwrap();
        assert!(generated.starts_with("ecdsa-sha2-nistp256 AAAA"), "{generated}");
        assert_eq!(ecdsa_public_key(home.path()).unwrap(), generated);
    }

    #[tokio::test]
    async fn lists_default_key_first_and_skips_invalid_files() {
        let home = tempfile::tempdir().unwrap();
        let ssh_dir = home.path().join(".ssh");
        fs::create_dir(&ssh_dir).unwrap();
        let key = generate_key(&ssh_dir, DEFAULT_KEY_NAME, Algorithm::Ed25519).unwrap();
        fs::write(ssh_dir.join("a.pub"), format!("# old\n{key} at work\n")).unwrap();
        fs::write(ssh_dir.join("b.pub"), "no key").unwrap();
        assert_eq!(
            public_keys(home.path(), &options()).await.unwrap(),
            [key.clone(), format!("{key} at work")]
        );
        // An existing private key is never overwritten.
        for name in ["a.pub", "id_ed25519.pub"] {
            fs::remove_file(ssh_dir.join(name)).unwrap();
        }
        assert!(public_keys(home.path(), &options()).await.is_err());
    }
}
