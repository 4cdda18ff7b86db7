//! The connection to a guest agent. Its socket takes one client, so all users in this process take turns on one
//! connection, which closes with the last [`GuestAgent`].

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use api::container_init::{ATTACHMENT, ATTACHMENT_BYTES_MAX};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::GuestAgentError;
use crate::hypervisor::process::sanitize;

const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Outlasts a freeze for a snapshot.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_secs(150);
const RESPONSE_BYTES_MAX: u64 = 8 << 20;
const ERROR_CHARS_MAX: usize = 500;
pub(super) const SESSIONS_MAX: usize = 16;
/// Resets the guest agent's parser, and precedes its response to a sync.
const SYNC_DELIMITER: u8 = 0xff;

static CHANNELS: Mutex<Vec<Weak<Channel>>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct Channel {
    socket: PathBuf,
    vsock_port: Option<u32>,
    turn: Arc<Semaphore>,
    sessions: Arc<Semaphore>,
    /// Absent during a call, so that a failed one leaves no response for the next.
    idle: Mutex<Option<Connection>>,
}

/// The `qemu-guest-agent` of one guest. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GuestAgent(Arc<Channel>);

impl GuestAgent {
    pub fn at(socket: &Path) -> Self {
        Self::shared(socket, None)
    }

    /// `socket` is the host's end of a microVM's vsock.
    pub fn at_vsock(socket: &Path, port: u32) -> Self {
        Self::shared(socket, Some(port))
    }

    fn shared(socket: &Path, vsock_port: Option<u32>) -> Self {
        let mut channels = lock(&CHANNELS);
        channels.retain(|channel| channel.strong_count() > 0);
        let existing = (channels.iter().filter_map(Weak::upgrade)).find(|channel| channel.socket == socket);
        Self(existing.unwrap_or_else(|| {
            let channel = Arc::new(Channel {
                socket: socket.to_owned(),
                vsock_port,
                turn: Arc::new(Semaphore::new(1)),
                sessions: Arc::new(Semaphore::new(SESSIONS_MAX)),
                idle: Mutex::new(None),
            });
            channels.push(Arc::downgrade(&channel));
            channel
        }))
    }

    pub(super) fn admit_session(&self) -> Result<OwnedSemaphorePermit, GuestAgentError> {
        let permit = Arc::clone(&self.0.sessions).try_acquire_owned();
        permit.map_err(|_| GuestAgentError::TooManySessions { limit: SESSIONS_MAX })
    }

    /// Executes one command, and returns its result.
    pub(super) async fn call(
        &self,
        command: &'static str,
        arguments: Value,
    ) -> Result<Value, GuestAgentError> {
        self.call_for(command, arguments).await
    }

    /// Like [`call`](Self::call), for a result of a known type.
    pub(super) async fn call_for<T: DeserializeOwned>(
        &self,
        command: &'static str,
        arguments: Value,
    ) -> Result<T, GuestAgentError> {
        Ok(self.call_with_attachment(command, arguments, Vec::new()).await?.0)
    }

    /// Returns the result and the response's attachment. Only the [init](api::container_init) knows attachments.
    pub(super) async fn call_with_attachment<T: DeserializeOwned>(
        &self,
        command: &'static str,
        arguments: Value,
        attachment: Vec<Bytes>,
    ) -> Result<(T, Vec<u8>), GuestAgentError> {
        let mut turn = within(TURN_TIMEOUT, self.take_turn(SYNC_TIMEOUT)).await?;
        // Completes even if the caller is cancelled, so that the guest never sees half a command or an unread response.
        let exchange = tokio::spawn(async move {
            let exchange = turn.connection.exchange(command, arguments, &attachment);
            let response = within(RESPONSE_TIMEOUT, exchange).await?;
            turn.pass_on();
            Ok(response)
        });
        let (response, attachment) = exchange.await.unwrap_or(Err(GuestAgentError::Disconnected))?;

        let result = serde_json::from_value(result_of(command, response)?);
        Ok((result.map_err(|_| GuestAgentError::BadResponse)?, attachment))
    }

    /// Waits for exclusive use of the connection.
    pub(super) async fn take_turn(&self, sync_timeout: Duration) -> Result<Turn, GuestAgentError> {
        let permit = Arc::clone(&self.0.turn).acquire_owned().await;
        let idle = lock(&self.0.idle).take();
        let connection = match idle {
            Some(connection) => connection,
            None => within(sync_timeout, Connection::open(&self.0)).await?,
        };
        Ok(Turn {
            connection,
            _permit: permit.map_err(|_| GuestAgentError::Disconnected)?,
            agent: self.clone(),
        })
    }
}

/// Exclusive use of a guest agent. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct Turn {
    connection: Connection,
    _permit: OwnedSemaphorePermit,
    /// Keeps the channel registered, so that new users queue on the same semaphore.
    agent: GuestAgent,
}

impl Turn {
    /// Leaves the connection open for the next turn.
    fn pass_on(self) {
        *lock(&self.agent.0.idle) = Some(self.connection);
    }

    pub(super) async fn call(&mut self, command: &'static str) -> Result<Value, GuestAgentError> {
        result_of(
            command,
            self.connection.exchange(command, json!({}), &[]).await?.0,
        )
    }

    pub(super) fn socket(&self) -> &UnixStream {
        self.connection.0.get_ref()
    }
}

#[derive(Debug)]
struct Connection(BufReader<UnixStream>);

impl Connection {
    /// Connects, and skips the responses that earlier clients have left unread, including those to their syncs.
    async fn open(channel: &Channel) -> Result<Self, GuestAgentError> {
        let mut connection = Self(BufReader::new(UnixStream::connect(&channel.socket).await?));
        if let Some(port) = channel.vsock_port {
            connection
                .0
                .write_all(format!("CONNECT {port}\n").as_bytes())
                .await?;
            // The VMM closes the connection if nothing listens yet.
            connection
                .read_line()
                .await
                .map_err(|_| GuestAgentError::NotResponding)?;
        }
        let id: u32 = rand::random();
        connection.0.write_u8(SYNC_DELIMITER).await?;
        connection
            .send("guest-sync-delimited", json!({ "id": id }), &[])
            .await?;
        loop {
            let line = connection.read_line().await?;
            let last = line
                .rsplit(|byte| *byte == SYNC_DELIMITER)
                .next()
                .unwrap_or_default();
            if parse(last).is_ok_and(|response| response["return"] == id) {
                return Ok(connection);
            }
        }
    }

    /// Returns the response and its attachment.
    async fn exchange(
        &mut self,
        command: &str,
        arguments: Value,
        attachment: &[Bytes],
    ) -> Result<(Value, Vec<u8>), GuestAgentError> {
        self.send(command, arguments, attachment).await?;
        let response = parse(&self.read_line().await?)?;

        let length = usize::try_from(response[ATTACHMENT].as_u64().unwrap_or(0)).ok();
        let length = length.filter(|length| *length <= ATTACHMENT_BYTES_MAX);
        let mut attachment = vec![0; length.ok_or(GuestAgentError::BadResponse)?];
        self.0.read_exact(&mut attachment).await?;
        Ok((response, attachment))
    }

    async fn send(
        &mut self,
        command: &str,
        arguments: Value,
        attachment: &[Bytes],
    ) -> Result<(), GuestAgentError> {
        let announcement = match attachment.iter().map(Bytes::len).sum::<usize>() {
            0 => String::new(),
            length => format!(", \"{ATTACHMENT}\": {length}"),
        };
        let line = format!("{{\"execute\": \"{command}\", \"arguments\": {arguments}{announcement}}}\n");

        self.0.write_all(line.as_bytes()).await?;
        for part in attachment {
            self.0.write_all(part).await?;
        }
        Ok(())
    }

    async fn read_line(&mut self) -> Result<Vec<u8>, GuestAgentError> {
        let mut line = Vec::new();
        match (&mut self.0)
            .take(RESPONSE_BYTES_MAX)
            .read_until(b'\n', &mut line)
            .await?
        {
            0 => Err(GuestAgentError::Disconnected),
            _ => Ok(line),
        }
    }
}

/// Parses a response. Only its strings may be long: a tree of small values takes a hundred times its size.
fn parse(line: &[u8]) -> Result<Value, GuestAgentError> {
    const SEPARATORS_MAX: usize = 1_000;
    if line.iter().filter(|byte| matches!(byte, b',' | b':')).count() > SEPARATORS_MAX {
        return Err(GuestAgentError::BadResponse);
    }
    serde_json::from_slice(line).map_err(|_| GuestAgentError::BadResponse)
}

fn result_of(command: &'static str, mut response: Value) -> Result<Value, GuestAgentError> {
    if let Some(result) = response.get_mut("return") {
        return Ok(result.take());
    }
    Err(match response["error"]["desc"].as_str() {
        Some(text) if text.contains("has been disabled") && !text.contains("frozen") => {
            GuestAgentError::Disabled { command }
        }
        Some(text) => refusal(text.as_bytes()),
        None => GuestAgentError::BadResponse,
    })
}

/// Returns the error for a message from the guest.
pub(super) fn refusal(message: &[u8]) -> GuestAgentError {
    GuestAgentError::Refused(sanitize(message).chars().take(ERROR_CHARS_MAX).collect())
}

pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, GuestAgentError>>,
) -> Result<T, GuestAgentError> {
    (tokio::time::timeout(limit, work).await).unwrap_or(Err(GuestAgentError::NotResponding))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
