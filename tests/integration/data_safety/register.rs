//! The pool knows which instances it has, and deletes or gives up nothing without saying so.

use api::{DiskSpec, Mib, Presence};
use uuid::Uuid;

use super::cluster::{Cluster, HostSlot};
use crate::agent_host::AgentHost;
use crate::pool_cli::CommandLine as _;

const NOT_FOUND: i32 = 4;
const REFUSED: i32 = 5;

impl Cluster {
    /// Waits until a host's register records an instance in this way.
    pub async fn wait_for_presence(&self, host: HostSlot, id: Uuid, expected: Presence) {
        let AgentHost { client, context, .. } = &self.hosts[host];
        let is_recorded = async || {
            let mut entries = client.registered_instances(context).await.ok()?.into_iter();
            entries.find(|entry| entry.id == id && entry.presence == expected)
        };
        self.wait(&format!("host {host} records {id} as {expected:?}"), is_recorded)
            .await;
    }

    async fn with_instance() -> Self {
        let mut cluster = Self::start(false).await;
        cluster.create(vec![DiskSpec::new(Mib(8))]).await;
        cluster.wait_until_running(0).await;
        cluster
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn register_tells_deleted_instances_from_those_of_a_failed_or_removed_host() {
    let mut cluster = Cluster::with_instance().await;
    let (purged, _) = cluster.create_bystander(0, "purged").await;
    cluster.delete(0, purged).await;
    cluster.hosts[0].succeed("recycle-bin purge purged --yes");
    cluster.wait_for_presence(1, purged, Presence::Deleted).await;

    let (binned, _) = cluster.create_bystander(1, "binned").await;
    cluster.delete(1, binned).await;

    cluster.power_off(0);
    let host = &cluster.hosts[1];
    let create = |name| {
        format!("instance create {name} --image journal --memory 64MiB --disk 8MiB --stopped --place spread")
    };
    host.fail(&create("db"), REFUSED, "which does not respond");
    host.fail("recycle-bin restore binned --as db", REFUSED, "already exists on");
    host.succeed(&create("purged"));
    cluster.hosts[2].succeed("instance delete purged");

    let (status, _, warnings) = host.run(&format!("host remove {} --force --yes", cluster.host_ids[0]));
    assert!(
        status == 0 && warnings.contains("db is lost with the host"),
        "{warnings}"
    );
    assert_eq!(host.column("lost-instance list", "/name"), ["db"]);
    cluster.wait_for_presence(2, cluster.id, Presence::Lost).await;

    host.fail(
        "lost-instance give-up ../db --yes",
        NOT_FOUND,
        "among the lost ones",
    );
    host.succeed("lost-instance give-up db --yes");
    cluster.wait_for_presence(2, cluster.id, Presence::Deleted).await;
}

mod long {
    use std::fs;

    use api::{BackupDestination, Problem, RetentionReason};
    use support::{AgentOptions, TestHost, wait_until_async};

    use super::*;
    use crate::agent_host::SETTLE_TIMEOUT;
    use crate::backup_jobs::{daily_job, with_missed_run};
    use crate::chaos::faults::{Fault, FillableDisk};
    use crate::cluster_setup::{form_cluster, wait_for_peers};
    use crate::data_safety::journal;

    async fn presence(host: &AgentHost, name: &str) -> Option<Presence> {
        let mut entries = host
            .client
            .registered_instances(&host.context)
            .await
            .ok()?
            .into_iter();
        Some(entries.find(|entry| entry.name == name)?.presence)
    }

    async fn wait_until_recorded(host: &AgentHost, name: &str, expected: Presence) {
        let is_recorded = async || (presence(host, name).await == Some(expected)).then_some(());
        let recorded = wait_until_async("the register has the change", SETTLE_TIMEOUT, is_recorded).await;
        recorded.unwrap_or_else(|err| panic!("{name} is not {expected:?}: {err}\n{}", host.agent.log()));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deletion_is_recorded_despite_a_cut_link_a_killed_agent_and_a_full_disk() {
        let disk = FillableDisk::mount();
        let [mut owner, peer] = [Some(disk.state_dir()), None].map(|state_dir| {
            let options = AgentOptions {
                state_dir,
                ..AgentOptions::default()
            };
            AgentHost::start(TestHost::new().expect("host namespace is created"), options)
        });
        let switch = TestHost::new().expect("switch is created");
        switch
            .act_as_switch([&owner.netns, &peer.netns])
            .expect("hosts are connected");
        form_cluster(&[&owner, &peer]).await;
        let owner_id = wait_for_peers(&owner, 1).await.id;

        journal::import_image(&owner);
        for name in ["cut", "killed", "full", "kept"] {
            owner.succeed(&format!(
                "instance create {name} --image journal --memory 64MiB --disk 8MiB --stopped --on {owner_id}"
            ));
            wait_until_recorded(&peer, name, Presence::Existing).await;
        }

        // Only the register knows of this deletion afterwards.
        Fault::Partitioned.inject(&mut owner);
        owner.succeed(&format!("instance delete cut --wait --on {owner_id}"));
        owner.succeed(&format!("recycle-bin purge cut --yes --on {owner_id}"));
        wait_until_recorded(&owner, "cut", Presence::Deleted).await;

        // The agent dies after the deletion, and before the register has stored it.
        let file = owner.agent.state_dir().join("instance-register.json");
        let earlier = fs::read(&file).expect("the register is read");
        owner.succeed(&format!("instance delete killed --wait --on {owner_id}"));
        Fault::AgentKilled.inject(&mut owner);
        fs::write(&file, earlier).expect("the register is put back");

        assert_eq!(presence(&peer, "cut").await, Some(Presence::Existing));
        Fault::AgentKilled.clear(&mut owner, None);
        for name in ["cut", "killed"] {
            wait_until_recorded(&peer, name, Presence::Deleted).await;
        }

        Fault::DiskFull.inject(&mut owner);
        owner.succeed(&format!("instance delete full --wait --on {owner_id}"));
        Fault::DiskFull.clear(&mut owner, None);
        for host in [&owner, &peer] {
            wait_until_recorded(host, "full", Presence::Deleted).await;
            assert_eq!(presence(host, "kept").await, Some(Presence::Existing));
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn lost_instance_keeps_its_backups_and_comes_back_from_the_listed_one() {
        let mut cluster = Cluster::with_instance().await;
        let first = cluster.back_up(0).await;
        let written = cluster.append(0).await;
        let last = cluster.back_up(0).await;
        cluster
            .wait_for_retention(1, &last.backup, RetentionReason::Newest)
            .await;

        cluster.power_off(0);
        let [old, new, _] = cluster.host_ids;
        let host = &cluster.hosts[1];
        let plan = host.succeed(&format!("host replace {old} --by {new} --force --yes --wait"));
        assert!(
            plan.contains("db is lost with the host; its last backup"),
            "{plan}"
        );
        cluster
            .wait_for_retention(1, &first.backup, RetentionReason::LostInstance)
            .await;

        for (backup, is_last_copy) in [(&first, false), (&last, true)] {
            let (status, _, question) = host.run(&format!("backup delete {} --on {new}", backup.backup));
            assert!(status != 0 && question.contains("--yes"), "{question}");
            assert_eq!(
                question.contains("lost with its host"),
                is_last_copy,
                "{question}"
            );
        }

        let listed = host.succeed("lost-instance list");
        let (_, command) = listed
            .trim()
            .split_once("millpondctl ")
            .expect("a command is offered");
        host.succeed(&format!("{command} --on {new} --wait"));
        cluster.wait_for_presence(2, cluster.id, Presence::Existing).await;
        assert_eq!(cluster.journals(1), [written.to_string()]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn lost_instance_comes_back_under_its_last_name_unless_that_is_taken() {
        let mut cluster = Cluster::with_instance().await;
        let backup = cluster.back_up(0).await;
        cluster
            .wait_for_retention(1, &backup.backup, RetentionReason::Newest)
            .await;
        cluster.hosts[0].succeed("instance stop db --force");
        cluster.hosts[0].succeed("instance rename db orders");
        let is_renamed = async || {
            let AgentHost { client, context, .. } = &cluster.hosts[1];
            let mut entries = client.registered_instances(context).await.ok()?.into_iter();
            entries.find(|entry| entry.name == "orders")
        };
        cluster.wait("the register has the new name", is_renamed).await;

        cluster.power_off(0);
        let [old, new, _] = cluster.host_ids;
        let as_copy = format!("backup restore {} --as orders", backup.backup);
        cluster.hosts[1].fail(&as_copy, REFUSED, "which does not respond");

        cluster.hosts[1].succeed(&format!("host remove {old} --force --yes"));
        for name in ["db", "orders"] {
            let (id, _) = cluster.create_bystander(2, name).await;
            cluster.wait_for_presence(1, id, Presence::Existing).await;
        }

        // The backup is named `db`, which now means another instance.
        let host = &cluster.hosts[1];
        assert_ne!(host.run(&format!("backup restore db --replace --on {new}")).0, 0);
        host.succeed(&format!("backup restore orders --replace --on {new} --wait"));
        let restored = host.client.instance(&host.context, cluster.id).await;
        assert_eq!(restored.expect("instance is back").spec.name, "orders-restored");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn listed_restore_passes_over_the_host_of_an_older_replica() {
        let mut cluster = Cluster::with_replica(false).await;
        let written = cluster.append(0).await;
        let backup = cluster.back_up(0).await;
        cluster
            .wait_for_retention(1, &backup.backup, RetentionReason::Newest)
            .await;

        cluster.power_off(0);
        let host = &cluster.hosts[1];
        host.succeed(&format!("host remove {} --force --yes", cluster.host_ids[0]));
        host.succeed(&format!("backup restore {} --replace --wait", backup.backup));

        assert_eq!(cluster.journals(2), [format!("0{written}")]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn lost_stateful_member_takes_the_place_of_its_empty_successor() {
        let mut cluster = Cluster::with_instance().await;
        let folder = tempfile::tempdir().expect("temporary directory is created");
        let set_draining = async |hosts: &[AgentHost], is_draining| {
            for host in hosts {
                let updated = host.client.set_draining(&host.context, is_draining).await;
                updated.expect("the host's setting is changed");
            }
        };

        // Any host could take the member, by copying its image.
        set_draining(&cluster.hosts[1..], true).await;
        cluster.hosts[0].succeed("service create kv --like db --member-port 80 --stateful --members 1");
        let find_member = async |host: &AgentHost| {
            let mut entries = host
                .client
                .registered_instances(&host.context)
                .await
                .ok()?
                .into_iter();
            entries.find(|entry| entry.name == "kv-1" && entry.presence == Presence::Existing)
        };

        let original = cluster
            .wait("the member exists", async || find_member(&cluster.hosts[1]).await)
            .await;
        assert_eq!(original.host, cluster.host_ids[0]);
        set_draining(&cluster.hosts[1..], false).await;

        cluster.start_backup_job(0, daily_job(folder.path())).await;
        cluster.hosts[0].succeed("backup job run Nightly --wait");
        let is_listed = async || {
            let points = cluster.hosts[1].column("backup list --on machine-2", "/name");
            points.iter().any(|name| name == "kv-1").then_some(())
        };
        cluster.wait("another host lists its backup", is_listed).await;

        super::super::journal::import_image(&cluster.hosts[1]);
        cluster.power_off(0);
        let host = &cluster.hosts[1];
        host.succeed(&format!("host remove {} --force --yes", cluster.host_ids[0]));
        let successor = cluster
            .wait("the member is recreated", async || find_member(host).await)
            .await;

        let (status, _, error) = host.run("backup restore kv-1 --replace --on machine-2 --wait");
        assert!(status != 0 && error.contains("delete that one"), "{error}");
        host.succeed("instance delete kv-1");
        cluster
            .wait_for_presence(1, successor.id, Presence::Deleted)
            .await;
        host.succeed("backup retry-restore --wait");

        let restored = cluster
            .wait("the member is back", async || find_member(host).await)
            .await;
        assert_eq!(restored.id, original.id);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backup_from_before_a_rollback_outlasts_the_expiry_rule() {
        let mut cluster = Cluster::with_instance().await;
        cluster.hosts[0].succeed("backup expiry --manual-days 1 --deleted-days 1 --yes");
        let snapshot = cluster.take_snapshot(0).await;
        cluster.append(0).await;
        let before = cluster.back_up(0).await;

        cluster.roll_back(0, snapshot).await;
        cluster.migrate(0, 1).await;
        cluster.back_up(1).await;
        cluster
            .wait_for_retention(2, &before.backup, RetentionReason::Diverged)
            .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn earlier_backup_that_is_restored_on_a_new_pool_supersedes_the_later_ones() {
        let mut lost = Cluster::with_instance().await;
        let written = lost.append(0).await;
        let good = lost.back_up(0).await;
        lost.migrate(0, 1).await;
        lost.migrate(1, 2).await;
        lost.append(2).await;
        lost.back_up(2).await;

        let mut cluster = Cluster::start(false).await;
        cluster.id = lost.id;
        cluster.backup_folder = lost.backup_folder.take();
        drop(lost);

        cluster.restore(0, &good).await.expect("the backup is restored");
        cluster.back_up(0).await;
        assert_eq!(cluster.journal_restored_by_name(0).await, written.to_string());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn job_whose_target_cannot_be_set_up_is_a_health_problem() {
        let cluster = Cluster::with_instance().await;
        let AgentHost { client, context, .. } = &cluster.hosts[0];
        let key = client.recovery_key(context).await.expect("a key is generated");

        // As after the restore of a pool, the job arrives without the check that saving it makes.
        let jobs = with_missed_run(daily_job("/mnt/gone/backups".as_ref()), key.public);
        let merged = client.merge_backup_jobs(context, &jobs).await;
        merged.expect("the job is stored");

        let problem = Problem::InstancesNotBackedUp {
            instances: vec!["db".to_owned()],
        };
        let is_reported = async || cluster.problems(0).await.contains(&problem).then_some(());
        cluster.wait("the host reports the instance", is_reported).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instance_does_not_meet_its_backup_target_in_silence() {
        let cluster = Cluster::with_instance().await;
        let [owner, _, vault] = cluster.host_ids;
        let mut job = daily_job("".as_ref());
        job.target = BackupDestination {
            folder: String::new(),
            machine: Some(vault),
        };
        cluster.start_backup_job(0, job).await;

        let host = &cluster.hosts[0];
        host.fail(
            &format!("host replace {vault} --by {owner} --yes"),
            REFUSED,
            "nothing would back up db",
        );

        host.succeed(&format!("host drain {} --wait", cluster.host_ids[1]));
        let (status, _, warnings) = host.run(&format!("host drain {owner} --overcommit-cpu --wait"));
        assert!(
            status == 0 && warnings.contains("db is no longer backed up"),
            "{warnings}"
        );

        let problem = Problem::InstancesNotBackedUp {
            instances: vec!["db".to_owned()],
        };
        let is_reported = async || cluster.problems(2).await.contains(&problem).then_some(());
        cluster
            .wait("the target host reports the instance", is_reported)
            .await;
    }
}
