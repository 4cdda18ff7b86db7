//! Drives `guestfish`, the shell of libguestfs, through its standard input and output.
//!
//! Every command is followed by `echo` of a random marker, which the appliance never sees, so no output can pass for
//! the end of a reply. File content arrives through a FIFO, so the agent decides how much of it to take.
//!
//! Source: guestfish(1), "Quoting" and "Exit on error behaviour".

use std::fmt::Write as _;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::{CWD, Mode};
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::timeout;

use super::error::BrowseError;
use super::path::display_text;
use crate::hypervisor::kill_on_agent_exit;

/// How long a command may take, or a transfer may go without data.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// guestfish reads lines into a buffer of 8 KiB, and would run the rest of a longer one as another command.
const LINE_BYTES_MAX: usize = 8000;
const REPLY_BYTES_MAX: usize = 1 << 20;
/// Precedes the message of a failed command.
const ERROR_PREFIX: &str = "libguestfs: error: ";

/// A guestfish process. Dropping it kills the process and its appliance.
#[derive(Debug)]
pub struct Guestfish {
    child: Child,
    input: ChildStdin,
    replies: Replies,
    fifo_path: PathBuf,
    /// The FIFO of the current transfer.
    fifo: Option<pipe::Receiver>,
    /// Whether a command has yet to reply: that of the current transfer, or one whose caller was cancelled.
    awaits_reply: bool,
}

/// Standard output and standard error of guestfish.
#[derive(Debug)]
struct Replies {
    output: pipe::Receiver,
    received: Vec<u8>,
    /// The line that ends a reply.
    marker: String,
}

impl Guestfish {
    /// Starts `command`, and creates a FIFO at `fifo_path`.
    pub fn spawn(mut command: Command, fifo_path: PathBuf) -> io::Result<Self> {
        rustix::fs::mkfifoat(CWD, &fifo_path, Mode::RUSR | Mode::WUSR)?;
        let (reader, writer) = io::pipe()?;
        command
            .stdin(Stdio::piped())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .process_group(0)
            .kill_on_drop(true);
        // A watchdog process of libguestfs then kills QEMU.
        kill_on_agent_exit(&mut command);
        let mut child = command.spawn()?;
        Ok(Self {
            input: child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?,
            child,
            replies: Replies {
                output: pipe::Receiver::from_owned_fd(reader.into())?,
                received: Vec::new(),
                marker: format!("end{:032x}\n", rand::random::<u128>()),
            },
            fifo_path,
            fifo: None,
            awaits_reply: false,
        })
    }

    /// Runs a command, and returns its output without the final newline.
    pub async fn run(&mut self, command: &'static str, arguments: &[&[u8]]) -> Result<Vec<u8>, BrowseError> {
        self.run_within(COMMAND_TIMEOUT, command, arguments).await
    }

    /// Like [`run`](Self::run), for a slow command.
    pub async fn run_within(
        &mut self,
        limit: Duration,
        command: &'static str,
        arguments: &[&[u8]],
    ) -> Result<Vec<u8>, BrowseError> {
        self.send(command, arguments).await?;
        self.reply_within(limit).await
    }

    async fn reply_within(&mut self, limit: Duration) -> Result<Vec<u8>, BrowseError> {
        let reply = timeout(limit, self.replies.next()).await.map_err(unresponsive)?;
        self.awaits_reply = false;
        reply
    }

    /// Starts a command of the form `COMMAND REMOTE LOCAL OPTIONS`. [`read`](Self::read) returns what it writes to the
    /// local file. The next command aborts the transfer.
    pub async fn start_transfer(
        &mut self,
        command: &'static str,
        remote: &[u8],
        options: &[&[u8]],
    ) -> Result<(), BrowseError> {
        let local = self.fifo_path.clone();
        let mut arguments = vec![remote, local.as_os_str().as_bytes()];
        arguments.extend(options);
        self.send(command, &arguments).await?;
        // Opened for writing too, so that it does not read as ended before guestfish has opened it.
        let fifo = pipe::OpenOptions::new().read_write(true).open_receiver(local);
        self.fifo = Some(fifo.map_err(failure)?);
        Ok(())
    }

    /// Returns the next `length` bytes of the transfer, or fewer at its end.
    pub async fn read(&mut self, length: usize) -> Result<Vec<u8>, BrowseError> {
        let Some(fifo) = &mut self.fifo else {
            return Ok(Vec::new());
        };
        let (mut data, mut filled) = (vec![0; length], 0);
        while filled < length && self.awaits_reply {
            tokio::select! {
                count = timeout(COMMAND_TIMEOUT, fifo.read(&mut data[filled..])) => {
                    filled += count.map_err(unresponsive)?.map_err(failure)?;
                }
                reply = self.replies.next() => {
                    self.awaits_reply = false;
                    reply?;
                }
            }
        }
        // The command has ended, so the rest is in the FIFO, although the runtime may not have noticed yet.
        while filled < length {
            match rustix::io::read(&*fifo, &mut data[filled..]) {
                Ok(0) | Err(rustix::io::Errno::AGAIN) => break,
                count => filled += count.map_err(failure)?,
            }
        }
        data.truncate(filled);
        Ok(data)
    }

    /// Makes a running transfer fail by closing its FIFO, and discards the reply that is outstanding.
    async fn abort_transfer(&mut self) -> Result<(), BrowseError> {
        if self.awaits_reply {
            // Until it has opened the FIFO, guestfish would wait forever for a reader.
            tolerate_failure(self.read(1).await)?;
        }
        self.fifo = None;
        if self.awaits_reply {
            tolerate_failure(self.reply_within(COMMAND_TIMEOUT).await)?;
        }
        Ok(())
    }

    async fn send(&mut self, command: &'static str, arguments: &[&[u8]]) -> Result<(), BrowseError> {
        let line = command_line(command, arguments)?;
        self.abort_transfer().await?;
        let script = format!("{line}\necho {}", self.replies.marker);
        let written = self.input.write_all(script.as_bytes()).await;
        self.awaits_reply = true;

        match written {
            // guestfish has exited, and the reply says why.
            Err(err) if err.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written.map_err(failure),
        }
    }
}

impl Drop for Guestfish {
    fn drop(&mut self) {
        // The child has not been waited for, so its process group ID cannot have been reused.
        let group = self
            .child
            .id()
            .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(group) = group {
            let _already_gone = rustix::process::kill_process_group(group, Signal::KILL);
        }
    }
}

impl Replies {
    /// Waits for the next reply. Cancel safe.
    async fn next(&mut self) -> Result<Vec<u8>, BrowseError> {
        while !self.received.ends_with(self.marker.as_bytes()) {
            if self.received.len() > REPLY_BYTES_MAX {
                return Err(failure("its reply is too long"));
            }
            if self.output.read_buf(&mut self.received).await.map_err(failure)? == 0 {
                let output = display_text(self.received.trim_ascii());
                return Err(failure(format!("guestfish has exited ({output})")));
            }
        }
        let mut reply = std::mem::take(&mut self.received);
        reply.truncate(reply.len() - self.marker.len());
        parse_reply(reply)
    }
}

/// Turns the failure of one command into `None`, and passes a failure of the appliance on.
pub fn tolerate_failure<T>(result: Result<T, BrowseError>) -> Result<Option<T>, BrowseError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(BrowseError::Read { .. } | BrowseError::InvalidPath { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Builds a command whose failure does not end guestfish. Arguments are quoted, and all bytes but a few harmless ones
/// are written in hexadecimal.
fn command_line(command: &'static str, arguments: &[&[u8]]) -> Result<String, BrowseError> {
    let mut line = format!("-{command}");
    for argument in arguments {
        line.push_str(" \"");
        for &byte in *argument {
            if byte.is_ascii_alphanumeric() || b"/._-".contains(&byte) {
                line.push(char::from(byte));
            } else {
                // Writing to a String cannot fail.
                let _ = write!(line, "\\x{byte:02x}");
            }
        }
        line.push('"');
    }
    if line.len() > LINE_BYTES_MAX || arguments.iter().any(|argument| argument.contains(&0)) {
        return Err(BrowseError::InvalidPath {
            rule: "is too long or invalid; download a folder above it instead",
        });
    }
    Ok(line)
}

fn parse_reply(mut reply: Vec<u8>) -> Result<Vec<u8>, BrowseError> {
    let text = String::from_utf8_lossy(&reply);
    if let Some((_, message)) = text.split_once(ERROR_PREFIX) {
        let reason = display_text(message.lines().next().unwrap_or_default().as_bytes());
        // libguestfs has no error codes for a lost appliance.
        let is_lost = ["appliance closed the connection", "call launch before using"]
            .iter()
            .any(|symptom| reason.contains(symptom));
        return Err(if is_lost {
            failure("its VM has exited")
        } else {
            BrowseError::Read { reason }
        });
    }
    reply.pop_if(|byte| *byte == b'\n');
    Ok(reply)
}

fn failure(reason: impl std::fmt::Display) -> BrowseError {
    BrowseError::Appliance {
        reason: reason.to_string(),
    }
}

fn unresponsive(_: tokio::time::error::Elapsed) -> BrowseError {
    failure("it does not respond")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_cannot_end_its_quotes_or_its_line() {
        let line = command_line("lstatns", &[b"/v0/a b\"\n!|\\\xff"]).unwrap();
        assert_eq!(line, r#"-lstatns "/v0/a\x20b\x22\x0a\x21\x7c\x5c\xff""#);
        assert!(command_line("lstatns", &[&[b' '; 2000]]).is_err());
        assert!(command_line("lstatns", &[b"a\0b"]).is_err());
    }

    #[test]
    fn failed_command_differs_from_lost_appliance() {
        let parse = |text: &str| parse_reply(text.into());
        assert_eq!(parse("ext4\n").unwrap(), b"ext4");
        let missing = parse("*stdin*:3: libguestfs: error: lstatns: No such file\nmore\n");
        assert!(matches!(missing, Err(BrowseError::Read { reason }) if reason == "lstatns: No such file"));
        let lost = parse("*stdin*:4: libguestfs: error: appliance closed the connection unexpectedly.\n");
        assert!(matches!(lost, Err(BrowseError::Appliance { .. })));
    }

    #[tokio::test]
    async fn reply_to_a_cancelled_command_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let mut echo = Command::new("sh");
        let script = r#"while read -r line && read -r _ marker; do echo "x$line"; echo "$marker"; done"#;
        echo.args(["-c", script]);
        let mut shell = Guestfish::spawn(echo, dir.path().join("fifo")).unwrap();

        shell.send("first", &[]).await.unwrap();
        assert_eq!(shell.run("second", &[]).await.unwrap(), b"x-second");
    }

    #[tokio::test]
    async fn endless_or_missing_reply_is_a_failure() {
        for (program, expected) in [("yes", "too long"), ("true", "has exited")] {
            let dir = tempfile::tempdir().unwrap();
            let mut shell = Guestfish::spawn(Command::new(program), dir.path().join("fifo")).unwrap();
            let error = shell.run("version", &[]).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
