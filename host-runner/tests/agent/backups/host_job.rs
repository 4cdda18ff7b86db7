//! The job of a single host: `/v1/backups` as a view of it, and the conversion of an earlier release's settings.

use api::{BackupJob, BackupJobSet};

use super::*;

impl BackupHost {
    async fn only_job(&self) -> BackupJob {
        let mut set: BackupJobSet = self.agent.get("/v1/backup-jobs").await;
        assert_eq!(set.jobs.len(), 1, "{set:?}");
        set.jobs.remove(0)
    }

    async fn put(&self, path: &str, body: Value) -> ApiResponse {
        self.agent.call(Method::PUT, path, body.to_string()).await
    }

    /// Returns `backups.json` as 0.4.0 would have written it.
    async fn settings_of_0_4_0(&self) -> Value {
        let status: BackupStatus = self.agent.get("/v1/backups").await;
        let mut settings = self.settings();
        settings["keep"] = json!(status.keep.as_ref().unwrap());
        settings["job_target"] = Value::Null;
        settings["stands"][self.instance.to_string()]["taken_at"] = json!(last_backup_time(&status));
        settings
    }

    async fn wait_until_converted(&self) {
        eventually("the settings have left the file", BOOT_TIMEOUT, async || {
            self.settings()["keep"].is_null().then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn settings_and_job_of_a_host_are_one() {
    let host = BackupHost::start().await;
    let first = host.only_job().await;
    let path = format!("/v1/backup-jobs/{}", first.id);
    assert_eq!(
        first.spec.host,
        Some(host.agent.get::<HostInfo>("/v1/host").await.id)
    );

    let edit = json!({"spec": {"name": "local", "retention": {"daily": 30}}});
    let status: BackupStatus = host.put(&path, edit).await.expect(StatusCode::OK);
    assert_eq!(status.keep.unwrap().daily, 30);

    let response = host.put("/v1/backups", json!({"weekly": 5})).await;
    response.expect::<BackupStatus>(StatusCode::OK);
    let spec = host.only_job().await.spec;
    assert_eq!(
        (spec.name.as_str(), spec.retention.daily, spec.retention.weekly),
        ("local", 30, 5)
    );

    let response = host.put(&path, json!({"spec": {"host": null}})).await;
    response.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);

    let response = host.agent.call(Method::DELETE, "/v1/backups", "").await;
    let status: BackupStatus = response.expect(StatusCode::OK);
    assert_eq!((status.keep, status.jobs), (None, Some(Vec::new())));

    host.enable_backups().await.expect::<BackupStatus>(StatusCode::OK);
    assert_ne!(host.only_job().await.id, first.id);
}

#[tokio::test]
async fn conversion_of_earlier_settings_waits_for_the_job_and_can_be_repeated() {
    let mut host = BackupHost::start().await;
    let (original, backups) = (host.only_job().await, host.list_backups().await);
    let earlier = host.settings_of_0_4_0().await.to_string();
    let jobs_path = host.agent.state_dir().join("backups-jobs.json");

    // The agent does not overwrite the file of a newer version, so it cannot save the job.
    host.agent.sigterm().await;
    fs::write(&jobs_path, r#"{"version": 99}"#).unwrap();
    fs::write(host.settings_path(), &earlier).unwrap();
    host.agent.launch().await;
    let status: BackupStatus = host.agent.get("/v1/backups").await;
    assert!(status.settings_problem.is_some(), "{status:?}");

    host.agent.sigterm().await;
    assert_eq!(fs::read_to_string(host.settings_path()).unwrap(), earlier);
    fs::remove_file(&jobs_path).unwrap();
    host.agent.launch().await;
    host.wait_until_converted().await;
    let converted = host.only_job().await;
    assert_eq!(
        (converted.id, converted.spec.retention, &converted.spec.target),
        (original.id, original.spec.retention, &original.spec.target)
    );

    // As after a kill between the two writes.
    host.restart_with_settings(&earlier).await;
    host.wait_until_converted().await;
    assert_eq!(host.only_job().await, converted);

    assert_eq!(host.list_backups().await, backups);
    assert!(host.wait_for_runs(converted.id, 1).await[0].results[0].has_succeeded());
}
