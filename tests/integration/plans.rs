//! Plans that machines carry out.

use std::io::Write as _;
use std::process::{Command, Stdio};

use api::CarryOut;
use planner::inventory::Inventory;
use serde_json::json;
use support::wait_until_async;
use uuid::Uuid;

use crate::linked::link;
use crate::moves::two_machines_and_a_server;
use crate::pool_scene::{SOON, Scene};

fn host_runner(scene: &Scene) -> Command {
    let mut command = Command::new(support::host_runner().expect("a built program"));
    let socket = scene.machine.run_path("host-runner/api.sock");
    command.arg("--socket").arg(socket);
    command
}

/// What a machine says of itself.
fn dump(scene: &Scene) -> Inventory {
    let output = host_runner(scene)
        .args(["pool", "dump"])
        .output()
        .expect("it runs");
    let words = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|err| panic!("{err}: {words}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_asks_another_machine_to_sleep_which_stays_awake_for_what_runs_there() {
    let (atlas, borea, _, _) = two_machines_and_a_server().await;
    let order = json!({"purpose": "consolidate", "steps": [], "sleep": [atlas.facts().await.id]});
    let order: CarryOut = serde_json::from_value(order).expect("an order");
    let begun = borea.client.carry_out(&borea.context, Uuid::now_v7(), &order);
    begun.await.expect("it is taken");

    let ended = async || Some(borea.agent.log()).filter(|log| log.contains("a machine stays awake"));
    let log = wait_until_async("an answer", SOON, ended).await.expect("in time");
    assert!(log.contains("web-1 runs on this machine"), "{log}");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_machine_is_emptied_from_the_command_line() {
        let (atlas, borea, server, _) = two_machines_and_a_server().await;
        let (mut pool, mut other) = (dump(&atlas), dump(&borea));
        "borea".clone_into(&mut other.machines[0].name);
        pool.machines.append(&mut other.machines);
        // Whatever else this computer is busy with.
        for machine in &mut pool.machines {
            (machine.usage, machine.reported) = (None, None);
        }

        let machine = atlas.facts().await.id.to_string();
        let mut command = host_runner(&borea);
        command.args([
            "plan",
            "drain",
            "--inventory",
            "-",
            "--machine",
            &machine,
            "--apply",
        ]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("it runs");
        let text = serde_json::to_vec(&pool).expect("JSON");
        child
            .stdin
            .take()
            .expect("piped")
            .write_all(&text)
            .expect("written");
        let output = child.wait_with_output().expect("it ends");
        let words = String::from_utf8_lossy(&output.stderr);
        let plan = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{plan}\n{words}\n{}", borea.agent.log());
        assert!(words.contains("web-1 is on borea"), "{words}");
        borea.until_ready(server).await;
        assert!(atlas.client.instance(&atlas.context, server).await.is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_plan_that_would_wait_for_ever_is_refused() {
        let (atlas, borea, laptop) = (Scene::new(), Scene::new(), Scene::new());
        link(&[&atlas, &borea]).await;
        let [from, linked, unlinked] = [
            atlas.facts().await.id,
            borea.facts().await.id,
            laptop.facts().await.id,
        ];
        for (carrier, to, is_taken) in [
            (&laptop, linked, false),
            (&borea, unlinked, false),
            (&borea, linked, true),
        ] {
            let one = json!({"instance": Uuid::now_v7(), "name": "web-1", "from": from, "to": to, "state": "waiting"});
            let order = json!({"purpose": "drain", "steps": [{"moves": [one]}]});
            let order: CarryOut = serde_json::from_value(order).expect("an order");
            match carrier
                .client
                .carry_out(&carrier.context, Uuid::now_v7(), &order)
                .await
            {
                Ok(plan) => assert!(is_taken, "{plan:?}"),
                Err(error) => {
                    let message = error.to_api().message;
                    assert!(
                        !is_taken && message.contains("is not linked with this machine"),
                        "{message}"
                    );
                }
            }
        }
    }
}
