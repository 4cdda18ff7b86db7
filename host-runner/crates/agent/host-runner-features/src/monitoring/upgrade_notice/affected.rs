//! Finds the objects that behave differently than under release 0.4.0.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{ChangedDefault, DefaultChange, NetworkMode, Timestamp};

use super::OpenPorts;
use crate::cluster::images::PoolImages;
use crate::compute::manager::InstanceManager;
use crate::firewall_authors::has_administrators_part;
use crate::network::PoolNetwork;
use crate::state::db::InstanceRecord;
use crate::users::UserManager;

/// The components whose objects a changed default can affect.
pub struct AffectedObjects {
    pub instances: Arc<InstanceManager>,
    pub network: Arc<PoolNetwork>,
    pub images: Arc<PoolImages>,
    pub open_ports: OpenPorts,
    pub users: Arc<UserManager>,
}

impl AffectedObjects {
    /// Returns the changes that affect an object from before `upgraded_at`.
    pub(super) async fn find_changes(&self, upgraded_at: Timestamp) -> Vec<DefaultChange> {
        let older = self.instances_before(upgraded_at).await;
        let instances_where = |is_affected: &dyn Fn(&InstanceRecord) -> bool| {
            let affected = older.iter().filter(|record| is_affected(record));
            affected.map(|record| record.spec.name.clone()).collect()
        };
        let is_user_mode = self.instances.admission.facts.current().network == NetworkMode::User;

        let users = self.users.registry.filter(|_| true).into_iter();
        let owner_groups: Vec<String> = users.map(|user| user.group).collect();

        // Only an instance in a user's group has an owner.
        let has_fixed_rules = |record: &InstanceRecord| {
            let group = record.spec.placement.group.as_ref();
            owner_groups.iter().any(|owned| group == Some(owned))
                && has_administrators_part(record.spec.firewall())
        };

        let changes: Vec<(ChangedDefault, BTreeSet<String>)> = vec![
            (ChangedDefault::InstancePorts, instances_where(&has_lan_only_port)),
            (ChangedDefault::ServicePorts, self.open_ports.services()),
            (ChangedDefault::Listeners, self.open_ports.listeners()),
            (ChangedDefault::FirewallRules, instances_where(&has_fixed_rules)),
            (
                ChangedDefault::HostLoopback,
                instances_where(&|record| is_user_mode && record.spec.is_on_pool_network()),
            ),
            (ChangedDefault::BuiltInApps, instances_where(&has_faulty_app)),
            (ChangedDefault::PrivateImages, self.private_images()),
            (
                ChangedDefault::ContainerSettings,
                instances_where(&|record| record.spec.is_container()),
            ),
            (
                ChangedDefault::StorageServers,
                instances_where(&|record| self.lacks_storage_grant(record)),
            ),
            (ChangedDefault::Shutdown, instances_where(&|_| true)),
        ];

        changes
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(default, names)| DefaultChange {
                default,
                names: Vec::from_iter(names),
            })
            .collect()
    }

    /// The host cannot know what a guest mounts, so this is every instance behind its NAT that has no grant.
    fn lacks_storage_grant(&self, record: &InstanceRecord) -> bool {
        let is_behind_nat = record.spec.is_on_pool_network() && record.address().is_some();
        is_behind_nat && !self.network.has_storage_grant(record)
    }

    async fn instances_before(&self, upgraded_at: Timestamp) -> Vec<InstanceRecord> {
        let older = self.instances.registry.read(|records| {
            let older = records.values().filter(|record| record.created_at < upgraded_at);
            older.cloned().collect()
        });
        older.await
    }

    /// An image does not know when it was added, so this includes those since the upgrade.
    fn private_images(&self) -> BTreeSet<String> {
        let versions = self.images.list().into_iter();
        versions
            .filter(|version| version.is_current && version.is_shared == Some(false))
            .map(|version| version.image.name)
            .collect()
    }
}

fn has_lan_only_port(record: &InstanceRecord) -> bool {
    let mut ports = record.spec.ports.iter().chain(record.spec.udp_ports());
    ports.any(|port| port.open && !port.public)
}

fn has_faulty_app(record: &InstanceRecord) -> bool {
    let app = record.intent.app.as_ref();
    app.is_some_and(|app| compose::repair_built_in(&app.project).is_some())
}
