//! The check whether one host can start an instance. The agent runs it on every start, including a failover,
//! and the desktop app's recovery report runs it to predict that decision.

use std::collections::BTreeMap;

use planner::inventory::{self, Host, Inventory, InventoryError, Requirements, ReservedResources};
use planner::placement::{self, PlacementRequest};
use planner::{Pool, Refusal};

use crate::planner_input::{DEFAULT_STORAGE, device_requirement, needs_of, reachable_host};
use crate::{DeviceRequest, DiskSpec, HostDevice, HostInfo, Image, InstanceSpec, Mib, Placement, Storage};

/// The resources that a host can allocate to one more instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeCapacity {
    /// Guest memory, after hypervisor overhead.
    pub memory: Mib,
    /// Space on the default storage pool.
    pub disk: Mib,
}

/// Returns the resources that `spec` needs beyond the memory and disks already allocated to the instance.
/// Placement preferences are dropped, since they only matter when choosing a host.
pub fn resource_needs(
    spec: &InstanceSpec,
    allocated_memory: Mib,
    allocated_disks: &[DiskSpec],
) -> Requirements {
    let additional = InstanceSpec {
        placement: Placement::default(),
        ..spec.clone()
    };
    let mut needs = needs_of(&additional, &BTreeMap::new());
    needs.memory_mib = needs.memory_mib.saturating_sub(allocated_memory);
    // The only rule left requires tap networking. Its absence is reported at launch, where the cause is known.
    needs.affinities.clear();
    for (disk, allocated) in needs.disks.iter_mut().zip(allocated_disks) {
        disk.size_mib = disk.size_mib.saturating_sub(allocated.size_mib);
    }
    needs.disks.retain(|disk| disk.size_mib > Mib::ZERO);
    needs
}

/// Returns every reason why the host cannot satisfy `needs`; the list is empty if it can. Devices only
/// have to exist; [`choose_devices`] finds free ones.
///
/// # Errors
/// Fails if the host's facts are inconsistent.
pub fn refusals(
    needs: &Requirements,
    facts: &HostInfo,
    images: &[Image],
    downloadable_images: &[String],
    free: FreeCapacity,
    storage_pools: &[Storage],
) -> Result<Vec<Refusal>, InventoryError> {
    let storage_pools = storage_pools.iter().map(|storage| inventory::Storage {
        only_by_name: true,
        ..inventory::Storage::new(&storage.name, storage.free_mib)
    });
    let mut inventory = Inventory::empty();
    inventory.machines.push(Host {
        // Offer only the free capacity, which already accounts for allocations and hypervisor overhead.
        memory_mib: free.memory,
        reserved: ReservedResources::default(),
        instance_overhead_mib: Mib::ZERO,
        // The agent checks this only for a start.
        network_blocker: None,
        storages: std::iter::once(inventory::Storage::new(DEFAULT_STORAGE, free.disk))
            .chain(storage_pools)
            .collect(),
        ..reachable_host(
            facts.id,
            &facts.hostname,
            facts,
            None,
            images,
            downloadable_images,
        )
    });
    let mut pool = Pool::new(&inventory, 0)?;
    let demand = pool.resolve(needs);
    let subject = PlacementRequest::new(&pool, &demand);
    let hosts = pool.hosts().map(|(host, _)| host);
    Ok(hosts
        .flat_map(|host| placement::collect_refusals(&subject.on(host)))
        .collect())
}

/// Chooses a free device for each request, and returns their indices in `devices`, in the order of the
/// requests.
///
/// # Errors
/// Returns the refusal for a request that cannot be met.
pub fn choose_devices(requests: &[DeviceRequest], devices: &[HostDevice]) -> Result<Vec<usize>, Refusal> {
    // Requests by address go first, so that a request by model does not take their device.
    let mut in_order: Vec<_> = requests.iter().enumerate().collect();
    in_order.sort_by_key(|(_, request)| request.address.is_none());
    let mut chosen: BTreeMap<usize, usize> = BTreeMap::new();
    for (position, request) in in_order {
        let matching = || {
            let all = devices.iter().enumerate();
            all.filter(|(_, device)| device.obstacle.is_none() && request.matches(device))
        };
        let free = || matching().filter(|(_, device)| device.used_by.is_none());
        let Some((index, _)) = free().find(|(index, _)| !chosen.values().any(|taken| taken == index)) else {
            let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
            let alike = requests.iter().filter(|other| *other == request).count();
            return Err(Refusal::InsufficientDevices {
                device: device_requirement(request).to_string(),
                needed: count(alike.max(free().count() + 1)),
                free: count(free().count()),
                total: count(matching().count()),
            });
        };
        chosen.insert(position, index);
    }
    Ok(chosen.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DeviceBus, DeviceObstacle};

    fn stick(port: &str) -> HostDevice {
        HostDevice {
            bus: DeviceBus::Usb,
            address: port.to_owned(),
            model: "1a86:55d4".to_owned(),
            name: "Zigbee stick".to_owned(),
            is_gpu: false,
            iommu_group: None,
            functions: Vec::new(),
            obstacle: None,
            used_by: None,
        }
    }

    fn request(port: Option<&str>) -> DeviceRequest {
        DeviceRequest {
            bus: DeviceBus::Usb,
            model: Some("1a86:55d4".to_owned()),
            address: port.map(str::to_owned),
        }
    }

    #[test]
    fn request_by_model_leaves_a_requested_address_free() {
        let requests = [request(None), request(Some("1-1"))];
        assert_eq!(
            choose_devices(&requests, &[stick("1-1"), stick("1-2")]),
            Ok(vec![1, 0])
        );
    }

    #[test]
    fn used_and_obstructed_devices_are_not_chosen() {
        let mut devices = [stick("1-1"), stick("1-2"), stick("1-3")];
        devices[0].used_by = Some(uuid::Uuid::nil());
        devices[1].obstacle = Some(DeviceObstacle::HostDisk);
        assert_eq!(choose_devices(&[request(None)], &devices), Ok(vec![2]));
        let refusal = choose_devices(&[request(None), request(None)], &devices).unwrap_err();
        assert_eq!(
            refusal.to_string(),
            "needs 2 of device USB 1a86:55d4, 1 of 2 free"
        );
    }
}
