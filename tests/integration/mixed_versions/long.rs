//! No released agent or client drops a setting that it does not know.

use std::path::PathBuf;
use std::process::Command;

use api::{
    CreateInstance, DiskSpec, Instance, InstanceSpec, LabCheckOutcome, Mib, RetentionReason, RunState,
};
use support::{TestHost, wait_until_async};
use uuid::Uuid;

use super::{RELEASE_0_2, RELEASE_0_3, released_agent};
use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::chaos::faults::Fault;
use crate::class_labs::room::{CLASS, Room};
use crate::cluster_setup::{CLUSTER_TIMEOUT, connect_pool};
use crate::updates::stand_ins::{
    cli_error, cli_ok, host_with_stand_ins, restart_agent, start_agent, take_request,
};

fn start_host(program: Option<PathBuf>) -> AgentHost {
    AgentHost::in_netns(TestHost::new().expect("host namespace is created"), program)
}

/// Returns a pool of the current agent and that of `release`, which is named `machine-2`, and their switch.
async fn mixed_pool(release: &str) -> ([AgentHost; 2], TestHost) {
    let hosts = [None, Some(released_agent(release))].map(start_host);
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

fn run_released_cli(release: &str, host: &AgentHost, line: &str) {
    let mut command = Command::new(released_agent(release));
    command
        .arg("--socket")
        .arg(host.netns.run_path("host-runner/api.sock"));

    let output = command.args(words(line)).output().expect("command runs");
    assert!(output.status.success(), "{release} {line}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_reaches_release_0_2_only_without_newer_settings() {
    let ([current, released], _switch) = mixed_pool(RELEASE_0_2).await;
    let id = create(&current, "db").await;
    let refusal = "too old for db, and would drop its detached disks; upgrade the agent on machine-2";

    cli_ok(&current, &words("hardware set db disks.1.detached=true"));
    for line in [
        "instance migrate db --to machine-2",
        "replication enable db --to machine-2",
    ] {
        let error = cli_error(&current, &words(line));
        assert!(error.contains(refusal), "{line}: {error}");
    }

    // The CLI has refused the migration by itself, and the agent does so too.
    let request = api::MigrateInstance {
        machine: released.info().await.id,
    };
    let refused = current
        .client
        .migrate_instance(&current.context, id, &request)
        .await;
    assert!(refused.is_err_and(|error| error.to_api().message.contains(refusal)));
    let replicas = released.client.replicas(&released.context).await;
    assert_eq!(replicas.expect("replicas are listed"), []);

    // A setting that is added later stops the replication, which says why.
    cli_ok(&current, &words("hardware set db disks.1.detached="));
    cli_ok(&current, &words("replication enable db --to machine-2 --wait"));
    cli_ok(&current, &words("hardware set db disks.1.detached=true"));
    let problem = |instance: &Instance| instance.copy.as_ref()?.problem.clone();
    let failing = wait_for(&current, id, "replication fails", |instance| {
        problem(instance).is_some()
    })
    .await;
    assert!(
        problem(&failing).is_some_and(|problem| problem.message.contains(refusal)),
        "{failing:?}"
    );

    cli_ok(&current, &words("hardware set db disks.1.detached="));
    cli_ok(&current, &words("instance migrate db --to machine-2 --wait"));
    wait_for(&released, id, "the instance has arrived", |_| true).await;

    let error = cli_error(&current, &words("instance edit db --tag prod"));
    assert!(
        error.contains("machine-2") && error.contains("upgrade it"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn service_with_newer_settings_is_refused_while_the_pool_has_release_0_2() {
    let ([current, _released], _switch) = mixed_pool(RELEASE_0_2).await;
    create(&current, "model").await;
    cli_ok(&current, &words("hardware set model guaranteed_memory_mib=128"));

    let error = cli_error(
        &current,
        &words("service create web --like model --member-port 80 --members 1"),
    );

    assert!(
        error.contains("drop its memory guarantee; upgrade the agent on machine-2"),
        "{error}"
    );
    let services = current.client.services(&current.context).await;
    assert_eq!(services.expect("services are listed"), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_keeps_its_settings_on_the_way_to_release_0_3_and_back() {
    let ([current, released], _switch) = mixed_pool(RELEASE_0_3).await;
    let id = create(&current, "db").await;
    cli_ok(&current, &words("instance edit db --tag prod"));
    cli_ok(
        &current,
        &words("hardware set db disks.1.detached=true guaranteed_memory_mib=128"),
    );
    let before = wait_for(&current, id, "the instance exists", |_| true).await.spec;

    for host in [&released, &current] {
        let name = host.info().await.id.to_string();
        cli_ok(&current, &["instance", "migrate", "db", "--to", &name, "--wait"]);
        let arrived = wait_for(host, id, "the instance has arrived", |instance| {
            instance.moving.is_none()
        })
        .await;
        assert_eq!(arrived.spec, before, "on {name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn released_cli_removes_only_the_settings_that_it_knows() {
    let host = AgentHost::new();
    let id = create(&host, "db").await;
    cli_ok(&host, &words("instance edit db --tag prod"));
    cli_ok(
        &host,
        &words("hardware set db disks.1.detached=true guaranteed_memory_mib=128"),
    );
    let spec = async || wait_for(&host, id, "the instance exists", |_| true).await.spec;
    let mut expected = spec().await;

    run_released_cli(RELEASE_0_2, &host, "hardware set db clock=local");
    run_released_cli(RELEASE_0_2, &host, "instance edit db --memory 320");
    expected.hardware_mut().clock = Some(api::ClockBase::Local);
    expected.memory_mib = Mib(320);
    assert_eq!(spec().await, expected);

    // The second request has no member left that shows its release.
    run_released_cli(RELEASE_0_3, &host, "hardware set db guaranteed_memory_mib=");
    run_released_cli(RELEASE_0_3, &host, "hardware set db disks.1.detached=");
    expected.hardware_mut().guaranteed_memory_mib = None;
    expected.hardware_mut().disks.clear();
    assert_eq!(spec().await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_3_keeps_the_backups_of_a_lost_instance() {
    lose_an_instance_beside_release_0_3(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_3_gets_the_pins_after_a_cut_link_and_a_killed_agent() {
    lose_an_instance_beside_release_0_3(&[Fault::Partitioned, Fault::AgentKilled]).await;
}

/// Removes a failed host, and checks that the older agent keeps the backups of its instance. The `faults` hit the
/// only current agent right after the removal, before it can be sure to have told the older one.
async fn lose_an_instance_beside_release_0_3(faults: &[Fault]) {
    let mut hosts = [None, Some(released_agent(RELEASE_0_3)), None].map(start_host);
    let _switch = connect_pool(&hosts).await;
    let [survivor, released, failing] = &mut hosts;
    create(failing, "db").await;

    let folder = tempfile::tempdir().expect("temporary directory is created");
    cli_ok(
        failing,
        &[
            "backup",
            "job",
            "set",
            "nightly",
            "--to",
            &folder.path().display().to_string(),
        ],
    );
    for _ in 0..2 {
        cli_ok(failing, &words("backup job run nightly --wait"));
    }
    let wait_for_points = async |host: &AgentHost, what: &str, condition: fn(RetentionReason) -> bool| {
        let holds = async || {
            let points = host.client.restore_points(&host.context).await.ok()?.points;
            (points.len() >= 2 && points.iter().all(|point| condition(point.retention))).then_some(())
        };
        let waited = wait_until_async(what, CLUSTER_TIMEOUT, holds).await;
        waited.unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));
    };
    wait_for_points(survivor, "the backups are listed", |reason| {
        reason != RetentionReason::Pinned
    })
    .await;

    failing.netns.cut_power().expect("power is cut");
    cli_ok(survivor, &words("host remove machine-3 --force --yes"));
    for fault in faults {
        fault.inject(survivor);
    }
    for fault in faults.iter().rev() {
        fault.clear(survivor, None);
    }

    wait_for_points(released, "the older agent has the pins", |reason| {
        reason == RetentionReason::Pinned
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gossip_repairs_missed_changes_to_and_from_release_0_3() {
    let (mut hosts, _switch) = mixed_pool(RELEASE_0_3).await;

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

    let refusal = cli_error(&hosts[0], &["pool", "power", "schedule", "--shutdown", "18:00"]);
    assert!(
        refusal.contains("machine-2 cannot follow a power schedule"),
        "{refusal}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn release_0_3_shuts_down_with_the_pool() {
    let programs = [None, Some(released_agent(RELEASE_0_3))];
    let hosts = programs.map(|program| start_agent(host_with_stand_ins(), program, false));
    let _switch = connect_pool(&hosts).await;

    cli_ok(&hosts[0], &["pool", "power", "shutdown", "--all", "--yes"]);

    for host in &hosts {
        assert_eq!(take_request(host).as_deref(), Some("poweroff"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lab_stays_off_a_host_with_release_0_3() {
    let hosts = [None, Some(released_agent(RELEASE_0_3))].map(start_host);
    let room = Room::on_hosts(hosts, &["ada", "mei"]).await;
    room.save_lab(
        "solo",
        128,
        "[[checks]]\nname = 'up'\ntitle = 'Up'\nfrom = 'box'\nscript = 'true'",
    );

    let report = room.notices(&["lab", "assign", "solo", "--class", CLASS, "--wait"]);
    assert!(report.contains("machine-2"), "{report}");
    for student in &room.students {
        student.wait_until_running().await;
        assert_eq!(student.check().await, [LabCheckOutcome::Passed]);
    }

    let released = &room.hosts[1];
    let listed = released.client.instances(&released.context).await;
    assert_eq!(listed.expect("instances are listed"), []);
    let refusal = room.refusal(&words("instance migrate mei-box --to machine-2"));
    assert!(refusal.contains("upgrade the agent on machine-2"), "{refusal}");
}
