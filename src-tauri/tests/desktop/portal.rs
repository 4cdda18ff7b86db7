//! Tests of signing in with a user's access key: what such a session reaches, and when it ends.

use api::{
    CreateInstance, EventBody, InstanceSpec, Mib, PoolMembership, RunState, SecretDigest, User, UserRecord,
    UserRole, UserSpec,
};
use axum::body::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use millpond_backend::contract::{PortalOverview, SessionGrant, SessionScope};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use uuid::Uuid;

use crate::harness::{TestDesktop, WAIT_TIMEOUT};
use crate::http::{TestServer, start_server};
use crate::mock_agent::{MockAgent, new_instance, now};

type UserEdit = fn(&mut UserRecord);

/// Makes the agent a pool member, in a pool of its own so that the app copies no users to it.
async fn enable_users(desktop: &TestDesktop, agent: &MockAgent) {
    let mut host = agent.state().host.clone();
    host.pool = Some(PoolMembership {
        id: host.id,
        name: "school".to_owned(),
        revision: "0".to_owned(),
        number: 1,
        site: None,
        doors: Vec::new(),
        upkeep: None,
        asleep: Vec::new(),
        witness_container: None,
    });
    agent.state().host = host.clone();
    agent.emit(EventBody::HostChanged { host: host.clone() });
    let wait = desktop.wait_until("the host is a pool member", |pool| {
        pool.hosts.iter().any(|known| known.info.as_ref() == Some(&host))
    });
    wait.await;
}

async fn start_portal() -> TestServer {
    let server = start_server().await;
    enable_users(&server.fixture.desktop, &server.fixture.agent).await;
    server
}

/// Adds a user whose key is their name, and returns the ID of the one instance that they own.
fn add_user(agent: &MockAgent, name: &str, role: UserRole) -> Uuid {
    let user = User {
        id: Uuid::now_v7(),
        spec: UserSpec::new(name, role),
        group: name.to_owned(),
        created_at: now(),
        changed_at: now(),
    };
    let digest = SecretDigest {
        issued_at: now(),
        sha256: api::user_secret::digest(name),
    };
    let mut spec = InstanceSpec::new(name, "tiny-linux", 1, Mib(128));
    spec.placement.group = Some(name.to_owned());
    let create = CreateInstance {
        generation: 1,
        spec,
        start: true,
    };
    let (id, mut state) = (Uuid::now_v7(), agent.state());
    state.users.get_or_insert_default().users.push(UserRecord {
        user,
        digest,
        field_versions: None,
    });
    state.instances.insert(id, new_instance(id, create));
    id
}

fn edit_user(agent: &MockAgent, name: &str, edit: UserEdit) {
    let mut state = agent.state();
    let mut records = state.users.iter_mut().flat_map(|set| &mut set.users);
    edit(
        records
            .find(|record| record.user.spec.name == name)
            .expect("user exists"),
    );
}

fn post(path: &str) -> Builder {
    Request::post(path).header("content-type", "application/json")
}

fn websocket(path: &str) -> Builder {
    Request::get(path)
        .header("connection", "upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "bWlsbHBvbmQgbWlsbHBvbg==")
}

async fn read_json(response: Response<Incoming>) -> (u16, Value) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.expect("read body");
    (
        status,
        serde_json::from_slice(&body.to_bytes()).unwrap_or_default(),
    )
}

/// Returns the status and the reason of a rejection.
fn reason((status, body): &(u16, Value)) -> (u16, &str) {
    (
        *status,
        body["error"]["details"]["why"].as_str().unwrap_or_default(),
    )
}

/// Reads a WebSocket's raw frames until they contain `text`, or until it closes. Returns whether they did.
async fn read_until(socket: &mut (impl AsyncRead + Unpin), text: &str) -> bool {
    let mut bytes = Vec::new();
    while !String::from_utf8_lossy(&bytes).contains(text) {
        let read = tokio::time::timeout(WAIT_TIMEOUT, socket.read_buf(&mut bytes)).await;
        if !matches!(read.expect("the stream sends or closes"), Ok(1..)) {
            return false;
        }
    }
    true
}

impl TestServer {
    async fn send_as(&self, token: &str, request: Builder, body: &Value) -> Response<Incoming> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = request
            .header("host", self.address.to_string())
            .header("authorization", format!("Bearer {token}"))
            .body(Full::<Bytes>::from(body));
        self.send(request.expect("build request")).await
    }

    async fn try_key(&self, key: &str) -> (u16, Value) {
        read_json(self.send_as("", post("/api/login"), &json!({ "key": key })).await).await
    }

    async fn sign_in(&self, key: &str, scope: SessionScope) -> String {
        let grant: SessionGrant = serde_json::from_value(self.try_key(key).await.1).expect("sign in");
        assert_eq!(grant.scope, scope);
        grant.token
    }

    async fn overview(&self, token: &str) -> (u16, Value) {
        read_json(
            self.send_as(token, Request::get("/api/portal/overview"), &Value::Null)
                .await,
        )
        .await
    }

    async fn act(&self, token: &str, instance: Uuid, action: &str) -> u16 {
        let request = post(&format!("/api/portal/instances/{instance}/actions"));
        let response = self.send_as(token, request, &json!({ "kind": action })).await;
        response.status().as_u16()
    }

    async fn open(&self, token: &str, path: &str) -> TokioIo<hyper::upgrade::Upgraded> {
        let response = self.send_as(token, websocket(path), &Value::Null).await;
        TokioIo::new(hyper::upgrade::on(response).await.expect("upgrade"))
    }
}

#[tokio::test]
async fn rollback_is_refused_on_a_host_that_would_not_keep_the_present_state() {
    let server = start_portal().await;
    let agent = &server.fixture.agent;
    let id = add_user(agent, "mei", UserRole::Owner);
    agent.update_instance(id, |_| {});
    let token = server.sign_in("mei", SessionScope::Portal).await;

    let action = json!({"kind": "roll_back", "snapshot": Uuid::nil()});
    for (revision, expected) in [
        (api::ApiRevision::V0_4, "rollback"),
        (api::ApiRevision::CURRENT, ""),
    ] {
        agent.state().host.api_revision = Some(revision);
        enable_users(&server.fixture.desktop, agent).await;

        let request = post(&format!("/api/portal/instances/{id}/actions"));
        let response = read_json(server.send_as(&token, request, &action).await).await;

        let (status, why) = reason(&response);
        assert_eq!(
            (status == 200, why),
            (expected.is_empty(), expected),
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn each_kind_of_session_reaches_only_its_own_routes() {
    let server = start_portal().await;
    let id = add_user(&server.fixture.agent, "mei", UserRole::Owner);
    let host = server.fixture.desktop.local_host().await.id;
    let console_routes = || {
        vec![
            post("/api/call"),
            Request::get("/api/events"),
            websocket(&format!("/api/console/{host}/{id}")),
            websocket(&format!("/api/screen/{host}/{id}")),
            websocket(&format!("/api/container/{host}/{id}/web/shell")),
            websocket(&format!("/api/shell/{host}")),
            Request::get("/api/nothing"),
            post("/api/logout"),
        ]
    };
    let portal_routes = || {
        vec![
            Request::get("/api/portal/overview"),
            post(&format!("/api/portal/instances/{id}/actions")),
            Request::get(format!("/api/portal/instances/{id}/console-login")),
            websocket(&format!("/api/portal/instances/{id}/console")),
            websocket(&format!("/api/portal/instances/{id}/screen")),
            post("/api/portal/../call"),
            post("/api/portal/logout"),
        ]
    };
    let statuses = async |token: &str, requests: Vec<Builder>| {
        let mut statuses = Vec::new();
        for request in requests {
            let response = server.send_as(token, request, &Value::Null).await;
            assert_eq!(response.headers()["cache-control"], "no-store");
            statuses.push(response.status().as_u16());
        }
        statuses
    };
    for role in [
        UserRole::Viewer,
        UserRole::Operator,
        UserRole::Owner,
        UserRole::Unknown,
    ] {
        let name = format!("{role:?}").to_lowercase();
        add_user(&server.fixture.agent, &name, role);
        let token = server.sign_in(&name, SessionScope::Portal).await;
        assert_eq!(statuses(&token, console_routes()).await, [401; 8], "{name}");
    }
    for token in [server.token.as_str(), "mei", ""] {
        assert_eq!(statuses(token, portal_routes()).await, [401; 7], "{token}");
    }
    let reached = statuses(&server.token, console_routes()).await;
    assert_eq!(reached, [400, 200, 101, 101, 101, 101, 404, 204]);

    let token = server.sign_in("mei", SessionScope::Portal).await;
    let reached = statuses(&token, portal_routes()).await;
    assert!(!reached.contains(&401), "{reached:?}");
    assert_eq!(reached[5..], [404, 204]);
    assert_eq!(
        statuses(&token, portal_routes()).await,
        [401; 7],
        "after signing out"
    );
}

#[tokio::test]
async fn owner_reaches_own_instances_on_every_host_and_no_others() {
    let server = start_portal().await;
    let (atlas, boreas) = (&server.fixture.agent, &server.fixture.add_boreas().await);
    enable_users(&server.fixture.desktop, boreas).await;
    let own = [atlas, boreas].map(|agent| add_user(agent, "mei", UserRole::Owner));
    let others = add_user(atlas, "omar", UserRole::Owner);
    let token = server.sign_in(" mei\n", SessionScope::Portal).await;

    let overview: PortalOverview = serde_json::from_value(server.overview(&token).await.1).expect("overview");
    let listed: Vec<_> = overview
        .instances
        .iter()
        .map(|placed| placed.instance.id)
        .collect();
    assert_eq!(
        (listed, overview.usage.instances, overview.is_partial),
        (own.to_vec(), 2, false)
    );

    assert_eq!(server.act(&token, own[1], "stop").await, 200);
    assert_eq!(boreas.state().instances[&own[1]].state, RunState::Stopped);
    assert_eq!(server.act(&token, others, "stop").await, 404);
    assert_ne!(atlas.state().instances[&others].state, RunState::Stopped);
    assert_eq!(server.act(&token, own[0], "delete").await, 400);

    let console = |id: Uuid| format!("/api/portal/instances/{id}/console");
    assert!(
        read_until(
            &mut server.open(&token, &console(others)).await,
            "instance_not_found"
        )
        .await
    );
    let mut socket = server.open(&token, &console(own[0])).await;
    assert!(read_until(&mut socket, "login: ").await);
    let logout = server
        .send_as(&token, post("/api/portal/logout"), &Value::Null)
        .await;
    assert_eq!(logout.status(), StatusCode::NO_CONTENT);
    assert!(
        !read_until(&mut socket, "more output").await,
        "the console closes"
    );
}

#[tokio::test]
async fn consoles_are_limited_across_a_users_sessions() {
    let server = start_portal().await;
    let id = add_user(&server.fixture.agent, "mei", UserRole::Owner);
    let mut sockets = Vec::new();
    for expected in [["login: "; 8].as_slice(), &["too_many_consoles"]].concat() {
        let token = server.sign_in("mei", SessionScope::Portal).await;
        let mut socket = server
            .open(&token, &format!("/api/portal/instances/{id}/console"))
            .await;
        assert!(read_until(&mut socket, expected).await, "{expected}");
        sockets.push(socket);
    }
}

#[tokio::test]
async fn replaced_or_expired_key_ends_the_session_with_its_reason() {
    let server = start_portal().await;
    let edits: [(&str, UserEdit); 2] = [
        ("unknown_key", |record| {
            record.digest.sha256 = api::user_secret::digest("new");
        }),
        ("expired", |record| record.user.spec.ends_at = Some(now())),
    ];
    for (name, (why, edit)) in ["mei", "omar"].into_iter().zip(edits) {
        add_user(&server.fixture.agent, name, UserRole::Owner);
        let token = server.sign_in(name, SessionScope::Portal).await;
        edit_user(&server.fixture.agent, name, edit);
        assert_eq!(reason(&server.overview(&token).await), (401, why));
        assert_eq!(reason(&server.overview(&token).await), (401, "no_session"));
        assert_eq!(reason(&server.try_key(name).await), (401, why));
    }
}

#[tokio::test]
async fn administrator_loses_the_console_and_its_streams_with_their_role() {
    let server = start_portal().await;
    let host = server.fixture.desktop.local_host().await.id;
    let edits: [(&str, UserEdit); 3] = [
        ("replaced", |record| {
            record.digest.sha256 = api::user_secret::digest("new");
        }),
        ("expired", |record| record.user.spec.ends_at = Some(now())),
        ("demoted", |record| record.user.spec.role = UserRole::Operator),
    ];
    let mut sessions = Vec::new();
    for (name, edit) in edits {
        let id = add_user(&server.fixture.agent, name, UserRole::Admin);
        let token = server.sign_in(name, SessionScope::Console).await;
        let events = server
            .send_as(&token, Request::get("/api/events"), &Value::Null)
            .await;
        assert_eq!(events.status(), StatusCode::OK);
        let mut socket = server.open(&token, &format!("/api/console/{host}/{id}")).await;
        assert!(read_until(&mut socket, "login: ").await);
        edit_user(&server.fixture.agent, name, edit);
        sessions.push((token, events, socket));
    }
    for (token, events, mut socket) in sessions {
        assert!(
            !read_until(&mut socket, "more output").await,
            "the console closes"
        );
        let closed = tokio::time::timeout(WAIT_TIMEOUT, events.into_body().collect()).await;
        closed.expect("the event stream closes").expect("read body");
        let call = server.send_as(&token, post("/api/call"), &Value::Null).await;
        assert_eq!(call.status(), StatusCode::UNAUTHORIZED);
    }
}

#[tokio::test]
async fn only_a_login_link_reaches_other_pools() {
    let server = start_portal().await;
    let lab = crate::pools::create_pool(&server.fixture.desktop, "Lab").await;
    add_user(&server.fixture.agent, "omar", UserRole::Admin);
    let admin = server.sign_in("omar", SessionScope::Console).await;
    let call = async |token: &str, query: &str, name: &str| {
        let body = json!({ "request_id": "1", "command": { "name": name, "args": {} } });
        read_json(
            server
                .send_as(token, post(&format!("/api/call{query}")), &body)
                .await,
        )
        .await
    };
    let in_lab = format!("?pool={lab}");
    assert_eq!(
        call(&server.token, &in_lab, "pool_get").await.1["machines"],
        json!([])
    );
    assert_eq!(call(&server.token, "", "pools_list").await.1[1]["name"], "Lab");

    assert_eq!(call(&admin, "", "pool_get").await.0, 200);
    assert_eq!(call(&admin, "", "pools_list").await.0, 403);
    let unknown = call(&admin, &format!("?pool={}", Uuid::now_v7()), "pool_get").await;
    assert_eq!(
        call(&admin, &in_lab, "pool_get").await.1["error"],
        unknown.1["error"]
    );
    let events = Request::get(format!("/api/events{in_lab}"));
    assert_eq!(
        server.send_as(&admin, events, &Value::Null).await.status(),
        StatusCode::CONFLICT
    );
}

#[tokio::test]
async fn administrator_of_only_one_host_does_not_get_the_console() {
    let server = start_portal().await;
    let boreas = server.fixture.add_boreas().await;
    enable_users(&server.fixture.desktop, &boreas).await;
    add_user(&boreas, "omar", UserRole::Admin);
    server.sign_in("omar", SessionScope::Portal).await;
}

#[tokio::test]
async fn wrong_keys_are_throttled_without_locking_out_a_classmate() {
    let server = start_portal().await;
    add_user(&server.fixture.agent, "mei", UserRole::Owner);
    let typos = ["", "李娜", "two\nlines", &"x".repeat(100_000)].map(str::to_owned);
    for key in typos.iter().cycle().take(20) {
        assert_eq!(reason(&server.try_key(key).await), (401, "unknown_key"));
    }
    assert_eq!(reason(&server.try_key("mie").await), (429, "throttled"));
    server.sign_in("M-E-1", SessionScope::Portal).await;
}

#[tokio::test]
async fn unreachable_pool_is_reported_and_ends_no_session() {
    let mut server = start_portal().await;
    add_user(&server.fixture.agent, "mei", UserRole::Owner);
    let token = server.sign_in("mei", SessionScope::Portal).await;
    server.fixture.agent.stop().await;
    assert_eq!(reason(&server.try_key("mei").await), (503, "pool_unreachable"));
    for _ in 0..2 {
        let (_, body) = server.overview(&token).await;
        assert_eq!(body["error"]["code"], "unreachable");
        assert!(!body.to_string().contains("atlas"), "{body}");
    }
}
