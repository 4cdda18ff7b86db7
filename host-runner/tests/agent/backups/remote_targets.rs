//! S3 and SFTP targets and off-site copies, with the real restic and real servers on the loopback interface.

mod locks;

use ::support::{ExecTarget, SshServer, SshServerOptions};
use api::{
    OffsiteCopyStatus, RemoteTargetFailure, RemoteTargetFault, RemoteTargetKey, RemoteTargetTest,
    RestoreAllResponse,
};

use super::*;

/// An agent with one stopped instance, and the ID and recovery key of the job that a test gives it.
struct Site {
    host: BackupHost,
    job: Uuid,
    key: RecoveryKey,
}

impl Site {
    async fn start() -> Self {
        let agent = start_agent().await;
        let host = BackupHost::without_backups(agent, DiskSpec::new(Mib(16))).await;
        let key = host.post("key", json!({})).await.expect(StatusCode::OK);
        let job = Uuid::now_v7();
        Self { host, job, key }
    }

    fn agent(&self) -> &TestAgent {
        &self.host.agent
    }

    async fn create_job(&self, folder: &str) {
        let start = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(2);
        let job = json!({"recovery_key": self.key.public, "spec": {
            "name": "Nightly", "schedule": {"start": start.strftime("%H:%M").to_string(), "time_zone": "UTC", "every_hours": 24},
            "retention": {"daily": 7, "weekly": 0, "monthly": 0}, "target": {"folder": folder},
        }});
        put(self.agent(), &format!("/v1/backup-jobs/{}", self.job), &job).await;
    }

    async fn copy_to(&self, folder: &str, upload_mbit_per_s: Option<u32>) {
        let copy = json!({
            "target": {"folder": folder}, "retention": {"daily": 1, "weekly": 0, "monthly": 0}, "upload_mbit_per_s": upload_mbit_per_s,
        });
        put(
            self.agent(),
            &format!("/v1/backup-jobs/{}/offsite-copy", self.job),
            &copy,
        )
        .await;
    }

    /// Runs the job, and returns the error of its backup.
    async fn run_job(&self) -> Option<ApiError> {
        let path = format!("/v1/backup-jobs/{}/runs", self.job);
        let response = self.agent().call(Method::POST, &path, "").await;
        response.expect::<BackupStatus>(StatusCode::ACCEPTED);
        eventually("the run has finished", BOOT_TIMEOUT, async || {
            let mut runs: Vec<api::BackupRun> = self.agent().get(&path).await;
            let result = runs.remove(0).results.remove(0);
            result.finished_at.map(|_| result.problem)
        })
        .await
    }

    async fn wait_for_copy(&self, condition: impl Fn(&OffsiteCopyStatus) -> bool) -> OffsiteCopyStatus {
        let mut last_seen = None;
        eventually("the copy has the expected state", BOOT_TIMEOUT, async || {
            let status: BackupStatus = self.agent().get("/v1/backups").await;
            let copy = status.jobs?.remove(0).offsite?;

            // A failed pass is not repeated within the timeout, and only this output then has its cause.
            if last_seen.replace(copy.clone()).as_ref() != Some(&copy) {
                eprintln!("{copy:?}");
            }
            Some(copy).filter(&condition)
        })
        .await
    }

    async fn wait_until_copied(&self) {
        let is_done = |copy: &OffsiteCopyStatus| copy.copied_at.is_some() && copy.pending_since.is_none();
        self.wait_for_copy(|copy| is_done(copy) && copy.problem.is_none())
            .await;
    }

    async fn list(&self, folder: &str) -> Vec<BackupInfo> {
        (self.host.post("find", json!({"folder": folder})).await).expect(StatusCode::OK)
    }

    /// Restores the whole pool on a new host, which has only a target and the recovery key.
    async fn assert_recovers_on(&self, agent: &TestAgent, folder: &str) {
        let location = json!({"folder": folder, "key": self.key.private}).to_string();
        let response = agent
            .call(Method::POST, "/v1/backups/restore/all", location)
            .await;
        let restored: RestoreAllResponse = response.expect(StatusCode::ACCEPTED);
        assert!(
            restored.instances == ["shop"] && restored.pool.is_some(),
            "{restored:?}"
        );
        let status = eventually("the restore has finished", BOOT_TIMEOUT, async || {
            Some(agent.get::<BackupStatus>("/v1/backups").await).filter(|status| status.work.is_none())
        });
        assert_eq!(status.await.problem, None);
        assert!(read_guest_disk(agent, self.host.instance).starts_with(&self.host.data));
    }
}

async fn start_agent() -> TestAgent {
    let options = AgentOptions {
        qemu_script: Some(QEMU_WITHOUT_GUESTS),
        ..AgentOptions::with_tiny_image()
    };
    TestAgent::start(options).await
}

async fn put(agent: &TestAgent, path: &str, body: &Value) {
    let response = agent.call(Method::PUT, path, body.to_string()).await;
    response.expect::<BackupStatus>(StatusCode::OK);
}

/// Saves a target, and returns the folder that names it.
async fn save_target(agent: &TestAgent, id: Uuid, target: &Value) -> String {
    put(agent, &format!("/v1/backup-targets/{id}"), target).await;
    format!("target:{id}")
}

async fn test_target(agent: &TestAgent, id: Uuid, target: &Value) -> Option<RemoteTargetFailure> {
    let path = format!("/v1/backup-targets/{id}/test");
    let response = agent.call(Method::POST, &path, target.to_string()).await;
    response.expect::<RemoteTargetTest>(StatusCode::OK).failure
}

async fn fault(agent: &TestAgent, id: Uuid, target: &Value) -> Option<RemoteTargetFault> {
    test_target(agent, id, target).await.map(|failure| failure.fault)
}

/// An SFTP server for one target. It keeps its port, its files and its authorized keys when it is restarted.
pub(super) struct SftpSite {
    id: Uuid,
    options: SshServerOptions,
    server: Option<SshServer>,
    pub dir: TempDir,
}

impl SftpSite {
    pub fn start() -> Self {
        let options = SshServerOptions {
            port: SshServer::free_port().unwrap(),
            listen: "127.0.0.1",
            config: "Subsystem sftp internal-sftp".to_owned(),
            ..SshServerOptions::default()
        };
        Self {
            id: Uuid::now_v7(),
            server: Some(SshServer::start(ExecTarget::Local, &options).unwrap()),
            options,
            dir: tempfile::Builder::new().prefix("with space, ").tempdir().unwrap(),
        }
    }

    fn restart(&mut self) {
        let server = self.server.take().unwrap();
        self.server = Some(server.restart(ExecTarget::Local, &self.options).unwrap());
    }

    /// Ends all connections, and refuses new ones until a key is installed.
    pub fn lock_out(&mut self) {
        self.options.authorized_keys.clear();
        self.restart();
    }

    pub async fn install_key_of(&mut self, agent: &TestAgent) {
        let key: RemoteTargetKey = agent
            .get(&format!("/v1/backup-targets/{}/ssh-key", self.id))
            .await;
        self.options.authorized_keys.push(key.public_key);
        self.restart();
    }

    fn target(&self, host_key: Option<&str>) -> Value {
        let user = nix::unistd::User::from_uid(nix::unistd::geteuid())
            .unwrap()
            .unwrap()
            .name;
        json!({"spec": {"name": format!("NAS {}", self.options.port), "sftp": {
            "host": "127.0.0.1", "port": self.options.port, "user": user, "path": self.dir.path(), "host_key": host_key,
        }}})
    }

    /// Takes the steps of a user who adds the target, and returns the folder that names it.
    pub async fn add_to(&mut self, agent: &TestAgent) -> String {
        self.install_key_of(agent).await;
        let failure = test_target(agent, self.id, &self.target(None)).await.unwrap();
        save_target(agent, self.id, &self.target(Some(&failure.host_key.unwrap().key))).await
    }
}

#[tokio::test]
async fn sftp_connection_test_names_each_cause() {
    let (agent, mut nas) = (TestAgent::start(AgentOptions::default()).await, SftpSite::start());
    let unconfirmed = test_target(&agent, nas.id, &nas.target(None)).await.unwrap();
    assert_eq!(
        unconfirmed.fault,
        RemoteTargetFault::HostKeyUnconfirmed,
        "{unconfirmed:?}"
    );
    let path = format!("/v1/backup-targets/{}", nas.id);
    let refused = agent.call(Method::PUT, &path, nas.target(None).to_string()).await;
    refused.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);

    let host_key = unconfirmed.host_key.unwrap();
    let target = nas.target(Some(&host_key.key));
    assert_eq!(
        fault(&agent, nas.id, &target).await,
        Some(RemoteTargetFault::Credentials)
    );
    nas.install_key_of(&agent).await;
    assert_eq!(test_target(&agent, nas.id, &target).await, None);
    assert_eq!(list_files_recursively(nas.dir.path()), [] as [PathBuf; 0]);

    let mut elsewhere = target.clone();
    elsewhere["spec"]["sftp"]["path"] = json!(nas.dir.path().join("missing"));
    assert_eq!(
        fault(&agent, nas.id, &elsewhere).await,
        Some(RemoteTargetFault::FolderMissing)
    );
    nas.options.config.push_str(" -R");
    nas.restart();
    assert_eq!(
        fault(&agent, nas.id, &target).await,
        Some(RemoteTargetFault::ReadOnly)
    );
    nas.server = None;
    assert_eq!(
        fault(&agent, nas.id, &target).await,
        Some(RemoteTargetFault::Unreachable)
    );
    nas.server = Some(SshServer::start(ExecTarget::Local, &nas.options).unwrap());
    let changed = test_target(&agent, nas.id, &target).await.unwrap();
    assert_eq!(changed.fault, RemoteTargetFault::HostKeyChanged);
    assert_ne!(changed.host_key.unwrap().fingerprint, host_key.fingerprint);
}

#[tokio::test]
async fn secret_is_kept_by_edits_and_leaves_the_host_only_in_an_exchange() {
    const SECRET: &str = "a-secret-access-key";
    let (agent, id) = (TestAgent::start(AgentOptions::default()).await, Uuid::now_v7());
    let mut target = json!({"secret_access_key": SECRET, "spec": {"name": "Vault", "s3": {
        "endpoint": "http://127.0.0.1:1", "bucket": "vault", "access_key_id": "KEY",
    }}});
    save_target(&agent, id, &target).await;
    (target["secret_access_key"], target["spec"]["name"]) = (Value::Null, json!("Renamed"));
    save_target(&agent, id, &target).await;
    for path in ["/v1/backup-targets", "/v1/backups", "/v1/audit"] {
        let text = agent.get::<Value>(path).await.to_string();
        assert!(text.contains("Vault") || text.contains("Renamed"), "{text}");
        assert!(!text.contains(SECRET), "{text}");
    }
    assert!(!agent.log().contains(SECRET));
    let file = agent.state_dir().join("backups-targets.json");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let nothing = serde_json::to_string(&api::RemoteTargetSet::default()).unwrap();
    let response = agent
        .call(Method::POST, "/v1/backup-targets/exchange", nothing)
        .await;
    let set: api::RemoteTargetSet = response.expect(StatusCode::OK);
    assert_eq!(
        (&*set.targets[0].target.spec.name, &*set.targets[0].secret),
        ("Renamed", SECRET)
    );
}

mod long {
    use std::net::TcpStream;
    use std::process::Command;

    use ::support::Process;

    use super::*;

    /// Where `host-runner/tools/setup.sh test-long` installs an rclone that can serve S3, within Cargo's target directory.
    const RCLONE: &str = "tools/rclone/bin/rclone";

    /// An S3 server with the bucket `vault`, and a self-signed certificate of the kind that `openssl req` makes.
    struct S3Site {
        id: Uuid,
        port: u16,
        secret: String,
        server: Option<Process>,
        dir: TempDir,
    }

    impl S3Site {
        fn start() -> Self {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir_all(dir.path().join("buckets/vault")).unwrap();
            let key = rcgen::KeyPair::generate().unwrap();
            let mut parameters = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
            parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            fs::write(
                dir.path().join("cert.pem"),
                parameters.self_signed(&key).unwrap().pem(),
            )
            .unwrap();
            fs::write(dir.path().join("key.pem"), key.serialize_pem()).unwrap();
            let mut site = Self {
                id: Uuid::now_v7(),
                port: SshServer::free_port().unwrap(),
                secret: Uuid::now_v7().simple().to_string(),
                server: None,
                dir,
            };
            site.launch();
            site
        }

        fn launch(&mut self) {
            let target_dir = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
            let rclone = std::env::var_os("MILLPOND_TEST_RCLONE")
                .map_or_else(|| target_dir.join(RCLONE), PathBuf::from);
            assert!(
                rclone.exists(),
                "{} is missing; run host-runner/tools/setup.sh test-long",
                rclone.display()
            );
            let address = format!("127.0.0.1:{}", self.port);
            let mut command = Command::new(rclone);
            command
                .args([
                    "serve",
                    "s3",
                    "buckets",
                    "--cert=cert.pem",
                    "--key=key.pem",
                    "--addr",
                    &address,
                ])
                .arg(format!("--auth-key=MILLPOND,{}", self.secret))
                .current_dir(self.dir.path());
            let mut server = Process::start("rclone", &mut command, &self.dir.path().join("log")).unwrap();
            (server.wait_ready(BOOT_TIMEOUT, || TcpStream::connect(&address).is_ok())).unwrap();
            self.server = Some(server);
        }

        fn target(&self) -> Value {
            json!({"secret_access_key": self.secret, "spec": {"name": format!("Vault {}", self.port), "s3": {
                "endpoint": format!("https://127.0.0.1:{}", self.port), "bucket": "vault", "prefix": "lab/pool",
                "access_key_id": "MILLPOND", "ca_certificate": fs::read_to_string(self.dir.path().join("cert.pem")).unwrap(),
            }}})
        }

        async fn add_to(&self, agent: &TestAgent) -> String {
            save_target(agent, self.id, &self.target()).await
        }
    }

    fn stored_bytes(dir: &Path) -> u64 {
        let files = list_files_recursively(dir).into_iter();
        files.map(|file| file.metadata().unwrap().len()).sum()
    }

    #[tokio::test]
    async fn s3_connection_test_names_each_cause() {
        let (agent, mut vault) = (TestAgent::start(AgentOptions::default()).await, S3Site::start());
        assert_eq!(test_target(&agent, vault.id, &vault.target()).await, None);
        for (field, value, expected) in [
            (
                "/secret_access_key",
                json!("wrong"),
                RemoteTargetFault::Credentials,
            ),
            (
                "/spec/s3/bucket",
                json!("other"),
                RemoteTargetFault::BucketMissing,
            ),
            (
                "/spec/s3/ca_certificate",
                Value::Null,
                RemoteTargetFault::Certificate,
            ),
            (
                "/spec/s3/endpoint",
                json!(format!("https://localhost:{}", vault.port)),
                RemoteTargetFault::Certificate,
            ),
        ] {
            let mut target = vault.target();
            *target.pointer_mut(field).unwrap() = value;
            assert_eq!(fault(&agent, vault.id, &target).await, Some(expected), "{field}");
        }
        vault.server = None;
        assert_eq!(
            fault(&agent, vault.id, &vault.target()).await,
            Some(RemoteTargetFault::Unreachable)
        );
    }

    #[tokio::test]
    async fn pool_is_recovered_from_an_s3_copy_of_an_s3_target_with_other_credentials() {
        let (site, mut primary, offsite) = (Site::start().await, S3Site::start(), S3Site::start());
        site.create_job(&primary.add_to(site.agent()).await).await;
        let copy = offsite.add_to(site.agent()).await;
        site.copy_to(&copy, None).await;
        let mut sizes = Vec::new();
        for _ in 0..2 {
            assert_eq!(site.run_job().await, None);
            site.wait_until_copied().await;
            sizes.push(stored_bytes(offsite.dir.path()));
        }
        assert_eq!(site.list(&copy).await.len(), 2);
        let data_bytes = site.host.data.len() as u64;
        assert!(
            sizes[0] > data_bytes && sizes[1] - sizes[0] < data_bytes / 2,
            "{sizes:?}"
        );
        site.host.assert_restores_data().await;
        let path = format!("/v1/backup-targets/{}", offsite.id);
        let refused = site.agent().call(Method::DELETE, &path, "").await;
        refused.expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);

        let mut revoked = primary.target();
        revoked["secret_access_key"] = json!("revoked");
        save_target(site.agent(), primary.id, &revoked).await;
        let refused = site.host.post("find", json!({})).await;
        let error = refused.expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        assert!(error.message.contains("SignatureDoesNotMatch"), "{error:?}");

        primary.server = None;
        assert!(site.list(&copy).await.len() >= 2);
        let replacement = start_agent().await;
        site.assert_recovers_on(&replacement, &offsite.add_to(&replacement).await)
            .await;
    }

    #[tokio::test]
    async fn sftp_target_is_repaired_copied_and_recovered_from() {
        let (site, mut primary, mut offsite) = (Site::start().await, SftpSite::start(), SftpSite::start());
        site.create_job(&primary.add_to(site.agent()).await).await;
        assert_eq!(site.run_job().await, None);
        let packs = list_files_recursively(primary.dir.path()).into_iter();
        overwrite(
            &packs.max_by_key(|file| file.metadata().unwrap().len()).unwrap(),
            1_000,
            b"damage",
        );
        site.host.run_check().await;
        let files = list_files_recursively(primary.dir.path());
        assert!(
            files
                .iter()
                .any(|file| file.parent().unwrap().ends_with("damaged")),
            "{files:?}"
        );
        assert_eq!(site.run_job().await, None);

        site.copy_to(&offsite.add_to(site.agent()).await, None).await;
        site.wait_until_copied().await;
        let replacement = start_agent().await;
        site.assert_recovers_on(&replacement, &offsite.add_to(&replacement).await)
            .await;
    }

    #[tokio::test]
    async fn copy_catches_up_after_an_outage_and_a_kill_without_failing_a_backup() {
        let (mut site, mut vault) = (Site::start().await, S3Site::start());
        site.create_job(site.host.target.path().to_str().unwrap()).await;
        let copy = vault.add_to(site.agent()).await;
        vault.server = None;
        site.copy_to(&copy, Some(1)).await;
        site.wait_for_copy(|copy| copy.problem.is_some()).await;
        for _ in 0..2 {
            assert_eq!(site.run_job().await, None);
        }
        (site.host)
            .wait_for_problem(|problem| matches!(problem, Problem::OffsiteCopyFailing { .. }))
            .await;

        vault.launch();
        site.host.post("run/again", json!({})).await;
        let is_lock = |file: &PathBuf| file.parent().unwrap().ends_with("locks");
        let has_lock = || list_files_recursively(vault.dir.path()).iter().any(is_lock);
        eventually("the copy has begun", BOOT_TIMEOUT, async || {
            has_lock().then_some(())
        })
        .await;
        site.host.agent.sigkill();
        assert!(has_lock());
        site.host.agent.launch().await;
        site.copy_to(&copy, None).await;
        site.wait_until_copied().await;
        let backups = site.list(&copy).await;
        assert_eq!(backups.len(), 2);

        fs::remove_dir_all(site.host.target.path()).unwrap();
        let request = json!({
            "backup": backups[0].backup, "machine": backups[0].machine, "instance": backups[0].instance,
            "new_name": "restored", "place": {"folder": copy},
        });
        (site.host.post("restore", request).await).expect::<BackupStatus>(StatusCode::ACCEPTED);
        let status = site
            .host
            .wait_for_status("the restore has finished", |status| status.work.is_none());
        assert_eq!(status.await.problem, None);
        let restored: Vec<Instance> = site.agent().get("/v1/instances?name=restored").await;
        assert!(read_guest_disk(site.agent(), restored[0].id).starts_with(&site.host.data));
    }

    #[tokio::test]
    async fn retention_of_a_copy_prunes_only_the_copy_and_for_good() {
        let (mut site, offsite) = (Site::start().await, tempfile::tempdir().unwrap());
        let (primary, copy) = (
            site.host.target.path().to_str().unwrap(),
            offsite.path().to_str().unwrap(),
        );
        site.create_job(primary).await;
        site.copy_to(&format!("{primary}/."), None).await;
        let refused = site
            .wait_for_copy(|copy| copy.problem.is_some())
            .await
            .problem
            .unwrap();
        assert!(
            refused.message.contains("the repository that they are in"),
            "{refused:?}"
        );
        site.copy_to(copy, None).await;
        let jobs: Value = site.agent().get("/v1/backup-jobs").await;
        let mut onto_copy = json!({"recovery_key": site.key.public, "spec": jobs["jobs"][0]["spec"]});
        onto_copy["spec"]["target"]["folder"] = json!(copy);
        let path = format!("/v1/backup-jobs/{}", site.job);
        let response = site.agent().call(Method::PUT, &path, onto_copy.to_string()).await;
        let refusal = format!("{response:?}");
        assert!(
            refusal.contains("has the off-site copies of job Nightly"),
            "{refusal}"
        );
        // Each new start time is a missed run, which is caught up.
        for (count, hours) in [(1, 4), (2, 3)] {
            let mut jobs: Value = site.agent().get("/v1/backup-jobs").await;
            let (job, now) = (&mut jobs["jobs"][0], jiff::Timestamp::now());
            let start = (now - jiff::SignedDuration::from_hours(hours))
                .strftime("%H:%M")
                .to_string();
            job["spec"]["schedule"]["start"] = json!(start);
            (job["changed_at"], job["scheduled_since"]) = (json!(now), json!(jobs::LONG_AGO));
            site.agent()
                .call(Method::PATCH, "/v1/backup-jobs", jobs.to_string())
                .await;
            assert!(site.host.wait_for_runs(site.job, count).await[0].results[0].has_succeeded());
        }
        site.wait_until_copied().await;
        assert_eq!(site.list(copy).await.len(), 2);

        let path = site.agent().state_dir().join("backups-offsite.json");
        let read_state = || serde_json::from_slice::<Value>(&fs::read(&path).unwrap()).unwrap();
        let job = site.job.to_string();
        site.host.agent.sigterm().await;
        let mut state = read_state();
        state["jobs"][&job]["pruned_at"] = json!(jobs::LONG_AGO);
        fs::write(&path, state.to_string()).unwrap();
        site.host.agent.launch().await;
        let is_pruned = || read_state()["jobs"][&job]["pruned_at"] != jobs::LONG_AGO;
        eventually("the copy is pruned", BOOT_TIMEOUT, async || {
            is_pruned().then_some(())
        })
        .await;
        let pruned_at = site.wait_for_copy(|_| true).await.copied_at;
        site.copy_to(copy, Some(1_000)).await;
        site.wait_for_copy(|copy| copy.copied_at > pruned_at).await;
        assert_eq!(
            (site.host.list_backups().await.len(), site.list(copy).await.len()),
            (2, 1)
        );
    }
}
