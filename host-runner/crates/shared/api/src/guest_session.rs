//! Guest sessions on a connection: the [protocol](api_types::guest_session), its codec, and the client's side.

use std::io;
use std::time::Duration;

pub use api_types::guest_session::*;
use bytes::{Bytes, BytesMut};
use futures::{SinkExt as _, Stream, StreamExt as _};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_util::codec::{Decoder, Encoder, Framed};
use tokio_util::io::ReaderStream;

use crate::client::BoxedStream;
use crate::{ApiError, ErrorCode};

const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads and writes [`Frame`]s.
#[derive(Debug, Clone, Copy)]
pub struct FrameCodec;

impl Decoder for FrameCodec {
    type Item = Frame;
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<Frame>> {
        Frame::decode(buffer)
    }
}

impl Encoder<Frame> for FrameCodec {
    type Error = io::Error;

    fn encode(&mut self, frame: Frame, buffer: &mut BytesMut) -> io::Result<()> {
        frame.encode(buffer)
    }
}

/// Returns the frames that send all of `reader` as a session's input.
pub fn input_frames(reader: impl AsyncRead + Unpin) -> impl Stream<Item = io::Result<Frame>> + Unpin {
    let end = futures::stream::iter([Ok(Bytes::new())]);
    let chunks = ReaderStream::with_capacity(reader, PAYLOAD_BYTES_MAX).chain(end);
    chunks.map(|chunk| chunk.map(Frame::Stdin))
}

/// Runs the client's side of a session, and returns the exit status. Dropping the future hangs up on the command.
///
/// # Errors
/// `BadLocalFile` if the input or an output fails, `Unreachable` if the connection does, or the host's error.
pub async fn run(
    connection: BoxedStream,
    request: GuestRequest,
    input: &mut (dyn Stream<Item = io::Result<Frame>> + Send + Unpin),
    stdout: &mut (dyn AsyncWrite + Send + Unpin),
    stderr: &mut (dyn AsyncWrite + Send + Unpin),
) -> Result<u8, ApiError> {
    let lost = |cause: &dyn std::fmt::Display| {
        ApiError::new(ErrorCode::Unreachable, format!("lost the session: {cause}"))
    };
    let local = |action, error: io::Error| {
        ApiError::new(ErrorCode::BadLocalFile, format!("cannot {action}: {error}"))
    };
    let (mut to_host, mut from_host) = Framed::new(connection, FrameCodec).split();
    to_host
        .send(Frame::Request(request))
        .await
        .map_err(|error| lost(&error))?;
    let send = async {
        while let Some(frame) = input.next().await {
            let frame = frame.map_err(|error| local("read the input", error))?;
            // The host's last frame says why it has stopped reading.
            if to_host.send(frame).await.is_err() {
                break;
            }
        }
        std::future::pending().await
    };
    let receive = async {
        loop {
            let frame = tokio::time::timeout(SILENCE_TIMEOUT, from_host.next()).await;
            let frame = frame.map_err(|_| lost(&"the host has stopped responding"))?;
            let frame = frame.ok_or_else(|| lost(&"the host closed the connection"))?;
            let written = match frame.map_err(|error| lost(&error))? {
                Frame::Stdout(data) => write_flushed(stdout, &data).await,
                Frame::Stderr(data) => write_flushed(stderr, &data).await,
                Frame::Exit(status) => return Ok(status),
                Frame::Error(error) => return Err(error),
                Frame::Stdin(_) | Frame::Request(_) | Frame::Resize(_) => {
                    return Err(lost(&"unexpected frame"));
                }
            };
            written.map_err(|error| local("write the output", error))?;
        }
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}

async fn write_flushed(output: &mut (dyn AsyncWrite + Send + Unpin), data: &[u8]) -> io::Result<()> {
    output.write_all(data).await?;
    output.flush().await
}

#[cfg(test)]
mod tests {
    use bytes::BufMut as _;

    use super::*;

    #[test]
    fn frames_have_the_documented_bytes_and_may_arrive_in_pieces() {
        let pull = GuestRequest::Pull { path: "/a".into() };
        for (frame, bytes) in [
            (Frame::Stdin(Bytes::new()), &b"\0\0\0\0\0"[..]),
            (Frame::Stderr("no".into()), b"\x02\0\0\0\x02no"),
            (
                Frame::Request(pull),
                b"\x03\0\0\0\x16{\"pull\":{\"path\":\"/a\"}}",
            ),
            (Frame::Exit(127), b"\x05\0\0\0\x03127"),
        ] {
            let mut buffer = BytesMut::new();
            FrameCodec.encode(frame.clone(), &mut buffer).unwrap();
            assert_eq!(buffer.split(), bytes);
            for byte in bytes {
                assert_eq!(FrameCodec.decode(&mut buffer).unwrap(), None);
                buffer.put_u8(*byte);
            }
            assert_eq!(FrameCodec.decode(&mut buffer).unwrap(), Some(frame));
        }
    }

    #[test]
    fn oversized_frame_is_refused_before_its_payload_arrives() {
        assert!(
            FrameCodec
                .decode(&mut BytesMut::from(&b"\0\0\x04\0\x01"[..]))
                .is_err()
        );
    }
}
