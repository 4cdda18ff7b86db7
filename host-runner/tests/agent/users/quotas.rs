//! Quotas on each path that can increase a user's usage.

use api::client::ClientError;
use api::{
    CloneInstance, ErrorCode, HardwareConfig, Instance, Mib, Quota, RestoreInstance, TakeSnapshot, UserRole,
    UserSpec,
};
use futures::future::join_all;
use serde_json::json;
use uuid::Uuid;

use super::{Account, add_user, administrator, context, create_own, instance_of, refusal};
use crate::snapshots::take_snapshot_with;
use crate::support::{AgentOptions, TestAgent};

async fn add_owner(agent: &TestAgent, quota: Quota) -> Account {
    let spec = UserSpec::new("mei", UserRole::Owner);
    add_user(agent, UserSpec { quota, ..spec }).await
}

#[track_caller]
fn assert_exceeds(result: Result<Instance, ClientError>, resource: &str, [needed, used, limit]: [u32; 3]) {
    let (_, error) = refusal(result);
    assert_eq!(error.code, ErrorCode::QuotaExceeded, "{error}");
    let details =
        json!({"user": "mei", "resource": resource, "needed": needed, "used": used, "limit": limit});
    assert_eq!(json!(error.details), details);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_that_increases_usage_is_limited() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let quota = Quota {
        instances: Some(1),
        vcpus: Some(1),
        memory_mib: Some(Mib(192)),
        disk_mib: Some(Mib(20)),
        snapshots: Some(1),
    };
    let (mei, context) = (add_owner(&agent, quota).await, &context());
    let id = create_own(&agent, &mei, "lab").await;
    let snapshot = TakeSnapshot {
        name: "before".to_owned(),
        without_identity: false,
        memory: false,
    };
    let snapshot_id = Uuid::now_v7();
    for _repeated in 0..2 {
        mei.client
            .take_snapshot(context, id, snapshot_id, &snapshot)
            .await
            .unwrap();
    }

    for client in [&mei.client, &administrator(&agent)] {
        let second = instance_of(&mei.user, "second");
        assert_exceeds(
            client.create(context, Uuid::now_v7(), &second).await,
            "instances",
            [1, 1, 1],
        );
        let mut update = instance_of(&mei.user, "lab");
        (update.generation, update.spec.disks[0].size_mib) = (2, Mib(32));
        assert_exceeds(
            client.create(context, id, &update).await,
            "disk_mib",
            [16, 16, 20],
        );
        update.spec.vcpus = 2;
        assert_exceeds(client.create(context, id, &update).await, "vcpus", [1, 1, 1]);
        let hardware = HardwareConfig {
            memory_mib: Mib(256),
            ..second.spec.hardware_config()
        };
        assert_exceeds(
            client.set_hardware(context, id, &hardware).await,
            "memory_mib",
            [128, 128, 192],
        );
        let later = TakeSnapshot {
            name: "later".to_owned(),
            ..snapshot.clone()
        };
        let another = client.take_snapshot(context, id, Uuid::now_v7(), &later).await;
        assert_exceeds(another, "snapshots", [1, 1, 1]);
        let saving = api::RollBack {
            save_as: Some("present".to_owned()),
            discard: false,
        };
        let saved = client
            .revert_with_options(context, id, snapshot_id, &saving)
            .await;
        assert_exceeds(saved, "snapshots", [1, 1, 1]);
        let clone = CloneInstance {
            id: Uuid::now_v7(),
            name: "mei-twin".to_owned(),
            start: false,
        };
        assert_exceeds(
            client.clone_instance(context, id, snapshot_id, &clone).await,
            "instances",
            [1, 1, 1],
        );
    }

    // A full quota admits a reinstall, but not the original back from the recycle bin.
    let new_id = Uuid::now_v7();
    for _repeated in 0..2 {
        assert_eq!(
            mei.client.reinstall(context, id, new_id).await.unwrap().id,
            new_id
        );
    }
    let request = RestoreInstance {
        name: Some("mei-old".to_owned()),
    };
    assert_exceeds(
        administrator(&agent).restore(context, id, &request).await,
        "instances",
        [1, 1, 1],
    );
    mei.client.delete(context, new_id).await.unwrap();
    administrator(&agent)
        .restore(context, id, &request)
        .await
        .unwrap();
    assert_eq!(mei.client.me(context).await.unwrap().usage.disk_mib, Mib(16));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_do_not_overshoot() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let quota = Quota {
        instances: Some(2),
        ..Quota::default()
    };
    let mei = add_owner(&agent, quota).await;
    let requests = (0..8).map(async |number: u32| {
        let client = administrator(&agent).as_user(&mei.secret);
        client
            .create(
                &context(),
                Uuid::now_v7(),
                &instance_of(&mei.user, &number.to_string()),
            )
            .await
    });
    let created = join_all(requests).await.into_iter().flatten().count();
    assert_eq!(created, 2);
    assert_eq!(mei.client.me(&context()).await.unwrap().usage.instances, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_instances_beyond_the_disk_quota_hold_up_new_ones_and_are_kept() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let quota = Quota {
        disk_mib: Some(Mib(40)),
        ..Quota::default()
    };
    let (mei, context) = (add_owner(&agent, quota).await, &context());
    let kept = create_own(&agent, &mei, "kept").await;
    let snapshot = take_snapshot_with(&agent, kept, json!({ "name": "then" })).await;

    let mut deleted = Vec::new();
    for _ in 0..3 {
        let id = create_own(&agent, &mei, "filled").await;
        let disk = agent.state_dir().join(format!("instances/{id}/disk.raw"));
        std::fs::write(disk, vec![7; 16 << 20]).unwrap();

        mei.client.delete(context, id).await.unwrap();
        agent.wait_until_deleted(id).await;
        deleted.push(id);
    }

    let clone = CloneInstance {
        id: Uuid::now_v7(),
        name: "mei-twin".to_owned(),
        start: false,
    };
    let another = instance_of(&mei.user, "another");
    for result in [
        mei.client.create(context, Uuid::now_v7(), &another).await,
        mei.client
            .clone_instance(context, kept, snapshot.id, &clone)
            .await,
        mei.client.reinstall(context, kept, Uuid::now_v7()).await,
    ] {
        assert_exceeds(result, "deleted_mib", [0, 48, 40]);
    }

    assert_eq!(
        agent
            .get::<Vec<api::DeletedInstance>>("/v1/deleted-instances")
            .await
            .len(),
        3
    );
    administrator(&agent)
        .remove_deleted(context, deleted[0])
        .await
        .unwrap();
    create_own(&agent, &mei, "another").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resize_beyond_the_quota_is_refused_before_the_guest_is_shut_down() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let mut spec = UserSpec::new("mei", UserRole::Owner);
    spec.quota.memory_mib = Some(Mib(192));
    let mei = add_user(&agent, spec).await;
    let id = create_own(&agent, &mei, "web").await;
    agent.start_instance(id).await;
    let web = agent.wait_until_ready(id).await;

    let resize = async |memory_mib| {
        let spec = api::InstanceSpec {
            memory_mib,
            ..web.spec.clone()
        };
        pool_ops::edit::save(
            &mei.client,
            &context(),
            &web,
            spec,
            pool_ops::edit::Downtime::Restart,
        )
        .await
    };

    assert_eq!(refusal(resize(Mib(256)).await).1.code, ErrorCode::QuotaExceeded);
    let untouched = agent.instance(id).await;
    assert!(untouched.wanted_running && untouched.started_at == web.started_at);

    let resized = resize(Mib(192)).await.unwrap();
    assert!(resized.wanted_running && resized.spec.memory_mib == Mib(192));
}
