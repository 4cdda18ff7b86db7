//! Combines the copies of the pool's backup that several hosts have written. Performs no I/O.
//!
//! No copy is the truth: a host may have been off for a year, or have been the only one to learn of the last change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::{
    BackupConfig, BackupDestination, BackupJobSet, ClusterConfig, DeletedRemoteTarget,
    PoolBackupPart as Part, PoolMember, PoolRecord, RemoteTargetSet, Service, Timestamp,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::file::PoolCopy;
use crate::catalog::SavedCatalog;
use crate::job_rules::unless_in_future;
use crate::{locking, retention};

/// Returns whether each host has its own version of a part, which no gossip spreads.
fn is_per_host(part: Part) -> bool {
    match part {
        Part::Storages
        | Part::Overcommit
        | Part::Registries
        | Part::Notifications
        | Part::HostBackupJobs
        | Part::Templates => true,
        Part::Tombstones
        | Part::Pool
        | Part::Users
        | Part::Records
        | Part::GroupFirewalls
        | Part::Instances
        | Part::Services
        | Part::BackupTargets
        | Part::BackupCatalog
        | Part::BackupJobs
        | Part::RestoreTestSchedules
        | Part::Unknown => false,
    }
}

/// The pool that the backups at a location belong to.
pub struct RecoveredPool {
    pub config: ClusterConfig,
    pub saved_at: Timestamp,
    /// The targets as which its members knew this location. Empty if they ran 0.3.0 or earlier.
    pub destinations: Vec<BackupDestination>,
    /// The hosts that have saved it at this location.
    pub writers: BTreeSet<Uuid>,
    /// The hosts that have saved another pool at this location, except one from which this pool was restored.
    pub foreign_hosts: BTreeSet<Uuid>,
}

impl RecoveredPool {
    /// Chooses a pool and combines its copies, each of which comes with its writer. `current` is this host's pool,
    /// and `responding` are those of its hosts that are up.
    pub fn combine(
        mut copies: Vec<(Uuid, PoolCopy)>,
        current: Uuid,
        responding: &BTreeSet<Uuid>,
        now: Timestamp,
    ) -> Option<(Self, RecoveredSettings)> {
        copies.sort_by_key(|(_, copy)| {
            Reverse((unless_in_future(Some(copy.written_at), now), copy.written_at))
        });
        let copies: Vec<(Uuid, ClusterConfig, PoolCopy)> = copies
            .into_iter()
            .filter_map(|(writer, copy)| Some((writer, copy.config()?, copy)))
            .collect();

        // A removed host goes on writing to the same target, as a pool of its own, and may well write last.
        let has_left_another_pool = |writer: Uuid, pool: Uuid| {
            let others = copies.iter().filter(|(_, other, _)| other.id != pool);
            let mut members = others.flat_map(|(_, other, _)| &other.members);
            members.any(|member| member.machine == writer && member.left)
        };
        let (_, chosen, newest) = copies.iter().min_by_key(|(writer, config, _)| {
            // This pool may have begun to back up to the location, but has lost no host whose instances it would want.
            // A pool that this host has just taken over from its backups is not intact: its hosts do not respond.
            let is_up = |member: &PoolMember| !member.left && responding.contains(&member.machine);
            let is_intact = config.id == current && config.members.iter().all(is_up);
            (
                is_intact,
                config.id != current,
                has_left_another_pool(*writer, config.id),
            )
        })?;
        let (own, foreign): (Vec<_>, Vec<_>) =
            copies.iter().partition(|(_, config, _)| config.id == chosen.id);

        let mut pool = Self {
            config: own
                .iter()
                .fold(chosen.clone(), |merged, (_, config, _)| merged.merged(config)),
            saved_at: newest.written_at,
            destinations: Vec::new(),
            writers: own.iter().map(|(writer, ..)| *writer).collect(),
            foreign_hosts: BTreeSet::new(),
        };
        let mut settings = RecoveredSettings::default();
        for (writer, _, copy) in own {
            let is_member = pool.config.member(*writer).is_some();
            pool.destinations
                .extend(copy.destination.clone().filter(|_| is_member));
            // A removed host's own settings have left with it.
            for (part, value) in copy
                .parts
                .iter()
                .filter(|(part, _)| is_member || !is_per_host(**part))
            {
                settings.add(*part, value);
            }
        }
        settings.unite_host_jobs();

        // A pool lists the repository of a host that was never its member only if it was restored from it.
        let mut adopted = SavedCatalog::merged(settings.copies(Part::BackupCatalog)).owners();
        adopted.retain(|owner| pool.config.members.iter().all(|member| member.machine != *owner));

        // A host that had left that earlier pool may still run its instances.
        for (writer, config, _) in foreign {
            if !adopted.contains(writer) || has_left_another_pool(*writer, config.id) {
                pool.foreign_hosts.insert(*writer);
            }
        }

        Some((pool, settings))
    }
}

/// The backups that the pool wrote to `from` are now at `to`: another mount point, or a target that was added again.
pub struct Relocation {
    pub from: Vec<BackupDestination>,
    pub to: BackupDestination,
}

impl Relocation {
    /// Returns whether it has changed `destination`.
    pub fn apply(&self, destination: &mut BackupDestination) -> bool {
        let has_moved = self.from.contains(destination);
        if has_moved {
            destination.clone_from(&self.to);
        }
        has_moved
    }
}

/// The distinct copies of each part, newest first. They have secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct RecoveredSettings(BTreeMap<Part, Vec<Value>>);

impl RecoveredSettings {
    pub(super) fn add(&mut self, part: Part, value: &Value) {
        let copies = self.0.entry(part).or_default();
        if !copies.contains(value) {
            copies.push(value.clone());
        }
    }

    pub fn parts(&self) -> Vec<Part> {
        let with_copies = self.0.iter().filter(|(_, copies)| !copies.is_empty());
        with_copies.map(|(part, _)| *part).collect()
    }

    /// Returns all copies, in the order in which they are restored.
    pub fn iter(&self) -> impl Iterator<Item = (Part, &Value)> {
        self.0
            .iter()
            .flat_map(|(part, copies)| copies.iter().map(|copy| (*part, copy)))
    }

    /// Returns the readable copies of a part.
    pub fn copies<T: DeserializeOwned>(&self, part: Part) -> Vec<T> {
        let copies = self.0.get(&part).into_iter().flatten();
        copies.filter_map(|copy| T::deserialize(copy).ok()).collect()
    }

    /// Replaces the readable copies of a part. The others stay, so that the restore reports them.
    pub fn replace<T: Serialize + DeserializeOwned>(
        &mut self,
        part: Part,
        values: impl IntoIterator<Item = T>,
    ) {
        if let Some(copies) = self.0.get_mut(&part) {
            copies.retain(|copy| T::deserialize(copy).is_err());
        }
        for value in values {
            self.add(part, &json!(value));
        }
    }

    /// Returns what the other hosts do not get by gossip, and the rules without which no guest may start.
    pub fn for_peers(&self) -> Self {
        let mut parts = self.0.clone();
        parts.retain(|part, _| is_per_host(*part) || *part == Part::GroupFirewalls);
        Self(parts)
    }

    pub fn jobs(&self) -> BackupJobSet {
        let mut merged = BackupJobSet::default();
        for copy in self.copies(Part::BackupJobs) {
            merged.merge(copy);
        }
        merged
    }

    /// Returns the services that were not deleted.
    pub fn services(&self) -> Vec<Service> {
        let mut versions = self.copies::<Vec<Service>>(Part::Services).concat();
        versions.sort_by_key(|service| (service.id, Reverse((service.generation, service.ended))));
        versions.dedup_by_key(|service| service.id);
        versions.retain(|service| !service.ended);
        versions
    }

    /// Returns the newest version of each template.
    pub fn templates(&self) -> Vec<Value> {
        let mut templates = self.copies::<Vec<Value>>(Part::Templates).concat();
        let mut seen = BTreeSet::new();
        templates.retain(|template| seen.insert(template["id"].to_string()));
        templates
    }

    pub fn host_jobs(&self) -> Vec<BackupConfig> {
        let copies = self.copies::<Option<BackupConfig>>(Part::HostBackupJobs);
        copies.into_iter().flatten().collect()
    }

    /// Any instance may go to any host, so each host needs a job that protects as much as all former ones.
    fn unite_host_jobs(&mut self) {
        let united = self.host_jobs().into_iter().reduce(|first, other| BackupConfig {
            every_hours: first.every_hours.min(other.every_hours),
            last: first.last.max(other.last),
            hourly: first.hourly.max(other.hourly),
            daily: first.daily.max(other.daily),
            weekly: first.weekly.max(other.weekly),
            monthly: first.monthly.max(other.monthly),
            only: first.only.zip(other.only).map(|(mut only, more)| {
                only.instances.extend(more.instances);
                only.groups.extend(more.groups);
                only
            }),
            ..first
        });
        self.replace(Part::HostBackupJobs, united.map(Some));
    }

    /// Points the jobs and the off-site copies to where their backups are now. Returns the names of those jobs.
    ///
    /// Each change is dated just after the version that it replaces, so any later edit by a user wins over it.
    pub fn relocate(&mut self, relocation: &Relocation, now: Timestamp) -> Vec<String> {
        if relocation.from.is_empty() {
            return Vec::new();
        }

        let mut jobs = self.jobs();
        let mut moved = Vec::new();
        for job in &mut jobs.jobs {
            if relocation.apply(&mut job.spec.target) {
                job.changed_at = job.changed_at.next();
                moved.push(job.spec.name.clone());
            }
        }
        self.replace(Part::BackupJobs, [jobs]);

        let mut host_jobs = self.host_jobs();
        for config in host_jobs
            .iter_mut()
            .filter(|config| relocation.from.contains(&config.destination()))
        {
            config.folder.clone_from(&relocation.to.folder);
            config.machine = relocation.to.machine;
        }
        self.replace(Part::HostBackupJobs, host_jobs);

        let mut sets: Vec<RemoteTargetSet> = self.copies(Part::BackupTargets);
        for set in &mut sets {
            for record in &mut set.offsite_copies {
                if record
                    .copy
                    .as_mut()
                    .is_some_and(|copy| relocation.apply(&mut copy.target))
                {
                    record.changed_at = record.changed_at.next();
                }
            }
            // The target that the user has added again takes the place of the saved one, and often has its name.
            if relocation.to.remote_target().is_some() {
                let replaced = relocation
                    .from
                    .iter()
                    .filter_map(BackupDestination::remote_target);
                set.deleted.extend(replaced.map(|id| DeletedRemoteTarget {
                    id,
                    deleted_at: now,
                    field_versions: None,
                }));
            }
        }
        self.replace(Part::BackupTargets, sets);

        self.relocate_locks(relocation);
        moved
    }

    /// Gives each job the retention of its off-site copy, where that is longer. After a restore from the copy, the job
    /// prunes the backups in it.
    pub fn adopt_offsite_retention(&mut self) {
        let sets: Vec<RemoteTargetSet> = self.copies(Part::BackupTargets);
        let records = || sets.iter().flat_map(|set| &set.offsite_copies);

        let mut jobs = self.jobs();
        let mut has_changed = false;
        for job in &mut jobs.jobs {
            let before = job.spec.retention;

            // The hosts may have saved different versions, and the longest loses nothing.
            for copy in records()
                .filter(|record| record.job == job.id)
                .filter_map(|record| record.copy.as_ref())
            {
                job.spec.retention = retention::longest(job.spec.retention, copy.retention);
            }

            if job.spec.retention != before {
                job.changed_at = job.changed_at.next();
                has_changed = true;
            }
        }

        if has_changed {
            self.replace(Part::BackupJobs, [jobs]);
        }
    }

    /// Gives a target that was added again the lock of the one that it replaces.
    fn relocate_locks(&mut self, relocation: &Relocation) {
        let Some(target) = relocation.to.remote_target() else {
            return;
        };
        let replaced = relocation
            .from
            .iter()
            .filter_map(BackupDestination::remote_target);
        let keys: Vec<String> = replaced.map(locking::record_key).collect();

        let mut records = self.copies::<Vec<PoolRecord>>(Part::Records).concat();
        records.retain(|record| keys.contains(&record.key));
        for record in &mut records {
            record.key = locking::record_key(target);
        }
        if !records.is_empty() {
            self.add(Part::Records, &json!(records));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery_key;

    fn id(number: u128) -> Uuid {
        Uuid::from_u128(number)
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_unix_ms(seconds * 1000).unwrap()
    }

    /// Returns the copy of host `writer`: what 0.3.0 wrote, and `more`. Pool 1 has hosts 1 and 2, and has removed 3.
    fn copy(writer: u128, pool: u128, written_s: i64, more: &Value) -> (Uuid, PoolCopy) {
        let member = |host, left| json!({"machine": id(host), "generation": 1, "left": left, "number": 1, "name": "kvm", "joined_at": at(0)});
        let members = match pool {
            1 => vec![member(1, false), member(2, false), member(3, true)],
            _ => vec![member(writer, false)],
        };
        let mut file = json!({
            "version": 1, "written_at": at(written_s), "users": {"users": [], "removed": []}, "templates": [{"id": "shop"}],
            "pool": {"id": id(pool), "generation": 1, "name": "lab", "ipv4": "10.7.0.0/16", "ipv6": "fd07::/48", "members": members},
        });
        file.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());

        let key = recovery_key::generate();
        let encrypted = recovery_key::encrypt(
            file.to_string().as_bytes(),
            &recovery_key::parse_public(&key.public).unwrap(),
        );
        (
            id(writer),
            PoolCopy::decrypt(&encrypted.unwrap(), &key.private).unwrap(),
        )
    }

    fn combine(copies: Vec<(Uuid, PoolCopy)>) -> (RecoveredPool, RecoveredSettings) {
        RecoveredPool::combine(copies, id(99), &[id(9)].into(), at(1000)).unwrap()
    }

    fn job(number: u128, target: &BackupDestination) -> Value {
        json!({
            "id": id(number), "recovery_key": "age1", "changed_at": at(1), "scheduled_since": at(1),
            "spec": {
                "name": format!("job-{number}"), "schedule": api::Schedule::every_hours(24), "target": target,
                "retention": {"daily": 7, "weekly": 0, "monthly": 0}, "is_paused": false,
            },
        })
    }

    #[test]
    fn files_of_older_and_newer_versions_are_read() {
        let (pool, settings) = combine(vec![copy(1, 1, 10, &json!({}))]);
        assert!(pool.destinations.is_empty());
        assert_eq!(settings.parts(), [Part::Pool, Part::Users, Part::Templates]);
        assert_eq!(settings.templates(), [json!({"id": "shop"})]);

        let (_, settings) = combine(vec![copy(1, 1, 10, &json!({"later_part": 1}))]);
        assert_eq!(settings.parts().last(), Some(&Part::Unknown));
    }

    #[test]
    fn changes_that_only_an_earlier_copy_has_are_recovered() {
        let target = BackupDestination::remote(id(7));
        let informed = json!({
            "backup_jobs": {"jobs": [job(2, &target)], "deleted": [{"id": id(1), "deleted_at": at(5)}]},
            "notifications": {"target": "new@example.org", "generation": 2},
        });
        let stale = json!({
            "backup_jobs": {"jobs": [job(1, &target)], "deleted": []},
            "notifications": {"target": "old@example.org", "generation": 1},
        });

        let (_, settings) = combine(vec![copy(1, 1, 10, &informed), copy(2, 1, 20, &stale)]);
        assert_eq!(json!(settings.jobs()), informed["backup_jobs"]);

        let targets = settings.copies::<Value>(Part::Notifications);
        assert!(targets.contains(&informed["notifications"]) && targets.contains(&stale["notifications"]));
    }

    #[test]
    fn removed_or_new_host_decides_neither_the_pool_nor_its_settings() {
        let own = json!({"registries": []});
        for other in [copy(3, 2, 20, &own), copy(3, 1, 20, &own), copy(9, 99, 20, &own)] {
            let (pool, settings) = combine(vec![copy(1, 1, 10, &json!({})), other]);
            assert_eq!(pool.config.id, id(1));
            assert!(!settings.parts().contains(&Part::Registries));
        }
    }

    /// Returns the copies of pool 5, and of pool 6, which was restored from it and went on at the same location.
    fn copies_after_a_restore() -> Vec<(Uuid, PoolCopy)> {
        let adopted = json!({
            "owner": id(5), "owner_name": "kvm", "destination": BackupDestination::remote(id(7)), "password": "secret",
            "recovery_key": "", "is_sound": true, "damaged": [], "backups": [],
        });
        let restored = json!({"backup_catalog": {"decisions": {}, "repositories": [adopted]}});
        vec![copy(5, 5, 10, &json!({})), copy(6, 6, 20, &restored)]
    }

    #[test]
    fn second_loss_recovers_the_later_pool_in_both_steps() {
        // In the second step, the new host is a member of that pool.
        for current in [id(99), id(6)] {
            let combined =
                RecoveredPool::combine(copies_after_a_restore(), current, &[id(9)].into(), at(1000));
            let (pool, _) = combined.unwrap();
            assert_eq!(pool.config.id, id(6));
            assert!(pool.foreign_hosts.is_empty());
        }
    }

    #[test]
    fn pool_that_has_all_its_hosts_goes_on_restoring_the_earlier_one() {
        let combined = RecoveredPool::combine(copies_after_a_restore(), id(6), &[id(6)].into(), at(1000));
        assert_eq!(combined.unwrap().0.config.id, id(5));
    }

    #[test]
    fn job_restored_from_its_offsite_copy_keeps_what_the_copy_kept() {
        let [primary, offsite] = [7, 8].map(|number| BackupDestination::remote(id(number)));
        let mut targets = json!(RemoteTargetSet::default());
        let offsite_copy = json!({"target": offsite, "retention": {"daily": 1, "weekly": 8, "monthly": 24}});
        targets["offsite_copies"] = json!([{"job": id(1), "copy": offsite_copy, "changed_at": at(1)}]);
        let saved = json!({
            "backup_jobs": {"jobs": [job(1, &primary), job(2, &primary)], "deleted": []},
            "backup_targets": targets,
        });
        let (_, mut settings) = combine(vec![copy(1, 1, 10, &saved)]);

        settings.adopt_offsite_retention();

        let jobs = settings.jobs().jobs;
        let counts = jobs.iter().map(|job| job.spec.retention);
        let counts: Vec<_> = counts
            .map(|kept| [kept.daily, kept.weekly, kept.monthly])
            .collect();
        assert_eq!(counts, [[7, 8, 24], [7, 0, 0]]);
    }

    #[test]
    fn target_that_was_added_again_replaces_the_saved_one() {
        let [old, other, new] = [7, 8, 9].map(|number| BackupDestination::remote(id(number)));
        let saved = json!({
            "destination": old,
            "backup_jobs": {"jobs": [job(1, &old), job(2, &other)], "deleted": []},
            "backup_targets": RemoteTargetSet::default(),
        });
        let (pool, mut settings) = combine(vec![copy(1, 1, 10, &saved)]);
        let relocation = Relocation {
            from: pool.destinations,
            to: new.clone(),
        };

        assert_eq!(settings.relocate(&relocation, at(30)), ["job-1"]);
        let targets: Vec<_> = settings
            .jobs()
            .jobs
            .into_iter()
            .map(|job| job.spec.target)
            .collect();
        assert_eq!(targets, [new, other]);
        assert_eq!(
            settings.copies::<RemoteTargetSet>(Part::BackupTargets)[0].deleted[0].id,
            id(7)
        );
    }
}
