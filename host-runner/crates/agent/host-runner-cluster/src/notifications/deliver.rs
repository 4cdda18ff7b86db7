//! Delivers a notification to one target: a webhook, an SMTP server or the local `sendmail` program.

use std::path::Path;
use std::process::Stdio;

use api::MailServer;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::error::DeliveryError;
use super::message::NotificationMessage;
use super::names::one_line;
use super::target::DeliveryTarget;
use super::{http, smtp};

/// Locations of the `sendmail` program, which every mail transfer agent provides.
const SENDMAIL_PATHS: [&str; 3] = ["/usr/sbin/sendmail", "/usr/lib/sendmail", "/usr/bin/sendmail"];

/// Sends a message and waits until the webhook or the mail server has accepted it.
pub(super) async fn deliver(
    address: &str,
    mail_server: Option<&MailServer>,
    message: &NotificationMessage,
) -> Result<(), DeliveryError> {
    match (DeliveryTarget::parse(address)?, mail_server) {
        (DeliveryTarget::Webhook(url), _) => http::post_webhook(&url, message).await,
        (DeliveryTarget::Email(address), Some(server)) => {
            Box::pin(smtp::send(server, &address, message)).await
        }
        (DeliveryTarget::Email(address), None) => {
            send_email(
                find_sendmail().ok_or(DeliveryError::NoMailServer)?,
                &address,
                message,
            )
            .await
        }
    }
}

/// Returns whether this host has any means to deliver to an address.
pub(super) fn has_transport(address: &str, mail_server: Option<&MailServer>) -> bool {
    match DeliveryTarget::parse(address) {
        Ok(DeliveryTarget::Webhook(_)) => true,
        Ok(DeliveryTarget::Email(_)) => mail_server.is_some() || find_sendmail().is_some(),
        Err(_) => false,
    }
}

fn find_sendmail() -> Option<&'static str> {
    SENDMAIL_PATHS.into_iter().find(|path| Path::new(path).exists())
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
    let result = tokio::time::timeout(http::DELIVERY_TIMEOUT, result).await;
    let output = result
        .map_err(|_| mail_error("sendmail timed out".to_owned()))?
        .map_err(|err| mail_error(err.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = one_line(&String::from_utf8_lossy(&output.stderr));
    Err(mail_error(
        format!("{} {stderr}", output.status).trim().to_owned(),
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
    use url::Url;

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
        deliver(url.as_str(), None, &NotificationMessage::test("atlas"))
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
        let redirected = deliver(url.as_str(), None, &NotificationMessage::test("atlas")).await;
        assert!(
            matches!(redirected, Err(DeliveryError::Redirected { .. })),
            "{redirected:?}"
        );
        let (url, _request) = mock_webhook("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await;
        let rejected = deliver(url.as_str(), None, &NotificationMessage::test("atlas")).await;
        assert!(
            matches!(rejected, Err(DeliveryError::Rejected { status: 404, .. })),
            "{rejected:?}"
        );
    }

    #[tokio::test]
    async fn refusal_with_a_successful_status_fails_delivery() {
        let (url, _request) =
            mock_webhook("HTTP/1.1 200 OK\r\ncontent-length: 13\r\n\r\n{\"errcode\":1}").await;
        let refused = deliver(url.as_str(), None, &NotificationMessage::test("atlas")).await;
        assert!(
            matches!(refused, Err(DeliveryError::Refused { .. })),
            "{refused:?}"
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
