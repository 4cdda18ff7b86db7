//! The property test that every [`ReplicatedState`] must pass.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "this is a test")]

use std::sync::Arc;

use api::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use uuid::Uuid;

use super::{Replicated, ReplicatedState};
use crate::state::tombstones::Tombstones;

/// Makes the changes that users would make to a state.
pub trait Sample: ReplicatedState {
    /// More deletions than the state can list.
    const MANY_DELETIONS: u32;

    /// Returns a version of an entry. Hosts may write different `content` with the same `version`.
    fn entry(id: Uuid, version: u32, content: u32) -> Self::Shared;
    /// Returns deletions that win over every version below `version`.
    fn deletions(ids: &[Uuid], version: u32) -> Self::Shared;
    fn has_entry(&self, id: Uuid) -> bool;

    /// Makes a host leave its pool and join another.
    fn change_pools(store: &Replicated<Self>) {
        for (pool, is_alone) in [(1, false), (2, true), (3, false)] {
            store.follow_pool(Uuid::from_u128(pool), is_alone).unwrap();
        }
    }
}

/// Converts a version to a time of change.
pub fn time_of(version: u32) -> Timestamp {
    Timestamp::from_unix_ms(version.into()).unwrap()
}

struct Host<T> {
    store: Replicated<T>,
    dir: TempDir,
}

impl<T: Sample> Host<T> {
    fn open(dir: TempDir) -> Self {
        let store = Replicated::try_open(dir.path(), &Arc::new(Tombstones::open(dir.path())));
        Self {
            store: store.unwrap(),
            dir,
        }
    }

    fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    fn restart(self) -> Self {
        Self::open(self.dir)
    }

    fn pull(&self, peer: &Self) {
        let deleted = peer.store.tombstones().for_peer(None).deleted;
        self.store.tombstones().record(deleted).unwrap();
        self.store.merge(peer.store.shared()).unwrap();
    }

    fn has_entry(&self, id: Uuid) -> bool {
        self.store.state().has_entry(id)
    }
}

/// Checks that copies converge, that a deletion lasts, and that nothing spreads to another pool.
pub fn check_replication<T: Sample>() {
    (0..8).for_each(check_convergence::<T>);
    check_deletion::<T>();
    check_change_of_pool::<T>();
}

fn check_convergence<T: Sample>(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let hosts = [(); 3].map(|()| Host::<T>::new());
    for _ in 0..24 {
        let (host, peer) = (&hosts[rng.random_range(0..3)], &hosts[rng.random_range(0..3)]);
        let (id, version) = (Uuid::from_u128(rng.random_range(1..4)), rng.random_range(1..4));
        match rng.random_range(0..8) {
            0 => drop(host.store.merge(T::deletions(&[id], version)).unwrap()),
            1..3 => host.pull(peer),
            _ => drop(
                host.store
                    .merge(T::entry(id, version, rng.random_range(0..3)))
                    .unwrap(),
            ),
        }
    }
    let [a, b, c] = hosts.map(Host::restart);
    // Each host merges the same copies in another order.
    for (host, peer) in [(&a, &b), (&b, &c), (&c, &a), (&a, &c)] {
        host.pull(peer);
    }
    b.pull(&a);
    let state = a.store.state().clone();
    assert!(
        *b.store.state() == state && *c.store.state() == state,
        "seed {seed} diverges"
    );
    assert_eq!(a.store.digest(), b.store.digest(), "seed {seed}");
    assert!(
        !a.store.merge(b.store.shared()).unwrap(),
        "seed {seed} keeps changing"
    );
}

fn check_deletion<T: Sample>() {
    let (host, absent, id) = (Host::<T>::new(), Host::<T>::new(), Uuid::from_u128(1));
    absent.store.merge(T::entry(id, 1, 0)).unwrap();
    host.pull(&absent);
    assert!(host.has_entry(id));
    assert_eq!(host.store.digest(), absent.store.digest());
    host.store.merge(T::deletions(&[id], 2)).unwrap();
    assert_ne!(host.store.digest(), absent.store.digest());
    let others: Vec<Uuid> = (0..T::MANY_DELETIONS)
        .map(|n| Uuid::from_u128(u128::from(n) + 2))
        .collect();
    for ids in others.chunks((others.len() / 4).max(1)) {
        host.store.merge(T::deletions(ids, 3)).unwrap();
    }
    let host = host.restart();
    let stale = absent.store.shared();
    absent.pull(&host);
    assert!(!absent.has_entry(id), "the host that was absent keeps the entry");
    host.store.merge(stale).unwrap();
    assert!(
        !host.has_entry(id),
        "the host that was absent brings the entry back"
    );
}

fn check_change_of_pool<T: Sample>() {
    let (host, id) = (Host::<T>::new(), Uuid::from_u128(1));
    host.store.merge(T::entry(id, 1, 0)).unwrap();
    T::change_pools(&host.store);
    let member = Host::<T>::new();
    member.pull(&host.restart());
    assert!(!member.has_entry(id), "the entry spreads to another pool");
}
