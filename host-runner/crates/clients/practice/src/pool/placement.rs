//! Describes the pool to the planner, and asks it where instances fit.

use planner::autoscaling::{choose_member_host, soft_anti_affinity};
use planner::inventory::{
    self, Activity, Affinity, AffinityKind, AffinityTarget, DiskRequirement, HostState, Inventory,
    PowerCurve, ReportedCapacity, Requirements, Storage,
};
use planner::placement::{PlacementRequest, Policy, choose_host, collect_refusals};
use planner::{Mib, Pool};
use uuid::Uuid;

use super::PracticePool;
use super::ids::{HostId, InstanceId};
use super::instance::Instance;
use super::migration::NETWORK_MIB_PER_S;
use crate::ActionError;
use crate::action::HostRefusal;
use crate::setup::InstanceTemplate;
use crate::snapshot::PowerState;

const STORAGE_NAME: &str = "local";

impl InstanceTemplate {
    /// Returns what the planner needs to know to place an instance of this template.
    pub fn requirements(&self) -> Requirements {
        let spread_group = self.group.iter().filter(|_| self.spread);
        let affinities = spread_group.map(|name| Affinity {
            kind: AffinityKind::Apart,
            target: AffinityTarget::Group { name: name.clone() },
            hard: true,
        });
        Requirements {
            disks: disks(self.disk_mib),
            group: self.group.clone(),
            affinities: affinities.collect(),
            ..Requirements::new(self.vcpus, Mib(self.memory_mib))
        }
    }
}

fn disks(size_mib: u32) -> Vec<DiskRequirement> {
    let disk = (size_mib > 0).then_some(DiskRequirement {
        size_mib: Mib(size_mib),
        storage: None,
        may_leave: false,
    });
    disk.into_iter().collect()
}

/// Returns a service member's preference for a host without another member.
fn sibling_rules(template: &InstanceTemplate) -> Vec<Affinity> {
    let groups = template.group.iter().cloned();
    groups
        .map(|name| soft_anti_affinity(AffinityTarget::Group { name }))
        .collect()
}

fn describe_instance(id: InstanceId, instance: &Instance) -> inventory::Instance {
    let mut needs = instance.template.requirements();
    if instance.service_revision.is_some() {
        needs.affinities.extend(sibling_rules(&instance.template));
    }
    inventory::Instance {
        id: id.uuid(),
        name: instance.name.clone(),
        machine: Some(instance.host.uuid()),
        activity: if instance.should_run() {
            Activity::Running
        } else {
            Activity::Stopped
        },
        needs,
        usage: None,
        moved_at_s: None,
    }
}

impl PracticePool {
    /// Returns the pool as the planner's input, with the load history.
    pub fn inventory(&self) -> Inventory {
        let mut inventory = self.inventory_without_load();
        for host in &mut inventory.machines {
            host.usage = self.history.usage_of(host.id, 1);
        }
        for instance in &mut inventory.instances {
            instance.usage = self.history.usage_of(instance.id, 1);
            instance.moved_at_s = self.history.migrated_at_s(instance.id);
        }
        inventory
    }

    pub(super) fn inventory_without_load(&self) -> Inventory {
        let instances = self.instances.iter();
        Inventory {
            taken_at_s: self.now_s.into(),
            machines: self.hosts.keys().map(|id| self.describe_host(*id)).collect(),
            instances: instances
                .map(|(id, instance)| describe_instance(*id, instance))
                .collect(),
            ..Inventory::empty()
        }
    }

    /// Replicas and incoming migrations appear only in the reported capacity, as they do with a real agent.
    fn describe_host(&self, id: HostId) -> inventory::Host {
        let (host, config) = (&self.hosts[&id], &self.hosts[&id].config);
        let state = match host.power {
            _ if host.is_isolated => HostState::Unreachable,
            PowerState::Off | PowerState::Booting => HostState::Unreachable,
            PowerState::Suspended => HostState::Asleep,
            PowerState::On if host.is_draining => HostState::Draining,
            PowerState::On => HostState::Ready,
        };
        inventory::Host {
            state,
            storages: vec![Storage::new(STORAGE_NAME, Mib(config.disk_mib))],
            reported: Some(ReportedCapacity {
                memory_free_mib: Mib(config.memory_mib.saturating_sub(self.allocated_memory_mib(id))),
                disk_free_mib: Mib(self.free_disk_mib(id)),
            }),
            power: PowerCurve {
                watts: vec![config.idle_watts, config.full_watts],
            },
            migration_mib_per_s: NETWORK_MIB_PER_S.into(),
            ..inventory::Host::new(id.uuid(), &config.name, config.threads, Mib(config.memory_mib))
        }
    }

    pub(super) fn allocated_memory_mib(&self, host: HostId) -> u32 {
        let instances = self.instances.values();
        let present = instances.filter(|instance| instance.host == host || instance.is_migrating_to(host));
        present.map(Instance::allocated_memory_mib).sum()
    }

    pub(super) fn allocated_disk_mib(&self, host: HostId) -> u32 {
        let is_stored = |instance: &&Instance| {
            instance.host == host || instance.is_migrating_to(host) || instance.has_replica_on(host)
        };
        let stored = self.instances.values().filter(is_stored);
        stored.map(|instance| instance.template.disk_mib).sum()
    }

    pub(super) fn free_disk_mib(&self, id: HostId) -> u32 {
        let host = &self.hosts[&id];
        if host.is_disk_full {
            return 0;
        }
        host.config.disk_mib.saturating_sub(self.allocated_disk_mib(id))
    }

    /// Returns the host for a new instance: `wanted` if it fits there, or else the planner's choice.
    pub(super) fn place_new(
        &self,
        name: &str,
        needs: &Requirements,
        wanted: Option<HostId>,
    ) -> Result<HostId, ActionError> {
        let Some(host) = wanted else {
            return Placer::new(name, &self.with_arrivals(self.inventory()))?.choose(needs);
        };
        let inventory = self.with_arrivals(self.inventory_without_load());
        Placer::new(name, &inventory)?.check(needs, Activity::Running, host)?;
        Ok(host)
    }

    pub(super) fn place_member(
        &self,
        name: &str,
        template: &InstanceTemplate,
    ) -> Result<HostId, ActionError> {
        let mut placer = Placer::new(name, &self.with_arrivals(self.inventory_without_load()))?;
        choose_member_host([sibling_rules(template)], |hard_rules| {
            let mut needs = template.requirements();
            needs.affinities.extend(sibling_rules(template));
            needs.affinities.extend_from_slice(hard_rules);
            placer.choose(&needs)
        })
    }

    pub(super) fn check_destination(&self, id: InstanceId, to: HostId) -> Result<(), ActionError> {
        let instance = &self.instances[&id];
        let mut described = describe_instance(id, instance);
        if instance.has_replica_on(to) && !self.hosts[&to].is_disk_full {
            described.needs.disks.clear();
        }
        let mut inventory = self.with_arrivals(self.inventory_without_load());
        inventory.instances.retain(|other| other.id != described.id);
        Placer::new(&instance.name, &inventory)?.check(&described.needs, described.activity, to)
    }

    /// Checks that a host has the threads and memory to run an instance whose disk it stores.
    pub(super) fn admit_guest(
        &self,
        id: InstanceId,
        host: HostId,
        vcpus: u32,
        memory_mib: u32,
    ) -> Result<(), ActionError> {
        let instance = &self.instances[&id];
        let mut described = self.describe_host(host);
        if let Some(reported) = described.reported.as_mut().filter(|_| instance.host == host) {
            reported.memory_free_mib.0 += instance.allocated_memory_mib();
        }
        let needs = Requirements::new(vcpus, Mib(memory_mib));
        Placer::for_capacity(&instance.name, described)?.check(&needs, Activity::Running, host)
    }

    /// Checks that a host has the space for a disk or a replica.
    pub(super) fn admit_disk(&self, name: &str, host: HostId, disk_mib: u32) -> Result<(), ActionError> {
        let needs = Requirements {
            disks: disks(disk_mib),
            ..Requirements::new(1, Mib::ZERO)
        };
        Placer::for_capacity(name, self.describe_host(host))?.check(&needs, Activity::Stopped, host)
    }

    /// Adds each migrating instance to its destination too, so that anti-affinity rules already apply there.
    fn with_arrivals(&self, mut inventory: Inventory) -> Inventory {
        for (id, instance) in &self.instances {
            let Some(migration) = instance.migration else {
                continue;
            };
            let mut arrival = describe_instance(*id, instance);
            arrival.id = Uuid::from_u128(!arrival.id.as_u128());
            arrival.machine = Some(migration.to.uuid());
            arrival.needs.disks.clear();
            inventory.instances.push(arrival);
        }
        inventory
    }
}

/// Places one instance, and words the planner's refusals as errors.
struct Placer<'a> {
    instance: &'a str,
    pool: Pool,
}

impl<'a> Placer<'a> {
    fn new(instance: &'a str, inventory: &Inventory) -> Result<Self, ActionError> {
        let pool = Pool::new(inventory, inventory.taken_at_s);
        debug_assert!(pool.is_ok(), "the pool's limits are within the planner's");
        let pool = pool.map_err(|_| does_not_fit(instance, Vec::new()))?;
        Ok(Self { instance, pool })
    }

    /// Considers only the capacity of one host, as its agent does when it admits an instance.
    fn for_capacity(instance: &'a str, host: inventory::Host) -> Result<Self, ActionError> {
        let state = HostState::Ready;
        let inventory = Inventory {
            machines: vec![inventory::Host { state, ..host }],
            ..Inventory::empty()
        };
        Self::new(instance, &inventory)
    }

    fn choose(&mut self, needs: &Requirements) -> Result<HostId, ActionError> {
        let spec = self.pool.resolve(needs);
        let request = PlacementRequest::new(&self.pool, &spec);
        match choose_host(&request, &Policy::default()) {
            Some(host) => Ok(HostId::from_uuid(self.pool.host(host).id)),
            None => Err(does_not_fit(self.instance, self.refusals(&request, None))),
        }
    }

    fn check(&mut self, needs: &Requirements, activity: Activity, host: HostId) -> Result<(), ActionError> {
        let spec = self.pool.resolve(needs);
        let request = PlacementRequest::new(&self.pool, &spec).with_activity(activity);
        let refusals = self.refusals(&request, Some(host));
        if refusals.is_empty() {
            return Ok(());
        }
        Err(does_not_fit(self.instance, refusals))
    }

    /// Returns the refusals of one host, or of all.
    fn refusals(&self, request: &PlacementRequest<'_>, only: Option<HostId>) -> Vec<HostRefusal> {
        let hosts = self.pool.hosts();
        let hosts = hosts.filter(|(_, host)| only.is_none_or(|only| only.uuid() == host.id));
        let refusals = hosts.flat_map(|(index, host)| {
            let refusals = collect_refusals(&request.on(index)).into_iter();
            refusals.map(|refusal| HostRefusal {
                host: host.name.to_string(),
                refusal,
            })
        });
        refusals.collect()
    }
}

fn does_not_fit(instance: &str, refusals: Vec<HostRefusal>) -> ActionError {
    let instance = instance.to_owned();
    ActionError::DoesNotFit { instance, refusals }
}
