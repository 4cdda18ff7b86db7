//! Tests of batch creation, which creates either all of the requested instances or none.

use api::{ApiError, ErrorCode};
use millpond_backend::commands::Command;
use millpond_backend::contract::{BatchOutcome, BatchPreview, InstanceBatch};
use planner::Refusal;
use planner::placement::BatchFailure;
use uuid::Uuid;

use crate::harness::{Fixture, setup, tiny_request_with};

fn new_batch(count: usize, anti_affinity: bool) -> InstanceBatch {
    InstanceBatch {
        ids: std::iter::repeat_with(Uuid::now_v7).take(count).collect(),
        names: Vec::new(),
        notes: Vec::new(),
        request: tiny_request_with(|spec| spec.name = "web".into()),
        anti_affinity,
    }
}

async fn create_batch(fixture: &Fixture, batch: &InstanceBatch) -> BatchOutcome {
    let batch = batch.clone();
    fixture
        .desktop
        .call(Command::BatchCreate { batch })
        .await
        .expect("create batch")
}

#[tokio::test]
async fn anti_affinity_batch_needs_one_host_per_instance() {
    let fixture = setup().await;
    let _boreas = fixture.add_boreas().await;
    let pair = new_batch(2, true);
    let preview = Command::BatchPreview { batch: pair.clone() };
    let BatchPreview::Placed { hosts } = fixture.desktop.call(preview).await.expect("preview batch") else {
        panic!("expected a placement for both instances")
    };
    assert_ne!(hosts[0], hosts[1]);
    let BatchOutcome::Created { instances } = create_batch(&fixture, &pair).await else {
        panic!("expected both instances to be created")
    };
    let names: Vec<&str> = instances
        .iter()
        .map(|instance| instance.spec.name.as_str())
        .collect();
    assert_eq!(names, ["web-1", "web-2"]);
    assert_eq!(
        instances[0].spec.placement, instances[1].spec.placement,
        "both instances must be in the same group"
    );

    let BatchOutcome::Refused { failure } = create_batch(&fixture, &new_batch(3, true)).await else {
        panic!("expected three instances on two hosts to be refused")
    };
    let BatchFailure::NoPlace {
        asked: requested,
        unplaced,
        proven,
    } = failure
    else {
        panic!("{failure}")
    };
    assert!(proven && requested == 3);
    let [rejected] = &*unplaced else {
        panic!("{unplaced:?}")
    };
    assert!(
        matches!(&*rejected.why.refusals, [Refusal::NotApart { .. }]),
        "{:?}",
        rejected.why.refusals
    );
    assert_eq!(
        fixture.desktop.snapshot().await.instances.len(),
        2,
        "a refused batch must create nothing"
    );
}

#[tokio::test]
async fn repeated_batch_is_idempotent() {
    let fixture = setup().await;
    let batch = new_batch(3, false);
    let first = create_batch(&fixture, &batch).await;
    let second = create_batch(&fixture, &batch).await;
    assert_eq!(first, second);
    assert_eq!(fixture.desktop.snapshot().await.instances.len(), 3);
}

#[tokio::test]
async fn batch_is_rolled_back_when_one_create_fails() {
    let fixture = setup().await;
    let refusal = ApiError::new(ErrorCode::DiskFull, "the disk is full").with("path", "/var");
    fixture.agent.state().instance_limit = Some((2, refusal.clone()));
    let BatchOutcome::RolledBack {
        host,
        error,
        undeleted,
    } = create_batch(&fixture, &new_batch(3, false)).await
    else {
        panic!("expected a rollback after the third create failed")
    };
    assert_eq!(host, fixture.desktop.local_host().await.name);
    assert_eq!(error.code, ErrorCode::DiskFull);
    assert_eq!(undeleted, [""; 0]);
    fixture
        .desktop
        .wait_until("all instances are deleted", |snapshot| {
            snapshot.instances.is_empty()
        })
        .await;
    let requests = fixture.agent.state().requests.clone();
    let count = |method: &str| {
        requests
            .iter()
            .filter(|(line, _)| line.starts_with(method))
            .count()
    };
    assert_eq!(
        (count("PUT "), count("DELETE ")),
        (3, 2),
        "an instance that its host has refused is not the batch's to delete"
    );
}

#[tokio::test]
async fn batch_requires_1_to_100_distinct_ids() {
    let fixture = setup().await;
    for count in [0, 101] {
        let batch = new_batch(count, false);
        assert_eq!(
            fixture.desktop.call_err(Command::BatchCreate { batch }).await,
            ErrorCode::OutOfRange
        );
    }
    let mut with_duplicate = new_batch(2, false);
    with_duplicate.ids[1] = with_duplicate.ids[0];
    assert_eq!(
        fixture
            .desktop
            .call_err(Command::BatchPreview {
                batch: with_duplicate
            })
            .await,
        ErrorCode::InvalidName
    );
}

#[tokio::test]
async fn batch_uses_explicit_names_after_validating_them() {
    let fixture = setup().await;
    let named_batch = |names: &[&str]| InstanceBatch {
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        notes: Vec::new(),
        ..new_batch(2, false)
    };
    for names in [
        ["ada"].as_slice(),
        &["ada", "ada"],
        &["ada", ""],
        &["ada", "lin", "mo"],
    ] {
        let batch = named_batch(names);
        assert_eq!(
            fixture.desktop.call_err(Command::BatchCreate { batch }).await,
            ErrorCode::InvalidName,
            "{names:?}"
        );
    }
    let BatchOutcome::Created { instances } = create_batch(&fixture, &named_batch(&["lin", "ada"])).await
    else {
        panic!("expected both instances to be created")
    };
    let names: Vec<&str> = instances
        .iter()
        .map(|instance| instance.spec.name.as_str())
        .collect();
    assert_eq!(names, ["lin", "ada"]);
}

#[tokio::test]
async fn batch_prefers_hosts_on_cluster_network() {
    let fixture = setup().await;
    let boreas = fixture.add_boreas().await;
    let mut info = boreas.state().host.clone();
    info.links = Some(api::ClusterNetworkStatus {
        address: [10, 77, 255, 2].into(),
        port: 7766,
        machines: Vec::new(),
        trouble: None,
    });
    boreas.emit(api::EventBody::HostChanged { host: info });
    let snapshot = fixture
        .desktop
        .wait_until("boreas is on the cluster network", |snapshot| {
            snapshot.hosts[1]
                .info
                .as_ref()
                .is_some_and(|info| info.links.is_some())
        });
    let joined_host = snapshot.await.hosts[1].id;
    for (anti_affinity, expected_count) in [(false, 2), (true, 1)] {
        let preview = Command::BatchPreview {
            batch: new_batch(2, anti_affinity),
        };
        let BatchPreview::Placed { hosts } = fixture.desktop.call(preview).await.expect("preview batch")
        else {
            panic!("expected a placement for both instances")
        };
        assert_eq!(
            hosts.iter().filter(|host| **host == joined_host).count(),
            expected_count
        );
    }
}

#[tokio::test]
async fn batch_with_lan_address_requires_pool_network_mode() {
    let fixture = setup().await;
    let boreas = fixture.add_boreas().await;
    let mut pair = new_batch(2, false);
    let nic = |lan| api::NetworkSpec {
        lan,
        ..api::NetworkSpec::default()
    };
    pair.request.spec.networks = vec![nic(None), nic(Some(api::LanNetwork::default()))];
    assert!(matches!(
        create_batch(&fixture, &pair).await,
        BatchOutcome::Refused { .. }
    ));

    let mut info = boreas.state().host.clone();
    info.network = api::NetworkMode::Pool;
    boreas.emit(api::EventBody::HostChanged { host: info });
    let snapshot = fixture
        .desktop
        .wait_until("boreas is in pool network mode", |snapshot| {
            let info = snapshot.hosts[1].info.as_ref();
            info.is_some_and(|info| info.network == api::NetworkMode::Pool)
        });
    let capable_host = snapshot.await.hosts[1].id;
    let preview = Command::BatchPreview { batch: pair };
    let BatchPreview::Placed { hosts } = fixture.desktop.call(preview).await.expect("preview batch") else {
        panic!("expected a placement for both instances")
    };
    assert_eq!(hosts, [capable_host, capable_host]);
}
