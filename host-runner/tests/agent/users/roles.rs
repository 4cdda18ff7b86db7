//! Every route of the OpenAPI documents against every role.

use api::{
    CloneInstance, CreateToken, ErrorCode, LanNetwork, NetworkSpec, POOL_API_PREFIX, TokenRight, UserRole,
    UserSpec,
};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{add_user, administrator, context, create_own, instance_of, refusal};
use crate::support::{AgentOptions, ApiResponse, TestAgent};

/// A method and a path template.
type Route = (String, String);

fn routes_of(document: &Value) -> Vec<Route> {
    let paths = document["paths"].as_object().unwrap();
    let routes = paths.iter().flat_map(|(path, operations)| {
        let methods = operations.as_object().unwrap().keys();
        methods.map(move |method| (method.to_uppercase(), path.clone()))
    });
    routes.collect()
}

async fn pool_routes(agent: &TestAgent, secret: &str) -> Vec<Route> {
    let route = ("GET".to_owned(), "/v1/openapi.json".to_owned());
    let response = send(agent, secret, &route, Uuid::nil()).await;
    routes_of(&ApiResponse::read(response).await.expect(StatusCode::OK))
}

/// Sends a request to the pool API with `id` for every path parameter. It has a body or an upgrade where the
/// pool API would otherwise refuse it before it looks for the instance.
async fn send(agent: &TestAgent, secret: &str, (method, route): &Route, id: Uuid) -> Response<Incoming> {
    let id = id.to_string();
    let segments = route.split('/').map(|segment| {
        if segment.starts_with('{') {
            id.as_str()
        } else {
            segment
        }
    });
    let path = segments.collect::<Vec<_>>().join("/");
    let mut request = Request::builder()
        .method(method.as_str())
        .uri(format!("{POOL_API_PREFIX}{path}"))
        .header("host", "pool")
        .header("authorization", format!("Bearer {secret}"));
    let body = match route.rsplit('/').next().unwrap() {
        "hardware" => json!({"vcpus": 1, "memory_mib": 256, "networks": []}),
        "clone" => json!({"id": Uuid::now_v7(), "name": "mei-twin"}),
        "reset" => json!({"id": Uuid::now_v7()}),
        session @ ("console" | "screen") => {
            request = request
                .header("connection", "upgrade")
                .header("upgrade", format!("millpond-{session}"));
            json!({})
        }
        _ => json!({}),
    };
    let body = if method == "GET" {
        String::new()
    } else {
        body.to_string()
    };
    agent.send(request.body(Full::new(body.into())).unwrap()).await
}

/// The roles as `docs/users.md` describes them, stated independently of the agent's table.
fn is_allowed(role: UserRole, (method, route): &Route) -> bool {
    let has_any = |words: &[&str]| words.iter().any(|word| route.contains(word));
    let is_reading = method == "GET"
        && !has_any(&[
            "/console",
            "/screen",
            "/guest-session",
            "/container-log",
            "/exports",
            "/app/project",
            "/app/definition",
        ]);
    let is_operating = has_any(&[
        "/start",
        "/stop",
        "/restart",
        "/console",
        "/screen",
        "/guest-session",
        "/container-log",
        "/snapshots/",
    ]) && !has_any(&["/clone"]);
    let is_managing =
        route == "/v1/instances/{id}" || has_any(&["/reset", "hardware", "/clone", "/firewall", "/me/lab"]);
    match role {
        // The lab of another user.
        _ if route.starts_with("/v1/users/{id}/lab") => role == UserRole::Admin,
        UserRole::Viewer => is_reading,
        UserRole::Operator => {
            is_reading || is_operating || has_any(&["/snapshot-schedule", "/app/update", "/app/settings"])
        }
        UserRole::Owner => {
            (is_reading && !has_any(&["/machines", "/services", "/users"])) || is_operating || is_managing
        }
        UserRole::Admin => true,
        UserRole::Unknown => false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_answers_every_role_as_documented() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let host_routes = routes_of(&agent.get("/v1/openapi.json").await);
    for role in [
        UserRole::Viewer,
        UserRole::Operator,
        UserRole::Owner,
        UserRole::Admin,
    ] {
        let account = add_user(&agent, UserSpec::new(format!("{role:?}").to_lowercase(), role)).await;
        let pool_routes = pool_routes(&agent, &account.secret).await;
        assert!(pool_routes.len() > 40, "{pool_routes:?}");
        for route in pool_routes.iter().chain(&host_routes) {
            let response = send(&agent, &account.secret, route, Uuid::now_v7()).await;
            let (status, is_allowed) = (
                response.status(),
                pool_routes.contains(route) && is_allowed(role, route),
            );
            assert_eq!(
                status != StatusCode::FORBIDDEN,
                is_allowed,
                "{role:?} {route:?}: {status}"
            );
            if is_allowed && !status.is_success() {
                let error: api::ApiError = ApiResponse::read(response).await.expect(status);
                let is_served = !matches!(error.code, ErrorCode::NoSuchEndpoint | ErrorCode::NotAllowed);
                assert!(is_served, "{role:?} {route:?}: {error}");
            }
        }
    }
    for route in &host_routes {
        let status = send(&agent, "wrong", route, Uuid::now_v7()).await.status();
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{route:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_do_not_gain_the_routes_of_users() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let request = CreateToken {
        name: "ci".to_owned(),
        rights: vec![TokenRight::Look, TokenRight::Switch, TokenRight::Change],
        groups: Vec::new(),
        ends_at: None,
    };
    let secret = administrator(&agent)
        .create_token(&context(), &request)
        .await
        .unwrap()
        .secret;
    let mut routes = pool_routes(&agent, &secret).await;
    routes.retain(|(_, route)| {
        route.starts_with("/v1/me/")
            || route == "/v1/me"
            || route.starts_with("/v1/users")
            || route.ends_with("/reset")
    });
    assert_eq!(routes.len(), 10);
    for route in &routes {
        let response = ApiResponse::read(send(&agent, &secret, route, Uuid::now_v7()).await).await;
        response.expect_error(StatusCode::NOT_FOUND, ErrorCode::NoSuchEndpoint);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_users_instance_looks_missing_on_every_route() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let mei = add_user(&agent, UserSpec::new("mei", UserRole::Owner)).await;
    let omar = add_user(&agent, UserSpec::new("omar", UserRole::Owner)).await;
    let (own, foreign) = (
        create_own(&agent, &mei, "lab").await,
        create_own(&agent, &omar, "lab").await,
    );
    let before = agent.instance(foreign).await;
    let mut routes = pool_routes(&agent, &mei.secret).await;
    routes.retain(|(_, route)| route.starts_with("/v1/instances/"));
    for route in &routes {
        let answer = async |id: Uuid| {
            let response = ApiResponse::read(send(&agent, &mei.secret, route, id).await).await;
            (
                response.status,
                String::from_utf8_lossy(&response.body).replace(&id.to_string(), "ID"),
            )
        };
        assert_eq!(answer(foreign).await, answer(Uuid::now_v7()).await, "{route:?}");
    }

    // The foreign ID cannot be taken over as that of a new instance.
    let clone = CloneInstance {
        id: foreign,
        name: "mei-twin".to_owned(),
        start: false,
    };
    for result in [
        mei.client
            .create(&context(), foreign, &instance_of(&mei.user, "new"))
            .await,
        mei.client.reinstall(&context(), own, foreign).await,
        mei.client
            .clone_instance(&context(), own, Uuid::now_v7(), &clone)
            .await,
    ] {
        assert_eq!(refusal(result).1.code, ErrorCode::InstanceNotFound);
    }
    assert_eq!(agent.instance(foreign).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_cannot_leave_their_group_or_reach_the_lan() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let mei = add_user(&agent, UserSpec::new("mei", UserRole::Owner)).await;
    let changes: [fn(&mut api::InstanceSpec); 4] = [
        |spec| spec.placement.group = None,
        |spec| spec.placement.group = Some("staff".to_owned()),
        |spec| "omar-lab".clone_into(&mut spec.name),
        |spec| {
            spec.networks.push(NetworkSpec {
                lan: Some(LanNetwork::default()),
                ..NetworkSpec::default()
            });
        },
    ];
    let existing = create_own(&agent, &mei, "lab").await;
    for change in changes {
        for (id, generation) in [(Uuid::now_v7(), 1), (existing, 2)] {
            let mut request = instance_of(&mei.user, "other");
            request.generation = generation;
            change(&mut request.spec);
            assert_eq!(
                refusal(mei.client.create(&context(), id, &request).await).0,
                403,
                "{request:?}"
            );
        }
    }
    assert_eq!(refusal(mei.client.port(80).await.map(drop)).0, 403);
}
