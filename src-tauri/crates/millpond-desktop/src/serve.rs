//! The `serve` and `login-link` commands, which give a browser access to the console.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::http::Uri;
use clap::Args;
use millpond_backend::app::App;
use millpond_server::{
    CertificateSource, DEFAULT_SESSION_HOURS, LOGIN_LINK_LIFETIME, Listener, LoginLinks, PublicUrl,
    ServerAccess, ServerCertificate, record_server_url, server_url,
};
use tauri::utils::assets::AssetKey;
use tauri::utils::mime_type::MimeType;
use tokio::net::TcpListener;

use crate::{BoxError, LoadContext};

/// Options of `millpond serve`.
#[derive(Debug, Args)]
pub struct ServeOptions {
    /// Address and port to listen on; any address other than `127.0.0.1` or `::1` requires TLS or --url
    ///
    /// If a proxy provides TLS for another address, allow only the proxy to reach it. `0.0.0.0` and `::`
    /// always require --url.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:4170")]
    listen: SocketAddr,
    /// URL that users open, such as the https URL of a reverse proxy
    ///
    /// It has no path, and must use https unless it names `localhost`. The default is the listening address.
    /// A proxy must forward WebSockets.
    #[arg(long)]
    url: Option<PublicUrl>,
    /// Serve HTTPS with the certificate and chain in this PEM file; it is read again after a renewal
    ///
    /// The certificate, its chain and the key can be in any order, and in one file. The server reads the
    /// files every 10 seconds. While they are unusable, it logs the cause and keeps the previous certificate.
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// PEM file with the certificate's private key, unless the --tls-cert file contains it
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Serve HTTPS with a self-signed certificate, which is kept in the data directory
    ///
    /// It is in `certificates/HOST.pem`, with its key, and changes only when the host in --url does, or after
    /// 790 days. To install it on managed computers, extract it without the key:
    /// `openssl x509 -in HOST.pem -out millpond.crt`.
    #[arg(long, conflicts_with_all = ["tls_cert", "tls_key"])]
    tls_self_signed: bool,
    /// Hours after which a browser must sign in again
    #[arg(long, value_name = "HOURS", default_value_t = DEFAULT_SESSION_HOURS, value_parser = clap::value_parser!(u16).range(1..))]
    session_hours: u16,
}

#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error(
        "cannot listen on {0} without --url or TLS: plain http would expose sessions; add --tls-self-signed \
         or --tls-cert, or use an SSH tunnel, or a reverse proxy and its https URL"
    )]
    PublicUrlRequired(SocketAddr),
    #[error(
        "cannot tell which address users open when listening on {0}; add it, such as --url https://192.168.1.10:{port}",
        port = .0.port()
    )]
    AmbiguousAddress(SocketAddr),
    #[error("the server uses TLS, so --url must start with https://")]
    PlainUrlWithTls,
    #[error("cannot listen on {0}; choose another address with --listen")]
    Listen(SocketAddr, #[source] io::Error),
    #[error("cannot find a server that uses this data directory; start one with `millpond serve`")]
    NoServer(#[source] io::Error),
    #[error("cannot store a login link in the data directory")]
    Store(#[source] io::Error),
}

/// Serves the console until Ctrl-C or SIGTERM.
pub async fn serve(data_dir: &Path, options: ServeOptions, context: LoadContext) -> Result<(), BoxError> {
    let listen = options.listen;
    let uses_tls = options.tls_self_signed || options.tls_cert.is_some();
    if options.url.is_none() {
        check_address_suffices(listen, uses_tls)?;
    }
    let socket = TcpListener::bind(listen)
        .await
        .map_err(|error| ServeError::Listen(listen, error))?;
    let scheme = if uses_tls { "https" } else { "http" };
    let local_url = format!("{scheme}://{}", socket.local_addr()?);
    let url: PublicUrl = options.url.clone().map_or_else(|| local_url.parse(), Ok)?;
    let listener = if uses_tls {
        let source = options.certificate_source(data_dir, &url)?;
        let certificate = ServerCertificate::load(source, jiff::Timestamp::now())?;
        println!(
            "The certificate's SHA-256 fingerprint is {}",
            certificate.fingerprint()
        );
        Listener::tls(socket, Arc::new(certificate), &url)
    } else {
        Listener::plain(socket)
    };
    record_server_url(data_dir, url.as_str()).map_err(ServeError::Store)?;
    let app = App::start_on_system(data_dir).await?;
    println!("Millpond is listening on {local_url}. To sign in, open this link:");
    print_login_link(data_dir)?;
    println!(
        "It works once, within {} minutes. `millpond login-link` prints a new one.",
        LOGIN_LINK_LIFETIME.as_secs() / 60
    );
    let access = ServerAccess::new(LoginLinks::new(data_dir), options.session_hours, Some(url));
    millpond_server::serve(listener, app, embedded_ui_files(context()), access).await;
    Ok(())
}

/// Checks that the listening address can serve as the URL that users open.
fn check_address_suffices(listen: SocketAddr, uses_tls: bool) -> Result<(), ServeError> {
    if uses_tls && listen.ip().is_unspecified() {
        Err(ServeError::AmbiguousAddress(listen))
    } else if !uses_tls && format!("http://{listen}").parse::<PublicUrl>().is_err() {
        Err(ServeError::PublicUrlRequired(listen))
    } else {
        Ok(())
    }
}

impl ServeOptions {
    fn certificate_source(&self, data_dir: &Path, url: &PublicUrl) -> Result<CertificateSource, ServeError> {
        let host = url.tls_host().ok_or(ServeError::PlainUrlWithTls)?;
        Ok(if self.tls_self_signed {
            let data_dir = data_dir.to_owned();
            CertificateSource::SelfSigned { data_dir, host }
        } else {
            CertificateSource::Files(self.tls_cert.iter().chain(&self.tls_key).cloned().collect())
        })
    }
}

/// Prints a new one-time link to the server that uses `data_dir`.
pub fn print_login_link(data_dir: &Path) -> Result<(), BoxError> {
    let origin = server_url(data_dir).map_err(ServeError::NoServer)?;
    let link = LoginLinks::new(data_dir).create(&origin, SystemTime::now());
    println!("{}", link.map_err(ServeError::Store)?);
    Ok(())
}

/// Serves the files that are embedded for the desktop window.
fn embedded_ui_files(context: tauri::Context) -> Router {
    let assets: Arc<dyn tauri::Assets<tauri::Wry>> = context.assets.into();
    Router::new().fallback(move |uri: Uri| async move {
        millpond_server::ui_file_response(&uri, |path| {
            let content = assets.get(&AssetKey::from(path))?;
            Some((MimeType::parse(&content, path), content.into_owned().into()))
        })
    })
}
