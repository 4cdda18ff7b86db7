//! Activator for scale to zero: holds requests until a service has a healthy member.
//!
//! An idle service has no members. HAProxy then passes each connection to a Unix socket of the agent, which
//! proxies it to the first member that becomes healthy.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{Permissions, create_dir_all, set_permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::backend::Backend;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};

/// A guest that installs software at first boot takes minutes, and HAProxy times out after five.
const WAIT_TIMEOUT: Duration = Duration::from_secs(280);
/// Limit per service, including connections that are already being proxied.
const CONNECTIONS_MAX: usize = 1000;
/// Delay after a failed `accept`, so that file descriptors can become free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Sent to an HTTP client if no member becomes available.
const UNAVAILABLE_RESPONSE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nRetry-After: 30\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// Holds one connection queue for each service that can scale to zero.
#[derive(Debug)]
pub struct Activator {
    directory: PathBuf,
    queues: Mutex<BTreeMap<Uuid, ConnectionQueue>>,
    arrivals: watch::Sender<()>,
}

#[derive(Debug)]
struct ConnectionQueue {
    waiting: Arc<AtomicU32>,
    addresses: watch::Sender<Vec<SocketAddr>>,
    _accept_task: AbortOnDropHandle<()>,
}

/// State that a waiting connection shares with its queue.
#[derive(Debug, Clone)]
struct Waiter {
    waiting: Arc<AtomicU32>,
    addresses: watch::Receiver<Vec<SocketAddr>>,
    is_http: bool,
}

impl Activator {
    pub fn new(runtime_dir: &Path) -> Self {
        Self {
            // HAProxy's workers run as their own user, which cannot enter the configuration directory.
            directory: runtime_dir.join("waiting"),
            queues: Mutex::default(),
            arrivals: watch::Sender::new(()),
        }
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<Uuid, ConnectionQueue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Maintains a queue for each backend that scales to zero, sets its socket path, and passes its healthy
    /// members to the waiting connections.
    pub fn reconcile(&self, backends: &mut [Backend]) -> Result<(), FileError> {
        let mut queues = self.queues();
        queues.retain(|id, _| {
            backends
                .iter()
                .any(|backend| backend.scales_to_zero && backend.id == *id)
        });
        for backend in backends.iter_mut().filter(|backend| backend.scales_to_zero) {
            let path = self.directory.join(backend.id.to_string());
            if let Entry::Vacant(queue) = queues.entry(backend.id) {
                queue.insert(self.open_queue(&path, backend.is_http)?);
            }
            backend.activator_socket = Some(path);
            let addresses: Vec<SocketAddr> = backend.members.iter().map(|member| member.address).collect();
            if let Some(queue) = queues.get(&backend.id) {
                queue.addresses.send_if_modified(|current| {
                    let is_changed = *current != addresses;
                    *current = addresses;
                    is_changed
                });
            }
        }
        Ok(())
    }

    fn open_queue(&self, path: &Path, is_http: bool) -> Result<ConnectionQueue, FileError> {
        create_dir_all(&self.directory).map_err(file_error("create", &self.directory))?;
        // Set the mode explicitly, regardless of the agent's umask.
        set_permissions(&self.directory, Permissions::from_mode(0o755))
            .map_err(file_error("set permissions on", &self.directory))?;
        remove_file_if_exists(path)?;
        let listener = UnixListener::bind(path).map_err(file_error("create", path))?;
        // World-writable is safe: the socket gives no more access than the service's own port.
        set_permissions(path, Permissions::from_mode(0o666))
            .map_err(file_error("set permissions on", path))?;
        let (addresses, receiver) = watch::channel(Vec::new());
        let waiting = Arc::new(AtomicU32::new(0));
        let waiter = Waiter {
            waiting: Arc::clone(&waiting),
            addresses: receiver,
            is_http,
        };
        let accept_task = tokio::spawn(accept_connections(listener, waiter, self.arrivals.clone()));
        Ok(ConnectionQueue {
            waiting,
            addresses,
            _accept_task: AbortOnDropHandle::new(accept_task),
        })
    }

    /// Returns the number of connections that are waiting for a service.
    pub fn waiting_count(&self, service: Uuid) -> u32 {
        let queues = self.queues();
        let queue = queues.get(&service);
        queue.map_or(0, |queue| queue.waiting.load(Ordering::Relaxed))
    }

    /// Returns a receiver that is notified of every new connection.
    pub fn subscribe_arrivals(&self) -> watch::Receiver<()> {
        self.arrivals.subscribe()
    }

    /// Releases a service's waiting connections to a healthy member.
    pub fn release_to(&self, service: Uuid, address: SocketAddr) {
        if let Some(queue) = self.queues().get(&service) {
            queue.addresses.send_replace(vec![address]);
        }
    }
}

async fn accept_connections(listener: UnixListener, waiter: Waiter, arrivals: watch::Sender<()>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            continue;
        };
        let waiter = waiter.clone();
        waiter.waiting.fetch_add(1, Ordering::Relaxed);
        arrivals.send_replace(());
        // The task is detached, so a proxied connection survives even if scale to zero is disabled.
        tokio::spawn(async move {
            waiter.proxy(client).await;
            drop(permit);
        });
    }
}

impl Waiter {
    /// Waits for a healthy member and proxies the connection to it.
    async fn proxy(mut self, mut client: UnixStream) {
        let connection = tokio::time::timeout(WAIT_TIMEOUT, self.connect_to_member()).await;
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        if let Ok(Some(mut upstream)) = connection {
            if let Err(error) = copy_bidirectional(&mut client, &mut upstream).await {
                tracing::debug!(%error, "proxying a held connection failed");
            }
        } else if self.is_http {
            // The client may have disconnected.
            let _disconnected = client.write_all(UNAVAILABLE_RESPONSE).await;
        }
    }

    /// Connects to the first available member. Returns `None` once the queue is closed.
    async fn connect_to_member(&mut self) -> Option<TcpStream> {
        loop {
            let addresses = self.addresses.borrow_and_update().clone();
            for address in addresses {
                if let Ok(upstream) = TcpStream::connect(address).await {
                    return Some(upstream);
                }
            }
            self.addresses.changed().await.ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::services::backend::BackendServer;

    fn backend(members: Vec<(Uuid, SocketAddr)>) -> Backend {
        Backend {
            is_http: true,
            members: members
                .into_iter()
                .map(|(id, address)| BackendServer::new(id, address))
                .collect(),
            scales_to_zero: true,
            ..Backend::new(Uuid::from_u128(1), "web", Some(80))
        }
    }

    /// Opens a connection to a service that is scaled to zero.
    async fn connect_waiting_client(activator: &Activator) -> (Uuid, UnixStream) {
        let mut backends = [backend(Vec::new())];
        activator.reconcile(&mut backends).unwrap();
        let socket = backends[0].activator_socket.as_ref().unwrap();
        let mut arrivals = activator.subscribe_arrivals();
        let mut client = UnixStream::connect(socket).await.unwrap();
        client.write_all(b"GET /").await.unwrap();
        arrivals.changed().await.unwrap();
        assert_eq!(activator.waiting_count(backends[0].id), 1);
        (backends[0].id, client)
    }

    #[tokio::test]
    async fn request_waits_for_first_member() {
        let dir = tempfile::tempdir().unwrap();
        let activator = Activator::new(dir.path());
        let (id, mut client) = connect_waiting_client(&activator).await;
        let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = member.local_addr().unwrap();
        activator
            .reconcile(&mut [backend(vec![(Uuid::from_u128(2), address)])])
            .unwrap();
        let (mut upstream, _) = member.accept().await.unwrap();
        let mut request = [0; 5];
        upstream.read_exact(&mut request).await.unwrap();
        assert_eq!(&request, b"GET /");
        assert_eq!(activator.waiting_count(id), 0);
        upstream.write_all(b"hello").await.unwrap();
        drop(upstream);
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert_eq!(response, "hello");
    }

    #[tokio::test]
    async fn request_is_released_before_load_balancer_knows_member() {
        let dir = tempfile::tempdir().unwrap();
        let activator = Activator::new(dir.path());
        let (id, _client) = connect_waiting_client(&activator).await;
        let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
        activator.release_to(id, member.local_addr().unwrap());
        let (mut upstream, _) = member.accept().await.unwrap();
        assert_eq!(upstream.read_u8().await.unwrap(), b'G');
    }

    #[tokio::test]
    async fn waiting_request_gets_503_when_service_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let activator = Activator::new(dir.path());
        let (_, mut client) = connect_waiting_client(&activator).await;
        activator.reconcile(&mut []).unwrap();
        let mut response = [0; 13];
        client.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"HTTP/1.1 503 ");
    }
}
