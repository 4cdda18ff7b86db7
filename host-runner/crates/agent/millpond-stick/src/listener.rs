//! Accepts TLS connections from pools and from browsers, which differ in their ALPN.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use host_runner_base::sys::http_server;
use pairing::handshake::{self, ChannelBinding};
use pairing::{PORT, PairingError, Service};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::task::TaskTracker;

use crate::pc::Pc;
use crate::routes::{self, Caller};

const CONNECTIONS_MAX: usize = 128;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// For the response to the request that has ended the wait.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves until the PC is in a pool.
pub async fn serve(pc: Arc<Pc>) -> io::Result<()> {
    let acceptor = acceptor(&pc).map_err(io::Error::other)?;
    let router = routes::router(&pc);
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;

    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let connections = TaskTracker::new();
    while let Some(accepted) = pc.finished.run_until_cancelled(listener.accept()).await {
        let (Ok((stream, _)), Ok(slot)) = (accepted, Arc::clone(&slots).try_acquire_owned()) else {
            continue;
        };

        let (pc, acceptor, router) = (Arc::clone(&pc), acceptor.clone(), router.clone());
        connections.spawn(async move {
            let _peer_sees_the_error = serve_connection(&pc, &acceptor, router, stream).await;
            drop(slot);
        });
    }

    connections.close();
    let _others_are_cut_off = timeout(DRAIN_TIMEOUT, connections.wait()).await;
    Ok(())
}

fn acceptor(pc: &Pc) -> Result<TlsAcceptor, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(pki::crypto_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![pc.identity.certificate.clone()], pc.identity.key.clone_key())?;

    let protocols = Service::ALL
        .map(Service::alpn)
        .into_iter()
        .chain([b"http/1.1".as_slice()]);
    config.alpn_protocols = protocols.map(<[u8]>::to_vec).collect();
    Ok(Arc::new(config).into())
}

async fn serve_connection(
    pc: &Pc,
    acceptor: &TlsAcceptor,
    router: Router,
    stream: TcpStream,
) -> Result<(), PairingError> {
    stream.set_nodelay(true)?;
    let (peer, local) = (stream.peer_addr()?.ip(), stream.local_addr()?.ip());

    let opened = timeout(HANDSHAKE_TIMEOUT, open(pc, acceptor, stream, peer)).await;
    let (mut stream, service) = opened.map_err(io::Error::from)??;

    if service == Some(Service::Agent) {
        let mut agent = UnixStream::connect(&pc.agent_socket).await?;
        tokio::io::copy_bidirectional(&mut stream, &mut agent).await?;
        return Ok(());
    }

    let caller = Caller {
        peer,
        local,
        is_paired: service.is_some(),
    };
    let attach = move |request: &mut axum::http::Request<_>| {
        request.extensions_mut().insert(caller);
    };
    http_server::serve(stream, router, attach, pc.finished.clone()).await;
    Ok(())
}

/// Returns a service only if the peer has proved that it knows the words.
async fn open(
    pc: &Pc,
    acceptor: &TlsAcceptor,
    stream: TcpStream,
    peer: IpAddr,
) -> Result<(TlsStream<TcpStream>, Option<Service>), PairingError> {
    let mut stream = acceptor.accept(stream).await?;
    let protocol = stream.get_ref().1.alpn_protocol();
    let service = Service::ALL
        .into_iter()
        .find(|service| Some(service.alpn()) == protocol);

    if service.is_some() {
        let binding = ChannelBinding::of(stream.get_ref().1)?;
        handshake::respond(&mut stream, &pc.identity.words, binding, || pc.take_guess(peer)).await?;
        pc.guesses().refund(peer);
    }
    Ok((stream, service))
}
