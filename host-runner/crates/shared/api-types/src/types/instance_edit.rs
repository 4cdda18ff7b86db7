//! What an edit of an instance's spec means for its running guest.

use super::{Instance, InstanceSpec};

impl InstanceSpec {
    /// Returns whether a host accepts `requested` in place of this spec while the guest runs.
    pub fn can_change_online(&self, requested: &Self) -> bool {
        let rest = Self {
            placement: self.placement.clone(),
            disks: self.disks.clone(),
            note: self.note.clone(),
            tags: self.tags.clone(),
            description: self.description.clone(),
            ports: self.ports.clone(),
            udp_ports: self.udp_ports.clone(),
            firewall: self.firewall.clone(),
            autostart: self.autostart,
            ..requested.clone()
        };
        rest == *self
    }

    /// Returns this spec with the edit that turns `before` into `after`. Members that the edit leaves alone stay.
    #[must_use]
    pub fn with_edit(&self, before: &Self, after: &Self) -> Self {
        // Without `..`, so that a new member cannot be forgotten.
        macro_rules! merge {
            ($($member:ident),*) => {
                Self {
                    $($member: {
                        let source = if after.$member == before.$member { self } else { after };
                        Clone::clone(&source.$member)
                    }),*
                }
            };
        }

        merge!(
            name,
            image,
            vcpus,
            memory_mib,
            disks,
            networks,
            engine,
            ports,
            placement,
            autostart,
            first_boot,
            note,
            hardware,
            udp_ports,
            firewall,
            tags,
            description,
            container
        )
    }
}

impl Instance {
    /// Returns whether a running guest gets all of `spec` only after a restart.
    pub fn needs_restart_for(&self, spec: &InstanceSpec) -> bool {
        let misses_new_disk = spec.disks.len() > self.spec.disks.len() && !self.takes_disks;

        misses_new_disk || !self.spec.can_change_online(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskSpec, Mib};

    fn spec(change: impl FnOnce(&mut InstanceSpec)) -> InstanceSpec {
        let mut spec = InstanceSpec::new("web-1", "tiny-linux", 1, Mib(128));
        change(&mut spec);
        spec
    }

    #[test]
    fn only_changes_that_the_guest_cannot_take_need_it_stopped() {
        let current = spec(|_| {});

        assert!(current.can_change_online(&spec(|spec| spec.autostart.priority = 5)));
        assert!(current.can_change_online(&spec(|spec| spec.disks.push(DiskSpec::new(Mib(8))))));
        assert!(!current.can_change_online(&spec(|spec| spec.memory_mib = Mib(256))));
        assert!(!current.can_change_online(&spec(|spec| spec.name = "web-2".to_owned())));
    }

    #[test]
    fn edit_keeps_what_has_changed_since_it_was_made() {
        let before = spec(|_| {});
        let after = spec(|spec| spec.memory_mib = Mib(256));
        let meanwhile = spec(|spec| (spec.vcpus, spec.memory_mib) = (2, Mib(192)));

        let expected = spec(|spec| (spec.vcpus, spec.memory_mib) = (2, Mib(256)));
        assert_eq!(meanwhile.with_edit(&before, &after), expected);
    }
}
