//! Answers the agent: one JSON command per line, as `qemu-guest-agent` does.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::thread;
use std::time::{Duration, SystemTime};

use api_types::container_init::{self as protocol, LogChunk};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use nix::sys::socket::{VsockAddr, bind};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::time::{ClockId, Timespec};
use serde_json::{Value, from_value, json};

use crate::session::Sessions;
use crate::state::Container;
use crate::syscalls::FileSystemRequest;
use crate::{boot, disks};

/// A serial port reads as ended while no host is connected, so it has to be polled.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// Discards whatever a previous client has left unfinished.
const SYNC_DELIMITER: u8 = 0xff;
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

struct Server {
    container: &'static Container,
    sessions: Sessions,
    /// Counted because one late message must not set the clock back.
    polls_with_wrong_clock: u8,
}

pub fn serve(container: &'static Container) {
    let mut server = Server {
        container,
        sessions: Sessions::default(),
        polls_with_wrong_clock: 0,
    };
    loop {
        let _disconnected = if boot::is_microvm() {
            server.serve_vsock()
        } else {
            server.serve_serial_port()
        };
        thread::sleep(RECONNECT_INTERVAL);
    }
}

impl Server {
    fn serve_serial_port(&mut self) -> io::Result<()> {
        let path = boot::list("/dev", "vport").pop().ok_or(io::ErrorKind::NotFound)?;
        let port = File::options().read(true).write(true).open(path)?;
        loop {
            self.serve_client(&port)?;
            thread::sleep(RECONNECT_INTERVAL);
        }
    }

    fn serve_vsock(&mut self) -> io::Result<()> {
        let listener = rustix::net::socket_with(
            AddressFamily::VSOCK,
            SocketType::STREAM,
            SocketFlags::CLOEXEC,
            None,
        )?;
        // The guest has no loopback transport, so only the host can connect.
        bind(
            listener.as_raw_fd(),
            &VsockAddr::new(libc::VMADDR_CID_ANY, protocol::VSOCK_PORT),
        )?;
        rustix::net::listen(&listener, 4)?;
        loop {
            let _disconnected =
                self.serve_client(&rustix::net::accept_with(&listener, SocketFlags::CLOEXEC)?.into());
        }
    }

    fn serve_client(&mut self, mut client: &File) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        while let Some(line) = (&mut reader).split(b'\n').next().transpose()? {
            let after_delimiter = || {
                line.rsplit(|byte| *byte == SYNC_DELIMITER)
                    .next()
                    .unwrap_or_default()
            };
            let request =
                serde_json::from_slice(&line).or_else(|_| serde_json::from_slice(after_delimiter()));
            let Ok(Value::Object(mut request)) = request else {
                continue;
            };

            let arguments = request.remove("arguments").unwrap_or_default();
            let command = request.get("execute").and_then(Value::as_str).unwrap_or_default();
            let attached_bytes = request.get(protocol::ATTACHMENT).and_then(Value::as_u64);
            // The client has gone. The port stays open, because closing it would cut into the next client's data.
            let Some(attachment) = read_attachment(&mut reader, attached_bytes.unwrap_or(0))? else {
                break;
            };

            let (response, attachment) = self.respond(command, arguments, attachment);
            let mut bytes = Vec::from_iter((command == "guest-sync-delimited").then_some(SYNC_DELIMITER));
            serde_json::to_writer(&mut bytes, &response)?;
            bytes.push(b'\n');
            client.write_all(&bytes)?;
            attachment.iter().try_for_each(|part| client.write_all(part))?;
        }
        Ok(())
    }

    /// Returns the response to a command, and its attachment.
    fn respond(&mut self, command: &str, arguments: Value, attachment: Vec<u8>) -> (Value, Vec<Bytes>) {
        let result = if command == protocol::SESSION_BATCH {
            self.poll_batch(arguments, attachment)
        } else {
            let result = self.execute(command, arguments);
            result.map(|result| (json!({ "return": result }), Vec::new()))
        };
        result.unwrap_or_else(|error| (json!({ "error": { "desc": error.to_string() } }), Vec::new()))
    }

    fn poll_batch(&mut self, arguments: Value, input: Vec<u8>) -> io::Result<(Value, Vec<Bytes>)> {
        let (reply, output) = self.sessions.poll_batch(&from_value(arguments)?, input)?;
        let length: usize = output.iter().map(Bytes::len).sum();
        Ok((json!({ "return": reply, protocol::ATTACHMENT: length }), output))
    }

    fn execute(&mut self, command: &str, arguments: Value) -> io::Result<Value> {
        Ok(match command {
            "guest-sync-delimited" => arguments["id"].clone(),
            "guest-ping" => protocol::GREETING.into(),
            "guest-fsfreeze-freeze" => disks::control_all(FileSystemRequest::Freeze).into(),
            "guest-fsfreeze-thaw" => disks::control_all(FileSystemRequest::Thaw).into(),
            protocol::STATUS => {
                self.sessions.close_abandoned();
                self.follow_clock(Duration::from_millis(from_value(arguments)?));
                json!(self.container.state().status)
            }
            protocol::LOG => {
                let (bytes, next) = self.container.log.read(from_value(arguments)?, usize::MAX);
                json!(LogChunk {
                    data: STANDARD.encode(bytes),
                    next
                })
            }
            protocol::RELEASE => json!(self.container.update(|state| state.is_released = true)),
            protocol::SESSION => json!(self.sessions.poll(self.container, &from_value(arguments)?)?),
            protocol::CLOSE_SESSION => json!(self.sessions.close(from_value(arguments)?)),
            _ => {
                return Err(io::Error::other(format!(
                    "{command} is not supported in a container"
                )));
            }
        })
    }

    /// The guest has no NTP client, and its clock stands still in a snapshot.
    fn follow_clock(&mut self, host: Duration) {
        let own = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.polls_with_wrong_clock = if own.abs_diff(host) > CLOCK_TOLERANCE {
            self.polls_with_wrong_clock + 1
        } else {
            0
        };
        if self.polls_with_wrong_clock == 3 {
            self.polls_with_wrong_clock = 0;
            let _tried_again_later =
                Timespec::try_from(host).map(|time| rustix::time::clock_settime(ClockId::Realtime, time));
        }
    }
}

/// Returns `None` if the input ends within the attachment.
fn read_attachment(reader: &mut impl BufRead, length: u64) -> io::Result<Option<Vec<u8>>> {
    let capacity = usize::try_from(length).unwrap_or(usize::MAX);
    let mut attachment = Vec::with_capacity(capacity.min(protocol::ATTACHMENT_BYTES_MAX));
    let count = reader.take(length).read_to_end(&mut attachment)?;
    Ok((count == capacity).then_some(attachment))
}
