//! Creates the VMM's listening Unix sockets, replacing stale socket files.

use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

/// Errors from [`listen`].
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another process is listening on the path.
    #[error("cannot listen on {}: the socket is already in use", path.display())]
    InUse { path: PathBuf },
    /// The path exists and is not a socket.
    #[error("cannot listen on {}: the file exists and is not a socket", path.display())]
    NotSocket { path: PathBuf },
    /// A system call failed.
    #[error("cannot listen on {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
}

/// Binds a non-blocking listener to `path`. Replaces an existing socket file if it has no listener.
pub fn listen(path: &Path) -> Result<UnixListener, ListenError> {
    let io_error = |err: io::Error| ListenError::Io {
        path: path.to_owned(),
        err,
    };
    let listener = match UnixListener::bind(path) {
        Err(err) if err.kind() == io::ErrorKind::AddrInUse => {
            let file_type = std::fs::symlink_metadata(path).map_err(io_error)?.file_type();
            if !file_type.is_socket() {
                return Err(ListenError::NotSocket {
                    path: path.to_owned(),
                });
            }
            if has_listener(path).map_err(io_error)? {
                return Err(ListenError::InUse {
                    path: path.to_owned(),
                });
            }
            std::fs::remove_file(path).map_err(io_error)?;
            UnixListener::bind(path).map_err(io_error)?
        }
        bound => bound.map_err(io_error)?,
    };
    listener.set_nonblocking(true).map_err(io_error)?;
    Ok(listener)
}

/// Probes `path` with a non-blocking connect. A full backlog (`EAGAIN`) also indicates a listener.
fn has_listener(path: &Path) -> io::Result<bool> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    match rustix::net::connect(&socket, &SocketAddrUnix::new(path)?) {
        Ok(()) | Err(rustix::io::Errno::AGAIN) => Ok(true),
        Err(rustix::io::Errno::CONNREFUSED) => Ok(false),
        Err(err) => Err(err.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_only_stale_socket_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let first = listen(&path).unwrap();
        assert!(matches!(listen(&path), Err(ListenError::InUse { .. })));
        drop(first);
        listen(&path).unwrap();

        let file = dir.path().join("file");
        std::fs::write(&file, "mine").unwrap();
        assert!(matches!(listen(&file), Err(ListenError::NotSocket { .. })));
        assert_eq!(std::fs::read(&file).unwrap(), b"mine");
        let missing_parent = dir.path().join("nowhere/socket");
        assert!(matches!(listen(&missing_parent), Err(ListenError::Io { .. })));
    }
}
