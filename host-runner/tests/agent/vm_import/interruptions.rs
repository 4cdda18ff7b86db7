//! What happens to a copy when the link, the agent, the source or the user interferes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::{ErrorCode, ImportSourceKind, Task, TaskKind, TaskState};
use support::SshServer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{Importer, MIB, domain_xml, request};
use crate::full_disk::{agent_on_small_disk, fill_disk};
use crate::support::{AgentOptions, BOOT_TIMEOUT, TestAgent, eventually};

/// A TCP relay that counts what the server sends, and stalls at a limit.
struct Relay {
    received: Arc<AtomicU64>,
    limit: watch::Sender<u64>,
    cuts: watch::Sender<()>,
    _listener: AbortOnDropHandle<()>,
}

impl Relay {
    /// Starts relaying to `port`, which it replaces with its own.
    async fn start(port: &mut u16, limit: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = std::mem::replace(port, listener.local_addr().unwrap().port());
        let (received, limit, cuts) = (
            Arc::new(AtomicU64::new(0)),
            watch::Sender::new(limit),
            watch::Sender::new(()),
        );
        let shared = (Arc::clone(&received), limit.clone(), cuts.clone());
        let accept = async move {
            while let Ok((client, _)) = listener.accept().await {
                let (received, limit, cuts) = &shared;
                tokio::spawn(relay(
                    client,
                    server,
                    Arc::clone(received),
                    limit.subscribe(),
                    cuts.subscribe(),
                ));
            }
        };
        Self {
            received,
            limit,
            cuts,
            _listener: AbortOnDropHandle::new(tokio::spawn(accept)),
        }
    }

    fn release(&self) {
        self.limit.send_replace(u64::MAX);
    }
}

async fn relay(
    mut client: TcpStream,
    port: u16,
    received: Arc<AtomicU64>,
    mut limit: watch::Receiver<u64>,
    mut cuts: watch::Receiver<()>,
) {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let download = async {
        let mut buffer = vec![0; 64 << 10];
        while limit
            .wait_for(|limit| received.load(Ordering::Relaxed) < *limit)
            .await
            .is_ok()
        {
            let count = from_server.read(&mut buffer).await.unwrap_or(0);
            if count == 0 || to_client.write_all(&buffer[..count]).await.is_err() {
                return;
            }
            received.fetch_add(count as u64, Ordering::Relaxed);
        }
    };
    tokio::select! {
        biased;
        _ = cuts.changed() => {}
        () = download => {}
        _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
    }
}

impl Importer {
    /// Waits until the first disk of an import is durably copied up to `offset_mib`.
    pub(super) async fn wait_for_checkpoint(&self, task: &Task, offset_mib: u64) {
        let id = task.target.instance.unwrap();
        let path = self
            .agent
            .state_dir()
            .join(format!("imports/jobs/{id}/instance/checkpoint.json"));
        eventually("part of the disk is copied", BOOT_TIMEOUT, async || {
            let current = self.client.task(&self.context, task.id).await.unwrap();
            assert_eq!(current.state, TaskState::Running, "{current:?}");
            let checkpoint: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).ok()?).ok()?;
            (checkpoint["copied"][0].as_u64()? >= offset_mib * MIB).then_some(())
        })
        .await;
    }

    /// Starts importing the domain `1a`, whose disk is `web.raw`, through a relay that stalls after 5 MiB.
    async fn start_through_relay(&self) -> (SshServer, Relay, Task) {
        let (sshd, mut source) = self.serve(ImportSourceKind::Libvirt).await;
        let relay = Relay::start(source.server.as_mut().unwrap().port.as_mut().unwrap(), 5 * MIB).await;
        let disk = self.path("web.raw").display().to_string();
        self.write(
            "domains/1a",
            domain_xml("web", "52:54:00:00:00:01", &[("raw", &disk)]),
        );
        let task = self.try_start(&request(&source, "1a")).await.unwrap();
        (sshd, relay, task)
    }

    /// Starts importing a disk with 8 MiB of data, and returns when half of it is copied and the link stalls.
    async fn stall_halfway(&self) -> (SshServer, Relay, Task) {
        self.write_disk("web.raw", 128, 2, &[0, 32, 64, 96]);
        let (sshd, relay, task) = self.start_through_relay().await;
        self.wait_for_checkpoint(&task, 64).await;
        assert_eq!(self.client.instances(&self.context).await.unwrap(), []);
        (sshd, relay, task)
    }

    async fn assert_resumes(&self, relay: &Relay) {
        relay.release();
        let task = self
            .agent
            .wait_for_task(TaskKind::VmImport, TaskState::Succeeded)
            .await;
        self.assert_copied(
            "web.raw",
            &self.instance_file(task.target.instance.unwrap(), "disk.raw"),
        );
        // Starting over would take 12 MiB, and sending the zeroes 128 MiB.
        let received = relay.received.load(Ordering::Relaxed);
        assert!(received < 10 * MIB, "{received} bytes");
    }

    async fn assert_fails(&self, task: &Task, cause: &str) {
        let task = self.outcome(task).await;
        assert!(
            task.error
                .as_ref()
                .is_some_and(|error| error.message.contains(cause)),
            "{task:?}"
        );
        self.assert_nothing_remains().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_resumes_after_a_cut_link() {
    let importer = Importer::start().await;
    let (_sshd, relay, task) = importer.stall_halfway().await;
    relay.cuts.send_replace(());
    let waiting = importer.task_when(&task, |task| task.error.is_some()).await;
    assert_eq!(waiting.state, TaskState::Running, "{waiting:?}");
    importer.assert_resumes(&relay).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_resumes_after_the_agent_is_killed() {
    let mut importer = Importer::start().await;
    let (_sshd, relay, _) = importer.stall_halfway().await;
    importer.agent.sigkill();
    relay.cuts.send_replace(());
    importer.agent.launch().await;
    importer.assert_resumes(&relay).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_import_leaves_nothing_and_can_be_retried() {
    let importer = Importer::start().await;
    let (_sshd, relay, task) = importer.stall_halfway().await;
    importer
        .client
        .delete_task(&importer.context, task.id)
        .await
        .unwrap();
    assert_eq!(importer.outcome(&task).await.state, TaskState::Cancelled);
    importer.assert_nothing_remains().await;
    relay.release();
    importer
        .client
        .retry_task(&importer.context, task.id)
        .await
        .unwrap();
    let task = importer
        .agent
        .wait_for_task(TaskKind::VmImport, TaskState::Succeeded)
        .await;
    importer.assert_copied(
        "web.raw",
        &importer.instance_file(task.target.instance.unwrap(), "disk.raw"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn name_taken_during_the_copy_fails_the_import() {
    let importer = Importer::with_agent(TestAgent::start(AgentOptions::with_tiny_image()).await);
    let (_sshd, relay, task) = importer.stall_halfway().await;
    importer.agent.create_stopped("web").await;
    relay.release();
    assert_eq!(
        importer.outcome(&task).await.error.unwrap().code,
        ErrorCode::NameTaken
    );
    assert_eq!(
        importer
            .agent
            .state_dir()
            .join("imports/jobs")
            .read_dir()
            .unwrap()
            .count(),
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_fails_the_import_and_frees_its_space() {
    let (agent, state_dir) = agent_on_small_disk().await;
    let importer = Importer::with_agent(agent);
    importer.write_disk("web.raw", 8, 8, &[0]);
    let (_sshd, relay, task) = importer.start_through_relay().await;
    eventually("the link stalls", BOOT_TIMEOUT, async || {
        (relay.received.load(Ordering::Relaxed) >= 5 * MIB).then_some(())
    })
    .await;
    fill_disk(&state_dir.join("filler"));
    relay.release();
    assert_eq!(
        importer.outcome(&task).await.error.unwrap().code,
        ErrorCode::DiskFull
    );
    assert_eq!(state_dir.join("imports/jobs").read_dir().unwrap().count(), 0);
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn copy_is_kept_while_the_hypervisor_cannot_be_queried() {
        // The listing fails, or only the batch that dumps the definition.
        for command in ["list", "echo"] {
            let importer = Importer::start().await;
            let (_sshd, relay, task) = importer.stall_halfway().await;
            importer.write("failing", command);
            relay.release();
            let waiting = importer.task_when(&task, |task| task.error.is_some()).await;
            assert_eq!(waiting.state, TaskState::Running, "{waiting:?}");
            importer.shell("rm failing");
            importer.assert_resumes(&relay).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn source_that_changes_during_the_copy_fails_the_import() {
        const WRITE: &str = "printf x | dd of=web.raw conv=notrunc";
        for (change, is_cut, cause) in [
            (WRITE, false, "web.raw was written to"),
            (WRITE, true, "differ from the part that was copied"),
            ("mkdir active; touch active/1a", false, "started"),
        ] {
            let importer = Importer::start().await;
            let (_sshd, relay, task) = importer.stall_halfway().await;
            importer.shell(change);
            if is_cut {
                relay.cuts.send_replace(());
            }
            relay.release();
            importer.assert_fails(&task, cause).await;
        }
    }
}
