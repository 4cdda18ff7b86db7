//! Tests of the server's TLS: the certificate's files, its renewal, and clients that do not speak TLS.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use millpond_backend::error_chain::error_chain;
use millpond_server::{CertificateSource, Listener, ServerCertificate};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use crate::harness::WAIT_TIMEOUT;

const HOST: &str = "127.0.0.1";
const PAGE: &str = "<title>Millpond</title>";

/// Returns a certificate and its key as PEM.
fn new_pair() -> (String, String) {
    let pair = rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("generate certificate");
    (pair.cert.pem(), pair.signing_key.serialize_pem())
}

fn write_files(dir: &Path, certificate: impl AsRef<[u8]>, key: &str) -> CertificateSource {
    let paths = [dir.join("cert.pem"), dir.join("key.pem")];
    fs::write(&paths[0], certificate).expect("write certificate");
    fs::write(&paths[1], key).expect("write key");
    CertificateSource::Files(paths.into())
}

async fn start(source: CertificateSource) -> (SocketAddr, Arc<ServerCertificate>) {
    let certificate = Arc::new(ServerCertificate::load(source, Timestamp::now()).expect("load certificate"));
    let socket = TcpListener::bind((HOST, 0)).await.expect("bind listener");
    let address = socket.local_addr().expect("get listener address");
    let url = format!("https://{address}").parse().expect("valid URL");
    let router = axum::Router::new().fallback(async || PAGE);
    tokio::spawn(
        Listener::tls(socket, Arc::clone(&certificate), &url).serve(router, CancellationToken::new()),
    );
    (address, certificate)
}

async fn get(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> String {
    let request = b"GET /api/events HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await.expect("send request");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("read response");
    response
}

/// Returns whether a client that trusts only the certificate in `pem` gets the page.
async fn serves_page(address: SocketAddr, pem: &str) -> bool {
    let mut roots = RootCertStore::empty();
    let trusted = CertificateDer::from_pem_slice(pem.as_bytes()).expect("parse certificate");
    roots.add(trusted).expect("trust certificate");
    let config = ClientConfig::builder_with_provider(Arc::new(pki::crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("select TLS versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = TcpStream::connect(address).await.expect("connect");
    let connector = TlsConnector::from(Arc::new(config));
    match connector.connect(ServerName::from(address.ip()), stream).await {
        Ok(stream) => get(stream).await.ends_with(PAGE),
        Err(_) => false,
    }
}

#[tokio::test]
async fn renewed_certificate_is_used_once_both_files_match() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let ((old, old_key), (new, new_key)) = (new_pair(), new_pair());
    let (address, certificate) = start(write_files(dir.path(), &old, &old_key)).await;
    assert!(!certificate.reload(Timestamp::now()).expect("reload"));

    write_files(dir.path(), &old, &new_key);
    assert!(certificate.reload(Timestamp::now()).is_err());
    assert!(serves_page(address, &old).await);

    // As a redirection in Windows PowerShell saves it.
    let text = format!("\u{feff}{}", new.replace('\n', "\r\n"));
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    write_files(dir.path(), utf16, &new_key);
    assert!(certificate.reload(Timestamp::now()).expect("reload"));
    assert!(serves_page(address, &new).await);
    assert!(!serves_page(address, &old).await);
}

#[test]
fn unusable_files_are_named_with_the_remedy() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let ((certificate, key), (_, other_key)) = (new_pair(), new_pair());
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("parse certificate");
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let not_a_key = certificate.replace("CERTIFICATE", "PRIVATE KEY");
    for (content, key, expected) in [
        (der.as_ref(), key.as_str(), "openssl x509 -inform der"),
        (certificate.as_bytes(), "", "the private key is missing"),
        (
            certificate.as_bytes(),
            encrypted.as_str(),
            "remove its passphrase",
        ),
        (certificate.as_bytes(), other_key.as_str(), "belongs to none"),
        (certificate.as_bytes(), not_a_key.as_str(), "an RSA key of 2048"),
    ] {
        let loaded = ServerCertificate::load(write_files(dir.path(), content, key), Timestamp::now());
        let message = error_chain(&loaded.expect_err(expected));
        assert!(
            message.contains(expected) && message.contains("cert.pem"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn self_signed_certificate_is_kept_until_it_nearly_expires() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let source = CertificateSource::SelfSigned {
        data_dir: dir.path().to_owned(),
        host: HOST.to_owned(),
    };
    let (address, certificate) = start(source.clone()).await;
    let pem = fs::read_to_string(dir.path().join("certificates/127.0.0.1.pem")).expect("read certificate");
    assert!(serves_page(address, &pem).await);

    let fingerprint_after = |days: i64| {
        let now = Timestamp::now() + SignedDuration::from_hours(days * 24);
        let restarted = ServerCertificate::load(source.clone(), now);
        restarted.expect("load certificate").fingerprint()
    };
    assert_eq!(fingerprint_after(700), certificate.fingerprint());
    assert_ne!(fingerprint_after(800), certificate.fingerprint());
}

#[tokio::test]
async fn plain_http_is_only_redirected() {
    let (dir, (pem, key)) = (tempfile::tempdir().expect("create temp dir"), new_pair());
    let (address, _) = start(write_files(dir.path(), &pem, &key)).await;
    let response = get(TcpStream::connect(address).await.expect("connect")).await;
    assert!(response.starts_with("HTTP/1.1 303"), "{response}");
    assert!(
        response.contains(&format!("location: https://{address}/\r\n")),
        "{response}"
    );
    assert!(!response.contains(PAGE));
}

#[tokio::test]
async fn stalled_handshake_delays_no_other_client_and_is_closed() {
    let (dir, (pem, key)) = (tempfile::tempdir().expect("create temp dir"), new_pair());
    let (address, _) = start(write_files(dir.path(), &pem, &key)).await;
    let silent = TcpStream::connect(address).await.expect("connect");
    let mut stalled = TcpStream::connect(address).await.expect("connect");
    stalled.write_all(&[0x16, 3, 1]).await.expect("begin a handshake");
    assert!(serves_page(address, &pem).await);
    assert!(stalled.try_read(&mut [0]).is_err(), "still open");

    tokio::time::pause();
    tokio::time::advance(WAIT_TIMEOUT).await;
    tokio::time::resume();
    for mut stream in [silent, stalled] {
        let closed = tokio::time::timeout(WAIT_TIMEOUT, stream.read(&mut [0])).await;
        assert!(matches!(closed, Ok(Ok(0) | Err(_))), "{closed:?}");
    }
}
