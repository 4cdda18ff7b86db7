//! Regression tests for known causes of data loss and of unprotected instances.

use api::{DetailValue, DiskSpec, ErrorCode, HaObstacle, Instance, Mib, MigrationPhase, Problem};
use rustix::process::Signal;

use super::cluster::{Cluster, HOSTS};
use super::journal;
use crate::agent_host::{AgentHost, add_shared_storage};
use crate::failover::set_link_state;

fn disk_on_storage(storage: &str, size: u32) -> DiskSpec {
    DiskSpec {
        storage: Some(storage.to_owned()),
        ..DiskSpec::new(Mib(size))
    }
}

/// Returns how many MiB the host has received from the switch so far.
fn received_mib(host: &AgentHost) -> u64 {
    let bytes = host.exec("cat", &["/sys/class/net/to-switch/statistics/rx_bytes"]);
    bytes.trim().parse::<u64>().expect("counter is a number") >> 20
}

async fn replication_alert(cluster: &Cluster) -> Option<Problem> {
    let mut problems = cluster.problems(0).await.into_iter();
    problems.find(
        |problem| matches!(problem, Problem::ReplicationFailing { instances, .. } if instances == &["db"]),
    )
}

async fn refusal_reason(cluster: &Cluster, host: usize) -> Option<DetailValue> {
    let error = cluster
        .promote_replica(host, false)
        .await
        .expect_err("promotion is refused")
        .to_api();
    assert_eq!(error.code, ErrorCode::MayRunElsewhere, "{error}");
    error.details.get("why").cloned()
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_host_neither_runs_nor_replicates_its_outdated_disks() {
    let mut cluster = Cluster::with_replica(false).await;
    cluster.append(0).await;
    cluster.power_off(0);
    let promoted = cluster
        .promote_replica(1, false)
        .await
        .expect("replica is promoted");
    assert!(promoted.recovered.expect("failover is recorded").lost_s > Some(0));
    cluster.append(1).await;
    cluster.migrate(1, 2).await;
    cluster.append(2).await;
    cluster.replicate(2, 1).await;
    cluster.power_off(2);

    cluster.power_on(0);
    cluster.wait_for_orphan(0, "01").await;
    assert_eq!(cluster.replica_journal(1).as_deref(), Some("023"));
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_promotion_waits_until_the_owner_has_stopped() {
    let mut cluster = Cluster::start(false).await;
    cluster.create(vec![DiskSpec::new(Mib(8))]).await;
    cluster.append(0).await;
    cluster.replicate(0, 1).await;
    cluster.append(0).await;
    assert_eq!(refusal_reason(&cluster, 1).await, Some("owner_alive".into()));

    cluster.promote_replica(1, true).await.expect("force is accepted");
    let is_shutting_down = |instance: &Instance| instance.state == api::RunState::Stopping;
    cluster
        .wait_for(0, "the owner is shutting the instance down", is_shutting_down)
        .await;
    let is_waiting = |instance: &Instance| {
        instance
            .failure
            .as_ref()
            .is_some_and(|failure| failure.message.contains("still shutting down"))
    };
    cluster
        .wait_for(1, "the promoted replica is waiting for the shutdown", is_waiting)
        .await;
    // This guest ignores the power button.
    cluster.hosts[0]
        .netns
        .signal_processes("qemu-system", Signal::KILL);
    cluster.wait_until_running(1).await;
    cluster.wait_for_orphan(0, "01").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn freshly_booted_host_does_not_promote_a_running_instances_replica() {
    let mut cluster = Cluster::with_replica(false).await;
    for _ in 0..3 {
        cluster.power_off(1);
        cluster.power_on(1);
        assert_eq!(refusal_reason(&cluster, 1).await, Some("owner_alive".into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_is_not_promoted_right_after_its_owner_has_rebooted() {
    let mut cluster = Cluster::with_replica(false).await;
    for _ in 0..3 {
        // Each refusal leaves an idle connection to the owner, which the next reboot breaks.
        assert_eq!(refusal_reason(&cluster, 1).await, Some("owner_alive".into()));
        cluster.power_off(0);
        cluster.power_on(0);
        cluster.wait_until_running(0).await;
    }
    assert_eq!(refusal_reason(&cluster, 1).await, Some("owner_alive".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_that_was_pending_at_a_reboot_runs_afterwards() {
    let mut cluster = Cluster::with_replica(false).await;
    cluster.power_off(1);
    let journal = format!("0{}", cluster.append(0).await);
    cluster.set_replica_host(0, 1).await;
    cluster
        .wait("the replication has failed", async || {
            replication_alert(&cluster).await
        })
        .await;
    cluster.power_off(0);
    cluster.power_on(1);
    cluster.power_on(0);
    let is_current = async || (cluster.replica_journal(1)? == journal).then_some(());
    cluster.wait("the replica is current", is_current).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ha_without_a_cluster_store_raises_an_alert() {
    let mut cluster = Cluster::with_replica(false).await;
    cluster.has_ha = true;
    cluster.set_replica_host(0, 1).await;
    let expected = Problem::HaUnavailable {
        cause: HaObstacle::NotEnabled,
        instances: vec!["db".to_owned()],
    };
    let is_reported = async || cluster.problems(0).await.contains(&expected).then_some(());
    cluster.wait("the alert is raised", is_reported).await;
}

mod long {
    use super::*;
    use crate::backups::restore_request;

    #[tokio::test(flavor = "multi_thread")]
    async fn restore_in_place_gives_up_on_a_guest_that_ignores_the_shutdown() {
        let mut cluster = Cluster::with_replica(false).await;
        let backup = cluster.back_up(0).await;
        cluster.append(0).await;
        let before = cluster.wait_until_running(0).await;

        let AgentHost { client, context, .. } = &cluster.hosts[0];
        let request = restore_request(&backup, &cluster.backup_folder().location(), None);
        let queued = client.restore_backup(context, &request).await;
        queued.expect("restore is queued");
        let failure = async || client.backups(context).await.ok()?.failed?.pop();
        let failure = cluster.wait("the restore fails", failure).await;
        assert_eq!(failure.problem.code, ErrorCode::ShutdownTimedOut);

        // The same guest is back on the network, and goes on with its own disks and its replica.
        let after = cluster.wait_until_running(0).await;
        assert_eq!(
            (after.started_at, after.address),
            (before.started_at, before.address)
        );
        cluster.append(0).await;
        cluster.replicate(0, 1).await;
        assert_eq!(cluster.replica_journal(1).as_deref(), Some("012"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restore_orphans_the_removed_hosts_instance_and_its_newer_replica() {
        let mut cluster = Cluster::with_replica(false).await;
        let backup = cluster.back_up(0).await;
        cluster.append(0).await;
        cluster.replicate(0, 1).await;
        cluster.append(0).await;
        let refused = cluster
            .restore(2, &backup)
            .await
            .expect_err("restore is refused while the owner is up");
        assert_eq!(refused.to_api().code, ErrorCode::MayRunElsewhere);

        cluster.power_off(0);
        cluster.remove_host(0).await;
        cluster.restore(2, &backup).await.expect("backup is restored");
        cluster.wait_for_orphan(1, "01").await;
        cluster.power_off(2);
        cluster.power_on(0);
        cluster.wait_for_orphan(0, "012").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failover_on_shared_storage_uses_the_spec_that_was_never_replicated() {
        let mut cluster = Cluster::start(false).await;
        let (_nas, nas) = add_shared_storage(&[&cluster.hosts[0], &cluster.hosts[1]]).await;
        cluster.create(vec![disk_on_storage(&nas, 8)]).await;
        cluster.append(0).await;
        cluster.replicate(0, 1).await;
        set_link_state(&cluster.hosts[0], "down");
        let disks = vec![disk_on_storage(&nas, 16), disk_on_storage(&nas, 4)];
        cluster.change_disks(0, |old| old.clone_from(&disks)).await;
        let snapshot = cluster.take_snapshot(0).await;
        cluster.append(0).await;
        cluster
            .wait_for(0, "replication fails", |instance| {
                instance.copy.as_ref().is_some_and(|copy| copy.problem.is_some())
            })
            .await;
        cluster.power_off(0);

        let promoted = cluster
            .promote_replica(1, false)
            .await
            .expect("replica is promoted");
        assert_eq!(promoted.spec.disks, disks);
        assert_eq!(promoted.recovered.expect("failover is recorded").lost_s, Some(0));
        cluster.replicate(1, 2).await;
        assert_eq!(cluster.replica_journal(2).as_deref(), Some("01"));
        cluster.roll_back(1, snapshot).await;
        let is_rolled_back = async || cluster.replica_journal(2).filter(|journal| journal == "0");
        cluster.wait("the rollback is replicated", is_rolled_back).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ha_restarts_an_instance_whose_source_fails_during_migration() {
        for phase in [MigrationPhase::Copying, MigrationPhase::Carrying] {
            let mut cluster = Cluster::with_replica(true).await;
            cluster.hosts[0].exec(
                "tc",
                &[
                    "qdisc",
                    "add",
                    "dev",
                    "to-switch",
                    "root",
                    "tbf",
                    "rate",
                    "4mbit",
                    "burst",
                    "16k",
                    "latency",
                    "50ms",
                ],
            );
            cluster.append(0).await;
            cluster.start_migration(0, 2).await;
            let is_in_phase = |instance: &Instance| {
                instance
                    .moving
                    .as_ref()
                    .is_some_and(|migration| migration.step == phase)
            };
            cluster
                .wait_for(0, "the migration reaches the phase", is_in_phase)
                .await;
            cluster.power_off(0);
            let restarted = async || cluster.instance(1).await.or(cluster.instance(2).await)?.recovered;
            assert_eq!(
                cluster
                    .wait("HA has restarted the instance", restarted)
                    .await
                    .from,
                cluster.host_ids[0]
            );
            cluster.power_on(0);
            cluster.wait_for_orphan(0, "01").await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn quorum_starts_an_instance_whose_replica_host_stays_off() {
        let mut cluster = Cluster::with_replica(true).await;
        for host in HOSTS {
            let netns = &cluster.hosts[host].netns;
            netns.signal_processes("\0serve\0", Signal::TERM);
            let has_exited = async || netns.find_processes("\0serve\0").is_empty().then_some(());
            cluster.wait("the agent has exited", has_exited).await;
            cluster.power_off(host);
        }
        cluster.power_on(0);
        cluster.power_on(2);
        cluster.wait_until_running(0).await;
        cluster
            .wait("the missing replica host raises an alert", async || {
                replication_alert(&cluster).await
            })
            .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn guest_running_without_its_agent_blocks_replica_promotion() {
        let mut cluster = Cluster::start(false).await;
        // The guest must answer on the network, which the journal guest does not.
        let images = support::tiny_image_state()
            .expect("Tiny Linux is built")
            .join("images");
        let state_dir = cluster.hosts[0].agent.state_dir().to_string_lossy();
        cluster.hosts[0].exec("cp", &["-a", &images.to_string_lossy(), &state_dir]);
        let with_disk = |spec: &mut api::InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        cluster.id = cluster.hosts[0].create_instance_with("db", with_disk).await;
        cluster.hosts[0].wait_until_ready(cluster.id).await;
        cluster.replicate(0, 1).await;
        cluster.hosts[0].agent.kill();
        assert_eq!(refusal_reason(&cluster, 1).await, Some("owner_alive".into()));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn migration_to_the_replica_host_turns_source_disks_into_the_replica() {
        const PAYLOAD_MIB: u64 = 24;
        let mut cluster = Cluster::start(false).await;
        cluster.create(vec![DiskSpec::new(Mib(32))]).await;
        cluster.append(0).await;
        cluster.stop(0).await;
        journal::fill(&cluster.instance_dir(0), PAYLOAD_MIB);
        cluster.replicate(0, 1).await;
        // The first migration is offline and the second is live.
        for (source, target, journal) in [(0, 1, "0"), (1, 0, "01")] {
            let before = received_mib(&cluster.hosts[source]);
            cluster.migrate(source, target).await;
            assert_eq!(cluster.replica_journal(source).as_deref(), Some(journal));
            let agent_host = &cluster.hosts[target];
            agent_host
                .client
                .start(&agent_host.context, cluster.id)
                .await
                .expect("instance starts");
            cluster.append(target).await;
            cluster.replicate(target, source).await;
            assert!(received_mib(&cluster.hosts[source]) - before < PAYLOAD_MIB / 2);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn previous_replica_stays_current_until_the_new_one_is_complete() {
        let mut cluster = Cluster::with_replica(false).await;
        cluster.power_off(2);
        cluster.append(0).await;
        cluster.set_replica_host(0, 2).await;
        let is_refreshed = async || cluster.replica_journal(1).filter(|journal| journal == "01");
        cluster
            .wait("the previous replica is refreshed", is_refreshed)
            .await;
        cluster
            .wait("the replication failure raises an alert", async || {
                replication_alert(&cluster).await
            })
            .await;
        cluster
            .change_disks(0, |disks| disks.push(DiskSpec::new(Mib(4))))
            .await;

        cluster.power_on(2);
        let has_switched = async || {
            (cluster
                .replica(2)
                .await
                .zip(cluster.replica(1).await.is_none().then_some(())))
            .map(|(new, ())| new)
        };
        assert_eq!(
            cluster
                .wait("only the new replica is left", has_switched)
                .await
                .spec
                .disks
                .len(),
            2
        );
        cluster
            .wait("the alert is cleared", async || {
                replication_alert(&cluster).await.is_none().then_some(())
            })
            .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn migration_keeps_a_shared_disk_on_its_storage_beside_a_local_disk() {
        let mut cluster = Cluster::start(false).await;
        let (_nas, nas) = add_shared_storage(&[&cluster.hosts[0], &cluster.hosts[1]]).await;
        cluster
            .create(vec![DiskSpec::new(Mib(8)), disk_on_storage(&nas, 4)])
            .await;
        cluster.append(0).await;
        for (source, target, expected) in [(0, 1, Some(&nas)), (1, 0, Some(&nas)), (0, 2, None)] {
            cluster.migrate(source, target).await;
            let disks = cluster.wait_until_running(target).await.spec.disks;
            assert_eq!(
                [disks[0].storage.as_ref(), disks[1].storage.as_ref()],
                [None, expected]
            );
        }
        assert_eq!(journal::read(&cluster.instance_dir(2)).as_deref(), Some("0"));
    }
}
