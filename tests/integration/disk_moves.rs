//! Moving a disk of a replicated instance to another storage.

mod long {
    use api::{ErrorCode, MoveDisk};

    use crate::agent_host::add_shared_storage;
    use crate::ledger::{LedgerPool, OWNER, REPLICA};

    #[tokio::test(flavor = "multi_thread")]
    async fn synchronous_replica_follows_a_disk_move() {
        let mut pool = LedgerPool::start().await;
        let (_own_dir, own) = add_shared_storage(&[&pool.hosts[OWNER]]).await;
        let (_shared_dir, _) = add_shared_storage(&[&pool.hosts[OWNER], &pool.hosts[REPLICA]]).await;
        let ledger = pool.create_synchronous_ledger("ledger", 1).await;
        let owner = &pool.hosts[OWNER];
        let snapshot = owner.client.snapshot(&owner.context).await;
        let storages = snapshot.expect("host responds").usage.storages;
        let shared = storages.into_iter().find(|storage| storage.name != own);
        let request = |storage| MoveDisk {
            storage: Some(storage),
            ..MoveDisk::default()
        };

        let to_shared = request(shared.expect("owner has both storages").name);
        let refused = owner
            .client
            .move_disk(&owner.context, ledger.id, &to_shared)
            .await;
        let refused = refused.expect_err("a failover could use the incomplete copy");
        assert_eq!(refused.to_api().code, ErrorCode::DiskMoveFailed);

        let to_own = request(own);
        let accepted = owner.client.move_disk(&owner.context, ledger.id, &to_own).await;
        accepted.expect("move is accepted");
        let moved = pool.wait_for(OWNER, ledger.id, "the move ends", |state| {
            state.disk_move.is_none()
        });
        assert_eq!(
            moved.await.spec.disks[0].storage,
            to_own.storage,
            "{}",
            pool.logs()
        );
        pool.wait_until_protected(OWNER, ledger).await;
        pool.fail_over(ledger.id, OWNER, REPLICA).await;
        pool.assert_nothing_lost(REPLICA, ledger).await;
    }
}
