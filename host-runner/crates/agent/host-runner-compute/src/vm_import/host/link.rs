//! A blocking interface to an SSH session, with timeouts and cancellation.

use std::sync::OnceLock;
use std::time::Duration;

use api::client::TransportError as _;
use api::shell_quote;
use api::{ApiError, ErrorCode};
use ssh_client::{RemoteProcess, SshError, SshSession};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{SCRIPT_PROLOGUE, script_error};
use crate::vm_import::error::VmImportError;

/// Limit on a script's output: ample for the definitions of a few thousand VMs.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// An SSH session to a source.
#[derive(Debug)]
pub struct Link {
    session: SshSession,
    runtime: Handle,
    timeout: Duration,
    cancel: CancellationToken,
    /// Why the connection was lost. Disk readers pass on only that a read failed.
    failure: OnceLock<ApiError>,
}

impl Link {
    pub fn new(session: SshSession, runtime: Handle, timeout: Duration, cancel: CancellationToken) -> Self {
        Self {
            session,
            runtime,
            timeout,
            cancel,
            failure: OnceLock::new(),
        }
    }

    /// Returns a link over the same session that cannot be cancelled.
    pub fn uncancellable(&self, timeout: Duration) -> Self {
        Self::new(
            self.session.clone(),
            self.runtime.clone(),
            timeout,
            CancellationToken::new(),
        )
    }

    /// Waits for an operation on the session.
    pub fn wait<T>(&self, operation: impl Future<Output = Result<T, SshError>>) -> Result<T, VmImportError> {
        self.check()?;
        let timed = async { tokio::time::timeout(self.timeout, operation).await };
        let outcome = self.runtime.block_on(self.cancel.run_until_cancelled(timed));
        let failure = match outcome.ok_or(VmImportError::Cancelled)? {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error.to_api(),
            Err(_) => {
                let (address, seconds) = (self.session.address(), self.timeout.as_secs());
                ApiError::new(
                    ErrorCode::TimedOut,
                    format!("{address} sent nothing for {seconds} s"),
                )
            }
        };
        Err(VmImportError::Connection(
            self.failure.get_or_init(|| failure).clone(),
        ))
    }

    /// Fails if the connection was lost or the work was cancelled.
    pub fn check(&self) -> Result<(), VmImportError> {
        match self.failure.get() {
            _ if self.cancel.is_cancelled() => Err(VmImportError::Cancelled),
            Some(failure) => Err(VmImportError::Connection(failure.clone())),
            None => Ok(()),
        }
    }

    /// Starts a script in `sh`, whatever the user's login shell is.
    pub fn spawn(&self, script: &str) -> Result<RemoteProcess, VmImportError> {
        let command = format!(
            "exec sh -c {}",
            shell_quote(&format!("{SCRIPT_PROLOGUE}{script}"))
        );
        self.wait(self.session.spawn(&command))
    }

    /// Ends a process without waiting for it.
    pub fn abandon(&self, process: RemoteProcess) {
        self.runtime.spawn(process.close());
    }

    /// Runs a script and returns its output.
    pub fn run(&self, script: &str) -> Result<Vec<u8>, VmImportError> {
        /// Separates the output from whatever the login shell prints first.
        const START: &str = "millpond-output-begins\n";
        let mut process = self.spawn(&format!("echo {START}{script}"))?;
        self.wait(process.close_input())?;
        let mut output = Vec::new();
        while let Some(bytes) = self.wait(process.read())? {
            output.extend_from_slice(&bytes);
            if output.len() > OUTPUT_BYTES_MAX {
                self.abandon(process);
                return Err(script_error("it printed too much"));
            }
        }
        let outcome = process.outcome();
        match output
            .windows(START.len())
            .position(|window| window == START.as_bytes())
        {
            Some(start) if outcome.status == Some(0) => Ok(output.split_off(start + START.len())),
            _ => Err(script_error(&outcome.complaint)),
        }
    }
}
