//! Renames and deletes files in a Windows guest. The guest agent has no commands for that, so PowerShell does it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::connection::{GuestAgent, refusal};
use super::error::GuestAgentError;

impl GuestAgent {
    /// Gives the file `from` the name `to`. It takes over the permissions of a file that has this name.
    pub(super) async fn replace_on_windows(&self, from: &str, to: &str) -> Result<(), GuestAgentError> {
        let (from, to) = (literal(from), literal(to));
        let script = format!(
            "$from = {from}; $to = {to}; \
             if ([IO.File]::Exists($to)) {{ [IO.File]::Replace($from, $to, [NullString]::Value) }} \
             else {{ [IO.File]::Move($from, $to) }}"
        );
        self.run_powershell(&script).await
    }

    pub(super) async fn delete_on_windows(&self, path: &str) -> Result<(), GuestAgentError> {
        let script = format!("[IO.File]::Delete({})", literal(path));
        self.run_powershell(&script).await
    }

    async fn run_powershell(&self, script: &str) -> Result<(), GuestAgentError> {
        let script =
            format!("try {{ {script} }} catch {{ [Console]::Error.Write($_.Exception.Message); exit 1 }}");
        let arguments = ["-NoProfile", "-NonInteractive", "-Command", script.as_str()];
        let pid = self.spawn("powershell.exe", &arguments, "").await?;

        let output = self.wait(pid).await?;
        if output.status == 0 {
            Ok(())
        } else {
            Err(refusal(&output.stderr))
        }
    }
}

/// Returns a PowerShell expression for `text`. Encoded, it is safe from both the command line's quoting and
/// PowerShell's, which also ends a string at a typographic quote.
fn literal(text: &str) -> String {
    let encoded = STANDARD.encode(text);
    format!("[Text.Encoding]::UTF8.GetString([Convert]::FromBase64String('{encoded}'))")
}
