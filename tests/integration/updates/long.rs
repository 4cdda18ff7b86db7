//! Rolling updates of pools with several hosts.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use api::{HaState, RunState, StartUpdateOperation, TaskState, UpdateAction};
use support::{run, wait_until_async};
use uuid::Uuid;

use super::serve_until_finished;
use super::stand_ins::{
    cli, cli_error, cli_ok, host_with_stand_ins, install_in_opt, restart_agent, start_agent, upgrades,
};
use crate::agent_host::{AgentHost, SETTLE_TIMEOUT, read_marker};
use crate::cluster_setup::{CLUSTER_TIMEOUT, connect_pool};
use crate::failover::{create_protected_instance, form_ha_pool};
use crate::guest_console::run_in_guest;
use crate::mixed_versions::{RELEASE_VERSION, released_agent};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Waits until `update preview` finds no obstacle, and returns its table.
async fn wait_for_preview(coordinator: &AgentHost, arguments: &[&str]) -> String {
    let arguments = [&["update", "preview"][..], arguments].concat();
    let is_clear = async || cli(coordinator, &arguments).status.success().then_some(());
    // If this times out, the command below reports the obstacle.
    let _ = wait_until_async("the update can start", CLUSTER_TIMEOUT, is_clear).await;
    cli_ok(coordinator, &arguments)
}

async fn guest_boot_id(host: &AgentHost, id: Uuid) -> String {
    let output = run_in_guest(&mut host.shell(id).await, "cat /proc/sys/kernel/random/boot_id").await;
    let boot_id = output
        .split_whitespace()
        .find(|word| Uuid::parse_str(word).is_ok());
    boot_id
        .unwrap_or_else(|| panic!("no boot ID in {output}"))
        .to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn ha_pool_is_rebooted_in_turn_while_its_guest_keeps_running() {
    let hosts = std::array::from_fn(|_| start_agent(host_with_stand_ins(), None, true));
    let (mut hosts, _switch): ([AgentHost; 3], _) = form_ha_pool(hosts).await;
    let id = create_protected_instance(&hosts[0], &hosts[1], "web-1").await;
    let boot_id = guest_boot_id(&hosts[0], id).await;
    assert!(
        wait_for_preview(&hosts[0], &["--packages"])
            .await
            .contains("web-1")
    );
    cli_ok(&hosts[0], &["update", "start", "--packages", "--yes"]);

    let check_pool = async |hosts: &mut [AgentHost], rebooting: usize| {
        for (index, host) in hosts.iter().enumerate() {
            let snapshot = host
                .client
                .snapshot(&host.context)
                .await
                .expect("every host is up");
            if index == rebooting {
                assert!(snapshot.instances.is_empty(), "{:?}", snapshot.instances);
            } else {
                assert_eq!(snapshot.host.failover.map(|ha| ha.state), Some(HaState::Ready));
                assert_eq!(snapshot.host.draining, Some(false));
            }
            for instance in snapshot.instances {
                assert!(
                    instance
                        .copy
                        .is_some_and(|replica| replica.is_guarded && replica.problem.is_none())
                );
            }
        }
        if rebooting == 2 {
            restart_agent(&mut hosts[0]);
        }
    };
    let (update, requests) = serve_until_finished(&mut hosts, check_pool).await;
    assert_eq!(
        update.state,
        TaskState::Succeeded,
        "{update:?}\n{}",
        hosts[0].agent.log()
    );
    assert_eq!(requests, [1, 2, 0].map(|index| (index, "reboot".to_owned())));
    for host in &hosts {
        assert_eq!(upgrades(host), "started finished");
    }
    let instance = hosts[0].client.instance(&hosts[0].context, id).await;
    let instance = instance.expect("the instance is back on its host");
    assert_eq!((instance.state, instance.recovered), (RunState::Running, None));
    assert_eq!(guest_boot_id(&hosts[0], id).await, boot_id);
    assert!(read_marker(&hosts[0], id).await.contains("kept"));
}

/// Copies the current agent into `dir`, with its version replaced by one of the same length.
fn agent_with_version(dir: &Path, version: &str) -> PathBuf {
    let path = dir.join("host-runner");
    let current = support::host_runner().expect("agent binary is built");
    run(Command::new("strip").arg("-o").arg(&path).arg(current)).expect("agent is copied");
    if version != VERSION {
        let expression = format!("s/{}/{version}/g", VERSION.replace('.', "\\."));
        run(Command::new("sed")
            .env("LC_ALL", "C")
            .args(["-i", &expression])
            .arg(&path))
        .expect("version is replaced");
    }
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("agent is executable");
    path
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_agent_is_installed_only_from_a_host_that_root_trusts() {
    let older = VERSION.replace(|c: char| c.is_ascii_digit(), "0");
    // The coordinator has the older agent, so it replaces itself.
    let mut hosts = [older.as_str(), VERSION].map(|version| {
        let netns = host_with_stand_ins();
        let binary = install_in_opt(&netns, &agent_with_version(netns.dir(), version), version);
        start_agent(netns, Some(binary), false)
    });
    let _switch = connect_pool(&hosts).await;
    let error = cli_error(&hosts[0], &["update", "start", "--no-reboot", "--yes"]);
    assert!(error.contains("does not trust"), "{error}");

    let (client, context) = (&hosts[0].client, &hosts[0].context);
    let source = hosts[1].info().await.id;
    let request = StartUpdateOperation {
        id: Uuid::now_v7(),
        action: UpdateAction::Agent { source },
    };
    client
        .start_update_operation(context, &request)
        .await
        .expect("request is accepted");
    let refused = async || client.host_update_status(context).await.ok()?.operation?.error;
    let refusal = wait_until_async("the operation has failed", SETTLE_TIMEOUT, refused).await;
    assert!(
        refusal
            .expect("operation fails")
            .message
            .contains("does not trust")
    );

    cli_ok(&hosts[0], &["update", "trust", "--yes"]);
    let preview = wait_for_preview(&hosts[0], &["--no-reboot"]).await;
    assert!(preview.contains(&format!("{older} -> {VERSION}")), "{preview}");
    cli_ok(&hosts[0], &["update", "start", "--no-reboot", "--yes"]);
    let (update, requests) = serve_until_finished(&mut hosts, async |_, _| {}).await;
    assert_eq!(
        update.state,
        TaskState::Succeeded,
        "{update:?}\n{}",
        hosts[0].agent.log()
    );
    assert_eq!(requests, [(0, "restart".to_owned())]);
    assert_eq!(hosts[0].info().await.agent_version, VERSION);
    let modes = hosts[0].exec(
        "stat",
        &[
            "-L",
            "-c",
            "%a",
            "/opt/millpond/current",
            "/opt/millpond/current/bin/microvm",
        ],
    );
    assert_eq!(modes.trim(), "755\n755");
    assert!(cli_error(&hosts[0], &["update", "preview", "--no-reboot"]).contains("nothing to do"));
}

#[tokio::test(flavor = "multi_thread")]
async fn released_agent_is_replaced_while_its_guest_keeps_running() {
    // Until the next release raises it, this build has the released agent's version.
    let newer = VERSION.replace(|c: char| c.is_ascii_digit(), "9");
    let mut hosts = [newer.as_str(), RELEASE_VERSION].map(|version| {
        let netns = host_with_stand_ins();
        let agent = match version {
            RELEASE_VERSION => released_agent(),
            _ => agent_with_version(netns.dir(), version),
        };
        let binary = install_in_opt(&netns, &agent, version);
        start_agent(netns, Some(binary), true)
    });
    let _switch = connect_pool(&hosts).await;
    let id = hosts[1].create_instance("web-1", None).await;
    hosts[1].wait_until_ready(id).await;
    let boot_id = guest_boot_id(&hosts[1], id).await;

    cli_ok(&hosts[1], &["update", "trust", "--yes"]);
    wait_for_preview(&hosts[0], &["--no-reboot"]).await;
    cli_ok(&hosts[0], &["update", "start", "--no-reboot", "--yes"]);
    let (update, requests) = serve_until_finished(&mut hosts, async |_, _| {}).await;

    assert_eq!(
        update.state,
        TaskState::Succeeded,
        "{update:?}\n{}",
        hosts[0].agent.log()
    );
    assert_eq!(requests, [(1, "restart".to_owned())]);
    assert_eq!(hosts[1].info().await.revision(), api::ApiRevision::CURRENT);
    assert_eq!(guest_boot_id(&hosts[1], id).await, boot_id);
}

#[tokio::test(flavor = "multi_thread")]
async fn released_agent_is_drained_and_refilled_without_a_restart_of_its_guest() {
    let mut hosts =
        [None, Some(released_agent())].map(|binary| start_agent(host_with_stand_ins(), binary, true));
    let _switch = connect_pool(&hosts).await;
    let id = hosts[1].create_instance("web-1", None).await;
    hosts[1].wait_until_ready(id).await;
    let boot_id = guest_boot_id(&hosts[1], id).await;

    wait_for_preview(&hosts[0], &["machine-2"]).await;
    cli_ok(&hosts[0], &["update", "start", "machine-2", "--yes"]);
    let is_on_current_agent = async |hosts: &mut [AgentHost], _: usize| {
        hosts[0].wait_until_ready(id).await;
    };
    let (update, requests) = serve_until_finished(&mut hosts, is_on_current_agent).await;

    assert_eq!(
        update.state,
        TaskState::Succeeded,
        "{update:?}\n{}",
        hosts[0].agent.log()
    );
    assert_eq!(requests, [(1, "reboot".to_owned())]);
    assert_eq!(guest_boot_id(&hosts[1], id).await, boot_id);
}
