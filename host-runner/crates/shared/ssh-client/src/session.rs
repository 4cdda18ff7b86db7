//! SSH session to a host, and the channels through which it reaches the agent.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::client::{BoxedStream, ClientError, Connector};
use api::shell_quote;
use async_trait::async_trait;
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelOpenFailure};
use tokio::sync::Semaphore;
use tracing::{debug, info};

use super::channel::{ChannelStream, ChannelTarget, START_MARKER};
use super::connection::SshConnection;
use super::{SshError, SshOptions, SshTarget, route};

/// Socket path of an agent that runs as root.
const SYSTEM_SOCKET: &str = "/run/host-runner/api.sock";
/// Limit on channels being opened concurrently, because sshd starts a process for each command.
const CONCURRENT_OPENS_MAX: usize = 4;
/// A shell's exit status for "command not found". Source: POSIX.1-2017, XCU 2.8.2.
const EXIT_COMMAND_NOT_FOUND: u32 = 127;

/// Why an SSH connection closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloseReason {
    /// [`SshSession::close`] was called, or the connection was no longer in use.
    Local,
    /// The server disconnected with this message.
    Remote(String),
    /// The server stopped responding to keepalives.
    Silent,
    /// The connection failed with this error message.
    Broken(String),
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("closed locally"),
            Self::Remote(message) => write!(f, "disconnected by the server ({message})"),
            Self::Silent => f.write_str("the server stopped responding"),
            Self::Broken(message) => f.write_str(message),
        }
    }
}

/// Connects to a host through its jump hosts, if any, verifying the host key and authenticating at each hop.
///
/// # Errors
/// The user can resolve [`SshError::HostKeyUnknown`], [`SshError::PassphraseNeeded`], and
/// [`SshError::AuthenticationFailed`] with `password_possible`: retry with the accepted fingerprint or the
/// secret in `options`. See [`SshError`] for other errors.
pub async fn connect(target: &SshTarget, options: &SshOptions) -> Result<SshSession, SshError> {
    let hops = route::resolve(target, options).await?;
    let mut connection: Option<Arc<SshConnection>> = None;
    for hop in &hops {
        debug!(address = hop.address(), user = hop.user, "connecting");
        connection = Some(SshConnection::establish(hop, options, connection).await?);
    }
    let connection = connection.ok_or_else(|| SshError::BadTarget {
        host: target.host.clone(),
        reason: "the route has no hops".into(),
    })?;
    info!(
        address = connection.address,
        hops = hops.len(),
        "connected over SSH"
    );
    Ok(SshSession {
        inner: Arc::new(SessionInner {
            connection,
            socket_path: options.socket_path.clone(),
            host_runner_path: options.host_runner_path.clone(),
            channel_timeout: options.deadlines.channel,
            open_permits: Semaphore::new(CONCURRENT_OPENS_MAX),
            use_command: Arc::default(),
        }),
    })
}

/// An SSH connection to a host. Cheap to clone; the connection closes when the last clone and all its streams
/// are dropped.
///
/// As a [`Connector`], it opens streams to the agent's socket with `direct-streamlocal@openssh.com` (source:
/// OpenSSH's PROTOCOL, 2.4). If the server refuses that, or no agent listens on the socket, it runs
/// `host-runner connect` instead. Such commands count towards the server's `MaxSessions` (10 by default);
/// exceeding it yields [`SshError::ChannelRefused`].
#[derive(Debug, Clone)]
pub struct SshSession {
    inner: Arc<SessionInner>,
}

#[derive(Debug)]
struct SessionInner {
    connection: Arc<SshConnection>,
    socket_path: Option<String>,
    host_runner_path: Option<String>,
    channel_timeout: Duration,
    open_permits: Semaphore,
    /// Set once `host-runner connect` has worked as a fallback; later streams then skip the socket.
    use_command: Arc<OnceLock<()>>,
}

impl SshSession {
    /// Waits for the connection to close and returns the reason. An unresponsive server is detected within 15
    /// s.
    pub async fn closed(&self) -> CloseReason {
        self.inner.connection.closed().await
    }

    /// Closes the connection and all its streams.
    pub async fn close(&self) {
        self.inner.connection.close().await;
    }

    /// Returns the server's `host:port`.
    pub fn address(&self) -> &str {
        &self.inner.connection.address
    }

    /// Returns the server and account of this session, with the host key that was verified.
    pub fn endpoint(&self) -> api::SshEndpoint {
        self.inner.connection.endpoint.clone()
    }

    /// Returns the remote command that runs `host-runner` with `arguments`, which must be quoted for a shell.
    pub(super) fn host_runner_command(&self, arguments: &str) -> String {
        let inner = &self.inner;
        host_runner_command(
            inner.host_runner_path.as_deref(),
            inner.socket_path.as_deref(),
            arguments,
        )
    }

    pub(super) fn connection(&self) -> Arc<SshConnection> {
        Arc::clone(&self.inner.connection)
    }

    pub(super) fn channel_timeout(&self) -> Duration {
        self.inner.channel_timeout
    }

    /// Waits for the reply to a channel request and returns whether it succeeded.
    pub(super) async fn request_succeeded(&self, channel: &mut Channel<Msg>) -> Result<bool, SshError> {
        self.inner.request_succeeded(channel).await
    }

    /// Opens a session channel for a command or a shell.
    pub(super) async fn open_session_channel(&self) -> Result<Channel<Msg>, SshError> {
        let deadline = self.inner.channel_timeout;
        let opened = tokio::time::timeout(deadline, self.inner.open_session()).await;
        opened.unwrap_or_else(|_| Err(self.timeout_error("opening a channel", deadline)))
    }

    /// Returns the error to report if the connection has closed.
    pub(super) fn closed_error(&self) -> Option<SshError> {
        let connection = &self.inner.connection;
        connection.handle.is_closed().then(|| connection.closed_error())
    }

    pub(super) fn timeout_error(&self, step: &'static str, deadline: Duration) -> SshError {
        SshError::DeadlineExceeded {
            address: self.address().to_owned(),
            step,
            deadline,
        }
    }
}

#[async_trait]
impl Connector for SshSession {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        let inner = &self.inner;
        match tokio::time::timeout(inner.channel_timeout, inner.open()).await {
            Ok(result) => Ok(Box::new(result?)),
            Err(_) => Err(self
                .timeout_error("opening a channel", inner.channel_timeout)
                .into()),
        }
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        let inner = &self.inner;
        let open = async {
            let _permit = inner
                .open_permits
                .acquire()
                .await
                .map_err(|_| inner.connection.closed_error())?;
            let (destination, originator) = ("127.0.0.1", "127.0.0.1");
            let opened =
                inner
                    .connection
                    .handle
                    .channel_open_direct_tcpip(destination, port.into(), originator, 0);
            match opened.await {
                Ok(channel) => Ok(ChannelStream::new(
                    channel,
                    inner.connection.clone(),
                    ChannelTarget::Socket,
                )),
                Err(russh::Error::ChannelOpenFailure(failure)) => Err(ClientError::OpenPort {
                    port,
                    reason: describe_open_failure(&failure).to_owned(),
                }),
                Err(_) => Err(inner.connection.closed_error().into()),
            }
        };
        match tokio::time::timeout(inner.channel_timeout, open).await {
            Ok(stream) => Ok(Box::new(stream?)),
            Err(_) => Err(self
                .timeout_error("connecting to a port", inner.channel_timeout)
                .into()),
        }
    }
}

impl SessionInner {
    async fn open(&self) -> Result<ChannelStream, SshError> {
        let _permit = self
            .open_permits
            .acquire()
            .await
            .map_err(|_| self.connection.closed_error())?;
        let mut socket_error = None;
        if self.use_command.get().is_none() {
            let path = self.socket_path.as_deref().unwrap_or(SYSTEM_SOCKET);
            match self.connection.handle.channel_open_direct_streamlocal(path).await {
                Ok(channel) => {
                    return Ok(ChannelStream::new(
                        channel,
                        self.connection.clone(),
                        ChannelTarget::Socket,
                    ));
                }
                Err(russh::Error::ChannelOpenFailure(failure)) => {
                    debug!(
                        address = self.connection.address,
                        path,
                        ?failure,
                        "cannot forward to the agent's socket"
                    );
                    socket_error = Some(format!("{path}: {}", describe_open_failure(&failure)));
                }
                Err(_) => return Err(self.connection.closed_error()),
            }
        }
        self.open_command(socket_error).await
    }

    /// Opens a session channel, without a timeout.
    async fn open_session(&self) -> Result<Channel<Msg>, SshError> {
        match self.connection.handle.channel_open_session().await {
            Ok(channel) => Ok(channel),
            Err(russh::Error::ChannelOpenFailure(failure)) => Err(SshError::ChannelRefused {
                address: self.connection.address.clone(),
                reason: format!(
                    "{} (the server's MaxSessions limit may have been reached)",
                    describe_open_failure(&failure)
                ),
            }),
            Err(_) => Err(self.connection.closed_error()),
        }
    }

    async fn open_command(&self, socket_error: Option<String>) -> Result<ChannelStream, SshError> {
        let address = self.connection.address.clone();
        let mut channel = self.open_session().await?;
        let command = connect_command(self.host_runner_path.as_deref(), self.socket_path.as_deref());
        let describe_attempts = move |outcome: String| match socket_error {
            Some(socket_error) => format!("{socket_error}; host-runner connect: {outcome}"),
            None => format!("host-runner connect: {outcome}"),
        };
        if channel.exec(true, command).await.is_err() {
            return Err(self.connection.closed_error());
        }
        if !self.request_succeeded(&mut channel).await? {
            return Err(agent_missing(
                address,
                describe_attempts("the server does not allow command execution".into()),
                false,
            ));
        }
        let make_error = move |status: Option<u32>, stderr: &str| {
            let outcome = match (status, stderr) {
                (Some(EXIT_COMMAND_NOT_FOUND), _) => "command not found".to_owned(),
                (_, "") => format!(
                    "exited with status {}",
                    status.map_or("unknown".into(), |s| s.to_string())
                ),
                (_, stderr) => stderr.to_owned(),
            };
            agent_missing(
                address,
                describe_attempts(outcome),
                status != Some(EXIT_COMMAND_NOT_FOUND),
            )
        };
        let target = ChannelTarget::Command {
            responded: self.use_command.clone(),
            make_error: Box::new(make_error),
        };
        Ok(ChannelStream::new(channel, self.connection.clone(), target))
    }

    /// Waits for the reply to a channel request and returns whether it succeeded.
    async fn request_succeeded(&self, channel: &mut Channel<Msg>) -> Result<bool, SshError> {
        loop {
            match channel.wait().await {
                Some(ChannelMsg::Success) => return Ok(true),
                Some(ChannelMsg::Failure | ChannelMsg::Close) => return Ok(false),
                Some(_) => {}
                None => return Err(self.connection.closed_error()),
            }
        }
    }
}

/// Builds the remote command that runs `host-runner connect`.
fn connect_command(program: Option<&str>, socket: Option<&str>) -> String {
    host_runner_command(program, socket, "connect")
}

/// Builds a remote command that runs `host-runner`. Unless `program` is given, it searches `PATH`, then the
/// directories that `PATH` may lack in a non-login shell.
fn host_runner_command(program: Option<&str>, socket: Option<&str>, arguments: &str) -> String {
    let socket = socket.map_or_else(String::new, |path| format!(" --socket {}", shell_quote(path)));
    let script = match program {
        Some(program) => format!(
            "echo {START_MARKER}; exec {} {arguments}{socket}",
            shell_quote(program)
        ),
        None => format!(
            "for p in host-runner /usr/local/bin/host-runner /usr/bin/host-runner \"$HOME/.local/bin/host-runner\"; do \
             command -v \"$p\" >/dev/null 2>&1 && echo {START_MARKER} && exec \"$p\" {arguments}{socket}; done; exit {EXIT_COMMAND_NOT_FOUND}"
        ),
    };
    // The user's login shell may not be POSIX-compatible, but `sh` is always available.
    format!("exec sh -c {}", shell_quote(&script))
}

fn describe_open_failure(failure: &ChannelOpenFailure) -> &'static str {
    match failure {
        ChannelOpenFailure::AdministrativelyProhibited => "prohibited by the server",
        ChannelOpenFailure::ConnectFailed => "connection failed or prohibited by the server",
        ChannelOpenFailure::UnknownChannelType => "not supported by the server",
        ChannelOpenFailure::ResourceShortage => "the server is out of resources",
        ChannelOpenFailure::Other { .. } => "refused by the server",
    }
}

fn agent_missing(address: String, tried: String, installed: bool) -> SshError {
    let remedy = if installed {
        "Start the agent on the host (systemctl start host-runner, or host-runner serve), and give the user access to its socket \
         (group millpond)."
    } else {
        "Install host-runner on the host and start it with host-runner serve."
    };
    SshError::AgentMissing {
        address,
        tried,
        remedy: remedy.into(),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn quoted_text_round_trips_through_shell() {
        for text in ["plain", "with space", "it's", "$HOME `id` \"x\" \\ ;&|", "'"] {
            let script = format!("printf %s {}", shell_quote(text));
            let output = Command::new("sh").args(["-c", &script]).output().expect("run sh");
            assert_eq!(String::from_utf8_lossy(&output.stdout), text);
        }
    }

    #[test]
    fn connect_command_runs_in_sh_or_exits_127() {
        let status = Command::new("sh")
            .args(["-c", &connect_command(None, None)])
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", "/nonexistent")
            .status()
            .expect("run sh");
        let installed = std::path::Path::new("/usr/local/bin/host-runner").exists()
            || std::path::Path::new("/usr/bin/host-runner").exists();
        assert!(installed || status.code() == Some(127), "{status}");
        let echo = connect_command(Some("/bin/echo"), Some("/run/it's here"));
        let output = Command::new("sh").args(["-c", &echo]).output().expect("run sh");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            format!("{START_MARKER}\nconnect --socket /run/it's here\n")
        );
    }
}
