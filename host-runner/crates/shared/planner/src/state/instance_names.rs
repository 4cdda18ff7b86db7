//! Tracks duplicate instance names. Names must be unique per host, so placement needs to know where instances
//! with the same name are.

use std::collections::HashMap;
use std::sync::Arc;

use super::InstanceIndex;

/// Identifies a name that several instances share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SharedName(u32);

#[derive(Debug, Clone, Copy)]
enum NameUsage {
    /// Used by one instance, so it cannot conflict.
    Unique(InstanceIndex),
    Shared(SharedName),
}

/// Index of all non-empty instance names.
#[derive(Debug, Clone, Default)]
pub(super) struct InstanceNames {
    // Never iterated. Shared copy-on-write between clones of a pool.
    by_name: Arc<HashMap<Box<str>, NameUsage>>,
    shared_count: u32,
}

/// Result of registering an instance's name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct NameRegistration {
    /// Set if other instances have the same name.
    pub(super) shared: Option<SharedName>,
    /// The other instance, if the name was unique until now.
    pub(super) first_owner: Option<InstanceIndex>,
}

impl InstanceNames {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self {
            by_name: Arc::new(HashMap::with_capacity(capacity)),
            shared_count: 0,
        }
    }

    pub(super) fn register(&mut self, name: &str, instance: InstanceIndex) -> NameRegistration {
        if name.is_empty() {
            return NameRegistration::default();
        }
        let by_name = Arc::make_mut(&mut self.by_name);
        let Some(usage) = by_name.get_mut(name) else {
            by_name.insert(name.into(), NameUsage::Unique(instance));
            return NameRegistration::default();
        };
        match *usage {
            NameUsage::Shared(shared) => NameRegistration {
                shared: Some(shared),
                first_owner: None,
            },
            NameUsage::Unique(first_owner) => {
                let shared = SharedName(self.shared_count);
                self.shared_count += 1;
                *usage = NameUsage::Shared(shared);
                NameRegistration {
                    shared: Some(shared),
                    first_owner: Some(first_owner),
                }
            }
        }
    }
}
