//! Backups of a [`Cluster`]'s instance, in one folder that all hosts see.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::ClientError;
use api::{
    BackupConfig, BackupInfo, BackupJobSpec, BackupLocation, BackupSelection, RecoveryKey, RetentionReason,
    SetBackupJob, Timestamp,
};
use support::{host_runner, run, wait_until_async};
use tempfile::TempDir;
use uuid::Uuid;

use super::cluster::{Cluster, HostSlot};
use super::journal;
use crate::agent_host::AgentHost;
use crate::backups::{
    daily_backup_config, find_instance_id, restore_and_wait, wait_for_backup, wait_for_backup_status,
};

/// No host prunes in its first two minutes.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(400);

pub struct BackupFolder {
    dir: TempDir,
    key: RecoveryKey,
    /// The IDs of the backups in it.
    known: BTreeSet<String>,
}

impl BackupFolder {
    /// Returns the settings that back up only this instance, and keep as little as possible.
    fn config(&self, id: Uuid) -> BackupConfig {
        BackupConfig {
            only: Some(BackupSelection {
                instances: vec![id],
                groups: Vec::new(),
            }),
            daily: 1,
            ..daily_backup_config(self.dir.path(), &self.key)
        }
    }

    /// Returns the options with which the CLI on a host reads this folder.
    pub fn source_options(&self, host: &AgentHost) -> String {
        let key_file = host.netns.dir().join("recovery-key");
        std::fs::write(&key_file, &self.key.private).expect("the key is written");
        format!(
            "--from {} --key-file {}",
            self.dir.path().display(),
            key_file.display()
        )
    }

    /// Looks for a backup among the files of the repositories, whatever the catalog says.
    pub fn contains(&self, backup: &BackupInfo) -> bool {
        let path = format!(
            "millpond-backups/{}/repository/snapshots/{}",
            backup.machine, backup.backup
        );
        self.dir.path().join(path).exists()
    }

    pub fn location(&self) -> BackupLocation {
        BackupLocation {
            folder: Some(self.dir.path().display().to_string()),
            machine: None,
            key: Some(self.key.private.clone()),
        }
    }
}

impl Cluster {
    pub fn backup_folder(&self) -> &BackupFolder {
        self.backup_folder.as_ref().expect("a backup exists")
    }

    /// Backs up the instance under test.
    pub async fn back_up(&mut self, owner: HostSlot) -> BackupInfo {
        self.back_up_instance(owner, self.id).await
    }

    /// Makes a backup. Backups are enabled only meanwhile, so that a clock jump starts none.
    pub async fn back_up_instance(&mut self, owner: HostSlot, id: Uuid) -> BackupInfo {
        let agent_host = &self.hosts[owner];
        let AgentHost { client, context, .. } = agent_host;
        let key = client
            .recovery_key(context)
            .await
            .expect("recovery key is generated");
        let folder = self.backup_folder.get_or_insert_with(|| BackupFolder {
            dir: tempfile::tempdir().expect("temporary directory is created"),
            key,
            known: BTreeSet::new(),
        });
        let config = folder.config(id);
        let status = client
            .enable_backups(context, &config)
            .await
            .expect("backups are enabled");
        // The new job runs at once, and takes far longer than the response.
        let entry = status.instances.iter().find(|entry| entry.instance == id);
        let before = entry.and_then(|entry| entry.taken_at);
        wait_for_backup(agent_host, id, before).await;
        client
            .disable_backups(context)
            .await
            .expect("backups are disabled");
        wait_for_backup_status(agent_host, "no backup is running", |status| status.work.is_none()).await;
        let mut found = (client.find_backups(context, &folder.location()).await).expect("backups are listed");
        found.retain(|backup| folder.known.insert(backup.backup.clone()));
        found.pop().expect("the new backup is listed")
    }

    /// Creates a job for all instances, and waits for a first backup on `owner`.
    pub async fn start_backup_job(&self, owner: HostSlot, spec: BackupJobSpec) {
        let (AgentHost { client, context, .. }, job) = (&self.hosts[owner], Uuid::now_v7());
        let recovery_key = client
            .recovery_key(context)
            .await
            .expect("a key is generated")
            .public;
        let request = SetBackupJob { spec, recovery_key };
        client
            .set_backup_job(context, job, &request)
            .await
            .expect("the job is saved");
        client.run_backup_job(context, job).await.expect("the job runs");
        let is_listed = async || (!self.restore_points(owner).await.is_empty()).then_some(());
        self.wait("the instance has a restore point", is_listed).await;
    }

    pub async fn restore_points(&self, host: HostSlot) -> Vec<String> {
        let AgentHost { client, context, .. } = &self.hosts[host];
        let points = client
            .restore_points(context)
            .await
            .map(|list| list.points)
            .unwrap_or_default();
        let points = points.into_iter().filter(|point| point.info.instance == self.id);
        points.map(|point| point.info.backup).collect()
    }

    /// Waits until a host lists a backup with this retention.
    pub async fn wait_for_retention(&self, host: HostSlot, backup: &str, expected: RetentionReason) {
        let AgentHost { client, context, .. } = &self.hosts[host];
        let has_retention = async || {
            let mut points = client.restore_points(context).await.ok()?.points.into_iter();
            points.find(|point| point.info.backup == backup && point.retention == expected)
        };
        self.wait(
            &format!("host {host} keeps {backup} as {expected:?}"),
            has_retention,
        )
        .await;
    }

    /// Returns when a host has last pruned its repository, by its own clock.
    pub fn pruned_at(&self, host: HostSlot) -> Timestamp {
        let path = self.hosts[host].agent.state_dir().join("backups.json");
        let text = std::fs::read(path).expect("the settings are read");
        let mut settings: serde_json::Value = serde_json::from_slice(&text).expect("the settings are JSON");
        serde_json::from_value(settings["tidied_at"].take()).expect("the settings have the time")
    }

    /// Lets a host prune its repository, which must be due. It backs up nothing meanwhile.
    pub async fn prune(&self, host: HostSlot) {
        let AgentHost { client, context, .. } = &self.hosts[host];
        let before = self.pruned_at(host);
        let config = self.backup_folder().config(Uuid::now_v7());
        client
            .enable_backups(context, &config)
            .await
            .expect("backups are enabled");

        let has_pruned = async || (self.pruned_at(host) != before).then_some(());
        wait_until_async("the repository is pruned", PRUNE_TIMEOUT, has_pruned)
            .await
            .expect("the host prunes");
        client
            .disable_backups(context)
            .await
            .expect("backups are disabled");
    }

    /// Restores the backup under the instance's original ID.
    pub async fn restore(&self, host: HostSlot, backup: &BackupInfo) -> Result<(), ClientError> {
        restore_and_wait(&self.hosts[host], backup, &self.backup_folder().location(), None).await
    }

    /// Restores a copy by the instance's name with the CLI, and returns the copy's journal.
    pub async fn journal_restored_by_name(&self, host: HostSlot) -> String {
        let (agent_host, folder) = (&self.hosts[host], self.backup_folder());
        let mut restore = agent_host
            .netns
            .command(host_runner().expect("the agent is built"));
        restore.args(["--runtime-dir", "/run/host-runner", "--state-dir"]);
        restore.arg(agent_host.agent.state_dir());
        restore.args(["backup", "restore", "db", "--as", "copy", "--wait"]);
        restore.args(folder.source_options(agent_host).split(' '));
        if let Err(error) = run(&mut restore) {
            panic!("{error}\n{}", self.describe().await);
        }
        let copy = find_instance_id(agent_host, "copy").await;
        let dir = agent_host.agent.state_dir().join(format!("instances/{copy}"));
        let journal = self
            .wait("the copy can be read", async || journal::read(&dir))
            .await;
        self.delete(host, copy).await;
        journal
    }
}
