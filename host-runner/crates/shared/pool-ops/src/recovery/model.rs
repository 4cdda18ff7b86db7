//! What the protection of instances depends on, and how a change alters it. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::protection_rules::RepositoryReach;
use api::{
    ApiRevision, Architecture, BackupDestination, BackupInfo, BackupSelection, InstanceProtection, Mib,
    PoolChange, ProtectionLoss, ProtectionPreview, Safeguard, Timestamp,
};
use uuid::Uuid;

use super::ObservedHost;

#[derive(Debug, Clone)]
pub struct ModelInstance {
    pub name: String,
    pub group: Option<String>,
    /// A former member, if the instance is lost.
    pub host: Uuid,
    /// The host of the replica that a failover would start from, or else of the first one.
    pub replica_host: Option<Uuid>,
    pub architecture: Architecture,
    pub memory: Mib,
}

/// A backup job.
#[derive(Debug, Clone)]
pub struct BackupPlan {
    /// The only host that runs it.
    pub host: Option<Uuid>,
    pub selection: Option<BackupSelection>,
    pub target: BackupDestination,
    pub offsite: Option<BackupDestination>,
    pub is_paused: bool,
    /// The hosts that report that they cannot use the target.
    pub failing_hosts: BTreeSet<Uuid>,
}

/// The pool, reduced to what protects its instances. Hosts have their agents' IDs.
#[derive(Debug, Clone)]
pub struct PoolModel<'a> {
    pub members: BTreeSet<Uuid>,
    pub responding: Vec<Uuid>,
    pub hosts: &'a [ObservedHost],
    pub instances: BTreeMap<Uuid, ModelInstance>,
    pub jobs: BTreeMap<Uuid, BackupPlan>,
    /// Newest first.
    pub restore_points: Vec<(BackupInfo, RepositoryReach)>,
    /// The instances whose off-site copies so far are on a disk of the host that the change removes.
    pub copied_only_to_removed_host: BTreeSet<Uuid>,
    /// The public recovery keys whose private halves someone has confirmed to have. Only the console records that.
    pub saved_keys: Option<BTreeSet<String>>,
}

fn loss(protection: &InstanceProtection, safeguard: Safeguard) -> ProtectionLoss {
    ProtectionLoss {
        id: protection.id,
        name: protection.name.clone(),
        safeguard,
        restore_points: 0,
        last_backup_at: protection.last_backup_at,
    }
}

impl PoolModel<'_> {
    /// Records a replica on `host`, unless the instance's own host responds and so knows better.
    pub fn add_unreported_replica(&mut self, id: Uuid, host: Uuid) {
        if let Some(instance) = self.instances.get_mut(&id)
            && !self.responding.contains(&instance.host)
        {
            instance.replica_host = Some(host);
        }
    }

    /// Returns each instance's protection after a change, and what the change takes away.
    pub fn preview(mut self, change: &PoolChange) -> ProtectionPreview {
        // A host can be replaced after its removal, and the preview still names what was lost with it.
        self.members.extend(change.removed_host);

        // That a target fails because its host is down must not hide what the host's removal makes final.
        for plan in self.jobs.values_mut() {
            if change.removed_host.is_some() && plan.target.machine == change.removed_host {
                plan.failing_hosts.clear();
            }
        }
        let before = self.protection(change.removed_host);

        self.move_instances(&change.destinations);
        for (job, target) in &change.job_targets {
            self.change_target(*job, target);
        }
        if let Some(host) = change.removed_host {
            self.members.remove(&host);
            if let Some(successor) = change.successor {
                self.hand_over(host, successor);
            }
        }

        let mut preview = ProtectionPreview::new(&before, self.protection(None));
        let replicas = self.last_replicas_on(change.removed_host, &preview.instances);
        preview.losses.extend(replicas);
        let copies = self.offsite_copies_left_behind(&preview);
        preview.losses.extend(copies);

        if let Some(host) = change.offline_host {
            if change.moves_replicas {
                self.move_replicas_off(host);
            }
            preview.during_outage = self.losses_without(host, &preview.instances, &BTreeMap::new());
        }
        preview
    }

    /// Returns what the instances lack, compared with `before`, while a host is down and `failovers` have taken place.
    /// Leaves out those that are down with it.
    pub(super) fn losses_without(
        mut self,
        host: Uuid,
        before: &[InstanceProtection],
        failovers: &BTreeMap<Uuid, Uuid>,
    ) -> Vec<ProtectionLoss> {
        self.move_instances(failovers);
        self.members.remove(&host);

        let mut losses = ProtectionPreview::new(before, self.protection(None)).losses;
        losses.retain(|loss| {
            let instance = self.instances.get(&loss.id);
            instance.is_some_and(|instance| self.members.contains(&instance.host))
        });
        losses
    }

    /// Moves the replicas that another host could run. Which host gets them makes no difference to the protection.
    fn move_replicas_off(&mut self, drained: Uuid) {
        let connected = self.hosts.iter().filter(|host| host.is_connected);
        let facts = connected.map(|host| &host.info);
        let moves_replicas =
            |host| (facts.clone()).any(|info| info.id == host && info.revision() >= ApiRevision::V0_5);

        for instance in self.instances.values_mut() {
            // The drained host asks for the move, and the instance's host carries it out.
            let is_moved = instance.replica_host == Some(drained) && moves_replicas(drained);
            if !is_moved || !moves_replicas(instance.host) {
                continue;
            }

            let others = facts
                .clone()
                .filter(|info| ![drained, instance.host].contains(&info.id));
            let new_host = others
                .filter(|info| info.draining != Some(true) && !info.witness)
                .find(|info| info.could_run(instance.architecture, instance.memory));
            instance.replica_host = Some(new_host.map_or(drained, |info| info.id));
        }
    }

    /// Names the lost instances whose replica leaves with a host. A comparison misses them: they have no safeguards.
    fn last_replicas_on(&self, removed: Option<Uuid>, after: &[InstanceProtection]) -> Vec<ProtectionLoss> {
        let is_affected = |protection: &&InstanceProtection| {
            self.instances.get(&protection.id).is_some_and(|instance| {
                removed.is_some()
                    && instance.replica_host == removed
                    && !self.members.contains(&instance.host)
            })
        };
        let affected = after.iter().filter(is_affected);
        affected
            .map(|protection| loss(protection, Safeguard::Replica))
            .collect()
    }

    /// Names the instances whose past off-site copies leave with a host. A comparison misses those that get new ones.
    fn offsite_copies_left_behind(&self, preview: &ProtectionPreview) -> Vec<ProtectionLoss> {
        let mut unnamed = self.copied_only_to_removed_host.clone();
        for named in preview
            .losses
            .iter()
            .filter(|loss| loss.safeguard == Safeguard::OffsiteCopy)
        {
            unnamed.remove(&named.id);
        }

        let affected = preview
            .instances
            .iter()
            .filter(|protection| unnamed.contains(&protection.id));
        affected
            .map(|protection| loss(protection, Safeguard::OffsiteCopy))
            .collect()
    }

    fn move_instances(&mut self, destinations: &BTreeMap<Uuid, Uuid>) {
        for (id, instance) in &mut self.instances {
            let Some(&destination) = destinations.get(id) else {
                continue;
            };

            // A migration to the replica's host reverses the replication.
            if instance.replica_host == Some(destination) {
                instance.replica_host = Some(instance.host);
            }
            instance.host = destination;
        }
    }

    fn change_target(&mut self, job: Uuid, target: &BackupDestination) {
        if let Some(plan) = self.jobs.get_mut(&job) {
            // Whether the new target works shows only once the hosts have tried it.
            plan.target.clone_from(target);
            plan.failing_hosts.clear();
        }
    }

    /// Gives the successor what the `old` host stored for others.
    fn hand_over(&mut self, old: Uuid, successor: Uuid) {
        for instance in self.instances.values_mut() {
            // Only an instance's own host can make another replica.
            if instance.replica_host == Some(old) && self.responding.contains(&instance.host) {
                let mut others = self.responding.iter().copied();
                instance.replica_host = others.find(|host| ![old, instance.host].contains(host));
            }
        }

        for plan in self.jobs.values_mut() {
            for target in plan.offsite.iter_mut().chain([&mut plan.target]) {
                if target.machine == Some(old) {
                    target.machine = Some(successor);
                }
            }
        }

        let can_copy = self.responding.contains(&old);
        for (_, reach) in &mut self.restore_points {
            if can_copy && *reach == RepositoryReach::Hosted(old) {
                *reach = RepositoryReach::Hosted(successor);
            }
        }
    }

    /// Returns what each instance has. A replica on the `leaving` host counts even if that is down, because only the
    /// removal makes its loss final.
    pub(super) fn protection(&self, leaving: Option<Uuid>) -> Vec<InstanceProtection> {
        let mut safeguards: BTreeMap<Uuid, (&str, Vec<Safeguard>)> = self
            .instances
            .iter()
            .map(|(id, instance)| {
                (
                    *id,
                    (instance.name.as_str(), self.safeguards(*id, instance, leaving)),
                )
            })
            .collect();

        let mut backup_times = BTreeMap::<Uuid, Vec<Timestamp>>::new();
        for (backup, reach) in &self.restore_points {
            // A deleted instance can still lose its backups.
            safeguards
                .entry(backup.instance)
                .or_insert((&backup.name, Vec::new()));
            if reach.is_within(|host| self.members.contains(&host)) {
                backup_times
                    .entry(backup.instance)
                    .or_default()
                    .push(backup.taken_at);
            }
        }

        let mut protection = Vec::new();
        for (id, (name, mut safeguards)) in safeguards {
            let times = backup_times.remove(&id).unwrap_or_default();
            safeguards.extend(times.first().map(|_| Safeguard::RestorePoints));
            protection.push(InstanceProtection {
                id,
                name: name.to_owned(),
                is_deleted: !self.instances.contains_key(&id),
                safeguards,
                restore_points: u32::try_from(times.len()).unwrap_or(u32::MAX),
                last_backup_at: times.first().copied(),
            });
        }
        protection
    }

    /// Returns what an instance has, apart from restore points.
    fn safeguards(&self, id: Uuid, instance: &ModelInstance, leaving: Option<Uuid>) -> Vec<Safeguard> {
        if !self.members.contains(&instance.host) {
            return Vec::new();
        }

        let plans = self.working_jobs(id, instance);
        let is_available =
            |host| self.members.contains(&host) && (self.responding.contains(&host) || leaving == Some(host));
        let mut offsite_targets = plans.iter().filter_map(|plan| plan.offsite.as_ref());

        let conditions = [
            (Safeguard::Host, true),
            (Safeguard::ScheduledBackups, !plans.is_empty()),
            (
                Safeguard::OffsiteCopy,
                offsite_targets.any(|target| self.serves(target, instance.host)),
            ),
            (
                Safeguard::Replica,
                instance.replica_host.is_some_and(is_available),
            ),
        ];
        conditions
            .into_iter()
            .filter_map(|(safeguard, holds)| holds.then_some(safeguard))
            .collect()
    }

    /// Returns the active jobs that include an instance.
    pub(super) fn selecting_jobs(&self, id: Uuid, instance: &ModelInstance) -> Vec<&BackupPlan> {
        self.jobs
            .values()
            .filter(|plan| !plan.is_paused && plan.host.is_none_or(|host| host == instance.host))
            .filter(|plan| BackupSelection::includes(plan.selection.as_ref(), id, instance.group.as_ref()))
            .collect()
    }

    /// Returns those of the [selecting jobs](Self::selecting_jobs) that the instance's host can run.
    pub(super) fn working_jobs(&self, id: Uuid, instance: &ModelInstance) -> Vec<&BackupPlan> {
        let mut plans = self.selecting_jobs(id, instance);
        plans.retain(|plan| self.serves(&plan.target, instance.host));
        plans.retain(|plan| !plan.failing_hosts.contains(&instance.host));
        plans
    }

    /// Returns whether a host can back up to a target. No host stores its own backups.
    fn serves(&self, target: &BackupDestination, host: Uuid) -> bool {
        target
            .machine
            .is_none_or(|target| target != host && self.members.contains(&target))
    }
}

#[cfg(test)]
mod tests {
    use Safeguard::{Host, OffsiteCopy, Replica, RestorePoints, ScheduledBackups};

    use super::*;

    const OWNER: Uuid = Uuid::from_u128(1);
    const STANDBY: Uuid = Uuid::from_u128(2);
    const VAULT: Uuid = Uuid::from_u128(3);
    const SPARE: Uuid = Uuid::from_u128(4);
    const DB: Uuid = Uuid::from_u128(10);
    const JOB: Uuid = Uuid::from_u128(20);

    fn on_host(host: Uuid) -> BackupDestination {
        BackupDestination {
            folder: String::new(),
            machine: Some(host),
        }
    }

    /// `db` replicates to the standby host, and has a backup in the vault.
    fn pool() -> PoolModel<'static> {
        let db = ModelInstance {
            name: "db".to_owned(),
            group: None,
            host: OWNER,
            replica_host: Some(STANDBY),
            architecture: Architecture::default(),
            memory: Mib(128),
        };
        let job = BackupPlan {
            host: None,
            selection: None,
            target: on_host(VAULT),
            offsite: None,
            is_paused: false,
            failing_hosts: BTreeSet::new(),
        };
        let backup = BackupInfo {
            backup: "1".to_owned(),
            machine: OWNER,
            machine_name: String::new(),
            instance: DB,
            name: "db".to_owned(),
            taken_at: Timestamp::default(),
        };

        PoolModel {
            members: [OWNER, STANDBY, VAULT, SPARE].into(),
            responding: vec![OWNER, STANDBY, VAULT, SPARE],
            hosts: &[],
            instances: [(DB, db)].into(),
            jobs: [(JOB, job)].into(),
            restore_points: vec![(backup, RepositoryReach::Hosted(VAULT))],
            copied_only_to_removed_host: BTreeSet::new(),
            saved_keys: None,
        }
    }

    fn losses(pool: PoolModel<'_>, change: &PoolChange) -> Vec<Safeguard> {
        pool.preview(change)
            .losses
            .iter()
            .map(|loss| loss.safeguard)
            .collect()
    }

    fn removal(host: Uuid, successor: Option<Uuid>) -> PoolChange {
        PoolChange {
            removed_host: Some(host),
            successor,
            ..PoolChange::default()
        }
    }

    fn migration(host: Uuid) -> PoolChange {
        PoolChange {
            destinations: [(DB, host)].into(),
            ..PoolChange::default()
        }
    }

    #[test]
    fn removal_names_what_depended_on_the_host() {
        assert_eq!(losses(pool(), &removal(OWNER, None)), [Host]);
        assert_eq!(losses(pool(), &removal(STANDBY, None)), [Replica]);
        assert_eq!(
            losses(pool(), &removal(VAULT, None)),
            [RestorePoints, ScheduledBackups]
        );
        assert_eq!(losses(pool(), &removal(SPARE, None)), []);

        let mut with_copy = pool();
        with_copy.jobs.get_mut(&JOB).unwrap().offsite = Some(on_host(SPARE));
        assert_eq!(losses(with_copy, &removal(SPARE, None)), [OffsiteCopy]);
    }

    #[test]
    fn replica_of_a_silent_or_lost_instance_does_not_leave_unnoticed() {
        for (is_lost, successor) in [
            (false, None),
            (false, Some(SPARE)),
            (true, None),
            (true, Some(SPARE)),
        ] {
            let mut pool = pool();
            pool.responding.retain(|host| *host != OWNER);
            pool.members.retain(|host| *host != OWNER || !is_lost);
            pool.instances.get_mut(&DB).unwrap().replica_host = None;

            pool.add_unreported_replica(DB, STANDBY);
            assert_eq!(losses(pool, &removal(STANDBY, successor)), [Replica]);
        }
    }

    #[test]
    fn replica_on_a_host_that_is_down_protects_nothing_but_leaves_with_it() {
        let mut pool = pool();
        pool.responding.retain(|host| *host != STANDBY);

        assert!(!pool.protection(None)[0].safeguards.contains(&Replica));
        assert_eq!(losses(pool, &removal(STANDBY, None)), [Replica]);
    }

    #[test]
    fn outage_names_what_the_other_hosts_instances_lack_meanwhile() {
        let lacking = |host| {
            let preview = pool().preview(&PoolChange {
                offline_host: Some(host),
                ..PoolChange::default()
            });
            assert_eq!(preview.losses, []);

            let losses = preview.during_outage.into_iter();
            losses.map(|loss| loss.safeguard).collect::<Vec<_>>()
        };

        assert_eq!(lacking(OWNER), []);
        assert_eq!(lacking(STANDBY), [Replica]);
        assert_eq!(lacking(VAULT), [RestorePoints, ScheduledBackups]);
        assert_eq!(lacking(SPARE), []);
    }

    #[test]
    fn successor_takes_over_the_backups_of_a_host_that_responds() {
        assert_eq!(losses(pool(), &removal(VAULT, Some(SPARE))), []);

        let mut failed = pool();
        failed.responding.retain(|host| *host != VAULT);
        assert_eq!(losses(failed, &removal(VAULT, Some(SPARE))), [RestorePoints]);
    }

    #[test]
    fn instance_that_meets_its_backup_target_is_no_longer_backed_up() {
        let new_target = PoolChange {
            job_targets: [(JOB, on_host(OWNER))].into(),
            ..PoolChange::default()
        };

        for change in [migration(VAULT), removal(VAULT, Some(OWNER)), new_target] {
            assert_eq!(losses(pool(), &change), [ScheduledBackups]);
        }
        assert_eq!(losses(pool(), &migration(STANDBY)), []);
    }

    #[test]
    fn job_of_a_single_host_does_not_follow_an_instance() {
        let mut pool = pool();
        pool.jobs.get_mut(&JOB).unwrap().host = Some(OWNER);
        assert_eq!(losses(pool, &migration(SPARE)), [ScheduledBackups]);
    }

    #[test]
    fn folder_outlives_a_host_only_if_another_has_it_too() {
        for (finders, expected) in [(vec![SPARE], vec![RestorePoints]), (vec![SPARE, VAULT], vec![])] {
            let mut pool = pool();
            pool.restore_points[0].1 = RepositoryReach::Folder(finders.into_iter().collect());
            assert_eq!(losses(pool, &removal(SPARE, Some(STANDBY))), expected);
        }
    }

    #[test]
    fn verification_reports_only_what_was_neither_announced_nor_deleted() {
        let on_vault = pool().preview(&migration(VAULT));
        let on_spare = pool().preview(&migration(SPARE));
        assert_eq!(on_vault.unannounced_losses(&on_vault.instances), []);
        assert_eq!(on_spare.unannounced_losses(&on_vault.instances), on_vault.losses);

        let mut emptied = pool();
        emptied.instances.clear();
        assert_eq!(
            on_spare.unannounced_losses(&emptied.preview(&PoolChange::default()).instances),
            []
        );
    }

    #[test]
    fn job_protects_nothing_on_a_host_that_cannot_use_its_target() {
        let failing_on = |host: Uuid| {
            let mut pool = pool();
            pool.jobs.get_mut(&JOB).unwrap().failing_hosts.insert(host);
            pool
        };
        let change = PoolChange {
            destinations: [(DB, SPARE)].into(),
            ..PoolChange::default()
        };
        assert_eq!(losses(failing_on(SPARE), &change), [ScheduledBackups]);

        // The new target was announced to work, and does not.
        let change = PoolChange {
            job_targets: [(JOB, on_host(SPARE))].into(),
            ..PoolChange::default()
        };
        let announced = pool().preview(&change);
        let actual = failing_on(OWNER).preview(&PoolChange::default());
        assert!(announced.losses.is_empty());
        assert_eq!(
            announced.unannounced_losses(&actual.instances)[0].safeguard,
            ScheduledBackups
        );

        let change = PoolChange {
            removed_host: Some(VAULT),
            ..PoolChange::default()
        };
        assert!(losses(failing_on(OWNER), &change).contains(&ScheduledBackups));
    }

    #[test]
    fn past_offsite_copies_leave_with_the_only_host_that_has_their_folder() {
        let pool = PoolModel {
            copied_only_to_removed_host: [DB].into(),
            ..pool()
        };
        let change = PoolChange {
            removed_host: Some(SPARE),
            ..PoolChange::default()
        };

        assert_eq!(losses(pool, &change), [OffsiteCopy]);
    }
}
