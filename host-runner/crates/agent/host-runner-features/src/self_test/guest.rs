//! The throwaway instances of a self-test: Tiny Linux guests that run commands typed on their serial console.

use std::time::{Duration, Instant};

use api::client::{Client, GuestStream, RequestContext};
use api::{
    ApiError, BootProgress, CreateInstance, ErrorCode, HypervisorRequest, Instance, InstanceSpec, Mib,
    RunState, Task, TaskKind, TaskState,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use uuid::Uuid;

use super::recorder::Finding;
use crate::compute::throwaways::SELF_TEST_PREFIX;
use crate::images::tiny;

/// Lets the guests of a test reach each other, and no other instance.
const GROUP: &str = "millpond-self-test";
/// Enough for UEFI.
const MEMORY: Mib = Mib(256);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Generous, because a host without KVM emulates its guests.
const BOOT_TIMEOUT: Duration = Duration::from_secs(300);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// A task may have to wait for one of the user's.
const TASK_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// The console replays 64 KiB, and a command prints a few lines.
const OUTPUT_BYTES_MAX: usize = 128 * 1024;

pub fn context() -> RequestContext {
    RequestContext::generate()
}

/// Polls until `poll` returns a value. `what` completes "waiting for".
pub async fn wait_for<T, F: Future<Output = Result<Option<T>, Finding>>>(
    what: &str,
    timeout: Duration,
    poll: impl Fn() -> F,
) -> Result<T, Finding> {
    let started_at = Instant::now();
    while started_at.elapsed() < timeout {
        if let Some(value) = poll().await? {
            return Ok(value);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Finding::Failed(format!(
        "timed out after {} s while waiting for {what}",
        timeout.as_secs()
    )))
}

/// A host of the pool.
#[derive(Debug)]
pub struct Agent {
    pub id: Uuid,
    pub name: String,
    pub is_suspended: bool,
    /// `None` unless both it and this host are on the cluster network.
    pub client: Option<Client>,
}

impl Agent {
    pub fn client(&self) -> Result<&Client, ApiError> {
        let message = || format!("host {} is not on the cluster network", self.name);
        (self.client.as_ref()).ok_or_else(|| ApiError::new(ErrorCode::Unreachable, message()))
    }

    /// Waits until the newest task that is of this kind and `matches` has succeeded.
    pub async fn wait_for_task(
        &self,
        kind: TaskKind,
        matches: &(dyn Fn(&Task) -> bool + Sync),
    ) -> Result<Task, Finding> {
        wait_for("the task to end", TASK_TIMEOUT, || async {
            let mut tasks = self.client()?.tasks(&context()).await?.into_iter();
            match tasks.find(|task| task.kind == kind && matches(task)) {
                Some(task) if task.state == TaskState::Succeeded => Ok(Some(task)),
                Some(task) if task.finished_at.is_some() => Err(task.error.map_or(
                    Finding::Failed("the task was cancelled".to_owned()),
                    Finding::from,
                )),
                _ => Ok(None),
            }
        })
        .await
    }

    /// Creates an instance on QEMU without a disk, unless `customize` changes that, and logs in.
    pub async fn boot(&self, customize: &(dyn Fn(&mut InstanceSpec) + Sync)) -> Result<Guest<'_>, Finding> {
        let id = api::throwaway_id(Uuid::now_v7());
        let name = format!("{SELF_TEST_PREFIX}{:08x}", id.as_u128() & 0xffff_ffff);
        let mut spec = InstanceSpec::new(&name, tiny::NAME, 1, MEMORY);
        (spec.engine, spec.placement.group) = (HypervisorRequest::Qemu, Some(GROUP.to_owned()));
        spec.note = Some("Created by the pool self-test, which deletes it".to_owned());
        customize(&mut spec);
        let request = CreateInstance {
            generation: 1,
            spec,
            start: true,
        };
        let instance = self.client()?.create(&context(), id, &request).await?;
        let mut guest = Guest { host: self, instance };
        if let Err(finding) = guest.log_in().await {
            guest.delete().await;
            return Err(finding);
        }
        Ok(guest)
    }
}

/// A running throwaway instance.
#[derive(Debug)]
pub struct Guest<'a> {
    pub host: &'a Agent,
    pub instance: Instance,
}

impl Guest<'_> {
    /// Waits until the guest has booted, and opens a shell that stays open on its console.
    pub async fn log_in(&mut self) -> Result<(), Finding> {
        let (client, id) = (self.host.client()?, self.instance.id);
        self.instance = wait_for("the guest to boot", BOOT_TIMEOUT, || async {
            let instance = client.instance(&context(), id).await?;
            match &instance.failure {
                Some(failure) => Err(Finding::Failed(failure.message.clone())),
                None if instance.state != RunState::Running => Ok(None),
                None => Ok(Some(instance).filter(|instance| instance.progress == Some(BootProgress::Ready))),
            }
        })
        .await?;
        self.exchange("root", "# ").await.map(drop)
    }

    /// Runs a shell command, and returns its output if it succeeds.
    pub async fn run(&self, command: &str) -> Result<Option<String>, Finding> {
        // The quotes keep the markers out of the terminal's echo, and the number out of the console's replay.
        let number: u32 = rand::random();
        let line = format!("echo begin''{number}; {command}; echo \"status $? \"end''{number}");
        let text = self.exchange(&line, &format!("end{number}")).await?;
        let output = text
            .split_once(&format!("begin{number}"))
            .and_then(|(_, rest)| rest.rsplit_once("status 0 end"));
        Ok(output.map(|(output, _)| output.trim().to_owned()))
    }

    /// Repeats a shell command for up to `attempts` seconds, and returns whether it has succeeded.
    pub async fn succeeds_within(&self, attempts: u32, command: &str) -> Result<bool, Finding> {
        let script = format!(
            "(for i in $(seq {attempts}); do {command} && exit; sleep 1; done; exit 1) >/dev/null 2>&1"
        );
        Ok(self.run(&script).await?.is_some())
    }

    /// Types a line, and returns the console's output up to `marker`.
    async fn exchange(&self, line: &str, marker: &str) -> Result<String, Finding> {
        let mut console = self.host.client()?.console(&context(), self.instance.id).await?;
        let reply = tokio::time::timeout(COMMAND_TIMEOUT, read_reply(&mut console, line, marker)).await;
        let reply = reply.unwrap_or_else(|elapsed| Err(elapsed.into()));
        reply.map_err(|error| Finding::Failed(format!("the guest does not answer on its console: {error}")))
    }

    /// Frees the guest's memory for the next check. The cleanup repeats this if it fails.
    pub async fn delete(self) {
        if let Ok(client) = self.host.client() {
            let _repeated_later = client.delete(&context(), self.instance.id).await;
        }
    }
}

async fn read_reply(console: &mut GuestStream, line: &str, marker: &str) -> std::io::Result<String> {
    console.write_all(format!("{line}\n").as_bytes()).await?;
    console.flush().await?;
    let mut output = Vec::new();
    while output.len() < OUTPUT_BYTES_MAX && console.read_buf(&mut output).await? > 0 {
        let text = String::from_utf8_lossy(&output);
        if text.contains(marker) {
            return Ok(text.into_owned());
        }
    }
    Err(std::io::ErrorKind::UnexpectedEof.into())
}
