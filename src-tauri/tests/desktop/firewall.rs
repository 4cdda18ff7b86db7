//! Tests of copying the groups' firewall rules between hosts that have no cluster network.

use std::sync::{Arc, Mutex};

use api::client::{Client, LocalConnector, RequestContext};
use api::{Firewall, FirewallAction, GroupFirewall, SavedGroupFirewall, SetFirewall};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use axum::{Json, Router};
use millpond_backend::commands::Command;

use crate::harness::setup;
use crate::mock_agent::{Edit, now};
use crate::users::join_pools;

type Groups = Arc<Mutex<Vec<GroupFirewall>>>;

/// The mock agent's routes for the groups' rules.
pub fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/v1/firewall-groups", get(list).patch(merge))
        .route("/v1/firewall-groups/{group}", put(set))
        .with_state(Groups::default())
}

async fn list(State(groups): State<Groups>) -> Json<Vec<GroupFirewall>> {
    Json(groups.lock().expect("lock groups").clone())
}

async fn merge(State(groups): State<Groups>, Json(group): Json<GroupFirewall>) -> StatusCode {
    *groups.lock().expect("lock groups") = vec![group];
    StatusCode::NO_CONTENT
}

async fn set(
    groups: State<Groups>,
    Path(group): Path<String>,
    Edit(request): Edit<SetFirewall>,
) -> Json<SavedGroupFirewall> {
    let saved = GroupFirewall {
        group,
        firewall: request.firewall,
        changed_at: now(),
        field_versions: None,
    };
    merge(groups, Json(saved.clone())).await;
    Json(SavedGroupFirewall {
        saved,
        unconfirmed_hosts: Vec::new(),
    })
}

#[tokio::test]
async fn group_rules_reach_the_hosts_of_the_pool() {
    for (pool, is_copied) in [(1, true), (2, false)] {
        let fixture = setup().await;
        let boreas = fixture.add_boreas().await;
        join_pools(&fixture, [(&fixture.agent, 1), (&boreas, pool)]).await;
        let firewall = Firewall {
            inbound_policy: FirewallAction::Drop,
            ..Firewall::default()
        };
        let command = Command::GroupFirewallSet {
            group: "db".to_owned(),
            request: SetFirewall {
                firewall,
                replaces: None,
            },
        };
        let response: SavedGroupFirewall = fixture.desktop.call(command).await.expect("set rules");
        let socket = boreas.socket.clone();
        let client = Client::new(Arc::new(LocalConnector { socket }));
        let copy = client.group_firewalls(&RequestContext::generate()).await;
        assert_eq!(copy.expect("list rules").contains(&response.saved), is_copied);
        let unconfirmed = if is_copied { vec![] } else { vec!["boreas"] };
        assert_eq!(response.unconfirmed_hosts, unconfirmed);
        let listed = fixture.desktop.call(Command::GroupFirewallsList {}).await;
        let listed: Vec<GroupFirewall> = listed.expect("list rules");
        assert_eq!(listed, [response.saved]);
    }
}
