//! Input validation: each invalid request gets a specific error, changes no state and leaves no files behind.

use api::{BODY_BYTES_MAX, CreateInstance, DiskSpec, ErrorCode, Instance, Mib};
use hyper::{Method, StatusCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use uuid::Uuid;

use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, corrupt_files, tiny_request};

/// Sends a valid create request after `change` has modified it.
async fn create_modified(
    agent: &TestAgent,
    change: impl FnOnce(&mut CreateInstance),
) -> crate::support::ApiResponse {
    let mut body = tiny_request("tiny-1");
    change(&mut body);
    agent.create(Uuid::now_v7(), &body).await
}

#[tokio::test]
async fn unknown_field_is_named_in_error() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let mut body = serde_json::to_value(tiny_request("tiny-1")).unwrap();
    body["spec"]["colour"] = "red".into();
    let path = format!("/v1/instances/{}", Uuid::now_v7());
    let error = agent
        .call(Method::PUT, &path, body.to_string())
        .await
        .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    assert_eq!(error.details["field"], "colour".into());
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn unsafe_instance_names_are_rejected() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    for name in [
        "../escape",
        "a/b",
        "a\nb",
        "a\u{0}b",
        "\u{1b}[2J",
        "",
        "UPPER",
        &"a".repeat(64),
    ] {
        let error = create_modified(&agent, |body| body.spec.name = name.to_owned())
            .await
            .expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::InvalidName);
        assert_eq!(error.details["field"], "name".into());
        assert!(
            error.message.chars().all(|c| !c.is_control()),
            "{:?}",
            error.message
        );
    }
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn out_of_range_error_includes_valid_range() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let error = create_modified(&agent, |body| body.spec.vcpus = 0)
        .await
        .expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
    assert_eq!(error.details["field"], "vcpus".into());
    assert_eq!(
        (&error.details["min"], &error.details["max"]),
        (&1.into(), &64.into())
    );
    let error = create_modified(&agent, |body| body.spec.memory_mib = Mib(16))
        .await
        .expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
    assert_eq!(error.details["field"], "memory_mib".into());
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn capacity_errors_include_needed_and_free_amounts() {
    let agent = TestAgent::start(AgentOptions {
        allocatable_memory_mib: Some(200),
        allocatable_disk_mib: Some(1_000),
        ..AgentOptions::with_tiny_image()
    })
    .await;
    for start in [true, false] {
        let error = create_modified(&agent, |body| {
            body.spec.memory_mib = Mib(201);
            body.start = start;
        })
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::InsufficientMemory);
        assert_eq!(
            (&error.details["needed_mib"], &error.details["free_mib"]),
            (&201.into(), &200.into())
        );
    }
    let error = create_modified(&agent, |body| body.spec.disks = vec![DiskSpec::new(Mib(1_001))])
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::InsufficientDisk);
    assert_eq!(
        (&error.details["needed_mib"], &error.details["free_mib"]),
        (&1_001.into(), &1_000.into())
    );
    let threads = agent.get::<api::HostInfo>("/v1/host").await.threads;
    if threads < 64 {
        let error = create_modified(&agent, |body| body.spec.vcpus = threads + 1)
            .await
            .expect_error(StatusCode::CONFLICT, ErrorCode::TooManyVcpus);
        assert_eq!(error.details["threads"], threads.into());
    }
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn update_is_subject_to_same_limits_as_create() {
    let agent = TestAgent::start(AgentOptions {
        allocatable_memory_mib: Some(200),
        ..AgentOptions::with_tiny_image()
    })
    .await;
    let id = Uuid::now_v7();
    let mut body = tiny_request("tiny-1");
    body.start = false;
    let first: Instance = agent.create(id, &body).await.expect(StatusCode::CREATED);
    let update = async |change: fn(&mut CreateInstance)| {
        let mut body = body.clone();
        body.generation = 2;
        change(&mut body);
        agent.create(id, &body).await
    };
    update(|body| body.spec.memory_mib = Mib(16))
        .await
        .expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
    update(|body| body.spec.memory_mib = Mib(16_000_000))
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::InsufficientMemory);
    if agent.get::<api::HostInfo>("/v1/host").await.threads < 64 {
        update(|body| body.spec.vcpus = 64)
            .await
            .expect_error(StatusCode::CONFLICT, ErrorCode::TooManyVcpus);
    }
    let unchanged = agent.instance(id).await;
    assert_eq!((unchanged.generation, &unchanged.spec), (1, &first.spec));
    let grown: Instance = update(|body| body.spec.memory_mib = Mib(150))
        .await
        .expect(StatusCode::OK);
    assert_eq!((grown.generation, grown.spec.memory_mib), (2, Mib(150)));
}

#[tokio::test]
async fn missing_image_is_named_in_error() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let error = create_modified(&agent, |body| body.spec.image = "own".into())
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::ImageNotFound);
    assert_eq!(error.details["image"], "own".into());
    agent
        .call(Method::GET, "/v1/images/own", "")
        .await
        .expect_error(StatusCode::NOT_FOUND, ErrorCode::ImageNotFound);
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn image_corrupted_after_verification_is_rejected() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    // Copy the image under another name, because the agent could rebuild `tiny-linux`.
    let manifests = agent.state_dir().join("images/manifests");
    let manifest = std::fs::read_to_string(manifests.join("tiny-linux.json")).unwrap();
    std::fs::write(manifests.join("own.json"), manifest.replace("tiny-linux", "own")).unwrap();
    let images: Vec<api::Image> = agent.get("/v1/images").await;
    assert_eq!(images[0].state, api::ImageState::Ready);
    corrupt_files(&agent.state_dir().join("images/blobs"));
    let error = create_modified(&agent, |body| body.spec.image = "own".into())
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::ImageCorrupt);
    assert_eq!(error.details["image"], "own".into());
    assert!(
        error.details.contains_key("file") && error.details.contains_key("remedy"),
        "{error:?}"
    );
    let image: api::Image = agent.get("/v1/images/own").await;
    assert_eq!(image.state, api::ImageState::Corrupt);
    assert!(image.problem.is_some());
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn malformed_json_body_is_rejected() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let path = format!("/v1/instances/{}", Uuid::now_v7());
    for body in [
        "",
        "{",
        "[]",
        "null",
        "{\"generation\":1}",
        "\u{0}",
        "{\"generation\":-1,\"spec\":{},\"start\":true}",
    ] {
        agent
            .call(Method::PUT, &path, body)
            .await
            .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    }
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn malformed_and_unknown_instance_ids_are_rejected() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let body = serde_json::to_string(&tiny_request("tiny-1")).unwrap();
    for id in [
        "1",
        "..%2f..%2fetc",
        "%ff",
        "00000000-0000-0000-0000-000000000000",
        "ffffffff-ffff-ffff-ffff-ffffffffffff",
        "0198c0de00007000800000000000000f",
    ] {
        agent
            .call(Method::PUT, &format!("/v1/instances/{id}"), body.clone())
            .await
            .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    }
    let unknown = format!("/v1/instances/{}", Uuid::now_v7());
    for (method, path) in [
        (Method::GET, unknown.clone()),
        (Method::DELETE, unknown.clone()),
        (Method::POST, format!("{unknown}/start")),
    ] {
        agent
            .call(method, &path, "")
            .await
            .expect_error(StatusCode::NOT_FOUND, ErrorCode::InstanceNotFound);
    }
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn invalid_paths_and_methods_return_api_errors() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    agent
        .call(Method::GET, "/v2/host", "")
        .await
        .expect_error(StatusCode::NOT_FOUND, ErrorCode::NoSuchEndpoint);
    agent
        .call(Method::GET, "/v1/images/%ff", "")
        .await
        .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    agent
        .call(Method::POST, "/v1/host", "")
        .await
        .expect_error(StatusCode::METHOD_NOT_ALLOWED, ErrorCode::NoSuchEndpoint);
}

/// Sends the request head, lets `send` write none or part of the body, and returns the raw response.
async fn send_raw_request(
    agent: &TestAgent,
    head: &str,
    mut send: impl AsyncFnMut(&mut UnixStream),
) -> String {
    let mut stream = UnixStream::connect(agent.socket()).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    send(&mut stream).await;
    let mut response = Vec::new();
    // The agent closes the connection with unread data, which can cause a connection reset after the
    // response.
    let _ = tokio::time::timeout(DEFAULT_TIMEOUT, stream.read_to_end(&mut response))
        .await
        .expect("the agent should respond and close the connection");
    String::from_utf8(response).unwrap()
}

#[tokio::test]
async fn oversized_body_is_rejected_without_being_read() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let path = format!("/v1/instances/{}", Uuid::now_v7());
    let fixed_length = format!("PUT {path} HTTP/1.1\r\nhost: x\r\ncontent-length: 104857600\r\n\r\n");
    let response = send_raw_request(&agent, &fixed_length, async |_| {}).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    assert!(
        response.contains("\"body_too_large\"") && response.contains("\"limit_kib\":256"),
        "{response}"
    );

    let chunked = format!("PUT {path} HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n");
    let response = send_raw_request(&agent, &chunked, async |stream| {
        let chunk = vec![b' '; 64 * 1024];
        for _ in 0..=(BODY_BYTES_MAX / chunk.len()) {
            let mut frame = format!("{:x}\r\n", chunk.len()).into_bytes();
            frame.extend_from_slice(&chunk);
            frame.extend_from_slice(b"\r\n");
            // The agent may respond and close the connection before the last chunk is written.
            if stream.write_all(&frame).await.is_err() {
                return;
            }
        }
    })
    .await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn body_with_too_many_values_is_rejected_wherever_its_size_is_allowed() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let body = format!("[{}0]", "0,".repeat(api::strict::VALUES_MAX));
    let batch = format!("/v1/batches/{}", Uuid::now_v7());

    for (method, path) in [
        (Method::PUT, "/v1/pool"),
        (Method::POST, "/v1/pool/join"),
        (Method::PUT, batch.as_str()),
        (Method::PATCH, "/v1/user-set"),
        (Method::PATCH, "/v1/backup-jobs"),
        (Method::PATCH, "/v1/records"),
    ] {
        let response = agent.call(method, path, body.clone()).await;
        let error: api::ApiError = response.expect(StatusCode::BAD_REQUEST);
        assert!(
            error.message.contains("more than 500000 values"),
            "{path}: {error}"
        );
    }
}

#[tokio::test]
async fn invalid_stop_and_restart_requests_are_rejected() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = agent.create_stopped("tiny-1").await;
    agent
        .post_action(id, "stop", r#"{"mode":"graceful","deadline_ms":1}"#)
        .await
        .expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::OutOfRange);
    agent
        .post_action(id, "stop", r#"{"mode":"gently"}"#)
        .await
        .expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    agent
        .post_action(id, "restart", r#"{"mode":"force"}"#)
        .await
        .expect_error(StatusCode::CONFLICT, ErrorCode::WrongState);
}

#[tokio::test]
async fn second_agent_is_refused_and_first_keeps_running() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let second = agent.command(&["serve"]).output().unwrap();
    assert!(!second.status.success());
    let stderr = String::from_utf8_lossy(&second.stderr);
    assert!(
        stderr.contains("another host-runner") && stderr.contains(&agent.pid().to_string()),
        "{stderr}"
    );

    // A separate state directory is not enough: sharing either the socket or the runtime directory is refused
    // too.
    let other_dir = tempfile::tempdir().unwrap();
    let shared_paths = [
        (other_dir.path().join("r"), agent.socket()),
        (agent.runtime_dir(), other_dir.path().join("api.sock")),
    ];
    for (runtime_dir, socket) in shared_paths {
        let second = std::process::Command::new(crate::support::AGENT_BINARY)
            .args(["serve", "--state-dir"])
            .arg(other_dir.path().join("s"))
            .arg("--runtime-dir")
            .arg(runtime_dir)
            .arg("--socket")
            .arg(socket)
            .output()
            .unwrap();
        assert!(!second.status.success());
        let stderr = String::from_utf8_lossy(&second.stderr);
        assert!(stderr.contains("another host-runner"), "{stderr}");
    }
    let host: api::HostInfo = agent.get("/v1/host").await;
    assert!(!host.hostname.is_empty());
}

#[tokio::test]
async fn valid_request_id_is_echoed_and_invalid_one_replaced() {
    let agent = TestAgent::start(AgentOptions::default()).await;
    let response_id_for = async |id: &str| {
        let request = hyper::Request::get("/v1/host")
            .header("host", "x")
            .header("x-request-id", id)
            .body(http_body_util::Full::default())
            .unwrap();
        let response = agent.send(request).await;
        response.headers()["x-request-id"].to_str().unwrap().to_owned()
    };
    assert_eq!(response_id_for("click-7").await, "click-7");
    let generated = response_id_for("a b").await;
    assert!(Uuid::parse_str(&generated).is_ok(), "{generated}");
}
