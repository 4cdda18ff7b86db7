//! One QMP connection: one command at a time, with a deadline on each.
//!
//! What QEMU says is read for what is asked of it alone. Other members and all events are passed over, so that a newer or older QEMU, which
//! has more of them or fewer, is understood as well.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::{DiskLimit, EngineKind, Mib};
use futures::StreamExt;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_util::codec::{FramedRead, LinesCodec};

use super::block_nodes::{self, Node};
use super::open_files;
use crate::disks::DiskFile;
use crate::engines::{EngineError, GuestDisk, GuestStatus};

/// How long the QEMU of a guest may take to answer one command.
const DEADLINE: Duration = Duration::from_secs(3);
/// The same for what waits until a disk has written what is under way.
const PATIENT_DEADLINE: Duration = Duration::from_secs(60);
/// The longest line of QMP, in bytes. A guest that has broken out of its devices controls QEMU, and with it this connection: a line that
/// never ends would take all of the agent's memory. The longest that is asked for has some 50 KiB.
const LINE_BYTES_MAX: usize = 1024 * 1024;

/// What QEMU says of its guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// It does what it was told.
    Sound(GuestStatus),
    /// Held at a write that met a full disk, the one error at which QEMU holds a guest (`werror=enospc`, its default).
    DiskFull,
    /// It will never go on; why, in words.
    Broken(&'static str),
}

/// A line of QEMU's: the answer to a command, or else an event.
#[derive(Debug, Deserialize)]
struct Line {
    #[serde(rename = "return")]
    answer: Option<Value>,
    error: Option<Refusal>,
}

#[derive(Debug, Deserialize)]
struct Refusal {
    desc: String,
}

/// A negotiated connection. QEMU serves one at a time.
pub struct Qmp {
    commands: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    /// The socket itself, for what only that carries.
    socket: Option<OwnedFd>,
    answers: mpsc::Receiver<Result<Value, Refusal>>,
    /// How many commands it has not answered yet: more than one where somebody has given up waiting.
    unanswered: u32,
    rang: Arc<Notify>,
    pump: AbortHandle,
    deadline: Duration,
}

impl std::fmt::Debug for Qmp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Qmp").finish_non_exhaustive()
    }
}

impl Drop for Qmp {
    fn drop(&mut self) {
        self.pump.abort();
    }
}

/// Bounds an operation, and names it when it fails.
async fn within<T>(
    deadline: Duration,
    operation: &'static str,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, EngineError> {
    match timeout(deadline, work).await {
        Ok(result) => result.map_err(|err| EngineError::Control {
            engine: EngineKind::Qemu,
            operation,
            err,
        }),
        Err(_) => Err(EngineError::TimedOut {
            engine: EngineKind::Qemu,
            operation,
            deadline_ms: u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX),
        }),
    }
}

impl Qmp {
    /// Connects and negotiates. Also returns the number of the process that serves the socket, as the kernel knows it.
    pub async fn connect(path: &Path) -> Result<(Self, u32), EngineError> {
        let stream = within(DEADLINE, "connect", UnixStream::connect(path)).await?;
        let pid = stream
            .peer_cred()
            .and_then(|peer| peer.pid().ok_or_else(|| io::ErrorKind::NotFound.into()))
            .and_then(|pid| u32::try_from(pid).map_err(|_| io::ErrorKind::InvalidData.into()))
            .map_err(|err| EngineError::Control {
                engine: EngineKind::Qemu,
                operation: "learn who serves the socket",
                err,
            })?;
        let socket = stream.as_fd().try_clone_to_owned().ok();
        let (read, write) = stream.into_split();
        let mut qmp = Self::negotiate(read, write, DEADLINE).await?;
        qmp.socket = socket;
        Ok((qmp, pid))
    }

    /// Begins to talk to a QEMU at the other end, which has `deadline` for each answer.
    pub async fn negotiate(
        read: impl AsyncRead + Send + Unpin + 'static,
        write: impl AsyncWrite + Send + Sync + Unpin + 'static,
        deadline: Duration,
    ) -> Result<Self, EngineError> {
        // One answer is waited for at a time; a QEMU that sends others waits until its connection ends.
        let (tell, answers) = mpsc::channel(1);
        let rang = Arc::new(Notify::new());
        let lines = FramedRead::new(read, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
        let mut qmp = Self {
            commands: Box::new(write),
            socket: None,
            answers,
            unanswered: 0,
            rang: Arc::clone(&rang),
            pump: tokio::spawn(pump(lines, tell, rang)).abort_handle(),
            deadline,
        };
        qmp.tell("negotiate", "qmp_capabilities").await?;
        Ok(qmp)
    }

    /// Returns after any event of QEMU's, and when the connection has ended. Safe to cancel.
    pub async fn rang(&self) {
        if self.pump.is_finished() {
            return;
        }
        self.rang.notified().await;
    }

    /// Whether the connection still works.
    pub fn is_open(&self) -> bool {
        !self.pump.is_finished()
    }

    /// Asks, and waits for the answer.
    pub async fn ask<T: DeserializeOwned>(
        &mut self,
        operation: &'static str,
        command: &str,
    ) -> Result<T, EngineError> {
        self.call(operation, &json!({ "execute": command }), None).await
    }

    /// The same for a command with arguments, and with an open file where it is about one.
    pub(super) async fn call<T: DeserializeOwned>(
        &mut self,
        operation: &'static str,
        command: &Value,
        file: Option<BorrowedFd<'_>>,
    ) -> Result<T, EngineError> {
        let line = format!("{command}\n");
        let answer = within(self.deadline, operation, async {
            match file {
                None => self.commands.write_all(line.as_bytes()).await?,
                Some(file) => self.hand_over(line.as_bytes(), file)?,
            }
            self.unanswered = self.unanswered.saturating_add(1);
            self.commands.flush().await?;
            // QEMU answers in order, and late answers to earlier commands come first.
            loop {
                let answer = self.answers.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
                self.unanswered -= 1;
                if self.unanswered == 0 {
                    return Ok(answer);
                }
            }
        });
        let answer = answer.await?.map_err(|refusal| EngineError::Refused {
            engine: EngineKind::Qemu,
            operation,
            said: refusal.desc,
        })?;
        serde_json::from_value(answer).map_err(|err| EngineError::Control {
            engine: EngineKind::Qemu,
            operation,
            err: err.into(),
        })
    }

    /// Gives QEMU another time than the usual one for its answers meanwhile.
    pub(super) async fn patiently<T>(
        &mut self,
        deadline: Duration,
        talk: impl AsyncFnOnce(&mut Self) -> T,
    ) -> T {
        let usual = std::mem::replace(&mut self.deadline, deadline);
        let outcome = talk(self).await;
        self.deadline = usual;
        outcome
    }

    /// Sends a command with an open file. The command before it was answered, so that the socket has room.
    fn hand_over(&self, line: &[u8], file: BorrowedFd<'_>) -> io::Result<()> {
        let socket = self.socket.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut files = SendAncillaryBuffer::new(&mut space);
        let rights = [file];
        files.push(SendAncillaryMessage::ScmRights(&rights));
        let sent = sendmsg(socket, &[IoSlice::new(line)], &mut files, SendFlags::NOSIGNAL)?;
        if sent == line.len() {
            Ok(())
        } else {
            Err(io::ErrorKind::WriteZero.into())
        }
    }

    /// Whether a program of the guest's has opened the port behind this character device.
    pub async fn is_listening(&mut self, device: &str) -> Result<bool, EngineError> {
        #[derive(Deserialize)]
        struct Device {
            label: String,
            #[serde(rename = "frontend-open")]
            is_open: bool,
        }
        let devices: Vec<Device> = self.ask("ask who listens in the guest", "query-chardev").await?;
        Ok(devices.iter().any(|found| found.label == device && found.is_open))
    }

    /// Has the guest write to new files, one for each disk, all at one moment. QEMU, which has given up its rights, is handed them open.
    pub async fn change_tops(&mut self, disks: &[(String, DiskFile)]) -> Result<(), EngineError> {
        const OPERATION: &str = "put new files over the guest's disks";
        let names: Vec<&str> = disks.iter().map(|(disk, _)| disk.as_str()).collect();
        let nodes = self.nodes_in_use(OPERATION, &names).await?;
        let mut added = Vec::new();
        let mut actions = Vec::new();
        for (disk, top) in disks {
            let (below, name) = found(OPERATION, disk, block_nodes::written(&nodes, disk))?;
            match self.add_top(OPERATION, &name, top).await {
                Ok(set) => added.push((name.clone(), set)),
                Err(error) => {
                    self.drop_tops(&added).await;
                    return Err(error);
                }
            }
            let change = json!({ "node": below.name, "overlay": name });
            actions.push(json!({ "type": "blockdev-snapshot", "data": change }));
        }
        let change = json!({ "execute": "transaction", "arguments": { "actions": actions } });
        let changed = self.patiently(PATIENT_DEADLINE, async |qmp| {
            qmp.call(OPERATION, &change, None).await
        });
        let changed: Result<serde::de::IgnoredAny, _> = changed.await;
        if matches!(changed, Err(EngineError::Refused { .. })) {
            self.drop_tops(&added).await;
        }
        changed.map(drop)
    }

    /// The nodes, without tops that were opened for a change which never came: the guest would seem to write to the newest.
    pub(super) async fn nodes_in_use(
        &mut self,
        operation: &'static str,
        disks: &[&str],
    ) -> Result<Vec<Node>, EngineError> {
        let nodes = self.nodes(operation).await?;
        for disk in disks {
            // QEMU keeps the one that is in use.
            self.drop_nodes(block_nodes::tops(&nodes, disk)).await;
        }
        self.nodes(operation).await
    }

    pub(super) async fn nodes(&mut self, operation: &'static str) -> Result<Vec<Node>, EngineError> {
        let query = json!({ "execute": "query-named-block-nodes", "arguments": { "flat": true } });
        self.call(operation, &query, None).await
    }

    /// Makes a disk larger, where it is smaller.
    pub async fn grow_disk(&mut self, disk: &str, size: Mib) -> Result<(), EngineError> {
        const OPERATION: &str = "make the guest's disk larger";
        let nodes = self.nodes_in_use(OPERATION, &[disk]).await?;
        let node = found(OPERATION, disk, block_nodes::shown(&nodes, disk))?;
        if node.bytes() >= size.bytes() {
            return Ok(());
        }
        let resize = json!({ "node-name": node.name, "size": size.bytes() });
        self.do_it(OPERATION, "block_resize", resize).await
    }

    /// Plugs a disk that is one file into a port of the guest's.
    pub async fn add_disk(
        &mut self,
        name: &str,
        file: &DiskFile,
        limit: DiskLimit,
        port: &str,
    ) -> Result<(), EngineError> {
        const OPERATION: &str = "plug a disk into the guest";
        let nodes = self.nodes(OPERATION).await?;
        // An agent that had begun with it may have ended since.
        if block_nodes::shown(&nodes, name).is_none() {
            let set = self.hand_over_disk(OPERATION, name, &file.path).await?;
            let disk = GuestDisk {
                chain: vec![file.clone()],
                limit,
            };
            let (node, limit) = block_nodes::disk(name, &disk, set);
            if let Some(group) = limit {
                self.do_it(OPERATION, "object-add", group).await?;
            }
            self.do_it(OPERATION, "blockdev-add", node).await?;
        }
        let device = json!({ "driver": "virtio-blk-pci", "id": format!("{name}-plugged"), "drive": name, "bus": port });
        self.do_it(OPERATION, "device_add", device).await
    }

    pub(super) async fn do_it(
        &mut self,
        operation: &'static str,
        command: &str,
        arguments: Value,
    ) -> Result<(), EngineError> {
        let command = json!({ "execute": command, "arguments": arguments });
        let _nothing: serde::de::IgnoredAny = self.call(operation, &command, None).await?;
        Ok(())
    }

    /// Opens a file in QEMU. Returns by which number it knows it.
    async fn add_top(
        &mut self,
        operation: &'static str,
        name: &str,
        top: &DiskFile,
    ) -> Result<i64, EngineError> {
        let set = self.hand_over_disk(operation, name, &top.path).await?;
        let added = self.do_it(operation, "blockdev-add", block_nodes::new_top(name, set));
        if let Err(error) = added.await {
            self.take_back(set).await;
            return Err(error);
        }
        Ok(set)
    }

    /// Closes files that no guest writes to.
    async fn drop_tops(&mut self, tops: &[(String, i64)]) {
        for (name, set) in tops {
            self.drop_nodes([name.as_str()]).await;
            self.take_back(*set).await;
        }
    }

    /// Has QEMU close what it was handed and does not use. What stays is closed with the guest.
    async fn take_back(&mut self, set: i64) {
        let taken = self.do_it("close a file", "remove-fd", json!({ "fdset-id": set }));
        if let Err(error) = taken.await {
            tracing::debug!(%error, set, "a file stays open in QEMU");
        }
    }

    /// Gives QEMU a file twice: once to be written, and once to be read when another one is put over it. Returns by which number it knows them.
    async fn hand_over_disk(
        &mut self,
        operation: &'static str,
        name: &str,
        path: &Path,
    ) -> Result<i64, EngineError> {
        #[derive(Deserialize)]
        struct Added {
            #[serde(rename = "fdset-id")]
            set: i64,
        }
        let [written, read] = open_files::twice(path)?;
        let add = json!({ "execute": "add-fd", "arguments": { "opaque": name } });
        let Added { set } = self.call(operation, &add, Some(written.as_fd())).await?;
        let add = json!({ "execute": "add-fd", "arguments": { "fdset-id": set, "opaque": name } });
        let _same: Added = self.call(operation, &add, Some(read.as_fd())).await?;
        Ok(set)
    }

    /// Closes nodes that no guest writes to; QEMU refuses for any other.
    async fn drop_nodes(&mut self, names: impl IntoIterator<Item = &str>) {
        for name in names {
            let drop = json!({ "execute": "blockdev-del", "arguments": { "node-name": name } });
            let dropped: Result<serde::de::IgnoredAny, _> = self.call("close a file", &drop, None).await;
            if let Err(error) = dropped {
                tracing::debug!(%error, node = name, "a file stays open in QEMU");
            }
        }
    }

    /// Tells it to do something.
    async fn tell(&mut self, operation: &'static str, command: &str) -> Result<(), EngineError> {
        self.ask::<serde::de::IgnoredAny>(operation, command)
            .await
            .map(drop)
    }

    /// The identity that QEMU was started with.
    pub async fn uuid(&mut self) -> Result<String, EngineError> {
        #[derive(Deserialize)]
        struct Identity {
            #[serde(rename = "UUID")]
            uuid: String,
        }
        let identity: Identity = self.ask("ask for the identity", "query-uuid").await?;
        Ok(identity.uuid)
    }

    /// What the guest does.
    pub async fn status(&mut self) -> Result<Condition, EngineError> {
        #[derive(Deserialize)]
        struct Run {
            status: String,
        }
        let run: Run = self.ask("ask for the status", "query-status").await?;
        Ok(match run.status.as_str() {
            "prelaunch" => Condition::Sound(GuestStatus::Held),
            "running" | "suspended" => Condition::Sound(GuestStatus::Running),
            "shutdown" => Condition::Sound(GuestStatus::PoweredOff),
            "inmigrate" | "finish-migrate" | "postmigrate" => Condition::Sound(GuestStatus::Travelling),
            "io-error" => Condition::DiskFull,
            "internal-error" => Condition::Broken("its CPUs stopped on an internal error"),
            "guest-panicked" => Condition::Broken("its kernel panicked"),
            // All others hold the vCPUs: `paused`, `debug`, `watchdog`, and those of snapshots.
            _ => Condition::Sound(GuestStatus::Paused),
        })
    }

    /// Sets the vCPUs running.
    pub async fn cont(&mut self) -> Result<(), EngineError> {
        self.tell("set the guest running", "cont").await
    }

    /// Presses the power button.
    pub async fn press_power(&mut self) -> Result<(), EngineError> {
        self.tell("press the power button", "system_powerdown").await
    }

    /// Tells QEMU to end.
    pub async fn quit(&mut self) -> Result<(), EngineError> {
        self.tell("tell QEMU to end", "quit").await
    }
}

/// What was looked for among a disk's nodes.
pub(super) fn found<T>(operation: &'static str, disk: &str, node: Option<T>) -> Result<T, EngineError> {
    node.ok_or_else(|| EngineError::Refused {
        engine: EngineKind::Qemu,
        operation,
        said: format!("it has no disk called {disk} that its guest writes to"),
    })
}

/// Passes answers on and rings for events, until the connection ends or something else than QMP is said there.
async fn pump(
    mut lines: FramedRead<impl AsyncRead + Unpin, LinesCodec>,
    answers: mpsc::Sender<Result<Value, Refusal>>,
    rang: Arc<Notify>,
) {
    while let Some(line) = lines.next().await {
        let read = line
            .map_err(|error| error.to_string())
            .and_then(|line| serde_json::from_str::<Line>(&line).map_err(|error| error.to_string()));
        let answer = match read {
            Ok(Line {
                error: Some(refusal), ..
            }) => Err(refusal),
            Ok(Line {
                answer: Some(answer), ..
            }) => Ok(answer),
            Ok(_event) => {
                rang.notify_one();
                continue;
            }
            Err(error) => {
                tracing::debug!(error, "what QEMU says is not understood; the connection ends");
                break;
            }
        };
        if answers.send(answer).await.is_err() {
            break;
        }
    }
    rang.notify_one();
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, BufReader, duplex};

    /// A QEMU that greets, and answers each command with the next of `said`.
    async fn talking_to(said: &'static [&'static str]) -> Result<Qmp, EngineError> {
        let (ours, theirs) = duplex(64 * 1024);
        tokio::spawn(async move {
            let (read, mut write) = tokio::io::split(theirs);
            let greeting =
                b"{\"QMP\": {\"version\": {\"qemu\": {\"major\": 11}}, \"capabilities\": [\"new\"]}}\r\n";
            write.write_all(greeting).await.unwrap();
            let mut commands = BufReader::new(read).lines();
            for answer in std::iter::once(&"{\"return\": {}}").chain(said) {
                commands.next_line().await.unwrap().unwrap();
                write.write_all(format!("{answer}\r\n").as_bytes()).await.unwrap();
            }
            // The connection stays open.
            commands.next_line().await.unwrap();
        });
        let (read, write) = tokio::io::split(ours);
        Qmp::negotiate(read, write, DEADLINE).await
    }

    #[tokio::test]
    async fn members_and_events_that_nobody_asks_for_are_passed_over() {
        let mut qmp = talking_to(&[
            "{\"event\": \"OF_A_LATER_QEMU\", \"data\": {\"x\": 1}}\r\n{\"return\": {\"status\": \"running\", \"mood\": \"fine\"}}",
            "{\"return\": {\"status\": \"a-state-to-come\"}}",
        ])
        .await
        .unwrap();
        assert_eq!(
            qmp.status().await.unwrap(),
            Condition::Sound(GuestStatus::Running)
        );
        qmp.rang().await;
        assert_eq!(qmp.status().await.unwrap(), Condition::Sound(GuestStatus::Paused));
        assert!(qmp.is_open());
    }

    #[tokio::test]
    async fn an_answer_that_comes_too_late_is_not_taken_for_that_of_the_next_command() {
        let mut qmp = talking_to(&[
            "{\"event\": \"NO_ANSWER_YET\"}",
            "{\"return\": {\"status\": \"running\"}}\r\n{\"return\": {\"status\": \"paused\"}}",
        ])
        .await
        .unwrap();
        let late = qmp.patiently(Duration::from_millis(10), async |qmp| qmp.status().await);
        assert!(matches!(late.await, Err(EngineError::TimedOut { .. })));
        assert_eq!(qmp.status().await.unwrap(), Condition::Sound(GuestStatus::Paused));
    }

    #[tokio::test]
    async fn a_refusal_is_told_in_qemus_words() {
        let said = &["{\"error\": {\"class\": \"GenericError\", \"desc\": \"not now\"}}"];
        let error = talking_to(said).await.unwrap().cont().await.unwrap_err();
        assert!(
            error
                .to_string()
                .ends_with("refused to set the guest running: not now"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn a_line_that_never_ends_ends_the_connection() {
        let endless = Qmp::negotiate(tokio::io::repeat(b'x'), tokio::io::sink(), DEADLINE);
        let error = endless.await.unwrap_err();
        assert!(matches!(error, EngineError::Control { .. }), "{error:?}");
    }
}
