//! The guest agent's commands for processes and files.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::connection::{GuestAgent, refusal, within};
use super::error::GuestAgentError;

/// The guest logs every poll of a process, so polls slow down to this interval.
const PROCESS_POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
pub(super) const PROCESS_POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// The result of a process that has exited.
#[derive(Debug)]
pub(super) struct CommandOutput {
    pub status: u8,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct GuestPid(i64);

/// An open file, which stays open in the guest until [`GuestAgent::close`].
#[derive(Debug, Clone, Copy)]
pub(super) struct FileHandle(i64);

impl GuestAgent {
    /// Runs a shell script as root, and returns its output. Unlike an argument, the script does not appear in the
    /// guest's log or process list, so it may contain secrets.
    pub async fn run_script(&self, script: &str, timeout: Duration) -> Result<Vec<u8>, GuestAgentError> {
        let run = async { self.wait(self.spawn("/bin/sh", &["-s"], script).await?).await };
        match within(timeout, run).await? {
            CommandOutput {
                status: 0, stdout, ..
            } => Ok(stdout),
            failure => Err(refusal(&failure.stderr)),
        }
    }

    pub(super) async fn spawn(
        &self,
        program: &str,
        arguments: &[&str],
        input: &str,
    ) -> Result<GuestPid, GuestAgentError> {
        let mut request = json!({ "path": program, "arg": arguments, "capture-output": true });
        if !input.is_empty() {
            request["input-data"] = STANDARD.encode(input).into();
        }
        let pid = self.call("guest-exec", request).await?["pid"].as_i64();
        pid.map(GuestPid).ok_or(GuestAgentError::BadResponse)
    }

    /// Returns a process's result if it has exited. The guest agent then forgets it.
    pub(super) async fn try_wait(&self, pid: GuestPid) -> Result<Option<CommandOutput>, GuestAgentError> {
        let result = self.call("guest-exec-status", json!({ "pid": pid.0 })).await?;
        if result["exited"] != true {
            return Ok(None);
        }
        let by_signal = || result["signal"].as_u64()?.checked_add(128);
        let status = result["exitcode"].as_u64().or_else(by_signal);
        Ok(Some(CommandOutput {
            status: status
                .and_then(|status| status.try_into().ok())
                .unwrap_or(u8::MAX),
            stdout: decode(&result["out-data"])?,
            stderr: decode(&result["err-data"])?,
        }))
    }

    pub(super) async fn wait(&self, pid: GuestPid) -> Result<CommandOutput, GuestAgentError> {
        let mut delay = PROCESS_POLL_INTERVAL_MIN;
        loop {
            tokio::time::sleep(delay).await;
            if let Some(output) = self.try_wait(pid).await? {
                return Ok(output);
            }
            delay = (delay * 2).min(PROCESS_POLL_INTERVAL_MAX);
        }
    }

    /// Opens a file with a mode of `fopen`.
    pub(super) async fn open(&self, path: &str, mode: &str) -> Result<FileHandle, GuestAgentError> {
        let handle = self
            .call("guest-file-open", json!({ "path": path, "mode": mode }))
            .await?;
        handle
            .as_i64()
            .map(FileHandle)
            .ok_or(GuestAgentError::BadResponse)
    }

    /// Reads up to `count` bytes, and none at the end of the file.
    pub(super) async fn read(&self, file: FileHandle, count: usize) -> Result<Vec<u8>, GuestAgentError> {
        let result = self
            .call("guest-file-read", json!({ "handle": file.0, "count": count }))
            .await?;
        let data = decode(&result["buf-b64"])?;
        (data.len() <= count)
            .then_some(data)
            .ok_or(GuestAgentError::BadResponse)
    }

    pub(super) async fn write(&self, file: FileHandle, data: &[u8]) -> Result<(), GuestAgentError> {
        let request = json!({ "handle": file.0, "buf-b64": STANDARD.encode(data) });
        if self.call("guest-file-write", request).await?["count"] != data.len() {
            return Err(refusal(b"the file was written only in part"));
        }
        self.call("guest-file-flush", json!({ "handle": file.0 }))
            .await
            .map(drop)
    }

    pub(super) async fn rewind(&self, file: FileHandle) -> Result<(), GuestAgentError> {
        let request = json!({ "handle": file.0, "offset": 0, "whence": "set" });
        self.call("guest-file-seek", request).await.map(drop)
    }

    pub(super) async fn position(&self, file: FileHandle) -> Result<u64, GuestAgentError> {
        let request = json!({ "handle": file.0, "offset": 0, "whence": "cur" });
        let position = self.call("guest-file-seek", request).await?["position"].as_u64();
        position.ok_or(GuestAgentError::BadResponse)
    }

    pub(super) async fn close(&self, file: FileHandle) -> Result<(), GuestAgentError> {
        self.call("guest-file-close", json!({ "handle": file.0 }))
            .await
            .map(drop)
    }
}

pub(super) fn decode(base64: &Value) -> Result<Vec<u8>, GuestAgentError> {
    (STANDARD.decode(base64.as_str().unwrap_or_default())).map_err(|_| GuestAgentError::BadResponse)
}
