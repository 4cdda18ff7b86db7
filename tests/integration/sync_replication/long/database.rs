//! A real database under load: SQLite with a write-ahead log, on ext4 in a Linux guest.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use api::{CreateInstance, DiskSpec, InstanceSpec, Mib, REPLICATION_SYNCHRONOUS, RunState};
use support::run;
use uuid::Uuid;

use crate::ledger::{LedgerPool, OWNER, REPLICA};

/// Number of rows to commit while the replica is in sync. The log is checkpointed several times meanwhile.
const SYNCHRONOUS_ROWS: usize = 200;

/// Formats `disk` with a file system that contains this computer's `sqlite3` and the guest's script.
fn install_database(disk: &Path) {
    const INSTALL_SCRIPT: &str = r#"mkdir lib
sqlite=$(command -v sqlite3)
cp -L "$sqlite" $(ldd "$sqlite" | grep -o '/[^ ]*') lib
mkfs.ext4 -q -d . "$0""#;
    let root = tempfile::tempdir().expect("temporary directory is created");
    std::fs::write(root.path().join("rc.local"), include_str!("database.sh")).expect("script is written");
    let mut install = Command::new("sh");
    run(install
        .args(["-ec", INSTALL_SCRIPT])
        .arg(disk)
        .current_dir(root.path()))
    .expect("the database is installed");
}

/// Returns the values of the complete lines of one kind that the guest has reported on `host`.
fn reported(pool: &LedgerPool, host: usize, id: Uuid, kind: &str) -> BTreeSet<String> {
    let text = pool.report(host, id).read_from(0);
    let values = (text.lines()).filter_map(|line| line.strip_prefix(kind)?.trim().strip_suffix(';'));
    values.map(str::to_owned).collect()
}

async fn wait_for_commits(pool: &LedgerPool, host: usize, id: Uuid, count: usize) {
    let committed = || reported(pool, host, id, "committed").len();
    let goal = committed() + count;
    pool.wait("the database commits rows", async || {
        (committed() >= goal).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_committed_row_survives_a_power_loss_under_load() {
    let (mut pool, id) = (LedgerPool::start_with_tiny_linux().await, Uuid::now_v7());
    let owner = &pool.hosts[OWNER];
    let mut spec = InstanceSpec::new("shop", "tiny-linux", 1, Mib(128));
    spec.disks = vec![DiskSpec::new(Mib(64))];
    let body = CreateInstance {
        generation: 1,
        spec,
        start: false,
    };
    let created = owner.client.create(&owner.context, id, &body).await;
    created.expect("instance is created");
    pool.wait_for(OWNER, id, "the disk exists", |instance| {
        instance.state == RunState::Stopped
    })
    .await;
    install_database(&owner.agent.state_dir().join(format!("instances/{id}/disk.raw")));
    owner
        .client
        .start(&owner.context, id)
        .await
        .expect("instance starts");
    wait_for_commits(&pool, OWNER, id, 1).await;
    pool.protect(id, REPLICATION_SYNCHRONOUS).await;
    wait_for_commits(&pool, OWNER, id, SYNCHRONOUS_ROWS).await;

    pool.fail_over(id, OWNER, REPLICA).await;
    wait_for_commits(&pool, REPLICA, id, 1).await;
    let committed = reported(&pool, OWNER, id, "committed");
    let found = reported(&pool, REPLICA, id, "found");
    println!("{} rows committed, {} found", committed.len(), found.len());
    let lost: Vec<_> = committed.difference(&found).collect();
    assert!(lost.is_empty(), "{}\nlost rows: {lost:?}", pool.logs());
    assert_eq!(
        reported(&pool, REPLICA, id, "integrity"),
        ["ok".to_owned()].into()
    );
}
