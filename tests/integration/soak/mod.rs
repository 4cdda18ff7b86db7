//! A year of a pool's routine, and then a start eleven years later: `make soak`.
//!
//! The agents run in time lapse. The test moves their clocks on by eight hours as soon as all work that was due is
//! done, so it takes longer on a slower computer, but never skips any.

mod growth;

use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use api::{
    CreateInstance, DiskSpec, HaState, Instance, InstanceBackup, InstanceSpec, Mib, MigrateInstance,
    PortForwardSpec, RestoreTestStatus, RunState, Timestamp,
};
use support::{AgentOptions, ExecTarget, TestHost, wait_until_async};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use uuid::Uuid;

use crate::agent_host::AgentHost;
use crate::boot_sector::{cloud_init_settings, import_image};
use crate::chaos::faults::{fake_clock_environment, set_clock_offset};
use crate::failover::form_ha_pool;
use crate::ledger::report::{self, Line};
use crate::ledger::{assemble_console_guest, can_fail_over};
use crate::updates::stand_ins::cli_ok;

const SHIFTS_PER_DAY: u16 = 3;
const SHIFT_HOURS: i32 = 8;
/// Gives 100 migrations and more in a year.
const SHIFTS_PER_MIGRATION: u16 = 10;
const TIMEOUT: Duration = Duration::from_secs(240);
/// Wrappers for the Go programs, which libfaketime does not reach. etcd keeps its history for a minute, which in time
/// lapse is days. `restic init` is slowed down, because it chooses a
/// key derivation that takes half a second at its current speed, and each later command pays for that.
const WRAPPERS: [(&str, &str); 2] = [
    (
        "etcd",
        r#"ETCD_AUTO_COMPACTION_RETENTION=1m exec /usr/bin/etcd "$@""#,
    ),
    (
        "restic",
        r#"case $1 in
            init) while kill -STOP $$; do sleep .2; kill -CONT $$; sleep .02; done >/dev/null 2>&1 & ;;
        esac
        exec /usr/bin/restic "$@""#,
    ),
];

struct Pool {
    hosts: [AgentHost; 3],
    _switch: TestHost,
    backups: tempfile::TempDir,
    /// Migrates, and has backups, restore tests, scheduled snapshots and a scheduled replica.
    shop: Uuid,
    /// Has a scheduled replica.
    logs: Uuid,
    /// Has scheduled snapshots and a synchronous replica.
    books: Uuid,
    /// The secret of a token that never expires.
    secret: String,
    offset_hours: i32,
    /// The number of records that each guest has written.
    records: u16,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the packaged agent; run `make soak`"]
async fn pool_works_for_a_year_without_growing_and_starts_eleven_years_later() {
    let days: u16 = std::env::var("DAYS").map_or(365, |days| days.parse().expect("DAYS is a number"));
    let (mut pool, started_at) = (Box::pin(Pool::start()).await, Instant::now());
    let mut samples = Vec::new();
    for day in 1..=days {
        Box::pin(pool.live_a_day()).await;
        if day % 7 == 0 {
            pool.wait_until_healthy().await;
            let sample = growth::take_sample(&pool.hosts).await;
            eprintln!(
                "[{:>5} s] day {day}: {}",
                started_at.elapsed().as_secs(),
                growth::describe(&sample)
            );
            samples.push(sample);
        }
    }
    pool.assert_history_is_pruned().await;

    // A lock that is left in a repository delays backups by 30 minutes of real time.
    let is_unlocked = async || match pool.count_backup_files("*/locks/*") {
        0 => Ok(()),
        count => Err(format!("{count} locks")),
    };
    pool.wait("restic has finished", is_unlocked).await;
    for host in &mut pool.hosts {
        host.netns.cut_power().expect("power is cut");
    }
    pool.advance_to_midnight(11 * 366);
    for host in &mut pool.hosts {
        host.agent
            .restart(ExecTarget::TestHost(&host.netns))
            .expect("agent restarts");
    }
    pool.assert_certificates_are_valid();
    // The hosts report the jump as a problem until their clocks have kept it for a day.
    for _ in 0..4 {
        Box::pin(pool.live_a_day()).await;
    }
    pool.wait_until_healthy().await;

    if days < 365 {
        return prerequisites::skip("the check for growth needs a whole year");
    }
    assert_eq!(growth::find_growth(&samples), [""; 0]);
}

fn start_host() -> AgentHost {
    let netns = TestHost::new().expect("host namespace is created");
    for (name, script) in WRAPPERS {
        let wrapper = netns.dir().join(name);
        std::fs::write(&wrapper, format!("#!/bin/sh\n{script}\n")).expect("wrapper is written");
        std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755))
            .expect("wrapper is executable");
        netns.install_binary(&wrapper).expect("wrapper is installed");
    }
    let mut environment = fake_clock_environment(&netns);
    environment.push(("HOST_RUNNER_TIME_LAPSE_MS", "1000".into()));
    let host = AgentHost::start(
        netns,
        AgentOptions {
            binary: Some(std::env::var_os("AGENT").expect("AGENT is set").into()),
            environment,
            ..AgentOptions::default()
        },
    );
    import_image(&host, "ledger", &assemble_console_guest(1));
    host
}

async fn create_ledger(host: &AgentHost, name: &str) -> Uuid {
    let mut spec = InstanceSpec::new(name, "ledger", 1, Mib(64));
    (spec.disks, spec.first_boot) = (vec![DiskSpec::new(Mib(16))], Some(cloud_init_settings()));
    // A group and a port of its own, so that each instance needs rules.
    spec.placement.group = Some(name.to_owned());
    spec.ports = vec![PortForwardSpec {
        guest: 80,
        host: None,
        open: false,
        public: false,
    }];
    let (id, request) = (
        Uuid::now_v7(),
        CreateInstance {
            generation: 1,
            spec,
            start: true,
        },
    );
    host.client
        .create(&host.context, id, &request)
        .await
        .expect("instance is created");
    id
}

impl Pool {
    async fn start() -> Self {
        let (hosts, switch) = form_ha_pool(std::array::from_fn(|_| start_host())).await;
        let mut pool = Self {
            shop: create_ledger(&hosts[0], "shop").await,
            logs: create_ledger(&hosts[1], "logs").await,
            books: create_ledger(&hosts[2], "books").await,
            hosts,
            _switch: switch,
            backups: tempfile::tempdir().expect("backup folder is created"),
            secret: String::new(),
            offset_hours: 0,
            records: 0,
        };
        pool.advance_to_midnight(1);
        let cli = |host: usize, line: &str| cli_ok(&pool.hosts[host], &line.split(' ').collect::<Vec<_>>());
        for (host, name, schedule) in [
            (0, "shop", "--every-minutes 60"),
            (1, "logs", "--every-minutes 60"),
            (2, "books", "--sync"),
        ] {
            let replica = pool.hosts[(host + 1) % 3].info().await.id;
            cli(
                host,
                &format!("replication enable {name} --to {replica} {schedule} --failover --wait"),
            );
        }
        let (nightly, folder) = ("--at 02:00 --time-zone UTC", pool.backups.path().display());
        cli(0, &format!("snapshot-schedule set shop {nightly}"));
        cli(2, &format!("snapshot-schedule set books {nightly}"));
        cli(
            0,
            &format!("backup job set nightly {nightly} --to {folder} --instance shop --monthly 3"),
        );
        cli(0, "backup test schedule nightly --at 12:00 --time-zone UTC");
        pool.secret = cli(0, "token create monitor --days 0").replace('\n', "");
        pool.wait_until_healthy().await;
        pool
    }

    /// Polls until `condition` succeeds.
    async fn wait<T>(&self, description: &str, mut condition: impl AsyncFnMut() -> Result<T, String>) -> T {
        let mut obstacle = String::new();
        let poll = async || {
            let result = condition().await.map_err(|found| obstacle = found).ok();
            if result.is_none() {
                // Polling at the usual rate would take a core from the agents.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            result
        };
        let outcome = wait_until_async(description, TIMEOUT, poll).await;
        outcome.unwrap_or_else(|err| {
            for (index, host) in self.hosts.iter().enumerate() {
                let log = host.agent.log();
                let lines: Vec<&str> = log.lines().filter(|line| !line.contains("request")).collect();
                eprintln!(
                    "== host {index}\n{}",
                    lines[lines.len().saturating_sub(20)..].join("\n")
                );
            }
            panic!("on day {}, {err}: {obstacle}", self.offset_hours / 24)
        })
    }

    /// Waits until the host that runs an instance reports it in a state that satisfies `condition`.
    async fn wait_for(
        &self,
        id: Uuid,
        description: &str,
        condition: impl Fn(&Instance) -> bool,
    ) -> &AgentHost {
        self.wait(description, async || {
            let mut last = None;
            for host in &self.hosts {
                match host.client.instance(&host.context, id).await {
                    Ok(instance) if instance.state == RunState::Running && condition(&instance) => {
                        return Ok(host);
                    }
                    Ok(instance) => last = Some(instance),
                    Err(_) => {}
                }
            }
            Err(serde_json::json!(last).to_string())
        })
        .await
    }

    fn now(&self) -> Timestamp {
        let real_ms = std::time::UNIX_EPOCH.elapsed().expect("clock is set").as_millis();
        let ms = i64::try_from(real_ms).expect("time fits") + i64::from(self.offset_hours) * 3_600_000;
        Timestamp::from_unix_ms(ms).expect("time is valid")
    }

    fn hour_of_day(&self) -> i32 {
        i32::try_from(self.now().unix_ms() / 3_600_000 % 24).expect("hour fits")
    }

    fn advance_clocks(&mut self, hours: i32) {
        self.offset_hours += hours;
        for host in &self.hosts {
            set_clock_offset(&host.netns, self.offset_hours);
        }
    }

    /// Moves the clocks on to the hour after midnight, at which each day starts.
    fn advance_to_midnight(&mut self, days: i32) {
        self.advance_clocks(days * 24 - self.hour_of_day());
    }

    async fn live_a_day(&mut self) {
        let midnight = Some(self.now());
        self.work_a_shift().await;
        for id in [self.shop, self.books] {
            let has_snapshot = |instance: &Instance| {
                instance
                    .snapshots
                    .iter()
                    .any(|snapshot| Some(snapshot.taken_at) > midnight)
            };
            self.wait_for(id, "the nightly snapshot is taken", has_snapshot)
                .await;
        }
        // A test that runs past the next start time counts for that one too.
        self.wait_for_backup("shop is backed up", |backup, tests| {
            backup.taken_at > midnight && !tests.is_running
        })
        .await;
        self.work_a_shift().await;
        self.work_a_shift().await;
        let owner = self
            .wait_for_backup("the backup has passed its test", |_, tests| {
                tests
                    .last_passed
                    .as_ref()
                    .is_some_and(|test| test.backup_taken_at > midnight)
            })
            .await;
        if self.records % SHIFTS_PER_MIGRATION < SHIFTS_PER_DAY {
            self.migrate(owner).await;
        }
    }

    async fn work_a_shift(&mut self) {
        self.records += 1;
        tokio::join!(
            self.write_record(self.shop),
            self.write_record(self.logs),
            self.write_record(self.books),
        );
        // Real time passes too, and would otherwise move the start of a day past the nightly jobs.
        self.advance_clocks(SHIFT_HOURS - self.hour_of_day() % SHIFT_HOURS);
        let since = Some(self.now());
        let is_replicated =
            |instance: &Instance| instance.copy.as_ref().is_some_and(|copy| copy.taken_at >= since);
        tokio::join!(
            self.create_and_delete(&self.hosts[usize::from(self.records) % 3]),
            self.wait_for(self.shop, "shop is replicated", is_replicated),
            self.wait_for(self.logs, "logs is replicated", is_replicated),
        );
    }

    /// Waits until the backup and the restore tests of `shop` satisfy `condition`, and returns its host.
    async fn wait_for_backup(
        &self,
        description: &str,
        condition: impl Fn(&InstanceBackup, &RestoreTestStatus) -> bool,
    ) -> &AgentHost {
        let owner = self.wait_for(self.shop, "shop runs", |_| true).await;
        self.wait(description, async || {
            let status = owner
                .client
                .backups(&owner.context)
                .await
                .map_err(|err| err.to_string())?;
            let backup = status
                .instances
                .iter()
                .find(|backup| backup.instance == self.shop);
            let is_done = backup.is_some_and(|backup| {
                backup
                    .restore_test
                    .as_ref()
                    .is_some_and(|tests| condition(backup, tests))
            });
            is_done.then_some(owner).ok_or_else(|| format!("{backup:?}"))
        })
        .await
    }

    /// Makes a guest append a record. Its number proves that the disk still has all earlier ones.
    async fn write_record(&self, id: Uuid) {
        let has_booted = |instance: &Instance| instance.progress == Some(api::BootProgress::Ready);
        let host = self.wait_for(id, "the guest has booted", has_booted).await;
        let mut console = host
            .client
            .console(&host.context, id)
            .await
            .expect("console opens");
        console.write_all(b"b").await.expect("key is sent");
        // The console starts with its scrollback, which must not take many reads.
        let mut output = Vec::with_capacity(1 << 20);
        self.wait("the guest acknowledges the next record", async || {
            console
                .read_buf(&mut output)
                .await
                .map_err(|err| err.to_string())?;
            match report::parse(&String::from_utf8_lossy(
                &output[output.len().saturating_sub(28)..],
            ))
            .pop()
            {
                Some(Line::Acknowledged(record)) if record.number == self.records => Ok(()),
                other => Err(format!("{other:?} instead of record {}", self.records)),
            }
        })
        .await;
    }

    async fn create_and_delete(&self, host: &AgentHost) {
        let id = create_ledger(host, &format!("job-{}", self.records)).await;
        self.wait_for(id, "the new instance runs", |_| true).await;
        host.client
            .delete(&host.context, id)
            .await
            .expect("instance is deleted");
    }

    async fn migrate(&self, owner: &AgentHost) {
        let index = self.hosts.iter().position(|host| std::ptr::eq(host, owner));
        let destination = &self.hosts[(index.expect("owner is in the pool") + 1) % 3];
        let request = MigrateInstance {
            machine: destination.info().await.id,
        };
        let started = owner
            .client
            .migrate_instance(&owner.context, self.shop, &request)
            .await;
        let moves = started.expect("migration starts").moves;
        self.wait_for(self.shop, "shop has migrated", |shop| {
            shop.moves > moves && can_fail_over(shop)
        })
        .await;
    }

    /// Waits until everything is protected, no host reports a problem, and the token works.
    async fn wait_until_healthy(&self) {
        for id in [self.shop, self.logs, self.books] {
            self.wait_for(id, "HA protects the instance", can_fail_over).await;
        }
        for host in &self.hosts {
            self.wait("the host is healthy", async || {
                let info = host.info().await;
                let listed = host
                    .client
                    .as_user(&self.secret)
                    .pool_instances(&host.context)
                    .await;
                listed.map_err(|err| format!("the token is refused: {err}"))?;
                let mut problems = info.health.map(|health| health.problems).unwrap_or_default();
                // The hosts share the kernels that are installed on this computer.
                problems.retain(|problem| !matches!(problem, api::Problem::RestartPending));
                let is_healthy = problems.is_empty()
                    && info
                        .failover
                        .as_ref()
                        .is_some_and(|ha| ha.state == HaState::Ready);
                is_healthy
                    .then_some(())
                    .ok_or_else(|| format!("{problems:?}, {:?}", info.failover))
            })
            .await;
        }
    }

    /// Counts the files in the backup folder whose path matches `pattern`.
    fn count_backup_files(&self, pattern: &str) -> usize {
        let folder = self.backups.path().to_string_lossy();
        // `find` fails if a file disappears meanwhile.
        let find = r#"find "$0" -path "$1" -type f; true"#;
        self.hosts[0]
            .exec("sh", &["-c", find, &folder, pattern])
            .lines()
            .count()
    }

    async fn assert_history_is_pruned(&self) {
        // 7 daily, 4 weekly and 3 monthly ones, and those that have expired within the last days.
        const BACKUPS_MAX: usize = 20;
        let host = &self.hosts[0];
        let points = host
            .client
            .restore_points(&host.context)
            .await
            .expect("restore points are listed")
            .points;
        for (what, count) in [
            ("restore points", points.len()),
            ("restic snapshots", self.count_backup_files("*/snapshots/*")),
        ] {
            assert!((7..=BACKUPS_MAX).contains(&count), "{count} {what}");
        }
    }

    /// etcd is a Go program, which libfaketime does not reach, so it cannot notice an expired certificate here.
    fn assert_certificates_are_valid(&self) {
        let seconds = (i64::from(self.offset_hours) * 3600).to_string();
        for host in &self.hosts {
            let store = host.agent.state_dir().join("store");
            let files = host.exec("grep", &["-rl", "BEGIN CERTIFICATE", &store.to_string_lossy()]);
            assert_ne!(files, "", "etcd has no certificates");
            for file in files.lines() {
                let verdict = host.exec("openssl", &["x509", "-in", file, "-noout", "-checkend", &seconds]);
                assert!(verdict.contains("will not expire"), "{file} has expired");
            }
        }
    }
}
