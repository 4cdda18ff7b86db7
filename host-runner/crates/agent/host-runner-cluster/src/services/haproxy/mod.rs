//! The HAProxy interfaces that the [load balancer](super::load_balancer) uses: configuration, command sockets
//! and the configuration check.
//!
//! Everything here works with HAProxy 2.4.12 and newer.

pub mod certificates;
pub mod cli;
#[cfg(test)]
mod client_tests;
pub mod config;
pub mod files;
pub mod listeners;
pub mod old_workers;
pub mod paths;
pub mod stick_tables;

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::cluster::service_registry::ServiceError;
use crate::sys::packages::PackagedProgram;
use crate::sys::users;

/// The distribution's HAProxy.
pub const HAPROXY: PackagedProgram = PackagedProgram {
    name: "haproxy",
    debian_package: "haproxy",
};
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
const REASON_CHARS_MAX: usize = 300;

/// Returns the user and group that workers run as, or `None` if they inherit the agent's.
pub fn worker_user() -> Option<&'static str> {
    let can_switch = rustix::process::geteuid().is_root() && users::user_ids(HAPROXY.name).is_some();
    can_switch.then_some(HAPROXY.name)
}

/// Runs HAProxy's configuration check. Returns its error output if it rejects the file.
///
/// # Errors
/// Fails if HAProxy cannot be run or times out.
pub async fn check_config(path: &Path) -> Result<Option<String>, ServiceError> {
    let check = Command::new(HAPROXY.path())
        .args(["-c", "-f"])
        .arg(path)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    let output = output.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let output = output.map_err(ServiceError::Spawn)?;
    Ok((!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned()))
}

/// Extracts the cause of a failure from HAProxy's output. The first alert has it; later ones only summarize.
pub fn failure_reason(output: &str) -> String {
    let alert = output.lines().find(|line| line.starts_with("[ALERT]"));
    let alert = alert.map(|line| line.split_once(" : ").map_or(line, |(_prefix, message)| message));
    let reason = alert.or_else(|| output.lines().rfind(|line| !line.trim().is_empty()));
    let reason = reason.unwrap_or("it reported no reason").trim().chars();
    reason
        .filter(|c| !c.is_control())
        .take(REASON_CHARS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_reason_is_the_first_alert() {
        let output = "[NOTICE]   (7) : haproxy version is 2.6.12\n\
                      [ALERT]    (7) : config : parsing [a.cfg:3] : unknown keyword 'x'\n\
                      [ALERT]    (7) : config : Fatal errors found in configuration.\n";
        assert_eq!(
            failure_reason(output),
            "config : parsing [a.cfg:3] : unknown keyword 'x'"
        );
        assert_eq!(
            failure_reason("libssl.so.3: not found\n\n"),
            "libssl.so.3: not found"
        );
        assert_eq!(failure_reason(""), "it reported no reason");
    }
}
