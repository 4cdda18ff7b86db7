//! The plugin process: the handshake of `go-plugin`, and a gRPC server on a private Unix socket.
//!
//! Whoever can call a configured provider has its access to the pool. The socket's directory therefore admits
//! only its owner. The client's certificate is not checked: it would add nothing to that, and `ring` lacks its
//! curve, P-521.

use std::convert::Infallible;
use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use std::time::Duration;

use api::client::BoxedStream;
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic_prost::ProstCodec;

use super::proto;

/// Tells a plugin that it was not started by hand. It is no secret.
const MAGIC_COOKIE: &str = "d602bf8f470bc67ca7faa0386276bbdd4330efaf76d1a219cb4d6991ca9872b2";
const PARENT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the client to receive the answer to `Shutdown` and disconnect.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The calls of the protocol. Failures are reported as diagnostics in the responses.
#[async_trait]
pub trait Provider: Send + Sync + 'static {
    fn schema(&self) -> proto::SchemaResponse;
    fn configure(&self, request: proto::ConfigureRequest) -> proto::DiagnosticsResponse;
    fn validate(&self, request: proto::ValueRequest) -> proto::DiagnosticsResponse;
    fn upgrade(&self, request: proto::UpgradeRequest) -> proto::StateResponse;
    fn plan(&self, request: proto::PlanRequest) -> proto::PlanResponse;
    async fn read(&self, request: proto::ValueRequest) -> proto::StateResponse;
    async fn apply(&self, request: proto::ApplyRequest) -> proto::ApplyResponse;
    async fn import(&self, request: proto::ImportRequest) -> proto::ImportResponse;
    async fn read_data_source(&self, request: proto::ValueRequest) -> proto::StateResponse;
    /// Makes running calls return as soon as they can.
    fn stop(&self);
}

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("this program is a plugin, which OpenTofu starts; see host-runner/docs/automation.md")]
    StartedByHand,
    #[error("cannot serve on a socket in the temporary directory: {0}")]
    Io(#[from] io::Error),
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
}

/// Serves `provider` until the parent process asks it to shut down, or exits.
pub async fn serve(provider: impl Provider) -> Result<(), ServeError> {
    if std::env::var("TF_PLUGIN_MAGIC_COOKIE").as_deref() != Ok(MAGIC_COOKIE) {
        return Err(ServeError::StartedByHand);
    }
    // Ctrl C reaches the whole process group. The parent reacts with `StopProvider`, and needs the answers to
    // its running calls to save the state.
    let _interrupts = signal(SignalKind::interrupt())?;
    let mut builder = tempfile::Builder::new();
    let dir = builder.permissions(Permissions::from_mode(0o700)).tempdir()?;
    let socket = dir.path().join("plugin.sock");
    let listener = UnixListener::bind(&socket)?;
    let wants_tls = std::env::var_os("PLUGIN_CLIENT_CERT").is_some_and(|value| !value.is_empty());
    let (tls, certificate) = wants_tls.then(self_signed_tls).transpose()?.unzip();
    let certificate = certificate.unwrap_or_default();
    let parent = parent_id();
    writeln!(io::stdout(), "1|6|unix|{}|grpc|{certificate}", socket.display())?;

    let server = Arc::new(Server {
        provider,
        tls,
        shutdown: CancellationToken::new(),
    });
    let connections = TaskTracker::new();
    while parent_id() == parent {
        tokio::select! {
            accepted = listener.accept() => drop(connections.spawn(Arc::clone(&server).serve(accepted?.0))),
            () = server.shutdown.cancelled() => break,
            () = tokio::time::sleep(PARENT_POLL_INTERVAL) => {}
        }
    }
    drop(dir);
    connections.close();
    let _ = tokio::time::timeout(DISCONNECT_TIMEOUT, connections.wait()).await;
    Ok(())
}

/// Returns an acceptor with a new certificate, and that certificate as the handshake announces it.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but this traffic never leaves the computer"
)]
fn self_signed_tls() -> Result<(TlsAcceptor, String), ServeError> {
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
    let certificate = identity.cert.der();
    let mut config =
        rustls::ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.clone()], key.into())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok((Arc::new(config).into(), STANDARD_NO_PAD.encode(certificate)))
}

struct Server<P> {
    provider: P,
    tls: Option<TlsAcceptor>,
    shutdown: CancellationToken,
}

impl<P: Provider> Server<P> {
    /// Serves one connection. The client reports a failure better than the plugin could.
    async fn serve(self: Arc<Self>, stream: UnixStream) -> io::Result<()> {
        let stream: BoxedStream = match &self.tls {
            Some(tls) => Box::new(tls.accept(stream).await?),
            None => Box::new(stream),
        };
        let service = hyper::service::service_fn(move |request| {
            let server = Arc::clone(&self);
            async move { Ok::<_, Infallible>(server.route(request).await) }
        });
        let connection =
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
        connection.await.map_err(io::Error::other)
    }

    async fn route(&self, call: Request<Incoming>) -> Response<Body> {
        let provider = &self.provider;
        let path = call.uri().path();
        match path.strip_prefix("/tfplugin6.Provider/").unwrap_or(path) {
            "GetProviderSchema" => immediate(call, |()| provider.schema()).await,
            // The settings are checked when they are used, and the data source has no arguments.
            "ValidateProviderConfig" | "ValidateDataResourceConfig" => immediate(call, |()| ()).await,
            "ConfigureProvider" => immediate(call, |request| provider.configure(request)).await,
            "ValidateResourceConfig" => immediate(call, |request| provider.validate(request)).await,
            "UpgradeResourceState" => immediate(call, |request| provider.upgrade(request)).await,
            "PlanResourceChange" => immediate(call, |request| provider.plan(request)).await,
            "ReadResource" => unary(call, |request| provider.read(request)).await,
            "ApplyResourceChange" => unary(call, |request| provider.apply(request)).await,
            "ImportResourceState" => unary(call, |request| provider.import(request)).await,
            "ReadDataSource" => unary(call, |request| provider.read_data_source(request)).await,
            "StopProvider" => immediate(call, |()| provider.stop()).await,
            "/plugin.GRPCController/Shutdown" => immediate(call, |()| self.shutdown.cancel()).await,
            _ => Status::unimplemented(path).into_http(),
        }
    }
}

async fn unary<Input, Output, Answer>(
    call: Request<Incoming>,
    handle: impl Fn(Input) -> Answer,
) -> Response<Body>
where
    Input: Message + Default + 'static,
    Output: Message + 'static,
    Answer: Future<Output = Output>,
{
    let service = tower::service_fn(|request: tonic::Request<Input>| {
        let answer = handle(request.into_inner());
        async { Ok::<_, Status>(tonic::Response::new(answer.await)) }
    });
    Grpc::new(ProstCodec::<Output, Input>::default())
        .unary(service, call)
        .await
}

async fn immediate<Input, Output>(call: Request<Incoming>, handle: impl Fn(Input) -> Output) -> Response<Body>
where
    Input: Message + Default + 'static,
    Output: Message + 'static,
{
    unary(call, |request| std::future::ready(handle(request))).await
}
