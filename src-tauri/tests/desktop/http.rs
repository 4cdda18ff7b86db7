//! Tests of the HTTP server that serves the app to a browser. It accepts the same commands as the
//! desktop UI, requires a session, and rejects requests from other origins.

use std::net::SocketAddr;
use std::time::SystemTime;

use api::{ErrorCode, Instance};
use axum::body::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use millpond_backend::contract::{CommandError, PoolSnapshot};
use millpond_server::{DEFAULT_SESSION_HOURS, Listener, LoginLinks, ServerAccess};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::harness::{Fixture, WAIT_TIMEOUT, create_command, setup};

pub struct TestServer {
    pub fixture: Fixture,
    pub address: SocketAddr,
    /// The token of a console session.
    pub token: String,
    login_links: LoginLinks,
}

pub async fn start_server() -> TestServer {
    let fixture = setup().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind listener");
    let address = listener.local_addr().expect("get listener address");
    let login_links = LoginLinks::new(fixture.dir.path());
    let access = ServerAccess::new(login_links.clone(), DEFAULT_SESSION_HOURS, None);
    let token = access.create_permanent_token();
    let ui_files = axum::Router::new().fallback(async || "<title>Millpond</title>");
    let router = millpond_server::router(fixture.desktop.app.clone(), ui_files, access);
    tokio::spawn(Listener::plain(listener).serve(router, CancellationToken::new()));
    TestServer {
        fixture,
        address,
        token,
        login_links,
    }
}

impl TestServer {
    pub async fn send(&self, request: Request<Full<Bytes>>) -> hyper::Response<hyper::body::Incoming> {
        let stream = TcpStream::connect(self.address).await.expect("connect to server");
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .expect("complete HTTP handshake");
        tokio::spawn(connection.with_upgrades());
        sender.send_request(request).await.expect("send request")
    }

    fn bearer(&self) -> String {
        format!("Bearer {}", self.token)
    }

    async fn post(&self, content_type: &str, body: impl Into<Bytes>) -> (StatusCode, Value) {
        let request = Request::post("/api/call")
            .header("host", self.address.to_string())
            .header("authorization", self.bearer())
            .header("content-type", content_type)
            .body(Full::new(body.into()))
            .expect("build request");
        let response = self.send(request).await;
        let status = response.status();
        let body = response
            .into_body()
            .collect()
            .await
            .expect("read body")
            .to_bytes();
        (status, serde_json::from_slice(&body).expect("body is JSON"))
    }

    async fn get(&self, path: &str, headers: &[(&str, &str)]) -> (StatusCode, String) {
        let mut request = Request::get(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = self
            .send(request.body(Full::default()).expect("build request"))
            .await;
        let status = response.status();
        let body = response
            .into_body()
            .collect()
            .await
            .expect("read body")
            .to_bytes();
        (status, String::from_utf8_lossy(&body).into_owned())
    }
}

fn error_code(response: Value) -> ErrorCode {
    let error: CommandError = serde_json::from_value(response).expect("body is a CommandError");
    assert!(!error.request_id.is_empty());
    error.error.code
}

#[tokio::test]
async fn command_over_http_returns_its_result() {
    let server = start_server().await;
    let call = json!({"request_id": "click-1", "command": {"name": "pool_get", "args": {}}});
    let (status, response) = server.post("application/json", call.to_string()).await;
    assert_eq!(status, StatusCode::OK);
    let snapshot: PoolSnapshot = serde_json::from_value(response).expect("body is a pool snapshot");
    assert_eq!(snapshot.hosts.len(), 1);
}

#[tokio::test]
async fn malformed_calls_are_rejected_with_specific_codes() {
    let server = start_server().await;
    let call = |command: Value| json!({"request_id": "r", "command": command}).to_string();
    let unknown_field = call(json!({"name": "pool_get", "args": {"more": 1}}));
    let unknown_command = call(json!({"name": "format_disk", "args": {}}));
    let unknown_top_level_field =
        json!({"request_id": "r", "command": {"name": "pool_get", "args": {}}, "as": "root"});
    let address = json!({"kind": "ssh", "host": "atlas", "proxy_command": "sh"});
    let unknown_address_field = call(json!({"name": "host_add", "args": {"request": {"address": address}}}));
    let bad_uuid = call(json!({"name": "host_remove", "args": {"machine": "../1"}}));
    let cases = [
        (
            "application/json",
            "{".to_owned(),
            400,
            ErrorCode::MalformedRequest,
        ),
        (
            "application/json",
            unknown_field,
            400,
            ErrorCode::MalformedRequest,
        ),
        (
            "application/json",
            unknown_command,
            400,
            ErrorCode::MalformedRequest,
        ),
        (
            "application/json",
            unknown_top_level_field.to_string(),
            400,
            ErrorCode::MalformedRequest,
        ),
        (
            "application/json",
            unknown_address_field,
            400,
            ErrorCode::MalformedRequest,
        ),
        ("application/json", bad_uuid, 400, ErrorCode::MalformedRequest),
        (
            "application/json",
            "x".repeat(300 * 1024),
            413,
            ErrorCode::BodyTooLarge,
        ),
        (
            "text/plain",
            call(json!({"name": "pool_get", "args": {}})),
            400,
            ErrorCode::MalformedRequest,
        ),
    ];
    for (content_type, body, status, code) in cases {
        let case = body.chars().take(80).collect::<String>();
        let (actual_status, response) = server.post(content_type, body).await;
        assert_eq!(
            (actual_status.as_u16(), error_code(response)),
            (status, code),
            "{case}"
        );
    }
}

/// Returns a request for each endpoint under `/api`, and one for an unknown path.
fn api_requests(host: &str) -> Vec<hyper::http::request::Builder> {
    let request = |method: &str, path: &str| Request::builder().method(method).uri(path).header("host", host);
    vec![
        request("POST", "/api/call").header("content-type", "application/json"),
        request("GET", "/api/events"),
        request("GET", "/api/nothing"),
        request(
            "GET",
            "/api/console/0190a8e0-0000-7000-8000-000000000001/0190a8e0-0000-7000-8000-000000000002",
        )
        .header("connection", "upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "bWlsbHBvbmQgbWlsbHBvbg=="),
    ]
}

#[tokio::test]
async fn api_rejects_requests_without_valid_token() {
    let server = start_server().await;
    let host = server.address.to_string();
    let token = server.token.as_str();
    let previous_run = ServerAccess::new(server.login_links.clone(), DEFAULT_SESSION_HOURS, None);
    let bad_credentials = [
        ("accept", "*/*".to_owned()),
        (
            "authorization",
            format!("Bearer {}", previous_run.create_permanent_token()),
        ),
        ("authorization", format!("Bearer {}", &token[..token.len() - 1])),
        ("authorization", format!("Bearer {token}x")),
        ("authorization", "Bearer ".to_owned()),
        ("authorization", format!("Basic {token}")),
        ("sec-websocket-protocol", "millpond, bearer.".to_owned()),
        ("cookie", format!("token={token}")),
    ];
    for (name, value) in &bad_credentials {
        for request in api_requests(&host) {
            let request = request.header(*name, value).body(Full::default());
            let request = request.expect("build request");
            let case = format!("{} with {name}: {value}", request.uri());
            let response = server.send(request).await;
            assert_eq!(response.status(), StatusCode::UNAUTHORIZED, "{case}");
            let body = response
                .into_body()
                .collect()
                .await
                .expect("read body")
                .to_bytes();
            let error: CommandError = serde_json::from_slice(&body).expect("body is a CommandError");
            assert_eq!(error.error.code, ErrorCode::AuthenticationFailed, "{case}");
            assert!(error.error.details.contains_key("remedy"), "{case}");
            assert!(!String::from_utf8_lossy(&body).contains(token), "{case}");
        }
    }
}

#[tokio::test]
async fn login_link_starts_one_session_whose_streams_close_on_logout() {
    let server = start_server().await;
    let host = server.address.to_string();
    let link = server
        .login_links
        .create("", SystemTime::now())
        .expect("create link");
    let code = link
        .strip_prefix("/#login=")
        .expect("the code is in the fragment");
    let post = |path: &str| {
        Request::post(path)
            .header("host", &host)
            .header("content-type", "application/json")
    };
    let login = || {
        post("/api/login")
            .body(Full::from(json!({ "code": code }).to_string()))
            .expect("build request")
    };

    let response = server.send(login()).await;
    assert!(!response.headers().contains_key("set-cookie"));
    let body = response
        .into_body()
        .collect()
        .await
        .expect("read body")
        .to_bytes();
    let session: Value = serde_json::from_slice(&body).expect("body is JSON");
    let token = session["token"].as_str().expect("body has a token");
    assert_eq!(server.send(login()).await.status(), StatusCode::UNAUTHORIZED);

    let send_all = async |name: &str, value: &str| {
        let mut responses = Vec::new();
        for request in api_requests(&host) {
            let request = request.header(name, value).body(Full::default());
            responses.push(server.send(request.expect("build request")).await);
        }
        responses
    };
    let statuses = |responses: &[hyper::Response<_>]| {
        responses
            .iter()
            .map(|response| response.status().as_u16())
            .collect::<Vec<_>>()
    };
    let responses = send_all("sec-websocket-protocol", &format!("millpond, bearer.{token}")).await;
    assert_eq!(
        statuses(&responses),
        [400, 200, 404, 101],
        "every request must reach its handler"
    );
    assert_eq!(responses[3].headers()["sec-websocket-protocol"], "millpond");

    let bearer = format!("Bearer {token}");
    let events = send_all("authorization", &bearer)
        .await
        .swap_remove(1)
        .into_body();
    let logout = post("/api/logout")
        .header("authorization", &bearer)
        .body(Full::default());
    assert_eq!(
        server.send(logout.expect("build request")).await.status(),
        StatusCode::NO_CONTENT
    );
    let closed = tokio::time::timeout(WAIT_TIMEOUT, events.collect()).await;
    closed.expect("the event stream closes").expect("read body");
    assert_eq!(statuses(&send_all("authorization", &bearer).await), [401; 4]);
}

#[tokio::test]
async fn foreign_origins_and_dns_rebinding_are_rejected() {
    let server = start_server().await;
    let host = server.address.to_string();
    let own_origin = format!("http://{host}");
    let bearer = server.bearer();
    for path in [
        "/",
        "/index.html",
        "/api/events",
        "/api/console/0/0",
        "/api/call",
        "/api/login",
    ] {
        for foreign_headers in [
            vec![("host", "evil.example")],
            vec![("host", host.as_str()), ("origin", "http://127.0.0.1:1")],
            vec![("host", host.as_str()), ("origin", "https://evil.example")],
        ] {
            let headers = [foreign_headers, vec![("authorization", bearer.as_str())]].concat();
            let (status, response) = server.get(path, &headers).await;
            assert_eq!(status, StatusCode::FORBIDDEN, "{path} {headers:?}");
            error_code(serde_json::from_str(&response).expect("body is JSON"));
        }
    }
    let (status, page) = server.get("/", &[("host", &host), ("origin", &own_origin)]).await;
    assert_eq!(
        (status, page.as_str()),
        (StatusCode::OK, "<title>Millpond</title>")
    );
}

#[tokio::test]
async fn unknown_api_path_is_an_error_with_a_code() {
    let server = start_server().await;
    let host = server.address.to_string();
    let headers = [("host", host.as_str()), ("authorization", &server.bearer())];
    let (status, response) = server.get("/api/nothing", &headers).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert_eq!(
        error_code(serde_json::from_str(&response).expect("body is JSON")),
        ErrorCode::NoSuchEndpoint
    );
}

#[tokio::test]
async fn event_stream_starts_with_resync_then_sends_changes() {
    let server = start_server().await;
    let request = Request::get("/api/events")
        .header("host", server.address.to_string())
        .header("authorization", server.bearer())
        .body(Full::default())
        .expect("build request");
    let mut stream = server.send(request).await.into_body();
    let mut text = String::new();
    let mut created = false;
    let wait = tokio::time::timeout(WAIT_TIMEOUT, async {
        while !(text.contains("\"instance_created\"") && text.contains("\"kind\":\"pool\"")) {
            let frame = stream
                .frame()
                .await
                .expect("stream is still open")
                .expect("read frame");
            text.push_str(&String::from_utf8_lossy(
                frame.data_ref().expect("frame has data"),
            ));
            if !created {
                created = true;
                server
                    .fixture
                    .desktop
                    .call::<Instance>(create_command(None))
                    .await
                    .expect("create instance");
            }
        }
    });
    wait.await.expect("events arrive before the timeout");
    assert!(text.starts_with("data: {\"kind\":\"read_again\"}\n\n"), "{text}");
}
