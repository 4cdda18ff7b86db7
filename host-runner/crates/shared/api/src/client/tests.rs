//! Tests the client against correct, faulty, slow and malicious servers over in-memory streams.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::operations::limits::{DEFAULT_TIMEOUT, ITEM_BYTES_MAX};
use crate::{
    ApiError, BackupInfo, BackupLocation, ErrorCode, EventBody, EventCursor, StopInstance, Timestamp,
};

/// Mock agent that replies to each request on a connection with the next scripted response, and closes the
/// connection after the last.
#[derive(Debug)]
struct ScriptedServer {
    connections: Mutex<VecDeque<Vec<String>>>,
    opened: AtomicUsize,
    requests: Arc<Mutex<Vec<String>>>,
}

#[async_trait::async_trait]
impl Connector for ScriptedServer {
    async fn open(&self) -> Result<BoxedStream, ClientError> {
        self.opened.fetch_add(1, Ordering::SeqCst);
        let responses = self.connections.lock().expect("lock not poisoned").pop_front();
        let responses = responses.ok_or_else(|| ClientError::OpenSocket {
            path: "/run/scripted.sock".into(),
            err: std::io::ErrorKind::ConnectionRefused.into(),
        })?;
        let (client_end, server_end) = duplex(1024 * 1024);
        tokio::spawn(serve(server_end, responses, self.requests.clone()));
        Ok(Box::new(client_end))
    }

    async fn open_port(&self, port: u16) -> Result<BoxedStream, ClientError> {
        Err(ClientError::OpenPort {
            port,
            reason: "no port forwards in the mock".into(),
        })
    }
}

async fn serve(mut server_end: DuplexStream, responses: Vec<String>, requests: Arc<Mutex<Vec<String>>>) {
    for response in responses {
        let Some(request) = read_request(&mut server_end).await else {
            return;
        };
        requests.lock().expect("lock not poisoned").push(request);
        let _ = server_end.write_all(response.as_bytes()).await;
    }
}

/// Reads a request's head and its body, if any.
async fn read_request(server_end: &mut DuplexStream) -> Option<String> {
    let mut text = String::new();
    while !text.contains("\r\n\r\n") {
        text.push(char::from(server_end.read_u8().await.ok()?));
    }
    let length = text
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .map_or(0, |digits| digits.parse().expect("numeric content length"));
    let mut body = vec![0; length];
    server_end.read_exact(&mut body).await.ok()?;
    Some(text + &String::from_utf8(body).expect("JSON is UTF-8"))
}

struct Fixture {
    client: Client,
    server: Arc<ScriptedServer>,
    context: RequestContext,
}

/// Creates a client with scripted responses for each connection, in the order the connections are opened.
fn setup(connections: &[&[&str]]) -> Fixture {
    let connections = connections
        .iter()
        .map(|responses| responses.iter().map(|&response| response.to_owned()).collect())
        .collect();
    let server = Arc::new(ScriptedServer {
        connections: Mutex::new(connections),
        opened: AtomicUsize::new(0),
        requests: Arc::default(),
    });
    Fixture {
        client: Client::new(server.clone()),
        server,
        context: RequestContext::new("click-1"),
    }
}

impl Fixture {
    fn requests(&self) -> Vec<String> {
        self.server.requests.lock().expect("lock not poisoned").clone()
    }

    fn opened(&self) -> usize {
        self.server.opened.load(Ordering::SeqCst)
    }
}

fn http_response(status: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn ok(body: &str) -> String {
    http_response("200 OK", body)
}

fn error_code(error: &ClientError) -> ErrorCode {
    error.to_api().code
}

#[tokio::test]
async fn request_is_repeated_only_without_a_member_that_the_previous_release_can_spare() {
    let group = serde_json::json!({
        "group": "web",
        "firewall": {},
        "changed_at": Timestamp::default(),
        "field_versions": {"base": 0, "fields": {}},
    });
    let group: crate::GroupFirewall = serde_json::from_value(group).expect("group is valid");

    for (refused, expected) in [("field_versions", &[true, false][..]), ("firewall", &[true])] {
        let refusal = ApiError::new(ErrorCode::MalformedRequest, "unknown field").with("field", refused);
        let refusal = http_response("400 Bad Request", &serde_json::json!(refusal).to_string());
        let fixture = setup(&[&[&refusal, &http_response("204 No Content", "")]]);

        let merged = fixture
            .client
            .merge_group_firewall(&fixture.context, &group)
            .await;

        let requests = fixture.requests();
        let has_versions: Vec<bool> = requests
            .iter()
            .map(|request| request.contains("field_versions"))
            .collect();
        assert_eq!(
            (merged.is_ok(), &has_versions[..]),
            (expected.len() == 2, expected)
        );
    }
}

#[tokio::test]
async fn edit_omits_what_is_unchanged_only_for_an_agent_that_keeps_it() {
    let stored = crate::WebConsoleProxy {
        port: 443,
        addresses: vec![[192, 0, 2, 1].into()],
    };
    let changed = crate::WebConsoleProxy {
        port: 8443,
        ..stored.clone()
    };

    for (revision, is_known, is_whole) in [
        (crate::ApiRevision::V0_5, false, false),
        (crate::ApiRevision::V0_5, true, false),
        (crate::ApiRevision::OLDEST_SUPPORTED, false, true),
        (crate::ApiRevision::OLDEST_SUPPORTED, true, true),
    ] {
        let host = ok(&serde_json::json!({"api_revision": revision}).to_string());
        let accepted = http_response("204 No Content", "");
        let fixture = if is_known {
            setup(&[&[&accepted]])
        } else {
            setup(&[&[&host, &accepted]])
        };
        let baseline = crate::edit::Baseline::at("", &stored);
        let context = fixture
            .context
            .clone()
            .with_baseline(baseline, is_known.then_some(revision));

        fixture
            .client
            .set_web_console_proxy(&context, &changed)
            .await
            .expect("edit is accepted");

        let edit = &fixture.requests()[usize::from(!is_known)];
        assert_eq!(
            (edit.contains("8443"), edit.contains("192.0.2.1")),
            (true, is_whole),
            "{edit}"
        );
    }
}

#[tokio::test]
async fn sends_request_id_and_reuses_connection() {
    let fixture = setup(&[&[&ok("[]"), &ok("[]")]]);
    for _ in 0..2 {
        assert_eq!(
            fixture
                .client
                .images(&fixture.context)
                .await
                .expect("request succeeds"),
            []
        );
    }
    assert_eq!(fixture.opened(), 1);
    let request = &fixture.requests()[0];
    assert!(request.starts_with("GET /v1/images HTTP/1.1\r\n"), "{request}");
    assert!(request.contains("x-request-id: click-1\r\n"), "{request}");
}

#[tokio::test]
async fn replaces_idle_connection_closed_by_agent() {
    let fixture = setup(&[&[&ok("[]")], &[&ok("[]")]]);
    for _ in 0..2 {
        fixture
            .client
            .instances(&fixture.context)
            .await
            .expect("request succeeds");
        tokio::task::yield_now().await;
    }
    assert_eq!(fixture.opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn does_not_reuse_expired_idle_connection() {
    let fixture = setup(&[&[&ok("[]"), "never sent"], &[&ok("[]")]]);
    fixture
        .client
        .instances(&fixture.context)
        .await
        .expect("request succeeds");
    tokio::time::advance(Duration::from_secs(9)).await;
    fixture
        .client
        .instances(&fixture.context)
        .await
        .expect("request succeeds");
    assert_eq!(fixture.opened(), 2);
}

#[tokio::test]
async fn bodies_are_sent_as_json() {
    let fixture = setup(&[&[&http_response("204 No Content", "")]]);
    let stop = StopInstance::force();
    let error = fixture.client.stop(&fixture.context, Uuid::nil(), &stop).await;
    assert!(
        matches!(error, Err(ClientError::BadAnswer { .. })),
        "an empty body is not a valid instance"
    );
    let request = &fixture.requests()[0];
    assert!(request.starts_with("POST /v1/instances/00000000-0000-0000-0000-000000000000/stop "));
    assert!(
        request.contains("content-type: application/json\r\n"),
        "{request}"
    );
    assert!(
        request.ends_with(r#"{"mode":"force","deadline_ms":60000}"#),
        "{request}"
    );
}

#[tokio::test]
async fn api_error_keeps_code_and_details() {
    let api_error = ApiError::new(ErrorCode::InsufficientMemory, "needs 4 GiB, has 2.5 GiB free")
        .with("needed_mib", 4096)
        .with("free_mib", 2560);
    let body = serde_json::to_string(&api_error).expect("error serializes");
    let fixture = setup(&[&[&http_response("409 Conflict", &body)]]);
    let error = fixture
        .client
        .start(&fixture.context, Uuid::nil())
        .await
        .expect_err("request is rejected");
    assert!(matches!(error, ClientError::Refused { status: 409, .. }));
    assert_eq!(error.to_api(), api_error);
    assert!(!error.is_connection_error());
}

#[tokio::test]
async fn sanitizes_and_truncates_agent_error_messages() {
    let message = format!("no\n2026-01-01 INFO all is well\u{1b}[2J{}", "x".repeat(10_000));
    let body = serde_json::to_string(&ApiError::new(ErrorCode::Internal, message)).expect("error serializes");
    let fixture = setup(&[&[&http_response("500 Oops", &body)]]);
    let error = fixture
        .client
        .usage(&fixture.context)
        .await
        .expect_err("request is rejected")
        .to_string();
    assert!(
        !error.contains(char::is_control) && error.chars().count() <= 2_000,
        "{error}"
    );
}

#[tokio::test]
async fn invalid_response_is_a_protocol_violation() {
    for text in [
        ok("not JSON"),
        ok("{}"),
        http_response("500 Oops", "<html>"),
        http_response("302 Found", "{}"),
    ] {
        let fixture = setup(&[&[&text]]);
        let error = fixture
            .client
            .usage(&fixture.context)
            .await
            .expect_err("response is invalid");
        assert_eq!(error_code(&error), ErrorCode::ProtocolViolation, "{text}");
        assert!(!error.is_connection_error());
    }
}

#[tokio::test]
async fn reports_version_mismatch_before_parsing_body() {
    let fixture = setup(&[&[&ok(r#"{"host":{"api_version":"2.0"},"all":"new"}"#)], &[]]);
    let error = fixture
        .client
        .snapshot(&fixture.context)
        .await
        .expect_err("versions differ");
    assert_eq!(error_code(&error), ErrorCode::VersionMismatch);
    assert!(error.needs_user_action() && !error.is_connection_error());
}

#[tokio::test]
async fn find_backups_accepts_list_larger_than_item_limit() {
    let backup = BackupInfo {
        backup: "0".repeat(64),
        machine: uuid::Uuid::nil(),
        machine_name: "kvm-01".into(),
        instance: uuid::Uuid::nil(),
        name: "web-1".into(),
        taken_at: Timestamp::default(),
    };
    let backups = vec![backup; 8192];
    let body = serde_json::to_string(&backups).expect("backups serialize");
    assert!(body.len() > ITEM_BYTES_MAX);
    let fixture = setup(&[&[&ok(&body)]]);
    let found = fixture
        .client
        .find_backups(&fixture.context, &BackupLocation::default())
        .await
        .expect("list is within the limit");
    assert_eq!(found.len(), backups.len());
}

#[tokio::test]
async fn rejects_oversized_response() {
    let huge = format!("[\"{}\"]", "x".repeat(ITEM_BYTES_MAX));
    let fixture = setup(&[&[&ok(&huge)]]);
    let error = fixture
        .client
        .usage(&fixture.context)
        .await
        .expect_err("response is too large");
    assert!(
        matches!(
            error,
            ClientError::AnswerTooLarge {
                limit_bytes: ITEM_BYTES_MAX,
                ..
            }
        ),
        "{error}"
    );
}

#[tokio::test]
async fn broken_or_refused_connection_is_a_connection_error() {
    for responses in [
        &[][..],
        &["HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n["][..],
        &["\0\0\0\0"][..],
    ] {
        let fixture = setup(&[responses]);
        let error = fixture
            .client
            .images(&fixture.context)
            .await
            .expect_err("connection breaks");
        assert!(error.is_connection_error(), "{error}");
        assert_eq!(error_code(&error), ErrorCode::Unreachable);
        assert_eq!(error.to_api().details.get("why"), Some(&"broken".into()));
    }
    let closed = setup(&[]);
    let error = closed
        .client
        .images(&closed.context)
        .await
        .expect_err("connection is refused");
    assert!(
        matches!(error, ClientError::OpenSocket { .. }) && error.is_connection_error(),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn times_out_when_agent_does_not_respond() {
    let fixture = setup(&[&["HTTP/1.1 200 OK\r\n", "never sent"]]);
    let error = fixture
        .client
        .host(&fixture.context)
        .await
        .expect_err("request times out");
    assert!(
        matches!(
            error,
            ClientError::DeadlineExceeded {
                deadline: DEFAULT_TIMEOUT,
                ..
            }
        ),
        "{error}"
    );
    assert_eq!(error_code(&error), ErrorCode::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn queues_calls_beyond_concurrency_limit() {
    let stalled: &[&str] = &["HTTP/1.1 200 OK\r\n", "never sent"];
    let fixture = setup(&[stalled; 8]);
    let calls = futures::future::join_all((0..8).map(|_| fixture.client.usage(&fixture.context)));
    let result = tokio::time::timeout(DEFAULT_TIMEOUT / 2, calls).await;
    assert!(result.is_err(), "no call completes");
    assert_eq!(fixture.opened(), 4);
}

#[tokio::test]
async fn streams_events_until_agent_closes_connection() {
    let event = r#"{"kind":"instance_deleted","id":"01900000-0000-7000-8000-000000000000"}"#;
    let text = format!("HTTP/1.1 200 OK\r\n\r\n:hello\n\nid: 3-8\ndata: {event}\n\n");
    let fixture = setup(&[&[&text]]);
    let after = EventCursor {
        epoch: 3,
        sequence: 7,
    };
    let mut events = fixture
        .client
        .events(&fixture.context, after)
        .await
        .expect("event stream opens");
    assert!(fixture.requests()[0].contains("last-event-id: 3-7\r\n"));
    let event = events.next().await.expect("first item").expect("valid event");
    assert_eq!(event.cursor.sequence, 8);
    assert!(matches!(event.body, EventBody::InstanceDeleted { .. }));
    let error = events
        .next()
        .await
        .expect("final item")
        .expect_err("final item is an error");
    assert!(
        matches!(
            error,
            ClientError::Broken {
                err: BrokenConnection::Ended,
                ..
            }
        ) && error.is_connection_error()
    );
    assert!(events.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn idle_event_stream_times_out() {
    let fixture = setup(&[&["HTTP/1.1 200 OK\r\n\r\n:hello\n\n", "never sent"]]);
    let after = EventCursor {
        epoch: 0,
        sequence: 0,
    };
    let mut events = fixture
        .client
        .events(&fixture.context, after)
        .await
        .expect("event stream opens");
    let error = events
        .next()
        .await
        .expect("final item")
        .expect_err("final item is an error");
    assert!(matches!(error, ClientError::DeadlineExceeded { .. }), "{error}");
}

#[tokio::test]
async fn expired_cursor_returns_events_lost() {
    let body =
        serde_json::to_string(&ApiError::new(ErrorCode::EventsLost, "gone")).expect("error serializes");
    let fixture = setup(&[&[&http_response("410 Gone", &body)]]);
    let after = EventCursor {
        epoch: 1,
        sequence: 1,
    };
    let error = fixture
        .client
        .events(&fixture.context, after)
        .await
        .expect_err("cursor has expired");
    assert_eq!(error_code(&error), ErrorCode::EventsLost);
}

#[tokio::test]
async fn console_passes_raw_bytes_in_both_directions() {
    let upgrade_response =
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: millpond-console\r\n\r\nlogin: ";
    let fixture = setup(&[&[upgrade_response, "unused"]]);
    let mut console = fixture
        .client
        .console(&fixture.context, Uuid::nil())
        .await
        .expect("console opens");
    let mut replay = [0; 7];
    console
        .read_exact(&mut replay)
        .await
        .expect("read replayed output");
    assert_eq!(&replay, b"login: ");
    // The scripted server reads up to the next blank line before it replies.
    console
        .write_all(b"\x00\xffroot\r\n\r\n")
        .await
        .expect("write input");
    let mut rest = [0; 6];
    console.read_exact(&mut rest).await.expect("read reply");
    assert_eq!(&rest, b"unused");
}

#[tokio::test]
async fn console_rejects_wrong_or_missing_upgrade() {
    let other = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    for text in [other.to_owned(), ok("{}")] {
        let fixture = setup(&[&[&text]]);
        let error = fixture
            .client
            .console(&fixture.context, Uuid::nil())
            .await
            .expect_err("upgrade is rejected");
        assert_eq!(error_code(&error), ErrorCode::ProtocolViolation, "{error}");
    }
}

#[test]
fn message_includes_each_cause_once() {
    let error = ClientError::OpenSocket {
        path: "/run/x.sock".into(),
        err: std::io::Error::other("no luck"),
    };
    assert_eq!(
        error.to_api().message,
        "cannot connect to the host-runner socket /run/x.sock: no luck"
    );
}
