//! Backup jobs on one host: catching up, retention, and several targets.

use api::{BackupJobSet, BackupRun, RestorePointList, RetentionReason};

use super::*;

pub const LONG_AGO: &str = "2020-01-01T00:00:00Z";

impl BackupHost {
    /// Returns a daily job that keeps one backup and has missed all its runs for years.
    fn overdue_job(&self, id: Uuid, start: &str) -> Value {
        json!({
            "id": id, "recovery_key": self.public_key(), "changed_at": jiff::Timestamp::now(), "scheduled_since": LONG_AGO,
            "spec": {
                "name": "Nightly", "schedule": {"start": start, "time_zone": "UTC", "every_hours": 24},
                "retention": {"daily": 1, "weekly": 0, "monthly": 0}, "target": {"folder": self.target.path()},
            },
        })
    }

    async fn merge_job(&self, job: &Value) -> BackupStatus {
        let body = json!({"jobs": [job], "deleted": []}).to_string();
        self.agent
            .call(Method::PATCH, "/v1/backup-jobs", body)
            .await
            .expect(StatusCode::OK)
    }

    /// Waits until a job has `count` runs with a result each, and returns them.
    pub(super) async fn wait_for_runs(&self, job: Uuid, count: usize) -> Vec<BackupRun> {
        eventually("the runs have finished", BOOT_TIMEOUT, async || {
            let runs: Vec<BackupRun> = self.agent.get(&format!("/v1/backup-jobs/{job}/runs")).await;
            (runs.len() == count && runs.iter().all(|run| run.results[0].finished_at.is_some()))
                .then_some(runs)
        })
        .await
    }
}

/// Returns a start time that passed `hours` ago, so that the next run is far away.
fn start_time(hours: i64) -> String {
    let time = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(hours);
    time.strftime("%H:%M").to_string()
}

#[tokio::test]
async fn new_target_of_a_job_is_filled_before_the_next_start_time() {
    let host = BackupHost::start().await;
    let id = Uuid::now_v7();
    let mut job = host.overdue_job(id, &start_time(2));
    host.merge_job(&job).await;
    assert!(host.wait_for_runs(id, 1).await[0].results[0].has_succeeded());
    let response = host.agent.call(Method::DELETE, "/v1/backups", "").await;
    response.expect::<BackupStatus>(StatusCode::OK);

    let new_target = tempfile::tempdir().unwrap();
    job["spec"]["target"]["folder"] = json!(new_target.path());
    let body = json!({"spec": job["spec"], "recovery_key": job["recovery_key"]}).to_string();
    let path = format!("/v1/backup-jobs/{id}");
    let response = host.agent.call(Method::PUT, &path, body).await;
    response.expect::<BackupStatus>(StatusCode::OK);
    let status = host
        .wait_for_status("the new target has a backup", |status| {
            last_backup_time(status).is_some()
        })
        .await;
    assert_eq!(Path::new(&status.target.unwrap().folder), new_target.path());
    assert_eq!(host.list_backups().await.len(), 1);
}

#[tokio::test]
async fn manual_run_that_was_requested_under_a_slow_clock_is_made() {
    let host = BackupHost::start().await;
    let id = Uuid::now_v7();
    let mut job = host.overdue_job(id, &start_time(2));
    job["spec"]["is_paused"] = json!(true);
    job["requested_at"] = json!(jiff::Timestamp::now() - jiff::SignedDuration::from_hours(14));
    host.merge_job(&job).await;
    let run = host.wait_for_runs(id, 1).await.remove(0);
    assert!(run.is_manual && run.results[0].has_succeeded(), "{run:?}");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn each_job_backs_up_to_its_own_target() {
        let host = BackupHost::start().await;
        let info: HostInfo = host.agent.get("/v1/host").await;
        assert!(host.wait_for_runs(info.id, 1).await[0].results[0].has_succeeded());

        let (id, other_target) = (Uuid::now_v7(), tempfile::tempdir().unwrap());
        let mut job = host.overdue_job(id, &start_time(2));
        job["spec"]["target"]["folder"] = json!(other_target.path());
        job["spec"]["retention"] = json!({"last": 3, "daily": 0, "weekly": 0, "monthly": 0});
        host.merge_job(&job).await;
        assert!(host.wait_for_runs(id, 1).await[0].results[0].has_succeeded());

        // Each repository has a backup and is checked.
        let folders = |status: &BackupStatus| -> Vec<PathBuf> {
            let filled = status
                .repositories
                .iter()
                .filter(|own| own.last_backups.contains_key(&host.instance));
            filled.map(|own| PathBuf::from(&own.target.folder)).collect()
        };
        host.wait_for_status("both targets have a backup", |status| {
            folders(status) == [host.target.path(), other_target.path()]
        })
        .await;
        assert_eq!(host.run_check().await, None);
        assert_eq!(host.list_backups().await.len(), 2);

        // Two jobs select the instance, so a request has to choose.
        let back_up = format!("instances/{}", host.instance);
        for body in [json!({}), json!({"target": {"folder": "/of/no/job"}})] {
            let response = host.post(&back_up, body).await;
            response.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
        }

        let response = host.agent.call(Method::DELETE, "/v1/backups", "").await;
        let status: BackupStatus = response.expect(StatusCode::OK);
        assert_eq!(folders(&status), [other_target.path()]);
        assert_eq!(host.list_backups().await.len(), 1);

        // An instance that no job selects goes to the only target.
        job["spec"]["selection"] = json!({"instances": [], "groups": ["others"]});
        job["changed_at"] = json!(jiff::Timestamp::now());
        host.merge_job(&job).await;
        let started: api::Task = host.post(&back_up, json!({})).await.expect(StatusCode::ACCEPTED);
        let ended = eventually("the backup has ended", BOOT_TIMEOUT, async || {
            let task: api::Task = host.agent.get(&format!("/v1/tasks/{}", started.id)).await;
            (task.state != api::TaskState::Running).then_some(task)
        })
        .await;
        assert_eq!(ended.state, api::TaskState::Succeeded, "{ended:?}");

        let list: RestorePointList = host.agent.get("/v1/restore-points").await;
        let points = list
            .points
            .iter()
            .map(|point| (Path::new(&point.target.folder), point.retention));
        assert_eq!(
            points.take(2).collect::<Vec<_>>(),
            [
                (other_target.path(), RetentionReason::Newest),
                (other_target.path(), RetentionReason::Retained)
            ]
        );

        let path = format!("/v1/backup-jobs/{id}");
        host.agent
            .call(Method::DELETE, &path, "")
            .await
            .expect::<BackupStatus>(StatusCode::OK);
        assert_eq!(
            host.merge_job(&job).await.jobs,
            Some(Vec::new()),
            "a stale copy does not resurrect the job"
        );

        let save = async |job: &Value| {
            let body = json!({"spec": job["spec"], "recovery_key": job["recovery_key"]}).to_string();
            host.agent
                .call(Method::PUT, &format!("/v1/backup-jobs/{}", Uuid::now_v7()), body)
                .await
        };
        // A host tests a new target only if the job selects one of its instances.
        job["spec"]["selection"] = Value::Null;
        job["spec"]["target"]["folder"] = json!(other_target.path().join("missing/backups"));
        save(&job)
            .await
            .expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        job["spec"]["schedule"]["start"] = json!("25:00");
        save(&job)
            .await
            .expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
        assert!(
            host.agent
                .get::<BackupJobSet>("/v1/backup-jobs")
                .await
                .jobs
                .is_empty()
        );
    }

    #[tokio::test]
    async fn new_target_of_a_job_moves_no_other_job_and_its_backup_restores() {
        let host = BackupHost::start().await;
        let (moved, staying) = (Uuid::now_v7(), Uuid::now_v7());
        let mut job = host.overdue_job(staying, &start_time(2));
        job["spec"]["name"] = json!("Paused");
        job["spec"]["is_paused"] = json!(true);
        host.merge_job(&job).await;
        let mut job = host.overdue_job(moved, &start_time(2));
        host.merge_job(&job).await;
        assert!(host.wait_for_runs(moved, 1).await[0].results[0].has_succeeded());

        let new_target = tempfile::tempdir().unwrap();
        job["spec"]["target"]["folder"] = json!(new_target.path());
        let body = json!({"spec": job["spec"], "recovery_key": job["recovery_key"]}).to_string();
        let response = host
            .agent
            .call(Method::PUT, &format!("/v1/backup-jobs/{moved}"), body)
            .await;
        let jobs = response.expect::<BackupStatus>(StatusCode::OK).jobs.unwrap();
        let other = jobs.iter().find(|status| status.job.id == staying).unwrap();
        assert_eq!(Path::new(&other.job.spec.target.folder), host.target.path());

        host.wait_for_status("the new target has a backup", |status| {
            let second = status.repositories.get(1);
            second.is_some_and(|second| !second.last_backups.is_empty())
        })
        .await;
        host.assert_restores_data().await;
    }

    #[tokio::test]
    async fn retention_of_a_job_prunes_only_its_own_scheduled_backups() {
        let mut host = BackupHost::start().await;
        let (deleted, active) = (Uuid::now_v7(), Uuid::now_v7());
        for job in [deleted, active] {
            // Each new start time is a missed run, which is caught up once.
            for (count, hours) in [(1, 3), (2, 2)] {
                host.merge_job(&host.overdue_job(job, &start_time(hours))).await;
                assert!(host.wait_for_runs(job, count).await[0].results[0].has_succeeded());
            }
        }
        let response = host
            .agent
            .call(Method::POST, &format!("/v1/backup-jobs/{active}/runs"), "")
            .await;
        response.expect::<BackupStatus>(StatusCode::ACCEPTED);
        assert!(host.wait_for_runs(active, 3).await[0].is_manual);
        let response = host
            .agent
            .call(Method::DELETE, &format!("/v1/backup-jobs/{deleted}"), "")
            .await;
        response.expect::<BackupStatus>(StatusCode::OK);
        let mut expected = host.list_backups().await;
        assert_eq!(expected.len(), 6);

        let mut settings = host.settings();
        settings["tidied_at"] = json!(LONG_AGO);
        host.restart_with_settings(&settings.to_string()).await;
        eventually("the repository is pruned", BOOT_TIMEOUT, async || {
            (host.settings()["tidied_at"] != LONG_AGO).then_some(())
        })
        .await;
        // Newest first: the manual backup, then the two of the active job.
        expected.remove(2);
        assert_eq!(host.list_backups().await, expected);
        host.assert_restores_data().await;
    }
}
