//! Tracks a surviving host's free capacity while a failed host's instances are started on it in turn.

use api::admission::{FreeCapacity, choose_devices, refusals, resource_needs};
use api::storage_choice::{StorageChooser, StorageWish, display_name, parse_name};
use api::{HostDevice, Instance, InstanceSpec, Mib, StorageState};
use planner::Refusal;
use planner::inventory::Requirements;

use super::ObservedHost;

/// A host that survives the failure, with the capacity that it has left.
pub(super) struct Survivor<'a> {
    pub host: &'a ObservedHost,
    pub free_memory: Mib,
    storages: StorageChooser,
    /// The devices of the host, without those taken by the instances started so far.
    devices: Vec<HostDevice>,
}

impl<'a> Survivor<'a> {
    pub fn new(host: &'a ObservedHost) -> Self {
        let devices = (host.info.hardware.as_ref()).map_or_else(Vec::new, |support| support.devices.clone());
        Self {
            host,
            free_memory: host.usage.memory_free_mib,
            storages: StorageChooser::of_host(&host.usage),
            devices,
        }
    }

    /// Allocates what a replica of `owner`'s instance needs to start here, or returns the host's refusal. Names the
    /// storage of each disk if the host has several.
    ///
    /// As in a real failover, placement rules and maintenance mode do not apply.
    pub fn start_replica(
        &mut self,
        owner: &ObservedHost,
        instance: &Instance,
    ) -> Result<Vec<String>, Refusal> {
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

        let mut chooser = self.storages.clone();
        let storages = self.place_replica(owner, instance, &mut chooser)?;

        let mut needs = resource_needs(spec, Mib::ZERO, &spec.disks);
        // The image is replicated with the disks.
        needs.image = None;
        api::planner_input::require_architecture(&mut needs, instance.architecture);
        self.allocate(spec, &needs)?;

        self.storages = chooser;
        let has_choice = !self.host.usage.storages.is_empty();
        Ok(if has_choice { storages } else { Vec::new() })
    }

    /// Takes the space for a replica's disks from `chooser`, and names their storages.
    fn place_replica(
        &self,
        owner: &ObservedHost,
        instance: &Instance,
        chooser: &mut StorageChooser,
    ) -> Result<Vec<String>, Refusal> {
        let location = instance.copy.as_ref().and_then(|copy| copy.complete_replica());
        let is_here = location.is_some_and(|location| location.machine == self.host.info.id);
        let stored = self
            .host
            .replicas
            .iter()
            .flatten()
            .find(|replica| replica.id == instance.id);

        // The replica becomes the disks, so only the space that it does not occupy yet is needed.
        let mut occupied = stored.map_or(Mib::ZERO, |replica| replica.occupied_mib);
        let mut wishes = Vec::new();
        for (index, disk) in instance.spec.disks.iter().enumerate() {
            let shared = self.host.shared_storage(owner, disk).map(|storage| &storage.name);
            if shared.is_none() && owner.is_on_ceph(disk) {
                let storage = disk.storage.clone().unwrap_or_default();
                return Err(Refusal::StorageMissing { storage });
            }

            let current = shared.or(stored.and_then(|replica| replica.storages.get(index)));
            let wish = match current {
                Some(name) => StorageWish::Required(self.available_storage(name)?),
                None => StorageWish::Preferred(disk.storage.as_deref()),
            };

            let size = if shared.is_some() {
                Mib::ZERO
            } else {
                disk.size_mib
            };
            wishes.push((size.saturating_sub(occupied), wish));
            occupied = occupied.saturating_sub(size);
        }

        let mut storages = Vec::new();
        for ((needed_mib, _), choice) in wishes.iter().zip(chooser.assign(&wishes)) {
            // A replica that is here already starts with whatever space is left.
            if !choice.has_room && !is_here {
                return Err(Refusal::InsufficientDisk {
                    needed_mib: *needed_mib,
                    free_mib: choice.free,
                });
            }
            storages.push(display_name(choice.storage.as_deref()).to_owned());
        }
        Ok(storages)
    }

    fn available_storage<'n>(&self, name: &'n str) -> Result<Option<&'n str>, Refusal> {
        let mut storages = self.host.usage.storages.iter();
        let is_ready = storages.any(|storage| storage.name == name && storage.state == StorageState::Ready);
        match parse_name(name) {
            Some(name) if !is_ready => Err(Refusal::StorageMissing {
                storage: name.to_owned(),
            }),
            storage => Ok(storage),
        }
    }

    /// Allocates what a new service member with this spec needs, and returns whether the host accepts it.
    pub fn start_member(&mut self, spec: &InstanceSpec) -> bool {
        let info = &self.host.info;
        let is_allowed = info.draining != Some(true) && spec.placement.pin.is_none_or(|pin| pin == info.id);

        // Admission checks the disks that name a storage.
        let mut needs = resource_needs(spec, Mib::ZERO, &[]);
        let unnamed: Vec<_> = (needs.disks.extract_if(.., |disk| disk.storage.is_none()))
            .map(|disk| (disk.size_mib, StorageWish::Preferred(None)))
            .collect();
        let mut chooser = self.storages.clone();
        let has_room = chooser.assign(&unnamed).iter().all(|choice| choice.has_room);

        let is_started = is_allowed && has_room && self.allocate(spec, &needs).is_ok();
        if is_started {
            self.storages = chooser;
        }
        is_started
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
            FreeCapacity {
                memory: self.free_memory,
                disk: self.storages.free(None),
            },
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
        self.free_memory = self.free_memory.saturating_sub(memory);
        Ok(())
    }
}
