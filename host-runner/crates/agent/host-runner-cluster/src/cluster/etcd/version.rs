//! Checks the version of the host's etcd.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::StoreError;
use super::members::EtcdVersion;
use super::server::ETCD;

const VERSION_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the installed version, or `None` if etcd is missing or does not report one.
pub async fn installed() -> Option<EtcdVersion> {
    let output = Command::new(ETCD.path())
        .arg("--version")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(VERSION_TIMEOUT, output).await.ok()?.ok()?;
    EtcdVersion::find_in(&String::from_utf8_lossy(&output.stdout))
}

/// Rejects an installed etcd that is too old for the cluster store. `host` names this host in the error.
///
/// # Errors
/// Fails if the version is older than [`EtcdVersion::MINIMUM`].
pub async fn check_installed_etcd(host: &str) -> Result<(), StoreError> {
    check(installed().await, host)
}

fn check(version: Option<EtcdVersion>, host: &str) -> Result<(), StoreError> {
    match version {
        Some(found) if found < EtcdVersion::MINIMUM => Err(StoreError::UnsupportedEtcd {
            host: host.to_owned(),
            found,
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_before_3_4_is_rejected_with_remedy() {
        let checked = |version| {
            check(
                EtcdVersion::find_in(&format!("etcd Version: {version}\nGo Version: go1.18.1\n")),
                "atlas",
            )
        };
        for version in ["3.4.0", "3.5.16", "3.10.1", "4.0.0"] {
            checked(version).unwrap();
        }
        let message = checked("3.3.25").unwrap_err().to_api().message;
        let expected = "on atlas: it has etcd 3.3, and 3.4 or newer is required; upgrade its distribution";
        assert!(message.contains(expected), "{message}");
    }
}
