//! Tests which clients a real HAProxy admits, in a network namespace that also has their addresses.

use std::time::Duration;

use api::Lan;
use support::{Process, TestHost, run, wait_until};
use uuid::Uuid;

use super::config::HaproxyConfig;
use super::paths::HaproxyPaths;
use crate::services::backend::{AcmeResponder, Backend};

const NEAR: [&str; 2] = ["192.168.7.7", "fd00::7"];
const DISTANT: [&str; 2] = ["198.51.100.7", "2001:db8::7"];
const CHALLENGE: &str = "/.well-known/acme-challenge/token";

/// Returns whether a client gets any response. The backends have no servers, so that is mostly status 503.
fn is_answered(host: &TestHost, client: &str, port: u16, path: &str) -> bool {
    let server = if client.contains(':') {
        "[::1]"
    } else {
        "127.0.0.1"
    };

    let mut curl = host.command("curl");
    curl.args(["-s", "--noproxy", "*", "-m", "20", "-H", "Host: example.com"]);
    curl.args(["--interface", client]);
    run(curl.arg(format!("http://{server}:{port}{path}"))).is_ok()
}

#[test]
fn internet_reaches_only_public_ports_and_challenges() {
    if prerequisites::lacks_program("haproxy") {
        return;
    }

    let host = TestHost::new().unwrap();
    for client in NEAR.into_iter().chain(DISTANT) {
        run(host.command("ip").args(["address", "add", client, "dev", "lo"])).unwrap();
    }

    let backend = |port: u16, lan_only| Backend {
        lan_only,
        is_http: true,
        listens_on_ipv6: true,
        ..Backend::new(Uuid::from_u128(port.into()), "test", Some(port))
    };
    let with_challenges = Backend {
        acme: Some(AcmeResponder {
            domains: vec!["example.com".to_owned()],
            thumbprint: "thumbprint".to_owned(),
        }),
        ..backend(80, Some(Lan::default()))
    };
    let paths = HaproxyPaths::new(host.dir());
    let config = HaproxyConfig {
        backends: &[
            with_challenges,
            backend(81, Some(Lan::default())),
            backend(82, None),
        ],
        paths: &paths,
        user: None,
    };
    std::fs::create_dir(&paths.directory).unwrap();
    std::fs::write(&paths.config, config.to_string()).unwrap();

    let mut haproxy = host.command("haproxy");
    let _haproxy = Process::start("haproxy", haproxy.arg("-f").arg(&paths.config), &paths.log).unwrap();
    let is_up = || is_answered(&host, NEAR[1], 82, "/").then_some(());
    wait_until("HAProxy listens", Duration::from_secs(30), is_up).unwrap();

    let requests = [(80, CHALLENGE), (80, "/"), (81, CHALLENGE), (82, "/")];
    for (clients, expected) in [(NEAR, [true; 4]), (DISTANT, [true, false, false, true])] {
        for client in clients {
            let answered = requests.map(|(port, path)| is_answered(&host, client, port, path));
            assert_eq!(answered, expected, "{client}");
        }
    }
}
