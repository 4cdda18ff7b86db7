//! An edit changes only what it names, through the CLI and through the API.

use std::sync::Arc;

use api::client::{Client, LocalConnector, RequestContext};
use api::{CreateInstance, CreatedToken, ErrorCode, Instance, InstanceSpec, Mib, POOL_API_PREFIX};
use http_body_util::Full;
use hyper::{Method, Request, StatusCode};
use serde_json::{Value, json};

use crate::cli_verbs::{USAGE, agent_with_instance, fail, succeed};
use crate::support::{AgentOptions, ApiResponse, TestAgent};

/// Settings of one kind, and where the API returns them.
struct Stored<'a> {
    agent: &'a TestAgent,
    path: &'a str,
    pointer: &'a str,
}

impl Stored<'_> {
    async fn read(&self) -> Value {
        let document: Value = self.agent.get(self.path).await;
        let settings = document.pointer(self.pointer);
        settings.unwrap_or_else(|| panic!("{document}")).clone()
    }

    /// Asserts that `edit` gives `member` this value, and leaves everything else as it is. `null` stands for no value.
    async fn assert_changes(&self, edit: impl Future<Output = ()>, what: &str, member: &str, value: Value) {
        let mut before = self.read().await;
        edit.await;
        let mut after = self.read().await;

        assert_ne!(take(&mut before, member), value, "{what} has nothing to change");
        assert_eq!(take(&mut after, member), value, "{what}");
        assert_eq!(after, before, "{what}");
    }

    async fn assert_command(&self, line: &str, member: &str, value: Value) {
        let edit = async { drop(succeed(self.agent, line).await) };
        Box::pin(self.assert_changes(edit, line, member, value)).await;
    }

    async fn assert_request(&self, request: &str, body: Value, member: &str, value: Value) {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let edit = async {
            let method = Method::from_bytes(method.as_bytes()).expect("a method");
            let response = self.agent.call(method, path, body.to_string()).await;
            assert!(response.status.is_success(), "{request}: {response:?}");
        };
        Box::pin(self.assert_changes(edit, request, member, value)).await;
    }
}

fn take(settings: &mut Value, member: &str) -> Value {
    let (parent, name) = member.rsplit_once('/').expect("a JSON pointer");
    let members = settings.pointer_mut(parent).and_then(Value::as_object_mut);
    members
        .and_then(|members| members.remove(name))
        .unwrap_or_default()
}

fn stored<'a>(agent: &'a TestAgent, path: &'a str, pointer: &'a str) -> Stored<'a> {
    Stored { agent, path, pointer }
}

const SCHEDULE: &str = "--at 04:30 --time-zone Asia/Tokyo --days mon,fri --every-hours 12";

#[tokio::test(flavor = "multi_thread")]
async fn backup_job_keeps_what_an_edit_omits() {
    let agent = agent_with_instance().await;
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().display();
    fail(&agent, "backup job set nightly --at 03:00", USAGE, "add --to").await;

    let settings = format!(
        "--to {root}/target --key-file {root}/key --instance web --group shop --daily 30 --weekly 26"
    );
    succeed(&agent, &format!("backup job set nightly {settings} {SCHEDULE}")).await;
    let job = stored(&agent, "/v1/backup-jobs", "/jobs/0/spec");
    for (options, member, value) in [
        ("--at 3:00", "/schedule/start", json!("03:00")),
        ("--monthly 24", "/retention/monthly", json!(24)),
        ("--days all", "/schedule/days", json!([])),
        ("--group none", "/selection/groups", json!([])),
    ] {
        job.assert_command(&format!("backup job set nightly {options}"), member, value)
            .await;
    }
    fail(
        &agent,
        "backup job set nightly --instance none",
        USAGE,
        "nothing would be backed up",
    )
    .await;

    let id = stored(&agent, "/v1/backup-jobs", "/jobs/0/id").read().await;
    let put = format!("PUT /v1/backup-jobs/{}", id.as_str().unwrap());
    let body = json!({"spec": {"retention": {"daily": 31}}});
    job.assert_request(&put, body, "/retention/daily", json!(31))
        .await;
    job.assert_command(
        "backup job set nightly --all-instances",
        "/selection",
        Value::Null,
    )
    .await;

    succeed(&agent, &format!("backup test schedule nightly {SCHEDULE}")).await;
    let tests = stored(&agent, "/v1/restore-test-schedules", "/schedules/0/schedule");
    tests
        .assert_command(
            "backup test schedule nightly --at 05:00",
            "/start",
            json!("05:00"),
        )
        .await;
    let body = json!({"start": "06:00"});
    tests
        .assert_request(&format!("{put}/restore-test"), body, "/start", json!("06:00"))
        .await;

    succeed(
        &agent,
        &format!("backup offsite set nightly --to {root}/offsite --monthly 36 --upload-limit 5"),
    )
    .await;
    let copy = stored(&agent, "/v1/backups", "/jobs/0/offsite/copy");
    copy.assert_command(
        "backup offsite set nightly --daily 2",
        "/retention/daily",
        json!(2),
    )
    .await;
    let body = json!({"retention": {"daily": 3}});
    copy.assert_request(&format!("{put}/offsite-copy"), body, "/retention/daily", json!(3))
        .await;
    copy.assert_command(
        "backup offsite set nightly --upload-limit none",
        "/upload_mbit_per_s",
        Value::Null,
    )
    .await;

    succeed(&agent, &format!("backup enable {settings} --every-hours 6")).await;
    let own = stored(&agent, "/v1/backups", "/keep");
    own.assert_command("backup enable --monthly 12", "/monthly", json!(12))
        .await;
    own.assert_request(
        "PUT /v1/backups",
        json!({"every_hours": 8}),
        "/every_hours",
        json!(8),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn host_settings_keep_what_an_edit_omits() {
    let agent = agent_with_instance().await;

    succeed(&agent, &format!("snapshot-schedule set web {SCHEDULE} --keep 9")).await;
    let web: Value = crate::cli_verbs::json(&agent, "instance show web").await;
    let path = format!("/v1/instances/{}", web["id"].as_str().unwrap());
    let policy = stored(&agent, &path, "/snapshot_schedule/policy");
    policy
        .assert_command(
            "snapshot-schedule set web --at 01:00",
            "/schedule/start",
            json!("01:00"),
        )
        .await;
    policy
        .assert_request(
            &format!("PUT {path}/snapshot-schedule"),
            json!({"keep": 8}),
            "/keep",
            json!(8),
        )
        .await;

    succeed(&agent, "instance port add web 18080:80 --open").await;
    let forward = stored(&agent, &path, "/spec/ports/0");
    forward
        .assert_command("instance port add web 18081:80", "/host", json!(18081))
        .await;
    forward
        .assert_command("instance port add web 80 --no-open", "/open", Value::Null)
        .await;

    succeed(&agent, "capacity thin --ratio 300 --reserve 20GiB").await;
    let host = stored(&agent, "/v1/host", "/overcommit");
    host.assert_command(
        "capacity thin --ratio 400",
        "/thin/default/ratio_percent",
        json!(400),
    )
    .await;
    let body = json!({"thin": {"default": {"ratio_percent": 400, "reserve_mib": 5}}});
    host.assert_request("PUT /v1/overcommit", body, "/thin/default/reserve_mib", json!(5))
        .await;

    succeed(&agent, "prometheus enable --address 127.0.0.1 --port 0").await;
    let listener = stored(&agent, "/v1/metrics-listener", "/address");
    let address = listener.read().await;
    succeed(&agent, "prometheus enable").await;
    assert_eq!(listener.read().await, address);
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_settings_keep_what_an_edit_omits() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "secret").unwrap();
    let secret = secret.path().display();
    let login = format!("--user ada --password-file {secret}");

    succeed(
        &agent,
        &format!("proxy set http://127.0.0.1:1 {login} --except a.example"),
    )
    .await;
    let proxy = stored(&agent, "/v1/proxy", "");
    proxy
        .assert_command(
            "proxy set --except b.example",
            "/exceptions",
            json!(["b.example"]),
        )
        .await;
    fail(&agent, "proxy set http://127.0.0.1:2", USAGE, "--password-file").await;
    proxy
        .assert_request("PUT /v1/proxy", json!({"user": null}), "/user", Value::Null)
        .await;
    proxy
        .assert_command("proxy set --except none", "/exceptions", json!([]))
        .await;

    succeed(&agent, &format!("registry set nas.example {login} --plain-http")).await;
    let registry = stored(&agent, "/v1/registries", "/0");
    registry
        .assert_command(
            "registry set nas.example --mirror b.example",
            "/mirrors",
            json!(["b.example"]),
        )
        .await;
    registry
        .assert_command(
            "registry set nas.example --no-plain-http",
            "/plain_http",
            json!(false),
        )
        .await;
    registry
        .assert_request(
            "PUT /v1/registries/nas.example",
            json!({"mirrors": []}),
            "/mirrors",
            json!([]),
        )
        .await;
    registry
        .assert_command("registry set nas.example --user none", "/user", Value::Null)
        .await;

    let mail = "pool notifications mail-server";
    succeed(
        &agent,
        &format!("{mail} 127.0.0.1 --sender a@example.org --encryption tls --port 1 {login}"),
    )
    .await;
    let server = stored(&agent, "/v1/notifications/settings", "/mail_server");
    server
        .assert_command(
            &format!("{mail} --sender b@example.org"),
            "/sender",
            json!("b@example.org"),
        )
        .await;
    server
        .assert_request(
            "PUT /v1/notifications/mail-server",
            json!({"port": 2}),
            "/port",
            json!(2),
        )
        .await;
    server
        .assert_command(&format!("{mail} 127.0.0.1"), "/port", json!(465))
        .await;

    let bucket = "--endpoint http://127.0.0.1:1 --bucket vault --prefix pool --region eu --access-key-id KEY";
    succeed(
        &agent,
        &format!("backup target set-s3 vault {bucket} --secret-file {secret}"),
    )
    .await;
    let target = stored(&agent, "/v1/backup-targets", "/targets/0/spec/s3");
    let line = format!("backup target set-s3 vault --access-key-id NEW --secret-file {secret}");
    target.assert_command(&line, "/access_key_id", json!("NEW")).await;

    succeed(&agent, "user add mei --instances 2 --until 2099-01-31").await;
    let user = stored(&agent, "/v1/user-set", "/users/0/user/spec");
    let mut body = json!({"users": [{"name": "mei", "class": "7b"}]});
    let refused = agent.call(Method::POST, "/v1/users", body.to_string()).await;
    refused.expect_error(StatusCode::CONFLICT, ErrorCode::NameTaken);
    body["update_existing"] = json!(true);
    user.assert_request("POST /v1/users", body, "/class", json!("7b"))
        .await;
}

/// Returns a stopped instance that has a setting of each kind.
async fn configured_instance(agent: &TestAgent) -> Instance {
    let id = agent.create_stopped("db").await;
    succeed(agent, "instance edit db --memory 256 --note Ann --tag prod").await;
    succeed(agent, "hardware set db clock=local guaranteed_memory_mib=128").await;

    let generation = agent.instance(id).await.generation + 1;
    let spec = json!({"description": "Orders", "placement": {"group": "shop"}, "autostart": {"priority": 2}});
    let body = json!({"generation": generation, "spec": spec}).to_string();
    let response = agent
        .call(Method::PUT, &format!("/v1/instances/{id}"), body)
        .await;
    response.expect(StatusCode::OK)
}

async fn put_with_header(
    agent: &TestAgent,
    path: &str,
    (name, value): (&str, &str),
    body: &Value,
) -> ApiResponse {
    let request = Request::put(path).header("host", "agent").header(name, value);
    let request = request
        .body(Full::from(body.to_string()))
        .expect("invalid request");
    ApiResponse::read(agent.send(request).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_keeps_what_an_edit_omits_and_loses_what_it_empties() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let instance = configured_instance(&agent).await;
    let path = format!("/v1/instances/{}", instance.id);
    let spec = stored(&agent, &path, "/spec");

    let body = json!({"hardware": {"clock": null}});
    spec.assert_request(
        &format!("PUT {path}/hardware"),
        body,
        "/hardware/clock",
        Value::Null,
    )
    .await;

    for (changes, member, value) in [
        (json!({"memory_mib": 320}), "/memory_mib", json!(320)),
        (json!({"note": null}), "/note", Value::Null),
        (json!({"description": ""}), "/description", Value::Null),
        (json!({"tags": []}), "/tags", Value::Null),
        (json!({"autostart": {}}), "/autostart", Value::Null),
        (json!({"hardware": null}), "/hardware", Value::Null),
    ] {
        let generation = agent.instance(instance.id).await.generation + 1;
        let body = json!({"generation": generation, "spec": changes});

        // No header turns an omission into a removal, and a retry changes nothing more.
        let edit = async {
            for _ in 0..2 {
                let response = put_with_header(&agent, &path, ("Millpond-Revision", "6"), &body).await;
                response.expect::<Instance>(StatusCode::OK);
            }
        };
        Box::pin(spec.assert_changes(edit, member, member, value)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_removes_what_its_spec_lacks() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let instance = configured_instance(&agent).await;
    let client = Client::new(Arc::new(LocalConnector {
        socket: agent.socket(),
    }));
    let context = RequestContext::generate();

    let mut config = instance.spec.hardware_config();
    config.hardware.guaranteed_memory_mib = None;
    let changed = client.set_hardware(&context, instance.id, &config).await.unwrap();
    assert_eq!(changed.spec.hardware_config(), config);

    let request = CreateInstance {
        generation: changed.generation + 1,
        spec: InstanceSpec {
            disks: instance.spec.disks,
            ..InstanceSpec::new("db", instance.spec.image, 1, Mib(256))
        },
        start: false,
    };
    let changed = client.create(&context, instance.id, &request).await.unwrap();
    assert_eq!(changed.spec, request.spec);
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_api_checks_the_result_of_an_edit() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let instance = configured_instance(&agent).await;
    let token = json!({"name": "ci", "rights": ["look", "change"], "groups": ["shop"]});
    let response = agent.call(Method::POST, "/v1/tokens", token.to_string()).await;
    let token: CreatedToken = response.expect(StatusCode::CREATED);

    let path = format!("{POOL_API_PREFIX}/v1/instances/{}", instance.id);
    let bearer = format!("Bearer {}", token.secret);
    let edit = async |spec: Value| {
        let body = json!({"generation": instance.generation + 1, "spec": spec});
        put_with_header(&agent, &path, ("authorization", &bearer), &body).await
    };

    let outside_its_group = edit(json!({"placement": null})).await;
    outside_its_group.expect_error(StatusCode::FORBIDDEN, ErrorCode::NotAllowed);

    let changed: Instance = edit(json!({"description": null})).await.expect(StatusCode::OK);
    let expected = InstanceSpec {
        description: None,
        ..instance.spec.clone()
    };
    assert_eq!(changed.spec, expected);
}
