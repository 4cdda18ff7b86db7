//! Tests that wait for a failover. Most end with one, because only that proves what the replica contains.

mod database;
mod second_link;

use std::path::Path;
use std::time::{Duration, Instant};

use api::{
    CreateInstance, DiskSpec, Instance, Mib, MigrateInstance, MigrationPhase, PromoteReplica,
    REPLICATION_SYNCHRONOUS, StopInstance,
};
use planner::ha::FAILOVER_DELAY;
use rustix::process::Signal;
use support::{DebianRootfs, run};

use super::{assert_stays_in_sync, lose_replica, take_snapshot};
use crate::backups::{daily_backup_config, wait_for_backup};
use crate::chaos::faults::{AGENT_CMDLINE, Fault};
use crate::ledger::{BURST_RECORDS, DISK_SIZE, Ledger, LedgerPool, OWNER, REPLICA, WITNESS};

const RECORD_BYTES: u64 = 4096;

async fn start_in_sync() -> (LedgerPool, Ledger) {
    let pool = LedgerPool::start().await;
    let ledger = pool.create_synchronous_ledger("ledger", 1).await;
    (pool, ledger)
}

/// Waits until the replica is in sync, cuts the power of `from`, and asserts that `to` has every write.
async fn assert_lossless_failover(pool: &mut LedgerPool, ledger: Ledger, from: usize, to: usize) -> Instance {
    pool.wait_until_protected(from, ledger).await;
    let instance = pool.fail_over(ledger.id, from, to).await;
    pool.assert_nothing_lost(to, ledger).await;
    assert_eq!(
        instance.recovered.as_ref().and_then(|recovered| recovered.lost_s),
        Some(0)
    );
    instance
}

/// Asserts that the guest on `host` is still the first one: only a boot changes the token of its records.
fn assert_never_restarted(pool: &LedgerPool, ledger: Ledger, host: usize) {
    let token = |line: &str| line.strip_prefix('W')?.get(..8).map(str::to_owned);
    let first = pool.report(OWNER, ledger.id).read_from(0).lines().find_map(token);
    let last = pool
        .report(host, ledger.id)
        .read_from(0)
        .lines()
        .rev()
        .find_map(token);
    assert_eq!(first, last, "{}\nthe guest was restarted", pool.logs());
}

#[tokio::test(flavor = "multi_thread")]
async fn power_loss_loses_no_write_and_replication_continues_to_the_third_host() {
    let (mut pool, ledger) = start_in_sync().await;
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
    let replication = pool.wait_until_protected(REPLICA, ledger).await.copy;
    let replication = replication.expect("the instance is replicated");
    assert!(replication.is_synchronous());
    assert_eq!(replication.machine, pool.host_ids[WITNESS]);
}

/// Shows that the check of the other tests can fail.
#[tokio::test(flavor = "multi_thread")]
async fn power_loss_with_an_interval_loses_writes() {
    let mut pool = LedgerPool::start().await;
    let ledger = pool.create_ledger("ledger", 1, None).await;
    pool.protect(ledger.id, 60).await;
    pool.wait_for_writes(OWNER, ledger).await;
    pool.fail_over(ledger.id, OWNER, REPLICA).await;
    let lost = pool.lost_records(REPLICA, ledger).await;
    println!("{} acknowledged writes were lost", lost.len());
    assert!(!lost.is_empty());
    assert!(
        lost.iter().all(|record| record.number > 1),
        "the replica lacks even the first record"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn power_loss_loses_no_write_on_either_of_two_disks() {
    let mut pool = LedgerPool::start().await;
    let ledger = pool.create_synchronous_ledger("ledger", 2).await;
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
}

/// Lets the guest write without its replica, and then cuts the power of its host. The cluster store keeps
/// quorum throughout, so only the stale replica stands in the way of a failover.
async fn fail_with_stale_replica() -> (LedgerPool, Ledger) {
    let (mut pool, ledger) = start_in_sync().await;
    lose_replica(&mut pool, ledger, Fault::AgentKilled).await;
    Fault::PowerLoss.inject(&mut pool.hosts[OWNER]);
    let deadline = Instant::now() + FAILOVER_DELAY + Duration::from_secs(15);
    Fault::AgentKilled.clear(&mut pool.hosts[REPLICA], None);
    pool.wait("a failover is overdue", async || {
        let instance = pool.instance(REPLICA, ledger.id).await;
        assert!(instance.is_none(), "{}\nHA started a stale replica", pool.logs());
        (Instant::now() > deadline).then_some(())
    })
    .await;
    (pool, ledger)
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_replica_is_not_started_and_the_returning_owner_has_every_write() {
    let (mut pool, ledger) = fail_with_stale_replica().await;
    Fault::PowerLoss.clear(&mut pool.hosts[OWNER], None);
    pool.wait_until_protected(OWNER, ledger).await;
    pool.assert_nothing_lost(OWNER, ledger).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_failover_starts_a_stale_replica_and_reports_the_loss() {
    let (pool, ledger) = fail_with_stale_replica().await;
    let replica = &pool.hosts[REPLICA];
    let request = PromoteReplica::for_failover(true);
    let promoted = replica
        .client
        .promote_replica(&replica.context, ledger.id, request)
        .await;
    let promoted = promoted.unwrap_or_else(|err| panic!("{}\n{err:?}", pool.logs()));
    let lost_s = promoted.recovered.and_then(|recovered| recovered.lost_s);
    assert!(lost_s.is_some_and(|seconds| seconds > 0), "{lost_s:?}");
    assert!(!pool.lost_records(REPLICA, ledger).await.is_empty());
}

async fn guest_outlives_replica_fault(fault: Fault) {
    let mut pool = LedgerPool::start_with_fillable_replica().await;
    let ledger = pool.create_synchronous_ledger("ledger", 1).await;
    lose_replica(&mut pool, ledger, fault).await;
    fault.clear(&mut pool.hosts[REPLICA], None);
    pool.wait_until_protected(OWNER, ledger).await;
    assert_never_restarted(&pool, ledger, OWNER);
    // The replica's host must vote again before another host can fail.
    wait_for_quorum(&pool, REPLICA).await;
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
}

async fn wait_for_quorum(pool: &LedgerPool, host: usize) {
    let is_healthy = async || {
        let status = pool.hosts[host].info().await.failover?;
        (status.state == api::HaState::Ready && status.trouble.is_none()).then_some(())
    };
    pool.wait("the host has quorum", is_healthy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_outlives_a_replica_host_that_dies() {
    guest_outlives_replica_fault(Fault::PowerLoss).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_outlives_a_replica_host_that_hangs() {
    guest_outlives_replica_fault(Fault::Frozen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_outlives_a_replica_host_that_fills() {
    guest_outlives_replica_fault(Fault::DiskFull).await;
}

/// The owner fails while it holds writes for a replica that has stopped responding.
#[tokio::test(flavor = "multi_thread")]
async fn held_writes_are_not_acknowledged() {
    let (mut pool, ledger) = start_in_sync().await;
    Fault::AgentStopped.inject(&mut pool.hosts[REPLICA]);
    // Long enough for many writes, and well before the owner gives up on the replica.
    tokio::time::sleep(Duration::from_secs(1)).await;
    Fault::PowerLoss.inject(&mut pool.hosts[OWNER]);
    // A crash discards whatever the agent had received but not yet written.
    Fault::AgentKilled.clear(&mut pool.hosts[REPLICA], None);
    pool.assert_nothing_lost(REPLICA, ledger).await;
}

async fn agent_restarts_keep_every_write(signal: Signal) {
    let mut pool = LedgerPool::start().await;
    let ledger = pool.create_synchronous_ledger("ledger", 2).await;
    for host in [REPLICA, OWNER] {
        let netns = &pool.hosts[host].netns;
        assert_eq!(netns.signal_processes(AGENT_CMDLINE, signal), 1);
        let has_exited = async || netns.find_processes(AGENT_CMDLINE).is_empty().then_some(());
        pool.wait("the agent has exited", has_exited).await;
        Fault::AgentKilled.clear(&mut pool.hosts[host], None);
        pool.wait_until_protected(OWNER, ledger).await;
    }
    assert_never_restarted(&pool, ledger, OWNER);
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_catches_up_after_either_agent_is_terminated() {
    agent_restarts_keep_every_write(Signal::TERM).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_catches_up_after_either_agent_is_killed() {
    agent_restarts_keep_every_write(Signal::KILL).await;
}

/// Changes the instance's disks, and waits until the replica has the change.
async fn change_disks(pool: &LedgerPool, ledger: Ledger, disks: &[DiskSpec]) {
    let mut instance = pool.wait_until_protected(OWNER, ledger).await;
    instance.spec.disks = disks.to_vec();
    let body = CreateInstance {
        generation: instance.generation + 1,
        spec: instance.spec,
        start: true,
    };
    let (owner, replica) = (&pool.hosts[OWNER], &pool.hosts[REPLICA]);
    let changed = owner.client.create(&owner.context, ledger.id, &body).await;
    changed.expect("the disks are changed");
    pool.wait("the replica has the new disks", async || {
        let replicas = replica.client.replicas(&replica.context).await.ok()?;
        (replicas.first()?.spec.disks == disks).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn detached_disk_follows_a_snapshot_and_a_live_migration() {
    let (pool, ledger) = start_in_sync().await;
    change_disks(&pool, ledger, &[DISK_SIZE, Mib(8)].map(DiskSpec::new)).await;
    let crate::agent_host::AgentHost { client, context, .. } = &pool.hosts[OWNER];
    let before = pool.wait_until_protected(OWNER, ledger).await;
    let mut config = before.spec.hardware_config();
    config.hardware.disks.resize(2, api::DiskHardware::default());
    config.hardware.disks[1].detached = true;
    client
        .set_hardware(context, ledger.id, &config)
        .await
        .expect("the disk is detached");
    client
        .restart(context, ledger.id, &api::StopInstance::force())
        .await
        .expect("the instance restarts");
    let is_back = |instance: &Instance| {
        instance.started_at > before.started_at
            && instance.spec.hardware().disk(1).detached
            && super::is_in_sync(instance)
    };
    pool.wait_for(OWNER, ledger.id, "the replica is in sync again", is_back)
        .await;
    assert_stays_in_sync(&pool, ledger, Box::pin(take_snapshot(&pool, ledger, false))).await;
    migrate(&pool, ledger, REPLICA).await;
    pool.wait_for_writes(REPLICA, ledger).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_follows_a_resized_and_an_added_disk() {
    let (mut pool, ledger) = start_in_sync().await;
    let disks = [Mib(2 * DISK_SIZE.0), Mib(8)].map(DiskSpec::new);
    change_disks(&pool, ledger, &disks[..1]).await;
    change_disks(&pool, ledger, &disks).await;
    let instance = assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
    assert_eq!(instance.spec.disks, disks);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_stays_in_sync_through_a_backup_and_a_snapshot() {
    let (mut pool, ledger) = start_in_sync().await;
    let dir = tempfile::tempdir().expect("temporary directory is created");
    let back_up = async {
        let owner = &pool.hosts[OWNER];
        let key = owner.client.recovery_key(&owner.context).await;
        let config = daily_backup_config(dir.path(), &key.expect("recovery key is generated"));
        let enabled = owner.client.enable_backups(&owner.context, &config).await;
        enabled.expect("backups are enabled");
        wait_for_backup(owner, ledger.id, None).await;
    };
    assert_stays_in_sync(&pool, ledger, Box::pin(back_up)).await;
    assert_stays_in_sync(&pool, ledger, Box::pin(take_snapshot(&pool, ledger, false))).await;
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_catches_up_after_a_snapshot_with_memory_and_a_guest_restart() {
    let (mut pool, ledger) = start_in_sync().await;
    take_snapshot(&pool, ledger, true).await;
    let started_at = pool.wait_until_protected(OWNER, ledger).await.started_at;
    let (owner, force) = (&pool.hosts[OWNER], StopInstance::force());
    let restarted = owner.client.restart(&owner.context, ledger.id, &force).await;
    restarted.expect("restart is accepted");
    let has_restarted = |state: &Instance| state.started_at.is_some() && state.started_at != started_at;
    pool.wait_for(OWNER, ledger.id, "the guest has restarted", has_restarted)
        .await;
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
}

async fn start_migration(pool: &LedgerPool, ledger: Ledger, target: usize) {
    let (owner, machine) = (&pool.hosts[OWNER], pool.host_ids[target]);
    let request = MigrateInstance { machine };
    let accepted = owner.client.migrate_instance(&owner.context, ledger.id, &request);
    accepted.await.expect("migration is accepted");
}

async fn migrate(pool: &LedgerPool, ledger: Ledger, target: usize) {
    start_migration(pool, ledger, target).await;
    pool.wait("the instance has left its host", async || {
        let Some(instance) = pool.instance(OWNER, ledger.id).await else {
            return Some(());
        };
        let problem = instance.moving.and_then(|migration| migration.problem);
        assert!(
            problem.is_none(),
            "{}\nthe migration failed: {problem:?}",
            pool.logs()
        );
        None
    })
    .await;
}

/// Limits the rate at which the owner's host sends, or removes the limit.
fn limit_link(pool: &LedgerPool, mbit_per_s: Option<u32>) {
    let arguments = match mbit_per_s {
        Some(rate) => format!("qdisc add dev to-switch root tbf rate {rate}mbit burst 32k latency 200ms"),
        None => "qdisc del dev to-switch root".to_owned(),
    };
    let mut tc = pool.hosts[OWNER].netns.command("tc");
    run(tc.args(arguments.split(' '))).expect("the link is shaped");
}

/// Returns the bytes that a host has sent to the others.
fn sent_bytes(pool: &LedgerPool, host: usize) -> u64 {
    let count = pool.hosts[host].exec("ip", &["-json", "-stats", "link", "show", "to-switch"]);
    let links: serde_json::Value = serde_json::from_str(&count).expect("ip prints JSON");
    links[0]["stats64"]["tx"]["bytes"]
        .as_u64()
        .expect("the link has a byte count")
}

#[tokio::test(flavor = "multi_thread")]
async fn live_migration_to_the_replica_sends_no_disk_data_and_reverses_replication() {
    const BURSTS: u64 = 4;
    let (mut pool, ledger) = start_in_sync().await;
    for _ in 0..BURSTS {
        pool.write_burst(OWNER, ledger).await;
    }
    let before = [OWNER, REPLICA].map(|host| sent_bytes(&pool, host));
    migrate(&pool, ledger, REPLICA).await;
    let sent = sent_bytes(&pool, OWNER) - before[0];
    let replication = pool.wait_until_protected(REPLICA, ledger).await.copy;
    let sent_back = sent_bytes(&pool, REPLICA) - before[1];

    // The link also carries the guest's memory and its current writes, which are far less than the bursts.
    let written = BURSTS * u64::from(BURST_RECORDS) * RECORD_BYTES;
    println!("{written} bytes written since the checkpoint; {sent} sent, and {sent_back} sent back");
    assert!(sent < written / 2, "{}\nsent {sent} bytes", pool.logs());
    assert_never_restarted(&pool, ledger, REPLICA);
    let replication = replication.expect("the instance is replicated");
    assert!(replication.is_synchronous());
    assert_eq!(replication.machine, pool.host_ids[OWNER]);
    assert_lossless_failover(&mut pool, ledger, REPLICA, OWNER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_catches_up_after_a_live_migration_to_the_third_host() {
    let (mut pool, ledger) = start_in_sync().await;
    migrate(&pool, ledger, WITNESS).await;
    let replication = pool.wait_until_protected(WITNESS, ledger).await.copy;
    assert_never_restarted(&pool, ledger, WITNESS);
    let replication = replication.expect("the instance is replicated");
    let replica = pool.host_ids.iter().position(|id| *id == replication.machine);
    assert_lossless_failover(&mut pool, ledger, WITNESS, replica.expect("host is in the pool")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_live_migration_leaves_a_replica_with_every_write() {
    let mut pool = LedgerPool::start().await;
    // An untouched page costs 9 bytes. A small guest fits into the agent's buffer, so its handover begins at once.
    pool.guest_memory = Mib(1024);
    let ledger = pool.create_synchronous_ledger("ledger", 1).await;
    // At this rate the guest's memory takes seconds to transfer.
    limit_link(&pool, Some(1));
    start_migration(&pool, ledger, REPLICA).await;
    let is_live = |state: &Instance| {
        let phase = state.moving.as_ref().map(|migration| migration.step);
        phase == Some(MigrationPhase::Carrying)
    };
    pool.wait_for(OWNER, ledger.id, "the live migration begins", is_live)
        .await;
    let before = sent_bytes(&pool, OWNER);
    let is_under_way = async || (sent_bytes(&pool, OWNER) > before + 200_000).then_some(());
    pool.wait("memory is being transferred", is_under_way).await;
    let owner = &pool.hosts[OWNER];
    let cancelled = owner.client.cancel_migration(&owner.context, ledger.id).await;
    cancelled.expect("migration is cancelled");
    limit_link(&pool, None);

    let is_gone = async || pool.instance(REPLICA, ledger.id).await.is_none().then_some(());
    pool.wait("the incoming instance is gone", is_gone).await;
    pool.wait_until_protected(OWNER, ledger).await;
    assert_never_restarted(&pool, ledger, OWNER);
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
}

/// A job that is not in sync yet can only be cancelled by force, during a pause that nothing else may end.
#[tokio::test(flavor = "multi_thread")]
async fn guest_outlives_a_mirror_that_is_cancelled_while_it_copies() {
    let mut pool = LedgerPool::start().await;
    let mut disk = DiskSpec::new(DISK_SIZE);
    // The limit also applies to the job, which therefore needs seconds for what it has to copy.
    disk.limit.mib_per_second = Some(1);
    let ledger = pool.create_half_full_ledger("ledger", disk).await;

    // What the guest writes while the first checkpoint is on its way is left for the job to copy.
    limit_link(&pool, Some(3));
    let before = sent_bytes(&pool, OWNER);
    pool.enable_replication(ledger.id, REPLICATION_SYNCHRONOUS).await;
    let is_under_way = async || (sent_bytes(&pool, OWNER) > before + 1_000_000).then_some(());
    pool.wait("the checkpoint is being transferred", is_under_way)
        .await;
    for _ in 0..4 {
        pool.write_burst(OWNER, ledger).await;
    }
    limit_link(&pool, None);
    let owner = &pool.hosts[OWNER];
    let has_mirror = || owner.exec("ss", &["-x", "-a"]).contains("@millpond-mirror-");
    (pool.wait("the mirror starts", async || has_mirror().then_some(()))).await;
    let disabled = owner.client.disable_replication(&owner.context, ledger.id).await;
    disabled.expect("replication is disabled");
    (pool.wait("the mirror ends", async || (!has_mirror()).then_some(()))).await;

    let log = owner.agent.log();
    assert!(log.contains(r#"purpose="stop synchronous replication""#), "{log}");
    assert!(!log.contains("resumed the guest"), "{log}");
    pool.protect(ledger.id, REPLICATION_SYNCHRONOUS).await;
    assert_never_restarted(&pool, ledger, OWNER);
    assert_lossless_failover(&mut pool, ledger, OWNER, REPLICA).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn qemu_of_debian_13_loses_no_write_through_a_snapshot_a_stale_replica_and_a_migration() {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent();
    let debian = DebianRootfs::DEBIAN_13_QEMU.ensure_built(target.expect("the target directory exists"));
    let mut pool = LedgerPool::start_with_qemu_of(debian.expect("Debian 13 is built")).await;
    let ledger = pool.create_synchronous_ledger("ledger", 2).await;
    assert_stays_in_sync(&pool, ledger, Box::pin(take_snapshot(&pool, ledger, false))).await;
    lose_replica(&mut pool, ledger, Fault::AgentKilled).await;
    Fault::AgentKilled.clear(&mut pool.hosts[REPLICA], None);
    pool.wait_until_protected(OWNER, ledger).await;
    migrate(&pool, ledger, REPLICA).await;
    pool.wait_until_protected(REPLICA, ledger).await;
    assert_never_restarted(&pool, ledger, REPLICA);
    assert_lossless_failover(&mut pool, ledger, REPLICA, OWNER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_continue_with_the_most_snapshots() {
    let (pool, ledger) = start_in_sync().await;
    let taken_at = |instance: &Instance| instance.copy.as_ref().and_then(|copy| copy.taken_at);
    let checkpoint = async || {
        let before = pool
            .instance(OWNER, ledger.id)
            .await
            .and_then(|state| taken_at(&state));
        pool.enable_replication(ledger.id, REPLICATION_SYNCHRONOUS).await;
        pool.wait_for(OWNER, ledger.id, "a checkpoint arrives", |state| {
            taken_at(state) != before && super::is_in_sync(state)
        })
        .await;
    };
    // The mirror then starts above the disk's base, and keeps a layer of its own on the replica.
    checkpoint().await;
    take_snapshot(&pool, ledger, true).await;
    checkpoint().await;
    for _ in 1..api::DISK_SNAPSHOTS_MAX {
        take_snapshot(&pool, ledger, false).await;
    }
    for _ in 0..3 {
        checkpoint().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_checkpoints_raise_an_alert_while_the_mirror_is_in_sync() {
    let (pool, ledger) = start_in_sync().await;
    // The replica's host cannot create the top layer above a new checkpoint.
    let replica_dir = (pool.hosts[REPLICA].agent.state_dir()).join(format!("copies/{}", ledger.id));
    std::fs::create_dir(replica_dir.join("disk.qcow2.new")).expect("directory is created");
    pool.enable_replication(ledger.id, REPLICATION_SYNCHRONOUS).await;
    let alert = pool.wait("the failure is reported", async || {
        let problems = pool.hosts[OWNER].info().await.health?.problems;
        (problems.into_iter()).find(|problem| matches!(problem, api::Problem::ReplicationFailing { .. }))
    });
    Box::pin(assert_stays_in_sync(&pool, ledger, async { drop(alert.await) })).await;
}
