//! A pool with a history is destroyed, and restored from its backups and the recovery key.

mod long {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::process::Command;
    use std::time::UNIX_EPOCH;

    use api::{
        BackupLocation, EnterPool, PoolRestorePlan, PoolRestoreRequest, PoolRestoreWarningKind,
        RestoreStanding,
    };
    use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
    use serde_json::{Value, json};
    use support::{AgentOptions, TestHost, host_runner, run, wait_until_async};
    use tempfile::TempDir;

    use crate::agent_host::{AgentHost, SETTLE_TIMEOUT, read_marker, write_marker};
    use crate::backups::find_instance_id;
    use crate::chaos::faults::{Fault, FillableDisk};
    use crate::cluster_setup::{form_cluster, wait_for_peers};
    use crate::pool_cli::CommandLine;

    /// The listing routes that may differ entirely. Every other one is compared, so a new route has to come back or be
    /// named here.
    const MAY_DIFFER: &[&str] = &[
        // They describe the computer or its agent.
        "/v1/host",
        "/v1/host/update",
        "/v1/usage",
        "/v1/snapshot",
        "/v1/neighbours",
        "/v1/openapi.json",
        "/v1/catalogue",
        "/v1/images",
        "/v1/pool-images",
        "/v1/ups",
        "/v1/pool/power",
        "/v1/pool/unresponsive-hosts",
        "/v1/metrics-listener",
        "/v1/imports/key",
        // History and measurements.
        "/metrics",
        "/v1/metrics",
        "/v1/right-sizing",
        "/v1/events",
        "/v1/log",
        "/v1/audit",
        "/v1/tasks",
        "/v1/incidents",
        "/v1/self-tests",
        // Operations and sessions, which end with their hosts.
        "/v1/rolling-updates",
        "/v1/downloads",
        "/v1/plans",
        "/v1/pool-arrivals",
        "/v1/web-console/sessions",
        // Disks that are not backed up: the recycle bin and the replicas.
        "/v1/deleted-instances",
        "/v1/copies",
        // A host's progress with settings that other routes list.
        "/v1/backups",
        "/v1/web-console",
        "/v1/domain",
    ];

    /// The JSON members that may differ in the compared routes, at any depth.
    const MEMBERS_MAY_DIFFER: &[(&str, &[&str])] = &[
        // The hosts are new, and each instance has had one more owner and one more start.
        ("/v1/pool", &["members"]),
        ("/v1/instance-register", &["host", "epoch", "revision"]),
        // The generation is that of the backup, and the restored guest is past its first boot.
        (
            "/v1/instances",
            &[
                "generation",
                "first_boot",
                "moves",
                "restored",
                "started_at",
                "boot_ms",
                "usage",
            ],
        ),
        // It has a host's address.
        ("/v1/web-console/config", &["url"]),
        // Free space is measured.
        ("/v1/storages", &["available_mib", "free_mib"]),
        // A manual run is not repeated.
        ("/v1/backup-jobs", &["requested_at"]),
        ("/v1/restore-points", &["hosts"]),
        // It also covers deleted records.
        ("/v1/records", &["revision"]),
    ];

    /// The compared routes that are empty both times.
    const EMPTY: &[&str] = &[
        "/v1/data-locations",
        "/v1/lost-instances",
        "/v1/unconfirmed-hosts",
        "/v1/web-console/refused-identities",
    ];

    /// The keys of the pool records that are about a host.
    const RECORDS_OF_HOSTS: [&str; 4] = ["image-hosts/", "power/hosts/", "reporters/", "unconfirmed-hosts/"];

    const STACK: &str = r#"
version = 1
name = "shop"

[[roles]]
name = "db"
members = 1
image = "tiny-linux"
vcpus = 1
memory_mib = 128
disk_mib = 64
keeps_data = true
member_port = 80
secrets = ["password"]
script = "true"
"#;

    const SMALL_INSTANCE: &str = "--image tiny-linux --memory 128MiB --disk 64MiB --stopped";

    /// The distinct items that the hosts return, by route.
    type Listings = BTreeMap<&'static str, BTreeSet<String>>;

    /// Hosts on one switch, with a command line on the first. In a command, `@` is the directory that outlives them.
    struct Site<'a, const N: usize> {
        hosts: [AgentHost; N],
        _switch: TestHost,
        dir: &'a Path,
    }

    impl<const N: usize> CommandLine for Site<'_, N> {
        fn command(&self, line: &str) -> Command {
            let program = host_runner().expect("agent binary is built");
            let line = line.replace('@', &self.dir.display().to_string());
            let mut command = self.hosts[0].netns.command(program);
            command
                .args(line.split(' '))
                .env("HOME", self.dir)
                .env("HOST_RUNNER_DETAILED_EXIT_STATUS", "1");
            command
        }
    }

    impl<'a, const N: usize> Site<'a, N> {
        fn start(dir: &'a TempDir) -> Self {
            Self::connect(dir, std::array::from_fn(|_| AgentHost::new()))
        }

        fn connect(dir: &'a TempDir, hosts: [AgentHost; N]) -> Self {
            let switch = TestHost::new().expect("switch is created");
            switch
                .act_as_switch(hosts.iter().map(|host| &host.netns))
                .expect("hosts are connected");
            Self {
                hosts,
                _switch: switch,
                dir: dir.path(),
            }
        }

        async fn form_pool(&self) {
            form_cluster(&self.hosts.each_ref()).await;

            // The founding host has kept the computer's name.
            let first = &self.hosts[0];
            let pool = first.client.pool(&first.context).await.expect("pool is returned");
            let mut founder = pool
                .member(first.info().await.id)
                .expect("host is a member")
                .clone();
            "machine-1".clone_into(&mut founder.name);
            founder.generation += 100;
            let renamed = first
                .client
                .join_pool(&first.context, pool.with_member(founder))
                .await;
            renamed.expect("host is renamed");

            self.wait_until_connected().await;
        }

        async fn wait_until_connected(&self) {
            for host in &self.hosts {
                wait_for_peers(host, N - 1).await;
            }
        }

        fn listings(&self) -> Listings {
            let routes = api::operations::ADMINISTRATOR
                .iter()
                .filter(|operation| operation.method == "GET")
                .map(|operation| operation.path)
                .filter(|path| !path.contains('{') && !MAY_DIFFER.contains(path));
            let list = |path| self.hosts.iter().flat_map(|host| items(host, path)).collect();
            routes.map(|path| (path, list(path))).collect()
        }

        /// Waits until all hosts agree on the gossiped routes, and returns the listings.
        async fn settled_listings(&self) -> Listings {
            let settled = wait_until_async("the hosts agree", SETTLE_TIMEOUT, async || {
                let listings = self.listings();
                let mut shared = listings.iter().filter(|(path, _)| **path != "/v1/instances");
                let agree = shared.all(|(path, all)| self.hosts.iter().all(|host| items(host, path) == *all));
                agree.then_some(listings)
            });
            settled
                .await
                .unwrap_or_else(|err| panic!("{err}: {:#?}", self.listings()))
        }

        async fn host_of(&self, name: &str) -> &AgentHost {
            let found = wait_until_async("a host has the instance", SETTLE_TIMEOUT, async || {
                for host in &self.hosts {
                    let instances = host.client.instances(&host.context).await.ok()?;
                    if instances.iter().any(|instance| instance.spec.name == name) {
                        return Some(host);
                    }
                }
                None
            });
            found.await.expect(name)
        }

        fn plan(&self, source: &str) -> PoolRestorePlan {
            let plan = self.succeed(&format!("backup restore-all {source} --dry-run --json"));
            serde_json::from_str(&plan).expect("plan is JSON")
        }

        /// Waits until the pool's backup at `source` says that an instance was deleted.
        async fn wait_until_deletion_is_saved(&self, source: &str, name: &str) {
            let saved = wait_until_async("the deletion is saved", SETTLE_TIMEOUT, async || {
                let mut instances = self.plan(source).instances.into_iter();
                instances.find(|entry| entry.name == name && entry.standing == RestoreStanding::Deleted)
            });
            saved.await.expect(name);
        }
    }

    /// Holds back whoever reads the contents of a backup, with a pipe among the index files of each repository.
    struct IndexGate(Vec<PathBuf>);

    impl IndexGate {
        fn close(target: &Path) -> Self {
            let hosts = fs::read_dir(target.join("millpond-backups")).expect("the target has backups");
            let indexes = hosts.flatten().map(|host| host.path().join("repository/index"));
            let pipes: Vec<_> = indexes
                .filter(|index| index.is_dir())
                .map(|index| index.join("0".repeat(64)))
                .collect();

            for pipe in &pipes {
                mkfifoat(CWD, pipe, Mode::RWXU).expect("the pipe is created");
            }
            Self(pipes)
        }

        /// Runs `action` while a reader waits, and then lets it go on.
        async fn when_reached(self, action: impl FnOnce()) {
            // Such an open succeeds only while the pipe has a reader.
            let open = |pipe| rustix::fs::open(pipe, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).ok();
            let find = async || self.0.iter().find_map(open);
            let reached = wait_until_async("a reader waits at the gate", SETTLE_TIMEOUT, find).await;
            let _writer = reached.expect("the backups are read");

            action();

            for pipe in &self.0 {
                let _wakes_readers = rustix::fs::open(pipe, OFlags::RDWR, Mode::empty());
                fs::remove_file(pipe).expect("the gate opens");
            }
        }
    }

    fn items(host: &AgentHost, path: &str) -> BTreeSet<String> {
        let url = format!("http://agent{path}");
        let body = host.exec(
            "curl",
            &[
                "-s",
                "-m",
                "20",
                "--unix-socket",
                "/run/host-runner/api.sock",
                &url,
            ],
        );
        let mut value: Value =
            serde_json::from_str(&body).unwrap_or_else(|err| panic!("{path}: {err}: {body}"));

        let exempt = MEMBERS_MAY_DIFFER.iter().find(|(route, _)| *route == path);
        remove_members(&mut value, exempt.map_or(&[], |(_, members)| members));
        match value {
            Value::Array(items) => items.iter().map(Value::to_string).collect(),
            other => [other.to_string()].into(),
        }
    }

    fn remove_members(value: &mut Value, names: &[&str]) {
        match value {
            Value::Object(members) => members.retain(|name, member| {
                remove_members(member, names);
                !names.contains(&name.as_str())
            }),
            Value::Array(items) => items.retain_mut(|item| {
                remove_members(item, names);
                let is_deleted_record = item.get("value").is_some_and(Value::is_null);
                let key = item.get("key").and_then(Value::as_str).unwrap_or_default();
                !is_deleted_record && !RECORDS_OF_HOSTS.iter().any(|prefix| key.starts_with(prefix))
            }),
            _ => {}
        }
    }

    fn differences(before: &Listings, after: &Listings) -> Vec<String> {
        let mut lines = Vec::new();
        for (path, items) in before {
            lines.extend(
                items
                    .difference(&after[path])
                    .map(|item| format!("- {path} {item}")),
            );
            lines.extend(
                after[path]
                    .difference(items)
                    .map(|item| format!("+ {path} {item}")),
            );
        }
        lines
    }

    fn create_settings(site: &Site<'_, 2>) {
        let service = json!({
            "name": "queue", "member_port": 80, "keeps_data": true, "scale": {"members_min": 1, "members_max": 1},
            "member": {"name": "queue", "image": "tiny-linux", "memory_mib": 128, "disks": [{"size_mib": 64}]},
        });
        fs::create_dir(site.dir.join("nas")).expect("storage directory is created");
        // The addresses are those of the hosts' own network namespaces.
        for (name, content) in [
            ("service.json", service.to_string().as_str()),
            ("stack.toml", STACK),
            ("roster.txt", "Ada"),
            ("secret", "secret"),
            ("webhook", "http://127.0.0.1:1/alerts"),
        ] {
            fs::write(site.dir.join(name), content).expect("input file is written");
        }

        let certificate = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pool.test -addext subjectAltName=DNS:pool.test \
            -days 90 -keyout tls.key -out tls.crt && cat tls.crt tls.key >tls.pem";
        run(Command::new("sh").args(["-c", certificate]).current_dir(site.dir))
            .expect("certificate is created");

        for line in [
            "user add mei --instances 3",
            "user add former",
            "user remove former",
            "token create ci --permissions read",
            "pool set --fast-failover on",
            "pool notifications set --webhook-file @/webhook",
            "web-console enable --session-hours 3",
            "certificate set web-console --file @/tls.pem",
            "firewall add group:lab in accept --protocol tcp --ports 22",
            "registry set 127.0.0.1:1 --user ci --password-file @/secret",
            "proxy set http://127.0.0.1:1",
            "storage add folder @/nas --name nas --on machine-1",
            "storage add folder @/nas --name nas --on machine-2",
            "capacity thin nas --ratio 300 --on machine-1",
            "capacity thin nas --ratio 300 --on machine-2",
            "service apply @/service.json",
            "stack apply @/stack.toml",
            "class add networks --roster @/roster.txt --no-instances",
            "lab save @/stack.toml",
            "backup target set-s3 vault --endpoint http://127.0.0.1:1 --bucket vault --access-key-id KEY --secret-file @/secret",
        ] {
            site.succeed(line);
        }
    }

    /// Creates the job `nightly` and its restore tests. Neither is due during the test.
    fn create_job(site: &impl CommandLine) {
        let hours = UNIX_EPOCH.elapsed().expect("clock is set").as_secs() / 3600;
        let schedule = format!("--at {:02}:00 --time-zone UTC", (hours + 12) % 24);
        site.succeed(&format!(
            "backup job set nightly --to @/backups --key-file @/key {schedule}"
        ));
        site.succeed(&format!("backup test schedule nightly {schedule}"));
    }

    async fn create_history(site: &Site<'_, 2>) {
        create_settings(site);
        for (name, host) in [("db", 1), ("retired", 2), ("files", 2)] {
            site.succeed(&format!(
                "instance create {name} --on machine-{host} {SMALL_INSTANCE}"
            ));
        }
        for name in ["queue-1", "shop-db-1"] {
            let host = site.host_of(name).await;
            let id = find_instance_id(host, name).await;
            host.wait_until_ready(id).await;
            write_marker(host, id, name).await;
        }

        create_job(site);
        site.succeed("backup job run nightly --wait");
        site.succeed("instance delete db --wait");
        site.succeed(&format!("instance create db --on machine-2 {SMALL_INSTANCE}"));
        site.succeed("backup job run nightly --wait");

        // No backup follows these changes.
        let oldest = site
            .column("backup list", "/backup")
            .pop()
            .expect("a backup is listed");
        site.succeed(&format!(
            "backup pin {}",
            oldest.as_str().expect("ID is a string")
        ));
        site.succeed("backup expiry --manual-days 3650 --yes");
        site.succeed("instance rename files archive");
        site.succeed("instance delete retired --wait");
        site.succeed("recycle-bin purge retired --yes");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restored_pool_lists_what_the_destroyed_one_did() {
        const SOURCE: &str = "--from @/backups --key-file @/key";
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let old = Site::<2>::start(&dir);
        old.form_pool().await;
        let blank = old.listings();
        create_history(&old).await;

        let new = Site::<2>::start(&dir);
        new.wait_until_deletion_is_saved(SOURCE, "retired").await;
        let before = old.settled_listings().await;
        let overcommit = old.hosts[0].info().await.overcommit;
        let untouched: Vec<&str> = before
            .keys()
            .copied()
            .filter(|path| before[path] == blank[path])
            .collect();
        drop(old);

        // The pool comes back on one host, which the second joins.
        let [first, second] = &new.hosts;
        new.succeed(&format!("backup restore-all {SOURCE} --scope settings --yes"));
        new.succeed("host remove machine-1 --force --yes");
        new.succeed("host remove machine-2 --force --yes");
        let pool = first.client.pool(&first.context).await.expect("pool is returned");
        let request: EnterPool =
            serde_json::from_value(json!({"pool": pool, "name": "second"})).expect("request is valid");
        let member = second
            .client
            .enter_pool(&second.context, &request)
            .await
            .expect("host joins");
        first
            .client
            .add_pool_member(&first.context, &member)
            .await
            .expect("host is added");
        new.wait_until_connected().await;

        let waiting = wait_until_async("the service waits for its member", SETTLE_TIMEOUT, async || {
            let states = json!([first.info().await.services, second.info().await.services]);
            states.to_string().contains("waiting for queue-1").then_some(())
        });
        waiting.await.expect("no empty member is created");

        new.succeed(&format!("backup restore-all {SOURCE} --yes --wait"));
        for host in &new.hosts {
            assert!(!items(host, "/v1/instances").is_empty(), "a host got no instance");
            assert_eq!(host.info().await.overcommit, overcommit);
        }
        for name in ["queue-1", "shop-db-1"] {
            let host = new.host_of(name).await;
            let id = find_instance_id(host, name).await;
            host.wait_until_ready(id).await;
            assert!(read_marker(host, id).await.contains(name));
        }

        let dates = new.column("backup list", "/expires_at");
        assert!(
            dates.iter().all(Value::is_null),
            "backups expire without a confirmation: {dates:?}"
        );
        new.succeed("backup expiry --confirm --yes");

        let differences = differences(&before, &new.settled_listings().await);
        assert!(
            differences.is_empty() && untouched == EMPTY,
            "{}\nnot covered by the history: {untouched:?}",
            differences.join("\n")
        );

        new.succeed("backup job run nightly --wait");
        assert_eq!(new.column("backup list", "/backup").len(), dates.len() + 4);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn new_pool_with_a_witness_restores_from_a_moved_folder() {
        const SOURCE: &str = "--from @/moved --key-file @/key";
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let old = Site::<1>::start(&dir);
        for name in ["db", "files", "retired"] {
            old.succeed(&format!("instance create {name} {SMALL_INSTANCE}"));
        }
        create_job(&old);
        old.succeed("backup job run nightly --wait");
        old.succeed("instance delete retired --wait");

        let new = Site::<3>::start(&dir);
        new.form_pool().await;
        new.succeed("host set machine-1 --witness true");
        new.wait_until_deletion_is_saved("--from @/backups --key-file @/key", "retired")
            .await;
        drop(old);
        let moved = dir.path().join("moved");
        fs::rename(dir.path().join("backups"), &moved).expect("folder is moved");

        new.succeed(&format!("backup restore-all {SOURCE} --yes --wait"));
        let counts = || {
            new.hosts
                .each_ref()
                .map(|host| items(host, "/v1/instances").len())
        };
        assert_eq!(counts(), [0, 1, 1]);
        assert!(new.plan(SOURCE).instances.iter().all(|entry| !entry.is_selected));

        new.succeed("backup job run nightly --wait");
        assert_eq!(
            new.column("backup list", "/target/folder").last(),
            Some(&json!(moved))
        );
        assert_eq!(new.column(&format!("backup list {SOURCE}"), "/name").len(), 5);

        new.succeed(&format!("backup restore retired --replace {SOURCE} --wait"));
        assert!(matches!(counts(), [0, 2, 1] | [0, 1, 2]));
    }

    /// Leaves the backups of `db` and `archive`, from a pool in which only a host without backups had the storage `nas`.
    async fn back_up_pool_with_an_idle_host(dir: &TempDir) {
        fs::create_dir(dir.path().join("nas")).expect("storage directory is created");

        let old = Site::<2>::start(dir);
        old.form_pool().await;
        old.succeed("storage add folder @/nas --name nas --on machine-2");
        for name in ["db", "files"] {
            old.succeed(&format!("instance create {name} --on machine-1 {SMALL_INSTANCE}"));
        }
        create_job(&old);
        old.succeed("backup job run nightly --wait");

        let bystander = old.hosts[1].info().await.id;
        let catalog = old.hosts[0].agent.state_dir().join("backups-catalog.json");
        let has_settings = async || {
            let catalog: Value = serde_json::from_slice(&fs::read(&catalog).ok()?).ok()?;
            catalog["shared"]["host_settings"]
                .get(bystander.to_string())
                .map(drop)
        };
        let passed_on = wait_until_async("the settings are passed on", SETTLE_TIMEOUT, has_settings).await;
        passed_on.expect("the other host has them");

        // The copy that has this later change has those settings too.
        old.succeed("instance rename files archive");
        let is_saved = async || {
            old.plan("--from @/backups --key-file @/key")
                .instances
                .iter()
                .any(|entry| entry.name == "archive")
                .then_some(())
        };
        wait_until_async("a later change is saved", SETTLE_TIMEOUT, is_saved)
            .await
            .expect("it is saved");
        assert!(
            !dir.path()
                .join(format!("backups/millpond-backups/{bystander}"))
                .exists()
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restore_is_completed_after_a_cut_link_a_full_disk_and_a_killed_agent() {
        const SOURCE: &str = "--from @/backups --key-file @/key";
        const FAILED: i32 = 1;
        let dir = tempfile::tempdir().expect("temporary directory is created");
        back_up_pool_with_an_idle_host(&dir).await;

        let disk = FillableDisk::mount();
        let first = AgentHost::start(
            TestHost::new().expect("host namespace is created"),
            AgentOptions::default(),
        );
        let options = AgentOptions {
            state_dir: Some(disk.state_dir()),
            ..AgentOptions::default()
        };
        let second = AgentHost::start(TestHost::new().expect("host namespace is created"), options);
        let mut new = Site::connect(&dir, [first, second]);
        new.form_pool().await;

        // The link fails after the hosts were surveyed, while the plan reads the backups.
        let request = PoolRestoreRequest {
            place: BackupLocation {
                folder: Some(dir.path().join("backups").display().to_string()),
                machine: None,
                key: fs::read_to_string(dir.path().join("key"))
                    .expect("the key is read")
                    .lines()
                    .find(|line| line.starts_with("AGE-"))
                    .map(str::to_owned),
            },
            ..PoolRestoreRequest::default()
        };
        let gate = IndexGate::close(&dir.path().join("backups"));
        let [first, second] = &mut new.hosts;
        let cut_link = gate.when_reached(|| drop(Fault::Partitioned.inject(second)));
        let (result, ()) = tokio::join!(first.client.restore_pool(&first.context, &request), cut_link);
        let error = result.expect_err("the restore fails").to_api();
        assert!(error.message.contains("settings on machine-2"), "{error:?}");
        assert!(items(first, "/v1/instances").is_empty());

        // Full before it is reachable again, in case the request is still on its way.
        Fault::DiskFull.inject(second);
        Fault::Partitioned.clear(second, None);
        new.wait_until_connected().await;
        let reaches_both = async || {
            let mut warnings = new.plan(SOURCE).warnings.into_iter();
            let is_usable = warnings.all(|warning| warning.kind != PoolRestoreWarningKind::UnusableHosts);
            let (status, ..) = new.run("instance list --on machine-2");
            (is_usable && status == 0).then_some(())
        };
        wait_until_async("both hosts take part", SETTLE_TIMEOUT, reaches_both)
            .await
            .expect("the link is back");
        new.fail(&format!("backup restore-all {SOURCE} --yes"), FAILED, "is full");
        Fault::DiskFull.clear(&mut new.hosts[1], None);

        // The agent dies while it opens the first backup.
        new.succeed(&format!("backup restore-all {SOURCE} --yes"));
        Fault::AgentKilled.inject(&mut new.hosts[0]);
        Fault::AgentKilled.clear(&mut new.hosts[0], None);

        for name in ["db", "archive"] {
            new.host_of(name).await;
        }
        let instances = new.hosts.iter().flat_map(|host| items(host, "/v1/instances"));
        assert_eq!(instances.count(), 2);
        for host in &new.hosts {
            let storages = items(host, "/v1/storages");
            assert!(
                storages.iter().any(|storage| storage.contains(r#""name":"nas""#)),
                "{storages:?}"
            );
        }
        new.wait_until_connected().await;
        assert!(new.plan(SOURCE).instances.iter().all(|entry| !entry.is_selected));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deleted_job_stays_deleted_although_its_target_was_away_and_the_agent_was_killed() {
        const SOURCE: &str = "--from @/backups --key-file @/key";
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let mut old = Site::<1>::start(&dir);
        old.succeed(&format!("instance create db {SMALL_INSTANCE}"));
        create_job(&old);
        old.succeed("backup job run nightly --wait");

        let new = Site::<1>::start(&dir);
        let has_job = || {
            let mut warnings = new.plan(SOURCE).warnings.into_iter();
            warnings.all(|warning| warning.kind != PoolRestoreWarningKind::NoBackupJob)
        };
        assert!(has_job());

        let (target, away) = (dir.path().join("backups"), dir.path().join("away"));
        fs::rename(&target, &away).expect("the target disappears");
        old.succeed("backup job delete nightly --yes");
        let has_failed = async || {
            old.hosts[0]
                .agent
                .log()
                .contains("cannot write the pool's backup")
                .then_some(())
        };
        wait_until_async("the write fails", SETTLE_TIMEOUT, has_failed)
            .await
            .expect("a write is attempted");
        Fault::AgentKilled.inject(&mut old.hosts[0]);
        fs::rename(&away, &target).expect("the target is back");
        Fault::AgentKilled.clear(&mut old.hosts[0], None);

        let is_saved = async || (!has_job()).then_some(());
        wait_until_async("the deletion is saved", SETTLE_TIMEOUT, is_saved)
            .await
            .expect("the write is retried");

        // The name of a repository's host is not encrypted, so whoever can write to the target chooses it.
        let repository = target.join(format!("millpond-backups/{}", old.hosts[0].info().await.id));
        drop(old);
        let path = repository.join("machine.json");
        let mut owner: Value =
            serde_json::from_slice(&fs::read(&path).expect("the file is read")).expect("it is JSON");
        owner["name"] = json!("../hostile\u{1b}[2J");
        fs::write(&path, owner.to_string()).expect("the file is written");
        fs::write(repository.join("pool.age"), "damaged").expect("the file is written");

        let plan = new.succeed(&format!("backup restore-all {SOURCE} --yes --wait"));
        assert!(plan.contains("hostile") && !plan.contains('\u{1b}'), "{plan}");
        new.host_of("db").await;
    }
}
