//! The host's side of a [guest session](api::guest_session).

use std::path::Path;
use std::time::Duration;

use api::client::BoxedStream;
use api::container_init::BATCH_FRAMES_MAX;
use api::guest_session::{
    Frame, FrameCodec, GuestCommand, GuestRequest, KEEPALIVE_INTERVAL, PAYLOAD_BYTES_MAX, is_variable_name,
};
use api::stream_digest::StreamDigest;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use tokio_util::codec::Framed;

use super::commands::FileHandle;
use super::connection::{GuestAgent, within};
use super::error::GuestAgentError;
use super::relay::{Relay, RelayDir};

/// Time for the client to send its request, and to disconnect after the last frame.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for the guest to delete what a failed push has written.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The files below these directories are generated anew for each reader.
const GENERATED_DIRS: [&str; 2] = ["/proc", "/sys"];

/// A session that has been admitted, and whose guest agent has responded.
#[derive(Debug)]
pub struct GuestSession {
    agent: GuestAgent,
    is_container: bool,
    _permit: OwnedSemaphorePermit,
}

impl GuestSession {
    pub async fn open(agent: GuestAgent) -> Result<Self, GuestAgentError> {
        let permit = agent.admit_session()?;
        Ok(Self {
            is_container: agent.call("guest-ping", json!({})).await? == api::container_init::GREETING,
            agent,
            _permit: permit,
        })
    }

    /// Serves one client. Dropping the future hangs up on the command.
    pub fn serve(self, client: BoxedStream) -> BoxFuture<'static, ()> {
        let capacity = if self.is_container { BATCH_FRAMES_MAX } else { 1 };
        let (to_guest, input) = mpsc::channel(capacity);
        let (output, mut from_guest) = mpsc::channel(capacity);
        // A task of its own can clean up in the guest after the client is gone.
        tokio::spawn(async move {
            let mut job = Job {
                agent: &self.agent,
                input,
                output,
            };
            let last = Box::pin(job.run(self.is_container))
                .await
                .map_or_else(|error| Frame::Error(error.into()), Frame::Exit);
            let _client_may_be_gone = job.output.send(last).await;
            drop(self);
        });
        let (mut to_client, mut from_client) = Framed::new(client, FrameCodec).split();
        let receive = async move {
            // Reads on after the end of the job: unread input would reset the connection, and lose the last frame.
            while let Some(Ok(frame)) = from_client.next().await {
                let _job_may_have_ended = to_guest.send(frame).await;
            }
        };
        let send = async move {
            let keepalive = |_| Some(Frame::Stdout(Bytes::new()));
            while let Some(frame) = timeout(KEEPALIVE_INTERVAL, from_guest.recv())
                .await
                .unwrap_or_else(keepalive)
            {
                if to_client.send(frame).await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(CLIENT_TIMEOUT).await;
        };
        Box::pin(async {
            tokio::select! {
                () = receive => {}
                () = send => {}
            }
        })
    }
}

/// The work of one session.
struct Job<'a> {
    agent: &'a GuestAgent,
    input: mpsc::Receiver<Frame>,
    output: mpsc::Sender<Frame>,
}

impl Job<'_> {
    async fn run(&mut self, is_container: bool) -> Result<u8, GuestAgentError> {
        let Ok(Some(Frame::Request(request))) = timeout(CLIENT_TIMEOUT, self.input.recv()).await else {
            return Err(GuestAgentError::InvalidRequest(
                "the first frame must be the request",
            ));
        };
        if is_container {
            if let GuestRequest::Exec(command) = &request {
                check_command(command).map_err(GuestAgentError::InvalidRequest)?;
            }
            return self
                .agent
                .run_container_session(request, &mut self.input, &self.output)
                .await;
        }

        let dir = RelayDir::random();
        let command = match &request {
            GuestRequest::Pull { path } => return self.pull(path).await,
            GuestRequest::Push { path, mode } => GuestCommand::new(&[
                "/bin/sh",
                "-c",
                include_str!("push.sh"),
                "push",
                path,
                &format!("{mode:o}"),
                &dir.input_digest_path(),
            ]),
            GuestRequest::Exec(command) => command.clone(),
        };
        check_command(&command).map_err(GuestAgentError::InvalidRequest)?;
        match (Relay::start(self.agent, dir, &command).await?, &request) {
            (Some(relay), _) => relay.run(&mut self.input, &self.output).await,
            // On Unix, the guest agent would create a file that everyone can write.
            (None, GuestRequest::Push { path, .. }) if path.starts_with('/') => {
                Err(GuestAgentError::InvalidRequest(
                    "the guest cannot start setsid; on Windows, give the drive letter",
                ))
            }
            (None, GuestRequest::Push { path, .. }) => self.push_to_windows(path).await,
            (None, _) => self.run_buffered(&command).await,
        }
    }

    async fn pull(&self, path: &str) -> Result<u8, GuestAgentError> {
        let file = self.agent.open(path, "rb").await?;
        // A pipe has no position.
        let is_seekable = self.agent.position(file).await.is_ok();

        let sent = self.send_file(file, is_seekable).await;
        // After a reboot, the handle may be that of another session.
        if !matches!(sent, Err(GuestAgentError::Disconnected)) {
            self.agent.close(file).await?;
        }
        let sent = sent?;

        let is_generated = GENERATED_DIRS.iter().any(|dir| Path::new(path).starts_with(dir));
        if is_seekable && !is_generated {
            self.verify_copy(path, &sent).await?;
        }
        Ok(0)
    }

    async fn send_file(&self, file: FileHandle, is_seekable: bool) -> Result<StreamDigest, GuestAgentError> {
        let mut sent = StreamDigest::default();
        loop {
            let chunk = self.agent.read(file, PAYLOAD_BYTES_MAX).await?;
            if chunk.is_empty() {
                return Ok(sent);
            }
            sent.update(&chunk);
            self.send(Frame::Stdout, &chunk).await?;

            // While a client stalls, the guest can reboot and give the handle to another file.
            let may_have_more = chunk.len() == PAYLOAD_BYTES_MAX;
            if is_seekable && may_have_more && self.agent.position(file).await? != sent.length() {
                return Err(GuestAgentError::Disconnected);
            }
        }
    }

    /// Writes beside the file, so that it stays as it is until its replacement is complete.
    async fn push_to_windows(&mut self, path: &str) -> Result<u8, GuestAgentError> {
        let partial = format!("{path}.millpond-{:08x}", rand::random::<u32>());
        let push = async {
            self.receive_file(&partial).await?;
            tokio::select! {
                biased;
                () = self.output.closed() => Err(GuestAgentError::ClientGone),
                replaced = self.agent.replace_on_windows(&partial, path) => replaced,
            }
        };
        let pushed = push.await;

        if pushed.is_err() {
            let deleted = within(CLEANUP_TIMEOUT, self.agent.delete_on_windows(&partial)).await;
            deleted.unwrap_or_else(|error| tracing::debug!(%error, "cannot delete a partly pushed file"));
        }
        pushed.map(|()| 0)
    }

    /// Writes the client's input to a file in the guest, and verifies it.
    async fn receive_file(&mut self, path: &str) -> Result<(), GuestAgentError> {
        let file = self.agent.open(path, "wb").await?;

        let mut written = StreamDigest::default();
        let copy = async {
            loop {
                let Some(Frame::Stdin(data)) = self.input.recv().await else {
                    return Err(GuestAgentError::ClientGone);
                };
                if data.is_empty() {
                    return Ok(());
                }
                written.update(&data);
                self.agent.write(file, &data).await?;
            }
        };
        let copied = copy.await;
        copied.and(self.agent.close(file).await)?;

        self.verify_copy(path, &written).await
    }

    /// The time that this takes depends on the file, so only the client limits it.
    async fn verify_copy(&self, path: &str, copied: &StreamDigest) -> Result<(), GuestAgentError> {
        tokio::select! {
            result = self.agent.verify_copy(path, copied) => result,
            () = self.output.closed() => Err(GuestAgentError::ClientGone),
        }
    }

    /// Runs a command without input, and sends its output after it has exited.
    async fn run_buffered(&self, command: &GuestCommand) -> Result<u8, GuestAgentError> {
        let words: Vec<&str> = command.arguments.iter().map(String::as_str).collect();
        let Some((program, arguments)) = words
            .split_first()
            .filter(|_| *command == GuestCommand::new(&words))
        else {
            return Err(GuestAgentError::InvalidRequest(
                "a terminal, user, directory or environment needs a Linux guest",
            ));
        };
        let pid = self.agent.spawn(program, arguments, "").await?;
        let result = tokio::select! {
            result = self.agent.wait(pid) => result?,
            () = self.output.closed() => return Err(GuestAgentError::ClientGone),
        };
        self.send(Frame::Stdout, &result.stdout).await?;
        self.send(Frame::Stderr, &result.stderr).await?;
        Ok(result.status)
    }

    async fn send(&self, frame: fn(Bytes) -> Frame, data: &[u8]) -> Result<(), GuestAgentError> {
        for chunk in data.chunks(PAYLOAD_BYTES_MAX) {
            self.output.send(frame(Bytes::copy_from_slice(chunk))).await?;
        }
        Ok(())
    }
}

fn check_command(command: &GuestCommand) -> Result<(), &'static str> {
    let mut texts = (command.arguments.iter().chain(command.environment.values()))
        .chain(&command.user)
        .chain(&command.directory);
    if command.arguments.is_empty() {
        Err("it names no program")
    } else if texts.any(|text| text.contains('\0')) {
        Err("it contains a NUL character")
    } else if !command.environment.keys().all(|name| is_variable_name(name)) {
        Err("a variable's name must consist of letters, digits and underscores")
    } else {
        Ok(())
    }
}
