//! Execution of consolidation and drain plans by an agent, through the API and the command line.

use std::io::Write as _;
use std::process::{Command, Stdio};

use api::ExecutePlan;
use planner::inventory::Inventory;
use serde_json::json;
use support::wait_until_async;
use uuid::Uuid;

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::cluster_setup::form_cluster;
use crate::migration::start_two_hosts_with_instance;

fn cli_command(host: &AgentHost) -> Command {
    let mut command = Command::new(support::host_runner().expect("agent binary is built"));
    let socket = host.netns.run_path("host-runner/api.sock");
    command.arg("--socket").arg(socket);
    command
}

/// Returns the inventory that `millpondctl pool dump` prints for one host.
fn dump_inventory(host: &AgentHost) -> Inventory {
    let output = cli_command(host)
        .args(["pool", "dump"])
        .output()
        .expect("pool dump runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|err| panic!("{err}: {stderr}"))
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn drain_plan_is_applied_from_the_command_line() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        let (mut pool, mut other) = (dump_inventory(&atlas), dump_inventory(&borea));
        "borea".clone_into(&mut other.machines[0].name);
        pool.machines.append(&mut other.machines);
        // Ignore the load caused by other tests.
        for host in &mut pool.machines {
            (host.usage, host.reported) = (None, None);
        }

        let host = atlas.info().await.id.to_string();
        let mut command = cli_command(&borea);
        command.args(["plan", "drain", "--inventory", "-", "--host", &host, "--apply"]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("plan command starts");
        let text = serde_json::to_vec(&pool).expect("inventory serializes");
        child
            .stdin
            .take()
            .expect("stdin is piped")
            .write_all(&text)
            .expect("inventory is written to stdin");
        let output = child.wait_with_output().expect("plan command exits");
        let stderr = String::from_utf8_lossy(&output.stderr);
        let plan = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{plan}\n{stderr}\n{}", borea.agent.log());
        assert!(stderr.contains("migrated web-1 to borea"), "{stderr}");
        borea.wait_until_ready(id).await;
        assert!(atlas.client.instance(&atlas.context, id).await.is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn plan_with_hosts_outside_the_cluster_network_is_refused() {
        let (atlas, borea, laptop) = (AgentHost::new(), AgentHost::new(), AgentHost::new());
        form_cluster(&[&atlas, &borea]).await;
        let [from, joined, not_joined] = [
            atlas.info().await.id,
            borea.info().await.id,
            laptop.info().await.id,
        ];
        for (executor, to, is_accepted) in [
            (&laptop, joined, false),
            (&borea, not_joined, false),
            (&borea, joined, true),
        ] {
            let migration = json!({"instance": Uuid::now_v7(), "name": "web-1", "from": from, "to": to, "state": "waiting"});
            let request = json!({"purpose": "drain", "steps": [{"moves": [migration]}]});
            let request: ExecutePlan = serde_json::from_value(request).expect("plan request is valid");
            match executor
                .client
                .execute_plan(&executor.context, Uuid::now_v7(), &request)
                .await
            {
                Ok(plan) => assert!(is_accepted, "{plan:?}"),
                Err(error) => {
                    let message = error.to_api().message;
                    assert!(
                        !is_accepted
                            && message.contains("is not connected to this host by the cluster network"),
                        "{message}"
                    );
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn plan_does_not_suspend_a_host_with_running_instances() {
        let (atlas, borea, _, _) = start_two_hosts_with_instance().await;
        let request = json!({"purpose": "consolidate", "steps": [], "sleep": [atlas.info().await.id]});
        let request: ExecutePlan = serde_json::from_value(request).expect("plan request is valid");
        let accepted = borea
            .client
            .execute_plan(&borea.context, Uuid::now_v7(), &request);
        accepted.await.expect("plan is accepted");

        let refusal_logged = async || {
            Some(borea.agent.log()).filter(|log| log.contains("cannot suspend the host; it stays awake"))
        };
        let log = wait_until_async("the refusal is logged", SETTLE_TIMEOUT, refusal_logged)
            .await
            .expect("refusal is logged in time");
        assert!(log.contains("web-1 is running on it"), "{log}");
    }
}
