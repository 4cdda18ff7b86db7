//! IDs of simulated hosts and instances.

use uuid::Uuid;

use super::serial_uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HostId(pub u32);

impl HostId {
    pub fn uuid(self) -> Uuid {
        serial_uuid(self.0)
    }

    pub fn from_uuid(id: Uuid) -> Self {
        Self(id.as_fields().0)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InstanceId(pub u32);

impl InstanceId {
    pub fn uuid(self) -> Uuid {
        serial_uuid(self.0)
    }

    pub fn from_uuid(id: Uuid) -> Self {
        Self(id.as_fields().0)
    }
}
