//! What the app and the CLI share to run scripts in a guest with the system's `ssh` program.

use std::process::Output;

/// Options for a login that no user attends: it never prompts, and ends if the guest stops responding.
pub const UNATTENDED_OPTIONS: [&str; 6] = [
    "BatchMode=yes",
    "StrictHostKeyChecking=accept-new",
    "ConnectTimeout=15",
    "ServerAliveInterval=10",
    "ServerAliveCountMax=3",
    "ClearAllForwardings=yes",
];

/// Returns the last non-empty line of a process's stderr.
pub fn last_error_line(output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let last = stderr.lines().rfind(|line| !line.trim().is_empty());
    last.unwrap_or("no error output").trim().to_owned()
}
