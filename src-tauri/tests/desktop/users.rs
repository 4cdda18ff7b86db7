//! Tests of copying users between hosts that have no cluster network.

use api::{
    ErrorCode, EventBody, PoolMembership, SecretDigest, User, UserRecord, UserRole, UserSet, UserSpec,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::UserDirectory;
use uuid::Uuid;

use crate::harness::{Fixture, setup};
use crate::mock_agent::{MockAgent, now};

fn user_set(name: &str) -> UserSet {
    let user = User {
        id: Uuid::now_v7(),
        spec: UserSpec::new(name, UserRole::Owner),
        group: format!("{name}-0a1b2c3d"),
        created_at: now(),
        changed_at: now(),
    };
    let digest = SecretDigest {
        issued_at: now(),
        sha256: "0".repeat(64),
    };
    UserSet {
        users: vec![UserRecord {
            user,
            digest,
            field_versions: None,
        }],
        removed: Vec::new(),
    }
}

fn stored_names(agent: &MockAgent) -> Vec<String> {
    let users = agent.state().users.clone().unwrap_or_default().users;
    users.into_iter().map(|record| record.user.spec.name).collect()
}

/// Puts each agent into the pool with the given number, and waits until the app knows.
pub async fn join_pools(fixture: &Fixture, agents: [(&MockAgent, u128); 2]) {
    for (agent, pool) in agents {
        agent.state().host.pool = Some(PoolMembership {
            id: Uuid::from_u128(pool),
            name: "pond".to_owned(),
            revision: "0".to_owned(),
            number: 1,
            site: None,
            doors: Vec::new(),
            upkeep: None,
            asleep: Vec::new(),
            witness_container: None,
        });
        let host = agent.state().host.clone();
        agent.emit(EventBody::HostChanged { host });
    }
    let joined = fixture
        .desktop
        .wait_until("both hosts are in a pool", |snapshot| {
            snapshot
                .hosts
                .iter()
                .all(|host| host.info.as_ref().is_some_and(|info| info.pool.is_some()))
        });
    joined.await;
}

async fn listed_names(fixture: &Fixture) -> Vec<String> {
    let directory: UserDirectory = fixture
        .desktop
        .call(Command::UsersList {})
        .await
        .expect("list users");
    directory.users.into_iter().map(|user| user.spec.name).collect()
}

#[tokio::test]
async fn users_are_copied_within_a_pool() {
    let fixture = setup().await;
    let boreas = fixture.add_boreas().await;
    fixture.agent.state().users = Some(user_set("mei"));
    boreas.state().users = Some(user_set("ada"));
    join_pools(&fixture, [(&fixture.agent, 1), (&boreas, 1)]).await;
    assert_eq!(listed_names(&fixture).await, ["ada", "mei"]);
    assert_eq!(stored_names(&fixture.agent), ["mei", "ada"]);
    assert_eq!(stored_names(&boreas), ["mei", "ada"]);
}

#[tokio::test]
async fn users_are_not_copied_between_pools() {
    let fixture = setup().await;
    let boreas = fixture.add_boreas().await;
    fixture.agent.state().users = Some(user_set("mei"));
    boreas.state().users = Some(user_set("ada"));
    join_pools(&fixture, [(&fixture.agent, 1), (&boreas, 2)]).await;
    assert_eq!(listed_names(&fixture).await, ["mei"]);
    assert_eq!(stored_names(&fixture.agent), ["mei"]);
    assert_eq!(stored_names(&boreas), ["ada"]);
}

#[tokio::test]
async fn host_that_cannot_list_its_users_is_skipped() {
    let fixture = setup().await;
    assert_eq!(
        fixture.desktop.call_err(Command::UsersList {}).await,
        ErrorCode::NoSuchEndpoint
    );
    let boreas = fixture.add_boreas().await;
    boreas.state().users = Some(user_set("ada"));
    join_pools(&fixture, [(&fixture.agent, 1), (&boreas, 1)]).await;
    assert_eq!(listed_names(&fixture).await, ["ada"]);
}
