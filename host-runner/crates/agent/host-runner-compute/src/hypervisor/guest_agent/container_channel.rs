//! Carries the frames of one session to and from the [init of a container](api::container_init), and verifies them.

use std::hash::Hasher as _;

use api::container_init::{
    self as protocol, BATCH_FRAMES_MAX, BatchPoll, BatchReply, SessionPoll, SessionReply, decode_batch,
    encode_batch,
};
use api::guest_session::Frame;
use api::stream_digest::StreamDigest;
use serde_json::json;
use twox_hash::XxHash64;

use super::connection::GuestAgent;
use super::error::GuestAgentError;

pub(super) struct ContainerChannel<'a> {
    agent: &'a GuestAgent,
    id: u64,
    /// Learned from the first reply. An image keeps its init, so that of release 0.4.0 stays in use for years.
    takes_batches: bool,
    input_room: usize,
    sent: StreamDigest,
    received: StreamDigest,
    sent_batches: XxHash64,
    received_batches: XxHash64,
}

impl<'a> ContainerChannel<'a> {
    pub fn new(agent: &'a GuestAgent, id: u64) -> Self {
        Self {
            agent,
            id,
            takes_batches: false,
            input_room: 1,
            sent: StreamDigest::default(),
            received: StreamDigest::default(),
            sent_batches: XxHash64::default(),
            received_batches: XxHash64::default(),
        }
    }

    /// Returns how many frames the next [`exchange`](Self::exchange) may send.
    pub fn input_room(&self) -> usize {
        self.input_room
    }

    /// Sends `input`, and asks for up to `room` frames of output.
    pub async fn exchange(
        &mut self,
        mut input: Vec<Frame>,
        room: usize,
    ) -> Result<Vec<Frame>, GuestAgentError> {
        if self.takes_batches {
            self.exchange_batch(input, room).await
        } else {
            let output = self.exchange_frame(input.pop(), room > 0).await?;
            Ok(Vec::from_iter(output))
        }
    }

    async fn exchange_batch(
        &mut self,
        input: Vec<Frame>,
        room: usize,
    ) -> Result<Vec<Frame>, GuestAgentError> {
        let input = encode_batch(input)?;
        for part in &input {
            self.sent_batches.write(part);
        }
        let poll = BatchPoll {
            id: self.id,
            checksum: self.sent_batches.finish(),
            room,
        };

        let call = (self.agent).call_with_attachment(protocol::SESSION_BATCH, json!(poll), input);
        let (reply, output): (BatchReply, _) = call.await?;
        self.input_room = reply.room.min(BATCH_FRAMES_MAX);

        self.received_batches.write(&output);
        if self.received_batches.finish() != reply.checksum {
            return Err(GuestAgentError::DamagedOutput);
        }
        decode_batch(output).map_err(|_| GuestAgentError::BadResponse)
    }

    async fn exchange_frame(
        &mut self,
        input: Option<Frame>,
        wants_output: bool,
    ) -> Result<Option<Frame>, GuestAgentError> {
        if let Some(Frame::Stdin(data)) = &input {
            self.sent.update(data);
        }
        let poll = SessionPoll {
            id: self.id,
            input: input.map(Frame::into_base64).transpose()?,
            input_digest: Some(self.sent.to_string()),
            wants_output,
        };

        let reply: SessionReply = self.agent.call_for(protocol::SESSION, json!(poll)).await?;
        self.takes_batches = reply.takes_batches;
        self.input_room = reply.wants_input.into();

        let output = reply.output.as_deref().map(Frame::from_base64).transpose();
        if let Ok(Some(Frame::Stdout(data) | Frame::Stderr(data))) = &output {
            self.received.update(data);
        }
        if (reply.output_digest).is_some_and(|digest| !self.received.matches(&digest)) {
            return Err(GuestAgentError::DamagedOutput);
        }
        output.map_err(|_| GuestAgentError::BadResponse)
    }
}
