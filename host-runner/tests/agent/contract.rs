//! The API has one contract: responses are those that `openapi.json` describes, whatever the headers, and the requests
//! in the manual of release 0.4.0 are accepted.

use api::{ApiError, CONTRACT, CONTRACT_HEADER, ErrorCode, HostInfo, Instance, RunState, strict};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::support::{AgentOptions, ApiResponse, DEFAULT_TIMEOUT, TestAgent, tiny_request};

type Headers = &'static [(&'static str, &'static str)];

/// The headers that the manual of 0.4.0 shows, in each combination.
const HEADER_SETS: [Headers; 4] = [
    &[],
    &[("Millpond-Api", "2")],
    &[("Millpond-Revision", "5")],
    &[("Millpond-Api", "2"), ("Millpond-Revision", "5")],
];

/// Strict validator for an OpenAPI document: a field that the schema does not list is a violation.
struct Document(Value);

impl Document {
    fn assert_valid(&self, schema: &str, value: &Value) {
        let reference = json!({ "$ref": format!("#/components/schemas/{schema}") });
        let violations = self.validate(&reference, value, schema);
        assert!(violations.is_empty(), "{violations:#?}\n{value:#}");
    }

    fn validate(&self, schema: &Value, value: &Value, path: &str) -> Vec<String> {
        if let Some(reference) = schema["$ref"].as_str() {
            let schema = self
                .0
                .pointer(reference.trim_start_matches('#'))
                .expect("unresolved schema reference");
            return self.validate(schema, value, path);
        }
        if let Some(choices) = schema["oneOf"].as_array() {
            let mut results = choices.iter().map(|choice| self.validate(choice, value, path));
            let any_matches = results.any(|violations| violations.is_empty());
            return if any_matches {
                Vec::new()
            } else {
                vec![format!("{path}: matches no oneOf alternative")]
            };
        }
        let mut violations = Vec::new();
        if !is_of_type(&schema["type"], value) {
            violations.push(format!("{path}: {value} is not of type {}", schema["type"]));
        }
        if schema["enum"]
            .as_array()
            .is_some_and(|allowed| !allowed.contains(value))
        {
            violations.push(format!("{path}: {value} is not one of {}", schema["enum"]));
        }
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            let schema = schema["prefixItems"].get(index).unwrap_or(&schema["items"]);
            violations.extend(self.validate(schema, item, &format!("{path}[{index}]")));
        }
        let Some(object) = value.as_object() else {
            return violations;
        };
        for required in schema["required"].as_array().into_iter().flatten() {
            if !object.contains_key(required.as_str().unwrap_or_default()) {
                violations.push(format!("{path}: missing field {required}"));
            }
        }
        for (name, member) in object {
            let path = format!("{path}.{name}");
            match schema["properties"]
                .get(name)
                .or_else(|| schema.get("additionalProperties"))
            {
                Some(schema) if schema.is_object() => violations.extend(self.validate(schema, member, &path)),
                _ => violations.push(format!("{path}: the document lacks this field")),
            }
        }
        violations
    }
}

fn is_of_type(types: &Value, value: &Value) -> bool {
    let matches_type = |name: &Value| match name.as_str() {
        Some("string") => value.is_string(),
        Some("integer") => value.is_u64() || value.is_i64(),
        Some("number") => value.is_number(),
        Some("boolean") => value.is_boolean(),
        Some("array") => value.is_array(),
        Some("object") => value.is_object(),
        Some("null") => value.is_null(),
        _ => false,
    };
    match types {
        Value::Null => true,
        Value::Array(types) => types.iter().any(matches_type),
        single => matches_type(single),
    }
}

/// Sends requests as `curl` does, with nothing but the given headers.
struct Curl<'a> {
    agent: &'a TestAgent,
    headers: Headers,
}

impl Curl<'_> {
    async fn send(&self, method: &str, path: &str, body: &str) -> ApiResponse {
        let mut request = hyper::Request::builder().method(method).uri(path);
        for (name, value) in [("host", "host")].iter().chain(self.headers) {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(body.to_owned())));

        let response = self.agent.send(request.expect("invalid request")).await;
        assert_eq!(response.headers()[CONTRACT_HEADER], CONTRACT.to_string());
        ApiResponse::read(response).await
    }

    async fn succeed(&self, method: &str, path: &str, body: &str) -> Value {
        let response = self.send(method, path, body).await;
        assert!(
            response.status.is_success(),
            "{method} {path} with {:?}: {response:?}",
            self.headers
        );
        serde_json::from_slice(&response.body).unwrap_or_default()
    }
}

#[tokio::test]
async fn responses_are_those_of_the_document_whatever_the_headers() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let document = Document(agent.get("/v1/openapi.json").await);
    let before: Value = agent.get("/v1/snapshot").await;

    let spec = json!({
        "name": "db", "image": "tiny-linux", "note": "Ann's", "tags": ["prod"],
        "disks": [{"size_mib": 16}, {"size_mib": 8}],
    });
    let request = json!({"spec": spec, "start": false}).to_string();
    let path = format!("/v1/instances/{}", Uuid::now_v7());
    let response = agent.call(Method::PUT, &path, request).await;
    let created: Value = response.expect(StatusCode::CREATED);
    assert_eq!(created["spec"]["disks"], spec["disks"]);

    let unsupported: Headers = &[("Millpond-Api", "1")];
    for headers in HEADER_SETS.into_iter().chain([unsupported]) {
        let curl = Curl {
            agent: &agent,
            headers,
        };
        for (route, schema) in [
            ("/v1/host", "HostFacts"),
            ("/v1/usage", "HostUsage"),
            ("/v1/snapshot", "Snapshot"),
            ("/v1/images/tiny-linux", "Image"),
            (path.as_str(), "Instance"),
        ] {
            document.assert_valid(schema, &curl.succeed("GET", route, "").await);
        }
        assert_eq!(curl.succeed("GET", &path, "").await["spec"], created["spec"]);

        let absent = curl
            .send("GET", &format!("/v1/instances/{}", Uuid::now_v7()), "")
            .await;
        document.assert_valid("ApiError", &absent.expect(StatusCode::NOT_FOUND));
    }

    let cursor = before["cursor"].as_str().expect("the snapshot has no cursor");
    let event = first_instance_event(&agent, cursor).await;
    document.assert_valid("EventBody", &event);
    assert_eq!(event["instance"]["spec"], created["spec"]);
}

/// Returns the first event about an instance after the given cursor.
async fn first_instance_event(agent: &TestAgent, after: &str) -> Value {
    let request = hyper::Request::get(format!("/v1/events?after={after}"))
        .header("host", "agent")
        .body(Full::default())
        .expect("invalid request");
    let mut body = agent.send(request).await.into_body();
    let mut text = String::new();
    loop {
        let frame = tokio::time::timeout(DEFAULT_TIMEOUT, body.frame())
            .await
            .expect("timed out waiting for an event");
        let data = frame
            .expect("the event stream closed")
            .expect("cannot read the event stream")
            .into_data()
            .expect("expected a data frame");
        text.push_str(std::str::from_utf8(&data).expect("the event is not UTF-8"));

        let mut lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let line = lines.find(|line| line.contains("instance_changed"));
        if let Some(data) = line.and_then(|line| line.strip_prefix("data: ")) {
            return serde_json::from_str(data).expect("the event is not JSON");
        }
    }
}

#[tokio::test]
async fn disk_mib_is_short_for_the_first_disk() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let mut request = serde_json::to_value(tiny_request("tiny-1")).expect("cannot serialize the request");
    request["start"] = false.into();
    let spec = request["spec"].as_object_mut().expect("the request has no spec");
    spec.remove("disks");
    spec.insert("disk_mib".into(), 8.into());
    let path = format!("/v1/instances/{}", Uuid::now_v7());
    let created: Value = agent
        .call(Method::PUT, &path, request.to_string())
        .await
        .expect(StatusCode::CREATED);
    assert_eq!(created["spec"]["disks"], json!([{ "size_mib": 8 }]));
    assert_eq!(created["spec"].get("disk_mib"), None);

    request["spec"]["disks"] = json!([]);
    let error = agent
        .call(Method::PUT, &path, request.to_string())
        .await
        .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    assert!(error.message.contains("`disks`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_in_the_manual_of_0_4_are_accepted_whatever_the_headers() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let host: HostInfo = agent.get("/v1/host").await;

    for (number, headers) in HEADER_SETS.into_iter().enumerate() {
        let curl = Curl {
            agent: &agent,
            headers,
        };
        let through_host = format!("/hosts/{}/v1/instances", host.id);
        for path in [
            "/v1/instances",
            "/v1/instances?state=running&group=web",
            &through_host,
        ] {
            curl.succeed("GET", path, "").await;
        }

        let chunk = format!("/v1/downloads/shop-{number}/file?at=0&total=1024");
        curl.succeed("POST", &chunk, "first chunk").await;

        let minimal = json!({"spec": {"name": format!("minimal-{number}"), "image": "tiny-linux"}});
        let id = Uuid::now_v7();
        curl.succeed("PUT", &format!("/v1/instances/{id}"), &minimal.to_string())
            .await;
        agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
        agent.wait_until_deleted(id).await;

        let instance = create_and_update(&curl, &format!("web-{number}")).await;
        send_requests_about_disks(&curl, &instance).await;
    }
}

/// Returns the path of the instance.
async fn create_and_update(curl: &Curl<'_>, name: &str) -> String {
    let id = Uuid::now_v7();
    let path = format!("/v1/instances/{id}");
    let spec = json!({
        "name": name, "image": "tiny-linux", "vcpus": "1", "memory_mib": 128, "ports": [{"guest": 80}], "note": null,
        "disk_mib": 16, "disk_limit": {"mib_per_second": 20}, "network_limit": {},
    });
    let mut request = json!({"spec": spec, "start": "false"});
    let created = curl.succeed("PUT", &path, &request.to_string()).await;
    curl.agent.wait_for_state(id, RunState::Stopped).await;

    request["generation"] = json!(2);
    request["spec"]["disk_mib"] = json!(24);
    let grown = curl.succeed("PUT", &path, &request.to_string()).await;
    assert_eq!(
        grown["spec"]["disks"],
        json!([{"size_mib": 24, "limit": {"mib_per_second": 20}}])
    );

    let mut spec = created["spec"].clone();
    spec["disks"] = json!([{"size_mib": 32}]);
    let request = json!({"generation": 3, "spec": spec});
    assert_eq!(
        curl.succeed("PUT", &path, &request.to_string()).await["spec"],
        spec
    );

    let hardware = r#"{"vcpus": 1, "memory_mib": 192, "networks": [{}], "hardware": {}}"#;
    let changed = curl.succeed("PUT", &format!("{path}/hardware"), hardware).await;
    assert_eq!(changed["spec"]["memory_mib"], 192);
    path
}

async fn send_requests_about_disks(curl: &Curl<'_>, instance: &str) {
    let schedule =
        r#"{"schedule": {"start": "02:00", "time_zone": "Europe/Berlin", "every_hours": 24}, "keep": 7}"#;
    curl.succeed("PUT", &format!("{instance}/snapshot-schedule"), schedule)
        .await;

    let snapshot = format!("{instance}/snapshots/{}", Uuid::now_v7());
    curl.succeed("PUT", &snapshot, r#"{"name": "before the upgrade"}"#)
        .await;

    // These name what does not exist, so that they have no effect. Only a request that is understood gets that far.
    let absent = format!("/v1/instances/{}", Uuid::now_v7());
    let snapshot = format!("{absent}/snapshots/{}", Uuid::now_v7());
    let clone = json!({"id": Uuid::now_v7(), "name": "web-copy", "start": true}).to_string();
    for (method, path, body) in [
        ("POST", format!("{snapshot}/revert"), ""),
        ("POST", format!("{snapshot}/clone"), clone.as_str()),
        ("DELETE", snapshot, ""),
        (
            "POST",
            format!("{absent}/disk-move"),
            r#"{"disk": 0, "storage": "nas"}"#,
        ),
    ] {
        let error: ApiError = curl.send(method, &path, body).await.expect(StatusCode::NOT_FOUND);
        assert_ne!(error.code, ErrorCode::NoSuchEndpoint, "{method} {path}");
    }

    // The destination is looked up before the instance.
    let destination = json!({"machine": Uuid::now_v7()}).to_string();
    let response = curl.send("PUT", &format!("{absent}/move"), &destination).await;
    response.expect_error(StatusCode::CONFLICT, ErrorCode::CopyFailed);
}

/// Sending these would reboot the computer that runs the test, change its network, or reach another server.
#[test]
fn bodies_in_the_manual_of_0_4_that_act_on_the_host_are_understood() {
    strict::from_slice::<api::SetHostPower>(br#"{"action": "restart"}"#).unwrap();
    strict::from_slice::<api::JoinClusterNetwork>(b"{}").unwrap();
    strict::from_slice::<api::AddStorage>(br#"{"path": "/mnt/nas"}"#).unwrap();
    strict::from_slice::<api::MountShare>(
        br#"{"protocol": "nfs", "server": "nas.lan", "share": "/srv/vms"}"#,
    )
    .unwrap();
    strict::from_slice::<api::AttachCeph>(
        br#"{"pool": "vms", "monitors": ["ceph.lan"], "user": "millpond", "key": "AQ=="}"#,
    )
    .unwrap();
}
