//! The Prometheus endpoint and its TCP listener.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use api::{CreatedToken, ErrorCode, MetricsListenerStatus};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::support::{AgentOptions, ApiResponse, DEFAULT_TIMEOUT, TestAgent, eventually};

const LISTENER: &str = "/v1/metrics-listener";
const ANY_LOOPBACK_PORT: &str = "127.0.0.1:0";

async fn listen_on(agent: &TestAgent, address: &str) -> ApiResponse {
    let body = json!({"address": address}).to_string();
    agent.call(Method::PUT, LISTENER, body).await
}

async fn enable(agent: &TestAgent) -> SocketAddr {
    let status: MetricsListenerStatus = listen_on(agent, ANY_LOOPBACK_PORT).await.expect(StatusCode::OK);
    status.address.unwrap()
}

async fn create_token(agent: &TestAgent, rights: &[&str], groups: &[&str]) -> CreatedToken {
    let body = json!({"name": "test", "rights": rights, "groups": groups}).to_string();
    let response = agent.call(Method::POST, "/v1/tokens", body).await;
    response.expect(StatusCode::CREATED)
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).unwrap();
    stream
}

/// Sends `GET path` to the listener, which closes the connection. Returns the status and the whole response.
fn fetch(address: SocketAddr, path: &str, secret: Option<&str>) -> (u16, String) {
    let authorization = secret.map_or_else(String::new, |secret| {
        format!("Authorization: Bearer {secret}\r\n")
    });
    let (mut stream, mut response) = (connect(address), String::new());
    let request = format!("GET {path} HTTP/1.1\r\nHost: agent\r\n{authorization}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    (response.split(' ').nth(1).unwrap().parse().unwrap(), response)
}

/// Runs `millpondctl prometheus ARGUMENTS`, and returns its exit status and standard output.
fn cli(agent: &TestAgent, arguments: &[&str]) -> (i32, String) {
    let output = agent
        .command(&[&["prometheus"], arguments].concat())
        .env("HOST_RUNNER_DETAILED_EXIT_STATUS", "1")
        .output()
        .unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[tokio::test]
async fn series_appear_and_disappear_with_their_instance() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = agent.create_stopped("idle").await;
    let metrics = eventually("the host is sampled", DEFAULT_TIMEOUT, async || {
        let (_, metrics) = cli(&agent, &["scrape"]);
        let sampled = ["millpond_host_cpu_seconds_total ", "millpond_storage_up{"];
        sampled
            .iter()
            .all(|name| metrics.contains(name))
            .then_some(metrics)
    })
    .await;
    let stopped = format!("\nmillpond_instance_state{{id=\"{id}\",name=\"idle\",state=\"stopped\"}} 1\n");
    assert!(metrics.contains(&stopped), "{metrics}");

    agent.delete(id).await;
    agent.wait_until_deleted(id).await;
    let (status, metrics) = cli(&agent, &["scrape"]);
    assert!(status == 0 && !metrics.contains(&id.to_string()), "{metrics}");
}

#[tokio::test]
async fn listener_serves_only_metrics_and_only_to_read_only_tokens() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let address = enable(&agent).await;
    let reader = create_token(&agent, &["look"], &[]).await;
    let (status, response) = fetch(address, "/metrics", Some(&reader.secret));
    assert_eq!(status, 200, "{response}");
    assert!(response.contains("text/plain; version=0.0.4") && response.contains("\nmillpond_host_info{"));
    for path in [
        "/",
        "/v1/host",
        "/v1/instances",
        "/pool-api/v1/instances",
        LISTENER,
    ] {
        assert_eq!(fetch(address, path, Some(&reader.secret)).0, 404, "{path}");
    }

    let writer = create_token(&agent, &["look", "change"], &[]).await;
    let tenant = create_token(&agent, &["look"], &["web"]).await;
    let revoke = format!("/v1/tokens/{}", reader.token.id);
    agent.call(Method::DELETE, &revoke, "").await;
    for (secret, expected) in [
        (None, 401),
        (Some("mistyped"), 401),
        (Some(reader.secret.as_str()), 401),
        (Some(writer.secret.as_str()), 403),
        (Some(tenant.secret.as_str()), 403),
    ] {
        let (status, response) = fetch(address, "/metrics", secret);
        assert!(
            status == expected && !response.contains("millpond_host"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn idle_connections_are_bounded_and_do_not_block_a_scrape() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let address = enable(&agent).await;
    let reader = create_token(&agent, &["look"], &[]).await;
    let mut idle: Vec<TcpStream> = (0..40).map(|_| connect(address)).collect();
    assert_eq!(fetch(address, "/metrics", Some(&reader.secret)).0, 200);
    let oldest = &mut idle[0];
    oldest.set_nonblocking(true).unwrap();
    // Well below the time limit for request headers, which would close it too.
    eventually(
        "the oldest connection is closed",
        std::time::Duration::from_secs(5),
        async || oldest.read(&mut [0]).ok().filter(|count| *count == 0),
    )
    .await;
}

#[tokio::test]
async fn refused_address_leaves_the_listener_as_it_was() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let address = enable(&agent).await;
    let other_program = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let response = listen_on(&agent, &other_program.local_addr().unwrap().to_string()).await;
    response.expect_error(StatusCode::CONFLICT, ErrorCode::PortTaken);
    let response = listen_on(&agent, "localhost").await;
    response.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);

    let status = eventually("the listener is up", DEFAULT_TIMEOUT, async || {
        let status: MetricsListenerStatus = agent.get(LISTENER).await;
        status.problem.is_none().then_some(status)
    })
    .await;
    assert_eq!(status.address, Some(address));
    assert_eq!(fetch(address, "/metrics", None).0, 401);
}

#[tokio::test]
async fn listener_is_off_by_default_and_its_setting_survives_a_crash() {
    let mut agent = TestAgent::start(AgentOptions::default()).await;
    assert!(cli(&agent, &["status"]).1.contains("disabled"));
    assert_eq!(cli(&agent, &["config"]), (5, String::new()));
    let (_, enabled) = cli(
        &agent,
        &["enable", "--address", "127.0.0.1", "--port", "0", "--json"],
    );
    let enabled: Value = serde_json::from_str(&enabled).unwrap();
    let address: SocketAddr = enabled[0]["address"].as_str().unwrap().parse().unwrap();
    assert!(cli(&agent, &["config"]).1.contains(&format!("[\"{address}\"]")));

    agent.sigkill();
    agent.launch().await;
    eventually("the listener is up", DEFAULT_TIMEOUT, async || {
        TcpStream::connect(address).ok()
    })
    .await;

    assert_eq!(cli(&agent, &["disable"]).0, 0);
    eventually("the port is closed", DEFAULT_TIMEOUT, async || {
        TcpStream::connect(address).err()
    })
    .await;
    agent.sigkill();
    agent.launch().await;
    assert!(cli(&agent, &["status"]).1.contains("disabled"));
}

mod long {
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use ::support::{Process, SshServer, run};

    use super::*;
    use crate::support::{BOOT_TIMEOUT, manual_example};

    const MANUAL: &str = include_str!("../../docs/monitoring.md");

    fn integration_file(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("integrations/prometheus")
            .join(name)
    }

    fn example(marker: &str) -> &'static str {
        manual_example(MANUAL, marker)
    }

    /// Follows the manual, with `dir` for `/etc/prometheus` and a loopback port for the listener.
    fn configure_prometheus(agent: &TestAgent, dir: &Path) {
        let relocate = |text: &str| text.replace("/etc/prometheus", dir.to_str().unwrap());
        let script = relocate(example("token create"))
            .replace("millpondctl", &crate::support::millpondctl())
            .replace(
                "prometheus enable",
                "prometheus enable --address 127.0.0.1 --port 0",
            );
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &script])
            .current_dir(dir)
            .env("HOST_RUNNER_SOCKET", agent.socket());
        run(&mut shell).unwrap();
        let scrape_config = std::fs::read_to_string(dir.join("scrape.yml")).unwrap();
        let before_targets = |config: &str| config.split("- targets").next().unwrap().to_owned();
        assert_eq!(
            before_targets(&scrape_config),
            before_targets(example("job_name"))
        );

        std::fs::copy(integration_file("alerts.yml"), dir.join("millpond-alerts.yml")).unwrap();
        let global = "global: {scrape_interval: 2s, evaluation_interval: 1s}\n";
        let config = relocate(&[global, example("rule_files"), &scrape_config].concat());
        std::fs::write(dir.join("prometheus.yml"), config).unwrap();
    }

    /// Returns the series that an expression selects, or `None` if Prometheus is not up or rejects it.
    fn query(port: u16, expression: &str) -> Option<Vec<Value>> {
        let mut curl = Command::new("curl");
        curl.args([
            "-sf",
            "--noproxy",
            "*",
            "--data-urlencode",
            &format!("query={expression}"),
        ]);
        let output = curl
            .arg(format!("http://127.0.0.1:{port}/api/v1/query"))
            .output()
            .unwrap();
        let response: Value = serde_json::from_slice(&output.stdout).ok()?;
        response["data"]["result"].as_array().cloned()
    }

    async fn wait_for_series(port: u16, expression: &str) {
        eventually(expression, BOOT_TIMEOUT, async || query(port, expression)?.pop()).await;
    }

    #[test]
    fn alert_rules_pass_their_tests() {
        let tests = integration_file("alerts_test.yml");
        run(Command::new("promtool").args(["test", "rules"]).arg(&tests)).unwrap();
        let tests = std::fs::read_to_string(tests).unwrap();
        let rules = std::fs::read_to_string(integration_file("alerts.yml")).unwrap();
        for alert in rules
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- alert: "))
        {
            assert!(
                tests.contains(&format!("alertname: {alert}\n")),
                "{alert} has no test"
            );
            assert!(
                MANUAL.contains(&format!("`{alert}`")),
                "{alert} is not documented"
            );
        }
    }

    #[tokio::test]
    async fn listener_comes_up_once_its_port_is_free() {
        let other_program = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = other_program.local_addr().unwrap();
        let stored = json!({"version": 1, "address": address}).to_string();
        let agent = TestAgent::start(AgentOptions {
            state_files: vec![("metrics-listener.json", stored)],
            ..AgentOptions::default()
        })
        .await;
        let problem = async || agent.get::<MetricsListenerStatus>(LISTENER).await.problem;
        let reported = eventually("the problem is reported", DEFAULT_TIMEOUT, async || {
            problem().await
        })
        .await;
        assert!(reported.contains("the port is in use"), "{reported}");

        drop(other_program);
        eventually("the listener is up", DEFAULT_TIMEOUT, async || {
            problem().await.is_none().then_some(())
        })
        .await;
        assert_eq!(fetch(address, "/metrics", None).0, 401);
    }

    #[tokio::test]
    async fn real_prometheus_scrapes_a_host_as_documented() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let dir = tempfile::tempdir().unwrap();
        configure_prometheus(&agent, dir.path());
        let port = SshServer::free_port().unwrap();
        let mut command = Command::new("prometheus");
        command.current_dir(&dir).args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            &format!("--web.listen-address=127.0.0.1:{port}"),
        ]);
        let _prometheus = Process::start("prometheus", &mut command, &dir.path().join("log")).unwrap();
        agent.boot("web").await;

        wait_for_series(port, r#"millpond_instance_ready{name="web", host!=""} == 1"#).await;
        wait_for_series(
            port,
            r#"rate(millpond_instance_cpu_seconds_total{name="web"}[1m]) > 0"#,
        )
        .await;
        let lint = example("promtool check metrics").replace("millpondctl", &crate::support::millpondctl());
        let mut shell = Command::new("bash");
        run(shell
            .args(["-eo", "pipefail", "-c", &lint])
            .env("HOST_RUNNER_SOCKET", agent.socket()))
        .unwrap();

        let dashboard = std::fs::read_to_string(integration_file("dashboard.json")).unwrap();
        let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
        let panels = dashboard["panels"].as_array().unwrap();
        for target in panels
            .iter()
            .filter_map(|panel| panel["targets"].as_array())
            .flatten()
        {
            let expression = target["expr"].as_str().unwrap().replace("$host", ".*");
            // This host has no physical devices for certain, and no replicas, backups, services or tasks.
            if ["_cpu_", "_memory_", "_storage_", "vector(0)"]
                .iter()
                .any(|part| expression.contains(part))
            {
                wait_for_series(port, &expression).await;
            } else {
                assert!(
                    query(port, &expression).is_some(),
                    "Prometheus rejects {expression}"
                );
            }
        }

        assert!(
            agent
                .command(&["token", "revoke", "prometheus"])
                .status()
                .unwrap()
                .success()
        );
        wait_for_series(port, r#"ALERTS{alertname="MillpondHostDown"}"#).await;
    }
}
