//! Restore points on one host: their order, pins, deletion, and the first pruning after an upgrade.

use api::{RestorePoint, RestorePointList, RetentionReason};

use super::*;

impl BackupHost {
    async fn restore_points(&self) -> Vec<RestorePoint> {
        self.agent
            .get::<RestorePointList>("/v1/restore-points")
            .await
            .points
    }

    /// Adds a backup with the tags of an older agent, which orders nothing, and the time of its clock.
    async fn add_older_backup(&self, time: &str) {
        let keys = self.repository_files("keys").remove(0);
        let mut restic = tokio::process::Command::new("restic");
        restic
            .env("RESTIC_REPOSITORY", keys.parent().unwrap().parent().unwrap())
            .env("RESTIC_PASSWORD", self.settings()["password"].as_str().unwrap())
            .args(["backup", "--no-cache", "--time", time, "--tag"])
            .arg(format!("instance:{},name:shop", self.instance))
            .arg(&keys);
        assert!(restic.output().await.unwrap().status.success());
    }

    pub(super) async fn back_up_again(&self) {
        let before = last_backup_time(&self.agent.get("/v1/backups").await);
        self.post("run", json!({}))
            .await
            .expect::<BackupStatus>(StatusCode::ACCEPTED);
        self.wait_for_status("a new backup exists", |status| last_backup_time(status) != before)
            .await;
    }

    /// Restarts the agent with its daily pruning due, and returns what is left afterwards.
    async fn prune(&mut self) -> Vec<RetentionReason> {
        let mut settings = self.settings();
        settings["tidied_at"] = json!(jobs::LONG_AGO);
        self.restart_with_settings(&settings.to_string()).await;
        eventually("the repository is pruned", BOOT_TIMEOUT, async || {
            (self.settings()["tidied_at"] != jobs::LONG_AGO).then_some(())
        })
        .await;
        let points = self.restore_points().await;
        assert_eq!(points.len(), self.repository_files("snapshots").len());
        points.iter().map(|point| point.retention).collect()
    }
}

#[tokio::test]
async fn restore_point_is_deleted_only_while_it_is_not_pinned() {
    let host = BackupHost::start().await;
    let path = format!(
        "/v1/restore-points/{}",
        host.restore_points().await[0].info.backup
    );
    let pin = async |is_pinned: bool| {
        let body = json!({"is_pinned": is_pinned}).to_string();
        let response = host.agent.call(Method::PATCH, &path, body).await;
        response.expect::<RestorePointList>(StatusCode::OK).points[0].retention
    };
    let delete = async || host.agent.call(Method::DELETE, &path, "").await;
    assert_eq!(pin(true).await, RetentionReason::Pinned);
    delete()
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::WrongState);
    assert_eq!(pin(false).await, RetentionReason::Newest);
    assert_eq!(
        delete().await.expect::<RestorePointList>(StatusCode::OK).points,
        []
    );
    assert_eq!(last_backup_time(&host.agent.get("/v1/backups").await), None);
    eventually("the backup has left the repository", BOOT_TIMEOUT, async || {
        host.repository_files("snapshots").is_empty().then_some(())
    })
    .await;
    delete()
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
}

/// Logs each subcommand. With the file `restic.locked`, it acts as if a killed prune had left its lock.
const LOGGING_RESTIC: &str = r#"#!/bin/sh
PATH=${PATH#*:}
echo "$1" >> "$0.log"
if [ "$1" = unlock ]; then rm -f "$0.locked"; fi
if [ -e "$0.locked" ]; then echo 'unable to create lock: repository is already locked exclusively' >&2; exit 1; fi
exec restic "$@"
"#;

#[tokio::test]
async fn backup_runs_restic_once_and_the_list_not_at_all() {
    let bin = tempfile::tempdir().unwrap();
    let restic = bin.path().join("restic");
    fs::write(&restic, LOGGING_RESTIC).unwrap();
    fs::set_permissions(&restic, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", bin.path().display(), std::env::var("PATH").unwrap());
    let options = AgentOptions {
        environment: vec![("PATH".to_owned(), path.into())],
        ..AgentOptions::with_tiny_image()
    };
    let host = BackupHost::start_with(TestAgent::start(options).await, DiskSpec::new(Mib(16))).await;
    let take_log = || {
        let log = fs::read_to_string(restic.with_extension("log")).unwrap();
        fs::write(restic.with_extension("log"), "").unwrap();
        log
    };
    take_log();

    host.back_up_again().await;
    crate::cli_verbs::succeed(&host.agent, "backup list").await;
    assert_eq!(take_log(), "backup\n");

    fs::write(restic.with_extension("locked"), "").unwrap();
    host.back_up_again().await;
    assert_eq!(take_log(), "backup\nunlock\nbackup\n");

    let points = host.restore_points().await;
    let listed: Vec<BackupInfo> = points.into_iter().map(|point| point.info).collect();
    let stored: Vec<BackupInfo> = host.post("find", json!({})).await.expect(StatusCode::OK);
    assert_eq!(listed.len(), 3);
    assert_eq!(listed, stored);
}

mod long {
    use RetentionReason::{Newest, Pinned, Retained, Unconfirmed};

    use super::*;

    #[tokio::test]
    async fn backups_of_an_older_agent_are_pruned_only_after_the_rule_is_confirmed() {
        let mut host = BackupHost::start().await;
        for time in [
            "2021-01-01 08:00:00",
            "2021-01-01 09:00:00",
            "2021-01-01 10:00:00",
        ] {
            host.add_older_backup(time).await;
        }
        assert_eq!(host.prune().await, [Newest, Retained, Unconfirmed, Unconfirmed]);

        let oldest = host.restore_points().await.remove(3).info.backup;
        let (path, pin) = (format!("/v1/restore-points/{oldest}"), json!({"is_pinned": true}));
        let pinned = host.agent.call(Method::PATCH, &path, pin.to_string()).await;
        pinned.expect::<RestorePointList>(StatusCode::OK);
        let set_rule = async |days: u32| {
            let rule = json!({"manual_days": days, "deleted_days": 30}).to_string();
            host.agent.call(Method::PUT, "/v1/backups/expiry", rule).await
        };
        (set_rule(0).await).expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
        set_rule(90).await.expect::<RestorePointList>(StatusCode::OK);
        assert_eq!(host.prune().await, [Newest, Retained, Pinned]);
    }

    #[tokio::test]
    async fn backup_from_a_clock_far_ahead_does_not_stay_the_newest() {
        let mut host = BackupHost::start().await;
        host.add_older_backup("2099-01-01 00:00:00").await;
        assert_eq!(host.prune().await.len(), 2);
        host.back_up_again().await;
        host.assert_restores_data().await;
    }
}
