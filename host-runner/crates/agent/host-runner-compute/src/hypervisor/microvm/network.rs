//! User-mode networking for a microVM: one `passt` process per guest, equivalent to QEMU's user-mode network.
//!
//! The agent accepts the VMM's connection and joins it to passt through the [`loopback_filter`]. passt thus needs no
//! access to the guest's files, and exits when the VMM or the filter does, whatever the cause and even if no agent is
//! running.
//!
//! If passt exits first, it is restarted: the agent listens on the same socket again and the VMM reconnects
//! automatically. `network.json` records passt's PID and port forwards for the next agent. It is written
//! before the VMM starts, so after a crash in mid-launch the next agent can tell that the guest still needs a
//! network.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use api::HypervisorKind;
use serde::{Deserialize, Serialize};
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep};

use super::START_TIMEOUT;
use super::arp_announcement::request_announcement;
use super::control::control_error;
use super::passt::{has_default_route, has_listener, has_seccomp_filter, passt_arguments, startup_error};
use super::vm_config::NETWORK_SOCKET;
use crate::hypervisor::cgroups::GuestCgroup;
use crate::hypervisor::loopback_filter::{self, Backend};
use crate::hypervisor::process::{self, ProcessHandle, SpawnOptions};
use crate::hypervisor::{HypervisorError, guest_user};
use crate::state::port_forwards::PortForwards;
use crate::sys::fs::{FileError, remove_file_if_exists, write_private};
use crate::sys::process_stat::process_start_ticks;

/// passt's log, in the runtime directory.
const LOG_FILE: &str = "passt.log";
/// How long one restart attempt waits for the VMM, which tries to reconnect every two seconds.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Stores the `PasstRecord`.
pub const PASST_RECORD_FILE: &str = "network.json";
/// Minimum time between restarts, so that a crashing passt is not restarted in a tight loop.
const RESTART_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Time allowed for a port's previous listener to release it.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Supervises a guest's passt process for the guest's lifetime.
#[derive(Debug)]
pub struct PasstNetwork {
    dir: PathBuf,
    /// `None` once its exit has been handled.
    passt: Option<ProcessHandle>,
    ports: PortForwards,
    /// Listens for the VMM's reconnection while passt is down.
    listener: Option<UnixListener>,
    last_restart: Option<Instant>,
}

/// Persisted state that lets the next agent adopt a passt process.
#[derive(Debug, Default, Serialize, Deserialize)]
struct PasstRecord {
    /// `None` until passt has been spawned.
    pid: Option<u32>,
    /// Process start time, to detect PID reuse.
    #[serde(rename = "began_ticks")]
    start_ticks: Option<u64>,
    #[serde(flatten)]
    ports: PortForwards,
}

impl PasstRecord {
    /// Builds the record for a newly spawned passt. Without it, the next agent would assume that passt is
    /// down and wait for a reconnection that never comes.
    fn for_process(process: &ProcessHandle, ports: &PortForwards) -> Self {
        Self {
            pid: Some(process.pid()),
            start_ticks: process_start_ticks(process.pid()),
            ports: ports.clone(),
        }
    }

    fn write(&self, dir: &Path) -> Result<(), FileError> {
        // Serializing these types cannot fail.
        let text = serde_json::to_vec(self).unwrap_or_default();
        write_private(&dir.join(PASST_RECORD_FILE), &text)
    }
}

/// Records a guest's port forwards before launch, in case another agent has to start its network.
pub fn record_ports(dir: &Path, ports: &PortForwards) -> Result<(), FileError> {
    let record = PasstRecord {
        ports: ports.clone(),
        ..PasstRecord::default()
    };
    record.write(dir)
}

impl PasstNetwork {
    /// Wraps the passt process of a newly launched guest.
    pub fn new(dir: &Path, passt: ProcessHandle, ports: &PortForwards) -> Self {
        Self {
            dir: dir.to_owned(),
            passt: Some(passt),
            ports: ports.clone(),
            listener: None,
            last_restart: None,
        }
    }

    /// Adopts the network of a guest launched by an earlier agent. Returns `None`, leaving the network
    /// unmanaged, if there is no record or the process is hidden (`hidepid`, proc(5)).
    pub fn adopt(dir: &Path) -> Option<Self> {
        let text = fs::read_to_string(dir.join(PASST_RECORD_FILE)).ok()?;
        let record: PasstRecord = serde_json::from_str(&text).ok()?;
        // Open the pidfd before reading the start time, so that both refer to the same process.
        let found = record.pid.and_then(|pid| ProcessHandle::open(pid).ok());
        let start_ticks = found.as_ref().and_then(|passt| process_start_ticks(passt.pid()));
        let passt = match found {
            Some(passt) if start_ticks.is_none() && !passt.has_exited() => return None,
            found => found.filter(|_| start_ticks.is_some() && start_ticks == record.start_ticks),
        };
        Some(Self {
            dir: dir.to_owned(),
            passt,
            ports: record.ports,
            listener: None,
            last_restart: None,
        })
    }

    /// Returns whether passt was running at the last check.
    pub fn is_up(&self) -> bool {
        self.passt.is_some()
    }

    /// Returns whether passt is running right now.
    pub fn is_passt_running(&self) -> bool {
        self.passt.as_ref().is_some_and(|passt| !passt.has_exited())
    }

    /// Waits for passt to exit. Never completes if the exit has already been handled. Cancel-safe.
    pub async fn exited(&self) {
        match &self.passt {
            Some(passt) => passt.exited().await,
            None => std::future::pending().await,
        }
    }

    /// Changes the port forwards. passt reads them only at startup, so it is restarted: the guest keeps
    /// running but loses its connections.
    pub async fn set_ports(
        &mut self,
        passt: &Path,
        ports: &PortForwards,
        cgroup: &GuestCgroup,
    ) -> Result<(), HypervisorError> {
        if self.ports != *ports {
            if let Some(old) = self.passt.as_ref().filter(|passt| !passt.has_exited()) {
                let failed = |err| control_error("stop passt", err);
                old.kill().map_err(failed)?;
                let exited = tokio::time::timeout(PORT_RELEASE_TIMEOUT, old.exited()).await;
                exited.map_err(|elapsed| failed(elapsed.into()))?;
            }
            self.ports.clone_from(ports);
            self.last_restart = None;
        }
        self.restart_if_exited(passt, cgroup).await?;
        if self.is_up() {
            Ok(())
        } else {
            Err(HypervisorError::NetworkDown)
        }
    }

    /// Restarts passt if it has exited. Waits briefly for the VMM to reconnect; if it does not, the next call
    /// continues waiting.
    pub async fn restart_if_exited(
        &mut self,
        passt: &Path,
        cgroup: &GuestCgroup,
    ) -> Result<(), HypervisorError> {
        if self.is_passt_running() {
            return Ok(());
        }
        self.passt = None;
        if self
            .last_restart
            .is_some_and(|last_restart| last_restart.elapsed() < RESTART_INTERVAL_MIN)
        {
            return Ok(());
        }
        let listener = match self.listener.take() {
            Some(listener) => listener,
            None => listen(&self.dir)?,
        };
        let Ok(connected) = tokio::time::timeout(RECONNECT_TIMEOUT, listener.accept()).await else {
            self.listener = Some(listener);
            return Ok(());
        };
        let failed = |err| control_error("connect the VMM to passt", err);
        let (mut connection, _) = connected.map_err(failed)?;
        request_announcement(&mut connection).await.map_err(failed)?;
        let connection = connection.into_std().map_err(failed)?;
        self.last_restart = Some(Instant::now());
        self.passt = Some(start_passt(passt, &self.dir, connection, &self.ports, cgroup).await?);
        Ok(())
    }
}

/// Lets the guest user traverse the otherwise private runtime directory, so that the VMM can reach its
/// sockets after dropping privileges.
pub fn grant_vmm_access(dir: &Path) -> Result<(), HypervisorError> {
    let Some(user) = guest_user() else {
        return Ok(());
    };
    let granted = std::os::unix::fs::chown(dir, None, Some(user.gid))
        .and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o710)));
    granted.map_err(|err| control_error("grant the VMM access to its runtime directory", err))
}

/// Listens for the VMM's network connection, replacing any stale socket.
///
/// The guest user owns the socket because the VMM may have dropped privileges by the time it reconnects.
pub fn listen(dir: &Path) -> Result<UnixListener, HypervisorError> {
    let socket = dir.join(NETWORK_SOCKET);
    remove_file_if_exists(&socket)?;
    let failed = |err| control_error("listen for the VMM's network connection", err);
    let listener = UnixListener::bind(&socket).map_err(failed)?;
    if let Some(user) = guest_user() {
        std::os::unix::fs::chown(&socket, Some(user.uid), Some(user.gid)).map_err(failed)?;
    }
    grant_vmm_access(dir)?;
    Ok(listener)
}

/// Starts passt and its filter on the connection, and waits until it listens on all forwarded ports.
///
/// # Errors
/// [`HypervisorError::PortTaken`] if another process listens on one of the ports, or passt's own startup
/// error.
pub async fn start_passt(
    passt: &Path,
    dir: &Path,
    connection: UnixStream,
    ports: &PortForwards,
    cgroup: &GuestCgroup,
) -> Result<ProcessHandle, HypervisorError> {
    wait_for_free_ports(ports).await?;
    let log = dir.join(LOG_FILE);
    let connection = OwnedFd::from(loopback_filter::start(connection, Backend::Passt, dir, cgroup)?);
    let options = SpawnOptions {
        hypervisor: HypervisorKind::Microvm,
        path: passt,
        arguments: &passt_arguments(connection.as_raw_fd(), ports, has_default_route()),
        working_dir: dir,
        stderr: &log,
        cgroup,
        forbids_huge_pages: false,
    };
    let mut process = process::spawn_detached(&options, Stdio::null(), vec![connection])?;
    // Record it immediately: passt keeps running if the agent crashes during its startup.
    if let Err(error) = PasstRecord::for_process(&process, ports).write(dir) {
        tracing::warn!(%error, "cannot record passt process");
    }
    let started = Instant::now();
    // Check for an exit first: if passt has exited, a listener on its ports belongs to another process.
    while process.has_exited()
        || !has_seccomp_filter(process.pid()).unwrap_or(true)
        || !ports.forwards().all(has_listener)
    {
        if process.has_exited() {
            return Err(startup_error(
                process::tail(&log),
                process.exit_description(),
                ports,
            ));
        }
        if started.elapsed() > START_TIMEOUT {
            let _exits_on_disconnect = process.kill();
            return Err(HypervisorError::TimedOut {
                hypervisor: HypervisorKind::Microvm,
                operation: "start passt",
                timeout_ms: u32::try_from(START_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
            });
        }
        sleep(START_POLL_INTERVAL).await;
    }
    Ok(process)
}

/// Waits until the ports have no listener; the previous passt may still be exiting. A remaining listener
/// would be mistaken for the new passt.
async fn wait_for_free_ports(ports: &PortForwards) -> Result<(), HypervisorError> {
    let started = Instant::now();
    while let Some((_, taken)) = ports.forwards().find(|forward| has_listener(*forward)) {
        if started.elapsed() > PORT_RELEASE_TIMEOUT {
            return Err(HypervisorError::PortTaken { port: taken.host });
        }
        sleep(START_POLL_INTERVAL).await;
    }
    Ok(())
}

/// Accepts the VMM's connection.
pub async fn accept(listener: UnixListener) -> io::Result<UnixStream> {
    let (stream, _) = listener.accept().await?;
    stream.into_std()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::super::arp_announcement::arp_reply_for_test;
    use super::*;
    use crate::hypervisor::{PortReservations, allocate_ports, candidate_ports};

    /// Builds a length-prefixed Ethernet frame with a DHCPDISCOVER message.
    fn dhcp_discover() -> Vec<u8> {
        let mac = [0x52, 0x54, 0, 1, 2, 3];
        let mut bootp = vec![0; 300];
        bootp[..8].copy_from_slice(&[1, 1, 6, 0, 0, 0, 0x12, 0x34]);
        bootp[28..34].copy_from_slice(&mac);
        bootp[236..244].copy_from_slice(&[0x63, 0x82, 0x53, 0x63, 53, 1, 1, 255]);
        let mut ip = vec![
            0x45, 0, 1, 72, 0, 1, 0, 0, 64, 17, 0, 0, 0, 0, 0, 0, 255, 255, 255, 255,
        ];
        let sum: u32 = ip
            .chunks(2)
            .map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1]))
            .sum();
        let check = !u16::try_from((sum & 0xffff) + (sum >> 16)).unwrap();
        ip[10..12].copy_from_slice(&check.to_be_bytes());
        let udp = [0, 68, 0, 67, 1, 52, 0, 0];
        let frame = [&[255; 6][..], &mac, &[8, 0], &ip, &udp, &bootp].concat();
        [&u32::try_from(frame.len()).unwrap().to_be_bytes()[..], &frame].concat()
    }

    /// Reads the next IPv4 frame, skipping any ARP announcements from passt.
    fn next_packet(guest: &mut UnixStream) -> Vec<u8> {
        loop {
            let mut length = [0; 4];
            guest.read_exact(&mut length).unwrap();
            let mut frame = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
            guest.read_exact(&mut frame).unwrap();
            if frame[12..14] == [8, 0] {
                return frame;
            }
        }
    }

    #[tokio::test]
    async fn passt_serves_dhcp_and_forwards_until_disconnected() {
        let dir = tempfile::tempdir().unwrap();
        let requests = [api::PortForwardSpec {
            guest: 80,
            host: None,
            open: false,
            public: false,
        }];
        let ports = allocate_ports(&requests, &[], &PortReservations::default(), candidate_ports()).unwrap();
        let ports = PortForwards::only_tcp(&ports);
        let (mut guest, connection) = UnixStream::pair().unwrap();
        let process = start_passt(
            Path::new(super::super::PASST),
            dir.path(),
            connection,
            &ports,
            &GuestCgroup::default(),
        )
        .await
        .unwrap();
        assert!(ports.forwards().any(has_listener));
        let (_other_guest, connection) = UnixStream::pair().unwrap();
        let cgroup = GuestCgroup::default();
        let second = start_passt(
            Path::new(super::super::PASST),
            dir.path(),
            connection,
            &ports,
            &cgroup,
        );
        let error = second.await.unwrap_err();
        assert!(matches!(error, HypervisorError::PortTaken { port } if port == ports.tcp[0].host));
        guest.write_all(&dhcp_discover()).unwrap();
        guest.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let offer = next_packet(&mut guest);
        // Offset of `yiaddr`, after the Ethernet, IP and UDP headers.
        assert_eq!(offer[58..62], [10, 0, 2, 15], "offered address");
        drop(guest);
        tokio::time::timeout(Duration::from_secs(10), process.exited())
            .await
            .unwrap();
        assert!(!ports.forwards().any(has_listener));
    }
    #[tokio::test]
    async fn passt_exit_is_detected_without_port_forwards() {
        let dir = tempfile::tempdir().unwrap();
        let (_guest, connection) = UnixStream::pair().unwrap();
        let cgroup = GuestCgroup::default();
        let no_ports = PortForwards::default();
        let starting = start_passt(
            Path::new("/bin/false"),
            dir.path(),
            connection,
            &no_ports,
            &cgroup,
        );
        let error = starting.await.unwrap_err();
        assert!(matches!(error, HypervisorError::PasstExited { .. }), "{error}");
    }

    /// Simulates an agent crash in mid-launch, when the VMM may be running but passt is not.
    #[tokio::test]
    async fn next_agent_starts_recorded_but_missing_network() {
        let dir = tempfile::tempdir().unwrap();
        let requests = [api::PortForwardSpec {
            guest: 80,
            host: None,
            open: false,
            public: false,
        }];
        let ports = allocate_ports(&requests, &[], &PortReservations::default(), candidate_ports()).unwrap();
        let ports = PortForwards::only_tcp(&ports);
        assert!(PasstNetwork::adopt(dir.path()).is_none());
        record_ports(dir.path(), &ports).unwrap();
        let mut next = PasstNetwork::adopt(dir.path()).unwrap();
        assert!(!next.is_up());
        next.listener = Some(listen(dir.path()).unwrap());
        let socket = dir.path().join(NETWORK_SOCKET);
        let passt = Path::new(super::super::PASST);
        let cgroup = GuestCgroup::default();
        let (restarted, _vmm) =
            tokio::join!(next.restart_if_exited(passt, &cgroup), reconnect_as_vmm(&socket));
        restarted.unwrap();
        assert!(next.is_up() && ports.forwards().any(has_listener));

        // If passt exits again immediately, the next restart is delayed.
        next.passt.as_ref().unwrap().kill().unwrap();
        next.exited().await;
        next.restart_if_exited(passt, &cgroup).await.unwrap();
        assert!(
            !next.is_up() && next.listener.is_none(),
            "should not listen for the VMM yet"
        );
    }

    #[tokio::test]
    async fn changing_ports_restarts_passt() {
        let dir = tempfile::tempdir().unwrap();
        let (passt, cgroup) = (Path::new(super::super::PASST), GuestCgroup::default());
        let requests = [80, 22].map(|guest| api::PortForwardSpec {
            guest,
            host: None,
            open: false,
            public: false,
        });
        let ports = allocate_ports(&requests, &[], &PortReservations::default(), candidate_ports()).unwrap();
        let ports = PortForwards::only_tcp(&ports);
        // The second forward is for UDP.
        let before = &PortForwards::only_tcp(&ports.tcp[..1]);
        let after = &PortForwards {
            tcp: Vec::new(),
            udp: ports.tcp[1..].to_vec(),
        };
        let (_vmm, connection) = UnixStream::pair().unwrap();
        let first = start_passt(passt, dir.path(), connection, before, &cgroup)
            .await
            .unwrap();
        let pid = first.pid();
        let mut network = PasstNetwork::new(dir.path(), first, before);
        network.set_ports(passt, before, &cgroup).await.unwrap();
        assert_eq!(network.passt.as_ref().unwrap().pid(), pid);

        let socket = dir.path().join(NETWORK_SOCKET);
        let (changed, _vmm) = tokio::join!(
            network.set_ports(passt, after, &cgroup),
            reconnect_as_vmm(&socket)
        );
        changed.unwrap();
        assert!(after.forwards().all(has_listener) && !before.forwards().any(has_listener));
        assert_eq!(PasstNetwork::adopt(dir.path()).unwrap().ports, *after);
    }

    /// Simulates a VMM that retries connecting after passt exits, and sends the guest's ARP reply.
    async fn reconnect_as_vmm(socket: &Path) -> tokio::net::UnixStream {
        use tokio::io::AsyncWriteExt as _;
        loop {
            match tokio::net::UnixStream::connect(socket).await {
                Ok(mut stream) => {
                    stream.write_all(&arp_reply_for_test()).await.unwrap();
                    return stream;
                }
                Err(_) => sleep(START_POLL_INTERVAL).await,
            }
        }
    }

    #[tokio::test]
    async fn exited_passt_is_restarted_by_any_agent() {
        let dir = tempfile::tempdir().unwrap();
        let (passt, cgroup) = (Path::new(super::super::PASST), GuestCgroup::default());
        let requests = [api::PortForwardSpec {
            guest: 80,
            host: None,
            open: false,
            public: false,
        }];
        let ports = allocate_ports(&requests, &[], &PortReservations::default(), candidate_ports()).unwrap();
        let ports = PortForwards::only_tcp(&ports);
        let (_vmm, connection) = UnixStream::pair().unwrap();
        let first = start_passt(passt, dir.path(), connection, &ports, &cgroup)
            .await
            .unwrap();
        let network = PasstNetwork::new(dir.path(), first, &ports);
        network.passt.as_ref().unwrap().kill().unwrap();
        network.exited().await;
        for _agent in 0..2 {
            let mut next = PasstNetwork::adopt(dir.path()).unwrap();
            next.listener = Some(listen(dir.path()).unwrap());
            let socket = dir.path().join(NETWORK_SOCKET);
            let (restarted, vmm) =
                tokio::join!(next.restart_if_exited(passt, &cgroup), reconnect_as_vmm(&socket));
            restarted.unwrap();
            assert!(next.is_up() && ports.forwards().any(has_listener));
            let adopted = PasstNetwork::adopt(dir.path()).unwrap();
            assert!(adopted.is_up(), "next agent should adopt the new passt");
            drop(vmm);
            tokio::time::timeout(START_TIMEOUT, adopted.exited())
                .await
                .unwrap();
        }
    }
}
