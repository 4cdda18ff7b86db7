//! Backups that survive the loss of their host: repositories on another host, and restoring an entire pool
//! from a backup directory and its recovery key.

use std::fs;
use std::path::{Path, PathBuf};

use api::client::{Client, ClientError, LocalConnector, RequestContext};
use api::{BackupConfig, BackupLocation, ClusterConfig, DiskSpec, ErrorCode, InstanceSpec, Mib};
use millpond_backend::commands::Command;
use millpond_backend::contract::{BackupAction, BackupActionResult, InstanceRequest, PoolHost, Template};
use rustix::process::Signal;
use support::{AgentOptions, AgentProcess, ExecTarget, wait_until_async};
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT, read_marker, write_marker};
use crate::backup_jobs::daily_job;
use crate::backups::{daily_backup_config, find_instance_id, restore_and_wait, wait_for_backup};
use crate::cluster_setup::{form_cluster, wait_for_peers};
use crate::desktop_user::DesktopUser;
use crate::failover::set_link_state;
use crate::migration::start_two_hosts_with_instance;

/// Starts a local agent and a desktop app that is connected to it.
pub async fn start_workstation() -> (AgentProcess, DesktopUser, PoolHost) {
    let options = AgentOptions {
        with_tiny_image: true,
        ..AgentOptions::default()
    };
    let agent = AgentProcess::start(ExecTarget::Local, options).expect("agent starts");
    let user = DesktopUser::with_local_agent(&agent).await;
    let host = user.local_host().await;
    (agent, user, host)
}

fn local_client(agent: &AgentProcess) -> Client {
    let socket = agent.socket();
    Client::new(std::sync::Arc::new(LocalConnector { socket }))
}

async fn cluster_config(agent: &AgentProcess) -> ClusterConfig {
    local_client(agent)
        .pool(&RequestContext::new("pool"))
        .await
        .expect("cluster configuration is returned")
}

pub async fn run_backup_action(
    user: &DesktopUser,
    host: &PoolHost,
    action: BackupAction,
) -> BackupActionResult {
    let command = Command::HostBackups {
        host: host.id,
        action,
    };
    user.invoke("backups", command)
        .await
        .expect("backup action succeeds")
}

pub async fn wait_for_backup_status(
    user: &DesktopUser,
    host: &PoolHost,
    description: &str,
    condition: impl Fn(&api::BackupStatus) -> bool,
) -> api::BackupStatus {
    let wait = wait_until_async(description, BOOT_TIMEOUT, async || {
        let status = run_backup_action(user, host, BackupAction::GetStatus)
            .await
            .backups;
        status.filter(&condition)
    });
    wait.await.expect(description)
}

mod long {
    use super::*;
    use crate::users::{add_student, sign_in};

    #[tokio::test(flavor = "multi_thread")]
    async fn backup_directory_and_recovery_key_restore_a_lost_pool() {
        let store = tempfile::tempdir().expect("temporary directory is created");
        let (agent, user, host) = start_workstation().await;
        let student = add_student(&local_client(&agent), "mei").await;
        let request = |name: &str| InstanceRequest {
            name_prefix: "shop".to_owned(),
            spec: InstanceSpec {
                disks: vec![DiskSpec::new(Mib(64))],
                ..InstanceSpec::new(name, "tiny-linux", 1, Mib(128))
            },
        };
        let saved: Result<Template, _> = user
            .invoke(
                "template",
                Command::TemplateSave {
                    title: "Shop".to_owned(),
                    request: request(""),
                },
            )
            .await;
        saved.expect("template is saved");
        let ids = [Uuid::now_v7(), Uuid::now_v7()];
        for (id, name) in ids.into_iter().zip(["shop", "files"]) {
            let command = Command::InstanceCreate {
                id,
                host: Some(host.id),
                request: request(name),
            };
            let created: Result<api::Instance, _> = user.invoke("create", command).await;
            created.expect("instance is created");
        }
        let job = Uuid::now_v7();
        let save = BackupAction::SaveJob {
            id: job,
            spec: daily_job(store.path()),
        };
        let key = run_backup_action(&user, &host, save)
            .await
            .new_key
            .expect("new recovery key is returned");
        run_backup_action(&user, &host, BackupAction::RunJob { id: job }).await;
        wait_for_backup_status(&user, &host, "both instances are backed up", |status| {
            let backed_up = status.instances.iter().filter(|entry| entry.taken_at.is_some());
            backed_up.count() == 2
        })
        .await;
        let pool = cluster_config(&agent).await;

        // Lose everything except the backup directory and the recovery key.
        drop((user, agent));
        let (agent, user, host) = start_workstation().await;
        assert_ne!(cluster_config(&agent).await.id, pool.id);
        let location = BackupLocation {
            folder: Some(store.path().display().to_string()),
            machine: None,
            key: Some(key),
        };
        let request = api::PoolRestoreRequest {
            place: location,
            ..api::PoolRestoreRequest::default()
        };
        let restored = run_backup_action(&user, &host, BackupAction::RestorePool { request }).await;
        let restored = restored.restored.expect("restore summary is returned");
        assert_eq!((restored.instances, restored.templates), (2, 1));
        assert_eq!(restored.name.as_ref(), Some(&pool.name));
        let finished = wait_for_backup_status(&user, &host, "the restore has finished", |status| {
            status.work.is_none()
        })
        .await;
        assert_eq!(finished.failed, None, "{}", agent.log());
        let names = user
            .wait_for_view("both instances are in the pool view", BOOT_TIMEOUT, |view| {
                let find_instance = |id| view.instances.iter().find(|placed| placed.instance.id == id);
                Some(ids.map(|id| find_instance(id).map(|placed| placed.instance.spec.name.clone())))
                    .filter(|names| names.iter().all(Option::is_some))
            })
            .await;
        assert_eq!(names, ["shop", "files"].map(|name| Some(name.to_owned())));
        let restored_pool = cluster_config(&agent).await;
        assert_eq!(
            (restored_pool.id, restored_pool.ipv4, restored_pool.ipv6),
            (pool.id, pool.ipv4, pool.ipv6)
        );
        let store: Vec<Template> = user
            .invoke("shelf", Command::TemplatesList {})
            .await
            .expect("templates are listed");
        assert_eq!(store[0].title.as_deref(), Some("Shop"));
        sign_in(&local_client(&agent), &student).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn repository_on_another_host_is_checked_and_repaired() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        write_marker(&atlas, id, "first").await;
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let config = BackupConfig {
            machine: Some(borea.info().await.id),
            ..daily_backup_config(Path::new(""), &key)
        };
        (atlas.client.enable_backups(&atlas.context, &config).await).expect("backups are enabled");
        let first = wait_for_backup(&atlas, id, None).await;

        let owner = atlas.info().await.id;
        let target_dir = (borea.agent.state_dir()).join(format!("backups-held/millpond-backups/{owner}"));
        let entries = |dir: PathBuf| {
            fs::read_dir(dir)
                .expect("directory is readable")
                .map(|entry| entry.expect("directory entry is readable").path())
        };
        let packs: Vec<PathBuf> = entries(target_dir.join("repository/data"))
            .flat_map(entries)
            .collect();
        for pack in &packs {
            let mut bytes = fs::read(pack).expect("pack file is read");
            bytes[20] ^= 1;
            fs::write(pack, bytes).expect("pack file is corrupted");
        }
        (atlas.client.check_backups(&atlas.context).await).expect("check is queued");
        wait_for_backup(&atlas, id, Some(first)).await;
        let checked = wait_until_async("the check has finished", BOOT_TIMEOUT, async || {
            let check = atlas.client.backups(&atlas.context).await.ok()?.check;
            check.filter(|check| !check.is_running)
        });
        let damage = checked
            .await
            .expect("check finishes")
            .damage
            .expect("check finds the damage");
        assert!(
            damage.is_repaired && damage.damaged_backups.len() == 1,
            "{damage:?}"
        );
        assert_eq!(entries(target_dir.join("damaged")).count(), packs.len());

        let default_location = BackupLocation::default();
        let found =
            (atlas.client.find_backups(&atlas.context, &default_location).await).expect("backups are listed");
        (restore_and_wait(&atlas, &found[0], &default_location, Some("web-2")).await)
            .expect("backup is restored");
        let restored = find_instance_id(&atlas, "web-2").await;
        atlas.wait_until_ready(restored).await;
        assert!(read_marker(&atlas, restored).await.contains("first"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backup_request_during_a_migration_is_refused_with_the_reason() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        let target = tempfile::tempdir().expect("temporary directory is created");
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let config = daily_backup_config(target.path(), &key);
        (atlas.client.enable_backups(&atlas.context, &config).await).expect("backups are enabled");
        wait_for_backup(&atlas, id, None).await;
        let migration = api::MigrateInstance {
            machine: borea.info().await.id,
        };
        (atlas
            .client
            .migrate_instance(&atlas.context, id, &migration)
            .await)
            .expect("migration starts");
        // Freeze the destination so that the migration cannot finish.
        borea.netns.signal_processes("", Signal::STOP);
        let refused = atlas.client.run_backups(&atlas.context).await;
        borea.netns.signal_processes("", Signal::CONT);
        let Err(ClientError::Refused { error, .. }) = refused else {
            panic!("{refused:#?}")
        };
        assert!(error.message.contains("web-1 while it is migrating"), "{error:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn remote_repository_restores_on_any_host_with_the_recovery_key() {
        let hosts = [AgentHost::new(), AgentHost::new(), AgentHost::new()];
        let [atlas, borea, cellar] = &hosts;
        atlas.netns.connect(&borea.netns).expect("hosts are connected");
        borea.netns.connect(&cellar.netns).expect("hosts are connected");
        form_cluster(&[atlas, borea, cellar]).await;
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = atlas.create_instance_with("web-1", with_disk).await;
        let repository_host = wait_for_peers(borea, 2).await.id;
        atlas.wait_until_ready(id).await;
        write_marker(atlas, id, "first").await;

        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let config = BackupConfig {
            folder: String::new(),
            machine: Some(repository_host),
            ..daily_backup_config(Path::new(""), &key)
        };
        let enabled = atlas.client.enable_backups(&atlas.context, &config).await;
        enabled.unwrap_or_else(|err| panic!("{err:?}\n{}\n{}", atlas.agent.log(), borea.agent.log()));
        wait_for_backup(atlas, id, None).await;
        write_marker(atlas, id, "second").await;

        // Restore on the source host, on the host that stores the repository, and on a third host.
        let with_key = |private: &str| BackupLocation {
            machine: Some(repository_host),
            key: Some(private.to_owned()),
            ..BackupLocation::default()
        };
        let default_location = BackupLocation::default();
        for (host, location, name) in [
            (atlas, default_location, "web-atlas"),
            (borea, with_key(&key.private), "web-borea"),
            (cellar, with_key(&key.private), "web-cellar"),
        ] {
            let found = host.client.find_backups(&host.context, &location).await;
            let found = found.unwrap_or_else(|err| panic!("{name}: {err:?}\n{}", host.agent.log()));
            // Instances restored in earlier iterations are backed up too, so select the original.
            let found = found.iter().find(|backup| backup.instance == id);
            let restored = restore_and_wait(
                host,
                found.expect("original instance has a backup"),
                &location,
                Some(name),
            )
            .await;
            restored.expect("backup is restored");
            let restored_id = find_instance_id(host, name).await;
            host.wait_until_ready(restored_id).await;
            assert!(read_marker(host, restored_id).await.contains("first"), "{name}");
        }
        let wrong_key = cellar
            .client
            .recovery_key(&cellar.context)
            .await
            .expect("recovery key is generated");
        let refused = cellar
            .client
            .find_backups(&cellar.context, &with_key(&wrong_key.private))
            .await;
        let Err(ClientError::Refused { error, .. }) = refused else {
            panic!("{refused:#?}")
        };
        assert_eq!(error.code, ErrorCode::BackupFailed);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restore_keeps_identity_and_orphans_the_instance_on_the_failed_host() {
        let (atlas, borea, id, address) = start_two_hosts_with_instance().await;
        let backup_dir = tempfile::tempdir().expect("temporary directory is created");
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let config = daily_backup_config(backup_dir.path(), &key);
        atlas
            .client
            .enable_backups(&atlas.context, &config)
            .await
            .expect("backups are enabled");
        wait_for_backup(&atlas, id, None).await;

        set_link_state(&atlas, "down");
        let location = BackupLocation {
            folder: Some(config.folder),
            machine: None,
            key: Some(key.private),
        };
        let found = borea.client.find_backups(&borea.context, &location).await;
        let restored =
            restore_and_wait(&borea, &found.expect("backups are listed")[0], &location, None).await;
        restored.expect("backup is restored");
        let instance = borea.wait_until_ready(id).await;
        assert_eq!(instance.spec.name, "web-1");
        assert_eq!(
            instance.address.expect("instance has an address").to_string(),
            address
        );

        set_link_state(&atlas, "up");
        let orphan = wait_until_async("the original instance is orphaned", BOOT_TIMEOUT, async || {
            let instances = atlas.client.instances(&atlas.context).await.ok()?;
            instances
                .into_iter()
                .find(|candidate| candidate.left_of.is_some())
        });
        let orphan = orphan.await;
        orphan.unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
    }
}
