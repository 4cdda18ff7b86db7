//! Collects the [`HostInfo`]: identity, hardware, allocatable memory and usable hypervisors.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use api::{
    API_VERSION, Capability, CapabilityState, ClusterConfig, HostInfo, HypervisorKind, HypervisorRequest,
    Mib, NetworkMode, PoolMembership,
};
use uuid::Uuid;

use super::HostError;
use super::addresses::local_addresses;
use super::checks::check_capabilities;
use super::cluster_config;
use super::error::read_text;
use super::hardware_support::with_current_passthrough;
use super::inspection::{HostInspection, HostProbeSettings};
use super::proc::{parse_os_name, sanitize};
use super::sampler::read_memory_info;
use crate::hypervisor::{HYPERVISORS, HypervisorDescriptor, MemoryOverheads};
use crate::images::ImageStore;
use crate::network::NetworkStatus;
use crate::sys::architecture::host_architecture;
use crate::sys::arm_cores::GuestCores;
use crate::sys::fs::{FileError, file_error};
use crate::sys::magic_wake::wake_on_lan_macs;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// Minimum amount of memory reserved for the host itself.
const MIN_HOST_RESERVE: Mib = Mib(512);

/// Marker file in the state directory; while it exists, the host accepts no new instances.
const DRAINING_MARKER: &str = "draining";
/// Exists while a drain also moves the replicas that the host stores.
const MOVES_REPLICAS_MARKER: &str = "draining-replicas";
/// The same for a witness. The install script creates it too.
const WITNESS_MARKER: &str = "witness";

/// Reads this host's facts and owns the state files behind them.
#[derive(Debug)]
pub struct HostProbe {
    settings: HostProbeSettings,
    cluster_config: cluster_config::ClusterConfigFile,
}

impl HostProbe {
    /// Creates a probe without reading anything.
    pub fn new(settings: HostProbeSettings) -> Self {
        let cluster_config = cluster_config::ClusterConfigFile::new(&settings.state_dir);
        Self {
            settings,
            cluster_config,
        }
    }

    pub(super) fn state_dir(&self) -> &Path {
        &self.settings.state_dir
    }

    /// Collects all facts. The first call on a new host generates and persists the host id.
    ///
    /// # Errors
    /// Fails if the host id, the memory size or the kernel release cannot be read.
    pub async fn facts(&self, images: &ImageStore) -> Result<HostInfo, HostError> {
        let id = load_or_create_host_id(&self.settings.state_dir)?;
        let inspection = HostInspection::collect(&self.settings, images).await;
        let (capabilities, witness) = (self.check(&inspection), self.is_witness());
        let cores = GuestCores::detect();
        let hypervisors = working_hypervisors(&capabilities);
        let memory_total = Mib::floor_from_bytes(read_memory_info()?.total_kib.saturating_mul(1_024));
        // In a container, the cgroup limit is the effective total.
        let memory_total =
            (inspection.limits.memory_ceiling()).map_or(memory_total, |limit| limit.min(memory_total));
        let memory_limit_mib = self.memory_limit();
        let memory_offered_mib =
            allocatable_memory(memory_total, witness.then_some(Mib::ZERO).or(memory_limit_mib));
        let hardware_virtualization = inspection.hardware_virtualization();
        // A witness's CPU must not limit the model that the other hosts give their guests.
        let hardware = if witness {
            api::HardwareSupport::default()
        } else {
            super::hardware_support::inspect(hardware_virtualization.available).await
        };
        let wakes_on = wake_on_lan_macs().await;
        let facts = HostInfo {
            id,
            hostname: hostname()?,
            os: operating_system(),
            kernel: read_kernel_value("/proc/sys/kernel/osrelease")?,
            arch: host_architecture().name().to_owned(),
            cpu_model: cores
                .as_ref()
                .map_or(&inspection.cpu.model, |cores| &cores.model)
                .clone(),
            threads: cores
                .and_then(|cores| u32::try_from(cores.cpus.len()).ok())
                .unwrap_or_else(thread_count),
            witness,
            memory_total_mib: memory_total,
            memory_offered_mib,
            memory_limit_mib,
            instance_overhead_mib: if memory_offered_mib == usable_memory(memory_total) {
                MemoryOverheads::new(&hypervisors, hardware_virtualization.available)
                    .for_request(HypervisorRequest::Auto)
            } else {
                Mib::ZERO
            },
            hardware_virtualization,
            engines: hypervisors,
            network: match inspection.network {
                NetworkStatus::Pool => NetworkMode::Pool,
                NetworkStatus::User | NetworkStatus::Blocked { .. } => NetworkMode::User,
            },
            blocking_firewall: inspection.network.blocking_firewall(),
            privileged: inspection.privileged,
            portable: is_portable(&chassis_type()),
            draining: Some(self.is_draining()),
            pool: self.pool_membership(id, &hostname()?),
            links: None,
            failover: None,
            door: None,
            pool_address: None,
            services: Vec::new(),
            health: None,
            addresses: local_addresses().into_iter().map(|local| local.address).collect(),
            wakes_on,
            hardware: Some(Box::new(hardware)),
            supports_firewall: true,
            api_revision: Some(api::ApiRevision::CURRENT),
            supports_containers: crate::images::tiny::supports_containers(),
            overcommit: Some(self.overcommit_file().load_or_log().unwrap_or_default()),
            capabilities,
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            api_version: API_VERSION.to_owned(),
        };
        Ok(with_current_passthrough(facts, &self.settings.state_dir))
    }

    /// Returns `previous` with the cheap, changeable facts refreshed: host name, addresses, pool membership,
    /// the draining flag, devices and shared folders.
    pub fn refresh(&self, previous: &HostInfo) -> Result<HostInfo, HostError> {
        let facts = HostInfo {
            hostname: hostname()?,
            draining: Some(self.is_draining()),
            pool: self.pool_membership(previous.id, &previous.hostname),
            addresses: local_addresses().into_iter().map(|local| local.address).collect(),
            ..previous.clone()
        };
        Ok(with_current_passthrough(facts, &self.settings.state_dir))
    }

    /// Sets whether the host refuses new instances. The flag persists across agent restarts.
    pub fn set_draining(&self, draining: bool) -> Result<(), HostError> {
        if !draining {
            self.set_moves_replicas(false)?;
        }
        self.set_marker(DRAINING_MARKER, draining)
    }

    pub(super) fn set_moves_replicas(&self, moves_replicas: bool) -> Result<(), HostError> {
        self.set_marker(MOVES_REPLICAS_MARKER, moves_replicas)
    }

    pub(super) fn moves_replicas(&self) -> bool {
        self.is_draining() && self.settings.state_dir.join(MOVES_REPLICAS_MARKER).exists()
    }

    pub(super) fn set_witness(&self, is_witness: bool) -> Result<(), HostError> {
        self.set_marker(WITNESS_MARKER, is_witness)
    }

    fn set_marker(&self, name: &str, exists: bool) -> Result<(), HostError> {
        let path = self.settings.state_dir.join(name);
        let written = if exists {
            File::create(&path).and_then(|file| file.sync_all())
        } else {
            match fs::remove_file(&path) {
                Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            }
        };
        let synced = written.and_then(|()| File::open(&self.settings.state_dir)?.sync_all());
        Ok(synced.map_err(file_error("write", &path))?)
    }

    /// Returns the cluster configuration, creating a single-host one if there is none.
    pub fn cluster_config(&self, facts: &HostInfo) -> Result<ClusterConfig, HostError> {
        self.cluster_config.load(facts.id, &facts.hostname)
    }

    /// Persists the cluster configuration.
    pub fn save_cluster_config(&self, config: &ClusterConfig) -> Result<(), HostError> {
        self.cluster_config.save(config)
    }

    fn pool_membership(&self, id: Uuid, hostname: &str) -> Option<PoolMembership> {
        match self.cluster_config.load(id, hostname) {
            Ok(config) => cluster_config::membership(&config, id),
            Err(error) => {
                tracing::debug!(%error, "cannot load the cluster configuration");
                None
            }
        }
    }

    pub(super) fn overcommit_file(&self) -> StateFile<api::Overcommit> {
        StateFile::declare(
            self.settings.state_dir.join("overcommit.json"),
            1,
            OnCorruption::SetAside,
            BackupClass::Saved(api::PoolBackupPart::Overcommit),
        )
    }

    pub(super) fn memory_limit_file(&self) -> StateFile<api::SetMemoryLimit> {
        StateFile::declare(
            self.settings.state_dir.join("memory-limit.json"),
            1,
            OnCorruption::SetAside,
            BackupClass::HostSpecific,
        )
    }

    /// The host's setting replaces the agent's option, which an earlier installation may have fixed in a unit file.
    fn memory_limit(&self) -> Option<Mib> {
        let setting = self.memory_limit_file().load_or_log();
        setting.map_or(self.settings.memory_cap, |setting| setting.limit_mib)
    }

    fn is_draining(&self) -> bool {
        self.settings.state_dir.join(DRAINING_MARKER).exists()
    }

    /// Runs the `doctor` checks without changing anything on the host.
    pub async fn doctor(&self, images: &ImageStore) -> Vec<Capability> {
        self.check(&HostInspection::collect(&self.settings, images).await)
    }

    /// A witness skips the checks of what only guests need, and therefore has no hypervisor.
    fn check(&self, inspection: &HostInspection) -> Vec<Capability> {
        use api::CapabilityName::{HardwareVirtualization, Limits, Microvm, Qemu, TinyLinux};
        let mut capabilities = check_capabilities(inspection);
        if self.is_witness() {
            capabilities.retain(|checked| {
                !matches!(
                    checked.name,
                    HardwareVirtualization | Limits | Microvm | Qemu | TinyLinux
                )
            });
        }
        capabilities
    }

    fn is_witness(&self) -> bool {
        self.settings.state_dir.join(WITNESS_MARKER).exists()
    }
}

/// Returns the working hypervisors in order of preference.
fn working_hypervisors(capabilities: &[Capability]) -> Vec<HypervisorKind> {
    let works = |hypervisor: &&HypervisorDescriptor| {
        let mut checked = capabilities.iter();
        checked.any(|checked| checked.name == hypervisor.capability && checked.state == CapabilityState::Ok)
    };
    let working = HYPERVISORS.into_iter().filter(works);
    working.map(|hypervisor| hypervisor.kind).collect()
}

/// Returns the memory available to guests and their hypervisors: `total` minus the host's reserve of 512 MiB
/// or 10%, whichever is larger.
pub fn usable_memory(total: Mib) -> Mib {
    total.saturating_sub(MIN_HOST_RESERVE.max(Mib(total.0 / 10)))
}

/// Returns the usable memory, limited to `cap`.
fn allocatable_memory(total: Mib, cap: Option<Mib>) -> Mib {
    let usable = usable_memory(total);
    cap.map_or(usable, |cap| cap.min(usable))
}

/// Returns the chassis type reported by the firmware, or an empty string.
fn chassis_type() -> String {
    fs::read_to_string("/sys/class/dmi/id/chassis_type").unwrap_or_default()
}

/// Returns whether the chassis is a portable, laptop, notebook, handheld, sub-notebook, tablet, convertible
/// or detachable. Source: SMBIOS, "System Enclosure or Chassis Types".
fn is_portable(chassis_type: &str) -> bool {
    matches!(chassis_type.trim().parse::<u8>(), Ok(8..=11 | 14 | 30..=32))
}

fn hostname() -> Result<String, HostError> {
    read_kernel_value("/proc/sys/kernel/hostname")
}

fn read_kernel_value(path: &str) -> Result<String, HostError> {
    read_text(Path::new(path)).map(|text| sanitize(text.trim()))
}

fn thread_count() -> u32 {
    std::thread::available_parallelism().map_or(1, |threads| u32::try_from(threads.get()).unwrap_or(u32::MAX))
}

fn operating_system() -> String {
    ["/etc/os-release", "/usr/lib/os-release"]
        .iter()
        .find_map(|path| parse_os_name(&read_text(Path::new(path)).ok()?))
        .unwrap_or_else(|| "Linux".to_owned())
}

/// Reads the host id, generating and persisting one if there is none.
fn load_or_create_host_id(state_dir: &Path) -> Result<Uuid, HostError> {
    let path = state_dir.join("host-id");
    if let Some(id) = read_host_id(&path)? {
        return Ok(id);
    }
    fs::create_dir_all(state_dir).map_err(file_error("create the directory of", &path))?;
    let mut staged = tempfile::NamedTempFile::new_in(state_dir).map_err(file_error("create", &path))?;
    let id = Uuid::now_v7();
    writeln!(staged, "{id}")
        .and_then(|()| staged.as_file().sync_all())
        .map_err(file_error("write", &path))?;
    match staged.persist_noclobber(&path) {
        Ok(_) => Ok(id),
        // Another process created the file first; use its id.
        Err(err) if err.error.kind() == io::ErrorKind::AlreadyExists => {
            read_host_id(&path)?.ok_or(HostError::Malformed {
                path,
                expected: "the host id",
            })
        }
        Err(err) => Err(file_error("create", &path)(err.error).into()),
    }
}

fn read_host_id(path: &Path) -> Result<Option<Uuid>, HostError> {
    match read_text(path) {
        // Never replace a corrupt id: desktop apps identify the host by it.
        Ok(text) => match Uuid::parse_str(text.trim()) {
            Ok(id) => Ok(Some(id)),
            Err(_) => Err(HostError::Malformed {
                path: path.to_owned(),
                expected: "the host id (a UUID); remove the file to generate a new id",
            }),
        },
        Err(HostError::File(FileError { err, .. })) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(err) => Err(err),
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use api::CapabilityName;

    use super::*;

    #[test]
    fn host_reserve_is_a_tenth_or_512_mib() {
        assert_eq!(allocatable_memory(Mib(2_048), None), Mib(1_536));
        assert_eq!(allocatable_memory(Mib(20_480), None), Mib(18_432));
        assert_eq!(allocatable_memory(Mib(256), None), Mib::ZERO);
    }

    #[test]
    fn memory_cap_cannot_exceed_usable_memory() {
        assert_eq!(allocatable_memory(Mib(2_048), Some(Mib(300))), Mib(300));
        assert_eq!(allocatable_memory(Mib(2_048), Some(Mib(9_999))), Mib(1_536));
    }

    #[test]
    fn host_id_is_persisted() {
        let state = TempDir::new().unwrap();
        let state_dir = state.path().join("not/yet/there");
        let first = load_or_create_host_id(&state_dir).unwrap();
        assert_eq!(load_or_create_host_id(&state_dir).unwrap(), first);
    }

    #[test]
    fn corrupt_host_id_is_reported_and_preserved() {
        let state = TempDir::new().unwrap();
        let path = state.path().join("host-id");
        fs::write(&path, "nonsense").unwrap();
        assert!(matches!(
            load_or_create_host_id(state.path()),
            Err(HostError::Malformed { .. })
        ));
        assert_eq!(fs::read_to_string(&path).unwrap(), "nonsense");
    }

    #[tokio::test]
    async fn facts_describe_the_current_host() {
        let state = TempDir::new().unwrap();
        let images = ImageStore::open(state.path()).unwrap();
        let probe = HostProbe::new(HostProbeSettings {
            state_dir: state.path().to_owned(),
            runtime_dir: state.path().join("run"),
            wants_pool_network: false,
            memory_cap: Some(Mib(64)),
        });
        let facts = probe.facts(&images).await.unwrap();
        assert!(!facts.hostname.is_empty() && facts.threads > 0);
        assert!(facts.memory_offered_mib <= Mib(64) && facts.memory_total_mib > Mib(64));
        // A finding has the free space, which other tests change meanwhile.
        let verdicts = |capabilities: &[api::Capability]| -> Vec<_> {
            capabilities
                .iter()
                .map(|found| (found.name, found.state))
                .collect()
        };
        assert_eq!(
            verdicts(&facts.capabilities),
            verdicts(&probe.doctor(&images).await)
        );
        // The advertised hypervisors must match the capabilities that the agent acts on.
        assert_eq!(facts.engines, working_hypervisors(&facts.capabilities));
    }

    #[test]
    fn working_hypervisors_are_listed_with_microvm_first() {
        let finding = |name, state| Capability {
            name,
            state,
            finding: String::new(),
            remedy: None,
        };
        let hypervisors_for = |qemu, microvm| {
            working_hypervisors(&[
                finding(CapabilityName::Qemu, qemu),
                finding(CapabilityName::Microvm, microvm),
            ])
        };
        let (ok, limited, missing) = (
            CapabilityState::Ok,
            CapabilityState::Limited,
            CapabilityState::Missing,
        );
        assert_eq!(
            hypervisors_for(ok, ok),
            [HypervisorKind::Microvm, HypervisorKind::Qemu]
        );
        assert_eq!(hypervisors_for(missing, ok), [HypervisorKind::Microvm]);
        assert_eq!(hypervisors_for(ok, limited), [HypervisorKind::Qemu]);
        assert_eq!(hypervisors_for(missing, limited), []);
    }
}
