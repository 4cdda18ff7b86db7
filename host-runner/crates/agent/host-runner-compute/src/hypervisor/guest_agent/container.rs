//! The commands that the [init of a container](api::container_init) adds to those of a guest agent.

use std::iter;

use api::container_init::{self as protocol, LOG_BYTES_MAX, LogChunk};
use api::guest_session::{Frame, GuestRequest};
use api::{ContainerStatus, GUEST_STATUS_CHARS_MAX};
use serde_json::{Value, json};
use tokio::sync::mpsc::{Receiver, Sender};

use super::commands::decode;
use super::connection::{GuestAgent, refusal};
use super::container_channel::ContainerChannel;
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
        let mut channel = ContainerChannel::new(self, id);
        let mut next = vec![Frame::Request(request)];
        let mut delay = POLL_INTERVAL_MIN;

        loop {
            // Polls continue while the client does not read, which keeps the session alive.
            let output_room = output.capacity();
            let has_sent = !next.is_empty();
            let frames = channel.exchange(next, output_room).await?;
            let has_received = !frames.is_empty();

            for frame in frames {
                match frame {
                    Frame::Stdout(_) | Frame::Stderr(_) => output.send(frame).await?,
                    Frame::Exit(status) => return Ok(status),
                    Frame::Error(error) => return Err(refusal(error.message.as_bytes())),
                    _ => return Err(GuestAgentError::BadResponse),
                }
            }

            delay = if has_sent || has_received {
                POLL_INTERVAL_MIN
            } else {
                (delay * 3 / 2).min(POLL_INTERVAL_MAX)
            };
            let may_have_output = has_received || output_room == 0;
            let first = tokio::select! {
                biased;
                frame = input.recv(), if channel.input_room() > 0 => Some(frame.ok_or(GuestAgentError::ClientGone)?),
                _ = output.reserve(), if may_have_output => None,
                () = tokio::time::sleep(delay) => None,
            };

            let waiting = first.into_iter().chain(iter::from_fn(|| input.try_recv().ok()));
            next = waiting.take(channel.input_room()).collect();
            if !next
                .iter()
                .all(|frame| matches!(frame, Frame::Stdin(_) | Frame::Resize(_)))
            {
                return Err(GuestAgentError::InvalidRequest("unexpected frame"));
            }
        }
    }
}
