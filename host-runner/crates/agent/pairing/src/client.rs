//! The pool's client for a waiting PC. Until the handshake has succeeded, the PC is anyone on the LAN.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::client::{BoxedStream, Client, ClientError, Connector};
use api::{WaitingHost, WaitingHostAccess, WaitingHostDetails};
use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, header};
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::task::AbortOnDropHandle;

use crate::handshake::{self, ChannelBinding};
use crate::{InstallOrder, PORT, PairingError, Service, Words, paths};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Within the time that the agent has for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
const SUMMARY_BYTES_MAX: usize = 4 << 10;
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// Parses the address on a PC's screen, also if it is typed as the link.
pub fn parse_address(text: &str) -> Result<IpAddr, PairingError> {
    let address = text.trim().trim_start_matches("https://").trim_end_matches('/');
    address.parse().map_err(|_| PairingError::MalformedAddress)
}

/// Returns what the PC at an address tells anyone.
pub async fn describe(address: IpAddr) -> Result<WaitingHost, PairingError> {
    within_deadline(async {
        let stream = connect(address, b"http/1.1").await?;
        let response = send(stream, Method::GET, paths::SUMMARY, Vec::new()).await?;

        Ok(WaitingHost {
            address: address.to_string(),
            ..read_json(response.body, SUMMARY_BYTES_MAX).await?
        })
    })
    .await
}

/// A waiting PC, and the words with which each connection to it is authenticated.
#[derive(Debug, Clone, Copy)]
pub struct PairedPc {
    pub address: IpAddr,
    words: Words,
}

impl PairedPc {
    pub fn new(access: &WaitingHostAccess) -> Result<Self, PairingError> {
        Ok(Self {
            address: parse_address(&access.address)?,
            words: access.words.parse()?,
        })
    }

    pub async fn details(&self) -> Result<WaitingHostDetails, PairingError> {
        within_deadline(async {
            let response = self.call(Method::GET, paths::DETAILS, Vec::new()).await?;
            let mut details: WaitingHostDetails = read_json(response.body, RESPONSE_BYTES_MAX).await?;

            details.host.address = self.address.to_string();
            Ok(details)
        })
        .await
    }

    /// Starts the check of the hardware, and receives what the PC sends to load its NIC.
    pub async fn check(&self) -> Result<(), PairingError> {
        within_deadline(async {
            let mut response = self.call(Method::POST, paths::CHECK, Vec::new()).await?;

            // A NIC that fails under the load breaks the connection, which is for the report to say.
            while let Some(Ok(_load)) = response.body.frame().await {}
            Ok(())
        })
        .await
    }

    /// Returns once the PC has accepted the order. It has changed nothing if it refuses.
    pub async fn install(&self, order: &InstallOrder) -> Result<(), PairingError> {
        let body = serde_json::to_vec(order).map_err(io::Error::from)?;
        within_deadline(self.call(Method::POST, paths::INSTALL, body))
            .await
            .map(drop)
    }

    /// Ends the PC's wait, and with it the power of its words.
    pub async fn finish(&self) -> Result<(), PairingError> {
        within_deadline(self.call(Method::POST, paths::FINISH, Vec::new()))
            .await
            .map(drop)
    }

    /// Returns a client for the agent of an installed PC.
    pub fn agent(&self) -> Client {
        Client::new(Arc::new(*self))
    }

    async fn call(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Response, PairingError> {
        let response = send(self.pair(Service::Installer).await?, method, path, body).await?;
        if response.is_success {
            return Ok(response);
        }
        Err(PairingError::Refused(
            read_json(response.body, RESPONSE_BYTES_MAX).await?,
        ))
    }

    async fn pair(&self, service: Service) -> Result<TlsStream<TcpStream>, PairingError> {
        let mut stream = connect(self.address, service.alpn()).await?;
        let binding = ChannelBinding::of(stream.get_ref().1)?;

        handshake::initiate(&mut stream, &self.words, binding).await?;
        Ok(stream)
    }
}

#[async_trait]
impl Connector for PairedPc {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        match self.pair(Service::Agent).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(ClientError::refused("reach the new host", error.into())),
        }
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        let reason = "a waiting PC forwards no ports".to_owned();
        Err(ClientError::OpenPort { port, reason })
    }
}

struct Response {
    is_success: bool,
    body: Incoming,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

async fn send(
    stream: TlsStream<TcpStream>,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> io::Result<Response> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, "waiting-host")
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body)))
        .map_err(io::Error::other)?;

    let opened = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = opened.map_err(io::Error::other)?;
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));

    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    Ok(Response {
        is_success: response.status().is_success(),
        body: response.into_body(),
        _connection: connection,
    })
}

async fn read_json<T: DeserializeOwned>(body: Incoming, bytes_max: usize) -> io::Result<T> {
    let bytes = Limited::new(body, bytes_max)
        .collect()
        .await
        .map_err(io::Error::other)?;

    // The parser's error would quote the response, which can be that of any web server.
    serde_json::from_slice(&bytes.to_bytes()).map_err(|_| io::Error::other("another program answers"))
}

async fn within_deadline<T>(
    request: impl Future<Output = Result<T, PairingError>>,
) -> Result<T, PairingError> {
    let outcome = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(request)).await;
    outcome.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

async fn connect(address: IpAddr, protocol: &[u8]) -> io::Result<TlsStream<TcpStream>> {
    let provider = Arc::new(pki::crypto_provider());
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];

    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((address, PORT))).await??;
    stream.set_nodelay(true)?;
    TlsConnector::from(Arc::new(config))
        .connect(address.into(), stream)
        .await
}

/// The handshake authenticates the connection itself, so its certificate does not matter.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("pairing needs TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
