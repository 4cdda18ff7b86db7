//! The app keeps the hosts that it manages in one pool.

use std::time::Duration;

use api::membership::JoiningHost;
use api::{ClusterConfig, EventBody};
use millpond_backend::commands::Command;
use millpond_backend::contract::PoolHost;
use serde_json::json;
use uuid::Uuid;

use crate::harness::setup;
use crate::mock_agent::{MockAgent, now};

/// Returns a pool of the hosts with these numbers.
fn pool_of(id: u128, hosts: &[u128]) -> ClusterConfig {
    let empty = json!({"id": Uuid::from_u128(id), "generation": 1, "name": "pond", "ipv4": "10.77.0.0/16", "ipv6": "fd4c:91aa:7b20::/48", "members": []});
    let empty: ClusterConfig = serde_json::from_value(empty).expect("valid configuration");
    hosts.iter().fold(empty, |pool, host| {
        let joining = JoiningHost {
            machine: Uuid::from_u128(*host),
            name: format!("host-{host}"),
            address: None,
        };
        pool.with_host(&joining, now())
    })
}

fn set_pool(agent: &MockAgent, pool: ClusterConfig) {
    let membership = json!({"id": pool.id, "name": pool.name, "revision": pool.id.to_string(), "number": 1});
    let host = {
        let mut state = agent.state();
        state.host.pool = Some(serde_json::from_value(membership).expect("valid membership"));
        state.pool = Some(pool);
        state.host.clone()
    };
    agent.emit(EventBody::HostChanged { host });
}

#[tokio::test]
async fn removed_host_rejoins_the_pool_only_when_the_user_adds_it() {
    let fixture = setup().await;
    let desktop = &fixture.desktop;
    let without_boreas = |mut pool: ClusterConfig| {
        pool.members[1].left = true;
        pool
    };
    let has_boreas = |agent: &MockAgent| {
        let pool = agent.state().pool.clone();
        pool.is_some_and(|pool| pool.member(Uuid::from_u128(2)).is_some())
    };

    let pool = without_boreas(pool_of(10, &[1, 2, 3]));
    set_pool(&fixture.agent, pool.clone());
    let boreas = fixture.add_boreas().await;
    set_pool(&boreas, pool);
    let rejoined = async {
        while !has_boreas(&fixture.agent) || !has_boreas(&boreas) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let rejoined = tokio::time::timeout(Duration::from_secs(30), rejoined).await;
    rejoined.expect("the added host joins");

    // Someone else removes it.
    let pool = fixture.agent.state().pool.clone();
    let pool = without_boreas(pool.expect("the host is in a pool"));
    set_pool(&fixture.agent, pool.clone());
    set_pool(&boreas, pool_of(30, &[2]));
    desktop
        .wait_until("the host is gone", |snapshot| snapshot.hosts.len() == 1)
        .await;
    assert_eq!(fixture.agent.state().pool, Some(pool));
}

#[tokio::test]
async fn host_stays_listed_until_a_member_has_recorded_its_removal() {
    let fixture = setup().await;
    let boreas = fixture.add_boreas().await;
    let pool = pool_of(10, &[1, 2]);
    set_pool(&fixture.agent, pool.clone());
    set_pool(&boreas, pool.clone());
    let is_member = |host: &PoolHost| host.info.as_ref().is_some_and(|info| info.pool.is_some());
    let desktop = &fixture.desktop;
    desktop
        .wait_until("both hosts are members", |snapshot| {
            snapshot.hosts.iter().all(is_member)
        })
        .await;
    let host = desktop.connected_host("boreas").await.id;

    fixture.agent.state().pool = None;
    desktop.call_err(Command::HostRemove { host }).await;
    assert_eq!(desktop.snapshot().await.hosts.len(), 2);

    fixture.agent.state().pool = Some(pool);
    desktop
        .call::<()>(Command::HostRemove { host })
        .await
        .expect("host is removed");
    assert_eq!(desktop.snapshot().await.hosts.len(), 1);
}

#[tokio::test]
async fn member_that_the_app_does_not_list_can_be_removed_unless_it_responds() {
    let fixture = setup().await;
    set_pool(&fixture.agent, pool_of(10, &[1, 2]));
    let host = fixture.desktop.local_host().await.id;
    let removal_of = |agent| Command::UnlistedHostRemove {
        host,
        agent: Uuid::from_u128(agent),
    };
    let departed = || {
        let members = fixture
            .agent
            .state()
            .pool
            .clone()
            .expect("the host is in a pool")
            .members;
        members.iter().map(|member| member.left).collect::<Vec<_>>()
    };

    fixture.desktop.call_err(removal_of(1)).await;
    assert_eq!(departed(), [false, false]);

    fixture
        .desktop
        .call::<()>(removal_of(2))
        .await
        .expect("host is removed");
    assert_eq!(departed(), [false, true]);
}
