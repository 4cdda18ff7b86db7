//! The guides, each on hosts of its own.

use std::path::Path;

use api::{BackupLocation, HaState, Instance, RunState};
use support::{AgentOptions, AgentProcess, ExecTarget, run, wait_until_async};

use super::lan::{Desktop, HOST_NAMES, Lan};
use super::tutorial::Tutorial;
use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::cluster_setup::wait_for_peers;
use crate::failover::set_link_state;
use crate::guest_console::run_in_guest;

async fn instances(host: &AgentHost) -> Vec<Instance> {
    let instances = host.client.instances(&host.context).await;
    instances.expect("instances are listed")
}

async fn names(host: &AgentHost) -> Vec<String> {
    let instances = instances(host).await.into_iter();
    instances.map(|instance| instance.spec.name).collect()
}

#[track_caller]
fn assert_contains(output: &str, text: &str) {
    assert!(output.contains(text), "{text:?} is not in:\n{output}");
}

fn run_example_script(lan: &Lan) {
    let script =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../host-runner/docs/examples/three-host-pool.sh");
    let mut command = lan.desktop.command();
    command
        .args(["SSH_USER=root", "IMAGE=tiny-linux"])
        .arg(script)
        .args(HOST_NAMES);
    println!("{}", run(&mut command).unwrap_or_else(|err| panic!("{err}")));
}

#[tokio::test(flavor = "multi_thread")]
async fn example_script_builds_a_pool_with_ha_replication_and_nightly_backups() {
    let lan = Lan::new();
    run_example_script(&lan);
    let key_file = lan.desktop.home().join("recovery-key.txt");
    let key = std::fs::read_to_string(&key_file).expect("recovery key is saved");
    // A second run finds everything in place, which the counts below would reveal otherwise.
    run_example_script(&lan);
    assert_eq!(std::fs::read_to_string(&key_file).ok().as_ref(), Some(&key));

    let [atlas, borea, cygnus] = &lan.hosts;
    let (replica_host, backup_host) = (borea.info().await.id, cygnus.info().await.id);
    let pool_id = atlas
        .client
        .pool(&atlas.context)
        .await
        .expect("pool is returned")
        .id;
    for host in &lan.hosts {
        let pool = host.client.pool(&host.context).await.expect("pool is returned");
        assert_eq!((pool.id, pool.active_members().count()), (pool_id, 3));
        let ha = wait_for_peers(host, 2).await.failover;
        assert_eq!(ha.map(|status| status.state), Some(HaState::Ready));
        let jobs = host
            .client
            .backup_jobs(&host.context)
            .await
            .expect("jobs are listed")
            .jobs;
        let [job] = &jobs[..] else { panic!("{jobs:?}") };
        let schedule = &job.spec.schedule;
        assert_eq!((&*schedule.start, schedule.every_hours), ("02:00", 24));
        assert!(schedule.days.is_empty() && !job.spec.is_paused && job.spec.selection.is_none());
        assert_eq!(job.spec.target.machine, Some(backup_host));
    }
    let on_atlas = instances(atlas).await;
    let [web] = &on_atlas[..] else {
        panic!("{on_atlas:?}")
    };
    let replication = web.copy.as_ref().expect("instance is replicated");
    assert_eq!(
        (web.state, replication.machine),
        (RunState::Running, replica_host)
    );
    assert!(replication.is_guarded, "{replication:?}");
    let replicas = borea
        .client
        .replicas(&borea.context)
        .await
        .expect("replicas are listed");
    assert_eq!(
        replicas.iter().map(|replica| replica.id).collect::<Vec<_>>(),
        [web.id]
    );
    // The saved key opens the backups from a host that did not make them.
    let location = BackupLocation {
        folder: None,
        machine: Some(backup_host),
        key: Some(key.trim().to_owned()),
    };
    let backups = borea.client.find_backups(&borea.context, &location).await;
    assert!(
        backups
            .expect("backups are listed")
            .iter()
            .any(|backup| backup.instance == web.id)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn first_vm_tutorial_works() {
    let desktop = Desktop::new();
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    let _agent = AgentProcess::start(ExecTarget::TestHost(&desktop.0), options).expect("agent starts");
    let mut tutorial = Tutorial::open("Your first VM", &desktop);
    assert_contains(&tutorial.run("Start an instance").await, "running");
    assert_contains(
        &tutorial.run("Use the console and the web server").await,
        "Version 1",
    );
    let output = tutorial.run("Take a snapshot and roll back").await;
    let (_, after_change) = output.split_once("Version 2").expect("page has changed");
    assert_contains(after_change, "Version 1");
    let output = tutorial.run("Delete the instances").await;
    assert_contains(&output, "no instances");
    assert_contains(&output, "tiny-1");
    tutorial.finish();
}

async fn form_pool(lan: &Lan) -> Tutorial<'_> {
    let mut tutorial = Tutorial::open("A three-host pool", &lan.desktop);
    let hosts = tutorial.run("Add the hosts").await;
    for name in HOST_NAMES {
        assert_contains(&hosts, name);
    }
    tutorial.run("Set a virtual IP").await;
    tutorial
}

#[tokio::test(flavor = "multi_thread")]
async fn ha_pool_tutorial_works() {
    let lan = Lan::new();
    let [atlas, borea, _] = &lan.hosts;
    let mut tutorial = form_pool(&lan).await;
    assert_contains(&tutorial.run("Start a web server").await, "My shop");
    assert_contains(&tutorial.run("Migrate the instance").await, "My shop");
    assert_eq!(names(borea).await, ["tiny-1"]);
    assert_contains(&tutorial.run("Create a backup job").await, "succeeded");
    assert_contains(&tutorial.run("Test a restore").await, "My shop");
    assert_contains(&tutorial.run("Enable HA").await, "protected");
    set_link_state(borea, "down");
    let output = tutorial.run("Test a failover").await;
    assert_contains(&output, "My shop");
    assert_contains(&output, "from borea");
    assert_eq!(names(atlas).await, ["tiny-1"]);
    set_link_state(borea, "up");
    assert_contains(&tutorial.run("Recover the failed host").await, "My shop");
    assert_eq!(names(borea).await, ["tiny-1"]);
    tutorial.finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_tutorial_works() {
    let lan = Lan::new();
    form_pool(&lan).await;
    let mut tutorial = Tutorial::open("A load-balanced service", &lan.desktop);
    assert_contains(&tutorial.run("Create the service").await, "2 of 2");
    let pages = tutorial.run("Send requests").await;
    assert_contains(&pages, "<h1>web-1<");
    assert_contains(&pages, "<h1>web-2<");
    assert_contains(&tutorial.run("Stop a member").await, "2 of 2");
    assert_contains(&tutorial.run("Roll out an update").await, "256 MiB");
    assert_contains(&tutorial.run("Add load").await, "3 of 3");
    assert_contains(&tutorial.run("Scale to zero").await, "<h1>web-");
    tutorial.run("Delete the service").await;
    tutorial.finish();
    for host in &lan.hosts {
        let emptied = async || instances(host).await.is_empty().then_some(());
        let emptied = wait_until_async("the members are gone", SETTLE_TIMEOUT, emptied).await;
        emptied.expect("no instance remains");
    }
    assert!(lan.cli("service show web").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_are_placed_reached_over_ssh_and_promoted() {
    let lan = Lan::new();
    let [atlas, borea, cygnus] = &lan.hosts;
    form_pool(&lan).await;
    let cli = |line: &str| lan.cli(line).unwrap_or_else(|err| panic!("{err}"));
    let refusal = |line: &str| lan.cli(line).expect_err(line).to_string();
    for host in [atlas, cygnus] {
        host.client
            .set_draining(&host.context, true)
            .await
            .expect("host is closed");
    }
    cli("instance create web --image tiny-linux --disk 32MiB --place spread");
    assert_eq!(names(borea).await, ["web"]);
    assert_contains(&cli("instance list --on atlas"), "no instances");
    assert_contains(&cli("instance list"), "borea");
    assert_contains(
        &refusal("instance create big --image tiny-linux --memory 64TiB --place spread"),
        "no valid host",
    );
    cygnus
        .client
        .set_draining(&cygnus.context, false)
        .await
        .expect("host is opened");
    assert_contains(
        &refusal("instance create web --image tiny-linux --place spread"),
        "already exists on borea",
    );

    // Tiny Linux has no SSH server, but a greeting shows that `ssh` has reached the guest through `atlas`.
    cli("instance wait web --timeout 180");
    let mut guest = borea.shell(instances(borea).await[0].id).await;
    let greet = "(while :; do echo SSH-2.0-guest_web | nc -l -p 22 -w 5; done > /dev/null 2>&1 &)";
    run_in_guest(&mut guest, greet).await;
    let greeted = wait_until_async("ssh reaches the guest", SETTLE_TIMEOUT, async || {
        let log = refusal("instance ssh web -o LogLevel=DEBUG -o ConnectTimeout=10 -- true");
        log.contains("remote software version guest_web").then_some(())
    });
    greeted
        .await
        .unwrap_or_else(|err| panic!("{err}: {}", refusal("instance ssh web -o ConnectTimeout=10")));

    cli("replication enable web --to cygnus --timeout 180");
    assert_contains(&cli("replica list"), "cygnus");
    assert_contains(&refusal("replica delete web"), "--yes");
    assert_contains(&refusal("replica promote web --yes"), "cygnus");
    assert!(names(cygnus).await.is_empty(), "promoted while the owner is up");
    cli("replica promote web --yes --force --timeout 180");
    assert_eq!(names(cygnus).await, ["web"]);

    cli("instance delete web --on cygnus --timeout 60");
    set_link_state(borea, "down");
    for line in [
        "recycle-bin purge web --yes",
        "replica delete web --yes",
        "backup restore web --as copy",
    ] {
        assert_contains(&refusal(line), "a host does not respond");
    }
    // The connected host's own instances need no peer.
    atlas
        .client
        .set_draining(&atlas.context, false)
        .await
        .expect("host is opened");
    cli("instance create own --image tiny-linux --stopped --on atlas");
    assert_eq!(names(atlas).await, ["own"]);
    cli("instance delete own --on atlas");
    cli("recycle-bin purge web --yes --on cygnus");
}
