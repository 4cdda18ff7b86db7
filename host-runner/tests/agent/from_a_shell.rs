//! Instances and services as a person manages them from a terminal.

use std::process::Output;

use crate::support::{Agent, Options};

/// What a command said: its answer, and what it told beside that.
async fn run(agent: &Agent, arguments: &[&str]) -> (bool, String, String) {
    let mut command = agent.command(arguments);
    // The agent under test is to answer meanwhile.
    let output: Output = tokio::task::spawn_blocking(move || command.output().expect("a process"))
        .await
        .expect("an output");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    (output.status.success(), text(output.stdout), text(output.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_is_made_listed_stopped_started_and_deleted() {
    let agent = Agent::start(Options::with_tiny()).await;
    let (_, listed, _) = run(&agent, &["instance", "list"]).await;
    assert!(listed.starts_with("no instances"), "{listed}");
    let made = [
        "instance",
        "create",
        "web-1",
        "--image",
        "tiny-linux",
        "--port",
        "80",
    ];
    let (is_made, _, said) = run(&agent, &made).await;
    assert!(is_made, "{said}\n{}", agent.log());
    assert!(said.contains("web-1 runs at 127.0.0.1:"), "{said}");
    let (_, listed, _) = run(&agent, &["instance", "list"]).await;
    let line = listed.lines().nth(1).expect("a line");
    let words: Vec<&str> = line.split_whitespace().collect();
    assert_eq!(words[..4], ["web-1", "running", "tiny-linux", "1"], "{listed}");

    let (is_made, _, said) = run(&agent, &made).await;
    assert!(!is_made && said.contains("web-1"), "the name is taken: {said}");
    let (is_known, _, said) = run(&agent, &["instance", "stop", "web-2"]).await;
    assert!(!is_known && said.contains("there is web-1"), "{said}");
    for (arguments, told) in [
        (&["instance", "stop", "--force", "web-1"][..], "web-1 is off"),
        (&["instance", "start", "web-1"], "web-1 runs"),
        (&["instance", "restart", "--force", "web-1"], "web-1 runs"),
        (&["instance", "delete", "web-1"], "web-1 is deleted"),
    ] {
        let (is_done, _, said) = run(&agent, arguments).await;
        assert!(
            is_done && said.contains(told),
            "{arguments:?}: {said}\n{}",
            agent.log()
        );
    }
    let (_, listed, _) = run(&agent, &["instance", "list", "--json"]).await;
    let listed: Vec<api::Instance> = serde_json::from_str(&listed).expect("JSON");
    assert!(
        listed.iter().all(|one| one.state == api::RunState::Deleting),
        "{listed:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_is_what_its_file_says_and_the_same_file_changes_nothing() {
    let agent = Agent::start(Options::default()).await;
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("web.json");
    let path = file.to_str().expect("a path");
    let free = std::net::TcpListener::bind("0.0.0.0:0").expect("a port");
    let port = free.local_addr().expect("an address").port();
    drop(free);
    let write = |members: u32| {
        let text = format!(
            r#"{{"name": "web", "port": {port}, "member_port": 80, "scale": {{"members_min": {members}, "members_max": {members}}},
                "member": {{"name": "web", "image": "no-such-image"}}}}"#
        );
        std::fs::write(&file, text).expect("written");
    };
    write(1);
    for (members, told) in [
        (1, "web starts"),
        (1, "web is as the file says"),
        (2, "web is changed"),
    ] {
        write(members);
        let (is_done, _, said) = run(&agent, &["service", "apply", path]).await;
        assert!(is_done && said.contains(told), "{said}");
    }
    // It is listed for as long as there is an HAProxy, which would outlive the agent.
    let until_listed = async |text: &str| {
        let listed = async { while !run(&agent, &["service", "list"]).await.1.contains(text) {} };
        tokio::time::timeout(std::time::Duration::from_secs(60), listed)
            .await
            .expect(text);
    };
    until_listed("web").await;
    let (is_done, _, said) = run(&agent, &["service", "end", "web"]).await;
    assert!(is_done && said.contains("web ends"), "{said}");
    until_listed("no services").await;
    std::fs::write(&file, "{").expect("written");
    let (is_done, _, said) = run(&agent, &["service", "apply", path]).await;
    assert!(!is_done && said.contains("the file is no service: "), "{said}");
}
