//! The server's TLS certificate, which is replaced without a restart when it is renewed.

mod self_signed;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use jiff::Timestamp;
use millpond_backend::error_chain::error_chain;
use pki::pem::{self, PemError};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

/// How soon a renewed certificate is used.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// Where the certificate comes from.
#[derive(Debug, Clone)]
pub enum CertificateSource {
    /// PEM files that together contain the certificate, its chain and its key, in any order.
    Files(Vec<PathBuf>),
    /// A certificate for `host`, a DNS name or an IP address, that is generated and kept in `data_dir`.
    SelfSigned { data_dir: PathBuf, host: String },
    /// The PEM text that the hosts of a web console share.
    Pool(tokio::sync::watch::Receiver<String>),
}

/// Why the server has no usable certificate.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error(
        "{} is not a PEM file; convert DER with `openssl x509 -inform der -in FILE`, and PKCS #12 (.pfx, \
         .p12) with `openssl pkcs12 -nodes -in FILE`",
        .0.display()
    )]
    NotPem(PathBuf),
    #[error("cannot use the certificate in {files}")]
    Pem {
        files: String,
        #[source]
        err: PemError,
    },
    #[error(
        "cannot use the certificate in {files} ({reason}); it must be X.509 version 3, with an RSA key of 2048 \
         to 4096 bits, an ECDSA key on P-256 or P-384, or an Ed25519 key"
    )]
    Unsupported { files: String, reason: String },
    #[error("cannot generate a self-signed certificate")]
    Generate(#[from] rcgen::Error),
    #[error("cannot store the self-signed certificate in {}", .0.display())]
    Store(PathBuf, #[source] io::Error),
}

/// The certificate that the server presents.
#[derive(Debug)]
pub struct ServerCertificate {
    source: CertificateSource,
    current: Mutex<LoadedCertificate>,
}

#[derive(Debug)]
struct LoadedCertificate {
    config: Arc<ServerConfig>,
    chain: Vec<CertificateDer<'static>>,
}

impl ServerCertificate {
    /// Reads the certificate. A self-signed one is generated first if it is missing or about to expire.
    pub fn load(source: CertificateSource, now: Timestamp) -> Result<Self, TlsError> {
        let current = Mutex::new(source.load(now)?);
        Ok(Self { source, current })
    }

    /// Reads the certificate again, and returns whether it has changed. After an error, such as between the
    /// renewals of the key and of the certificate, the previous one stays in use.
    pub fn reload(&self, now: Timestamp) -> Result<bool, TlsError> {
        let loaded = self.source.load(now)?;
        let mut current = self.lock();
        let has_changed = current.chain != loaded.chain;
        if has_changed {
            *current = loaded;
        }
        Ok(has_changed)
    }

    /// Returns the SHA-256 fingerprint, in the notation of browsers and OpenSSL.
    pub fn fingerprint(&self) -> String {
        let current = self.lock();
        current
            .chain
            .first()
            .map(|leaf| pki::self_signed::fingerprint(leaf))
            .unwrap_or_default()
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.lock().config))
    }

    /// Reloads the certificate periodically. Never returns.
    pub(super) async fn watch_renewals(self: Arc<Self>) {
        let mut logged_error = None;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let certificate = Arc::clone(&self);
            let reloaded = tokio::task::spawn_blocking(move || certificate.reload(Timestamp::now())).await;
            if let Ok(Ok(true)) = reloaded {
                tracing::info!(fingerprint = self.fingerprint(), "loaded a renewed certificate");
            }
            let error = reloaded.ok().and_then(Result::err);
            let error = error.map(|error| error_chain(&error));
            if error.is_some() && error != logged_error {
                tracing::warn!(error, "keeping the previous certificate");
            }
            logged_error = error;
        }
    }

    fn lock(&self) -> MutexGuard<'_, LoadedCertificate> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CertificateSource {
    fn load(&self, now: Timestamp) -> Result<LoadedCertificate, TlsError> {
        let paths = match self {
            Self::Files(paths) => paths.clone(),
            Self::SelfSigned { data_dir, host } => vec![self_signed::ensure(data_dir, host, now)?],
            Self::Pool(text) => return parse(&text.borrow(), "the pool's records".to_owned()),
        };
        let texts: Result<Vec<_>, _> = paths.iter().map(|path| read_text(path)).collect();
        let names: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        parse(&texts?.join("\n"), names.join(" and "))
    }
}

fn parse(text: &str, files: String) -> Result<LoadedCertificate, TlsError> {
    match pem::normalize(text) {
        Ok(text) => configure(text.as_bytes()).map_err(|reason| TlsError::Unsupported {
            files,
            reason: reason.to_string(),
        }),
        Err(err) => Err(TlsError::Pem { files, err }),
    }
}

fn read_text(path: &Path) -> Result<String, TlsError> {
    let bytes = fs::read(path).map_err(|err| TlsError::Read(path.to_owned(), err))?;
    input::text::decode(bytes).map_err(|_| TlsError::NotPem(path.to_owned()))
}

fn configure(pem: &[u8]) -> Result<LoadedCertificate, Box<dyn std::error::Error>> {
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(pki::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain.clone(), PrivateKeyDer::from_pem_slice(pem)?)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let config = Arc::new(config);
    Ok(LoadedCertificate { config, chain })
}
