//! Host power control through systemd (power off, suspend, reboot), and the setup of the wake alarm.
//!
//! Guests are not handled here. They are shut down when systemd stops the agent, as in any other host
//! shutdown.

use std::process::{Output, Stdio};
use std::time::Duration;

use api::{ApiError, ErrorCode, PowerAction, Timestamp};
use tokio::process::Command;

use super::magic_wake::enable_wake_on_lan;

/// Time limit for systemd to accept or reject the request. The action itself happens afterwards.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// Error from a host power action.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PowerError {
    /// `systemctl` cannot be run.
    #[error("this host has no systemd; perform the power action manually")]
    NoSystemd,
    /// systemd rejected the request or did not respond.
    #[error("systemd did not perform the power action: {reason}")]
    Refused { reason: String },
    /// A program holds an inhibitor lock, which binds root too since systemd 257.
    #[error("a program blocks the power action ({reason}); `systemd-inhibit --list` shows all that do")]
    Inhibited { reason: String },
}

impl PowerError {
    /// Converts this error to its API representation.
    pub fn to_api(&self) -> ApiError {
        ApiError::new(ErrorCode::PowerFailed, self.to_string())
    }
}

/// Asks systemd to perform a power action. Returns shortly before the host goes down.
pub async fn request_action(action: PowerAction) -> Result<(), PowerError> {
    let verb = match action {
        PowerAction::Off => "poweroff",
        PowerAction::Restart => "reboot",
        PowerAction::Sleep => "suspend",
    };
    if action != PowerAction::Restart {
        enable_wake_on_lan().await;
    }
    systemctl(&["--no-ask-password", verb]).await
}

/// Powers the host off even if a program inhibits that, because the power is about to fail.
pub async fn force_power_off() -> Result<(), PowerError> {
    match request_action(PowerAction::Off).await {
        // `--check-inhibitors=no` would need polkit.
        Err(PowerError::Refused { .. } | PowerError::Inhibited { .. }) => {
            systemctl(&[
                "--no-block",
                "--job-mode=replace-irreversibly",
                "start",
                "poweroff.target",
            ])
            .await
        }
        outcome => outcome,
    }
}

async fn systemctl(arguments: &[&str]) -> Result<(), PowerError> {
    let output = run("systemctl", arguments).await?;
    if output.status.success() {
        return Ok(());
    }
    Err(refusal(&String::from_utf8_lossy(&output.stderr)))
}

fn first_line(stderr: &str) -> String {
    let line = stderr.lines().next().unwrap_or("no reason was given");
    line.chars().filter(|c| !c.is_control()).take(300).collect()
}

fn refusal(stderr: &str) -> PowerError {
    let reason = first_line(stderr);
    // systemctl's own check and logind's refusal are worded differently.
    if stderr.contains("inhibit") {
        PowerError::Inhibited { reason }
    } else {
        PowerError::Refused { reason }
    }
}

async fn run(program: &str, arguments: &[&str]) -> Result<Output, PowerError> {
    let command = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    match tokio::time::timeout(COMMAND_TIMEOUT, command).await {
        Ok(Ok(output)) => Ok(output),
        Ok(Err(_)) => Err(PowerError::NoSystemd),
        Err(_) => Err(PowerError::Refused {
            reason: format!("no response within {} s", COMMAND_TIMEOUT.as_secs()),
        }),
    }
}

/// Sets the hardware clock to power the host on at `time`, or clears its alarm.
///
/// # Errors
/// Returns the cause as text. Some clocks hold no alarm that is more than a day ahead, and some hosts have none.
pub async fn set_wake_alarm(time: Option<Timestamp>) -> Result<(), String> {
    let unix_s = time.map(|time| time.unix_ms().div_euclid(1000).to_string());
    let arguments = match &unix_s {
        Some(unix_s) => vec!["--mode", "no", "--time", unix_s],
        None => vec!["--mode", "disable"],
    };

    let output = run("rtcwake", &arguments).await;
    let output = output.map_err(|_| "rtcwake, which util-linux provides, does not run".to_owned())?;
    if output.status.success() {
        return Ok(());
    }
    Err(first_line(&String::from_utf8_lossy(&output.stderr)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inhibitor_is_told_from_other_refusals() {
        for stderr in [
            "Operation inhibited by \"APT\" (PID 7 \"apt-get\", user root), reason is \"APT is installing\".\n",
            "Call to Reboot failed: Operation denied due to active block inhibitor\n",
        ] {
            assert!(
                matches!(refusal(stderr), PowerError::Inhibited { .. }),
                "{stderr}"
            );
        }
        assert!(matches!(
            refusal("Failed to connect to bus\n"),
            PowerError::Refused { .. }
        ));
    }
}
