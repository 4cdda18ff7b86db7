//! A secret that a Linux guest seals in its TPM survives everything that preserves the guest's disk.

use api::{DiskSpec, Instance, InstanceSpec, Mib, RunState, TakeSnapshot};
use rustix::process::Signal;
use support::wait_until_async;
use uuid::Uuid;

use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
use crate::guest_console::run_in_guest;
use crate::migration::wait_for_instance;

// Commands are in hex. Source: TCG, "Trusted Platform Module Library", part 3.
const OWNER: &str = "40000001";
/// Handles of the first loaded object, and of the sealed object once it is persistent.
const LOADED: &str = "80000000";
const SEALED: &str = "81000001";
/// Authorization with an empty password.
const AUTHORIZATION: &str = "00000009400000090000000000";
/// Matches the command line of swtpm.
const SWTPM: &str = "\0--tpm2\0";

/// Sends a command to the guest's TPM. Returns the response's parameters, or `None` if the TPM refuses.
async fn tpm_command(host: &AgentHost, id: Uuid, tag: &str, body: &str) -> Option<String> {
    let length = body.len() / 2 + 6;
    let exchange =
        format!("echo {tag}{length:08x}{body} | xxd -r -p >&3; dd bs=4096 count=1 <&3 2>&- | xxd -p -c 64");
    let command = format!("({exchange}) 3<>/dev/tpm0 | sed 's/^/r''esponse=/'");
    let output = run_in_guest(&mut host.shell(id).await, &command).await;
    let response = output.lines().find_map(|line| line.strip_prefix("response="));
    let response = response.unwrap_or_else(|| panic!("the TPM did not respond: {output}"));
    response[12..].strip_prefix("00000000").map(str::to_owned)
}

/// Seals `secret` in the TPM, replacing any earlier one.
async fn seal(host: &AgentHost, id: Uuid, secret: u32) {
    let evict_control = |object: &str| format!("00000120{OWNER}{object}{AUTHORIZATION}{SEALED}");
    tpm_command(host, id, "8002", &evict_control(SEALED)).await;
    let (sensitive, template) = (
        format!("000800000004{secret:08x}"),
        "000e0008000b00000452000000100000",
    );
    let create_primary = format!("00000131{OWNER}{AUTHORIZATION}{sensitive}{template}000000000000");
    let flush = format!("00000165{LOADED}");
    for (tag, body) in [
        ("8002", create_primary),
        ("8002", evict_control(LOADED)),
        ("8001", flush),
    ] {
        let response = tpm_command(host, id, tag, &body).await;
        response.expect("the TPM accepts the command");
    }
}

pub async fn unseal(host: &AgentHost, id: Uuid) -> Option<u32> {
    host.wait_until_ready(id).await;
    let response = tpm_command(host, id, "8002", &format!("0000015e{SEALED}{AUTHORIZATION}")).await?;
    u32::from_str_radix(&response[12..20], 16).ok()
}

/// Boots a guest with a TPM and a disk, and seals the secret 1.
pub async fn create_with_secret(host: &AgentHost, customize: impl FnOnce(&mut InstanceSpec)) -> Uuid {
    let with_tpm = |spec: &mut InstanceSpec| {
        spec.disks = vec![DiskSpec::new(Mib(64))];
        spec.hardware_mut().tpm = true;
        customize(spec);
    };
    let id = host.create_instance_with("vault", with_tpm).await;
    host.wait_until_ready(id).await;
    seal(host, id, 1).await;
    id
}

pub async fn take_snapshot(host: &AgentHost, id: Uuid, memory: bool) -> Uuid {
    let snapshot = Uuid::now_v7();
    let request = TakeSnapshot {
        name: snapshot.to_string(),
        without_identity: false,
        memory,
    };
    let started = host
        .client
        .take_snapshot(&host.context, id, snapshot, &request)
        .await;
    started.expect("snapshot starts");
    let is_taken = |instance: &Instance| {
        let mut snapshots = instance.snapshots.iter();
        snapshots.any(|taken| {
            taken.id == snapshot && taken.consistency.is_some() && taken.memory_mib.is_some() == memory
        })
    };
    wait_for_instance(host, id, "the snapshot is taken", is_taken).await;
    snapshot
}

pub async fn roll_back(host: &AgentHost, id: Uuid, snapshot: Uuid) {
    let before = host.wait_until_ready(id).await.started_at;
    let started = host.client.revert(&host.context, id, snapshot).await;
    started.expect("rollback starts");
    let has_restarted =
        |instance: &Instance| instance.state == RunState::Running && instance.started_at != before;
    wait_for_instance(host, id, "the guest has restarted", has_restarted).await;
}

async fn wait_for_swtpm_exit(host: &AgentHost) {
    let exited = wait_until_async("swtpm has exited", BOOT_TIMEOUT, async || {
        (host.netns.signal_processes(SWTPM, Signal::CONT) == 0).then_some(())
    });
    exited.await.expect("swtpm ends with its guest");
}

mod long {
    use std::path::PathBuf;

    use api::{BackupLocation, CloneInstance, Firmware, PromoteReplica, RestoreInstance, StopInstance};
    use support::ExecTarget;

    use super::*;
    use crate::agent_host::add_shared_storage;
    use crate::backups::{daily_backup_config, find_instance_id, restore_and_wait, wait_for_backup};
    use crate::migration::{disconnect, migrate, replicate, start_two_hosts};

    fn instance_dir(host: &AgentHost, id: Uuid) -> PathBuf {
        host.agent.state_dir().join(format!("instances/{id}"))
    }

    async fn force_stop(host: &AgentHost, id: Uuid) {
        let stopped = host.client.stop(&host.context, id, &StopInstance::force()).await;
        stopped.expect("stop is accepted");
        let is_stopped = |instance: &Instance| instance.state == RunState::Stopped;
        wait_for_instance(host, id, "the instance has stopped", is_stopped).await;
    }

    async fn start(host: &AgentHost, id: Uuid) {
        host.client
            .start(&host.context, id)
            .await
            .expect("instance starts");
    }

    async fn promote(host: &AgentHost, id: Uuid) {
        let request = PromoteReplica::for_failover(true);
        let promoted = host.client.promote_replica(&host.context, id, request).await;
        promoted.unwrap_or_else(|err| panic!("{err:?}\n{}", host.agent.log()));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn secret_follows_memory_snapshots_clones_and_the_recycle_bin() {
        let atlas = AgentHost::new();
        let (client, context) = (&atlas.client, &atlas.context);
        let id = create_with_secret(&atlas, |_| {}).await;
        let snapshot = take_snapshot(&atlas, id, true).await;
        seal(&atlas, id, 2).await;

        let clone = CloneInstance {
            id: Uuid::now_v7(),
            name: "twin".to_owned(),
            start: true,
        };
        let cloned = client.clone_instance(context, id, snapshot, &clone).await;
        cloned.expect("instance is cloned");
        assert_eq!(unseal(&atlas, clone.id).await, Some(1));
        force_stop(&atlas, clone.id).await;

        roll_back(&atlas, id, snapshot).await;
        assert_eq!(unseal(&atlas, id).await, Some(1));
        let saved = instance_dir(&atlas, id).join(format!("tpm-state-{snapshot}"));
        assert!(saved.exists());
        let deleted = client.delete_snapshot(context, id, snapshot).await;
        deleted.expect("snapshot is deleted");
        let removed = wait_until_async("the snapshot's TPM state is gone", BOOT_TIMEOUT, async || {
            (!saved.exists()).then_some(())
        });
        removed.await.expect("state is removed with its snapshot");

        client.delete(context, id).await.expect("instance is deleted");
        wait_for_swtpm_exit(&atlas).await;
        let restored = wait_until_async("the instance is restored", BOOT_TIMEOUT, async || {
            client
                .restore(context, id, &RestoreInstance { name: None })
                .await
                .ok()
        });
        restored.await.expect("instance leaves the recycle bin");
        start(&atlas, id).await;
        assert_eq!(unseal(&atlas, id).await, Some(1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn secret_survives_the_agent_and_the_loss_of_swtpm() {
        let mut atlas = AgentHost::new();
        let id = create_with_secret(&atlas, |_| {}).await;
        atlas.agent.kill();
        let restarted = atlas.agent.restart(ExecTarget::TestHost(&atlas.netns));
        restarted.expect("agent restarts");
        assert_eq!(unseal(&atlas, id).await, Some(1));

        assert_eq!(atlas.netns.signal_processes(SWTPM, Signal::KILL), 1);
        let is_reported = |instance: &Instance| format!("{instance:?}").contains("lost its TPM");
        wait_for_instance(&atlas, id, "the lost TPM is reported", is_reported).await;
        force_stop(&atlas, id).await;
        start(&atlas, id).await;
        assert_eq!(unseal(&atlas, id).await, Some(1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn secret_and_uefi_variables_follow_live_and_offline_migration() {
        let (atlas, borea) = start_two_hosts().await;
        let with_uefi = |spec: &mut InstanceSpec| {
            spec.memory_mib = Mib(256);
            spec.hardware_mut().firmware = Some(Firmware::Uefi);
        };
        let id = create_with_secret(&atlas, with_uefi).await;
        let snapshot = take_snapshot(&atlas, id, false).await;
        let read = |host: &AgentHost, name: &str| {
            std::fs::read(instance_dir(host, id).join(name)).expect("store exists")
        };
        let names = [
            "uefi-variables.raw".to_owned(),
            format!("uefi-variables-{snapshot}"),
        ];
        let variables = names.each_ref().map(|name| read(&atlas, name));
        seal(&atlas, id, 2).await;

        let started_at = atlas.wait_until_ready(id).await.started_at;
        migrate(&atlas, &borea, id).await;
        assert_eq!(
            borea.wait_until_ready(id).await.started_at,
            started_at,
            "{}",
            atlas.agent.log()
        );
        assert_eq!(unseal(&borea, id).await, Some(2));
        wait_for_swtpm_exit(&atlas).await;

        seal(&borea, id, 3).await;
        force_stop(&borea, id).await;
        migrate(&borea, &atlas, id).await;
        assert!(names.each_ref().map(|name| read(&atlas, name)) == variables);
        start(&atlas, id).await;
        assert_eq!(unseal(&atlas, id).await, Some(3));
        roll_back(&atlas, id, snapshot).await;
        assert_eq!(unseal(&atlas, id).await, Some(1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failover_uses_the_secret_of_the_replica() {
        let (atlas, borea) = start_two_hosts().await;
        let id = create_with_secret(&atlas, |_| {}).await;
        replicate(&atlas, &borea, id).await;
        seal(&atlas, id, 2).await;
        disconnect(&atlas);
        promote(&borea, id).await;
        assert_eq!(unseal(&borea, id).await, Some(1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failover_on_shared_storage_uses_the_latest_secret() {
        let (atlas, borea) = start_two_hosts().await;
        let (nas, storage) = add_shared_storage(&[&atlas, &borea]).await;
        let id = create_with_secret(&atlas, |spec| spec.disks[0].storage = Some(storage)).await;
        replicate(&atlas, &borea, id).await;
        seal(&atlas, id, 2).await;
        let published = wait_until_async("the TPM state is on the storage", BOOT_TIMEOUT, async || {
            let current = std::fs::read(instance_dir(&atlas, id).join("tpm/tpm2-00.permall")).ok()?;
            let mut dirs = std::fs::read_dir(nas.path().join("millpond/instances"))
                .ok()?
                .flatten();
            dirs.any(|dir| std::fs::read(dir.path().join("tpm-state")).is_ok_and(|state| state == current))
                .then_some(())
        });
        published.await.expect("state is published");
        disconnect(&atlas);
        atlas.netns.cut_power().expect("host powers off");
        promote(&borea, id).await;
        assert_eq!(unseal(&borea, id).await, Some(2));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backup_restores_the_secret_and_those_of_its_snapshots() {
        let (atlas, dir) = (
            AgentHost::new(),
            tempfile::tempdir().expect("temporary directory is created"),
        );
        let (client, context) = (&atlas.client, &atlas.context);
        let id = create_with_secret(&atlas, |_| {}).await;
        let snapshot = take_snapshot(&atlas, id, false).await;
        seal(&atlas, id, 2).await;
        let key = client
            .recovery_key(context)
            .await
            .expect("recovery key is generated");
        let enabled = client
            .enable_backups(context, &daily_backup_config(dir.path(), &key))
            .await;
        enabled.expect("backups are enabled");
        wait_for_backup(&atlas, id, None).await;
        seal(&atlas, id, 3).await;

        let location = BackupLocation::default();
        let backups = client
            .find_backups(context, &location)
            .await
            .expect("backups are listed");
        let restored = restore_and_wait(&atlas, &backups[0], &location, Some("restored")).await;
        restored.expect("backup is restored");
        let restored = find_instance_id(&atlas, "restored").await;
        assert_eq!(unseal(&atlas, restored).await, Some(2));
        roll_back(&atlas, restored, snapshot).await;
        assert_eq!(unseal(&atlas, restored).await, Some(1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn secret_follows_a_rollback_and_swtpm_ends_with_its_guest() {
        let atlas = AgentHost::new();
        let id = create_with_secret(&atlas, |_| {}).await;
        let snapshot = take_snapshot(&atlas, id, false).await;
        seal(&atlas, id, 2).await;
        assert_eq!(unseal(&atlas, id).await, Some(2));
        roll_back(&atlas, id, snapshot).await;
        assert_eq!(unseal(&atlas, id).await, Some(1));

        assert_eq!(atlas.netns.signal_processes(SWTPM, Signal::CONT), 1);
        assert_eq!(atlas.netns.signal_processes("\0-tpmdev\0", Signal::KILL), 1);
        wait_for_swtpm_exit(&atlas).await;
    }
}
