//! Backup and restore of instance disks, on the original host and on another host.

use std::collections::BTreeSet;
use std::path::Path;

use api::client::ClientError;
use api::{
    BackupConfig, BackupInfo, BackupLocation, BackupSelection, BackupStatus, DiskSpec, ErrorCode,
    InstanceSpec, Mib, RecoveryKey, RestoreBackup, Timestamp,
};
use rustix::process::Signal;
use support::{ExecTarget, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT, read_marker, write_marker};

pub async fn wait_for_backup_status(
    host: &AgentHost,
    description: &str,
    condition: impl Fn(&BackupStatus) -> bool,
) -> BackupStatus {
    let mut last = None;
    let wait = wait_until_async(description, BOOT_TIMEOUT, async || {
        last = host.client.backups(&host.context).await.ok();
        last.clone().filter(&condition)
    });
    let outcome = wait.await;
    outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", host.agent.log()))
}

/// Waits until the instance has a backup other than the one taken at `before`, and returns its time.
pub async fn wait_for_backup(host: &AgentHost, id: Uuid, before: Option<Timestamp>) -> Timestamp {
    let taken_at = |backups: &BackupStatus| {
        let entry = backups.instances.iter().find(|item| item.instance == id);
        entry
            .and_then(|item| item.taken_at)
            .filter(|at| Some(*at) != before)
    };
    let backups =
        wait_for_backup_status(host, "a new backup exists", |status| taken_at(status).is_some()).await;
    taken_at(&backups).expect("backup has a timestamp")
}

pub fn restore_request(
    backup: &BackupInfo,
    location: &BackupLocation,
    new_name: Option<&str>,
) -> RestoreBackup {
    RestoreBackup {
        backup: backup.backup.clone(),
        machine: backup.machine,
        instance: backup.instance,
        place: location.clone(),
        new_name: new_name.map(str::to_owned),
    }
}

/// Restores a backup and waits until the restore has finished. Without `new_name`, the instance keeps its ID.
pub async fn restore_and_wait(
    host: &AgentHost,
    backup: &BackupInfo,
    location: &BackupLocation,
    new_name: Option<&str>,
) -> Result<(), ClientError> {
    let request = restore_request(backup, location, new_name);
    host.client.restore_backup(&host.context, &request).await?;
    let finished =
        wait_for_backup_status(host, "the restore has finished", |status| status.work.is_none()).await;
    assert_eq!(finished.problem, None, "{}", host.agent.log());
    Ok(())
}

pub fn daily_backup_config(dir: &Path, key: &RecoveryKey) -> BackupConfig {
    BackupConfig {
        folder: dir.display().to_string(),
        machine: None,
        every_hours: 24,
        daily: 7,
        weekly: 0,
        monthly: 0,
        last: None,
        hourly: None,
        recovery_key: key.public.clone(),
        only: None,
    }
}

pub async fn find_instance_id(host: &AgentHost, name: &str) -> Uuid {
    let instances = host
        .client
        .instances(&host.context)
        .await
        .expect("instances are listed");
    let found = instances.iter().find(|instance| instance.spec.name == name);
    found
        .unwrap_or_else(|| panic!("no instance named {name} in {instances:#?}"))
        .id
}

#[tokio::test(flavor = "multi_thread")]
async fn host_reports_whether_backups_are_on_its_own_disk() {
    let atlas = AgentHost::new();
    let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
    for (parent_dir, is_on_own_disk) in [(atlas.netns.dir(), true), (Path::new("/dev/shm"), false)] {
        let dir = tempfile::tempdir_in(parent_dir).expect("temporary directory is created");
        let config = daily_backup_config(dir.path(), &key);
        let enabled = atlas.client.enable_backups(&atlas.context, &config).await;
        assert_eq!(
            enabled.expect("backups are enabled").is_on_own_disk,
            is_on_own_disk,
            "{config:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_restores_locally_and_on_another_host_with_the_recovery_key() {
    let backup_dir = tempfile::tempdir().expect("temporary directory is created");
    let (atlas, borea) = (AgentHost::new(), AgentHost::new());
    let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
    let id = atlas.create_instance_with("web-1", with_disk).await;
    atlas.wait_until_ready(id).await;
    write_marker(&atlas, id, "first").await;
    let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
    // Change the target directory while the first backup is running. That backup must not count for the new
    // target.
    let wrong_dir = tempfile::tempdir().expect("temporary directory is created");
    let enabled = atlas
        .client
        .enable_backups(&atlas.context, &daily_backup_config(wrong_dir.path(), &key))
        .await;
    enabled.expect("backups are enabled");
    let paused = wait_until_async("a backup is running", BOOT_TIMEOUT, async || {
        (atlas.netns.signal_processes("\0backup\0", Signal::STOP) > 0).then_some(())
    });
    paused.await.expect("backup process is paused");
    let config = daily_backup_config(backup_dir.path(), &key);
    let enabled = atlas.client.enable_backups(&atlas.context, &config).await;
    enabled.unwrap_or_else(|err| panic!("{err:?}\n{}", atlas.agent.log()));
    atlas.netns.signal_processes("\0backup\0", Signal::CONT);
    let first_at = wait_for_backup(&atlas, id, None).await;
    write_marker(&atlas, id, "second").await;
    atlas
        .client
        .run_backups(&atlas.context)
        .await
        .expect("backup starts");
    let second_at = wait_for_backup(&atlas, id, Some(first_at)).await;

    let default_location = BackupLocation::default();
    let found = atlas
        .client
        .find_backups(&atlas.context, &default_location)
        .await
        .expect("backups are listed");
    let [second, first] = found.as_slice() else {
        panic!("{found:#?}")
    };
    assert!(
        second.taken_at.unix_ms() >= second_at.unix_ms() && first.taken_at.unix_ms() < second_at.unix_ms()
    );

    // Restore as a new instance next to the original.
    let mut generations = BTreeSet::from([atlas.vm_generation_id(id).await]);
    restore_and_wait(&atlas, first, &default_location, Some("web-old"))
        .await
        .expect("backup is restored under a new name");
    let copy_id = find_instance_id(&atlas, "web-old").await;
    atlas.wait_until_ready(copy_id).await;
    assert!(read_marker(&atlas, copy_id).await.contains("first"));
    assert!(generations.insert(atlas.vm_generation_id(copy_id).await));

    // Restore in place. The replaced instance is preserved under another name.
    write_marker(&atlas, id, "third").await;
    restore_and_wait(&atlas, second, &default_location, None)
        .await
        .expect("backup is restored in place");
    atlas.wait_until_ready(id).await;
    assert!(read_marker(&atlas, id).await.contains("second"));
    assert!(generations.insert(atlas.vm_generation_id(id).await));
    let replaced_id = find_instance_id(&atlas, "web-1-before").await;
    atlas
        .client
        .start(&atlas.context, replaced_id)
        .await
        .expect("replaced instance starts");
    atlas.wait_until_ready(replaced_id).await;
    assert!(read_marker(&atlas, replaced_id).await.contains("third"));
    assert!(generations.insert(atlas.vm_generation_id(replaced_id).await));

    // A host that never had the instance can restore it, but only with the correct recovery key.
    let with_key = |private: String| BackupLocation {
        folder: Some(backup_dir.path().display().to_string()),
        machine: None,
        key: Some(private),
    };
    let wrong_key = borea
        .client
        .recovery_key(&borea.context)
        .await
        .expect("recovery key is generated");
    let refused = borea
        .client
        .find_backups(&borea.context, &with_key(wrong_key.private))
        .await;
    let Err(ClientError::Refused { error, .. }) = refused else {
        panic!("{refused:#?}")
    };
    assert_eq!(error.code, ErrorCode::BackupFailed);
    let location = with_key(key.private);
    restore_and_wait(&borea, first, &location, None)
        .await
        .expect("backup is restored on borea");
    borea.wait_until_ready(id).await;
    assert!(read_marker(&borea, id).await.contains("first"));
    assert!(generations.insert(borea.vm_generation_id(id).await));
}

/// Waits until an in-place restore has begun to shut down the existing instance.
async fn wait_for_restore_shutdown(host: &AgentHost, id: Uuid) {
    let stopping = wait_until_async("the restore shuts down the instance", BOOT_TIMEOUT, async || {
        let instance = host.client.instance(&host.context, id).await.ok()?;
        (!instance.wanted_running).then_some(())
    });
    let stopping = stopping.await;
    stopping.unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_repository_is_not_recreated_on_an_unmounted_disk() {
    let (backup_dir, host) = (
        tempfile::tempdir().expect("temporary directory is created"),
        AgentHost::new(),
    );
    let key = (host.client.recovery_key(&host.context).await).expect("recovery key is generated");
    let config = daily_backup_config(backup_dir.path(), &key);
    let enabled = host.client.enable_backups(&host.context, &config).await;
    enabled.expect("backups are enabled");
    // Simulate an unmounted disk. A rename is atomic, even while a backup is writing.
    let detached_dir = tempfile::tempdir().expect("temporary directory is created");
    let renamed = std::fs::rename(
        backup_dir.path().join("millpond-backups"),
        detached_dir.path().join("disk"),
    );
    renamed.expect("repository directory is renamed");
    let retry = host.client.enable_backups(&host.context, &config).await;
    let Err(ClientError::Refused { error, .. }) = retry else {
        panic!("{retry:#?}")
    };
    assert_eq!(error.code, ErrorCode::BackupFailed);
    let entry_count = std::fs::read_dir(backup_dir.path())
        .expect("backup directory is readable")
        .count();
    assert_eq!(entry_count, 0, "{}", error.message);
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn layers_of_a_running_guest_are_merged_between_backups() {
        let (backup_dir, host) = (
            tempfile::tempdir().expect("temporary directory is created"),
            AgentHost::new(),
        );
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = host.create_instance_with("web-1", with_disk).await;
        host.wait_until_ready(id).await;
        let key = (host.client.recovery_key(&host.context).await).expect("recovery key is generated");
        let config = daily_backup_config(backup_dir.path(), &key);
        (host.client.enable_backups(&host.context, &config).await).expect("backups are enabled");
        let mut taken_at = wait_for_backup(&host, id, None).await;
        for _ in 0..5 {
            (host.client.run_backups(&host.context).await).expect("backup starts");
            taken_at = wait_for_backup(&host, id, Some(taken_at)).await;
        }
        let dir = host.agent.state_dir().join(format!("instances/{id}"));
        let merged = wait_until_async("the layers are merged", BOOT_TIMEOUT, async || {
            let files = std::fs::read_dir(&dir).ok()?.flatten();
            let layers = files.filter(|file| file.file_name().to_string_lossy().starts_with("layer-"));
            (layers.count() <= 4).then_some(())
        });
        merged.await.expect("compaction follows the backup");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restore_survives_an_agent_crash_and_rolls_back_on_failure() {
        let (backup_dir, mut atlas) = (
            tempfile::tempdir().expect("temporary directory is created"),
            AgentHost::new(),
        );
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = atlas.create_instance_with("web-1", with_disk).await;
        let address = atlas.wait_until_ready(id).await.address;
        write_marker(&atlas, id, "first").await;
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let config = daily_backup_config(backup_dir.path(), &key);
        let enabled = atlas.client.enable_backups(&atlas.context, &config).await;
        enabled.expect("backups are enabled");
        wait_for_backup(&atlas, id, None).await;
        write_marker(&atlas, id, "second").await;
        let default_location = BackupLocation::default();
        let found = atlas.client.find_backups(&atlas.context, &default_location).await;
        let found = found.expect("backups are listed");
        let request = restore_request(&found[0], &default_location, None);

        // The agent crashes between shutting down the old instance and starting the restored one.
        let started = atlas.client.restore_backup(&atlas.context, &request).await;
        started.expect("restore starts");
        wait_for_restore_shutdown(&atlas, id).await;
        atlas.agent.kill();
        let place = ExecTarget::TestHost(&atlas.netns);
        atlas.agent.restart(place).expect("agent restarts");
        let finished =
            wait_for_backup_status(&atlas, "the restore has finished", |status| status.work.is_none()).await;
        assert_eq!(finished.problem, None, "{}", atlas.agent.log());
        atlas.wait_until_ready(id).await;
        assert!(read_marker(&atlas, id).await.contains("first"));
        let replaced_id = find_instance_id(&atlas, "web-1-before").await;

        // The restored data disappears before it replaces the instance, so the original must be reinstated.
        write_marker(&atlas, id, "third").await;
        let started = atlas.client.restore_backup(&atlas.context, &request).await;
        started.expect("restore starts");
        wait_for_restore_shutdown(&atlas, id).await;
        let replica_metadata = atlas.agent.state_dir().join(format!("copies/{id}/copy.json"));
        std::fs::remove_file(replica_metadata).expect("replica metadata is removed");
        let failed =
            wait_for_backup_status(&atlas, "the restore has failed", |status| status.work.is_none()).await;
        assert_eq!(failed.failed.map(|failed| failed.len()), Some(1));
        let original = atlas.wait_until_ready(id).await;
        assert_eq!(
            (original.spec.name.as_str(), original.address),
            ("web-1", address)
        );
        assert!(read_marker(&atlas, id).await.contains("third"));
        let instances = atlas
            .client
            .instances(&atlas.context)
            .await
            .expect("instances are listed");
        let instances: Vec<Uuid> = instances.iter().map(|instance| instance.id).collect();
        assert!(
            instances.len() == 2 && instances.contains(&replaced_id),
            "{instances:?}"
        );

        // Retrying the failed restore succeeds.
        let retry = atlas.client.retry_restore(&atlas.context).await;
        retry.expect("retry starts");
        let finished =
            wait_for_backup_status(&atlas, "the restore has finished", |status| status.work.is_none()).await;
        assert_eq!(finished.failed, None, "{}", atlas.agent.log());
        atlas.wait_until_ready(id).await;
        assert!(read_marker(&atlas, id).await.contains("first"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn selected_instance_is_still_backed_up_after_a_reinstall() {
        let (host, backup_dir) = (
            AgentHost::new(),
            tempfile::tempdir().expect("temporary directory is created"),
        );
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let (id, new_id) = (
            host.create_instance_with("web-1", with_disk).await,
            Uuid::now_v7(),
        );
        let key = (host.client.recovery_key(&host.context).await).expect("recovery key is generated");
        let config = BackupConfig {
            only: Some(BackupSelection {
                instances: vec![id],
                groups: Vec::new(),
            }),
            ..daily_backup_config(backup_dir.path(), &key)
        };
        host.client
            .enable_backups(&host.context, &config)
            .await
            .expect("backups are enabled");
        host.client
            .reinstall(&host.context, id, new_id)
            .await
            .expect("instance is reinstalled");
        wait_for_backup(&host, new_id, None).await;
    }
}
