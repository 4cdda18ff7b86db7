//! Which images a change gives an instance access to. Performs no I/O.
//!
//! What an instance already has was granted with it. That lets a student reinstall or clone the instance of a class,
//! although its image is private.

use std::collections::BTreeSet;

use api::{Instance, InstanceSpec};

use crate::server::instance_change::InstanceChange;

/// Where a spec names an image. A grant holds for one place only: the instance is bound to one version of its own
/// image and of each CD, whereas a new disk or CD would get whichever has the name now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Slot {
    System,
    Disk(usize),
    CdDrive,
}

fn images_of(spec: &InstanceSpec) -> BTreeSet<(Slot, String)> {
    let hardware = spec.hardware();
    let system = spec.image().map(|name| (Slot::System, name));
    let disks = hardware.disks.iter().enumerate();
    let disks = disks.filter_map(|(index, disk)| Some((Slot::Disk(index), disk.image.as_deref()?)));
    let cds = hardware.cd_images().map(|name| (Slot::CdDrive, name));

    let all = system.into_iter().chain(disks).chain(cds);
    all.map(|(slot, name)| (slot, name.to_owned())).collect()
}

/// Returns the images that a change adds to the instance `current`, or to a new one.
pub fn added_images(change: &InstanceChange, current: Option<&Instance>) -> BTreeSet<String> {
    if let (InstanceChange::Reinstall(_), Some(instance)) = (change, current) {
        // Disks are bound to no version, so their images are read anew.
        let disks = instance.spec.hardware().disks.iter();
        return disks.filter_map(|disk| disk.image.clone()).collect();
    }

    let Some(requested) = change.requested_spec(current.map(|instance| &instance.spec)) else {
        return BTreeSet::new();
    };

    let mut granted = BTreeSet::new();
    if let Some(instance) = current {
        granted = images_of(&instance.spec);
        if let Some(pending) = instance.pending_hardware.as_deref() {
            granted.extend(images_of(&instance.spec.with_hardware_config(pending.clone())));
        }
    }

    let named = images_of(&requested).into_iter();
    let added = named.filter(|image| !granted.contains(image));
    added.map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(image: &str, hardware: &Value) -> InstanceSpec {
        serde_json::from_value(json!({"name": "mei-web", "image": image, "hardware": hardware})).unwrap()
    }

    #[test]
    fn only_an_image_in_a_new_place_needs_to_be_shared() {
        let granted = json!({"cd_drives": [{"image": "tools"}]});
        let mut instance = crate::state::testing::record(128, 16).to_api();
        instance.spec = spec("course", &granted);

        let put = |image, hardware: &Value| InstanceChange::Put(Box::new(spec(image, hardware)));
        let set =
            |hardware: &Value| InstanceChange::SetHardware(Box::new(spec("", hardware).hardware_config()));
        for (change, expected) in [
            (put("course", &granted), ""),
            (InstanceChange::Reinstall(uuid::Uuid::max()), ""),
            (put("payroll", &granted), "payroll"),
            (set(&json!({"cd_drives": [{"image": "payroll"}]})), "payroll"),
            (set(&json!({"disks": [{}, {"image": "payroll"}]})), "payroll"),
            (set(&json!({"disks": [{}, {"image": "course"}]})), "course"),
        ] {
            let added = String::from_iter(added_images(&change, Some(&instance)));
            assert_eq!(added, expected, "{change:?}");
        }

        let for_new_instance = Vec::from_iter(added_images(&put("course", &granted), None));
        assert_eq!(for_new_instance, ["course", "tools"]);
    }

    #[test]
    fn reinstall_does_not_read_what_has_replaced_the_image_of_a_disk() {
        let mut instance = crate::state::testing::record(128, 16).to_api();
        instance.spec = spec("course", &json!({"disks": [{}, {"image": "data"}]}));

        let added = added_images(&InstanceChange::Reinstall(uuid::Uuid::max()), Some(&instance));
        assert_eq!(Vec::from_iter(added), ["data"]);
    }
}
