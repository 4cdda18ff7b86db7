//! What an instance's record says about its container.

use api::{ContainerSettings, ContainerState, ContainerStatus};
use serde_json::Value;
use uuid::Uuid;

use super::record::InstanceRecord;

/// Key of an instance's binding to an image version in [`InstanceRecord::hardware`].
pub const IMAGE_BINDING_KEY: &str = "image";
/// With [`RECREATE_VALUE`], every change of a container's settings discards its writable layer. It is a variable
/// because every released client and agent preserves those.
pub const RECREATE_VARIABLE: &str = "MILLPOND_RECREATE";
pub const RECREATE_VALUE: &str = "on-change";

/// Returns whether the settings have [`RECREATE_VARIABLE`].
pub fn recreates_on_change(settings: &ContainerSettings) -> bool {
    settings
        .environment
        .get(RECREATE_VARIABLE)
        .is_some_and(|value| value == RECREATE_VALUE)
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

    /// Returns to the container image of a snapshot. A newer program would convert the snapshot's data again.
    pub fn restore_container_image(&mut self, snapshot: Uuid) {
        let snapshot = self.snapshots.iter().find(|other| other.info.id == snapshot);
        self.set_container_image(snapshot.and_then(|snapshot| snapshot.container_image.clone()));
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
