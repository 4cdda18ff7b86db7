//! Gathers the facts for the restore of a pool, and turns them into a plan. Changes nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use api::{
    BackedUpPool, ClusterConfig, PoolBackupPart, PoolRestorePlan, PoolRestoreRequest, PoolRestoreScope,
    PoolRestoreWarningKind, Presence, RegisteredInstance, RestoreHost, RestoreRequest,
};
use futures::StreamExt as _;
use uuid::Uuid;

use super::hosts::HostSurvey;
use super::placement::{InstanceNeeds, RestorePlacer};
use super::selection::{InstanceFacts, select};
use super::source::{CONCURRENT_READS_MAX, SourceContents};
use super::warnings::warning_about;
use crate::cluster::instance_register::RecoveredRegister;
use crate::reading::BackupContents;
use crate::restic::ResticRepository;
use crate::restore::parse_manifest;
use crate::{BackupError, BackupManager, lock};

/// How long one plan reads backups. The next plan continues with the rest.
const READ_NEEDS_TIMEOUT: Duration = Duration::from_secs(75);

/// The needs of the instances at the last location, by backup ID. Reading them takes a second or two each.
#[derive(Debug, Default)]
pub struct NeedsCache(Mutex<BTreeMap<String, InstanceNeeds>>);

impl NeedsCache {
    /// Returns a key by which the instances that have to start first are the greatest.
    pub fn start_priority(&self, entry: &api::PlannedRestore) -> Option<(bool, i64)> {
        let cache = lock(&self.0);
        let needs = cache.get(&entry.backup.as_ref()?.backup)?;
        Some((needs.was_running, needs.autostart.priority.into()))
    }
}

/// A plan, and what it takes to carry it out.
pub struct PreparedRestore {
    pub plan: PoolRestorePlan,
    pub source: SourceContents,
    pub register: RecoveredRegister,
    pub hosts: HostSurvey,
    /// The pool that this host joins first.
    pub joins: Option<ClusterConfig>,
}

async fn read_needs(repository: &ResticRepository, backup: &str) -> Result<InstanceNeeds, BackupError> {
    let contents = Box::pin(BackupContents::read(repository, backup)).await?;
    Ok(InstanceNeeds::from_manifest(parse_manifest(&contents.offer)?))
}

/// A pool that is in use gets the users, jobs and services of a backup only on request.
fn default_scope(can_join: bool, hosts: &HostSurvey) -> PoolRestoreScope {
    // Members do not count: after a restore of only the settings, the services create them.
    let mut instances = hosts.snapshots.iter().flat_map(|snapshot| &snapshot.instances);
    if can_join || instances.all(|instance| instance.spec.placement.service.is_some()) {
        PoolRestoreScope::Everything
    } else {
        PoolRestoreScope::Instances
    }
}

/// Returns whether `host` takes over the `saved` pool, which only one that is alone does.
fn has_yet_to_join(saved: &ClusterConfig, current: &ClusterConfig, host: Uuid) -> bool {
    if saved.id != current.id {
        return current.is_alone(host);
    }

    // An interrupted restore may have made it a member, but not of the cluster network.
    let mut newcomers = current
        .active_members()
        .filter(|member| saved.member(member.machine).is_none());
    let is_only_newcomer = newcomers
        .next()
        .is_some_and(|member| member.machine == host && member.link.is_none())
        && newcomers.next().is_none();
    is_only_newcomer && saved.active_members().any(|member| member.link.is_some())
}

impl BackupManager {
    pub(super) async fn prepare_pool_restore(
        &self,
        request: &PoolRestoreRequest,
    ) -> Result<PreparedRestore, BackupError> {
        let source = Box::pin(self.read_source(&request.place)).await?;
        let repositories: Vec<_> = source
            .repositories
            .iter()
            .map(|(owner, opened)| self.shared_form(opened.target.clone(), *owner))
            .collect();
        let hosts = self.survey_hosts(&repositories).await;
        if request.host.is_some_and(|host| !hosts.reaches_backups(host)) {
            return Err(BackupError::InvalidField {
                field: "host",
                rule: "must be a reachable host of this pool that can read the backups".to_owned(),
            });
        }

        let current = self.host_info.cluster_config()?;
        let joinable = source
            .pool
            .as_ref()
            .map(|pool| &pool.config)
            .filter(|saved| has_yet_to_join(saved, &current, self.replication.host_id()));
        let scope = request
            .scope
            .unwrap_or_else(|| default_scope(joinable.is_some(), &hosts));
        let restores_settings = scope != PoolRestoreScope::Instances;
        let joins = joinable.filter(|_| restores_settings).cloned();

        let tombstones = source
            .settings
            .copies::<BTreeMap<Uuid, u64>>(PoolBackupPart::Tombstones);
        let register = self.replication.cluster_network().instance_register.with_saved(
            source
                .settings
                .copies::<Vec<RegisteredInstance>>(PoolBackupPart::Instances)
                .concat(),
            tombstones.into_iter().flatten(),
            source.pool.as_ref().map_or(&current, |pool| &pool.config),
        );

        let mut plan = PoolRestorePlan {
            pool: source.pool.as_ref().map(|pool| BackedUpPool {
                name: pool.config.name.clone(),
                saved_at: pool.saved_at,
                is_joined: joins.is_some() || pool.config.id == current.id,
            }),
            scope,
            settings: if restores_settings {
                source.settings.parts()
            } else {
                Vec::new()
            },
            instances: select(&self.instance_facts(&source, &register, &hosts), request)?,
            warnings: Vec::new(),
        };
        plan.warnings = Box::pin(self.restore_warnings(&plan, &source, &hosts)).await;
        let former = joins
            .iter()
            .flat_map(ClusterConfig::active_members)
            .filter(|member| !hosts.is_reachable(member.machine));
        plan.warnings.extend(warning_about(
            PoolRestoreWarningKind::FormerHosts,
            former.map(|member| member.name.clone()),
        ));

        if scope != PoolRestoreScope::Settings {
            self.fill_needs_cache(&plan, &source).await;
            self.place_instances(&mut plan, &hosts, request.host)?;
        }
        Ok(PreparedRestore {
            plan,
            source,
            register,
            hosts,
            joins,
        })
    }

    fn instance_facts(
        &self,
        source: &SourceContents,
        register: &RecoveredRegister,
        hosts: &HostSurvey,
    ) -> InstanceFacts {
        let cluster = self.replication.cluster_network();
        let mut facts = InstanceFacts::default();

        for (backup, owner) in &source.backups {
            let opened = source.repositories.get(owner);
            facts
                .backups
                .extend(opened.map(|opened| backup.to_api(*owner, &opened.owner.name)));
            let author = backup.stamp.map_or(*owner, |stamp| stamp.host);
            if source
                .pool
                .as_ref()
                .is_some_and(|pool| pool.foreign_hosts.contains(&author))
            {
                facts.foreign.insert(backup.instance);
            }
        }

        let backed_up: BTreeSet<Uuid> = facts.backups.iter().map(|backup| backup.instance).collect();
        for id in backed_up.iter().filter(|id| register.has_only_tombstone(**id)) {
            facts.register.insert(*id, (String::new(), Presence::Deleted));
        }
        for (id, entry) in &register.entries {
            // Nobody misses a stateless member without a backup.
            if !entry.is_disposable || backed_up.contains(id) {
                facts.register.insert(*id, (entry.name.clone(), entry.presence));
            }
        }

        for instance in hosts.snapshots.iter().flat_map(|snapshot| &snapshot.instances) {
            facts.present.insert(instance.id, instance.spec.name.clone());
        }
        for (id, name) in hosts.readiness.values().flat_map(|readiness| &readiness.replicas) {
            // The replica of a deleted instance does not keep the name from its successor.
            let is_deleted = matches!(facts.register.get(id), Some((_, Presence::Deleted)));
            let name = if is_deleted { String::new() } else { name.clone() };
            facts.present.entry(*id).or_insert(name);
        }

        // A member that has stopped responding may still run its instances.
        for entry in cluster.instances_of_known_peers() {
            if !hosts.is_reachable(entry.host) {
                facts.present.entry(entry.id).or_insert(entry.name);
            }
        }
        // The register lacks those of a member that has been down since before the upgrade.
        for (_, remote) in cluster.remote_instances() {
            facts.present.entry(remote.id).or_insert(remote.name);
        }
        facts
    }

    async fn fill_needs_cache(&self, plan: &PoolRestorePlan, source: &SourceContents) {
        let cache = &self.restore_needs.0;
        let listed: BTreeSet<&String> = source.backups.iter().map(|(backup, _)| &backup.id).collect();
        lock(cache).retain(|backup, _| listed.contains(backup));

        let mut reads = Vec::new();
        for backup in plan
            .instances
            .iter()
            .filter(|entry| entry.is_selected)
            .flat_map(|entry| &entry.backup)
        {
            let is_cached = lock(cache).contains_key(&backup.backup);
            let Some(opened) = source.repositories.get(&backup.machine).filter(|_| !is_cached) else {
                continue;
            };
            reads.push(async move {
                match read_needs(&opened.repository, &backup.backup).await {
                    Ok(needs) => _ = lock(cache).insert(backup.backup.clone(), needs),
                    Err(error) => tracing::warn!(name = backup.name, %error, "cannot read a backup"),
                }
            });
        }
        let all = futures::stream::iter(reads)
            .buffer_unordered(CONCURRENT_READS_MAX)
            .count();
        let _rest_is_unknown = tokio::time::timeout(READ_NEEDS_TIMEOUT, all).await;
    }

    fn place_instances(
        &self,
        plan: &mut PoolRestorePlan,
        hosts: &HostSurvey,
        only: Option<Uuid>,
    ) -> Result<(), BackupError> {
        let cache = lock(&self.restore_needs.0).clone();
        let unknown = InstanceNeeds::unknown();
        let mut unread = Vec::new();
        let mut queue = Vec::new();
        for entry in plan.instances.iter_mut().filter(|entry| entry.is_selected) {
            let needs = entry.backup.as_ref().and_then(|backup| cache.get(&backup.backup));
            unread.extend(needs.is_none().then(|| entry.name.clone()));
            queue.push((entry, needs.unwrap_or(&unknown)));
        }
        plan.warnings
            .extend(warning_about(PoolRestoreWarningKind::NeedsUnknown, unread));

        // What has to run goes first, and the largest first, while there is room.
        queue.sort_by_key(|(_, needs)| Reverse((needs.was_running, needs.requirements.memory_mib)));
        let is_eligible = |host| hosts.reaches_backups(host) && only.is_none_or(|only| only == host);
        let mut placer = RestorePlacer::new(&hosts.snapshots, is_eligible)?;
        for (entry, needs) in queue {
            match placer.place(entry.id, &entry.name, needs) {
                Ok(placement) => {
                    entry.host = Some(self.restore_host(placement.host));
                    entry.problem = placement.obstacle.filter(|_| needs.was_running);
                }
                Err(problem) => entry.problem = Some(problem),
            }
        }
        Ok(())
    }

    /// Chooses the host for the restore of one instance: this one, unless only another can run it.
    pub async fn choose_restore_host(&self, request: &RestoreRequest) -> Result<RestoreHost, BackupError> {
        let opened = self.open_repository_of(&request.place, request.machine, &request.backup);
        let (repository, source) = Box::pin(opened).await?;
        let repositories = [self.shared_form(source.target, request.machine)];
        let (needs, hosts) = tokio::join!(
            read_needs(&repository, &request.backup),
            self.survey_hosts(&repositories)
        );
        let needs = needs?;

        // If no host has the storage, the restore itself says so.
        let with_storage = hosts.with_storage(request.storage.as_deref());
        let mut eligible: Vec<Uuid> = hosts.readiness.keys().copied().collect();
        eligible.retain(|host| hosts.reaches_backups(*host));
        eligible.retain(|host| with_storage.is_empty() || with_storage.contains(host));

        // A host refuses to restore over its replica. If no other is left, that refusal has the remedy.
        let is_in_the_way =
            |host: &Uuid| request.new_name.is_none() && hosts.has_replica(*host, request.instance);
        if !eligible.iter().all(is_in_the_way) {
            eligible.retain(|host| !is_in_the_way(host));
        }

        let name = request.new_name.as_deref().unwrap_or("the instance");
        let place = |only: Option<Uuid>| {
            let is_eligible = |host| eligible.contains(&host) && only.is_none_or(|only| only == host);
            RestorePlacer::new(&hosts.snapshots, is_eligible)?.place(Uuid::now_v7(), name, &needs)
        };
        let placement = match place(Some(self.replication.host_id())) {
            Ok(here) if here.obstacle.is_none() => here,
            _ => place(None)?,
        };
        Ok(self.restore_host(placement.host))
    }

    fn restore_host(&self, id: Uuid) -> RestoreHost {
        RestoreHost {
            id,
            name: self.replication.host_name(id),
        }
    }
}
