//! Host monitoring and maintenance: health problems, webhook notifications, power actions and the agent log.

use api::{
    ChangedDefault, DefaultChange, ErrorCode, EventBody, HostInfo, LogLine, NotificationTarget, PowerAction,
    Problem, RunState,
};
use hyper::{Method, StatusCode};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use uuid::Uuid;

use crate::events::EventReader;
use crate::management_cli::run_cli;
use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request};

/// Accepts the next webhook request, responds with 200 and returns its JSON body.
async fn receive_notification(webhook: &TcpListener) -> Value {
    let (mut stream, _) = tokio::time::timeout(DEFAULT_TIMEOUT, webhook.accept())
        .await
        .expect("timed out waiting for a notification")
        .expect("cannot accept the connection");
    let mut text = Vec::new();
    loop {
        let read = stream.read_buf(&mut text).await.expect("cannot read the request");
        let request = String::from_utf8_lossy(&text);
        let body = request.split_once("\r\n\r\n").map(|(_, body)| body);
        if let Some(message) = body.and_then(|body| serde_json::from_str(body).ok()) {
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                .await
                .expect("cannot write the response");
            return message;
        }
        assert!(read > 0, "{request}");
    }
}

#[tokio::test]
async fn new_webhook_receives_existing_problems_and_url_is_redacted() {
    let agent = TestAgent::start(AgentOptions {
        qemu_script: Some(
            "#!/bin/sh\ncase \"$*\" in *-uuid*) echo 'boom: no such device' >&2; exit 3;; esac\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n",
        ),
        ..AgentOptions::with_tiny_image()
    })
    .await;
    let id = Uuid::now_v7();
    agent.create(id, &tiny_request("shop")).await;
    agent.wait_for_state(id, RunState::Failed).await;

    let webhook = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("cannot bind a port");
    let address = format!(
        "http://{}/services/secret-abcdefgh-1234",
        webhook.local_addr().expect("the listener has no address")
    );
    let target = NotificationTarget {
        target: Some(address.clone()),
        generation: 1,
    };
    let body = serde_json::to_vec(&target).expect("cannot serialize the request");
    let notification = tokio::join!(
        receive_notification(&webhook),
        agent.call(Method::PUT, "/v1/notifications", body)
    )
    .0;
    let shop_failed = Problem::InstanceFailed {
        id,
        name: "shop".to_owned(),
    };
    let problems: Vec<Problem> =
        serde_json::from_value(notification["problems"].clone()).expect("invalid problem list");
    assert!(problems.contains(&shop_failed), "{notification}");
    assert!(
        notification["text"]
            .as_str()
            .expect("the notification has no text")
            .contains("shop has failed."),
        "{notification}"
    );

    let host: HostInfo = agent.get("/v1/host").await;
    let health = host.health.expect("the host reports no health");
    assert!(health.problems.contains(&shop_failed), "{health:?}");
    let (_, listed, _) = run_cli(&agent, &["pool", "problems"]).await;
    assert!(listed.contains("shop has failed."), "{listed}");

    let redacted = health
        .notifications
        .target
        .expect("the host reports no notification target");
    assert!(
        redacted.ends_with("1234") && !redacted.contains("secret"),
        "{redacted}"
    );
    assert_eq!(agent.get::<NotificationTarget>("/v1/notifications").await, target);

    let (test_notification, response) = tokio::join!(
        receive_notification(&webhook),
        agent.call(Method::POST, "/v1/notifications/test", "")
    );
    assert_eq!(test_notification["problems"], Value::Array(Vec::new()));
    assert_eq!(response.status, StatusCode::NO_CONTENT);
    drop(webhook);
    let failed = agent.call(Method::POST, "/v1/notifications/test", "").await;
    failed.expect_error(StatusCode::BAD_GATEWAY, ErrorCode::NotificationFailed);
    assert!(
        !agent.log().contains("secret"),
        "the webhook URL must not be logged"
    );
}

#[tokio::test]
async fn upgraded_host_names_its_older_instances_until_dismissed() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    agent.create_stopped("older").await;

    // Release 0.4.0 has the same database, but not this file.
    agent.sigterm().await;
    std::fs::remove_file(agent.state_dir().join("upgrade.json")).unwrap();
    agent.launch().await;
    agent.create_stopped("newer").await;

    let notice = async || {
        let host: HostInfo = agent.get("/v1/host").await;
        host.health?
            .problems
            .into_iter()
            .find_map(|problem| match problem {
                Problem::DefaultsChanged { changes } => Some(changes),
                _ => None,
            })
    };
    let changes = eventually("the host reports the notice", DEFAULT_TIMEOUT, notice).await;
    let shutdown = DefaultChange {
        default: ChangedDefault::Shutdown,
        names: vec!["older".to_owned()],
    };
    assert!(changes.contains(&shutdown), "{changes:?}");

    let dismissal = agent.call(Method::DELETE, "/v1/upgrade-notice", "").await;
    assert_eq!(dismissal.status, StatusCode::NO_CONTENT);
    let is_gone = async || notice().await.is_none().then_some(());
    eventually("the notice is gone", DEFAULT_TIMEOUT, is_gone).await;
}

#[tokio::test]
async fn power_actions_call_systemd_and_emit_events_including_failure() {
    let agent = TestAgent::start(AgentOptions {
        systemctl_script: Some(
            "#!/bin/sh\ncase $* in *reboot) echo \"$*\" > \"$0.asked\" ;; *poweroff) echo 'Interactive authentication required.' >&2; exit 1 ;; esac\n",
        ),
        ..AgentOptions::default()
    })
    .await;
    // Make sure that the fake is executable. On a `noexec` mount, the agent would run the real `systemctl`
    // and reboot this host.
    let bin_dir = agent.state_dir().with_file_name("bin");
    let probe = std::process::Command::new(bin_dir.join("systemctl")).status();
    assert!(
        probe.is_ok_and(|status| status.success()),
        "cannot execute programs in {}",
        bin_dir.display()
    );
    let request_power = async |action: &str| {
        let body = format!("{{\"action\":\"{action}\"}}");
        agent.call(Method::POST, "/v1/host/power", body).await
    };
    let mut events = EventReader::open(&agent, None).await;
    assert_eq!(request_power("restart").await.status, StatusCode::ACCEPTED);
    let recorded_call = bin_dir.join("systemctl.asked");
    let recorded_call = std::fs::read_to_string(recorded_call).expect("systemctl was not called");
    assert_eq!(recorded_call, "--no-ask-password reboot\n");
    let response = request_power("off").await;
    let error = response.expect_error(StatusCode::CONFLICT, ErrorCode::PowerFailed);
    assert!(
        error.message.contains("Interactive authentication required"),
        "{error}"
    );
    for action in [Some(PowerAction::Restart), Some(PowerAction::Off), None] {
        let (_, event) = events
            .wait_for(|body| matches!(body, EventBody::HostSwitching { .. }))
            .await;
        assert_eq!(event, EventBody::HostSwitching { action });
    }
}

#[tokio::test]
async fn log_can_be_read_incrementally_over_the_api() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let lines: Vec<LogLine> = agent.get("/v1/log").await;
    let listening = lines
        .iter()
        .find(|line| line.text.starts_with("listening socket="));
    let listening = listening.unwrap_or_else(|| panic!("{lines:?}"));
    let later: Vec<LogLine> = agent.get(&format!("/v1/log?after={}", listening.number)).await;
    assert!(later.iter().all(|line| line.number > listening.number));
}
