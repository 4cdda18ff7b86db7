//! Operations of several steps are tasks of the agent: they end whatever becomes of the client, and of the agent.

use std::process::Stdio;

use api::{
    AppDefinition, AppProject, Batch, BatchAction, BatchStep, CreateInstance, DeletedInstance, DeployApp,
    DiskSpec, ErrorCode, Firmware, HostInfo, Image, Instance, Mib, NameTarget, PublishedName, RunState,
    StartBatch, Task, TaskKind, TaskState,
};
use hyper::{Method, StatusCode};
use rustix::process::Signal;
use uuid::Uuid;

use crate::full_disk::{agent_on_small_disk, fill_disk};
use crate::management_cli::run_cli;
use crate::support::{
    AgentOptions, ApiResponse, BOOT_TIMEOUT, TestAgent, eventually, guest_pid, send_signal, tiny_request,
};

async fn edit_with_restart(
    agent: &TestAgent,
    instance: &Instance,
    change: impl FnOnce(&mut CreateInstance),
) -> ApiResponse {
    let mut request = CreateInstance {
        generation: instance.generation + 1,
        spec: instance.spec.clone(),
        start: false,
    };
    change(&mut request);

    let path = format!("/v1/instances/{}?restart=true", instance.id);
    agent
        .call(Method::PUT, &path, serde_json::to_string(&request).unwrap())
        .await
}

async fn tasks_of(agent: &TestAgent, kind: TaskKind) -> Vec<Task> {
    let mut tasks: Vec<Task> = agent.get("/v1/tasks").await;
    tasks.retain(|task| task.kind == kind);
    tasks
}

async fn ended_task(agent: &TestAgent, kind: TaskKind) -> Task {
    eventually("the task has ended", BOOT_TIMEOUT, async || {
        let newest = tasks_of(agent, kind).await.into_iter().next();
        newest.filter(|task| task.state != TaskState::Running)
    })
    .await
}

async fn wait_for_stop_request(agent: &TestAgent, id: Uuid) {
    eventually("the instance is to stop", BOOT_TIMEOUT, async || {
        (!agent.instance(id).await.wanted_running).then_some(())
    })
    .await;
}

#[tokio::test]
async fn edit_that_would_be_refused_leaves_the_guest_alone() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    agent.sigterm().await;
    agent.set_allocatable_memory(512);
    agent.launch().await;
    agent.create_stopped("db").await;
    let web = agent.boot("web").await;
    let pid = guest_pid(web.id);

    let refused: [(fn(&mut CreateInstance), _); 4] = [
        (
            |request| request.spec.memory_mib = Mib(4096),
            ErrorCode::InsufficientMemory,
        ),
        (
            |request| request.spec.name = "db".to_owned(),
            ErrorCode::NameTaken,
        ),
        (
            |request| request.spec.name = "no name".to_owned(),
            ErrorCode::InvalidName,
        ),
        (
            |request| (request.generation, request.spec.vcpus) = (1, 2),
            ErrorCode::ConflictingSpec,
        ),
    ];
    for (change, code) in refused {
        let response = edit_with_restart(&agent, &web, change).await;
        response.expect_error(StatusCode::from_u16(code.http_status()).unwrap(), code);
    }

    // A change that the guest can take needs no restart either.
    let noted = edit_with_restart(&agent, &web, |request| {
        request.spec.note = Some("shop".to_owned());
    })
    .await;
    assert!(noted.expect::<Instance>(StatusCode::OK).wanted_running);
    assert_eq!(guest_pid(web.id), pid);
    assert_eq!(tasks_of(&agent, TaskKind::InstanceEdit).await, []);
}

#[tokio::test]
async fn edit_happens_once_keeps_pending_hardware_and_survives_a_killed_agent() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let web = agent.boot("web").await;
    let mut pending = web.spec.hardware_config();
    pending.memory_mib = Mib(192);
    let path = format!("/v1/instances/{}/hardware", web.id);
    let changed = agent
        .call(Method::PUT, &path, serde_json::to_string(&pending).unwrap())
        .await;
    let web: Instance = changed.expect(StatusCode::OK);
    assert!(web.pending_hardware.is_some());

    // A frozen guest holds the edit between the request to shut down and its end.
    let pid = guest_pid(web.id).unwrap();
    send_signal(pid, Signal::STOP);
    let rename = |request: &mut CreateInstance| request.spec.name = "shop".to_owned();
    edit_with_restart(&agent, &web, rename)
        .await
        .expect::<Instance>(StatusCode::ACCEPTED);
    wait_for_stop_request(&agent, web.id).await;

    edit_with_restart(&agent, &web, rename)
        .await
        .expect::<Instance>(StatusCode::ACCEPTED);
    let other = edit_with_restart(&agent, &web, |request| request.spec.vcpus = 2).await;
    other.expect_error(StatusCode::CONFLICT, ErrorCode::WrongState);
    assert_eq!(tasks_of(&agent, TaskKind::InstanceEdit).await.len(), 1);

    agent.sigkill();
    send_signal(pid, Signal::CONT);
    agent.launch().await;

    let task = ended_task(&agent, TaskKind::InstanceEdit).await;
    assert_eq!((task.state, task.error), (TaskState::Succeeded, None));
    let shop = agent.wait_for_state(web.id, RunState::Running).await;
    assert_eq!(
        (shop.spec.name.as_str(), shop.spec.memory_mib),
        ("shop", Mib(192))
    );
    assert_ne!(guest_pid(web.id), Some(pid));
}

#[tokio::test]
async fn cancelled_edit_leaves_the_instance_running_as_it_was() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let web = agent.boot("web").await;
    let pid = guest_pid(web.id).unwrap();
    send_signal(pid, Signal::STOP);

    let use_bios = |request: &mut CreateInstance| request.spec.hardware_mut().firmware = Some(Firmware::Bios);
    edit_with_restart(&agent, &web, use_bios)
        .await
        .expect::<Instance>(StatusCode::ACCEPTED);
    wait_for_stop_request(&agent, web.id).await;
    let task = tasks_of(&agent, TaskKind::InstanceEdit).await.remove(0);
    let cancelled = agent
        .call(Method::DELETE, &format!("/v1/tasks/{}", task.id), "")
        .await;
    assert_eq!(cancelled.status, StatusCode::NO_CONTENT);

    assert_eq!(
        ended_task(&agent, TaskKind::InstanceEdit).await.state,
        TaskState::Cancelled
    );
    send_signal(pid, Signal::CONT);
    let after = agent.wait_for_state(web.id, RunState::Running).await;
    assert!(after.wanted_running);
    assert_eq!(after.spec, web.spec);
}

async fn batch_of(agent: &TestAgent, actions: impl IntoIterator<Item = BatchAction>) -> StartBatch {
    let machine = agent.get::<HostInfo>("/v1/host").await.id;

    StartBatch::of(actions.into_iter().map(|action| BatchStep {
        machine,
        name: String::new(),
        action,
    }))
}

/// Returns a batch that creates stopped instances with these names, all or none.
async fn creates(agent: &TestAgent, names: impl IntoIterator<Item = String>) -> StartBatch {
    let actions = names.into_iter().map(|name| BatchAction::Create {
        instance: Uuid::now_v7(),
        spec: Box::new(tiny_request(&name).spec),
        start: false,
    });

    StartBatch {
        all_or_none: true,
        ..batch_of(agent, actions).await
    }
}

async fn start_batch(agent: &TestAgent, id: Uuid, batch: &StartBatch) -> Batch {
    let body = serde_json::to_string(batch).unwrap();
    let started = agent.call(Method::PUT, &format!("/v1/batches/{id}"), body).await;
    started.expect(StatusCode::ACCEPTED)
}

async fn ended_batch(agent: &TestAgent, id: Uuid) -> Batch {
    eventually("the batch has ended", BOOT_TIMEOUT, async || {
        let batch: Batch = agent.get(&format!("/v1/batches/{id}")).await;
        (batch.state != TaskState::Running).then_some(batch)
    })
    .await
}

async fn run_batch(agent: &TestAgent, batch: &StartBatch) -> Batch {
    let id = Uuid::now_v7();
    start_batch(agent, id, batch).await;
    ended_batch(agent, id).await
}

/// Creates a stopped instance with the two disks that an app needs.
async fn create_with_disks(agent: &TestAgent, name: &str) -> Uuid {
    let id = Uuid::now_v7();
    let mut request = tiny_request(name);
    request.start = false;
    request.spec.disks = vec![DiskSpec::new(Mib(4)); 2];

    let created = agent.create(id, &request).await;
    created.expect::<Instance>(StatusCode::CREATED);
    agent.wait_for_state(id, RunState::Stopped).await;
    id
}

async fn instance_count(agent: &TestAgent) -> usize {
    agent.get::<Vec<Instance>>("/v1/instances").await.len()
}

#[tokio::test]
async fn batch_is_all_or_none_also_if_the_agent_is_killed() {
    const COUNT: usize = 30;
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    agent.create_stopped("taken").await;

    for (last, state, count) in [
        ("taken", TaskState::Failed, 1),
        ("last", TaskState::Succeeded, COUNT + 1),
    ] {
        let names = (1..COUNT)
            .map(|number| format!("web-{number}"))
            .chain([last.to_owned()]);
        let (id, batch) = (Uuid::now_v7(), creates(&agent, names).await);
        let started = start_batch(&agent, id, &batch).await;
        assert_eq!(start_batch(&agent, id, &batch).await.task, started.task);

        // Frozen first, so that it is certain to die in the middle.
        let record = agent.state_dir().join(format!("operations/batches/{id}.json"));
        while instance_count(&agent).await < 3 {}
        send_signal(agent.pid(), Signal::STOP);
        assert!(record.exists(), "the batch has ended already");
        agent.sigkill();
        agent.launch().await;

        assert_eq!(ended_batch(&agent, id).await.state, state);
        assert_eq!(instance_count(&agent).await, count);
        assert!(!record.exists());
    }
}

#[tokio::test]
async fn batch_never_undoes_what_it_has_not_made() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let existing = agent.create_stopped("db").await;

    let mut batch = creates(&agent, ["web".to_owned(), "other".to_owned()]).await;
    if let BatchAction::Create { instance, .. } = &mut batch.steps[1].action {
        *instance = existing;
    }
    let id = Uuid::now_v7();
    start_batch(&agent, id, &batch).await;

    let states: Vec<TaskState> = ended_batch(&agent, id)
        .await
        .steps
        .iter()
        .map(|step| step.state)
        .collect();
    assert_eq!(states, [TaskState::Cancelled, TaskState::Failed]);
    assert_eq!(agent.instance(existing).await.state, RunState::Stopped);

    batch.steps[1].action = BatchAction::Delete { instance: existing };
    let path = format!("/v1/batches/{}", Uuid::now_v7());
    let refused = agent
        .call(Method::PUT, &path, serde_json::to_string(&batch).unwrap())
        .await;
    refused.expect_error(StatusCode::BAD_REQUEST, ErrorCode::MalformedRequest);
}

#[tokio::test]
async fn batch_that_cannot_be_recorded_empties_the_recycle_bin_of_a_full_disk() {
    let (agent, state_dir) = agent_on_small_disk().await;
    let ids = [
        create_with_disks(&agent, "a").await,
        create_with_disks(&agent, "b").await,
    ];
    for id in ids {
        agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
        agent.wait_until_deleted(id).await;
    }
    let deleted = async || {
        agent
            .get::<Vec<DeletedInstance>>("/v1/deleted-instances")
            .await
            .len()
    };
    assert_eq!(deleted().await, 2);
    fill_disk(&state_dir.join("filler"));

    let purges = ids.map(|instance| BatchAction::Purge { instance });
    let ended = run_batch(&agent, &batch_of(&agent, purges).await).await;

    assert_eq!(ended.state, TaskState::Succeeded, "{ended:?}");
    assert_eq!(deleted().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn names_of_steps_are_only_text() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let names = [
        "a\u{1b}[2J\r\nb\0",
        "\"it's\" \\",
        "$(echo x); `echo y` | *",
        "../last",
    ];
    let purges = names.map(|_| BatchAction::Purge {
        instance: Uuid::now_v7(),
    });
    let mut batch = batch_of(&agent, purges).await;
    for (step, name) in batch.steps.iter_mut().zip(names) {
        step.name = name.to_owned();
    }

    let ended = run_batch(&agent, &batch).await;
    assert_eq!(ended.state, TaskState::Succeeded, "{ended:?}");
    let task: Task = agent.get(&format!("/v1/tasks/{}", ended.task)).await;
    let subjects: Vec<_> = task.steps.iter().map(|step| step.subject.as_deref()).collect();
    assert_eq!(subjects, names.map(Some));

    let (_, listing, errors) = run_cli(&agent, &["task", "list", "--all"]).await;
    let row = "purge (4): a\u{fffd}[2J\u{fffd}\u{fffd}b\u{fffd}, \"it's\" \\, $(echo x); `echo y` | *, ...";
    assert!(listing.contains(row), "{listing}{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn app_is_fitted_and_deployed_by_a_batch_that_is_never_stored() {
    const PASSWORD: &str = "correct-horse";
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let shop = agent.instance(create_with_disks(&agent, "shop").await).await;

    let mut hardware = shop.spec.hardware_config();
    hardware.memory_mib = Mib(192);
    let project = AppProject {
        files: [(
            "compose.yaml".to_owned(),
            "services: {web: {image: web}}".to_owned(),
        )]
        .into(),
        secrets: [("PASSWORD".to_owned(), PASSWORD.to_owned())].into(),
    };
    let deploy = BatchAction::DeployApp(Box::new(DeployApp {
        instance: shop.id,
        hardware: Some(hardware),
        definition: AppDefinition {
            project,
            ..AppDefinition::default()
        },
        ..DeployApp::default()
    }));
    let ended = run_batch(&agent, &batch_of(&agent, [deploy]).await).await;

    assert_eq!(ended.state, TaskState::Succeeded, "{ended:?}");
    let shop = agent.instance(shop.id).await;
    assert_eq!((shop.spec.memory_mib, shop.app.is_some()), (Mib(192), true));

    // The directory outlives the records, so it would tell of one that was written and removed.
    assert!(!agent.state_dir().join("operations/batches").exists());
    for listing in ["/v1/tasks", "/v1/audit", "/v1/log"] {
        let text = agent.get::<serde_json::Value>(listing).await.to_string();
        assert!(!text.contains(PASSWORD), "{listing}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_app_gets_its_instance_and_its_project_from_one_batch_or_leaves_nothing() {
    const PROJECT: &str = "services: {web: {image: web}}";
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let launch = async |app: &DeployApp| {
        let batch = batch_of(&agent, [BatchAction::DeployApp(Box::new(app.clone()))]).await;
        run_batch(&agent, &batch).await.state
    };

    let mut spec = tiny_request("shop").spec;
    spec.disks = vec![DiskSpec::new(Mib(16)); 2];
    let mut app = DeployApp {
        instance: Uuid::now_v7(),
        create: Some(spec),
        ..DeployApp::default()
    };
    let empty = app.clone();
    app.definition.project.files = [("compose.yaml".to_owned(), PROJECT.to_owned())].into();

    // The pool has no domain.
    let name = PublishedName {
        target: NameTarget::WebConsole,
        is_public: false,
    };
    let published = DeployApp {
        publish: [("shop".to_owned(), name)].into(),
        ..app.clone()
    };
    for refused in [&published, &empty] {
        assert_eq!(launch(refused).await, TaskState::Failed);
        assert_eq!(agent.get::<Vec<Instance>>("/v1/instances").await, []);
        assert_eq!(
            agent.get::<Vec<DeletedInstance>>("/v1/deleted-instances").await,
            []
        );
    }

    // A form keeps its ID for the next attempt. Once that has succeeded, no failure removes the app.
    assert_eq!(launch(&app).await, TaskState::Succeeded);
    assert_eq!(launch(&published).await, TaskState::Failed);
    assert!(agent.instance(app.instance).await.app.is_some());

    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("compose.yaml"), PROJECT).unwrap();
    let options = "--name wiki --image tiny-linux --vcpus 1 --memory 128MiB --data-disk 16MiB --health-timeout 45 --timeout 0";
    let mut command = vec!["app", "apply", folder.path().to_str().unwrap()];
    command.extend(options.split(' '));
    let (_, _, stderr) = run_cli(&agent, &command).await;

    let instances: Vec<Instance> = agent.get("/v1/instances").await;
    let wiki = instances
        .into_iter()
        .find(|instance| instance.spec.name == "wiki");
    let settings = wiki.and_then(|wiki| wiki.app).expect(&stderr).settings;
    assert_eq!(settings.health_timeout_s, 45);
}

/// Returns whether a process has a handler for `SIGINT`.
fn catches_interrupt(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .unwrap();

    u64::from_str_radix(mask.trim(), 16).unwrap() & 0b10 != 0
}

#[tokio::test(flavor = "multi_thread")]
async fn image_and_clone_of_a_running_instance_leave_no_snapshot_even_if_the_client_is_interrupted() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let mut request = tiny_request("web");
    request.spec.disks = vec![DiskSpec::new(Mib(64))];
    agent
        .create(id, &request)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_until_ready(id).await;

    // The frozen guest keeps the snapshot pending until the client is gone.
    let pid = guest_pid(id).unwrap();
    send_signal(pid, Signal::STOP);
    let client = agent
        .command(&["image", "save", "golden", "--instance", "web"])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let task = eventually("the agent has taken over", BOOT_TIMEOUT, async || {
        let task = tasks_of(&agent, TaskKind::Batch).await.pop();
        task.filter(|_| catches_interrupt(client.id()))
    })
    .await;
    send_signal(client.id(), Signal::INT);
    let notice = String::from_utf8(client.wait_with_output().unwrap().stderr).unwrap();
    assert!(notice.contains(&format!("task cancel {}", task.id)), "{notice}");
    send_signal(pid, Signal::CONT);

    let task = ended_task(&agent, TaskKind::Batch).await;
    assert_eq!((task.state, task.error), (TaskState::Succeeded, None));
    let images: Vec<Image> = agent.get("/v1/images").await;
    assert!(images.iter().any(|image| image.name == "golden"));

    let (succeeded, _, errors) = run_cli(&agent, &["instance", "clone", "web", "copy"]).await;
    assert!(succeeded, "{errors}");
    eventually("the snapshots are deleted", BOOT_TIMEOUT, async || {
        agent.instance(id).await.snapshots.is_empty().then_some(())
    })
    .await;

    let delete = ["image", "delete", "golden", "--all", "--yes"];
    let (succeeded, _, errors) = run_cli(&agent, &delete).await;
    assert!(succeeded, "{errors}");
    let images: Vec<Image> = agent.get("/v1/images").await;
    assert!(images.iter().all(|image| image.name != "golden"));
    assert!(
        !run_cli(&agent, &delete).await.0,
        "no host has the image any more"
    );
}
