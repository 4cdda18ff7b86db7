//! Makes an already running guest announce its MAC address to a restarted passt.
//!
//! passt learns the guest's MAC address from the guest's traffic. Until then it sends broadcast frames, which
//! the guest's TCP stack drops. A booting guest identifies itself by requesting an address, but a running one
//! may send nothing. The agent therefore sends ARP requests (RFC 826) until the guest replies, since its link
//! may take a moment to recover. It then sends one more request, whose reply goes to passt.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::time::{sleep, timeout};

/// How long to wait for a reply. A guest without an IP address never replies, but will identify itself when
/// it requests one.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const FRAME_BYTES_MAX: usize = 65_535;
const READ_CHUNK_BYTES: usize = 4096;
/// Size of the length prefix before each frame.
const PREFIX_BYTES: usize = 4;

/// Length-prefixed ARP request ("who has 10.0.2.15, tell 10.0.2.2"), padded to Ethernet's minimum frame size.
const ARP_REQUEST: [u8; PREFIX_BYTES + 60] = {
    let unpadded = [
        0, 0, 0, 60, // length prefix
        255, 255, 255, 255, 255, 255, // destination: broadcast
        0x52, 0x55, 0x0a, 0, 2, 2, // source: the gateway
        8, 6, // EtherType: ARP
        0, 1, 8, 0, 6, 4, 0, 1, // request, IPv4 over Ethernet
        0x52, 0x55, 0x0a, 0, 2, 2, 10, 0, 2, 2, // sender: the gateway
        0, 0, 0, 0, 0, 0, 10, 0, 2, 15, // target: the guest
    ];
    let mut frame = [0; PREFIX_BYTES + 60];
    let mut at = 0;
    while at < unpadded.len() {
        frame[at] = unpadded[at];
        at += 1;
    }
    frame
};

/// Sends ARP requests until the guest replies or the timeout expires, then sends one more. Other frames from
/// the guest are dropped meanwhile, as on a link that is coming up.
///
/// # Errors
/// Fails if the connection is closed or stalls in mid-frame. The caller must then reconnect.
pub async fn request_announcement(stream: &mut UnixStream) -> io::Result<()> {
    let (mut read, mut write) = stream.split();
    let mut buffer = Vec::new();
    let replied = timeout(REPLY_TIMEOUT, async {
        tokio::select! {
            replied = read_until_reply(&mut read, &mut buffer) => replied,
            failed = send_requests(&mut write) => failed,
        }
    });
    match replied.await {
        Ok(replied) => replied?,
        Err(_) if buffer.is_empty() => {}
        Err(_) => return Err(io::ErrorKind::TimedOut.into()),
    }
    write.write_all(&ARP_REQUEST).await
}

async fn send_requests(write: &mut WriteHalf<'_>) -> io::Result<()> {
    loop {
        write.write_all(&ARP_REQUEST).await?;
        sleep(REQUEST_INTERVAL).await;
    }
}

/// Consumes frames through the end of an ARP reply. `buffer` holds any partly read frame.
async fn read_until_reply(read: &mut ReadHalf<'_>, buffer: &mut Vec<u8>) -> io::Result<()> {
    loop {
        while let Some(length) = complete_frame_len(buffer)? {
            let is_reply = buffer.get(PREFIX_BYTES..length).is_some_and(is_arp_reply);
            buffer.drain(..length);
            if is_reply && buffer.is_empty() {
                return Ok(());
            }
        }
        let limit = (PREFIX_BYTES + FRAME_BYTES_MAX)
            .saturating_sub(buffer.len())
            .min(READ_CHUNK_BYTES);
        let mut chunk = [0; READ_CHUNK_BYTES];
        let read = read.read(chunk.get_mut(..limit).unwrap_or_default()).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        buffer.extend_from_slice(chunk.get(..read).unwrap_or_default());
    }
}

/// Returns the size of the first frame including its prefix, or `None` if the frame is incomplete.
fn complete_frame_len(buffer: &[u8]) -> io::Result<Option<usize>> {
    let Some(prefix) = buffer.first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let length = usize::try_from(u32::from_be_bytes(*prefix)).unwrap_or(usize::MAX);
    if length > FRAME_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok((buffer.len() >= PREFIX_BYTES + length).then_some(PREFIX_BYTES + length))
}

/// Returns whether the frame is an ARP reply from the guest's address.
fn is_arp_reply(frame: &[u8]) -> bool {
    let has = |at: usize, bytes: &[u8]| frame.get(at..at + bytes.len()) == Some(bytes);
    has(12, &[8, 6]) && has(20, &[0, 2]) && has(28, &[10, 0, 2, 15])
}

/// Builds the ARP reply that a guest would send.
#[cfg(test)]
pub fn arp_reply_for_test() -> Vec<u8> {
    let mac = [0x52, 0x54, 0, 1, 2, 3];
    let gateway_mac = [0x52, 0x55, 0x0a, 0, 2, 2];
    let head = [0, 1, 8, 0, 6, 4, 0, 2];
    let frame = [
        &gateway_mac[..],
        &mac,
        &[8, 6],
        &head,
        &mac,
        &[10, 0, 2, 15],
        &gateway_mac,
        &[10, 0, 2, 2],
        &[0; 18],
    ]
    .concat();
    [&60_u32.to_be_bytes()[..], &frame].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn expect_request(guest: &mut UnixStream) {
        let mut received = [0; ARP_REQUEST.len()];
        guest.read_exact(&mut received).await.unwrap();
        assert_eq!(received, ARP_REQUEST);
        assert_eq!(
            received[PREFIX_BYTES + 38..PREFIX_BYTES + 42],
            [10, 0, 2, 15],
            "target address"
        );
    }

    #[tokio::test]
    async fn requests_repeat_until_reply_then_once_more() {
        let (mut agent, mut guest) = UnixStream::pair().unwrap();
        let task = tokio::spawn(async move { request_announcement(&mut agent).await.map(|()| agent) });
        expect_request(&mut guest).await;
        expect_request(&mut guest).await;
        // An unrelated frame split across two writes, followed by the reply.
        let other = [&20_u32.to_be_bytes()[..], &[7; 20]].concat();
        guest.write_all(&other[..9]).await.unwrap();
        guest
            .write_all(&[&other[9..], &arp_reply_for_test()].concat())
            .await
            .unwrap();
        let mut agent = task.await.unwrap().unwrap();
        // Any requests sent meanwhile, plus the final one.
        agent.shutdown().await.unwrap();
        let mut received = Vec::new();
        guest.read_to_end(&mut received).await.unwrap();
        assert!(!received.is_empty() && received.len().is_multiple_of(ARP_REQUEST.len()));
    }

    #[tokio::test]
    async fn closed_or_malformed_connection_is_an_error() {
        let (mut agent, guest) = UnixStream::pair().unwrap();
        drop(guest);
        assert!(request_announcement(&mut agent).await.is_err());
        let (mut agent, mut guest) = UnixStream::pair().unwrap();
        guest.write_all(&u32::MAX.to_be_bytes()).await.unwrap();
        let error = request_announcement(&mut agent).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
