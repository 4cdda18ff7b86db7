//! The witness container's program: runs etcd as the hosts assign it, and relays its connections.
//!
//! ```text
//! VOLUME/ID/witness.json   its key and its latest assignment
//!           store/         as on a host
//! ```
//!
//! Each join code has its own ID, so a new code starts afresh, and an old Compose file destroys nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::code::JoinCode;
use super::protocol::{Assignment, Report, Request, in_time, receive, relay, send, serve};
use super::{MEMBER_NUMBER, WITNESS_PORT, etcd_address};
use crate::cluster::etcd::server::{self, EtcdConfig, EtcdStatus, InitialCluster, RESTART_STAGGER};
use crate::cluster::etcd::{STORE_DIR, StoreError, decode_der, lock};
use crate::cluster::mesh::{EtcdCredentials, PinnedCertificates, fingerprint, server_config_from_der};
use crate::network::{ETCD_CLIENT_PORT, ETCD_PEER_PORT};
use crate::sys::fs::create_private_dir;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FORMAT_VERSION: u32 = 1;
/// The port of etcd's proxy, on etcd's loopback address.
const PROXY_PORT: u16 = 7778;
const PROXY_REQUEST_BYTES_MAX: u64 = 1024;
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
const OFFER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long etcd must have run before its previous exit is no longer reported.
const SETTLING_TIME: Duration = Duration::from_secs(30);

/// The content of `witness.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct WitnessFile {
    version: u32,
    credentials: EtcdCredentials,
    /// Absent until the witness has joined.
    assignment: Option<Assignment>,
}

struct Witness {
    code: JoinCode,
    dir: PathBuf,
    credentials: EtcdCredentials,
    /// The hosts that may connect.
    pins: Arc<PinnedCertificates>,
    tls: TlsAcceptor,
    orders: Mutex<Orders>,
    error: Mutex<Option<String>>,
    /// Takes a connection of etcd to the host with that address.
    offers: Mutex<BTreeMap<Ipv4Addr, oneshot::Sender<TcpStream>>>,
}

/// What the hosts have last sent.
struct Orders {
    assignment: Option<Assignment>,
    /// Not stored, because it is valid only for the start that follows.
    initial_cluster: Option<InitialCluster>,
}

/// What one pass remembers for the next.
#[derive(Default)]
struct PassHistory {
    started_at: Option<Instant>,
    outdated_since: Option<Instant>,
}

/// Runs the witness until `SIGTERM`.
///
/// # Errors
/// Fails if the code is malformed, the volume is unusable, or a port is taken.
pub async fn run(volume: &Path, code: &str) -> Result<(), StoreError> {
    let code = JoinCode::parse(code).ok_or(StoreError::InvalidWitnessCode)?;
    let witness = Arc::new(Witness::open(volume, code)?);

    let mut terminate = signal(SignalKind::terminate()).map_err(StoreError::WitnessStart)?;
    let hosts = TcpListener::bind((Ipv4Addr::UNSPECIFIED, WITNESS_PORT)).await;
    let hosts = hosts.map_err(StoreError::WitnessStart)?;
    let proxy = TcpListener::bind(witness.proxy_address()).await;
    let proxy = proxy.map_err(StoreError::WitnessStart)?;

    // The relays outlast etcd, which needs them to hand over its leadership.
    let supervision = async {
        tokio::select! {
            _ = terminate.recv() => {}
            () = Box::pin(witness.supervise()) => {}
        }
        server::stop(&witness.store_dir()).await;
    };
    tokio::select! {
        () = supervision => {}
        () = serve(hosts, |stream| Arc::clone(&witness).serve_host(stream)) => {}
        () = serve(proxy, |stream| Arc::clone(&witness).serve_etcd(stream)) => {}
    }
    Ok(())
}

fn state_file(dir: &Path) -> StateFile<WitnessFile> {
    let remedy = "replace the witness in the console, and use the new Compose file";
    StateFile::declare(
        dir.join("witness.json"),
        FORMAT_VERSION,
        OnCorruption::Fail { remedy },
        BackupClass::HostSpecific,
    )
}

fn host_certificates(assignment: &Assignment) -> impl Iterator<Item = Vec<u8>> {
    let encoded = assignment.host_certificates.iter();
    encoded.map(String::as_str).filter_map(decode_der)
}

fn host_fingerprints(assignment: &Assignment) -> BTreeSet<String> {
    host_certificates(assignment)
        .map(|der| fingerprint(&der))
        .collect()
}

impl Witness {
    fn open(volume: &Path, code: JoinCode) -> Result<Self, StoreError> {
        let dir = volume.join(code.witness.to_string());
        create_private_dir(&dir)?;
        let stored = if let Some(stored) = state_file(&dir).load()? {
            stored
        } else {
            let new = WitnessFile {
                version: FORMAT_VERSION,
                credentials: EtcdCredentials::generate(code.witness, etcd_address(code.witness))?,
                assignment: None,
            };
            state_file(&dir).save(&new)?;
            new
        };

        let pins = PinnedCertificates::new(if let Some(assignment) = &stored.assignment {
            host_fingerprints(assignment)
        } else {
            tracing::info!(
                "waiting for the pool; if this code was used before, replace the witness in the console"
            );
            BTreeSet::from([code.host_fingerprint.clone()])
        });
        let credentials = stored.credentials;
        let tls = server_config_from_der(credentials.certificate(), credentials.key(), Arc::clone(&pins))?;

        Ok(Self {
            code,
            dir,
            credentials,
            pins,
            tls: TlsAcceptor::from(tls),
            orders: Mutex::new(Orders {
                assignment: stored.assignment,
                initial_cluster: None,
            }),
            error: Mutex::default(),
            offers: Mutex::default(),
        })
    }

    fn store_dir(&self) -> PathBuf {
        self.dir.join(STORE_DIR)
    }

    fn proxy_address(&self) -> SocketAddrV4 {
        SocketAddrV4::new(self.credentials.address, PROXY_PORT)
    }

    async fn serve_host(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let (stream, request) = in_time(async {
            send(&mut stream, &STANDARD.encode(self.credentials.certificate())).await?;
            let mut stream = self.tls.accept(stream).await?;
            let request: Request = receive(&mut stream).await?;
            Ok((stream, request))
        })
        .await?;

        // A host that leaves the pool also loses the connections that it has.
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let host = certificate.map(|der| fingerprint(der)).unwrap_or_default();
        let revoked = async {
            while self.pins.contains(&host) {
                sleep(RECONCILE_INTERVAL).await;
            }
        };
        tokio::select! {
            result = Box::pin(self.answer(stream, request)) => result,
            () = revoked => Ok(()),
        }
    }

    async fn answer(&self, mut stream: TlsStream<TcpStream>, request: Request) -> io::Result<()> {
        match request {
            Request::Join => send(&mut stream, &self.code.to_string()).await,
            Request::Assign {
                assignment,
                initial_cluster,
            } => {
                if let Err(error) = self.accept(assignment, initial_cluster) {
                    self.fail(&error);
                }
                send(&mut stream, &self.report()).await
            }
            Request::Connect { port } if [ETCD_CLIENT_PORT, ETCD_PEER_PORT].contains(&port) => {
                relay(
                    TcpStream::connect((self.credentials.address, port)).await?,
                    stream,
                )
                .await
            }
            Request::Connect { .. } => Err(io::ErrorKind::InvalidInput.into()),
            Request::Offer { address } => {
                let (offer, taken) = oneshot::channel();
                lock(&self.offers).insert(address, offer);

                // The host sends nothing meanwhile, so the read ends only if it withdraws the offer.
                let local = tokio::select! {
                    local = taken => local.map_err(io::Error::other)?,
                    _ = stream.read_u8() => return Ok(()),
                };
                send(&mut stream, &()).await?;
                relay(local, stream).await
            }
        }
    }

    fn accept(
        &self,
        assignment: Assignment,
        initial_cluster: Option<InitialCluster>,
    ) -> Result<(), StoreError> {
        let mut orders = lock(&self.orders);
        let current = orders.assignment.as_ref();
        if current.is_some_and(|current| current.generation > assignment.generation) {
            return Ok(());
        }

        if current != Some(&assignment) {
            state_file(&self.dir).save(&WitnessFile {
                version: FORMAT_VERSION,
                credentials: self.credentials.clone(),
                assignment: Some(assignment.clone()),
            })?;
            tracing::info!(
                is_voter = assignment.vote.is_some(),
                "the pool has assigned this witness"
            );
            self.pins.set(host_fingerprints(&assignment));
            *orders = Orders {
                assignment: Some(assignment),
                initial_cluster: None,
            };
        }
        if initial_cluster.is_some() {
            orders.initial_cluster = initial_cluster;
        }
        Ok(())
    }

    fn report(&self) -> Report {
        let vote = lock(&self.orders)
            .assignment
            .as_ref()
            .and_then(|assignment| assignment.vote);
        Report {
            lacks_data: vote
                .is_some_and(|vote| !server::has_data(&self.store_dir(), vote.initial_generation)),
            error: lock(&self.error).clone(),
        }
    }

    fn fail(&self, error: &StoreError) {
        let reason = Some(error.to_api().message);
        let mut current = lock(&self.error);
        if *current != reason {
            tracing::warn!(reason, "the witness cannot vote");
            *current = reason;
        }
    }

    /// Answers etcd's `CONNECT HOST:PORT` with a connection that this host has offered. Source: RFC 9110, section 9.3.6.
    async fn serve_etcd(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        in_time(async {
            // etcd sends nothing more until it has the response, so the buffer swallows nothing.
            let mut lines = BufReader::new((&mut stream).take(PROXY_REQUEST_BYTES_MAX)).lines();
            let request = lines.next_line().await?.unwrap_or_default();
            while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}

            let target = request.split(' ').nth(1).unwrap_or_default();
            let target: SocketAddrV4 = target.parse().map_err(io::Error::other)?;
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;

            // A host offers one connection at a time, and etcd opens several at once.
            loop {
                let offer = lock(&self.offers).remove(target.ip());
                if let Some(offer) = offer {
                    match offer.send(stream) {
                        Ok(()) => return Ok(()),
                        Err(withdrawn) => stream = withdrawn,
                    }
                }
                sleep(OFFER_POLL_INTERVAL).await;
            }
        })
        .await
    }

    async fn supervise(&self) {
        let mut history = PassHistory::default();
        loop {
            if let Err(error) = self.reconcile(&mut history).await {
                self.fail(&error);
            }
            sleep(RECONCILE_INTERVAL).await;
        }
    }

    /// Starts, restarts or removes etcd as the assignment requires.
    async fn reconcile(&self, history: &mut PassHistory) -> Result<(), StoreError> {
        let dir = self.store_dir();
        let (assignment, initial_cluster) = {
            let mut orders = lock(&self.orders);
            (orders.assignment.clone(), orders.initial_cluster.take())
        };
        let vote = assignment.as_ref().and_then(|assignment| assignment.vote);
        let (Some(assignment), Some(vote)) = (assignment, vote) else {
            *history = PassHistory::default();
            return server::remove(&dir).await;
        };

        // etcd's gateway is a client of its own server.
        let trusted = host_certificates(&assignment).chain([self.credentials.certificate()]);
        let trusted_certificates = trusted.collect();
        let config = EtcdConfig {
            generation: vote.initial_generation,
            pool_id: assignment.pool_id.clone(),
            credentials: &self.credentials,
            number: MEMBER_NUMBER,
            trusted_certificates,
            elects_quickly: vote.elects_quickly,
            proxy: Some(self.proxy_address()),
        };

        let status = server::status(&dir, &config);
        if status == EtcdStatus::Stopped && history.started_at.take().is_some() {
            let output = server::explain_exit(&dir);
            self.fail(&StoreError::Exited { output });
        } else if history.started_at.is_some_and(|at| at.elapsed() >= SETTLING_TIME) {
            *lock(&self.error) = None;
        }

        let has_data = server::has_data(&dir, config.generation);
        let is_due = match status {
            EtcdStatus::Outdated if has_data => {
                let since = history.outdated_since.get_or_insert_with(Instant::now);
                since.elapsed() >= RESTART_STAGGER * vote.restart_turn
            }
            EtcdStatus::Outdated | EtcdStatus::Stopped => has_data || initial_cluster.is_some(),
            // Former hosts cannot connect anyway.
            EtcdStatus::UpToDate | EtcdStatus::TrustsFormerHosts => {
                history.outdated_since = None;
                false
            }
        };
        if is_due {
            tracing::info!("starting etcd");
            server::start(&dir, &config, initial_cluster.as_ref().filter(|_| !has_data)).await?;
            (history.started_at, history.outdated_since) = (Some(Instant::now()), None);
        }
        Ok(())
    }
}
