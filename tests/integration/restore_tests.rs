//! Restore tests across hosts, and through the desktop app.

mod long {
    use api::{DiskSpec, InstanceSpec, Mib, RestoreTestOutcome, Schedule, StartRestoreTest};
    use millpond_backend::commands::Command;
    use millpond_backend::contract::{BackupAction, InstanceRequest};
    use support::wait_until_async;
    use uuid::Uuid;

    use crate::agent_host::BOOT_TIMEOUT;
    use crate::backup_jobs::{daily_job, with_missed_run};
    use crate::backups::wait_for_backup;
    use crate::disaster_recovery::{run_backup_action, start_workstation, wait_for_backup_status};
    use crate::migration::start_two_hosts_with_instance;

    #[tokio::test(flavor = "multi_thread")]
    async fn schedule_reaches_the_other_host_and_a_test_leaves_the_pool_network_alone() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let key = (borea.client.recovery_key(&borea.context).await).expect("recovery key is generated");
        let jobs = with_missed_run(daily_job(dir.path()), key.public);
        let (job, weekly) = (jobs.jobs[0].id, Schedule::every_hours(168));
        (borea.client.merge_backup_jobs(&borea.context, &jobs).await).expect("job is stored");
        let scheduled = borea
            .client
            .set_restore_test_schedule(&borea.context, job, Some(&weekly));
        let scheduled = scheduled.await.expect("schedule is stored");
        let arrived = wait_until_async("the schedule has arrived", BOOT_TIMEOUT, async || {
            let copy = atlas.client.restore_test_schedules(&atlas.context).await.ok()?;
            (copy == scheduled).then_some(())
        });
        arrived.await.expect("schedules converge");

        wait_for_backup(&atlas, id, None).await;
        let before = (atlas.client.instance(&atlas.context, id).await).expect("instance is returned");
        let started = atlas
            .client
            .start_restore_test(&atlas.context, id, StartRestoreTest::default());
        started.await.expect("test is queued");
        let result = wait_until_async("the test has ended", BOOT_TIMEOUT, async || {
            atlas.client.restore_tests(&atlas.context, id).await.ok()?.pop()
        });
        let result = result.await.expect("test has a result");
        assert_eq!(result.outcome, RestoreTestOutcome::Passed, "{result:?}");
        let after = (atlas.client.instance(&atlas.context, id).await).expect("instance is returned");
        assert_eq!((after.state, after.address), (before.state, before.address));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn app_schedules_starts_and_lists_tests() {
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let (_agent, user, host) = start_workstation().await;
        let (instance, job) = (Uuid::now_v7(), Uuid::now_v7());
        let create = Command::InstanceCreate {
            id: instance,
            host: Some(host.id),
            request: InstanceRequest {
                name_prefix: "shop".to_owned(),
                spec: InstanceSpec {
                    disks: vec![DiskSpec::new(Mib(64))],
                    ..InstanceSpec::new("shop", "tiny-linux", 1, Mib(128))
                },
            },
        };
        let created: Result<api::Instance, _> = user.invoke("create", create).await;
        created.expect("instance is created");
        let (spec, schedule) = (daily_job(dir.path()), Some(Schedule::every_hours(168)));
        run_backup_action(&user, &host, BackupAction::SaveJob { id: job, spec }).await;
        run_backup_action(&user, &host, BackupAction::ScheduleRestoreTests { job, schedule }).await;
        run_backup_action(&user, &host, BackupAction::RunJob { id: job }).await;
        wait_for_backup_status(&user, &host, "the instance is backed up", |status| {
            status.instances.iter().any(|entry| entry.taken_at.is_some())
        })
        .await;

        run_backup_action(&user, &host, BackupAction::TestRestore { instance }).await;
        wait_for_backup_status(&user, &host, "the test has ended", |status| {
            let mut tests = status
                .instances
                .iter()
                .filter_map(|entry| entry.restore_test.as_ref());
            tests.any(|tests| tests.is_scheduled && tests.last.is_some())
        })
        .await;
        let listed = run_backup_action(&user, &host, BackupAction::ListRestoreTests { instance }).await;
        let results = listed.restore_tests.expect("results are listed");
        assert!(
            matches!(results.as_slice(), [result] if result.outcome == RestoreTestOutcome::Passed),
            "{results:?}"
        );
    }
}
