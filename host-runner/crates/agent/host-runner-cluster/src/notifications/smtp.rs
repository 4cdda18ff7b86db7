//! Sends email through the pool's SMTP server.

use std::error::Error;

use api::{MailEncryption, MailServer};
use http_client::ServerTrust;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use rustls::pki_types::UnixTime;
use tokio::sync::Semaphore;
use url::Host;
use uuid::Uuid;

use super::error::DeliveryError;
use super::http::{DELIVERY_TIMEOUT, fetch_access_token, resolve_local_addresses};
use super::message::NotificationMessage;
use super::names::one_line;

const FALLBACK_GREETING_NAME: &str = "millpond.internal";

/// Microsoft 365 allows a mailbox three connections at a time, which all hosts of the pool share.
static CONNECTIONS: Semaphore = Semaphore::const_new(1);

/// Sends a message, and waits until the server has accepted it.
pub(super) async fn send(
    server: &MailServer,
    recipient: &str,
    message: &NotificationMessage,
) -> Result<(), DeliveryError> {
    let email = compose(&server.sender, recipient, message)?;
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let name = ClientId::Domain(greeting_name(&hostname, &server.sender));

    let submission = async {
        let _permit = CONNECTIONS.acquire().await;
        let mut connection = connect(server, &name).await?;
        authenticate(&mut connection, server).await?;

        let sent = connection.send(email.envelope(), &email.formatted()).await;
        sent.map_err(|error| classify(&error, server))?;

        // The server has the email, whatever becomes of the connection.
        let _closed = connection.quit().await;
        Ok(())
    };

    let result = tokio::time::timeout(DELIVERY_TIMEOUT, submission).await;
    result.unwrap_or_else(|_| {
        Err(DeliveryError::Protocol {
            host: server.host.clone(),
            reason: "no reply in time".to_owned(),
        })
    })
}

fn compose(sender: &str, recipient: &str, message: &NotificationMessage) -> Result<Message, DeliveryError> {
    let invalid = |error: &dyn std::fmt::Display| DeliveryError::Sendmail {
        reason: error.to_string(),
    };
    let sender: lettre::Address = sender.parse().map_err(|error| invalid(&error))?;
    let recipient: lettre::Address = recipient.parse().map_err(|error| invalid(&error))?;

    // Gmail rejects an email without an ID. The other header keeps vacation replies away (RFC 3834).
    let id = format!("<{}@{}>", Uuid::now_v7(), sender.domain());
    let auto_submitted = HeaderValue::new(
        HeaderName::new_from_ascii_str("Auto-Submitted"),
        "auto-generated".to_owned(),
    );

    Message::builder()
        .from(Mailbox::new(Some("Millpond".to_owned()), sender))
        .to(recipient.into())
        .subject(&message.title)
        .message_id(Some(id))
        .raw_header(auto_submitted)
        .header(ContentType::TEXT_PLAIN)
        .body(message.text.clone())
        .map_err(|error| invalid(&error))
}

async fn connect(server: &MailServer, name: &ClientId) -> Result<AsyncSmtpConnection, DeliveryError> {
    let failed = |error| classify(&error, server);

    if server.encryption == MailEncryption::None {
        let local = resolve_local_addresses(&server.host, server.port).await?;
        let connection = AsyncSmtpConnection::connect_tokio1(&*local, None, name, None, None);
        return connection.await.map_err(failed);
    }

    // The library takes no verifier, and its own refuses most self-signed certificates. Its handshake still proves that
    // the server has the certificate's key. The certificate is verified below, before anything but the greeting is sent.
    let tls = TlsParameters::builder(server.host.clone()).dangerous_accept_invalid_certs(true);
    let tls = tls.build_rustls().map_err(failed)?;

    let address = (server.host.as_str(), server.port);
    let implicit_tls = (server.encryption == MailEncryption::Tls).then(|| tls.clone());
    let connection = AsyncSmtpConnection::connect_tokio1(address, None, name, implicit_tls, None);
    let mut connection = connection.await.map_err(failed)?;
    if !connection.is_encrypted() {
        // This fails if the server does not offer it, so nobody can strip the encryption.
        connection.starttls(tls, name).await.map_err(failed)?;
    }

    verify_certificate(&connection, server)?;
    Ok(connection)
}

fn verify_certificate(connection: &AsyncSmtpConnection, server: &MailServer) -> Result<(), DeliveryError> {
    let chain = connection
        .certificate_chain()
        .map_err(|error| classify(&error, server))?;

    ServerTrust::with_host_roots(server.ca_certificate.as_deref())
        .and_then(|trust| trust.verify_chain(&chain, &server.host, UnixTime::now()))
        .map_err(|error| DeliveryError::Certificate {
            host: server.host.clone(),
            reason: one_line(&error.to_string()),
        })
}

/// Returns the name for `EHLO`, which must be fully qualified (RFC 5321, section 4.1.4). Relays such as Google's drop a
/// client that calls itself `localhost` or `[127.0.0.1]`.
fn greeting_name(hostname: &str, sender: &str) -> String {
    let qualified = |name: &str| {
        let Ok(Host::Domain(name)) = Host::parse(name.trim_end_matches('.')) else {
            return None;
        };
        let (_, top_level) = name.rsplit_once('.')?;
        let is_placeholder =
            name.starts_with("localhost.") || ["local", "localdomain", "localhost"].contains(&top_level);
        (!is_placeholder).then_some(name)
    };

    let sender_domain = sender.rsplit('@').next().unwrap_or_default();
    qualified(hostname)
        .or_else(|| qualified(sender_domain))
        .unwrap_or_else(|| FALLBACK_GREETING_NAME.to_owned())
}

async fn authenticate(
    connection: &mut AsyncSmtpConnection,
    server: &MailServer,
) -> Result<(), DeliveryError> {
    if server.username.is_empty() {
        return Ok(());
    }

    let (mechanisms, secret): (&[Mechanism], String) = match &server.oauth2 {
        Some(oauth2) => (&[Mechanism::Xoauth2], fetch_access_token(oauth2).await?),
        None => (&[Mechanism::Plain, Mechanism::Login], server.password.clone()),
    };
    let refused = |reply: &str| DeliveryError::Unauthenticated {
        host: server.host.clone(),
        reply: reply.to_owned(),
    };
    if connection.server_info().get_auth_mechanism(mechanisms).is_none() {
        return Err(refused("it does not offer this kind of authentication"));
    }

    let credentials = Credentials::new(server.username.clone(), secret);
    match connection.auth(mechanisms, &credentials).await {
        Ok(_) => Ok(()),
        Err(error) if error.status().is_some() => Err(refused(&describe_reply(&error))),
        // Gmail answers a bad token with a challenge, which the mechanism does not expect.
        Err(error) if error.is_client() => Err(refused("the access token is not valid for this account")),
        Err(error) => Err(classify(&error, server)),
    }
}

fn classify(error: &SmtpError, server: &MailServer) -> DeliveryError {
    let host = server.host.clone();
    let reason = describe_reply(error);

    let io_error = causes(error).find_map(|cause| cause.downcast_ref::<std::io::Error>());
    let tls_error = io_error.and_then(|error| error.get_ref()?.downcast_ref::<rustls::Error>());
    match tls_error {
        _ if error.status().is_some() => DeliveryError::MailRejected { host, reply: reason },
        Some(rustls::Error::InvalidCertificate(_)) => DeliveryError::Certificate { host, reason },
        None if io_error.is_some() => DeliveryError::Unreachable { host, reason },
        _ => DeliveryError::Protocol { host, reason },
    }
}

/// Returns the server's status code and text, or else the cause of the error.
fn describe_reply(error: &SmtpError) -> String {
    let text = causes(error)
        .last()
        .map_or_else(|| error.to_string(), ToString::to_string);
    match error.status() {
        Some(code) => one_line(&format!("{code} {text}")),
        None => one_line(&text),
    }
}

/// The library wraps an error of STARTTLS twice.
fn causes(error: &SmtpError) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    #[test]
    fn greeting_has_a_fully_qualified_name() {
        for (hostname, sender, name) in [
            ("atlas.example.net", "pool@example.org", "atlas.example.net"),
            ("atlas", "pool@example.org", "example.org"),
            ("localhost", "pool@example.org", "example.org"),
            ("localhost.localdomain", "pool@example.org", "example.org"),
            ("atlas.local", "pool@example.org", "example.org"),
            ("192.0.2.7", "pool@bücher.example", "xn--bcher-kva.example"),
            ("atlas", "pool@localhost", FALLBACK_GREETING_NAME),
            ("", "pool@[127.0.0.1]", FALLBACK_GREETING_NAME),
        ] {
            assert_eq!(greeting_name(hostname, sender), name, "{hostname} {sender}");
        }
    }

    /// Returns what `openssl req -x509` makes, in PEM format, and a server that presents it.
    fn self_signed_server() -> (String, TlsAcceptor) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();

        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(Arc::new(pki::crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key)
            .unwrap();
        (certificate.pem(), TlsAcceptor::from(Arc::new(config)))
    }

    /// Answers commands until `STARTTLS` or the end, and returns them.
    async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, banner: &str) -> Vec<String> {
        let mut stream = BufReader::new(stream);
        let mut commands = Vec::new();
        let mut reply = banner;

        loop {
            stream.write_all(reply.as_bytes()).await.unwrap();
            let mut line = String::new();
            if reply == "220 Ready\r\n" || stream.read_line(&mut line).await.unwrap_or(0) == 0 {
                return commands;
            }

            let verb = line.split_whitespace().next().unwrap().to_owned();
            reply = match verb.as_str() {
                "EHLO" => "250-relay\r\n250-STARTTLS\r\n250 AUTH PLAIN\r\n",
                "STARTTLS" => "220 Ready\r\n",
                _ => "535 No\r\n",
            };
            commands.push(verb);
        }
    }

    #[tokio::test]
    async fn password_goes_only_to_the_server_whose_certificate_was_given() {
        let (own, acceptor) = self_signed_server();
        let (other, _) = self_signed_server();

        for encryption in [MailEncryption::Starttls, MailEncryption::Tls] {
            for (given, is_trusted) in [(Some(&own), true), (Some(&other), false), (None, false)] {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let server = MailServer {
                    host: "127.0.0.1".to_owned(),
                    port: listener.local_addr().unwrap().port(),
                    encryption,
                    sender: "pool@example.org".to_owned(),
                    username: "pool".to_owned(),
                    password: "secret".to_owned(),
                    oauth2: None,
                    ca_certificate: given.cloned(),
                };
                let relay = async {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    let mut banner = "220 relay\r\n";
                    if encryption == MailEncryption::Starttls {
                        answer(&mut stream, std::mem::take(&mut banner)).await;
                    }
                    answer(acceptor.accept(stream).await.unwrap(), banner).await
                };

                let message = NotificationMessage::test("atlas");
                let sending = Box::pin(send(&server, "ada@example.org", &message));
                let (result, commands) = tokio::join!(sending, Box::pin(relay));

                let is_refused = matches!(result, Err(DeliveryError::Certificate { .. }));
                assert_eq!(is_refused, !is_trusted, "{result:?}");
                assert_eq!(commands.contains(&"AUTH".to_owned()), is_trusted, "{commands:?}");
            }
        }
    }
}
