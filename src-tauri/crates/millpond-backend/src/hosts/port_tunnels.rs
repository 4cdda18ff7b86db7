//! Tunnels the forwarded ports of instances to this computer.
//!
//! Each tunnel listens on 127.0.0.1 and proxies every connection through the app's existing connection to the
//! instance's host.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use api::client::BoxedStream;
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::app::App;
use crate::contract::{HostAddress, PortTunnel};
use crate::error::AppError;

const CHUNK_BYTES: usize = 16 * 1024;
/// Buffers 16 MiB for a slow reader. A browser stops reading while it shows a save dialog, and the SSH client
/// drops a stream that stalls.
const QUEUED_CHUNKS_MAX: usize = 1024;

/// Returns the current port forward for a guest port as `(host id, is local host, host port)`.
fn find_port_forward(app: &App, instance: Uuid, guest_port: u16) -> Result<(Uuid, bool, u16), AppError> {
    app.pool().read(|view| {
        let not_forwarded = || AppError::PortNotForwarded { guest_port };
        let placed = view.instance(instance).ok_or_else(not_forwarded)?;
        let port = placed.instance.ports.iter().find(|port| port.guest == guest_port);
        let host = view.host(placed.host).ok_or_else(not_forwarded)?;
        let is_local = host.address == HostAddress::Local;
        Ok((host.id, is_local, port.ok_or_else(not_forwarded)?.host))
    })
}

/// Makes a guest port reachable on this computer until the app exits, reusing an existing tunnel if there is
/// one. The local port number matches the host port if that is free.
pub(crate) async fn open(app: &Arc<App>, instance: Uuid, guest_port: u16) -> Result<PortTunnel, AppError> {
    let (_, is_local, port) = find_port_forward(app, instance, guest_port)?;
    if is_local {
        return Ok(to_open_port(SocketAddr::from((Ipv4Addr::LOCALHOST, port))));
    }
    let mut addresses = app.port_tunnels().addresses.lock().await;
    if let Some(address) = addresses.get(&(instance, guest_port)) {
        return Ok(to_open_port(*address));
    }
    let listen = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = match listen(port).await {
        Ok(listener) => listener,
        Err(_) => listen(0).await.map_err(AppError::Listen)?,
    };
    let address = listener.local_addr().map_err(AppError::Listen)?;
    addresses.insert((instance, guest_port), address);
    tracing::info!(%instance, guest_port, %address, "opened port tunnel");
    let task_app = Arc::clone(app);
    app.spawn(async move {
        tokio::select! {
            () = task_app.shutdown_token().cancelled() => {}
            () = serve(&task_app, &listener, instance, guest_port) => {}
        }
    });
    Ok(to_open_port(address))
}

fn to_open_port(address: SocketAddr) -> PortTunnel {
    PortTunnel {
        address: address.to_string(),
    }
}

async fn serve(app: &Arc<App>, listener: &TcpListener, instance: Uuid, guest_port: u16) {
    loop {
        let Ok(permit) = Arc::clone(&app.port_tunnels().connection_permits)
            .acquire_owned()
            .await
        else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // The error concerns one connection, or file descriptors ran out; a later attempt may
                // succeed.
                tracing::debug!(%error, "cannot accept tunnel connection");
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                continue;
            }
        };
        let task_app = Arc::clone(app);
        app.spawn(async move {
            tokio::select! {
                () = task_app.shutdown_token().cancelled() => {}
                result = proxy_connection(&task_app, stream, instance, guest_port) => {
                    if let Err(error) = result {
                        tracing::info!(%instance, guest_port, %error, "cannot connect to forwarded port");
                    }
                }
            }
            drop(permit);
        });
    }
}

/// Proxies one connection to the guest port. The port forward is looked up each time, because a restart may
/// have changed it.
async fn proxy_connection(
    app: &App,
    local: TcpStream,
    instance: Uuid,
    guest_port: u16,
) -> Result<(), AppError> {
    let (host, _, port) = find_port_forward(app, instance, guest_port)?;
    let client = app.hosts().client(host)?;
    let remote = client
        .port(port)
        .await
        .map_err(|err| app.agent_error(host, err))?;
    splice(local, remote).await;
    Ok(())
}

async fn splice(local: TcpStream, remote: BoxedStream) {
    let (local_reader, local_writer) = local.into_split();
    let (remote_reader, remote_writer) = tokio::io::split(remote);
    tokio::join!(
        copy_buffered(local_reader, remote_writer),
        copy_buffered(remote_reader, local_writer)
    );
}

/// Copies bytes until either side closes, then closes the other. Data is queued while the receiver is slow.
async fn copy_buffered(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let (sender, mut queue) = mpsc::channel::<Bytes>(QUEUED_CHUNKS_MAX);
    let read = async move {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        while from.read_buf(&mut chunk).await.is_ok_and(|read| read > 0) {
            if sender.send(chunk.split().freeze()).await.is_err() {
                return;
            }
            chunk.reserve(CHUNK_BYTES);
        }
    };
    let write = async {
        while let Some(chunk) = queue.recv().await {
            if to.write_all(&chunk).await.is_err() {
                // The receiver has closed, so stop reading from the source.
                queue.close();
                return;
            }
        }
        let _may_be_closed = to.shutdown().await;
    };
    tokio::join!(read, write);
}
