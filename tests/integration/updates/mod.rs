//! Rolling updates and UPS shutdown.

mod long;
pub mod nut;
pub mod stand_ins;
mod ups;

use std::time::Duration;

use api::{RollingUpdate, TaskKind, TaskState, UpdateStep};
use support::wait_until_async;

use self::stand_ins::{
    cli_error, cli_ok, host_with_stand_ins, restart_agent, set_flag, shut_down, start_agent, take_request,
    upgrades,
};
use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};

/// Covers several reboots and migrations of emulated guests.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(480);

async fn latest_update(coordinator: &AgentHost) -> Option<RollingUpdate> {
    coordinator
        .client
        .rolling_updates(&coordinator.context)
        .await
        .ok()?
        .pop()
}

/// Performs the hosts' requests to systemd until the update that the first host coordinates has ended. Returns the
/// update, and each request with its host's index. `before_request` can inspect the hosts at that moment.
async fn serve_until_finished(
    hosts: &mut [AgentHost],
    mut before_request: impl AsyncFnMut(&mut [AgentHost], usize),
) -> (RollingUpdate, Vec<(usize, String)>) {
    let (mut requests, mut last) = (Vec::new(), None);
    let finished = wait_until_async("the update has ended", UPDATE_TIMEOUT, async || {
        for index in 0..hosts.len() {
            let Some(request) = take_request(&hosts[index]) else {
                continue;
            };
            before_request(hosts, index).await;
            if request == "restart" {
                restart_agent(&mut hosts[index]);
                set_flag(&hosts[index], "restarting", false);
            } else {
                shut_down(&hosts[index]);
                restart_agent(&mut hosts[index]);
            }
            requests.push((index, request));
        }
        last = latest_update(&hosts[0]).await;
        last.clone().filter(|update| update.state != TaskState::Running)
    });
    let finished = finished.await;
    let update =
        finished.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\n{}", hosts[0].agent.log()));
    (update, requests)
}

async fn wait_for_upgrades(host: &AgentHost, expected: &str) {
    let logged = async || (upgrades(host) == expected).then_some(());
    let wait = wait_until_async("apt-get has run", SETTLE_TIMEOUT, logged).await;
    wait.unwrap_or_else(|err| panic!("{err}; last seen: {}\n{}", upgrades(host), host.agent.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_upgrade_stops_the_update_and_a_retry_survives_a_crash_and_the_reboot() {
    let mut hosts = [start_agent(host_with_stand_ins(), None, false)];
    assert!(cli_error(&hosts[0], &["update", "start", "--packages"]).contains("add --yes"));
    set_flag(&hosts[0], "broken", true);
    let error = cli_error(&hosts[0], &["update", "start", "--packages", "--yes", "--wait"]);
    assert!(error.contains("E: Unable to fetch some archives"), "{error}");
    let failed = latest_update(&hosts[0]).await.expect("update is listed");
    assert_eq!(
        (failed.hosts[0].state, failed.hosts[0].step),
        (TaskState::Failed, Some(UpdateStep::Packages))
    );
    assert_eq!(
        (take_request(&hosts[0]), hosts[0].info().await.draining),
        (None, Some(true))
    );

    set_flag(&hosts[0], "broken", false);
    set_flag(&hosts[0], "hold", true);
    cli_ok(&hosts[0], &["update", "retry"]);
    wait_for_upgrades(&hosts[0], "started started").await;
    restart_agent(&mut hosts[0]);
    set_flag(&hosts[0], "hold", false);

    let (update, requests) = serve_until_finished(&mut hosts, async |_, _| {}).await;
    assert_eq!(
        (update.id, update.state),
        (failed.id, TaskState::Succeeded),
        "{update:?}"
    );
    assert_eq!(requests, [(0, "reboot".to_owned())]);
    assert_eq!(upgrades(&hosts[0]), "started started finished");
    assert_eq!(hosts[0].info().await.draining, Some(false));
    let tasks = hosts[0]
        .client
        .tasks(&hosts[0].context)
        .await
        .expect("tasks are listed");
    assert_eq!(
        (tasks[0].kind, tasks[0].state),
        (TaskKind::RollingUpdate, TaskState::Succeeded)
    );
    assert!(!tasks.iter().any(api::Task::is_open), "{tasks:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_update_lets_the_upgrade_finish_and_skips_the_reboot() {
    let mut hosts = [start_agent(host_with_stand_ins(), None, false)];
    set_flag(&hosts[0], "hold", true);
    cli_ok(&hosts[0], &["update", "start", "--packages", "--yes"]);
    wait_for_upgrades(&hosts[0], "started").await;
    assert!(cli_error(&hosts[0], &["update", "start", "--yes"]).contains("busy with another update"));
    let name = hosts[0].info().await.id.to_string();
    for action in ["shutdown", "reboot", "suspend"] {
        let refusal = cli_error(&hosts[0], &["host", action, &name, "--yes"]);
        assert!(refusal.contains("busy with an update"), "{refusal}");
    }
    assert!(cli_error(&hosts[0], &["pool", "power", "shutdown", "--yes"]).contains("busy with an update"));
    cli_ok(&hosts[0], &["update", "cancel"]);
    set_flag(&hosts[0], "hold", false);

    let (update, requests) = serve_until_finished(&mut hosts, async |_, _| {}).await;
    assert_eq!(
        (update.state, requests.len()),
        (TaskState::Cancelled, 0),
        "{update:?}"
    );
    assert_eq!(upgrades(&hosts[0]), "started finished");
    assert_eq!(hosts[0].info().await.draining, Some(false));
}
