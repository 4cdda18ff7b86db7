//! Inspects the host once and collects all inputs of the `doctor` checks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use api::{ImageState, Mib};

use super::error::read_text;
use super::kernel_features::KernelGaps;
use super::proc::CpuInfo;
use super::sampler::fs_usage;
use super::systemd;
use super::volume_group::ExtensibleVolume;
use crate::hypervisor::cgroups::{CgroupManager, DiskSharing, detect_disk_sharing};
use crate::hypervisor::{HYPERVISORS, HypervisorDescriptor, HypervisorDiagnosis, guest_user};
use crate::images::{ImageStore, tiny};
use crate::network::NetworkStatus;
use crate::sys::users;

/// Agent settings that affect the host's facts.
#[derive(Debug, Clone)]
pub struct HostProbeSettings {
    /// The agent's state directory, which holds the `host-id` file.
    pub state_dir: PathBuf,
    /// Parent of the guests' runtime directories and the agent's socket.
    pub runtime_dir: PathBuf,
    /// Cap on allocatable memory (`--offer-memory`). With `None`, everything but the host's reserve is
    /// allocatable.
    pub memory_cap: Option<Mib>,
    /// Whether pool networking is requested.
    pub wants_pool_network: bool,
}

/// Result of opening `/dev/kvm`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KvmDevice {
    Usable,
    Absent,
    Denied,
    Failed(String),
}

/// Writability and free space of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DirStatus {
    pub(super) path: PathBuf,
    /// Why the directory is not writable.
    pub(super) write_error: Option<String>,
    /// Free space on its file system; `None` if it cannot be measured.
    pub(super) available: Option<Mib>,
}

/// State of the Tiny Linux image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TinyImageStatus {
    Ready,
    /// The image does not exist yet, but this host can build it.
    BuiltOnDemand,
    Absent,
    Corrupt(String),
}

/// Whether the desktop app can reach the agent's socket over SSH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SshAccess {
    NoServer,
    /// An SSH server is installed but not listening.
    NotListening,
    /// The server allows Unix socket forwarding, or its configuration is not readable.
    Available,
    /// The server's configuration forbids Unix socket forwarding.
    SocketForwardingDisabled,
}

/// Results of one inspection of the host.
#[derive(Debug, Clone)]
pub(super) struct HostInspection {
    pub(super) cpu: CpuInfo,
    pub(super) arch: &'static str,
    pub(super) kvm: KvmDevice,
    /// Whether each hypervisor can run guests on this host.
    pub(super) hypervisors: Vec<(&'static HypervisorDescriptor, HypervisorDiagnosis)>,
    pub(super) state_dir: DirStatus,
    /// The logical volume of the state directory, if its group has much unused space.
    pub(super) state_volume: Option<ExtensibleVolume>,
    pub(super) runtime_dir: DirStatus,
    pub(super) tiny_image: TinyImageStatus,
    /// The networking mode available to instances.
    pub(super) network: NetworkStatus,
    pub(super) ssh: SshAccess,
    pub(super) privileged: bool,
    pub(super) has_admin_group: bool,
    /// The cgroup controllers available for limiting guests.
    pub(super) limits: CgroupManager,
    pub(super) kernel_gaps: KernelGaps,
    /// How disk I/O is divided between guests.
    pub(super) disk_shares: DiskSharing,
    /// Whether the unprivileged user for hypervisors exists.
    pub(super) has_guest_user: bool,
    /// Descriptions of the agents running on this host, including this process if it is one.
    pub(super) agents: Vec<String>,
    /// Whether guests survive this user's last logout; `None` if logouts do not affect them.
    pub(super) lingers: Option<bool>,
}

impl HostInspection {
    pub(super) async fn collect(settings: &HostProbeSettings, images: &ImageStore) -> Self {
        let (tiny, lingers, network) = tokio::join!(
            tiny_image_status(images),
            systemd::is_lingering(),
            NetworkStatus::probe(settings.wants_pool_network)
        );
        let mut inspection = Self {
            cpu: cpu_info(),
            arch: std::env::consts::ARCH,
            kvm: probe_kvm_device(),
            hypervisors: Vec::new(),
            state_dir: probe_dir(&settings.state_dir),
            state_volume: settings
                .state_dir
                .ancestors()
                .find(|dir| dir.exists())
                .and_then(ExtensibleVolume::holding),
            runtime_dir: probe_dir(&settings.runtime_dir),
            tiny_image: tiny,
            network,
            ssh: probe_ssh(),
            limits: CgroupManager::detect(),
            kernel_gaps: KernelGaps::read(Path::new("/proc")),
            disk_shares: detect_disk_sharing(),
            privileged: rustix::process::geteuid().is_root(),
            has_guest_user: guest_user().is_some(),
            agents: find_agents(Path::new("/proc")),
            lingers,
            has_admin_group: users::group_id("millpond").is_some(),
        };
        let hardware = inspection.hardware_virtualization();
        for hypervisor in HYPERVISORS {
            inspection
                .hypervisors
                .push((hypervisor, (hypervisor.diagnose)(hardware.clone()).await));
        }
        inspection
    }
}

/// Describes the first CPU, or returns defaults if `/proc/cpuinfo` cannot be read.
pub(super) fn cpu_info() -> CpuInfo {
    read_text(Path::new("/proc/cpuinfo"))
        .map(|text| CpuInfo::parse(&text))
        .unwrap_or_default()
}

pub(super) fn probe_kvm_device() -> KvmDevice {
    match File::options().read(true).write(true).open("/dev/kvm") {
        Ok(_) => KvmDevice::Usable,
        Err(err) => match err.kind() {
            io::ErrorKind::NotFound => KvmDevice::Absent,
            io::ErrorKind::PermissionDenied => KvmDevice::Denied,
            _ => KvmDevice::Failed(err.to_string()),
        },
    }
}

async fn tiny_image_status(images: &ImageStore) -> TinyImageStatus {
    match images.list().await {
        Ok(images) => match images.into_iter().find(|image| image.name == tiny::NAME) {
            None if tiny::can_build() => TinyImageStatus::BuiltOnDemand,
            None => TinyImageStatus::Absent,
            Some(image) if image.state == ImageState::Ready => TinyImageStatus::Ready,
            Some(image) => TinyImageStatus::Corrupt(image.problem.unwrap_or_default()),
        },
        Err(err) => TinyImageStatus::Corrupt(err.to_string()),
    }
}

/// Tests whether `path`, or its nearest existing ancestor, is writable. Leaves no files behind.
fn probe_dir(path: &Path) -> DirStatus {
    let nearest = path
        .ancestors()
        .find(|ancestor| ancestor.exists())
        .unwrap_or(path);
    let write_error = match fs::metadata(nearest) {
        Ok(metadata) if !metadata.is_dir() => Some(format!("{} is not a directory", nearest.display())),
        Ok(_) => tempfile::tempfile_in(nearest).err().map(|err| err.to_string()),
        Err(err) => Some(err.to_string()),
    };
    DirStatus {
        path: path.to_owned(),
        write_error,
        available: fs_usage(nearest).ok().map(|disk| disk.available),
    }
}

fn probe_ssh() -> SshAccess {
    let programs = ["/usr/sbin/sshd", "/usr/local/sbin/sshd", "/usr/bin/sshd"];
    if !programs.iter().any(|path| Path::new(path).exists()) {
        return SshAccess::NoServer;
    }
    // Only root can query sshd for its effective configuration, so parse the files. The first occurrence of a
    // keyword wins, and distributions include the drop-in directory at the top of the main file.
    let mut files: Vec<PathBuf> = fs::read_dir("/etc/ssh/sshd_config.d")
        .map(|entries| entries.filter_map(|entry| Some(entry.ok()?.path())).collect())
        .unwrap_or_default();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
    files.sort();
    files.push(PathBuf::from("/etc/ssh/sshd_config"));
    let text: Vec<String> = files.iter().filter_map(|path| read_text(path).ok()).collect();
    let text = text.join("\n");
    let sockets =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    if !sshd_ports(&text)
        .iter()
        .any(|port| is_listening(&sockets.concat(), *port))
    {
        SshAccess::NotListening
    } else if forbids_socket_forwarding(&text) {
        SshAccess::SocketForwardingDisabled
    } else {
        SshAccess::Available
    }
}

/// Returns the ports that an sshd configuration listens on.
fn sshd_ports(config: &str) -> Vec<u16> {
    let port = |line: &str| {
        let line = line.trim().replace('=', " ").to_ascii_lowercase();
        line.strip_prefix("port")?.trim().parse().ok()
    };
    let ports: Vec<u16> = config.lines().filter_map(port).collect();
    if ports.is_empty() { vec![22] } else { ports }
}

/// Returns whether a socket listens on `port`. Source: proc(5), `/proc/net/tcp`: field 2 is the address and
/// port in hexadecimal, field 4 is the state, and 0A is `TCP_LISTEN`.
fn is_listening(sockets: &str, port: u16) -> bool {
    let suffix = format!(":{port:04X}");
    sockets.lines().any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        fields.get(1).is_some_and(|address| address.ends_with(&suffix)) && fields.get(3) == Some(&"0A")
    })
}

/// Lists the running agents by user and PID.
fn find_agents(proc_dir: &Path) -> Vec<String> {
    let agent = |entry: fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        let mut args = line.split(|byte| *byte == 0);
        let program = Path::new(std::str::from_utf8(args.next()?).ok()?)
            .file_name()?
            .to_owned();
        let is_agent = program == "host-runner" && args.any(|arg| arg == b"serve");
        let uid = entry.metadata().ok()?.uid();
        let user = users::user_name(uid).unwrap_or_else(|| uid.to_string());
        is_agent.then(|| format!("{user}'s (process {pid})"))
    };
    let entries = fs::read_dir(proc_dir).into_iter().flatten().flatten();
    entries.filter_map(agent).collect()
}

/// Returns whether the global section of an sshd configuration forbids Unix socket forwarding.
fn forbids_socket_forwarding(config: &str) -> bool {
    let first_value = |keyword: &str| {
        config
            .lines()
            .map(|line| line.trim().replace('=', " ").to_ascii_lowercase())
            // Settings after a `Match` line apply only to some users or addresses.
            .take_while(|line| !line.starts_with("match "))
            .find_map(|line| {
                let (name, value) = line.split_once(char::is_whitespace)?;
                (name == keyword).then(|| value.trim().trim_matches('"').to_owned())
            })
    };
    first_value("disableforwarding").is_some_and(|value| value == "yes")
        || first_value("allowstreamlocalforwarding").is_some_and(|value| value == "no" || value == "remote")
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn first_sshd_setting_wins() {
        assert!(!forbids_socket_forwarding(""));
        assert!(forbids_socket_forwarding("AllowStreamLocalForwarding no"));
        assert!(forbids_socket_forwarding("  allowstreamlocalforwarding=remote\n"));
        assert!(forbids_socket_forwarding("DisableForwarding yes"));
        assert!(!forbids_socket_forwarding("#AllowStreamLocalForwarding no"));
        assert!(!forbids_socket_forwarding(
            "AllowStreamLocalForwarding yes\nAllowStreamLocalForwarding no"
        ));
        assert!(!forbids_socket_forwarding(
            "Match User bob\nAllowStreamLocalForwarding no"
        ));
    }

    #[test]
    fn sshd_ports_and_listeners_are_detected() {
        let sockets = "  sl  local_address rem_address   st\n   0: 00000000:0016 00000000:0000 0A 00000000:00000000\n   \
                       1: 0100007F:08AE 0100007F:9C40 01 00000000:00000000\n";
        assert!(is_listening(sockets, 22));
        assert!(
            !is_listening(sockets, 2222),
            "an established connection is not a listener"
        );
        assert_eq!(
            sshd_ports("#Port 22\nPort 2222\nport=22\nPermitRootLogin no"),
            [2222, 22]
        );
        assert_eq!(sshd_ports(""), [22]);
    }

    #[test]
    fn only_serve_processes_count_as_agents() {
        let root = TempDir::new().unwrap();
        for (pid, line) in [
            ("12", "/usr/bin/host-runner\0serve\0--log-format\0json\0"),
            ("13", "host-runner\0doctor\0"),
            ("14", "/usr/bin/less\0serve\0"),
            ("self", "/usr/bin/host-runner\0serve\0"),
        ] {
            fs::create_dir(root.path().join(pid)).unwrap();
            fs::write(root.path().join(pid).join("cmdline"), line).unwrap();
        }
        let agents = find_agents(root.path());
        assert_eq!(agents.len(), 1, "{agents:?}");
        assert!(agents[0].ends_with("(process 12)"), "{agents:?}");
    }

    #[test]
    fn probing_a_directory_leaves_no_files() {
        let root = TempDir::new().unwrap();
        let status = probe_dir(&root.path().join("a/b"));
        assert_eq!(status.write_error, None);
        assert!(status.available.is_some());
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }

    #[test]
    fn file_in_place_of_directory_is_reported() {
        let root = TempDir::new().unwrap();
        let file = root.path().join("state");
        fs::write(&file, "x").unwrap();
        assert!(
            probe_dir(&file)
                .write_error
                .unwrap()
                .contains("is not a directory")
        );
    }
}
