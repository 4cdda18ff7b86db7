//! The SSH addresses that a user has saved for `millpondctl`, in `~/.config/millpond/remotes.json`.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use ssh_client::SshAddress;

/// The file cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {}: {cause}; correct or remove the file", path.display())]
pub struct RemotesError {
    path: PathBuf,
    cause: io::Error,
}

/// The contents of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Remotes {
    /// The remote of the commands that name none. If absent, they use the local agent.
    pub(crate) default: Option<String>,
    /// SSH addresses by name.
    pub(crate) remotes: BTreeMap<String, String>,
}

impl Remotes {
    pub(crate) fn load() -> Result<Self, RemotesError> {
        let path = path();
        let read = || {
            let text = input::text::decode(std::fs::read(&path)?).map_err(io::Error::other)?;
            input::json::from_str(&text).map_err(io::Error::other)
        };
        match read() {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            result => result.map_err(|cause| RemotesError { path, cause }),
        }
    }

    pub(crate) fn save(&self) -> Result<(), RemotesError> {
        let path = path();
        let write = || {
            let dir = path.parent().unwrap_or(Path::new("."));
            std::fs::create_dir_all(dir)?;
            let mut file = tempfile::NamedTempFile::new_in(dir)?;
            writeln!(file, "{}", serde_json::to_string_pretty(self)?)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(|cause| RemotesError { path, cause })
    }

    /// Parses the name of a remote, or else an SSH address.
    pub(crate) fn resolve(&self, text: &str) -> Result<SshAddress, <SshAddress as std::str::FromStr>::Err> {
        self.remotes.get(text).map_or(text, String::as_str).parse()
    }
}

fn path() -> PathBuf {
    let config = std::env::var_os("XDG_CONFIG_HOME")
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from);
    let config = config.unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".config"));
    config.join("millpond/remotes.json")
}
