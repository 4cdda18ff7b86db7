//! Admission control under concurrent requests: a host never allocates the same memory or disk space twice.

use std::sync::Arc;

use api::client::{Client, ClientError, LocalConnector, RequestContext};
use api::{CreateInstance, DiskSpec, ErrorCode, InstanceSpec, Mib};
use support::{AgentOptions, AgentProcess, ExecTarget};
use uuid::Uuid;

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};

const ROUNDS: u32 = 200;
const ALLOCATABLE_MIB: u32 = 256;

fn create_request(name: String, memory_mib: u32) -> CreateInstance {
    CreateInstance {
        generation: 1,
        spec: InstanceSpec::new(name, "tiny-linux", 1, Mib(memory_mib)),
        start: true,
    }
}

#[tokio::test]
async fn only_one_of_two_concurrent_creates_gets_the_last_memory() {
    let options = AgentOptions {
        with_tiny_image: true,
        arguments: vec![format!("--offer-memory-mib={ALLOCATABLE_MIB}")],
        ..AgentOptions::default()
    };
    let agent = AgentProcess::start(ExecTarget::Local, options).expect("agent starts");
    let client = || {
        Client::new(Arc::new(LocalConnector {
            socket: agent.socket(),
        }))
    };
    let clients = [client(), client()];
    let context = RequestContext::new("race");
    for round in 0..ROUNDS {
        let ids = [Uuid::now_v7(), Uuid::now_v7()];
        let requests = [0, 1].map(|index| create_request(format!("r{round}-{index}"), ALLOCATABLE_MIB));
        let (first, second) = futures::future::join(
            clients[0].create(&context, ids[0], &requests[0]),
            clients[1].create(&context, ids[1], &requests[1]),
        )
        .await;
        let (winner_id, loser_error) = match (first, second) {
            (Ok(_), Err(error)) => (ids[0], error),
            (Err(error), Ok(_)) => (ids[1], error),
            other => panic!("round {round}: {other:?}\n{}", agent.log()),
        };
        match loser_error {
            ClientError::Refused {
                status: 409, error, ..
            } => {
                assert_eq!(error.code, ErrorCode::InsufficientMemory);
                assert_eq!(error.details["needed_mib"], ALLOCATABLE_MIB.into());
                assert_eq!(error.details["free_mib"], 0.into());
            }
            other => panic!("round {round}: {other:?}"),
        }
        clients[0]
            .delete(&context, winner_id)
            .await
            .expect("instance is deleted");
        support::wait_until_async(
            "the memory is free again",
            std::time::Duration::from_secs(60),
            async || {
                let snapshot = clients[1].snapshot(&context).await.ok()?;
                (snapshot.usage.memory_free_mib == Mib(ALLOCATABLE_MIB) && snapshot.instances.is_empty())
                    .then_some(())
            },
        )
        .await
        .unwrap_or_else(|err| panic!("round {round}: {err}\n{}", agent.log()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creates_get_exactly_the_space_that_written_disks_leave() {
    const MOVE_TO_SMALL_DISK: &str =
        r#"cp -a "$0" /run/state; mount -t tmpfs -o size=500m small "$0"; cp -a /run/state/. "$0""#;
    let mut host = AgentHost::new();
    let state_dir = host.agent.state_dir().display().to_string();
    host.agent.kill();
    host.exec("sh", &["-ec", MOVE_TO_SMALL_DISK, &state_dir]);
    host.agent
        .restart(ExecTarget::TestHost(&host.netns))
        .expect("agent starts");

    let create = async |name: String, size_mib: u32| {
        let mut request = create_request(name, 128);
        (request.spec.disks, request.start) = (vec![DiskSpec::new(Mib(size_mib))], false);
        host.client.create(&host.context, Uuid::now_v7(), &request).await
    };

    // Of 500 MiB, the image takes about 30 and these disks 240. Their data would leave nothing if it counted again.
    for number in 0..8 {
        let id = create(format!("written-{number}"), 30)
            .await
            .expect("instance is created")
            .id;
        let fill = r#"for disk in "$0"/disk*; do fallocate -l 30M "$disk"; done && echo filled"#;
        let dir = format!("{state_dir}/instances/{id}");
        let is_filled = async || {
            host.exec("sh", &["-c", fill, &dir])
                .contains("filled")
                .then_some(())
        };
        let filled = support::wait_until_async("the disk is written", SETTLE_TIMEOUT, is_filled).await;
        filled.expect("disk exists");
    }
    let refusal = create("huge".to_owned(), 490)
        .await
        .expect_err("it does not fit")
        .to_api();
    let free_mib: u32 =
        serde_json::from_value(serde_json::json!(refusal.details["free_mib"])).expect("size is a number");
    assert!((150..260).contains(&free_mib), "{refusal:?}");

    // Half a disk is left, which absorbs what the database grows by.
    let size_mib = 2 * free_mib / 7;
    let attempts = (0..6).map(|number| create(format!("new-{number}"), size_mib));
    let results = futures::future::join_all(attempts).await;
    assert_eq!(results.iter().flatten().count(), 3, "{results:?}");
}
