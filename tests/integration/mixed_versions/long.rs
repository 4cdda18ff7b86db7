//! A pool with the previous release keeps working, and refuses whatever that release would lose.

use std::path::PathBuf;
use std::process::Command;

use api::{ChangedDefault, CreateInstance, DiskSpec, Instance, InstanceSpec, Mib, Problem, RunState};
use pool_ops::membership::{AdmissionError, HostAdmission};
use support::{TestHost, wait_until_async};
use uuid::Uuid;

use super::released_agent;
use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::backup_jobs::{daily_job, wait_for_job_count};
use crate::backups::daily_backup_config;
use crate::cluster_setup::{CLUSTER_TIMEOUT, connect_pool};
use crate::migration::migrate;
use crate::updates::stand_ins::{
    cli_error, cli_ok, host_with_stand_ins, restart_agent, start_agent, take_request,
};

fn start_host(program: Option<PathBuf>) -> AgentHost {
    AgentHost::in_netns(TestHost::new().expect("host namespace is created"), program)
}

/// Returns a pool of the current agent and the released one, which is named `machine-2`, and their switch.
async fn mixed_pool() -> ([AgentHost; 2], TestHost) {
    let hosts = [None, Some(released_agent())].map(start_host);
    let switch = connect_pool(&hosts).await;
    (hosts, switch)
}

async fn wait_for(host: &AgentHost, id: Uuid, what: &str, condition: impl Fn(&Instance) -> bool) -> Instance {
    let found = async || {
        host.client
            .instance(&host.context, id)
            .await
            .ok()
            .filter(&condition)
    };
    let waited = wait_until_async(what, SETTLE_TIMEOUT, found).await;
    waited.unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()))
}

/// Creates a stopped instance with two disks.
async fn create(host: &AgentHost, name: &str) -> Uuid {
    let spec = InstanceSpec {
        disks: vec![DiskSpec::new(Mib(16)); 2],
        ..InstanceSpec::new(name, "tiny-linux", 1, Mib(256))
    };
    let request = CreateInstance {
        generation: 1,
        spec,
        start: false,
    };

    let id = Uuid::now_v7();
    let created = host.client.create(&host.context, id, &request).await;
    created.expect("instance is created");
    wait_for(host, id, "the instance is stopped", |instance| {
        instance.state == RunState::Stopped
    })
    .await;
    id
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run_released_cli(host: &AgentHost, line: &str) {
    let mut command = Command::new(released_agent());
    command
        .arg("--socket")
        .arg(host.netns.run_path("host-runner/api.sock"));

    let output = command.args(words(line)).output().expect("command runs");
    assert!(output.status.success(), "{line}: {output:?}");
}

async fn fetch_spec(host: &AgentHost, id: Uuid) -> InstanceSpec {
    wait_for(host, id, "the instance exists", |_| true).await.spec
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_reaches_the_release_only_without_newer_settings() {
    let ([current, released], _switch) = mixed_pool().await;
    let id = create(&current, "db").await;
    let refusal = "too old for db, and would drop its public ports; upgrade the agent on machine-2";

    cli_ok(&current, &words("instance port add db 80 --public"));
    for line in [
        "instance migrate db --to machine-2",
        "replication enable db --to machine-2",
    ] {
        let error = cli_error(&current, &words(line));
        assert!(error.contains(refusal), "{line}: {error}");
    }
    let replicas = released.client.replicas(&released.context).await;
    assert_eq!(replicas.expect("replicas are listed"), []);

    // A setting that is added later stops the replication, which says why.
    cli_ok(&current, &words("instance port add db 80 --open"));
    cli_ok(&current, &words("replication enable db --to machine-2 --wait"));
    cli_ok(&current, &words("instance port add db 80 --public"));
    let problem = |instance: &Instance| instance.copy.as_ref()?.problem.clone();
    let failing = wait_for(&current, id, "replication fails", |instance| {
        problem(instance).is_some()
    })
    .await;
    assert!(
        problem(&failing).is_some_and(|problem| problem.message.contains(refusal)),
        "{failing:?}"
    );

    cli_ok(&current, &words("instance port add db 80 --open"));
    assert!(cli_ok(&current, &words("instance port list db")).contains("(LAN)"));
    cli_ok(&current, &words("instance migrate db --to machine-2 --wait"));
    wait_for(&released, id, "the instance has arrived", |_| true).await;

    // That agent admits the Internet to every open port.
    let ports = cli_ok(&current, &words("instance port list db"));
    assert!(ports.contains("Internet") && !ports.contains("LAN"), "{ports}");

    let error = cli_error(&current, &words("instance port add db 80 --public"));
    assert!(
        error.contains("machine-2") && error.contains("upgrade it"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn release_gets_the_backup_jobs_of_the_pool_but_not_that_of_a_single_host() {
    let ([current, released], _switch) = mixed_pool().await;
    let AgentHost { client, context, .. } = &current;
    let dir = tempfile::tempdir().expect("temporary directory is created");
    let key = client.recovery_key(context).await.expect("a key is generated");

    let config = daily_backup_config(dir.path(), &key);
    client
        .enable_backups(context, &config)
        .await
        .expect("the host has a job");
    let request = api::SetBackupJob {
        spec: daily_job(dir.path()),
        recovery_key: key.public,
    };
    let saved = client.set_backup_job(context, Uuid::now_v7(), &request).await;
    saved.expect("the pool has a job");

    // By gossip, and then as a client sends them.
    wait_for_job_count(&released, 1).await;
    let jobs = client.backup_jobs(context).await.expect("the jobs are listed");
    assert_eq!(jobs.jobs.len(), 2);
    let mergeable = released.client.mergeable_backup_jobs(context, &jobs).await;
    let merged = released
        .client
        .merge_backup_jobs(context, &mergeable.expect("the host responds"))
        .await;

    let known = merged.expect("the jobs are accepted").jobs.unwrap_or_default();
    let specs: Vec<_> = known.into_iter().map(|status| status.job.spec).collect();
    assert_eq!(specs, [request.spec]);
}

#[tokio::test(flavor = "multi_thread")]
async fn service_with_newer_settings_is_refused_while_the_pool_has_the_release() {
    let ([current, _released], _switch) = mixed_pool().await;
    let id = create(&current, "model").await;
    cli_ok(&current, &words("instance port add model 22 --public"));

    let member = fetch_spec(&current, id).await;
    let spec = serde_json::json!({
        "name": "web", "member": member, "member_port": 80, "scale": {"members_min": 1, "members_max": 1},
    });
    let request = api::SetService {
        generation: 1,
        spec: serde_json::from_value(spec).expect("service is valid"),
    };
    let created = current
        .client
        .set_service(&current.context, Uuid::now_v7(), &request)
        .await;

    let error = created.expect_err("service is refused").to_api();
    assert!(
        error
            .message
            .contains("drop its public ports; upgrade the agent on machine-2"),
        "{error}"
    );
    let services = current.client.services(&current.context).await;
    assert_eq!(services.expect("services are listed"), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn release_cannot_join_a_pool_that_has_a_witness_container() {
    let hosts = [None, None].map(start_host);
    let _switch = connect_pool(&hosts).await;
    let ([current, _], released) = (&hosts, start_host(Some(released_agent())));
    crate::witness_container::invite(current).await;

    let admission = HostAdmission {
        member: &current.client,
        joiner: &released.client,
        context: &current.context,
    };
    let pool = current
        .client
        .pool(&current.context)
        .await
        .expect("the pool is read");
    let Err(AdmissionError::Joiner(refusal)) = admission.enter(&api::EnterPool::new(pool)).await else {
        panic!("the release was not refused");
    };
    assert_eq!(refusal.to_api().details["why"], "witness_container".into());
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_migrates_and_replicates_to_the_release_and_back() {
    let (hosts, _switch) = mixed_pool().await;
    let [current, released] = &hosts;
    let id = create(current, "db").await;
    cli_ok(current, &words("instance edit db --tag prod"));
    cli_ok(
        current,
        &words("hardware set db disks.1.detached=true guaranteed_memory_mib=128"),
    );
    let before = fetch_spec(current, id).await;

    for host in [released, current] {
        let name = host.info().await.id.to_string();
        cli_ok(current, &["replication", "enable", "db", "--to", &name, "--wait"]);
        let replicas = host.client.replicas(&host.context).await;
        let replicas = replicas.expect("replicas are listed");
        assert!(replicas.iter().any(|replica| replica.id == id), "on {name}");

        cli_ok(current, &["instance", "migrate", "db", "--to", &name, "--wait"]);
        let arrived = wait_for(host, id, "the instance has arrived", |instance| {
            instance.moving.is_none()
        })
        .await;
        assert_eq!(arrived.spec, before, "on {name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_migrates_live_to_the_release_only_without_a_vm_generation_id() {
    let (hosts, _switch) = mixed_pool().await;
    let [current, released] = &hosts;
    let id = released.create_instance("dc", None).await;
    let started_at = released.wait_until_ready(id).await.started_at;

    for (source, destination) in [(released, current), (current, released), (released, current)] {
        migrate(source, destination, id).await;
        let arrived = destination.wait_until_ready(id).await;
        assert_eq!((arrived.started_at, arrived.vm_generation_id), (started_at, None));
    }

    cli_ok(current, &words("instance stop dc --force"));
    cli_ok(current, &words("instance start dc"));
    current.wait_until_ready(id).await;
    current.vm_generation_id(id).await;

    let refusal = cli_error(current, &words("instance migrate dc --to machine-2"));
    assert!(refusal.contains("VM generation ID"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_of_the_released_cli_keeps_everything_but_public_access() {
    let host = AgentHost::new();
    let id = create(&host, "db").await;
    cli_ok(&host, &words("instance port add db 80 --public"));
    cli_ok(&host, &words("hardware set db guaranteed_memory_mib=128"));
    let mut expected = fetch_spec(&host, id).await;

    run_released_cli(&host, "instance edit db --memory 320");
    run_released_cli(&host, "hardware set db clock=local");

    expected.memory_mib = Mib(320);
    expected.hardware_mut().clock = Some(api::ClockBase::Local);
    // It sends the whole list of ports, without the member that it does not know.
    expected.ports[0].public = false;
    assert_eq!(fetch_spec(&host, id).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn release_neither_rolls_back_nor_overwrites_an_image_unasked() {
    let ([current, released], _switch) = mixed_pool().await;
    let id = create(&released, "db").await;
    cli_ok(&current, &words("snapshot create db first"));

    let error = cli_error(&current, &words("snapshot rollback db first"));
    assert!(error.contains("upgrade the agent on machine-2"), "{error}");
    let instance = wait_for(&released, id, "the instance exists", |_| true).await;
    assert_eq!(instance.snapshots.len(), 1);

    cli_ok(&current, &words("snapshot rollback db first --discard --yes"));

    let file = tempfile::NamedTempFile::new().expect("temporary file is created");
    file.as_file().set_len(1 << 20).expect("disk is written");
    let path = file.path().display().to_string();
    let error = cli_error(&current, &["image", "upload", "own", &path, "--on", "machine-2"]);
    assert!(error.contains("upgrade the agent on machine-2"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn upgraded_host_names_what_the_changed_defaults_affect() {
    let mut host = start_host(Some(released_agent()));
    let id = create(&host, "db").await;
    run_released_cli(&host, "instance port add db 80 --open");
    let before = fetch_spec(&host, id).await;

    host.agent.use_current_binary();
    restart_agent(&mut host);

    let read_notice = async || {
        let health = host.client.host(&host.context).await.ok()?.health?;
        health.problems.into_iter().find_map(|problem| match problem {
            Problem::DefaultsChanged { changes } => Some(changes),
            _ => None,
        })
    };
    let changes = wait_until_async("the host reports the notice", SETTLE_TIMEOUT, read_notice).await;
    let changes = changes.unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));

    for default in [ChangedDefault::InstancePorts, ChangedDefault::Shutdown] {
        let change = changes.iter().find(|change| change.default == default);
        assert!(change.is_some_and(|change| change.names == ["db"]), "{changes:?}");
    }
    assert_eq!(fetch_spec(&host, id).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn gossip_repairs_missed_changes_to_and_from_the_release() {
    let (mut hosts, _switch) = mixed_pool().await;

    for (author, reader) in [(0, 1), (1, 0)] {
        hosts[reader].agent.kill();
        let request = api::SetUsers {
            users: vec![api::UserSpec::new(format!("user{author}"), api::UserRole::Owner)],
            update_existing: false,
        };
        let saved = hosts[author]
            .client
            .set_users(&hosts[author].context, &request)
            .await;
        saved.expect("user is added");
        restart_agent(&mut hosts[reader]);

        let host = &hosts[reader];
        let has_user = async || {
            let set = host.client.user_set(&host.context).await.ok()?;
            (set.users.len() == author + 1).then_some(())
        };
        let arrived = wait_until_async("the user arrives", CLUSTER_TIMEOUT, has_user).await;
        arrived.unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn release_shuts_down_with_the_pool() {
    let programs = [None, Some(released_agent())];
    let hosts = programs.map(|program| start_agent(host_with_stand_ins(), program, false));
    let _switch = connect_pool(&hosts).await;

    cli_ok(&hosts[0], &["pool", "power", "shutdown", "--all", "--yes"]);

    for host in &hosts {
        assert_eq!(take_request(host).as_deref(), Some("poweroff"));
    }
}
