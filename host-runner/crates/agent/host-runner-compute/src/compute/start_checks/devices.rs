//! Checks that the host has a free device for each one that an instance passes through.

use api::admission::choose_devices;
use api::{HostDevice, InstanceSpec, Mib};
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::state::registry::InstanceRecords;

/// Like memory, a device is allocated from the start request until the guest has exited. It is assigned only at
/// launch, so the instances that are admitted but not launched yet are served first. Pure.
pub fn check_devices_free(
    id: Uuid,
    spec: &InstanceSpec,
    records: &InstanceRecords,
    devices: &[HostDevice],
) -> Result<(), InstanceError> {
    let requests = &spec.hardware().devices;
    if requests.is_empty() {
        return Ok(());
    }
    let mut devices = devices.to_vec();
    for device in &mut devices {
        device.used_by.take_if(|user| *user == id);
    }
    for other in records
        .values()
        .filter(|other| other.id != id && other.memory_allocated() > Mib::ZERO)
    {
        if devices.iter().any(|device| device.used_by == Some(other.id)) {
            continue;
        }
        for index in choose_devices(&other.spec.hardware().devices, &devices).unwrap_or_default() {
            if let Some(device) = devices.get_mut(index) {
                device.used_by = Some(other.id);
            }
        }
    }
    choose_devices(requests, &devices)
        .map(drop)
        .map_err(|refusal| InstanceError::Refused {
            name: spec.name.clone(),
            refusals: vec![refusal],
        })
}

#[cfg(test)]
mod tests {
    use api::{DeviceBus, DeviceRequest};

    use super::*;
    use crate::state::testing::record;

    #[test]
    fn admitted_instance_holds_a_device_before_it_is_assigned() {
        let model = "10de:2204".to_owned();
        let [first, mut second] = [(); 2].map(|()| {
            let mut record = record(64, 0);
            record.spec.hardware_mut().devices = vec![DeviceRequest {
                bus: DeviceBus::Pci,
                model: Some(model.clone()),
                address: None,
            }];
            record
        });
        let gpu = |used_by| HostDevice {
            bus: DeviceBus::Pci,
            address: "0000:01:00.0".to_owned(),
            model: model.clone(),
            name: "GPU".to_owned(),
            is_gpu: true,
            iommu_group: Some(1),
            functions: Vec::new(),
            obstacle: None,
            used_by,
        };
        let can_start = |other: &crate::state::db::InstanceRecord, used_by| {
            let records: InstanceRecords = [(other.id, other.clone())].into_iter().collect();
            check_devices_free(first.id, &first.spec, &records, &[gpu(used_by)]).is_ok()
        };
        assert!(can_start(&second, None));
        assert!(can_start(&second, Some(first.id)));
        assert!(!can_start(&second, Some(second.id)));
        second.intent.power_on();
        assert!(!can_start(&second, None));
    }
}
