//! Tracks a surviving host's free capacity while a failed host's instances are started on it in turn.

use api::admission::{FreeCapacity, choose_devices, refusals, resource_needs};
use api::{DiskSpec, HostDevice, Instance, InstanceSpec, Mib, StorageState};
use planner::Refusal;
use planner::inventory::Requirements;

use super::ObservedHost;

/// A host that survives the failure, with the capacity that it has left.
pub(super) struct Survivor<'a> {
    pub host: &'a ObservedHost,
    pub free: FreeCapacity,
    /// The devices of the host, without those taken by the instances started so far.
    devices: Vec<HostDevice>,
}

impl<'a> Survivor<'a> {
    pub fn new(host: &'a ObservedHost) -> Self {
        let free = FreeCapacity {
            memory: host.usage.memory_free_mib,
            disk: host.usage.disk_free_mib,
        };
        let devices = (host.info.hardware.as_ref()).map_or_else(Vec::new, |support| support.devices.clone());
        Self { host, free, devices }
    }

    /// Allocates what a replica of `owner`'s instance needs to start here, or returns the host's refusal.
    ///
    /// As in a real failover, placement rules and maintenance mode do not apply.
    pub fn start_replica(&mut self, owner: &ObservedHost, instance: &Instance) -> Result<(), Refusal> {
        let spec = &instance.spec;
        if self
            .host
            .instances
            .iter()
            .any(|other| other.spec.name == spec.name)
        {
            let name = spec.name.clone();
            return Err(Refusal::NameTaken { name });
        }
        let mut local_mib = Mib::ZERO;
        for disk in &spec.disks {
            match self.host.shared_storage(owner, disk) {
                Some(storage) if storage.state == StorageState::Ready => {}
                Some(storage) => {
                    let storage = storage.name.clone();
                    return Err(Refusal::StorageMissing { storage });
                }
                None if owner.is_on_ceph(disk) => {
                    let storage = disk.storage.clone().unwrap_or_default();
                    return Err(Refusal::StorageMissing { storage });
                }
                None => local_mib = local_mib.saturating_add(disk.size_mib),
            }
        }

        // The replica becomes the disks, so only the space that it does not occupy yet is needed.
        let mut growth_mib = local_mib.saturating_sub(self.occupied_by_replica(instance));
        let replica = instance.copy.as_ref().and_then(|copy| copy.complete_replica());
        if replica.is_some_and(|replica| replica.machine == self.host.info.id) {
            // A replica that is here already starts with whatever space is left.
            growth_mib = growth_mib.min(self.free.disk);
        }

        let disks = vec![DiskSpec::new(growth_mib)];
        let spec = InstanceSpec {
            disks,
            ..spec.clone()
        };
        let mut needs = resource_needs(&spec, Mib::ZERO, &[]);
        // The image is replicated with the disks.
        needs.image = None;
        api::planner_input::require_architecture(&mut needs, instance.architecture);
        self.allocate(&spec, &needs)
    }

    /// Allocates what a new service member with this spec needs, and returns whether the host accepts it.
    pub fn start_member(&mut self, spec: &InstanceSpec) -> bool {
        let info = &self.host.info;
        let is_allowed = info.draining != Some(true) && spec.placement.pin.is_none_or(|pin| pin == info.id);
        is_allowed && self.allocate(spec, &resource_needs(spec, Mib::ZERO, &[])).is_ok()
    }

    /// Returns the space that the instance's replica takes here, or zero if that is unknown.
    fn occupied_by_replica(&self, instance: &Instance) -> Mib {
        let mut replicas = self.host.replicas.iter().flatten();
        let replica = replicas.find(|replica| replica.id == instance.id);
        replica.map_or(Mib::ZERO, |replica| replica.occupied_mib)
    }

    fn allocate(&mut self, spec: &InstanceSpec, needs: &Requirements) -> Result<(), Refusal> {
        let host = self.host;
        let (images, storages) = (&host.images, &host.usage.storages);
        // A host whose facts are inconsistent fails the same check itself, and so starts nothing.
        let refused = refusals(
            needs,
            &host.info,
            images,
            &host.on_demand_images,
            self.free,
            storages,
        )
        .unwrap_or_else(|_| vec![Refusal::NoEngine { needed: None }]);
        if let Some(refusal) = refused.into_iter().next() {
            return Err(refusal);
        }
        let mut taken = choose_devices(&spec.hardware().devices, &self.devices)?;
        taken.sort_unstable();
        for index in taken.into_iter().rev() {
            self.devices.remove(index);
        }
        let memory = needs.memory_mib.saturating_add(host.info.instance_overhead_mib);
        let default_disks = needs.disks.iter().filter(|disk| disk.storage.is_none());
        self.free = FreeCapacity {
            memory: self.free.memory.saturating_sub(memory),
            disk: self
                .free
                .disk
                .saturating_sub(default_disks.map(|disk| disk.size_mib).sum()),
        };
        Ok(())
    }
}
