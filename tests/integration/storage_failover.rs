//! Failovers that follow from where the disks are: on shared storage they need no replica, and a dead disk starts one.

use api::{DiskSpec, Instance, InstanceSpec, Mib, Problem, RunState};
use support::{ExecTarget, wait_until_async};

use crate::agent_host::{AgentHost, BOOT_TIMEOUT, add_shared_storage, read_marker, write_marker};
use crate::chaos::faults::Fault;
use crate::cluster_setup::connect_pool;
use crate::failover::{set_link_state, wait_for_instance};
use crate::ledger::{LedgerPool, OWNER, REPLICA};
use crate::pool_cli::CommandLine as _;

const REFUSED: i32 = 5;

async fn instances_of(host: &AgentHost) -> Vec<Instance> {
    host.client
        .instances(&host.context)
        .await
        .expect("agent responds")
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_takes_over_a_failed_hosts_shared_disks_and_nothing_runs_twice() {
    let mut hosts = [(); 2].map(|()| AgentHost::new());
    let _switch = connect_pool(&hosts).await;
    let [atlas, borea] = &mut hosts;
    let (_nas, storage) = add_shared_storage(&[atlas, borea]).await;
    let promote_all = format!("replica promote --from {} --yes", atlas.info().await.id);

    let on_nas = |spec: &mut InstanceSpec| {
        let storage = Some(storage.clone());
        spec.disks = vec![DiskSpec {
            storage,
            ..DiskSpec::new(Mib(64))
        }];
    };
    let files = atlas.create_instance_with("files", on_nas).await;
    let spare = atlas.create_instance_with("spare", on_nas).await;
    let address = atlas.wait_until_ready(files).await.address;
    atlas.succeed("instance stop spare --force");
    atlas.succeed("snapshot create files before");
    write_marker(atlas, files, "last").await;
    assert!(borea.column("replica list", "/id").is_empty());

    // A host that has only lost its peers still writes to the storage.
    set_link_state(atlas, "down");
    borea.fail(
        "replica promote files --yes --force",
        REFUSED,
        "still writes to the storage",
    );

    Fault::PowerLoss.inject(atlas);
    borea.succeed(&promote_all);
    let taken = borea.wait_until_ready(files).await;
    assert_eq!((taken.address, taken.snapshots.len()), (address, 1));
    assert_eq!(taken.recovered.and_then(|failover| failover.lost_s), Some(0));
    assert!(read_marker(borea, files).await.contains("last"));
    wait_for_instance(borea, spare, "it stays stopped", |spare| {
        spare.state == RunState::Stopped
    })
    .await;

    // The former owner returns without its peers, so only the storage can tell it.
    let restarted = atlas.agent.restart(ExecTarget::TestHost(&atlas.netns));
    restarted.expect("agent restarts");
    let has_yielded = async || {
        let instances = instances_of(atlas).await;
        let is_running = |instance: &Instance| instance.state == RunState::Running;
        assert!(!instances.iter().any(is_running), "{}", atlas.agent.log());

        let orphans = instances.iter().filter(|instance| instance.left_of.is_some());
        (orphans.count() == 2).then_some(())
    };
    let yielded = wait_until_async("the old disks become orphans", BOOT_TIMEOUT, has_yielded).await;
    yielded.unwrap_or_else(|err| panic!("{err}\n{}", atlas.agent.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_on_a_dead_disk_fails_over_with_every_write() {
    let pool = LedgerPool::start().await;
    let ledger = pool.create_ledger_on_own_disk("ledger").await;

    pool.kill_disk();
    let taken = pool.wait_for_failover(ledger.id, OWNER, REPLICA).await;
    assert!(
        taken
            .recovered
            .is_some_and(|failover| failover.has_storage_failed)
    );
    pool.assert_nothing_lost(REPLICA, ledger).await;

    let is_reported = async || {
        let problems = pool.hosts[REPLICA].info().await.health?.problems;
        let is_failover = |problem: &Problem| matches!(problem, Problem::StorageFailover { .. });
        problems.iter().any(is_failover).then_some(())
    };
    pool.wait("the failover is reported", is_reported).await;
}

mod long {
    use super::*;
    use crate::ledger::WITNESS;

    #[tokio::test(flavor = "multi_thread")]
    async fn ha_protects_shared_disks_unasked_and_any_host_that_reaches_them_takes_over() {
        let mut pool = LedgerPool::start().await;
        let (ledger, nas, standby) = pool.create_shared_ledger("ledger").await;

        let nas = nas.path().display().to_string();
        pool.hosts[standby].exec("mount", &["-t", "tmpfs", "nothing", &nas]);
        let other = if standby == REPLICA { WITNESS } else { REPLICA };

        pool.fail_over(ledger.id, OWNER, other).await;
        pool.assert_nothing_lost(other, ledger).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ha_leaves_an_instance_alone_once_its_replication_is_disabled() {
        let pool = LedgerPool::start().await;
        let (declining, _nas, _) = pool.create_shared_ledger("declining").await;
        pool.hosts[OWNER].succeed("replication disable declining --yes");

        // The pass that protects a later instance has considered this one too.
        let later = pool.create_ledger("later", 1, Some("nas")).await;
        pool.wait_until_protected(OWNER, later).await;
        let declining = pool.instance(OWNER, declining.id).await;
        assert_eq!(declining.expect("the instance exists").copy, None);
    }
}
