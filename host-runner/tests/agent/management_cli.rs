//! The `millpondctl instance` and `millpondctl service` commands.

use std::process::Output;

use crate::support::{AgentOptions, TestAgent};

/// Runs a `host-runner` command and returns whether it succeeded, its stdout and its stderr.
pub async fn run_cli(agent: &TestAgent, arguments: &[&str]) -> (bool, String, String) {
    let mut command = agent.command(arguments);
    // Wait on a blocking thread, so that the async runtime is not stalled.
    let output: Output =
        tokio::task::spawn_blocking(move || command.output().expect("cannot run host-runner"))
            .await
            .expect("the blocking task panicked");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("the output is not UTF-8");
    (output.status.success(), text(output.stdout), text(output.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_commands_cover_the_lifecycle() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (_, listing, _) = run_cli(&agent, &["instance", "list"]).await;
    assert!(listing.starts_with("no instances"), "{listing}");
    let create_args = [
        "instance",
        "create",
        "web-1",
        "--image",
        "tiny-linux",
        "--port",
        "80",
    ];
    let (succeeded, _, stderr) = run_cli(&agent, &create_args).await;
    assert!(succeeded, "{stderr}\n{}", agent.log());
    assert!(
        stderr.contains("instance web-1 is running at 127.0.0.1:"),
        "{stderr}"
    );
    let (_, listing, _) = run_cli(&agent, &["instance", "list"]).await;
    let line = listing.lines().nth(1).expect("the listing has no instance row");
    let columns: Vec<&str> = line.split_whitespace().collect();
    assert_eq!(columns[..4], ["web-1", "running", "tiny-linux", "1"], "{listing}");

    let (succeeded, _, stderr) = run_cli(&agent, &create_args).await;
    assert!(
        !succeeded && stderr.contains("web-1"),
        "expected a name conflict: {stderr}"
    );
    let (succeeded, _, stderr) = run_cli(&agent, &["instance", "stop", "web-2"]).await;
    assert!(
        !succeeded && stderr.contains("known names include web-1"),
        "{stderr}"
    );
    for (arguments, expected) in [
        (
            &["instance", "stop", "--force", "web-1"][..],
            "stopped instance web-1",
        ),
        (&["instance", "start", "web-1"], "instance web-1 is running"),
        (
            &["instance", "restart", "--force", "web-1"],
            "instance web-1 is running",
        ),
        (&["instance", "delete", "web-1"], "deleted instance web-1"),
    ] {
        let (succeeded, _, stderr) = run_cli(&agent, arguments).await;
        assert!(
            succeeded && stderr.contains(expected),
            "{arguments:?}: {stderr}\n{}",
            agent.log()
        );
    }
    let (_, listing, _) = run_cli(&agent, &["instance", "list", "--json"]).await;
    let listing: Vec<api::Instance> = serde_json::from_str(&listing).expect("the listing is not JSON");
    assert!(
        listing
            .iter()
            .all(|instance| instance.state == api::RunState::Deleting),
        "{listing:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn service_apply_is_declarative_and_idempotent() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let dir = tempfile::tempdir().expect("cannot create a temporary directory");
    let file = dir.path().join("web.json");
    let path = file.to_str().expect("the path is not UTF-8");
    let listener = std::net::TcpListener::bind("0.0.0.0:0").expect("cannot bind a port");
    let port = listener.local_addr().expect("the listener has no address").port();
    drop(listener);
    let write_definition = |members: u32| {
        let text = format!(
            r#"{{"name": "web", "port": {port}, "member_port": 80, "scale": {{"members_min": {members}, "members_max": {members}}},
                "member": {{"name": "web", "image": "no-such-image"}}}}"#
        );
        std::fs::write(&file, text).expect("cannot write the service definition");
    };
    write_definition(1);
    for (members, expected) in [
        (1, "created service web"),
        (1, "service web is up to date"),
        (2, "updated service web"),
    ] {
        write_definition(members);
        let (succeeded, _, stderr) = run_cli(&agent, &["service", "apply", path]).await;
        assert!(succeeded && stderr.contains(expected), "{stderr}");
    }
    // The service is listed for as long as its HAProxy runs. Wait for that to exit, or it would outlive the
    // agent.
    let wait_for_listing = async |text: &str| {
        let poll = async { while !run_cli(&agent, &["service", "list"]).await.1.contains(text) {} };
        tokio::time::timeout(std::time::Duration::from_secs(60), poll)
            .await
            .expect(text);
    };
    wait_for_listing("web").await;
    let (succeeded, _, stderr) = run_cli(&agent, &["service", "delete", "web"]).await;
    assert!(succeeded && stderr.contains("deleted service web"), "{stderr}");
    wait_for_listing("no services").await;
    std::fs::write(&file, "{").expect("cannot write the service definition");
    let (succeeded, _, stderr) = run_cli(&agent, &["service", "apply", path]).await;
    assert!(
        !succeeded && stderr.contains("invalid service definition: "),
        "{stderr}"
    );
}
