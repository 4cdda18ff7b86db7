//! Runs the programs that configure the host's network (`ip`, `nft`, `dnsmasq`). A change is passed on
//! standard input as a single batch.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::NetworkError;

/// Time limit for one command.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// A fixed `PATH`: depending on how the agent was started, its own may lack the `sbin` directories.
pub(super) const SEARCH_PATH: &str = "/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin";

/// Returns whether `program` exists in [`SEARCH_PATH`].
pub fn is_installed(program: &str) -> bool {
    let mut dirs = SEARCH_PATH.split(':');
    dirs.any(|dir| Path::new(dir).join(program).exists())
}

/// Runs a program to completion and returns its standard output.
///
/// # Errors
/// Fails if the program is missing, exits with an error or times out.
pub async fn run(program: &'static str, arguments: &[&str], input: &str) -> Result<String, NetworkError> {
    let spawn_error = |err| NetworkError::Spawn { program, err };
    let mut child = Command::new(program)
        .args(arguments)
        .env("PATH", SEARCH_PATH)
        .env("LC_ALL", "C")
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(spawn_error)?;
    let child_stdin = child.stdin.take();
    let work = async {
        let write_input = async {
            if let Some(mut stdin) = child_stdin {
                // If the program exits before reading all input, its standard error gives the reason.
                let _ignored = stdin.write_all(input.as_bytes()).await;
            }
        };
        tokio::join!(write_input, child.wait_with_output()).1
    };
    let output = tokio::time::timeout(COMMAND_TIMEOUT, work)
        .await
        .map_err(|_| NetworkError::TimedOut { program })?
        .map_err(spawn_error)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    // Skip the boxed banner that wireguard-go prints first.
    let is_banner = |line: &str| line.starts_with(['┌', '│', '└']);
    let line = stderr
        .lines()
        .find(|line| !line.trim().is_empty() && !is_banner(line));
    Err(NetworkError::CommandFailed {
        program,
        message: line.unwrap_or("no error message").trim().to_owned(),
    })
}

/// Runs a program and parses its output as JSON.
///
/// # Errors
/// Those of [`run`], or the output is not the expected JSON.
pub async fn json<T: DeserializeOwned>(program: &'static str, arguments: &[&str]) -> Result<T, NetworkError> {
    serde_json::from_str(&run(program, arguments, "").await?).map_err(|error| NetworkError::CommandFailed {
        program,
        message: format!("unexpected JSON output: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_stdout_or_first_error_line() {
        assert_eq!(run("cat", &[], "one\ntwo\n").await.unwrap(), "one\ntwo\n");
        let failure = run(
            "sh",
            &[
                "-c",
                "printf '\\n┌──┐\\n│ hi │\\n└──┘\\n' >&2; echo 'no such thing' >&2; exit 3",
            ],
            "unheard",
        );
        let failure = failure.await.unwrap_err().to_string();
        assert!(failure.ends_with("no such thing"), "{failure}");
        let missing = run("no-such-program", &[], "").await.unwrap_err();
        assert!(matches!(missing, NetworkError::Spawn { .. }));
    }
}
