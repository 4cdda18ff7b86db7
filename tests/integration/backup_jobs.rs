//! Backup jobs across hosts, and through the desktop app.

use std::path::Path;

use api::{
    BackupDestination, BackupJob, BackupJobSet, BackupJobSpec, BackupLocation, BackupRetention, DiskSpec,
    InstanceSpec, Mib, PromoteReplica, RemoteTargetSpec, RestorePoint, S3Bucket, Schedule, SetBackupJob,
    SetRemoteTarget, Timestamp,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::{BackupAction, InstanceRequest};
use support::{ExecTarget, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT, read_marker, write_marker};
use crate::backups::{daily_backup_config, find_instance_id, restore_and_wait, wait_for_backup};
use crate::disaster_recovery::{run_backup_action, start_workstation, wait_for_backup_status};
use crate::migration::{disconnect, migrate, replicate, start_two_hosts, start_two_hosts_with_instance};
use crate::pool_cli::CommandLine as _;

pub fn daily_job(dir: &Path) -> BackupJobSpec {
    BackupJobSpec {
        name: "Nightly".to_owned(),
        schedule: Schedule::every_hours(24),
        host: None,
        selection: None,
        retention: BackupRetention {
            last: None,
            hourly: None,
            daily: 7,
            weekly: 0,
            monthly: 0,
        },
        target: BackupDestination {
            folder: dir.display().to_string(),
            machine: None,
        },
        is_paused: false,
    }
}

/// Returns one job that has missed a run, so that its instances are due at once.
pub fn with_missed_run(spec: BackupJobSpec, recovery_key: String) -> BackupJobSet {
    let job = BackupJob {
        id: Uuid::now_v7(),
        spec,
        recovery_key,
        changed_at: Timestamp::default(),
        scheduled_since: Timestamp::default(),
        requested_at: None,
        field_versions: None,
    };
    BackupJobSet {
        jobs: vec![job],
        ..BackupJobSet::default()
    }
}

pub async fn wait_for_job_count(host: &AgentHost, count: usize) {
    let wait = wait_until_async("the jobs have converged", BOOT_TIMEOUT, async || {
        let jobs = host.client.backup_jobs(&host.context).await.ok()?;
        (jobs.jobs.len() == count).then_some(())
    });
    wait.await
        .unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_target_reaches_a_peer_with_its_secret_and_the_peer_deletes_it_for_both() {
    let (atlas, borea) = start_two_hosts().await;
    let bucket = S3Bucket {
        endpoint: "http://127.0.0.1:1".to_owned(),
        bucket: "vault".to_owned(),
        prefix: String::new(),
        region: String::new(),
        access_key_id: "KEY".to_owned(),
        is_dns_style: false,
        ca_certificate: None,
    };
    let target = SetRemoteTarget {
        spec: RemoteTargetSpec {
            name: "Vault".to_owned(),
            s3: Some(bucket),
            sftp: None,
        },
        secret_access_key: Some("secret".to_owned()),
    };
    let wait_for_target_count = async |host: &AgentHost, count: usize| {
        let wait = wait_until_async("the targets have converged", BOOT_TIMEOUT, async || {
            let list = host.client.remote_targets(&host.context).await.ok()?;
            (list.targets.len() == count).then_some(())
        });
        wait.await
            .unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));
    };
    let id = Uuid::now_v7();
    (atlas.client.set_remote_target(&atlas.context, id, &target).await).expect("target is saved");
    wait_for_target_count(&borea, 1).await;
    let nothing = api::RemoteTargetSet::default();
    let stored = borea
        .client
        .exchange_remote_targets(&borea.context, &nothing)
        .await;
    assert_eq!(stored.expect("targets are returned").targets[0].secret, "secret");

    (borea.client.delete_remote_target(&borea.context, id).await).expect("target is deleted");
    wait_for_target_count(&atlas, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn job_of_a_single_host_is_edited_anywhere_runs_only_there_and_leaves_with_it() {
    let (atlas, borea) = start_two_hosts().await;
    let dir = tempfile::tempdir().expect("temporary directory is created");
    let key = atlas.client.recovery_key(&atlas.context).await;
    let config = daily_backup_config(dir.path(), &key.expect("recovery key is generated"));
    let enabled = atlas.client.enable_backups(&atlas.context, &config).await;
    let mut job = enabled
        .expect("backups are enabled")
        .jobs
        .expect("jobs are listed")
        .remove(0)
        .job;

    wait_for_job_count(&borea, 1).await;
    job.spec.retention.daily = 30;
    let request = SetBackupJob {
        spec: job.spec,
        recovery_key: job.recovery_key,
    };
    let status = borea
        .client
        .set_backup_job(&borea.context, job.id, &request)
        .await;
    let status = status.expect("the job is changed");
    assert_eq!((status.keep, status.target), (None, None));

    let is_changed = async || {
        atlas
            .client
            .backups(&atlas.context)
            .await
            .ok()?
            .keep
            .filter(|keep| keep.daily == 30)
    };
    let changed = wait_until_async("the change has reached the host", BOOT_TIMEOUT, is_changed).await;
    changed.unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));

    borea.succeed(&format!("host remove {} --force --yes", atlas.info().await.id));
    wait_for_job_count(&borea, 0).await;
    assert!(is_changed().await.is_some(), "the host keeps its job");
}

mod long {
    use super::*;

    async fn wait_for_restore_points(host: &AgentHost, count: usize) -> Vec<RestorePoint> {
        let wait = wait_until_async("the restore points are listed", BOOT_TIMEOUT, async || {
            let list = host.client.restore_points(&host.context).await.ok()?;
            Some(list.points).filter(|points| points.len() == count)
        });
        wait.await
            .unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()))
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn job_follows_a_migration_and_its_deletion_reaches_a_host_that_was_offline() {
        let (mut atlas, borea, id, _) = start_two_hosts_with_instance().await;
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let key = (borea.client.recovery_key(&borea.context).await).expect("recovery key is generated");
        let jobs = with_missed_run(daily_job(dir.path()), key.public);
        let job_id = jobs.jobs[0].id;
        let merged = borea.client.merge_backup_jobs(&borea.context, &jobs).await;
        assert_eq!(
            merged.expect("job is stored").target,
            None,
            "borea has nothing to back up"
        );
        let first = wait_for_backup(&atlas, id, None).await;

        migrate(&atlas, &borea, id).await;
        let points = wait_for_restore_points(&atlas, 2).await;
        assert_eq!(
            (points[0].taken_by, points[0].info.machine),
            (borea.info().await.id, atlas.info().await.id),
            "the new host continues in the repository of the old one"
        );
        wait_for_backup(&borea, id, Some(first)).await;
        let status = (borea.client.backups(&borea.context).await).expect("status is returned");
        let backup = &status.instances[0];
        assert!(backup.added_mib.0 * 2 < backup.size_mib.0, "{backup:?}");

        atlas.agent.kill();
        let deleted = borea.client.delete_backup_job(&borea.context, job_id).await;
        deleted.expect("job is deleted");
        atlas
            .agent
            .restart(ExecTarget::TestHost(&atlas.netns))
            .expect("agent restarts");
        wait_for_job_count(&atlas, 0).await;
        wait_for_job_count(&borea, 0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn peer_acts_on_a_restore_point_before_gossip_has_brought_it() {
        let (atlas, borea, _, _) = start_two_hosts_with_instance().await;
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let jobs = with_missed_run(daily_job(dir.path()), key.public);
        (atlas.client.merge_backup_jobs(&atlas.context, &jobs).await).expect("job is stored");
        let first = wait_for_restore_points(&atlas, 1).await.remove(0).info;
        let restored = restore_and_wait(&borea, &first, &BackupLocation::default(), Some("web-2")).await;
        restored.expect("backup is restored");
        let second = wait_for_restore_points(&borea, 2).await.remove(0).info;
        let deleted = atlas.client.delete_restore_point(&atlas.context, &second.backup);
        deleted
            .await
            .expect("the backup of the restored instance is deleted");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn job_and_restore_points_follow_a_failover() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        let dir = tempfile::tempdir().expect("temporary directory is created");
        write_marker(&atlas, id, "saved").await;
        replicate(&atlas, &borea, id).await;
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let jobs = with_missed_run(daily_job(dir.path()), key.public);
        let merged = atlas.client.merge_backup_jobs(&atlas.context, &jobs).await;
        merged.expect("job is stored");
        wait_for_backup(&atlas, id, None).await;
        wait_for_job_count(&borea, 1).await;
        let before = wait_for_restore_points(&borea, 1).await.remove(0).info;

        disconnect(&atlas);
        let request = PromoteReplica::for_failover(true);
        let promoted = borea.client.promote_replica(&borea.context, id, request).await;
        promoted.unwrap_or_else(|err| panic!("{err:?}\n{}", borea.agent.log()));
        assert_eq!(wait_for_restore_points(&borea, 2).await[1].info, before);
        let restored = restore_and_wait(&borea, &before, &BackupLocation::default(), Some("web-2")).await;
        restored.expect("the failed host's backup is restored without the recovery key");
        let restored_id = find_instance_id(&borea, "web-2").await;
        borea.wait_until_ready(restored_id).await;
        assert!(read_marker(&borea, restored_id).await.contains("saved"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn target_host_of_a_job_restores_with_the_recovery_key_and_reports_the_instance_as_left_out() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        write_marker(&atlas, id, "saved").await;
        let target_host = Some(borea.info().await.id);
        let mut spec = daily_job(Path::new(""));
        spec.target.machine = target_host;
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let jobs = with_missed_run(spec, key.public);
        let merged = atlas.client.merge_backup_jobs(&atlas.context, &jobs).await;
        merged.expect("job is stored");
        wait_for_backup(&atlas, id, None).await;
        wait_for_job_count(&borea, 1).await;

        disconnect(&atlas);
        let location = BackupLocation {
            folder: None,
            machine: target_host,
            key: Some(key.private),
        };
        let found = borea.client.find_backups(&borea.context, &location).await;
        let found = found.expect("backups are listed");
        let restored = restore_and_wait(&borea, &found[0], &location, Some("web-2")).await;
        restored.expect("backup is restored");
        let restored_id = find_instance_id(&borea, "web-2").await;
        borea.wait_until_ready(restored_id).await;
        assert!(read_marker(&borea, restored_id).await.contains("saved"));

        let status = (borea.client.backups(&borea.context).await).expect("status is returned");
        assert!(
            matches!(status.instances.as_slice(), [entry] if entry.is_left_out),
            "{status:#?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn first_job_yields_a_recovery_key_and_a_replaced_key_opens_its_backups() {
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let (_agent, user, host) = start_workstation().await;
        let request = InstanceRequest {
            name_prefix: "shop".to_owned(),
            spec: InstanceSpec {
                disks: vec![DiskSpec::new(Mib(64))],
                ..InstanceSpec::new("shop", "tiny-linux", 1, Mib(128))
            },
        };
        let create = Command::InstanceCreate {
            id: Uuid::now_v7(),
            host: Some(host.id),
            request,
        };
        let created: Result<api::Instance, _> = user.invoke("create", create).await;
        created.expect("instance is created");

        let id = Uuid::now_v7();
        // Paused, so that only the manual run backs up.
        let save = BackupAction::SaveJob {
            id,
            spec: BackupJobSpec {
                is_paused: true,
                ..daily_job(dir.path())
            },
        };
        let first_key = run_backup_action(&user, &host, save.clone()).await.new_key;
        assert!(first_key.is_some());
        assert_eq!(run_backup_action(&user, &host, save).await.new_key, None);
        run_backup_action(&user, &host, BackupAction::RunJob { id }).await;
        wait_for_backup_status(&user, &host, "the instance is backed up", |status| {
            status.instances.iter().any(|entry| entry.taken_at.is_some())
        })
        .await;
        let runs = run_backup_action(&user, &host, BackupAction::ListRuns { id })
            .await
            .runs;
        assert!(
            matches!(runs.as_deref(), Some([run]) if run.is_manual && run.results[0].has_succeeded()),
            "{runs:?}"
        );

        let new_key = run_backup_action(&user, &host, BackupAction::RotateKey)
            .await
            .new_key;
        for (key, opens) in [(first_key, false), (new_key, true)] {
            let location = BackupLocation {
                folder: Some(dir.path().display().to_string()),
                machine: None,
                key,
            };
            let found: Result<Vec<api::BackupInfo>, _> = user
                .invoke(
                    "find",
                    Command::BackupsFind {
                        host: host.id,
                        location,
                    },
                )
                .await;
            assert_eq!(found.is_ok_and(|backups| backups.len() == 1), opens);
        }
    }
}
