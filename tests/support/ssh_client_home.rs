//! An isolated home directory for SSH client tests.

use std::path::PathBuf;

use ssh_client::{SshOptions, SshTarget};

use crate::{SshServer, TestError};

/// A temporary home directory with its own `~/.ssh`, standing in for the user's desktop computer.
#[derive(Debug)]
pub struct SshClientHome {
    home: tempfile::TempDir,
}

impl SshClientHome {
    /// Creates a home directory with an empty `~/.ssh`.
    pub fn new() -> Result<Self, TestError> {
        let home = tempfile::tempdir().map_err(TestError::io("create a home directory"))?;
        std::fs::create_dir(home.path().join(".ssh")).map_err(TestError::io("create ~/.ssh"))?;
        Ok(Self { home })
    }

    /// Returns the path of a file in `~/.ssh`.
    pub fn ssh_path(&self, name: &str) -> PathBuf {
        self.home.path().join(".ssh").join(name)
    }

    /// Writes a file in `~/.ssh`.
    pub fn write_ssh_file(&self, name: &str, text: &str) -> Result<(), TestError> {
        std::fs::write(self.ssh_path(name), text).map_err(TestError::io(format!("write ~/.ssh/{name}")))
    }

    /// Returns SSH options that use only this home's files: no ssh-agent, no secrets and no interactive
    /// prompts.
    pub fn ssh_options(&self) -> SshOptions {
        SshOptions {
            home: Some(self.home.path().to_owned()),
            local_user: "root".into(),
            config_path: Some(self.ssh_path("config")),
            global_known_hosts_paths: Vec::new(),
            agent_socket: None,
            ..SshOptions::from_environment()
        }
    }

    /// Adds the server's host keys to `known_hosts` under `name`, as an earlier login would have.
    pub fn trust_host_keys(&self, name: &str, server: &SshServer) -> Result<(), TestError> {
        let path = self.ssh_path("known_hosts");
        let mut text = std::fs::read_to_string(&path).unwrap_or_default();
        for key in &server.host_keys {
            text.extend([name, " ", &key.public, "\n"]);
        }
        std::fs::write(&path, text).map_err(TestError::io("write ~/.ssh/known_hosts"))
    }

    /// Returns an SSH target that specifies only the host name.
    pub fn target(host: impl Into<String>) -> SshTarget {
        SshTarget {
            host: host.into(),
            user: None,
            port: None,
            identity_file: None,
        }
    }
}
