//! Destination, timeouts and options for an SSH connection.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::credentials::{AuthPrompter, Secrets};
use super::effective_config;
use super::login_limiter::LoginLimiter;

/// An SSH destination. Unset fields are taken from the SSH configuration, then from OpenSSH's defaults.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SshTarget {
    /// A host name, an IP address, or an alias from the SSH configuration.
    pub host: String,
    /// The user to log in as; by default the configuration's `User`, then the local user.
    pub user: Option<String>,
    /// The TCP port, 1..=65535; by default the configuration's `Port`, then 22.
    pub port: Option<u16>,
    /// A private key to try first; by default the configuration's `IdentityFile`s, then `~/.ssh/id_*`.
    pub identity_file: Option<PathBuf>,
}

/// Timeouts for each step of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SshDeadlines {
    /// Name resolution, TCP connection and key exchange for one hop.
    pub connect: Duration,
    /// All authentication attempts for one hop, excluding time spent waiting for the user.
    pub authenticate: Duration,
    /// The user's reply to keyboard-interactive prompts. By default, sshd allows 2 min for the entire login.
    pub answer: Duration,
    /// Opening one channel to the agent, including fallbacks.
    pub channel: Duration,
}

impl Default for SshDeadlines {
    /// 10 s to connect, 30 s to authenticate, 2 min to answer prompts and 15 s to open a channel.
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            authenticate: Duration::from_secs(30),
            answer: Duration::from_secs(120),
            channel: Duration::from_secs(15),
        }
    }
}

/// Locations of the user's SSH files, and the credentials and approvals supplied for a connection.
///
/// The `Debug` output never includes secrets.
#[derive(Clone)]
pub struct SshOptions {
    /// The home directory, for `~`, the default identity files and the default `known_hosts`; `None` if the
    /// user has none.
    pub home: Option<PathBuf>,
    /// The local user's name: the default for `User`, and `%u`.
    pub local_user: String,
    /// The `ssh` binary that evaluates the configuration (`ssh -G`). If it is `None` or not installed,
    /// OpenSSH's defaults apply, and a configuration that is not empty is an error.
    pub ssh_program: Option<PathBuf>,
    /// The SSH configuration file; a missing file counts as empty. `None` reads no configuration.
    pub config_path: Option<PathBuf>,
    /// Overrides `UserKnownHostsFile`; newly accepted keys are added to the first file. `None` follows the
    /// configuration, and defaults to `~/.ssh/known_hosts` and `~/.ssh/known_hosts2`.
    pub known_hosts_paths: Option<Vec<PathBuf>>,
    /// System-wide `known_hosts` files, which are never written to; by default `/etc/ssh/ssh_known_hosts`.
    pub global_known_hosts_paths: Vec<PathBuf>,
    /// Host key fingerprints (`SHA256:…`) that the user has verified and accepted. An unknown key that
    /// matches one is added to `known_hosts`. They never override a changed or revoked key.
    pub accepted_fingerprints: Vec<String>,
    /// Login passwords and key passphrases.
    pub secrets: Secrets,
    /// Answers keyboard-interactive prompts other than the password prompt. If `None`, such a login fails.
    pub person: Option<Arc<dyn AuthPrompter>>,
    /// Limits concurrent logins per server. Share it between all connections that may be opened concurrently.
    pub turns: LoginLimiter,
    /// The ssh-agent socket (a named pipe on Windows); `None` disables ssh-agent.
    pub agent_socket: Option<PathBuf>,
    /// Timeouts for each step.
    pub deadlines: SshDeadlines,
    /// Path of the agent's socket on the host; overrides discovery.
    pub socket_path: Option<String>,
    /// Path of the `host-runner` binary on the host; overrides discovery.
    pub host_runner_path: Option<String>,
}

impl fmt::Debug for SshOptions {
    /// Omits the secrets, because logs persist.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SshOptions")
            .field("home", &self.home)
            .field("ssh_program", &self.ssh_program)
            .field("config_path", &self.config_path)
            .field("known_hosts_paths", &self.known_hosts_paths)
            .field("accepted_fingerprints", &self.accepted_fingerprints)
            .field("secrets", &self.secrets)
            .field("agent_socket", &self.agent_socket)
            .field("deadlines", &self.deadlines)
            .field("socket_path", &self.socket_path)
            .field("host_runner_path", &self.host_runner_path)
            .finish_non_exhaustive()
    }
}

impl SshOptions {
    /// Returns options that use nothing of the local user: no configuration, known hosts, keys or ssh-agent.
    pub fn isolated() -> Self {
        Self {
            home: None,
            local_user: String::new(),
            ssh_program: None,
            config_path: None,
            known_hosts_paths: Some(Vec::new()),
            global_known_hosts_paths: Vec::new(),
            accepted_fingerprints: Vec::new(),
            secrets: Secrets::default(),
            person: None,
            turns: LoginLimiter::default(),
            agent_socket: None,
            deadlines: SshDeadlines::default(),
            socket_path: None,
            host_runner_path: None,
        }
    }

    /// Returns the defaults that `ssh` would use: the files in the home directory and the ssh-agent from the
    /// environment.
    ///
    /// Reads `HOME` (`USERPROFILE` on Windows), `USER`, `LOGNAME` or `USERNAME`, and `SSH_AUTH_SOCK`. Does
    /// not access any file.
    pub fn from_environment() -> Self {
        let home = std::env::home_dir();
        let local_user = ["USER", "LOGNAME", "USERNAME"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok().filter(|user| !user.is_empty()))
            .unwrap_or_else(|| "root".to_owned());
        Self {
            ssh_program: Some(effective_config::default_program()),
            config_path: home.as_ref().map(|home| home.join(".ssh/config")),
            home,
            local_user,
            known_hosts_paths: None,
            global_known_hosts_paths: default_global_known_hosts(),
            accepted_fingerprints: Vec::new(),
            secrets: Secrets::default(),
            person: None,
            turns: LoginLimiter::default(),
            agent_socket: default_agent_socket(),
            deadlines: SshDeadlines::default(),
            socket_path: None,
            host_runner_path: None,
        }
    }
}

fn default_global_known_hosts() -> Vec<PathBuf> {
    if cfg!(windows) {
        return std::env::var_os("PROGRAMDATA")
            .map(|data| PathBuf::from(data).join("ssh/ssh_known_hosts"))
            .into_iter()
            .collect();
    }
    vec![
        PathBuf::from("/etc/ssh/ssh_known_hosts"),
        PathBuf::from("/etc/ssh/ssh_known_hosts2"),
    ]
}

fn default_agent_socket() -> Option<PathBuf> {
    std::env::var_os("SSH_AUTH_SOCK")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
        .or_else(|| cfg!(windows).then(|| PathBuf::from(r"\\.\pipe\openssh-ssh-agent")))
}
