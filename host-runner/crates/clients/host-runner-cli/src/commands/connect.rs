//! `connect`: proxies stdin and stdout to the agent's socket, for SSH servers that do not allow socket
//! forwarding. Other commands use this module to locate the local agent.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use tokio::io::{AsyncWriteExt, copy};
use tokio::net::UnixStream;

use super::CommandError;
use crate::args::CommonArgs;
use crate::sys::paths::{UserEnvironment, check_owned};

const ROOT_UID: u32 = 0;

/// Errors from connecting to the local agent.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(
        "no agent is listening on {}; open the Millpond app, or start one with `systemctl start host-runner`, or with `host-runner serve` as an unprivileged user",
        join_paths(paths)
    )]
    NoAgent {
        /// The sockets that were tried.
        paths: Vec<PathBuf>,
    },
    #[error("cannot connect to {}{}", path.display(), access_hint(err))]
    Connect {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The listener belongs to another user, who could impersonate the agent.
    #[error("{} is not trusted: it is served by uid {peer}, which is neither the current user nor root", path.display())]
    UntrustedPeer {
        path: PathBuf,
        /// User ID of the listening process.
        peer: u32,
    },
    #[error("lost the connection to the agent")]
    Disconnected(#[source] io::Error),
}

fn access_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => " (use sudo, or join the group millpond and log in again)",
        _ => "",
    }
}

fn join_paths(paths: &[PathBuf]) -> String {
    let paths: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    paths.join(" or ")
}

/// A socket path to try. If the user gave the path explicitly, only the listener's user is checked, not the
/// owner of the directory.
struct SocketCandidate {
    path: PathBuf,
    is_explicit: bool,
}

fn candidates(common: &CommonArgs) -> Result<Vec<SocketCandidate>, CommandError> {
    let is_explicit = common.socket.is_some();
    if is_explicit || common.runtime_dir.is_some() {
        let paths = common.paths()?;
        paths.check_lengths()?;
        let path = paths.socket;
        return Ok(vec![SocketCandidate { path, is_explicit }]);
    }
    let sockets = UserEnvironment::current().socket_candidates();
    Ok(sockets
        .into_iter()
        .map(|path| SocketCandidate { path, is_explicit })
        .collect())
}

/// Returns the first socket on which a trusted agent is listening.
pub(super) async fn find_socket(common: &CommonArgs) -> Result<PathBuf, CommandError> {
    connect_first(candidates(common)?).await.map(|(path, _)| path)
}

/// Connects to the first trusted agent. An untrusted or unusable socket is skipped, and reported only if no
/// other works.
async fn connect_first(candidates: Vec<SocketCandidate>) -> Result<(PathBuf, UnixStream), CommandError> {
    let mut first_error = None;
    for candidate in &candidates {
        match try_connect(candidate).await {
            Ok(Some(stream)) => return Ok((candidate.path.clone(), stream)),
            Ok(None) => {}
            Err(error) => {
                first_error.get_or_insert(error);
            }
        }
    }
    let paths = || candidates.into_iter().map(|candidate| candidate.path).collect();
    Err(first_error.unwrap_or_else(|| ConnectError::NoAgent { paths: paths() }.into()))
}

/// Connects to one socket and checks its owner. Returns `None` if nothing is listening.
async fn try_connect(candidate: &SocketCandidate) -> Result<Option<UnixStream>, CommandError> {
    let path = &candidate.path;
    let own_uid = rustix::process::geteuid().as_raw();
    if let Some(dir) = path.parent().filter(|dir| !candidate.is_explicit && dir.exists()) {
        // Any user can create a directory in /tmp and put a symlink to another program's socket in it.
        check_owned(dir, &[own_uid, ROOT_UID])?;
    }
    let connect_error = |err| ConnectError::Connect {
        path: path.clone(),
        err,
    };
    let stream = match UnixStream::connect(path).await {
        Ok(stream) => stream,
        Err(err)
            if matches!(
                err.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
            ) =>
        {
            return Ok(None);
        }
        Err(err) => return Err(connect_error(err).into()),
    };
    let peer = stream.peer_cred().map_err(connect_error)?.uid();
    if !is_trusted(peer, own_uid) {
        return Err(ConnectError::UntrustedPeer {
            path: path.clone(),
            peer,
        }
        .into());
    }
    Ok(Some(stream))
}

/// Returns whether to trust a listener. Root is trusted because it can impersonate any user anyway.
fn is_trusted(peer: u32, own_uid: u32) -> bool {
    peer == own_uid || peer == ROOT_UID
}

pub async fn run(common: &CommonArgs) -> Result<ExitCode, CommandError> {
    let (_, stream) = connect_first(candidates(common)?).await?;
    let (from_agent, to_agent) = stream.into_split();
    proxy_stdio(from_agent, to_agent).await?;
    Ok(ExitCode::SUCCESS)
}

/// Copies in both directions until the agent closes the connection. EOF on stdin is forwarded as a
/// half-close.
pub(super) async fn proxy_stdio(
    mut from_agent: impl tokio::io::AsyncRead + Unpin,
    mut to_agent: impl tokio::io::AsyncWrite + Unpin,
) -> Result<(), ConnectError> {
    let copy_input = async {
        copy(&mut tokio::io::stdin(), &mut to_agent).await?;
        to_agent.shutdown().await
    };
    let copy_output = async {
        let mut stdout = tokio::io::stdout();
        copy_flushed(&mut from_agent, &mut stdout).await
    };
    tokio::pin!(copy_input, copy_output);
    // Exit as soon as the agent closes the connection: further input has no recipient.
    tokio::select! {
        sent = &mut copy_input => {
            if let Err(error) = sent {
                tracing::debug!(%error, "cannot send to the agent");
            }
            copy_output.await.map_err(ConnectError::Disconnected)?;
        }
        received = &mut copy_output => received.map_err(ConnectError::Disconnected)?,
    }
    Ok(())
}

/// Like `copy`, but flushes after every read.
async fn copy_flushed(
    from: &mut (impl tokio::io::AsyncRead + Unpin),
    to: &mut (impl tokio::io::AsyncWrite + Unpin),
) -> io::Result<()> {
    use tokio::io::AsyncReadExt;
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
        to.flush().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusts_only_current_user_and_root() {
        assert!(is_trusted(1000, 1000) && is_trusted(ROOT_UID, 1000));
        assert!(!is_trusted(1001, 1000) && !is_trusted(1000, ROOT_UID));
    }
}
