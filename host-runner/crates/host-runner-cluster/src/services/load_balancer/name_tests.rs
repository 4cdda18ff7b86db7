//! Sends requests for published names through a real HAProxy. Addresses in 127.0.0.0/8 stand for each kind of client.

use std::net::{Ipv4Addr, SocketAddr};

use api::{DomainSettings, NameTarget, PublishedName, WebConsoleSettings};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;

use super::tests::LoadBalancerGuard;
use super::*;
use crate::cluster::names::{GATEWAY_PROXY_PORT, PoolDomain};
use crate::services::name_routes::NameRoutes;

const LAN: &str = "127.0.0.5";
const GATEWAY: &str = "127.9.0.2";
const INSTANCE: &str = "127.9.1.2";

/// Answers each request with its own header.
async fn echo_headers(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut stream = BufReader::new(stream);
            let mut header = String::new();
            while stream.read_line(&mut header).await.is_ok_and(|length| length > 2) {}

            let response = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{header}",
                header.len()
            );
            let _health_check_has_hung_up = stream.write_all(response.as_bytes()).await;
        });
    }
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

    NameRoutes {
        domain: PoolDomain {
            settings: DomainSettings {
                port,
                ..DomainSettings::default()
            },
            names: names
                .map(|(label, target, is_public)| (label.to_owned(), PublishedName { target, is_public }))
                .into(),
        },
        certificate: http_client::self_signed::generate(vec!["*.millpond.internal".to_owned()], 0).unwrap(),
        instances: [((id, 80), server)].into(),
        services: BTreeSet::new(),
        console: Some(WebConsoleSettings::default()),
        gateway_address: Ipv4Addr::new(127, 9, 0, 0),
        has_gateway: true,
        lan: None,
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
