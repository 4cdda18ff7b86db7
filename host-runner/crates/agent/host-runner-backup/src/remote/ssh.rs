//! Runs OpenSSH's client for an SFTP target, with nothing of the agent's user: no configuration, keys or known hosts.
//!
//! The command line is constant. The validated host, port and user are values in a generated configuration file.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use api::{PresentedHostKey, RemoteTargetFault, SftpFolder};
use russh::keys::ssh_key::LineEnding;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::keys::{HashAlg, PrivateKey, PublicKey};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::RemoteError;
use super::access_dir::private_dir;
use crate::hypervisor::kill_on_agent_exit;
use crate::sys::fs::write_private;

/// The name of the server in the command line and in `known_hosts`.
pub const HOST_ALIAS: &str = "target";
/// Opens an SFTP session, if run in the directory of [`write_client_files`].
pub const COMMAND: [&str; 6] = ["ssh", "-F", "ssh_config", "-s", HOST_ALIAS, "sftp"];
const KEY_COMMENT: &str = "millpond-backups";
const HOST_KEY_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the private key with this seed, in OpenSSH's format.
pub fn private_key(seed: &[u8; 32]) -> Result<String, RemoteError> {
    let key = PrivateKey::from(Ed25519Keypair::from_seed(seed)).to_openssh(LineEnding::LF);
    key.map(|key| key.as_str().to_owned())
        .map_err(|error| RemoteError::other(format!("cannot generate a key: {error}")))
}

/// Returns the line for `authorized_keys` that admits a private key.
pub fn public_key(private_key: &str) -> Option<String> {
    let key = PrivateKey::from_openssh(private_key).ok()?;
    let key = PublicKey::new(key.public_key().key_data().clone(), KEY_COMMENT);
    key.to_openssh().ok()
}

/// Parses a public key in OpenSSH's format, and drops its comment.
pub fn parse_host_key(text: &str) -> Option<PresentedHostKey> {
    let key = PublicKey::from_openssh(text.trim()).ok()?;
    Some(PresentedHostKey {
        key: PublicKey::from(key.key_data().clone()).to_openssh().ok()?,
        fingerprint: key.fingerprint(HashAlg::Sha256).to_string(),
    })
}

fn config(folder: &SftpFolder, authentication: &str) -> String {
    let SftpFolder { host, port, user, .. } = folder;
    format!(
        "HostName {host}\nPort {port}\nUser \"{user}\"\n{authentication}\n\
         BatchMode yes\nIdentityAgent none\nHostKeyAlias {HOST_ALIAS}\nUserKnownHostsFile known_hosts\n\
         GlobalKnownHostsFile /dev/null\nUpdateHostKeys no\nCheckHostIP no\nHashKnownHosts no\n\
         ConnectTimeout 10\nServerAliveInterval 15\nServerAliveCountMax 8\nLogLevel ERROR\n"
    )
}

/// Writes what [`COMMAND`] needs to log in. Without a confirmed host key, ssh refuses every server.
pub fn write_client_files(folder: &SftpFolder, key: &str, access_dir: &Path) -> Result<TempDir, RemoteError> {
    let dir = private_dir(access_dir)?;
    let authentication =
        "StrictHostKeyChecking yes\nPreferredAuthentications publickey\nIdentitiesOnly yes\nIdentityFile key";
    let host_key = folder.host_key.as_deref().and_then(parse_host_key);
    let known_hosts = host_key.map(|host_key| format!("{HOST_ALIAS} {}\n", host_key.key));
    write_private(
        &dir.path().join("ssh_config"),
        config(folder, authentication).as_bytes(),
    )?;
    write_private(
        &dir.path().join("known_hosts"),
        known_hosts.unwrap_or_default().as_bytes(),
    )?;
    write_private(&dir.path().join("key"), key.as_bytes())?;
    Ok(dir)
}

/// Starts [`COMMAND`] with pipes for all its streams. Dropping the child kills it.
pub fn spawn(dir: &Path) -> Result<Child, RemoteError> {
    let [program, arguments @ ..] = COMMAND;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .current_dir(dir)
        .env("LC_ALL", "C")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    kill_on_agent_exit(&mut command);
    command.spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            RemoteError::other(crate::sys::packages::install_remedy!("ssh is not installed on this host:", apt: "openssh-client", dnf: "openssh-clients"))
        }
        _ => RemoteError::other(format!("cannot run ssh: {error}")),
    })
}

/// Returns the host key that a server presents, without logging in.
pub async fn fetch_host_key(folder: &SftpFolder, access_dir: &Path) -> Result<PresentedHostKey, RemoteError> {
    let dir = private_dir(access_dir)?;
    let config = config(
        folder,
        "StrictHostKeyChecking accept-new\nPreferredAuthentications none",
    );
    write_private(&dir.path().join("ssh_config"), config.as_bytes())?;
    let output = tokio::time::timeout(HOST_KEY_TIMEOUT, spawn(dir.path())?.wait_with_output()).await;
    let output = output.map_err(|_| RemoteError::timed_out())?;
    let output = output.map_err(|error| RemoteError::other(error.to_string()))?;
    let known_hosts = tokio::fs::read_to_string(dir.path().join("known_hosts")).await;
    let key = known_hosts
        .ok()
        .and_then(|line| parse_host_key(line.strip_prefix(HOST_ALIAS)?));
    key.ok_or_else(|| exit_error(&String::from_utf8_lossy(&output.stderr)))
}

/// Classifies the error output of an ssh that has exited.
pub fn exit_error(stderr: &str) -> RemoteError {
    let last_line = stderr.lines().map(str::trim).rfind(|line| !line.is_empty());
    let cause = last_line
        .unwrap_or("the connection was closed")
        .trim_end_matches('.');
    if stderr.contains("Host key verification failed") {
        RemoteError::new(RemoteTargetFault::HostKeyChanged, cause)
    } else if stderr.contains("Permission denied (") {
        RemoteError::new(RemoteTargetFault::Credentials, cause)
    } else if stderr.contains("subsystem request failed") {
        RemoteError::other("the server does not offer SFTP")
    } else {
        RemoteError::new(RemoteTargetFault::Unreachable, cause)
    }
}
