//! Queries systemd about shutdown and user lingering. Uses `systemctl` and `loginctl`, which always match the
//! running version of systemd.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// Generous, because a host is busy during shutdown and a timeout there leaves its guests running.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether systemd is stopping all units: the system's for a shutdown or reboot, or the user's after
/// the last logout.
///
/// Stopping or restarting a single unit does not count. Returns `false` on hosts without systemd.
pub async fn is_shutting_down() -> bool {
    let system_state = first_output_line("systemctl", &["is-system-running"]);
    let user_state = async {
        if rustix::process::geteuid().is_root() {
            return None;
        }
        first_output_line("systemctl", &["--user", "is-system-running"]).await
    };
    let (system_state, user_state) = tokio::join!(system_state, user_state);
    [system_state, user_state]
        .into_iter()
        .flatten()
        .any(|state| state == "stopping")
}

/// Returns whether this process's children survive the user's last logout, or `None` if logouts do not affect
/// them.
pub(super) async fn is_lingering() -> Option<bool> {
    let uid = rustix::process::getuid().as_raw();
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    if !is_in_user_slice(&cgroups, uid) {
        return None;
    }
    let uid = uid.to_string();
    match first_output_line("loginctl", &["show-user", &uid, "--property=Linger", "--value"])
        .await?
        .as_str()
    {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

/// Returns whether `cgroups` places a process in the user's slice, which is stopped on logout.
fn is_in_user_slice(cgroups: &str, uid: u32) -> bool {
    cgroups.contains(&format!("/user-{uid}.slice/"))
}

/// Returns the first line of a program's output, regardless of its exit status. Returns `None` if the program
/// is missing or times out.
async fn first_output_line(program: &str, arguments: &[&str]) -> Option<String> {
    let command = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(COMMAND_TIMEOUT, command).await.ok()?.ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().next().map(|line| line.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_sessions_are_in_user_slice_and_services_are_not() {
        for cgroups in [
            "0::/user.slice/user-1000.slice/session-3.scope\n",
            "0::/user.slice/user-1000.slice/user@1000.service/app.slice/run-r1.service\n",
            "4:memory:/\n1:name=systemd:/user.slice/user-1000.slice/session-3.scope\n",
        ] {
            assert!(is_in_user_slice(cgroups, 1000), "{cgroups}");
            assert!(!is_in_user_slice(cgroups, 100), "{cgroups}");
        }
        assert!(!is_in_user_slice("0::/system.slice/host-runner.service\n", 1000));
    }

    #[tokio::test]
    async fn missing_program_or_empty_output_yields_none() {
        assert_eq!(first_output_line("no-such-program-here", &[]).await, None);
        assert_eq!(first_output_line("true", &[]).await, None);
        assert_eq!(
            first_output_line("echo", &["stopping"]).await.as_deref(),
            Some("stopping")
        );
    }
}
