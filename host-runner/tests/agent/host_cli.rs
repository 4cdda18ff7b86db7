//! The conventions of the CLI, and the `host`, `pool` and `ha` commands on a single host.

use std::process::Command;

use api::{ErrorCode, HostInfo};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::support::{AgentOptions, TestAgent};

/// Runs a command line, and returns its exit status and its output: stdout on success, otherwise stderr.
fn run(agent: &TestAgent, line: &str) -> (i32, String) {
    let output = agent
        .command(&line.split(' ').collect::<Vec<_>>())
        .env("HOST_RUNNER_DETAILED_EXIT_STATUS", "1")
        .output();
    let output = output.expect("cannot run host-runner");
    let text = if output.status.success() {
        output.stdout
    } else {
        output.stderr
    };
    (
        output.status.code().expect("killed by a signal"),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

fn succeed(agent: &TestAgent, line: &str) -> String {
    let (status, text) = run(agent, line);
    assert_eq!(status, 0, "{line}: {text}");
    text
}

fn query(agent: &TestAgent, line: &str) -> Value {
    serde_json::from_str(&succeed(agent, &format!("{line} --json"))).expect("the output is not JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn host_and_pool_settings_can_be_changed_and_read() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let id = agent.get::<HostInfo>("/v1/host").await.id;
    succeed(&agent, &format!("host set {id} --site cellar"));
    succeed(&agent, &format!("host drain {id} --wait"));
    let host = &query(&agent, "host list")[0];
    assert_eq!(
        (&host["site"], &host["state"]),
        (&json!("cellar"), &json!("draining"))
    );
    succeed(&agent, &format!("host undrain {id}"));
    assert_eq!(query(&agent, &format!("host show --on {id}"))["state"], "up");
    assert!(succeed(&agent, "host show").contains(&id.to_string()));
    assert_eq!(query(&agent, "host audit --limit 1")[0]["action"], "host_change");
    assert!(succeed(&agent, "host log").contains("info"));

    succeed(&agent, "pool set --auto-rebalance on");
    assert_eq!(query(&agent, "pool status")["upkeep"]["balance"], true);
    succeed(&agent, "pool notifications set --email admin@example.org");
    assert_eq!(
        query(&agent, "pool notifications show --reveal")[0]["target"],
        "admin@example.org"
    );
    succeed(&agent, "pool notifications disable");
    assert!(succeed(&agent, "pool notifications show").contains("disabled"));
    assert!(succeed(&agent, "ha status").contains("HA is disabled"));
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_status_tells_the_class_of_error() {
    let mut agent = TestAgent::start(AgentOptions::default()).await;
    for (line, expected, cause) in [
        ("ha disable", 2, "add --yes"),
        ("pool set --virtual-ip nowhere", 2, "IPv4 address"),
        // The last argument is empty, as from an unset shell variable.
        ("pool set --virtual-ip ", 2, "a value is required"),
        ("pool notifications set --email ", 2, "target is empty"),
        ("pool notifications set --webhook-file -", 2, "target is empty"),
        ("instance start web", 4, "not found on this host"),
        ("host show no/such", 4, "not found in this pool"),
        ("pool plans cancel", 4, "no plan is unfinished"),
        ("ha enable", 5, "needs 3 reachable hosts"),
    ] {
        let (status, stderr) = run(&agent, line);
        assert!(
            status == expected && stderr.contains(cause),
            "{line}: {status}, {stderr}"
        );
    }
    agent.sigkill();
    assert_eq!(run(&agent, "host list").0, 6);
    let by_default = agent.command(&["instance", "list"]).output().unwrap();
    assert_eq!(by_default.status.code(), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_revoked_if_nobody_reads_its_secret() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = agent.command(&["token", "create", "ci"]);
    let output = command.stdout(writer).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("revoked"), "{stderr}");
    assert_eq!(query(&agent, "token list"), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_serves_its_own_host_prefix_but_not_below_the_pool_api() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let id = agent.get::<HostInfo>("/v1/host").await.id;
    assert_eq!(
        agent.get::<HostInfo>(&format!("/hosts/{id}/v1/host")).await.id,
        id
    );
    let get = async |path: String| agent.call(Method::GET, &path, "").await;
    get(format!("/hosts/{}/v1/host", Uuid::nil()))
        .await
        .expect_error(StatusCode::NOT_FOUND, ErrorCode::MachineNotFound);
    get(format!("/hosts/{id}/hosts/{id}/v1/host"))
        .await
        .expect_error(StatusCode::NOT_FOUND, ErrorCode::NoSuchEndpoint);
    get(format!("/pool-api/hosts/{id}/v1/host"))
        .await
        .expect_error(StatusCode::UNAUTHORIZED, ErrorCode::NotAllowed);
}

#[tokio::test(flavor = "multi_thread")]
async fn socket_option_takes_precedence_over_the_host_variable() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let output = Command::new(env!("CARGO_BIN_EXE_host-runner"))
        .arg("--socket")
        .arg(agent.socket())
        .args(["host", "list"])
        .env("MILLPOND_HOST", "elsewhere.invalid")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn packaged_bash_completion_offers_subcommands() {
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_host-runner"));
    let script = r#"PATH="$1:$PATH"; . crates/shared/packages/agent/completion.bash
        COMP_WORDS=(host-runner host dr); COMP_CWORD=2
        $(complete -p host-runner | sed 's/.*-F \([^ ]*\).*/\1/') host-runner dr host
        echo "${COMPREPLY[@]}""#;
    let output = Command::new("bash")
        .args(["-c", script, "bash"])
        .arg(program.parent().unwrap())
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "drain\n", "{output:?}");
}

#[test]
fn every_visible_command_has_a_manual_page() {
    let dir = tempfile::tempdir().unwrap();
    let status = Command::new(env!("CARGO_BIN_EXE_host-runner"))
        .arg("man")
        .arg(dir.path())
        .status();
    assert!(status.unwrap().success());
    let page = std::fs::read_to_string(dir.path().join("host-runner-host-drain.1")).unwrap();
    assert!(
        page.contains(r"\-\-dry\-run") && page.contains("host\\-runner host drain"),
        "{page}"
    );
    assert!(dir.path().join("host-runner.1").exists() && !dir.path().join("host-runner-guard.1").exists());
}
