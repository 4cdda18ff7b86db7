//! Copies frames between a guest and its backend. On both sockets each frame follows its length, in 32 bits and
//! big-endian, as QEMU's `-netdev socket`, passt and the VMM send it.

use std::io::{self, BufReader, BufWriter, ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Instant;

use super::rules::{Backend, Rules};

const PREFIX_BYTES: usize = 4;
/// The longest frame that QEMU handles (`NET_BUFSIZE`). Those of the VMM and passt are shorter.
const FRAME_BYTES_MAX: usize = 68 * 1024;
/// passt of 2023 loses track of the frames if one arrives in more than two reads, or its length in two. It would then
/// take a payload for frames that no rule has seen. So each write starts with a frame, and only a single frame may
/// exceed this size, up to which Linux delivers a write in one piece.
const BATCH_BYTES_MAX: usize = 32 * 1024;

/// Relays in both directions until either side disconnects, and then disconnects the other.
pub fn relay(guest: &UnixStream, backend: &UnixStream, kind: Backend) -> io::Result<()> {
    guest.set_nonblocking(false)?;
    backend.set_nonblocking(false)?;
    let rules = Rules::new(kind);

    // With a thread for each direction, a side that does not read, such as a paused guest, cannot stall the other.
    thread::scope(|scope| {
        let inbound = thread::Builder::new().spawn_scoped(scope, || {
            copy_until_disconnected(backend, guest, |frame| {
                rules.observe_inbound(frame, Instant::now());
                true
            })
        })?;
        let outbound = copy_until_disconnected(guest, backend, |frame| {
            rules.permits_outbound(frame, Instant::now())
        });

        outbound.and(inbound.join().unwrap_or(Ok(())))
    })
}

fn copy_until_disconnected(
    from: &UnixStream,
    to: &UnixStream,
    permits: impl Fn(&[u8]) -> bool,
) -> io::Result<()> {
    let copied = copy_frames(from, to, permits);

    // This also ends the other direction.
    for socket in [from, to] {
        let _already_disconnected = socket.shutdown(Shutdown::Both);
    }

    copied.or_else(|error| match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => Ok(()),
        _ => Err(error),
    })
}

fn copy_frames(from: &UnixStream, to: &UnixStream, permits: impl Fn(&[u8]) -> bool) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(BATCH_BYTES_MAX, from);
    let mut writer = BufWriter::with_capacity(BATCH_BYTES_MAX, to);
    let mut buffer = vec![0; PREFIX_BYTES + FRAME_BYTES_MAX];

    loop {
        let mut prefix = [0; PREFIX_BYTES];
        reader.read_exact(&mut prefix)?;
        let length = u32::from_be_bytes(prefix) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("a frame of {length} bytes is too long")));
        }

        let message = &mut buffer[..PREFIX_BYTES + length];
        message[..PREFIX_BYTES].copy_from_slice(&prefix);
        reader.read_exact(&mut message[PREFIX_BYTES..])?;
        if permits(&message[PREFIX_BYTES..]) {
            writer.write_all(message)?;
        }

        // The next read may block.
        if reader.buffer().is_empty() {
            writer.flush()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::rules::tests::udp;
    use super::*;

    fn start() -> (UnixStream, UnixStream, thread::JoinHandle<io::Result<()>>) {
        let (guest, from_guest) = UnixStream::pair().unwrap();
        let (backend, to_backend) = UnixStream::pair().unwrap();
        for socket in [&guest, &backend] {
            socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        }
        let filter = thread::spawn(move || relay(&from_guest, &to_backend, Backend::Slirp));
        (guest, backend, filter)
    }

    fn prefixed(frame: &[u8]) -> Vec<u8> {
        [&u32::try_from(frame.len()).unwrap().to_be_bytes()[..], frame].concat()
    }

    fn expect(socket: &mut UnixStream, expected: &[u8]) {
        let mut received = vec![0; expected.len()];
        socket.read_exact(&mut received).unwrap();
        assert_eq!(received, expected);
    }

    #[test]
    fn answer_passes_only_after_its_request() {
        let (mut guest, mut backend, filter) = start();
        let request = prefixed(&udp("10.0.2.2:40000", "10.0.2.15:7"));
        let answer = prefixed(&udp("10.0.2.15:7", "10.0.2.2:40000"));
        let to_lan = prefixed(&udp("10.0.2.15:7", "192.0.2.1:7"));

        guest.write_all(&[&answer[..], &to_lan[..]].concat()).unwrap();
        expect(&mut backend, &to_lan);

        backend.write_all(&request).unwrap();
        expect(&mut guest, &request);
        guest.write_all(&answer).unwrap();
        expect(&mut backend, &answer);

        drop(backend);
        filter.join().unwrap().unwrap();
        assert_eq!(guest.read(&mut [0]).unwrap(), 0);
    }

    #[test]
    fn impossible_length_disconnects_both_sides() {
        let (mut guest, mut backend, filter) = start();
        guest.write_all(&[0xff; PREFIX_BYTES]).unwrap();
        filter.join().unwrap().unwrap_err();
        assert_eq!(backend.read(&mut [0]).unwrap(), 0);
    }
}
