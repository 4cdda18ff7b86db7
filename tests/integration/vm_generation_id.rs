//! A guest's VM generation ID changes exactly when its data goes back or is copied. The tests of restores, live
//! migration and rollbacks with memory check it too.
//!
//! QEMU has the ID from its start, so nothing here waits for a boot.

use api::{CloneInstance, DiskSpec, Instance, Mib, PromoteReplica, RunState, StopInstance};
use uuid::Uuid;

use crate::agent_host::AgentHost;
use crate::migration::{disconnect, migrate, replicate, start_two_hosts, wait_for_instance};
use crate::tpm::take_snapshot;

async fn id_once_running(host: &AgentHost, id: Uuid) -> Uuid {
    let is_running = |instance: &Instance| instance.state == RunState::Running;
    wait_for_instance(host, id, "the instance is running", is_running).await;
    host.vm_generation_id(id).await
}

async fn id_after_start(host: &AgentHost, id: Uuid) -> Uuid {
    let started = host.client.start(&host.context, id).await;
    started.expect("instance starts");
    id_once_running(host, id).await
}

async fn power_off(host: &AgentHost, id: Uuid) {
    let stopped = host.client.stop(&host.context, id, &StopInstance::force()).await;
    stopped.expect("stop is accepted");
    let is_stopped = |instance: &Instance| instance.state == RunState::Stopped;
    wait_for_instance(host, id, "the instance has stopped", is_stopped).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn id_outlasts_restarts_and_migrations_but_no_clone_rollback_or_lossy_failover() {
    let (atlas, borea) = start_two_hosts().await;
    let id = atlas
        .create_instance_with("dc", |spec| spec.disks = vec![DiskSpec::new(Mib(16))])
        .await;
    let first = id_once_running(&atlas, id).await;

    power_off(&atlas, id).await;
    let snapshot = take_snapshot(&atlas, id, false).await;
    assert_eq!(id_after_start(&atlas, id).await, first, "restart");
    power_off(&atlas, id).await;

    let clone = CloneInstance {
        id: Uuid::now_v7(),
        name: "twin".to_owned(),
        start: true,
    };
    let cloned = (atlas.client).clone_instance(&atlas.context, id, snapshot, &clone);
    cloned.await.expect("instance is cloned");
    assert_ne!(id_once_running(&atlas, clone.id).await, first, "clone");
    power_off(&atlas, clone.id).await;

    let requested = atlas.client.revert(&atlas.context, id, snapshot).await;
    requested.expect("rollback is accepted");
    let rolled_back = id_after_start(&atlas, id).await;
    assert_ne!(rolled_back, first, "rollback");

    power_off(&atlas, id).await;
    migrate(&atlas, &borea, id).await;
    assert_eq!(id_after_start(&borea, id).await, rolled_back, "offline migration");

    replicate(&borea, &atlas, id).await;
    disconnect(&borea);
    let request = PromoteReplica::for_failover(true);
    let promoted = atlas.client.promote_replica(&atlas.context, id, request).await;
    promoted.unwrap_or_else(|err| panic!("{err:?}\n{}", atlas.agent.log()));
    let failed_over = id_once_running(&atlas, id).await;
    assert!(![first, rolled_back].contains(&failed_over), "failover");
}
