//! Sends requests for published names through a real HAProxy. Addresses in 127.0.0.0/8 stand for each kind of client.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;

use api::{DomainSettings, NameTarget, PublishedName, WebConsoleSettings};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;

use super::tests::LoadBalancerGuard;
use super::*;
use crate::cluster::client_filter::{ClientFilter, ClientRule, Clients};
use crate::cluster::names::{GATEWAY_PROXY_PORT, PoolDomain};
use crate::services::name_routes::NameRoutes;

const LAN: &str = "127.0.0.5";
const BLOCKED: &str = "127.0.0.6";
const GATEWAY: &str = "127.9.0.2";
const INSTANCE: &str = "127.9.1.2";
/// The headers of the request and of the response. HAProxy checks the two keys. Source: RFC 6455, 1.3.
const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
    sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n";

/// Answers each request with its own header, once it has all of the body. Echoes what follows an upgrade.
async fn echo_headers(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        // A health check hangs up early.
        tokio::spawn(answer(BufReader::new(stream)));
    }
}

async fn answer(mut stream: BufReader<TcpStream>) -> io::Result<()> {
    let mut header = String::new();
    while stream.read_line(&mut header).await? > 2 {}

    if header.contains("upgrade: websocket") {
        stream
            .write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}\r\n").as_bytes())
            .await?;
        let (mut reader, mut writer) = tokio::io::split(stream);
        return tokio::io::copy(&mut reader, &mut writer).await.map(drop);
    }

    let length = header
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let received = tokio::io::copy(
        &mut (&mut stream).take(length.unwrap_or(0)),
        &mut tokio::io::sink(),
    )
    .await?;

    let body = format!("{header}received {received}\n");
    let response = format!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await
}

fn routes(port: u16, server: SocketAddr) -> NameRoutes {
    let id = Uuid::from_u128(7);
    let instance = NameTarget::Instance {
        id,
        port: 80,
        uses_tls: false,
    };
    let names = [
        ("private", instance, false),
        ("public", instance, true),
        ("console", NameTarget::WebConsole, false),
    ];

    let filter = ClientFilter(vec![ClientRule {
        clients: Clients::Network(BLOCKED.to_owned()),
        is_allowed: false,
    }]);

    NameRoutes {
        domain: PoolDomain {
            settings: DomainSettings {
                port,
                ..DomainSettings::default()
            },
            names: names
                .map(|(label, target, is_public)| (label.to_owned(), PublishedName { target, is_public }))
                .into(),
            filters: [("public".to_owned(), filter)].into(),
        },
        certificate: pki::self_signed::generate(vec!["*.millpond.internal".to_owned()], 0).unwrap(),
        instances: [((id, 80), server)].into(),
        services: BTreeSet::new(),
        console: Some(WebConsoleSettings::default()),
        gateway_address: Ipv4Addr::new(127, 9, 0, 0),
        has_gateway: true,
        lan: api::Lan::default(),
    }
}

/// Returns the body and then the HTTP version and the status, in lower case.
async fn request(client: &str, port: u16, label: &str, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args([
        "-sk",
        "--noproxy",
        "*",
        "--interface",
        client,
        "-w",
        "%{http_version} %{http_code}",
    ]);
    curl.args([
        "--connect-to",
        &format!("::127.0.0.1:{port}"),
        &format!("https://{label}.millpond.internal/"),
    ]);
    String::from_utf8(curl.args(options).output().await.unwrap().stdout)
        .unwrap()
        .to_lowercase()
}

#[tokio::test]
async fn each_kind_of_client_reaches_only_its_names_and_cannot_forge_its_address() {
    if prerequisites::lacks_program("haproxy") || prerequisites::lacks_program("curl") {
        return;
    }
    let listen = async || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let server = listen().await;
    let port = listen().await.local_addr().unwrap().port();
    let routes = routes(port, server.local_addr().unwrap());
    let _server = AbortOnDropHandle::new(tokio::spawn(echo_headers(server)));

    let dir = tempfile::tempdir().unwrap();
    let balancer = LoadBalancerGuard(LoadBalancer::new(dir.path()));
    assert!(balancer.0.serve(routes.backends()).await.unwrap().is_empty());

    // The console has no server here, so those who may reach it get 503.
    for (client, expected) in [
        (LAN, [200, 200, 503, 404]),
        (BLOCKED, [200, 403, 503, 404]),
        (INSTANCE, [200, 200, 404, 404]),
        (GATEWAY, [404, 200, 404, 404]),
    ] {
        for (label, status) in ["PRIVATE", "public", "console", "unknown"]
            .into_iter()
            .zip(expected)
        {
            let answer = request(client, port, label, &[]).await;
            assert!(
                answer.ends_with(&format!("2 {status}")),
                "{client} {label}: {answer}"
            );
        }
    }

    let forged = [
        "-H",
        "X-Forwarded-For: 1.2.3.4",
        "-H",
        "X-Real-IP: 1.2.3.4",
        "-H",
        "Forwarded: for=1.2.3.4",
        "-H",
        "X-Forwarded-Host: 1.2.3.4",
        "-H",
        &format!("Cookie: {}", "a".repeat(24_000)),
    ];
    let seen = request(LAN, port, "private", &forged).await;
    assert!(
        !seen.contains("1.2.3.4") && seen.contains(&format!("x-forwarded-for: {LAN}")),
        "{seen}"
    );
    assert!(seen.contains("x-forwarded-proto: https"), "{seen}");

    // Curl names its own address in the PROXY header, which is a private one.
    for (client, label, expected) in [
        (GATEWAY, "public", "2 200"),
        (GATEWAY, "private", "2 404"),
        (LAN, "public", "0 000"),
    ] {
        let answer = request(client, GATEWAY_PROXY_PORT, label, &["--haproxy-protocol"]).await;
        assert!(answer.ends_with(expected), "{client} {label}: {answer}");
    }
}

#[tokio::test]
async fn websocket_outlasts_a_new_name_and_large_upload_arrives_whole() {
    const UPLOAD_BYTES: u64 = 200 << 20;

    if ["haproxy", "curl", "openssl"]
        .into_iter()
        .any(prerequisites::lacks_program)
    {
        return;
    }
    let listen = async || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let server = listen().await;
    let port = listen().await.local_addr().unwrap().port();
    let mut routes = NameRoutes {
        has_gateway: false,
        ..routes(port, server.local_addr().unwrap())
    };
    let _server = AbortOnDropHandle::new(tokio::spawn(echo_headers(server)));

    let dir = tempfile::tempdir().unwrap();
    let balancer = LoadBalancerGuard(LoadBalancer::new(dir.path()));
    balancer.0.serve(routes.backends()).await.unwrap();

    let mut openssl = Command::new("openssl");
    openssl.args(["s_client", "-quiet", "-connect", &format!("127.0.0.1:{port}")]);
    openssl
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut client = openssl.kill_on_drop(true).spawn().unwrap();
    let mut input = client.stdin.take().unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();

    let handshake = format!("GET / HTTP/1.1\r\nhost: private.millpond.internal\r\n{UPGRADE}\r\n");
    input.write_all(handshake.as_bytes()).await.unwrap();
    assert_eq!(
        lines.next_line().await.unwrap().unwrap(),
        "HTTP/1.1 101 Switching Protocols"
    );
    while !lines.next_line().await.unwrap().unwrap().is_empty() {}

    let name = routes.domain.names["private"];
    routes.domain.names.insert("new".to_owned(), name);
    balancer.0.serve(routes.backends()).await.unwrap();

    let upload = dir.path().join("upload");
    std::fs::File::create(&upload)
        .unwrap()
        .set_len(UPLOAD_BYTES)
        .unwrap();
    let answer = request(LAN, port, "new", &["--upload-file", upload.to_str().unwrap()]).await;
    assert!(
        answer.ends_with(&format!("received {UPLOAD_BYTES}\n2 200")),
        "{answer}"
    );

    input.write_all(b"still open\n").await.unwrap();
    assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("still open"));
}
