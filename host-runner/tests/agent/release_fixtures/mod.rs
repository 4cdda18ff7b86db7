//! Today's agent opens what the programs of each release have stored, with nothing lost.
//!
//! `tests/write-release-fixture.sh` has written the fixtures, and says what is in them. Their pool lived years ago,
//! so its schedules are overdue on every date, and the agent adds backups and snapshots while a test runs.

mod answers;
mod fixture;
mod pool_settings;

use std::collections::BTreeSet;

use api::{
    BackupStatus, ChangedDefault, DefaultChange, HostInfo, Instance, Problem, RestorePointList, RunState,
};
use futures::future::join_all;
use http_body_util::Full;
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use self::answers::{assert_nothing_lost, is_service_member};
use self::fixture::{Fixture, INPUTS_DIR, Version, archive_name};
use crate::management_cli::run_cli;
use crate::support::{ApiResponse, BOOT_TIMEOUT, DEFAULT_TIMEOUT, TestAgent, eventually, read_guest_disk};

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Runs each check on the fixture of each release, as a test of its own.
macro_rules! test_releases {
    ($($module:ident = $version:expr;)+) => {
        const RELEASES: &[Version] = &[$($version),+];

        $(mod $module {
            test_releases!(
                $version,
                state_and_disks_are_intact,
                own_backup_settings_become_jobs,
                replica_can_be_promoted,
                hosts_reconnect_and_snapshot_starts,
                backup_restores_every_byte,
                recovery_key_restores_the_pool
            );
        })+
    };
    ($version:expr, $($check:ident),+) => {
        $(#[tokio::test(flavor = "multi_thread")]
        async fn $check() {
            super::$check(&super::Fixture::unpack($version)).await;
        })+
    };
}

test_releases! {
    release_0_2_0 = (0, 2, 0);
    release_0_3_0 = (0, 3, 0);
    release_0_4_0 = (0, 4, 0);
}

#[test]
fn every_fixture_is_tested() {
    let files = std::fs::read_dir(INPUTS_DIR).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let fixtures: BTreeSet<String> = names.filter(|name| name.starts_with("release-")).collect();

    let tested: BTreeSet<String> = RELEASES.iter().copied().map(archive_name).collect();
    assert_eq!(tested, fixtures, "add the release to `test_releases!`");
}

async fn state_and_disks_are_intact(fixture: &Fixture) {
    let atlas = fixture.upgrade("atlas").await;
    let agent = &atlas.agent;

    assert_state_is_whole(fixture, "atlas", agent).await;
    assert_eq!(instance_names(agent).await, ["bob-1", "db", "web"]);
    assert_secrets_are_accepted(fixture, agent).await;
    assert_certificates_are_kept(fixture, agent).await;

    assert_web_disks(fixture, agent, instance_id(agent, "web").await);
    assert_disk(
        &read_guest_disk(agent, instance_id(agent, "db").await),
        &db_disk(),
    );
}

/// The settings of atlas have the target of the pool's job, and those of boreas another.
async fn own_backup_settings_become_jobs(fixture: &Fixture) {
    for (name, instance) in [("atlas", "web"), ("boreas", "mail")] {
        let reported = fixture.reported(name, "backups").unwrap();
        let settings: api::BackupConfig = serde_json::from_value(reported["keep"].clone()).unwrap();

        let host = fixture.upgrade(name).await;
        let agent = &host.agent;
        let host_id = agent.get::<HostInfo>("/v1/host").await.id;

        let jobs: api::BackupJobSet = agent.get("/v1/backup-jobs").await;
        let job = jobs.job_of_host(host_id).expect("the host has a job");
        assert_eq!(job.spec.schedule.every_hours, settings.every_hours);
        assert_eq!(job.spec.retention, settings.retention());
        assert_eq!(job.spec.selection, settings.only);
        assert_eq!(job.recovery_key, settings.recovery_key);

        let status: BackupStatus = agent.get("/v1/backups").await;
        assert_eq!(status.target, Some(settings.destination()));

        // The overdue job makes a second backup. Under any other owner, the first would be that of a deleted job.
        let reasons = eventually("the job has run", BOOT_TIMEOUT, async || {
            let mut points = agent.get::<RestorePointList>("/v1/restore-points").await.points;
            points.retain(|point| point.info.name == instance);
            let reasons: Vec<_> = points.iter().map(|point| point.retention).collect();
            (reasons.len() > 1).then_some(reasons)
        })
        .await;
        assert_eq!(
            reasons,
            [api::RetentionReason::Newest, api::RetentionReason::Retained],
            "{name}"
        );
    }
}

async fn replica_can_be_promoted(fixture: &Fixture) {
    let boreas = fixture.upgrade("boreas").await;
    let agent = &boreas.agent;

    assert_state_is_whole(fixture, "boreas", agent).await;
    assert_eq!(instance_names(agent).await, ["mail"]);

    let reported = fixture.reported("atlas", "instances").unwrap();
    let originals: Vec<Instance> = serde_json::from_value(reported).unwrap();
    let db = originals
        .iter()
        .find(|instance| instance.spec.name == "db")
        .unwrap();

    // A start would wait half a minute for atlas.
    let options = json!({"force": true, "start": false});
    let path = format!("/v1/copies/{}/start", db.id);
    let response = agent.call(Method::POST, &path, options.to_string()).await;
    let promoted: Instance = response.expect(StatusCode::ACCEPTED);

    assert_eq!(promoted.spec, db.spec);
    assert_eq!(promoted.macs, db.macs);
    assert_eq!(promoted.address, db.address);
    assert_disk(&read_guest_disk(agent, db.id), &db_disk());
}

/// The stored WireGuard keys and pinned certificates still connect the hosts, and the stored hardware still starts.
async fn hosts_reconnect_and_snapshot_starts(fixture: &Fixture) {
    let (atlas, _boreas) = fixture.upgrade_both().await;
    let agent = &atlas.agent;

    eventually("atlas reaches an instance of boreas", BOOT_TIMEOUT, async || {
        let (is_found, _, _) = run_cli(agent, &["instance", "show", "mail"]).await;
        is_found.then_some(())
    })
    .await;

    cli(agent, &["snapshot", "rollback", "web", "before-update"]).await;
    let web = instance_id(agent, "web").await;
    agent.start_instance(web).await;
    agent.wait_for_state(web, RunState::Running).await;
    assert_disk(
        &read_guest_disk(agent, web),
        &written(base_disk(), 128 * KIB, 0x21),
    );
}

/// A job has backed up `db`. The host opens its repository with its stored password, without the recovery key.
async fn backup_restores_every_byte(fixture: &Fixture) {
    let host_id = std::fs::read_to_string(fixture.path("atlas/host-id")).unwrap();
    let repository = format!("srv/backups/millpond-backups/{}/repository", host_id.trim());
    let snapshots = std::fs::read_dir(fixture.path(&repository).join("snapshots")).unwrap();
    let stored: Vec<_> = snapshots.map(|file| file.unwrap().file_name()).collect();

    let atlas = fixture.upgrade("atlas").await;
    let agent = &atlas.agent;
    let backup = eventually("the release's backup is listed", BOOT_TIMEOUT, async || {
        let list: RestorePointList = agent.get("/v1/restore-points").await;
        let mut backups = list.points.into_iter().map(|point| point.info);
        backups.find(|info| info.name == "db" && stored.iter().any(|id| *id == *info.backup))
    })
    .await;

    let request = json!({
        "backup": backup.backup, "machine": backup.machine, "instance": backup.instance, "new_name": "copy",
    });
    let response = agent
        .call(Method::POST, "/v1/backups/restore", request.to_string())
        .await;
    response.expect::<BackupStatus>(StatusCode::ACCEPTED);

    let copy = eventually("the backup is restored", BOOT_TIMEOUT, async || {
        let mut found: Vec<Instance> = agent.get("/v1/instances?name=copy").await;
        found.pop().filter(|copy| copy.restoring.is_none())
    })
    .await;
    assert_disk(&read_guest_disk(agent, copy.id), &db_disk());
}

/// Only the backup folder and the recovery key are left. `pool.age` has the settings.
async fn recovery_key_restores_the_pool(fixture: &Fixture) {
    std::fs::remove_dir_all(fixture.path("srv/storage/millpond")).unwrap();
    let host = fixture.add_new_host().await;
    let agent = &host.agent;

    let key = fixture.path("secrets/recovery-key.txt");
    let source = ["--from", "/srv/backups", "--key-file", key.to_str().unwrap()];
    // One instance is enough. `web` has two disks, and its host's own settings have backed it up.
    let selection = ["--exclude", "db", "--exclude", "bob-1"];
    cli(
        agent,
        &[["backup", "restore-all", "--yes", "--wait"], source, selection].concat(),
    )
    .await;

    // Each release has added to what `pool.age` holds.
    let mut routes = vec!["users", "tokens", "firewall-groups"];
    if fixture.version >= (0, 3, 0) {
        routes.extend(["web-console", "certificates"]);
    }
    if fixture.version >= (0, 4, 0) {
        routes.extend([
            "services",
            "backup-jobs",
            "backup-targets",
            "restore-test-schedules",
        ]);
        routes.extend(["notifications/settings", "registries", "proxy"]);
    }
    assert_nothing_lost(fixture, "atlas", agent, |route| routes.contains(&route)).await;
    assert_secrets_are_accepted(fixture, agent).await;

    assert_web_disks(fixture, agent, instance_id(agent, "web").await);
}

#[tokio::test]
async fn upgrade_from_0_4_0_names_what_the_changed_defaults_affect() {
    let fixture = Fixture::unpack((0, 4, 0));
    let atlas = fixture.upgrade("atlas").await;

    let changes = eventually("the host reports the notice", DEFAULT_TIMEOUT, async || {
        let mut problems = problems(&atlas.agent).await.into_iter();
        problems.find_map(|problem| match problem {
            Problem::DefaultsChanged { changes } => Some(changes),
            _ => None,
        })
    })
    .await;

    let change = |default, names: &[&str]| DefaultChange {
        default,
        names: names.iter().map(|&name| name.to_owned()).collect(),
    };
    assert_eq!(
        changes,
        [
            change(ChangedDefault::InstancePorts, &["web"]),
            change(ChangedDefault::ServicePorts, &["shop"]),
            change(ChangedDefault::Listeners, &["prometheus", "web-console"]),
            change(ChangedDefault::FirewallRules, &["bob-1"]),
            change(ChangedDefault::PrivateImages, &["base", "mailer"]),
            // `bob-1` has never run, so it has mounted nothing.
            change(ChangedDefault::StorageServers, &["db", "web"]),
            change(ChangedDefault::Shutdown, &["bob-1", "db", "web"]),
        ]
    );
}

/// Asserts that the agent has read every file, and reports what the release's agent did.
async fn assert_state_is_whole(fixture: &Fixture, host: &str, agent: &TestAgent) {
    // Release 0.2.0 kept no history of the clock, so the years since count, and what was kept for days has expired.
    let has_expired =
        |route: &str| fixture.version < (0, 3, 0) && ["deleted-instances", "tasks"].contains(&route);
    assert_nothing_lost(fixture, host, agent, |route| !has_expired(route)).await;

    let mut damage = problems(agent).await;
    damage.retain(|problem| {
        matches!(
            problem,
            Problem::StateFileDamaged { .. }
                | Problem::LedgerDamaged { .. }
                | Problem::BackupSettingsUnreadable { .. }
                | Problem::StorageLost { .. }
        )
    });
    assert_eq!(damage, []);

    // A file that the agent can do without is discarded, and a database rebuilt, with only a line in the log.
    let log = agent.log();
    for sign in ["state file", "unreadable", "damaged", "quarantin"] {
        assert!(!log.contains(sign), "the log has {sign:?}");
    }
}

async fn assert_secrets_are_accepted(fixture: &Fixture, agent: &TestAgent) {
    let requests = ["user-ada", "user-bob", "token-ci", "token-monitor"].map(|holder| async move {
        let secret = fixture.secret(&format!("{holder}.txt"));
        let request = Request::get("/pool-api/v1/instances")
            .header("host", "agent")
            .header("authorization", format!("Bearer {secret}"))
            .body(Full::default());
        let response = ApiResponse::read(agent.send(request.unwrap()).await).await;
        assert_eq!(response.status, StatusCode::OK, "{holder}: {response:?}");
    });

    // Each request waits for the other host, so they run together.
    join_all(requests).await;
}

/// Asserts that the certificates are those that were uploaded, with their keys.
async fn assert_certificates_are_kept(fixture: &Fixture, agent: &TestAgent) {
    let services: Value = agent.get("/v1/services").await;
    let certificate = services[0]["spec"]["certificate"].as_str().unwrap();
    assert_eq!(certificate.trim(), fixture.secret("service.pem"));

    if fixture.version >= (0, 3, 0) {
        let console: api::WebConsoleConfig = agent.get("/v1/web-console/config").await;
        assert_eq!(console.certificate.trim(), fixture.secret("console.pem"));
    }
}

async fn problems(agent: &TestAgent) -> Vec<Problem> {
    let health = eventually("the host reports its health", DEFAULT_TIMEOUT, async || {
        agent.get::<HostInfo>("/v1/host").await.health
    });
    health.await.problems
}

async fn cli(agent: &TestAgent, arguments: &[&str]) {
    let (succeeded, stdout, stderr) = run_cli(agent, arguments).await;
    assert!(succeeded, "{arguments:?}: {stdout}{stderr}");
}

/// Returns the sorted names of the host's instances, without the service's members.
async fn instance_names(agent: &TestAgent) -> Vec<String> {
    let instances: Vec<Instance> = agent.get("/v1/instances").await;
    let mut names: Vec<String> = instances.into_iter().map(|instance| instance.spec.name).collect();
    names.retain(|name| !is_service_member(name));
    names.sort();
    names
}

async fn instance_id(agent: &TestAgent, name: &str) -> Uuid {
    let instances: Vec<Instance> = agent.get("/v1/instances").await;
    let instance = instances.iter().find(|instance| instance.spec.name == name);
    instance.unwrap_or_else(|| panic!("{name} is missing")).id
}

/// Returns a new instance's first disk: the image, which only halts the CPU, and as much free space.
fn base_disk() -> Vec<u8> {
    let mut disk = vec![0x11; MIB];
    disk[..4].copy_from_slice(&[0xfa, 0xf4, 0xeb, 0xfd]);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    disk.resize(2 * MIB, 0);
    disk
}

/// Does what the script's `write_disk` does.
fn written(mut disk: Vec<u8>, offset: usize, byte: u8) -> Vec<u8> {
    disk[offset..offset + 64 * KIB].fill(byte);
    disk
}

fn db_disk() -> Vec<u8> {
    written(written(base_disk(), MIB, 0x31), 1056 * KIB, 0x32)
}

#[track_caller]
fn assert_web_disks(fixture: &Fixture, agent: &TestAgent, id: Uuid) {
    let first = written(written(base_disk(), 128 * KIB, 0x21), 160 * KIB, 0x22);
    assert_disk(&read_guest_disk(agent, id), &first);
    assert_disk(
        &fixture.read_second_disk(agent, id),
        &written(vec![0; MIB], 0, 0x23),
    );
}

/// Unlike `assert_eq!`, does not print megabytes.
#[track_caller]
fn assert_disk(actual: &[u8], expected: &[u8]) {
    assert_eq!(actual.len(), expected.len(), "size of the disk");
    let difference = actual
        .iter()
        .zip(expected)
        .position(|(actual, expected)| actual != expected);
    assert_eq!(difference, None, "offset of the first wrong byte");
}
