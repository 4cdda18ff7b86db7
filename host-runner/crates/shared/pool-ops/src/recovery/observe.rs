//! Builds the [`PoolModel`] from the hosts' reports.

use std::collections::{BTreeMap, BTreeSet};

use api::protection_rules::RepositoryReach;
use api::{BackupInfo, BackupJobStatus, BackupStatus, Instance};
use uuid::Uuid;

use super::ObservedHost;
use super::model::{BackupPlan, ModelInstance, PoolModel};
use crate::inventory::deduplicate_instances;

impl<'a> PoolModel<'a> {
    /// Models what the hosts report. They know only their own instances, and the last backup of each; an agent adds
    /// the instance register and the catalog of restore points.
    pub fn observe(hosts: &'a [ObservedHost]) -> Self {
        let connected = || hosts.iter().filter(|host| host.is_connected);
        let networks = hosts.iter().filter_map(|host| host.info.links.as_ref());
        let peers = networks
            .flat_map(|network| &network.machines)
            .map(|peer| peer.machine);

        let reported = hosts
            .iter()
            .flat_map(|host| host.instances.iter().map(|instance| (host.info.id, instance)));
        let instances = deduplicate_instances(reported)
            .filter_map(|(host, instance)| Some((instance.id, model_instance(host, instance)?)));

        let statuses: Vec<_> = connected()
            .filter_map(|host| Some((host.info.id, host.backups.as_ref()?)))
            .collect();

        Self {
            members: hosts.iter().map(|host| host.info.id).chain(peers).collect(),
            responding: connected().map(|host| host.info.id).collect(),
            hosts,
            instances: instances.collect(),
            jobs: jobs(&statuses),
            restore_points: connected().flat_map(last_backups).collect(),
            copied_only_to_removed_host: BTreeSet::new(),
            saved_keys: None,
        }
    }
}

/// Returns `None` for an instance that has no data of its own.
fn model_instance(host: Uuid, instance: &Instance) -> Option<ModelInstance> {
    let spec = &instance.spec;
    let has_data = !spec.disks.is_empty() && !spec.placement.is_stateless_member();
    let replica_host = instance.copy.as_ref().map(|copy| {
        copy.complete_replica()
            .map_or(copy.machine, |replica| replica.machine)
    });

    (has_data && !api::is_throwaway(instance.id)).then(|| ModelInstance {
        name: spec.name.clone(),
        group: spec.placement.group.clone(),
        host,
        replica_host,
        architecture: instance.architecture,
        memory: spec.guaranteed_memory(),
    })
}

/// Returns the last backup of each instance at each of a host's targets, newest first.
fn last_backups(host: &ObservedHost) -> Vec<(BackupInfo, RepositoryReach)> {
    let mut backups = Vec::new();

    for repository in host.repositories() {
        for status in host.backups.iter().flat_map(|status| &status.instances) {
            let Some(&taken_at) = repository.last_backups.get(&status.instance) else {
                continue;
            };
            let info = BackupInfo {
                backup: String::new(),
                machine: host.info.id,
                machine_name: String::new(),
                instance: status.instance,
                name: status.name.clone(),
                taken_at,
            };
            backups.push((info, host.reach_of(&repository)));
        }
    }

    backups.sort_by_key(|(info, _)| std::cmp::Reverse(info.taken_at));
    backups
}

/// While an edit is still being gossiped, the first host's version of a job counts.
fn jobs(statuses: &[(Uuid, &BackupStatus)]) -> BTreeMap<Uuid, BackupPlan> {
    let mut jobs = BTreeMap::new();

    for (host, status) in statuses {
        for job in status.jobs.iter().flatten() {
            let plan = jobs.entry(job.job.id).or_insert_with(|| job_plan(job));
            plan.failing_hosts.extend(job.problem.as_ref().map(|_| *host));
        }
        jobs.extend(older_agent_plan(*host, status).map(|plan| (*host, plan)));
    }
    jobs
}

fn job_plan(status: &BackupJobStatus) -> BackupPlan {
    let spec = &status.job.spec;
    BackupPlan {
        host: spec.host,
        selection: spec.selection.clone(),
        target: spec.target.clone(),
        offsite: status.offsite.as_ref().map(|offsite| offsite.copy.target.clone()),
        is_paused: spec.is_paused,
        failing_hosts: BTreeSet::new(),
    }
}

/// Returns the job that the own settings of a 0.4.0 agent will become.
fn older_agent_plan(host: Uuid, status: &BackupStatus) -> Option<BackupPlan> {
    let config = status.settings_outside_jobs()?;
    Some(BackupPlan {
        host: Some(host),
        target: config.destination(),
        selection: config.only.clone(),
        offsite: None,
        is_paused: false,
        failing_hosts: BTreeSet::new(),
    })
}
