//! Synchronous replication: a failover keeps every write that the guest saw complete, and the guest outlives
//! any failure of its replica.

mod long;

use std::path::{Path, PathBuf};
use std::process::Command;

use api::{Instance, SyncState, TakeSnapshot};
use support::run;
use uuid::Uuid;

use crate::chaos::faults::Fault;
use crate::ledger::{Ledger, LedgerPool, OWNER, REPLICA};

fn is_in_sync(instance: &Instance) -> bool {
    instance.copy.as_ref().and_then(|copy| copy.sync) == Some(SyncState::InSync)
}

/// Awaits `operation`, and asserts that the replica is in sync all the while and for some writes afterwards.
async fn assert_stays_in_sync(pool: &LedgerPool, ledger: Ledger, operation: impl Future<Output = ()>) {
    let operation = async {
        operation.await;
        pool.wait_for_writes(OWNER, ledger).await;
    };
    let left_sync = pool.wait_for(OWNER, ledger.id, "the operation ends", |state| !is_in_sync(state));
    tokio::select! {
        () = operation => {}
        instance = left_sync => panic!("{}\nthe replica is no longer in sync: {:?}", pool.logs(), instance.copy),
    }
}

/// Injects a fault on the replica's host, and waits until the guest continues without its replica.
async fn lose_replica(pool: &mut LedgerPool, ledger: Ledger, fault: Fault) {
    fault.inject(&mut pool.hosts[REPLICA]);
    pool.wait_for(OWNER, ledger.id, "the replica is stale", |state| {
        !is_in_sync(state)
    })
    .await;
    pool.wait_for_writes(OWNER, ledger).await;
}

async fn take_snapshot(pool: &LedgerPool, ledger: Ledger, memory: bool) {
    let (owner, snapshot) = (&pool.hosts[OWNER], Uuid::now_v7());
    let request = TakeSnapshot {
        name: snapshot.to_string(),
        without_identity: false,
        memory,
    };
    let accepted = owner
        .client
        .take_snapshot(&owner.context, ledger.id, snapshot, &request);
    accepted.await.expect("snapshot is accepted");
    let is_taken = |instance: &Instance| {
        let mut snapshots = instance.snapshots.iter();
        snapshots.any(|taken| taken.id == snapshot && taken.consistency.is_some())
    };
    pool.wait_for(OWNER, ledger.id, "the snapshot is taken", is_taken)
        .await;
}

/// Returns the layer in `dir` that was written last.
fn top_layer(dir: &Path) -> PathBuf {
    let files = std::fs::read_dir(dir).expect("directory is readable").flatten();
    let layers = files.filter(|file| file.path().extension().is_some_and(|format| format == "qcow2"));
    let newest = layers.max_by_key(|file| file.metadata().and_then(|file| file.modified()).ok());
    newest.expect("directory has a layer").path()
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_stays_in_sync_through_a_snapshot_and_catches_up_after_its_agent_crashes() {
    let mut pool = LedgerPool::start().await;
    let ledger = pool.create_synchronous_ledger("ledger", 1).await;
    assert_stays_in_sync(&pool, ledger, Box::pin(take_snapshot(&pool, ledger, false))).await;

    lose_replica(&mut pool, ledger, Fault::AgentKilled).await;
    Fault::AgentKilled.clear(&mut pool.hosts[REPLICA], None);
    pool.wait_for(OWNER, ledger.id, "the replica is in sync again", is_in_sync)
        .await;

    pool.stop_writes(OWNER, ledger).await;
    let layers = [(OWNER, "instances"), (REPLICA, "copies")].map(|(host, kind)| {
        let state_dir = pool.hosts[host].agent.state_dir();
        top_layer(&state_dir.join(format!("{kind}/{}", ledger.id)))
    });
    let compared = run(Command::new("qemu-img").args(["compare", "-U"]).args(&layers));
    compared.unwrap_or_else(|err| panic!("{}\n{layers:?} differ: {err}", pool.logs()));
}
