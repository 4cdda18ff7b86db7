//! The serial console API: sharing between clients, scrollback replay and survival of an agent crash.
//!
//! Other test modules use [`Console`] to run commands in a guest.

use std::time::Duration;

use api::{CONSOLE_PROTOCOL, CONSOLE_REPLAY_BYTES, ErrorCode};
use bytes::Bytes;
use http_body_util::Full;
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use uuid::Uuid;

use crate::support::{AgentOptions, BOOT_TIMEOUT, DEFAULT_TIMEOUT, TestAgent};

/// A client connection to an instance's serial console.
pub struct Console {
    io: TokioIo<Upgraded>,
    buffer: Vec<u8>,
}

impl Console {
    pub async fn open(agent: &TestAgent, id: Uuid) -> Self {
        let request = Request::get(format!("/v1/instances/{id}/console"))
            .header("host", "x")
            .header("connection", "upgrade")
            .header("upgrade", CONSOLE_PROTOCOL)
            .body(Full::<Bytes>::default())
            .unwrap();
        let response = agent.send(request).await;
        assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
        assert_eq!(response.headers()["upgrade"], CONSOLE_PROTOCOL);
        Self {
            io: TokioIo::new(hyper::upgrade::on(response).await.unwrap()),
            buffer: Vec::new(),
        }
    }

    /// Opens the console, waits for the login prompt and logs in.
    pub async fn open_shell(agent: &TestAgent, id: Uuid) -> Self {
        let mut console = Self::open(agent, id).await;
        console.read_until("login:").await;
        console.log_in().await;
        console
    }

    pub async fn send_input(&mut self, text: &str) {
        self.io.write_all(text.as_bytes()).await.unwrap();
    }

    /// Reads until `text` appears. Consumes and returns the output up to and including it.
    pub async fn read_until(&mut self, text: &str) -> String {
        let read = async {
            loop {
                let found = self
                    .buffer
                    .windows(text.len())
                    .position(|window| window == text.as_bytes());
                if let Some(offset) = found {
                    let output: Vec<u8> = self.buffer.drain(..offset + text.len()).collect();
                    return String::from_utf8_lossy(&output).into_owned();
                }
                let count = self.io.read_buf(&mut self.buffer).await.unwrap();
                assert_ne!(
                    count,
                    0,
                    "the console closed unexpectedly: {}",
                    String::from_utf8_lossy(&self.buffer)
                );
            }
        };
        tokio::time::timeout(BOOT_TIMEOUT, read)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting for {text:?} on the console"))
    }

    pub async fn log_in(&mut self) {
        self.send_input("root\n").await;
        self.read_until("# ").await;
    }

    /// Runs a command in the guest's shell and returns the console output. The quotes in the end marker keep
    /// the echoed input from matching it.
    pub async fn run(&mut self, command: &str) -> String {
        self.send_input(&format!("{command}; echo fini''shed\n")).await;
        self.read_until("finished").await
    }

    pub async fn wait_until_closed(&mut self) {
        tokio::time::timeout(BOOT_TIMEOUT, async {
            while self
                .io
                .read_buf(&mut self.buffer)
                .await
                .is_ok_and(|count| count > 0)
            {}
        })
        .await
        .expect("timed out waiting for the console to close");
    }
}

#[tokio::test]
async fn clients_share_console_and_late_client_gets_scrollback() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let instance = agent.boot("shared").await;
    let mut first = Console::open(&agent, instance.id).await;
    first.read_until("login:").await;
    let mut second = Console::open(&agent, instance.id).await;
    second.read_until("login:").await;
    first.log_in().await;
    second.read_until("# ").await;
    // Both clients see the input of either one.
    second.send_input("echo tw''ice\n").await;
    first.read_until("twice").await;
    second.read_until("twice").await;
    // Disconnecting one client does not affect the other.
    drop(second);
    assert!(first.run("hostname").await.contains("shared"));
    let mut third = Console::open(&agent, instance.id).await;
    third.read_until("twice").await;
}

#[tokio::test]
async fn stopped_instance_has_no_console() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = agent.create_stopped("still").await;
    let path = format!("/v1/instances/{id}/console");
    agent
        .call(Method::GET, &path, "")
        .await
        .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    let request = Request::get(path)
        .header("host", "x")
        .header("connection", "upgrade")
        .header("upgrade", CONSOLE_PROTOCOL)
        .body(Full::<Bytes>::default())
        .unwrap();
    let response = tokio::time::timeout(DEFAULT_TIMEOUT + Duration::from_secs(1), agent.send(request))
        .await
        .unwrap();
    crate::support::ApiResponse::read(response)
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::WrongState);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn scrollback_is_bounded_and_survives_agent_crash() {
        let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let instance = agent.boot("past").await;
        let mut console = Console::open_shell(&agent, instance.id).await;
        console
            .run("i=0; while [ $i -lt 2500 ]; do echo line-$i-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxx; i=$((i+1)); done")
            .await;
        drop(console);
        agent.sigkill();
        agent.launch().await;
        agent.wait_until_ready(instance.id).await;
        let mut reconnected = Console::open(&agent, instance.id).await;
        let scrollback = reconnected.read_until("finished").await;
        assert!(
            scrollback.contains("line-2499-"),
            "the newest output should be replayed"
        );
        assert!(
            !scrollback.contains("line-0-"),
            "the oldest output should be dropped"
        );
        assert!(scrollback.len() <= CONSOLE_REPLAY_BYTES);
        assert!(reconnected.run("hostname").await.contains("past"));
    }

    #[tokio::test]
    async fn stalled_client_does_not_block_guest_or_other_clients() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let instance = agent.boot("slow").await;
        let _stalled = Console::open(&agent, instance.id).await;
        let mut active = Console::open_shell(&agent, instance.id).await;
        for _ in 0..4 {
            tokio::time::timeout(
                BOOT_TIMEOUT,
                active.run(
                    "i=0; while [ $i -lt 2000 ]; do echo $i-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx; i=$((i+1)); done",
                ),
            )
            .await
            .expect("a stalled client must not block the guest");
        }
    }
}
