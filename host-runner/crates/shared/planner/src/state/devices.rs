//! Counts a host's devices and the claims on them.
//!
//! A requirement selects one device or all devices of a model, so two selections are either disjoint or
//! nested. Requirements therefore fit exactly if no selection has more claims than devices. Few instances have
//! devices, so the claims are counted on demand.

use super::{HostEntry, HostIndex, InstanceIndex, Pool, RequestSpec};
use crate::inventory::{Activity, Device, DeviceRequirement};

impl HostEntry {
    fn devices_matching<'a>(&'a self, selection: &'a DeviceRequirement) -> impl Iterator<Item = &'a Device> {
        self.devices.iter().filter(|device| selection.matches(device))
    }

    /// Returns the number of devices in a selection.
    pub(crate) fn device_count(&self, selection: &DeviceRequirement) -> usize {
        self.devices_matching(selection).count()
    }

    /// Returns the selections that limit an instance on this host: its own requirements, and the model of each
    /// device that it requires by address.
    pub(crate) fn device_selections(&self, spec: &RequestSpec) -> Vec<DeviceRequirement> {
        let by_address = spec.devices.iter().filter(|required| required.address.is_some());
        let models = by_address
            .flat_map(|required| self.devices_matching(required))
            .map(|device| DeviceRequirement::of_model(&device.model));
        spec.devices.iter().cloned().chain(models).collect()
    }

    /// Returns how many of an instance's requirements can only be met from a selection.
    pub(crate) fn device_claims(&self, spec: &RequestSpec, selection: &DeviceRequirement) -> usize {
        let is_confined = |required: &&DeviceRequirement| {
            let mut candidates = self.devices_matching(required).peekable();
            *required == selection
                || (candidates.peek().is_some() && candidates.all(|device| selection.matches(device)))
        };
        spec.devices.iter().filter(is_confined).count()
    }
}

impl Pool {
    /// Returns the claims on a selection by the host's running instances, other than `excluded`.
    pub(crate) fn devices_allocated(
        &self,
        host: HostIndex,
        selection: &DeviceRequirement,
        excluded: Option<InstanceIndex>,
    ) -> usize {
        let entry = self.host(host);
        (entry.instances.iter())
            .filter(|instance| Some(**instance) != excluded)
            .map(|instance| self.instance(*instance))
            .filter(|instance| instance.activity == Activity::Running)
            .map(|instance| entry.device_claims(&instance.asked, selection))
            .sum()
    }
}
