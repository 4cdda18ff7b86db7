//! Three real agents with one [journal](super::journal) instance, and the operations that an administrator applies to them.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

use api::client::ClientError;
use api::{
    CreateInstance, DiskSpec, Instance, Mib, MigrateInstance, MigrationPhase, Problem, PromoteReplicaOptions,
    ReplicationConfig, RunState, StopInstance, StoredReplica, TakeSnapshot,
};
use support::TestHost;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use uuid::Uuid;

use super::backups::BackupFolder;
use super::hosts::start_host;
use super::journal;
use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
use crate::boot_sector::cloud_init_settings;
use crate::cluster_setup::{form_cluster, wait_for_peers};
use crate::failover::form_ha_pool;

/// Index of a host in [`Cluster::hosts`].
pub type HostSlot = usize;
pub const HOSTS: [HostSlot; 3] = [0, 1, 2];

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Cluster {
    pub hosts: [AgentHost; 3],
    pub host_ids: [Uuid; 3],
    pub is_up: [bool; 3],
    pub has_ha: bool,
    /// The ID of the instance under test.
    pub id: Uuid,
    pub switch: TestHost,
    /// Where all hosts write their backups; `None` until the first.
    pub backup_folder: Option<BackupFolder>,
    last_character: u8,
}

impl Cluster {
    /// Starts the hosts without an instance; see [`Self::create`].
    pub async fn start(has_ha: bool) -> Self {
        let hosts = HOSTS.map(|_| start_host());
        let (hosts, switch) = if has_ha {
            form_ha_pool(hosts).await
        } else {
            let switch = TestHost::new().expect("switch is created");
            switch
                .act_as_switch(hosts.iter().map(|host| &host.netns))
                .expect("hosts are connected to the switch");
            form_cluster(&hosts.each_ref()).await;
            (hosts, switch)
        };
        let mut host_ids = [Uuid::nil(); 3];
        for host in HOSTS {
            host_ids[host] = wait_for_peers(&hosts[host], 2).await.id;
        }
        journal::import_image(&hosts[0]);
        Self {
            hosts,
            host_ids,
            is_up: [true; 3],
            has_ha,
            id: Uuid::nil(),
            switch,
            backup_folder: None,
            last_character: b'/',
        }
    }

    /// Starts the hosts and creates the instance on the first, with one journal record and a replica on the
    /// second.
    pub async fn with_replica(has_ha: bool) -> Self {
        let mut cluster = Self::start(has_ha).await;
        cluster.create(vec![DiskSpec::new(Mib(8))]).await;
        cluster.append(0).await;
        cluster.replicate(0, 1).await;
        cluster
    }

    /// Creates the instance on the first host.
    pub async fn create(&mut self, disks: Vec<DiskSpec>) {
        self.id = self.create_on(0, "db", disks).await;
    }

    async fn create_on(&self, host: HostSlot, name: &str, disks: Vec<DiskSpec>) -> Uuid {
        let created = self.hosts[host].create_instance_with(name, |spec| {
            (spec.image, spec.first_boot) = (journal::IMAGE.to_owned(), Some(cloud_init_settings()));
            (spec.memory_mib, spec.disks, spec.ports) = (Mib(64), disks, Vec::new());
        });
        created.await
    }

    /// Creates and starts another instance than the one under test. Returns its ID and address.
    pub async fn create_bystander(&self, host: HostSlot, name: &str) -> (Uuid, Ipv4Addr) {
        let agent_host = &self.hosts[host];
        let images = agent_host.client.images(&agent_host.context).await;
        if !(images.expect("images are listed").iter()).any(|image| image.name == journal::IMAGE) {
            journal::import_image(agent_host);
        }
        let id = self.create_on(host, name, vec![DiskSpec::new(Mib(8))]).await;
        (id, self.wait_for_address(host, id).await)
    }

    /// Waits until an instance is running, and returns its address.
    pub async fn wait_for_address(&self, host: HostSlot, id: Uuid) -> Ipv4Addr {
        let agent_host = &self.hosts[host];
        let address = async || {
            let instance = agent_host.client.instance(&agent_host.context, id).await.ok()?;
            instance.address.filter(|_| instance.state == RunState::Running)
        };
        self.wait(&format!("{id} runs on host {host} with an address"), address)
            .await
    }

    /// Deletes any instance, and waits until it is gone.
    pub async fn delete(&self, host: HostSlot, id: Uuid) {
        let AgentHost { client, context, .. } = &self.hosts[host];
        // The guest ignores the power button.
        client
            .stop(context, id, &StopInstance::force())
            .await
            .expect("stop is accepted");
        client.delete(context, id).await.expect("deletion is accepted");
        let is_gone = async || {
            let instances = client.instances(context).await.ok()?;
            instances.iter().all(|instance| instance.id != id).then_some(())
        };
        self.wait("the instance is deleted", is_gone).await;
    }

    /// Polls until `condition` returns a value, asserting on every poll that the instance is not running on
    /// two hosts.
    pub async fn wait<T>(&self, description: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + BOOT_TIMEOUT;
        loop {
            let twice = self.running_twice().await;
            assert!(
                twice.is_none(),
                "the instance is running on both hosts {twice:?}\n{}",
                self.describe().await
            );
            if let Some(value) = condition().await {
                return value;
            }
            assert!(
                Instant::now() < deadline,
                "timed out waiting until {description}\n{}",
                self.describe().await
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn running_twice(&self) -> Option<(HostSlot, HostSlot)> {
        // The source of a migration reports a paused guest as running until the handover completes.
        let is_executing = async |host| {
            let is_handed_over = |state: &Instance| {
                state
                    .moving
                    .as_ref()
                    .is_some_and(|migration| migration.step == MigrationPhase::HandingOver)
            };
            let instance = self.instance(host).await;
            instance.is_some_and(|state| {
                matches!(state.state, RunState::Running | RunState::Stopping) && !is_handed_over(&state)
            })
        };
        let mut first = None;
        for host in HOSTS {
            match first {
                _ if !is_executing(host).await => {}
                // Check the first host again, because the instance may have stopped there in the meantime.
                Some(first) if is_executing(first).await => return Some((first, host)),
                _ => first = Some(host),
            }
        }
        None
    }

    /// Returns each host's instance state, journals and log, for a failure message.
    pub async fn describe(&self) -> String {
        let mut text = String::new();
        for (host, agent_host) in self.hosts.iter().enumerate() {
            let (id, instance, journals) = (
                self.host_ids[host],
                self.instance(host).await,
                self.journals(host),
            );
            let instance = serde_json::to_string(&instance).expect("instance serializes");
            // Polling for the instance fills the log with rejections.
            let log = agent_host.agent.log();
            let log: Vec<&str> = log
                .lines()
                .filter(|line| !line.contains("code=InstanceNotFound"))
                .collect();
            writeln!(
                text,
                "== host {host} ({id}): {journals:?}\n{instance}\n{}",
                log.join("\n")
            )
            .expect("writing to a string succeeds");
        }
        text
    }

    pub async fn instance(&self, host: HostSlot) -> Option<Instance> {
        let agent_host = self.is_up[host].then(|| &self.hosts[host])?;
        agent_host
            .client
            .instance(&agent_host.context, self.id)
            .await
            .ok()
    }

    pub async fn wait_for(
        &self,
        host: HostSlot,
        description: &str,
        condition: impl Fn(&Instance) -> bool,
    ) -> Instance {
        self.wait(description, async || self.instance(host).await.filter(&condition))
            .await
    }

    pub async fn wait_until_running(&self, host: HostSlot) -> Instance {
        let is_running = |state: &Instance| state.state == RunState::Running && state.started_at.is_some();
        self.wait_for(
            host,
            &format!("the instance is running on host {host}"),
            is_running,
        )
        .await
    }

    pub async fn replica(&self, host: HostSlot) -> Option<StoredReplica> {
        let agent_host = &self.hosts[host];
        let replicas = agent_host.client.replicas(&agent_host.context).await.ok()?;
        replicas.into_iter().find(|replica| replica.id == self.id)
    }

    pub async fn problems(&self, host: HostSlot) -> Vec<Problem> {
        self.hosts[host].info().await.health.unwrap_or_default().problems
    }

    /// Makes the guest append a new character to its journal, and returns the character once the guest has
    /// acknowledged it.
    pub async fn append(&mut self, host: HostSlot) -> char {
        self.last_character += 1;
        let (agent_host, character) = (&self.hosts[host], self.last_character);
        self.wait_until_running(host).await;
        // Retry, because the firmware drops input that arrives before the guest has booted.
        let attempt = async || {
            let mut console = agent_host
                .client
                .console(&agent_host.context, self.id)
                .await
                .ok()?;
            console.write_all(&[character]).await.ok()?;
            let echoed = async {
                while console.read_u8().await.ok()? != character {}
                Some(())
            };
            tokio::time::timeout(Duration::from_secs(1), echoed).await.ok()?
        };
        self.wait("the guest acknowledges a write", attempt).await;
        char::from(character)
    }

    pub fn instance_dir(&self, host: HostSlot) -> PathBuf {
        self.hosts[host]
            .agent
            .state_dir()
            .join(format!("instances/{}", self.id))
    }

    pub fn replica_dir(&self, host: HostSlot) -> PathBuf {
        self.hosts[host]
            .agent
            .state_dir()
            .join(format!("copies/{}", self.id))
    }

    /// Returns the journal in the host's complete replica, if it has one. Works while the host is off.
    pub fn replica_journal(&self, host: HostSlot) -> Option<String> {
        let dir = self.replica_dir(host);
        dir.join("copy.json").exists().then(|| journal::read(&dir))?
    }

    /// Returns the journals of all instances and of the replica on the host. Works while the host is off.
    pub fn journals(&self, host: HostSlot) -> Vec<String> {
        let dirs = std::fs::read_dir(self.hosts[host].agent.state_dir().join("instances"));
        let instances = dirs
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|dir| journal::read(&dir.path()));
        instances.chain(self.replica_journal(host)).collect()
    }

    /// Waits until the host has a stopped orphan of the instance with exactly this journal.
    pub async fn wait_for_orphan(&self, host: HostSlot, expected: &str) {
        let agent_host = &self.hosts[host];
        let has_orphan = async || {
            let instances = agent_host.client.instances(&agent_host.context).await.ok()?;
            let mut orphans = instances
                .iter()
                .filter(|state| state.left_of.is_some() && state.state == RunState::Stopped);
            let dir = |state: &Instance| {
                agent_host
                    .agent
                    .state_dir()
                    .join(format!("instances/{}", state.id))
            };
            orphans
                .any(|state| journal::read(&dir(state)).as_deref() == Some(expected))
                .then_some(())
        };
        self.wait(
            &format!("host {host} has a stopped orphan with journal {expected:?}"),
            has_orphan,
        )
        .await;
    }

    /// Sets the replication target. The interval is long enough that only a change or an explicit request
    /// triggers a replication.
    pub async fn set_replica_host(&self, owner: HostSlot, target: HostSlot) {
        let config = ReplicationConfig {
            machine: self.host_ids[target],
            every_minutes: 60,
            failover: self.has_ha,
        };
        let agent_host = &self.hosts[owner];
        // Retry, because a host that has just booted may not have discovered its peers yet.
        let accepted = async || {
            agent_host
                .client
                .enable_replication(&agent_host.context, self.id, &config)
                .await
                .ok()
        };
        self.wait("replication is enabled", accepted).await;
    }

    /// Replicates immediately and, if HA is enabled, waits until it protects the instance.
    pub async fn replicate(&self, owner: HostSlot, target: HostSlot) {
        // A replication that is already under way may lack the latest writes, so it does not count.
        let requested_at = UNIX_EPOCH.elapsed().expect("the clock is set").as_millis();
        let requested_at = i64::try_from(requested_at).expect("the time is in range");
        self.set_replica_host(owner, target).await;
        let taken_at = |state: &Instance| state.copy.as_ref().and_then(|copy| copy.taken_at);
        let is_done = |state: &Instance| taken_at(state).is_some_and(|at| at.unix_ms() >= requested_at);
        self.wait_for(owner, "the instance is replicated", is_done).await;
        self.wait_until_protected(owner).await;
    }

    pub async fn wait_until_protected(&self, owner: HostSlot) {
        let is_protected =
            |state: &Instance| !self.has_ha || state.copy.as_ref().is_some_and(|copy| copy.is_guarded);
        self.wait_for(owner, "HA protects the instance", is_protected)
            .await;
    }

    pub async fn start_migration(&self, source: HostSlot, target: HostSlot) {
        let (agent_host, target_id) = (&self.hosts[source], self.host_ids[target]);
        let accepted = async || {
            agent_host
                .client
                .migrate_instance(
                    &agent_host.context,
                    self.id,
                    &MigrateInstance { machine: target_id },
                )
                .await
                .ok()
        };
        self.wait("the migration starts", accepted).await;
    }

    /// Power-cycles a guest that has a hot-plugged disk. It could not migrate with a restart either, because it
    /// ignores the power button.
    async fn remove_migration_blocker(&self, host: HostSlot) {
        let before = self.instance(host).await.expect("instance exists on its owner");
        if before.migration_blocker.is_none() {
            return;
        }

        let AgentHost { client, context, .. } = &self.hosts[host];
        let restarted = client.restart(context, self.id, &StopInstance::force()).await;
        restarted.expect("restart is accepted");
        let has_restarted = |instance: &Instance| {
            instance.state == RunState::Running && instance.started_at != before.started_at
        };
        self.wait_for(host, "the guest has restarted", has_restarted)
            .await;
    }

    pub async fn migrate(&self, source: HostSlot, target: HostSlot) {
        self.remove_migration_blocker(source).await;
        self.start_migration(source, target).await;
        let has_left = async || match self.instance(source).await.map(|state| state.moving) {
            Some(Some(migration)) if migration.step == MigrationPhase::Failed => Some(Err(migration.problem)),
            Some(_) => None,
            None => Some(Ok(())),
        };
        if let Err(problem) = self.wait("the migration has finished", has_left).await {
            panic!("the migration failed: {problem:?}\n{}", self.describe().await);
        }
    }

    /// Force-stops the instance, because the guest ignores the power button.
    pub async fn stop(&self, owner: HostSlot) {
        let agent_host = &self.hosts[owner];
        let stopped = agent_host
            .client
            .stop(&agent_host.context, self.id, &StopInstance::force())
            .await;
        stopped.expect("stop is accepted");
        self.wait_for(owner, "the instance has stopped", |state| {
            state.state == RunState::Stopped
        })
        .await;
    }

    pub async fn promote_replica(&self, host: HostSlot, force: bool) -> Result<Instance, ClientError> {
        let request = PromoteReplicaOptions {
            start: true,
            given_by: None,
            force,
        };
        let agent_host = &self.hosts[host];
        agent_host
            .client
            .promote_replica_with_options(&agent_host.context, self.id, request)
            .await
    }

    pub async fn change_disks(&self, owner: HostSlot, change: impl FnOnce(&mut Vec<DiskSpec>)) {
        let mut instance = self.instance(owner).await.expect("instance exists on its owner");
        let disk_count = instance.spec.disks.len();
        change(&mut instance.spec.disks);
        let is_hotplug = instance.takes_disks && instance.spec.disks.len() > disk_count;
        let body = CreateInstance {
            generation: instance.generation + 1,
            spec: instance.spec,
            start: false,
        };
        let agent_host = &self.hosts[owner];
        agent_host
            .client
            .create(&agent_host.context, self.id, &body)
            .await
            .expect("the disks are changed");
        if is_hotplug {
            let is_plugged = |instance: &Instance| instance.migration_blocker.is_some();
            self.wait_for(owner, "the disk is hot-plugged", is_plugged).await;
        }
    }

    pub async fn take_snapshot(&self, owner: HostSlot) -> Uuid {
        let (agent_host, snapshot) = (&self.hosts[owner], Uuid::now_v7());
        let request = TakeSnapshot {
            name: snapshot.to_string(),
            without_identity: false,
            memory: false,
        };
        let taken = agent_host
            .client
            .take_snapshot(&agent_host.context, self.id, snapshot, &request)
            .await;
        taken.expect("snapshot is accepted");
        let is_taken = |state: &Instance| {
            state
                .snapshots
                .iter()
                .any(|taken| taken.id == snapshot && taken.consistency.is_some())
        };
        self.wait_for(owner, "the snapshot is taken", is_taken).await;
        snapshot
    }

    pub async fn roll_back(&self, owner: HostSlot, snapshot: Uuid) {
        let (agent_host, before) = (
            &self.hosts[owner],
            self.wait_until_running(owner).await.started_at,
        );
        agent_host
            .client
            .revert(&agent_host.context, self.id, snapshot)
            .await
            .expect("rollback is accepted");
        let has_restarted = |state: &Instance| state.started_at.is_some() && state.started_at != before;
        self.wait_for(
            owner,
            "the instance has restarted after the rollback",
            has_restarted,
        )
        .await;
    }
}
