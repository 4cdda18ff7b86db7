//! Requests about an app whose instance is stopped. The integration tests run one with Docker.

use api::{AppProject, DiskSpec, ErrorCode, Instance, Mib, RunState, Task, TaskKind, TaskState};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::management_cli::run_cli;
use crate::support::{AgentOptions, BOOT_TIMEOUT, TestAgent, eventually, tiny_request};

const PASSWORD: &str = "correct-horse";

async fn wait_for_deployment(agent: &TestAgent, state: TaskState) -> Task {
    let find = async || {
        let tasks: Vec<Task> = agent.get("/v1/tasks").await;
        tasks
            .into_iter()
            .find(|task| (task.kind, task.state) == (TaskKind::AppDeployment, state))
    };
    eventually("the deployment has its state", BOOT_TIMEOUT, find).await
}

#[tokio::test]
async fn deployment_is_validated_hides_its_secrets_survives_a_crash_and_can_be_cancelled() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (id, mut request) = (Uuid::now_v7(), tiny_request("shop"));
    (request.start, request.spec.disks) = (false, vec![DiskSpec::new(Mib(16)); 2]);
    agent
        .create(id, &request)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    let path = format!("/v1/instances/{id}/app/project");
    for invalid in [
        json!({"files": {}}),
        json!({"files": {"compose.yaml": "", ".env": "COMPOSE_FILE=compose.yaml:absent.yaml"}}),
        json!({"files": {"compose.yaml": "", "../outside": ""}}),
        json!({"files": {"compose.yaml": "", "a": "", "a/b": ""}}),
        json!({"files": {"compose.yaml": ""}, "secrets": {"A;B": ""}}),
    ] {
        let response = agent.call(Method::PUT, &path, invalid.to_string()).await;
        response.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
    }
    let refusal_of_update = async || {
        let response = agent.post_action(id, "app/update", "").await;
        response
            .expect_error(StatusCode::CONFLICT, ErrorCode::AppFailed)
            .message
    };
    assert!(refusal_of_update().await.contains("not an app"));
    let project = json!({"files": {"compose.yaml": PASSWORD}, "secrets": {"PASSWORD": PASSWORD}});
    agent
        .call(Method::PUT, &path, project.to_string())
        .await
        .expect::<Instance>(StatusCode::ACCEPTED);
    assert!(refusal_of_update().await.contains("being deployed"));

    agent.sigkill();
    agent.launch().await;
    let task = wait_for_deployment(&agent, TaskState::Running).await;
    agent
        .call(Method::DELETE, &format!("/v1/tasks/{}", task.id), "")
        .await;
    wait_for_deployment(&agent, TaskState::Cancelled).await;
    assert!(!agent.instance(id).await.app.unwrap().is_deploying);
    assert_eq!(agent.get::<AppProject>(&path).await.secrets["PASSWORD"], PASSWORD);
    for listing in ["/v1/snapshot", "/v1/tasks", "/v1/audit", "/v1/log"] {
        assert!(
            !agent.get::<Value>(listing).await.to_string().contains(PASSWORD),
            "{listing}"
        );
    }
}

#[tokio::test]
async fn cpu_limits_are_checked_and_an_update_corrects_a_built_in_app() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let mut request = tiny_request("films");
    request.start = false;
    request.spec.disks = vec![DiskSpec::new(Mib(16)); 2];
    let created = agent.create(id, &request).await;
    created.expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;

    let path = format!("/v1/instances/{id}/app/project");
    let deploy = async |text: &str| {
        let project = json!({"files": {"compose.yaml": text}});
        agent.call(Method::PUT, &path, project.to_string()).await
    };

    let response = deploy("services: {web: {image: web, cpus: 4}}").await;
    let refusal = response.expect_error(StatusCode::CONFLICT, ErrorCode::AppFailed);
    assert!(refusal.message.contains("need 4 vCPUs"), "{refusal:?}");
    assert!(agent.instance(id).await.app.is_none());

    let released = include_str!("../../crates/shared/compose/src/tests/released/jellyfin.yaml");
    deploy(released).await.expect::<Instance>(StatusCode::ACCEPTED);
    let task = wait_for_deployment(&agent, TaskState::Running).await;
    let task_path = format!("/v1/tasks/{}", task.id);
    agent.call(Method::DELETE, &task_path, "").await;
    wait_for_deployment(&agent, TaskState::Cancelled).await;

    let response = agent.post_action(id, "app/update", "").await;
    response.expect::<Instance>(StatusCode::ACCEPTED);
    let project: AppProject = agent.get(&path).await;
    assert!(project.files["compose.yaml"].contains("KnownProxies"));
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_finds_the_app_of_its_project_and_asks_before_it_replaces_another() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("docker");
    std::fs::create_dir(&folder).unwrap();

    let [docker, wiki] = [Uuid::now_v7(), Uuid::now_v7()];
    for (id, name) in [(docker, "docker"), (wiki, "wiki")] {
        let mut request = tiny_request(name);
        request.start = false;
        request.spec.disks = vec![DiskSpec::new(Mib(16)); 2];
        request.spec.tags = Some(vec![compose::APP_TAG.to_owned()]);
        agent
            .create(id, &request)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(id, RunState::Stopped).await;
    }

    // Each step has the project's name and service, the options, and the app that gets it or the refusal.
    let steps: [(_, _, &[&str], _); 8] = [
        ("", "web", &[], Ok(docker)),
        ("shop", "web", &[], Err("--name docker")),
        // This leaves the app as version 0.3.0 created it.
        ("shop", "web", &["--name", "docker"], Ok(docker)),
        ("shop", "web", &[], Ok(docker)),
        ("wiki", "web", &[], Ok(wiki)),
        ("", "web", &[], Err("--yes")),
        ("shop", "blog", &[], Err("--yes")),
        ("shop", "blog", &["--yes"], Ok(docker)),
    ];
    for (step, (name, service, options, expected)) in steps.into_iter().enumerate() {
        let text = format!("name: {name}\nservices: {{{service}: {{image: step-{step}}}}}");
        std::fs::write(folder.join("compose.yaml"), &text).unwrap();
        let command = ["app", "apply", folder.to_str().unwrap(), "--timeout", "0"];
        let (_, _, stderr) = run_cli(&agent, &[&command, options].concat()).await;

        assert!(
            stderr.contains(expected.err().unwrap_or_default()),
            "step {step}: {stderr}"
        );
        for id in [docker, wiki] {
            let path = format!("/v1/instances/{id}/app/project");
            let has_it = agent.instance(id).await.app.is_some()
                && agent.get::<AppProject>(&path).await.files["compose.yaml"] == text;
            assert_eq!(has_it, expected == Ok(id), "step {step}: {stderr}");
        }
    }
}
