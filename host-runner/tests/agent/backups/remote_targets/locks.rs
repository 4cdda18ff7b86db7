//! Locked backups, against a real S3 server that enforces Object Lock, and their equivalent on a NAS.

use api::{PoolRestorePlan, PoolRestoreWarningKind as Warning};

use super::*;

async fn preview(agent: &TestAgent, folder: &str, key: &RecoveryKey) -> ApiResponse {
    let request = json!({"place": {"folder": folder, "key": key.private}}).to_string();
    agent
        .call(Method::POST, "/v1/pool-restores/preview", request)
        .await
}

fn has_warning(plan: &PoolRestorePlan, kind: Warning) -> bool {
    plan.warnings.iter().any(|warning| warning.kind == kind)
}

mod long {
    use std::net::Ipv4Addr;

    use ::support::{ObjectStore, StoredVersion};
    use api::{BackupLocation, LockPointList, TargetLockStatus};

    use super::*;

    fn start_store() -> ObjectStore<'static> {
        let target_dir = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
        ObjectStore::start(target_dir, None, Ipv4Addr::LOCALHOST).unwrap()
    }

    fn retained_until(store: &ObjectStore<'_>, version: &StoredVersion) -> jiff::Timestamp {
        let path = format!("vault/{}?retention=&versionId={}", version.key, version.id);
        let retention = store.request("GET", &path, &[]).unwrap();
        let (_, date) = retention.split_once("<RetainUntilDate>").unwrap();
        date.split_once('<').unwrap().0.parse().unwrap()
    }

    fn days_left(end: jiff::Timestamp) -> i64 {
        end.duration_since(jiff::Timestamp::now()).as_hours() / 24
    }

    async fn add_vault(agent: &TestAgent, store: &ObjectStore<'_>) -> Uuid {
        let id = Uuid::now_v7();
        save_target(agent, id, &store.target("vault")).await;
        id
    }

    async fn lock(agent: &TestAgent, target: Uuid, days: u32) -> ApiResponse {
        let path = format!("/v1/backup-targets/{target}/lock");
        agent
            .call(Method::PUT, &path, json!({"days": days}).to_string())
            .await
    }

    async fn wait_for_lock(
        agent: &TestAgent,
        condition: impl Fn(&TargetLockStatus) -> bool,
    ) -> TargetLockStatus {
        eventually("the lock has the expected state", BOOT_TIMEOUT, async || {
            let status: BackupStatus = agent.get("/v1/backups").await;
            status.target_locks?.pop().filter(&condition)
        })
        .await
    }

    /// Waits until the newest lock point has all current files, and returns a time after it and before the next.
    async fn wait_until_locked(agent: &TestAgent, store: &ObjectStore<'_>, target: Uuid) -> Timestamp {
        eventually("everything is locked", BOOT_TIMEOUT, async || {
            let point = store.versions("/lock-points/").unwrap().pop()?;
            let files = store
                .request("GET", &format!("vault/{}", point.key), &[])
                .unwrap();

            let mut current = store.versions("").unwrap();
            current.retain(|version| version.is_current && !version.key.contains("/lock"));
            current
                .iter()
                .all(|version| files.contains(&version.id))
                .then_some(())
        })
        .await;

        let list: LockPointList = agent
            .get(&format!("/v1/backup-targets/{target}/lock-points"))
            .await;
        list.points.last().unwrap().taken_at
    }

    /// A host whose job has made one backup on a target that is locked for 30 days.
    async fn start_locked_site(store: &ObjectStore<'_>) -> (Site, Uuid) {
        let site = Site::start().await;
        let target = add_vault(site.agent(), store).await;
        lock(site.agent(), target, 30)
            .await
            .expect::<BackupStatus>(StatusCode::OK);

        site.create_job(&format!("target:{target}")).await;
        assert_eq!(site.run_job().await, None);
        wait_for_lock(site.agent(), |lock| !lock.backups.is_empty()).await;
        (site, target)
    }

    async fn replace_key(site: &Site) -> RecoveryKey {
        let key: RecoveryKey = site.host.post("key", json!({})).await.expect(StatusCode::OK);
        let mut jobs: Value = site.agent().get("/v1/backup-jobs").await;
        jobs["key_rotation"] = json!({
            "recovery_key": key.public, "rotated_at": jiff::Timestamp::now(), "replaced_keys": [site.key.public],
        });

        let response = site
            .agent()
            .call(Method::PATCH, "/v1/backup-jobs", jobs.to_string())
            .await;
        response.expect::<BackupStatus>(StatusCode::OK);
        key
    }

    #[tokio::test]
    async fn only_a_bucket_with_object_lock_can_be_locked() {
        let store = start_store();
        let agent = start_agent().await;
        let id = Uuid::now_v7();

        store.request("PUT", "plain", &[]).unwrap();
        save_target(&agent, id, &store.target("plain")).await;
        let refusal = lock(&agent, id, 30)
            .await
            .expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        assert!(
            refusal.message.contains("does not have Object Lock"),
            "{refusal:?}"
        );

        let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
            <Mode>GOVERNANCE</Mode><Days>3</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        store
            .request(
                "PUT",
                "governed",
                &["-H", "x-amz-bucket-object-lock-enabled: true"],
            )
            .unwrap();
        store
            .request("PUT", "governed?object-lock=", &["--data", rule])
            .unwrap();
        save_target(&agent, id, &store.target("governed")).await;
        let refusal = lock(&agent, id, 30)
            .await
            .expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        assert!(
            refusal.message.contains("remove the default retention"),
            "{refusal:?}"
        );

        save_target(&agent, id, &store.target("vault")).await;
        for days in [0, 366] {
            lock(&agent, id, days)
                .await
                .expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
        }
        assert_eq!(
            agent.get::<BackupStatus>("/v1/backups").await.target_locks,
            Some(Vec::new())
        );

        lock(&agent, id, 30).await.expect::<BackupStatus>(StatusCode::OK);
        wait_for_lock(&agent, |lock| lock.proven_at.is_some() && lock.problem.is_none()).await;
    }

    #[tokio::test]
    async fn pool_is_restored_as_of_a_date_after_its_key_is_replaced_and_its_bucket_wiped() {
        let store = start_store();
        let (mut site, target) = start_locked_site(&store).await;
        let before = wait_until_locked(site.agent(), &store, target).await;

        let password_versions = store.versions("password.age").unwrap().len();
        let new_key = replace_key(&site).await;
        eventually("the new key is locked", BOOT_TIMEOUT, async || {
            let is_rewritten = store.versions("password.age").unwrap().len() > password_versions;
            is_rewritten.then_some(())
        })
        .await;
        assert_eq!(site.run_job().await, None);
        wait_until_locked(site.agent(), &store, target).await;

        // A host that is still up says so, and does not take the wiped state for the one to keep.
        site.host.agent.sigkill();
        store.wipe(true).unwrap();
        site.host.agent.launch().await;
        let lock = wait_for_lock(site.agent(), |lock| lock.problem.is_some()).await;
        assert!(lock.problem.unwrap().message.contains("has been deleted"));
        site.host
            .wait_for_problem(|problem| matches!(problem, Problem::BackupLockFailing { .. }))
            .await;
        site.host.agent.sigkill();

        let replacement = start_agent().await;
        let target = add_vault(&replacement, &store).await;
        let current = preview(&replacement, &format!("target:{target}"), &site.key).await;
        let refusal = current.expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        assert!(refusal.message.contains("locked ones remain"), "{refusal:?}");

        let too_early = BackupLocation::folder_as_of(target, Timestamp::default());
        let refusal = preview(&replacement, &too_early, &site.key).await;
        let refusal = refusal.expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        assert!(refusal.message.contains("its first is from"), "{refusal:?}");

        // Either key opens either date.
        let after = Timestamp(jiff::Timestamp::now());
        for (time, key, is_other_key) in [
            (before, &site.key, false),
            (before, &new_key, true),
            (after, &site.key, true),
            (after, &new_key, false),
        ] {
            let response = preview(&replacement, &BackupLocation::folder_as_of(target, time), key).await;
            let plan: PoolRestorePlan = response.expect(StatusCode::OK);
            assert!(
                plan.pool.is_some() && plan.instances[0].host.is_some(),
                "{plan:?}"
            );
            assert_eq!(
                has_warning(&plan, Warning::OtherRecoveryKey),
                is_other_key,
                "{plan:?}"
            );
            assert!(!has_warning(&plan, Warning::DateUnconfirmed));
            assert!(!has_warning(&plan, Warning::UnreadableSettings), "{plan:?}");
        }

        site.assert_recovers_on(&replacement, &BackupLocation::folder_as_of(target, before))
            .await;

        // The pool offers no backup that only the hidden versions have, and locks its new ones.
        let points: api::RestorePointList = replacement.get("/v1/restore-points").await;
        assert_eq!(points.points, []);
        let path = format!("/v1/backup-jobs/{}/runs", site.job);
        replacement
            .call(Method::POST, &path, "")
            .await
            .expect::<BackupStatus>(StatusCode::ACCEPTED);
        let is_new = |lock: &TargetLockStatus| lock.backups.iter().any(|backup| backup.taken_at > after);
        let lock = wait_for_lock(&replacement, is_new).await;
        assert_eq!((lock.target, lock.days), (target, 30));
    }

    #[tokio::test]
    async fn offsite_copy_is_restored_from_an_overwritten_bucket_despite_a_backdated_lock_point() {
        let store = start_store();
        let mut site = Site::start().await;
        let target = add_vault(site.agent(), &store).await;
        site.create_job(site.host.target.path().to_str().unwrap()).await;
        site.copy_to(&format!("target:{target}"), None).await;
        assert_eq!(site.run_job().await, None);
        site.wait_until_copied().await;

        // What exists already is locked too.
        lock(site.agent(), target, 7)
            .await
            .expect::<BackupStatus>(StatusCode::OK);
        let status = wait_for_lock(site.agent(), |lock| !lock.backups.is_empty()).await;
        assert_eq!(status.backups[0].instance, site.host.instance);
        let before = wait_until_locked(site.agent(), &store, target).await;
        site.host.agent.sigkill();

        // The storage dates lock points in whole seconds.
        let has_passed =
            async || (jiff::Timestamp::now().as_second() > before.0.as_second() + 1).then_some(());
        eventually("the date has passed", BOOT_TIMEOUT, has_passed).await;
        store.wipe(false).unwrap();
        let forged = format!(
            "vault/lab/millpond-backups/lock-points/20200101T000000Z_{}_20990101T000000Z.jsonl",
            Uuid::max()
        );
        store.request("PUT", &forged, &["--data", "forged"]).unwrap();

        let replacement = start_agent().await;
        let target = add_vault(&replacement, &store).await;
        site.assert_recovers_on(&replacement, &BackupLocation::folder_as_of(target, before))
            .await;
    }

    #[tokio::test]
    async fn single_deleted_or_overwritten_file_is_reported_and_its_original_stays_locked() {
        for method in ["DELETE", "PUT"] {
            let store = start_store();
            let (site, target) = start_locked_site(&store).await;
            let size_of = |pack: &StoredVersion| {
                let head = store
                    .request("HEAD", &format!("vault/{}", pack.key), &["--head"])
                    .unwrap();
                let (_, length) = head.split_once("Content-Length: ").unwrap();
                length.lines().next().unwrap().trim().parse::<usize>().unwrap()
            };
            let pack = store
                .versions("/repository/data/")
                .unwrap()
                .into_iter()
                .max_by_key(size_of)
                .unwrap();

            let garbage = site.agent().state_dir().join("garbage");
            fs::write(&garbage, vec![0; size_of(&pack)]).unwrap();
            let body = ["--data-binary", &format!("@{}", garbage.display())];
            let options: &[&str] = if method == "PUT" { &body } else { &[] };
            store
                .request(method, &format!("vault/{}", pack.key), options)
                .unwrap();

            // The new backup refers to the same data, and the longer lock must reach its original.
            assert_eq!(site.run_job().await, None);
            lock(site.agent(), target, 60)
                .await
                .expect::<BackupStatus>(StatusCode::OK);
            let status = wait_for_lock(site.agent(), |lock| lock.problem.is_some()).await;
            assert!(
                status.problem.unwrap().message.contains("assume an attack"),
                "{method}"
            );
            assert!(days_left(retained_until(&store, &pack)) >= 60, "{method}");

            let replacement = start_agent().await;
            let target = add_vault(&replacement, &store).await;
            let now = Timestamp(jiff::Timestamp::now());
            site.assert_recovers_on(&replacement, &BackupLocation::folder_as_of(target, now))
                .await;
        }
    }

    #[tokio::test]
    async fn backup_that_the_pool_deletes_raises_no_alarm_but_one_that_someone_else_deletes_does() {
        let store = start_store();
        let (site, target) = start_locked_site(&store).await;
        assert_eq!(site.run_job().await, None);
        wait_until_locked(site.agent(), &store, target).await;
        let [newer, older] = site.host.list_backups().await.try_into().unwrap();

        let path = format!("/v1/restore-points/{}", older.backup);
        site.agent()
            .call(Method::DELETE, &path, "")
            .await
            .expect::<Value>(StatusCode::OK);
        let file_of = |backup: &BackupInfo| store.versions(&backup.backup).unwrap().remove(0);
        eventually("the backup is removed", BOOT_TIMEOUT, async || {
            file_of(&older).is_delete_marker.then_some(())
        })
        .await;
        lock(site.agent(), target, 40)
            .await
            .expect::<BackupStatus>(StatusCode::OK);
        let is_renewed = |backup: &api::LockedBackup| days_left(backup.locked_until.0) >= 40;
        let status = wait_for_lock(site.agent(), |lock| lock.backups.iter().any(is_renewed)).await;
        assert_eq!(status.problem, None);

        let file = file_of(&newer);
        store
            .request("DELETE", &format!("vault/{}", file.key), &[])
            .unwrap();
        lock(site.agent(), target, 60)
            .await
            .expect::<BackupStatus>(StatusCode::OK);
        let status = wait_for_lock(site.agent(), |lock| lock.problem.is_some()).await;
        assert!(status.problem.unwrap().message.contains("assume an attack"));
        assert!(days_left(retained_until(&store, &file)) >= 60);
    }

    #[tokio::test]
    async fn forged_password_and_settings_are_repaired_and_reported() {
        let store = start_store();
        let (site, target) = start_locked_site(&store).await;
        wait_until_locked(site.agent(), &store, target).await;
        assert_eq!(wait_for_lock(site.agent(), |_| true).await.problem, None);

        for (name, method) in [
            ("password.age", "PUT"),
            ("machine.json", "DELETE"),
            ("pool.age", "PUT"),
        ] {
            let path = format!("vault/{}", store.versions(name).unwrap()[0].key);
            store.request(method, &path, &["--data", "forged"]).unwrap();
        }
        assert_eq!(site.run_job().await, None);
        let is_tampered = |problem: &Problem| {
            matches!(
                problem,
                Problem::BackupLockFailing {
                    is_tampered: true,
                    ..
                }
            )
        };
        site.host.wait_for_problem(is_tampered).await;
        let repaired = wait_until_locked(site.agent(), &store, target).await;

        let replacement = start_agent().await;
        let target = add_vault(&replacement, &store).await;
        for folder in [
            format!("target:{target}"),
            BackupLocation::folder_as_of(target, repaired),
        ] {
            let plan: PoolRestorePlan = preview(&replacement, &folder, &site.key)
                .await
                .expect(StatusCode::OK);
            assert!(
                plan.pool.is_some() && !has_warning(&plan, Warning::OtherRecoveryKey),
                "{plan:?}"
            );
        }
    }

    #[tokio::test]
    async fn deleted_backup_is_pruned_without_an_alarm_and_still_listed_as_of_before() {
        let store = start_store();
        let (mut site, target) = start_locked_site(&store).await;
        let before = wait_until_locked(site.agent(), &store, target).await;
        let [first] = site.host.list_backups().await.try_into().unwrap();

        let repository = format!(
            "s3:{}/vault/lab/millpond-backups/{}/repository",
            store.endpoint, first.machine
        );
        site.host.agent.sigterm().await;
        let mut prune = std::process::Command::new("restic");
        prune.args([
            "--no-cache",
            "--repo",
            &repository,
            "forget",
            "--prune",
            &first.backup,
        ]);
        prune.env(
            "RESTIC_PASSWORD",
            site.host.settings()["password"].as_str().unwrap(),
        );
        prune
            .env("AWS_ACCESS_KEY_ID", ObjectStore::KEY_ID)
            .env("AWS_SECRET_ACCESS_KEY", ObjectStore::SECRET);
        ::support::run(&mut prune).unwrap();

        let has_passed = async || (jiff::Timestamp::now().as_second() > before.0.as_second()).then_some(());
        eventually("the date has passed", BOOT_TIMEOUT, has_passed).await;
        site.host.agent.launch().await;
        eventually(
            "the pruned files have left the lock point",
            BOOT_TIMEOUT,
            async || {
                let point = store.versions("/lock-points/").unwrap().pop()?;
                let files = store
                    .request("GET", &format!("vault/{}", point.key), &[])
                    .unwrap();
                (!files.contains("/data/")).then_some(())
            },
        )
        .await;
        let status = wait_for_lock(site.agent(), |lock| lock.proven_at.is_some()).await;
        assert_eq!((status.problem, status.backups), (None, Vec::new()));

        let location =
            json!({"folder": BackupLocation::folder_as_of(target, before), "key": site.key.private});
        let found: Vec<BackupInfo> = site.host.post("find", location).await.expect(StatusCode::OK);
        assert_eq!(found, [first]);
    }

    #[tokio::test]
    async fn old_data_stays_locked_and_only_what_has_expired_is_freed() {
        let store = start_store();
        let (mut site, target) = start_locked_site(&store).await;
        let packs = store.versions("/repository/data/").unwrap();
        let ends = || packs.iter().map(|pack| retained_until(&store, pack));
        assert!(!packs.is_empty() && ends().all(|end| (30..=37).contains(&days_left(end))));

        // A later end reaches the data that the first backup stored. An earlier one changes nothing, and is no error.
        lock(site.agent(), target, 60)
            .await
            .expect::<BackupStatus>(StatusCode::OK);
        wait_for_lock(site.agent(), |lock| {
            lock.backups
                .iter()
                .any(|backup| days_left(backup.locked_until.0) >= 60)
        })
        .await;
        lock(site.agent(), target, 2)
            .await
            .expect::<BackupStatus>(StatusCode::OK);
        site.host.agent.sigterm().await;
        fs::remove_dir_all(site.agent().state_dir().join("backups-cache/lock-points")).unwrap();

        // As a prune leaves them: one pack whose lock ends in a moment, and one whose lock lasts.
        let (folder, _) = packs[0].key.split_once("/data/").unwrap();
        let [expiring, lasting] =
            ["e", "f"].map(|digit| format!("{folder}/data/{}/{}", digit.repeat(2), digit.repeat(64)));
        let soon = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(3);
        for (key, end) in [
            (&expiring, soon),
            (&lasting, soon + jiff::SignedDuration::from_hours(1)),
        ] {
            let until = format!("x-amz-object-lock-retain-until-date: {end:.0}");
            let options = [
                "--data",
                "pack",
                "-H",
                "x-amz-object-lock-mode: COMPLIANCE",
                "-H",
                &until,
            ];
            store.request("PUT", &format!("vault/{key}"), &options).unwrap();
            store.request("DELETE", &format!("vault/{key}"), &[]).unwrap();
        }
        eventually("the lock has ended", BOOT_TIMEOUT, async || {
            (jiff::Timestamp::now() > soon).then_some(())
        })
        .await;

        site.host.agent.launch().await;
        let status = wait_for_lock(site.agent(), |lock| {
            !lock.backups.is_empty() || lock.problem.is_some()
        })
        .await;
        assert_eq!(status.problem, None);
        assert_eq!(store.versions(&expiring).unwrap(), []);
        let kept = store.versions(&lasting).unwrap();
        assert!(
            kept.len() == 2 && kept.iter().all(|version| !version.is_current),
            "{kept:?}"
        );
        assert!(ends().all(|end| days_left(end) >= 60));

        assert_eq!(site.host.run_check().await, None);
        site.host.assert_restores_data().await;
    }

    #[tokio::test]
    async fn pool_is_restored_from_a_read_only_snapshot_of_its_folder() {
        let site = Site::start().await;
        let share = site.host.target.path().to_str().unwrap();
        site.create_job(share).await;
        assert_eq!(site.run_job().await, None);
        let is_saved = |file: &PathBuf| file.ends_with("pool.age");
        let has_settings = async || {
            list_files_recursively(Path::new(share))
                .into_iter()
                .find(is_saved)
        };
        eventually("the settings are saved", BOOT_TIMEOUT, has_settings).await;

        let snapshot = tempfile::tempdir().unwrap();
        let folder = snapshot.path().to_str().unwrap();
        let mount = format!("mount --bind -o ro {share} {folder} && exec \"$@\"");
        let options = AgentOptions {
            qemu_script: Some(QEMU_WITHOUT_GUESTS),
            wrapper: ["unshare", "--mount", "sh", "-c", &mount, "sh"]
                .map(str::to_owned)
                .into(),
            ..AgentOptions::with_tiny_image()
        };
        let replacement = TestAgent::start(options).await;

        let plan: PoolRestorePlan = preview(&replacement, folder, &site.key)
            .await
            .expect(StatusCode::OK);
        assert!(!has_warning(&plan, Warning::TargetMoved), "{plan:?}");
        site.assert_recovers_on(&replacement, folder).await;

        let jobs: api::BackupJobSet = replacement.get("/v1/backup-jobs").await;
        assert_eq!(jobs.jobs[0].spec.target.folder, share);
    }
}
