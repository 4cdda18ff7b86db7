//! Remembers the port forwards of deleted instances.
//!
//! A new instance with the same name and group replaces the old one, as in a reinstall. It inherits the host
//! ports that are still free, so that bookmarks keep working.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::{InstanceSpec, PortForward};

/// Number of deleted instances to remember; more than a host has addresses for.
const MAX_ENTRIES: usize = 256;

/// An instance's name and group. Without the group, a token that is limited to one group could claim another's ports by name.
type Key = (String, Option<String>);

fn key(spec: &InstanceSpec) -> Key {
    (spec.name.clone(), spec.placement.group.clone())
}

/// Port forwards of deleted instances, most recently deleted first.
#[derive(Debug, Default)]
pub struct ReleasedPorts(Mutex<VecDeque<(Key, Vec<PortForward>)>>);

impl ReleasedPorts {
    fn entries(&self) -> MutexGuard<'_, VecDeque<(Key, Vec<PortForward>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the port forwards of an instance that is being deleted.
    pub fn record(&self, spec: &InstanceSpec, ports: &[PortForward]) {
        let mut entries = self.entries();
        entries.push_front((key(spec), ports.to_vec()));
        entries.truncate(MAX_ENTRIES);
    }

    /// Returns the port forwards of the last deleted instance with this name and group.
    pub fn lookup(&self, spec: &InstanceSpec) -> Vec<PortForward> {
        let entries = self.entries();
        let last = entries.iter().find(|(entry_key, _)| *entry_key == key(spec));
        last.map(|(_, ports)| ports.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use api::Mib;

    use super::*;

    #[test]
    fn ports_are_inherited_only_within_a_group() {
        let mut spec = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        let ports = [PortForward {
            guest: 443,
            host: 443,
            open: true,
            pool: None,
        }];
        let released = ReleasedPorts::default();
        released.record(&spec, &ports);
        assert_eq!(released.lookup(&spec), ports);
        spec.placement.group = Some("shop".to_owned());
        assert_eq!(released.lookup(&spec), []);
    }
}
