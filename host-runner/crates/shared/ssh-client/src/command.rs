//! Remote command execution, for setting up a host that has no agent yet.

use std::time::Duration;

use api::client::error_text::sanitize;
use bytes::Bytes;
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelWriteHalf};

use super::{SshError, SshSession};

/// Size of each write to the command's stdin.
const STDIN_CHUNK_BYTES: usize = 128 * 1024;
/// Limit on each stdout line and on the captured stderr.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;

/// Progress of a running remote command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandProgress<'a> {
    /// Total number of bytes sent to stdin so far.
    Sent(usize),
    /// A line printed to stdout.
    Line(&'a str),
}

/// Outcome of a remote command.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CommandOutcome {
    /// The exit status; `None` if a signal terminated the command.
    pub status: Option<u32>,
    /// The tail of stderr, sanitized for display.
    pub complaint: String,
}

impl SshSession {
    /// Runs a command in the remote login shell with `input` as its stdin. Calls `on_progress` for each line
    /// of stdout and each chunk of input sent.
    ///
    /// # Errors
    /// Fails if the connection has closed or the server rejects the command. Returns
    /// [`SshError::DeadlineExceeded`] if there is no activity for `idle_timeout`.
    pub async fn run(
        &self,
        command: &str,
        input: Bytes,
        idle_timeout: Duration,
        on_progress: &mut (dyn FnMut(CommandProgress<'_>) + Send),
    ) -> Result<CommandOutcome, SshError> {
        let channel = self.open_session_channel().await?;
        if let Err(error) = channel.exec(true, command).await {
            return Err(self.closed_error().unwrap_or_else(|| SshError::Protocol {
                address: self.address().to_owned(),
                err: error,
            }));
        }
        self.drive_command(channel, input, idle_timeout, on_progress)
            .await
    }

    async fn drive_command(
        &self,
        channel: Channel<Msg>,
        input: Bytes,
        idle_timeout: Duration,
        on_progress: &mut (dyn FnMut(CommandProgress<'_>) + Send),
    ) -> Result<CommandOutcome, SshError> {
        let (mut channel_reader, channel_writer) = channel.split();
        let (progress_tx, mut progress_rx) = tokio::sync::mpsc::channel(4);
        let sending = write_stdin(&channel_writer, input, progress_tx);
        tokio::pin!(sending);
        let (mut is_sending, mut progress_closed) = (true, false);
        let mut collector = OutputCollector::default();
        let result = loop {
            let next = tokio::time::timeout(idle_timeout, async {
                tokio::select! {
                    biased;
                    () = &mut sending, if is_sending => CommandStep::StdinDone,
                    sent = progress_rx.recv(), if !progress_closed => CommandStep::StdinProgress(sent),
                    message = channel_reader.wait() => CommandStep::Message(message),
                }
            });
            match next.await {
                Ok(CommandStep::StdinDone) => is_sending = false,
                Ok(CommandStep::StdinProgress(Some(sent))) => on_progress(CommandProgress::Sent(sent)),
                Ok(CommandStep::StdinProgress(None)) => progress_closed = true,
                Ok(CommandStep::Message(Some(message))) => {
                    if !collector.handle_message(message, on_progress) {
                        break Ok(());
                    }
                }
                // The channel ended without a close message: the connection has dropped.
                Ok(CommandStep::Message(None)) => break self.closed_error().map_or(Ok(()), Err),
                Err(_) => break Err(self.timeout_error("running a command", idle_timeout)),
            }
        };
        // A failure means that the channel is already closed.
        let _ = channel_writer.close().await;
        result?;
        collector.finish(on_progress, self)
    }
}

enum CommandStep {
    StdinDone,
    StdinProgress(Option<usize>),
    Message(Option<ChannelMsg>),
}

/// Writes `input` to the command's stdin, reporting the total sent after each chunk.
async fn write_stdin(
    channel_writer: &ChannelWriteHalf<Msg>,
    input: Bytes,
    progress_tx: tokio::sync::mpsc::Sender<usize>,
) {
    let mut sent = 0;
    while sent < input.len() {
        let end = input.len().min(sent + STDIN_CHUNK_BYTES);
        if channel_writer.data_bytes(input.slice(sent..end)).await.is_err() {
            return;
        }
        sent = end;
        let _ = progress_tx.send(sent).await;
    }
    let _ = channel_writer.eof().await;
}

/// Accumulates a command's output and exit status.
#[derive(Default)]
struct OutputCollector {
    line: Vec<u8>,
    stderr: Vec<u8>,
    status: Option<u32>,
    rejected: bool,
}

impl OutputCollector {
    /// Handles a channel message. Returns false once the command has finished or been rejected.
    fn handle_message(
        &mut self,
        message: ChannelMsg,
        on_progress: &mut (dyn FnMut(CommandProgress<'_>) + Send),
    ) -> bool {
        match message {
            ChannelMsg::Data { data } => {
                for byte in &data {
                    if *byte == b'\n' {
                        self.emit_line(on_progress);
                    } else if self.line.len() < OUTPUT_BYTES_MAX {
                        self.line.push(*byte);
                    }
                }
            }
            ChannelMsg::ExtendedData { data, .. } => {
                self.stderr.extend_from_slice(&data);
                // Keep the tail, which explains why the command exited.
                let excess = self.stderr.len().saturating_sub(OUTPUT_BYTES_MAX);
                self.stderr.drain(..excess);
            }
            ChannelMsg::ExitStatus { exit_status } => self.status = Some(exit_status),
            ChannelMsg::Failure => self.rejected = true,
            ChannelMsg::Close => return false,
            _ => {}
        }
        !self.rejected
    }

    fn emit_line(&mut self, on_progress: &mut (dyn FnMut(CommandProgress<'_>) + Send)) {
        on_progress(CommandProgress::Line(
            String::from_utf8_lossy(&self.line).trim_end_matches('\r'),
        ));
        self.line.clear();
    }

    fn finish(
        mut self,
        on_progress: &mut (dyn FnMut(CommandProgress<'_>) + Send),
        session: &SshSession,
    ) -> Result<CommandOutcome, SshError> {
        if self.rejected {
            return Err(SshError::ChannelRefused {
                address: session.address().to_owned(),
                reason: "the server does not allow command execution".to_owned(),
            });
        }
        if !self.line.is_empty() {
            self.emit_line(on_progress);
        }
        Ok(CommandOutcome {
            status: self.status,
            complaint: sanitize(&String::from_utf8_lossy(&self.stderr), OUTPUT_BYTES_MAX),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect_lines(chunks: &[&[u8]]) -> Vec<String> {
        let mut lines = Vec::new();
        let mut on_progress = |progress: CommandProgress<'_>| {
            if let CommandProgress::Line(line) = progress {
                lines.push(line.to_owned());
            }
        };
        let mut collector = OutputCollector::default();
        for chunk in chunks {
            let data = Bytes::copy_from_slice(chunk);
            assert!(collector.handle_message(ChannelMsg::Data { data }, &mut on_progress));
        }
        assert!(!collector.handle_message(ChannelMsg::Close, &mut on_progress));
        lines
    }

    #[test]
    fn reassembles_lines_split_across_chunks() {
        assert_eq!(collect_lines(&[b"one\ntw", b"o\r\n", b"\n"]), ["one", "two", ""]);
    }

    #[test]
    fn truncates_overlong_line() {
        let long = vec![b'x'; 3 * OUTPUT_BYTES_MAX];
        assert_eq!(collect_lines(&[&long, b"\n"])[0].len(), OUTPUT_BYTES_MAX);
    }

    #[test]
    fn keeps_tail_of_long_stderr() {
        let mut collector = OutputCollector::default();
        for chunk in [vec![b'x'; 2 * OUTPUT_BYTES_MAX], b"No space left".to_vec()] {
            let data = chunk.into();
            collector.handle_message(ChannelMsg::ExtendedData { data, ext: 1 }, &mut |_| {});
        }
        assert!(collector.stderr.ends_with(b"No space left"));
        assert_eq!(collector.stderr.len(), OUTPUT_BYTES_MAX);
    }
}
