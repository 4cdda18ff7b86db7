//! Names and batches in a pool of several hosts, through different clients.

use std::process::{Command, Stdio};

use api::{CreateInstance, ErrorCode, InstanceSpec, Mib, TaskKind, TaskState, TokenRight};
use futures::future::join_all;
use support::wait_until_async;
use uuid::Uuid;

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::cluster_setup::connect_pool;
use crate::pool_api::{create_token, pool_request};

fn stopped(name: &str) -> CreateInstance {
    CreateInstance {
        generation: 1,
        spec: InstanceSpec::new(name, "tiny-linux", 1, Mib(128)),
        start: false,
    }
}

fn command_line(host: &AgentHost, line: &str) -> Command {
    let mut command = Command::new(support::host_runner().expect("agent binary is built"));
    command
        .args(line.split(' '))
        .env("HOST_RUNNER_SOCKET", host.netns.run_path("host-runner/api.sock"))
        .stdout(Stdio::null());
    command
}

async fn names_on(host: &AgentHost) -> Vec<String> {
    let instances = host
        .client
        .instances(&host.context)
        .await
        .expect("instances are listed");
    instances.into_iter().map(|instance| instance.spec.name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn name_is_given_once_whichever_clients_and_hosts_ask_and_a_batch_outlives_its_client() {
    let mut hosts = [AgentHost::new(), AgentHost::new()];
    let _switch = connect_pool(&hosts).await;
    let token = create_token(&hosts[0], &[TokenRight::Look, TokenRight::Change], &[]).await;
    wait_until_async("both hosts know the token", SETTLE_TIMEOUT, async || {
        (pool_request(&hosts[1], Some(&token.secret), "GET", "/v1/instances", "").0 == 200).then_some(())
    })
    .await
    .expect("the token is gossiped");

    // Twenty-four at once: the hosts' own API, the command line and the pool API, through each host.
    let request = stopped("web");
    let body = serde_json::to_string(&request).expect("request is serialized");
    let entry_hosts = || hosts.iter().cycle().take(8);
    let successes = std::thread::scope(|scope| {
        let through_cli = entry_hosts().map(|host| {
            let mut command = command_line(host, "instance create web --image tiny-linux --stopped");
            scope.spawn(move || command.status().expect("command runs").success())
        });
        let through_pool_api = entry_hosts().map(|host| {
            let (path, secret, body) = (format!("/v1/instances/{}", Uuid::now_v7()), &token.secret, &body);
            scope.spawn(move || pool_request(host, Some(secret), "PUT", &path, body).0 == 201)
        });
        let threads: Vec<_> = through_cli.chain(through_pool_api).collect();

        let direct = entry_hosts().map(|host| host.client.create(&host.context, Uuid::now_v7(), &request));
        let direct =
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(join_all(direct)));
        for error in direct.iter().filter_map(|result| result.as_ref().err()) {
            assert_eq!(error.to_api().code, ErrorCode::NameTaken, "{error}");
        }

        let others = threads
            .into_iter()
            .map(|thread| thread.join().expect("client ends"));
        others
            .chain(direct.iter().map(Result::is_ok))
            .filter(|won| *won)
            .count()
    });
    assert_eq!(successes, 1);
    assert_eq!(
        [names_on(&hosts[0]).await, names_on(&hosts[1]).await].concat(),
        ["web"]
    );

    let line = "instance create lab --count 12 --image tiny-linux --stopped --group lab --place spread";
    let mut client = command_line(&hosts[0], line).spawn().expect("command starts");
    let batch = async || {
        let tasks = join_all(hosts.iter().map(|host| host.client.tasks(&host.context))).await;
        tasks
            .into_iter()
            .flatten()
            .flatten()
            .find(|task| task.kind == TaskKind::Batch)
    };
    let handed_over = wait_until_async("an agent has the batch", SETTLE_TIMEOUT, &batch).await;
    client.kill().expect("client is killed");
    client.wait().expect("client ends");
    handed_over.expect("the batch is a task");

    wait_until_async("the batch has succeeded", SETTLE_TIMEOUT, async || {
        batch().await.filter(|task| task.state == TaskState::Succeeded)
    })
    .await
    .expect("the batch ends without its client");
    let (first, second) = (names_on(&hosts[0]).await, names_on(&hosts[1]).await);
    assert_eq!(first.len() + second.len(), 13);

    // The register speaks for a host that is down.
    let name = second.first().expect("the batch has used both hosts");
    wait_until_async("the name is registered", SETTLE_TIMEOUT, async || {
        let register = hosts[0]
            .client
            .registered_instances(&hosts[0].context)
            .await
            .ok()?;
        register.into_iter().find(|entry| entry.name == *name)
    })
    .await
    .expect("the register is gossiped");
    hosts[1].agent.kill();

    let refused = hosts[0]
        .client
        .create(&hosts[0].context, Uuid::now_v7(), &stopped(name))
        .await;
    let error = refused.expect_err("the name is taken").to_api();
    assert!(error.message.ends_with("which does not respond"), "{error}");
}
