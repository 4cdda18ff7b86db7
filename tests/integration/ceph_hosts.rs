//! Instances with disks on Ceph across hosts: migration, fencing, failover, backup and restore.

mod long {
    use std::fs;
    use std::net::Ipv4Addr;
    use std::os::unix::fs::PermissionsExt as _;

    use api::{
        BackupLocation, CreateInstance, DiskSpec, HypervisorRequest, Instance, InstanceSpec, Mib,
        MigrateInstance, MigrationPhase, PromoteReplica, RestoreRequest, RunState, StopInstance,
        TakeSnapshot,
    };
    use millpond_backend::contract::DataLoss;
    use rustix::process::Signal;
    use support::{CephCluster, CephOptions, ExecTarget, TestHost, wait_until, wait_until_async};
    use uuid::Uuid;

    use crate::agent_host::{AgentHost, BOOT_TIMEOUT, read_marker, write_marker};
    use crate::backups::{daily_backup_config, find_instance_id, restore_and_wait, wait_for_backup};
    use crate::cli_guides::lan::REGISTRY;
    use crate::cluster_setup::{form_cluster, wait_for_peers};
    use crate::containers::{pool_with_registry, pool_with_registry_and_programs};
    use crate::failover::{
        predict_recovery, protect_instance, set_link_state, start_ha_pool, wait_for_instance, wall_clock,
    };
    use crate::guest_console::run_in_guest;
    use crate::migration::{migrate, replicate};

    /// The switch's own address.
    const CEPH_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 19, 7, 254);

    fn start_ceph(switch: &TestHost) -> CephCluster {
        let options = CephOptions {
            address: CEPH_ADDRESS.into(),
            namespace: Some(switch.namespace()),
            ..CephOptions::default()
        };
        CephCluster::start_with(&options).expect("Ceph starts")
    }

    /// Starts two hosts in one cluster network, and a Ceph cluster that only the first has attached.
    async fn start_pool() -> (AgentHost, AgentHost, CephCluster, TestHost) {
        let (atlas, borea) = (AgentHost::new(), AgentHost::new());
        let switch = TestHost::new().expect("switch is created");
        let connected = switch.act_as_switch([&atlas.netns, &borea.netns]);
        connected.expect("hosts are connected to the switch");
        form_cluster(&[&atlas, &borea]).await;
        let ceph = start_ceph(&switch);
        for host in [&atlas, &borea] {
            wait_for_peers(host, 1).await;
        }
        attach(&atlas, &ceph).await;
        (atlas, borea, ceph, switch)
    }

    async fn attach(host: &AgentHost, ceph: &CephCluster) {
        let attached = host
            .client
            .attach_ceph(&host.context, &ceph.attach_request())
            .await;
        attached.expect("Ceph is attached");
    }

    fn on_ceph(size: u32) -> DiskSpec {
        DiskSpec {
            storage: Some(CephCluster::POOL.to_owned()),
            ..DiskSpec::new(Mib(size))
        }
    }

    async fn boot(host: &AgentHost, disks: Vec<DiskSpec>) -> Instance {
        let customize =
            |spec: &mut InstanceSpec| (spec.disks, spec.engine) = (disks, HypervisorRequest::Qemu);
        let id = host.create_instance_with("db", customize).await;
        host.wait_until_ready(id).await
    }

    fn list_images(ceph: &CephCluster) -> Vec<String> {
        let listing = ceph.rbd(&["ls", CephCluster::POOL]).expect("images are listed");
        let names = listing.lines().filter(|name| name.starts_with("millpond-disk-"));
        names
            .map(|name| format!("{}/{name}", CephCluster::POOL))
            .collect()
    }

    fn storages_of(instance: &Instance) -> Vec<Option<&str>> {
        instance
            .spec
            .disks
            .iter()
            .map(|disk| disk.storage.as_deref())
            .collect()
    }

    /// Writes `text` to the file system on the first disk, and to the start of the second.
    async fn write_both_disks(host: &AgentHost, id: Uuid, text: &str) {
        write_marker(host, id, text).await;
        let command = format!("echo {text} | dd of=/dev/vdb bs=512 conv=sync,fsync");
        run_in_guest(&mut host.shell(id).await, &command).await;
    }

    /// Checks what the disks hold, as opposed to the guest's page cache.
    async fn assert_both_disks_hold(host: &AgentHost, id: Uuid, text: &str) {
        let command = "sync; echo 3 > /proc/sys/vm/drop_caches; cat /data/file; head -n 1 /dev/vdb";
        let read = run_in_guest(&mut host.shell(id).await, command).await;
        assert_eq!(read.matches(text).count(), 2, "{read}\n{}", host.agent.log());
    }

    async fn take_snapshot(host: &AgentHost, id: Uuid) -> Uuid {
        let snapshot = Uuid::now_v7();
        let request = TakeSnapshot {
            name: snapshot.to_string(),
            without_identity: false,
            memory: false,
        };
        let started = host
            .client
            .take_snapshot(&host.context, id, snapshot, &request)
            .await;
        started.expect("snapshot starts");
        let is_taken =
            |instance: &Instance| instance.snapshots.iter().any(|taken| taken.consistency.is_some());
        wait_for_instance(host, id, "the snapshot is taken", is_taken).await;
        snapshot
    }

    async fn stop(host: &AgentHost, id: Uuid) {
        let stopping = host.client.stop(&host.context, id, &StopInstance::force()).await;
        stopping.expect("instance is stopped");
        let is_stopped = |instance: &Instance| instance.state == RunState::Stopped;
        wait_for_instance(host, id, "the instance has stopped", is_stopped).await;
    }

    /// Rolls a stopped instance back, and boots it.
    async fn boot_from_snapshot(host: &AgentHost, id: Uuid, snapshot: Uuid) {
        let reverted = host.client.revert(&host.context, id, snapshot).await;
        reverted.expect("rollback starts");
        let started = host.client.start(&host.context, id).await;
        started.expect("instance starts");
        let is_running = |instance: &Instance| instance.state == RunState::Running;
        wait_for_instance(host, id, "the instance runs", is_running).await;
        host.wait_until_ready(id).await;
    }

    fn restart_agent(host: &mut AgentHost) {
        let restarted = host.agent.restart(ExecTarget::TestHost(&host.netns));
        restarted.expect("agent restarts");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mixed_instance_migrates_live_and_offline_and_its_image_stays_in_place() {
        let (mut atlas, mut borea, ceph, _switch) = start_pool().await;
        let before = boot(&atlas, vec![on_ceph(64), DiskSpec::new(Mib(8))]).await;
        let (id, images) = (before.id, list_images(&ceph));
        write_both_disks(&atlas, id, "first").await;
        let snapshot = take_snapshot(&atlas, id).await;
        write_both_disks(&atlas, id, "second").await;

        let request = MigrateInstance {
            machine: borea.info().await.id,
        };
        let refused = atlas.client.migrate_instance(&atlas.context, id, &request).await;
        let message = refused.expect_err("migration is refused").to_api().message;
        assert!(
            message.contains("has not attached the Ceph storage vms"),
            "{message}"
        );

        attach(&borea, &ceph).await;
        migrate(&atlas, &borea, id).await;
        let after = borea.wait_until_ready(id).await;
        assert_eq!(after.started_at, before.started_at, "{}", atlas.agent.log());
        assert_eq!(storages_of(&after), [Some(CephCluster::POOL), None]);
        assert_both_disks_hold(&borea, id, "second").await;
        write_both_disks(&borea, id, "third").await;

        // The source's agent is killed once the destination has the image open, and the destination's as soon as
        // it owns the instance.
        let request = MigrateInstance {
            machine: atlas.info().await.id,
        };
        let started = borea.client.migrate_instance(&borea.context, id, &request).await;
        started.expect("migration starts");
        let is_open_twice = wait_until_async("both hosts run a hypervisor", BOOT_TIMEOUT, async || {
            let instance = borea.client.instance(&borea.context, id).await.ok()?;
            let is_carrying = instance.moving?.step != MigrationPhase::Copying;
            (is_carrying && !atlas.netns.find_processes(&id.to_string()).is_empty()).then_some(())
        });
        is_open_twice.await.expect("migration reaches its memory phase");
        restart_agent(&mut borea);
        let is_owned = |instance: &Instance| instance.moves == 2;
        wait_for_instance(&atlas, id, "the instance has returned", is_owned).await;
        restart_agent(&mut atlas);
        let is_running = |instance: &Instance| instance.state == RunState::Running;
        let after = wait_for_instance(&atlas, id, "the instance runs", is_running).await;
        assert_eq!(after.started_at, before.started_at, "{}", borea.agent.log());
        assert_both_disks_hold(&atlas, id, "third").await;
        write_both_disks(&atlas, id, "fourth").await;
        assert_both_disks_hold(&atlas, id, "fourth").await;

        stop(&atlas, id).await;
        migrate(&atlas, &borea, id).await;
        boot_from_snapshot(&borea, id, snapshot).await;
        assert_both_disks_hold(&borea, id, "first").await;
        assert_eq!(list_images(&ceph), images);
    }

    /// Has the guest at `address` write its boot ID to its second disk. Returns `dd`'s exit status and the ID.
    async fn write_boot_id(host: &AgentHost, address: Ipv4Addr) -> (String, String) {
        let response = wait_until_async("the guest has tried to write", BOOT_TIMEOUT, async || {
            let page = host.exec(
                "curl",
                &["-s", "-m", "30", &format!("http://{address}/cgi-bin/write")],
            );
            let (status, boot_id) = page.trim().strip_prefix("exit=")?.split_once(' ')?;
            Some((status.to_owned(), boot_id.to_owned()))
        });
        response.await.expect("guest responds")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn frozen_guest_cannot_write_after_a_failover() {
        const INSTALL_WRITER: &str = "mkdir /data/www/cgi-bin; cd /data/www/cgi-bin; \
            printf '%s\\n' '#!/bin/sh' 'read id < /proc/sys/kernel/random/boot_id' \
            'echo $id | dd of=/dev/vdb conv=fsync 2>/dev/null' 's=$?; echo; echo exit=$s $id' > write; \
            chmod +x write; cd /; sync; sync";
        let (atlas, borea, ceph, _switch) = start_pool().await;
        attach(&borea, &ceph).await;
        let instance = boot(&atlas, vec![DiskSpec::new(Mib(64)), on_ceph(1)]).await;
        let (id, address) = (instance.id, instance.address.expect("instance has an address"));
        let image = list_images(&ceph).remove(0);
        run_in_guest(&mut atlas.shell(id).await, INSTALL_WRITER).await;
        replicate(&atlas, &borea, id).await;

        // The guest has never written to the image, so once its watch has expired, only the record names it.
        atlas.netns.signal_processes("", Signal::STOP);
        let has_expired = wait_until_async("Ceph has dropped the watch", BOOT_TIMEOUT, async || {
            ceph.rbd(&["status", &image]).ok()?.contains("none").then_some(())
        });
        has_expired.await.expect("watch expires");
        assert_eq!(
            ceph.rbd(&["lock", "ls", &image])
                .expect("locks are listed")
                .trim(),
            ""
        );

        let (user, pool_profile) = (
            format!("client.{}", CephCluster::USER),
            format!("profile rbd pool={}", CephCluster::POOL),
        );
        let fail_over_with = async |monitor_rights: &str| {
            let rights = [
                "auth",
                "caps",
                &user,
                "mon",
                monitor_rights,
                "osd",
                &pool_profile,
                "mgr",
                &pool_profile,
            ];
            ceph.ceph(&rights).expect("rights are set");
            let request = PromoteReplica::for_failover(true);
            borea.client.promote_replica(&borea.context, id, request).await
        };
        let refused = fail_over_with("allow r").await;
        let message = refused.expect_err("failover is refused").to_api().message;
        assert!(message.contains("cannot fence"), "{message}");
        assert_eq!(
            borea
                .client
                .instances(&borea.context)
                .await
                .expect("instances are listed"),
            []
        );

        fail_over_with("profile rbd").await.expect("failover succeeds");
        borea.wait_until_ready(id).await;
        let (status, new_boot_id) = write_boot_id(&borea, address).await;
        assert_eq!(status, "0");

        assert!(atlas.netns.signal_processes("qemu-system", Signal::CONT) > 0);
        let (status, old_boot_id) = write_boot_id(&atlas, address).await;
        assert_ne!(old_boot_id, new_boot_id);
        assert_ne!(status, "0", "the old guest's write was acknowledged");
        let contents = ceph
            .rbd(&["export", "--no-progress", &image, "-"])
            .expect("image is read");
        assert!(contents.starts_with(&new_boot_id));

        // The returning host keeps its local disk, but nothing of the image.
        atlas.netns.signal_processes("", Signal::CONT);
        let orphan = wait_until_async("the instance is orphaned", BOOT_TIMEOUT, async || {
            let instances = atlas.client.instances(&atlas.context).await.ok()?;
            instances.into_iter().find(|instance| instance.left_of.is_some())
        });
        let orphan = orphan
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
        assert_eq!(storages_of(&orphan), [None, None]);
        assert_eq!(write_boot_id(&borea, address).await.0, "0");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ha_failover_keeps_every_write_the_spec_and_the_snapshots() {
        let ([mut atlas, borea, cygnus], switch) = start_ha_pool().await;
        let ceph = start_ceph(&switch);
        for host in [&atlas, &borea] {
            attach(host, &ceph).await;
        }
        let Instance { id, mut spec, .. } = boot(&atlas, vec![on_ceph(64)]).await;
        protect_instance(&atlas, &borea, id).await;
        let replicas = borea.client.replicas(&borea.context).await;
        assert_eq!(replicas.expect("replicas are listed")[0].occupied_mib, Mib::ZERO);
        write_marker(&atlas, id, "first").await;
        spec.disks[0].size_mib = Mib(96);
        let change = CreateInstance {
            generation: 2,
            spec,
            start: true,
        };
        let resized = atlas.client.create(&atlas.context, id, &change).await;
        resized.expect("disk is resized");
        take_snapshot(&atlas, id).await;
        write_marker(&atlas, id, "last").await;
        let predicted = predict_recovery([&atlas, &borea, &cygnus], id, wall_clock()).await;
        assert_eq!(predicted.data_loss, DataLoss::Nothing);

        set_link_state(&atlas, "down");
        atlas.netns.cut_power().expect("host powers off");
        let recovered = borea.wait_until_ready(id).await;
        assert_eq!(
            recovered.recovered.as_ref().and_then(|failover| failover.lost_s),
            Some(0)
        );
        assert_eq!(recovered.spec.disks, [on_ceph(96)]);
        assert!(read_marker(&borea, id).await.contains("last"));

        // The only other host with the storage becomes the replica's host, and keeps no orphan.
        set_link_state(&atlas, "up");
        restart_agent(&mut atlas);
        let atlas_id = atlas.info().await.id;
        let is_protected = |instance: &Instance| {
            (instance.copy.as_ref()).is_some_and(|copy| copy.machine == atlas_id && copy.taken_at.is_some())
        };
        wait_for_instance(&borea, id, "the returned host has the replica", is_protected).await;
        for host in [&atlas, &cygnus] {
            assert_eq!(
                host.client
                    .instances(&host.context)
                    .await
                    .expect("instances are listed"),
                []
            );
        }

        stop(&borea, id).await;
        boot_from_snapshot(&borea, id, recovered.snapshots[0].id).await;
        assert!(read_marker(&borea, id).await.contains("first"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failover_keeps_the_files_of_a_container_that_was_recreated_since_its_replica() {
        let (_registry, mut lan) = pool_with_registry();
        let ceph = start_ceph(&lan.desktop.0);
        for host in &lan.hosts[..2] {
            attach(host, &ceph).await;
        }

        let options = "--on atlas --hypervisor qemu --memory 128MiB --disk 32MiB --storage vms --wait";
        let create = format!(
            "millpondctl instance create db --image {REGISTRY}/web:1 {options}
             millpondctl container set db --env MODE=first --restart
             millpondctl exec db --user 0 -- sh -c 'echo first >/file && sync'
             millpondctl replication enable db --to borea --wait"
        );
        lan.expect(&create, "");

        lan.hosts[1].agent.kill();
        let recreate = "millpondctl container set db --env MODE=second --restart
            millpondctl exec db --user 0 -- sh -c 'echo second >/file && sync'";
        lan.expect(recreate, "");

        lan.hosts[0].netns.cut_power().expect("host powers off");
        restart_agent(&mut lan.hosts[1]);
        let borea = "MILLPOND_HOST=root@borea millpondctl";
        lan.expect(&format!("{borea} replica promote db --force --yes"), "");
        lan.wait_for_output(&format!("{borea} exec db -- cat /file"), "second");

        // The safety snapshot of the recreation is recovered with the layer that it has.
        let borea_host = &lan.hosts[1];
        let id = find_instance_id(borea_host, "db").await;
        let recovered = borea_host.wait_until_ready(id).await;
        let snapshot = &recovered.snapshots.last().expect("there are snapshots").name;
        lan.expect(&format!("{borea} snapshot rollback db {snapshot}"), "");
        lan.wait_for_output(&format!("{borea} exec db -- cat /file"), "first");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_launch_of_a_container_waits_for_its_label() {
        let programs = tempfile::tempdir().expect("directory is created");
        let (rbd, refusal) = (programs.path().join("rbd"), programs.path().join("refusal"));
        let script = format!(
            "#!/bin/sh
            case \"$*\" in *'image-meta set '*' millpond.container '*) [ -e {} ] && exit 28;; esac
            exec /usr/bin/rbd \"$@\"",
            refusal.display()
        );
        fs::write(&rbd, script).expect("script is written");
        fs::set_permissions(&rbd, fs::Permissions::from_mode(0o755)).expect("script is executable");

        let (_registry, lan) = pool_with_registry_and_programs(&[&rbd]);
        let ceph = start_ceph(&lan.desktop.0);
        attach(&lan.hosts[0], &ceph).await;

        let options = "--on atlas --hypervisor qemu --memory 128MiB --disk 32MiB --storage vms --wait";
        let create = format!(
            "millpondctl instance create db --image {REGISTRY}/web:1 {options}
             millpondctl snapshot create db old
             millpondctl instance stop db"
        );
        lan.expect(&create, "");

        let image = list_images(&ceph).remove(0);
        let label = || {
            let label = ceph.rbd(&["image-meta", "get", &image, "millpond.container"]);
            label.expect("the disk has a label")
        };
        assert!(label().contains(".rbd"), "the label lists the snapshot");

        fs::write(&refusal, "").expect("labels are refused");
        lan.expect("millpondctl snapshot delete db old --yes", "");
        wait_until("the snapshot is deleted", BOOT_TIMEOUT, || {
            let snapshots = ceph.rbd(&["snap", "ls", &image]).ok()?;
            snapshots.trim().is_empty().then_some(())
        })
        .expect("the deletion does not wait for the label");

        let start = lan.try_shell("millpondctl instance start db --timeout 1");
        start.expect_err("the start waits for the label");
        lan.wait_for_output(
            "millpondctl instance list --json | grep -o 'will start as soon as' | uniq",
            "will start as soon as",
        );

        fs::remove_file(&refusal).expect("labels are accepted");
        lan.wait_for_output("millpondctl exec db -- echo up", "up");
        assert!(!label().contains(".rbd"), "the label precedes the launch");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backup_restores_onto_ceph_and_onto_a_host_without_it() {
        let (atlas, borea, ceph, _switch) = start_pool().await;
        let id = boot(&atlas, vec![on_ceph(64), DiskSpec::new(Mib(8))]).await.id;
        let images = list_images(&ceph);
        write_both_disks(&atlas, id, "first").await;
        let dir = tempfile::tempdir().expect("temporary directory is created");
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("recovery key is generated");
        let config = daily_backup_config(dir.path(), &key);
        let enabled = atlas.client.enable_backups(&atlas.context, &config).await;
        enabled.expect("backups are enabled");
        wait_for_backup(&atlas, id, None).await;
        write_both_disks(&atlas, id, "second").await;
        let released = wait_until_async("the backup's RBD snapshot is gone", BOOT_TIMEOUT, async || {
            ceph.rbd(&["snap", "ls", &images[0]])
                .ok()?
                .trim()
                .is_empty()
                .then_some(())
        });
        released.await.expect("snapshot is removed");
        let own = BackupLocation::default();
        let found = atlas.client.find_backups(&atlas.context, &own).await;
        let backup = found.expect("backups are listed").remove(0);

        // In place, each disk returns to its kind of storage, and the replaced instance keeps its image.
        restore_and_wait(&atlas, &backup, &own, None)
            .await
            .expect("backup is restored in place");
        assert_eq!(
            storages_of(&atlas.wait_until_ready(id).await),
            [Some(CephCluster::POOL), None]
        );
        assert_both_disks_hold(&atlas, id, "first").await;
        let replaced = find_instance_id(&atlas, "db-before").await;
        atlas
            .client
            .start(&atlas.context, replaced)
            .await
            .expect("replaced instance starts");
        atlas.wait_until_ready(replaced).await;
        assert_both_disks_hold(&atlas, replaced, "second").await;
        for running in [id, replaced] {
            stop(&atlas, running).await;
        }

        let request = RestoreRequest {
            backup: backup.backup.clone(),
            machine: backup.machine,
            instance: id,
            place: own,
            new_name: Some("all-on-ceph".to_owned()),
            storage: Some(CephCluster::POOL.to_owned()),
        };
        let started = atlas.client.restore_backup_to(&atlas.context, &request).await;
        started.expect("restore starts");
        let restored = wait_until_async("the instance is restored", BOOT_TIMEOUT, async || {
            let instances = atlas.client.instances(&atlas.context).await.ok()?;
            instances
                .into_iter()
                .find(|instance| instance.spec.name == "all-on-ceph")
        });
        let restored = restored
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
        assert_eq!(storages_of(&restored), [Some(CephCluster::POOL); 2]);
        atlas.wait_until_ready(restored.id).await;
        assert_both_disks_hold(&atlas, restored.id, "first").await;

        drop(ceph);
        let location = BackupLocation {
            folder: Some(dir.path().display().to_string()),
            machine: None,
            key: Some(key.private),
        };
        let restored = restore_and_wait(&borea, &backup, &location, Some("on-files")).await;
        restored.expect("backup is restored without Ceph");
        let copy = find_instance_id(&borea, "on-files").await;
        assert_eq!(storages_of(&borea.wait_until_ready(copy).await), [None, None]);
        assert_both_disks_hold(&borea, copy, "first").await;
    }
}
