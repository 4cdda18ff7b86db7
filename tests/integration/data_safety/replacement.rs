//! A pool outlives its hosts: voters that are removed and added in any order, `host replace` and `ha recover`.

use api::Problem;

use super::cluster::{Cluster, HOSTS, HostSlot};

impl Cluster {
    fn reboot_all(&mut self) {
        let running: Vec<HostSlot> = HOSTS.into_iter().filter(|host| self.is_up[*host]).collect();
        for host in &running {
            self.power_off(*host);
        }
        for host in running {
            self.power_on(host);
        }
    }

    async fn wait_for_missing_voters(&self, voters: u32) {
        let is_reported = async || {
            for host in HOSTS.into_iter().filter(|host| self.is_up[*host]) {
                if self
                    .problems(host)
                    .await
                    .contains(&Problem::HaVotersMissing { voters })
                {
                    return Some(());
                }
            }
            None
        };
        self.wait("the missing voters are reported", is_reported).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn store_survives_a_reboot_without_a_removed_voter_and_takes_its_replacement() {
    let mut cluster = Cluster::start(true).await;
    cluster.power_off(2);
    cluster.remove_host(2).await;
    cluster.reboot_all();
    cluster.wait_for_missing_voters(2).await;
    cluster.replace_host(2).await;
}

mod long {
    use api::{BackupDestination, HaState, Instance, ReplicationConfig, RunState};

    use super::*;
    use crate::agent_host::AgentHost;
    use crate::backup_jobs::daily_job;
    use crate::data_safety::journal;
    use crate::pool_cli::CommandLine as _;

    const REFUSED: i32 = 5;

    impl Cluster {
        /// Waits until the instance runs and HA protects it, and returns its host.
        async fn protected_owner(&self) -> HostSlot {
            let is_protected = |instance: Instance| {
                let has_replica = |copy: Box<api::InstanceReplication>| {
                    copy.is_guarded
                        && copy.sync == Some(api::SyncState::InSync)
                        && self.host_ids.contains(&copy.machine)
                };
                instance.state == RunState::Running && instance.copy.is_some_and(has_replica)
            };
            let owner = async || {
                for host in HOSTS {
                    if self.instance(host).await.is_some_and(is_protected) {
                        return Some(host);
                    }
                }
                None
            };
            self.wait("the instance is protected", owner).await
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instance_outlives_all_three_hosts_and_still_fails_over() {
        let mut cluster = Cluster::with_replica(true).await;
        let AgentHost { client, context, .. } = &cluster.hosts[0];
        let synchronous = ReplicationConfig {
            machine: cluster.host_ids[1],
            every_minutes: 0,
            failover: true,
        };
        client
            .enable_replication(context, cluster.id, &synchronous)
            .await
            .expect("replication is enabled");
        let folder = tempfile::tempdir().expect("temporary directory is created");
        cluster.start_backup_job(0, daily_job(folder.path())).await;
        let (address, backups) = (
            cluster.wait_for_address(0, cluster.id).await,
            cluster.restore_points(0).await,
        );
        // The other hosts learn of a backup with their next round of gossip.
        let is_known = async || (cluster.restore_points(1).await == backups).then_some(());
        cluster
            .wait("another host lists the restore point", is_known)
            .await;
        let mut written = "0".to_owned();

        for host in HOSTS {
            let owner = cluster.protected_owner().await;
            written.push(cluster.append(owner).await);
            let (old, name) = (cluster.host_ids[host], format!("machine-{}", host + 1));
            cluster.swap_hardware(host).await;
            let (via, new) = (&cluster.hosts[(host + 1) % HOSTS.len()], cluster.host_ids[host]);
            via.fail(
                &format!("host replace {old} --by {new} --yes"),
                REFUSED,
                "powered off for good",
            );
            // The first host has this computer's name.
            let hosts = if host == 0 {
                format!("{old} --by {new}")
            } else {
                format!("{name} --by {name}")
            };
            via.succeed(&format!("host replace {hosts} --force --yes --timeout 300"));
            cluster.wait_until_all_vote().await;
        }

        let owner = cluster.protected_owner().await;
        cluster.power_off(owner);
        let owner = cluster.protected_owner().await;
        assert_eq!(cluster.wait_for_address(owner, cluster.id).await, address);
        assert_eq!(journal::read(&cluster.instance_dir(owner)), Some(written));
        let has_backups = async || {
            let listed = cluster.restore_points(owner).await;
            backups.iter().all(|backup| listed.contains(backup)).then_some(())
        };
        cluster
            .wait("the first host's restore points are listed", has_backups)
            .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn drain_moves_replicas_and_names_those_that_it_cannot() {
        let cluster = Cluster::start(false).await;
        let (id, _) = cluster.create_bystander(0, "wiki").await;
        let host = &cluster.hosts[0];
        host.succeed("replication enable wiki --to machine-2 --wait");

        let replica_host = async |owner: HostSlot| {
            let owner = &cluster.hosts[owner];
            let instance = owner.client.instance(&owner.context, id).await.unwrap();
            instance.copy?.complete_replica().map(|replica| replica.machine)
        };
        let drain = |drained: HostSlot| {
            let name = cluster.host_ids[drained];
            let (status, _, warnings) =
                host.run(&format!("host drain {name} --overcommit-cpu --timeout 180"));
            assert_eq!(status, 0, "{warnings}");
            warnings
        };

        assert!(!drain(1).contains("no replica"));
        assert_eq!(replica_host(0).await, Some(cluster.host_ids[2]));

        // The instance and its replica swap hosts, and no third one is open.
        assert!(drain(0).contains("is off, wiki has no replica"));

        host.succeed("host undrain machine-2");
        assert!(!drain(0).contains("no replica"));
        assert_eq!(replica_host(2).await, Some(cluster.host_ids[1]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_move_or_new_target_ends_the_backups_in_silence() {
        let cluster = Cluster::start(false).await;
        cluster.create_bystander(1, "wiki").await;
        let host = &cluster.hosts[1];
        let [first, _, third] = cluster.host_ids;

        // Whichever host the planner likes better, it passes over the one that stores the backups.
        for target in [first, third] {
            host.succeed(&format!("backup job set nightly --to host:{target}"));
            let (status, plan, warnings) = host.run("host drain machine-2 --dry-run");
            assert!(status == 0 && plan.contains("wiki"), "{plan}{warnings}");
            assert!(!warnings.contains("no longer backed up"), "{warnings}");
        }

        let typo = "backup job set nightly --to /mnt/no-such-disk";
        // A host with instances would refuse the folder by itself.
        cluster.hosts[2].fail(typo, REFUSED, "wiki is no longer backed up");

        host.succeed("backup job set nightly --to host:machine-3");
        let (status, _, warnings) = host.run("instance migrate wiki --to machine-3 --wait");
        assert!(
            status == 0 && warnings.contains("wiki is no longer backed up"),
            "{warnings}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_is_not_replaced_at_the_cost_of_a_restart() {
        let mut cluster = Cluster::start(false).await;
        cluster.create(vec![api::DiskSpec::new(api::Mib(8))]).await;
        let started_at = cluster.wait_until_running(0).await.started_at;

        // QEMU cannot migrate a guest that has been given a disk while it runs.
        cluster
            .change_disks(0, |disks| disks.push(api::DiskSpec::new(api::Mib(8))))
            .await;
        let is_blocked = |instance: &Instance| instance.migration_blocker.is_some();
        cluster
            .wait_for(0, "the guest needs a restart to migrate", is_blocked)
            .await;

        let [old, new, _] = cluster.host_ids;
        let replace = format!("host replace {old} --by {new} --yes");
        cluster.hosts[1].fail(&replace, REFUSED, "only with a restart");
        assert_eq!(cluster.wait_until_running(0).await.started_at, started_at);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn retiring_host_hands_over_everything_although_the_new_one_restarts() {
        let mut cluster = Cluster::with_replica(true).await;
        let (bystander, _) = cluster.create_bystander(1, "wiki").await;
        let mut job = daily_job("".as_ref());
        job.target = BackupDestination {
            folder: String::new(),
            machine: Some(cluster.host_ids[1]),
        };
        cluster.start_backup_job(0, job).await;
        let (started_at, backups) = (
            cluster.wait_until_running(0).await.started_at,
            cluster.restore_points(0).await,
        );

        let (new, new_id) = cluster.join_host(4, 0).await;
        let old = std::mem::replace(&mut cluster.hosts[1], new);
        cluster.host_ids[1] = new_id;
        let is_accepted = async || {
            (cluster.hosts[0]
                .run("host replace machine-2 --by machine-4 --yes")
                .0
                == 0)
                .then_some(())
        };
        cluster.wait("the replacement starts", is_accepted).await;
        cluster.power_off(1);
        cluster.power_on(1);
        let has_left = async || (old.client.pool(&old.context).await.ok()?.members.len() == 1).then_some(());
        cluster.wait("the old host has left", has_left).await;
        drop(old);

        cluster.wait_until_all_vote().await;
        cluster.wait_for_address(1, bystander).await;
        let instance = cluster.wait_until_running(0).await;
        assert_eq!(
            (instance.started_at, instance.copy.map(|copy| copy.machine)),
            (started_at, Some(new_id))
        );
        cluster.hosts[0].succeed(&format!("backup restore {} --as copy --wait", backups[0]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn last_host_recovers_the_quorum_and_brings_back_no_deleted_instance() {
        let mut cluster = Cluster::with_replica(true).await;
        let (deleted, _) = cluster.create_bystander(0, "old").await;
        let kept = std::mem::replace(&mut cluster.id, deleted);
        cluster.replicate(0, 1).await;
        cluster.delete(0, deleted).await;
        let is_known = async || cluster.replica(1).await.filter(|replica| replica.is_deleted);
        cluster
            .wait("the replica's host knows of the deletion", is_known)
            .await;
        cluster.id = kept;

        let [first, _, third] = cluster.host_ids;
        let recover = format!("ha recover --yes --timeout 120 --failed {first}");
        cluster.hosts[1].fail(&recover, REFUSED, "HA has quorum");
        cluster.power_off(0);
        cluster.power_off(2);
        let is_cut_off = async || {
            cluster.hosts[1]
                .info()
                .await
                .failover
                .filter(|ha| ha.state == HaState::CutOff)
        };
        cluster.wait("the quorum is lost", is_cut_off).await;
        cluster.hosts[1].fail(&recover, REFUSED, "name it as failed");
        cluster.hosts[1].succeed(&format!("{recover},{third}"));
        cluster.wait_until_running(1).await;
        assert_eq!(cluster.hosts[1].column("instance list", "/spec/name"), ["db"]);
        cluster.wait_for_missing_voters(1).await;

        for host in [0, 2] {
            cluster.swap_hardware(host).await;
        }
        cluster.wait_until_all_vote().await;
        cluster.wait_until_protected(1).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restored_pool_gets_its_quorum_back_and_fails_over() {
        let mut cluster = Cluster::with_replica(true).await;
        let AgentHost { client, context, .. } = &cluster.hosts[0];
        let synchronous = ReplicationConfig {
            machine: cluster.host_ids[1],
            every_minutes: 0,
            failover: true,
        };
        client
            .enable_replication(context, cluster.id, &synchronous)
            .await
            .expect("replication is enabled");
        cluster.protected_owner().await;
        let address = cluster.wait_for_address(0, cluster.id).await;

        let dir = tempfile::tempdir().expect("temporary directory is created");
        let (folder, key) = (dir.path().join("backups"), dir.path().join("key"));
        let place = format!("{} --key-file {}", folder.display(), key.display());
        cluster.hosts[0].succeed(&format!("backup job set nightly --to {place}"));
        cluster.hosts[0].succeed("backup job run nightly --wait");
        let failed = cluster.host_ids.map(|id| id.to_string()).join(",");

        // The instance runs although the cluster store is gone.
        cluster.start_over().await;
        cluster.hosts[0].succeed(&format!("backup restore-all --from {place} --yes --wait"));
        let written = format!("0{}", cluster.append(0).await);

        cluster.hosts[0].succeed(&format!("ha recover --yes --timeout 120 --failed {failed}"));
        cluster.hosts[0].succeed("backup job run nightly --wait");
        for host in [1, 2] {
            cluster.swap_hardware(host).await;
        }
        cluster.wait_until_all_vote().await;

        let owner = cluster.protected_owner().await;
        cluster.power_off(owner);
        let owner = cluster.protected_owner().await;
        assert_eq!(cluster.wait_for_address(owner, cluster.id).await, address);
        assert_eq!(journal::read(&cluster.instance_dir(owner)), Some(written));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn voter_rejoins_after_losing_its_data_and_defragments_its_database() {
        const FILL: &str = r#"cd "$1"/store/*/
            post() { curl -fsk --noproxy '*' --cert own.pem --key key.pem "https://$2:7775/v3/$1" -d @-; }
            value=$(head -c 700000 /dev/urandom | base64 -w0)
            for _ in $(seq 30); do echo "{\"key\":\"eA==\",\"value\":\"$value\"}" | post kv/put "$2" >/dev/null; done
            revision=$(echo '{"key":"eA=="}' | post kv/deleterange "$2" | sed 's/.*"revision":"\([0-9]*\)".*/\1/')
            test "$(stat -c %s data/member/snap/db)" -gt 16000000
            echo "{\"revision\":$revision}" | post kv/compaction "$2""#;
        let mut cluster = Cluster::start(true).await;
        cluster.wait_until_all_vote().await;
        let store = cluster.hosts[0].agent.state_dir().join("store");
        cluster.power_off(0);
        std::fs::remove_dir_all(&store).expect("the data is deleted");
        cluster.power_on(0);
        cluster.wait_until_all_vote().await;

        let host = &cluster.hosts[0];
        let address = host
            .info()
            .await
            .links
            .expect("the host has joined")
            .address
            .to_string();
        let mut fill = host.netns.command("sh");
        fill.args(["-ec", FILL, "sh"])
            .arg(host.agent.state_dir())
            .arg(address);
        support::run(&mut fill).expect("the store is filled and compacted");
        let has_shrunk = async || {
            let size = std::fs::metadata(store.join("1/data/member/snap/db")).ok()?.len();
            (size < 4 << 20).then_some(())
        };
        cluster.wait("the database has shrunk", has_shrunk).await;
    }
}
