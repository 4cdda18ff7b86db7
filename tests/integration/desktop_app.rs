//! The desktop app's backend, driven by UI commands without a window, against real agents.

use std::time::Duration;

use api::{BootProgress, Instance, InstanceSpec, Mib, RunState};
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    AddHostOutcome, AddHostRequest, BackupAction, ConnectionState, HostAddress, InstanceAction,
    InstanceRequest, LoginCredentials, PlacedInstance, PoolHost, PoolSnapshot, Template,
};
use support::{
    AgentOptions, AgentProcess, ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions,
    TestHost, wait_until,
};
use uuid::Uuid;

use crate::desktop_user::{DesktopUser, is_connected};
use crate::disaster_recovery::{run_backup_action, wait_for_backup_status};

/// Generous, because emulated guests share two cores with all other tests.
const BOOT_TIMEOUT: Duration = Duration::from_secs(180);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time within which the app must show a host as unreachable.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Creates a Tiny Linux instance on a host.
async fn create_instance(user: &DesktopUser, request_id: &str, host_id: Uuid) -> Instance {
    let command = Command::InstanceCreate {
        id: Uuid::now_v7(),
        host: Some(host_id),
        request: tiny_linux_request(),
    };
    user.invoke(request_id, command)
        .await
        .expect("instance is created")
}

fn find_host(view: &PoolSnapshot, id: Uuid) -> Option<&PoolHost> {
    view.hosts.iter().find(|host| host.id == id)
}

fn find_instance(view: &PoolSnapshot, id: Uuid) -> Option<&PlacedInstance> {
    view.instances.iter().find(|placed| placed.instance.id == id)
}

fn tiny_linux_request() -> InstanceRequest {
    InstanceRequest {
        name_prefix: "tiny".into(),
        spec: InstanceSpec::new("", "tiny-linux", 1, Mib(128)),
    }
}

fn add_host_command(host: &str, accepted_fingerprint: Option<String>) -> Command {
    Command::HostAdd {
        request: AddHostRequest {
            address: HostAddress::Ssh {
                host: host.into(),
                user: None,
                port: None,
                identity_file: None,
            },
            name: Some("atlas".into()),
            credentials: LoginCredentials {
                accepted_fingerprints: accepted_fingerprint.into_iter().collect(),
                ..LoginCredentials::default()
            },
        },
    }
}

/// Returns the PID of the instance's QEMU process, in any network namespace.
fn guest_pid(instance: Uuid) -> Option<u32> {
    let id = instance.to_string();
    let processes = std::fs::read_dir("/proc").expect("/proc is readable").flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut guests = pids.filter(|pid: &u32| {
        let cmdline = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let cmdline = String::from_utf8_lossy(&cmdline);
        cmdline.contains("qemu-system") && cmdline.contains(&id)
    });
    guests.next()
}

/// A host in its own network namespace, with an agent and an SSH server.
struct RemoteHost {
    // Drop order matters: dropping the host last kills any process that is left on it.
    server: SshServer,
    _agent: AgentProcess,
    host: TestHost,
}

/// Starts a remote host whose SSH server accepts `key`.
fn start_remote_host(key: SshKey) -> RemoteHost {
    let host = TestHost::new().expect("host is created");
    let place = ExecTarget::TestHost(&host);
    let program = support::host_runner().expect("agent binary is built");
    host.install_binary(&program).expect("agent binary is installed");
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    let agent = AgentProcess::start(place, options).expect("agent starts");
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(place, &options).expect("sshd starts");
    RemoteHost {
        server,
        _agent: agent,
        host,
    }
}

fn start_local_agent() -> AgentProcess {
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    AgentProcess::start(ExecTarget::Local, options).expect("agent starts")
}

/// Adds the host as a user would: checks the presented fingerprint, then accepts it.
async fn add_and_accept(user: &DesktopUser, remote: &RemoteHost) -> PoolHost {
    let address = remote.host.address().to_string();
    let first_attempt = user.invoke("add-1", add_host_command(&address, None)).await;
    let Ok(AddHostOutcome::ConfirmHostKey { host_key }) = first_attempt else {
        panic!("expected a host key confirmation, got {first_attempt:?}");
    };
    let expected = remote.server.host_keys[0]
        .fingerprint()
        .expect("fingerprint is computed");
    assert_eq!(host_key.fingerprint, expected);
    assert_eq!(
        user.pool_view().await.hosts.len(),
        1,
        "only the local host is listed before the key is accepted"
    );

    let second_attempt = user
        .invoke("add-2", add_host_command(&address, Some(host_key.fingerprint)))
        .await;
    let Ok(AddHostOutcome::Added { host }) = second_attempt else {
        panic!(
            "expected the host to be added after accepting its key, got {second_attempt:?}\n{}",
            remote.server.log()
        );
    };
    assert!(is_connected(&host), "{:?}", host.connection);
    host
}

#[tokio::test]
async fn two_desktops_share_their_templates() {
    let agent = AgentProcess::start(ExecTarget::Local, AgentOptions::default()).expect("agent starts");
    let (first, second) = (
        DesktopUser::with_local_agent(&agent).await,
        DesktopUser::with_local_agent(&agent).await,
    );
    let save = Command::TemplateSave {
        title: "Shop".to_owned(),
        request: tiny_linux_request(),
    };
    let saved: Template = first.invoke("save", save).await.expect("template is saved");
    let wait_for = async |user: &DesktopUser, is_listed: bool| {
        let check = async || {
            let templates: Vec<Template> = user.invoke("list", Command::TemplatesList {}).await.ok()?;
            (templates.iter().any(|template| template.id == saved.id) == is_listed).then_some(())
        };
        support::wait_until_async("the change", REQUEST_TIMEOUT, check)
            .await
            .expect("the other desktop sees it");
    };
    wait_for(&second, true).await;
    let remove = Command::TemplateRemove { id: saved.id.clone() };
    second
        .invoke::<()>("remove", remove)
        .await
        .expect("template is removed");
    wait_for(&first, false).await;
}

#[tokio::test]
async fn users_of_one_agent_see_each_others_instances() {
    let agent = start_local_agent();
    let (anna, bela) = (
        DesktopUser::with_local_agent(&agent).await,
        DesktopUser::with_local_agent(&agent).await,
    );
    let anna_host_id = anna.local_host().await.id;
    let bela_host_id = bela.local_host().await.id;
    let first = create_instance(&anna, "anna-1", anna_host_id).await;
    let second = create_instance(&bela, "bela-1", bela_host_id).await;
    for user in [&anna, &bela] {
        user.wait_for_view("both instances are shown", REQUEST_TIMEOUT, |view| {
            let both = [first.id, second.id].map(|id| find_instance(view, id));
            both.iter().all(Option::is_some).then_some(())
        })
        .await;
    }
    assert_ne!(
        first.spec.name, second.spec.name,
        "the second generated name must differ from the first"
    );

    let command = Command::InstanceAct {
        host: bela_host_id,
        instance: first.id,
        action: InstanceAction::Delete,
    };
    let deleted: Result<Option<Instance>, _> = bela.invoke("bela-2", command).await;
    deleted.expect("any user of the agent may delete an instance");
    anna.wait_for_view("the other user's deletion is shown", REQUEST_TIMEOUT, |view| {
        find_instance(view, first.id).is_none().then_some(())
    })
    .await;
    anna.app.shut_down().await;
    bela.app.shut_down().await;
}

#[tokio::test]
async fn ui_request_id_appears_in_the_agent_log() {
    let agent = start_local_agent();
    let user = DesktopUser::with_local_agent(&agent).await;
    let host_id = user.local_host().await.id;
    let request_id = format!("click-{}", Uuid::now_v7());
    create_instance(&user, &request_id, host_id).await;
    let logged = wait_until("the agent logs the request", REQUEST_TIMEOUT, || {
        agent.log().contains(&request_id).then_some(())
    });
    logged.unwrap_or_else(|err| panic!("{err}: {request_id} is not in:\n{}", agent.log()));
    user.app.shut_down().await;
}

#[tokio::test]
async fn added_hosts_form_one_pool_that_a_second_desktop_joins() {
    let (local_agent, desktop) = (
        start_local_agent(),
        SshClientHome::new().expect("desktop home is created"),
    );
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let remote = start_remote_host(key);
    let anna = DesktopUser::start(local_agent.socket(), desktop.ssh_options()).await;
    anna.local_host().await;
    let atlas = add_and_accept(&anna, &remote).await.id;
    let wait_for_common_pool = async |user: &DesktopUser, count: usize| {
        let description = "all hosts have the same cluster configuration";
        user.wait_for_view(description, REQUEST_TIMEOUT, |view| {
            let memberships: Option<Vec<_>> = view
                .hosts
                .iter()
                .map(|host| host.info.as_ref()?.pool.clone())
                .collect();
            let memberships = memberships.filter(|memberships| memberships.len() == count)?;
            let first = memberships.first()?.clone();
            let mut numbers: Vec<u32> = memberships.iter().map(|membership| membership.number).collect();
            numbers.sort_unstable();
            numbers.dedup();
            let is_consistent = memberships
                .iter()
                .all(|membership| (membership.id, &membership.revision) == (first.id, &first.revision));
            (is_consistent && numbers.len() == count).then_some(first)
        })
        .await
    };
    let pool = wait_for_common_pool(&anna, 2).await;

    let set_site = Command::HostSiteSet {
        host: atlas,
        site: "cellar".into(),
    };
    anna.invoke::<()>("site", set_site).await.expect("site is set");
    let second_agent = start_local_agent();
    let bela = DesktopUser::start(second_agent.socket(), desktop.ssh_options()).await;
    bela.local_host().await;
    let added = bela
        .invoke("add", add_host_command(&remote.host.address().to_string(), None))
        .await;
    let Ok(AddHostOutcome::Added { host }) = added else {
        panic!("expected the host key to be known already, got {added:?}");
    };
    assert_eq!(
        host.info.and_then(|host| host.pool?.site).as_deref(),
        Some("cellar")
    );
    assert_eq!(
        wait_for_common_pool(&bela, 2).await.id,
        pool.id,
        "the second desktop's host must join the existing pool"
    );
    for user in [anna, bela] {
        user.app.shut_down().await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn backup_target_and_its_key_reach_a_host_that_is_added_outside_the_cluster_network() {
        let desktop = SshClientHome::new().expect("desktop home is created");
        let key = SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "")
            .expect("key is generated");
        let folder = api::SftpFolder {
            host: "127.0.0.1".to_owned(),
            port: 1,
            user: "backup".to_owned(),
            path: "/srv".to_owned(),
            host_key: Some(key.public.trim().to_owned()),
        };
        let (local_agent, remote) = (start_local_agent(), start_remote_host(key));
        let user = DesktopUser::start(local_agent.socket(), desktop.ssh_options()).await;
        let (local, id) = (user.local_host().await, Uuid::now_v7());
        let target = Box::new(api::SetRemoteTarget {
            spec: api::RemoteTargetSpec {
                name: "NAS".to_owned(),
                s3: None,
                sftp: Some(folder),
            },
            secret_access_key: None,
        });
        run_backup_action(&user, &local, BackupAction::SaveTarget { id, target }).await;

        let atlas = add_and_accept(&user, &remote).await;
        wait_for_backup_status(&user, &atlas, "the target has arrived", |status| {
            (status.remote_targets.iter().flatten()).any(|target| target.id == id)
        })
        .await;
        let key_on = async |host: &PoolHost| {
            let result = run_backup_action(&user, host, BackupAction::GetTargetKey { id }).await;
            result.target_key.expect("key is returned")
        };
        assert_eq!(key_on(&atlas).await, key_on(&local).await);
        user.app.shut_down().await;
    }

    #[tokio::test]
    async fn instance_on_an_ssh_host_survives_a_network_outage() {
        let desktop = SshClientHome::new().expect("desktop home is created");
        let key = SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "")
            .expect("key is generated");
        let remote = start_remote_host(key);
        let user = DesktopUser::start("/nowhere/api.sock".into(), desktop.ssh_options()).await;
        let atlas = add_and_accept(&user, &remote).await.id;

        let id = create_instance(&user, "create-1", atlas).await.id;
        let before = user
            .wait_for_view("the guest is ready", BOOT_TIMEOUT, |view| {
                let instance = &find_instance(view, id)?.instance;
                assert_ne!(instance.state, RunState::Failed, "{:?}", instance.failure);
                (instance.progress == Some(BootProgress::Ready)).then(|| instance.clone())
            })
            .await;
        let pid = guest_pid(id).expect("guest process is running");

        remote.host.cut_link().expect("link goes down");
        let view = user
            .wait_for_view("the host is shown as unreachable", UNREACHABLE_TIMEOUT, |view| {
                let connection = &find_host(view, atlas)?.connection;
                matches!(connection, ConnectionState::Unreachable { .. }).then(|| view.clone())
            })
            .await;
        let last_known = find_instance(&view, id).expect("last known state stays in the pool view");
        assert_eq!(
            (last_known.host, last_known.instance.state),
            (atlas, RunState::Running)
        );
        assert_eq!(guest_pid(id), Some(pid), "the outage must not affect the guest");

        remote.host.restore_link().expect("link comes back up");
        let view = user
            .wait_for_view("the host is connected again", REQUEST_TIMEOUT, |view| {
                is_connected(find_host(view, atlas)?).then(|| view.clone())
            })
            .await;
        let after = &find_instance(&view, id)
            .expect("instance is in the pool view")
            .instance;
        assert_eq!(after.state, RunState::Running);
        assert_eq!(after.started_at, before.started_at, "the guest must not restart");
        assert_eq!(guest_pid(id), Some(pid));
        user.app.shut_down().await;
        assert_eq!(guest_pid(id), Some(pid), "the guest must outlive the app");
    }
}

#[tokio::test]
async fn adding_a_host_names_a_slow_login_shell() {
    let desktop = SshClientHome::new().unwrap();
    let key = SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").unwrap();
    let host = TestHost::new().unwrap();
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        config: "ForceCommand sleep 600".into(),
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).unwrap();
    let address = host.address().to_string();
    desktop.trust_host_keys(&address, &server).unwrap();
    let user = DesktopUser::start(host.dir().join("none.sock"), desktop.ssh_options()).await;
    let outcome = user
        .invoke::<AddHostOutcome>("add", add_host_command(&address, None))
        .await;
    let error = format!("{:?}", outcome.unwrap_err());
    assert!(
        error.contains("login_shell") && error.contains(".bashrc"),
        "{error}"
    );
}
