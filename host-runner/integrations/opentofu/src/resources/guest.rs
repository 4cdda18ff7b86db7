//! The attributes that describe a guest, which instances and the members of services share.

use api::{CloudInitSettings, DiskSpec, HypervisorRequest, InstanceSpec, Mib};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::plugin::{Attribute, Object, Type};

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Guest {
    image: String,
    vcpus: u32,
    memory_mib: Mib,
    disks_mib: Vec<Mib>,
    storage: Option<String>,
    hypervisor: HypervisorRequest,
    user: Option<String>,
    ssh_keys: Vec<String>,
    time_zone: Option<String>,
    user_data: Option<String>,
}

impl Guest {
    pub fn attributes() -> Vec<Attribute> {
        let hypervisors = Type::OneOf(&["auto", "qemu", "microvm"]);
        vec![
            Attribute::new("image", Type::String, "Name of the image.").required(),
            Attribute::new("vcpus", Type::Number, "Number of vCPUs.").default(1),
            Attribute::new("memory_mib", Type::Number, "Memory in MiB.").required(),
            Attribute::new(
                "disks_mib",
                Type::List(&Type::Number),
                "Size of each disk in MiB.",
            )
            .default_empty(),
            Attribute::new("storage", Type::String, "Storage pool for new disks."),
            Attribute::new("hypervisor", hypervisors, "The hypervisor.").default("auto"),
            Attribute::new("user", Type::String, "User that cloud-init creates."),
            Attribute::new("ssh_keys", Type::List(&Type::String), "The user's public keys.").default_empty(),
            Attribute::new("time_zone", Type::String, "Time zone, such as Europe/Berlin."),
            Attribute::new("user_data", Type::String, "Additional cloud-init user-data.").sensitive(),
        ]
    }

    pub fn review(planned: &Object) -> Result<()> {
        let guest: Self = planned.to_typed()?;
        let needs_user = !guest.ssh_keys.is_empty() || guest.time_zone.is_some() || guest.user_data.is_some();
        if needs_user && planned.get("user").is_nil() {
            return Err(Error::InvalidArguments(
                "`ssh_keys`, `time_zone` and `user_data` require `user`",
            ));
        }
        Ok(())
    }

    /// Returns whether a disk of `current` would be removed or get smaller.
    pub fn shrinks(&self, current: &Self) -> bool {
        let mut sizes = self.disks_mib.iter().zip(&current.disks_mib);
        self.disks_mib.len() < current.disks_mib.len() || sizes.any(|(wanted, current)| wanted < current)
    }

    pub fn new_spec(&self, name: &str) -> InstanceSpec {
        let mut spec = InstanceSpec::new(name, &self.image, self.vcpus, self.memory_mib);
        self.write_to(&mut spec);
        spec
    }

    /// Sets the managed parts of `spec`. The rest stays as it is, such as hardware and rate limits.
    pub fn write_to(&self, spec: &mut InstanceSpec) {
        spec.image.clone_from(&self.image);
        (spec.vcpus, spec.memory_mib, spec.engine) = (self.vcpus, self.memory_mib, self.hypervisor);
        spec.disks.resize_with(self.disks_mib.len(), || DiskSpec {
            storage: self.storage.clone(),
            ..DiskSpec::new(Mib::ZERO)
        });
        for (disk, size) in spec.disks.iter_mut().zip(&self.disks_mib) {
            disk.size_mib = *size;
        }
        spec.first_boot = self.user.clone().map(|user| CloudInitSettings {
            user,
            ssh_keys: self.key_lines(),
            time_zone: self.time_zone.clone(),
            user_data: self.user_data.clone(),
        });
    }

    pub fn read_from(&mut self, spec: &InstanceSpec) {
        self.image.clone_from(&spec.image);
        (self.vcpus, self.memory_mib, self.hypervisor) = (spec.vcpus, spec.memory_mib, spec.engine);
        self.disks_mib = spec.disks.iter().map(|disk| disk.size_mib).collect();
        let settings = spec.first_boot.as_ref();
        self.user = settings.map(|settings| settings.user.clone());
        self.time_zone = settings.and_then(|settings| settings.time_zone.clone());
        self.user_data = settings.and_then(|settings| settings.user_data.clone());
        let keys = settings
            .map(|settings| settings.ssh_keys.clone())
            .unwrap_or_default();
        if keys != self.key_lines() {
            self.ssh_keys = keys;
        }
    }

    /// Returns the keys as the agent stores them, so that the newline of a key file is not drift.
    fn key_lines(&self) -> Vec<String> {
        let lines = (self.ssh_keys.iter()).flat_map(|text| text.trim_start_matches('\u{feff}').lines());
        let keys = lines
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        keys.map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_disks(sizes: &[u32]) -> Guest {
        Guest {
            disks_mib: sizes.iter().copied().map(Mib).collect(),
            ..Guest::default()
        }
    }

    #[test]
    fn key_file_is_no_drift_but_another_key_is() {
        let configured = Guest {
            user: Some("ada".to_owned()),
            ssh_keys: vec!["# laptop\nssh-ed25519 A\r\nssh-ed25519 B\n".to_owned()],
            ..Guest::default()
        };
        let (mut spec, mut refreshed) = (configured.new_spec("web"), configured.clone());
        refreshed.read_from(&spec);
        assert_eq!(refreshed, configured);
        spec.first_boot.as_mut().unwrap().ssh_keys.pop();
        refreshed.read_from(&spec);
        assert_eq!(refreshed.ssh_keys, ["ssh-ed25519 A"]);
    }

    #[test]
    fn existing_disks_keep_their_storage_and_limits() {
        let mut spec = with_disks(&[64]).new_spec("web");
        spec.disks[0].limit.mib_per_second = Some(5);
        let mut grown = with_disks(&[128, 32]);
        grown.storage = Some("fast".to_owned());
        grown.write_to(&mut spec);
        let summary = |disk: &DiskSpec| (disk.size_mib.0, disk.storage.is_some(), disk.limit.mib_per_second);
        let disks: Vec<_> = spec.disks.iter().map(summary).collect();
        assert_eq!(disks, [(128, false, Some(5)), (32, true, None)]);
    }

    #[test]
    fn smaller_or_missing_disk_shrinks() {
        let current = with_disks(&[64, 64]);
        assert!(with_disks(&[128]).shrinks(&current));
        assert!(with_disks(&[128, 32]).shrinks(&current));
        assert!(!with_disks(&[64, 128, 1]).shrinks(&current));
    }
}
