//! Streams a command's input and output through a guest agent, which by itself reports output only after the exit.
//!
//! `relay.sh` runs the command, and passes each stream through a regular file, one chunk at a time. FIFOs cannot
//! carry the data, because the guest agent discards what it has read when a read would block.
//!
//! The data passes through the guest's own `head` and `dd`, so each stream ends with a comparison of digests.
//!
//! ```text
//! events    guest to host: `stdout` or `stderr` (that file has a chunk), `stdin` (send more), `exit STATUS`,
//!           `end stdout DIGEST`, `end stderr DIGEST`, `full` (output was lost), `damaged` (the input differs)
//! control   host to guest: `stdout` or `stderr` (send more), `stdin SIZE`, `end DIGEST` (of the input),
//!           `resize ROWS COLUMNS`, `renew`, `close`
//! ```

use std::convert::Infallible;
use std::fmt::Write as _;
use std::time::Duration;

use api::guest_session::{Frame, GuestCommand, PAYLOAD_BYTES_MAX};
use api::shell_quote;
use api::stream_digest::StreamDigest;
use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use super::commands::{FileHandle, GuestPid, PROCESS_POLL_INTERVAL_MIN};
use super::connection::{GuestAgent, refusal, within};
use super::error::GuestAgentError;

/// The guest hangs up on a command whose lease was not renewed for one to two times this long.
const LEASE: Duration = Duration::from_secs(if cfg!(test) { 4 } else { 90 });
const START_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
pub(super) const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// Each stream has at most one event pending.
const EVENT_BYTES_MAX: usize = 256;

/// The directory of one relay in the guest.
pub(super) struct RelayDir(String);

impl RelayDir {
    pub(super) fn random() -> Self {
        // In memory, so that commands work while the guest's disk is full or read-only.
        Self(format!(
            "/dev/shm/millpond-session-{:016x}",
            rand::random::<u64>()
        ))
    }

    /// Returns the path of the file that has the digest of the input, once that has ended.
    pub(super) fn input_digest_path(&self) -> String {
        format!("{}/stdin.expected", self.0)
    }
}

/// A command that runs under `relay.sh`.
pub(super) struct Relay<'a> {
    agent: &'a GuestAgent,
    pid: GuestPid,
    events: FileHandle,
    control: FileHandle,
    stdin: FileHandle,
    stdout: FileHandle,
    stderr: FileHandle,
    input_sent: Notify,
    input_consumed: Notify,
}

impl<'a> Relay<'a> {
    /// Starts the command. Returns `None` if the guest cannot run the relay, as on Windows.
    pub(super) async fn start(
        agent: &'a GuestAgent,
        RelayDir(dir): RelayDir,
        command: &GuestCommand,
    ) -> Result<Option<Self>, GuestAgentError> {
        let pid = match agent
            .spawn("setsid", &["/bin/sh", "-s"], &script(&dir, command))
            .await
        {
            Err(GuestAgentError::Refused(_)) => return Ok(None),
            spawned => spawned?,
        };
        let path = |name| format!("{dir}/{name}");
        let wait_for_events = async {
            let mut delay = PROCESS_POLL_INTERVAL_MIN;
            loop {
                sleep(delay).await;
                let exited = agent.try_wait(pid).await?;
                match (agent.open(&path("events"), "r").await, exited) {
                    (Err(GuestAgentError::Refused(_)), None) => delay = (delay * 2).min(POLL_INTERVAL_MAX),
                    (Err(GuestAgentError::Refused(_)), Some(failure)) => {
                        return Err(refusal(&failure.stderr));
                    }
                    (opened, _) => return opened,
                }
            }
        };
        Ok(Some(Self {
            agent,
            pid,
            events: within(START_TIMEOUT, wait_for_events).await?,
            control: agent.open(&path("control"), "w").await?,
            stdin: agent.open(&path("stdin"), "w").await?,
            stdout: agent.open(&path("stdout"), "r").await?,
            stderr: agent.open(&path("stderr"), "r").await?,
            input_sent: Notify::new(),
            input_consumed: Notify::new(),
        }))
    }

    /// Relays until the command exits or the client disconnects, and returns the exit status.
    pub(super) async fn run(
        self,
        input: &mut mpsc::Receiver<Frame>,
        output: &mpsc::Sender<Frame>,
    ) -> Result<u8, GuestAgentError> {
        let result = tokio::select! {
            result = self.relay_output(output) => result,
            Err(error) = self.relay_input(input) => Err(error),
            Err(error) = self.renew_lease() => Err(error),
            () = output.closed() => Err(GuestAgentError::ClientGone),
        };
        // After any other error the guest may have rebooted, and given these handles to another session.
        if matches!(
            result,
            Ok(_)
                | Err(GuestAgentError::ClientGone
                    | GuestAgentError::OutOfMemory
                    | GuestAgentError::DamagedInput
                    | GuestAgentError::DamagedOutput)
        ) && let Err(error) = within(START_TIMEOUT, self.close()).await
        {
            tracing::debug!(%error, "cannot clean up after a guest session");
        }
        result
    }

    async fn relay_output(&self, output: &mpsc::Sender<Frame>) -> Result<u8, GuestAgentError> {
        let (mut events, mut delay) = (Vec::new(), POLL_INTERVAL_MIN);
        let (mut status, mut open_outputs) = (None, 2_u8);
        let mut stdout = StreamDigest::default();
        let mut stderr = StreamDigest::default();

        while events.len() < EVENT_BYTES_MAX {
            if let (Some(status), 0) = (status, open_outputs) {
                return Ok(status);
            }
            delay = match timeout(delay, self.input_sent.notified()).await {
                Ok(()) => POLL_INTERVAL_MIN,
                Err(_) => (delay * 3 / 2).min(POLL_INTERVAL_MAX),
            };
            events.extend(self.agent.read(self.events, EVENT_BYTES_MAX).await?);

            while let Some(end) = events.iter().position(|byte| *byte == b'\n') {
                delay = POLL_INTERVAL_MIN;
                let event: Vec<u8> = events.drain(..=end).collect();
                let event = String::from_utf8_lossy(&event);
                match *event.split_whitespace().collect::<Vec<_>>() {
                    ["stdout"] => {
                        let chunk = self.take_chunk(self.stdout, "stdout").await?;
                        stdout.update(&chunk);
                        output.send(Frame::Stdout(chunk)).await?;
                    }
                    ["stderr"] => {
                        let chunk = self.take_chunk(self.stderr, "stderr").await?;
                        stderr.update(&chunk);
                        output.send(Frame::Stderr(chunk)).await?;
                    }
                    ["stdin"] => self.input_consumed.notify_one(),
                    ["end", stream, digest] => {
                        let received = if stream == "stdout" { &stdout } else { &stderr };
                        if !received.matches(digest) {
                            return Err(GuestAgentError::DamagedOutput);
                        }
                        open_outputs = open_outputs.saturating_sub(1);
                    }
                    ["exit", number] => {
                        status = Some(number.parse().map_err(|_| GuestAgentError::BadResponse)?);
                    }
                    // A command that exits before the end of its input cuts that off.
                    ["damaged"] if status.is_some() => {}
                    ["damaged"] => return Err(GuestAgentError::DamagedInput),
                    ["full"] => return Err(GuestAgentError::OutOfMemory),
                    _ => return Err(GuestAgentError::BadResponse),
                }
            }
        }
        Err(GuestAgentError::BadResponse)
    }

    async fn take_chunk(&self, file: FileHandle, name: &str) -> Result<Bytes, GuestAgentError> {
        self.agent.rewind(file).await?;
        // Reading past the end empties stdio's buffer, which would otherwise serve the next chunk.
        let chunk = self.agent.read(file, PAYLOAD_BYTES_MAX).await?;
        self.tell(name).await?;
        Ok(chunk.into())
    }

    async fn relay_input(&self, input: &mut mpsc::Receiver<Frame>) -> Result<Infallible, GuestAgentError> {
        let mut sent = StreamDigest::default();
        loop {
            match input.recv().await.ok_or(GuestAgentError::ClientGone)? {
                Frame::Stdin(data) if data.is_empty() => self.tell(&format!("end {sent}")).await?,
                Frame::Stdin(data) => {
                    sent.update(&data);
                    self.agent.rewind(self.stdin).await?;
                    self.agent.write(self.stdin, &data).await?;
                    self.tell(&format!("stdin {}", data.len())).await?;
                    self.input_sent.notify_one();
                    self.input_consumed.notified().await;
                }
                Frame::Resize(size) => self.tell(&format!("resize {} {}", size.rows, size.cols)).await?,
                _ => return Err(GuestAgentError::InvalidRequest("unexpected frame")),
            }
        }
    }

    async fn renew_lease(&self) -> Result<Infallible, GuestAgentError> {
        loop {
            sleep(LEASE / 8).await;
            self.tell("renew").await?;
        }
    }

    async fn tell(&self, message: &str) -> Result<(), GuestAgentError> {
        self.agent
            .write(self.control, format!("{message}\n").as_bytes())
            .await
    }

    async fn close(&self) -> Result<(), GuestAgentError> {
        self.tell("close").await?;
        for file in [self.events, self.control, self.stdin, self.stdout, self.stderr] {
            self.agent.close(file).await?;
        }
        self.agent.wait(self.pid).await.map(drop)
    }
}

/// Returns `relay.sh` with its parameters. The names of the variables must have been checked.
fn script(dir: &str, command: &GuestCommand) -> String {
    let change_directory = match &command.directory {
        Some(directory) => format!("cd / && cd -- {} || exit 126", shell_quote(directory)),
        None => "cd 2>/dev/null || cd /".to_owned(),
    };
    let words: Vec<String> = command.arguments.iter().map(|word| shell_quote(word)).collect();
    let line = format!(
        "unset MILLPOND_COMMAND MILLPOND_USER; {change_directory}; exec {}",
        words.join(" ")
    );
    let terminal = command
        .terminal
        .map(|size| format!("rows {} cols {}", size.rows, size.cols));
    let mut exports = String::new();
    for (name, value) in &command.environment {
        let _infallible = write!(exports, "export {name}={}; ", shell_quote(value));
    }
    format!(
        "{}\ndir={dir} lease_s={} command={} user={} terminal='{}'\nset_environment() {{ {exports}:; }}\nmain; exit\n",
        include_str!("relay.sh"),
        LEASE.as_secs(),
        shell_quote(&line),
        shell_quote(command.user.as_deref().unwrap_or_default()),
        terminal.unwrap_or_default(),
    )
}
