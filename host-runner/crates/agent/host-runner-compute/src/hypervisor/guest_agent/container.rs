//! The commands that the [init of a container](api::container_init) adds to those of a guest agent.

use std::time::Duration;

use api::container_init::{self as protocol, LOG_BYTES_MAX, LogChunk, SessionPoll, SessionReply};
use api::guest_session::{Frame, GuestRequest};
use api::stream_digest::StreamDigest;
use api::{ContainerStatus, GUEST_STATUS_CHARS_MAX};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::mpsc::{Receiver, Sender};

use super::commands::decode;
use super::connection::{GuestAgent, refusal};
use super::error::GuestAgentError;
use super::relay::{POLL_INTERVAL_MAX, POLL_INTERVAL_MIN};
use crate::hypervisor::process::sanitize;
use crate::sys::clock;

impl GuestAgent {
    /// Also gives the guest the host's time.
    pub async fn container_status(&self) -> Result<ContainerStatus, GuestAgentError> {
        let status: ContainerStatus = self
            .call_for(protocol::STATUS, json!(clock::now().unix_ms()))
            .await?;
        let shorten = |text: String| {
            sanitize(text.as_bytes())
                .chars()
                .take(GUEST_STATUS_CHARS_MAX)
                .collect()
        };
        Ok(ContainerStatus {
            problem: status.problem.map(shorten),
            image_digest: None,
            ..status
        })
    }

    /// Returns the output after a position, and the position after it.
    pub async fn container_log(&self, after: u64) -> Result<(Vec<u8>, u64), GuestAgentError> {
        let chunk: LogChunk = self.call_for(protocol::LOG, after.into()).await?;
        let bytes = decode(&chunk.data.into())?;
        (bytes.len() <= LOG_BYTES_MAX)
            .then_some((bytes, chunk.next))
            .ok_or(GuestAgentError::BadResponse)
    }

    pub async fn release_container(&self) -> Result<(), GuestAgentError> {
        self.call(protocol::RELEASE, Value::Null).await.map(drop)
    }

    pub(super) async fn run_container_session(
        &self,
        request: GuestRequest,
        input: &mut Receiver<Frame>,
        output: &Sender<Frame>,
    ) -> Result<u8, GuestAgentError> {
        let id = rand::random();
        let result = tokio::select! {
            result = self.exchange_frames(id, request, input, output) => result,
            () = output.closed() => Err(GuestAgentError::ClientGone),
        };
        if !matches!(
            result,
            Err(GuestAgentError::NotResponding | GuestAgentError::Disconnected)
        ) {
            let _else_its_lease_expires = self.call(protocol::CLOSE_SESSION, id.into()).await;
        }
        result
    }

    async fn exchange_frames(
        &self,
        id: u64,
        request: GuestRequest,
        input: &mut Receiver<Frame>,
        output: &Sender<Frame>,
    ) -> Result<u8, GuestAgentError> {
        let (mut next, mut delay) = (Some(Frame::Request(request)), Duration::ZERO);
        let mut sent = StreamDigest::default();
        let mut received = StreamDigest::default();

        loop {
            if let Some(Frame::Stdin(data)) = &next {
                sent.update(data);
            }
            // Polls continue while the client does not read, which keeps the session alive.
            let poll = SessionPoll {
                id,
                input: next.take().map(Frame::into_base64).transpose()?,
                input_digest: Some(sent.to_string()),
                wants_output: output.capacity() > 0,
            };
            let reply: SessionReply = self.call_for(protocol::SESSION, json!(poll)).await?;

            let frame = reply.output.as_deref().map(Frame::from_base64);
            if let Some(Ok(Frame::Stdout(data) | Frame::Stderr(data))) = &frame {
                received.update(data);
            }
            if reply
                .output_digest
                .is_some_and(|digest| !received.matches(&digest))
            {
                return Err(GuestAgentError::DamagedOutput);
            }

            match frame {
                None => {}
                Some(Ok(frame @ (Frame::Stdout(_) | Frame::Stderr(_)))) => output.send(frame).await?,
                Some(Ok(Frame::Exit(status))) => return Ok(status),
                Some(Ok(Frame::Error(error))) => return Err(refusal(error.message.as_bytes())),
                Some(_) => return Err(GuestAgentError::BadResponse),
            }

            let is_idle = poll.input.is_none() && reply.output.is_none();
            delay = if is_idle {
                (delay * 3 / 2).min(POLL_INTERVAL_MAX)
            } else {
                POLL_INTERVAL_MIN
            };
            tokio::select! {
                frame = input.recv(), if reply.wants_input => match frame.ok_or(GuestAgentError::ClientGone)? {
                    frame @ (Frame::Stdin(_) | Frame::Resize(_)) => next = Some(frame),
                    _ => return Err(GuestAgentError::InvalidRequest("unexpected frame")),
                },
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    async fn call_for<T: DeserializeOwned>(
        &self,
        command: &'static str,
        arguments: Value,
    ) -> Result<T, GuestAgentError> {
        serde_json::from_value(self.call(command, arguments).await?).map_err(|_| GuestAgentError::BadResponse)
    }
}
