//! Delivers notifications by HTTP webhook or through the local `sendmail` program.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use http_client::{RequestFailure, host_of};
use reqwest::redirect::Policy;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use url::{Host, Url};

use super::message::NotificationMessage;
use super::target::{DeliveryTarget, is_local};

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// Locations of the `sendmail` program, which every mail transfer agent provides.
const SENDMAIL_PATHS: [&str; 3] = ["/usr/sbin/sendmail", "/usr/lib/sendmail", "/usr/bin/sendmail"];

/// Why a notification could not be delivered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum DeliveryError {
    /// The connection failed or was interrupted.
    #[error("cannot reach {host}: {reason}")]
    Unreachable { host: String, reason: String },
    #[error("the TLS certificate of {host} is not trusted: {reason}")]
    Certificate { host: String, reason: String },
    /// Redirects are not followed.
    #[error("{host} redirects to another URL; use that URL as the target if you trust it")]
    Redirected { host: String },
    #[error("{host} responded with HTTP status {status}")]
    Rejected { host: String, status: u16 },
    /// Plain HTTP would expose the message outside the local network.
    #[error("{host} is not on the local network; use an https:// URL")]
    NotLocal { host: String },
    #[error(
        "sendmail is not installed on this host; install a mail transfer agent such as msmtp-mta or postfix, or use a webhook"
    )]
    SendmailNotInstalled,
    #[error("cannot send the email: {reason}")]
    Sendmail { reason: String },
}

fn find_sendmail() -> Option<&'static str> {
    SENDMAIL_PATHS.into_iter().find(|path| Path::new(path).exists())
}

/// Sends a message and waits until the webhook or the mail transfer agent has accepted it.
pub(super) async fn deliver(
    target: &DeliveryTarget,
    message: &NotificationMessage,
) -> Result<(), DeliveryError> {
    match target {
        DeliveryTarget::Webhook(url) => post_webhook(url, message).await,
        DeliveryTarget::Email(address) => {
            send_email(
                find_sendmail().ok_or(DeliveryError::SendmailNotInstalled)?,
                address,
                message,
            )
            .await
        }
    }
}

async fn post_webhook(url: &Url, message: &NotificationMessage) -> Result<(), DeliveryError> {
    let host = host_of(url);
    let client = if url.scheme() == "http" {
        let addresses = resolve_local_addresses(url).await?;
        // Pin the checked addresses, because the name could resolve differently a moment later (DNS
        // rebinding).
        http_client::direct_builder()
            .no_proxy()
            .resolve_to_addrs(&host, &addresses)
    } else {
        http_client::builder()
    };
    let client = client.redirect(Policy::none()).timeout(DELIVERY_TIMEOUT).build();
    let client = client.map_err(|err| map_request_error(&err, &host))?;
    let body = message.webhook_payload(url).to_string();
    let request = client
        .post(url.clone())
        .header("content-type", "application/json")
        .body(body);
    // Only the status matters; the body is not read.
    let status = request
        .send()
        .await
        .map_err(|err| map_request_error(&err, &host))?
        .status();
    if status.is_success() {
        Ok(())
    } else if status.is_redirection() {
        Err(DeliveryError::Redirected { host })
    } else {
        Err(DeliveryError::Rejected {
            host,
            status: status.as_u16(),
        })
    }
}

/// Resolves the URL's host and returns its addresses on the local network.
async fn resolve_local_addresses(url: &Url) -> Result<Vec<std::net::SocketAddr>, DeliveryError> {
    let host = host_of(url);
    let port = url.port_or_known_default().unwrap_or(80);
    let addresses: Vec<_> = match url.host() {
        Some(Host::Ipv4(address)) => vec![(address, port).into()],
        Some(Host::Ipv6(address)) => vec![(address, port).into()],
        _ => {
            let lookup =
                tokio::time::timeout(DELIVERY_TIMEOUT, tokio::net::lookup_host((host.as_str(), port))).await;
            let lookup = lookup.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
            let lookup_error = |err: std::io::Error| DeliveryError::Unreachable {
                host: host.clone(),
                reason: err.to_string(),
            };
            lookup.map_err(lookup_error)?.collect()
        }
    };
    // If the host also has public addresses, use only the local ones.
    let local: Vec<_> = addresses
        .into_iter()
        .filter(|address| is_local(address.ip()))
        .collect();
    if local.is_empty() {
        Err(DeliveryError::NotLocal { host })
    } else {
        Ok(local)
    }
}

fn map_request_error(err: &reqwest::Error, host: &str) -> DeliveryError {
    let host = host.to_owned();
    match RequestFailure::classify(err) {
        RequestFailure::Certificate(reason) => DeliveryError::Certificate { host, reason },
        RequestFailure::InvalidUrl(reason)
        | RequestFailure::Unreachable(reason)
        | RequestFailure::Interrupted(reason) => DeliveryError::Unreachable { host, reason },
    }
}

/// Pipes an email to `sendmail`, using only options that all implementations support.
async fn send_email(
    sendmail: &str,
    address: &str,
    message: &NotificationMessage,
) -> Result<(), DeliveryError> {
    let mail_error = |reason: String| DeliveryError::Sendmail { reason };
    let mut child = Command::new(sendmail)
        .args(["-i", "--", address])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|err| mail_error(err.to_string()))?;
    let email = format_email(address, message);
    let result = async move {
        if let Some(mut input) = child.stdin.take() {
            // If the program does not read its input, its exit status and standard error give the cause
            // below.
            let _ = input.write_all(email.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let result = tokio::time::timeout(DELIVERY_TIMEOUT, result).await;
    let output = result
        .map_err(|_| mail_error("sendmail timed out".to_owned()))?
        .map_err(|err| mail_error(err.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr: String = String::from_utf8_lossy(&output.stderr)
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .take(300)
        .collect();
    Err(mail_error(
        format!("{} {}", output.status, stderr.trim()).trim().to_owned(),
    ))
}

fn format_email(address: &str, message: &NotificationMessage) -> String {
    format!(
        "To: {address}\nSubject: {}\nMIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\nAuto-Submitted: auto-generated\n\n{}\n",
        // Non-ASCII headers need encoding, which is not worthwhile for the few names affected.
        message
            .title
            .chars()
            .map(|c| if c.is_ascii() { c } else { '?' })
            .collect::<String>(),
        message.text
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Starts a server that sends `response` to one request, and returns its URL and a task that yields the
    /// request.
    async fn mock_webhook(response: &'static str) -> (Url, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}/hook", listener.local_addr().unwrap());
        let request = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut text = Vec::new();
            while !text.ends_with(b"}") {
                let mut chunk = [0; 4096];
                let read = stream.read(&mut chunk).await.unwrap();
                assert!(read > 0, "{}", String::from_utf8_lossy(&text));
                text.extend_from_slice(&chunk[..read]);
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(text).unwrap()
        });
        (Url::parse(&address).unwrap(), request)
    }

    #[tokio::test]
    async fn webhook_receives_message_as_json() {
        let (url, request) = mock_webhook("HTTP/1.1 204 No Content\r\n\r\n").await;
        deliver(&DeliveryTarget::Webhook(url), &NotificationMessage::test("atlas"))
            .await
            .unwrap();
        let request = request.await.unwrap();
        assert!(request.starts_with("POST /hook HTTP/1.1"), "{request}");
        assert!(request.contains("\"machine\":\"atlas\""), "{request}");
    }

    #[tokio::test]
    async fn redirects_and_error_statuses_fail_delivery() {
        let (url, _request) =
            mock_webhook("HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1:9/\r\ncontent-length: 0\r\n\r\n")
                .await;
        let redirected = deliver(&DeliveryTarget::Webhook(url), &NotificationMessage::test("atlas")).await;
        assert!(
            matches!(redirected, Err(DeliveryError::Redirected { .. })),
            "{redirected:?}"
        );
        let (url, _request) = mock_webhook("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await;
        let rejected = deliver(&DeliveryTarget::Webhook(url), &NotificationMessage::test("atlas")).await;
        assert!(
            matches!(rejected, Err(DeliveryError::Rejected { status: 404, .. })),
            "{rejected:?}"
        );
    }

    #[tokio::test]
    async fn email_is_piped_to_sendmail() {
        let dir = tempfile::tempdir().unwrap();
        let sendmail = dir.path().join("sendmail");
        let script = "#!/bin/sh\necho \"$*\" > \"$0.arguments\"\ncat > \"$0.letter\"\n[ \"$3\" != bad@example.org ] || { echo 'no such user' >&2; exit 67; }\n";
        std::fs::write(&sendmail, script).unwrap();
        std::fs::set_permissions(&sendmail, std::fs::Permissions::from_mode(0o755)).unwrap();
        let program = sendmail.to_str().unwrap();
        let message = NotificationMessage::test("atlas");
        send_email(program, "ada@example.org", &message).await.unwrap();
        let read = |extension: &str| std::fs::read_to_string(format!("{program}.{extension}")).unwrap();
        assert_eq!(read("arguments"), "-i -- ada@example.org\n");
        assert!(read("letter").contains("Subject: atlas: test notification\n"));
        let rejected = send_email(program, "bad@example.org", &message)
            .await
            .unwrap_err();
        assert!(rejected.to_string().contains("no such user"), "{rejected}");
    }
}
