//! Random sequences of operations on real agents, checked against a model after every step.
//!
//! The invariants:
//! - The instance never runs twice. [`Cluster::wait`] checks this on every poll.
//! - The owner has exactly the acknowledged records, minus those discarded by a failover, rollback or
//!   restore.
//! - Records discarded by a failover or restore stay on the host that had them.
//! - Once a complete replica exists, one always does, except right after it has been promoted or superseded
//!   by a restore.
//! - Disk changes, rollbacks and the passing of time reach the replica automatically.
//! - Every instance keeps its address, and no two have the same.
//! - A restore by name gives the newest backup, whichever host made it and whatever its clock said.
//! - Protection either works or raises an alert.
//! - Every host's register tells existing, deleted and lost instances apart.
//! - Pruning takes neither a pinned backup, nor an instance's newest, nor the last before its data went back.
//! - After the loss of all hosts, which ends a sequence, the recovery key brings back the newest data and the pins, and no
//!   deleted instance.
//!
//! `make sequences SEEDS=200 FROM=1` runs many sequences; every third seed enables HA.

mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Instant;

use api::{BackupInfo, DiskSpec, ErrorCode, Instance, Mib, Problem, RunState};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

use self::records::{Records, Retirement};
use super::cluster::{Cluster, HOSTS, HostSlot};
use super::journal;
use crate::seeds::{env_number, failed_seeds, run_seeds};

/// Length of a sequence unless `STEPS` is set, as `make sequences` does.
const DEFAULT_STEPS: u64 = 6;
const DISKS_MAX: usize = 3;
const BYSTANDERS_MAX: usize = 2;
/// What a clock may be set to, in hours from the true time. Any two differ by more than the replication interval.
const CLOCK_OFFSETS: [i16; 4] = [0, 25, 366 * 24, -30 * 24];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Migrate(HostSlot),
    Fail(HostSlot),
    PowerOn(HostSlot),
    PromoteReplica(HostSlot),
    Restore(HostSlot),
    Snapshot,
    RollBack,
    Resize,
    AddDisk,
    ChangeReplicaHost(HostSlot),
    RemoveHost(HostSlot),
    /// Removes a host unless that has happened, and joins a new one in its place.
    ReplaceHost(HostSlot),
    Reboot(HostSlot),
    /// Cuts the power of all members that are up, and restores it.
    RebootAll,
    SetClock(HostSlot, i16),
    /// Creates another instance while a host is off, perhaps right after a reboot.
    Create {
        host: HostSlot,
        reboots: bool,
    },
    /// Makes a backup with the owner's clock at this offset.
    BackUp(i16),
    RestoreByName(HostSlot),
    /// Creates another instance, backs it up, and ends it.
    Retire(HostSlot, Retirement),
    /// Makes a backup, and pins it through this host.
    Pin(HostSlot),
    /// Makes a backup, and lets the owner prune.
    Prune,
}

/// The expected state of the cluster.
struct Model {
    cluster: Cluster,
    /// The host with the latest ownership epoch, whether it is up or not.
    owner: HostSlot,
    /// The owner's journal.
    journal: String,
    /// The sizes of the owner's disks.
    disks: Vec<Mib>,
    /// The host that the owner replicates to; `None` from its removal until the owner has chosen another.
    target: Option<HostSlot>,
    /// The host with the newest complete replica.
    replica: Option<HostSlot>,
    /// Whether the owner has changes that it must replicate automatically.
    is_replication_due: bool,
    snapshot: Option<(Uuid, String)>,
    /// A backup of the initial state.
    backup: Option<(BackupInfo, String, Vec<Mib>)>,
    /// The journal in the newest backup.
    newest_backup: Option<String>,
    address: Ipv4Addr,
    /// The other instances of the pool, with their hosts and addresses.
    bystanders: Vec<(HostSlot, Uuid, Ipv4Addr)>,
    clocks: [i16; 3],
    /// Former owners that failed and have not learned of the failover yet, with their journals.
    stale_owners: BTreeMap<HostSlot, String>,
    /// Journals that must stay on their hosts.
    preserved: Vec<(HostSlot, String)>,
    /// The hosts that have seen the latest ownership epoch.
    informed: BTreeSet<HostSlot>,
    removed: Option<HostSlot>,
    records: Records,
}

impl Model {
    async fn new(has_ha: bool, has_backup: bool) -> Self {
        let mut cluster = Cluster::with_replica(has_ha).await;
        let (journal, disks) = ("0".to_owned(), vec![Mib(8)]);
        let mut records = Records::default();
        let mut backup = None;
        if has_backup {
            let initial = cluster.back_up(0).await;
            // It must be there for any later restore.
            records.pin(&cluster, 0, initial.clone()).await;
            backup = Some((initial, journal.clone(), disks.clone()));
        }
        Self {
            address: cluster.wait_for_address(0, cluster.id).await,
            newest_backup: has_backup.then(|| journal.clone()),
            bystanders: Vec::new(),
            clocks: [0; 3],
            cluster,
            owner: 0,
            journal,
            disks,
            target: Some(1),
            replica: Some(1),
            is_replication_due: false,
            snapshot: None,
            backup,
            stale_owners: BTreeMap::new(),
            preserved: Vec::new(),
            informed: HOSTS.into(),
            removed: None,
            records,
        }
    }

    /// Returns whether the host is up and still a pool member.
    fn is_usable(&self, host: HostSlot) -> bool {
        self.cluster.is_up[host] && self.removed != Some(host)
    }

    fn usable_hosts(&self) -> impl Iterator<Item = HostSlot> {
        HOSTS.into_iter().filter(|host| self.is_usable(*host))
    }

    /// Returns the operations that are valid in the current state. Excludes a failover or restore while no
    /// reachable host has the latest epoch, because it could not be ordered against the earlier ones.
    fn operations(&self) -> Vec<Operation> {
        let is_epoch_known = self.usable_hosts().any(|host| self.informed.contains(&host));
        let usable = self.usable_hosts().count();
        let mut operations = Vec::new();
        for host in HOSTS {
            if self.is_usable(host) {
                // With HA a second failure would cost the quorum.
                if usable > if self.cluster.has_ha { 2 } else { 1 } {
                    operations.extend([Operation::Fail(host)].repeat(if host == self.owner { 3 } else { 1 }));
                }
            } else if !self.cluster.is_up[host] {
                operations.extend(
                    self.can_power_on(host, is_epoch_known)
                        .then_some(Operation::PowerOn(host)),
                );
                if self.removed.is_none()
                    && usable == 2
                    && (host != self.owner || self.replica.is_some() || self.backup.is_some())
                {
                    operations.push(Operation::RemoveHost(host));
                }
            }
        }
        let can_restore =
            |host: &HostSlot| self.backup.is_some() && self.cluster.replica_journal(*host).is_none();
        if self.is_usable(self.owner) {
            let others = || {
                HOSTS
                    .into_iter()
                    .filter(|host| *host != self.owner && self.removed != Some(*host))
            };
            operations.extend(
                others()
                    .filter(|host| self.is_usable(*host))
                    .map(Operation::Migrate),
            );
            operations.extend(others().map(Operation::ChangeReplicaHost));
            operations.extend(Some(self.owner).filter(can_restore).map(Operation::Restore));
            operations.push(Operation::Resize);
            operations.extend((self.disks.len() < DISKS_MAX).then_some(Operation::AddDisk));
            operations.extend(
                [self.snapshot
                    .as_ref()
                    .map_or(Operation::Snapshot, |_| Operation::RollBack); 2],
            );
        } else if is_epoch_known {
            operations.extend(
                self.replica
                    .filter(|host| self.is_usable(*host))
                    .map(Operation::PromoteReplica),
            );
            operations.extend(self.usable_hosts().filter(can_restore).map(Operation::Restore));
        }
        operations
    }

    /// Returns the valid operations that stand for the passing of months.
    fn ageing_operations(&self, rng: &mut ChaCha8Rng) -> Vec<Operation> {
        let usable: Vec<HostSlot> = self.usable_hosts().collect();
        let host = *usable.choose(rng).expect("a host is up");
        let can_boot_owner = self.is_usable(self.owner) && self.can_power_on(self.owner, true);
        // With HA, the reboot of one of two hosts would fence the instance at an unknown time.
        let can_reboot = (host != self.owner || can_boot_owner) && (!self.cluster.has_ha || usable.len() > 2);
        let mut operations = Vec::new();
        operations.extend(can_reboot.then_some(Operation::Reboot(host)));
        operations.extend(can_boot_owner.then_some(Operation::RebootAll));
        operations.extend(
            self.newest_backup
                .as_ref()
                .map(|_| Operation::RestoreByName(host)),
        );
        for host in [host, self.owner]
            .into_iter()
            .filter(|host| self.is_usable(*host))
        {
            let hours = *CLOCK_OFFSETS.choose(rng).expect("there are offsets");
            operations.extend((hours != self.clocks[host]).then_some(Operation::SetClock(host, hours)));
        }
        if self.is_usable(self.owner) {
            let hours = *CLOCK_OFFSETS.choose(rng).expect("there are offsets");
            operations.extend([Operation::BackUp(hours); 2]);
        }
        if let Some(absent) = HOSTS.into_iter().find(|host| !self.is_usable(*host)) {
            let create = |reboots| Operation::Create { host, reboots };
            if self.bystanders.len() < BYSTANDERS_MAX {
                operations.extend([create(false), create(can_reboot)]);
            }
            if usable.len() == 2 && absent != self.owner {
                operations.extend([Operation::ReplaceHost(absent); 4]);
            }
        }
        operations
    }

    /// Returns whether the model can predict the host's behaviour when it is powered on again.
    fn can_power_on(&self, host: HostSlot, is_epoch_known: bool) -> bool {
        if host == self.owner {
            // A removed owner forms its own pool, and an owner whose replica host is down waits for it.
            self.removed != Some(host) && self.replica.is_none_or(|replica| self.is_usable(replica))
        } else {
            is_epoch_known || !self.stale_owners.contains_key(&host)
        }
    }

    async fn apply(&mut self, operation: Operation) {
        let owner = self.owner;
        match operation {
            Operation::Migrate(target) => self.migrate(target).await,
            Operation::Fail(host) => self.fail(host).await,
            Operation::PowerOn(host) => self.power_on(host).await,
            Operation::PromoteReplica(host) => {
                let (journal, disks) = self.read_replica(host).await;
                self.cluster
                    .promote_replica(host, false)
                    .await
                    .expect("replica is promoted");
                self.record_takeover(host, journal, disks).await;
            }
            Operation::Restore(host) => self.restore(host).await,
            Operation::Snapshot => {
                self.snapshot = Some((self.cluster.take_snapshot(owner).await, self.journal.clone()));
            }
            Operation::RollBack => {
                let (snapshot, journal) = self.snapshot.clone().expect("a snapshot exists");
                self.cluster.roll_back(owner, snapshot).await;
                self.records.note_divergence();
                (self.journal, self.is_replication_due) = (journal, true);
            }
            Operation::Resize => self.change_disks(|disks| disks[0].0 += 4).await,
            Operation::AddDisk => self.change_disks(|disks| disks.push(Mib(4))).await,
            Operation::ChangeReplicaHost(target) => {
                self.cluster.set_replica_host(owner, target).await;
                (self.target, self.is_replication_due) = (Some(target), true);
            }
            Operation::RemoveHost(host) => self.remove_host(host).await,
            Operation::ReplaceHost(host) => self.replace_host(host).await,
            Operation::Reboot(host) => self.reboot(&[host]).await,
            Operation::RebootAll => self.reboot(&self.usable_hosts().collect::<Vec<_>>()).await,
            Operation::SetClock(host, hours) => self.set_clock(host, hours).await,
            Operation::Create { host, reboots } => {
                if reboots {
                    self.reboot(&[host]).await;
                }
                let name = format!("other-{}", Uuid::now_v7().simple());
                let (id, address) = self.cluster.create_bystander(host, &name).await;
                self.bystanders.push((host, id, address));
            }
            Operation::BackUp(hours) => {
                self.set_clock(owner, hours).await;
                self.back_up().await;
                self.check_restore_by_name(owner).await;
            }
            Operation::RestoreByName(host) => self.check_restore_by_name(host).await,
            Operation::Retire(host, retirement) => self.retire(host, retirement).await,
            Operation::Pin(host) => {
                let backup = self.back_up().await;
                self.records.pin(&self.cluster, host, backup).await;
            }
            Operation::Prune => self.prune().await,
        }
    }

    async fn set_clock(&mut self, host: HostSlot, hours: i16) {
        self.cluster.set_clock(host, hours).await;
        self.is_replication_due |= host == self.owner && hours != self.clocks[host];
        self.clocks[host] = hours;
        self.records.note_clock(hours);
    }

    async fn remove_host(&mut self, host: HostSlot) {
        self.cluster.remove_host(host).await;
        self.removed = Some(host);
        self.records.note_removal(host);
        self.replica.take_if(|replica| *replica == host);
        self.target.take_if(|target| *target == host);
        self.bystanders.retain(|(on, ..)| *on != host);
    }

    async fn replace_host(&mut self, host: HostSlot) {
        if self.removed.is_none() {
            self.remove_host(host).await;
        }
        self.cluster.replace_host(host).await;
        (self.removed, self.clocks[host]) = (None, 0);
        self.preserved.retain(|(on, _)| *on != host);
        self.stale_owners.remove(&host);
        self.informed.remove(&host);
    }

    async fn reboot(&mut self, hosts: &[HostSlot]) {
        let owner = self.owner;
        // With HA, an owner that is slow to boot loses the instance.
        let successor = (self.replica).filter(|_| self.cluster.has_ha && hosts.contains(&owner));
        let mut replicated = None;
        if let Some(successor) = successor.filter(|host| self.is_usable(*host)) {
            replicated = Some((successor, self.read_replica(successor).await));
        }
        for host in hosts {
            self.cluster.power_off(*host);
        }
        for host in hosts {
            self.cluster.power_on(*host);
        }
        if let Some((successor, (journal, disks))) = replicated {
            let is_running = |state: Instance| state.state == RunState::Running;
            let has_failed_over = async || match self.cluster.instance(successor).await {
                Some(_) => Some(true),
                None => is_running(self.cluster.instance(owner).await?).then_some(false),
            };
            if self
                .cluster
                .wait("the instance runs again", has_failed_over)
                .await
            {
                self.record_takeover(successor, journal, disks).await;
            }
        }
        for host in hosts {
            self.wait_until_booted(*host).await;
        }
    }

    async fn change_disks(&mut self, change: impl FnOnce(&mut Vec<Mib>)) {
        change(&mut self.disks);
        let disks = self.disks.iter().copied().map(DiskSpec::new).collect();
        self.cluster.change_disks(self.owner, |old| *old = disks).await;
        self.is_replication_due = true;
    }

    async fn migrate(&mut self, target: HostSlot) {
        let source = self.owner;
        self.cluster.migrate(source, target).await;
        if self.replica == Some(target) {
            self.replica = Some(source);
        }
        if self.target == Some(target) {
            self.target = Some(source);
        }
        (self.owner, self.is_replication_due) = (target, true);
        self.informed = self.usable_hosts().collect();
    }

    async fn fail(&mut self, host: HostSlot) {
        let successor = self.replica.filter(|_| self.cluster.has_ha && host == self.owner);
        self.cluster.power_off(host);
        if let Some(successor) = successor {
            let (journal, disks) = self.read_replica(successor).await;
            self.record_takeover(successor, journal, disks).await;
        }
    }

    async fn power_on(&mut self, host: HostSlot) {
        self.cluster.power_on(host);
        self.wait_until_booted(host).await;
    }

    async fn wait_until_booted(&mut self, host: HostSlot) {
        if let Some(journal) = self.stale_owners.remove(&host) {
            self.cluster.wait_for_orphan(host, &journal).await;
        }
        if self.cluster.has_ha && self.is_usable(host) {
            self.cluster.wait_for_quorum(host).await;
        }
    }

    async fn restore(&mut self, host: HostSlot) {
        let (backup, journal, disks) = self.backup.as_ref().expect("a backup exists");
        let (journal, disks) = (journal.clone(), disks.clone());
        if let Some(replica) = self.replica.filter(|_| host != self.owner) {
            let newer = self
                .cluster
                .replica_journal(replica)
                .filter(|newer| !journal.starts_with(newer));
            self.preserved.extend(newer.map(|newer| (replica, newer)));
        }
        if host == self.owner {
            // Otherwise the restore would wait a minute for a graceful shutdown.
            self.cluster.stop(host).await;
        }
        self.cluster
            .restore(host, backup)
            .await
            .expect("backup is restored");
        self.record_takeover(host, journal, disks).await;
    }

    async fn read_replica(&self, host: HostSlot) -> (String, Vec<Mib>) {
        let read = async || {
            self.cluster
                .replica_journal(host)
                .zip(self.cluster.replica(host).await)
        };
        let (journal, replica) = self.cluster.wait("the replica can be read", read).await;
        (
            journal,
            replica.spec.disks.iter().map(|disk| disk.size_mib).collect(),
        )
    }

    /// Updates the model after a failover or restore to `host`, which starts from `journal`.
    async fn record_takeover(&mut self, host: HostSlot, journal: String, disks: Vec<Mib>) {
        self.records.note_divergence();
        let discarded = std::mem::replace(&mut self.journal, journal);
        self.preserved.push((self.owner, discarded.clone()));
        if host != self.owner {
            self.stale_owners.insert(self.owner, discarded);
        }
        self.cluster.wait_until_running(host).await;
        let instance = self
            .cluster
            .wait_for(host, "replication is enabled again", |state| state.copy.is_some())
            .await;
        self.snapshot
            .take_if(|(id, _)| instance.snapshots.iter().all(|snapshot| snapshot.id != *id));
        (self.owner, self.disks, self.target) = (host, disks, self.target_of(&instance));
        (self.replica, self.is_replication_due) = (None, true);
        self.informed = self.usable_hosts().collect();
    }

    /// Returns the instance's replication target, unless that is no member.
    fn target_of(&self, instance: &Instance) -> Option<HostSlot> {
        let target = instance.copy.as_ref()?.machine;
        let mut members = HOSTS.into_iter().filter(|host| self.removed != Some(*host));
        members.find(|host| self.cluster.host_ids[*host] == target)
    }

    async fn check_restore_by_name(&self, host: HostSlot) {
        let restored = self.cluster.journal_restored_by_name(host).await;
        assert_eq!(
            Some(restored),
            self.newest_backup,
            "a restore by name gave an older backup"
        );
    }

    async fn check_addresses(&self) {
        let cluster = &self.cluster;
        let instances = self.bystanders.iter().copied();
        let mut given = BTreeSet::new();
        for (host, id, address) in instances.chain([(self.owner, cluster.id, self.address)]) {
            assert!(
                given.insert(address),
                "{address} was given twice\n{}",
                cluster.describe().await
            );
            if self.is_usable(host) {
                let current = cluster.wait_for_address(host, id).await;
                assert_eq!(current, address, "{}", cluster.describe().await);
            }
        }
        for host in self.usable_hosts() {
            let problems = cluster.problems(host).await;
            let is_duplicate = |problem| matches!(problem, &Problem::DuplicateAddress { .. });
            assert!(
                !problems.iter().any(is_duplicate),
                "host {host} reports {problems:?}"
            );
        }
    }

    /// Waits for an alert about each protection that cannot work. Those that can are put to the test by
    /// [`Self::wait_for_replication`] and by the next failure.
    async fn check_alerts(&mut self) {
        if !self.target.is_some_and(|target| self.is_usable(target)) {
            if let Some(target) = self.target {
                // Otherwise the next attempt would be in an hour.
                self.cluster.set_replica_host(self.owner, target).await;
                self.is_replication_due = true;
            }
            let is_alert = |problem: &Problem| {
                matches!(
                    problem,
                    Problem::ReplicationFailing { .. } | Problem::ReplicationLate { .. }
                )
            };
            self.wait_for_alert("replication", is_alert).await;
        }
        if self.cluster.has_ha && self.usable_hosts().count() < HOSTS.len() {
            let is_alert = |problem: &Problem| {
                matches!(
                    problem,
                    Problem::MachineSilent { .. }
                        | Problem::HaVotersMissing { .. }
                        | Problem::HaUnavailable { .. }
                )
            };
            self.wait_for_alert("HA", is_alert).await;
        }
    }

    async fn wait_for_alert(&self, protection: &str, is_alert: fn(&Problem) -> bool) {
        let is_raised = async || {
            for host in self.usable_hosts() {
                if self.cluster.problems(host).await.iter().any(is_alert) {
                    return Some(());
                }
            }
            None
        };
        let description = format!("a host reports that {protection} cannot work");
        self.cluster.wait(&description, is_raised).await;
    }

    /// Checks the invariants, waits for any due replication, and appends one more record.
    async fn check(&mut self) {
        let cluster = &self.cluster;
        for (host, journal) in &self.preserved {
            let is_preserved = async || cluster.journals(*host).contains(journal).then_some(());
            cluster
                .wait(&format!("host {host} still has {journal:?}"), is_preserved)
                .await;
        }
        if self.replica.is_some() {
            // Scan twice, because the replica may change hosts during a scan.
            let hosts = [HOSTS, HOSTS].concat();
            let exists = hosts
                .iter()
                .any(|host| *host != self.owner && cluster.replica_dir(*host).join("copy.json").exists());
            assert!(
                exists,
                "no complete replica is left\n{}",
                cluster.describe().await
            );
        }
        self.check_addresses().await;
        self.check_records().await;
        if !self.is_usable(self.owner) {
            return;
        }
        let instance = cluster.wait_until_running(self.owner).await;
        let sizes: Vec<Mib> = instance.spec.disks.iter().map(|disk| disk.size_mib).collect();
        assert_eq!(sizes, self.disks);
        let read = async || journal::read(&cluster.instance_dir(self.owner));
        let journal = cluster.wait("the owner's disk can be read", read).await;
        assert_eq!(journal, self.journal, "{}", cluster.describe().await);
        self.wait_for_replication().await;
        self.check_alerts().await;
        if let Some(replica) = self.replica.filter(|host| self.is_usable(*host)) {
            let refusal = self
                .cluster
                .promote_replica(replica, false)
                .await
                .expect_err("promotion is refused while the owner is up");
            assert_eq!(refusal.to_api().code, ErrorCode::MayRunElsewhere);
        }
        let record = self.cluster.append(self.owner).await;
        self.journal.push(record);
    }

    async fn wait_for_replication(&mut self) {
        if self.target.is_none() && self.usable_hosts().count() > 1 {
            let chosen = async || self.target_of(&self.cluster.instance(self.owner).await?);
            let target = self
                .cluster
                .wait("the owner has chosen another replica host", chosen)
                .await;
            (self.target, self.is_replication_due) = (Some(target), true);
        }
        let cluster = &self.cluster;
        let Some(target) = (self.target).filter(|target| self.is_replication_due && self.is_usable(*target))
        else {
            return;
        };
        let is_current = async || {
            let copy = cluster.instance(self.owner).await?.copy?;
            let replica = cluster.replica(target).await?;
            let sizes: Vec<Mib> = replica.spec.disks.iter().map(|disk| disk.size_mib).collect();
            let is_confirmed =
                copy.machine == cluster.host_ids[target] && copy.taken_at == Some(replica.taken_at);
            (is_confirmed && sizes == self.disks && cluster.replica_journal(target)? == self.journal)
                .then_some(())
        };
        cluster
            .wait(
                &format!("host {target} has a replica with {:?}", self.journal),
                is_current,
            )
            .await;
        cluster.wait_until_protected(self.owner).await;
        // The previous replica is deleted once HA no longer relies on it.
        for other in self.usable_hosts().filter(|host| *host != target) {
            let is_released = async || cluster.replica(other).await.is_none().then_some(());
            cluster
                .wait(&format!("host {other} has released its replica"), is_released)
                .await;
        }
        (self.replica, self.is_replication_due) = (Some(target), false);
    }
}

async fn run_sequence(seed: u64) {
    let (mut rng, started_at) = (ChaCha8Rng::seed_from_u64(seed), Instant::now());
    let mut model = Model::new(seed.is_multiple_of(3), rng.random_bool(0.5)).await;
    model.check().await;
    for step in 1..=env_number("STEPS", DEFAULT_STEPS) {
        // Little can be checked while the owner is down, so favour the operations that end that state.
        let weight = if model.is_usable(model.owner) { 1 } else { 3 };
        let operations = [
            model.operations().repeat(weight),
            model.ageing_operations(&mut rng),
            model.record_operations(&mut rng),
        ]
        .concat();
        let Some(operation) = operations.choose(&mut rng).copied() else {
            break;
        };
        eprintln!(
            "seed {seed}, step {step}, after {} s: {operation:?}",
            started_at.elapsed().as_secs()
        );
        model.apply(operation).await;
        model.check().await;
    }

    eprintln!(
        "seed {seed}, after {} s: total loss",
        started_at.elapsed().as_secs()
    );
    Box::pin(model.check_total_loss()).await;
}

#[test]
fn random_sequences_preserve_the_invariants() {
    let failed = failed_seeds(&run_seeds(1, run_sequence));
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}
