//! The part of the model that covers what the pool has on record: its register, its pins and its backups.

use std::time::UNIX_EPOCH;

use api::{BackupInfo, Presence, RetentionReason};
use rand::seq::IteratorRandom as _;
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

use super::{Model, Operation};
use crate::backups::find_instance_id;
use crate::data_safety::cluster::{Cluster, HOSTS, HostSlot};
use crate::data_safety::hosts::start_host;
use crate::data_safety::journal;
use crate::pool_cli::CommandLine as _;

/// A clock offset that makes the daily pruning due, but is no jump to the agent.
const NEXT_DAY_HOURS: i16 = 25;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retirement {
    Delete,
    Reinstall,
}

#[derive(Default)]
pub struct Records {
    /// The other instances that at least two hosts know of, each with its host.
    register: Vec<(HostSlot, Uuid, Presence)>,
    pinned: Vec<BackupInfo>,
    newest: Option<BackupInfo>,
    /// The last backups before the data went back.
    diverged: Vec<BackupInfo>,
    /// Whether a clock has been off by so much that those may have expired.
    has_skipped_a_month: bool,
}

impl Records {
    /// Pins a backup through `host`, and waits until the members that are up know.
    pub async fn pin(&mut self, cluster: &Cluster, host: HostSlot, backup: BackupInfo) {
        cluster
            .wait_for_retention(host, &backup.backup, RetentionReason::Newest)
            .await;
        let through = &cluster.hosts[host];
        let pinned = through
            .client
            .pin_restore_point(&through.context, &backup.backup, true)
            .await;
        pinned.expect("the backup is pinned");

        let pool = through
            .client
            .pool(&through.context)
            .await
            .expect("the pool is returned");
        for host in HOSTS {
            if cluster.is_up[host] && pool.member(cluster.host_ids[host]).is_some() {
                cluster
                    .wait_for_retention(host, &backup.backup, RetentionReason::Pinned)
                    .await;
            }
        }
        self.pinned.push(backup);
    }

    pub fn note_divergence(&mut self) {
        self.diverged.extend(self.newest.clone());
    }

    pub fn note_clock(&mut self, hours: i16) {
        self.has_skipped_a_month |= hours.abs() > NEXT_DAY_HOURS;
    }

    pub fn note_removal(&mut self, removed: HostSlot) {
        for (host, _, presence) in &mut self.register {
            if *host == removed && *presence == Presence::Existing {
                *presence = Presence::Lost;
            }
        }
    }
}

impl Model {
    /// Returns whether the hosts that are up know all records: each was made with two of the three up.
    fn has_majority(&self) -> bool {
        self.usable_hosts().count() >= 2
    }

    pub(super) fn record_operations(&self, rng: &mut ChaCha8Rng) -> Vec<Operation> {
        let host = self.usable_hosts().choose(rng).expect("a host is up");
        let mut operations = Vec::new();

        if self.has_majority() {
            operations
                .extend([Retirement::Delete, Retirement::Reinstall].map(|how| Operation::Retire(host, how)));
        }
        if self.has_majority() && self.is_usable(self.owner) {
            operations.push(Operation::Pin(host));
            operations.extend(self.records.newest.iter().flat_map(|_| [Operation::Prune; 2]));
        }
        operations
    }

    pub(super) async fn back_up(&mut self) -> BackupInfo {
        let backup = self.cluster.back_up(self.owner).await;
        self.newest_backup = Some(self.journal.clone());
        self.records.newest = Some(backup.clone());
        backup
    }

    pub(super) async fn retire(&mut self, host: HostSlot, retirement: Retirement) {
        let name = format!("retired-{}", self.records.register.len());
        let (id, _) = self.cluster.create_bystander(host, &name).await;
        self.cluster.back_up_instance(host, id).await;

        let agent_host = &self.cluster.hosts[host];
        let on_host = format!("--on {}", self.cluster.host_ids[host]);
        match retirement {
            Retirement::Delete => self.cluster.delete(host, id).await,
            Retirement::Reinstall => {
                agent_host.succeed(&format!("instance reinstall {id} --yes {on_host}"));
                let successor = find_instance_id(agent_host, &name).await;
                self.records.register.push((host, successor, Presence::Existing));
            }
        }

        agent_host.succeed(&format!("recycle-bin purge {id} --yes {on_host}"));
        self.records.register.push((host, id, Presence::Deleted));
    }

    pub(super) async fn prune(&mut self) {
        self.back_up().await;

        // A pruning is due once the last one is a day ago, or in the future.
        let now_ms = UNIX_EPOCH.elapsed().expect("the clock is set").as_millis();
        let is_in_future =
            u128::try_from(self.cluster.pruned_at(self.owner).unix_ms()).is_ok_and(|at| at > now_ms);
        self.set_clock(self.owner, if is_in_future { 0 } else { NEXT_DAY_HOURS })
            .await;

        self.cluster.prune(self.owner).await;
    }

    pub(super) async fn check_records(&self) {
        let Records {
            register,
            pinned,
            newest,
            diverged,
            has_skipped_a_month,
        } = &self.records;
        let held = diverged.iter().filter(|_| !has_skipped_a_month);
        for backup in pinned.iter().chain(newest).chain(held) {
            assert!(
                self.cluster.backup_folder().contains(backup),
                "{backup:?} was pruned\n{}",
                self.cluster.describe().await
            );
        }

        if !self.has_majority() {
            return;
        }
        for host in self.usable_hosts() {
            for (_, id, presence) in register {
                self.cluster.wait_for_presence(host, *id, *presence).await;
            }
            for backup in pinned {
                self.cluster
                    .wait_for_retention(host, &backup.backup, RetentionReason::Pinned)
                    .await;
            }
            if self.is_usable(self.owner) {
                self.cluster
                    .wait_for_presence(host, self.cluster.id, Presence::Existing)
                    .await;
            }
        }
    }

    /// Destroys all hosts, and restores the pool on a new one.
    pub(super) async fn check_total_loss(mut self) {
        // The pool's records reach the backup folder only while a host has backups enabled.
        let has_current_records = self.has_majority() && self.is_usable(self.owner);
        if has_current_records {
            self.back_up().await;
        }
        let Some(expected) = self.newest_backup else {
            return;
        };

        let id = self.cluster.id;
        let folder = self.cluster.backup_folder.take().expect("a backup exists");
        drop(self.cluster);
        let new = start_host();
        new.succeed(&format!(
            "backup restore-all {} --yes --wait",
            folder.source_options(&new)
        ));

        let dir = new.agent.state_dir().join(format!("instances/{id}"));
        let read = support::wait_until_async(
            "the disk can be read",
            crate::agent_host::BOOT_TIMEOUT,
            async || journal::read(&dir),
        );
        assert_eq!(read.await.ok(), Some(expected), "{}", new.agent.log());
        if !has_current_records {
            return;
        }

        assert_eq!(new.column("instance list", "/spec/name"), ["db"]);
        let points = new
            .client
            .restore_points(&new.context)
            .await
            .expect("restore points are listed")
            .points;
        for backup in &self.records.pinned {
            let point = points.iter().find(|point| point.info.backup == backup.backup);
            assert_eq!(point.map(|point| point.retention), Some(RetentionReason::Pinned));
        }
    }
}
