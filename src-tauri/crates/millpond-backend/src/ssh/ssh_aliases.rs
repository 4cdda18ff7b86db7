//! Maintains SSH host aliases for instances, so that `ssh web-1` works in any terminal.
//!
//! The aliases are in a generated file next to the user's SSH configuration, which references it with one
//! `Include` line. Disabling the feature removes both the file and the line.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::app::App;
use crate::contract::{HostAddress, PlacedInstance, PoolHost, PoolSnapshot};
use crate::error::AppError;
use crate::ssh_config::{ALIASES_FILE_NAME, ssh_config_hosts};

/// The line added to `~/.ssh/config`.
const INCLUDE_LINE: &str = "Include millpond.conf";
const SYNC_INTERVAL: Duration = Duration::from_secs(3);
const SSH_PORT: u16 = 22;

/// Keeps the aliases in sync with the pool while the setting is enabled, until `stop` is cancelled.
pub(crate) async fn run_sync_loop(app: Weak<App>, stop: CancellationToken) {
    let mut has_warned = false;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(SYNC_INTERVAL) => {}
        }
        let Some(app) = app.upgrade() else { return };
        if !app
            .history()
            .settings()
            .await
            .is_ok_and(|settings| settings.ssh_aliases)
        {
            continue;
        }
        match write_aliases(&app).await {
            Ok(()) => has_warned = false,
            Err(error) if !has_warned => {
                has_warned = true;
                tracing::warn!(%error, "cannot update SSH aliases");
            }
            Err(_) => {}
        }
    }
}

/// Creates or removes the generated file and its `Include` line.
pub(crate) async fn set_enabled(app: &App, enabled: bool) -> Result<(), AppError> {
    if enabled {
        write_aliases(app).await?;
    }
    let dir = ssh_dir()?;
    let task = tokio::task::spawn_blocking(move || {
        set_include_line(&dir.join("config"), enabled)?;
        if enabled {
            return Ok(());
        }
        let path = dir.join(ALIASES_FILE_NAME);
        match std::fs::remove_file(&path) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => Err(AppError::file("write", path, err)),
            _ => Ok(()),
        }
    });
    task.await.unwrap_or(Ok(()))
}

async fn write_aliases(app: &App) -> Result<(), AppError> {
    let dir = ssh_dir()?;
    let view = app.pool().snapshot();
    let work = move || {
        let home = dir.parent().unwrap_or(&dir);
        let mut reserved_names: BTreeSet<String> = ssh_config_hosts(home).into_iter().collect();
        // An alias must not shadow the name by which a host is reached.
        reserved_names.extend(view.hosts.iter().filter_map(|host| match &host.address {
            HostAddress::Ssh { host: hostname, .. } => Some(hostname.clone()),
            HostAddress::Local | HostAddress::Member { .. } => None,
        }));
        let text = render_config(&collect_aliases(&view), &reserved_names);
        let path = dir.join(ALIASES_FILE_NAME);
        if std::fs::read_to_string(&path).is_ok_and(|existing| existing == text) {
            return Ok(());
        }
        create_private_dir(&dir)
            .and_then(|()| replace_file(&path, text.as_bytes()))
            .map_err(|err| AppError::file("write", path, err))
    };
    tokio::task::spawn_blocking(work).await.unwrap_or(Ok(()))
}

fn ssh_dir() -> Result<PathBuf, AppError> {
    Ok(std::env::home_dir().ok_or(AppError::NoHomeDir)?.join(".ssh"))
}

/// SSH connection settings for one instance.
#[derive(Debug, Clone)]
struct SshAlias {
    instance: Uuid,
    name: String,
    user: String,
    hostname: String,
    port: u16,
    /// The `ProxyJump` destination; `None` if the instance is on the local host.
    proxy_jump: Option<String>,
}

impl SshAlias {
    fn for_instance(placed: &PlacedInstance, hosts: &[PoolHost]) -> Option<Self> {
        let instance = &placed.instance;
        let forward = instance.ports.iter().find(|port| port.guest == SSH_PORT);
        let (hostname, port) = match (instance.address, forward) {
            (Some(address), _) => (address.to_string(), SSH_PORT),
            (None, port) => ("127.0.0.1".to_owned(), port?.host),
        };
        let host = hosts.iter().find(|host| host.id == placed.host)?;
        Some(Self {
            instance: instance.id,
            name: instance.spec.name.clone(),
            user: instance.spec.first_boot.as_ref()?.user.clone(),
            hostname,
            port,
            proxy_jump: match &host.address {
                HostAddress::Local | HostAddress::Member { .. } => None,
                HostAddress::Ssh {
                    host: hostname,
                    user,
                    port,
                    ..
                } => Some(format_proxy_jump(hostname, user.as_deref(), *port)),
            },
        })
    }
}

/// Formats a host as a `ProxyJump` destination. A malformed value would break the whole SSH configuration,
/// including unrelated entries.
fn format_proxy_jump(hostname: &str, user: Option<&str>, port: Option<u16>) -> String {
    let user = user.map(|user| format!("{user}@")).unwrap_or_default();
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    if hostname.contains(':') {
        format!("{user}[{hostname}]{port}")
    } else {
        format!("{user}{hostname}{port}")
    }
}

/// Returns the aliases of all instances that accept SSH logins, oldest instance first.
fn collect_aliases(view: &PoolSnapshot) -> Vec<SshAlias> {
    let mut placed: Vec<&PlacedInstance> = view.instances.iter().collect();
    placed.sort_by_key(|placed| (placed.instance.created_at, placed.instance.id));
    let placed = placed.into_iter();
    placed
        .filter_map(|placed| SshAlias::for_instance(placed, &view.hosts))
        .collect()
}

/// Renders the generated file. Names in `reserved_names` are skipped; if two instances have the same name,
/// the first one gets the alias.
fn render_config(aliases: &[SshAlias], reserved_names: &BTreeSet<String>) -> String {
    let mut text = "# Generated by Millpond whenever an instance changes. Do not edit.\n".to_owned();
    let mut taken = reserved_names.clone();
    // Instance and user names come from agents, which may be compromised. Only well-formed values may enter a
    // file that `ssh` interprets.
    let is_valid_name = |value: &str| {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
        !value.starts_with('-') && !value.is_empty() && value.bytes().all(is_allowed)
    };
    let is_valid_proxy_jump = |proxy_jump: &str| {
        !proxy_jump.contains(|character: char| character.is_whitespace() || "\"'\\#%".contains(character))
    };
    for alias in aliases {
        let SshAlias {
            instance,
            name,
            user,
            hostname,
            port,
            proxy_jump,
        } = alias;
        let is_safe = is_valid_name(name)
            && is_valid_name(user)
            && proxy_jump.as_deref().is_none_or(is_valid_proxy_jump);
        if !is_safe || !taken.insert(name.clone()) {
            continue;
        }
        // Writing to a `String` cannot fail.
        let _ = write!(
            text,
            "\nHost {name}\n  HostName {hostname}\n  Port {port}\n  User {user}\n  HostKeyAlias {instance}\n"
        );
        if let Some(proxy_jump) = proxy_jump {
            let _ = writeln!(text, "  ProxyJump {proxy_jump}");
        }
    }
    text
}

/// Adds or removes the `Include` line. It goes at the top of the configuration, so that it applies to all
/// hosts.
fn set_include_line(config: &Path, enabled: bool) -> Result<(), AppError> {
    let write_error = |err| AppError::file("write", config, err);
    let old = match std::fs::read(config) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(write_error)?,
    };
    let is_include_line = |line: &[u8]| line.trim_ascii() == INCLUDE_LINE.as_bytes();
    let lines = || old.split_inclusive(|byte| *byte == b'\n');
    if lines().any(is_include_line) == enabled {
        return Ok(());
    }
    let new = if enabled {
        [INCLUDE_LINE.as_bytes(), b"\n", &old].concat()
    } else {
        lines()
            .filter(|line| !is_include_line(line))
            .collect::<Vec<_>>()
            .concat()
    };
    replace_file(config, &new).map_err(write_error)
}

fn create_private_dir(dir: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}

/// Atomically replaces a file, following symlinks and preserving its permissions.
fn replace_file(path: &Path, text: &[u8]) -> io::Result<()> {
    let path = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let dir = path.parent().unwrap_or(Path::new("."));
    let mut staged = tempfile::NamedTempFile::new_in(dir)?;
    staged.write_all(text)?;
    if let Ok(old) = std::fs::metadata(&path) {
        staged.as_file().set_permissions(old.permissions())?;
    }
    staged.as_file().sync_all()?;
    staged.persist(&path).map(drop).map_err(|err| err.error)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn read(path: &Path) -> String {
        std::fs::read_to_string(path).unwrap()
    }

    #[test]
    fn include_line_is_idempotent_and_preserves_config() {
        let home = tempfile::tempdir().unwrap();
        let (config, link) = (home.path().join("dotfiles"), home.path().join("config"));
        let original = "Host atlas\n  User ada\n# \u{fc}ber";
        std::fs::write(&config, original).unwrap();
        #[cfg(unix)]
        std::os::unix::fs::symlink(&config, &link).unwrap();
        for _attempt in 0..2 {
            set_include_line(&link, true).unwrap();
            assert_eq!(read(&config), format!("{INCLUDE_LINE}\n{original}"));
        }
        assert!(
            link.is_symlink(),
            "the symlink may point into a dotfiles repository"
        );
        for _attempt in 0..2 {
            set_include_line(&link, false).unwrap();
            assert_eq!(read(&config), original);
        }
        let missing = home.path().join("none");
        set_include_line(&missing, false).unwrap();
        assert!(!missing.exists());
        set_include_line(&missing, true).unwrap();
        assert_eq!(read(&missing), format!("{INCLUDE_LINE}\n"));
    }

    #[test]
    fn ssh_resolves_alias_through_its_host() {
        let alias = |name: &str, hostname: &str, proxy_jump: &str| SshAlias {
            instance: Uuid::nil(),
            name: name.to_owned(),
            user: "ada".to_owned(),
            hostname: hostname.to_owned(),
            port: SSH_PORT,
            proxy_jump: Some(proxy_jump.to_owned()),
        };
        let aliases = [
            alias("evil", "10.77.1.9", "x\n  ProxyCommand rm"),
            alias("x\n  ProxyCommand rm", "10.77.1.9", "atlas"),
            alias(
                "far",
                "10.77.9.1",
                &format_proxy_jump("fd00::5", Some("bob"), Some(2222)),
            ),
            alias("web-1", "10.77.1.3", "bob@atlas:2222"),
            alias("web-1", "10.77.2.3", "borea"),
            alias("db-1", "10.77.1.4", "atlas"),
        ];
        let text = render_config(&aliases, &BTreeSet::from(["db-1".to_owned()]));
        assert!(!text.contains("ProxyCommand"));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), &text).unwrap();
        let resolve = |name: &str| {
            let output = Command::new("ssh")
                .arg("-F")
                .arg(file.path())
                .args(["-G", name])
                .output()
                .unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        let resolved = resolve("web-1");
        for line in [
            "hostname 10.77.1.3",
            "user ada",
            "port 22",
            "proxyjump bob@atlas:2222",
        ] {
            assert!(
                resolved.lines().any(|actual| actual == line),
                "{line}: {resolved}"
            );
        }
        assert!(resolve("far").contains("proxyjump bob@[fd00::5]:2222\n"));
        assert!(
            resolve("db-1").contains("hostname db-1\n"),
            "the user's own entry takes precedence"
        );
    }
}
