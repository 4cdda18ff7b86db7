//! A guest whose file systems were frozen for a snapshot is thawed even if the agent is killed.
//!
//! The tests stand in for `qemu-guest-agent`, which Tiny Linux lacks.

use api::{DiskSpec, Instance, Mib, RunState};
use hyper::{Method, StatusCode};
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use uuid::Uuid;

use crate::support::{AgentOptions, BOOT_TIMEOUT, TestAgent, send_signal, tiny_request};

/// Adds the guest agent's port as a console, which QEMU reports as open from the start.
const QEMU_WITH_OPEN_PORT: &str = r#"#!/bin/sh
case "$*" in *-uuid*) set -- "$@" -chardev null,id=agent -device virtio-serial-pci -device virtconsole,chardev=agent;; esac
exec /usr/bin/qemu-system-x86_64 "$@"
"#;

/// One connection to the fake guest agent.
struct GuestAgentConnection(BufReader<UnixStream>);

impl GuestAgentConnection {
    async fn accept(listener: &UnixListener) -> Self {
        let accepted = tokio::time::timeout(BOOT_TIMEOUT, listener.accept()).await;
        let mut connection = Self(BufReader::new(
            accepted.expect("timed out waiting for a connection").unwrap().0,
        ));
        let mut id = connection.expect_command("guest-sync-delimited").await;
        id.retain(|character| character.is_ascii_digit());
        let response = [b"\xff{\"return\": ", id.as_bytes(), b"}\n"].concat();
        connection.0.write_all(&response).await.unwrap();
        connection
    }

    async fn expect_command(&mut self, command: &str) -> String {
        let mut line = Vec::new();
        let read = tokio::time::timeout(BOOT_TIMEOUT, self.0.read_until(b'\n', &mut line)).await;
        read.expect(command).unwrap();
        let line = String::from_utf8_lossy(&line);
        assert!(line.contains(command), "expected {command}, got {line:?}");
        line.into_owned()
    }
}

/// Starts a snapshot and returns once the guest has received the freeze command.
async fn freeze_guest() -> (TestAgent, UnixListener, GuestAgentConnection) {
    let agent = TestAgent::start(AgentOptions {
        qemu_script: Some(QEMU_WITH_OPEN_PORT),
        ..AgentOptions::with_tiny_image()
    })
    .await;
    let (id, mut body) = (Uuid::now_v7(), tiny_request("db"));
    body.spec.disks = vec![DiskSpec::new(Mib(16))];
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Running).await;
    let socket = agent.runtime_dir().join(format!("instances/{id}/agent.sock"));
    // Replace the symlink to the socket on which QEMU would listen.
    std::fs::remove_file(&socket).unwrap();
    let listener = UnixListener::bind(&socket).unwrap();
    let snapshot = format!("/v1/instances/{id}/snapshots/{}", Uuid::now_v7());
    let response = agent.call(Method::PUT, &snapshot, r#"{"name": "before"}"#).await;
    response.expect::<Instance>(StatusCode::ACCEPTED);
    let mut connection = GuestAgentConnection::accept(&listener).await;
    connection.expect_command("guest-fsfreeze-freeze").await;
    (agent, listener, connection)
}

/// Returns the PID of the `thaw-guard` process that `agent` has started.
fn thaw_guard_pid(agent: &TestAgent) -> u32 {
    let parent = format!("PPid:\t{}\n", agent.pid());
    let contains = |pid: u32, file: &str, text: &str| {
        std::fs::read_to_string(format!("/proc/{pid}/{file}")).is_ok_and(|content| content.contains(text))
    };
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let mut pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(|pid| contains(*pid, "status", &parent) && contains(*pid, "cmdline", "thaw-guard"))
        .expect("the agent has no thaw-guard process")
}

#[tokio::test]
async fn guest_is_thawed_even_if_agent_never_restarts() {
    let (mut agent, _listener, mut connection) = freeze_guest().await;
    agent.sigkill();
    connection.expect_command("guest-fsfreeze-thaw").await;
}

#[tokio::test]
async fn next_agent_thaws_guest_if_guard_was_killed_too() {
    let (mut agent, listener, _connection) = freeze_guest().await;
    send_signal(thaw_guard_pid(&agent), Signal::KILL);
    agent.sigkill();
    agent.launch().await;
    GuestAgentConnection::accept(&listener)
        .await
        .expect_command("guest-fsfreeze-thaw")
        .await;
}
