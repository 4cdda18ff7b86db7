//! Records the pool state that a plan depends on, so that a stale plan can be detected before it is executed.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use ts_rs::TS;
use uuid::Uuid;

use super::plan::{HostDependency, InstanceDependency, Plan, PlanDependencies, PowerChange};
use crate::Pool;
use crate::inventory::{Activity, HostState};
use crate::state::{HostEntry, HostIndex, InstanceEntry, RequestSpec, ResolvedDisk, ResolvedTarget};

/// The first change found that invalidates a plan.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize, TS)]
#[serde(tag = "changed", rename_all = "snake_case")]
pub enum StalePlanError {
    /// A host that the plan depends on is no longer in the pool.
    #[error("the plan is stale: host {name} is no longer in the pool")]
    MachineGone {
        /// Host ID.
        machine: Uuid,
        /// Host name.
        name: String,
    },
    /// A host's state, resources or capabilities have changed.
    #[error("the plan is stale: the state or resources of host {name} have changed")]
    MachineOffer {
        /// Host ID.
        machine: Uuid,
        /// Host name.
        name: String,
    },
    /// The instances on a host, or their requirements, have changed.
    #[error("the plan is stale: the instances on host {name} or their requirements have changed")]
    MachineHolds {
        /// Host ID.
        machine: Uuid,
        /// Host name.
        name: String,
    },
    /// An instance that the plan migrates is no longer in the pool.
    #[error("the plan is stale: instance {name} is no longer in the pool")]
    InstanceGone {
        /// Instance ID.
        instance: Uuid,
        /// Instance name.
        name: String,
    },
    /// An instance that the plan migrates is no longer on its source host.
    #[error("the plan is stale: instance {name} is {}", CurrentHost(is.as_deref()))]
    InstanceElsewhere {
        /// Instance ID.
        instance: Uuid,
        /// Instance name.
        name: String,
        /// Name of the instance's current host; absent if it has none.
        is: Option<String>,
    },
    /// An instance that the plan migrates has different requirements, or was started or stopped.
    #[error("the plan is stale: instance {name} was started or stopped, or its requirements have changed")]
    InstanceNeeds {
        /// Instance ID.
        instance: Uuid,
        /// Instance name.
        name: String,
    },
}

struct CurrentHost<'a>(Option<&'a str>);

impl fmt::Display for CurrentHost<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(name) => write!(f, "now on host {name}"),
            None => f.write_str("no longer on any host"),
        }
    }
}

impl PlanDependencies {
    /// Returns a single digest of all dependencies.
    pub(super) fn fingerprint(&self) -> String {
        let mut digest = Digest::default();
        for host in &self.machines {
            digest.id(host.machine);
            digest.text(&host.offer);
            digest.text(&host.held);
        }
        for instance in &self.instances {
            digest.id(instance.instance);
            digest.option(instance.machine, Digest::id);
            digest.text(&instance.needs);
        }
        digest.hex()
    }
}

impl Plan {
    /// Checks that the plan can still be executed on `pool`, which may be a later state of the pool it was
    /// computed from.
    ///
    /// Nothing that the plan depends on may have changed. Changes to CPU usage, to other hosts and to disk
    /// capacity, as long as it suffices, are allowed.
    ///
    /// # Errors
    /// Returns the first change found. Instances are checked before hosts.
    pub fn still_valid(&self, pool: &Pool) -> Result<(), StalePlanError> {
        for recorded in &self.depends_on.instances {
            check_instance(pool, recorded)?;
        }
        for recorded in &self.depends_on.machines {
            check_host(pool, recorded, self.is_destination(recorded.machine))?;
        }
        self.check_disks(pool)
    }

    fn is_destination(&self, host: Uuid) -> bool {
        let mut migrations = self.steps.iter().flat_map(|step| &step.moves);
        migrations.any(|migration| migration.to == host)
    }

    /// Checks that each destination still has space for the incoming disks. Disk capacity changes with every
    /// write, so it is excluded from the digest and matters only if it is insufficient.
    fn check_disks(&self, pool: &Pool) -> Result<(), StalePlanError> {
        let mut incoming: BTreeMap<Uuid, Vec<ResolvedDisk>> = BTreeMap::new();
        let mut released: BTreeMap<Uuid, Vec<(u32, u64)>> = BTreeMap::new();
        for migration in self.steps.iter().flat_map(|step| &step.moves) {
            let Some(entry) = pool
                .instance_by_id(migration.instance)
                .map(|index| pool.instance(index))
            else {
                continue;
            };
            incoming
                .entry(migration.to)
                .or_default()
                .extend(&entry.asked.disks);
            if let Some(from) = migration.from {
                released.entry(from).or_default().extend(entry.disk_allocations());
            }
        }
        for (host, disks) in incoming {
            let Some(entry) = pool.host_by_id(host).map(|index| pool.host(index)) else {
                continue;
            };
            let released = released.remove(&host).unwrap_or_default();
            if entry.fit_disks(&disks, &mut released.into_iter()).is_err() {
                let name = entry.name.to_string();
                return Err(StalePlanError::MachineOffer { machine: host, name });
            }
        }
        Ok(())
    }
}

fn check_instance(pool: &Pool, recorded: &InstanceDependency) -> Result<(), StalePlanError> {
    let (instance, name) = (recorded.instance, recorded.name.clone());
    let Some(index) = pool.instance_by_id(instance) else {
        return Err(StalePlanError::InstanceGone { instance, name });
    };
    let current = pool.instance(index);
    let host = current.machine.map(|host| pool.host(host));
    if host.map(|entry| entry.id) != recorded.machine {
        let is = host.map(|entry| entry.name.to_string());
        return Err(StalePlanError::InstanceElsewhere { instance, name, is });
    }
    if requirements_digest(pool, current) != recorded.needs {
        return Err(StalePlanError::InstanceNeeds { instance, name });
    }
    Ok(())
}

fn check_host(pool: &Pool, recorded: &HostDependency, is_destination: bool) -> Result<(), StalePlanError> {
    let (host, name) = (recorded.machine, recorded.name.clone());
    let Some(index) = pool.host_by_id(host) else {
        return Err(StalePlanError::MachineGone { machine: host, name });
    };
    if resources_digest(pool, pool.host(index), is_destination) != recorded.offer {
        return Err(StalePlanError::MachineOffer { machine: host, name });
    }
    if instances_digest(pool, index) != recorded.held {
        return Err(StalePlanError::MachineHolds { machine: host, name });
    }
    Ok(())
}

/// Collects the dependencies of the plan's migrations and power changes, plus the host `subject_host`.
pub(super) fn collect_dependencies(pool: &Pool, plan: &Plan, subject_host: Option<Uuid>) -> PlanDependencies {
    let mut hosts: Vec<Uuid> = subject_host.into_iter().collect();
    let mut instances: Vec<Uuid> = Vec::new();
    for migration in plan.steps.iter().flat_map(|step| &step.moves) {
        hosts.extend(migration.from);
        hosts.push(migration.to);
        instances.push(migration.instance);
    }
    for change in &plan.power {
        let (PowerChange::Wake { machine: host } | PowerChange::Sleep { machine: host }) = change;
        hosts.push(*host);
    }
    hosts.sort_unstable();
    hosts.dedup();
    instances.sort_unstable();
    instances.dedup();
    PlanDependencies {
        machines: hosts
            .into_iter()
            .filter_map(|id| {
                Some(host_dependency(
                    pool,
                    pool.host_by_id(id)?,
                    plan.is_destination(id),
                ))
            })
            .collect(),
        instances: instances
            .into_iter()
            .filter_map(|id| Some(instance_dependency(pool, pool.instance(pool.instance_by_id(id)?))))
            .collect(),
    }
}

fn host_dependency(pool: &Pool, host: HostIndex, is_destination: bool) -> HostDependency {
    let entry = pool.host(host);
    HostDependency {
        machine: entry.id,
        name: entry.name.to_string(),
        offer: resources_digest(pool, entry, is_destination),
        held: instances_digest(pool, host),
    }
}

fn instance_dependency(pool: &Pool, entry: &InstanceEntry) -> InstanceDependency {
    InstanceDependency {
        instance: entry.id,
        name: entry.name.to_string(),
        machine: entry.machine.map(|host| pool.host(host).id),
        needs: requirements_digest(pool, entry),
    }
}

/// Hashes the host's state, resources and capabilities. Draining counts as ready unless the host
/// `is_destination` an instance, because a host is marked as draining before its drain plan is executed.
fn resources_digest(pool: &Pool, entry: &HostEntry, is_destination: bool) -> String {
    let symbols = pool.symbols();
    let mut digest = Digest::default();
    digest.number(match entry.state {
        HostState::Ready => 0,
        HostState::Draining => u64::from(is_destination),
        HostState::Unreachable => 2,
        HostState::Asleep => 3,
    });
    digest.number(u64::from(entry.threads));
    digest.number(entry.offered_threads.to_bits());
    digest.option(entry.vcpus_max, Digest::number);
    digest.number(entry.memory_offered_mib);
    digest.number(entry.overhead_mib);
    for storage in &entry.storages {
        digest.text(symbols.storages.resolve(storage.name));
        if storage.only_by_name {
            digest.text("only by name");
        }
    }
    digest.option(entry.hardware, |digest, name| {
        digest.text(symbols.hardware.resolve(name));
    });
    digest.option(entry.site, |digest, name| {
        digest.text(symbols.sites.resolve(name));
    });
    // Sort by name: tags are stored in symbol order, which differs between pools.
    let mut tags: Vec<&str> = entry
        .tags
        .iter()
        .map(|name| symbols.tags.resolve(*name))
        .collect();
    tags.sort_unstable();
    for tag in tags {
        digest.text(tag);
    }
    let mut images: Vec<(&str, bool)> = entry
        .images
        .iter()
        .map(|(name, state)| (symbols.images.resolve(*name), *state == crate::ImageState::Ready))
        .collect();
    images.sort_unstable();
    for (image, is_ready) in images {
        digest.text(image);
        digest.number(u64::from(is_ready));
    }
    for feature in &entry.features {
        digest.text(&feature.to_string());
    }
    for device in &entry.devices {
        digest.text(&device.model);
        digest.text(&device.address);
    }
    for hypervisor in &entry.engines {
        digest.hypervisor(*hypervisor);
    }
    digest.hex()
}

fn instances_digest(pool: &Pool, host: HostIndex) -> String {
    let mut entries: Vec<&InstanceEntry> = pool
        .host(host)
        .instances
        .iter()
        .map(|index| pool.instance(*index))
        .collect();
    entries.sort_unstable_by_key(|entry| entry.id);
    let mut digest = Digest::default();
    for entry in entries {
        digest.id(entry.id);
        digest.requirements(pool, entry);
    }
    digest.hex()
}

fn requirements_digest(pool: &Pool, entry: &InstanceEntry) -> String {
    let mut digest = Digest::default();
    digest.requirements(pool, entry);
    digest.hex()
}

/// 64-bit FNV-1a hash. It detects accidental changes but not deliberate collisions. That is sufficient
/// because the plan's executor checks with the hosts again.
struct Digest(u64);

impl Default for Digest {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Digest {
    fn bytes(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn number(&mut self, number: u64) {
        self.bytes(&number.to_le_bytes());
    }

    fn id(&mut self, id: Uuid) {
        self.bytes(id.as_bytes());
    }

    fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
        // Terminator: UTF-8 never contains this byte, so adjacent fields cannot run together.
        self.bytes(&[0xff]);
    }

    fn option<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T)) {
        self.bytes(&[u8::from(value.is_some())]);
        if let Some(value) = value {
            write(self, value);
        }
    }

    fn hypervisor(&mut self, hypervisor: crate::HypervisorKind) {
        match hypervisor {
            crate::HypervisorKind::Qemu => self.number(1),
            crate::HypervisorKind::Microvm => self.number(2),
            crate::HypervisorKind::Unknown => self.number(3),
        }
    }

    fn requirements(&mut self, pool: &Pool, entry: &InstanceEntry) {
        let symbols = pool.symbols();
        let spec: &RequestSpec = &entry.asked;
        self.number(u64::from(entry.activity == Activity::Running));
        self.number(u64::from(spec.vcpus));
        self.number(spec.memory_mib);
        for disk in &spec.disks {
            self.number(disk.size_mib);
            self.option(disk.storage, |digest, name| {
                digest.text(symbols.storages.resolve(name));
            });
        }
        self.option(spec.image, |digest, name| {
            digest.text(symbols.images.resolve(name));
        });
        self.option(spec.engine, Self::hypervisor);
        self.option(spec.hardware, |digest, name| {
            digest.text(symbols.hardware.resolve(name));
        });
        self.option(spec.group, |digest, name| {
            digest.text(symbols.groups.resolve(name));
        });
        for affinity in spec.affinities.iter().filter(|affinity| affinity.hard) {
            self.number(affinity.kind as u64);
            match affinity.target {
                ResolvedTarget::Instance(id) => self.id(id),
                ResolvedTarget::Group(name) => self.text(symbols.groups.resolve(name)),
                ResolvedTarget::Tag(name) => self.text(symbols.tags.resolve(name)),
                ResolvedTarget::Site(name) => self.text(symbols.sites.resolve(name)),
            }
        }
        for feature in &spec.features {
            self.text(&feature.to_string());
        }
        for device in &spec.devices {
            self.text(&device.to_string());
        }
        self.option(spec.pin, |digest, pin| digest.id(pin.id));
        self.number(spec.mobility as u64);
    }

    fn hex(&self) -> String {
        format!("{:016x}", self.0)
    }
}
