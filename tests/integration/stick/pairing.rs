//! The stick's program on a PC that is already installed, so that no emulator is needed: discovery, the words, and joining.

use std::time::Duration;

use api::{ErrorCode, OnboardHost, TaskState, WaitingHost, WaitingHostAccess, WaitingStage};
use serde_json::Value;
use support::{AgentOptions, Process, TestHost, run, wait_until, wait_until_async, workspace_binary};

use crate::agent_host::AgentHost;
use crate::cluster_setup::CLUSTER_TIMEOUT;
use crate::pool_cli::CommandLine as _;

const PC_ADDRESS: &str = "198.19.7.2";
const OTHER_WORDS: &str = "abandon abandon abandon abandon";

struct Room {
    // Drop order matters: the program runs on the PC.
    program: Process,
    member: AgentHost,
    pc: AgentHost,
    switch: TestHost,
    words: String,
}

impl Room {
    async fn new() -> Self {
        let start = || AgentHost::start(TestHost::new().expect("host is created"), AgentOptions::default());
        let (member, pc, switch) = (start(), start(), TestHost::new().expect("switch is created"));
        switch
            .act_as_switch([&member.netns, &pc.netns])
            .expect("hosts are connected");

        let home = pc.netns.dir().to_owned();
        let mut command = pc.netns.command("unshare");
        command.args(["--uts", "sh", "-c", r#"hostname borea && exec "$@""#, "sh"]);
        command.arg(workspace_binary("millpond-stick").expect("the program is built"));
        let program = Process::start(
            "millpond-stick",
            command.arg("--home").arg(&home),
            &home.join("screen"),
        );

        let read_identity =
            || serde_json::from_slice::<Value>(&std::fs::read(home.join("identity.json")).ok()?).ok();
        let identity =
            wait_until("the PC has its words", CLUSTER_TIMEOUT, read_identity).expect("the program starts");
        let room = Self {
            program: program.expect("the program starts"),
            member,
            pc,
            switch,
            words: identity["words"].as_str().expect("the words are text").to_owned(),
        };

        let is_found = async || {
            room.search()
                .await
                .pop()
                .filter(|pc| pc.stage == WaitingStage::Installed)
        };
        wait_until_async("the pool finds the PC", CLUSTER_TIMEOUT, is_found)
            .await
            .expect("the PC announces itself");
        room
    }

    async fn search(&self) -> Vec<WaitingHost> {
        let found = self.member.client.waiting_hosts(&self.member.context).await;
        found.expect("the search works")
    }

    /// Returns why the pool cannot inspect the PC with these words.
    async fn refusal(&self, words: &str) -> Option<Value> {
        let (member, access) = (&self.member, access(words));
        let error = member
            .client
            .inspect_waiting_host(&member.context, &access)
            .await
            .err()?
            .to_api();

        assert_eq!(error.code, ErrorCode::OnboardingFailed);
        Some(serde_json::json!(error.details["why"]))
    }

    /// Sends a request as a browser on another computer would, and returns the response's body.
    fn browse(&self, method: &str, path: &str, words: &str) -> String {
        let mut curl = self.switch.command("curl");
        curl.args(["--silent", "--insecure", "--noproxy", "*", "--request", method]);
        curl.args([
            "--header",
            &format!("Authorization: Bearer {words}"),
            &format!("https://{PC_ADDRESS}{path}"),
        ]);
        run(&mut curl).expect("the PC answers")
    }
}

fn access(words: &str) -> WaitingHostAccess {
    WaitingHostAccess {
        address: PC_ADDRESS.to_owned(),
        words: words.to_owned(),
    }
}

#[tokio::test]
async fn pc_joins_with_its_words_and_then_stops_waiting() {
    if prerequisites::lacks_root() {
        return;
    }
    let room = Room::new().await;
    assert!(room.member.succeed("host waiting").contains("borea"));

    let request = OnboardHost {
        access: access(&room.words.to_uppercase()),
        installation: None,
    };
    let (client, context) = (&room.member.client, &room.member.context);
    let task = client
        .onboard_host(context, &request)
        .await
        .expect("the task starts");
    let has_ended = async || {
        client
            .task(context, task.id)
            .await
            .ok()
            .filter(|task| task.state != TaskState::Running)
    };
    let task = wait_until_async("the task ends", CLUSTER_TIMEOUT, has_ended)
        .await
        .expect("the task ends");
    assert_eq!(task.state, TaskState::Succeeded, "{task:?}");

    let id = room.pc.info().await.id;
    let reaches_it = async || client.for_host(id).host(context).await.ok();
    wait_until_async("the pool reaches the host", CLUSTER_TIMEOUT, reaches_it)
        .await
        .expect("it is on the cluster network");
    let pool = client.pool(context).await.expect("the pool is read");
    let member = pool.member(id).expect("the PC is a member");
    assert_eq!(
        (member.name.as_str(), member.address.as_deref()),
        ("borea", Some("admin@198.19.7.2"))
    );

    let has_exited = || {
        room.pc
            .netns
            .find_processes("millpond-stick\0")
            .is_empty()
            .then_some(())
    };
    wait_until("the program exits", Duration::from_secs(30), has_exited).expect("the wait is over");
    assert_eq!(room.search().await, []);
    assert_eq!(
        room.refusal(&room.words).await.expect("the words are void"),
        "unreachable"
    );

    let hyphenated = room.words.replace(' ', "-");
    let records = room.member.succeed("host audit --json") + &room.member.succeed("task list --json");
    assert!(
        records.contains("host_onboard")
            && !records.to_lowercase().contains(&room.words)
            && !records.contains(&hyphenated)
    );
    drop(room.program);
}

#[tokio::test]
async fn wrong_words_get_nothing_and_are_limited_for_each_address() {
    if prerequisites::lacks_root() {
        return;
    }
    let room = Room::new().await;

    // Neither a typing error nor the right words use up a guess.
    for _ in 0..12 {
        assert_eq!(
            room.refusal("abandon abandn abandon abandon")
                .await
                .expect("refused"),
            "malformed_words"
        );
        assert_eq!(room.refusal(&room.words).await, None);
    }

    assert_eq!(room.refusal(OTHER_WORDS).await.expect("refused"), "wrong_words");
    let is_locked = async || {
        room.refusal(OTHER_WORDS)
            .await
            .filter(|why| why == "too_many_guesses")
    };
    wait_until_async("guesses run out", CLUSTER_TIMEOUT, is_locked)
        .await
        .expect("guesses are limited");

    for (method, path) in [
        ("GET", "details"),
        ("POST", "check"),
        ("POST", "install"),
        ("POST", "start-pool"),
        ("POST", "finish"),
    ] {
        let path = format!("/api/{path}");
        assert!(
            room.browse(method, &path, OTHER_WORDS).contains("wrong_words"),
            "{path}"
        );
        assert!(
            room.browse(method, &path, "").contains("malformed_words"),
            "{path}"
        );
    }
    assert!(
        room.browse("GET", "/api/details", &room.words)
            .contains("ssh_fingerprint")
    );
    assert!(!room.browse("GET", "/api/summary", "").contains(&room.words));

    // An installed PC has no way to erase a disk.
    assert!(
        room.browse("POST", "/api/check", &room.words)
            .contains("wrong_stage")
    );
}
