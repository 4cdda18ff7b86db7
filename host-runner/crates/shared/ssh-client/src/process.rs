//! A remote command whose input and output are binary streams.

use api::client::error_text::sanitize;
use bytes::Bytes;
use russh::client::Msg;
use russh::{Channel, ChannelMsg};

use super::{CommandOutcome, SshError, SshSession};

/// Limit on the captured stderr.
const STDERR_BYTES_MAX: usize = 4096;

/// A running remote command.
///
/// russh serves all channels of a connection from one loop, so output that is left unread holds up the
/// session's other channels. The methods have no timeout, other than that of the connection's keepalives.
#[derive(Debug)]
pub struct RemoteProcess {
    session: SshSession,
    channel: Channel<Msg>,
    stderr: Vec<u8>,
    status: Option<u32>,
    has_ended: bool,
}

impl SshSession {
    /// Starts a command in the remote login shell.
    ///
    /// # Errors
    /// Fails if the connection has closed or the server refuses another channel.
    pub async fn spawn(&self, command: &str) -> Result<RemoteProcess, SshError> {
        let channel = self.open_session_channel().await?;
        if channel.exec(true, command).await.is_err() {
            return Err(self.connection().closed_error());
        }
        Ok(RemoteProcess {
            session: self.clone(),
            channel,
            stderr: Vec::new(),
            status: None,
            has_ended: false,
        })
    }
}

impl RemoteProcess {
    /// Writes to the command's stdin.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), SshError> {
        let written = self.channel.data_bytes(bytes.to_vec()).await;
        written.map_err(|_| self.session.connection().closed_error())
    }

    /// Closes the command's stdin.
    pub async fn close_input(&mut self) -> Result<(), SshError> {
        let closed = self.channel.eof().await;
        closed.map_err(|_| self.session.connection().closed_error())
    }

    /// Returns the next part of stdout, or `None` once the command has ended. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the connection is lost or the server does not run commands.
    pub async fn read(&mut self) -> Result<Option<Bytes>, SshError> {
        while !self.has_ended {
            match self.channel.wait().await {
                Some(ChannelMsg::Data { data }) => return Ok(Some(data)),
                Some(ChannelMsg::ExtendedData { data, .. }) => {
                    self.stderr.extend_from_slice(&data);
                    // Keep the tail, which explains why the command exited.
                    let excess = self.stderr.len().saturating_sub(STDERR_BYTES_MAX);
                    self.stderr.drain(..excess);
                }
                Some(ChannelMsg::ExitStatus { exit_status }) => self.status = Some(exit_status),
                Some(ChannelMsg::Failure) => {
                    return Err(SshError::ChannelRefused {
                        address: self.session.address().to_owned(),
                        reason: "the server does not allow command execution".to_owned(),
                    });
                }
                Some(ChannelMsg::Close) => self.has_ended = true,
                Some(_) => {}
                None if self.status.is_some() => self.has_ended = true,
                None => return Err(self.session.connection().closed_error()),
            }
        }
        Ok(None)
    }

    /// Returns the exit status and stderr, which are complete once [`read`](Self::read) has returned `None`.
    pub fn outcome(&self) -> CommandOutcome {
        CommandOutcome {
            status: self.status,
            complaint: sanitize(&String::from_utf8_lossy(&self.stderr), STDERR_BYTES_MAX),
        }
    }

    /// Closes the channel, which ends a command that reads its stdin or writes to its stdout.
    pub async fn close(self) {
        // A failure means that the channel is already closed.
        let _ = self.channel.close().await;
    }
}
