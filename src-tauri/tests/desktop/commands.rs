//! Tests of the commands that the UI sends: instance lifecycle, placement, settings, templates, consoles and
//! draining.

use api::{
    Affinity, AffinityKind, AffinityTarget, ApiError, CloudInitSettings, DiskSpec, ErrorCode, EventBody,
    HostInfo, Instance, InstanceSpec, Mib, Placement,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    ActivityKind, AddHostOutcome, InitialState, InstanceAction, InstanceRequest, PoolSnapshot, SavedFile,
    Settings, Template, ThemeChoice, ViewMode,
};
use millpond_backend::hosts::streams::{self, StreamTarget};
use planner::Refusal;
use planner::placement::{PlacementPreview, PolicyName};
use uuid::Uuid;

use crate::harness::{
    TestDesktop, WAIT_TIMEOUT, activity_kinds, add_host_command, create_command, find_instance, setup,
    tiny_request, tiny_request_with,
};
use crate::mock_agent::MockAgent;

#[tokio::test]
async fn instance_lifecycle_is_recorded_in_activity_log() {
    let fixture = setup().await;
    let host = fixture.desktop.local_host().await.id;
    let created: Instance = fixture
        .desktop
        .call_with_id("click-1", create_command(Some(host)))
        .await
        .expect("create instance");
    assert_eq!(created.spec.name, "tiny-1");
    let id = created.id;
    fixture.agent.boot(id);
    fixture
        .desktop
        .wait_until("the instance has booted", |snapshot| {
            find_instance(&snapshot.instances, "tiny-1")
                .is_some_and(|placed| placed.instance.boot_ms == Some(4200))
        })
        .await;
    for action in [InstanceAction::Stop, InstanceAction::Delete] {
        let command = Command::InstanceAct {
            host,
            instance: id,
            action,
        };
        let response: Option<Instance> = fixture
            .desktop
            .call_with_id("click-2", command)
            .await
            .expect("run instance action");
        assert_eq!(response.is_none(), action == InstanceAction::Delete);
    }
    let entries = fixture
        .desktop
        .wait_for_activity("the deletion is logged", |entry| {
            entry.kind == ActivityKind::InstanceDeleted
        })
        .await;
    assert_eq!(
        activity_kinds(&entries),
        [
            ActivityKind::HostConnected,
            ActivityKind::InstanceCreated,
            ActivityKind::InstanceStarted,
            ActivityKind::InstanceReady,
            ActivityKind::InstanceStopped,
            ActivityKind::InstanceDeleted,
        ]
    );
    let ready = entries
        .iter()
        .find(|entry| entry.kind == ActivityKind::InstanceReady)
        .expect("ready entry exists");
    assert_eq!(ready.duration_ms, Some(4200));
    assert_eq!(ready.instance.as_deref(), Some("tiny-1"));
    assert_eq!(ready.request_id.as_deref(), Some("click-1"));
    assert_eq!(entries[0].request_id.as_deref(), Some("click-2"));
    assert!(fixture.desktop.snapshot().await.instances.is_empty());
}

#[tokio::test]
async fn request_id_is_forwarded_to_agent() {
    let fixture = setup().await;
    fixture
        .desktop
        .call_with_id::<Instance>("click-77", create_command(None))
        .await
        .expect("create instance");
    let requests = fixture.agent.state().requests.clone();
    let put = requests
        .iter()
        .find(|(line, _)| line.starts_with("PUT "))
        .expect("agent received a create request");
    assert_eq!(put.1, "click-77");
}

#[tokio::test]
async fn two_desktops_see_each_others_instances() {
    let fixture = setup().await;
    let other = TestDesktop::start(&fixture.dialer).await;
    other.local_host().await;
    let created: Instance = fixture
        .desktop
        .call(create_command(None))
        .await
        .expect("create instance");
    other
        .wait_until("the second desktop sees tiny-1", |snapshot| {
            find_instance(&snapshot.instances, "tiny-1").is_some()
        })
        .await;
    let second: Instance = other.call(create_command(None)).await.expect("create instance");
    assert_eq!(
        second.spec.name, "tiny-2",
        "generated names must be unique across the pool"
    );
    fixture
        .desktop
        .wait_until("the first desktop sees tiny-2", |snapshot| {
            find_instance(&snapshot.instances, "tiny-2").is_some()
        })
        .await;
    let entries = other
        .wait_for_activity("the first instance appears in the log", |entry| {
            entry.instance_id == Some(created.id)
        })
        .await;
    assert!(
        entries
            .iter()
            .any(|entry| entry.kind == ActivityKind::InstanceCreated)
    );
}

#[tokio::test]
async fn name_conflict_is_retried_only_for_generated_names() {
    let fixture = setup().await;
    let name_taken = ApiError::new(ErrorCode::NameTaken, "taken");
    fixture.agent.state().create_errors.push_back(name_taken.clone());
    let created: Instance = fixture
        .desktop
        .call(create_command(None))
        .await
        .expect("create instance");
    assert_eq!(created.spec.name, "tiny-2");
    fixture.agent.state().create_errors.push_back(name_taken);
    let named = Command::InstanceCreate {
        id: Uuid::now_v7(),
        host: None,
        request: tiny_request_with(|spec| spec.name = "web".into()),
    };
    assert_eq!(
        fixture.desktop.call_err(named).await,
        ErrorCode::NameTaken,
        "an explicit name must not be changed automatically"
    );
}

#[tokio::test]
async fn create_is_retried_idempotently_after_lost_response() {
    let fixture = setup().await;
    fixture.agent.state().responses_to_drop = 1;
    let command = create_command(None);
    let created: Instance = fixture
        .desktop
        .call(command.clone())
        .await
        .expect("create instance");
    let repeated: Instance = fixture
        .desktop
        .call(command)
        .await
        .expect("repeat create command");
    assert_eq!((created.id, &created.spec), (repeated.id, &repeated.spec));
    let state = fixture.agent.state();
    assert_eq!(state.instances.len(), 1);
    let create_requests = state.requests.iter().filter(|(line, _)| line.starts_with("PUT "));
    assert_eq!(
        create_requests.count(),
        3,
        "expected the original request, its retry and the repeated command"
    );
}

#[tokio::test]
async fn concurrent_creates_get_unique_names() {
    let fixture = setup().await;
    let creates = (0..8).map(|_| fixture.desktop.call::<Instance>(create_command(None)));
    let mut names: Vec<String> = futures::future::join_all(creates)
        .await
        .into_iter()
        .map(|created| created.expect("create instance").spec.name)
        .collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), 8);
}

#[tokio::test]
async fn create_tries_next_best_host_after_refusal() {
    let fixture = setup().await;
    let boreas = MockAgent::start(fixture.dir.path(), "boreas", 2);
    boreas.state().usage.memory_free_mib = Mib(7000);
    fixture.dialer.register("boreas", &boreas);
    fixture
        .desktop
        .call::<AddHostOutcome>(add_host_command("boreas", None))
        .await
        .expect("add host");
    fixture.desktop.connected_host("boreas").await;
    fixture
        .desktop
        .call::<Instance>(create_command(None))
        .await
        .expect("create instance");
    assert_eq!(boreas.state().instances.len(), 1, "boreas has more free memory");
    let out_of_memory = ApiError::new(ErrorCode::InsufficientMemory, "memory was allocated concurrently");
    boreas.state().create_errors.push_back(out_of_memory);
    fixture
        .desktop
        .call::<Instance>(create_command(None))
        .await
        .expect("create instance");
    assert_eq!(fixture.agent.state().instances.len(), 1);
}

#[tokio::test]
async fn oversized_instance_is_refused_with_needed_and_free_memory() {
    let fixture = setup().await;
    let oversized = Command::InstanceCreate {
        id: Uuid::now_v7(),
        host: None,
        request: tiny_request_with(|spec| spec.memory_mib = Mib(6144)),
    };
    let error = fixture
        .desktop
        .call::<Instance>(oversized)
        .await
        .expect_err("instance fits on no host")
        .error;
    assert_eq!(error.code, ErrorCode::InsufficientMemory);
    assert_eq!(error.details["needed_mib"], 6144.into());
    assert_eq!(error.details["free_mib"], 4096.into());
    assert!(
        error.message.contains("needs 6 GiB of memory, 4 GiB free"),
        "{}",
        error.message
    );
    let entries = fixture
        .desktop
        .wait_for_activity("the refusal is logged", |entry| {
            entry.kind == ActivityKind::CommandFailed
        })
        .await;
    assert_eq!(
        entries[0].error.as_ref().map(|error| error.code),
        Some(ErrorCode::InsufficientMemory)
    );
    assert_eq!(entries[0].request_id.as_deref(), Some("test-1"));
}

#[tokio::test]
async fn invalid_commands_are_rejected_without_side_effects() {
    let fixture = setup().await;
    let list = |limit| Command::ActivityList { before: None, limit };
    assert_eq!(fixture.desktop.call_err(list(0)).await, ErrorCode::OutOfRange);
    assert_eq!(fixture.desktop.call_err(list(201)).await, ErrorCode::OutOfRange);
    let set = Command::SettingsSet {
        settings: Settings {
            theme: ThemeChoice::Dark,
            language: Some("../en".into()),
            ..Settings::default()
        },
    };
    assert_eq!(fixture.desktop.call_err(set).await, ErrorCode::InvalidName);
    let set = Command::SettingsSet {
        settings: Settings {
            console_text_px: Some(200),
            ..Settings::default()
        },
    };
    assert_eq!(fixture.desktop.call_err(set).await, ErrorCode::OutOfRange);
    let initial_state: InitialState = fixture
        .desktop
        .call(Command::WindowOpen {})
        .await
        .expect("get initial state");
    assert_eq!(
        initial_state.settings,
        Settings::default(),
        "rejected settings must not be saved"
    );
    let command = Command::InstanceAct {
        host: Uuid::from_u128(9),
        instance: Uuid::from_u128(9),
        action: InstanceAction::Start,
    };
    assert_eq!(
        fixture.desktop.call_err(command).await,
        ErrorCode::MachineNotFound
    );
    let host = fixture.desktop.local_host().await.id;
    let command = Command::InstanceAct {
        host,
        instance: Uuid::from_u128(9),
        action: InstanceAction::Start,
    };
    assert_eq!(
        fixture.desktop.call_err(command).await,
        ErrorCode::InstanceNotFound
    );
    let bad_id = fixture
        .desktop
        .call_with_id::<InitialState>("a b", Command::WindowOpen {})
        .await;
    assert_eq!(
        bad_id.expect_err("request ID is invalid").error.code,
        ErrorCode::MalformedRequest
    );
}

#[tokio::test]
async fn settings_persist_across_restart() {
    let fixture = setup().await;
    let settings = Settings {
        theme: ThemeChoice::Dark,
        language: Some("zh-CN".into()),
        placement: PolicyName::Pack,
        view: ViewMode::List,
        console_text_px: Some(15),
        screen_reader: true,
        templates_collapsed: true,
        details_collapsed: true,
        zoom_percent: Some(125),
        ssh_aliases: false,
        source: Some("https://example.org/millpond.git".into()),
        import_servers: vec![millpond_backend::contract::SavedImportServer {
            kind: api::ImportSourceKind::Proxmox,
            address: "pve.example".into(),
            port: 22,
            user: "root".into(),
            fingerprint: "SHA256:source".into(),
        }],
    };
    let set = Command::SettingsSet {
        settings: settings.clone(),
    };
    fixture
        .desktop
        .call::<Settings>(set)
        .await
        .expect("save settings");
    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    // A single response gives a new window its settings, the templates and the current pool snapshot.
    let initial_state: InitialState = desktop
        .call(Command::WindowOpen {})
        .await
        .expect("get initial state");
    assert_eq!(initial_state.settings, settings);
    assert!(!initial_state.templates.is_empty());
    assert_eq!(initial_state.pool.hosts.len(), 1);
}

#[tokio::test]
async fn every_builtin_template_can_be_placed() {
    let fixture = setup().await;
    let templates: Vec<Template> = fixture
        .desktop
        .call(Command::TemplatesList {})
        .await
        .expect("list templates");
    assert!(!templates.is_empty());
    for template in templates {
        let request = InstanceRequest {
            name_prefix: template.name_prefix,
            spec: template.spec,
        };
        let preview: PlacementPreview = fixture
            .desktop
            .call(Command::PlacementPreview {
                request,
                is_migration: false,
            })
            .await
            .expect("preview placement");
        assert!(preview.best.is_some(), "{}", template.id);
    }
}

#[tokio::test]
async fn user_templates_persist_sort_first_and_omit_logins() {
    let fixture = setup().await;
    let save = |title: &str, memory: u32| {
        let mut spec = InstanceSpec::new("web-1", "debian-13", 1, Mib(memory));
        spec.first_boot = Some(CloudInitSettings {
            user: "ada".to_owned(),
            ssh_keys: vec!["ssh-ed25519 AAAA ada@laptop".to_owned()],
            time_zone: None,
            user_data: None,
        });
        let request = InstanceRequest {
            name_prefix: "web".to_owned(),
            spec,
        };
        Command::TemplateSave {
            title: title.to_owned(),
            request,
        }
    };
    for (title, memory) in [("Web server", 512), ("Database", 1024), (" Web server ", 2048)] {
        fixture
            .desktop
            .call::<Template>(save(title, memory))
            .await
            .expect("save template");
    }
    let result = fixture.desktop.call::<Template>(save(" \n ", 512)).await;
    assert_eq!(
        result.expect_err("title is blank").error.code,
        ErrorCode::InvalidName
    );

    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let templates: Vec<Template> = desktop
        .call(Command::TemplatesList {})
        .await
        .expect("list templates");
    let title_and_memory = |template: &Template| Some((template.title.clone()?, template.spec.memory_mib));
    let user_templates: Vec<_> = templates.iter().filter_map(title_and_memory).collect();
    assert_eq!(
        user_templates,
        [
            ("Web server".to_owned(), Mib(2048)),
            ("Database".to_owned(), Mib(1024))
        ]
    );
    let first = &templates[0];
    let cloud_init = first
        .spec
        .first_boot
        .as_ref()
        .expect("template has cloud-init settings");
    assert!(first.spec.name.is_empty() && cloud_init.user.is_empty() && cloud_init.ssh_keys.is_empty());

    let id = first.id.clone();
    desktop
        .call::<()>(Command::TemplateRemove { id })
        .await
        .expect("remove template");
    let templates: Vec<Template> = desktop
        .call(Command::TemplatesList {})
        .await
        .expect("list templates");
    assert_eq!(
        title_and_memory(&templates[0]).map(|(title, _)| title).as_deref(),
        Some("Database")
    );
}

#[tokio::test]
async fn template_survives_export_and_import() {
    let fixture = setup().await;
    let mut spec = InstanceSpec::new("", "debian-13", 2, Mib(1024));
    spec.disks = [Mib(10_240), Mib(2048)].map(DiskSpec::new).into();
    spec.first_boot = Some(CloudInitSettings {
        user: String::new(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: Some("#cloud-config\npackages: [nginx]\n".to_owned()),
    });
    let request = InstanceRequest {
        name_prefix: "web".to_owned(),
        spec,
    };
    let title = "Web server".to_owned();
    let save = Command::TemplateSave { title, request };
    let saved: Template = fixture.desktop.call(save).await.expect("save template");
    let export = |with_scripts| Command::TemplateExport {
        id: saved.id.clone(),
        with_scripts,
    };
    let refused = fixture.desktop.call::<SavedFile>(export(false)).await;
    assert_eq!(
        refused.expect_err("user data needs consent").error.code,
        ErrorCode::WrongState
    );
    let SavedFile { path } = fixture.desktop.call(export(true)).await.expect("export template");
    let imported: Template = fixture
        .desktop
        .call(Command::TemplateRead { path: path.clone() })
        .await
        .expect("import template");
    std::fs::remove_file(path).expect("remove exported file");
    let id = String::new();
    assert_eq!(imported, Template { id, ..saved });

    let export_builtin = Command::TemplateExport {
        id: "tiny-linux".to_owned(),
        with_scripts: false,
    };
    let result = fixture.desktop.call::<SavedFile>(export_builtin).await;
    assert_eq!(
        result
            .expect_err("built-in templates cannot be exported")
            .error
            .code,
        ErrorCode::InvalidName
    );
    let read_missing = Command::TemplateRead {
        path: "/nowhere/x.json".to_owned(),
    };
    let result = fixture.desktop.call::<Template>(read_missing).await;
    assert_eq!(
        result.expect_err("file does not exist").error.code,
        ErrorCode::BadLocalFile
    );
}

#[tokio::test]
async fn console_streams_both_directions_and_can_be_reopened() {
    let fixture = setup().await;
    let created: Instance = fixture
        .desktop
        .call(create_command(None))
        .await
        .expect("create instance");
    let host = fixture.desktop.local_host().await.id;
    let context = api::client::RequestContext::generate();
    for _ in 0..3 {
        let mut console = streams::open(
            &fixture.desktop.app,
            &context,
            host,
            StreamTarget::Console { instance: created.id },
        )
        .await
        .expect("open console");
        console.input.send("root\n".into()).await.expect("send input");
        let mut output = Vec::new();
        while !output.ends_with(b"root\n") {
            let chunk = tokio::time::timeout(WAIT_TIMEOUT, console.output.next())
                .await
                .expect("output arrives before the timeout");
            output.extend_from_slice(&chunk.expect("console is still open"));
        }
        assert_eq!(output, b"login: root\n");
    }
    let result = streams::open(
        &fixture.desktop.app,
        &context,
        host,
        StreamTarget::Console {
            instance: Uuid::from_u128(9),
        },
    )
    .await;
    assert_eq!(
        result.expect_err("instance does not exist").to_api().code,
        ErrorCode::InstanceNotFound
    );
}

#[tokio::test]
async fn usage_and_image_events_update_snapshot() {
    let fixture = setup().await;
    fixture.agent.emit_usage(73.0);
    fixture
        .desktop
        .wait_until("the usage sample arrives", |snapshot| {
            snapshot.hosts[0]
                .usage
                .as_ref()
                .is_some_and(|usage| usage.cpu_percent > 72.0)
        })
        .await;
    fixture.agent.emit(EventBody::ImagesChanged { images: vec![] });
    fixture
        .desktop
        .wait_until("the image list is empty", |snapshot| {
            snapshot.hosts[0].images.is_empty()
        })
        .await;
}

fn create_with_placement(host: Option<Uuid>, placement: Placement) -> Command {
    Command::InstanceCreate {
        id: Uuid::now_v7(),
        host,
        request: tiny_request_with(|spec| spec.placement = placement),
    }
}

#[tokio::test]
async fn draining_host_rejects_automatic_and_explicit_placement() {
    let fixture = setup().await;
    let host = fixture.desktop.local_host().await.id;
    let drain = Command::HostDrainSet { host, draining: true };
    fixture
        .desktop
        .call::<serde_json::Value>(drain)
        .await
        .expect("set drain state");
    let preview = Command::PlacementPreview {
        request: tiny_request(),
        is_migration: false,
    };
    let preview: PlacementPreview = fixture.desktop.call(preview).await.expect("preview placement");
    assert_eq!(preview.verdicts[0].refusals, [Refusal::Draining]);
    for target in [None, Some(host)] {
        assert_eq!(
            fixture.desktop.call_err(create_command(target)).await,
            ErrorCode::PlacementRule,
            "{target:?}"
        );
    }
    let requests = fixture.agent.state().requests.clone();
    assert!(
        !requests.iter().any(|(line, _)| line.starts_with("PUT ")),
        "the request must not reach the agent"
    );
}

fn drain_command(host: Uuid, draining: bool) -> Command {
    Command::HostDrainSet { host, draining }
}

#[tokio::test]
async fn drain_state_is_shared_between_desktops() {
    let fixture = setup().await;
    let other = TestDesktop::start(&fixture.dialer).await;
    let id_on_first = fixture.desktop.local_host().await.id;
    let id_on_second = other.local_host().await.id;
    for draining in [true, false] {
        fixture
            .desktop
            .call::<serde_json::Value>(drain_command(id_on_first, draining))
            .await
            .expect("set drain state");
        other
            .wait_until("the second desktop sees the drain state", |snapshot| {
                snapshot
                    .hosts
                    .iter()
                    .any(|host| host.id == id_on_second && host.draining == draining)
            })
            .await;
    }
}

#[tokio::test]
async fn drain_that_only_the_app_has_stored_reaches_the_upgraded_agent() {
    let mut fixture = setup().await;
    let old_agent_info = HostInfo {
        draining: None,
        ..fixture.agent.state().host.clone()
    };
    fixture.agent.emit(EventBody::HostChanged {
        host: old_agent_info.clone(),
    });
    let host = fixture.desktop.local_host().await.id;
    let supports_drain = |expected: bool| {
        move |snapshot: &PoolSnapshot| {
            let info = snapshot.hosts[0].info.as_ref();
            info.is_some_and(|info| info.draining.is_some() == expected)
        }
    };
    fixture
        .desktop
        .wait_until("the agent reports no drain support", supports_drain(false))
        .await;
    let pool = fixture.desktop.app.pool();
    assert!(pool.modify(|view| view.set_draining(host, true).is_some()));

    fixture.agent.stop().await;
    fixture.agent.restart();
    fixture
        .desktop
        .wait_until("the upgraded agent is connected", supports_drain(true))
        .await;
    assert_eq!(fixture.agent.state().host.draining, Some(true));
    assert!(fixture.desktop.local_host().await.draining);
}

#[tokio::test]
async fn hard_anti_affinity_prevents_sharing_a_host() {
    let fixture = setup().await;
    let anti_affinity = Placement {
        group: Some("web".into()),
        affinities: vec![Affinity {
            kind: AffinityKind::Apart,
            target: AffinityTarget::Group { name: "web".into() },
            hard: true,
        }],
        ..Placement::default()
    };
    let first: Instance = fixture
        .desktop
        .call(create_with_placement(None, anti_affinity.clone()))
        .await
        .expect("create first instance");
    assert_eq!(
        first.spec.placement, anti_affinity,
        "the host must store the placement rules"
    );
    let host = fixture.desktop.local_host().await.id;
    for target in [None, Some(host)] {
        let second = create_with_placement(target, anti_affinity.clone());
        assert_eq!(
            fixture.desktop.call_err(second).await,
            ErrorCode::PlacementRule,
            "{target:?}"
        );
    }
}

#[tokio::test]
async fn inventory_is_saved_to_reported_path() {
    let fixture = setup().await;
    fixture
        .desktop
        .call::<Instance>(create_command(None))
        .await
        .expect("create instance");
    let saved: SavedFile = fixture
        .desktop
        .call(Command::InventorySave {})
        .await
        .expect("save inventory");
    let text = std::fs::read_to_string(&saved.path).expect("read inventory file");
    std::fs::remove_file(&saved.path).expect("remove inventory file");
    let inventory = planner::inventory::Inventory::from_json(&text).expect("parse inventory");
    assert_eq!((inventory.machines.len(), inventory.instances.len()), (1, 1));
}

#[tokio::test]
async fn missing_image_blocks_creation_but_not_migration() {
    let fixture = setup().await;
    for is_migration in [true, false] {
        let request = crate::harness::tiny_request_with(|spec| spec.image = "own".to_owned());
        let preview: PlacementPreview = fixture
            .desktop
            .call(Command::PlacementPreview {
                request,
                is_migration,
            })
            .await
            .expect("preview placement");
        assert_eq!(preview.best.is_some(), is_migration);
    }
}

#[tokio::test]
async fn template_beyond_the_limit_is_refused_but_a_saved_one_can_be_replaced() {
    let fixture = setup().await;
    let save = |number: u32| Command::TemplateSave {
        title: format!("Template {number}"),
        request: InstanceRequest {
            name_prefix: "web".to_owned(),
            spec: InstanceSpec::new("web-1", "debian-13", 1, Mib(512)),
        },
    };
    for number in (1..=100).chain([1]) {
        fixture
            .desktop
            .call::<Template>(save(number))
            .await
            .expect("save template");
    }
    assert_eq!(fixture.desktop.call_err(save(101)).await, ErrorCode::OutOfRange);
}
