//! The health problems of instances that backups should cover and do not, or that only backups can bring back.

use api::{BackupDestination, PeerState, Presence, Problem};

use super::{BackupManager, job_rules, lock};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;

impl BackupManager {
    pub async fn coverage_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();

        let instances = self.selected_but_not_backed_up().await;
        if !instances.is_empty() {
            problems.push(Problem::InstancesNotBackedUp { instances });
        }

        let instances = self.lost_instances_to_report();
        if !instances.is_empty() {
            problems.push(Problem::InstancesLost { instances });
        }
        problems
    }

    /// Returns the names of this host's instances that only such jobs select as cannot run here.
    async fn selected_but_not_backed_up(&self) -> Vec<String> {
        let mut jobs = self.jobs_for_this_host();
        jobs.retain(|job| !job.spec.is_paused);

        // A host has one repository, so it runs only the jobs that have its target.
        let target = self.target_config().map(|target| target.destination);
        let has_setup_failed = lock(&self.target_failure).is_some();
        let is_usable = |wanted: &BackupDestination| {
            target
                .as_ref()
                .map_or(!has_setup_failed, |target| target == wanted)
        };

        let mut runnable = self.schedules();
        runnable.jobs.retain(|job| {
            let is_removed = job
                .spec
                .target
                .machine
                .is_some_and(|host| !self.replication.is_configured_peer(host));
            !is_removed && is_usable(&job.spec.target)
        });

        let is_selected = |record: &&InstanceRecord| jobs.iter().any(|job| job_rules::selects(job, record));
        let list = |records: &InstanceRecords| {
            records
                .values()
                .filter(|record| record.is_resident() && !record.spec.placement.is_stateless_member())
                .filter(is_selected)
                .filter(|record| !runnable.covers(record))
                .map(|record| record.spec.name.clone())
                .collect()
        };
        self.instances.registry.read(list).await
    }

    /// Of the reachable hosts, only that with the lowest ID reports them, so that they are notified once.
    fn lost_instances_to_report(&self) -> Vec<String> {
        let network = self.replication.cluster_network();
        let peers = network.peers_in_state(PeerState::Up);
        if peers.iter().any(|peer| *peer < self.replication.host_id()) {
            return Vec::new();
        }

        let entries = network.registered_instances().into_iter();
        let lost = entries.filter(|entry| entry.presence == Presence::Lost);
        lost.map(|entry| entry.name).collect()
    }
}
