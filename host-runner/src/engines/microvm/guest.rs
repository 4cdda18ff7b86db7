//! One live guest of the monitor's.

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::{Consistency, EngineKind, Mib, PublishedPort};
use async_trait::async_trait;
use microvm_api::{DiskRequest, MachineStatus, OverlayRequest, Route, RunState, SnapshotRequest};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::control::{self, control};
use super::document::{API_SOCKET, ENDING_FILE, SERIAL_SOCKET};
use super::events::Events;
use super::network::Network;
use super::notify::Notifications;
use super::{STDERR_FILE, ending, installed};
use crate::device_name::device_name;
use crate::disks::DiskFile;
use crate::engines::GuestStatus;
use crate::engines::cgroups::GuestGroup;
use crate::engines::full_disk::FullDisk;
use crate::engines::process::{self, Process};
use crate::engines::{EngineError, Guest, GuestReport};
use crate::files::{failed, remove_if_there, write_private};
use crate::instance_files::InstanceFiles;

/// There once the vCPUs were set running: it tells a guest that waits for its first instruction from one that somebody paused.
pub(super) const RESUMED_FILE: &str = "resumed";
/// How long a connection to the console may take.
const CONSOLE_DEADLINE: Duration = Duration::from_secs(3);
/// How long a process may take to be gone after it has closed its control socket.
const ENDING_GRACE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct MicrovmGuest {
    id: Uuid,
    folder: PathBuf,
    process: Process,
    /// Its network, where it is known. It ends by itself when the guest does.
    network: Option<Network>,
    /// Tells when something happens to it.
    events: Option<Events>,
    /// Hears what it tells of itself.
    notifications: Option<Notifications>,
    disk: FullDisk,
    /// Whether nobody listens on its control socket any more.
    out_of_reach: bool,
}

impl MicrovmGuest {
    pub(super) fn new(files: &InstanceFiles, id: Uuid, process: Process, network: Option<Network>) -> Self {
        let folder = files.runtime_dir(id);
        let notifications = match Notifications::listen(&folder) {
            Ok(notifications) => Some(notifications),
            Err(error) => {
                tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "what a guest tells of itself is not heard");
                None
            }
        };
        Self {
            id,
            folder,
            notifications,
            disk: FullDisk::new(files, id),
            process,
            network,
            events: None,
            out_of_reach: false,
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    async fn understand(&mut self, machine: &MachineStatus) -> GuestStatus {
        if machine.state != RunState::Running && machine.full_disk.is_some() {
            return self.go_on_with_room().await;
        }
        self.disk.is_over();
        match machine.state {
            RunState::Running => GuestStatus::Running,
            RunState::Paused if self.file(RESUMED_FILE).exists() => GuestStatus::Paused,
            RunState::Paused => GuestStatus::Held,
        }
    }

    /// A guest that a full disk holds goes on where it was once there is room. Where there is not enough it is held again.
    async fn go_on_with_room(&mut self) -> GuestStatus {
        if !self.disk.holds(Instant::now()) {
            return GuestStatus::Paused;
        }
        let told = self.power_on().await;
        self.disk.was_told_to_go_on(told)
    }

    /// Waits until the network of a guest that is gone has ended, too: its ports are free then, for the guest's next start.
    async fn network_ends(&self) {
        let passt = self.network.as_ref().filter(|network| network.has_passt());
        if let Some(passt) = passt
            && timeout(ENDING_GRACE, passt.ended()).await.is_err()
        {
            tracing::warn!(instance = %self.id, "passt outlives its guest");
        }
    }

    /// A guest whose passt has ended gets another one, with the same ports. Until then it runs without a network, and says so.
    async fn look_at_network(&mut self) {
        let Some(network) = &mut self.network else { return };
        if network.has_passt() {
            return;
        }
        tracing::warn!(instance = %self.id, "passt is not there: the guest has no network");
        let group = GuestGroup::of_process(self.id, self.process.pid());
        let mended = match installed() {
            Ok(programs) => network.mend(&programs.passt, &group).await,
            Err(lack) => Err(lack.into()),
        };
        if network.is_up() {
            tracing::info!(instance = %self.id, "the guest has its network again");
        }
        if let Err(error) = mended {
            tracing::warn!(instance = %self.id, error = &error as &dyn std::error::Error, "the guest's network cannot be made again");
        }
    }
}

/// Hands the monitor a new file for each disk: it has given up the right to open any.
async fn put_over(socket: &Path, tops: &[(usize, DiskFile)]) -> Result<(), EngineError> {
    for (index, top) in tops {
        let file = std::fs::File::options().read(true).write(true).open(&top.path);
        let file = file.map_err(failed("open", &top.path))?;
        let request = OverlayRequest {
            id: device_name("disk", *index),
        };
        let operation = "put a new file over its guest's disk";
        control::tell_with(socket, operation, Route::Overlays, &request, Some(file.as_fd())).await?;
    }
    Ok(())
}

/// Hands the monitor a new file for its guest's memory. Returns what that takes.
async fn keep(socket: &Path, memory: &Path) -> Result<Option<Mib>, EngineError> {
    let file = std::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(memory)
        .map_err(failed("make", memory))?;
    let request = SnapshotRequest {
        name: "memory".to_owned(),
        incremental: false,
    };
    let operation = "keep its guest's memory";
    control::tell_with(socket, operation, Route::Snapshots, &request, Some(file.as_fd())).await?;
    let size = file.metadata().map_err(failed("measure", memory))?.len();
    Ok(Some(Mib::ceil_from_bytes(size)))
}

async fn connect(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}

#[async_trait]
impl Guest for MicrovmGuest {
    fn pid(&self) -> u32 {
        self.process.pid()
    }

    async fn status(&mut self) -> Option<GuestStatus> {
        if self.process.has_ended() {
            self.network_ends().await;
            return None;
        }
        process::cap_log(&self.file(STDERR_FILE));
        let answer = control::machine(&self.file(API_SOCKET)).await;
        self.out_of_reach = answer.as_ref().is_err_and(EngineError::is_out_of_reach);
        match answer {
            Ok((machine, _)) if machine.identity.id == self.id.to_string() => {
                if !self.events.as_ref().is_some_and(Events::is_open) {
                    self.events = Some(Events::listen(self.file(API_SOCKET)));
                }
                self.look_at_network().await;
                Some(self.understand(&machine.status).await)
            }
            Ok((machine, _)) => {
                tracing::warn!(instance = %self.id, found = machine.identity.id, "another machine answers on a guest's control socket");
                Some(GuestStatus::Silent)
            }
            // A process that is ending closes its sockets first.
            Err(_) if timeout(ENDING_GRACE, self.process.ended()).await.is_ok() => {
                self.network_ends().await;
                None
            }
            Err(error) => {
                tracing::warn!(instance = %self.id, error = &error as &dyn std::error::Error, "a guest does not answer");
                Some(if self.out_of_reach {
                    GuestStatus::OutOfReach
                } else {
                    GuestStatus::Silent
                })
            }
        }
    }

    fn trouble(&self) -> Option<EngineError> {
        let is_cut_off = self.network.as_ref().is_some_and(|network| !network.is_up());
        let cut_off = || is_cut_off.then_some(EngineError::CutOff);
        let out_of_reach = || self.out_of_reach.then_some(EngineError::OutOfReach);
        self.disk.trouble().or_else(out_of_reach).or_else(cut_off)
    }

    fn report(&self) -> GuestReport {
        self.notifications
            .as_ref()
            .map(Notifications::report)
            .unwrap_or_default()
    }

    async fn changed(&mut self) {
        let told = async {
            match &mut self.notifications {
                Some(notifications) => notifications.changed().await,
                None => std::future::pending().await,
            }
        };
        let cut_off = async {
            match &self.network {
                Some(network) => network.ended().await,
                None => std::future::pending().await,
            }
        };
        let rang = async {
            match &self.events {
                Some(events) => events.rang().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.process.ended() => {}
            () = cut_off => {}
            () = told => {}
            () = rang => {}
        }
    }

    fn console_replays(&self) -> bool {
        true
    }

    async fn console(&self) -> Result<UnixStream, EngineError> {
        match timeout(CONSOLE_DEADLINE, connect(&self.file(SERIAL_SOCKET))).await {
            Ok(stream) => stream.map_err(|err| control("connect to the console", err)),
            Err(_) => Err(EngineError::TimedOut {
                engine: EngineKind::Microvm,
                operation: "open the console",
                deadline_ms: u32::try_from(CONSOLE_DEADLINE.as_millis()).unwrap_or(u32::MAX),
            }),
        }
    }

    async fn power_on(&mut self) -> Result<(), EngineError> {
        control::tell(&self.file(API_SOCKET), "set its guest running", Route::Resume).await?;
        // Noted second: a guest that runs and is not noted is seen to run; one that is noted and waits would wait for ever.
        Ok(write_private(&self.file(RESUMED_FILE), b"")?)
    }

    async fn go_on(&mut self) -> Result<(), EngineError> {
        // The monitor refuses what is done already.
        match self.status().await {
            Some(GuestStatus::Running) => Ok(()),
            _ => self.power_on().await,
        }
    }

    async fn change_tops(&mut self, tops: &[(usize, DiskFile)]) -> Result<Consistency, EngineError> {
        let socket = self.file(API_SOCKET);
        // The monitor does one disk after the other: the guest writes to none between them.
        let is_held = tops.len() > 1 && control::machine(&socket).await?.0.status.state == RunState::Running;
        if is_held {
            control::tell(&socket, "hold its guest", Route::Pause).await?;
        }
        let changed = put_over(&socket, tops).await;
        if is_held {
            control::tell(&socket, "set its guest running", Route::Resume).await?;
        }
        changed.map(|()| Consistency::PowerCut)
    }

    async fn keep_memory(
        &mut self,
        tops: &[(usize, DiskFile)],
        memory: &Path,
        stand: bool,
    ) -> Result<(Consistency, Option<Mib>), EngineError> {
        let socket = self.file(API_SOCKET);
        let is_held = control::machine(&socket).await?.0.status.state == RunState::Running;
        if is_held {
            // Whoever finds it held without this sets it running: a large memory may take longer than anybody waits, or than this agent lives.
            remove_if_there(&self.file(RESUMED_FILE))?;
            control::tell(&socket, "hold its guest", Route::Pause).await?;
        }
        let changed = put_over(&socket, tops).await;
        let kept = match changed {
            Ok(()) => keep(&socket, memory).await,
            Err(_) => Ok(None),
        };
        let stands = stand && matches!(kept, Ok(Some(_)));
        if is_held
            && !stands
            && let Err(error) = self.power_on().await
        {
            tracing::warn!(instance = %self.id, %error, "the guest is set running a moment later");
        }
        changed?;
        let kept = kept.or_else(|error| {
            tracing::warn!(instance = %self.id, %error, "a snapshot is without its guest's memory");
            remove_if_there(memory).map(|()| None)
        });
        Ok((Consistency::PowerCut, kept?))
    }

    async fn grow_disk(&mut self, index: usize, size: Mib) -> Result<(), EngineError> {
        let request = DiskRequest {
            id: device_name("disk", index),
            size_mib: size.0,
        };
        let operation = "make its guest's disk larger";
        control::tell_with(&self.file(API_SOCKET), operation, Route::Disks, &request, None).await
    }

    async fn set_port_forwards(&mut self, ports: &[PublishedPort]) -> Result<(), EngineError> {
        let Some(network) = &mut self.network else {
            return Err(control("find its guest's passt", io::ErrorKind::NotFound.into()));
        };
        let group = GuestGroup::of_process(self.id, self.process.pid());
        network.set_ports(&installed()?.passt, ports, &group).await
    }

    async fn press_power(&mut self) -> Result<(), EngineError> {
        control::tell(&self.file(API_SOCKET), "press the power button", Route::Stop).await
    }

    async fn quit(&mut self) -> Result<(), EngineError> {
        control::tell(&self.file(API_SOCKET), "end", Route::Kill).await
    }

    fn kill(&mut self) -> Result<(), EngineError> {
        self.process
            .kill()
            .map_err(|err| control("kill the process", err))
    }

    fn ending(&mut self) -> String {
        let left = ending::read(&self.file(ENDING_FILE));
        ending::in_words(left.as_ref(), self.process.ending())
    }
}
