//! Live and offline migration, replication, and manual failover to a replica after a host failure. Also covers
//! what a reinstall and a restore from the recycle bin preserve.

use api::{
    BootProgress, CloudInitSettings, DiskSpec, Instance, InstanceSpec, Mib, MigrateInstance, MigrationPhase,
    PortForwardSpec, PromoteReplica, ReplicationConfig, RestoreInstance, RunState, Schedule, SnapshotPolicy,
    StopInstance, TakeSnapshot,
};
use serde_json::json;
use support::label_reader::{cd_image, cd_key, disk_image, disk_key};
use support::{ExecTarget, Process, host_runner, run, wait_until_async};
use tokio::io::AsyncWriteExt as _;
use uuid::Uuid;

use crate::agent_host::{
    AgentHost, BOOT_TIMEOUT, SETTLE_TIMEOUT, add_shared_storage, read_marker, write_marker,
};
use crate::cluster_setup::{CLUSTER_TIMEOUT, can_ping, form_cluster, wait_for_peers};
use crate::guest_console::{press_until_any, read_until, run_in_guest};

/// Starts two hosts on one cluster network.
pub async fn start_two_hosts() -> (AgentHost, AgentHost) {
    let (atlas, borea) = (AgentHost::new(), AgentHost::new());
    atlas.netns.connect(&borea.netns).expect("hosts are connected");
    form_cluster(&[&atlas, &borea]).await;
    for host in [&atlas, &borea] {
        wait_for_peers(host, 1).await;
    }
    (atlas, borea)
}

/// Like [`start_two_hosts`], with a running instance that has a disk on the first host. Also returns the
/// instance's ID and address.
pub async fn start_two_hosts_with_instance() -> (AgentHost, AgentHost, Uuid, String) {
    let (atlas, borea) = start_two_hosts().await;
    let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
    let id = atlas.create_instance_with("web-1", with_disk).await;
    let address = atlas
        .wait_until_ready(id)
        .await
        .address
        .expect("instance has an address");
    (atlas, borea, id, address.to_string())
}

pub async fn wait_for_instance(
    host: &AgentHost,
    id: Uuid,
    description: &str,
    condition: impl Fn(&Instance) -> bool,
) -> Instance {
    let mut last = None;
    let wait = wait_until_async(description, CLUSTER_TIMEOUT, async || {
        last = host.client.instance(&host.context, id).await.ok();
        last.clone().filter(&condition)
    });
    let outcome = wait.await;
    outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", host.agent.log()))
}

fn has_replica(instance: &Instance) -> bool {
    instance.copy.as_ref().is_some_and(|copy| copy.taken_at.is_some())
}

#[tokio::test(flavor = "multi_thread")]
async fn own_host_is_refused_as_migration_or_replication_target() {
    let atlas = AgentHost::new();
    let (id, host_id) = (atlas.create_instance("web-1", None).await, atlas.info().await.id);
    let config = ReplicationConfig {
        machine: host_id,
        every_minutes: 60,
        failover: false,
    };
    let replication = atlas.client.enable_replication(&atlas.context, id, &config).await;
    let request = MigrateInstance { machine: host_id };
    let migration = atlas.client.migrate_instance(&atlas.context, id, &request).await;
    for result in [replication, migration] {
        let message = result.expect_err("request is refused").to_api().message;
        assert!(
            message.contains("the instance is already on that host"),
            "{message}"
        );
    }
}

/// Enables replication to `destination` and waits for the first complete replica.
pub async fn replicate(source: &AgentHost, destination: &AgentHost, id: Uuid) {
    let config = ReplicationConfig {
        machine: destination.info().await.id,
        every_minutes: 60,
        failover: false,
    };
    let enabled = source
        .client
        .enable_replication(&source.context, id, &config)
        .await;
    enabled.expect("replication is enabled");
    wait_for_instance(source, id, "a replica exists", has_replica).await;
}

/// Takes down the links between a host and the other one.
pub fn disconnect(host: &AgentHost) {
    let partition =
        "for end in $(ls /sys/class/net | grep -E '^(to|from)'); do ip link set dev $end down; done";
    host.exec("sh", &["-c", partition]);
}

/// Schedules weekly snapshots and waits for the first one.
async fn schedule_snapshots(host: &AgentHost, id: Uuid) -> SnapshotPolicy {
    let schedule = Schedule::every_hours(168);
    let policy = SnapshotPolicy { schedule, keep: 2 };
    let scheduled = host
        .client
        .set_snapshot_schedule(&host.context, id, &policy)
        .await;
    scheduled.expect("snapshots are scheduled");
    let has_snapshot = |instance: &Instance| {
        instance
            .snapshots
            .iter()
            .any(|snapshot| snapshot.consistency.is_some())
    };
    wait_for_instance(host, id, "the first snapshot is taken", has_snapshot).await;
    policy
}

/// Migrates an instance and waits until it no longer exists on the source.
pub async fn migrate(source: &AgentHost, destination: &AgentHost, id: Uuid) {
    let machine = destination.info().await.id;
    migrate_with(source, destination, id, &MigrateInstance { machine }.into()).await;
}

async fn migrate_with(
    source: &AgentHost,
    destination: &AgentHost,
    id: Uuid,
    request: &api::MigrationRequest,
) {
    let started = source
        .client
        .migrate_instance_with_options(&source.context, id, request)
        .await;
    started.expect("migration starts");
    let mut last = None;
    let gone = wait_until_async(
        "the instance has left the source",
        BOOT_TIMEOUT,
        async || match source.client.instance(&source.context, id).await {
            Ok(instance) => {
                last = instance.moving;
                None
            }
            Err(_) => Some(()),
        },
    );
    let gone = gone.await;
    gone.unwrap_or_else(|err| {
        let (source, destination) = (source.agent.log(), destination.agent.log());
        panic!("{err}; last seen: {last:?}\n{source}\n{destination}")
    });
}

/// Boot sector that idles until the ACPI power button is pressed, then powers off.
#[rustfmt::skip]
const IDLE_BOOT_SECTOR: &[u8] = &[
    0xba, 0x02, 0x06, 0xb8, 0x00, 0x01, 0xef, // enable the power button (ACPI port 0x602)
    0xb2, 0x00, 0xfb, 0xf4, 0xed, 0xf6, 0xc4, 0x01, 0x74, 0xf9, // halt until port 0x600 reports a button press
    0xb2, 0x04, 0xb8, 0x00, 0x20, 0xef, 0xf4, // power off (port 0x604)
];

/// Boot sector that increments one counter in a register and one in memory. It replies to each console key
/// with `=` if the counters match and `!` otherwise.
///
/// It also keeps dirtying 4 MiB, so that a live migration has many pages to resend, but skips the pages that
/// would evict the counter's TLB entry.
#[rustfmt::skip]
const COUNTER_BOOT_SECTOR: &[u8] = &[
    0xfa, 0x31, 0xc0, 0x8e, 0xd8, 0x0f, 0x01, 0x16, 0x5c, 0x7c, // disable interrupts; load the GDT below
    0x0f, 0x20, 0xc0, 0x40, 0x0f, 0x22, 0xc0, 0x6a, 0x08, 0x1f, 0x66, 0x31, 0xdb, // make all memory addressable; ebx = 0
    0x66, 0xbe, 0x00, 0x00, 0x00, 0x01, 0x67, 0x66, 0xff, 0x06, 0x66, 0x43, // loop: increment [16 MiB] and ebx
    0x66, 0x81, 0xc6, 0x00, 0x10, 0x00, 0x00, 0x66, 0xf7, 0xc6, 0x00, 0xf0, 0x03, 0x00, 0x74, 0xf0, // next page, skipping every 64th
    0x67, 0x66, 0xff, 0x06, 0x66, 0x81, 0xfe, 0x00, 0xf0, 0x3f, 0x01, 0x72, 0xe3, // dirty it, up to 20 MiB
    0xba, 0xfd, 0x03, 0xec, 0xa8, 0x01, 0x74, 0xcf, 0xb2, 0xf8, 0xec, // read a key, or loop if there is none
    0x67, 0x66, 0x3b, 0x9e, 0x00, 0x10, 0xc0, 0xff, 0xb0, b'=', 0x74, 0x02, 0xb0, b'!', 0xee, 0xeb, 0xbb, // compare, reply, loop
    0x0f, 0x00, 0x5c, 0x7c, 0x00, 0x00, 0x00, 0x00, 0xff, 0xff, 0x00, 0x00, 0x00, 0x92, 0xcf, 0x00, // GDT: one 4 GiB segment
];

/// Returns cloud-init settings. The clipboard device prevents live migration, and cloud-init guests do not
/// get one.
fn cloud_init_settings() -> CloudInitSettings {
    CloudInitSettings {
        user: "ada".to_owned(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: None,
    }
}

fn import_image(host: &AgentHost, name: &str, contents: &[u8]) {
    let file = host.netns.dir().join("system.raw");
    std::fs::write(&file, contents).expect("image file is written");
    let mut import = host.netns.command(host_runner().expect("agent binary is built"));
    import
        .args(["image", "import", "--replace", "--name", name, "--disk"])
        .arg(&file);
    run(import.arg("--state-dir").arg(host.agent.state_dir())).expect("image is imported");
}

/// Creates an instance that boots from its own disk, with the full device set of such guests, and runs
/// `program` as its boot sector.
async fn create_boot_sector_instance(
    host: &AgentHost,
    name: &str,
    program: &[u8],
    memory: Mib,
    first_boot: Option<CloudInitSettings>,
) -> Uuid {
    let mut disk = vec![0; 1 << 20];
    disk[..program.len()].copy_from_slice(program);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    import_image(host, name, &disk);
    let spec = |spec: &mut InstanceSpec| {
        (spec.image, spec.first_boot) = (name.to_owned(), first_boot);
        (spec.memory_mib, spec.disks) = (memory, vec![DiskSpec::new(Mib(64))]);
    };
    host.create_instance_with(name, spec).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cloud_guest_migrates_live_and_clipboard_guest_restarts_only_on_request() {
    let (atlas, borea) = start_two_hosts().await;
    for (name, first_boot) in [("cloud", Some(cloud_init_settings())), ("desktop", None)] {
        let is_cloud = first_boot.is_some();
        let id = create_boot_sector_instance(&atlas, name, IDLE_BOOT_SECTOR, Mib(512), first_boot).await;
        let is_running = |instance: &Instance| instance.state == RunState::Running && instance.has_screen;
        wait_for_instance(&atlas, id, "the instance is running", is_running).await;
        let request = TakeSnapshot {
            name: "now".to_owned(),
            without_identity: false,
            memory: true,
        };
        let started = atlas
            .client
            .take_snapshot(&atlas.context, id, Uuid::now_v7(), &request)
            .await;
        started.expect("snapshot starts");
        let is_taken =
            |instance: &Instance| is_running(instance) && instance.snapshots[0].consistency.is_some();
        let before = wait_for_instance(&atlas, id, "the snapshot is complete", is_taken).await;
        let pending = api::HardwareConfig {
            memory_mib: Mib(640),
            ..before.spec.hardware_config()
        };
        let changed = atlas.client.set_hardware(&atlas.context, id, &pending).await;
        changed.expect("change is accepted");

        let machine = borea.info().await.id;
        // Recent versions of QEMU can migrate a clipboard.
        if before.migration_blocker.is_some() {
            assert!(!is_cloud, "{:?}", before.migration_blocker);
            let request = MigrateInstance { machine };
            let refused = atlas.client.migrate_instance(&atlas.context, id, &request).await;
            assert_eq!(
                refused.unwrap_err().to_api().code,
                api::ErrorCode::RestartRequired
            );
            migrate_with(
                &atlas,
                &borea,
                id,
                &api::MigrationRequest::allowing_restart(machine),
            )
            .await;
        } else {
            migrate(&atlas, &borea, id).await;
        }
        let after = wait_for_instance(
            &borea,
            id,
            "the instance is running on the destination",
            is_running,
        )
        .await;
        // The destination admitted the present hardware, even if the guest restarts there.
        assert_eq!(
            (after.spec.memory_mib, after.pending_hardware.as_deref()),
            (Mib(512), Some(&pending))
        );
        if is_cloud {
            assert!(before.snapshots[0].memory_mib.is_some(), "{}", atlas.agent.log());
            assert_eq!(after.started_at, before.started_at, "{}", atlas.agent.log());
            assert_eq!(after.snapshots, before.snapshots);
            assert_rollback_resumes(&borea, &after).await;
        }
    }
}

/// Rolls back to an instance's first snapshot, and checks that the guest continues from its saved memory.
async fn assert_rollback_resumes(host: &AgentHost, instance: &Instance) {
    let (id, snapshot) = (instance.id, instance.snapshots[0].id);
    // The saved memory would not fit the pending hardware.
    let hardware = instance.spec.hardware_config();
    let withdrawn = host.client.set_hardware(&host.context, id, &hardware).await;
    withdrawn.expect("pending change is withdrawn");

    let resumes = || host.agent.log().matches("resumed the guest").count();
    let resumes_before = resumes();
    let generation = host.vm_generation_id(id).await;

    let options = api::RollBack {
        discard: true,
        ..api::RollBack::default()
    };
    let requested = (host.client).revert_with_options(&host.context, id, snapshot, &options);
    requested.await.expect("rollback is accepted");
    let has_resumed = |current: &Instance| current.state == RunState::Running && resumes() > resumes_before;
    wait_for_instance(host, id, "the guest has resumed from the snapshot", has_resumed).await;
    assert_ne!(host.vm_generation_id(id).await, generation);

    let dir = host.agent.state_dir().join(format!("instances/{id}"));
    assert!(dir.join(format!("memory-{snapshot}")).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_without_image_migrates_live_with_disks_on_every_bus_and_an_inserted_cd() {
    const BUSES: [&str; 4] = ["scsi", "virtio", "sata", "ide"];
    let (atlas, borea) = start_two_hosts().await;
    for bus in BUSES {
        import_image(&atlas, bus, &disk_image(&format!("{bus} disk")));
    }
    for host in [&atlas, &borea] {
        import_image(host, "tools", &cd_image("tools CD"));
    }
    let hardware = json!({
        "machine_type": "i440fx", "smbios_uuid": Uuid::now_v7(), "cd_drives": [{}],
        "disks": BUSES.map(|bus| json!({ "bus": bus, "image": bus })),
    });
    let id = atlas.create_instance_with("imported", |spec| {
        spec.image.clear();
        spec.disks = vec![DiskSpec::new(Mib(1)); BUSES.len()];
        spec.disks[1].limit.mib_per_second = Some(100);
        spec.hardware = Some(serde_json::from_value(hardware).expect("hardware is valid"));
    });
    let id = id.await;
    let is_running = |instance: &Instance| instance.state == RunState::Running;
    let before = wait_for_instance(&atlas, id, "the instance is running", is_running).await;
    let mut console = atlas
        .client
        .console(&atlas.context, id)
        .await
        .expect("console opens");
    read_until(&mut console, "scsi disk").await;
    let mut config = before.spec.hardware_config();
    config.hardware.cd_drives = Some(vec![api::CdDrive {
        image: Some("tools".to_owned()),
    }]);
    let inserted = atlas.client.set_hardware(&atlas.context, id, &config).await;
    inserted.expect("CD is inserted");

    migrate(&atlas, &borea, id).await;
    let after = wait_for_instance(
        &borea,
        id,
        "the instance is running on the destination",
        is_running,
    )
    .await;
    assert_eq!(after.started_at, before.started_at, "{}", atlas.agent.log());
    let mut console = borea
        .client
        .console(&borea.context, id)
        .await
        .expect("console opens");
    // The first reads after a change of medium report that change.
    let keys = (0..)
        .zip(BUSES)
        .map(|(index, bus)| (disk_key(index), format!("{bus} disk")));
    for (key, label) in keys.chain([(cd_key(0).repeat(4), "tools CD".to_owned())]) {
        console.write_all(key.as_bytes()).await.expect("key is sent");
        read_until(&mut console, &label).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn live_migration_preserves_memory_disk_and_address() {
    let (atlas, borea, id, address) = start_two_hosts_with_instance().await;
    // `/remembered` is only in memory, so a restart would lose it.
    let setup_command =
        "echo held > /remembered; (while :; do date +%s >> /data/beats; sync; sleep 0.1; done &)";
    run_in_guest(&mut atlas.shell(id).await, setup_command).await;
    let generation = atlas.vm_generation_id(id).await;
    let route = [&atlas, &borea, &atlas];
    for (leg, pair) in route.windows(2).enumerate() {
        let [source, destination] = pair else { panic!() };
        write_marker(source, id, &format!("leg-{leg}")).await;
        migrate(source, destination, id).await;
        let after = destination.wait_until_ready(id).await;
        assert_eq!(destination.vm_generation_id(id).await, generation);
        assert_eq!(
            after.address.expect("instance has an address").to_string(),
            address
        );
        let mut guest = destination.shell(id).await;
        let contents = run_in_guest(&mut guest, "cat /remembered /data/file; tail -n 1 /data/beats").await;
        assert!(
            contents.contains("held") && contents.contains(&format!("leg-{leg}")),
            "{contents}"
        );
        for host in [&atlas, &borea] {
            let reachable = wait_until_async(
                "the instance is reachable from both hosts",
                SETTLE_TIMEOUT,
                async || can_ping(host, &address).then_some(()),
            );
            reachable.await.expect("ping succeeds");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_that_waits_for_the_next_start_does_not_block_a_live_migration() {
    let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
    let before = atlas.wait_until_ready(id).await;
    assert!(!before.takes_disks);

    let mut spec = before.spec.clone();
    spec.disks.push(DiskSpec::new(Mib(16)));
    let request = api::CreateInstance {
        generation: before.generation + 1,
        spec,
        start: false,
    };
    let changed = atlas.client.create(&atlas.context, id, &request).await;
    changed.expect("disk is added");

    migrate(&atlas, &borea, id).await;
    let after = borea.wait_until_ready(id).await;
    assert_eq!(after.started_at, before.started_at);
    assert_eq!(after.spec.disks, request.spec.disks);
}

/// Which agent crashes during a migration.
#[derive(Debug, Clone, Copy, PartialEq)]
enum CrashSide {
    Source,
    Destination,
}

/// Kills and restarts one agent when a migration reaches `phase`. Checks that exactly one host then runs the
/// instance, with its data intact. Returns whether the instance ended up on the destination.
async fn migrate_with_crash(
    source: &mut AgentHost,
    destination: &mut AgentHost,
    id: Uuid,
    phase: MigrationPhase,
    side: CrashSide,
) -> bool {
    let case = format!("{side:?} crashes in phase {phase:?}");
    write_marker(source, id, &format!("{side:?}-{phase:?}")).await;
    let request = MigrateInstance {
        machine: destination.info().await.id,
    };
    let started = source
        .client
        .migrate_instance(&source.context, id, &request)
        .await;
    started.unwrap_or_else(|err| panic!("{case}: {err:?}"));
    let reached = wait_until_async("the migration reaches the phase", BOOT_TIMEOUT, async || {
        match source.client.instance(&source.context, id).await {
            Ok(Instance {
                moving: migration, ..
            }) => {
                let migration = migration?;
                let (source_agent, destination_agent) = (&source.agent, &destination.agent);
                assert_ne!(
                    migration.step,
                    MigrationPhase::Failed,
                    "{case}: {migration:?}\n{}\n{}",
                    source_agent.log(),
                    destination_agent.log()
                );
                (migration.step == phase).then_some(())
            }
            // The migration finished before the phase was observed.
            Err(_) => Some(()),
        }
    });
    let reached = reached.await;
    reached.unwrap_or_else(|err| {
        panic!(
            "{case}: {err}\n{}\n{}",
            source.agent.log(),
            destination.agent.log()
        )
    });
    let victim = match side {
        CrashSide::Source => &mut *source,
        CrashSide::Destination => &mut *destination,
    };
    victim.agent.kill();
    let restarted = victim.agent.restart(ExecTarget::TestHost(&victim.netns));
    restarted.expect("agent restarts");

    let is_settled = |instance: &Instance| {
        let is_migrating = instance
            .moving
            .as_ref()
            .is_some_and(|migration| migration.step != MigrationPhase::Failed);
        instance.progress == Some(BootProgress::Ready) && !is_migrating
    };
    let has_migrated = wait_until_async("exactly one host has the instance", BOOT_TIMEOUT, async || {
        let on_source = source.client.instance(&source.context, id).await;
        let on_destination = destination.client.instance(&destination.context, id).await;
        match (on_source, on_destination) {
            (Err(_), Ok(instance)) => is_settled(&instance).then_some(true),
            (Ok(instance), Err(_)) => is_settled(&instance).then_some(false),
            _ => None,
        }
    });
    let has_migrated = has_migrated.await;
    let has_migrated = has_migrated.unwrap_or_else(|err| {
        panic!(
            "{case}: {err}\n{}\n{}",
            source.agent.log(),
            destination.agent.log()
        )
    });
    let owner = if has_migrated { &*destination } else { &*source };
    let marker = read_marker(owner, id).await;
    assert!(
        marker.contains(&format!("{side:?}-{phase:?}")),
        "{case}: {marker}"
    );
    has_migrated
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn agent_crash_in_any_phase_leaves_exactly_one_instance() {
        let (mut owner, mut other, id, _) = start_two_hosts_with_instance().await;
        for phase in [
            MigrationPhase::Copying,
            MigrationPhase::Carrying,
            MigrationPhase::HandingOver,
        ] {
            for side in [CrashSide::Source, CrashSide::Destination] {
                if migrate_with_crash(&mut owner, &mut other, id, phase, side).await {
                    std::mem::swap(&mut owner, &mut other);
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restoring_a_deleted_instance_resumes_replication() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        replicate(&atlas, &borea, id).await;

        let deleted = atlas.client.delete(&atlas.context, id).await;
        deleted.expect("instance is deleted");
        let in_recycle_bin =
            wait_until_async("the instance is in the recycle bin", SETTLE_TIMEOUT, async || {
                let recycled = atlas.client.deleted_instances(&atlas.context).await.ok()?;
                recycled.iter().any(|recycled| recycled.id == id).then_some(())
            });
        in_recycle_bin.await.expect("instance reaches the recycle bin");
        let request = RestoreInstance { name: None };
        let restored = atlas.client.restore(&atlas.context, id, &request).await;
        let copy = restored
            .expect("instance is restored")
            .copy
            .expect("replication is enabled again");
        assert_eq!((copy.machine, copy.every_minutes), (borea.info().await.id, 60));
        wait_for_instance(&atlas, id, "a replica exists again", has_replica).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn source_crash_during_handover_leaves_exactly_one_instance() {
        let (mut atlas, mut borea, id, _) = start_two_hosts_with_instance().await;
        migrate_with_crash(
            &mut atlas,
            &mut borea,
            id,
            MigrationPhase::HandingOver,
            CrashSide::Source,
        )
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shared_storage_migration_copies_no_disk_and_replication_continues() {
        let (atlas, mut borea, _, _) = start_two_hosts_with_instance().await;
        let (nas, storage) = add_shared_storage(&[&atlas, &borea]).await;
        let on_nas = |spec: &mut InstanceSpec| {
            spec.disks = vec![DiskSpec {
                storage: Some(storage.clone()),
                ..DiskSpec::new(Mib(64))
            }];
        };
        let id = atlas.create_instance_with("files", on_nas).await;
        atlas.wait_until_ready(id).await;
        run_in_guest(
            &mut atlas.shell(id).await,
            "dd if=/dev/urandom of=/data/large bs=1M count=24; sync",
        )
        .await;
        write_marker(&atlas, id, "first").await;
        replicate(&atlas, &borea, id).await;
        let disk_usage_kib = |dir: &std::path::Path| -> u64 {
            let size = std::process::Command::new("du")
                .arg("-sk")
                .arg(dir)
                .output()
                .expect("du runs");
            let text = String::from_utf8_lossy(&size.stdout).into_owned();
            text.split_whitespace()
                .next()
                .and_then(|size| size.parse().ok())
                .expect("du prints a size")
        };
        let before = disk_usage_kib(nas.path());
        assert!(
            before < 48 * 1024,
            "the replica must hard-link the disk's files, but {before} KiB are used"
        );

        write_marker(&atlas, id, "second").await;
        migrate(&atlas, &borea, id).await;
        let after = borea.wait_until_ready(id).await;
        assert_eq!(after.spec.disks[0].storage, Some(storage));
        assert!(read_marker(&borea, id).await.contains("second"));
        // The source host now stores the replica.
        let atlas_id = atlas.info().await.id;
        let replicates_to_atlas = |instance: &Instance| {
            has_replica(instance)
                && instance
                    .copy
                    .as_ref()
                    .is_some_and(|copy| copy.machine == atlas_id)
        };
        wait_for_instance(
            &borea,
            id,
            "replication continues to the source host",
            replicates_to_atlas,
        )
        .await;
        assert!(disk_usage_kib(nas.path()) < 48 * 1024);

        // A failover on shared storage also keeps the writes made since the last replication.
        write_marker(&borea, id, "third").await;
        borea.agent.kill();
        let kill_local_guests = "for pid in $(pgrep qemu); do [ /proc/$pid/ns/net -ef /proc/self/ns/net ] && kill -KILL $pid; done; true";
        borea.exec("sh", &["-c", kill_local_guests]);
        let request = PromoteReplica::for_failover(true);
        let started = atlas.client.promote_replica(&atlas.context, id, request).await;
        started.unwrap_or_else(|err| panic!("{err:?}\n{}", atlas.agent.log()));
        atlas.wait_until_ready(id).await;
        assert!(read_marker(&atlas, id).await.contains("third"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn reinstall_preserves_address_ports_and_replication() {
        let (atlas, borea) = start_two_hosts().await;
        let has_started = |instance: &Instance| instance.started_at.is_some();
        // Deleting this instance frees a lower address, which a new allocation would take first.
        let early = atlas.create_instance("early", None).await;
        wait_for_instance(&atlas, early, "the instance has started", has_started).await;
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = atlas.create_instance_with("web-1", with_disk).await;
        let before = wait_for_instance(&atlas, id, "the instance has started", has_started).await;
        atlas
            .client
            .delete(&atlas.context, early)
            .await
            .expect("instance is deleted");
        replicate(&atlas, &borea, id).await;

        let new_id = Uuid::now_v7();
        atlas
            .client
            .reinstall(&atlas.context, id, new_id)
            .await
            .expect("instance is reinstalled");
        let is_started_and_replicated = |instance: &Instance| {
            assert_eq!(
                instance.copy.as_ref().expect("replication is enabled").problem,
                None
            );
            has_started(instance) && has_replica(instance)
        };
        let after = wait_for_instance(
            &atlas,
            new_id,
            "the instance has started and has a replica",
            is_started_and_replicated,
        )
        .await;
        assert_eq!((after.address, after.ports), (before.address, before.ports));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_reinstalls_preserve_each_instances_ports() {
        let (atlas, _borea) = start_two_hosts().await;
        let has_started = |instance: &Instance| instance.started_at.is_some();
        let reinstall_repeatedly = async |number: u8| {
            let mut id = atlas.create_instance(&format!("pupil-{number}"), None).await;
            let first = wait_for_instance(&atlas, id, "the instance has started", has_started).await;
            assert!(!first.ports.is_empty());
            for _ in 0..5 {
                let new_id = Uuid::now_v7();
                let reinstalled = atlas.client.reinstall(&atlas.context, id, new_id).await;
                reinstalled.expect("instance is reinstalled");
                id = new_id;
                let after =
                    wait_for_instance(&atlas, id, "the reinstalled instance has started", has_started).await;
                assert_eq!(after.ports, first.ports);
            }
        };
        futures::future::join_all((1..=6).map(reinstall_repeatedly)).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failover_reassigns_taken_ports_and_reports_them() {
        let (atlas, borea) = start_two_hosts().await;
        let requested = [(80, 8080), (81, 8081), (82, 8082)].map(|(guest, host)| PortForwardSpec {
            guest,
            host: Some(host),
            open: false,
            public: false,
        });
        let with_fixed_ports = |spec: &mut InstanceSpec| {
            (spec.disks, spec.ports) = (vec![DiskSpec::new(Mib(64))], requested.to_vec());
        };
        let id = atlas.create_instance_with("web-1", with_fixed_ports).await;
        let has_started = |instance: &Instance| instance.started_at.is_some();
        wait_for_instance(&atlas, id, "the instance has started", has_started).await;
        replicate(&atlas, &borea, id).await;
        // On the other host, an instance uses the first port and an unrelated program uses the second.
        let wiki = borea
            .create_instance_with("wiki", |spec| spec.ports[0].host = Some(8080))
            .await;
        let dir = tempfile::tempdir().expect("temporary directory is created");
        std::fs::write(dir.path().join("index.html"), "taken").expect("page is written");
        let mut httpd = borea.netns.command("busybox");
        httpd
            .args(["httpd", "-f", "-p", "127.0.0.1:8081", "-h"])
            .arg(dir.path());
        let _httpd = Process::start("httpd", &mut httpd, &dir.path().join("log")).expect("httpd starts");
        let listening = wait_until_async("httpd is listening", SETTLE_TIMEOUT, async || {
            (borea.http_get("127.0.0.1:8081") == "taken").then_some(())
        });
        listening.await.expect("httpd responds");

        disconnect(&atlas);
        let request = PromoteReplica::for_failover(true);
        let started = borea.client.promote_replica(&borea.context, id, request).await;
        started.expect("replica is promoted");
        let after = wait_for_instance(&borea, id, "the promoted instance has started", has_started).await;
        assert_eq!(after.ports_given_up, requested[..2]);
        let host_ports: Vec<_> = after.spec.ports.iter().map(|port| port.host).collect();
        assert_eq!(host_ports, [None, None, Some(8082)]);
        assert_eq!(
            wait_for_instance(&borea, wiki, "the instance has started", has_started)
                .await
                .ports[0]
                .host,
            8080
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn migration_to_a_draining_host_is_refused() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        let request = MigrateInstance {
            machine: borea.info().await.id,
        };
        let migrate_with_draining = async |draining| {
            let updated = borea.client.set_draining(&borea.context, draining).await;
            updated.expect("draining flag is set");
            atlas.client.migrate_instance(&atlas.context, id, &request).await
        };

        let error = migrate_with_draining(true)
            .await
            .expect_err("migration is refused")
            .to_api();
        assert!(
            error
                .message
                .ends_with("is draining and accepts no new instances"),
            "{error}"
        );
        assert!(
            migrate_with_draining(false)
                .await
                .expect("migration starts")
                .moving
                .is_some()
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn live_migration_loses_no_memory_writes() {
        let (atlas, borea) = start_two_hosts().await;
        // With this much empty memory QEMU underestimates the link speed, and so makes several pre-copy passes.
        let id = create_boot_sector_instance(
            &atlas,
            "counts",
            COUNTER_BOOT_SECTOR,
            Mib(2048),
            Some(cloud_init_settings()),
        )
        .await;
        let compare_counters = async |host: &AgentHost| {
            wait_for_instance(host, id, "the instance is running", |instance| {
                instance.state == RunState::Running
            })
            .await;
            let mut console = host
                .client
                .console(&host.context, id)
                .await
                .expect("console opens");
            press_until_any(&mut console, &["=", "!"]).await
        };
        compare_counters(&atlas).await;
        for (source, destination) in [(&atlas, &borea), (&borea, &atlas), (&atlas, &borea)] {
            let started_at = wait_for_instance(source, id, "the instance exists on the source", |_| true)
                .await
                .started_at;
            migrate(source, destination, id).await;
            let reply = compare_counters(destination).await;
            assert!(
                !reply.contains('!'),
                "the guest's memory is older than its registers"
            );
            assert_eq!(
                wait_for_instance(destination, id, "the instance exists on the destination", |_| {
                    true
                })
                .await
                .started_at,
                started_at
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn offline_migration_preserves_disk_and_address() {
        let (atlas, borea, id, address) = start_two_hosts_with_instance().await;
        write_marker(&atlas, id, "first").await;
        let stop = StopInstance::graceful();
        let stopped = atlas.client.stop(&atlas.context, id, &stop).await;
        stopped.expect("stop is accepted");
        wait_for_instance(&atlas, id, "the instance has stopped", |instance| {
            instance.state == RunState::Stopped
        })
        .await;
        // The image is transferred too if the destination lacks it.
        let image = "tiny-linux";
        let removed = borea.client.remove_image(&borea.context, image).await;
        removed.expect("image is removed");
        migrate(&atlas, &borea, id).await;
        let digest = async |host: &AgentHost| {
            let images = host
                .client
                .images(&host.context)
                .await
                .expect("images are listed");
            images
                .into_iter()
                .find(|candidate| candidate.name == image)
                .map(|candidate| candidate.digest)
        };
        assert_eq!(digest(&borea).await, digest(&atlas).await);
        let started = borea.client.start(&borea.context, id).await;
        started.expect("instance starts on the destination");
        let after = borea.wait_until_ready(id).await;
        assert_eq!(
            after.address.expect("instance has an address").to_string(),
            address
        );
        assert!(read_marker(&borea, id).await.contains("first"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn promoting_a_replica_orphans_the_instance_on_the_failed_host() {
        let (atlas, borea, id, address) = start_two_hosts_with_instance().await;
        write_marker(&atlas, id, "old").await;
        let config = ReplicationConfig {
            machine: borea.info().await.id,
            every_minutes: 60,
            failover: false,
        };
        let mut taken_at = None;
        for text in ["first", "second"] {
            write_marker(&atlas, id, text).await;
            let enabled = atlas.client.enable_replication(&atlas.context, id, &config).await;
            enabled.expect("replication is enabled");
            let replicated = wait_for_instance(&atlas, id, "a new replica exists", |instance| {
                let copy = instance.copy.as_ref();
                copy.is_some_and(|copy| copy.taken_at.is_some() && copy.taken_at != taken_at)
            });
            taken_at = replicated.await.copy.and_then(|copy| copy.taken_at);
        }
        let replicas = borea
            .client
            .replicas(&borea.context)
            .await
            .expect("replicas are listed");
        assert_eq!(
            (replicas.len(), replicas[0].id, Some(replicas[0].taken_at)),
            (1, id, taken_at)
        );
        write_marker(&atlas, id, "third").await;

        // The first host is partitioned off, and an administrator declares it failed.
        let set_link_state = |state: &str| {
            let script =
                "for end in $(ls /sys/class/net | grep -E '^(to|from)'); do ip link set dev $end $1; done";
            atlas.exec("sh", &["-c", script, "sh", state]);
        };
        set_link_state("down");
        let request = PromoteReplica::for_failover(true);
        let started = borea.client.promote_replica(&borea.context, id, request).await;
        started.unwrap_or_else(|err| panic!("{err:?}\n{}", borea.agent.log()));
        let after = borea.wait_until_ready(id).await;
        assert_eq!(
            after.address.expect("instance has an address").to_string(),
            address
        );
        assert!(read_marker(&borea, id).await.contains("second"));

        // After reconnecting, the old host stops its instance and preserves it as an orphan, with the writes that
        // were never replicated.
        set_link_state("up");
        let orphan = wait_until_async(
            "the original instance is stopped and orphaned",
            BOOT_TIMEOUT,
            async || {
                let instances = atlas.client.instances(&atlas.context).await.ok()?;
                instances
                    .into_iter()
                    .find(|candidate| candidate.id != id && candidate.state == RunState::Stopped)
            },
        );
        let orphan = orphan.await;
        let orphan = orphan.unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
        assert_eq!(orphan.spec.name, "web-1-before");
        let reachable = wait_until_async(
            "the promoted instance is reachable from the first host",
            SETTLE_TIMEOUT,
            async || can_ping(&atlas, &address).then_some(()),
        );
        reachable.await.expect("ping succeeds");
        let started = atlas.client.start(&atlas.context, orphan.id).await;
        started.expect("orphan starts");
        atlas.wait_until_ready(orphan.id).await;
        assert!(read_marker(&atlas, orphan.id).await.contains("third"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn snapshot_schedule_follows_migration_and_failover() {
        let (atlas, borea, id, _) = start_two_hosts_with_instance().await;
        let policy = schedule_snapshots(&atlas, id).await;
        let assert_scheduled = |instance: Instance| {
            assert!(instance.snapshots[0].scheduled);
            assert_eq!(
                instance.snapshot_schedule.expect("schedule is kept").policy,
                policy
            );
        };
        migrate(&atlas, &borea, id).await;
        assert_scheduled(borea.wait_until_ready(id).await);

        replicate(&borea, &atlas, id).await;
        disconnect(&borea);
        let request = PromoteReplica::for_failover(true);
        let promoted = atlas.client.promote_replica(&atlas.context, id, request).await;
        promoted.unwrap_or_else(|err| panic!("{err:?}\n{}", atlas.agent.log()));
        assert_scheduled(atlas.wait_until_ready(id).await);
    }
}
