//! What an instance's record says about its container.

use api::{ContainerSettings, ContainerState, ContainerStatus};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::record::InstanceRecord;

/// Key of an instance's binding to an image version in [`InstanceRecord::hardware`].
pub const IMAGE_BINDING_KEY: &str = "image";
/// Key of the name of a container's writable layer in [`InstanceRecord::hardware`].
const LAYER_KEY: &str = "container_layer";

/// Returns the name of the layer of a container that has never been recreated. It is on users' disks: release 0.4.0
/// derived it from the settings if they had `MILLPOND_RECREATE=on-change`.
fn first_layer(settings: Option<&ContainerSettings>) -> String {
    let has_variable = |settings: &&ContainerSettings| {
        let value = settings.environment.get("MILLPOND_RECREATE");
        value.is_some_and(|value| value == "on-change")
    };
    let Some(settings) = settings.filter(has_variable) else {
        return String::new();
    };

    let settings = ContainerSettings {
        revision: None,
        ..settings.clone()
    };
    let hash = Sha256::digest(serde_json::to_vec(&settings).unwrap_or_default());
    let short = hash
        .iter()
        .take(8)
        .fold(0, |short, byte| short << 8 | u64::from(*byte));
    format!("{short:016x}")
}

impl InstanceRecord {
    /// Returns the digest of the container image that the instance is bound to.
    pub fn container_digest(&self) -> Option<&str> {
        self.hardware.get(IMAGE_BINDING_KEY)?["container_digest"].as_str()
    }

    /// Returns whether a container image must be pulled or looked up before the instance can start.
    pub fn awaits_container_image(&self) -> bool {
        self.spec.is_container() && self.container_digest().is_none()
    }

    /// Releases the image. Saved memory has parts of that image's disk cached, and cannot be resumed with another.
    pub fn unbind_container_image(&mut self) {
        self.hardware.remove(IMAGE_BINDING_KEY);
        self.intent.resume_from = None;
    }

    /// Returns the name and the binding of the container image, for a snapshot or a clone.
    pub fn container_image(&self) -> Option<(String, Value)> {
        let binding = self
            .hardware
            .get(IMAGE_BINDING_KEY)
            .filter(|_| self.spec.is_container())?;
        Some((self.spec.image.clone(), binding.clone()))
    }

    pub fn set_container_image(&mut self, image: Option<(String, Value)>) {
        if let Some((name, binding)) = image {
            if std::mem::replace(&mut self.spec.image, name) != self.spec.image {
                self.generation = self.generation.saturating_add(1);
            }
            self.hardware.insert(IMAGE_BINDING_KEY.to_owned(), binding);
        }
    }

    /// Returns the name of the container's writable layer among those of its image, which can be empty. The init
    /// discards the layers of other names.
    pub fn container_layer(&self) -> Option<String> {
        let stored = self.hardware.get(LAYER_KEY).and_then(Value::as_str);
        let first = || first_layer(self.spec.container.as_deref());
        self.spec
            .is_container()
            .then(|| stored.map_or_else(first, str::to_owned))
    }

    /// Chooses the writable layer for the next launch. `None` selects the one from before any recreation.
    pub fn set_container_layer(&mut self, layer: Option<String>) {
        match layer.filter(|layer| *layer != first_layer(self.spec.container.as_deref())) {
            Some(layer) => self.hardware.insert(LAYER_KEY.to_owned(), layer.into()),
            None => self.hardware.remove(LAYER_KEY),
        };
    }

    /// Returns whether an agent of release 0.4.0 would look for another writable layer, and discard this one.
    pub fn has_recreated_container(&self) -> bool {
        self.hardware.contains_key(LAYER_KEY)
    }

    /// Returns to the container image and the writable layer of a snapshot. A newer program would convert the
    /// snapshot's data again.
    pub fn restore_container(&mut self, snapshot: Uuid) {
        let Some(snapshot) = self.snapshots.iter().find(|other| other.info.id == snapshot) else {
            return;
        };
        let image = snapshot.container_image.clone();
        let layer = snapshot.container_layer.clone();

        self.set_container_image(image);
        self.set_container_layer(layer);
    }

    /// Returns whether the status is new.
    pub fn record_container_status(&mut self, status: &ContainerStatus) -> bool {
        self.launch
            .as_mut()
            .is_some_and(|launch| launch.container.replace(Box::new(status.clone())) != launch.container)
    }

    pub(super) fn container_status(&self) -> Option<ContainerStatus> {
        let reported = self
            .launch
            .as_ref()
            .and_then(|launch| launch.container.as_deref());
        let status = match (reported, self.may_be_running()) {
            _ if !self.spec.is_container() => return None,
            (Some(reported), true) => reported.clone(),
            _ if self.intent.wanted_running => ContainerStatus {
                state: ContainerState::Booting,
                ..ContainerStatus::default()
            },
            // A guest whose power was cut could not report that.
            _ => reported
                .filter(|reported| reported.state.has_ended())
                .cloned()
                .unwrap_or_default(),
        };
        Some(ContainerStatus {
            image_digest: self.container_digest().map(str::to_owned),
            ..status
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::state::testing::record;

    #[test]
    fn container_of_release_0_4_finds_its_layer() {
        let layer = |recreate: &str, revision: u32| {
            let environment = json!({"MILLPOND_RECREATE": recreate, "PASSWORD": "old"});
            let mut record = record(512, 64);
            "nginx:1".clone_into(&mut record.spec.image);
            record.spec.container =
                from_value(json!({"environment": environment, "revision": revision})).unwrap();
            record.container_layer().unwrap()
        };

        assert_eq!(layer("", 1), "");
        assert_eq!(
            [1, 2].map(|revision| layer("on-change", revision)),
            ["73c566c9d64ff36e"; 2]
        );
    }
}
