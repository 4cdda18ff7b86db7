//! Interactive remote shell on a resizable pseudo-terminal.

use api::client::BoxedStream;
use api::guest_session::TerminalSize;
use tokio::sync::watch;

use super::channel::{ChannelStream, ChannelTarget};
use super::{SshError, SshSession};

/// A remote shell, which is closed when its stream is dropped.
pub struct Shell {
    /// The terminal's input and output.
    pub stream: BoxedStream,
    /// Send a new size here to resize the terminal.
    pub size: watch::Sender<TerminalSize>,
}

impl SshSession {
    /// Starts the user's login shell on a pseudo-terminal.
    ///
    /// # Errors
    /// Fails if the connection has closed or the server does not allow this user a shell.
    pub async fn shell(&self) -> Result<Shell, SshError> {
        let rejected = || SshError::ChannelRefused {
            address: self.address().to_owned(),
            reason: "the server does not allow a shell for this user".to_owned(),
        };
        let (size, sizes) = watch::channel(TerminalSize::default());
        let TerminalSize { cols, rows } = TerminalSize::default();
        let open = async {
            let mut channel = self.open_session_channel().await?;
            let pty_request = channel.request_pty(true, "xterm-256color", cols, rows, 0, 0, &[]);
            if pty_request.await.is_err() || !self.request_succeeded(&mut channel).await? {
                return Err(self.closed_error().unwrap_or_else(rejected));
            }
            if channel.request_shell(true).await.is_err() || !self.request_succeeded(&mut channel).await? {
                return Err(self.closed_error().unwrap_or_else(rejected));
            }
            Ok(ChannelStream::new(
                channel,
                self.connection(),
                ChannelTarget::Shell { sizes },
            ))
        };
        let deadline = self.channel_timeout();
        match tokio::time::timeout(deadline, open).await {
            Ok(stream) => Ok(Shell {
                stream: Box::new(stream?),
                size,
            }),
            Err(_) => Err(self.timeout_error("opening a shell", deadline)),
        }
    }
}
