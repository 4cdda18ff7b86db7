//! Hosts with a small system disk and a large second one, as small servers usually are.

use api::{Instance, RunState};
use support::{AgentOptions, TestHost, run, wait_until_async};

use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
use crate::boot_sector::import_image;
use crate::pool_cli::CommandLine as _;

const USAGE: i32 = 2;
const NO_CAPACITY: i32 = 3;
const REFUSED: i32 = 5;
const HALT: [u8; 4] = [0xfa, 0xf4, 0xeb, 0xfd];

fn shell(netns: &TestHost, script: &str) -> String {
    run(netns.command("sh").args(["-ec", script])).expect("script succeeds")
}

/// Starts a host whose system disk has `system_gib`, with a storage of 20 GiB under each name.
fn start_host(system_gib: u32, storages: &[&str], with_tiny_image: bool) -> AgentHost {
    let netns = TestHost::new().expect("host is created");
    shell(&netns, "mount -t tmpfs -o mode=755 disks /mnt");

    let options = AgentOptions {
        with_tiny_image,
        ..AgentOptions::default()
    };
    let mut host = AgentHost::start(netns, options);
    host.agent.kill();

    // Only the host sees its state directory on the small disk.
    let state = host.agent.state_dir().display().to_string();
    let mount = |name: &str, gib: u32| {
        format!("mkdir /mnt/{name}; mount -t tmpfs -o size={gib}g,mode=755 {name} /mnt/{name}")
    };
    shell(
        &host.netns,
        &format!(
            "{}; cp -a {state}/. /mnt/system; mount --bind /mnt/system {state}",
            mount("system", system_gib)
        ),
    );
    host.agent
        .restart(support::ExecTarget::TestHost(&host.netns))
        .expect("agent restarts");

    for name in storages {
        shell(&host.netns, &mount(name, 20));
        host.succeed(&format!("storage add folder /mnt/{name} --name {name}"));
    }
    host
}

fn show(host: &AgentHost, name: &str) -> Instance {
    serde_json::from_str(&host.succeed(&format!("instance show {name} --json"))).expect("an instance")
}

fn storages_of(instance: &Instance) -> Vec<&str> {
    let disks = instance.spec.disks.iter();
    disks
        .map(|disk| disk.storage.as_deref().unwrap_or("default"))
        .collect()
}

/// Returns the disks of a host on which the image store has files.
fn disks_with_images(host: &AgentHost) -> String {
    shell(
        &host.netns,
        "find /mnt -type f -path '*/blobs/*' | cut -d/ -f3 | sort -u | xargs",
    )
    .trim()
    .to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_and_images_go_to_the_default_storage_and_leave_an_evacuated_one() {
    let host = start_host(3, &["ssd", "hdd"], false);
    let create = |name: &str, options: &str| {
        host.succeed(&format!(
            "instance create {name} --image idle --memory 64 --stopped {options}"
        ));
        host.succeed(&format!("instance wait {name} --until stopped --timeout 60"));
        show(&host, name)
    };

    host.succeed("storage set-default ssd");
    import_image(&host, "idle", &HALT);
    assert_eq!(disks_with_images(&host), "ssd");
    assert_eq!(storages_of(&create("plain", "--disk 64")), ["ssd"]);
    let chosen = create(
        "chosen",
        "--disk 64 --disk 64 --disk 64 --disk-storage 0=default --disk-storage 2=hdd",
    );
    assert_eq!(storages_of(&chosen), ["default", "ssd", "hdd"]);

    create("deleted", "--disk 64");
    host.succeed("instance delete deleted --yes");
    let is_in_bin = async || host.client.deleted_instances(&host.context).await.ok()?.pop();
    wait_until_async("the instance is deleted", BOOT_TIMEOUT, is_in_bin)
        .await
        .expect("agent responds");

    let plan = host.succeed("storage evacuate ssd --yes --wait --timeout 120");
    assert!(plan.contains("move to hdd, in the recycle bin"), "{plan}");
    let located = host
        .client
        .data_locations(&host.context)
        .await
        .expect("agent responds");
    assert_eq!(located.images["idle"], "hdd");
    assert_eq!(disks_with_images(&host), "hdd");
    assert_eq!(storages_of(&show(&host, "plain")), ["hdd"]);
    assert_eq!(storages_of(&create("later", "--disk 64")), ["hdd"]);

    let named = "instance create named --image idle --memory 64 --disk 64 --storage ssd";
    host.fail(named, NO_CAPACITY, "closed to new data");
    host.fail("storage set-default ssd", USAGE, "closed to new data");
    host.fail(
        "hardware move-disk plain --disk 0 --storage ssd",
        USAGE,
        "closed to new data",
    );

    host.succeed("storage remove ssd");
    shell(&host.netns, "umount /mnt/ssd");
    host.succeed("recycle-bin restore deleted");
    assert_eq!(storages_of(&show(&host, "deleted")), ["hdd"]);
    host.succeed("instance start deleted");
    host.succeed("instance start plain");
    assert_eq!(show(&host, "plain").state, RunState::Running);
    host.fail(
        "instance create huge --image idle --memory 64 --disk 21GiB",
        NO_CAPACITY,
        "hdd",
    );
}

mod long {
    use super::*;
    use crate::agent_host::{read_marker, write_marker};
    use crate::failover::form_ha_pool;

    async fn wait_until_running(host: &AgentHost, name: &str) -> Instance {
        let running = async || {
            let instances = host.client.instances(&host.context).await.ok()?;
            instances
                .into_iter()
                .find(|instance| instance.spec.name == name && instance.state == RunState::Running)
        };
        let instance = wait_until_async("the instance runs", BOOT_TIMEOUT, running).await;
        let instance = instance.unwrap_or_else(|err| panic!("{}\n{err}", host.agent.log()));
        host.wait_until_ready(instance.id).await
    }

    async fn assert_runs_on(host: &AgentHost, name: &str, storage: &str, marker: &str) -> Instance {
        let instance = wait_until_running(host, name).await;
        assert_eq!(storages_of(&instance), [storage]);

        let found = read_marker(host, instance.id).await;
        assert!(found.contains(marker), "{found}");
        instance
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instance_larger_than_any_system_disk_survives_everything_without_a_storage_being_named() {
        let hosts = [&["ssd"][..], &["hdd", "ssd"], &["data"], &["big"]]
            .map(|storages| start_host(2, storages, true));
        let (mut hosts, _switch) = form_ha_pool(hosts).await;

        hosts[0].succeed("instance create files --image tiny-linux --memory 128 --disk 4GiB");
        let created = wait_until_running(&hosts[0], "files").await;
        write_marker(&hosts[0], created.id, "before-migration").await;

        hosts[0].succeed("instance migrate files --to machine-2 --wait --timeout 300");
        let migrated = assert_runs_on(&hosts[1], "files", "ssd", "before-migration").await;
        assert_eq!(migrated.started_at, created.started_at, "the migration is live");

        hosts[1].succeed("replication enable files --to machine-3 --sync --failover --wait --timeout 300");
        assert!(hosts[0].succeed("ha report").contains("machine-3 (data)"));
        write_marker(&hosts[1], created.id, "before-failover").await;
        hosts[1].netns.cut_power().expect("power is cut");
        assert_runs_on(&hosts[2], "files", "data", "before-failover").await;

        hosts[1]
            .agent
            .restart(support::ExecTarget::TestHost(&hosts[1].netns))
            .expect("host boots");
        hosts[0].succeed("ha enable --wait --timeout 300");
        hosts[0].succeed("host replace machine-3 --by machine-4 --yes --wait --timeout 400");
        let owner = &hosts[3];
        assert_runs_on(owner, "files", "big", "before-failover").await;

        let first = hosts[0].info().await.id;
        let nas = tempfile::tempdir().expect("directory is created");
        let key = nas.path().join("key");
        owner.succeed(&format!(
            "backup job set nightly --to {} --key-file {}",
            nas.path().display(),
            key.display()
        ));
        owner.succeed("backup job run nightly --wait --timeout 300");
        owner.succeed("backup test run files");
        assert!(owner.succeed("backup files files").contains("GiB"));

        hosts[0].succeed(&format!(
            "backup restore files --as copy --on {first} --key-file {} --wait --timeout 300",
            key.display()
        ));
        assert_runs_on(&hosts[0], "copy", "ssd", "before-failover").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn evacuation_survives_a_crash_and_leaves_no_replica_behind() {
        let mut hosts = [(); 3].map(|()| start_host(2, &["hdd"], false));
        let _switch = crate::cluster_setup::connect_pool(&hosts).await;
        import_image(&hosts[0], "idle", &HALT);
        let first = hosts[0].info().await.id;
        hosts[0].succeed(&format!(
            "instance create db --on {first} --image idle --memory 64 --disk 4GiB"
        ));
        hosts[0].succeed("replication enable db --to machine-2 --wait --timeout 120");

        hosts[0].succeed("storage evacuate hdd --yes");
        let AgentHost { agent, netns, .. } = &mut hosts[0];
        agent.kill();
        agent
            .restart(support::ExecTarget::TestHost(netns))
            .expect("agent restarts");

        let [source, _, third] = &hosts;
        let has_ended = async || {
            let mut tasks = source.client.tasks(&source.context).await.ok()?.into_iter();
            tasks.find(|task| {
                task.kind == api::TaskKind::StorageEvacuation
                    && task.finished_at.is_some()
                    && task.state != api::TaskState::Interrupted
            })
        };
        let task = wait_until_async("the evacuation ends", BOOT_TIMEOUT, has_ended).await;
        assert_eq!(task.expect("agent responds").error, None);
        assert_eq!(
            third
                .client
                .instances(&third.context)
                .await
                .expect("agent responds")
                .len(),
            1
        );
        source.succeed("storage remove hdd");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instance_starts_without_the_storage_of_its_image() {
        let host = start_host(3, &["ssd", "hdd"], false);
        host.succeed("storage set-default ssd");
        import_image(&host, "idle", &HALT);
        host.succeed("instance create db --image idle --memory 64 --disk 64 --storage hdd");
        host.succeed("instance stop db --force");

        shell(&host.netns, "umount --lazy /mnt/ssd");
        host.succeed("instance start db");
        assert_eq!(show(&host, "db").state, RunState::Running);
        assert!(
            host.succeed("image list --all")
                .contains("storage with its files is unavailable")
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replicas_spread_over_storages_and_a_disk_moves_while_their_host_is_down() {
        let mut hosts = [(); 2].map(|()| start_host(2, &["ssd", "hdd"], false));
        let _switch = crate::cluster_setup::connect_pool(&hosts).await;
        let [source, target] = &mut hosts;
        target.succeed("storage remove ssd");
        shell(
            &target.netns,
            "mkdir /mnt/new; mount -t tmpfs -o size=20g,mode=755 new /mnt/new",
        );
        target.succeed("storage add folder /mnt/new --name new");
        target.succeed("storage set-default new");

        source.succeed("capacity thin ssd --ratio 400");
        import_image(source, "idle", &HALT);
        let id = source.info().await.id;
        for name in ["one", "two"] {
            source.succeed(&format!(
                "instance create {name} --on {id} --image idle --memory 64 --disk 12GiB --storage ssd"
            ));
            source.succeed(&format!(
                "replication enable {name} --to machine-2 --wait --timeout 120"
            ));
        }
        let located = target
            .client
            .data_locations(&target.context)
            .await
            .expect("agent responds");
        let mut storages = located.replicas.into_values().flatten().collect::<Vec<_>>();
        storages.sort();
        assert_eq!(storages, ["hdd", "new"]);

        target.agent.kill();
        source.succeed(&format!(
            "hardware move-disk one --on {id} --disk 0 --storage hdd --wait --timeout 120"
        ));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restore_does_not_overwrite_the_replica_of_an_instance_whose_disk_is_gone() {
        let hosts = [(); 2].map(|()| start_host(2, &["ssd"], false));
        let _switch = crate::cluster_setup::connect_pool(&hosts).await;
        let [source, target] = &hosts;
        import_image(source, "idle", &HALT);
        let id = source.info().await.id;
        source.succeed(&format!(
            "instance create db --on {id} --image idle --memory 64 --disk 64 --storage ssd --stopped"
        ));
        source.succeed("replication enable db --to machine-2 --wait --timeout 120");

        let nas = tempfile::tempdir().expect("directory is created");
        let nas = nas.path().display();
        source.succeed(&format!("backup job set nightly --to {nas} --key-file {nas}/key"));
        source.succeed("backup job run nightly --wait --timeout 300");

        shell(&source.netns, "umount --lazy /mnt/ssd");
        let is_lost = async || source.client.storages(&source.context).await.ok()?.pop()?.problem;
        wait_until_async("the storage is lost", BOOT_TIMEOUT, is_lost)
            .await
            .expect("agent responds");
        source.fail(
            "backup restore db --replace",
            REFUSED,
            "would overwrite its replica on machine-2",
        );

        source.succeed("replica promote db --yes --force");
        assert_eq!(
            target
                .client
                .instances(&target.context)
                .await
                .expect("agent responds")
                .len(),
            1
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn user_chooses_the_storage_of_each_disk_of_a_replica_and_a_migration() {
        let hosts = [
            start_host(3, &["ssd"], false),
            start_host(3, &["ssd", "hdd"], false),
        ];
        let _switch = crate::cluster_setup::connect_pool(&hosts).await;
        let [source, target] = &hosts;
        source.succeed("storage set-default ssd");
        import_image(source, "idle", &HALT);
        source.succeed("instance create db --image idle --memory 64 --disk 64 --disk 64");

        source.succeed("replication enable db --to machine-2 --disk-storage 1=hdd --wait --timeout 120");
        let replica = || source.column("replica list", "/storages");
        assert_eq!(replica(), [serde_json::json!(["ssd", "hdd"])]);
        target.fail("storage remove hdd", REFUSED, "db");

        target.succeed("storage evacuate hdd --yes --wait --timeout 240");
        assert!(!replica()[0].to_string().contains("hdd"), "{:?}", replica());

        source.succeed("instance migrate db --to machine-2 --disk-storage 0=default --wait --timeout 120");
        assert_eq!(storages_of(&show(target, "db"))[0], "default");
    }
}
