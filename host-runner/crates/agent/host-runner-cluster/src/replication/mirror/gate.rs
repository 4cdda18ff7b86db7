//! The gate relays NBD between a guest's mirror job and its replica, and never passes on a failure by itself.
//!
//! QEMU acknowledges a write to the guest even if the mirror's target has failed it. So when the replica fails,
//! hangs or fills, the gate holds the writes by not replying. It is released only after the cluster store has
//! recorded the replica as stale. That takes no QMP command, so it also works while QEMU's main loop is waiting
//! for the held writes.
//!
//! A released gate confirms writes and discards them. The job then stays healthy, which lets the agent cancel it
//! without pausing the guest.

use std::convert::Infallible;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::nbd::{Reply, Requests, accept_any_export};
use crate::storage::nbd::{self, protocol_error};

/// How long the replica may leave all requests unanswered. Together with an election in the cluster store, which
/// runs at the same time, this keeps the guest's stall below 10 seconds.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long the guest may be idle before the gate tests the connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 256 << 10;
/// Limit on the data of a handshake message.
const OPTION_BYTES_MAX: u32 = 4096;

/// Why a gate stopped relaying.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GateFault {
    #[error("the guest closed its connection")]
    GuestClosed,
    #[error("the connection to the replica's host was lost: {0}")]
    Disconnected(String),
    #[error("the replica's host did not confirm a write within {} seconds", STALL_TIMEOUT.as_secs())]
    Stalled,
    #[error("the disk of the replica's host is full; free space on it")]
    DiskFull,
    #[error("the replica's host cannot write to its disk (NBD error {0}); check the disk")]
    WriteFailed(u32),
    #[error("the hypervisor violated the NBD protocol")]
    InvalidRequest,
}

impl From<io::Error> for GateFault {
    fn from(error: io::Error) -> Self {
        Self::Disconnected(match error.kind() {
            // rustls's own message sends the user to its manual for developers.
            io::ErrorKind::UnexpectedEof => "the host closed it".to_owned(),
            _ => error.to_string(),
        })
    }
}

/// Shared by the gates of one guest. They all hold as soon as one does, so that the replica's disks stop at the
/// same point in time.
#[derive(Debug, Clone, Default)]
pub struct GateControl {
    fault: watch::Sender<Option<GateFault>>,
    release: CancellationToken,
}

impl GateControl {
    /// Waits for the first fault of any gate. Cancel-safe.
    pub async fn fault(&self) -> GateFault {
        let mut faults = self.fault.subscribe();
        // The channel stays open, because `self` is a sender.
        let fault = faults.wait_for(Option::is_some).await;
        fault
            .ok()
            .and_then(|fault| fault.clone())
            .unwrap_or(GateFault::GuestClosed)
    }

    /// Returns whether every write that the guest has seen complete has also reached the replica.
    pub fn is_intact(&self) -> bool {
        self.fault.borrow().is_none() && !self.release.is_cancelled()
    }

    /// Lets writes complete without the replica, from now on.
    pub fn release(&self) {
        self.release.cancel();
    }

    fn report(&self, fault: GateFault) {
        self.fault.send_modify(|first| {
            first.get_or_insert(fault);
        });
    }
}

/// The requests in flight, and since when the replica has owed a reply.
#[derive(Debug)]
struct Traffic {
    requests: Requests,
    waiting_since: Instant,
}

fn lock(traffic: &Mutex<Traffic>) -> MutexGuard<'_, Traffic> {
    traffic.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the gate of one disk until the guest closes its connection.
pub async fn run(
    mut guest: impl AsyncRead + AsyncWrite + Unpin,
    mut replica: impl AsyncRead + AsyncWrite + Unpin,
    control: GateControl,
) {
    match timeout(STALL_TIMEOUT, relay_handshake(&mut guest, &mut replica)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => return control.report(error.into()),
        Err(_) => return control.report(GateFault::Stalled),
    }

    let traffic = Mutex::new(Traffic {
        requests: Requests::default(),
        waiting_since: Instant::now(),
    });

    let ((mut from_guest, mut to_guest), (from_replica, to_replica)) = (split(guest), split(replica));
    let mut unsent = BytesMut::new();
    let fault = tokio::select! {
        Err(fault) = relay_requests(&mut from_guest, to_replica, &traffic) => Some(fault),
        Err(fault) = relay_replies(from_replica, &mut to_guest, &mut unsent, &traffic) => Some(fault),
        () = detect_stall(&traffic) => Some(GateFault::Stalled),
        _ = control.fault() => None,
        () = control.release.cancelled() => None,
    };
    if let Some(fault) = fault {
        control.report(fault);
    }

    // This wait is the hold. The guest's connection stays open, and its requests stay unanswered.
    control.release.cancelled().await;

    // Each request that the replica has left unanswered is now confirmed without it.
    let requests = traffic
        .into_inner()
        .unwrap_or_else(PoisonError::into_inner)
        .requests;
    if let Err(error) = discard_requests(from_guest, to_guest, unsent.to_vec(), requests).await {
        tracing::debug!(%error, "mirror connection closed with an error");
    }
}

/// Runs a gate that is released from the start, for a guest that reconnects after its agent has exited.
pub async fn run_released(mut guest: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    guest.write_all(nbd::GREETING).await?;
    let _client_flags = guest.read_u32().await?;
    read_go_option(&mut guest).await?;
    let (from_guest, to_guest) = split(guest);
    discard_requests(from_guest, to_guest, accept_any_export(), Requests::default()).await
}

/// Relays the handshake, but declines every extension, so that all replies have the simple form.
async fn relay_handshake(
    guest: &mut (impl AsyncRead + AsyncWrite + Unpin),
    replica: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut greeting = [0; nbd::GREETING_BYTES];
    replica.read_exact(&mut greeting).await?;
    guest.write_all(&greeting).await?;
    replica.write_u32(guest.read_u32().await?).await?;
    replica.write_all(&read_go_option(guest).await?).await?;
    replica.flush().await?;
    loop {
        let (kind, message) = read_handshake_message(replica, nbd::OPTION_REPLY_HEADER_BYTES).await?;
        guest.write_all(&message).await?;
        if kind & nbd::REP_ERROR_BIT != 0 {
            return Err(protocol_error("the NBD server refused the connection"));
        }
        if kind == nbd::REP_ACK {
            return Ok(());
        }
    }
}

/// Declines the guest's options until it asks for the export, and returns that message.
async fn read_go_option(guest: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<Vec<u8>> {
    loop {
        let (option, message) = read_handshake_message(guest, nbd::OPTION_HEADER_BYTES).await?;
        if option == nbd::OPT_GO {
            return Ok(message);
        }
        guest.write_all(&nbd::unsupported_option(option)).await?;
    }
}

/// Reads an option or its reply, whose header ends with its type and the length of its data. Returns the type and
/// the whole message.
async fn read_handshake_message(
    stream: &mut (impl AsyncRead + Unpin),
    header_bytes: usize,
) -> io::Result<(u32, Vec<u8>)> {
    let mut message = vec![0; header_bytes];
    stream.read_exact(&mut message).await?;
    let mut fields = message.as_slice();
    fields.advance(header_bytes - 8);
    let (kind, length) = (fields.get_u32(), fields.get_u32());
    if length > OPTION_BYTES_MAX {
        return Err(protocol_error("NBD option is too long"));
    }
    let mut data = vec![0; length as usize];
    stream.read_exact(&mut data).await?;
    message.append(&mut data);
    Ok((kind, message))
}

/// Cancel-safe: `traffic` accounts for every byte that was read.
async fn relay_requests(
    guest: &mut (impl AsyncRead + Unpin),
    mut replica: impl AsyncWrite + Unpin,
    traffic: &Mutex<Traffic>,
) -> Result<Infallible, GateFault> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    loop {
        buffer.clear();
        let read = timeout(PROBE_INTERVAL, guest.read_buf(&mut buffer)).await;
        {
            let mut traffic = lock(traffic);
            if traffic.requests.is_idle() {
                traffic.waiting_since = Instant::now();
            }
            match read {
                Ok(Ok(1..)) => (traffic.requests.feed(&buffer)).map_err(|_| GateFault::InvalidRequest)?,
                Ok(_) => return Err(GateFault::GuestClosed),
                Err(_) => buffer.extend(traffic.requests.probe().unwrap_or_default()),
            }
            if traffic.requests.has_disconnected() {
                return Err(GateFault::GuestClosed);
            }
        }

        // Forwarded only after it is accounted for, so that a release can answer every request that the guest
        // has sent.
        replica.write_all(&buffer).await?;
        replica.flush().await?;
    }
}

/// Cancel-safe: a reply counts only once it is complete, and the part that the guest lacks stays in `unsent`.
async fn relay_replies(
    mut replica: impl AsyncRead + Unpin,
    guest: &mut (impl AsyncWrite + Unpin),
    unsent: &mut BytesMut,
    traffic: &Mutex<Traffic>,
) -> Result<Infallible, GateFault> {
    loop {
        let mut header = [0; nbd::REPLY_BYTES];
        replica.read_exact(&mut header).await?;
        let reply = Reply::parse(&header)?;
        // An error is never relayed, because QEMU would report the write to the guest as done.
        match reply.error {
            0 => {}
            nbd::ENOSPC => return Err(GateFault::DiskFull),
            error => return Err(GateFault::WriteFailed(error)),
        }

        let mut payload = vec![0; lock(traffic).requests.payload_bytes(reply)?];
        replica.read_exact(&mut payload).await?;

        {
            let mut traffic = lock(traffic);
            traffic.requests.complete(reply);
            traffic.waiting_since = Instant::now();
        }
        if !reply.is_for_probe() {
            unsent.extend_from_slice(&header);
            unsent.extend_from_slice(&payload);
            (guest.write_all_buf(unsent).await).map_err(|_| GateFault::GuestClosed)?;
        }
    }
}

async fn detect_stall(traffic: &Mutex<Traffic>) {
    loop {
        sleep(STALL_CHECK_INTERVAL).await;
        let traffic = lock(traffic);
        if !traffic.requests.is_idle() && traffic.waiting_since.elapsed() >= STALL_TIMEOUT {
            return;
        }
    }
}

/// Sends the valid `replies` that remain, and then discards every request.
async fn discard_requests(
    mut from_guest: impl AsyncRead + Unpin,
    mut to_guest: impl AsyncWrite + Unpin,
    mut replies: Vec<u8>,
    mut requests: Requests,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    loop {
        requests.discard_all(&mut replies);
        to_guest.write_all(&replies).await?;
        replies.clear();
        buffer.clear();
        if requests.has_disconnected() || from_guest.read_buf(&mut buffer).await? == 0 {
            return Ok(());
        }
        requests.feed(&buffer)?;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::super::nbd::tests::write_request;
    use super::*;
    use crate::storage::nbd::reply;

    const EIO: u32 = 5;
    /// Longer than any timeout of the gate. The tests' clock is simulated.
    const FOREVER: Duration = Duration::from_secs(3600);

    async fn receive(stream: &mut DuplexStream, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        timeout(FOREVER, stream.read_exact(&mut bytes))
            .await
            .ok()?
            .unwrap();
        Some(bytes)
    }

    /// Starts a gate, and returns the guest's and the replica's end after the handshake.
    async fn open(control: &GateControl) -> (DuplexStream, DuplexStream) {
        let ((mut guest, near), (far, mut replica)) = (duplex(1 << 16), duplex(1 << 16));
        tokio::spawn(run(near, far, control.clone()));
        let option = |number: u32| [&b"IHAVEOPT"[..], &number.to_be_bytes(), &[0; 4]].concat();
        let mut accepted = nbd::unsupported_option(nbd::OPT_GO);
        accepted[12..16].copy_from_slice(&nbd::REP_ACK.to_be_bytes());
        let (greeting, flags, structured_replies) = ([7; nbd::GREETING_BYTES], [0, 0, 0, 3], 8);
        replica
            .write_all(&[&greeting[..], &accepted].concat())
            .await
            .unwrap();
        let sent = [&flags[..], &option(structured_replies), &option(nbd::OPT_GO)].concat();
        guest.write_all(&sent).await.unwrap();

        let expected = [
            &greeting[..],
            &nbd::unsupported_option(structured_replies),
            &accepted,
        ]
        .concat();
        assert_eq!(receive(&mut guest, expected.len()).await, Some(expected));
        let expected = [&flags[..], &option(nbd::OPT_GO)].concat();
        assert_eq!(receive(&mut replica, expected.len()).await, Some(expected));
        (guest, replica)
    }

    #[tokio::test(start_paused = true)]
    async fn every_fault_holds_the_writes_of_all_disks_until_the_release() {
        for case in ["full", "broken", "closed", "frozen", "unknown reply"] {
            let control = GateControl::default();
            let ((mut guest, mut replica), (mut other_guest, _other_replica)) =
                (open(&control).await, open(&control).await);
            guest.write_all(&write_request(1, 512)).await.unwrap();
            assert_eq!(receive(&mut replica, 540).await, Some(write_request(1, 512)));
            replica.write_all(&reply(1, 0)).await.unwrap();
            assert_eq!(receive(&mut guest, 16).await, Some(reply(1, 0)));
            assert!(control.is_intact());

            guest.write_all(&write_request(2, 512)).await.unwrap();
            receive(&mut replica, 540).await.unwrap();
            match case {
                "full" => replica.write_all(&reply(2, nbd::ENOSPC)).await.unwrap(),
                "broken" => replica.write_all(&reply(2, EIO)).await.unwrap(),
                "closed" => replica.shutdown().await.unwrap(),
                "unknown reply" => replica.write_all(&reply(9, 0)).await.unwrap(),
                _ => {}
            }
            let fault = control.fault().await;
            assert_eq!(fault == GateFault::DiskFull, case == "full");
            assert_eq!(fault == GateFault::Stalled, case == "frozen");
            other_guest.write_all(&write_request(3, 512)).await.unwrap();
            assert_eq!(receive(&mut guest, 16).await, None, "{case}");
            assert_eq!(receive(&mut other_guest, 16).await, None, "{case}");

            control.release();
            assert_eq!(receive(&mut guest, 16).await, Some(reply(2, 0)));
            assert_eq!(receive(&mut other_guest, 16).await, Some(reply(3, 0)));
            guest.write_all(&write_request(4, 512)).await.unwrap();
            assert_eq!(receive(&mut guest, 16).await, Some(reply(4, 0)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn write_that_is_half_sent_to_a_frozen_replica_is_released() {
        let control = GateControl::default();
        let (mut guest, _replica) = open(&control).await;
        let write = async {
            guest.write_all(&write_request(1, 4 << 20)).await.unwrap();
            receive(&mut guest, 16).await
        };
        let release = async {
            assert_eq!(control.fault().await, GateFault::Stalled);
            control.release();
        };
        assert_eq!(tokio::join!(write, release).0, Some(reply(1, 0)));
    }

    #[tokio::test]
    async fn released_gate_completes_qemus_handshake_and_confirms_its_writes() {
        let dir = tempfile::tempdir().unwrap();
        let listener = tokio::net::UnixListener::bind(dir.path().join("gate")).unwrap();
        let address = format!("nbd+unix:///?socket={}", dir.path().join("gate").display());
        let mut qemu = tokio::process::Command::new("qemu-io");
        let output = qemu.args(["-f", "raw", "-c", "write 0 1M", &address]).output();
        let (_, output) = tokio::join!(
            async { run_released(listener.accept().await.unwrap().0).await },
            output
        );
        let message = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(message.starts_with("wrote 1048576/1048576 bytes"), "{message}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_is_probed_without_the_guest_noticing() {
        let control = GateControl::default();
        let (mut guest, mut replica) = open(&control).await;
        for _ in 0..10 {
            receive(&mut replica, 28).await.unwrap();
            replica.write_all(&reply(u64::MAX, 0)).await.unwrap();
        }
        assert!(control.is_intact());
        assert_eq!(control.fault().await, GateFault::Stalled);
        control.release();
        assert_eq!(receive(&mut guest, 1).await, None);
    }
}
