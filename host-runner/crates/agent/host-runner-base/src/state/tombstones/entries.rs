//! How the entries of the gossiped stores are deleted.

use api::{
    Firewall, GroupFirewall, InstanceSpec, Mib, PoolMember, PoolRecord, PoolToken, Service, ServiceScale,
    ServiceSpec, Timestamp,
};

use super::{Deletable, FINAL_VERSION};

impl Deletable for PoolToken {
    fn version(&self) -> u64 {
        FINAL_VERSION
    }

    fn is_deleted(&self) -> bool {
        self.revoked
    }

    fn mark_deleted(&mut self, _: u64) {
        (self.revoked, self.generation) = (true, self.generation.saturating_add(1));
        self.digest.clear();
    }
}

impl Deletable for PoolMember {
    fn version(&self) -> u64 {
        u64::try_from(self.joined_at.unix_ms()).unwrap_or(0)
    }

    fn is_deleted(&self) -> bool {
        self.left
    }

    fn mark_deleted(&mut self, _: u64) {
        self.left = true;
    }
}

impl Deletable for Service {
    fn version(&self) -> u64 {
        self.generation.into()
    }

    fn is_deleted(&self) -> bool {
        self.ended
    }

    /// The entry is gossiped further, so it loses the members' configuration.
    fn mark_deleted(&mut self, version: u64) {
        let ServiceSpec { name, member, .. } = &self.spec;
        let member = InstanceSpec::new(member.name.clone(), member.image.clone(), 1, Mib(128));
        let scale = ServiceScale::of(self.spec.scale.members_max, self.spec.scale.members_max);
        let spec = ServiceSpec {
            port: self.spec.port,
            ..ServiceSpec::new(name, member, self.spec.member_port, scale)
        };
        *self = Self {
            ended: true,
            ..Self::new(self.id, u32::try_from(version).unwrap_or(u32::MAX), spec)
        };
    }
}

impl Deletable for GroupFirewall {
    fn version(&self) -> u64 {
        u64::try_from(self.changed_at.unix_ms()).unwrap_or(0)
    }

    fn is_deleted(&self) -> bool {
        self.firewall.is_default()
    }

    fn mark_deleted(&mut self, version: u64) {
        self.firewall = Firewall::default();
        self.field_versions = None;
        self.changed_at = to_timestamp(version).max(self.changed_at.next());
    }
}

impl Deletable for PoolRecord {
    fn version(&self) -> u64 {
        u64::try_from(self.version).unwrap_or(0)
    }

    /// The deletion of a record that expires stays listed until then, and needs no lasting record.
    fn is_deleted(&self) -> bool {
        self.value.is_null() && self.expires_at.is_none()
    }

    fn mark_deleted(&mut self, version: u64) {
        *self = Self {
            expires_at: self.expires_at,
            ..Self::absent(&self.key, i64::try_from(version).unwrap_or(i64::MAX))
        };
    }
}

/// Converts the version of a [`GroupFirewall`] to its time of change.
pub fn to_timestamp(version: u64) -> Timestamp {
    let ms = i64::try_from(version).ok();
    ms.and_then(Timestamp::from_unix_ms).unwrap_or_default()
}
